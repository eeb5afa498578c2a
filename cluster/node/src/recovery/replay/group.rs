//! The replayed state of one group, and its loading into the store.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::{
    Ballot, Configuration, Entry, HardState, LogIndex, Payload, Recovered, SnapshotMark,
};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::raft;
use evenkeel_engine::store::{Rank, Store};
use evenkeel_engine::{DamagedRange, Location, StoredPayload};

use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::encoding::entry;
use crate::replication::{EntryLocations, RETAINED_BYTES_MAX};
use crate::state_machine::{Outcome, Parts, SnapshotItems, StateMachine, keys_of};

/// The state of one group, as far as the log has been replayed.
#[derive(Default)]
pub(crate) struct RecoveredGroup {
    pub(crate) machine: StateMachine,
    pub(crate) entry_locations: EntryLocations,
    /// Whether the group's checkpoint state has been read.
    pub(super) has_checkpoint: bool,
    /// The parts of the checkpoint state that have been read so far.
    pub(super) checkpoint: Parts,
    /// The locations of the checkpoint's pages, until a snapshot supersedes them.
    pub(super) checkpoint_pages: BTreeSet<Location>,
    /// Pages that are not in the index yet, in order, with their contents if those were kept in
    /// memory.
    pub(super) pages: VecDeque<(Location, Option<StoredPayload>)>,
    /// Size of the entries read since entries were last applied.
    pub(super) waiting_bytes: usize,
    /// The parts read so far of a `MetaRecord` that is too large for one log record.
    pub(super) parts: Parts,
    pub(super) promised: Ballot,
    /// Voter configurations, by the log index at which they took effect.
    pub(super) configurations: BTreeMap<LogIndex, Configuration>,
    pub(super) entries: BTreeMap<LogIndex, (Ballot, Bytes, Location)>,
    /// Entries read since the last `sort_entries`, in on-disk order. Sorting is deferred until the
    /// shard is loaded.
    pub(super) unsorted: Vec<(LogIndex, (Ballot, Bytes, Location))>,
    /// Size of the applied entries in `entries`.
    pub(super) applied_bytes: usize,
    pub(super) commit: LogIndex,
    /// The items of an incomplete snapshot, whose id is `snapshot_id`.
    pub(super) items: SnapshotItems,
    pub(super) snapshot_id: u64,
    /// See `skip_corrupt_ranges`.
    pub(super) skips_gaps: bool,
    /// The pages of all hash slots below this one are in the index.
    pub(super) complete_below: u16,
    /// See `final_keys`. It is sorted, and computed on first use.
    pub(super) keys_of_entries: Option<Vec<(u16, Rank)>>,
}

impl RecoveredGroup {
    /// Returns the index up to which the log has every entry or its effect.
    pub(crate) fn last_index(&self) -> LogIndex {
        let indexes = self.entries.keys().chain(self.unsorted.iter().map(|(index, _)| index));
        let advance = |last: LogIndex, index: &LogIndex| match index.0 == last.0 + 1 {
            true => *index,
            false => last,
        };
        BTreeSet::from_iter(indexes).into_iter().fold(self.machine.applied, advance)
    }

    /// Returns up to `count_max` of the next pages, stopping at the first that is in memory.
    pub(crate) fn pages_to_read(&self, count_max: usize) -> Vec<Location> {
        let next = self.pages.iter().take(count_max).take_while(|(_, page)| page.is_none());
        next.map(|(location, _)| *location).collect()
    }

    /// Stores the contents of a prefix of the pages that `pages_to_read` returned.
    pub(crate) fn set_page_contents(&mut self, read: Vec<Bytes>) {
        for ((_, page), bytes) in self.pages.iter_mut().zip(read) {
            *page = Some(StoredPayload::from(bytes));
        }
    }

