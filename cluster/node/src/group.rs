//! One consensus group on this node: its core, its state, and everybody who waits for it.
//!
//! Plain bookkeeping; `driver` moves things in and out.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::{
    Consensus, Message, Micros, ProposalId, ReadId, ReplicaId, Role, Slot, Token,
};
use evenkeel_core::paxos::Paxos;
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_runtime as runtime;
use tokio::sync::{Notify, oneshot};

use crate::amnesia::Repair;
use crate::bugs::{Bug, planted};
use crate::clock::Clock;
use crate::cut::Cut;
use crate::entry::Leading;
use crate::history::History;
use crate::laggard::Laggard;
use crate::machine::{Machine, Outcome, Overlay};
use crate::peers::Promise;
use crate::replica::Following;
use crate::request::Request;
use crate::stall::Stall;
use crate::unapplied::{Unapplied, UnappliedBytes};

/// The group that decides the placement map. Shard `n` is group `n + 1`.
pub(crate) const PLACEMENT_GROUP: u32 = 0;

/// One replica of one group.
pub(crate) struct Group {
    pub(crate) number: u32,
    pub(crate) core: Paxos,
    pub(crate) machine: Machine,
    pub(crate) clock: Clock,
    pub(crate) overlay: Overlay,
    pub(crate) role: Role,
    /// This replica's last time as leader.
    pub(crate) leading: Leading,
    /// Where the log keeps the entries that are not applied yet.
    pub(crate) unapplied: Unapplied,
    pub(crate) stall: Stall,
    /// Messages that vouch for something the disk has not reported yet, in token order.
    pub(crate) held: VecDeque<(Token, ReplicaId, Message)>,
    pub(crate) persisted: Token,
    /// Proposals that the core has not answered yet (it does so within the same step).
    pub(crate) proposed: Option<Proposed>,
    /// Up to this slot there is a proposal that may come to nothing.
    pub(crate) doubt: Slot,
    /// One has: up to this slot others may rely on it, and `overlay` on them.
    pub(crate) muddle: Slot,
    /// Who waits until that is over.
    pub(crate) behind: Vec<oneshot::Sender<()>>,
    /// Tells that this replica leads no more; held by each request that waits for the disk meanwhile.
    pub(crate) deposed: Rc<Notify>,
    /// Here is the last entry that deletes keys which are over.
    pub(crate) expiring: Slot,
    /// Who waits for which slot to be applied.
    pub(crate) waiting: Ascending<Waiter>,
    pub(crate) reads: BTreeMap<ReadId, oneshot::Sender<ReadOutcome>>,
    pub(crate) next_id: u64,
    /// Where the log has what was applied last.
    pub(crate) history: History,
    /// Peers that lack what the core has no more.
    pub(crate) laggards: BTreeMap<ReplicaId, Rc<Laggard>>,
    /// Of this replica, as it was, while somebody wants them.
    pub(crate) cuts: Vec<Weak<Cut>>,
    /// A snapshot is being made durable, or the group sleeps: until then nothing else may happen to it.
    pub(crate) installing: bool,
    /// Of a replica whose log was damaged.
    pub(crate) repair: Repair,
    /// How many checkpoints have been taken of this group since the process began.
    pub(crate) checkpoints: u64,
    /// How up to date this replica is, while it does not lead.
    pub(crate) following: Following,
}

/// The core's answer to a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proposed {
    At(Slot),
    Refused { leader: Option<ReplicaId>, busy: bool },
}

/// Somebody waits for the fate of a payload at a slot.
pub(crate) struct Waiter {
    pub(crate) payload: Bytes,
    /// The reply, if the payload does not have it.
    pub(crate) reply: Option<Bytes>,
    /// Keys are expected to change by it.
    pub(crate) changes: bool,
    pub(crate) asker: Asker,
}

/// Who waits.
pub(crate) enum Asker {
    /// Nobody has said so yet.
    Nobody,
    /// A task of this node.
    Task(oneshot::Sender<Fate>),
    /// Another node.
    Peer(Asked),
}

