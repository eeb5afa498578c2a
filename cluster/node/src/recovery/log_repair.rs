//! Repairs a corrupt log from other replicas. The replica keeps its id and its intact data. This is
//! protocol-aware recovery (Alagappan et al., FAST 2018).
//!
//! A corrupt range may have held any promise or entry of any group. So the replica falls back to
//! its state before the first corrupt range, and each group goes through these stages:
//!
//! | stage | the replica | ends when |
//! | --- | --- | --- |
//! | unfenced | ignores all messages | a leader reports its ballot, from which the fence is derived |
//! | fenced | accepts only entries with ballots above the fence | a leader above the fence reports its commit index |
//! | catching up | is restricted like a replica that discarded its data (`cluster/replica_gc.rs`) | it has applied that index |
//!
//! A quorum confirmed the first leader's ballot after the restart, so no ballot is far above it,
//! and the fence is above every promise that was lost. A leader above the fence was elected without
//! this replica, so it has every committed entry.
//!
//! **Invariant.** Before the catch-up stage, the replica makes no promises and starts no elections,
//! so it never denies an entry that it may have accepted. No data on its disk is released until
//! each of its groups has had a leader that was elected without it.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::DamagedRange;
use evenkeel_runtime as runtime;

use crate::context::NodeContext;
use crate::placement::Placement;
use crate::recovery::lazy_load::Loader;
use crate::recovery::replay::Recovery;
use crate::replication::{Group, Groups, ReadIndex};
use crate::router::GroupClient;
use crate::snapshot::SnapshotReceiver;
use crate::storage::{Quota, Storage};
use crate::task::Task;

pub(crate) mod salvage;

/// Pause between two queries for one group, and between two checks of the repair's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often to log that a repair is blocked.
const REPORT_INTERVAL_US: u64 = 10_000_000;

/// Restores from other replicas what a corrupt log has lost.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct LogRepair {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    client: Rc<GroupClient>,
    loader: Rc<Loader>,
}

impl LogRepair {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        snapshot_receiver: &Rc<SnapshotReceiver>,
        client: &Rc<GroupClient>,
        loader: &Rc<Loader>,
    ) -> Rc<LogRepair> {
        Rc::new(LogRepair {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            snapshot_receiver: Rc::clone(snapshot_receiver),
            client: Rc::clone(client),
            loader: Rc::clone(loader),
        })
    }

    /// Returns the number of groups in which this node cannot vote until its log is repaired.
    pub(crate) fn repair_count(&self) -> usize {
        let unloaded = self
            .loader
            .groups_with_unknown_loss()
            .into_iter()
            .filter(|number| self.placement.is_voter(*number));
        self.count_groups_as_voter(Group::is_missing_accepted_entries) + unloaded.count()
    }

    /// Queries the leader of each group whose repair can advance to the next stage.
    pub(crate) fn query_leaders(self: &Rc<Self>) {
        for number in self.context.groups() {
            if !self.groups.get_mut(number).begin_repair_query() {
                continue;
            }
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                let answer = this.client.try_call(number, Task::ReadIndex).await;
                match answer.ok().and_then(|reply| ReadIndex::decode(&reply)) {
                    Some(read_index) => this.groups.advance_repair(number, read_index),
                    None => runtime::sleep(POLL_INTERVAL).await,
                }
                this.groups.get_mut(number).end_repair_query();
            }));
        }
    }

    /// Waits until the records after the corrupt ranges may be released: the repair is complete, or
    /// all groups are fenced and the node needs the disk space, the memory or a checkpoint.
    pub(crate) async fn wait_for_repair(&self) {
        let mut reported_us = runtime::clock::monotonic_us();
        while !self.context.is_closing() {
            let count = self.count_groups_as_voter(Group::awaits_fence);
            let needs_resources = self.quota.is_low_on_space()
                || self.snapshot_receiver.are_live_copies_arriving()
                || self.storage.stores().wants_pages();
            if self.repair_count() == 0 {
                return tracing::info!("the log is repaired: this node votes again");
            } else if count == 0 && needs_resources {
                return;
            }
            if count != 0 && reported_us + REPORT_INTERVAL_US < runtime::clock::monotonic_us() {
                reported_us = runtime::clock::monotonic_us();
                tracing::error!(
                    groups = count,
                    "log repair is waiting for leaders that are elected without this node: bring \
                     the other nodes back; if they are lost or corrupt too, keep this data \
                     directory, stop the node and save its keys with `evenkeel export`; see \
                     docs/operations/scrubbing.md"
                );
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Counts the groups that satisfy `predicate` and have this node as a voter.
    fn count_groups_as_voter(&self, predicate: fn(&Group) -> bool) -> usize {
        self.groups
            .iter()
            .filter(|group| self.placement.is_voter(group.number()) && predicate(group))
            .count()
    }
}

/// Logs the corrupt ranges and marks every group as having lost an unknown amount of state.
pub(crate) fn assess_damage(recovery: &mut Recovery<'_>, damaged: &[DamagedRange]) {
    for range in damaged {
        tracing::warn!("the log is corrupt and will be repaired from other nodes: {range}");
    }
    recovery.mark_unknown_loss(damaged);
}