    /// Loads one page or a few entries into the index. Returns `false` once the group is fully
    /// loaded.
    ///
    /// # Errors
    /// Returns the location of a page that this release cannot read.
    pub(crate) fn load_step(
        &mut self,
        store: &mut Store,
        cached_locations_max: usize,
    ) -> Result<bool, Location> {
        if let Some((location, page)) = self.pages.pop_front() {
            let page = page.expect("the caller reads missing pages first");
            return restore_page(store, page).map(|()| true).ok_or(location);
        }
        let mut applied =
            (0..ENTRIES_PER_STEP).map(|_| self.apply_next(store, cached_locations_max));
        Ok(applied.all(|outcome| outcome.is_some()))
    }

    /// Returns the number of keys in the buckets whose last page was loaded since the previous call.
    /// The pages are in the order of their buckets.
    pub(crate) fn take_completed_count(&mut self, store: &Store, slots: Range<u16>) -> usize {
        let first = self.complete_below.max(slots.start);
        let has_next_page = |slot: u16| {
            self.pages.front().is_some_and(|(page, _)| store.bucket_pages(slot).contains(page))
        };
        let mut end = first;
        while end < slots.end && !has_next_page(end) {
            end = store.bucket_slots(end).end;
        }
        assert!(end < slots.end || self.pages.is_empty(), "each page belongs to a later bucket");
        self.complete_below = end;
        (first..end).map(|slot| store.len_in(slot)).sum()
    }

