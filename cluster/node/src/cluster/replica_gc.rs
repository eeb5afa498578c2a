//! Replica garbage collection: drops the data of shards that have moved to other nodes.
//!
//! A replica that is no longer a voter would otherwise keep the disk space that the move was meant
//! to free. Once the new voters have caught up, the replica discards everything except its promise
//! and their commit index. It asks the shard's leader, because its own replication log may lack the
//! change of voters: it may have been down or out of space, and it no longer receives entries. A
//! replica that has no space for an inbound snapshot beside its old state discards its data in the
//! same way (see `snapshot/receive/space.rs`).
//!
//! **Invariant.** A quorum may have relied on the entries that this replica accepted. Until it has
//! them again, it does not start elections and votes only for candidates that do not need those
//! entries from it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;

use crate::api::NodeStatus;
use crate::cluster::admin::Admin;
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::replication::Groups;
use crate::snapshot::SnapshotReceiver;

/// Minimum pause between two collection rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Drops the data of shards that have moved to other nodes.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct ReplicaGc {
    context: Rc<NodeContext>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    admin: Rc<Admin>,
    /// Whether a round or the pause after it is in progress.
    is_collecting: Cell<bool>,
}

impl ReplicaGc {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        snapshot_receiver: &Rc<SnapshotReceiver>,
        admin: &Rc<Admin>,
    ) -> Rc<ReplicaGc> {
        Rc::new(ReplicaGc {
            context: Rc::clone(context),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            snapshot_receiver: Rc::clone(snapshot_receiver),
            admin: Rc::clone(admin),
            is_collecting: Cell::default(),
        })
    }

    /// Starts a round that discards each moved shard once its new voters have caught up.
    pub(crate) fn collect_moved_shards(self: &Rc<Self>) {
        let shard_groups = self.context.groups();
        if PlantedBug::MovedShardKept.is_planted()
            || !shard_groups.clone().any(|number| self.has_moved_away(number))
        {
            return;
        }
        if self.is_collecting.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            for number in shard_groups {
                if this.has_moved_away(number)
                    && let Some(commit_index) = this.admin.confirm_replicated_elsewhere(number).await
                    // Check again, because the map may have changed during the request.
                    && this.has_moved_away(number)
                {
                    this.snapshot_receiver.discard_replica(number, commit_index).await;
                }
            }
            runtime::sleep(ROUND_PAUSE).await;
            this.is_collecting.set(false);
        }));
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        let moved = self.context.groups().filter(|number| self.has_moved_away(*number));
        status.shards_left_over = moved.count();
    }

    /// Returns whether this replica has data of a shard that the map assigns to other nodes.
    fn has_moved_away(&self, number: u32) -> bool {
        let group = self.groups.get(number);
        !group.is_leader()
            && LogIndex(0) < group.machine().applied
            && !self.placement.is_voter(number)
            && !self.placement.is_dropped(number)
    }
}

#[cfg(test)]
mod tests;
