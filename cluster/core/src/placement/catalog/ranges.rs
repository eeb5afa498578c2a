//! The key ranges of a keyspace with the range partitioner. Each is one shard.
//!
//! A split adds a shard with the next number, so the shards are not in key order. The catalog says
//! where a range begins once it is filled. Until then, only the two ranges know which has a key.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::{
    Catalog, CatalogError, KeyspaceEntry, KeyspaceOptions, Mode, Partitioner, VERSION_RANGES,
    invalid,
};
use crate::placement::MapError;

/// Maximum number of ranges of one keyspace.
pub const RANGE_COUNT_MAX: usize = 64;
/// Maximum number of ranges of all keyspaces together.
pub const RANGE_TOTAL_MAX: usize = 256;
/// Maximum size of the key at which a range begins, in bytes.
pub const SPLIT_KEY_SIZE_MAX: usize = 1024;
/// The default size above which a range splits, in bytes.
pub(crate) const SPLIT_SIZE_DEFAULT: u64 = 256 << 20;
/// The smallest such size, apart from 0.
pub const SPLIT_SIZE_MIN: u64 = 1024;

/// A position in the byte order of keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Boundary {
    /// Just before this key.
    Before(Bytes),
    /// After all keys.
    End,
}

/// The range of one shard. It ends where the next one begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct KeyRange {
    /// The lowest key that it can have.
    pub start: Bytes,
    /// The shard from which it was split off, if any.
    pub source: Option<u16>,
    /// Whether its keys are still moving from `source`.
    pub is_filling: bool,
}

impl Boundary {
    /// The position before all keys.
    pub const START: Boundary = Boundary::Before(Bytes::new());

    /// Returns the position just before a key.
    pub fn before(key: &[u8]) -> Boundary {
        Boundary::Before(Bytes::copy_from_slice(key))
    }

    /// Returns the position just after a key.
    pub fn after(key: &[u8]) -> Boundary {
        Boundary::Before([key, &[0]].concat().into())
    }

    /// Returns whether a key comes before this position.
    pub fn is_after(&self, key: &[u8]) -> bool {
        self.key().is_none_or(|own| key < own)
    }

    /// Returns the first key that does not come before this position.
    pub fn key(&self) -> Option<&[u8]> {
        match self {
            Boundary::Before(key) => Some(key),
            Boundary::End => None,
        }
    }
}

impl KeyspaceEntry {
    /// Iterates over the ranges by shard number. Another partitioner has none.
    pub fn ranges(&self) -> impl Iterator<Item = (u16, &KeyRange)> {
        (0..).zip(self.shards.iter().map_while(|shard| shard.range.as_ref()))
    }

    /// Returns the last range, in key order, whose start satisfies `has_begun`.
    pub fn find_range(&self, has_begun: impl Fn(&[u8]) -> bool) -> Option<(u16, &KeyRange)> {
        self.ranges().filter(|(_, it)| has_begun(&it.start)).max_by_key(|(_, it)| &it.start)
    }

    /// Returns the range that a split is filling. There is at most one.
    pub fn filling_range(&self) -> Option<(u16, &KeyRange)> {
        self.ranges().last().filter(|(_, range)| range.is_filling)
    }

    /// Returns the keys that a range holds once no split is in progress.
    pub fn final_interval(&self, range: &KeyRange) -> Range<Boundary> {
        let next = self.ranges().map(|(_, it)| &it.start).filter(|it| range.start < **it).min();
        Boundary::Before(range.start.clone())..next.cloned().map_or(Boundary::End, Boundary::Before)
    }

    /// Returns the keys that each range held when it was created. One that was split off held none.
    pub fn initial_intervals(&self) -> Vec<Range<Boundary>> {
        let interval = |(shard, range): (u16, &KeyRange)| {
            let older = self.ranges().filter(|(other, it)| *other < shard || it.source.is_none());
            let next = older.map(|(_, it)| &it.start).filter(|it| range.start < **it).min();
            let end = next.cloned().map_or(Boundary::End, Boundary::Before);
            range.source.map_or(Boundary::Before(range.start.clone()), |_| end.clone())..end
        };
        self.ranges().map(interval).collect()
    }

    /// Adds a range that begins at `key`, on the nodes of the range that has this key now.
    pub(super) fn split(&mut self, key: &Bytes) -> Result<(), MapError> {
        let Some((source, _)) = self.find_range(|start| start <= &key[..]) else {
            return Err(invalid("only a keyspace with the range partitioner can be split"));
        };
        let mut shard = self.shards[usize::from(source)].clone();
        shard.initial_voters = shard.replicas.clone();
        shard.range = Some(KeyRange { start: key.clone(), source: Some(source), is_filling: true });
        self.shards.push(shard);
        Ok(())
    }

    pub(super) fn finish_split(&mut self) {
        self.shards.iter_mut().flat_map(|it| &mut it.range).for_each(|it| it.is_filling = false);
    }

