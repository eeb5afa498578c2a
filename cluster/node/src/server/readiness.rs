//! Decides whether this node is ready. A rolling restart stops the next node as soon as it is.
//!
//! **Invariant.** After its start, a node is not ready until it holds every replica that the map
//! assigns to it. Replicas that move to it later do not make it unready, because their previous
//! holders keep them until the copy is complete.

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_runtime::clock::monotonic_us;

use crate::api::Mode;
use crate::health::REPORT_AGE_US_MAX;
use crate::placement::Route;
use crate::server::Node;

impl Node {
    /// Checks that this node can serve every key of `default`. Takes time linear in the number of
    /// shards.
    ///
    /// # Errors
    /// As [`Node::own_readiness`], or the node knows no leader for the placement group or a shard of
    /// `default`. The text says which.
    pub fn readiness(&self) -> Result<(), String> {
        self.own_readiness()?;
        self.health.cluster().check_default_leaders()
    }

    /// Checks that this node should get requests, even if some shards have no leader.
    ///
    /// # Errors
    /// The node is stopping, loading or catching up, or it has no quorum. The text says which.
    pub fn own_readiness(&self) -> Result<(), String> {
        if self.context.is_stopping() || self.is_leaving.get() {
            return Err("the node is stopping".to_owned());
        }
        if let count @ 1.. = self.storage.loading().count() {
            return Err(format!("the node is loading its data (shards left: {count})"));
        }
        if let count @ 1.. = self.snapshot_receiver.lagging_voter_count() {
            return Err(format!("the node is catching up (snapshots arriving: {count})"));
        }
        self.health.cluster().check_quorum().inspect_err(|_| self.quorum_since_us.set(None))?;
        if !self.has_caught_up.get() {
            self.check_replicas().map_err(|cause| format!("the node is catching up ({cause})"))?;
            self.has_caught_up.set(true);
        }
        Ok(())
    }

    /// Checks that this node's server leads more than half of the shards of a keyspace.
    ///
    /// # Errors
    /// It does not. The text has the numbers.
    pub fn check_leadership(&self, keyspace: u8) -> Result<(), String> {
        let map = self.placement.map();
        let leaders = match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) => {
                Vec::from_iter(shards.groups().map(|group| self.leader_reports.leader_of(group)))
            }
            Some(Route::PrimaryReplica(id)) => {
                let shards = map.catalog().get(id).into_iter().flat_map(|entry| &entry.shards);
                shards.map(|shard| self.primary_replica.host.running_primary(shard)).collect()
            }
            _ => return Err("the keyspace has no leaders".to_owned()),
        };

        let own =
            leaders.iter().flatten().filter(|it| map.are_siblings(self.context.replica(), **it));
        match own.count() {
            count if leaders.len() < 2 * count => Ok(()),
            count => Err(format!("the node leads {count} of {} shards", leaders.len())),
        }
    }

    /// Notices that the node has caught up, even if no client asks.
    pub(super) fn track_catch_up(&self) {
        if !self.has_caught_up.get() {
            self.own_readiness().ok();
        }
    }

    /// Counts the groups in which this node, as a candidate, would need a quorum of other voters than
    /// those in the map. A leader cannot tell that, because followers do not report their commit index.
    pub fn voter_change_count(&self) -> usize {
        let changing = self.groups.iter().filter(|group| {
            let wanted = self.placement.wanted_voters(group.number());
            let applied = group.core().configuration_at(group.machine().applied);
            wanted.contains(&self.context.replica()) && applied.is_none_or(|it| it.voters != wanted)
        });
        changing.count()
    }

    fn check_replicas(&self) -> Result<(), String> {
        let since_us = self.quorum_since_us.get().unwrap_or_else(monotonic_us);
        self.quorum_since_us.set(Some(since_us));
        // Gossip also delivers reports from before the restart.
        let is_heard = !self.placement.map().is_sparse()
            && self.placement.map().nodes().len() <= self.peer_health.reporter_count() + 1;
        if !is_heard && monotonic_us() < since_us + REPORT_AGE_US_MAX {
            return Err("waiting for the reports of the members".to_owned());
        }
        if self.peer_health.is_lagging(self.context.replica()) {
            return Err("a leader has entries that it lacks".to_owned());
        }
        match self.missing_vote_count() + self.log_repair.repair_count() + self.missing_copy_count()
        {
            0 => Ok(()),
            count => Err(format!("shards left to copy: {count}")),
        }
    }

    /// Counts the groups in which this node should vote and does not yet. Without a majority, a
    /// group cannot add this node, and stopping another node makes it no less available.
    fn missing_vote_count(&self) -> usize {
        let me = self.context.replica();
        let has_majority = |number: u32| {
            let voters = self.placement.wanted_voters(number);
            let others = voters.iter().filter(|it| **it != me && !self.placement.is_down(**it));
            (voters.len() - 1) / 2 < others.count()
                || self.leader_reports.leader_of(number).is_some()
        };
        let missing = self.groups.iter().filter(|group| {
            self.placement.is_voter(group.number())
                && !group.core().configuration().contains(me)
                && self.placement.wanted_voters(group.number()).contains(&me)
                && has_majority(group.number())
        });
        missing.count()
    }

    /// Counts the other shards that this node should hold and does not yet.
    fn missing_copy_count(&self) -> usize {
        let map = self.placement.map();
        let me = self.context.replica();
        let mut count = 0;
        for entry in map.catalog().keyspaces() {
            for (number, shard) in (0..).zip(&entry.shards) {
                let id = ShardId { keyspace: entry.id, shard: number };
                let is_held = || match entry.mode {
                    Mode::PrimaryReplica => self.primary_replica.host.is_in_sync(id),
                    Mode::MultiMaster => self.multi_master.is_complete(id),
                    _ => self.context.is_open(entry.id),
                };
                count += usize::from(shard.replicas.contains(me) && !is_held());
            }
        }
        count
    }
}
