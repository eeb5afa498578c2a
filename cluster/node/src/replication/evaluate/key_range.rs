//! Checks a request against the bounds of a key range, and evaluates the tasks that only a range serves.
//!
//! **Invariant.** The leader checks a write against the applied bounds. That suffices, because it
//! evaluates no write while a change of the bounds is unapplied, and a write that another leader has
//! evaluated has no effect.

use std::ops::ControlFlow;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::catalog::Boundary;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::batch::{Batch, BatchBuilder, Operation, operation_size_max};
use evenkeel_engine::store::Found;
use evenkeel_wire::command::KeyRange;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::KEY_RANGE_COUNT_MAX;
use evenkeel_wire::reply::Reply;

use super::{Draft, Evaluator};
use crate::command::{AllKeys, OwnedInvocation};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::encoding::bounds::{Bounds, Interval, key_bounds};
use crate::evaluation::Write;
use crate::replication::{Attempt, Group};
use crate::state_machine::{GroupView, Missing, is_expired, read_range, value_of};
use crate::task::range::{RangeState, RangeTask, covered, moved_on};
use crate::task::{Request, Task, Unserved};

/// The limits of the keys that one entry moves or deletes. The first key may exceed the size.
const CHUNK_COUNT_MAX: usize = 2_048;
const CHUNK_SIZE_MAX: usize = 256 * 1024;

impl Evaluator {
    /// Returns the answer to a request for keys that the range does not have.
    pub(crate) fn check_bounds(
        &self,
        group: &Group,
        request: &Request,
    ) -> Option<Attempt<LogIndex>> {
        let Bounds { held, writable } = group.bounds(&self.context)?;
        let is_write = request.request_id.is_some() && !PlantedBug::FrozenKeyWritten.is_planted();
        let Interval { start, end } = if is_write { writable } else { held };
        let mut is_below = false;
        let mut is_above = false;
        request.task.for_each_key(|key| {
            is_below |= start.is_after(key);
            is_above |= !end.is_after(key);
        });
        if let Task::InRange(task) = &request.task {
            (is_below, is_above) = match &**task {
                RangeTask::Read { interval, is_reverse: true, .. } => {
                    (interval.end <= start, end < interval.end)
                }
                RangeTask::Read { interval: Interval { start: first, .. }, .. }
                | RangeTask::Flush(first) => (*first < start, end <= *first),
                _ => return None,
            };
        }
        Probe::KeyHasLeft.reach_if(|| is_above);
        Probe::KeyIsArriving.reach_if(|| is_below);
        match end.key() {
            Some(end) if is_above => Some(Attempt::Answered(moved_on(end))),
            // Such keys are about to arrive. A write must keep its request id while it waits.
            _ => is_below.then_some(Attempt::Unserved(Unserved::Busy)),
        }
    }
}

