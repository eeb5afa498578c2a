//! A model of a key-value store on a compacted log. After any fault, the keys must equal the result
//! of a prefix of the writes that includes all acknowledged ones, and every value must be readable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use evenkeel_engine::batch::{Batch, BatchBuilder, Operation};
use evenkeel_engine::compaction;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::store::{Allowance, Eviction, Store, StoreOptions, Tier};
use evenkeel_engine::{
    Checkpoint, Engine, EngineError, Event, Location, Options, Record, RecordKind, Replay,
    Sequence, StoredPayload,
};

use super::power::Pattern;
use super::{Encoding, Random, drive, identity, settle};

pub(crate) mod scrub;
pub(crate) mod spill;

const SHARDS: [Range<u16>; 2] = [0..40, 40..100];
const KEY_COUNT: u64 = 24;
const SEGMENT_SIZE: u64 = 32 * 1024;

pub(crate) fn slot_of(key: &[u8]) -> u16 {
    u16::from(key[0]) * 7 % 100
}

fn shard_of(key: &[u8]) -> usize {
    usize::from(SHARDS[1].contains(&slot_of(key)))
}

pub(crate) fn options(encoding: Encoding) -> Options {
    encoding.apply(Options {
        segment_size: SEGMENT_SIZE,
        chunk_size: 8 * 1024,
        log_size_max: 15 * 32 * 1024,
        ..Options::default()
    })
}

fn store() -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 20_000, // Some values are in memory and some only in the log.
        eviction: Eviction::S3Fifo,
        slot_of,
    });
    store.track_changes(&SHARDS);
    store
}

/// One write to a shard: keys with their new value and expiry time, or `None` for a delete.
type Write = Vec<(Vec<u8>, Option<(Vec<u8>, u64)>)>;

/// All writes appended to each shard, and how many of them were acknowledged.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal {
    writes: [Vec<Write>; 2],
    acknowledged: [usize; 2],
}

/// A shard's number of applied entries, and its unapplied entries.
#[derive(Debug, Clone, Default)]
struct Shard {
    applied: u64,
    open: BTreeMap<u64, (Vec<u8>, Location)>,
}

impl Shard {
    fn apply(&mut self, upto: u64, store: &mut Store) {
        while self.applied < upto
            && let Some((payload, pointer)) = self.open.remove(&(self.applied + 1))
        {
            self.applied += 1;
            let batch = Batch::decode(&payload).expect("the test encoded this batch");
            for (index, operation) in (0..).zip(batch.operations()) {
                match operation {
                    Operation::Put { key, value, expires_at_ms } => {
                        let pointer = Some((pointer, index));
                        store.put(slot_of(key), key, value, self.applied, expires_at_ms, pointer);
                    }
                    Operation::Delete { key } => {
                        store.remove(slot_of(key), key);
                    }
                }
            }
        }
    }
}

/// A running log with its store.
pub(crate) struct KvModel {
    pub(crate) engine: Engine,
    pub(crate) store: Store,
    shards: [Shard; 2],
    pub(crate) journal: Journal,
    /// Maps the sequence of each entry to its shard and position.
    sequences: BTreeMap<u64, (usize, u64)>,
    /// The power has failed or the log is full.
    pub(crate) is_stopped: bool,
}

struct Recovery {
    store: Store,
    shards: [Shard; 2],
    begun: [bool; 2],
    wanted: Vec<Location>,
    problem: Option<String>,
}

impl Replay for Recovery {
    fn checkpoint(&mut self) {
        self.begun = [false; 2];
    }

    fn record(&mut self, record: &Record<'_>, location: Location) {
        let number = record.stream as usize;
        let shard = &mut self.shards[number];
        match record.kind {
            // A later state record belongs to a checkpoint that never took effect.
            RecordKind::State if !self.begun[number] => {
                self.begun[number] = true;
                *shard = Shard { applied: record.position, ..Shard::default() };
                match self.store.adopt_pages(&SHARDS[number], record.payload) {
                    Some(wanted) => self.wanted = wanted,
                    None => self.problem = Some("malformed page list".to_owned()),
                }
            }
            RecordKind::Entry if self.begun[number] && shard.applied < record.position => {
                shard.open.insert(record.position, (record.payload.to_vec(), location));
                shard.apply(record.commit, &mut self.store);
            }
            _ => (),
        }
    }

    fn wanted(&mut self, _last: bool) -> Vec<Location> {
        std::mem::take(&mut self.wanted)
    }

