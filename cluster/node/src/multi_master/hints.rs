//! Hinted handoff: keeps the writes that a replica has missed, and delivers them when it returns.
//!
//! Hints only speed up repair. They are kept in memory, and anti-entropy covers those that are lost.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::multi_master::{Merge, Operation};

use super::layout::Layout;
use super::{MultiMaster, join_all};
use crate::diagnostics::buggify::batch_limit;

/// The memory budget of all hints of a node, in bytes.
const BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The memory that a hint takes besides its key and versions, in bytes.
const OVERHEAD_BYTES: usize = 128;
/// Number of hints that are sent to a replica at one time.
const WINDOW: usize = 64;

type Hint = (ShardId, Merge);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Hints {
    /// A task delivers each queue, and removes it once it is empty.
    queues: BTreeMap<ReplicaId, VecDeque<Hint>>,
    bytes: u64,
}

impl Hints {
    /// Returns the number of hints and their size.
    pub(super) fn totals(&self) -> (u64, u64) {
        (self.queues.values().map(VecDeque::len).sum::<usize>() as u64, self.bytes)
    }

    fn take(&mut self, node: ReplicaId) -> Vec<Hint> {
        let queue = self.queues.entry(node).or_default();
        let hints: Vec<Hint> =
            queue.drain(..queue.len().min(batch_limit(WINDOW, "hints"))).collect();
        self.bytes -= hints.iter().map(|(_, merge)| size(merge)).sum::<u64>();
        hints
    }
}

fn size(merge: &Merge) -> u64 {
    (merge.key.len() + merge.versions.len() + OVERHEAD_BYTES) as u64
}

impl MultiMaster {
    pub(super) fn add_hint(self: &Rc<Self>, node: ReplicaId, shard: ShardId, merge: Merge) {
        let mut hints = self.hints.borrow_mut();
        if BYTES_MAX < hints.bytes + size(&merge) {
            return self.count(|counters| counters.hints_dropped += 1);
        }
        if !hints.queues.contains_key(&node) {
            drop(runtime::spawn(Rc::clone(self).deliver_hints(node)));
        }

        hints.bytes += size(&merge);
        assert!(hints.bytes <= BYTES_MAX, "the hints stay within their budget");

        // Copies, so that a hint does not keep a whole network buffer in memory.
        let [key, versions] = [merge.key, merge.versions].map(|it| Bytes::copy_from_slice(&it));
        let merge = Merge { key, versions, returns_newer: false };
        hints.queues.entry(node).or_default().push_back((shard, merge));
    }

    async fn deliver_hints(self: Rc<Self>, node: ReplicaId) {
        let mut has_failed = true;
        while !self.context.is_stopping() {
            if has_failed {
                runtime::sleep(self.heartbeats(4)).await;
            }
            if !self.is_reachable(node) && self.placement.map().node(node).is_some() {
                has_failed = true;
                continue;
            }
            let hints = self.hints.borrow_mut().take(node);
            if hints.is_empty() {
                break;
            }
            let sent = hints.into_iter().map(|hint| Rc::clone(&self).deliver_hint(node, hint));
            has_failed = join_all(sent).await.iter().any(Result::is_err);
        }

        let left = self.hints.borrow_mut().queues.remove(&node).expect("one task delivers a queue");
        assert!(left.is_empty() || self.context.is_stopping(), "only a stop abandons hints");
    }

    async fn deliver_hint(
        self: Rc<Self>,
        node: ReplicaId,
        (shard, merge): Hint,
    ) -> super::Result<()> {
        let layout = Layout::of(&self.placement.map(), shard);
        let Some(layout) = layout.filter(|layout| layout.is_member(node)) else {
            self.count(|counters| counters.hints_dropped += 1);
            return Ok(());
        };
        Probe::HintSent.reach();
        let operation = Operation::Merge(merge.clone());
        let result = self.call(node, &layout, operation, self.deadline()).await;
        match &result {
            Ok(_) => self.count(|counters| counters.hints_delivered += 1),
            Err(error) if error.kind().is_transient() => self.add_hint(node, shard, merge),
            Err(_) => self.count(|counters| counters.hints_dropped += 1),
        }
        result.map(drop)
    }
}
