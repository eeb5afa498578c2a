//! The commands over all keys of a keyspace with the range partitioner. They visit in key order only
//! the ranges that overlap the request.
//!
//! **Invariant.** Each range says where its answer stops, and the next request begins there. A split
//! therefore neither hides nor repeats a key.

use std::ops::Bound;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{Boundary, KeyspaceId};
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::KeyRange;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use super::Router;
use crate::command::scan::{self, Place};
use crate::command::{AllKeys, OwnedInvocation};
use crate::context::shard_of;
use crate::encoding::bounds::{Interval, has_key};
use crate::request::all_keys::ShardReader;
use crate::request::pipeline::Caller;
use crate::state_machine::Part;
use crate::task::range::{RangeTask, decode_covered};

const ALL_KEYS: Interval = Boundary::START..Boundary::End;
/// Upper limit on the `COUNT` of `SCAN` for all ranges together, which bounds the reply.
const SCAN_COUNT_MAX: u64 = 4_096;
/// A range scans at least this many keys, or else a call would rarely return more than one.
const SCAN_SHARE_MIN: u64 = 16;

/// The ranges of one keyspace, as one client visits them.
pub(super) struct RangeWalk<'a> {
    pub(super) router: &'a Router,
    pub(super) keyspace: KeyspaceId,
    pub(super) caller: &'a Caller,
}

/// Every range has keys of every hash slot, so all of them together act as one shard.
impl ShardReader for RangeWalk<'_> {
    fn shard_count(&self) -> u16 {
        1
    }

    fn is_one_shard(&self) -> bool {
        false
    }

    async fn while_paused(&self, read: impl AsyncFn() -> Reply) -> Reply {
        self.router.read_while_paused(self.keyspace, self.caller, read).await
    }

    fn shard_at(&self, cursor: u64) -> Option<u16> {
        Place::of(cursor).map(|_| 0)
    }

    async fn read(&self, _: u16, command: &OwnedInvocation) -> Option<Reply> {
        let reply = match command.borrowed().over_all_keys() {
            Some(AllKeys::Scan(Scan { pattern, count, .. })) => {
                self.scan(command, interval_of(pattern.unwrap_or_default()), count).await
            }
            Some(AllKeys::RandomKey) => self.random_key(command).await,
            _ => self.count(command).await,
        };
        Some(reply.unwrap_or_else(|error| error))
    }
}

