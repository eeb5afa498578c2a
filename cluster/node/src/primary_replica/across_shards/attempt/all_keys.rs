//! An attempt that locks all keys of a keyspace, for a command that visits its shards one after another.
//!
//! **Invariant.** The command's result counts only if every primary has held the lock from before the command
//! until after it, in one epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use futures_util::future::try_join_all;

use super::LockingAttempt;
use crate::context::now;
use crate::primary_replica::across_shards::step::{Action, LockAll};
use crate::primary_replica::forward::PrimaryRoute;
use crate::request::coordination::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// An attempt waits this long for the transactions that hold locks. Other requests wait meanwhile.
pub(in crate::primary_replica::across_shards) const DRAIN_TIME_MAX: Duration =
    Duration::from_millis(200);

/// A node, and the epochs of the shards of which it is the primary.
type Primary = (PrimaryRoute, BTreeMap<u32, u64>);

impl LockingAttempt<'_, '_> {
    /// Runs `work` while all requests for keys wait. Returns `None` if other transactions have kept their locks.
    pub(crate) async fn with_all_keys_locked(
        &mut self,
        work: impl Future<Output = Reply>,
    ) -> Result<Option<Reply>, Failure> {
        let primaries = self.primaries().await?;
        let all = Vec::from_iter(primaries.values());

        // Coordinators take turns at the first node, so that no two of them wait for each other.
        let until_us = now().0 + DRAIN_TIME_MAX.as_micros() as u64;
        for part in [&all[..1], &all[1..]] {
            let locked =
                try_join_all(part.iter().map(|primary| self.lock_all(primary, until_us))).await?;
            if locked.contains(&false) {
                return Ok(None);
            }
        }

        assert!(
            all.iter().map(|(_, epochs)| epochs.len()).sum::<usize>()
                == self.keyspace.shards().count(),
            "the primary of each shard holds the lock"
        );
        let reply = work.await.into_result()?;

        // Long work has the time that each of its own requests has.
        let timeouts = self.coordinator.host.context.timeouts();
        let deadline = std::mem::replace(&mut self.progress.deadline, timeouts.start());
        let checked =
            try_join_all(all.iter().map(|primary| self.send_lock_all(primary, None))).await;
        self.progress.deadline = deadline;

        let epochs =
            |all: BTreeMap<ReplicaId, Primary>| Vec::from_iter(all.into_values().map(|it| it.1));
        if checked?.contains(&false) || epochs(self.primaries().await?) != epochs(primaries.clone())
        {
            return Err(self.progress.fail(true));
        }
        Ok(Some(reply))
    }

    async fn primaries(&self) -> Result<BTreeMap<ReplicaId, Primary>, Failure> {
        let mut primaries = BTreeMap::new();
        for shard in self.keyspace.shards() {
            let route = self.find_route(shard).await?;
            let (_, epochs) =
                primaries.entry(route.primary.node).or_insert((route, BTreeMap::new()));
            epochs.insert(shard.shard.into(), route.epoch);
        }
        Ok(primaries)
    }

    /// Returns whether the node has granted the lock by this monotonic time.
    async fn lock_all(&self, primary: &Primary, until_us: u64) -> Result<bool, Failure> {
        self.running.add(primary.0);
        while !self.send_lock_all(primary, Some(self.coordinator.host.me.node)).await? {
            if until_us <= now().0 {
                return Ok(false);
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    async fn send_lock_all(
        &self,
        (route, epochs): &Primary,
        coordinator: Option<ReplicaId>,
    ) -> Result<bool, Failure> {
        let lock = LockAll { coordinator: coordinator.map(|node| node.0), epochs: epochs.clone() };
        Ok(self.call(*route, Action::LockAll(lock)).await? == Reply::Integer(1))
    }
}
