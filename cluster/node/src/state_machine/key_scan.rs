//! Evaluates commands over all keys (`SCAN`, `KEYS`, `RANDOMKEY`, `DBSIZE`) within one range of
//! hash slots.
//!
//! `SCAN` walks the hash slots in order, and the keys of a slot in the order of their hashes (see
//! `command::scan`).
//!
//! **Invariant.** A key that exists for the whole of a scan is returned, whatever happens to other
//! keys in the meantime.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::{Due, Rank, Spilled, Store, UnspilledKey};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::glob;
use evenkeel_wire::reply::Reply;

use crate::command::AllKeys;
use crate::command::scan::{self, Filter, Place, is_listed};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::evaluation::{REPLY_SIZE_MAX, Write, value_size};
use crate::long_work;
use crate::state_machine::view::{Missing, is_expired};

/// Upper limit on the `COUNT` of one `SCAN` call, which blocks the node while it runs.
pub(crate) const SCANNED_COUNT_MAX: usize = 16 * 1024;

/// A call examines up to this many keys of one hash slot even if `COUNT` is lower, so that most
/// cursors fall on slot boundaries.
const SLOT_BATCH_COUNT: usize = 4_096;

/// A call ends once the keys that it returns reach this size, in bytes.
pub(crate) const RETURNED_BYTES_MAX: usize = 1024 * 1024;

/// A call ends once pattern matching may have taken this many steps, which is a matter of
/// milliseconds.
pub(crate) const MATCHING_STEPS_MAX: usize = 8 << 20;

/// `DBSIZE` and `RANDOMKEY` pass over at most this many expired keys. If more are waiting to be
/// removed, the others count as present, as all of them do for `DBSIZE` in Redis.
const EXPIRED_COUNT_MAX: usize = 4_096;

/// Evaluates a command over the keys in `slots` and returns its reply and writes. `random` is the
/// number that an earlier attempt of `RANDOMKEY` drew, if any.
pub(crate) fn evaluate(
    command: AllKeys<'_>,
    store: &Store,
    slots: Range<u16>,
    now_ms: u64,
    random: Option<u64>,
) -> Result<(Reply, Vec<Write>), Missing> {
    let reply = match command {
        AllKeys::Scan(Scan { cursor, pattern, count, kind }) => {
            scan_page(store, slots, cursor, Filter::new(pattern, kind), count, now_ms)?
        }
        AllKeys::Keys { .. }
            if !long_work::allows(
                long_work::ITEM_SIZE * slots.clone().map(|slot| store.len_in(slot)).sum::<usize>(),
            ) =>
        {
            Reply::error(long_work::STOPPED)
        }
        AllKeys::Keys { pattern } => {
            slots.clone().try_for_each(|slot| require_resident(store, slot))?;
            let keys = slots.flat_map(|slot| store.keys_in(slot));
            let keys = keys.filter(|(_, found)| !is_expired(found.expires_at_ms, now_ms));
            let keys = keys.filter(|(key, _)| is_listed(key, Some(pattern)));
            let keys = keys.filter(|(key, _)| glob::matches(pattern, key));
            keys_reply(keys.map(|(key, _)| Reply::bulk(key)))
        }
        AllKeys::RandomKey => {
            let random = random.unwrap_or_else(runtime::random_u64);
            match random_key(store, slots, now_ms, random) {
                Some(Ok(UnspilledKey { key, .. })) => Reply::bulk(key),
                Some(Err(Spilled { slot, rank, .. })) => {
                    return Err(Missing::RandomKey { random, slot, rank });
                }
                None => Reply::Null,
            }
        }
        AllKeys::DbSize => Reply::Integer(count(store, slots, now_ms) as i64),
        AllKeys::FlushDb | AllKeys::FlushAll | AllKeys::KeyRange(_) => {
            Reply::error("ERR malformed request from a peer")
        }
    };

    Ok((reply, Vec::new()))
}

pub(crate) fn count(store: &Store, slots: Range<u16>, now_ms: u64) -> usize {
    let due = store.due(Due::default(), now_ms).take(EXPIRED_COUNT_MAX);
    let due = due.filter(|due| slots.contains(&due.slot()));
    let expired: usize =
        due.map(|due| store.keys_due(due).filter(|key| is_listed(key, None)).count()).sum();
    let hidden = store.internal_len(slots.clone());
    slots.map(|slot| store.len_in(slot)).sum::<usize>() - expired - hidden
}

/// Fails if the bucket of this hash slot has spilled keys, which must be reloaded before the slot
/// can be iterated.
pub(crate) fn require_resident(store: &Store, slot: u16) -> Result<(), Missing> {
    if store.spilled_in_bucket(slot) == 0 { Ok(()) } else { Err(Missing::Bucket(slot)) }
}

