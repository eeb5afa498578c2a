//! HEADER

use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{
    Configuration, Consensus, Effect, Input, LogIndex, Micros, ReplicaId,
};
use evenkeel_engine::Histogram;
use evenkeel_runtime as runtime;
use tokio::sync::Notify;

use self::driver::Unflushed;
use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::diagnostics::counters::quantiles;
use crate::diagnostics::observe::Fact;
use crate::placement::Placement;
use crate::replication::group::Group;
use crate::replication::lagging::LaggingFollower;
use crate::storage::{KeySpill, Quota, Storage};
use crate::transport::{Forwarder, Peers};

mod apply;
mod backpressure;
mod driver;
mod log_repair;

/// Starts to bring a follower up to date. Takes the group's number and the follower.
type CatchUpHandler = dyn Fn(u32, ReplicaId, Rc<LaggingFollower>);

/// This node's replicas of all consensus groups, and the driver that executes their effects.
pub(crate) struct Groups {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    peers: Rc<Peers>,
    forwarder: Rc<Forwarder>,
    placement: Rc<Placement>,
    /// By group number.
    groups: Vec<RefCell<Group>>,
    /// Buffers that `step_group` reuses; empty between steps.
    scratch: Cell<(Vec<Effect>, VecDeque<Input>)>,
    unflushed: RefCell<VecDeque<Unflushed>>,
    /// What the observer, if there is one, is told once `unflushed` is durable.
    unflushed_facts: RefCell<VecDeque<Fact>>,
    /// Signalled when this node becomes the leader of a group.
    elected: Notify,
    on_lagging_follower: OnceCell<Box<CatchUpHandler>>,
    /// Leaderships that this node won or lost.
    leader_changes: Cell<u64>,
    /// Changes of any group's role or known leader.
    role_changes: Cell<u64>,
    /// How often a committed entry had to wait for a spilled key.
    stalls: Cell<u64>,
    /// Time from an append until it is durable.
    commit_us: RefCell<Histogram>,
}

