//! Opens snapshots of all shards of a keyspace that hold each transaction whole or not at all.
//!
//! **Invariant.** Each shard has no intents and the same number of commits before the first snapshot is
//! opened and after the last. The pause of transactions only makes that likely.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use futures_util::future::{join_all, try_join_all};

use super::{BackupClient, Token};
use crate::api::SnapshotBegun;
use crate::context::{Shards, now};
use crate::snapshot::{new_set, set_of};
use crate::task::step::{Action, Summary, decode_reply};
use crate::task::{Request, Task};

/// How often the holders of a set learn that it is still being read.
const KEEPALIVE_US: u64 = 5_000_000;

/// When each recently used set was last kept open, by its last id.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Keepalives(RefCell<BTreeMap<u64, u64>>);

impl BackupClient {
    /// See `Node::begin_keyspace_backup`.
    pub(crate) async fn begin_keyspace(
        &self,
        shards: Shards,
    ) -> Result<Vec<SnapshotBegun>, RequestError> {
        let counts =
            async |action: Action, id| self.commit_counts(shards.keyspace, action.of(id)).await;
        if !self.router.has_transactions()
            || counts(Action::Describe(()), 0).await?.iter().all(|it| *it == 0)
        {
            return Ok(Vec::new());
        } else if PlantedBug::BackupIgnoresTransactions.is_planted() {
            return self.open_all(shards, new_set()).await;
        }
        let ids = new_set();
        let id = *ids.end();
        let opening =
            async {
                let before = counts(Action::Pause(()), id).await?;
                let snapshots = self.open_all(shards, ids).await?;
                match counts(Action::Pause(()), id).await? == before {
                    true => Ok(snapshots),
                    false => Err(ErrorKind::TryAgain
                        .error("a shard changed its leader or was split: try again")),
                }
            };
        let result = opening.await.inspect_err(|_| self.release_set(id));
        for group in self.groups_of(shards.keyspace) {
            let client = Rc::clone(&self.client);
            drop(runtime::spawn(
                async move { client.call(group, Action::Release(()).of(id)).await },
            ));
        }
        result
    }

    /// Keeps the other snapshots of a set from being dropped as idle.
    pub(super) fn keep_set_open(&self, token: Token) {
        let mut recent = self.keepalives.0.borrow_mut();
        let id = *set_of(token.id).end();
        recent.retain(|_, sent_us| now().0 < *sent_us + KEEPALIVE_US);
        if token.is_in_set() && !recent.contains_key(&id) {
            recent.insert(id, now().0);
            self.send_to_all(Task::BackupNext { id, index: u64::MAX }); // No such part is built.
        }
    }

    pub(super) fn release_set(&self, id: u64) {
        self.send_to_all(Task::BackupEnd { id: *set_of(id).end() });
    }

    async fn open_all(
        &self,
        shards: Shards,
        ids: RangeInclusive<u64>,
    ) -> Result<Vec<SnapshotBegun>, RequestError> {
        if shards.are_ranges() {
            return Ok(vec![self.begin_all_ranges(shards.keyspace, ids).await?]);
        }
        let opening = shards.groups().zip(0..).map(async |(group, shard)| {
            let id = ids.end() - u64::from(shards.groups().end - 1 - group);
            Ok(self.describe(&self.open(group, id).await?, shard, shards.count))
        });
        join_all(opening).await.into_iter().collect()
    }

    async fn commit_counts(
        &self,
        keyspace: KeyspaceId,
        task: Task,
    ) -> Result<Vec<u64>, RequestError> {
        let ask = async |group| {
            decode_reply(self.client.call(group, task.clone()).await)
                .map(|it: Summary| it.commit_count)
        };
        try_join_all(self.groups_of(keyspace).map(ask)).await
    }

    fn groups_of(&self, keyspace: KeyspaceId) -> impl Iterator<Item = u32> {
        let all = self.placement.consensus_keyspaces().into_iter();
        all.filter(move |it| it.keyspace == keyspace).flat_map(Shards::groups)
    }

    /// Sends a task that concerns no particular group to every node, and ignores the replies.
    fn send_to_all(&self, task: Task) {
        let request = Request::new(self.context.default_shards().groups().start, task);
        drop(self.local.attempt(&request));
        let deadline_us = now().0 + self.context.config().request_timeout.as_micros() as u64;
        for node in self.placement.map().nodes().iter().map(|it| it.replica) {
            if !self.context.is_self(node) {
                let forwarder = Rc::clone(&self.forwarder);
                let request = request.clone();
                drop(runtime::spawn(async move {
                    forwarder.forward(node, &request, deadline_us).await
                }));
            }
        }
    }
}
