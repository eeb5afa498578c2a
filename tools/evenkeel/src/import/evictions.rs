//! Detects that a cache keyspace has evicted keys during an import.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::catalog::Mode;
use evenkeel_wire::reply::Reply;

use super::databases::Targets;
use crate::failure::Failure;
use crate::snapshot::writer::{Outcome, Restorable, RestoreClient};

/// The number of evictions, by keyspace name and the run id of a node.
pub(super) struct Evictions(BTreeMap<(String, String), u64>);

/// `INFO` for the node with this number, and its reply.
struct InfoRequest<'a>(usize, &'a RefCell<String>);

impl Evictions {
    /// A node that refuses `INFO` is left out.
    pub(super) async fn read(
        client: &mut RestoreClient,
        targets: &Targets,
    ) -> Result<Evictions, Failure> {
        let all = targets.by_database.values().flatten();
        // `default` may evict by the configuration of the nodes, which the list of keyspaces lacks.
        let caches = Vec::from_iter(all.filter(|it| it.mode() != Mode::MultiMaster.name()));
        let mut counts = BTreeMap::new();
        for node in (0..client.cluster().nodes().len()).filter(|_| !caches.is_empty()) {
            let info = RefCell::default();
            client.select(Some(caches[0]));
            client.write(vec![InfoRequest(node, &info)], false).await?;
            let info = info.into_inner();
            let run_id = info.lines().find_map(|it| it.strip_prefix("run_id:")).unwrap_or_default();
            for line in info.lines() {
                let field =
                    |name: &str| line.split([':', ',']).find_map(|it| it.strip_prefix(name));
                if let Some(cache) = caches.iter().find(|it| field("name=") == Some(&it.name))
                    && let is_durable = cache.mode().parse().is_ok_and(Mode::is_durable)
                    && let Some(count) =
                        field(if is_durable { "evicted_keys=" } else { "evicted=" })
                    && let Ok(count) = count.parse()
                {
                    counts.insert((cache.name.clone(), run_id.to_owned()), count);
                }
            }
        }
        client.select(None);
        Ok(Evictions(counts))
    }

    pub(super) fn warnings_since(&self, before: &Evictions) -> BTreeSet<String> {
        let grown = self.0.iter().filter(|(id, count)| before.0.get(id).unwrap_or(&0) < count);
        BTreeSet::from_iter(grown.map(|((name, _), _)| {
            format!(
                "`{name}` evicted keys during the import: give it more room to keep all of them"
            )
        }))
    }
}

impl Restorable for InfoRequest<'_> {
    fn key(&self) -> &[u8] {
        &[]
    }

    fn is_expired(&self, _now_ms: u64) -> bool {
        false
    }

    fn work(&self) -> usize {
        1
    }

    fn command(&self, _if_absent: bool) -> Vec<&[u8]> {
        vec![b"INFO", b"all"]
    }

    fn advance(&mut self, reply: &Reply, _if_absent: bool) -> Option<Outcome> {
        if let Reply::Bulk(text) = reply {
            self.1.replace(String::from_utf8_lossy(text).into_owned());
        }
        Some(Outcome::Restored)
    }

    fn node_offset(&self) -> usize {
        self.0
    }
}
