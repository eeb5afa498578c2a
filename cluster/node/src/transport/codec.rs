//! Converts consensus messages between the core's types and the wire types.
//!
//! Decoding returns `None` if a message lacks a field that every release sets, or is otherwise
//! invalid. The caller drops such a message, which consensus treats like packet loss.

use crate::encoding::entry::VOTER_COUNT_MAX;
use evenkeel_core::consensus::{
    Ballot, Configuration, Entry, LogIndex, Message, Payload, ReplicaId,
};
use evenkeel_core::raft::Terms;
use evenkeel_wire::peer::consensus as wire;
use evenkeel_wire::peer::consensus::{ConsensusMessage, PayloadKind};
use evenkeel_wire::peer::raft;

use crate::encoding::entry;

pub(crate) fn to_wire(message: Message) -> ConsensusMessage {
    match message {
        Message::PrePrepare { ballot, last, commit, transfer } => {
            let last = last.0;
            let commit = commit.0;
            let ballot = Some(ballot_to_wire(ballot));
            ConsensusMessage::PrePrepare(wire::PrePrepare { ballot, last, commit, transfer })
        }
        Message::PrePromise { ballot, granted, promised } => {
            let ballot = Some(ballot_to_wire(ballot));
            let promised = Some(ballot_to_wire(promised));
            ConsensusMessage::PrePromise(wire::PrePromise { ballot, granted, promised })
        }
        Message::Prepare { ballot, from, transfer } => {
            let ballot = Some(ballot_to_wire(ballot));
            ConsensusMessage::Prepare(wire::Prepare { ballot, from: from.0, transfer })
        }
        Message::Promise { ballot, accepted, commit } => {
            let accepted = accepted.into_iter().map(entry_to_wire).collect();
            let ballot = Some(ballot_to_wire(ballot));
            ConsensusMessage::Promise(wire::Promise { ballot, accepted, commit: commit.0 })
        }
        Message::Reject { promised } => {
            ConsensusMessage::Reject(wire::Reject { promised: Some(ballot_to_wire(promised)) })
        }
        Message::Accept { ballot, after, payloads, commit } => {
            let payloads = payloads.into_iter().map(payload_to_wire).collect();
            let ballot = Some(ballot_to_wire(ballot));
            let after = after.0;
            let commit = commit.0;
            ConsensusMessage::Accept(wire::Accept { ballot, after, payloads, commit })
        }
        Message::Accepted { ballot, upto } => {
            let ballot = Some(ballot_to_wire(ballot));
            ConsensusMessage::Accepted(wire::Accepted { ballot, upto: upto.0 })
        }
        Message::Gap { ballot, have } => {
            ConsensusMessage::Gap(wire::Gap { ballot: Some(ballot_to_wire(ballot)), have: have.0 })
        }
        Message::Heartbeat { ballot, commit, round } => {
            let ballot = Some(ballot_to_wire(ballot));
            ConsensusMessage::Heartbeat(wire::Heartbeat { ballot, commit: commit.0, round })
        }
        Message::HeartbeatOk { ballot, round, have } => {
            let ballot = Some(ballot_to_wire(ballot));
            ConsensusMessage::HeartbeatOk(wire::HeartbeatOk { ballot, round, have: have.0 })
        }
        Message::TakeOver { ballot } => {
            ConsensusMessage::TakeOver(wire::TakeOver { ballot: Some(ballot_to_wire(ballot)) })
        }
    }
}

