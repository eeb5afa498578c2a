//! The state of one command's evaluation, through which its handler reads and writes keys.

use std::borrow::Cow;
use std::cell::Cell;

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_wire::command::{CommandError, Deadline};
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;
use smallvec::SmallVec;

use self::events::{Event, WriteEvents};
use self::hidden_keys::is_hidden;
pub(crate) use self::limits::SPARSE_SIZE_MAX;
pub use self::limits::{REPLY_SIZE_MAX, STRING_SIZE_MAX};
pub(crate) use self::limits::{
    VALUE_FRAMING_SIZE, reply_too_large, reply_too_large_text, value_size, write_too_large,
};
pub use self::view::{Chunking, Seen, View};
pub(crate) use self::write::{ChunkPart, Update, Updates, Write};
pub(crate) use self::written_bytes::WrittenBytes;
use crate::diagnostics::observe::digest;
use crate::long_work;

pub(crate) mod events;
pub(crate) mod hidden_keys;
mod limits;
mod view;
mod write;
mod written_bytes;

/// The bit that marks the type of a collection in the compact encoding.
pub(crate) const COMPACT_MARK: u8 = 0x20;

pub(crate) const WRONG_TYPE: &str =
    "WRONGTYPE Operation against a key holding the wrong kind of value";

type Reads<'a> = SmallVec<(&'a [u8], u64), 1>;

/// The result of a command. The reply may be sent once the writes have taken effect.
pub(crate) struct Done<'a> {
    pub(crate) reply: Reply,
    pub(crate) writes: Updates<'a>,
    /// The keys on which the result depends, with their versions; 0 for an absent or expired key.
    /// See `View::needs_versions`.
    pub(crate) reads: Reads<'a>,
    /// The bytes that the command has read of collections.
    pub(crate) processed: usize,
    /// The reply is an `EvalError::PastLimit`.
    pub(crate) is_past_limit: bool,
    events: WriteEvents,
}

impl Done<'_> {
    /// Returns the keyspace notifications of the writes.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change> {
        // `rename_from` precedes `rename_to`.
        let is_first = |write: &&Update<'_>| write.value.is_none() && write.events.is_empty();
        let writes = self.writes.iter().filter(|write| !is_hidden(&write.key));
        let ordered = writes.clone().filter(is_first).chain(writes.filter(move |it| !is_first(it)));
        ordered.flat_map(|write| {
            let of_command = match (&write.value, write.events) {
                (None, _) => self.events.delete,
                (Some(_), []) => self.events.put,
                (Some(_), _) => &[],
            };
            write.events.iter().chain(of_command).map(|event| event.of(&write.key))
        })
    }
}

/// An evaluation in progress. It records the read set and the writes.
pub(crate) struct Evaluation<'v, 'a> {
    pub(crate) view: &'v dyn View,
    pub(crate) now_ms: u64,
    reads: Reads<'a>,
    pub(crate) writes: Updates<'a>,
    /// The hash slot of all keys that the command may access, if they have one.
    slot: Option<u16>,
    /// The bytes that a command has read of all its collections.
    pub(crate) read_size: Option<&'v Cell<usize>>,
    pub(crate) events: WriteEvents,
    names_hidden_key: bool,
}

impl<'v, 'a> Evaluation<'v, 'a> {
    pub(crate) fn new(view: &'v dyn View, now_ms: u64) -> Evaluation<'v, 'a> {
        Evaluation {
            view,
            now_ms,
            reads: Reads::new(),
            writes: Updates::new(),
            slot: None,
            read_size: None,
            events: WriteEvents { put: &[], delete: &[Event::Generic("del")] },
            names_hidden_key: false,
        }
    }

    /// Like `new`, for a command whose keys may all be in one hash slot.
    #[inline]
    pub(crate) fn of_command(
        view: &'v dyn View,
        now_ms: u64,
        slot: Option<u16>,
        read_size: &'v Cell<usize>,
    ) -> Evaluation<'v, 'a> {
        Evaluation { slot, read_size: Some(read_size), ..Evaluation::new(view, now_ms) }
    }

