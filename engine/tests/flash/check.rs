//! A ring in a memory disk beside what a cache's clients were told: a value that is found is the last one
//! that was acknowledged, whatever died, was forgotten or rotted in between. Nothing is a fair answer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, Waker};

use evenkeel_engine::disk::memory::{Kind, MemoryDisk};
use evenkeel_engine::disk::{Area, Completion, Disk, Operation, Ticket};
use evenkeel_engine::flash::{Candidate, Event, Flash, Found, Options, Status};

use crate::model::{Random, at_rest, drive};

pub(crate) type Check = fn(u64) -> Result<(), String>;

pub(crate) const CHECKS: &[(&str, Check)] = &[
    ("lives of a ring", |seed| check_lives(seed).map(drop)),
    ("a ring that rots", |seed| check_rot(seed).map(drop)),
    ("a ring that grows", check_growth),
    ("short lives of a ring", check_short_lives),
    ("a survey that is misled", check_astray_survey),
    ("keys with one mark", check_marks),
];

const SEGMENT_SIZE: u64 = 64 * 1024;
const SEGMENT_COUNT: u64 = 5;
const KEY_COUNT: u64 = 300;
/// No item is smaller: so many at most fit into a ring.
const VALUE_SIZE_MIN: u64 = 40;

/// What many lives came to, so that a test can see that they were worth it.
#[derive(Debug, Default)]
pub(crate) struct Work {
    pub(crate) hits: u64,
    pub(crate) warm_hits: u64,
    pub(crate) warm_keys: u64,
    pub(crate) evicted: u64,
    pub(crate) reinserted: u64,
    pub(crate) damaged: u64,
    pub(crate) noted: u64,
}

fn options(seed: u64, life: u64, boot: u8, hash_mask: u64) -> Options {
    let encryption = seed.is_multiple_of(2).then(|| at_rest::encryption(1, life as u8));
    Options {
        size_max: (SEGMENT_SIZE + 4096) * SEGMENT_COUNT,
        segment_size: SEGMENT_SIZE,
        write_rate_max: 0,
        ring: seed << 32 | life,
        boot: [boot; 16],
        encryption,
        hash_mask,
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("key:{number}").into_bytes()
}

/// Says whose it is and which; its size differs from version to version.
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

/// A cache with hardly any memory: what is in it, and what its clients know.
struct Cache {
    disk: MemoryDisk,
    flash: Flash,
    /// The last version that was acknowledged; 0 for deleted.
    latest: BTreeMap<u64, u64>,
    resident: BTreeSet<u64>,
    version: u64,
    work: Work,
}

/// The process ends here: its disk does nothing more.
struct Stuck;

pub(crate) fn settle(flash: &mut Flash) -> Vec<Event> {
    let mut events = Vec::new();
    while flash.poll(&mut Context::from_waker(Waker::noop()), &mut events).is_ready() {}
    events
}

impl Cache {
    fn settle(&mut self) -> Vec<Event> {
        settle(&mut self.flash)
    }

    /// Until none of these keys is in the ring, or all of it is empty.
    fn forget(&mut self, numbers: &[u64]) -> Result<(), Stuck> {
        let keys: Vec<Vec<u8>> = numbers.iter().map(|number| key(*number)).collect();
        while let Some(number) = self.flash.forget(keys.iter().map(Vec::as_slice)) {
            self.work.noted += 1;
            self.until_noted(number)?;
        }
        Ok(())
    }

    fn until_noted(&mut self, number: u64) -> Result<(), Stuck> {
        self.settle();
        match self.flash.is_noted(number) {
            true => Ok(()),
            false if self.disk.is_dark() => Err(Stuck),
            false => panic!("a note is not written, and the disk has nothing to do"),
        }
    }

    /// A new value, or none; acknowledged when this returns.
    fn write(&mut self, number: u64, is_delete: bool) -> Result<(), Stuck> {
        self.forget(&[number])?;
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
            let (key, value) = (key(number), value(number, version));
            let (expires_at_ms, was_read) = (version % 3 * 1_000, true);
            self.flash.admit(&Candidate { key: &key, value: &value, expires_at_ms, was_read });
        }
    }

    fn clear(&mut self) -> Result<(), Stuck> {
        self.flash.pause();
        let number = self.flash.clear();
        if let Some(number) = number {
            self.until_noted(number)?;
        }
        self.resident.clear();
        self.latest.values_mut().for_each(|version| *version = 0);
        self.flash.resume();
        Ok(())
    }

    /// Whoever wanted all to be forgotten does not wait until it is: memory keeps what it has, and keys go on
    /// to come and go.
    fn abandon_clear(&mut self, random: &mut Random) -> Result<(), Stuck> {
        self.flash.pause();
        let _nobody_waits = self.flash.clear();
        self.flash.resume();
        for _ in 0..random.below(40) {
            let number = random.below(KEY_COUNT);
            self.write(number, false)?;
            self.evict(number);
        }
        Ok(())
    }

    /// What a client hears of a key that is not in memory.
    fn read(&mut self, number: u64) -> Result<Option<Found>, String> {
        if self.resident.contains(&number) {
            return Ok(None);
        }
        let Some(asked) = self.flash.read(&key(number)) else { return Ok(None) };
        let events = self.settle();
        let answer = events.into_iter().find_map(|event| match event {
            Event::Read { ticket, found } if ticket == asked => Some(found),
            _ => None,
        });
        let Some(Some(found)) = answer else { return Ok(None) };
        let version = self.latest.get(&number).copied().unwrap_or_default();
        let is_latest = version != 0 && found.value[..] == value(number, version)[..];
        if !is_latest || found.expires_at_ms != version % 3 * 1_000 {
            let text = String::from_utf8_lossy(&found.value[..12]).into_owned();
            return Err(format!("key {number} has version {version}, the ring says {text}"));
        }
        self.resident.insert(number);
        Ok(Some(found))
    }

    /// Something a client does, or memory does to itself.
    fn step(&mut self, random: &mut Random) -> Result<Result<(), Stuck>, String> {
        // Some keys are written and read all the time, others hardly ever.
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

    fn check_size(&self) -> Result<Result<(), Stuck>, String> {
        let Status { keys, disk_bytes, disk_bytes_max, .. } = self.flash.status();
        let keys_max = SEGMENT_COUNT * SEGMENT_SIZE / VALUE_SIZE_MIN;
        if keys.min(KEY_COUNT) < keys || keys_max < keys || disk_bytes_max < disk_bytes {
            return Err(format!("{keys} keys and {disk_bytes} bytes are more than there can be"));
        }
        Ok(Ok(()))
    }
}

/// How a life ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Killed,
    PowerCut,
    Stopped,
}

