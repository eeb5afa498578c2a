//! What a log entry records of a transaction across shards, as Protocol Buffers.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_wire::peer::pubsub::Change;

/// A random number that names one attempt at a transaction.
pub(crate) type TransactionId = u64;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Record {
    #[prost(fixed64, tag = "1")]
    pub id: TransactionId,
    #[prost(oneof = "Event", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub event: Option<Event>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Event {
    #[prost(message, tag = "2")]
    Prepared(Intent),
    /// The transaction is committed. The entry has the writes of the primary shard.
    #[prost(message, tag = "3")]
    Decided(Decision),
    /// The intent is removed. If `true`, the entry has its writes.
    #[prost(bool, tag = "4")]
    Finished(bool),
    /// Undecided transactions that read this shard before this log index are aborted.
    #[prost(uint64, tag = "5")]
    Fenced(u64),
    /// These decisions are no longer needed.
    #[prost(message, tag = "6")]
    Forgotten(Ids),
    /// Adds to `Intent::extensions`.
    #[prost(message, tag = "7")]
    Extended(Extension),
    /// The entry has the writes of a committed intent, whose last extension takes their place.
    #[prost(message, tag = "8")]
    Continued(()),
}

/// A shard's part of a prepared transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Intent {
    /// The group that decides.
    #[prost(uint32, tag = "1")]
    pub primary: u32,
    /// The applied index of that group when the transaction read it.
    #[prost(uint64, tag = "2")]
    pub read_index: u64,
    /// This shard's time when it prepared.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// The locked hash slots.
    #[prost(uint32, repeated, tag = "4")]
    pub slots: Vec<u32>,
    /// Their expiry times are in this shard's time.
    #[prost(message, repeated, tag = "5")]
    pub writes: Vec<KeyWrite>,
    #[prost(message, repeated, tag = "6")]
    pub changes: Vec<Change>,
    #[prost(message, repeated, tag = "7")]
    pub extensions: Vec<Extension>,
    /// The size of a large transaction in all shards, or 0.
    #[prost(uint64, tag = "8")]
    pub total_bytes: u64,
    /// Takes effect when the intent is finished. Its hash slots are locked too.
    #[prost(message, optional, tag = "9")]
    pub flush: Option<Flush>,
}

/// Removes all keys of a shard. Needs cluster version 7.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Flush {
    #[prost(uint32, tag = "1")]
    pub start_slot: u32,
    /// The hash slot after the shard's last.
    #[prost(uint32, tag = "2")]
    pub end_slot: u32,
}

/// Further writes of an intent, for one more entry. No other entry has their keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Extension {
    #[prost(message, repeated, tag = "1")]
    pub writes: Vec<KeyWrite>,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<Change>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Decision {
    /// The groups that have prepared.
    #[prost(uint32, repeated, tag = "1")]
    pub participants: Vec<u32>,
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    #[prost(message, optional, tag = "3")]
    pub flush: Option<Flush>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyWrite {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// `None` deletes the key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
    #[prost(uint64, tag = "3")]
    pub expires_at_ms: u64,
    #[prost(uint32, tag = "4")]
    pub value_type: u32,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ids {
    #[prost(uint64, repeated, tag = "1")]
    pub ids: Vec<u64>,
}

/// Returns the further time that a transaction with these `Intent::total_bytes` gets to commit.
pub(crate) fn grace_ms(total_bytes: u64) -> u64 {
    total_bytes / 4096
}

/// The id of a *guest*, a transaction that runs within a pause, differs only in these bits from that of the pause.
const GUEST_BITS: TransactionId = 0xff_ffff;

/// Returns the id for an attempt, which runs within the pause with this id if there is one.
pub(crate) fn new_id(pause: Option<TransactionId>) -> TransactionId {
    let random = evenkeel_runtime::random_u64();
    pause.map_or(random, |pause| pause ^ (random & GUEST_BITS | 1))
}

pub(crate) fn is_guest(id: TransactionId, pause: TransactionId) -> bool {
    id != pause && (id ^ pause) & !GUEST_BITS == 0
}

impl Flush {
    pub(crate) fn of(slots: Range<u16>) -> Flush {
        Flush { start_slot: slots.start.into(), end_slot: slots.end.into() }
    }

    pub(crate) fn slots(self) -> Range<u16> {
        let clamp = |slot: u32| slot.min(SLOT_COUNT.into()) as u16;
        clamp(self.start_slot)..clamp(self.end_slot)
    }
}

impl Intent {
    pub fn locked_slots(&self) -> impl Iterator<Item = u32> {
        let flushed = self.flush.into_iter().flat_map(Flush::slots);
        self.slots.iter().copied().chain(flushed.map(u32::from))
    }

    pub(crate) fn all_writes(&self) -> impl Iterator<Item = &KeyWrite> {
        self.writes.iter().chain(self.extensions.iter().flat_map(|extension| &extension.writes))
    }
}