    fn fetched(&mut self, kind: RecordKind, _shard: u32, page: StoredPayload, location: Location) {
        let page = page.open().unwrap_or_default();
        if kind != RecordKind::Page || self.store.restore_page(&page).is_none() {
            self.problem = Some(format!("{location:?} is not a page"));
        }
    }
}

impl KvModel {
    /// Opens or creates the log and checks its content. Returns `Ok(None)` if the power fails.
    pub(crate) fn open(
        encoding: Encoding,
        disk: &MemoryDisk,
        journal: Journal,
    ) -> Result<Option<KvModel>, String> {
        let shards = <[Shard; 2]>::default();
        let wanted = Vec::new();
        let problem = None;
        let mut recovery = Recovery { store: store(), shards, begun: [true; 2], wanted, problem };
        let opened = drive(Engine::open(Box::new(disk.clone()), options(encoding), &mut recovery));
        let engine = match opened {
            None => return Ok(None),
            Some(Ok((engine, _))) => engine,
            Some(Err(EngineError::Empty)) => {
                let made = Engine::create(Box::new(disk.clone()), options(encoding), identity());
                let Some(engine) = drive(made) else { return Ok(None) };
                engine.map_err(|error| format!("create: {error}"))?
            }
            Some(Err(error)) => return Err(format!("open: {error}")),
        };
        if let Some(problem) = recovery.problem {
            return Err(problem);
        }
        let Recovery { mut store, mut shards, .. } = recovery;
        for shard in &mut shards {
            // With one replica, every appended entry is committed.
            shard.apply(u64::MAX, &mut store);
            if !shard.open.is_empty() {
                return Err(format!("an entry is missing after {}", shard.applied));
            }
        }
        let sequences = BTreeMap::new();
        let is_stopped = false;
        let mut kv = KvModel { engine, store, shards, journal, sequences, is_stopped };
        let live = kv.store.live();
        kv.engine.release_unneeded(|segment| live.contains_key(&segment));
        kv.check()?;
        Ok(Some(kv))
    }

    /// Checks that the store equals a prefix of the writes, and drops the other writes from the
    /// journal.
    fn check(&mut self) -> Result<(), String> {
        let mut tickets = Vec::new();
        let mut count = 0;
        for number in 0..SHARDS.len() {
            let applied = self.shards[number].applied as usize;
            let writes = &mut self.journal.writes[number];
            let acknowledged = self.journal.acknowledged[number];
            if applied < acknowledged || writes.len() < applied {
                return Err(format!(
                    "shard {number} has {applied} writes, {acknowledged} of {} were acknowledged",
                    writes.len()
                ));
            }
            writes.truncate(applied);
            self.journal.acknowledged[number] = applied; // Opening flushed them.
            for (key, (version, value, expires_at_ms)) in expected(writes) {
                let found = self.store.peek(slot_of(&key), &key);
                let found = found.ok_or_else(|| format!("{key:?} is missing"))?;
                if (found.version, found.expires_at_ms) != (version, expires_at_ms) {
                    return Err(format!("{key:?} is {found:?}, not version {version}"));
                }
                let pointer =
                    self.store.value_pointer(slot_of(&key), &key).expect("the key has a pointer");
                tickets.push((self.engine.read(pointer.0), pointer.1, key, value));
                count += 1;
            }
        }
        if count != self.store.len() {
            return Err(format!("the store has {} keys, expected {count}", self.store.len()));
        }
        let events = settle(&mut self.engine).map_err(|error| error.to_string())?;
        let mut results: BTreeMap<_, _> = events
            .into_iter()
            .filter_map(|event| match event {
                Event::Read { ticket, result } => Some((ticket, result)),
                _ => None,
            })
            .collect();
        for (ticket, index, key, value) in tickets {
            // The power has failed.
            let Some(result) = results.remove(&ticket) else { return Ok(()) };
            let payload = result.map_err(|error| format!("{key:?} cannot be read: {error}"))?;
            let batch = Batch::decode(&payload).map_err(|error| error.to_string())?;
            match batch.operation(index) {
                Some(Operation::Put { key: found_key, value: bytes, .. })
                    if found_key == key && bytes == value => {}
                other => return Err(format!("{key:?} is read as {other:?}")),
            }
        }
        Ok(())
    }

    /// Writes to a random shard, unless headroom is too low for puts.
    pub(crate) fn write(&mut self, random: &mut Random) -> Result<(), String> {
        let headroom = self.engine.free_space() / SEGMENT_SIZE;
        if self.is_stopped || headroom < compaction::HEADROOM_PUT_SEGMENTS {
            return Ok(());
        }
        self.write_anyway(random)
    }

