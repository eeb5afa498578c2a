//! This node's replica of one consensus group: its core, its state machine and its pending
//! requests.
//!
//! A `Group` does no I/O. `Groups` steps the core and executes its effects.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::{Rc, Weak};

use evenkeel_core::consensus::{
    LogIndex, Message, Micros, ProposalId, ReadId, ReplicaId, Role, Token,
};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::raft::Terms;
use evenkeel_core::replica::Replica;
use evenkeel_engine::batch::Batch;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use tokio::sync::{Notify, oneshot};

use super::leader::large_write::LargeWrite;
use crate::context::{MajorityClock, NodeContext};
use crate::encoding::bounds::Bounds;
use crate::encoding::entry::LeaderTerm;
use crate::leases::Leases;
use crate::replication::entry_locations::EntryLocations;
use crate::replication::fencing::Repair;
use crate::replication::follower_read::FollowerState;
use crate::replication::incoming_copy::IncomingCopy;
use crate::replication::lagging::LaggingFollower;
use crate::replication::locks::Locks;
use crate::replication::proposals::{Proposals, Recipient};
use crate::replication::staging::Staged;
use crate::replication::stall::Stall;
use crate::replication::unapplied::Unapplied;
use crate::state_machine::VersionAges;
use crate::state_machine::{Clock, CopyCursor, Moment, SnapshotView, StateMachine, TimeMapping};
use crate::storage::UnappliedBytes;

/// Maximum number of leases that one call of `expire_fill_leases` frees.
const EXPIRED_LEASES_MAX: usize = 1_024;

/// This node's replica of one consensus group.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Group {
    pub(super) number: u32,
    pub(super) core: Replica,
    pub(super) machine: StateMachine,
    pub(super) clock: Clock,
    /// The node's corrected wall clock. `Groups` sets it when it takes the group.
    pub(super) majority_clock: Rc<MajorityClock>,
    pub(super) proposals: Proposals,
    pub(super) locks: Locks,
    /// The leases to fill keys that this replica has granted in its term as leader.
    pub(super) fill_leases: Leases,
    pub(super) large_write: Option<Box<LargeWrite>>,
    pub(super) version_ages: VersionAges,
    pub(super) role: Role,
    /// This replica's current or latest term as leader.
    pub(super) term: LeaderTerm,
    /// Log locations of the entries that are appended but not applied.
    pub(super) unapplied: Unapplied,
    pub(super) stall: Stall,
    /// Messages that must not be sent until their token is durable, in token order.
    pub(super) held_messages: VecDeque<(Token, ReplicaId, Message, Terms)>,
    /// The highest token that the disk has reported durable.
    pub(super) persisted: Token,
    pub(super) staged: Staged,
    /// Notified when this replica loses leadership. Each request that waits for a disk read holds a
    /// clone, so the reference count shows whether there is such a request.
    pub(super) deposed: Rc<Notify>,
    /// Index of the last proposed entry that deletes expired keys.
    pub(super) expiry_index: LogIndex,
    /// Reads that wait for a quorum to confirm this leader.
    pub(super) reads: BTreeMap<ReadId, oneshot::Sender<ReadOutcome>>,
    pub(super) next_id: u64,
    /// Log locations of recently applied entries.
    pub(super) entry_locations: EntryLocations,
    /// Followers that need entries which the core no longer has in memory.
    pub(super) lagging_followers: BTreeMap<ReplicaId, Rc<LaggingFollower>>,
    /// Open snapshot views. A view is closed when its last strong reference is dropped.
    pub(super) views: Vec<Weak<SnapshotView>>,
    /// The cursors of the live copies that this replica sends. They are closed like views.
    pub(super) cursors: Vec<Weak<RefCell<CopyCursor>>>,
    pub(super) incoming_copy: IncomingCopy,
    /// The group's keys are being loaded, replaced by a snapshot or discarded. Meanwhile the core
    /// gets no input except `Input::Persisted`.
    pub(super) installing: bool,
    /// Progress of the recovery from a corrupt log.
    pub(super) repair: Repair,
    /// Number of checkpoints of this group since the process started.
    pub(super) checkpoints: u64,
    /// State for serving reads as a follower.
    pub(super) follower_state: FollowerState,
}

/// The result of asking a quorum to confirm the leader for a linearizable read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    /// The read may be served from the applied state.
    Ready,
    /// The core refused the read. It must be retried on the current leader.
    Refused,
}

