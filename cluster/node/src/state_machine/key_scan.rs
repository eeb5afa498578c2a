//! Commands about all keys of a keyspace, one group at a time.
//!
//! `SCAN` walks hash slots, and within a slot the keys by a hash of their names: see `command::scan`. A key that
//! is there for the whole of an iteration is therefore returned, whatever happens to other keys meanwhile.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::store::{Due, Rank, Spilled, Store, UnspilledKey};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::Command;
use evenkeel_wire::glob;
use evenkeel_wire::reply::Reply;

use crate::command::scan::{self, Filter, Place};
use crate::command::{REPLY_SIZE_MAX, value_size};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::state_machine::flushdb;
use crate::state_machine::overlay::Overlay;
use crate::state_machine::view::{Missing, Write, is_over};

/// The most slots that one call of `SCAN` looks at: an empty keyspace must not take a second.
const SCANNED_SLOTS_MAX: u16 = 1024;

/// After so many keys a call of `SCAN` ends, whatever `COUNT` says: others wait until it does.
pub(crate) const SCANNED_COUNT_MAX: usize = 16 * 1024;

/// So many keys of one slot come together, even if `COUNT` asks for fewer: most cursors are then between two slots.
const SCANNED_TOGETHER: usize = 4_096;

/// A call ends when the keys that it shows have so many bytes,
const SHOWN_BYTES_MAX: usize = 1024 * 1024;

/// and when its pattern may have taken so many steps: milliseconds.
const MATCHING_STEPS_MAX: usize = 8 << 20;

/// Whether `evaluate` is the one to ask.
pub(crate) fn is_about_all_keys(command: &Command<'_>) -> bool {
    matches!(
        command,
        Command::Scan { .. }
            | Command::KeyRange(_)
            | Command::Keys { .. }
            | Command::RandomKey
            | Command::DbSize
            | Command::FlushDb
            | Command::FlushAll
    )
}

/// The reply for the keys in `slots`, and what it writes. `random`: what an earlier try has drawn.
pub(crate) fn evaluate(
    command: &Command<'_>,
    store: &Store,
    slots: Range<u16>,
    now_ms: u64,
    random: Option<u64>,
) -> Result<(Reply, Vec<Write>), Missing> {
    let reply = match *command {
        Command::Scan { cursor, pattern, count, kind } => {
            walk(store, slots, cursor, Filter::new(pattern, kind), count, now_ms)?
        }
        Command::Keys { pattern } => {
            slots.clone().try_for_each(|slot| named(store, slot))?;
            let keys = slots.flat_map(|slot| store.keys_in(slot));
            let keys = keys.filter(|(_, found)| !is_over(found.expires_at_ms, now_ms));
            let keys = keys.filter(|(key, _)| glob::matches(pattern, key));
            keys_reply(keys.map(|(key, _)| Reply::bulk(key)))
        }
        Command::RandomKey => {
            let random = random.unwrap_or_else(runtime::random_u64);
            match random_key(store, slots, now_ms, random) {
                Some(Ok(UnspilledKey { key, .. })) => Reply::bulk(key),
                Some(Err(Spilled { slot, rank, .. })) => {
                    return Err(Missing::Drawn { random, slot, rank });
                }
                None => Reply::Null,
            }
        }
        Command::DbSize => {
            let due = store.due(Due::default(), now_ms).filter(|due| slots.contains(&due.slot()));
            let over: usize = due.map(|due| store.keys_due(due).count()).sum();
            let count = slots.map(|slot| store.len_in(slot)).sum::<usize>() - over;
            Reply::Integer(count as i64)
        }
        // Asked by an older release.
        Command::FlushDb | Command::FlushAll => {
            return flushdb::step(store, &Overlay::default(), slots, LogIndex(u64::MAX), None);
        }
        _ => Reply::error("ERR not a command about all keys"),
    };
    Ok((reply, Vec::new()))
}

