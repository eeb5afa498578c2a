//! Turns the log back into groups: what the engine replays, in order, becomes state.
//!
//! A shard's keys are not put into the index here: of each shard there are the checkpoint's pages, and the
//! entries behind them, and `waking` makes keys of them when the shard's turn has come. What no record says
//! was chosen may or may not be, and goes to the core.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use evenkeel_core::consensus::{
    Ballot, Configuration, Entry, HardState, LogIndex, Recovered, ReplicaId, SnapshotMark,
};
use evenkeel_core::placement::PlacementMap;
use evenkeel_engine::store::Store;
use evenkeel_engine::{DamagedRange, Location, Record, RecordKind, Replay, StoredPayload};

use crate::context::{PLACEMENT_GROUP, slots_of};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::encoding::entry;
use crate::placement;
use crate::replication::{EntryLocations, RETAINED_BYTES_MAX, fencing};
use crate::state_machine::{
    CheckpointState, MetaRecord, Outcome, Parts, SnapshotItems, StateMachine,
};

/// How many applied entries a group keeps at hand, so that a peer a little behind needs no snapshot; they have
/// `RETAINED_BYTES_MAX` bytes at most.
const APPLIED_KEPT_MAX: usize = 256;

/// Entries that wait to be applied, of all groups, in bytes: from there on they are applied as they come, for which all
/// of the index has to be there.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// For each byte of the checkpoint's pages so many more may wait: see `compaction::is_replay_long`.
const WAITING_BYTES_PER_PAGE_BYTE: usize = 2;

/// Pages are kept for their shard's turn up to one part in so many of the budget, or so many bytes; others are read again.
const KEPT_PARTS: u64 = 4;

const KEPT_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// How many entries are applied in one step.
const ENTRIES_PER_STEP: usize = 64;

/// With fewer, no quorum can do without one of them.
const VOTERS_TO_SPARE_ONE: usize = 3;

/// Everything the log says, while it is being read.
pub(crate) struct Recovery<'a> {
    pub(crate) groups: BTreeMap<u32, RecoveredGroup>,
    /// Whether this node is a founder, and the map it began with.
    pub(crate) bootstrap_map: Option<(bool, PlacementMap)>,
    pub(crate) map: Option<PlacementMap>,
    /// Lives of members that this node has met: (name, replica).
    pub(crate) met: Vec<(String, ReplicaId)>,
    pub(crate) store: &'a mut Store,
    shard_count: u32,
    /// Of so many entries each group remembers where they are.
    history_count: usize,
    /// Replay began at a checkpoint: what there is of a group counts from its part of it on.
    from_checkpoint: bool,
    /// Pages to be fetched, by group: together, as soon as all are known or one is needed.
    wanted: BTreeMap<u32, Vec<Location>>,
    are_needed: bool,
    /// Groups whose part of the checkpoint has been read.
    begun_count: usize,
    /// The sum of `RecoveredGroup::waiting_bytes`.
    waiting_bytes: usize,
    waiting_bytes_max: usize,
    /// So many bytes of pages more may be kept.
    page_room: u64,
    /// Where the checkpoint's pages are: until another one is in effect, every replay fetches them first,
    /// whatever makes them superfluous later in the log.
    pub(crate) page_segments: BTreeSet<u32>,
    /// The first record that nobody could have written, if any.
    pub(crate) foreign: Option<Location>,
    /// What is damaged is had from other nodes, if there are enough: see `amnesia`. Else see `salvage`.
    pub(crate) repairs: bool,
    /// Of some it is not known where their values lie. Tomorrow that may be read again.
    pub(crate) lacks_shards: bool,
    /// Of what comes now, it is not known what it builds on.
    is_behind_hole: bool,
}

/// One group, as far as the log has been read.
#[derive(Default)]
pub(crate) struct RecoveredGroup {
    pub(crate) machine: StateMachine,
    pub(crate) entry_locations: EntryLocations,
    /// Its part of the checkpoint has been read.
    begun: bool,
    /// The checkpoint's bytes so far.
    checkpoint: Parts,
    /// The checkpoint's pages, as long as nothing has taken their place.
    listed: BTreeSet<Location>,
    /// Pages that are not in the index yet, in their order: where they lie, and the bytes of those that were kept.
    pages: VecDeque<(Location, Option<StoredPayload>)>,
    /// What entries have come to since the last ones were applied.
    waiting_bytes: usize,
    /// Those of a state that is too large for one record.
    parts: Parts,
    promised: Ballot,
    /// The voters, by the slot that named them.
    configurations: BTreeMap<LogIndex, Configuration>,
    entries: BTreeMap<LogIndex, (Ballot, Bytes, Location)>,
    /// Those that were read since `sort_in`, in the log's order: to put them in order can wait for the shard's turn.
    unsorted: Vec<(LogIndex, (Ballot, Bytes, Location))>,
    /// Those of the entries that are applied.
    applied_bytes: usize,
    commit: LogIndex,
    /// Items of a snapshot that is still arriving.
    items: SnapshotItems,
    items_of: u64,
    /// See `skip_corrupt_ranges`.
    passes_holes: bool,
}