impl Group {
    pub(crate) fn new(
        number: u32,
        core: Replica,
        machine: StateMachine,
        unapplied: Unapplied,
    ) -> Group {
        let role = core.status().role;
        let mut clock = Clock::default();
        clock.observe(machine.time_ms, runtime::clock::monotonic_us());

        Group {
            number,
            core,
            machine,
            clock,
            majority_clock: Rc::default(),
            proposals: Proposals::default(),
            locks: Locks::default(),
            fill_leases: Leases::default(),
            large_write: None,
            version_ages: VersionAges::default(),
            role,
            term: LeaderTerm::default(),
            unapplied,
            stall: Stall::default(),
            held_messages: VecDeque::new(),
            persisted: Token::default(),
            staged: Staged::default(),
            deposed: Rc::default(),
            expiry_index: LogIndex(0),
            reads: BTreeMap::new(),
            next_id: 0,
            entry_locations: EntryLocations::default(),
            lagging_followers: BTreeMap::new(),
            views: Vec::new(),
            cursors: Vec::new(),
            incoming_copy: IncomingCopy::None,
            installing: false,
            repair: Repair::default(),
            checkpoints: 0,
            follower_state: FollowerState::default(),
        }
    }

    /// Creates the group that represents a shard until `recovery::lazy_load` has loaded its keys.
    pub(crate) fn placeholder(number: u32, core: Replica, total: UnappliedBytes) -> Group {
        let unapplied = Unapplied::new(BTreeMap::new(), total);
        Group { installing: true, ..Group::new(number, core, StateMachine::default(), unapplied) }
    }

    /// Replaces the empty index of entry locations by one that recovery has rebuilt.
    pub(crate) fn with_entry_locations(self, entry_locations: EntryLocations) -> Group {
        Group { entry_locations, ..self }
    }

    /// Replaces the core and the state machine with empty ones after the replica has discarded its
    /// data.
    ///
    /// Panics if a proposal or a held message is pending.
    pub(crate) fn reset(&mut self, core: Replica, machine: StateMachine) {
        assert!(
            self.proposals.is_empty() && self.held_messages.is_empty(),
            "only a non-leader with all writes durable is reset"
        );
        self.unapplied.clear();
        self.stall.commit = LogIndex(0);
        self.invalidate_views();
        self.follower_state.clear_freshness();
        self.role = core.status().role;
        (self.core, self.machine) = (core, machine);
        (self.persisted, self.installing) = (Token::default(), false);
    }

    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    pub(crate) fn core(&self) -> &Replica {
        &self.core
    }

    pub(crate) fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// Returns this replica's current or latest term as leader.
    pub(crate) fn term(&self) -> LeaderTerm {
        self.term
    }

    /// Returns the applied bounds, if the group replicates a key range.
    pub(crate) fn bounds(&self, context: &NodeContext) -> Option<Bounds> {
        self.machine
            .bounds
            .as_deref()
            .cloned()
            .or_else(|| context.initial_interval(self.number).map(Bounds::of))
    }

    /// Replaces the bounds without a log entry. Only for the single replica of a corrupt log.
    pub(crate) fn restore_bounds(&mut self, bounds: Bounds) {
        self.machine.bounds = Some(Box::new(bounds));
    }

    pub(crate) fn unapplied(&self) -> &Unapplied {
        &self.unapplied
    }

    pub(crate) fn entry_locations(&self) -> &EntryLocations {
        &self.entry_locations
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Returns the leader that this replica follows. `None` if it knows none, or is the leader
    /// itself.
    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        match self.role {
            // A replica that dropped its data ignores ticks, so its leader hint would never expire.
            Role::Follower { leader }
                if !self.is_missing_accepted_entries() && !self.is_receiving_copy() =>
            {
                leader
            }
            Role::Follower { .. } | Role::Candidate | Role::Leader => None,
        }
    }

    /// Whether a read may be served from the applied state at `now` without asking a quorum.
    pub(crate) fn lease_holds(&self, now: Micros) -> bool {
        let wall_clock_lag_us = if PlantedBug::LeaseByWallClock.is_planted() {
            self.clock.wall_clock_lag_us()
        } else {
            0
        };
        self.is_leader()
            && (!self.is_stalled() || PlantedBug::StalledLeaseServed.is_planted())
            && self.core.lease_holds(Micros(now.0.saturating_sub(wall_clock_lag_us)))
    }

