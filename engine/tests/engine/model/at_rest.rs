//! Checks of compression and encryption at rest, against an observer who reads, copies or modifies
//! the disk, and against power loss during key rotation.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::compaction::{self, Planner};
use evenkeel_engine::disk::Area;
use evenkeel_engine::disk::memory::{MemoryDisk, SECTOR_SIZE};
use evenkeel_engine::keys::{Encryption, KEY_SIZE, RootKey, Seed};
use evenkeel_engine::store::{Eviction, Store, StoreOptions, Tier};
use evenkeel_engine::{Engine, EngineError, Event, Location, Options, Record, RecordKind};

use super::damage::intact_log;
use super::power::Pattern;
use super::{
    Encoding, History, Random, Replayed, Run, SEGMENT_SIZE, check_prefix, drive, identity, kv,
    open, options, settle,
};

pub(crate) fn encryption(root: u8, seed: u8) -> Encryption {
    Encryption { root: RootKey::new([root; KEY_SIZE]), seed: Seed::new([seed; KEY_SIZE]) }
}

fn encrypted(root: u8, seed: u8) -> Options {
    Options { encryption: Some(encryption(root, seed)), ..options(Encoding::PLAIN) }
}

/// Returns the stored payload of an encrypted, uncompressed record. It ends before the 16-byte tag.
fn stored(disk: &MemoryDisk, location: Location, payload_size: usize) -> Vec<u8> {
    let bytes = disk.bytes(Area::Segment(location.segment));
    let end = (location.offset + location.size) as usize - 16;
    bytes.get(end - payload_size..end).map_or_else(Vec::new, <[u8]>::to_vec)
}

/// The first 16 bytes of the GCM key stream of every record, recovered from known plaintext. A
/// duplicate means that a key and nonce were reused.
#[derive(Default)]
struct KeyStreams(BTreeMap<Vec<u8>, Location>);

impl KeyStreams {
    fn add(&mut self, disk: &MemoryDisk, location: Location, payload: &[u8]) -> Result<(), String> {
        let stored = stored(disk, location, payload.len());
        if stored == payload {
            return Err(format!("{location:?} is not encrypted"));
        }
        let stream = stored.iter().zip(payload).take(16).map(|(one, other)| one ^ other);
        let before = self.0.insert(stream.collect(), location);
        match before {
            Some(before) => Err(format!("{before:?} and {location:?} have the same key stream")),
            None => Ok(()),
        }
    }
}

fn some_payload(random: &mut Random) -> Vec<u8> {
    (0..16 + random.below(200)).map(|_| random.next() as u8).collect()
}

/// Appends records to both write streams, runs the disk, and collects their key streams.
fn write_some(
    engine: &mut Engine,
    disk: &MemoryDisk,
    random: &mut Random,
    streams: &mut KeyStreams,
) -> Result<(), String> {
    let mut written = Vec::new();
    for position in 0..=random.below(8) {
        let payload = some_payload(random);
        let kind = RecordKind::Item;
        let stamp = [1, 2];
        let record = Record { kind, stream: 1, position, stamp, commit: 0, payload: &payload };
        let location = match random.one_in(3) {
            true => engine.append_cold(&record).map(|(_, location)| location),
            false => engine.append(&record).map(|(_, location)| location),
        };
        written.push((location.map_err(|error| error.to_string())?, payload));
    }
    settle(engine).map_err(|error| error.to_string())?;
    if disk.has_lost_power() {
        return Ok(()); // Any part of the data may have reached the disk.
    }
    // Cold records are written only when enough has accumulated, or on close.
    let on_disk = |(location, payload): &(Location, Vec<u8>)| {
        stored(disk, *location, payload.len()).iter().any(|&byte| byte != 0)
    };
    written.retain(on_disk);
    written.iter().try_for_each(|(location, payload)| streams.add(disk, *location, payload))
}

/// Checks that no two records are encrypted with the same key and nonce, over many runs that end in
/// a clean stop, a kill or a power loss.
pub(crate) fn check_key_streams(seed: u64) -> Result<(), String> {
    let random = &mut Random::new(seed);
    let mut streams = KeyStreams::default();
    let mut disk = MemoryDisk::new();
    for run in 0..10 {
        let fail = |error: String| format!("seed {seed}, run {run}: {error}");
        let loses_power = random.one_in(2);
        if loses_power {
            disk.fail_power_after(random.below(120));
        }
        if let Some(opened) = open(&disk, encrypted(1, 2)) {
            let (mut engine, ..) = opened.map_err(|error| fail(error.to_string()))?;
            for _ in 0..random.below(12) {
                write_some(&mut engine, &disk, random, &mut streams).map_err(fail)?;
            }
            if random.one_in(2) {
                drive(engine.close());
            }
        }
        disk = disk.power_cut(|_, _| random.one_in(2));
    }
    match streams.0.len() {
        0..50 => Err(format!("seed {seed}: only {} records were seen", streams.0.len())),
        _ => Ok(()),
    }
}