impl Draft<'_> {
    /// A step of a split that has been done already changes nothing.
    pub(super) fn run_in_range(
        &mut self,
        group: &Group,
        task: &RangeTask,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let Some(Bounds { mut held, mut writable }) = self.bounds.clone() else {
            return Ok(ErrorKind::Rejected.reply("the shard is not a key range"));
        };

        match task {
            RangeTask::Read { interval, is_reverse, command } => {
                let stop = if *is_reverse { &held.start } else { &held.end };
                let interval = (&interval.start).max(&held.start).clone()
                    ..(&interval.end).min(&held.end).clone();
                return Ok(covered(stop, self.read_interval(&interval, command, view)?));
            }
            RangeTask::Flush(start) => return Ok(self.flush(group, &(start.clone()..writable.end))),
            RangeTask::Describe => {
                let keys = self.store.len() as u64;
                let bytes = self.store.ordered_data_bytes();
                let bounds = Bounds { held, writable };
                let time_ms = group.machine.time_ms;
                return Ok(RangeState { bounds, keys, bytes, time_ms }.encode());
            }
            RangeTask::Export => {
                let (start, puts) = self.last_chunk(&(writable.end..held.end.clone()))?;
                let interval = start..held.end;
                let time_ms = group.machine.time_ms;
                let arguments = RangeTask::Ingest { interval, puts, time_ms }.encode();
                return Ok(Reply::Array(arguments.into_iter().map(Reply::Bulk).collect()));
            }
            // Reading the values first keeps the keys writable if one of them is corrupt.
            RangeTask::Freeze(start) if writable.end == held.end && writable.contains(start) => {
                writable.end = self.last_chunk(&(start.clone()..writable.end))?.0;
                Probe::KeysFrozen.reach();
            }
            RangeTask::Ingest { interval, puts, .. }
                if interval.end == held.start && held.start == writable.start =>
            {
                let Ok(batch) = Batch::decode(puts) else {
                    return Ok(ErrorKind::Rejected.reply("the moved keys are malformed"));
                };
                self.writes.extend(puts_of(&batch, puts));
                Probe::KeysIngested.reach();
                held.start = interval.start.clone();
            }
            RangeTask::Release(start) if (&writable.end..&held.end).contains(&start) => {
                self.writes = self
                    .keys_in(&(start.clone()..held.end))
                    .into_iter()
                    .map(|key| Write::Delete { key })
                    .collect();
                Probe::KeysReleased.reach();
                held.end = start.clone();
            }
            RangeTask::Activate { start, .. }
                if (&held.start..&writable.start).contains(&start) =>
            {
                Probe::KeysActivated.reach();
                writable.start = start.clone();
            }
            _ => {
                Probe::StepRepeated.reach();
                return Ok(Reply::OK);
            }
        }

        self.new_bounds = Some(Bounds { held, writable }.encode());
        Ok(Reply::OK)
    }

    fn read_interval(
        &mut self,
        interval: &Interval,
        command: &OwnedInvocation,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let time_ms = view.scan_time_ms(&self.slots);
        if let Some(AllKeys::KeyRange(range)) = command.borrowed().over_all_keys() {
            let (min, max) = key_bounds(interval);
            let range = KeyRange { min, max, ..range };
            let part = read_range(self.store, &range, KEY_RANGE_COUNT_MAX, self.fetched, |_| {
                Some(time_ms)
            });
            return Ok(part?.encode(std::iter::empty(), &range));
        }
        Ok(match self.run(command, view)? {
            // `DBSIZE` counts the keys outside the interval in another range.
            Reply::Integer(count) => {
                let mut outside = self.keys_in(&(Boundary::START..interval.start.clone()));
                outside.extend(self.keys_in(&(interval.end.clone()..Boundary::End)));
                outside.retain(|key| {
                    self.unspilled(key).is_none_or(|it| !is_expired(it.expires_at_ms, time_ms))
                });
                Reply::Integer(count - outside.len() as i64)
            }
            reply => reply,
        })
    }

    /// Deletes the first keys of an interval, whether they are applied or only proposed.
    fn flush(&mut self, group: &Group, interval: &Interval) -> Reply {
        let (mut keys, next) = self.chunk(interval, false, |_| 0);
        let mut stop = next.map_or(interval.end.clone(), Boundary::Before);
        let is_covered = |key: &&[u8]| !interval.start.is_after(key) && stop.is_after(key);
        keys.extend(
            group.proposals.overlay().puts().filter(is_covered).map(Bytes::copy_from_slice),
        );
        keys.sort_unstable();
        keys.dedup();
        let mut size = 0;
        for key in keys {
            size += operation_size_max(key.len(), 0);
            if CHUNK_SIZE_MAX < size {
                stop = Boundary::Before(key);
                break;
            }
            self.writes.push(Write::Delete { key });
        }
        covered(&stop, Reply::Integer(self.writes.len() as i64))
    }

    /// Returns the last keys of an interval as a batch, and the position from which it has them all.
    fn last_chunk(&self, interval: &Interval) -> Result<(Boundary, Bytes), Missing> {
        let size = |key: &[u8]| self.store.value_size_bound(slots::slot(key), key).unwrap_or(0);
        let (keys, next) = self.chunk(interval, true, |key| size(key) as usize);
        if keys.iter().any(|key| self.unspilled(key).is_none()) {
            return Err(Missing::Keys(keys));
        }
        let start = next.and(keys.last().cloned()).map_or(interval.start.clone(), Boundary::Before);
        let mut puts = BatchBuilder::new(&[]);
        let mut missing = Vec::new();
        for key in keys.into_iter().rev() {
            let found = self.unspilled(&key).expect("checked above");
            match value_of(&found, self.fetched.values.get(&key)) {
                Some(value) => puts.put_typed(
                    &key,
                    (&value, self.store.value_type(slots::slot(&key), &key)),
                    found.expires_at_ms,
                ),
                None => missing.push(key),
            }
        }
        if missing.is_empty() { Ok((start, puts.finish())) } else { Err(Missing::Values(missing)) }
    }

    /// Returns as many keys from one end of an interval as fit in an entry, and the next key.
    fn chunk(
        &self,
        interval: &Interval,
        is_reverse: bool,
        value_size: impl Fn(&[u8]) -> usize,
    ) -> (Vec<Bytes>, Option<Bytes>) {
        let count_max =
            if buggify_at(BuggifyPoint::KeyByKey, "key-range") { 1 } else { CHUNK_COUNT_MAX };
        let mut keys = Vec::new();
        let mut next = None;
        let mut size = 0;
        self.store.walk_range(key_bounds(interval), is_reverse, |_, key| {
            size += operation_size_max(key.len(), value_size(key));
            if keys.len() == count_max || CHUNK_SIZE_MAX < size && !keys.is_empty() {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        (keys, next)
    }

    fn keys_in(&self, interval: &Interval) -> Vec<Bytes> {
        let mut keys = Vec::new();
        self.store.walk_range(key_bounds(interval), false, |_, key| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        keys
    }

    /// Looks up a key of the ordered index. A spilled one counts as unexpired, as it does for `DBSIZE`.
    fn unspilled(&self, key: &[u8]) -> Option<Found<'_>> {
        self.store.peek_unspilled(slots::slot(key), key)
    }
}

/// Returns the puts of a batch that was decoded from `bytes`, without copying them.
fn puts_of(batch: &Batch<'_>, bytes: &Bytes) -> impl Iterator<Item = Write> {
    batch.typed_operations().filter_map(|(operation, value_type)| {
        let Operation::Put { key, value, expires_at_ms } = operation else { return None };
        let key = bytes.slice_ref(key);
        let value = bytes.slice_ref(value);
        Some(Write::Put { key, value, value_type, expires_at_ms })
    })
}
