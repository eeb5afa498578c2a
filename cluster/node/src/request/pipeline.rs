//! Pipeline order: the pipelined commands of one connection appear to execute in the order in which
//! they were sent.
//!
//! A command may start before earlier ones have finished, once it holds a [`Permit`]. Permits are
//! granted under these rules:
//!
//! - Commands enter a [`Phase`] first come, first served, and a phase begins when the previous one
//!   has finished. A read therefore waits for all earlier writes, and a write for all earlier reads.
//! - Where a connection has one order for all keys, a phase covers one shard, whose keys count as one hash slot. Any
//!   other command runs exclusively. See `PipelineOrder::orders_all_keys`.
//! - With `PipelineOrdering::Key`, a read of given keys shares the phase of the writes. It then waits
//!   only for the writes to its hash slots, and only those wait for it.
//! - A write may start once every earlier write to the same hash slot is *logged*: it has a
//!   position in this node's replication log, which orders the two from then on. Until then (a
//!   value is being read from disk, another node is the leader, too many proposals are in flight)
//!   the later write waits, and writes to other slots pass it. Logged writes that lose their
//!   positions are retried in their original order.
//! - The `cache` keyspace has no replication log, so its writes run exclusively. So do scripts.
//! - Commands that would wait for each other share one permit; see `runs`. So do consecutive `GET`s; see
//!   `sliced_reads`.
//! - Concurrent reads usually observe states in the order of sending, but a retry or a multi-part
//!   read can observe a newer state than a later read did. A read therefore finishes only after all
//!   earlier reads, and is retried if one of them may have seen a newer state of the same shard
//!   (see `read_order`). Later reads that need a retry for the same reason retry concurrently.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use evenkeel_core::placement::catalog::Consistency;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::arguments::List;
use tokio::sync::oneshot;

use self::read_order::FinishedReads;
use self::runs::{Backoff, OpenRuns};
use self::sliced_reads::SlicedReads;
use self::slot_queues::{SlotQueues, Stage};
use self::written_shards::WrittenShards;
use super::client_state::ClientState;
use super::slice::{OpenSlice, Responder, Ticket};
use crate::config::ClusterMode;
use crate::context::{Deadline, NodeContext, Outlook};

pub(crate) use self::read_order::{LogicalTime, ReadInterval};
pub(crate) use self::runs::{Nesting, RunId, RunScope};
pub(crate) use self::sliced_reads::{ReadTarget, RepeatedRead, SlicedRead};

mod permit;
mod read_order;
mod runs;
mod sliced_reads;
mod slot_queues;
mod written_shards;

/// Per-connection state that keeps pipelined commands in order and records whether replicas may
/// serve the connection's reads.
///
/// The gateway keeps one for each connection and passes it to the node with every command. Clones
/// share their state.
#[derive(Debug, Clone)]
pub struct PipelineOrder {
    client: Rc<ClientState>,
    state: Rc<RefCell<State>>,
    connection: Rc<RefCell<Connection>>,
}

/// What a pipeline shares with those that are nested in it.
#[derive(Debug, Default)]
struct Connection {
    /// When a remote leader last replied, on this node's monotonic clock.
    last_remote_reply_us: u64,
    written_shards: WrittenShards,
    backoff: Backoff,
    /// Its latest run had several commands, so the first command of its next pipeline begins one.
    expects_run: bool,
    open_slice: OpenSlice,
}

/// What a client has chosen for its later commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Options {
    reads_replicas: bool,
    is_ordered: bool,
    never_redirects: bool,
    accepts_estimates: bool,
    consistency: Option<Consistency>,
    origin: Option<u64>,
    /// See `PipelineOrder::pause`.
    pause: Option<u64>,
}