/// Checks that two processes started from copies of one directory, as after a restore, share no key
/// stream, although they write to the same addresses.
pub(crate) fn check_copies(seed: u64) -> Result<(), String> {
    let random = &mut Random::new(seed);
    let original = MemoryDisk::new();
    let (mut engine, ..) =
        open(&original, encrypted(1, 2)).expect("the disk has power").expect("an empty disk");
    let mut streams = KeyStreams::default();
    write_some(&mut engine, &original, random, &mut streams)?;
    match random.one_in(2) {
        true => drive(engine.close()).expect("the disk has power").expect("no disk faults"),
        false => drop(engine),
    }
    for process in [3, 4] {
        let copy = original.power_cut(|_, _| true);
        let opened = open(&copy, encrypted(1, process)).expect("the disk has power");
        let (mut engine, ..) = opened.map_err(|error| format!("seed {seed}: {error}"))?;
        for _ in 0..4 {
            let written = write_some(&mut engine, &copy, random, &mut streams);
            written.map_err(|error| format!("seed {seed}, process {process}: {error}"))?;
        }
    }
    Ok(())
}

/// Writes `bytes` at `location` with a matching checksum, as an attacker with write access could.
fn forge(disk: &MemoryDisk, location: Location, incarnation: u64, mut bytes: Vec<u8>) {
    let mut covered = incarnation.to_le_bytes().to_vec();
    covered.extend_from_slice(&location.segment.to_le_bytes());
    covered.extend_from_slice(&location.offset.to_le_bytes());
    covered.extend_from_slice(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc32fast::hash(&covered).to_le_bytes());
    disk.overwrite(Area::Segment(location.segment), location.offset as usize, &bytes);
}

/// Checks that reading fails for a record that was moved to another address or had a field changed,
/// even if its checksum matches.
pub(crate) fn check_forgery(seed: u64) -> Result<(), String> {
    let random = &mut Random::new(seed);
    let disk = MemoryDisk::new();
    let (engine, ..) =
        open(&disk, encrypted(1, 2)).expect("the disk has power").expect("an empty disk");
    let incarnation = engine.status().incarnation;
    let mut run = Run::new(engine, History::default());
    let mut records = Vec::new();
    for _ in 0..6 {
        let payload: Vec<u8> = (0..100).map(|_| random.next() as u8).collect();
        records.push(run.append_payload(&payload)?);
        run.settle()?;
    }
    let bytes_at = |location: Location| {
        let start = location.offset as usize;
        let bytes = disk.bytes(Area::Segment(location.segment));
        bytes[start..start + location.size as usize].to_vec()
    };
    let originals: Vec<Vec<u8>> = records.iter().map(|location| bytes_at(*location)).collect();
    let mut check = |forged: Location, what: &str| {
        run.engine.read(forged);
        let events = run.settle()?;
        match &events[..] {
            [Event::Read { result: Err(error), .. }] if error.to_string().contains("key") => Ok(()),
            other => Err(format!("seed {seed}: {what}, but the read returned {other:?}")),
        }
    };
    for (one, other) in [(0, 1), (2, 5), (4, 3)] {
        forge(&disk, records[other], incarnation, originals[one].clone());
        check(records[other], "a record was copied over another")?;
        // Position, stamp and commit take one byte each here, and stay decodable after the change.
        let mut changed = originals[one].clone();
        changed[7 + random.below(4) as usize] ^= 8;
        forge(&disk, records[one], incarnation, changed);
        check(records[one], "a field was changed")?;
    }
    Ok(())
}

