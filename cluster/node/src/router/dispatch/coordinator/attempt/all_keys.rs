//! The attempts that cover all keys of a keyspace: work during a pause of its writes, and a flush.
//!
//! **Invariant.** The result of work during a pause counts only if each leader reports the same pause before
//! and after it. All shards then had, at one instant, the state that the work has seen.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime::{self as runtime, Either};
use evenkeel_wire::peer::pubsub::Change;
use futures_util::future::{join_all, try_join_all};

use super::OptimisticAttempt;
use crate::context::{Shards, group_of};
use crate::encoding::bounds::Bounds;
use crate::replication::lock_timeout;
use crate::request::coordination::Failure;
use crate::request::split::keyspace_dropped;
use crate::task::step::{Action, Part, Summary, decode_reply};

/// How often a flush checks whether a split has ended.
const SPLIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl OptimisticAttempt<'_> {
    /// Runs `work` while no client's write takes effect in these keyspaces.
    pub(crate) async fn while_paused<T>(
        &mut self,
        keyspaces: &[KeyspaceId],
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let groups = self.groups_of(keyspaces)?;
        let before = self.pause(&groups).await?;

        // Long work has the time that each of its own requests has.
        let renew = async |this: &mut Self| {
            this.deadline = this.router.context.timeouts().start();
            let after = this.ask_all(&groups, Action::Pause(())).await?;
            let is_same = |(one, other): (&Summary, &Summary)| {
                // A leader of release 0.5.0 has no nonce, and pauses only transactions.
                let has_commits = one.pause_nonce == 0 && one.commit_count != other.commit_count;
                one.pause_nonce == other.pause_nonce && !has_commits
            };
            let has_lasted =
                before.iter().zip(&after).all(is_same) && this.groups_of(keyspaces)? == groups;
            has_lasted.then_some(()).ok_or(Failure::Conflict)
        };
        let renewals = async {
            loop {
                runtime::sleep(self.pause_lease() / 8).await;
                if let Err(failure) = renew(self).await {
                    return failure;
                }
            }
        };

        let result = match runtime::either(work, renewals).await {
            Either::Left(Ok(result)) => renew(self).await.map(|()| result),
            Either::Left(Err(failure)) | Either::Right(failure) => Err(failure),
        };
        self.deadline = self.first_deadline;
        result
    }

    /// Removes all keys of the keyspace, with one record in each shard.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        let groups = self.groups_of(&[self.shards.keyspace])?;
        let Some(mut parts) = self.flush_parts(&groups) else {
            // This request also ends the attempts at their deadline.
            self.ask_all(&groups[..1], Action::Describe(())).await?;
            runtime::sleep(SPLIT_POLL_INTERVAL).await;
            return Err(Failure::Conflict);
        };

        // Without the pause, the shards might never be free of other intents at the same time.
        let summaries = self.pause(&groups).await?;
        if PlantedBug::FlushShardByShard.is_planted() {
            for ((group, part), summary) in parts.into_iter().zip(summaries) {
                self.call(
                    group,
                    Action::Decide(Part { read_index: summary.applied_index, ..part }),
                )
                .await?;
            }
            return Ok(());
        }

        let (primary, own) = parts.pop_first().expect("a keyspace has a shard");
        let read_index = summaries[0].applied_index;
        self.commit_parts(primary, Part { read_index, ..own }, parts).await?;

        // The client expects the memory and the space to be free. The flush is committed even if this fails.
        join_all(groups[1..].iter().map(|group| self.call(*group, Action::Finish(true)))).await;
        Ok(())
    }

    /// Returns `None` while a key range is being split.
    fn flush_parts(&self, groups: &[u32]) -> Option<BTreeMap<u32, Part>> {
        let part = |bounds: Bytes| Part {
            flush: Some(bounds),
            changes: vec![Change::of_all_keys()],
            only_removes: true,
            ..Part::default()
        };
        if !self.shards.are_ranges() {
            return Some(groups.iter().map(|group| (*group, part(Bytes::new()))).collect());
        }

        let keyspace = self.shards.keyspace;
        let map = self.router.placement.map();
        let entry = map.catalog().get(keyspace).filter(|entry| entry.filling_range().is_none())?;
        let parts = entry.ranges().map(|(shard, range)| {
            let bounds = Bounds::of(entry.final_interval(range));
            (group_of(ShardId { keyspace, shard }), part(bounds.encode().into()))
        });
        Some(parts.collect())
    }

    /// Returns the groups in the current map, in ascending order within each keyspace.
    fn groups_of(&self, keyspaces: &[KeyspaceId]) -> Result<Vec<u32>, Failure> {
        let mut all = self.router.placement.consensus_keyspaces();
        all.retain(|shards| keyspaces.contains(&shards.keyspace));
        if all.len() < keyspaces.len() {
            return Err(Failure::Error(keyspace_dropped(false)));
        }
        Ok(all.into_iter().flat_map(Shards::groups).collect())
    }

    /// Pauses the writes of these groups until `release`. Returns the state of each.
    async fn pause(&mut self, groups: &[u32]) -> Result<Vec<Summary>, Failure> {
        // No shard is paused while another has no leader.
        self.ask_all(groups, Action::Describe(())).await?;

        self.reserved.extend(groups);
        let pausing = async {
            // Coordinators take turns at the first group, so that no two of them wait for each other.
            if 1 < groups.len() {
                self.ask_all(&groups[..1], Action::Pause(())).await?;
            }
            self.ask_all(groups, Action::Pause(())).await
        };
        if let Ok(summaries) = runtime::timeout(self.pause_lease() * 3 / 4, pausing).await {
            return summaries;
        }

        // An intent may stay for long. Writers get their turn meanwhile.
        self.release();
        runtime::sleep(self.pause_lease() / 4).await;
        Err(Failure::Conflict)
    }

    /// Returns for how long a pause lasts without a renewal.
    fn pause_lease(&self) -> Duration {
        lock_timeout(self.router.context.config().request_timeout)
    }

    async fn ask_all(&self, groups: &[u32], action: Action) -> Result<Vec<Summary>, Failure> {
        let ask = async |group: &u32| Ok(decode_reply(self.call(*group, action.clone()).await?)?);
        try_join_all(groups.iter().map(ask)).await
    }
}
