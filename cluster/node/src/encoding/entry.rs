//! The format of a replication log entry: the context that precedes a batch's operations.
//!
//! Every entry of every group is an engine batch, so the engine can scan its log without knowing
//! about groups. The batch's context has this layout:
//!
//! ```text
//! size     field
//!    1     kind             0 no-op, 1, 6 or 8 to 10 write, 2 or 7 open session, 3 voters, 4 placement command
//! kind 10: 4 size, then an `Eviction`, followed by the fields of kind 6
//! kind 9:  4 size, then a `transaction::Record`, followed by the fields of kind 6
//! kind 8:  4 size, then the new bounds of a key range, followed by the fields of kind 6
//! kind 6:
//!    8     round            of the ballot in which the write was evaluated
//!    8     replica          the leader of that ballot
//!    8     opening          the log index at which that leader's term began
//!          followed by the fields of kind 1, which only earlier releases write
//! kind 1:
//!    8     time_ms          the leader's clock; every replica decides expiry by it
//!    8     session          0: none
//!    8     sequence         of this write within its session
//!    8     acknowledged     all lower sequences have been answered and may be forgotten
//!    4     reply size, then the reply for the client in RESP3
//!    4     condition count, then for each: 8 version (0: absent), 4 key size, key
//! kind 2:  8 time_ms, 8 nonce      the nonce distinguishes two requests to open a session
//! kind 7:  the same, then 4 for the number of sessions that keep their replies
//! kind 3:  4 voter count, then 8 for each voter
//! kind 4:  the placement command, as evenkeel-core encodes it
//! ```
//!
//! Integers are little-endian.

use bytes::Bytes;
use evenkeel_core::consensus::{Ballot, Configuration, Payload, ReplicaId};
use evenkeel_engine::batch::{Batch, BatchBuilder};
use prost::Message as _;

use crate::encoding::bounds::Bounds;
use crate::encoding::reader::Reader;
use crate::encoding::transaction::Record;

const KIND_NOOP: u8 = 0;

const KIND_WRITE: u8 = 1;

const KIND_OPEN_SESSION: u8 = 2;

const KIND_VOTERS: u8 = 3;

const KIND_PLACEMENT: u8 = 4;

const KIND_WRITE_OF_BALLOT: u8 = 6;

const KIND_OPEN_SESSION_KEEPING: u8 = 7;

const KIND_WRITE_WITH_BOUNDS: u8 = 8;

const KIND_WRITE_WITH_RECORD: u8 = 9;

const KIND_EVICTION: u8 = 10;

/// Maximum number of keys whose versions one entry may depend on.
pub(crate) const CONDITION_COUNT_MAX: usize = 8192;

/// The decoded context of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Context<'a> {
    Noop,
    Write(WriteContext<'a>),
    OpenSession { time_ms: u64, nonce: u64, kept_count: Option<u32> },
    Voters(Configuration),
    Placement(&'a [u8]),
}

/// The metadata of a write entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WriteContext<'a> {
    pub(crate) term_of_evaluation: LeaderTerm,
    pub(crate) time_ms: u64,
    pub(crate) request_id: RequestId,
    pub(crate) reply: &'a [u8],
    /// The versions that keys must have for the write to take effect; 0 means absent.
    pub(crate) conditions: Conditions<'a>,
    pub(crate) attachment: Option<Attachment<'a>>,
}

/// What a write changes besides keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attachment<'a> {
    /// The encoded bounds that a key range has after this write.
    Bounds(&'a [u8]),
    /// An encoded `transaction::Record`.
    Record(&'a [u8]),
    /// An encoded `Eviction`.
    Eviction(&'a [u8]),
}

/// Marks a write whose deletes make room in a full keyspace.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Eviction {
    /// The mean time since the keys were written, in milliseconds.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) age_ms: Option<u64>,
}

/// An iterator over the (key, version) conditions of a write.
#[derive(Debug, Clone)]
pub(crate) enum Conditions<'a> {
    /// Borrowed from the leader's evaluation.
    Borrowed(&'a [(Bytes, u64)]),
    /// The remaining count and the encoded conditions. Decoding has checked that all are present.
    Encoded(u32, Reader<'a>),
}

impl<'a> Iterator for Conditions<'a> {
    type Item = (&'a [u8], u64);

    fn next(&mut self) -> Option<(&'a [u8], u64)> {
        match self {
            Conditions::Borrowed(all) => {
                all.split_off_first().map(|(key, version)| (&key[..], *version))
            }
            Conditions::Encoded(count, reader) => {
                *count = count.checked_sub(1)?;
                let version = reader.u64()?;
                Some((reader.sized()?, version))
            }
        }
    }
}

impl PartialEq for Conditions<'_> {
    fn eq(&self, other: &Conditions<'_>) -> bool {
        self.clone().eq(other.clone())
    }
}

impl Eq for Conditions<'_> {}

/// Identifies one replica's term as leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LeaderTerm {
    /// Unique to a leader, although two leaders may share a round. The round is 0 in entries from
    /// earlier releases.
    pub(crate) ballot: Ballot,
    /// The log index at which the term began. The leader applied all entries up to it before
    /// evaluating any write.
    pub(crate) start_index: u64,
}

/// Identifies a write, so that a retry can be told from a new write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RequestId {
    /// The client session, or 0 for none. A write without a session is not deduplicated.
    pub(crate) session: u64,
    pub(crate) sequence: u64,
    pub(crate) acknowledged_below: u64,
}

