//! `FLUSHDB` in one shard below cluster version 7, which has no record for it: one log entry at a time.
//!
//! 1. While they fill a whole entry, delete the keys that have not been written since the command
//!    began. These are cheap to find, and their number only shrinks.
//! 2. Then walk the hash slots with a cursor and delete every key, applied or only proposed. The
//!    cursor only advances, so continuous writes cannot keep the command from finishing.
//!
//! The second phase is needed because a newer version does not imply a new value: `INCR`, `APPEND`
//! and `RENAME` carry old data into a new version. Chunks are left to `replication::sweeper`.
//!
//! **Invariant.** Every key is absent at some point during the command. If all keys of a shard fit
//! into one entry, they are deleted atomically.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::Store;
use evenkeel_wire::reply::Reply;

use crate::command::scan::{self, Place};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::evaluation::Write;
use crate::evaluation::hidden_keys::is_hidden;
use crate::state_machine::key_scan::{invalid_cursor, require_resident};
use crate::state_machine::overlay::Overlay;
use crate::state_machine::view::Missing;

/// Maximum number of keys that one entry deletes.
const COUNT_MAX: usize = 2048;

/// Maximum total size of the keys that one entry deletes, in bytes.
const BYTES_MAX: usize = 512 * 1024;

/// Evaluates one `Task::FlushDb` for the shard with these hash slots. Returns the reply and the
/// deletes to propose.
pub(crate) fn step(
    store: &Store,
    overlay: &Overlay,
    slots: Range<u16>,
    upto: LogIndex,
    from: u64,
) -> Result<(Reply, Vec<Write>), Missing> {
    let mut old = Deletes::default();
    let is_full = from == 0 && !old.add_old_keys(store, slots.clone(), upto)?;
    let Some(start) = Place::of(from) else { return Ok((invalid_cursor(), Vec::new())) };
    let (deletes, next) = match is_full {
        true => (old, Some(from)),
        false if PlantedBug::RewrittenKeySpared.is_planted() => (old, None),
        false => delete_from(store, overlay, start.slot.max(slots.start)..slots.end, start)?,
    };
    let next = next.map(|next| Reply::Integer(next as i64));
    Ok((Reply::Array([deletes.count()].into_iter().chain(next).collect()), deletes.writes))
}

/// Collects deletes for all keys from `start` on, applied or only proposed. Also returns the cursor
/// of the first key that does not fit into the entry, if any.
fn delete_from(
    store: &Store,
    overlay: &Overlay,
    slots: Range<u16>,
    start: Place,
) -> Result<(Deletes, Option<u64>), Missing> {
    let mut proposed: Vec<(u16, &[u8])> =
        overlay.puts().map(|key| (slots::slot(key), key)).collect();
    proposed.sort_unstable();
    let mut deletes = Deletes::default();
    for slot in slots {
        require_resident(store, slot)?;
        let pending = proposed[proposed.partition_point(|(other, _)| *other < slot)..].iter();
        let pending = pending.take_while(|(other, _)| *other == slot).map(|(_, key)| *key);
        let all =
            store.keys_in(slot).map(|(key, _)| key).chain(pending).filter(|key| !is_hidden(key));
        let positioned = all.map(|key| (Place { slot, hash: scan::hash(key) }, key));
        let mut keys: Vec<(Place, &[u8])> =
            positioned.filter(|(place, _)| start <= *place).collect();
        keys.sort_unstable();
        keys.dedup();
        if let Some((place, _)) = keys.into_iter().find(|(_, key)| !deletes.try_add(key)) {
            return Ok((deletes, Some(place.cursor())));
        }
    }
    Ok((deletes, None))
}

/// The deletes of one entry.
#[derive(Default)]
struct Deletes {
    writes: Vec<Write>,
    bytes: usize,
}

impl Deletes {
    /// Adds a delete for `key` if it fits, and returns whether it did.
    fn try_add(&mut self, key: &[u8]) -> bool {
        let count_max = if buggify_at(BuggifyPoint::KeyByKey, "flush") { 1 } else { COUNT_MAX };
        let fits = self.writes.len() < count_max && self.bytes + key.len() <= BYTES_MAX;
        if fits {
            self.bytes += key.len();
            self.writes.push(Write::Delete { key: Bytes::copy_from_slice(key) });
        }
        fits
    }

    /// Adds the keys last written at or before `upto`. Returns whether all of them fit.
    fn add_old_keys(
        &mut self,
        store: &Store,
        slots: Range<u16>,
        upto: LogIndex,
    ) -> Result<bool, Missing> {
        for slot in slots {
            require_resident(store, slot)?;
            let mut old = store
                .keys_in(slot)
                .filter(|(key, found)| found.version <= upto.0 && !is_hidden(key));
            if !old.all(|(key, _)| self.try_add(key)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn count(&self) -> Reply {
        Reply::Integer(self.writes.len() as i64)
    }
}

#[cfg(test)]
mod tests;