    /// Returns a test for the keys that no further page or entry has, and that may thus be spilled.
    pub(crate) fn final_keys(&mut self, store: &Store) -> impl Fn(u16, Rank) -> bool + use<'_> {
        self.sort_entries();
        let in_entries = &*self.keys_of_entries.get_or_insert_with(|| {
            let mut places = Vec::new();
            for (_, payload, _) in self.entries.values() {
                if let Some(Payload::Application(batch)) = entry::decode(payload.clone()) {
                    places.extend(keys_of(&batch).map(|key| (slots::slot(key), store.rank(key))));
                }
            }
            places.sort_unstable();
            places.dedup();
            places
        });
        let complete_below = self.complete_below;
        move |slot, rank| slot < complete_below && in_entries.binary_search(&(slot, rank)).is_err()
    }

    /// Returns whether the last configuration entry has more than one voter.
    pub(crate) fn has_other_voters(&mut self) -> bool {
        self.sort_entries();
        let mut named =
            self.entries.values().filter_map(|(_, payload, _)| entry::voters_in(payload));
        named.next_back().is_some_and(|named| 1 < named.voters.len())
    }

    /// Returns whether one of the checkpoint's index pages is corrupt.
    pub(crate) fn has_damaged_page(&self, damaged: &[DamagedRange]) -> bool {
        self.checkpoint_pages.iter().any(|page| {
            let location = (page.segment, u64::from(page.offset));
            damaged.iter().any(|range| (range.segment, range.offset) == location)
        })
    }

    /// Returns the number of entries that no record shows to be committed.
    pub(crate) fn uncommitted_count(&mut self) -> usize {
        self.sort_entries();
        self.entries.range(self.commit.next()..).count()
    }

    /// Makes the group treat all of its entries as committed and skip missing ones. Valid only for
    /// a single replica or an export, where no other copy of a lost entry is available.
    pub(crate) fn skip_corrupt_ranges(&mut self) {
        self.sort_entries();
        self.commit = self.entries.keys().copied().fold(self.commit, LogIndex::max);
        self.skips_gaps = true;
    }

    /// Makes the group treat exactly the entries up to this index as committed.
    pub(crate) fn commit_only(&mut self, index: LogIndex) {
        self.commit = index;
    }

    /// Returns the payloads of the committed entries that are in memory.
    pub(crate) fn committed_payloads(&mut self) -> impl Iterator<Item = (LogIndex, &[u8])> {
        self.sort_entries();
        self.entries.range(..=self.commit).map(|(index, (_, payload, _))| (*index, &payload[..]))
    }

    /// Returns the consensus core's recovered state, the state machine and the disk locations of
    /// the unapplied entries.
    ///
    /// `initial_voters` is used if the log contains no configuration.
    pub(crate) fn into_core(
        mut self,
        initial_voters: &Configuration,
    ) -> (Recovered, StateMachine, BTreeMap<LogIndex, Location>) {
        self.sort_entries();
        let applied = self.machine.applied;
        let first = self.entries.keys().next().map_or(applied.0, |index| index.0 - 1);
        let mark = LogIndex(first.min(applied.0));
        let voters = self.configurations.range(..=mark).next_back().map(|(_, voters)| voters);
        let configuration = voters.unwrap_or(initial_voters).clone();
        let mut locations = BTreeMap::new();
        let mut entries = Vec::new();
        for (index, (ballot, payload, location)) in self.entries {
            if applied < index || PlantedBug::AppliedHoldsSegments.is_planted() {
                locations.insert(index, location); // Only unapplied entries pin their segments.
            }
            let payload = entry::decode(payload).expect("validated during replay");
            entries.push(Entry { slot: index, ballot, payload });
        }
        let snapshot = SnapshotMark { slot: mark, configuration };
        let hard_state = HardState { promised: self.promised };
        let recovered = Recovered { hard_state, snapshot, entries, commit: applied };
        (recovered, StateMachine { lost_upto: LogIndex(0), ..self.machine }, locations)
    }

    /// Moves `unsorted` into `entries`. Of two entries with the same log index, the later one wins.
    pub(super) fn sort_entries(&mut self) {
        for (index, entry) in std::mem::take(&mut self.unsorted) {
            self.truncate_on_conflict(index, entry.0);
            self.entries.insert(index, entry);
        }
    }

    /// Applies the rule by which Raft truncates a log: see `evenkeel_core::raft`.
    pub(super) fn truncate_on_conflict(&mut self, index: LogIndex, new: Ballot) {
        if raft::term_of(new) != 0
            && self.entries.get(&index).is_some_and(|(old, ..)| raft::conflicts(*old, new))
            && !PlantedBug::TruncatedSuffixReturns.is_planted()
        {
            self.entries.split_off(&index);
        }
    }

    /// Applies the next entry if it is present and known to be committed.
    pub(super) fn apply_next(
        &mut self,
        store: &mut Store,
        cached_locations_max: usize,
    ) -> Option<Outcome> {
        self.sort_entries();
        if self.skips_gaps
            && let Some((&next, _)) = self.entries.range(self.machine.applied.next()..).next()
            && next != self.machine.applied.next()
        {
            (self.machine.applied, self.machine.lost_upto) = (next.previous(), next.previous());
            (self.entries, self.applied_bytes) = (self.entries.split_off(&next), 0);
        }
        let index = self.machine.applied.next();
        let (ballot, payload, location) =
            self.entries.get(&index).filter(|_| index <= self.commit)?;
        self.entry_locations.push(index, *location, cached_locations_max, None);
        self.machine.term = raft::term_of(*ballot);
        self.entry_locations.record_term(index, self.machine.term);
        let outcome = self.machine.apply(index, payload, *location, store);
        if let Some(voters) = entry::voters_in(payload) {
            self.configurations.insert(index, voters);
        }
        let kept_max = if buggify(BuggifyPoint::NothingKept) { 0 } else { APPLIED_KEPT_MAX as u64 };
        let kept = index.0.saturating_sub(kept_max);
        self.applied_bytes += payload.len();
        while let Some(first) = self.entries.first_entry()
            && (first.key().0 <= kept || RETAINED_BYTES_MAX < self.applied_bytes as u64)
        {
            self.applied_bytes -= first.remove().1.len();
        }
        Some(outcome)
    }
}

pub(super) fn restore_page(store: &mut Store, page: StoredPayload) -> Option<()> {
    store.restore_page(&page.open()?)
}

/// Number of entries applied in one loading step.
const ENTRIES_PER_STEP: usize = 64;

/// Maximum number of applied entries that a group keeps in memory, so that a slightly lagging
/// follower needs no snapshot. `RETAINED_BYTES_MAX` limits their size.
const APPLIED_KEPT_MAX: usize = 256;