    pub(super) fn validate_ranges(&self, catalog: &Catalog) -> Result<(), MapError> {
        let is_ranged = self.partitioner == Partitioner::Range;
        if self.shards.iter().any(|it| it.range.is_some() != is_ranged)
            || is_ranged && !self.mode.uses_consensus()
        {
            return Err(invalid("invalid ranges"));
        } else if !is_ranged {
            return Ok(());
        } else if catalog.version < VERSION_RANGES {
            return Err(CatalogError::VersionTooLow { needed: VERSION_RANGES }.into());
        }

        let others = catalog.keyspaces.iter().filter(|it| it.id != self.id);
        let total = others.chain([self]).flat_map(KeyspaceEntry::ranges).count();
        if RANGE_COUNT_MAX < self.shards.len() || RANGE_TOTAL_MAX < total {
            return Err(too_many_ranges());
        } else if (1..SPLIT_SIZE_MIN).contains(&self.split_size) {
            return Err(invalid(
                "the split size must be at least 1 KiB, or 0 for no splits by size",
            ));
        }

        for (shard, KeyRange { start, source, is_filling }) in self.ranges() {
            if SPLIT_KEY_SIZE_MAX < start.len() || start.is_empty() != (shard == 0) {
                return Err(invalid(format!("a split key has 1 to {SPLIT_KEY_SIZE_MAX} bytes")));
            } else if self.ranges().take(shard.into()).any(|(_, it)| it.start == start) {
                return Err(invalid(format!("two ranges begin at `{}`", start.escape_ascii())));
            } else if *is_filling && usize::from(shard) + 1 != self.shards.len() {
                return Err(invalid(
                    "another split of this keyspace is in progress: try again later",
                ));
            } else if source.map_or(*is_filling, |source| shard <= source) {
                return Err(invalid("invalid source of a range"));
            }
        }
        Ok(())
    }
}

impl KeyspaceOptions {
    /// Checks the options that depend on the partitioner.
    ///
    /// # Errors
    /// One of them does not apply, or there are too many split keys.
    pub fn check_partitioner(&self, mode: Mode, partitioner: Partitioner) -> Result<(), MapError> {
        let has_range_options = self.split_size.is_some() || !self.split_at.is_empty();
        Err(match partitioner {
            Partitioner::Range if !mode.uses_consensus() => invalid(format!(
                "the range partitioner needs paxos or raft replication, not {mode}"
            )),
            Partitioner::Range if self.shards.is_some() => {
                invalid("with the range partitioner, give split keys instead of a number of shards")
            }
            Partitioner::Range if RANGE_COUNT_MAX <= self.split_at.len() => too_many_ranges(),
            Partitioner::Slots | Partitioner::Ring if has_range_options => {
                invalid("split keys and the split size apply only to the range partitioner")
            }
            _ => return Ok(()),
        })
    }

    /// Returns the ranges of a new keyspace, in key order.
    pub(super) fn initial_ranges(&self) -> impl Iterator<Item = KeyRange> {
        let mut starts = [&[Bytes::new()], &self.split_at[..]].concat();
        starts.sort_unstable();
        starts.into_iter().map(|start| KeyRange { start, ..KeyRange::default() })
    }
}

fn too_many_ranges() -> MapError {
    invalid(format!(
        "a keyspace has at most {RANGE_COUNT_MAX} ranges, and a cluster at most {RANGE_TOTAL_MAX}"
    ))
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::placement::PlacementMap;
    use crate::placement::catalog::{Change, plan};
    use crate::placement::planner::tests::{apply, cluster};

    fn options(keys: &[&str]) -> KeyspaceOptions {
        let split_at = keys.iter().map(|key| Bytes::from(key.to_string())).collect();
        KeyspaceOptions { partitioner: Some(Partitioner::Range), split_at, ..Default::default() }
    }

    #[test]
    fn a_split_adds_an_empty_range_at_the_end_of_its_source() {
        let mut map = cluster(5, |it| (it, 0, 1));
        let entry = plan::create(&map, "events", Mode::Raft, &options(&["t", "f"])).unwrap();
        let id = entry.id;
        apply(&mut map, Change::Create(entry)).unwrap();
        for key in ["p", "k"] {
            apply(&mut map, Change::Split(id, key.into())).unwrap();
            assert_eq!(PlacementMap::decode(&map.encode()).as_ref(), Ok(&map));
            assert!(apply(&mut map, Change::Split(id, "z".into())).is_err());
            apply(&mut map, Change::FinishSplit(id)).unwrap();
        }
        let entry = map.catalog().get(id).unwrap();
        let at = |key: &str| Boundary::before(key.as_bytes());
        assert_eq!(
            entry.initial_intervals(),
            [
                at("")..at("f"),
                at("f")..at("t"),
                at("t")..Boundary::End,
                at("t")..at("t"),
                at("p")..at("p")
            ]
        );
        let shard_of = |key: &str| entry.find_range(|start| start <= key.as_bytes()).unwrap().0;
        assert_eq!(["", "f", "jz", "k", "p", "t"].map(shard_of), [0, 1, 1, 4, 3, 2]);
    }

    #[test]
    fn invalid_ranges_are_refused_with_their_cause() {
        let map = cluster(3, |it| (it, 0, 1));
        for (mode, options, cause) in [
            (Mode::MultiMaster, options(&[]), "needs paxos or raft"),
            (Mode::Paxos, options(&["a", "a"]), "two ranges begin at `a`"),
            (Mode::Paxos, options(&[""]), "1 to 1024 bytes"),
            (Mode::Paxos, options(&[&"a".repeat(1025)]), "1 to 1024 bytes"),
            (Mode::Paxos, options(&["a"; 64]), "at most 64 ranges"),
            (Mode::Paxos, KeyspaceOptions { shards: Some(2), ..options(&[]) }, "give split keys"),
            (Mode::Paxos, KeyspaceOptions { partitioner: None, ..options(&["a"]) }, "apply only"),
        ] {
            let error = plan::create(&map, "events", mode, &options).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