    /// Returns the hash slot of one of the command's keys.
    #[inline]
    pub(crate) fn slot_of(&self, key: &[u8]) -> u16 {
        debug_assert!(self.slot.is_none_or(|slot| slot == slots::slot(key)));
        self.slot.unwrap_or_else(|| slots::slot(key))
    }

    /// Fails with the keys whose values are on disk.
    #[inline]
    pub(crate) fn finish(self, result: EvalResult<'a>) -> Result<Done<'a>, Vec<Cow<'a, [u8]>>> {
        let Evaluation { writes, reads, events, .. } = self;
        let processed = self.read_size.map_or(0, |it| it.get());
        let reserved = || {
            past_limit(
                "ERR the key starts with bytes that are reserved for the chunks of collections",
            )
        };
        // A handler may have ignored the error.
        let result = if long_work::allows(0) { result } else { Err(rejected(long_work::STOPPED)) };
        let result = if self.names_hidden_key { Err(reserved()) } else { result };

        let is_past_limit = matches!(result, Err(EvalError::PastLimit(_)));
        match result {
            Ok(reply) => Ok(Done { reply, writes, reads, processed, is_past_limit, events }),
            Err(EvalError::Rejected(text) | EvalError::PastLimit(text)) => Ok(Done {
                reply: Reply::error(text),
                writes: Updates::new(),
                reads,
                processed,
                is_past_limit,
                events,
            }),
            Err(EvalError::NeedValues(mut keys)) => {
                keys.sort_unstable();
                keys.dedup();
                Err(keys)
            }
        }
    }

    /// Converts `deadline` to Unix milliseconds. A relative TTL is shortened by the keyspace's jitter.
    pub(crate) fn at_ms(&self, key: &[u8], deadline: Deadline) -> u64 {
        let at_ms = deadline.at_ms(self.now_ms);
        if at_ms <= self.now_ms || matches!(deadline, Deadline::AtMs(_)) {
            return at_ms;
        }
        self.now_ms
            + with_jitter(at_ms - self.now_ms, self.view.ttl_jitter_percent(), key, self.now_ms)
    }

    /// Returns the expiry time of a key that is written without a TTL, or 0 for no expiry.
    pub(crate) fn default_expiry(&self, key: &[u8]) -> u64 {
        match self.view.default_ttl_ms() {
            0 => 0,
            ttl_ms => self.at_ms(key, Deadline::InMs(ttl_ms as i64)),
        }
    }

    /// Looks up a key and adds it to the read set. Does not need the value to be in memory. Returns
    /// `None` if the key is absent or expired.
    pub(crate) fn lookup(&mut self, key: &'a [u8]) -> Option<LiveKey<'v>> {
        if is_hidden(key) {
            self.names_hidden_key = true;
            return None;
        }
        let (seen, value_type) = self.view.get_in_slot(self.slot_of(key), key);
        let (version, expires_at_ms, location) = match seen {
            Seen::Absent => {
                self.reads.push((key, 0));
                return None;
            }
            Seen::Present { version, expires_at_ms, value } => {
                (version, expires_at_ms, ValueLocation::Memory(value))
            }
            Seen::PresentElsewhere { version, expires_at_ms, size } => {
                (version, expires_at_ms, ValueLocation::Disk { size: size as usize })
            }
        };
        let expired = expires_at_ms != 0 && expires_at_ms <= self.now_ms;
        if expired || self.view.needs_versions() {
            self.reads.push((key, if expired { 0 } else { version }));
        }
        (!expired).then_some(LiveKey { expires_at_ms, location, value_type })
    }

    /// Like `lookup`, but fails for a value of another type.
    pub(crate) fn lookup_as(
        &mut self,
        key: &'a [u8],
        expected: ValueType,
    ) -> Result<Option<LiveKey<'v>>, EvalError<'a>> {
        match self.lookup(key) {
            Some(found) if basic_type(found.value_type) != expected => Err(rejected(WRONG_TYPE)),
            found => Ok(found),
        }
    }

    /// Records a put whose expiry time has not passed.
    pub(crate) fn put_typed(
        &mut self,
        key: &'a [u8],
        value: (impl Into<WrittenBytes<'a>>, ValueType),
        expires_at_ms: u64,
    ) {
        self.names_hidden_key |= is_hidden(key);
        self.writes.push(Update::put(key, value, expires_at_ms));
    }

    pub(crate) fn delete(&mut self, key: &'a [u8]) {
        self.writes.push(Update::delete(key));
    }
}

/// The reason why an evaluation ended early.
pub(crate) enum EvalError<'a> {
    /// The command failed. Holds the error text, including the error code.
    Rejected(Cow<'static, str>),
    /// Like `Rejected`, where Redis would have succeeded. It aborts a whole transaction or script,
    /// because the other commands may rely on this one.
    PastLimit(Cow<'static, str>),
    /// The values of these keys must be read from disk first.
    NeedValues(Vec<Cow<'a, [u8]>>),
}

impl From<CommandError> for EvalError<'_> {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::KeySize { .. } | CommandError::PatternSize { .. } => {
                past_limit(error.to_string())
            }
            _ => rejected(error.to_string()),
        }
    }
}

