//! This node's replicas of all consensus groups, and the driver that runs them.
//!
//! `driver` steps the cores and executes their effects, `apply` applies committed entries,
//! `backpressure` drops incoming entries that the node has no space for, and `log_repair` fences a
//! replica whose log was corrupt.

use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Configuration, Input, LogIndex, Micros, ReplicaId};
use evenkeel_core::placement::catalog::SHARD_TOTAL_MAX;
use evenkeel_core::replica::Effects;
use evenkeel_engine::Histogram;
use evenkeel_runtime as runtime;
use tokio::sync::{Mutex, Notify};

use self::driver::Unflushed;
use crate::api::{NodeMetrics, NodeStatus};
use crate::context::{CellMap, DEFAULT_ID, NodeContext, Shards, keyspace_of};
use crate::diagnostics::counters::quantiles;
use crate::diagnostics::observe::Fact;
use crate::placement::Placement;
use crate::pubsub::ChangeFeed;
use crate::replication::group::Group;
use crate::replication::lagging::LaggingFollower;
use crate::replication::restore::build_core;
use crate::replication::staging::StagedGroups;
use crate::storage::{KeySpill, Quota, Storage};
use crate::transport::{Forwarder, Peers};

mod apply;
mod backpressure;
mod driver;
mod flush_turns;
mod log_repair;

/// Starts the catch-up of a follower. The first argument is the group number.
type CatchUpHandler = dyn Fn(u32, ReplicaId, Rc<LaggingFollower>);