    /// Like `write`, but may use the headroom reserved for compaction.
    fn write_anyway(&mut self, random: &mut Random) -> Result<(), String> {
        let number = random.below(2) as usize;
        let mut batch = BatchBuilder::new(&[]);
        let mut write = Write::new();
        for _ in 0..=random.below(3) {
            let key = vec![random.below(KEY_COUNT) as u8, b'k'];
            if shard_of(&key) != number || self.store.may_be_spilled(slot_of(&key), &key) {
                continue;
            }
            if random.one_in(3) {
                batch.delete(&key);
                write.push((key, None));
            } else {
                let size = [random.below(100), random.below(5_000)][random.below(2) as usize];
                // Half of the values are compressible.
                let mask = [1, 0xff][size as usize % 2];
                let value: Vec<u8> = (0..size).map(|_| random.next() as u8 & mask).collect();
                let expires_at_ms = random.below(2) * 1_000;
                batch.put(&key, &value, expires_at_ms);
                write.push((key, Some((value, expires_at_ms))));
            }
        }
        let payload = batch.finish();
        let position = self.journal.writes[number].len() as u64 + 1;
        let commit = self.shards[number].applied;
        let kind = RecordKind::Entry;
        let stream = number as u32;
        let record = Record { kind, stream, position, stamp: [0, 0], commit, payload: &payload };
        let (sequence, location) =
            self.engine.append(&record).map_err(|error| format!("append: {error}"))?;
        self.journal.writes[number].push(write);
        self.sequences.insert(sequence.0, (number, position));
        self.shards[number].open.insert(position, (payload.to_vec(), location));
        Ok(())
    }

    /// Checks that repeated crashes, each of which leaves a nearly empty segment, do not use up the
    /// headroom for compaction, and that the space taken beyond the limit is returned.
    pub(crate) fn check_crashes_on_a_full_log(
        encoding: Encoding,
        crashes: u64,
    ) -> Result<(), String> {
        let mut disk = MemoryDisk::new();
        let mut random = Random::new(17);
        let mut kv = KvModel::open(encoding, &disk, Journal::default())?.ok_or("no power")?;
        for _ in 0..4_000 {
            kv.write(&mut random)?;
            kv.settle()?;
        }
        let limit = options(encoding).log_size_max;
        let segment = SEGMENT_SIZE;
        if compaction::HEADROOM_PUT_SEGMENTS * segment <= kv.engine.free_space() {
            return Err("the log is not full".to_owned());
        }
        for crash in 0..crashes {
            disk = disk.power_cut(|_, _| false);
            kv = KvModel::open(encoding, &disk, kv.journal)?.ok_or("no power")?;
            kv.write_anyway(&mut random).map_err(|error| format!("crash {crash}: {error}"))?;
            kv.settle()?;
        }
        let taken = kv.engine.status().segment_bytes;
        let exceeds = limit < taken || crashes <= 3; // The headroom absorbs up to three crashes.
        if !exceeds || limit + (crashes + 3) * segment < taken {
            return Err(format!("{taken} bytes are used, the limit is {limit}"));
        }
        for _ in 0..crashes + 10 {
            let all: Vec<u32> =
                compaction::victims(&kv.engine, &kv.store, &BTreeSet::new(), 0, 4 * segment);
            for victim in all {
                kv.compact(victim, &mut Random::new(1))?;
            }
            kv.checkpoint(Vec::new(), &mut random)?;
            kv.settle()?;
            let live = kv.store.live();
            kv.engine.release_unneeded(|segment| live.contains_key(&segment));
            kv.settle()?;
        }
        let taken = kv.engine.status().segment_bytes;
        if limit < taken { Err(format!("{taken} bytes remain used of {limit}")) } else { Ok(()) }
    }

    /// Runs the disk until it is idle, then acknowledges and applies the durable entries.
    pub(crate) fn settle(&mut self) -> Result<Vec<Event>, String> {
        let events = settle(&mut self.engine).map_err(|error| format!("poll: {error}"))?;
        for event in &events {
            let Event::Durable(Sequence(upto)) = event else { continue };
            let later = self.sequences.split_off(&(upto + 1));
            for (number, position) in std::mem::replace(&mut self.sequences, later).into_values() {
                self.journal.acknowledged[number] = position as usize;
                self.shards[number].apply(position, &mut self.store);
            }
        }
        Ok(events)
    }

