//! One consensus group on this node: its core, its state, and everybody who waits for it.
//!
//! Plain bookkeeping; `driver` moves things in and out.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::{
    Consensus, LogIndex, Message, Micros, ProposalId, ReadId, ReplicaId, Role, Token,
};
use evenkeel_core::paxos::Paxos;
use evenkeel_engine::batch::Batch;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use tokio::sync::{Notify, oneshot};

use crate::diagnostics::bugs::{Bug, planted};
use crate::encoding::entry::LeaderTerm;
use crate::replication::entry_locations::EntryLocations;
use crate::replication::fencing::Repair;
use crate::replication::follower_read::FollowerState;
use crate::replication::lagging::LaggingFollower;
use crate::replication::stall::Stall;
use crate::replication::unapplied::Unapplied;
use crate::state_machine::{Clock, Moment, Outcome, Overlay, SnapshotView, StateMachine};
use crate::storage::UnappliedBytes;

/// One replica of one group.
pub(crate) struct Group {
    pub(super) number: u32,
    pub(super) core: Paxos,
    pub(super) machine: StateMachine,
    pub(super) clock: Clock,
    pub(super) overlay: Overlay,
    pub(super) role: Role,
    /// This replica's last time as leader.
    pub(super) term: LeaderTerm,
    /// Where the log keeps the entries that are not applied yet.
    pub(super) unapplied: Unapplied,
    pub(super) stall: Stall,
    /// Messages that vouch for something the disk has not reported yet, in token order.
    pub(super) held: VecDeque<(Token, ReplicaId, Message)>,
    pub(super) persisted: Token,
    /// Proposals that the core has not answered yet (it does so within the same step).
    pub(super) proposed: Option<Proposed>,
    /// Up to this slot there is a proposal that may come to nothing.
    pub(super) speculative_index: LogIndex,
    /// One has: up to this slot others may rely on it, and `overlay` on them.
    pub(super) barrier: LogIndex,
    /// Who waits until that is over.
    pub(super) behind: Vec<oneshot::Sender<()>>,
    /// Tells that this replica leads no more; held by each request that waits for the disk meanwhile.
    pub(super) deposed: Rc<Notify>,
    /// Here is the last entry that deletes keys which are over.
    pub(super) expiring: LogIndex,
    /// Who waits for which slot to be applied.
    pub(super) waiting: Ascending<Waiter>,
    pub(super) reads: BTreeMap<ReadId, oneshot::Sender<ReadOutcome>>,
    pub(super) next_id: u64,
    /// Where the log has what was applied last.
    pub(super) entry_locations: EntryLocations,
    /// Peers that lack what the core has no more.
    pub(super) lagging_followers: BTreeMap<ReplicaId, Rc<LaggingFollower>>,
    /// Of this replica, as it was, while somebody wants them.
    pub(super) views: Vec<Weak<SnapshotView>>,
    /// A snapshot is being made durable, or the group sleeps: until then nothing else may happen to it.
    pub(super) installing: bool,
    /// Of a replica whose log was damaged.
    pub(super) repair: Repair,
    /// How many checkpoints have been taken of this group since the process began.
    pub(super) checkpoints: u64,
    /// How up to date this replica is, while it does not lead.
    pub(super) following: FollowerState,
}

/// The core's answer to a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proposed {
    At(LogIndex),
    Refused { leader: Option<ReplicaId>, busy: bool },
}

/// Somebody waits for the fate of a payload at a slot.
pub(crate) struct Waiter {
    pub(super) payload: Bytes,
    /// The reply, if the payload does not have it.
    pub(super) reply: Option<Bytes>,
    /// Keys are expected to change by it.
    pub(super) changes: bool,
    pub(super) recipient: Recipient,
}

/// Who waits.
pub(crate) enum Recipient {
    /// Nobody has said so yet.
    Nobody,
    /// A task of this node.
    Task(oneshot::Sender<ProposalResult>),
    /// Another node. The function sends it the answer, so that no task has to wait.
    Peer(Box<dyn FnOnce(ProposalResult)>),
}

impl Recipient {
    /// Reports the result of the proposal.
    pub(super) fn tell(self, result: ProposalResult) {
        match self {
            Recipient::Nobody => (),
            Recipient::Task(sender) => {
                let _gone = sender.send(result);
            }
            Recipient::Peer(answer) => answer(result),
        }
    }
}

/// What became of a proposal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    /// It was applied, with this outcome.
    Settled(Outcome),
    /// Another payload took the slot: this one had no effect.
    Displaced,
    /// This replica leads no more; the payload may or may not be chosen later.
    Unknown,
}

/// The answer to a linearizable read's question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    /// The state as applied now is fresh enough.
    Ready,
    /// Ask the leader, if there is one.
    Refused,
}