/// `Err`: the keys of this slot cannot be walked through yet.
pub(crate) fn named(store: &Store, slot: u16) -> Result<(), Missing> {
    if store.spilled_in_bucket(slot) == 0 { Ok(()) } else { Err(Missing::Bucket(slot)) }
}

fn walk(
    store: &Store,
    slots: Range<u16>,
    cursor: u64,
    filter: Filter<'_>,
    count: u64,
    now_ms: u64,
) -> Result<Reply, Missing> {
    let Some(start) = Place::of(cursor) else { return Ok(invalid_cursor()) };
    let start = start.max(Place::start(slots.start)); // It may have skipped other nodes' shards.
    let end = slots.end.min(start.slot.saturating_add(SCANNED_SLOTS_MAX)).max(start.slot);
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(SCANNED_COUNT_MAX);
    // An earlier release had another order within a slot: then all of it is shown, some keys twice.
    let mut first = Rank::from_number(start.hash).unwrap_or_default();
    let (mut keys, mut looked_at, mut size, mut steps) = (Vec::new(), 0, 0, 0);
    for slot in start.slot..end {
        match named(store, slot) {
            Ok(()) => (),
            Err(_) if planted(Bug::ShelvedNotScanned) => continue,
            Err(missing) if looked_at == 0 => return Err(missing),
            // One bucket's names at a time.
            Err(_) => return Ok(scan::reply(Place::start(slot).cursor(), keys)),
        }
        let enough = if buggify(BuggifyPoint::KeyByKey) {
            1
        } else {
            count.max(looked_at + SCANNED_TOGETHER)
        };
        let mut last = None;
        for (rank, key, found) in store.keys_from(slot, std::mem::take(&mut first)) {
            let is_full =
                enough <= looked_at || SHOWN_BYTES_MAX <= size || MATCHING_STEPS_MAX <= steps;
            if is_full && last != Some(rank) {
                let next = Place { slot, hash: rank.number().into() };
                let skips = last.is_some() && planted(Bug::RestOfSlotSkipped);
                let next = if skips { Place::start(slot + 1) } else { next };
                return Ok(scan::reply(next.cursor(), keys));
            }
            (last, looked_at, steps) = (Some(rank), looked_at + 1, steps + filter.cost(key));
            if !is_over(found.expires_at_ms, now_ms) && filter.shows(key) {
                size += key.len();
                keys.push(Bytes::copy_from_slice(key));
            }
        }
        if count <= looked_at {
            return Ok(scan::reply(Place::start(slot + 1).cursor(), keys));
        }
    }
    Ok(scan::reply(Place::start(end).cursor(), keys))
}

/// So many keys as fit into a reply, or a refusal.
fn keys_reply(all: impl Iterator<Item = Reply>) -> Reply {
    let (mut keys, mut size) = (Vec::new(), 0);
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
        "ERR the keys would take more than {REPLY_SIZE_MAX} bytes (`reply_size_max`): use SCAN, or a pattern \
         that fewer keys match"
    ))
}

/// Of another release, perhaps: whoever took it for the end would miss keys.
pub(crate) fn invalid_cursor() -> Reply {
    Reply::error("ERR invalid cursor")
}

/// Some key of the first slot that has any, from a random one on.
fn random_key(
    store: &Store,
    slots: Range<u16>,
    now_ms: u64,
    random: u64,
) -> Option<Result<UnspilledKey<'_>, Spilled>> {
    let is_gone = |named: UnspilledKey<'_>| is_over(named.found.expires_at_ms, now_ms);
    let live = |slot| {
        let all = store.all_from(slot, Rank::default()).map(|(_, known)| known);
        all.filter(|known| !known.is_ok_and(is_gone))
    };
    let first = slots.start + (random % slots.len().max(1) as u64) as u16;
    (first..slots.end).chain(slots.start..first).find_map(|slot| {
        let passed = (random >> 32) as usize % store.len_in(slot).clamp(1, SCANNED_COUNT_MAX);
        live(slot).nth(passed).or_else(|| live(slot).next())
    })
}

#[cfg(test)]
mod tests;