#[derive(Debug, Default)]
struct State {
    client: Option<Rc<ClientState>>,
    /// Meaningless while `unfinished` is 0.
    phase: Option<Phase>,
    /// Number of commands in the phase, whether they run or are blocked.
    unfinished: u32,
    /// The commands of later phases.
    queue: VecDeque<Waiter>,
    /// The commands of the phase that wait for a hash slot, by id.
    blocked: BTreeMap<u64, Waiter>,
    slot_queues: SlotQueues,
    /// The read ids of the running reads, oldest first. A read that has its reply and waits for
    /// earlier reads also has a sender that wakes it.
    reads: VecDeque<(u64, Option<oneshot::Sender<()>>)>,
    /// The latest logical time that `tick` returned.
    logical_time: LogicalTime,
    /// The reads that finished while other reads were still running.
    finished_reads: FinishedReads,
    sliced_reads: SlicedReads,
    /// The latest id of a command or a read.
    last_id: u64,
    /// The logical time of the latest reply of a remote leader.
    last_remote_reply_time: LogicalTime,
    options: Options,
    open_runs: OpenRuns,
    nesting: Nesting,
    /// In a nested pipeline, when its commands began to wait in the outer one.
    queued_us: Option<u64>,
}

/// A command that waits for its permit.
#[derive(Debug)]
struct Waiter {
    phase: Phase,
    kind: Kind,
    slots: Slots,
    sender: oneshot::Sender<Permit>,
}

/// Consecutive commands that may overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Reads that are ordered against all writes.
    Reads,
    /// Like `Reads`, for those of `sliced_reads`.
    SlicedReads,
    /// Commands that are ordered by their hash slots.
    BySlot,
    /// The reads of the shard with this group number.
    ShardReads(u32),
    /// The writes of that shard, in the order of its log.
    ShardWrites(u32),
    /// One command.
    Exclusive,
}

impl Phase {
    /// Returns whether two consecutive commands with these phases may overlap.
    pub(crate) fn is_shared_with(self, next: Phase) -> bool {
        self == next && self != Phase::Exclusive
    }

    pub(crate) fn of(kind: Kind, slots: &Slots) -> Phase {
        match (kind, slots) {
            (Kind::Exclusive, _) | (_, Slots::All) => Phase::Exclusive,
            (Kind::Read, Slots::Shard(group)) => Phase::ShardReads(*group),
            (_, Slots::Shard(group)) => Phase::ShardWrites(*group),
            (Kind::Read, Slots::None) | (Kind::SerialRead, _) => Phase::Reads,
            (Kind::Read | Kind::Write | Kind::Batched(_) | Kind::Run, _) => Phase::BySlot,
        }
    }
}

/// The hash slots by which a command is ordered. A read with `None` is ordered against all writes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Slots {
    #[default]
    None,
    One(u16),
    /// The slots may have different leaders, so no single log orders this write after earlier ones.
    /// It waits until those have finished.
    Several(Vec<u16>),
    /// All hash slots of the shard with this group number.
    Shard(u32),
    /// The command overlaps with no other.
    All,
}

/// The one queue of `Phase::ShardWrites`.
const SHARD_QUEUE: u16 = 0;

impl Slots {
    /// Adds a hash slot.
    pub(crate) fn add(&mut self, slot: u16) {
        match self {
            Slots::None => *self = Slots::One(slot),
            Slots::One(known) if *known == slot => (),
            Slots::One(known) => *self = Slots::Several(vec![*known, slot]),
            Slots::Several(all) => all.push(slot),
            Slots::Shard(_) | Slots::All => unreachable!("only a list of hash slots grows"),
        }
    }

    /// Returns the queues in which the command waits.
    pub(crate) fn as_slice(&self) -> &[u16] {
        match self {
            Slots::None | Slots::All => &[],
            Slots::Shard(_) => &[SHARD_QUEUE],
            Slots::One(slot) => std::slice::from_ref(slot),
            Slots::Several(all) => all,
        }
    }
}

impl FromIterator<u16> for Slots {
    fn from_iter<I: IntoIterator<Item = u16>>(all: I) -> Slots {
        let mut slots = Slots::None;
        all.into_iter().for_each(|slot| slots.add(slot));
        slots
    }
}