/// Checks key rotation under power loss. After any loss, exactly one of the two keys opens the
/// directory with all its data, and the rotation can be repeated. After a completed rotation the
/// old key fails, whichever superblock copy is lost.
///
/// Power fails after every completion, with every `Pattern` of surviving sectors and once with
/// garbage in the unflushed sectors. Returns the number of power losses.
pub(crate) fn check_rotation(seed: u64) -> Result<u64, String> {
    let random = &mut Random::new(seed);
    let (disk, history) = intact_log(Encoding::ENCRYPTED, random, 1 + seed % 2, 4);
    let old = encryption(1, 2).root;
    let new = encryption(9, 7);
    let mut losses = 0;
    for completions in 0.. {
        let disk = disk.power_cut(|_, _| true);
        disk.fail_power_after(completions);
        let rotated = drive(Engine::rotate_key(Box::new(disk.clone()), &old, &new));
        if let Some(rotated) = rotated {
            rotated.map_err(|error| format!("seed {seed}: {error}"))?;
            for copy in [0, 4096] {
                let damaged = disk.power_cut(|_, _| false);
                damaged.overwrite(Area::Super, copy + 100, &[0xbd; 100]);
                let keys = opens_with(&damaged, &history)?;
                if keys != [false, true] {
                    return Err(format!(
                        "seed {seed}: after the rotation, [old, new] open it: {keys:?}"
                    ));
                }
            }
            return Ok(losses);
        }
        let patterns = Pattern::all(disk.unsynced()).map(|pattern| pattern.power_loss(&disk));
        for (index, after_loss) in patterns.chain([garbled(&disk)]).enumerate() {
            let fail = |error: String| {
                format!("seed {seed}, power loss {index} after {completions} completions: {error}")
            };
            let keys = opens_with(&after_loss.power_cut(|_, _| true), &history).map_err(fail)?;
            if keys[0] == keys[1] {
                return Err(fail(format!("[old, new] open it: {keys:?}")));
            }
            let again = drive(Engine::rotate_key(Box::new(after_loss.clone()), &old, &new));
            let again = again.expect("the power is back");
            again.map_err(|error| fail(format!("repeated rotation: {error}")))?;
            if opens_with(&after_loss, &history).map_err(fail)? != [false, true] {
                return Err(fail("the old key works after the repeated rotation".to_owned()));
            }
            losses += 1;
        }
    }
    Ok(losses)
}

/// Returns the disk after a power loss that corrupts every unflushed sector.
fn garbled(disk: &MemoryDisk) -> MemoryDisk {
    let mut lost = Vec::new();
    let after_loss = disk.power_cut(|area, sector| {
        lost.push((area, sector));
        false
    });
    for (area, sector) in lost {
        after_loss.overwrite(area, sector * SECTOR_SIZE, &[0xbd; SECTOR_SIZE]);
    }
    after_loss
}

/// Returns whether the old and the new root key open the log, and checks its content if one does.
fn opens_with(disk: &MemoryDisk, history: &History) -> Result<[bool; 2], String> {
    let mut answers = [false; 2];
    for (answer, root) in answers.iter_mut().zip([1, 9]) {
        let mut replayed = Replayed::default();
        let disk = Box::new(disk.power_cut(|_, _| true));
        let opened = drive(Engine::open(disk, encrypted(root, 5), &mut replayed));
        match opened.expect("the disk has power") {
            Ok(_) => {
                check_prefix(&mut history.clone(), &replayed)?;
                *answer = true;
            }
            Err(EngineError::KeyWrong { .. }) => (),
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(answers)
}

/// Checks that live bytes are counted at their compressed size. The values exceed the whole log
/// before compression and are overwritten until space is low; the planner must then find victims.
pub(crate) fn check_compressed_live_bytes(seed: u64) -> Result<(), String> {
    const KEY_COUNT: u64 = 300;
    const VALUE_SIZE: usize = 4_000;
    let random = &mut Random::new(seed);
    let options = Options { log_size_max: 15 * SEGMENT_SIZE, ..options(Encoding::ALL[1]) };
    let disk = Box::new(MemoryDisk::new());
    let engine = drive(Engine::create(disk, options, identity())).expect("the disk has power");
    let mut engine = engine.expect("an empty disk");
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 20_000,
        eviction: Eviction::Lru,
        slot_of: kv::slot_of,
    });
    let mut position = 0;
    while compaction::HEADROOM_LOW_SEGMENTS * SEGMENT_SIZE <= engine.free_space() {
        position += 1;
        let key = random.below(KEY_COUNT).to_le_bytes();
        let mut batch = BatchBuilder::new(&[]);
        let value = [position as u8; VALUE_SIZE];
        batch.put(&key, &value, 0);
        let payload = batch.finish();
        let kind = RecordKind::Entry;
        let stamp = [0, 0];
        let record = Record { kind, stream: 0, position, stamp, commit: 0, payload: &payload };
        let (_, location) = engine.append(&record).map_err(|error| error.to_string())?;
        if position % 64 == 0 {
            settle(&mut engine).map_err(|error| error.to_string())?;
        }
        store.put(kv::slot_of(&key), &key, &value, position, 0, Some((location, 0)));
    }
    let plain = store.len() as u64 * VALUE_SIZE as u64;
    assert!(
        15 * SEGMENT_SIZE < plain,
        "the uncompressed values exceed the log, but are {plain} bytes"
    );
    let plan = Planner::default().plan(&engine, &store, &BTreeSet::new(), 0);
    match &plan {
        Some(plan) if !plan.victims.is_empty() => Ok(()),
        _ => Err(format!("seed {seed}: {plan:?} for {:?}", store.live_total())),
    }
}