impl<'a> Recovery<'a> {
    pub(crate) fn new(store: &'a mut Store, shard_count: u32, history_max: usize) -> Recovery<'a> {
        // Whoever comes back may have granted a lease in any group, before anything was written of it.
        let groups = (0..=shard_count).map(|number| (number, RecoveredGroup::default()));
        let page_room = KEPT_BYTES_MIN.max(store.memory_bytes_max() / KEPT_PARTS);
        Recovery {
            groups: groups.collect(),
            page_room: if buggify(BuggifyPoint::SpillAll) { 0 } else { page_room },
            bootstrap_map: None,
            map: None,
            met: Vec::new(),
            store,
            shard_count,
            history_count: history_max / (shard_count as usize + 1),
            from_checkpoint: false,
            wanted: BTreeMap::new(),
            are_needed: false,
            begun_count: 0,
            waiting_bytes: 0,
            waiting_bytes_max: WAITING_BYTES_MAX,
            page_segments: BTreeSet::new(),
            foreign: None,
            repairs: false,
            lacks_shards: false,
            is_behind_hole: false,
        }
    }

    /// How many shards the log says that there are, if that is not what was configured.
    pub(crate) fn other_shard_count(&self) -> Option<usize> {
        let count = self.map.as_ref()?.shards().len();
        (count != self.shard_count as usize).then_some(count)
    }

    /// Those of which a checkpoint should have said something, and did not.
    pub(crate) fn shards_without_checkpoint(&self) -> impl Iterator<Item = u32> {
        let missing = self.groups.iter().filter(|(_, group)| self.from_checkpoint && !group.begun);
        missing.filter_map(|(number, _)| number.checked_sub(1))
    }

    /// Every group may have lost anything; one with a damaged page has nothing left.
    pub(crate) fn forget(&mut self, damaged: &[DamagedRange]) {
        self.lacks_shards = self.shards_without_checkpoint().count() != 0;
        let is_damaged = |page: &Location| {
            let place = (page.segment, u64::from(page.offset));
            damaged.iter().any(|range| (range.segment, range.offset) == place)
        };
        for (&number, group) in &mut self.groups {
            if group.listed.iter().any(is_damaged) {
                self.store.clear_slots(slots_of(number, self.shard_count));
                self.lacks_shards = true;
                *group = RecoveredGroup { promised: group.promised, ..RecoveredGroup::default() };
            }
            if !planted(Bug::LeaderDespiteHoles) {
                group.machine.discarded_upto = fencing::UNKNOWN_LOSS;
            }
        }
    }

    /// Takes what stands by itself. An entry does not: a lost one that took its place may have been chosen. Nor does a part
    /// of a checkpoint, which may be of one that never came into effect.
    fn record_behind_hole(&mut self, record: &Record<'_>) {
        if record.kind == RecordKind::State
            && let Some(MetaRecord::Met { name, replica }) = MetaRecord::decode(record.payload)
        {
            self.met.push((name, replica));
        }
    }

    fn entry(&mut self, record: &Record<'_>, location: Location) -> Option<()> {
        if !entry::is_known(record.payload) {
            return None;
        }
        let payload = Bytes::copy_from_slice(record.payload);
        let ballot = Ballot { round: record.stamp[0], replica: ReplicaId(record.stamp[1]) };
        let group = self.groups.entry(record.stream).or_default();
        group.promised = group.promised.max(ballot);
        let slot = LogIndex(record.position);
        if slot <= group.machine.applied && !group.entries.contains_key(&slot) {
            return Some(()); // A checkpoint that never came into effect appended it again.
        }
        group.waiting_bytes += payload.len();
        self.waiting_bytes += payload.len();
        group.unsorted.push((slot, (ballot, payload, location)));
        Some(())
    }

    fn state(&mut self, stream: u32, payload: &[u8]) -> Option<()> {
        let group = self.groups.entry(stream).or_default();
        match MetaRecord::decode(payload)? {
            MetaRecord::Promised(ballot) => group.promised = group.promised.max(ballot),
            MetaRecord::Checkpoint { index, count, bytes } => {
                if self.from_checkpoint && !group.begun {
                    return self.checkpoint_part(stream, index, count, &bytes);
                }
            }
            MetaRecord::Part { index, count, bytes } => {
                if let Some(whole) = group.parts.add(index, count, &bytes)? {
                    // A part of a part would be one too many.
                    let nested = whole.first() == payload.first();
                    return if nested { None } else { self.state(stream, &whole) };
                }
            }
            MetaRecord::Met { name, replica } => self.met.push((name, replica)),
            MetaRecord::Bootstrap { is_initial_member, map } => {
                let map = PlacementMap::decode(&map).ok()?;
                self.bootstrap_map = Some((is_initial_member, map.clone()));
                self.map = Some(map);
            }
            // What the checkpoint says of the group comes later, and counts. If that is damaged, the group has nothing:
            // of this snapshot, what came before the checkpoint is not here.
            MetaRecord::Snapshot { promised, machine, .. }
                if self.from_checkpoint && !group.begun =>
            {
                group.promised = group.promised.max(promised);
                group.machine.discarded_upto =
                    group.machine.discarded_upto.max(machine.discarded_upto);
            }
            MetaRecord::Snapshot { id, configuration, machine, map, promised } => {
                group.sort_in();
                let mut items = std::mem::take(&mut group.items);
                (group.listed, group.pages) = Default::default(); // It takes the place of all that was before.
                self.wanted.remove(&stream);
                if stream != PLACEMENT_GROUP {
                    self.store.clear_slots(slots_of(stream, self.shard_count));
                }
                if group.items_of == id {
                    while items.install_piece(self.store) {}
                }
                if machine.applied == LogIndex(0) {
                    // This replica gave up what it had: see `leftovers`.
                    (group.entries, group.commit) = (BTreeMap::new(), LogIndex(0));
                }
                group.promised = group.promised.max(promised);
                group.configurations = BTreeMap::from([(machine.applied, configuration)]);
                group.commit = group.commit.max(machine.applied);
                group.entries = group.entries.split_off(&LogIndex(machine.applied.0 + 1));
                group.applied_bytes = 0;
                group.machine = machine;
                if let Some(map) = map {
                    self.map = Some(PlacementMap::decode(&map).ok()?);
                }
            }
        }
        Some(())
    }

    /// One part of what the checkpoint says of a group; the last one takes effect.
    fn checkpoint_part(&mut self, stream: u32, index: u32, count: u32, part: &[u8]) -> Option<()> {
        let group = self.groups.entry(stream).or_default();
        let Some(whole) = group.checkpoint.add(index, count, part)? else { return Some(()) };
        let state = CheckpointState::decode(&whole)?;
        let (begun, promised, machine) = (true, state.promised, state.machine);
        self.waiting_bytes -= group.waiting_bytes;
        *group = RecoveredGroup { machine, begun, promised, ..RecoveredGroup::default() };
        let applied = group.machine.applied;
        group.configurations.insert(applied, state.configuration);
        group.commit = applied;
        if stream == PLACEMENT_GROUP {
            let bootstrap_map = PlacementMap::decode(&state.bootstrap_map).ok()?;
            self.bootstrap_map = Some((state.is_initial_member, bootstrap_map));
            self.map = Some(PlacementMap::decode(&state.map).ok()?);
            self.met = state.met;
        } else {
            let slots = slots_of(stream, self.shard_count);
            let pages = self.store.adopt_pages(&slots, &state.pages)?;
            self.page_segments.extend(pages.iter().map(|page| page.segment));
            let size: usize = pages.iter().map(|page| page.size as usize).sum();
            self.waiting_bytes_max += WAITING_BYTES_PER_PAGE_BYTE * size;
            group.listed = pages.iter().copied().collect();
            self.wanted.insert(stream, pages);
        }
        self.begun_count += 1;
        self.are_needed |= self.begun_count == self.groups.len();
        Some(())
    }

    /// So much of a group is known to be chosen. The map is needed at once; keys can wait, as long as there is
    /// memory for what they wait in.
    fn advance(&mut self, stream: u32, commit: LogIndex) {
        let Some(group) = self.groups.get_mut(&stream) else { return };
        group.commit = group.commit.max(commit);
        if stream != PLACEMENT_GROUP && self.waiting_bytes <= self.waiting_bytes_max {
            return;
        }
        if stream != PLACEMENT_GROUP {
            self.page_room = u64::MAX;
        }
        if group.pages.iter().any(|(_, page)| page.is_none()) {
            self.wanted.insert(stream, group.pages.drain(..).map(|(place, _)| place).collect());
        }
        if self.wanted.contains_key(&stream) {
            self.are_needed = true; // What is behind the next record finds them here.
            return;
        }
        self.waiting_bytes -= std::mem::take(&mut group.waiting_bytes);
        while let Some((location, page)) = group.pages.pop_front() {
            if page.and_then(|page| restore(self.store, page)).is_none() {
                self.foreign.get_or_insert(location);
            }
        }
        while let Some(outcome) = group.apply_next(self.store, self.history_count) {
            if let Outcome::Placement(command) = outcome
                && let Some(map) = &mut self.map
            {
                let _refused_alike_everywhere = placement::apply(map, &command);
            }
        }
    }
}

impl Replay for Recovery<'_> {
    fn checkpoint(&mut self) {
        self.from_checkpoint = true;
    }