    /// Makes some writes and runs a compaction cycle, unless the previous one is still committing.
    fn step(&mut self, random: &mut Random, writes: u64) -> Result<(), String> {
        for _ in 0..random.below(writes) {
            self.write(random)?;
            if random.one_in(3) {
                self.settle()?;
            }
        }
        if !self.engine.is_committing() {
            self.cycle(random)?;
        }
        self.settle().map(drop)
    }

    /// Compacts some segments, even unprofitable ones, and commits a checkpoint, with writes in
    /// between.
    pub(crate) fn cycle(&mut self, random: &mut Random) -> Result<(), String> {
        let victims = self.some_victims(random);
        for &victim in &victims {
            if !self.compact(victim, random)? {
                self.is_stopped = true;
                return Ok(());
            }
        }
        self.checkpoint(victims, random)
    }

    fn some_victims(&mut self, random: &mut Random) -> Vec<u32> {
        let spare = self.engine.free_space() / SEGMENT_SIZE;
        if random.one_in(2) || spare < 8 {
            let wanted = SEGMENT_SIZE * (1 + random.below(3));
            return compaction::victims(&self.engine, &self.store, &BTreeSet::new(), 0, wanted);
        }
        let log = self.engine.log_segment();
        let cold = self.engine.cold_segment();
        let all = self.engine.segments().map(|(segment, _)| segment);
        let all = all.filter(|segment| *segment < log && *segment != cold);
        all.filter(|_| random.one_in(2)).take(spare as usize - 6).collect()
    }

    /// Copies the live data out of a victim. Returns `false` if the power has failed.
    fn compact(&mut self, victim: u32, random: &mut Random) -> Result<bool, String> {
        let mut next = Some(0);
        while let Some(offset) = next.filter(|at| *at < self.engine.durable_end(victim)) {
            self.engine.scan(victim, offset);
            if random.one_in(3) {
                self.write(random)?;
            }
            let mut events = self.settle()?.into_iter();
            let piece = events.find_map(|event| match event {
                Event::Scanned { piece, .. } => Some(piece),
                _ => None,
            });
            let Some(piece) = piece else { return Ok(false) };
            if self.engine.free_space() < compaction::HEADROOM_MOVE_SEGMENTS * SEGMENT_SIZE {
                return Ok(true); // The victim still has live data, so it is not released.
            }
            let mut result = Ok(0);
            let engine = &mut self.engine;
            let store = &mut self.store;
            piece.records(|record, location| {
                let slots = &SHARDS[record.stream as usize];
                if result.is_ok() {
                    result = compaction::relocate(engine, store, record, location, slots, slot_of);
                }
            });
            result.map_err(|error| format!("relocate: {error}"))?;
            next = piece.next;
        }
        Ok(true)
    }

    fn checkpoint(&mut self, mut victims: Vec<u32>, random: &mut Random) -> Result<(), String> {
        let open = |shard: &Shard| -> usize {
            shard.open.values().map(|(payload, _)| payload.len()).sum()
        };
        let open: usize = self.shards.iter().map(open).sum::<usize>();
        if SEGMENT_SIZE / 4 < open as u64 {
            self.settle()?; // Apply entries first, so that those appended again fit.
        }
        let start = self.engine.mark();
        let waits = |victim: &u32, shards: &[Shard]| {
            shards.iter().any(|shard| shard.open.values().any(|(_, at)| at.segment == *victim))
        };
        victims.retain(|victim| {
            !self.store.live().contains_key(victim) && !waits(victim, &self.shards)
        });
        let mut upto = Sequence(0);
        let mut cold_upto = 0;
        let allowance = Allowance { room: u64::MAX, usual: 2_000, is_short: random.one_in(2) };
        self.store.choose_bases(allowance);
        self.reload_bases()?;
        for (number, slots) in SHARDS.iter().enumerate() {
            let engine = &mut self.engine;
            let mut append = |page: &[u8]| {
                let record = state(RecordKind::Page, number, 0, page);
                let (cold_sequence, location) = engine.append_cold(&record)?;
                cold_upto = cold_sequence;
                Ok(location)
            };
            let written = self.store.write_pages(slots, 0, &mut append);
            written.map_err(|error| format!("pages: {error}"))?;
            let list = self.store.page_list(slots);
            let shard = &mut self.shards[number];
            let record = state(RecordKind::State, number, shard.applied, &list);
            upto = engine.append(&record).map_err(|error| format!("state: {error}"))?.0;
            for (position, (payload, location)) in &mut shard.open {
                let record = state(RecordKind::Entry, number, *position, payload);
                let appended = engine.append(&record).map_err(|error| format!("entry: {error}"))?;
                (upto, *location) = appended;
            }
            if random.one_in(2) {
                self.write(random)?;
                self.settle()?;
            }
        }
        // The checkpoint also depends on all values copied before it.
        let cold_upto = cold_upto.max(self.engine.cold_appended());
        self.engine.commit_checkpoint(Checkpoint { start, upto, cold_upto, victims });
        for _ in 0..random.below(12) {
            self.write(random)?;
            if random.one_in(4) {
                self.settle()?;
            }
        }
        Ok(())
    }
}