pub(crate) fn open(disk: &MemoryDisk, options: Options) -> Flash {
    open_on(Box::new(disk.clone()), options)
}

pub(crate) fn open_on(disk: Box<dyn Disk>, options: Options) -> Flash {
    let taken = drive(Flash::take(disk, options)).expect("the disk works");
    drive(taken.expect("the disk refuses nothing").load()).expect("the disk works")
}

/// Lives of one ring, each on the disk of the one before. `disturb` sees the disk in between.
fn lives(
    seed: u64,
    (count, step_count_max): (u64, u64),
    mut disturb: impl FnMut(&MemoryDisk, &mut Random),
) -> Result<Work, String> {
    let random = &mut Random::new(seed);
    let (mut disk, mut boot) = (MemoryDisk::new(), 0);
    let (mut latest, mut version, mut work) = (BTreeMap::new(), 0, Work::default());
    let mut is_valid = false;
    for life in 0..count {
        if random.one_in(2) {
            disk.shuffle(random.next()); // What is under way ends in any order.
        }
        let flash = open(&disk, options(seed, life, boot, u64::MAX));
        let keys = flash.status().keys_at_start;
        if !is_valid && 0 < keys {
            return Err(format!("seed {seed}, life {life}: {keys} keys outlived what voids them"));
        }
        work.warm_keys += keys;
        let resident = BTreeSet::new();
        let mut cache = Cache { disk: disk.clone(), flash, latest, resident, version, work };
        if random.one_in(8) {
            let _stuck = cache.abandon_clear(random); // Nobody could take the ring yet.
        }
        for number in 0..KEY_COUNT {
            if random.one_in(2) {
                let is_hit = cache.read(number)?.is_some();
                cache.work.warm_hits += u64::from(is_hit);
            }
        }
        let steps = random.below(step_count_max);
        for _ in 0..steps {
            if random.one_in(4_000) {
                disk.fail_power_after(random.below(12)); // Its last operations are never heard of.
            }
            if random.one_in(6_000) {
                let kind = [Kind::Write, Kind::Create][random.below(2) as usize];
                disk.fail(kind, random.below(8), ErrorKind::Other);
            }
            let step =
                cache.step(random).map_err(|error| format!("seed {seed}, life {life}: {error}"));
            if step?.is_err() {
                break;
            }
        }
        let status = cache.flash.status();
        let mut end = match random.below(8) {
            0 => End::PowerCut,
            1 | 2 if !disk.is_dark() => End::Stopped,
            _ => End::Killed,
        };
        let Cache { flash, .. } = cache;
        (latest, version, work) = (cache.latest, cache.version, cache.work);
        work.evicted += status.evicted_segments;
        work.reinserted += status.reinserted;
        work.damaged += status.damaged;
        if end == End::Stopped && drive(flash.close()).is_none() {
            end = End::Killed; // The disk has stopped before that.
            if !disk.is_dark() {
                return Err(format!("seed {seed}, life {life}: a clean stop does not end"));
            }
        }
        // After a clean stop a power cut is no loss.
        let loses_power = end == End::PowerCut || end == End::Stopped && random.one_in(2);
        let kept = random.below(3); // Nothing, some, or all of what was not flushed.
        disk = match loses_power {
            true => disk.power_cut(|_, _| random.below(2) < kept),
            false => disk.process_killed(),
        };
        boot += u8::from(loses_power);
        is_valid = end != End::PowerCut;
        disturb(&disk, random);
    }
    Ok(work)
}