/// Determines which other commands of the connection a command may run concurrently with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// A read that cannot be retried by `read_order`, and so waits for earlier reads of its hash slots.
    SerialRead,
    Write,
    /// A write that joins the open batch with this id, which orders it after the writes in there.
    Batched(u64),
    /// The reads and writes of a run, which wait until the earlier commands of their hash slot have finished.
    Run,
    /// Runs only while no other command does.
    Exclusive,
}

/// The connection that a request comes from, and the request's options.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) order: PipelineOrder,
    /// The request is a read that a follower may serve.
    pub(crate) reads_replicas: bool,
    /// When the command began to wait for its permit, on this node's monotonic clock.
    pub(crate) queued_us: Option<u64>,
    /// Set if the request is one part of a multi-part read. Each part adds its read interval here.
    pub(crate) parts: Option<Rc<PartIntervals>>,
    /// The read fails with `step::conflict` if one of its keys may have changed since this monotonic time.
    pub(crate) quiet_since_us: Option<u64>,
}

/// The read intervals of the parts of a multi-part read.
pub(crate) type PartIntervals = RefCell<Vec<ReadInterval>>;

impl Caller {
    /// Returns a caller that does not allow follower reads.
    pub(crate) fn new(order: &PipelineOrder) -> Caller {
        Caller {
            order: order.clone(),
            reads_replicas: false,
            queued_us: order.state.borrow().queued_us,
            parts: None,
            quiet_since_us: None,
        }
    }

    /// Records that the command begins to wait, unless it has waited before.
    pub(crate) fn queued(mut self) -> Caller {
        self.queued_us.get_or_insert_with(runtime::clock::monotonic_us);
        self
    }

    /// Returns the deadline of a request that starts now.
    pub(crate) fn deadline(&self, context: &NodeContext) -> Deadline {
        context.timeouts().start_at(runtime::clock::monotonic_us(), self.queued_us)
    }

    pub(crate) fn outlook(&self, quorum_heard_us: u64) -> Outlook {
        Outlook { has_client: self.order.client.is_connected(), quorum_heard_us }
    }
}

/// A command's permission to run. Dropping it marks the command as finished.
#[derive(Debug)]
pub(crate) struct Permit {
    state: Rc<RefCell<State>>,
    /// Ascends in the order of sending.
    id: u64,
    /// For a read, an id that ascends in the order of starting.
    read_id: Option<u64>,
    slots: Slots,
}

/// A permit that is either granted at once or delivered when the command may run.
pub(crate) enum Entry {
    Now(Permit),
    Later(oneshot::Receiver<Permit>),
}

impl Entry {
    /// Waits for the permit. Returns `None` if the command must not start: the node is shutting down, or has given up
    /// the connection.
    pub(crate) async fn permit(self) -> Option<Permit> {
        match self {
            Entry::Now(permit) => Some(permit),
            Entry::Later(receiver) => receiver.await.ok().filter(|permit| !permit.is_given_up()),
        }
    }
}

impl Default for PipelineOrder {
    fn default() -> PipelineOrder {
        let connection = Connection::default();
        let client = Rc::clone(&connection.open_slice.client);
        let state = State { client: Some(Rc::clone(&client)), ..State::default() };
        PipelineOrder {
            client,
            state: Rc::new(state.into()),
            connection: Rc::new(connection.into()),
        }
    }
}

impl PipelineOrder {
    /// Creates the state of a connection with no commands in flight.
    pub fn new() -> PipelineOrder {
        PipelineOrder::default()
    }

    /// Like `new`, for a client that may rely on the order of its commands on different keys.
    pub fn for_connection() -> PipelineOrder {
        let order = PipelineOrder::new();
        order.set_ordered(true);
        order
    }

    /// Sets whether the client relies on the order of its later commands on different keys (`CLIENT UNORDERED`).
    pub fn set_ordered(&self, is_ordered: bool) {
        self.change_options(|options| options.is_ordered = is_ordered);
    }

