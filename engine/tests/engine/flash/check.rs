//! A model of a cache with a disk tier on an in-memory disk. A read must return the last
//! acknowledged value or miss, whatever crashes, invalidations and corruption came before.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, Waker};

use evenkeel_engine::disk::memory::{Kind, MemoryDisk};
use evenkeel_engine::disk::{Area, Completion, Disk, Operation, Ticket};
use evenkeel_engine::flash::{Candidate, Event, Flash, Found, Options, Status};

use crate::model::{Random, at_rest, drive};

pub(crate) type Check = fn(u64) -> Result<(), String>;

pub(crate) const CHECKS: &[(&str, Check)] = &[
    ("disk tier restarts", |seed| check_runs(seed).map(drop)),
    ("disk tier corruption", |seed| check_corruption(seed).map(drop)),
    ("disk tier growth", check_growth),
    ("short disk tier runs", check_short_runs),
    ("misdirected read at startup", check_misdirected_rebuild),
    ("fingerprint collisions", check_fingerprints),
];

const SEGMENT_SIZE: u64 = 64 * 1024;
const SEGMENT_COUNT: u64 = 5;
const KEY_COUNT: u64 = 300;
/// Minimum value size, which bounds the number of items in the tier.
const VALUE_SIZE_MIN: u64 = 40;

/// Totals over many runs, with which a test verifies that it exercised each case.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    pub(crate) hits: u64,
    pub(crate) warm_hits: u64,
    pub(crate) warm_keys: u64,
    pub(crate) evicted: u64,
    pub(crate) reinserted: u64,
    pub(crate) damaged: u64,
    pub(crate) invalidations: u64,
}