impl Group {
    /// This entry is about to be applied.
    pub(crate) fn copy_on_write(&mut self, payload: &[u8], store: &Store) {
        if self.views.is_empty() {
            return;
        }
        self.views.retain(|view| view.strong_count() != 0);
        let batch = Batch::decode(payload).expect("checked when it entered the log");
        for view in &self.views {
            if let Some(view) = view.upgrade() {
                view.note(&batch, store);
            }
        }
    }

    /// All keys are about to be replaced by others.
    pub(crate) fn invalidate_views(&mut self) {
        for view in self.views.drain(..) {
            if let Some(view) = view.upgrade() {
                view.invalidate();
            }
        }
    }

    /// Replaces the empty index of entry locations by one that recovery has rebuilt.
    pub(crate) fn with_entry_locations(self, entry_locations: EntryLocations) -> Group {
        Group { entry_locations, ..self }
    }

    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    pub(crate) fn core(&self) -> &Paxos {
        &self.core
    }

    pub(crate) fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// This replica's current or latest term as leader.
    pub(crate) fn term(&self) -> LeaderTerm {
        self.term
    }

    pub(crate) fn unapplied(&self) -> &Unapplied {
        &self.unapplied
    }

    pub(crate) fn entry_locations(&self) -> &EntryLocations {
        &self.entry_locations
    }

    /// The highest index that is applied or known to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        self.machine.applied.max(self.stall.chosen)
    }

    /// The time by which this group judges expiry. It is never earlier than the time in any entry.
    pub(crate) fn time_ms(&self) -> u64 {
        self.time_ms_at(Moment::now())
    }

    /// `time_ms` for a caller that has read the clocks already.
    pub(crate) fn time_ms_at(&self, now: Moment) -> u64 {
        self.clock.time_ms(now)
    }

    /// The time as of which a read is answered that was first tried at `since_ms`.
    ///
    /// A retry keeps the time of the first try. With the current time more keys could have expired,
    /// each needing another log entry, and under constant expiry the read would never be answered.
    pub(crate) fn time_of_read(&self, since_ms: u64) -> u64 {
        self.time_ms().min(since_ms.max(self.machine.time_ms))
    }

    /// Whether the proposal at this index is still waiting to be applied.
    pub(crate) fn is_pending(&self, slot: LogIndex) -> bool {
        self.waiting.get(slot.0).is_some()
    }

    /// Sets the recipient of a pending proposal's result. If it is not pending, `recipient` is dropped.
    pub(crate) fn set_recipient(&mut self, slot: LogIndex, recipient: Recipient) {
        if let Some(waiter) = self.waiting.get_mut(slot.0) {
            waiter.recipient = recipient;
        }
    }

    pub(crate) fn lagging_follower(&self, follower: ReplicaId) -> Option<&LaggingFollower> {
        self.lagging_followers.get(&follower).map(Rc::as_ref)
    }

    /// Opens a snapshot view of these hash slots at the applied index.
    pub(crate) fn open_view(
        &mut self,
        slots: Range<u16>,
        note_bytes_max: usize,
    ) -> Rc<SnapshotView> {
        let view = Rc::new(SnapshotView::new(self.machine.applied, slots, note_bytes_max));
        self.views.push(Rc::downgrade(&view));
        view
    }

    /// Whether a snapshot view is open or a follower is being brought up to date.
    pub(crate) fn has_readers(&self) -> bool {
        self.views.iter().any(|view| 0 < view.strong_count()) || !self.lagging_followers.is_empty()
    }

    /// Whether the group's keys are being loaded or replaced. It ignores all input meanwhile.
    pub(crate) fn is_installing(&self) -> bool {
        self.installing
    }

    pub(crate) fn begin_install(&mut self) {
        self.installing = true;
    }

    /// Adopts the state machine of a snapshot whose keys are all in the store.
    pub(crate) fn finish_install(&mut self, machine: StateMachine) {
        self.installing = false;
        self.unapplied.forget_up_to(machine.applied);
        self.clock.hear(machine.time_ms, runtime::clock::monotonic_us());
        self.machine = machine;
        self.following.has_moved();
    }

    /// The number of checkpoints of this group since the process started.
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
}