/// This node's replicas of all consensus groups, and the driver that executes their effects.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Groups {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    peers: Rc<Peers>,
    forwarder: Rc<Forwarder>,
    placement: Rc<Placement>,
    feed: Rc<ChangeFeed>,
    /// The placement group and the groups of `default`, indexed by group number.
    built_in: Vec<RefCell<Group>>,
    /// The groups of the open keyspaces in the catalog, including dropped ones that are not closed
    /// yet.
    others: CellMap<u32, Group>,
    /// Stands in for a group that is not open, which tasks in flight may still look up. It ignores
    /// all input and never leads.
    closed: OnceCell<RefCell<Group>>,
    /// Buffers that `step_group` reuses; empty between steps.
    scratch: Cell<(Effects, VecDeque<Input>)>,
    staged: StagedGroups,
    /// Appended batches that are not durable yet, oldest first.
    unflushed: RefCell<VecDeque<Unflushed>>,
    /// Facts to report to the simulator's observer when their batch in `unflushed` is durable.
    unflushed_facts: RefCell<VecDeque<Fact>>,
    /// Signalled when this node becomes the leader of a group.
    elected: Notify,
    on_lagging_follower: OnceCell<Box<CatchUpHandler>>,
    /// Number of times that this node won or lost leadership of a group.
    leader_changes: Cell<u64>,
    /// Number of changes of any group's role or known leader.
    role_changes: Cell<u64>,
    /// Number of times that a committed entry had to wait for a spilled key.
    stalls: Cell<u64>,
    /// Held by the group that applies a large flush.
    flush_turn: Mutex<()>,
    /// Time from an append until it is durable.
    commit_us: RefCell<Histogram>,
    /// When the engine last reported records durable.
    durable_at: Cell<Micros>,
    metrics: RefCell<NodeMetrics>,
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
        feed: &Rc<ChangeFeed>,
        groups: Vec<Group>,
    ) -> Rc<Groups> {
        let mut built_in = Vec::new();
        let others = CellMap::new(2 * SHARD_TOTAL_MAX);
        for group in groups {
            let group = Group { majority_clock: Rc::clone(context.clock()), ..group };
            match keyspace_of(group.number) {
                DEFAULT_ID => built_in.push(RefCell::new(group)),
                _ => others.insert(group.number, group),
            }
        }

        Rc::new(Groups {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            peers: Rc::clone(peers),
            forwarder: Rc::clone(forwarder),
            placement: Rc::clone(placement),
            feed: Rc::clone(feed),
            built_in,
            others,
            closed: OnceCell::new(),
            scratch: Cell::default(),
            staged: StagedGroups::default(),
            unflushed: RefCell::default(),
            unflushed_facts: RefCell::default(),
            elected: Notify::default(),
            on_lagging_follower: OnceCell::default(),
            leader_changes: Cell::default(),
            role_changes: Cell::default(),
            stalls: Cell::default(),
            flush_turn: Mutex::default(),
            commit_us: RefCell::default(),
            durable_at: Cell::new(Micros(0)),
            metrics: RefCell::default(),
        })
    }

    pub(crate) fn feed(&self) -> &ChangeFeed {
        &self.feed
    }

    pub(crate) fn get(&self, number: u32) -> Ref<'_, Group> {
        match self.built_in.get(number as usize) {
            Some(group) => group.borrow(),
            None => self.others.get(number).unwrap_or_else(|| self.closed().borrow()),
        }
    }

    pub(crate) fn get_mut(&self, number: u32) -> RefMut<'_, Group> {
        match self.built_in.get(number as usize) {
            Some(group) => group.borrow_mut(),
            None => self.others.get_mut(number).unwrap_or_else(|| self.closed().borrow_mut()),
        }
    }

    pub(super) fn has_room(&self, shards: Shards) -> bool {
        shards.count as usize <= self.others.room()
    }

    /// Adds a group of a keyspace that is being opened.
    pub(super) fn insert(&self, group: Group) {
        let majority_clock = Rc::clone(self.context.clock());
        self.others.insert(group.number, Group { majority_clock, ..group });
    }

    /// Removes a group of a keyspace that is being closed, and ends the requests that wait for it.
    pub(super) fn remove(&self, number: u32) {
        let Some(mut group) = self.others.remove(number) else { return };
        group.invalidate_views();
        group.unapplied.clear();
        self.storage.clear_uncommitted(number);
        group.abandon_requests();
    }

    fn closed(&self) -> &RefCell<Group> {
        self.closed.get_or_init(|| {
            let number = u32::MAX;
            let voters = Configuration::new(vec![ReplicaId(0)]);
            let core = build_core(number, &self.context, voters, 0, None);
            RefCell::new(Group::placeholder(number, core, Rc::default()))
        })
    }

    /// Replaces the placeholder of a group.
    pub(crate) fn replace(&self, group: Group) {
        let number = group.number;
        let majority_clock = Rc::clone(self.context.clock());
        *self.get_mut(number) = Group { majority_clock, ..group };
    }

    /// Returns the largest lead of a group's time over the wall time, in milliseconds. A large lead
    /// means that most clocks were once ahead. It needs no action, because deadlines are converted.
    pub(crate) fn time_ahead_ms(&self) -> u64 {
        self.iter().map(|group| group.time_lead_ms()).max().unwrap_or(0)
    }

    /// Iterates over the groups by number. Each is borrowed only while it is visited.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Ref<'_, Group>> {
        self.built_in.iter().map(RefCell::borrow).chain(self.others.values())
    }

    fn numbers(&self) -> impl Iterator<Item = u32> {
        (0..self.built_in.len() as u32).chain(self.others.keys())
    }

    pub(crate) fn leader_of(&self, number: u32) -> Option<ReplicaId> {
        let group = self.get(number);
        if group.is_leader() { Some(self.context.replica()) } else { group.leader() }
    }

    /// Returns the highest index that `peer` has durably acknowledged. `None` if this node does not
    /// lead the group or does not replicate to that peer.
    pub(crate) fn match_index(&self, number: u32, peer: ReplicaId) -> Option<LogIndex> {
        let progress = self.get(number).core.status().progress;
        let found = progress.into_iter().find(|(replica, _)| *replica == peer);
        found.map(|(_, index)| index)
    }

    /// See `Replica::set_learners`.
    pub(crate) fn set_learners(&self, number: u32, learners: impl Iterator<Item = ReplicaId>) {
        self.get_mut(number).core.set_learners(learners.collect());
    }

    /// Proposes new voters for a group. The caller checks the group's configuration to see whether
    /// they were accepted.
    pub(crate) fn reconfigure(self: &Rc<Self>, group: &mut Group, voters: Configuration) {
        let id = group.next_proposal();
        self.step_group(group, Input::Reconfigure(id, voters));
    }

    /// Waits until this node becomes the leader of some group, for at most `limit`.
    pub(crate) async fn wait_for_election(&self, limit: Duration) {
        let _either = runtime::timeout(limit, pin!(self.elected.notified())).await;
    }

    /// Registers the handler for followers that need entries which are no longer in memory.
    pub(crate) fn on_lagging_follower(
        &self,
        handler: impl Fn(u32, ReplicaId, Rc<LaggingFollower>) + 'static,
    ) {
        assert!(self.on_lagging_follower.set(Box::new(handler)).is_ok(), "registered once");
    }

    /// Records that a follower needs entries from `first` on that are no longer in memory. Starts a
    /// catch-up task unless one is running.
    fn start_catch_up(&self, group: &mut Group, to: ReplicaId, first: LogIndex) {
        if let Some(lagging_follower) = group.lagging_followers.get(&to) {
            return lagging_follower.request_from(first);
        }
        let lagging_follower = Rc::new(LaggingFollower::default());
        lagging_follower.request_from(first);
        group.lagging_followers.insert(to, Rc::clone(&lagging_follower));
        self.on_lagging_follower.get().expect("registered before the node runs")(
            group.number,
            to,
            lagging_follower,
        );
    }

    /// Ends the catch-up of a follower. The retained entry locations are released if no other
    /// follower lags.
    pub(crate) fn end_catch_up(&self, number: u32, follower: ReplicaId) {
        let mut group = self.get_mut(number);
        group.lagging_followers.remove(&follower);
        if group.lagging_followers.is_empty() {
            group.entry_locations.release(self.context.cached_locations_max());
        }
    }

    /// Bounds the total number of entry locations in groups with lagging followers. Above
    /// `count_max`, the group with the most releases all that it retains for them. Trimming every
    /// group a little would be worse: a follower cannot catch up from the log without the oldest
    /// entry that it needs.
    pub(crate) fn limit_entry_locations(&self, count_max: usize) {
        let lengths = || {
            let lagging = self.iter().filter(|group| !group.lagging_followers.is_empty());
            lagging.map(|group| (group.entry_locations.len(), group.number))
        };
        if count_max < lengths().map(|(length, _)| length).sum() {
            let (_, number) = lengths().max().expect("the sum is not zero");
            let mut group = self.get_mut(number);
            group
                .lagging_followers
                .values()
                .for_each(|lagging_follower| lagging_follower.retain_from(None));
            group.entry_locations.release(self.context.cached_locations_max());
        }
    }

    /// Returns the segments that hold an unapplied entry of any group.
    pub(crate) fn unapplied_segments(&self) -> BTreeSet<u32> {
        let mut segments = BTreeSet::new();
        self.iter().for_each(|group| segments.extend(group.unapplied.segments()));
        segments
    }

    /// Returns the time of the oldest append that is not durable yet.
    pub(crate) fn oldest_unflushed(&self) -> Option<Micros> {
        self.unflushed.borrow().front().map(|oldest| oldest.since)
    }

    /// Returns a counter that grows whenever the role or the known leader of any group changes.
    pub(crate) fn role_changes(&self) -> u64 {
        self.role_changes.get()
    }

    /// Returns the election counters and the latencies of writes to the log.
    pub(crate) fn metrics(&self) -> NodeMetrics {
        self.metrics.borrow().clone()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.shard_count = self.built_in.len() - 1;
        status.leader_changes = self.leader_changes.get();
        status.key_spill.stalls = self.stalls.get();
        status.commit_us = quantiles(&self.commit_us.borrow());
        for group in self.iter().skip(1) {
            let core = group.core.status();
            status.shards_led +=
                usize::from(group.is_leader() && keyspace_of(group.number) == DEFAULT_ID);
            for (_, match_index) in &core.progress {
                status.lag_max = status.lag_max.max(core.last.0.saturating_sub(match_index.0));
            }
        }
    }
}

#[cfg(test)]
mod tests;