    fn hole(&mut self) {
        self.is_behind_hole = self.repairs;
    }

    fn has_copies(&self) -> bool {
        let can_spare_one = |map: &PlacementMap| {
            map.shards().iter().all(|shard| VOTERS_TO_SPARE_ONE <= shard.voters.voters.len())
        };
        let is_understood = self.foreign.is_none() && self.other_shard_count().is_none();
        self.repairs && is_understood && self.map.as_ref().is_some_and(can_spare_one)
    }

    fn wanted(&mut self, last: bool) -> Vec<Location> {
        if !std::mem::take(&mut self.are_needed) && !last {
            return Vec::new();
        }
        std::mem::take(&mut self.wanted).into_values().flatten().collect()
    }

    fn fetched(
        &mut self,
        kind: RecordKind,
        stream: u32,
        payload: StoredPayload,
        location: Location,
    ) {
        match self.groups.get_mut(&stream) {
            Some(group) if kind == RecordKind::Page => {
                self.page_room = self.page_room.saturating_sub(location.size.into());
                group.pages.push_back((location, (self.page_room != 0).then_some(payload)));
            }
            Some(_) | None => {
                self.foreign.get_or_insert(location);
            }
        }
    }

    fn needs(&self, wanted: Location) -> bool {
        self.groups.values().any(|group| group.listed.contains(&wanted))
    }