fn options(seed: u64, run: u64, boot: u8, hash_mask: u64) -> Options {
    let encryption = seed.is_multiple_of(2).then(|| at_rest::encryption(1, run as u8));
    Options {
        size_max: (SEGMENT_SIZE + 4096) * SEGMENT_COUNT,
        segment_size: SEGMENT_SIZE,
        write_rate_max: 0,
        ring: seed << 32 | run,
        boot: [boot; 16],
        encryption,
        hash_mask,
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("key:{number}").into_bytes()
}

/// Returns a value that identifies its key and version. The size varies by version.
fn value(number: u64, version: u64) -> Vec<u8> {
    let mut value = format!("{number}:{version};").into_bytes();
    let mixed = (number << 32 | version).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
    let size = match mixed % 16 {
        0 => 9_000,
        1..4 => 3_000 + mixed % 1_000,
        _ => VALUE_SIZE_MIN + mixed % 400,
    };
    value.resize(size as usize, mixed as u8);
    value
}

/// A model of the memory tier and of the writes that clients saw acknowledged.
struct Cache {
    disk: MemoryDisk,
    flash: Flash,
    /// The last acknowledged version of each key, or 0 if it is deleted.
    latest: BTreeMap<u64, u64>,
    resident: BTreeSet<u64>,
    version: u64,
    work: Coverage,
}

/// The disk has lost power, so the run ends.
struct PowerLost;

pub(crate) fn settle(flash: &mut Flash) -> Vec<Event> {
    let mut events = Vec::new();
    while flash.poll(&mut Context::from_waker(Waker::noop()), &mut events).is_ready() {}
    events
}

impl Cache {
    fn settle(&mut self) -> Vec<Event> {
        settle(&mut self.flash)
    }

    /// Invalidates these keys and waits until none is in the disk tier.
    fn invalidate(&mut self, numbers: &[u64]) -> Result<(), PowerLost> {
        let keys: Vec<Vec<u8>> = numbers.iter().map(|number| key(*number)).collect();
        while let Some(number) = self.flash.invalidate(keys.iter().map(Vec::as_slice)) {
            self.work.invalidations += 1;
            self.wait_for_invalidation(number)?;
        }
        Ok(())
    }

    fn wait_for_invalidation(&mut self, number: u64) -> Result<(), PowerLost> {
        self.settle();
        match self.flash.is_invalidated(number) {
            true => Ok(()),
            false if self.disk.has_lost_power() => Err(PowerLost),
            false => panic!("the disk is idle but a tombstone is not written"),
        }
    }

    /// Writes or deletes a key. The change counts as acknowledged when this returns.
    fn write(&mut self, number: u64, is_delete: bool) -> Result<(), PowerLost> {
        self.invalidate(&[number])?;
        self.version += 1;
        self.latest.insert(number, if is_delete { 0 } else { self.version });
        self.resident.remove(&number);
        if !is_delete {
            self.resident.insert(number);
        }
        Ok(())
    }

    fn evict(&mut self, number: u64) {
        let version = self.latest.get(&number).copied().unwrap_or_default();
        if self.resident.remove(&number) && version != 0 {
            let key = key(number);
            let value = value(number, version);
            let expires_at_ms = version % 3 * 1_000;
            let was_read = true;
            self.flash.admit(&Candidate { key: &key, value: &value, expires_at_ms, was_read });
        }
    }

    fn clear(&mut self) -> Result<(), PowerLost> {
        self.flash.pause();
        let number = self.flash.clear();
        if let Some(number) = number {
            self.wait_for_invalidation(number)?;
        }
        self.resident.clear();
        self.latest.values_mut().for_each(|version| *version = 0);
        self.flash.resume();
        Ok(())
    }

    /// Starts a clear without waiting for it. Memory keeps its content, and writes and evictions
    /// continue.
    fn abandon_clear(&mut self, random: &mut Random) -> Result<(), PowerLost> {
        self.flash.pause();
        let _number = self.flash.clear();
        self.flash.resume();
        for _ in 0..random.below(40) {
            let number = random.below(KEY_COUNT);
            self.write(number, false)?;
            self.evict(number);
        }
        Ok(())
    }

    /// Reads a key that is not in memory and checks the result.
    fn read(&mut self, number: u64) -> Result<Option<Found>, String> {
        if self.resident.contains(&number) {
            return Ok(None);
        }
        let Some(requested) = self.flash.read(&key(number)) else { return Ok(None) };
        let events = self.settle();
        let result = events.into_iter().find_map(|event| match event {
            Event::Read { ticket, found } if ticket == requested => Some(found),
            _ => None,
        });
        let Some(Some(found)) = result else { return Ok(None) };
        let version = self.latest.get(&number).copied().unwrap_or_default();
        let is_latest = version != 0 && found.value[..] == value(number, version)[..];
        if !is_latest || found.expires_at_ms != version % 3 * 1_000 {
            let text = String::from_utf8_lossy(&found.value[..12]).into_owned();
            return Err(format!(
                "key {number} has version {version}, but the tier returned {text}"
            ));
        }
        self.resident.insert(number);
        Ok(Some(found))
    }

    /// Performs one random client operation or eviction.
    fn step(&mut self, random: &mut Random) -> Result<Result<(), PowerLost>, String> {
        // The key distribution is skewed.
        let number = random.below(KEY_COUNT) * random.below(KEY_COUNT) / KEY_COUNT;
        match random.below(64) {
            0 if random.one_in(8) => return Ok(self.clear()),
            0 if random.one_in(64) => return Ok(self.abandon_clear(random)),
            0..3 => return Ok(self.write(number, true)),
            3..24 => return Ok(self.write(number, false)),
            24..44 => self.evict(number),
            _ => {
                let is_hit = self.read(number)?.is_some();
                self.work.hits += u64::from(is_hit);
            }
        }
        if random.one_in(3) {
            self.settle();
        }
        self.check_size()
    }

    fn check_size(&self) -> Result<Result<(), PowerLost>, String> {
        let Status { keys, disk_bytes, disk_bytes_max, .. } = self.flash.status();
        let keys_max = SEGMENT_COUNT * SEGMENT_SIZE / VALUE_SIZE_MIN;
        if keys.min(KEY_COUNT) < keys || keys_max < keys || disk_bytes_max < disk_bytes {
            return Err(format!("{keys} keys and {disk_bytes} bytes exceed the tier's capacity"));
        }
        Ok(Ok(()))
    }
}

/// How a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Killed,
    PowerLoss,
    Stopped,
}

pub(crate) fn open(disk: &MemoryDisk, options: Options) -> Flash {
    open_on(Box::new(disk.clone()), options)
}

pub(crate) fn open_on(disk: Box<dyn Disk>, options: Options) -> Flash {
    let taken = drive(Flash::take(disk, options)).expect("the disk works");
    drive(taken.expect("the disk refuses nothing").load()).expect("the tier can be acquired")
}

fn plan_faults(disk: &MemoryDisk, random: &mut Random) {
    if random.one_in(4_000) {
        disk.fail_power_after(random.below(12)); // The last operations never complete.
    }
    if random.one_in(6_000) {
        let kind = [Kind::Write, Kind::Create][random.below(2) as usize];
        disk.fail(kind, random.below(8), ErrorKind::Other);
    }
}

