//! Giving up shards that have moved away.
//!
//! A replica that has no vote any more would keep its keys, and the room for whose sake its shard was moved.
//! Once those who vote now have everything, it begins again with nothing, as on an empty disk, but for its
//! promise, and for how far the others were by then. Its own log need not know that it was voted out: it may have
//! been away, or full, and nobody tells it any more. A replica that has no room for a shard's new state beside its old
//! one does the same (`reservation`).
//!
//! **Invariant.** What this replica had accepted may have been counted on. Until it has all of that again, it
//! stands for no election, and answers only candidates that can do without it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::LogIndex;
use evenkeel_runtime as runtime;

use crate::api::NodeStatus;
use crate::cluster::admin::Admin;
use crate::context::NodeContext;
use crate::diagnostics::bugs::{Bug, planted};
use crate::placement::Placement;
use crate::replication::Groups;
use crate::snapshot::SnapshotReceiver;

/// How long after a look at all shards there may be another one.
const PAUSE: Duration = Duration::from_secs(1);

/// Drops the data of shards that have moved to other nodes.
pub(crate) struct ReplicaGc {
    context: Rc<NodeContext>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    admin: Rc<Admin>,
    /// A round is running, or has just ended.
    clears_out: Cell<bool>,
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
            clears_out: Cell::default(),
        })
    }

    /// Whether this replica has, or had, keys of a shard that is others' by the map.
    pub(crate) fn has_moved_away(&self, number: u32) -> bool {
        let group = self.groups.get(number);
        !group.is_leader()
            && LogIndex(0) < group.machine().applied
            && !self.placement.is_voter(number)
    }

    /// Gives up what has moved away, if there is anything and others can do without it.
    pub(crate) fn collect_moved_shards(self: &Rc<Self>) {
        let all = 1..self.context.group_count();
        if planted(Bug::MovedShardKept) || !all.clone().any(|number| self.has_moved_away(number)) {
            return;
        }
        if self.clears_out.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            for number in all {
                if this.has_moved_away(number)
                    && let Some(chosen) = this.admin.confirm_replicated_elsewhere(number).await
                    // Much may have happened since its leader was asked.
                    && this.has_moved_away(number)
                {
                    this.snapshot_receiver.give_up(number, chosen).await;
                }
            }
            runtime::sleep(PAUSE).await;
            this.clears_out.set(false);
        }));
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        let moved = (1..self.context.group_count()).filter(|number| self.has_moved_away(*number));
        status.shards_left_over = moved.count();
    }
}