impl Groups {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        peers: &Rc<Peers>,
        forwarder: &Rc<Forwarder>,
        placement: &Rc<Placement>,
        groups: Vec<Group>,
    ) -> Rc<Groups> {
        Rc::new(Groups {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            peers: Rc::clone(peers),
            forwarder: Rc::clone(forwarder),
            placement: Rc::clone(placement),
            groups: groups.into_iter().map(RefCell::new).collect(),
            scratch: Cell::default(),
            unflushed: RefCell::default(),
            unflushed_facts: RefCell::default(),
            elected: Notify::default(),
            on_lagging_follower: OnceCell::default(),
            leader_changes: Cell::default(),
            role_changes: Cell::default(),
            stalls: Cell::default(),
            commit_us: RefCell::default(),
        })
    }

    /// Those with entries that are not applied yet.
    pub(crate) fn unapplied_segments(&self) -> BTreeSet<u32> {
        let mut segments = BTreeSet::new();
        self.groups.iter().for_each(|group| segments.extend(group.borrow().unapplied.segments()));
        segments
    }

    /// The core has no more what this peer lacks, from a slot on.
    pub(crate) fn start_catch_up(&self, group: &mut Group, to: ReplicaId, first: LogIndex) {
        if let Some(lagging_follower) = group.lagging_followers.get(&to) {
            return lagging_follower.lacks(first);
        }
        let lagging_follower = Rc::new(LaggingFollower::default());
        lagging_follower.lacks(first);
        group.lagging_followers.insert(to, Rc::clone(&lagging_follower));
        self.on_lagging_follower.get().expect("registered before the node runs")(
            group.number,
            to,
            lagging_follower,
        );
    }

    /// Up to where a peer's disk has all entries of a group that this node leads. `None`: it leads nobody of that name.
    pub(crate) fn acknowledged(&self, number: u32, peer: ReplicaId) -> Option<LogIndex> {
        let progress = self.get(number).core.status().progress;
        let acknowledged = progress.into_iter().find(|(replica, _)| *replica == peer);
        acknowledged.map(|(_, acknowledged)| acknowledged)
    }

    /// If the histories of all groups with laggards have more than so many places, the longest is given up: without its
    /// beginning none of it is of use.
    pub(crate) fn limit_entry_locations(&self, count_max: usize) {
        let lagging =
            || self.groups.iter().filter(|group| !group.borrow().lagging_followers.is_empty());
        let len = |group: &&RefCell<Group>| group.borrow().entry_locations.len();
        if count_max < lagging().map(|group| len(&group)).sum() {
            let mut group = lagging().max_by_key(len).expect("one has places").borrow_mut();
            group
                .lagging_followers
                .values()
                .for_each(|lagging_follower| lagging_follower.hold_from(None));
            group.entry_locations.release(self.context.history_max());
        }
    }

    pub(crate) fn leader_of(&self, number: u32) -> Option<ReplicaId> {
        let group = self.get(number);
        if group.is_leader() { Some(self.context.replica()) } else { group.leader() }
    }

    pub(crate) fn get(&self, number: u32) -> Ref<'_, Group> {
        self.groups[number as usize].borrow()
    }

    pub(crate) fn get_mut(&self, number: u32) -> RefMut<'_, Group> {
        self.groups[number as usize].borrow_mut()
    }

    /// All groups in order of their numbers. Each is borrowed only while it is visited.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Ref<'_, Group>> {
        self.groups.iter().map(RefCell::borrow)
    }

    /// Registers the function that is called when a follower needs entries that are no longer in memory.
    pub(crate) fn on_lagging_follower(
        &self,
        handler: impl Fn(u32, ReplicaId, Rc<LaggingFollower>) + 'static,
    ) {
        assert!(self.on_lagging_follower.set(Box::new(handler)).is_ok(), "registered once");
    }

    /// A follower has caught up or is gone: the entry locations that were kept for it are released.
    pub(crate) fn forget_lagging_follower(&self, number: u32, follower: ReplicaId) {
        let mut group = self.get_mut(number);
        group.lagging_followers.remove(&follower);
        if group.lagging_followers.is_empty() {
            group.entry_locations.release(self.context.history_max());
        }
    }

    /// Proposes new voters for a group. The caller finds out from the group whether they were accepted.
    pub(crate) fn reconfigure(self: &Rc<Self>, group: &mut Group, voters: Configuration) {
        let id = group.next_proposal();
        self.step_group(group, Input::Reconfigure(id, voters));
        group.proposed = None;
    }

    /// Waits until this node becomes the leader of some group, for at most `limit`.
    pub(crate) async fn wait_for_election(&self, limit: Duration) {
        let _either = runtime::timeout(limit, pin!(self.elected.notified())).await;
    }

    /// When the oldest append that is not durable yet was made.
    pub(crate) fn oldest_unflushed(&self) -> Option<Micros> {
        self.unflushed.borrow().front().map(|oldest| oldest.since)
    }

    /// A counter that grows whenever the role or the known leader of any group changes.
    pub(crate) fn role_changes(&self) -> u64 {
        self.role_changes.get()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.shard_count = self.groups.len() - 1;
        status.leader_changes = self.leader_changes.get();
        status.shelving.stalls = self.stalls.get();
        status.commit_us = quantiles(&self.commit_us.borrow());
        for group in self.iter().skip(1) {
            let core = group.core.status();
            status.shards_led += usize::from(group.is_leader());
            let has_leader = group.is_leader() || group.leader().is_some();
            status.shards_with_leader += usize::from(has_leader);
            for (_, acknowledged) in &core.progress {
                status.lag_max = status.lag_max.max(core.last.0.saturating_sub(acknowledged.0));
            }
        }
    }
}

#[cfg(test)]
mod tests;