/// Runs a sequence of processes on one disk. `disturb` may modify the disk between them.
fn runs(
    seed: u64,
    (count, step_count_max): (u64, u64),
    mut disturb: impl FnMut(&MemoryDisk, &mut Random),
) -> Result<Coverage, String> {
    let random = &mut Random::new(seed);
    let mut disk = MemoryDisk::new();
    let mut boot = 0;
    let mut latest = BTreeMap::new();
    let mut version = 0;
    let mut work = Coverage::default();
    let mut is_valid = false;
    for run in 0..count {
        if random.one_in(2) {
            disk.shuffle(random.next()); // Operations complete in any order.
        }
        let flash = open(&disk, options(seed, run, boot, u64::MAX));
        let keys = flash.status().keys_at_start;
        if !is_valid && 0 < keys {
            return Err(format!("seed {seed}, run {run}: {keys} keys survived a power loss"));
        }
        work.warm_keys += keys;
        let resident = BTreeSet::new();
        let mut cache = Cache { disk: disk.clone(), flash, latest, resident, version, work };
        if random.one_in(8) {
            let _power_lost = cache.abandon_clear(random); // The tier is not yet marked valid.
        }
        for number in 0..KEY_COUNT {
            if random.one_in(2) {
                let is_hit = cache.read(number)?.is_some();
                cache.work.warm_hits += u64::from(is_hit);
            }
        }
        let steps = random.below(step_count_max);
        for _ in 0..steps {
            plan_faults(&disk, random);
            let step =
                cache.step(random).map_err(|error| format!("seed {seed}, run {run}: {error}"));
            if step?.is_err() {
                break;
            }
        }
        let status = cache.flash.status();
        let mut end = match random.below(8) {
            0 => End::PowerLoss,
            1 | 2 if !disk.has_lost_power() => End::Stopped,
            _ => End::Killed,
        };
        let Cache { flash, .. } = cache;
        (latest, version, work) = (cache.latest, cache.version, cache.work);
        work.evicted += status.evicted_segments;
        work.reinserted += status.reinserted;
        work.damaged += status.damaged;
        if end == End::Stopped && drive(flash.close()).is_none() {
            end = End::Killed; // The disk lost power first.
            if !disk.has_lost_power() {
                return Err(format!("seed {seed}, run {run}: the clean stop did not finish"));
            }
        }
        // A power loss after a clean stop loses nothing.
        let loses_power = end == End::PowerLoss || end == End::Stopped && random.one_in(2);
        let kept = random.below(3); // None, some or all unflushed sectors survive.
        disk = match loses_power {
            true => disk.power_cut(|_, _| random.below(2) < kept),
            false => disk.process_killed(),
        };
        boot += u8::from(loses_power);
        is_valid = end != End::PowerLoss;
        disturb(&disk, random);
    }
    Ok(work)
}

pub(crate) fn check_runs(seed: u64) -> Result<Coverage, String> {
    runs(seed, (12, 5_000), |_, _| ())
}

/// Flips bits and zeroes sectors in all files between runs.
pub(crate) fn check_corruption(seed: u64) -> Result<Coverage, String> {
    runs(seed, (12, 5_000), |disk, random| {
        for _ in 0..random.below(20) {
            let areas = disk.sizes();
            let (area, size) = areas[random.below(areas.len() as u64) as usize];
            if !matches!(area, Area::Segment(_)) && !random.one_in(16) {
                // Rarely corrupt the superblock or tombstones, because that discards the whole
                // tier.
                continue;
            }
            let bytes = disk.bytes(area);
            let at = random.below(size / 512) as usize * 512;
            if random.one_in(2) || area == Area::Super {
                let at = at + random.below(512) as usize;
                disk.overwrite(area, at, &[bytes[at] ^ 1 << random.below(8)]);
            } else {
                disk.overwrite(area, at, &[0; 512]);
            }
        }
    })
}