/// What another node asked this one to lead.
pub(crate) struct Asked {
    pub(crate) id: u64,
    pub(crate) request: Request,
    /// Room for the answer, on the way to who asked.
    pub(crate) promise: Promise,
    /// It had to wait before it was looked up.
    pub(crate) is_late: bool,
}

/// What became of a proposal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fate {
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
    pub(crate) fn new(number: u32, core: Paxos, machine: Machine, unapplied: Unapplied) -> Group {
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
            leading: Leading::default(),
            unapplied,
            stall: Stall::default(),
            held: VecDeque::new(),
            persisted: Token::default(),
            proposed: None,
            doubt: Slot(0),
            muddle: Slot(0),
            behind: Vec::new(),
            deposed: Rc::default(),
            expiring: Slot(0),
            waiting: Ascending::default(),
            reads: BTreeMap::new(),
            next_id: 0,
            history: History::default(),
            laggards: BTreeMap::new(),
            cuts: Vec::new(),
            installing: false,
            repair: Repair::default(),
            checkpoints: 0,
            following: Following::default(),
        }
    }

    /// What stands in a group's place while its keys are not in memory yet: see `waking`.
    pub(crate) fn asleep(number: u32, core: Paxos, total: UnappliedBytes) -> Group {
        let unapplied = Unapplied::new(BTreeMap::new(), total);
        Group { installing: true, ..Group::new(number, core, Machine::default(), unapplied) }
    }

    /// Another core and another state, before the first entry; nobody may be waiting for anything.
    pub(crate) fn begin_again(&mut self, core: Paxos, machine: Machine) {
        assert!(
            self.waiting.is_empty() && self.held.is_empty(),
            "it was no leader, and all is on disk"
        );
        self.unapplied.forget_all();
        self.stall.chosen = Slot(0);
        self.break_cuts();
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
            Role::Follower { leader } if !self.is_short_of_what_it_had() => leader,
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
    pub(crate) fn is_clear(&self) -> bool {
        self.doubt <= self.machine.applied || planted(Bug::UnsurePlaceCounts)
    }

    /// A proposal has come to nothing. What was evaluated on top of it will too: if more was evaluated on top of that,
    /// there would be no end to it.
    pub(crate) fn came_to_nothing(&mut self) {
        self.muddle = self.core.status().last;
    }

    /// Comes when all that may rely on something that came to nothing is applied. `None`: it is.
    pub(crate) fn wait_for_sense(&mut self) -> Option<oneshot::Receiver<()>> {
        if self.muddle <= self.machine.applied {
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
        if self.muddle <= self.machine.applied {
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
        (self.doubt, self.muddle) = (Slot(0), Slot(0));
        for (_, sender) in std::mem::take(&mut self.reads) {
            let _gone = sender.send(ReadOutcome::Refused);
        }
        std::mem::take(&mut self.waiting)
    }
}

/// The hash slots of a shard's group.
pub(crate) fn slots_of(group: u32, shard_count: u32) -> Range<u16> {
    assert!(group != PLACEMENT_GROUP, "the placement group owns no keys");
    let first = |shard: u32| (shard * u32::from(SLOT_COUNT)).div_ceil(shard_count) as u16;
    first(group - 1)..first(group)
}

/// The group that owns a hash slot, as `PlacementMap::shard_of` has it.
pub(crate) fn group_of(slot: u16, shard_count: u32) -> u32 {
    u32::from(slot) * shard_count / u32::from(SLOT_COUNT) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_belongs_to_exactly_one_group() {
        for shard_count in [1, 3, 7, 64, 1000, 4096] {
            let mut next = 0;
            for group in 1..=shard_count {
                let slots = slots_of(group, shard_count);
                assert_eq!(slots.start, next, "group {group} of {shard_count}");
                assert!(slots.clone().all(|slot| group_of(slot, shard_count) == group));
                next = slots.end;
            }
            assert_eq!(next, SLOT_COUNT);
        }
    }
}