pub(crate) type EvalResult<'a> = Result<Reply, EvalError<'a>>;

/// A key that exists and has not expired.
pub(crate) struct LiveKey<'v> {
    pub(crate) expires_at_ms: u64,
    pub(crate) location: ValueLocation<'v>,
    pub(crate) value_type: ValueType,
}

impl<'v> LiveKey<'v> {
    pub(crate) fn load<'a>(&self, key: &'a [u8]) -> Result<&'v [u8], EvalError<'a>> {
        match self.location {
            ValueLocation::Memory(value) => Ok(value),
            ValueLocation::Disk { .. } => Err(EvalError::NeedValues(vec![key.into()])),
        }
    }

    pub(crate) fn is_string(&self) -> bool {
        self.value_type.with_chunks(false) == ValueType::STRING
    }

    pub(crate) fn size(&self) -> usize {
        match self.location {
            ValueLocation::Memory(value) => value.len(),
            ValueLocation::Disk { size } => size,
        }
    }
}

pub(crate) enum ValueLocation<'v> {
    Memory(&'v [u8]),
    Disk { size: usize },
}

/// Returns a type without the marks for chunks, for the compact encoding and for the TTLs of a hash's fields.
pub(crate) fn basic_type(value_type: ValueType) -> ValueType {
    if value_type.has_timer() {
        return ValueType::from_byte(1);
    }
    ValueType::from_byte(value_type.with_chunks(false).to_byte() & !COMPACT_MARK)
}

pub(crate) fn rejected<'a>(text: impl Into<Cow<'static, str>>) -> EvalError<'a> {
    EvalError::Rejected(text.into())
}

pub(crate) fn past_limit<'a>(text: impl Into<Cow<'static, str>>) -> EvalError<'a> {
    EvalError::PastLimit(text.into())
}

/// Fails unless the node has memory for `size` more bytes of the running evaluation.
pub(crate) fn announce<'a>(size: usize) -> Result<(), EvalError<'a>> {
    long_work::allows_allocating(size).then_some(()).ok_or_else(|| rejected(long_work::STOPPED))
}

/// Shortens a TTL by up to `percent`. The amount is derived from the key and the time, so that keys written
/// together do not expire together.
pub(crate) fn with_jitter(ttl_ms: u64, percent: u8, key: &[u8], now_ms: u64) -> u64 {
    if percent == 0 {
        return ttl_ms;
    }
    let jitter_max_ms = u128::from(ttl_ms) * u128::from(percent) / 100;
    ttl_ms - ((u128::from(digest(now_ms, key)) * (jitter_max_ms + 1)) >> 64) as u64
}