/// Corrupts whole pages, mostly labels, between many short runs, so that footers are rebuilt
/// repeatedly.
fn check_short_runs(seed: u64) -> Result<(), String> {
    let work = runs(seed, (100, 400), |disk, random| {
        for (area, size) in disk.sizes().into_iter().filter(|(_, size)| *size == SEGMENT_SIZE) {
            let last = size / 4096 - 1;
            let page = if random.one_in(2) { last } else { random.below(last) };
            if random.one_in(2) {
                disk.overwrite(area, page as usize * 4096, &[0; 512]);
            }
        }
    })?;
    if work.warm_hits == 0 { Err("no run had a hit after a restart".to_owned()) } else { Ok(()) }
}

/// A disk that returns the wrong blocks for some reads.
struct MisdirectingDisk {
    disk: MemoryDisk,
    /// Number of correct reads before the fault.
    left: u64,
    fault: Misdirection,
    misdirected: BTreeMap<Ticket, Area>,
}

/// The kind of misdirected read.
enum Misdirection {
    /// One read returns blank blocks.
    Blank,
    /// All further reads return random blocks of the same file.
    Anywhere(Random),
}

impl MisdirectingDisk {
    fn new(disk: &MemoryDisk, left: u64, fault: Misdirection) -> Box<MisdirectingDisk> {
        Box::new(MisdirectingDisk { disk: disk.clone(), left, fault, misdirected: BTreeMap::new() })
    }
}

impl Disk for MisdirectingDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.disk.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if let Operation::Read { area, .. } = &operation {
            match self.left.checked_sub(1) {
                Some(left) => self.left = left,
                None => {
                    self.misdirected.insert(ticket, *area);
                    self.left =
                        if matches!(self.fault, Misdirection::Blank) { u64::MAX } else { 0 };
                }
            }
        }
        self.disk.submit(ticket, operation);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        let before = completions.len();
        let polled = self.disk.poll(context, completions);
        for completion in &mut completions[before..] {
            let Some(area) = self.misdirected.remove(&completion.ticket) else { continue };
            let Some(buffer) = completion.buffer.as_mut() else { continue };
            match &mut self.fault {
                Misdirection::Blank => buffer.fill(0),
                Misdirection::Anywhere(random) => {
                    let bytes = self.disk.bytes(area);
                    for block in buffer.chunks_mut(4096) {
                        let at = random.below(bytes.len() as u64 / 4096) as usize * 4096;
                        block.copy_from_slice(&bytes[at..at + 4096]);
                    }
                }
            }
        }
        polled
    }

    fn name(&self) -> &'static str {
        self.disk.name()
    }
}

/// Restarts a tier with each of the first reads misdirected in turn, alone or with the following
/// ones. Then deletes keys, restarts again and checks all reads. Returns the number of restarts
/// that found keys.
pub(crate) fn check_misdirected_reads(seed: u64) -> Result<u64, String> {
    let random = &mut Random::new(seed);
    let disk = MemoryDisk::new();
    let cache = |disk: &MemoryDisk, flash, latest| Cache {
        disk: disk.clone(),
        flash,
        latest,
        resident: BTreeSet::new(),
        version: 0,
        work: Coverage::default(),
    };
    let flash = open(&disk, options(seed, 0, 0, u64::MAX));
    let mut first = cache(&disk, flash, BTreeMap::new());
    // With fewer steps, the tier has not wrapped around and is mostly blank.
    for _ in 0..[300, 3_000][(seed % 4).min(1) as usize] {
        let _power_lost = first.step(random)?;
    }
    let latest = first.latest;
    let mut warm = 0;
    // The first twelve reads discover the segments.
    for (round, left) in (0..60).chain((0..120).map(|round| round % 12)).enumerate() {
        let disk = disk.process_killed();
        let fault = match round {
            0..60 => Misdirection::Blank,
            _ => Misdirection::Anywhere(Random::new(seed << 32 | round as u64)),
        };
        let flash =
            open_on(MisdirectingDisk::new(&disk, left, fault), options(seed, 1, 0, u64::MAX));
        warm += u64::from(0 < flash.status().keys_at_start);
        let mut second = cache(&disk, flash, latest.clone());
        second.settle(); // This marks the tier valid for the next process.
        let lost = |error| format!("seed {seed}, read {left}: {error}");
        for number in 0..KEY_COUNT {
            second.read(number).map_err(lost)?;
        }
        for number in (0..KEY_COUNT).step_by(2) {
            let _power_lost = second.write(number, true);
        }
        let disk = disk.process_killed();
        let flash = open(&disk, options(seed, 2, 0, u64::MAX));
        let mut third = cache(&disk, flash, second.latest);
        for number in 0..KEY_COUNT {
            third.read(number).map_err(lost)?;
        }
    }
    Ok(warm)
}