    /// Returns the highest index that is applied or known to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        self.machine.applied.max(self.stall.commit)
    }

    /// Lets each open snapshot view save the old state of the keys in `payload`, and each live copy
    /// mark them. Must be called before the entry is applied.
    pub(crate) fn copy_on_write(&mut self, payload: &[u8], store: &Store) {
        if self.views.is_empty() && self.cursors.is_empty() {
            return;
        }
        self.views.retain(|view| view.strong_count() != 0);
        let batch = Batch::decode(payload).expect("entries are validated before they are appended");
        let is_flush = self.machine.flushes(&batch);
        for view in self.views.iter().filter_map(Weak::upgrade) {
            if is_flush {
                view.save_all_pre_images(store);
            }
            view.save_pre_images(&batch, store);
        }

        self.cursors.retain(|cursor| cursor.strong_count() != 0);
        for cursor in self.cursors.iter().filter_map(Weak::upgrade) {
            if is_flush {
                cursor.borrow_mut().invalidate();
            } else {
                cursor.borrow_mut().note_changes(&batch, store);
            }
        }
    }

    /// Invalidates all snapshot views and cursors. Must be called before the group's keys are
    /// replaced or discarded.
    pub(crate) fn invalidate_views(&mut self) {
        for view in self.views.drain(..) {
            if let Some(view) = view.upgrade() {
                view.invalidate();
            }
        }
        for cursor in self.cursors.drain(..).filter_map(|cursor| cursor.upgrade()) {
            cursor.borrow_mut().invalidate();
        }
    }

    /// Returns the time by which this group judges expiry. It is never earlier than the time of any
    /// applied entry.
    pub(crate) fn time_ms(&self) -> u64 {
        self.time_ms_at(Moment::now())
    }

    /// Like `time_ms`, for a caller that has already read the clocks.
    pub(crate) fn time_ms_at(&self, now: Moment) -> u64 {
        self.clock.time_ms(now.corrected(&self.majority_clock))
    }

    /// Returns how far the group's time is ahead of the wall time, in milliseconds.
    pub(crate) fn time_lead_ms(&self) -> u64 {
        self.time_lead_ms_at(Moment::now())
    }

    fn time_lead_ms_at(&self, now: Moment) -> u64 {
        let now = now.corrected(&self.majority_clock);
        self.clock.time_ms(now) - now.wall_ms
    }

    /// Returns the mapping to wall time for a request that is evaluated at `time_ms`.
    pub(crate) fn time_mapping(&self, time_ms: u64, now: Moment) -> TimeMapping {
        TimeMapping::new(time_ms, self.time_lead_ms_at(now))
    }

    /// Returns the time at which to evaluate a read that was first attempted at `since_ms`.
    ///
    /// A retry keeps the time of the first attempt. At the current time more keys could have
    /// expired, each needing another time-advance entry, so under constant expiry the read would
    /// never be answered.
    pub(crate) fn time_of_read(&self, since_ms: u64) -> u64 {
        self.time_ms().min(since_ms.max(self.machine.time_ms))
    }

    /// Whether the proposal at this index is still waiting to be applied.
    pub(crate) fn is_pending(&self, index: LogIndex) -> bool {
        self.proposals.contains(index)
    }

    /// Sets the recipient of a proposal's result. Drops `recipient` if the proposal is not pending.
    pub(crate) fn set_recipient(&mut self, index: LogIndex, recipient: Recipient) {
        self.proposals.set_recipient(index, recipient);
    }

    pub(crate) fn lagging_follower(&self, follower: ReplicaId) -> Option<&LaggingFollower> {
        self.lagging_followers.get(&follower).map(Rc::as_ref)
    }

    /// Opens a snapshot view of these hash slots at the applied index.
    pub(crate) fn open_view(
        &mut self,
        slots: Range<u16>,
        copy_bytes_max: usize,
    ) -> Rc<SnapshotView> {
        let view = Rc::new(SnapshotView::new(self.machine.applied, slots, copy_bytes_max));
        self.views.push(Rc::downgrade(&view));
        view
    }

    /// Opens the cursor of a live copy.
    pub(crate) fn open_cursor(&mut self, slots: Range<u16>) -> Rc<RefCell<CopyCursor>> {
        let cursor = Rc::new(RefCell::new(CopyCursor::new(slots)));
        self.cursors.retain(|cursor| cursor.strong_count() != 0);
        self.cursors.push(Rc::downgrade(&cursor));
        cursor
    }

    /// Whether a snapshot view is open or a follower is being brought up to date.
    pub(crate) fn has_readers(&self) -> bool {
        self.views.iter().any(|view| 0 < view.strong_count()) || !self.lagging_followers.is_empty()
    }

    /// Whether the group's keys are being loaded or replaced. It ignores all input meanwhile.
    pub(crate) fn is_installing(&self) -> bool {
        self.installing
    }

    /// Whether the keys in the store are those of the applied index.
    pub(crate) fn is_whole(&self) -> bool {
        !self.installing && !self.is_receiving_copy()
    }

    /// Whether this replica has yet to get the keys of its shard.
    pub(crate) fn awaits_keys(&self) -> bool {
        let is_empty = self.machine.applied == LogIndex(0) && !self.is_leader();
        is_empty || self.installing || self.is_missing_accepted_entries()
    }

    pub(crate) fn begin_install(&mut self) {
        self.installing = true;
    }

    /// Adopts the state machine of a snapshot whose keys are all in the store.
    pub(crate) fn finish_install(&mut self, machine: StateMachine) {
        self.installing = false;
        self.incoming_copy = IncomingCopy::None;
        self.unapplied.remove_up_to(machine.applied);
        self.clock.observe(machine.time_ms, runtime::clock::monotonic_us());
        self.machine = machine;
        self.follower_state.on_applied();
    }

    /// Returns the number of checkpoints of this group since the process started.
    pub(crate) fn checkpoints(&self) -> u64 {
        self.checkpoints
    }

    pub(crate) fn count_checkpoint(&mut self) {
        self.checkpoints += 1;
    }

    #[cfg(test)]
    pub(crate) fn machine_mut(&mut self) -> &mut StateMachine {
        &mut self.machine
    }

    #[cfg(test)]
    pub(crate) fn unapplied_mut(&mut self) -> &mut Unapplied {
        &mut self.unapplied
    }

    /// Holds a message until `token` is durable. It replaces a held message of the same kind, token
    /// and receiver, so that retransmitted requests do not grow the queue while the disk hangs.
    pub(crate) fn hold_message(
        &mut self,
        token: Token,
        to: ReplicaId,
        message: Message,
        terms: Terms,
    ) {
        let kind = std::mem::discriminant(&message);
        let same_token =
            self.held_messages.iter_mut().rev().take_while(|(held, ..)| *held == token);
        let mut repeated = same_token.filter(|(_, receiver, held, _)| {
            *receiver == to && std::mem::discriminant(held) == kind
        });
        match repeated.next() {
            Some(held) => *held = (token, to, message, terms),
            None => self.held_messages.push_back((token, to, message, terms)),
        }
    }

    /// Returns the index of the last entry, counting the staged proposals.
    pub(crate) fn last_proposed(&self) -> LogIndex {
        LogIndex(self.core.last().0 + self.staged.count())
    }

    pub(crate) fn next_proposal(&mut self) -> ProposalId {
        self.next_id += 1;
        ProposalId(self.next_id)
    }

    pub(crate) fn next_read(&mut self) -> ReadId {
        self.next_id += 1;
        ReadId(self.next_id)
    }

    /// Makes new writes wait until all proposals are applied; see `Proposals::barrier`.
    pub(crate) fn invalidate_speculation(&mut self) {
        self.proposals.set_barrier(self.last_proposed());
    }

    /// Wakes the reads and writes that wait for the applied index to advance.
    pub(crate) fn on_applied(&mut self) {
        self.follower_state.on_applied();
        self.release_reads();
        self.proposals.on_applied(self.machine.applied);
        self.locks.on_applied(&self.machine.transactions, self.machine.applied);
    }

    /// Frees some of the leases to fill keys that have ended. Must be called periodically.
    pub(crate) fn expire_fill_leases(&mut self) {
        self.fill_leases.expire(EXPIRED_LEASES_MAX);
    }

    /// Returns whether this replica has proposed changes of keys that it has not applied.
    pub(crate) fn has_unapplied_writes(&self) -> bool {
        self.proposals.has_writes() || self.machine.applied < self.expiry_index
    }

    /// Clears the leader state after leadership was lost, and ends the pending requests.
    pub(crate) fn abandon_requests(&mut self) {
        self.locks = Locks::default();
        self.large_write = None;
        if !PlantedBug::LeaseOutlivesPrimary.is_planted() {
            self.fill_leases = Leases::default();
        }
        self.deposed.notify_waiters();
        for (_, sender) in std::mem::take(&mut self.reads) {
            let _gone = sender.send(ReadOutcome::Refused);
        }
        std::mem::take(&mut self.proposals).abandon();
    }
}
