//! The cursor of `SCAN`, and which keys it shows.
//!
//! A scan walks the hash slots in order, and within a slot the keys by a hash of their names, as the index has them. So its
//! cursor is a place that is the same on every replica, for ever: it needs no memory on any node,
//! survives a change of leader, and a key that stays is shown.
//!
//! ```text
//!   63 ─ 53 52 ──────────── 14 13 ──────── 0
//!      0   │ hash, 39 bits    │ slot       │      0: the start, and the end
//! ```
//!
//! Some clients keep it in a double, which has 53 bits. A scan uses the lowest 24 of the 39, a flush has a hash of its own.

use bytes::Bytes;
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_wire::glob;
use evenkeel_wire::reply::Reply;

use crate::diagnostics::observe::digest;

const SLOT_BITS: u32 = SLOT_COUNT.ilog2();

const HASH_BITS: u32 = 39;

const HASH_MAX: u64 = (1 << HASH_BITS) - 1;

const _: () =
    assert!(SLOT_COUNT.is_power_of_two() && SLOT_BITS + HASH_BITS <= f64::MANTISSA_DIGITS);

/// Where a scan goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Everything in the slots before it was looked at.
    pub slot: u16,
    /// And everything in this slot whose hash is below this one.
    pub hash: u64,
}

impl Place {
    /// Where a cursor of a client leads; `None`: it is none of ours.
    pub fn of(cursor: u64) -> Option<Place> {
        let slot = (cursor % u64::from(SLOT_COUNT)) as u16; // Below `SLOT_COUNT`.
        let hash = cursor >> SLOT_BITS;
        (hash <= HASH_MAX).then_some(Place { slot, hash })
    }

    /// The beginning of a slot.
    pub fn start(slot: u16) -> Place {
        Place { slot, hash: 0 }
    }

    /// What a client gets to come back with; 0 when there is nothing left.
    pub fn cursor(self) -> u64 {
        assert!(self.slot <= SLOT_COUNT && self.hash <= HASH_MAX);
        if self.slot == SLOT_COUNT { 0 } else { self.hash << SLOT_BITS | u64::from(self.slot) }
    }
}

/// Where in its slot a key is for a flush. It must never change: cursors outlive nodes.
pub fn hash(key: &[u8]) -> u64 {
    digest(0, key) >> (u64::BITS - HASH_BITS)
}

/// What the client gets: the cursor, as text, and the keys.
pub fn reply(cursor: u64, keys: Vec<Bytes>) -> Reply {
    let keys = keys.into_iter().map(Reply::Bulk).collect();
    Reply::Array(vec![Reply::bulk(cursor.to_string()), Reply::Array(keys)])
}

/// The cursor and the keys of such a reply. `None`: it is another one.
pub fn parts(reply: Reply) -> Option<(u64, Vec<Reply>)> {
    let Reply::Array(parts) = reply else { return None };
    match <[Reply; 2]>::try_from(parts) {
        Ok([Reply::Bulk(cursor), Reply::Array(keys)]) => {
            Some((std::str::from_utf8(&cursor).ok()?.parse().ok()?, keys))
        }
        _ => None,
    }
}

/// Which keys a scan shows.
#[derive(Debug, Clone, Copy)]
pub struct Filter<'a> {
    pattern: Option<&'a [u8]>,
    /// False if the client asked for a type that we do not have.
    strings: bool,
}

impl<'a> Filter<'a> {
    /// From `MATCH` and `TYPE`.
    pub fn new(pattern: Option<&'a [u8]>, kind: Option<&[u8]>) -> Filter<'a> {
        let strings = kind.is_none_or(|kind| kind.eq_ignore_ascii_case(b"string"));
        Filter { pattern: pattern.filter(|&pattern| pattern != b"*"), strings }
    }

    /// The steps that `shows` takes at most.
    pub fn cost(&self, key: &[u8]) -> usize {
        // Only what is behind a star is tried again.
        let tried = |pattern: &[u8]| pattern.iter().skip_while(|byte| **byte != b'*').count();
        self.pattern.map_or(0, |pattern| pattern.len() + tried(pattern) * key.len())
    }

    /// Whether a key is shown.
    pub fn shows(&self, key: &[u8]) -> bool {
        self.strings && self.pattern.is_none_or(|pattern| glob::matches(pattern, key))
    }
}

#[cfg(test)]
mod tests;