impl RangeWalk<'_> {
    /// Returns the first page of `KEYRANGE`.
    pub(super) async fn page(
        &self,
        command: &OwnedInvocation,
        range: &KeyRange<'_>,
    ) -> Result<Part, Reply> {
        let start = match range.min {
            Bound::Included(key) => Boundary::before(key),
            Bound::Excluded(key) => Boundary::after(key),
            Bound::Unbounded => Boundary::START,
        };
        let end = match range.max {
            Bound::Included(key) => Boundary::after(key),
            Bound::Excluded(key) => Boundary::before(key),
            Bound::Unbounded => Boundary::End,
        };
        let mut rest = start..end;
        let mut page = Part::default();
        while !rest.is_empty() && !page.is_full(range) {
            let reply = self.read_next(&mut rest, range.reverse, command).await?;
            page.merge(Part::decode(reply, range).ok_or_else(invalid_reply)?.1, range);
        }
        Ok(page)
    }

    /// Runs `FLUSHDB` below cluster version 7. Sets `has_deleted` once any key is deleted.
    pub(super) async fn flush(&self, has_deleted: &mut bool) -> Result<(), Reply> {
        let mut rest = ALL_KEYS;
        while !rest.is_empty() {
            let task = RangeTask::Flush(rest.start.clone());
            *has_deleted |= self.advance(&mut rest, false, task).await? != Reply::Integer(0);
        }
        Ok(())
    }

    async fn count(&self, command: &OwnedInvocation) -> Result<Reply, Reply> {
        let mut rest = ALL_KEYS;
        let mut sum = 0;
        while !rest.is_empty() {
            let Reply::Integer(count) = self.read_next(&mut rest, false, command).await? else {
                return Err(invalid_reply());
            };
            sum += count;
        }
        Ok(Reply::Integer(sum))
    }

    async fn random_key(&self, command: &OwnedInvocation) -> Result<Reply, Reply> {
        let mut starts = self.starts_in(&ALL_KEYS);
        let first = starts.swap_remove(runtime::random_u64() as usize % starts.len());
        for mut rest in [first.clone()..Boundary::End, Boundary::START..first] {
            while !rest.is_empty() {
                if let key @ Reply::Bulk(_) = self.read_next(&mut rest, false, command).await? {
                    return Ok(key);
                }
            }
        }
        Ok(Reply::Null)
    }

    /// Scans each range from the same cursor, and returns the keys up to the earliest next cursor.
    async fn scan(
        &self,
        command: &OwnedInvocation,
        interval: Interval,
        count: u64,
    ) -> Result<Reply, Reply> {
        let mut starts = self.starts_in(&interval);
        starts.sort_unstable();
        let share = count.min(SCAN_COUNT_MAX).div_ceil(starts.len() as u64);
        let option = ["COUNT".into(), share.max(count.min(SCAN_SHARE_MIN)).to_string().into()];
        let command = OwnedInvocation::parse([command.arguments(), &option].concat())?;
        let ends = starts.iter().skip(1).chain([&interval.end]);
        let scans = starts
            .iter()
            .zip(ends)
            .map(|(start, end)| self.scan_one(&command, start.clone()..end.clone()));
        let mut keys = Vec::new();
        let mut next = Place::start(SLOT_COUNT);
        for result in join_all(scans).await {
            let (place, found) = result?;
            next = next.min(place);
            keys.extend(found);
        }
        let store = self.router.storage.store();
        let place =
            |key: &Bytes| Place { slot: slots::slot(key), hash: store.rank(key).number().into() };
        keys.retain(|key| place(key) < next);
        keys.sort_by_cached_key(place); // A page token of the typed API relies on this order.
        Ok(scan::reply(next.cursor(), keys))
    }

    /// Scans what the catalog lists as one range. During a split, two hold its keys.
    async fn scan_one(
        &self,
        command: &OwnedInvocation,
        mut rest: Interval,
    ) -> Result<(Place, Vec<Bytes>), Reply> {
        let mut keys = Vec::new();
        let mut next = Place::start(SLOT_COUNT);
        while !rest.is_empty() {
            let start = rest.start.clone();
            let reply = self.read_next(&mut rest, false, command).await?;
            let (cursor, found) = scan::parts(reply).ok_or_else(invalid_reply)?;
            next = Place::of(cursor).filter(|_| cursor != 0).map_or(next, |place| place.min(next));
            let covered = start..(&rest.start).min(&rest.end).clone();
            keys.extend(found.into_iter().filter_map(|it| match it {
                Reply::Bulk(key) if has_key(&covered, &key) => Some(key),
                _ => None,
            }));
        }
        Ok((next, keys))
    }

    /// Returns the start of an interval and those of the ranges within it.
    fn starts_in(&self, interval: &Interval) -> Vec<Boundary> {
        let map = self.router.placement.map();
        let ranges = map.catalog().get(self.keyspace).into_iter().flat_map(|it| it.ranges());
        let starts = ranges.map(|(_, range)| Boundary::Before(range.start.clone()));
        starts
            .filter(|it| interval.start < *it && *it < interval.end)
            .chain([interval.start.clone()])
            .collect()
    }

    async fn read_next(
        &self,
        rest: &mut Interval,
        is_reverse: bool,
        command: &OwnedInvocation,
    ) -> Result<Reply, Reply> {
        let task = RangeTask::Read { interval: rest.clone(), is_reverse, command: command.clone() };
        self.advance(rest, is_reverse, task).await
    }

    /// Runs a task in the range at one end of `rest`, and removes from `rest` what it has covered.
    async fn advance(
        &self,
        rest: &mut Interval,
        is_reverse: bool,
        task: RangeTask,
    ) -> Result<Reply, Reply> {
        let RangeWalk { router, keyspace, caller } = self;
        let deadline = caller.deadline(&router.context);
        loop {
            let group = router.locate(*keyspace, |key| match is_reverse {
                true => rest.end.is_after(key),
                false => Some(key) <= rest.start.key(),
            });
            let Some(reply) = router.try_range(group, task.clone().into(), caller, deadline).await
            else {
                continue;
            };
            if reply.is_error() {
                return Err(reply);
            }
            let (stop, result) = decode_covered(reply).ok_or_else(invalid_reply)?;
            match is_reverse {
                true => rest.end = stop,
                false => rest.start = self.wrong_stop(group).unwrap_or(stop),
            }
            return Ok(result);
        }
    }

    /// The planted bug: returns where a range ended before its split began.
    fn wrong_stop(&self, group: u32) -> Option<Boundary> {
        let map =
            PlantedBug::FillingRangeSkipped.is_planted().then(|| self.router.placement.map())?;
        let entry = map.catalog().get(self.keyspace)?;
        let is_source = entry.filling_range()?.1.source? == shard_of(group)?.shard;
        entry.initial_intervals().pop().filter(|_| is_source).map(|it| it.end)
    }
}

/// Returns the keys that begin with the literal prefix of a glob pattern.
fn interval_of(mut pattern: &[u8]) -> Interval {
    let mut prefix = Vec::new();
    while let [first, ..] = pattern
        && !b"*?[".contains(first)
        && let [b'\\', byte, rest @ ..] | [byte, rest @ ..] = pattern
    {
        prefix.push(*byte);
        pattern = rest;
    }
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
    let end = last.map(|last| Boundary::before(&[&prefix[..last], &[prefix[last] + 1]].concat()));
    Boundary::Before(prefix.into())..end.unwrap_or(Boundary::End)
}

fn invalid_reply() -> Reply {
    ErrorKind::InvalidPeerReply.reply("an invalid reply from a key range")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_limits_a_scan_to_its_literal_prefix() {
        let at = Boundary::before;
        assert_eq!(interval_of(b"ab*c"), at(b"ab")..at(b"ac"));
        assert_eq!(interval_of(b"\\*\xff[a]"), at(b"*\xff")..at(b"+"));
        assert_eq!(interval_of(b"\xff?"), at(b"\xff")..Boundary::End);
        assert_eq!(interval_of(b"*a"), ALL_KEYS);
    }
}
