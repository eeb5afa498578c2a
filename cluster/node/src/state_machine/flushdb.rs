//! `FLUSHDB` in one group of `default`, entry by entry.
//!
//! ```text
//! while they fill an entry   keys that nobody has written since the flush began: found at once, and they get fewer
//! then, from slot to slot    all that there is, by a hash of its own: whoever writes all the time cannot hold it up
//! ```
//!
//! To be written since is no reason to stay: `INCR`, `APPEND` and `RENAME` give what was there a new version.
//!
//! **Invariant.** At some moment of a flush each key is absent. If all of a group's fit one entry, it is the same moment.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_engine::store::Store;
use evenkeel_wire::reply::Reply;

use crate::command::scan::{self, Place};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::state_machine::key_scan::{invalid_cursor, named};
use crate::state_machine::overlay::Overlay;
use crate::state_machine::view::{Missing, Write};

/// How many keys one entry deletes at most.
const COUNT_MAX: usize = 2048;

/// And how many bytes their names may have.
const BYTES_MAX: usize = 512 * 1024;

/// What `Task::Flush` comes to in a group with these slots.
pub(crate) fn step(
    store: &Store,
    overlay: &Overlay,
    slots: Range<u16>,
    upto: LogIndex,
    from: Option<u64>,
) -> Result<(Reply, Vec<Write>), Missing> {
    let mut old = Deletes::default();
    let is_full = from.is_none_or(|from| from == 0) && !old.take_old(store, slots.clone(), upto)?;
    let Some(from) = from else { return Ok((old.count(), old.writes)) };
    let Some(start) = Place::of(from) else { return Ok((invalid_cursor(), Vec::new())) };
    let (deletes, next) = match is_full {
        true => (old, Some(from)),
        false if planted(Bug::RewrittenKeySpared) => (old, None),
        false => from_place(store, overlay, start.slot.max(slots.start)..slots.end, start)?,
    };
    let next = next.map(|next| Reply::Integer(next as i64));
    Ok((Reply::Array([deletes.count()].into_iter().chain(next).collect()), deletes.writes))
}

/// All keys from a place on, applied or only proposed; and the cursor of the first one that does not fit.
fn from_place(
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
        named(store, slot)?;
        let here = proposed[proposed.partition_point(|(other, _)| *other < slot)..].iter();
        let here = here.take_while(|(other, _)| *other == slot).map(|(_, key)| *key);
        let all = store.keys_in(slot).map(|(key, _)| key).chain(here);
        let placed = all.map(|key| (Place { slot, hash: scan::hash(key) }, key));
        let mut keys: Vec<(Place, &[u8])> = placed.filter(|(place, _)| start <= *place).collect();
        keys.sort_unstable();
        keys.dedup();
        if let Some((place, _)) = keys.into_iter().find(|(_, key)| !deletes.take(key)) {
            return Ok((deletes, Some(place.cursor())));
        }
    }
    Ok((deletes, None))
}

/// What one entry deletes.
#[derive(Default)]
struct Deletes {
    writes: Vec<Write>,
    bytes: usize,
}

impl Deletes {
    /// Whether it fits.
    fn take(&mut self, key: &[u8]) -> bool {
        let count_max = if buggify(BuggifyPoint::KeyByKey) { 1 } else { COUNT_MAX };
        let fits = self.writes.len() < count_max && self.bytes + key.len() <= BYTES_MAX;
        if fits {
            self.bytes += key.len();
            self.writes.push(Write::Delete { key: Bytes::copy_from_slice(key) });
        }
        fits
    }

    /// The keys that were written up to a slot of the log; whether all of them fit.
    fn take_old(
        &mut self,
        store: &Store,
        slots: Range<u16>,
        upto: LogIndex,
    ) -> Result<bool, Missing> {
        for slot in slots {
            named(store, slot)?;
            let mut old = store.keys_in(slot).filter(|(_, found)| found.version <= upto.0);
            if !old.all(|(key, _)| self.take(key)) {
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