impl RequestId {
    /// Returns the part that all attempts of a write share.
    pub(crate) fn identity(self) -> (u64, u64) {
        (self.session, self.sequence)
    }
}

impl WriteContext<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let count = self.conditions.clone().count();
        assert!(count <= CONDITION_COUNT_MAX, "too many conditions");
        let mut target = Vec::with_capacity(65 + self.reply.len() + count * 32);
        target.push(match self.attachment {
            None => KIND_WRITE_OF_BALLOT,
            Some(Attachment::Bounds(_)) => KIND_WRITE_WITH_BOUNDS,
            Some(Attachment::Record(_)) => KIND_WRITE_WITH_RECORD,
            Some(Attachment::Eviction(_)) => KIND_EVICTION,
        });
        if let Some(
            Attachment::Bounds(bytes) | Attachment::Record(bytes) | Attachment::Eviction(bytes),
        ) = self.attachment
        {
            put_bytes(&mut target, bytes);
        }
        put_ballot(&mut target, self.term_of_evaluation.ballot);
        target.extend_from_slice(&self.term_of_evaluation.start_index.to_le_bytes());
        target.extend_from_slice(&self.time_ms.to_le_bytes());
        target.extend_from_slice(&self.request_id.session.to_le_bytes());
        target.extend_from_slice(&self.request_id.sequence.to_le_bytes());
        target.extend_from_slice(&self.request_id.acknowledged_below.to_le_bytes());
        put_bytes(&mut target, self.reply);
        target.extend_from_slice(&(count as u32).to_le_bytes());
        for (key, version) in self.conditions.clone() {
            target.extend_from_slice(&version.to_le_bytes());
            put_bytes(&mut target, key);
        }
        target
    }
}

/// Returns the payload of an entry that opens a session.
pub(crate) fn open_session(time_ms: u64, nonce: u64, kept_count: Option<u32>) -> Bytes {
    let mut context = vec![kept_count.map_or(KIND_OPEN_SESSION, |_| KIND_OPEN_SESSION_KEEPING)];
    context.extend_from_slice(&time_ms.to_le_bytes());
    context.extend_from_slice(&nonce.to_le_bytes());
    context.extend(kept_count.into_iter().flat_map(u32::to_le_bytes));
    BatchBuilder::new(&context).finish()
}

/// Returns the payload of an entry that carries a placement command.
pub(crate) fn placement(command: &[u8]) -> Bytes {
    let mut context = vec![KIND_PLACEMENT];
    context.extend_from_slice(command);
    BatchBuilder::new(&context).finish()
}

/// Encodes a consensus payload for the log.
pub(crate) fn encode(payload: &Payload) -> Bytes {
    match payload {
        Payload::Application(bytes) => bytes.clone(),
        Payload::Noop => BatchBuilder::new(&[KIND_NOOP]).finish(),
        Payload::Configuration(configuration) => {
            let mut context = vec![KIND_VOTERS];
            put_voters(&mut context, configuration);
            BatchBuilder::new(&context).finish()
        }
    }
}

/// Decodes a consensus payload from the log. Returns `None` if the bytes are not a valid entry.
pub(crate) fn decode(bytes: Bytes) -> Option<Payload> {
    let batch = Batch::decode(&bytes).ok()?;
    Some(match context(batch.context())? {
        Context::Noop => Payload::Noop,
        Context::Voters(configuration) => Payload::Configuration(configuration),
        Context::Write(_) | Context::OpenSession { .. } | Context::Placement(_) => {
            Payload::Application(bytes)
        }
    })
}