/// Evaluates one `SCAN` call.
fn scan_page(
    store: &Store,
    slots: Range<u16>,
    cursor: u64,
    filter: Filter<'_>,
    count: u64,
    now_ms: u64,
) -> Result<Reply, Missing> {
    let Some(start) = Place::of(cursor) else { return Ok(invalid_cursor()) };
    // The cursor may be in a shard that was skipped.
    let start = start.max(Place::start(slots.start));
    let end = slots.end.max(start.slot);
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(SCANNED_COUNT_MAX);

    // A cursor from an earlier release uses another order within the slot. Restart the slot in that
    // case, which may return some keys twice.
    let mut first = Rank::from_number(start.hash).unwrap_or_default();

    let mut keys = Vec::new();
    let mut examined = 0;
    let mut size = 0;
    let mut steps = 0;

    for slot in start.slot..end {
        match require_resident(store, slot) {
            Ok(()) => (),
            Err(_) if PlantedBug::SpilledKeysNotScanned.is_planted() => continue,
            Err(missing) if examined == 0 => return Err(missing),
            // Return the keys so far, so that a call reloads at most one bucket.
            Err(_) => return Ok(scan::reply(Place::start(slot).cursor(), keys)),
        }

        let first = std::mem::take(&mut first);
        if store.len_in(slot) == 0 {
            continue;
        }
        let examined_max = if buggify_at(BuggifyPoint::KeyByKey, "key-scan") {
            1
        } else {
            count.max(examined + SLOT_BATCH_COUNT)
        };

        let mut last = None;
        for (rank, key, found) in store.keys_from(slot, first) {
            let is_full = examined_max <= examined
                || RETURNED_BYTES_MAX <= size
                || MATCHING_STEPS_MAX <= steps;
            if is_full && last != Some(rank) {
                let next = Place { slot, hash: rank.number().into() };
                let skips = last.is_some() && PlantedBug::RestOfSlotSkipped.is_planted();
                let next = if skips { Place::start(slot + 1) } else { next };
                return Ok(scan::reply(next.cursor(), keys));
            }
            (last, examined, steps) = (Some(rank), examined + 1, steps + filter.cost(key));
            if !is_expired(found.expires_at_ms, now_ms)
                && filter.shows_stored(key, || store.value_type(slot, key))
            {
                size += key.len();
                keys.push(Bytes::copy_from_slice(key));
            }
        }

        examined += store.flushed_len_in(slot);
        if count <= examined {
            return Ok(scan::reply(Place::start(slot + 1).cursor(), keys));
        }
    }

    Ok(scan::reply(Place::start(end).cursor(), keys))
}

/// Returns the keys as an array, or an error if they exceed the reply size limit.
fn keys_reply(all: impl Iterator<Item = Reply>) -> Reply {
    let mut keys = Vec::new();
    let mut size = 0;
    for key in all {
        size += value_size(&key);
        if REPLY_SIZE_MAX < size {
            return too_many_keys();
        }
        keys.push(key);
    }
    Reply::Array(keys)
}

pub(crate) fn too_many_keys() -> Reply {
    Reply::error(format!(
        "ERR the keys would take more than {REPLY_SIZE_MAX} bytes: use SCAN, or a pattern \
         that fewer keys match"
    ))
}

/// Returns the error for a cursor that cannot be decoded, possibly from another release. Treating
/// it as the end of the scan would silently skip keys.
pub(crate) fn invalid_cursor() -> Reply {
    Reply::error("ERR invalid cursor")
}

/// Picks an unexpired key from the first hash slot that has one, starting at a random slot. Returns
/// `Some(Err(_))` if the picked key is spilled.
fn random_key(
    store: &Store,
    slots: Range<u16>,
    now_ms: u64,
    random: u64,
) -> Option<Result<UnspilledKey<'_>, Spilled>> {
    let expired_count = Cell::new(0);
    let is_skipped = |key: UnspilledKey<'_>| {
        let has_expired = is_expired(key.found.expires_at_ms, now_ms);
        expired_count.update(|count| count + usize::from(has_expired));
        has_expired && expired_count.get() <= EXPIRED_COUNT_MAX || !is_listed(key.key, None)
    };
    let live = |slot| {
        let all = store.all_from(slot, Rank::default()).map(|(_, candidate)| candidate);
        all.filter(|candidate| !candidate.is_ok_and(is_skipped))
    };
    let first = slots.start + (random % slots.len().max(1) as u64) as u16;
    (first..slots.end).chain(slots.start..first).find_map(|slot| {
        let skipped = (random >> 32) as usize % store.len_in(slot).clamp(1, SCANNED_COUNT_MAX);
        live(slot).nth(skipped).or_else(|| live(slot).next())
    })
}

#[cfg(test)]
mod tests;