pub(crate) fn from_wire(message: ConsensusMessage) -> Option<Message> {
    Some(match message {
        ConsensusMessage::PrePrepare(body) => Message::PrePrepare {
            ballot: ballot_from_wire(body.ballot)?,
            last: LogIndex(body.last),
            commit: LogIndex(body.commit),
            transfer: body.transfer,
        },
        ConsensusMessage::PrePromise(body) => Message::PrePromise {
            ballot: ballot_from_wire(body.ballot)?,
            granted: body.granted,
            promised: ballot_from_wire(body.promised)?,
        },
        ConsensusMessage::Prepare(body) => Message::Prepare {
            ballot: ballot_from_wire(body.ballot)?,
            from: LogIndex(body.from),
            transfer: body.transfer,
        },
        ConsensusMessage::Promise(body) => Message::Promise {
            ballot: ballot_from_wire(body.ballot)?,
            accepted: body.accepted.into_iter().map(entry_from_wire).collect::<Option<_>>()?,
            commit: LogIndex(body.commit),
        },
        ConsensusMessage::Reject(body) => {
            Message::Reject { promised: ballot_from_wire(body.promised)? }
        }
        ConsensusMessage::Accept(body) => Message::Accept {
            ballot: ballot_from_wire(body.ballot)?,
            after: LogIndex(body.after),
            payloads: body.payloads.into_iter().map(payload_from_wire).collect::<Option<_>>()?,
            commit: LogIndex(body.commit),
        },
        ConsensusMessage::Accepted(body) => {
            Message::Accepted { ballot: ballot_from_wire(body.ballot)?, upto: LogIndex(body.upto) }
        }
        ConsensusMessage::Gap(body) => {
            Message::Gap { ballot: ballot_from_wire(body.ballot)?, have: LogIndex(body.have) }
        }
        ConsensusMessage::Heartbeat(body) => Message::Heartbeat {
            ballot: ballot_from_wire(body.ballot)?,
            commit: LogIndex(body.commit),
            round: body.round,
        },
        ConsensusMessage::HeartbeatOk(body) => Message::HeartbeatOk {
            ballot: ballot_from_wire(body.ballot)?,
            round: body.round,
            have: LogIndex(body.have),
        },
        ConsensusMessage::TakeOver(body) => {
            Message::TakeOver { ballot: ballot_from_wire(body.ballot)? }
        }
    })
}

/// Returns the terms of the message at `position` in a batch, if it has any.
pub(crate) fn terms_to_wire(position: usize, terms: Terms) -> Option<raft::Terms> {
    let mut wire = raft::Terms { message: position as u32, ..raft::Terms::default() };
    (wire.last, wire.earlier, wire.last_index) = match terms {
        Terms::Entries { previous, term } => (term, previous, None),
        Terms::Candidate { last: (term, index), commit } => (term, commit, Some(index.0)),
        _ => return None,
    };
    Some(wire)
}

pub(crate) fn terms_from_wire(wire: &raft::Terms) -> Terms {
    match wire.last_index {
        None => Terms::Entries { previous: wire.earlier, term: wire.last },
        Some(index) => {
            Terms::Candidate { last: (wire.last, LogIndex(index)), commit: wire.earlier }
        }
    }
}

pub(crate) fn voters_to_wire(configuration: &Configuration) -> wire::Configuration {
    wire::Configuration { voters: configuration.voters.iter().map(|voter| voter.0).collect() }
}

/// Returns `None` if the voters are empty, too many for a log entry, or not strictly ascending.
pub(crate) fn voters_from_wire(configuration: wire::Configuration) -> Option<Configuration> {
    let voters: Vec<ReplicaId> = configuration.voters.into_iter().map(ReplicaId).collect();
    let sorted = voters.windows(2).all(|pair| pair[0] < pair[1]);
    (sorted && (1..=VOTER_COUNT_MAX).contains(&voters.len())).then_some(Configuration { voters })
}

fn ballot_to_wire(ballot: Ballot) -> wire::Ballot {
    wire::Ballot { round: ballot.round, replica: ballot.replica.0 }
}

fn ballot_from_wire(ballot: Option<wire::Ballot>) -> Option<Ballot> {
    ballot.map(|ballot| Ballot { round: ballot.round, replica: ReplicaId(ballot.replica) })
}

fn entry_to_wire(entry: Entry) -> wire::Entry {
    wire::Entry {
        slot: entry.slot.0,
        ballot: Some(ballot_to_wire(entry.ballot)),
        payload: Some(payload_to_wire(entry.payload)),
    }
}

fn entry_from_wire(entry: wire::Entry) -> Option<Entry> {
    Some(Entry {
        slot: LogIndex(entry.slot),
        ballot: ballot_from_wire(entry.ballot)?,
        payload: payload_from_wire(entry.payload?)?,
    })
}

fn payload_to_wire(payload: Payload) -> wire::Payload {
    let kind = match payload {
        Payload::Noop => None,
        Payload::Application(bytes) => Some(PayloadKind::Application(bytes)),
        Payload::Configuration(voters) => Some(PayloadKind::Configuration(voters_to_wire(&voters))),
    };
    wire::Payload { kind }
}

/// Rejects an application payload that is not a valid entry, before it can reach any log.
fn payload_from_wire(payload: wire::Payload) -> Option<Payload> {
    match payload.kind {
        None => Some(Payload::Noop),
        Some(PayloadKind::Application(bytes)) => match entry::decode(bytes)? {
            Payload::Application(bytes) => Some(Payload::Application(bytes)),
            Payload::Noop | Payload::Configuration(_) => None,
        },
        Some(PayloadKind::Configuration(voters)) => {
            voters_from_wire(voters).map(Payload::Configuration)
        }
    }
}

#[cfg(test)]
mod tests;