    /// Returns whether the commands take effect in the order of sending, whatever their keys. That concerns Paxos,
    /// Raft and primary-replica keyspaces.
    #[inline]
    pub(crate) fn orders_all_keys(&self, context: &NodeContext) -> bool {
        self.state.borrow().options.is_ordered
            && context.config().mode == ClusterMode::Proxy
            && !context.orders_reads_by_key()
            && !PlantedBug::ShardsOvertakeEachOther.is_planted()
    }

    /// Returns by what a command on these hash slots is ordered, if its shard has no log to order it.
    #[inline]
    pub(crate) fn widen(&self, slots: Slots, context: &NodeContext) -> Slots {
        if self.orders_all_keys(context) { Slots::All } else { slots }
    }

    /// Like `new`, for statistics. A `DBSIZE` then pauses no writes, and counts each shard at another time.
    pub fn for_estimates() -> PipelineOrder {
        let order = PipelineOrder::new();
        order.change_options(|options| options.accepts_estimates = true);
        order
    }

    /// Returns whether a read over all keys must pause the writes of its keyspace.
    pub(crate) fn needs_pause(&self) -> bool {
        let Options { accepts_estimates, pause, .. } = self.state.borrow().options;
        !accepts_estimates && pause.is_none()
    }

    /// Returns the id of the pause within which the commands run; see `Node::pause_writes`.
    pub(crate) fn pause(&self) -> Option<u64> {
        self.state.borrow().options.pause
    }

    pub(crate) fn set_pause(&self, id: Option<u64>) {
        self.change_options(|options| options.pause = id);
    }

    /// Sets whether this node may serve the connection's reads as a follower (`READONLY`).
    pub fn set_reads_replicas(&self, enabled: bool) {
        self.change_options(|options| options.reads_replicas = enabled);
    }

    /// Returns the value last given to `set_reads_replicas`; initially `false`.
    pub fn reads_replicas(&self) -> bool {
        self.state.borrow().options.reads_replicas
    }

    /// Overrides the consistency level of multi-master keyspaces for the connection's later commands.
    pub fn set_consistency(&self, level: Option<Consistency>) {
        self.change_options(|options| options.consistency = level);
    }

    /// Returns the value last given to `set_consistency`; initially `None`.
    pub fn consistency(&self) -> Option<Consistency> {
        self.state.borrow().options.consistency
    }

    /// Sets the `Statement::Origin` of the later writes that the node moves in parts.
    pub fn set_origin(&self, origin: Option<u64>) {
        self.change_options(|options| options.origin = origin);
    }

    pub(crate) fn origin(&self) -> Option<u64> {
        self.state.borrow().options.origin
    }

    /// Makes the node forward the connection's single-key commands and scans even in redirect mode.
    /// Only RESP has `MOVED`.
    pub fn set_never_redirects(&self) {
        self.change_options(|options| options.never_redirects = true);
    }

    pub(crate) fn never_redirects(&self) -> bool {
        self.state.borrow().options.never_redirects
    }

    /// The commands of a run have the same options, so a change closes all runs.
    fn change_options(&self, change: impl FnOnce(&mut Options)) {
        let mut state = self.state.borrow_mut();
        let before = state.options;
        change(&mut state.options);
        if state.options != before {
            state.open_runs = OpenRuns::default();
        }
    }

    /// Grants a permit if the command may run now. Otherwise queues the command.
    pub(crate) fn enter(&self, kind: Kind, mut slots: Slots) -> Entry {
        let phase = Phase::of(kind, &slots);
        match &mut slots {
            // A command may have half a million keys, and is in each queue only once.
            Slots::Several(all) => {
                all.sort_unstable();
                all.dedup();
            }
            Slots::Shard(_) if kind == Kind::Read => slots = Slots::None,
            _ => (),
        }

        let mut state = self.state.borrow_mut();
        state.open_runs.close_before(&slots);
        if state.queue.is_empty() && state.may_run(phase, kind, &slots) {
            let id = state.join(phase);
            return Entry::Now(state.grant(id, kind, slots, &self.state));
        }
        if kind == Kind::Read {
            state.sliced_reads.note_other_read();
        }
        let (sender, receiver) = oneshot::channel();
        state.queue.push_back(Waiter { phase, kind, slots, sender });
        state.admit_waiters(&self.state);
        Entry::Later(receiver)
    }