impl Group {
    pub(crate) fn new(
        number: u32,
        core: Paxos,
        machine: StateMachine,
        unapplied: Unapplied,
    ) -> Group {
        let role = core.status().role;
        let mut clock = Clock::default();
        clock.hear(machine.time_ms, runtime::clock::monotonic_us());
        Group {
            number,
            core,
            machine,
            clock,
            overlay: Overlay::default(),
            role,
            term: LeaderTerm::default(),
            unapplied,
            stall: Stall::default(),
            held: VecDeque::new(),
            persisted: Token::default(),
            proposed: None,
            speculative_index: LogIndex(0),
            barrier: LogIndex(0),
            behind: Vec::new(),
            deposed: Rc::default(),
            expiring: LogIndex(0),
            waiting: Ascending::default(),
            reads: BTreeMap::new(),
            next_id: 0,
            entry_locations: EntryLocations::default(),
            lagging_followers: BTreeMap::new(),
            views: Vec::new(),
            installing: false,
            repair: Repair::default(),
            checkpoints: 0,
            following: FollowerState::default(),
        }
    }

    /// What stands in a group's place while its keys are not in memory yet: see `waking`.
    pub(crate) fn placeholder(number: u32, core: Paxos, total: UnappliedBytes) -> Group {
        let unapplied = Unapplied::new(BTreeMap::new(), total);
        Group { installing: true, ..Group::new(number, core, StateMachine::default(), unapplied) }
    }

    /// Another core and another state, before the first entry; nobody may be waiting for anything.
    pub(crate) fn reset(&mut self, core: Paxos, machine: StateMachine) {
        assert!(
            self.waiting.is_empty() && self.held.is_empty(),
            "it was no leader, and all is on disk"
        );
        self.unapplied.forget_all();
        self.stall.chosen = LogIndex(0);
        self.invalidate_views();
        self.following.forget();
        self.role = core.status().role;
        (self.core, self.machine) = (core, machine);
        (self.persisted, self.installing) = (Token::default(), false);
    }

    /// Keeps a message until the disk has what it vouches for. A question that is repeated while the disk hangs has
    /// one answer, the newest.
    pub(crate) fn hold(&mut self, token: Token, to: ReplicaId, message: Message) {
        let kind = std::mem::discriminant(&message);
        let same_token = self.held.iter_mut().rev().take_while(|(held, ..)| *held == token);
        let mut repeated = same_token
            .filter(|(_, whom, held)| *whom == to && std::mem::discriminant(held) == kind);
        match repeated.next() {
            Some((.., held)) => *held = message,
            None => self.held.push_back((token, to, message)),
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        match self.role {
            // Time means nothing to one that gave its keys up: it would know its last leader for ever.
            Role::Follower { leader } if !self.is_missing_accepted_entries() => leader,
            Role::Follower { .. } | Role::Candidate | Role::Leader => None,
        }
    }

    /// Whether a read may be answered from the applied state at this very moment.
    pub(crate) fn lease_holds(&self, now: Micros) -> bool {
        let set_back_us = if planted(Bug::LeaseByWallClock) { self.clock.set_back_us() } else { 0 };
        self.is_leader()
            && (!self.is_stalled() || planted(Bug::StalledLeaseServed))
            && self.core.lease_holds(Micros(now.0.saturating_sub(set_back_us)))
    }

    pub(crate) fn next_proposal(&mut self) -> ProposalId {
        self.next_id += 1;
        ProposalId(self.next_id)
    }

    pub(crate) fn next_read(&mut self) -> ReadId {
        self.next_id += 1;
        ReadId(self.next_id)
    }

    /// Whether nothing is under way that may come to nothing: what is proposed now may rely on it.
    pub(crate) fn has_no_speculation(&self) -> bool {
        self.speculative_index <= self.machine.applied || planted(Bug::UnsurePlaceCounts)
    }

    /// A proposal has come to nothing. What was evaluated on top of it will too: if more was evaluated on top of that,
    /// there would be no end to it.
    pub(crate) fn invalidate_speculation(&mut self) {
        self.barrier = self.core.status().last;
    }

    /// Comes when all that may rely on something that came to nothing is applied. `None`: it is.
    pub(crate) fn wait_for_barrier(&mut self) -> Option<oneshot::Receiver<()>> {
        if self.barrier <= self.machine.applied {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.behind.push(sender);
        Some(receiver)
    }

    /// More has been applied.
    pub(crate) fn has_moved(&mut self) {
        self.following.has_moved();
        self.release_reads();
        if self.barrier <= self.machine.applied {
            for sender in self.behind.drain(..) {
                let _gone = sender.send(());
            }
        }
    }

    /// Nobody may wait any longer for what this replica proposed: it leads no more. Those who did must
    /// hear of it.
    #[must_use]
    pub(crate) fn abandon_waiters(&mut self) -> Ascending<Waiter> {
        self.overlay.clear();
        self.behind.clear();
        self.deposed.notify_waiters();
        (self.speculative_index, self.barrier) = (LogIndex(0), LogIndex(0));
        for (_, sender) in std::mem::take(&mut self.reads) {
            let _gone = sender.send(ReadOutcome::Refused);
        }
        std::mem::take(&mut self.waiting)
    }
}
