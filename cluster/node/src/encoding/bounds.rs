//! The keys that a range holds. They are replicated state, which only a split changes.
//!
//! A boundary is encoded as the byte 0 followed by its key, or as the byte 1 for the end. Bounds are
//! four boundaries in ascending order, each after its 32-bit size.

use std::ops::{Bound, Range};

use bytes::Bytes;
use evenkeel_core::placement::catalog::Boundary;

use super::Reader;
use super::entry::put_bytes;

/// The keys between two boundaries.
pub(crate) type Interval = Range<Boundary>;

/// **Invariant.** No boundary ever rises. A key that is held but not writable is writable nowhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounds {
    pub held: Interval,
    pub writable: Interval,
}

impl Bounds {
    /// Returns the bounds of a range whose keys are all writable.
    pub(crate) fn of(held: Interval) -> Bounds {
        Bounds { writable: held.clone(), held }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Bounds { held, writable } = self;
        let mut target = Vec::new();
        for boundary in [&held.start, &writable.start, &writable.end, &held.end] {
            put_bytes(&mut target, &encode_boundary(boundary));
        }
        target
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Bounds> {
        let mut reader = Reader::new(bytes);
        let mut next = || decode_boundary(reader.sized()?);
        let start = next()?;
        let writable = next()?..next()?;
        let end = next()?;
        Some(Bounds { held: start..end, writable })
    }
}

pub(crate) fn encode_boundary(boundary: &Boundary) -> Bytes {
    boundary.key().map_or(vec![1], |key| [&[0], key].concat()).into()
}

pub(crate) fn decode_boundary(bytes: &[u8]) -> Option<Boundary> {
    match bytes {
        [0, key @ ..] => Some(Boundary::before(key)),
        [1] => Some(Boundary::End),
        _ => None,
    }
}

/// Converts an interval to the form that the ordered index takes.
pub(crate) fn key_bounds(interval: &Interval) -> (Bound<&[u8]>, Bound<&[u8]>) {
    match interval.start.key().filter(|_| !interval.is_empty()) {
        Some(start) => {
            (Bound::Included(start), interval.end.key().map_or(Bound::Unbounded, Bound::Excluded))
        }
        None => (Bound::Unbounded, Bound::Excluded(&[])),
    }
}

pub(crate) fn has_key(interval: &Interval, key: &[u8]) -> bool {
    !interval.start.is_after(key) && interval.end.is_after(key)
}