pub(crate) fn check_lives(seed: u64) -> Result<Work, String> {
    lives(seed, (12, 5_000), |_, _| ())
}

/// Bits turn over, and sectors become zeros, wherever something lies.
pub(crate) fn check_rot(seed: u64) -> Result<Work, String> {
    lives(seed, (12, 5_000), |disk, random| {
        for _ in 0..random.below(20) {
            let areas = disk.sizes();
            let (area, size) = areas[random.below(areas.len() as u64) as usize];
            if !matches!(area, Area::Segment(_)) && !random.one_in(16) {
                continue; // Without its claim or its notes nothing is left of a ring.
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

/// A segment sees many lives, and between them whole pages go bad, labels above all: footers are made again and again.
fn check_short_lives(seed: u64) -> Result<(), String> {
    let work = lives(seed, (100, 400), |disk, random| {
        for (area, size) in disk.sizes().into_iter().filter(|(_, size)| *size == SEGMENT_SIZE) {
            let last = size / 4096 - 1;
            let page = if random.one_in(2) { last } else { random.below(last) };
            if random.one_in(2) {
                disk.overwrite(area, page as usize * 4096, &[0; 512]);
            }
        }
    })?;
    if work.warm_hits == 0 { Err("no life was warm".to_owned()) } else { Ok(()) }
}

/// A disk that answers some of its reads with other blocks than it was asked for.
struct Astray {
    disk: MemoryDisk,
    /// So many reads go well before.
    left: u64,
    after: After,
    astray: BTreeMap<Ticket, Area>,
}

/// What a disk does that has gone astray.
enum After {
    /// One read finds blocks that nobody has written.
    Blank,
    /// All that follow find other blocks of the same file.
    Anywhere(Random),
}

impl Astray {
    fn new(disk: &MemoryDisk, left: u64, after: After) -> Box<Astray> {
        Box::new(Astray { disk: disk.clone(), left, after, astray: BTreeMap::new() })
    }
}

impl Disk for Astray {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.disk.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if let Operation::Read { area, .. } = &operation {
            match self.left.checked_sub(1) {
                Some(left) => self.left = left,
                None => {
                    self.astray.insert(ticket, *area);
                    self.left = if matches!(self.after, After::Blank) { u64::MAX } else { 0 };
                }
            }
        }
        self.disk.submit(ticket, operation);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        let before = completions.len();
        let polled = self.disk.poll(context, completions);
        for completion in &mut completions[before..] {
            let Some(area) = self.astray.remove(&completion.ticket) else { continue };
            let Some(buffer) = completion.buffer.as_mut() else { continue };
            match &mut self.after {
                After::Blank => buffer.fill(0),
                After::Anywhere(random) => {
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

/// One life, and restarts of it in which each of the first reads in turn goes astray, alone or with most that follow;
/// then more keys die, and another process looks. How many of the restarts found keys.
pub(crate) fn check_astray(seed: u64) -> Result<u64, String> {
    let (random, disk) = (&mut Random::new(seed), MemoryDisk::new());
    let cache = |disk: &MemoryDisk, flash, latest| Cache {
        disk: disk.clone(),
        flash,
        latest,
        resident: BTreeSet::new(),
        version: 0,
        work: Work::default(),
    };
    let flash = open(&disk, options(seed, 0, 0, u64::MAX));
    let mut first = cache(&disk, flash, BTreeMap::new());
    // Of a ring that has not been round once, most is blank.
    for _ in 0..[300, 3_000][(seed % 4).min(1) as usize] {
        let _goes_on = first.step(random)?;
    }
    let latest = first.latest;
    let mut warm = 0;
    // The first dozen reads say which segments there are.
    for (round, left) in (0..60).chain((0..120).map(|round| round % 12)).enumerate() {
        let disk = disk.process_killed();
        let after = match round {
            0..60 => After::Blank,
            _ => After::Anywhere(Random::new(seed << 32 | round as u64)),
        };
        let flash = open_on(Astray::new(&disk, left, after), options(seed, 1, 0, u64::MAX));
        warm += u64::from(0 < flash.status().keys_at_start);
        let mut second = cache(&disk, flash, latest.clone());
        second.settle(); // From now on another process may take the ring.
        let lost = |error| format!("seed {seed}, read {left}: {error}");
        for number in 0..KEY_COUNT {
            second.read(number).map_err(lost)?;
        }
        for number in (0..KEY_COUNT).step_by(2) {
            let _goes_on = second.write(number, true);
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

/// A process dies while the ring grows: the next segment has its notes, and is not there itself. All is well if
/// they are blank; else somebody's death may stand there.
pub(crate) fn check_growth(seed: u64) -> Result<(), String> {
    let beside = |notes: [u8; 4096]| {
        grown(seed, |disk| {
            let next = Area::Notes(SEGMENT_COUNT as u32);
            disk.put(next, 4096);
            disk.overwrite(next, 0, &notes);
        })
    };
    match (beside([0; 4096]), beside([1; 4096])) {
        (1.., 0) => Ok(()),
        (blank, written) => {
            Err(format!("{blank} keys beside blank notes, {written} beside others"))
        }
    }
}

/// The notes beside a segment are gone, or the disk gives a blank block in their place, however often it is asked:
/// nobody knows who has died.
pub(crate) fn check_lost_notes(seed: u64) -> Result<(), String> {
    let has_segment = |disk: &MemoryDisk, number| {
        let area = Area::Segment(number);
        disk.sizes().iter().any(|(other, _)| *other == area)
            && disk.bytes(area)[..4096] != [0; 4096]
    };
    let mut count = 0;
    for number in 1..=SEGMENT_COUNT as u32 {
        let mut is_there = false;
        let keys = grown(seed, |disk| {
            is_there = has_segment(disk, number);
            if is_there {
                disk.overwrite(Area::Notes(number), 0, &[0; 4096]);
            }
        });
        count += u32::from(is_there);
        if is_there == (0 < keys) {
            return Err(format!("{keys} keys; segment {number} had lost its notes: {is_there}"));
        }
    }
    if count == 0 { Err("there was no segment".to_owned()) } else { Ok(()) }
}

/// What a restart has not found, because one read went astray, no later one finds: nobody would note its death.
fn check_astray_survey(seed: u64) -> Result<(), String> {
    for left in 0..24 {
        let disk = killed_while_growing(seed);
        let mut flash =
            open_on(Astray::new(&disk, left, After::Blank), options(seed, 1, 0, u64::MAX));
        settle(&mut flash);
        let disk = disk.process_killed();
        for (area, size) in disk.sizes().into_iter().filter(|(_, size)| *size == SEGMENT_SIZE) {
            disk.overwrite(area, size as usize - 4096, &[0; 512]);
        }
        let later = open(&disk, options(seed, 2, 0, u64::MAX));
        let [before, after] = [flash, later].map(|flash| flash.status().keys_at_start);
        if before < after {
            return Err(format!("read {left} went astray: {before} keys, and then {after}"));
        }
    }
    Ok(())
}

/// How many keys the next process finds.
fn grown(seed: u64, change: impl FnOnce(&MemoryDisk)) -> u64 {
    let disk = killed_while_growing(seed);
    change(&disk);
    open(&disk, options(seed, 1, 0, u64::MAX)).status().keys_at_start
}

fn killed_while_growing(seed: u64) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let flash = open(&disk, options(seed, 0, 0, u64::MAX));
    let (latest, resident, work) = (BTreeMap::new(), BTreeSet::new(), Work::default());
    let mut cache = Cache { disk: disk.clone(), flash, latest, resident, version: 0, work };
    for number in 0..50 {
        assert!(cache.write(number, false).is_ok(), "the disk works");
        cache.evict(number);
        cache.settle();
    }
    disk.process_killed()
}

/// Of a hash only so few bits count that most keys share their mark with another: each has its own value
/// all the same, or none.
fn check_marks(seed: u64) -> Result<(), String> {
    let disk = MemoryDisk::new();
    let flash = open(&disk, options(seed, 0, 0, 0xff << 56));
    let (latest, resident, work) = (BTreeMap::new(), BTreeSet::new(), Work::default());
    let mut cache = Cache { disk, flash, latest, resident, version: 0, work };
    let random = &mut Random::new(seed);
    for _ in 0..6_000 {
        if cache.step(random)?.is_err() {
            return Err("the disk has stopped".to_owned());
        }
    }
    match cache.work.hits {
        0..30 => Err(format!("{} hits", cache.work.hits)),
        _ => Ok(()),
    }
}