fn state(kind: RecordKind, number: usize, position: u64, payload: &[u8]) -> Record<'_> {
    Record { kind, stream: number as u32, position, stamp: [0, 0], commit: 0, payload }
}

/// Returns the version, value and expiry time of each key after these writes.
fn expected(writes: &[Write]) -> BTreeMap<Vec<u8>, (u64, Vec<u8>, u64)> {
    let mut keys = BTreeMap::new();
    for (version, write) in (1..).zip(writes) {
        for (key, what) in write {
            match what {
                Some((value, expires_at_ms)) => {
                    keys.insert(key.clone(), (version, value.clone(), *expires_at_ms));
                }
                None => {
                    keys.remove(key);
                }
            }
        }
    }
    keys
}

/// Counts of what a check exercised.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Coverage {
    pub(crate) points: u64,
    pub(crate) checkpoints: u64,
    pub(crate) recycled: u64,
    pub(crate) compressed: u64,
}

impl Coverage {
    fn add(&mut self, engine: &Engine) {
        let status = engine.status();
        self.checkpoints += status.checkpoints;
        self.recycled += status.segments_recycled;
        self.compressed += status.compressed;
    }
}

/// Checks that compaction and checkpoints lose no key, resurrect none, and release no segment
/// early. A constantly compacted log loses power at random in each of many runs, with random torn
/// writes.
pub(crate) fn check_compaction(encoding: Encoding, seed: u64) -> Result<Coverage, String> {
    let mut random = Random::new(seed);
    let mut journal = Journal::default();
    let mut disk = MemoryDisk::new();
    let mut work = Coverage::default();
    for run in 0..40 {
        let fail = |error: String| format!("{encoding:?}, seed {seed}, run {run}: {error}");
        disk.fail_power_after(random.below(400));
        if random.one_in(2) {
            disk.shuffle(random.next());
        }
        if let Some(mut kv) = KvModel::open(encoding, &disk, journal.clone()).map_err(fail)? {
            for turn in 0.. {
                if disk.has_lost_power() || kv.is_stopped {
                    break;
                }
                kv.step(&mut random, 30).map_err(fail)?;
                if turn == 1_000 {
                    return Err(fail("no progress".to_owned()));
                }
            }
            work.add(&kv.engine);
            journal = kv.journal;
        }
        let survive = random.below(4);
        disk = disk.power_cut(|_, _| random.below(4) < survive);
        work.points += 1;
        if disk.rewrites() != 0 {
            return Err(fail("an offset was written twice".to_owned()));
        }
    }
    Ok(work)
}

/// Like `check_compaction`, but exhaustive over a few cycles. Once segments have been recycled,
/// power fails after each completion in turn, with every `Pattern` of surviving sectors.
pub(crate) fn check_every_compaction_power_loss(
    encoding: Encoding,
    seed: u64,
) -> Result<Coverage, String> {
    let mut work = Coverage::default();
    for completions in 0.. {
        let mut random = Random::new(seed);
        let disk = MemoryDisk::new();
        let kv = KvModel::open(encoding, &disk, Journal::default())?;
        let mut kv = kv.ok_or("no power")?;
        while kv.engine.status().segments_recycled < 3 {
            kv.step(&mut random, 8)?;
        }
        disk.fail_power_after(completions);
        for _ in 0..2 {
            kv.step(&mut random, 4)?;
        }
        if !disk.has_lost_power() {
            work.add(&kv.engine);
            break;
        }
        for pattern in Pattern::all(disk.unsynced()) {
            let fail = |error: String| {
                format!(
                    "{encoding:?}, seed {seed}, power loss after {completions} completions, {pattern:?}: {error}"
                )
            };
            let after_loss = pattern.power_loss(&disk);
            KvModel::open(encoding, &after_loss, kv.journal.clone()).map_err(fail)?;
            work.points += 1;
        }
    }
    Ok(work)
}
