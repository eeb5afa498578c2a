//! The contents of a stream.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The id of an entry: the milliseconds in the upper half, the sequence number in the lower half.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) u128);

/// A stream. It continues to exist without entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stream {
    /// The fields and values of each entry, alternating.
    pub(crate) entries: BTreeMap<Id, Rc<[Vec<u8>]>>,
    pub(crate) last_id: Id,
    /// Trimming does not change it.
    pub(crate) max_deleted_id: Id,
    pub(crate) added_count: i64,
    pub(crate) groups: BTreeMap<Vec<u8>, Group>,
    /// Approximate trimming then takes smaller steps.
    pub(crate) has_had_large_entry: bool,
}

/// A consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(crate) last_id: Id,
    /// The `entries-read` counter, if it is known.
    pub(crate) read_count: Option<i64>,
    pub(crate) pending: BTreeMap<Id, Pending>,
    /// The consumers, each with whether it has ever had a pending entry.
    pub(crate) consumers: BTreeMap<Vec<u8>, bool>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pending {
    pub(crate) consumer: Vec<u8>,
    pub(crate) delivery_count: i64,
    /// The idle time that the last delivery set. The model does not advance it.
    pub(crate) idle_ms: i64,
}

impl Id {
    pub(crate) const MIN: Id = Id(0);
    pub(crate) const MAX: Id = Id(u128::MAX);

    pub(crate) fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    pub(crate) fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }

    pub(crate) fn previous(self) -> Option<Id> {
        self.0.checked_sub(1).map(Id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms(), self.0 as u64)
    }
}

impl Stream {
    pub(crate) fn ids(&self) -> impl DoubleEndedIterator<Item = Id> {
        self.entries.keys().copied()
    }

    /// Returns the id of the first entry, or `0-0`.
    pub(crate) fn first_id(&self) -> Id {
        self.ids().next().unwrap_or_default()
    }
}

impl Group {
    /// Returns whether the consumer is new.
    pub(crate) fn add_consumer(&mut self, name: &[u8]) -> bool {
        !self.consumers.contains_key(name) && self.consumers.insert(name.to_vec(), false).is_none()
    }

    pub(crate) fn assign(&mut self, id: Id, consumer: &[u8], delivery_count: i64, idle_ms: i64) {
        self.consumers.insert(consumer.to_vec(), true);
        self.pending.insert(id, Pending { consumer: consumer.to_vec(), delivery_count, idle_ms });
    }

    pub(crate) fn pending_of(&self, consumer: &[u8]) -> impl Iterator<Item = (&Id, &Pending)> {
        self.pending.iter().filter(move |(_, pending)| pending.consumer == consumer)
    }
}
