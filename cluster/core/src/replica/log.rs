//! The in-memory part of a replica's replication log.
//!
//! ```text
//!     evicted (store only)    applied, in memory     committed     accepted, uncommitted
//!  1 ───────────────────── base ─────────────── applied ─────── commit ──────────────── last
//! ```
//!
//! **Invariant.** The payload of an entry up to `commit` never changes, and there are no gaps
//! between `base` and `commit`.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Algorithm;
use crate::ascending::Ascending;
use crate::consensus::{
    Configuration, Entry, LogIndex, Payload, Recovered, ReplicaId, SnapshotMark,
};
use crate::paxos::timing::Limits;
use crate::planted::PlantedBug;
use crate::raft::{Terms, term_of};

/// Approximate memory overhead of an entry, in addition to its payload.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Log {
    algorithm: Algorithm,
    base: SnapshotMark,
    /// In Raft, the term of the entry at `base`, or 0 if it is unknown. It is known if `committed` is empty.
    base_term: u64,
    commit: LogIndex,
    applied: LogIndex,
    /// Entries after `base` up to `commit`, without gaps. They are kept for lagging followers and
    /// evicted in order.
    committed: VecDeque<Entry>,
    /// Entries after `commit`. There are few, and an entry lost from disk leaves a gap.
    uncommitted: Ascending<Entry>,
    /// The configuration entries in `committed` and `uncommitted`, in order, for fast lookup.
    /// Usually empty.
    configurations: Vec<(LogIndex, Configuration)>,
    committed_bytes: u64,
    uncommitted_bytes: u64,
}

impl Log {
    pub(super) fn new(recovered: Recovered) -> Log {
        let base = recovered.snapshot;
        let mut log = Log {
            commit: base.slot,
            applied: base.slot,
            base,
            algorithm: Algorithm::Paxos,
            base_term: 0,
            committed: VecDeque::new(),
            uncommitted: Ascending::default(),
            configurations: Vec::new(),
            committed_bytes: 0,
            uncommitted_bytes: 0,
        };
        for entry in recovered.entries {
            if log.base.slot < entry.slot {
                log.put(entry);
            }
        }
        // The disk may have lost a committed entry. Stop the commit index at the first gap.
        while log.commit < recovered.commit && log.uncommitted.get(log.commit.next().0).is_some() {
            log.commit_to(log.commit.next());
        }
        log
    }

    /// Makes this a Raft log whose snapshot ends with an entry of `base_term`.
    pub(super) fn set_raft_base(&mut self, base_term: u64) {
        (self.algorithm, self.base_term) = (Algorithm::Raft, base_term);
    }

    pub(super) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Returns the term of an entry, or 0 if it is unknown.
    pub(super) fn term_at(&self, index: LogIndex) -> u64 {
        match self.entry(index) {
            Some(entry) => term_of(entry.ballot),
            None if index == self.base.slot => self.base_term,
            None => 0,
        }
    }

    /// Returns the terms for an `Accept` of the entries that follow `after`.
    pub(super) fn terms_after(&self, after: LogIndex) -> Terms {
        match self.algorithm {
            Algorithm::Paxos => Terms::None,
            Algorithm::Raft => {
                Terms::Entries { previous: self.term_at(after), term: self.term_at(after.next()) }
            }
        }
    }

    /// Deletes the entries from `first` on.
    pub(super) fn truncate(&mut self, first: LogIndex) {
        assert!(self.commit < first, "a committed entry cannot be deleted");
        self.uncommitted.retain(|entry| entry.slot < first);
        self.configurations.retain(|(index, _)| *index < first);
        self.uncommitted_bytes = self.uncommitted.values().map(|it| bytes_of(&it.payload)).sum();
    }

    /// Returns the last index that is no longer in memory.
    pub(super) fn base(&self) -> LogIndex {
        self.base.slot
    }

    pub(super) fn commit(&self) -> LogIndex {
        self.commit
    }

    /// Returns the highest accepted index.
    pub(super) fn last(&self) -> LogIndex {
        self.uncommitted.last().map_or(self.commit, LogIndex)
    }