    fn record(&mut self, record: &Record<'_>, location: Location) {
        if record.stream != PLACEMENT_GROUP && self.other_shard_count().is_some() {
            return; // Its hash slots are not those that its number would say.
        }
        if self.is_behind_hole {
            return self.record_behind_hole(record);
        }
        let begun = self.groups.get(&record.stream).is_some_and(|group| group.begun);
        if self.from_checkpoint && !begun && record.kind != RecordKind::State {
            return;
        }
        let understood = match record.kind {
            RecordKind::Moved | RecordKind::Page => None, // They are not in the log's order.
            RecordKind::Entry => self.entry(record, location),
            RecordKind::State => self.state(record.stream, record.payload),
            RecordKind::Item => {
                let group = self.groups.entry(record.stream).or_default();
                if group.items_of != record.stamp[0] {
                    group.items = SnapshotItems::default(); // An older stream broke off; this one starts over.
                    group.items_of = record.stamp[0];
                }
                group.items.add(record.payload, LogIndex(record.position), location)
            }
        };
        if understood.is_none() {
            self.foreign.get_or_insert(location);
        }
        self.advance(record.stream, LogIndex(record.commit));
    }
}

fn restore(store: &mut Store, page: StoredPayload) -> Option<()> {
    store.restore_page(&page.open()?)
}

impl RecoveredGroup {
    /// Up to so many of the pages that come next, if they were not kept.
    pub(crate) fn pages_to_read(&self, count_max: usize) -> Vec<Location> {
        let next = self.pages.iter().take(count_max).take_while(|(_, page)| page.is_none());
        next.map(|(location, _)| *location).collect()
    }

