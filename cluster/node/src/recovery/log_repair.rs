//! A replica whose log is damaged has what it lost from its peers, under its own name, and keeps the rest: protocol-aware
//! recovery (Alagappan et al., FAST 2018; [0057](../../../docs/decisions/0057-a-damaged-log-is-repaired.md)).
//!
//! It does not know what was in a hole: any promise, any entry, of any group. So it goes back to the first hole, and
//!
//! ```text
//! deaf ──a leader names its ballot──▶ fenced ──one behind the fence names its slot──▶ short ──has that──▶ whole
//! takes nothing                       takes entries of ballots behind the fence only   see `leftovers`
//! ```
//!
//! The first answer has been confirmed by a quorum since, so no ballot is far above it, and the fence is above all that
//! was promised. Whoever leads behind the fence was elected without this replica, and has all that was ever chosen.
//!
//! **Invariant.** Until it is short, it promises nobody and does not stand: it never says that it has not accepted what it
//! may have. And nothing on its disk is given up before each of its groups has had a leader that can do without it.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::DamagedRange;
use evenkeel_runtime as runtime;

use crate::command::Task;
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::recovery::lazy_load::Loader;
use crate::recovery::replay::Recovery;
use crate::replication::{Group, Groups, ReadIndex};
use crate::router::GroupClient;
use crate::snapshot::SnapshotReceiver;
use crate::storage::{Quota, Storage};

pub(crate) mod salvage;

/// Between two questions about one group.
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// So often it is said what a repair waits for.
const REPORT_INTERVAL_US: u64 = 10_000_000;

/// Restores from other replicas what a corrupt log has lost.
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

    /// How many groups lack this replica's vote until it has from others what it has lost.
    pub(crate) fn repair_count(&self) -> usize {
        let placeholder = self
            .loader
            .groups_with_unknown_loss()
            .into_iter()
            .filter(|number| self.placement.is_voter(*number));
        self.count_votes(Group::is_missing_accepted_entries) + placeholder.count()
    }

    /// Those groups in which this replica has a vote, and of which something is true.
    fn count_votes(&self, is_so: fn(&Group) -> bool) -> usize {
        self.groups
            .iter()
            .filter(|group| self.placement.is_voter(group.number()) && is_so(group))
            .count()
    }

    /// Asks leaders, where that can bring a group a step further.
    pub(crate) fn query_leaders(self: &Rc<Self>) {
        for number in 0..self.context.group_count() {
            if !self.groups.get_mut(number).begin_repair_query() {
                continue;
            }
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                let answer = this.client.ask(number, Task::Progress).await;
                match answer.ok().and_then(|reply| ReadIndex::read(&reply)) {
                    Some(told) => this.groups.advance_repair(number, told),
                    None => runtime::sleep(ASK_PAUSE).await,
                }
                this.groups.get_mut(number).end_repair_query();
            }));
        }
    }

    /// Ends when what lies behind the holes is needed no more: all of it has come again, or it needs the room for that, or the memory.
    pub(crate) async fn wait_for_repair(&self) {
        let mut told_us = runtime::clock::monotonic_us();
        while !self.context.is_closing() {
            let count = self.count_votes(Group::awaits_fence);
            let needs_room = self.quota.is_low_on_space()
                || self.snapshot_receiver.needs_space()
                || self.storage.store().wants_pages();
            if self.repair_count() == 0 {
                return tracing::info!("the log is repaired: this node votes again");
            } else if count == 0 && needs_room {
                return;
            }
            if count != 0 && told_us + REPORT_INTERVAL_US < runtime::clock::monotonic_us() {
                told_us = runtime::clock::monotonic_us();
                tracing::error!(
                    groups = count,
                    "the repair of this node's log waits for leaders that are elected without it: bring the other \
                     nodes back; if they are lost or damaged too, see \"Losing a node\" in docs/operations.md"
                );
            }
            runtime::sleep(ASK_PAUSE).await;
        }
    }
}

/// Says what is damaged, and has every group begin as one that may have forgotten.
pub(crate) fn assess_damage(recovery: &mut Recovery<'_>, damaged: &[DamagedRange]) {
    for range in damaged {
        tracing::warn!("the log is damaged, and will be repaired from other nodes: {range}");
    }
    recovery.forget(damaged);
}