/// A crash during growth leaves a tombstone file without its segment. The tier is reused if that
/// file is blank, and discarded otherwise, because it might hold a tombstone.
pub(crate) fn check_growth(seed: u64) -> Result<(), String> {
    let with_tombstones = |block: [u8; 4096]| {
        keys_after_restart(seed, |disk| {
            let next = Area::Notes(SEGMENT_COUNT as u32);
            disk.put(next, 4096);
            disk.overwrite(next, 0, &block);
        })
    };
    match (with_tombstones([0; 4096]), with_tombstones([1; 4096])) {
        (1.., 0) => Ok(()),
        (blank, written) => {
            Err(format!("{blank} keys with a blank tombstone file, {written} with a written one"))
        }
    }
}

/// If a segment's first tombstone block always reads as blank, tombstones may be lost and the tier
/// must be discarded.
pub(crate) fn check_lost_tombstones(seed: u64) -> Result<(), String> {
    let has_segment = |disk: &MemoryDisk, number| {
        let area = Area::Segment(number);
        disk.sizes().iter().any(|(other, _)| *other == area)
            && disk.bytes(area)[..4096] != [0; 4096]
    };
    let mut count = 0;
    for number in 1..=SEGMENT_COUNT as u32 {
        let mut exists = false;
        let keys = keys_after_restart(seed, |disk| {
            exists = has_segment(disk, number);
            if exists {
                disk.overwrite(Area::Notes(number), 0, &[0; 4096]);
            }
        });
        count += u32::from(exists);
        if exists == (0 < keys) {
            return Err(format!("{keys} keys; segment {number} lost its tombstones: {exists}"));
        }
    }
    if count == 0 { Err("there was no segment".to_owned()) } else { Ok(()) }
}

/// A key that one restart missed because of a misdirected read must not be found by a later
/// restart, because no tombstone would have been written for it.
fn check_misdirected_rebuild(seed: u64) -> Result<(), String> {
    for left in 0..24 {
        let disk = killed_while_growing(seed);
        let mut flash = open_on(
            MisdirectingDisk::new(&disk, left, Misdirection::Blank),
            options(seed, 1, 0, u64::MAX),
        );
        settle(&mut flash);
        let disk = disk.process_killed();
        for (area, size) in disk.sizes().into_iter().filter(|(_, size)| *size == SEGMENT_SIZE) {
            disk.overwrite(area, size as usize - 4096, &[0; 512]);
        }
        let later = open(&disk, options(seed, 2, 0, u64::MAX));
        let [before, after] = [flash, later].map(|flash| flash.status().keys_at_start);
        if before < after {
            return Err(format!("read {left} was misdirected: {before} keys, then {after}"));
        }
    }
    Ok(())
}

/// Applies `change` to a tier that crashed while growing, and returns the number of keys that the
/// next process finds.
fn keys_after_restart(seed: u64, change: impl FnOnce(&MemoryDisk)) -> u64 {
    let disk = killed_while_growing(seed);
    change(&disk);
    open(&disk, options(seed, 1, 0, u64::MAX)).status().keys_at_start
}

fn killed_while_growing(seed: u64) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let flash = open(&disk, options(seed, 0, 0, u64::MAX));
    let latest = BTreeMap::new();
    let resident = BTreeSet::new();
    let work = Coverage::default();
    let mut cache = Cache { disk: disk.clone(), flash, latest, resident, version: 0, work };
    for number in 0..50 {
        assert!(cache.write(number, false).is_ok(), "the disk works");
        cache.evict(number);
        cache.settle();
    }
    disk.process_killed()
}

/// Masks hashes so that most keys share a fingerprint. Each key must still return its own value or
/// miss.
fn check_fingerprints(seed: u64) -> Result<(), String> {
    let disk = MemoryDisk::new();
    let flash = open(&disk, options(seed, 0, 0, 0xff << 56));
    let latest = BTreeMap::new();
    let resident = BTreeSet::new();
    let work = Coverage::default();
    let mut cache = Cache { disk, flash, latest, resident, version: 0, work };
    let random = &mut Random::new(seed);
    for _ in 0..6_000 {
        if cache.step(random)?.is_err() {
            return Err("the disk lost power".to_owned());
        }
    }
    match cache.work.hits {
        0..30 => Err(format!("{} hits", cache.work.hits)),
        _ => Ok(()),
    }
}