    /// The first so many of those have been read again.
    pub(crate) fn take_pages(&mut self, read: Vec<Bytes>) {
        for ((_, page), bytes) in self.pages.iter_mut().zip(read) {
            *page = Some(StoredPayload::from(bytes));
        }
    }

    /// Brings the index a step closer to what the log says of this group. `false`: all of it is there.
    ///
    /// # Errors
    /// At this place is a page that this release cannot read.
    pub(crate) fn wake(
        &mut self,
        store: &mut Store,
        history_count: usize,
    ) -> Result<bool, Location> {
        if let Some((location, page)) = self.pages.pop_front() {
            let page = page.expect("what was not kept is read first");
            return restore(store, page).map(|()| true).ok_or(location);
        }
        let mut applied = (0..ENTRIES_PER_STEP).map(|_| self.apply_next(store, history_count));
        Ok(applied.all(|outcome| outcome.is_some()))
    }

    /// Whether the last entry that names voters names several.
    pub(crate) fn has_other_voters(&mut self) -> bool {
        self.sort_in();
        let mut named =
            self.entries.values().filter_map(|(_, payload, _)| entry::voters_in(payload));
        named.next_back().is_some_and(|named| 1 < named.voters.len())
    }

    /// The log has holes, and this replica is the only one: all that it has is chosen, and what it lacks nobody has.
    pub(crate) fn skip_corrupt_ranges(&mut self) {
        self.sort_in();
        self.commit = self.entries.keys().copied().fold(self.commit, LogIndex::max);
        self.passes_holes = true;
    }

    /// Of two entries of one slot, the later one counts.
    fn sort_in(&mut self) {
        self.entries.extend(std::mem::take(&mut self.unsorted));
    }

    /// Applies the next entry, if it is there and known to be chosen.
    fn apply_next(&mut self, store: &mut Store, history_count: usize) -> Option<Outcome> {
        self.sort_in();
        if self.passes_holes
            && let Some((&next, _)) = self.entries.range(self.machine.applied.next()..).next()
            && next != self.machine.applied.next()
        {
            (self.machine.applied, self.machine.lost) = (next.previous(), next.previous());
            (self.entries, self.applied_bytes) = (self.entries.split_off(&next), 0);
        }
        let slot = self.machine.applied.next();
        let (_, payload, location) = self.entries.get(&slot).filter(|_| slot <= self.commit)?;
        self.entry_locations.push(slot, *location, history_count, None);
        let outcome = self.machine.apply(slot, payload, *location, store);
        if let Some(voters) = entry::voters_in(payload) {
            self.configurations.insert(slot, voters);
        }
        let kept_max = if buggify(BuggifyPoint::NothingKept) { 0 } else { APPLIED_KEPT_MAX as u64 };
        let kept = slot.0.saturating_sub(kept_max);
        self.applied_bytes += payload.len();
        while let Some(first) = self.entries.first_entry()
            && (first.key().0 <= kept || RETAINED_BYTES_MAX < self.applied_bytes as u64)
        {
            self.applied_bytes -= first.remove().1.len();
        }
        Some(outcome)
    }

    /// What the core takes over, and where those of its entries lie in the log that are not applied yet.
    ///
    /// `bootstrap_map` are the voters if the log never named any.
    pub(crate) fn into_core(
        mut self,
        bootstrap_map: &Configuration,
    ) -> (Recovered, StateMachine, BTreeMap<LogIndex, Location>) {
        self.sort_in();
        let applied = self.machine.applied;
        let first = self.entries.keys().next().map_or(applied.0, |slot| slot.0 - 1);
        let mark = LogIndex(first.min(applied.0));
        let voters = self.configurations.range(..=mark).next_back().map(|(_, voters)| voters);
        let configuration = voters.unwrap_or(bootstrap_map).clone();
        let mut locations = BTreeMap::new();
        let mut entries = Vec::new();
        for (slot, (ballot, payload, location)) in self.entries {
            if applied < slot || planted(Bug::AppliedHoldsSegments) {
                locations.insert(slot, location); // Of one that is applied, nobody asks where it is.
            }
            let payload = entry::decode(payload).expect("checked when it was replayed");
            entries.push(Entry { slot, ballot, payload });
        }
        let snapshot = SnapshotMark { slot: mark, configuration };
        let hard_state = HardState { promised: self.promised };
        let recovered = Recovered { hard_state, snapshot, entries, commit: applied };
        (recovered, StateMachine { lost: LogIndex(0), ..self.machine }, locations)
    }
}

#[cfg(test)]
mod tests;
