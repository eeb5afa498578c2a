//! The cursor, the key filter and the reply of `SCAN`.
//!
//! A scan visits the hash slots in order. Within a slot it visits the keys in index order, that is,
//! by key hash.
//!
//! **Invariant.** A cursor denotes the same position on every replica and at any time. It therefore
//! needs no server-side state and stays valid after a leader change. A key that exists during the
//! whole scan is returned.
//!
//! ```text
//!   63 ─ 53 52 ──────────── 14 13 ──────── 0
//!      0   │ hash, 39 bits    │ slot       │      cursor 0: start and end of a scan
//! ```
//!
//! The cursor has 53 bits because some clients store it in a double. `SCAN` uses the lowest 24 of
//! the 39 hash bits. `FLUSHDB` uses a different hash function, `hash`.

use bytes::Bytes;
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_engine::ValueType;
use evenkeel_wire::glob;
use evenkeel_wire::reply::Reply;

use crate::command::transfer::is_transfer_key;
use crate::diagnostics::observe::digest;
use crate::evaluation::hidden_keys::is_hidden;
use crate::types::collection::{Kind, type_name};

const SLOT_BITS: u32 = SLOT_COUNT.ilog2();

const HASH_BITS: u32 = 39;

const HASH_MAX: u64 = (1 << HASH_BITS) - 1;

const _: () =
    assert!(SLOT_COUNT.is_power_of_two() && SLOT_BITS + HASH_BITS <= f64::MANTISSA_DIGITS);

/// A decoded cursor: the position at which a scan resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The hash slot. All earlier slots have been visited.
    pub slot: u16,
    /// Keys in `slot` with a lower hash have been visited.
    pub hash: u64,
}

impl Place {
    /// Decodes a client's cursor. Returns `None` if it is out of range.
    pub fn of(cursor: u64) -> Option<Place> {
        let slot = (cursor % u64::from(SLOT_COUNT)) as u16; // Less than `SLOT_COUNT`, so it fits.
        let hash = cursor >> SLOT_BITS;
        (hash <= HASH_MAX).then_some(Place { slot, hash })
    }

    /// Returns the position at the start of a hash slot.
    pub fn start(slot: u16) -> Place {
        Place { slot, hash: 0 }
    }

    /// Encodes the position as a cursor. Returns 0 if the scan is complete.
    pub fn cursor(self) -> u64 {
        assert!(self.slot <= SLOT_COUNT && self.hash <= HASH_MAX);
        if self.slot == SLOT_COUNT { 0 } else { self.hash << SLOT_BITS | u64::from(self.slot) }
    }
}

/// Returns the hash that orders keys within a slot for `FLUSHDB`. The function must never change,
/// because cursors remain in use across node restarts.
pub fn hash(key: &[u8]) -> u64 {
    digest(0, key) >> (u64::BITS - HASH_BITS)
}

/// Builds a `SCAN` reply: the cursor as a string, and the keys.
pub fn reply(cursor: u64, keys: Vec<Bytes>) -> Reply {
    reply_with(cursor, keys.into_iter().map(Reply::Bulk).collect())
}

pub(crate) fn reply_with(cursor: u64, keys: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::bulk(cursor.to_string()), Reply::Array(keys)])
}

/// Splits a `SCAN` reply into its cursor and keys. Returns `None` for any other reply.
pub fn parts(reply: Reply) -> Option<(u64, Vec<Reply>)> {
    let Reply::Array(parts) = reply else { return None };
    match <[Reply; 2]>::try_from(parts) {
        Ok([Reply::Bulk(cursor), Reply::Array(keys)]) => {
            Some((std::str::from_utf8(&cursor).ok()?.parse().ok()?, keys))
        }
        _ => None,
    }
}

/// Returns whether a listing of keys may contain `key`, which must also match the `pattern`. It
/// contains transfer keys only if the pattern starts with their prefix.
pub(crate) fn is_listed(key: &[u8], pattern: Option<&[u8]>) -> bool {
    !is_hidden(key) && (!is_transfer_key(key) || pattern.is_some_and(is_transfer_key))
}

/// Selects the keys that a scan returns.
#[derive(Debug, Clone, Copy)]
pub struct Filter<'a> {
    pattern: Option<&'a [u8]>,
    /// The type that `TYPE` names, which is empty if there is no such type.
    type_name: Option<&'static str>,
}

impl<'a> Filter<'a> {
    /// Creates a filter from the `MATCH` and `TYPE` arguments.
    pub fn new(pattern: Option<&'a [u8]>, kind: Option<&[u8]>) -> Filter<'a> {
        let mut names = Kind::ALL.map(Kind::name).into_iter().chain(["string"]);
        let type_name = kind.map(|kind| {
            names.find(|it| kind.eq_ignore_ascii_case(it.as_bytes())).unwrap_or_default()
        });
        Filter { pattern: pattern.filter(|&pattern| pattern != b"*"), type_name }
    }

    /// Returns an upper bound on the number of matching steps that `shows` takes for `key`.
    pub fn cost(&self, key: &[u8]) -> usize {
        // The matcher backtracks only over the part of the pattern from the first `*`.
        let backtracked_len =
            |pattern: &[u8]| pattern.iter().skip_while(|byte| **byte != b'*').count();
        self.pattern.map_or(0, |pattern| pattern.len() + backtracked_len(pattern) * key.len())
    }

    /// Returns whether the key of a string passes the filter.
    pub(crate) fn shows(&self, key: &[u8]) -> bool {
        self.shows_typed(key, || ValueType::STRING)
    }

    /// Returns whether a key of a store passes the filter. A store also has internal keys.
    pub(crate) fn shows_stored(&self, key: &[u8], value_type: impl FnOnce() -> ValueType) -> bool {
        is_listed(key, self.pattern) && self.shows_typed(key, value_type)
    }

    pub(crate) fn shows_typed(&self, key: &[u8], value_type: impl FnOnce() -> ValueType) -> bool {
        self.type_name.is_none_or(|name| name == type_name(value_type()))
            && self.pattern.is_none_or(|pattern| glob::matches(pattern, key))
    }
}

#[cfg(test)]
mod tests;
