//! The leader's replication state for one peer: what to send next and what the peer has
//! acknowledged.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Effects;
use super::log::{Log, bytes_of};
use crate::consensus::{Ballot, Effect, LogIndex, Message, Micros, Payload, ReplicaId};
use crate::paxos::timing::Limits;
use crate::raft::term_of;

/// The replication mode of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Flow {
    /// Entries are sent in pipelined `Accept` messages.
    Stream,
    /// Replication is paused while the driver fetches entries from disk or sends a snapshot.
    CatchUp,
    /// Replication is paused until a heartbeat reply reports the peer's match index.
    Probe,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    pub(super) flow: Flow,
    /// The next index to send.
    pub(super) next: LogIndex,
    /// All entries up to here are on the peer's disk, and either were accepted in this ballot or
    /// are committed.
    pub(super) acked: LogIndex,
    /// The latest heartbeat round that the peer answered. `round_started` is its start time.
    pub(super) round: u64,
    pub(super) round_started: Option<Micros>,
    /// The time of the peer's latest message.
    pub(super) last_contact: Micros,
    /// The last index and the size in bytes of each `Accept` in flight.
    sent: VecDeque<(LogIndex, u64)>,
    sent_bytes: u64,
    /// The match index and acknowledged index at the previous heartbeat reply. No progress since
    /// then means that a message was lost.
    previous_matched: Option<LogIndex>,
    previous_acked: Option<LogIndex>,
    /// The match index and heartbeat round of the last rewind, so that a burst of `Gap` messages
    /// causes only one resend.
    rewound: Option<(LogIndex, u64)>,
}

impl Progress {
    pub(super) fn new(next: LogIndex, now: Micros) -> Progress {
        assert!(LogIndex(0) < next, "the first log index is 1");
        Progress {
            flow: Flow::Stream,
            next,
            acked: LogIndex(0),
            round: 0,
            round_started: None,
            last_contact: now,
            sent: VecDeque::new(),
            sent_bytes: 0,
            previous_matched: None,
            previous_acked: None,
            rewound: None,
        }
    }

    /// Sends as many entries as the pipeline limit allows.
    pub(super) fn stream(
        &mut self,
        to: ReplicaId,
        ballot: Ballot,
        log: &Log,
        limits: &Limits,
        effects: &mut Effects,
    ) {
        while self.flow == Flow::Stream && self.next <= log.last() {
            if limits.pipeline_bytes_max <= self.sent_bytes {
                return; // The next ack frees space in the pipeline.
            }
            if self.next <= log.base() {
                self.flow = Flow::CatchUp;
                return effects.push(Effect::CatchUp { to, first: self.next });
            }
            let terms = log.terms_after(self.next.previous());
            let message = self.next_accept(ballot, log, limits);
            effects.push_with(Effect::Send { to, message, after: None }, terms);
        }
    }

    /// Builds an `Accept` from entries that were fetched from disk. Returns `None` if the peer's
    /// position changed during the fetch. The caller's next `stream` then requests a new fetch if
    /// needed.
    pub(super) fn accept_fetched(
        &mut self,
        ballot: Ballot,
        after: LogIndex,
        payloads: Vec<Payload>,
        log: &Log,
    ) -> Option<Message> {
        assert!(!payloads.is_empty(), "the log fetch returned no entries");
        if self.flow != Flow::CatchUp {
            return None;
        }
        self.flow = Flow::Stream;
        if after.next() != self.next {
            return None;
        }
        self.next = LogIndex(self.next.0 + payloads.len() as u64);
        self.record_sent(payloads.iter().map(bytes_of).sum());
        Some(Message::Accept { ballot, after, payloads, commit: log.commit() })
    }

    /// Sends an empty `Accept`, which makes the peer repeat a lost ack.
    pub(super) fn request_ack(
        &self,
        to: ReplicaId,
        ballot: Ballot,
        log: &Log,
        effects: &mut Effects,
    ) {
        let after = self.next.previous();
        let commit = log.commit();
        let message = Message::Accept { ballot, after, payloads: Vec::new(), commit };
        effects.push_with(Effect::Send { to, message, after: None }, log.terms_after(after));
    }

    pub(super) fn record_ack(&mut self, upto: LogIndex) {
        self.acked = self.acked.max(upto); // Acks may arrive out of order.
        self.next = self.next.max(upto.next());
        while self.sent.front().is_some_and(|&(index, _)| index <= self.acked) {
            let (_, bytes) = self.sent.pop_front().expect("checked above");
            self.sent_bytes -= bytes;
        }
        assert!(upto < self.next, "the next index must be past the acknowledged index");
    }

    /// Restarts replication after `matched`, at most once per match index and heartbeat round.
    ///
    /// `matched` may be lower than the acknowledged index. A restarted peer still has the entries
    /// but no longer knows that they match this leader's log.
    pub(super) fn rewind(&mut self, matched: LogIndex, round: u64) {
        let behind = matched.next() < self.next;
        let fresh = self.rewound.is_none_or(|rewound| rewound != (matched, round));
        if behind && fresh {
            self.next = matched.next();
            self.rewound = Some((matched, round));
            self.sent.clear();
            self.sent_bytes = 0;
        }
    }

    /// Processes the match index from a heartbeat reply, and rewinds if an `Accept` was lost.
    /// Returns true if an ack was lost, in which case the caller must request it again.
    pub(super) fn detect_lost_ack(&mut self, matched: LogIndex, round: u64) -> bool {
        let previous_matched = self.previous_matched;
        let previous_acked = self.previous_acked;
        self.previous_matched = Some(matched);
        self.previous_acked = Some(self.acked);
        if self.flow == Flow::Probe {
            self.flow = Flow::Stream;
            self.next = matched.next();
            return false;
        }
        if self.flow == Flow::CatchUp {
            return false;
        }
        if matched.next() < self.next && Some(matched) == previous_matched {
            self.rewind(matched, round);
            return false;
        }
        // Resent entries may be ones that the peer acknowledged before it restarted.
        let has_unacked = self.acked.next() < self.next || !self.sent.is_empty();
        has_unacked && self.next <= matched.next() && Some(self.acked) == previous_acked
    }

    fn next_accept(&mut self, ballot: Ballot, log: &Log, limits: &Limits) -> Message {
        assert!(log.base() < self.next, "the entry was evicted");
        assert!(self.next <= log.last(), "there is nothing to send");
        let after = self.next.previous();
        let term = log.term_at(self.next);
        let mut payloads = Vec::new();
        let mut bytes = 0;
        for entry in log.entries_from(self.next).take_while(|it| term_of(it.ballot) == term) {
            assert!(entry.slot == self.next, "gap in the leader's log");
            let size = bytes_of(&entry.payload);
            let full = limits.accept_count_max <= payloads.len() as u64
                || limits.accept_bytes_max < bytes + size;
            if full && !payloads.is_empty() {
                break;
            }
            payloads.push(entry.payload.clone());
            bytes += size;
            self.next = self.next.next();
        }
        self.record_sent(bytes);
        Message::Accept { ballot, after, payloads, commit: log.commit() }
    }

    /// Records an `Accept` of `bytes` bytes, ending just before `next`, as in flight.
    fn record_sent(&mut self, bytes: u64) {
        self.sent.push_back((self.next.previous(), bytes));
        self.sent_bytes += bytes;
    }
}

#[cfg(test)]
mod tests;
