//! The events that the reader reports. All times are Unix times.

use std::fmt;
use std::ops::ControlFlow;

/// Receives the contents of a file or payload in stored order.
pub trait Visitor {
    /// Handles one event. `Break` ends reading with an error for which
    /// [`is_stopped`](crate::Error::is_stopped) is true.
    fn visit(&mut self, event: Event) -> ControlFlow<()>;

    /// Receives the name of data that is passed over, and is not the value of a key.
    fn pass_over(&mut self, _omission: Omission) {}
}

/// Data that is not the value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Omission {
    /// A function library with this name.
    Function(String),
    /// A module's own data, with this 9-character type name.
    ModuleData(String),
    /// Data that a module has attached to a key.
    KeyMetadata,
}

impl<F: FnMut(Event) -> ControlFlow<()>> Visitor for F {
    fn visit(&mut self, event: Event) -> ControlFlow<()> {
        self(event)
    }
}

/// Unless reading fails, every key gives `Begin`, zero or more elements, and `End` or `Skipped`.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The start of a key. A name over the size limit is reported as empty, and its key is skipped.
    Begin(Key, Kind),
    /// A part of the current key's value.
    Element(Element),
    /// The value is complete.
    End,
    /// The rest of the value was passed over, possibly after some elements.
    Skipped(Skip),
    /// A function library was passed over.
    Function,
}

/// A key without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The database number, as in `SELECT`.
    pub database: u64,
    /// The name.
    pub name: Vec<u8>,
    /// The expiry time, which may be in the past.
    pub expires_at_ms: Option<u64>,
}

impl Key {
    /// Creates a key.
    pub fn new(database: u64, name: Vec<u8>, expires_at_ms: Option<u64>) -> Self {
        Self { database, name, expires_at_ms }
    }
}

/// The data type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// One [`Element::Bytes`].
    String,
    /// [`Element::Bytes`], from head to tail.
    List,
    /// [`Element::Bytes`], in any order.
    Set,
    /// [`Element::Field`], in any order.
    Hash,
    /// [`Element::Scored`], in any order.
    SortedSet,
    /// The entries, the state, and then each group with its consumers and their pending entries.
    Stream,
    /// A type that has no elements and is always skipped.
    Other,
}

/// The reason why a value was passed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The value belongs to a module and has this 9-character type name.
    Module(String),
    /// The reader does not decode this RDB value type.
    UnknownType(u8),
    /// An element is over [`STRING_BYTES_MAX`](crate::STRING_BYTES_MAX), or a string value over 512 MiB.
    TooLarge {
        /// Its size in bytes.
        size: u64,
    },
}

/// A part of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Element {
    /// A string value, a list element or a set member.
    Bytes(Vec<u8>),
    /// A field of a hash.
    Field {
        /// The field's name.
        name: Vec<u8>,
        /// The field's value.
        value: Vec<u8>,
        /// The field's own expiry time, which may be in the past.
        expires_at_ms: Option<u64>,
    },
    /// A member of a sorted set.
    Scored {
        /// The member.
        member: Vec<u8>,
        /// The score, which is never NaN.
        score: f64,
    },
    /// An entry of a stream.
    Entry {
        /// The entry's ID.
        id: StreamId,
        /// Field names and values, alternating.
        fields: Vec<Vec<u8>>,
    },
    /// The state of a stream. It always follows the entries.
    StreamState {
        /// The last generated ID.
        last_id: StreamId,
        /// The number of entries ever added. Before Redis 7.0, the stream's length.
        added_count: u64,
        /// The highest deleted ID. Before Redis 7.0, `0-0`.
        max_deleted_id: StreamId,
    },
    /// A consumer group.
    Group {
        /// The group's name.
        name: Vec<u8>,
        /// The last delivered ID.
        last_id: StreamId,
        /// The number of entries that the group has read, if known.
        read_count: Option<u64>,
    },
    /// A consumer of the latest group. Pending entries that `XNACK` released are reported under an
    /// additional consumer with an empty name, as `XPENDING` shows them.
    Consumer {
        /// The consumer's name.
        name: Vec<u8>,
        /// The time of the last attempt to read or claim.
        seen_ms: u64,
        /// The time of the last successful attempt, if any. Not stored before Redis 7.2.
        active_ms: Option<u64>,
    },
    /// A pending entry of the latest consumer. The entry may have been deleted from the stream.
    Pending {
        /// The entry's ID.
        id: StreamId,
        /// The time of the last delivery.
        delivered_ms: u64,
        /// The number of deliveries.
        delivery_count: u64,
    },
}

/// The ID of a stream entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// The time part.
    pub ms: u64,
    /// The sequence number within the millisecond.
    pub sequence: u64,
}

impl StreamId {
    /// Creates an ID.
    pub const fn new(ms: u64, sequence: u64) -> Self {
        Self { ms, sequence }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms, self.sequence)
    }
}

impl Element {
    /// Returns the bytes of the element's strings.
    pub fn size(&self) -> usize {
        match self {
            Element::Bytes(name)
            | Element::Scored { member: name, .. }
            | Element::Group { name, .. }
            | Element::Consumer { name, .. } => name.len(),
            Element::Field { name, value, .. } => name.len() + value.len(),
            Element::Entry { fields, .. } => fields.iter().map(Vec::len).sum(),
            Element::StreamState { .. } | Element::Pending { .. } => 0,
        }
    }
}