    /// Like `enter`, for a write whose one queue has no unfinished command. Otherwise does nothing.
    #[inline]
    pub(crate) fn enter_free_slot(&self, slots: &Slots, batch: Option<u64>) -> Option<Permit> {
        let (phase, slot, slots) = match *slots {
            Slots::One(slot) => (Phase::BySlot, slot, Slots::One(slot)),
            Slots::Shard(group) => (Phase::ShardWrites(group), SHARD_QUEUE, Slots::Shard(group)),
            _ => return None,
        };
        let mut state = self.state.borrow_mut();
        let stage = batch.map_or(Stage::Writing, Stage::Batched);
        let id = state.last_id + 1;
        let may_join = state.queue.is_empty() && state.may_join(phase);
        if !may_join || !state.slot_queues.add_first(id, slot, stage) {
            return None;
        }

        state.open_runs.close_before(&slots);
        state.join(phase);
        Some(Permit { state: Rc::clone(&self.state), id, read_id: None, slots })
    }

    /// See `OpenSlice::add`.
    #[inline]
    pub(crate) fn add_to_slice(&self, arguments: Option<List<'_>>) -> (Ticket, Responder) {
        self.connection.borrow_mut().open_slice.add(arguments)
    }

    /// Advances the connection's logical clock and returns the new time.
    pub(crate) fn tick(&self) -> LogicalTime {
        self.state.borrow_mut().tick()
    }

    /// Returns whether another node has served a read of this group since the connection last had
    /// no running reads.
    pub(crate) fn has_remote_reads(&self, group: u32) -> bool {
        self.state.borrow().finished_reads.has_remote(group)
    }

    /// Returns whether a read would be granted its permit at once.
    pub(crate) fn reads_may_run(&self) -> bool {
        let state = self.state.borrow();
        state.queue.is_empty() && state.may_join(Phase::Reads)
    }

    /// Returns whether a write to a hash slot would be granted its permit at once.
    #[inline]
    pub(crate) fn write_may_run(&self, slot: u16) -> bool {
        let state = self.state.borrow();
        state.queue.is_empty()
            && (state.unfinished == 0
                || state.may_run(Phase::BySlot, Kind::Write, &Slots::One(slot)))
    }

    /// Records that a remote leader has just replied to this connection. Later follower reads must
    /// not return an older state than that reply, even if they are allowed to be stale.
    #[inline]
    pub(crate) fn record_remote_reply(&self, now_us: u64) {
        self.connection.borrow_mut().last_remote_reply_us = now_us;
        let mut state = self.state.borrow_mut();
        state.last_remote_reply_time = state.tick();
    }

    /// Returns whether a remote leader has replied after `time`.
    pub(crate) fn has_remote_reply_since(&self, time: LogicalTime) -> bool {
        time < self.state.borrow().last_remote_reply_time
    }

    /// Returns when a remote leader last replied, on this node's monotonic clock; 0 for never.
    pub(crate) fn last_remote_reply_us(&self) -> u64 {
        self.connection.borrow().last_remote_reply_us
    }

    #[inline]
    pub fn client(&self) -> &ClientState {
        &self.client
    }

    pub(crate) fn written_shards(&self) -> RefMut<'_, WrittenShards> {
        RefMut::map(self.connection.borrow_mut(), |connection| &mut connection.written_shards)
    }

    /// Returns whether no command is running or queued.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.borrow();
        state.queue.is_empty() && state.unfinished == 0
    }
}

impl State {
    fn may_join(&self, phase: Phase) -> bool {
        self.unfinished == 0 || self.phase == Some(phase) && phase != Phase::Exclusive
    }

    /// Returns whether the commands of the phase allow a new one to run.
    fn may_run(&self, phase: Phase, kind: Kind, slots: &Slots) -> bool {
        self.may_join(phase) && self.slot_queues.allow(u64::MAX, kind, slots)
    }