    pub(super) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        match self.position(index) {
            Some(position) => self.committed.get(position),
            None => self.uncommitted.get(index.0),
        }
    }

    /// Iterates in order over the entries in memory, starting at `index`.
    pub(super) fn entries_from(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        let before = index.previous().0.saturating_sub(self.base.slot.0);
        let before = usize::try_from(before).unwrap_or(usize::MAX).min(self.committed.len());
        let committed = self.committed.range(before..);
        committed.chain(self.uncommitted.since(index.0).map(|(_, entry)| entry))
    }

    /// Returns the number and total size in bytes of the uncommitted entries.
    pub(super) fn window(&self) -> (u64, u64) {
        (self.last().0.saturating_sub(self.commit.0), self.uncommitted_bytes)
    }

    pub(super) fn put(&mut self, entry: Entry) {
        assert!(self.base.slot < entry.slot, "the index is already in the snapshot");
        if entry.slot <= self.commit {
            let same = self.entry(entry.slot).is_some_and(|old| old.payload == entry.payload);
            assert!(same, "committed value replaced at index {}", entry.slot.0);
        }
        let index = entry.slot;
        let bytes = bytes_of(&entry.payload);
        // Drop any configuration change that an older ballot proposed at this index.
        self.configurations.retain(|(other, _)| *other != index);
        if let Payload::Configuration(configuration) = &entry.payload {
            let at = self.configurations_up_to(index);
            self.configurations.insert(at, (index, configuration.clone()));
        }
        if let Some(position) = self.position(index) {
            self.committed[position] = entry; // The same payload, in a later ballot.
            return;
        }
        let replaced =
            self.uncommitted.insert(index.0, entry).map_or(0, |old| bytes_of(&old.payload));
        assert!(replaced <= self.uncommitted_bytes, "the uncommitted byte count is inconsistent");
        self.uncommitted_bytes = self.uncommitted_bytes + bytes - replaced;
    }

    /// Advances the commit index to `index`. Returns false if it was already at or past `index`.
    pub(super) fn commit_to(&mut self, index: LogIndex) -> bool {
        if index <= self.commit {
            return false;
        }
        while self.commit < index {
            self.commit = self.commit.next();
            let Some(entry) = self.uncommitted.remove(self.commit.0) else {
                unreachable!("committed entry {} is missing from the log", self.commit.0);
            };
            let bytes = bytes_of(&entry.payload);
            self.uncommitted_bytes -= bytes;
            self.committed_bytes += bytes;
            self.committed.push_back(entry);
        }
        true
    }

    /// Records that the driver has applied all entries up to `index`, and evicts applied entries
    /// that exceed the retention limits.
    pub(super) fn applied(&mut self, index: LogIndex, limits: &Limits) {
        assert!(index <= self.commit, "the applied index is past the commit index");
        self.applied = self.applied.max(index);
        while self.base.slot < self.applied {
            let count = self.commit.0 - self.base.slot.0;
            let in_bounds = count <= limits.retained_count_max
                && self.committed_bytes <= limits.retained_bytes_max;
            if in_bounds {
                break;
            }
            self.evict_first();
        }
    }

    /// Replaces the log up to `mark` with a snapshot.
    ///
    /// Later entries are kept, because this replica may have acknowledged them.
    pub(super) fn install(&mut self, mark: SnapshotMark) {
        assert!(self.commit < mark.slot, "the snapshot is not newer than the commit index");
        self.committed.clear();
        let kept = if PlantedBug::SnapshotDropsNewer.is_planted() {
            self.last().max(mark.slot)
        } else {
            mark.slot
        };
        self.uncommitted.remove_below(kept.next().0);
        self.configurations.retain(|(index, _)| mark.slot < *index);
        self.committed_bytes = 0;
        self.uncommitted_bytes =
            self.uncommitted.values().map(|entry| bytes_of(&entry.payload)).sum();
        self.commit = mark.slot;
        self.applied = mark.slot;
        self.base = mark;
        assert!(self.base.slot <= self.last(), "the log ends before its base");
    }

    /// Returns the latest configuration in the log, committed or not.
    pub(super) fn configuration(&self) -> &Configuration {
        self.configurations.last().map_or(&self.base.configuration, |(_, last)| last)
    }

    /// Returns the configuration as of `index`, or `None` if `index` is before `base`.
    pub(super) fn configuration_at(&self, index: LogIndex) -> Option<&Configuration> {
        if index < self.base.slot {
            return None;
        }
        let at = self.configurations[..self.configurations_up_to(index)].last();
        Some(at.map_or(&self.base.configuration, |(_, configuration)| configuration))
    }

    /// Returns the committed configuration, paired with the commit index, and then every
    /// uncommitted one with its index.
    ///
    /// A decision needs a quorum in each of them.
    pub(super) fn active_configurations(&self) -> impl Iterator<Item = (LogIndex, &Configuration)> {
        let (committed, uncommitted) =
            self.configurations.split_at(self.configurations_up_to(self.commit));
        let committed = committed.last().map_or(&self.base.configuration, |(_, last)| last);
        let uncommitted = uncommitted.iter().map(|(index, configuration)| (*index, configuration));
        core::iter::once((self.commit, committed)).chain(uncommitted)
    }

    /// Returns the voters of all active configurations, possibly with duplicates.
    pub(super) fn voters(&self) -> impl Iterator<Item = ReplicaId> {
        self.active_configurations().flat_map(|(_, configuration)| &configuration.voters).copied()
    }

    /// Returns true if `replica` is a voter in any active configuration.
    pub(super) fn has_voter(&self, replica: ReplicaId) -> bool {
        self.active_configurations().any(|(_, configuration)| configuration.contains(replica))
    }

    /// Returns true if no configuration change is in progress.
    pub(super) fn is_configuration_committed(&self) -> bool {
        self.configurations.last().is_none_or(|(index, _)| *index <= self.commit)
    }

    /// Returns the number of `configurations` at or before `index`.
    fn configurations_up_to(&self, index: LogIndex) -> usize {
        self.configurations.iter().take_while(|(other, _)| *other <= index).count()
    }

    /// Returns the position in `committed` of the entry at `index`.
    fn position(&self, index: LogIndex) -> Option<usize> {
        if index <= self.base.slot || self.commit < index {
            return None;
        }
        usize::try_from(index.0 - self.base.slot.0 - 1).ok()
    }

    fn evict_first(&mut self) {
        let index = self.base.slot.next();
        assert!(index <= self.applied, "cannot evict an unapplied entry");
        let entry = self.committed.pop_front().expect("committed entries have no gaps");
        assert!(entry.slot == index, "committed entries have no gaps");
        self.committed_bytes -= bytes_of(&entry.payload);
        (self.base.slot, self.base_term) = (index, term_of(entry.ballot));
        if self.configurations_up_to(index) != 0 {
            self.base.configuration = self.configurations.remove(0).1;
        }
        assert!(self.configurations_up_to(index) == 0, "the base has the voters at its index");
    }
}

pub(super) fn bytes_of(payload: &Payload) -> u64 {
    let bytes = match payload {
        Payload::Noop => 0,
        Payload::Application(bytes) => bytes.len(),
        Payload::Configuration(configuration) => size_of_val(configuration.voters.as_slice()),
    };
    bytes as u64 + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests;