/// Returns whether `decode` would succeed, without taking ownership of the bytes.
pub(crate) fn is_known(bytes: &[u8]) -> bool {
    Batch::decode(bytes).is_ok_and(|batch| context(batch.context()).is_some())
}

/// Returns the voters if the entry is a configuration change.
pub(crate) fn voters_in(bytes: &[u8]) -> Option<Configuration> {
    match context(Batch::decode(bytes).ok()?.context())? {
        Context::Voters(configuration) => Some(configuration),
        _ => None,
    }
}

/// Decodes a batch's context. Returns `None` if it is malformed or of a kind from a newer release.
pub(crate) fn context(bytes: &[u8]) -> Option<Context<'_>> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        KIND_NOOP => Some(Context::Noop),
        kind @ (KIND_WRITE
        | KIND_WRITE_OF_BALLOT
        | KIND_WRITE_WITH_BOUNDS
        | KIND_WRITE_WITH_RECORD
        | KIND_EVICTION) => {
            let attachment = match kind {
                KIND_WRITE_WITH_BOUNDS => Some(Attachment::Bounds(
                    reader.sized().filter(|it| Bounds::decode(it).is_some())?,
                )),
                KIND_WRITE_WITH_RECORD => {
                    let is_known =
                        |it: &&[u8]| Record::decode(*it).is_ok_and(|it| it.event.is_some());
                    Some(Attachment::Record(reader.sized().filter(is_known)?))
                }
                KIND_EVICTION => Some(Attachment::Eviction(
                    reader.sized().filter(|bytes| Eviction::decode(*bytes).is_ok())?,
                )),
                _ => None,
            };

            let term_of_evaluation = match kind {
                KIND_WRITE => LeaderTerm::default(),
                _ => LeaderTerm { ballot: ballot(&mut reader)?, start_index: reader.u64()? },
            };
            let time_ms = reader.u64()?;
            let session = RequestId {
                session: reader.u64()?,
                sequence: reader.u64()?,
                acknowledged_below: reader.u64()?,
            };
            let reply = reader.sized()?;
            let count = reader.u32()?;

            let conditions = Conditions::Encoded(count, reader);
            if CONDITION_COUNT_MAX < count as usize || conditions.clone().count() < count as usize {
                return None;
            }

            let write = WriteContext {
                term_of_evaluation,
                time_ms,
                request_id: session,
                reply,
                conditions,
                attachment,
            };
            Some(Context::Write(write))
        }
        kind @ (KIND_OPEN_SESSION | KIND_OPEN_SESSION_KEEPING) => {
            let time_ms = reader.u64()?;
            let nonce = reader.u64()?;
            let kept_count = if kind == KIND_OPEN_SESSION { None } else { Some(reader.u32()?) };
            Some(Context::OpenSession { time_ms, nonce, kept_count })
        }
        KIND_VOTERS => Some(Context::Voters(voters(&mut reader)?)),
        KIND_PLACEMENT => Some(Context::Placement(reader.rest())),
        _ => None,
    }
}

pub(crate) fn put_bytes(target: &mut Vec<u8>, bytes: &[u8]) {
    target.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    target.extend_from_slice(bytes);
}

pub(crate) fn put_ballot(target: &mut Vec<u8>, ballot: Ballot) {
    target.extend_from_slice(&ballot.round.to_le_bytes());
    target.extend_from_slice(&ballot.replica.0.to_le_bytes());
}

pub(crate) fn ballot(reader: &mut Reader<'_>) -> Option<Ballot> {
    Some(Ballot { round: reader.u64()?, replica: ReplicaId(reader.u64()?) })
}

pub(crate) fn put_voters(target: &mut Vec<u8>, configuration: &Configuration) {
    target.extend_from_slice(&(configuration.voters.len() as u32).to_le_bytes());
    for voter in &configuration.voters {
        target.extend_from_slice(&voter.0.to_le_bytes());
    }
}

/// Maximum number of voters in a stored configuration.
pub(crate) const VOTER_COUNT_MAX: usize = 64;

/// Reads a voter list. Returns `None` if it is empty, too long or not strictly ascending.
pub(crate) fn voters(reader: &mut Reader<'_>) -> Option<Configuration> {
    let count = reader.u32()? as usize;
    if count == 0 || VOTER_COUNT_MAX < count {
        return None;
    }
    let mut voters = Vec::with_capacity(count);
    for _ in 0..count {
        voters.push(ReplicaId(reader.u64()?));
    }
    let sorted = voters.windows(2).all(|pair| pair[0] < pair[1]);
    sorted.then_some(Configuration { voters })
}

#[cfg(test)]
mod tests;