    fn tick(&mut self) -> LogicalTime {
        self.logical_time += 1;
        self.logical_time
    }

    /// Adds a command to the phase and returns its id.
    fn join(&mut self, phase: Phase) -> u64 {
        self.phase = Some(phase);
        self.unfinished += 1;
        self.last_id += 1;
        self.last_id
    }

    fn leave(&mut self, id: u64, slots: &Slots) {
        assert!(0 < self.unfinished, "a command finishes once");
        self.unfinished -= 1;
        self.slot_queues.remove(id, slots);
    }

    fn grant(&mut self, id: u64, kind: Kind, slots: Slots, state: &Rc<RefCell<State>>) -> Permit {
        let read_id = (kind == Kind::Read).then(|| {
            self.last_id += 1;
            self.reads.push_back((self.last_id, None));
            self.last_id
        });
        self.slot_queues.set(id, &slots, read_id.map_or(Stage::Writing, |_| Stage::Reading));
        Permit { state: Rc::clone(state), id, read_id, slots }
    }

    fn position_of_read(&self, read_id: u64) -> usize {
        self.reads.binary_search_by_key(&read_id, |(id, _)| *id).expect("the read is running")
    }

    /// Removes a running read, and wakes the oldest remaining one.
    fn remove_read(&mut self, read_id: u64) {
        self.reads.remove(self.position_of_read(read_id));
        if self.reads.is_empty() {
            self.finished_reads.clear(); // Any future read starts after all of these.
        }
        if let Some((_, waker)) = self.reads.front_mut()
            && let Some(waker) = waker.take()
        {
            let _cancelled = waker.send(());
        }
    }

    /// Moves commands from the front of the queue into the phase. Skips cancelled commands.
    #[inline]
    fn admit_waiters(&mut self, state: &Rc<RefCell<State>>) {
        if !self.queue.is_empty() {
            self.admit_first_waiters(state);
        }
    }

    fn admit_first_waiters(&mut self, state: &Rc<RefCell<State>>) {
        while let Some(first) = self.queue.front() {
            let is_cancelled = first.sender.is_closed();
            let phase = first.phase;
            if !is_cancelled && !self.may_join(phase) {
                return;
            }
            let waiter = self.queue.pop_front().expect("the queue has a front");
            if is_cancelled {
                continue;
            }
            let id = self.join(phase);
            if self.slot_queues.allow(id, waiter.kind, &waiter.slots) {
                deliver(self.grant(id, waiter.kind, waiter.slots, state), waiter.sender);
            } else {
                self.slot_queues.set(id, &waiter.slots, Stage::Waiting);
                self.blocked.insert(id, waiter);
            }
        }
    }

    /// Grants the permits that a change in these hash slots allows, oldest first.
    #[inline]
    fn unblock(&mut self, changed: &Slots, state: &Rc<RefCell<State>>) {
        if !self.blocked.is_empty() {
            self.grant_to_blocked(changed, state);
        }
    }

    fn grant_to_blocked(&mut self, changed: &Slots, state: &Rc<RefCell<State>>) {
        let mut candidates = BTreeSet::new();
        candidates.extend(self.slot_queues.first_waiting(changed));
        while let Some(id) = candidates.pop_first() {
            let Waiter { kind, slots, .. } = &self.blocked[&id];
            if !self.slot_queues.allow(id, *kind, slots) {
                continue;
            }
            let Waiter { kind, slots, sender, .. } =
                self.blocked.remove(&id).expect("it was found");
            if sender.is_closed() {
                self.leave(id, &slots);
                candidates.extend(self.slot_queues.first_waiting(&slots));
            } else {
                let permit = self.grant(id, kind, slots, state);
                candidates.extend(self.slot_queues.first_waiting(&permit.slots));
                deliver(permit, sender);
            }
        }
    }
}

fn deliver(permit: Permit, sender: oneshot::Sender<Permit>) {
    assert!(sender.send(permit).is_ok(), "the caller has checked that the receiver is open");
}

#[cfg(test)]
mod tests;
