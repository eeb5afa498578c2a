//! Fuzzes log recovery. The input selects bytes to corrupt in a valid log, which the engine then
//! opens. It must not panic, must replay only records that were appended, and must not open
//! silently if records are missing. The same corruption is also applied under a running engine,
//! where a read must return the original record or an error.
#![no_main]

use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use evenkeel_engine::disk::memory::{MemoryDisk, finish};
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::keys::{Encryption, RootKey, Seed};
use evenkeel_engine::{
    ApproximateLocation, Engine, Event, Identity, Location, Options, Record, RecordKind, Replay,
};
use libfuzzer_sys::fuzz_target;

const RECORD_COUNT: u64 = 40;
/// A chunk header's checksum covers the rest of this many bytes.
const CHUNK_HEADER_SIZE: usize = 128;

/// The replayed records: payload and location by position.
#[derive(Default)]
struct Found(BTreeMap<u64, Vec<u8>>, BTreeMap<u64, Location>);

impl Replay for Found {
    fn record(&mut self, record: &Record<'_>, location: Location) {
        self.1.insert(record.position, location);
        self.0.insert(record.position, record.payload.to_vec());
    }
}

/// One corruption, decoded from eight input bytes. With `fix_checksum`, the checksum is recomputed.
struct Change {
    in_superblock: bool,
    offset: usize,
    flip: u8,
    fix_checksum: bool,
}

fuzz_target!(|input: &[u8]| {
    // The input length selects compression (bit 0) and encryption (bit 1).
    let encoding = input.len() % 4;
    let disk = intact_log(encoding);
    let changes: Vec<Change> = input.as_chunks::<8>().0.iter().map(|it| change(it)).collect();
    check_reads(&disk.process_killed(), encoding, &changes);
    for change in &changes {
        apply(&disk, change);
    }
    let mut found = Found::default();
    let strict =
        finish(Engine::open(Box::new(disk.clone()), options(encoding, false), &mut found)).is_ok();
    for (position, payload) in &found.0 {
        assert_eq!(*payload, payload_of(*position), "replayed a record that was never appended");
    }
    // Superblock changes, and changes with a valid checksum, can make the log look shorter than it
    // is.
    let is_detectable = changes.iter().all(|change| !change.in_superblock && !change.fix_checksum);
    if strict && is_detectable {
        assert_eq!(found.0.len() as u64, RECORD_COUNT, "an acknowledged record was silently lost");
    }
    if !strict {
        let mut found = Found::default();
        let _may_fail = finish(Engine::open(Box::new(disk), options(encoding, true), &mut found));
        for (position, payload) in &found.0 {
            assert_eq!(
                *payload,
                payload_of(*position),
                "replayed a record that was never appended"
            );
        }
    }
});

/// Reads each record by exact location, and by approximate location as for a spilled key.
fn check_reads(disk: &MemoryDisk, encoding: usize, changes: &[Change]) {
    let mut found = Found::default();
    let opened = finish(Engine::open(Box::new(disk.clone()), options(encoding, false), &mut found));
    let (mut engine, _) = opened.expect("nothing is damaged yet");
    changes.iter().for_each(|change| apply(disk, change));
    let mut wanted = BTreeMap::new();
    for (position, location) in found.1 {
        let Location { segment, offset, size } = location;
        let near =
            ApproximateLocation { segment, offset: offset / 16 * 16, size_max: size + size / 8 };
        wanted
            .extend([engine.read(location), engine.locate(near)].map(|ticket| (ticket, position)));
    }
    let mut context = Context::from_waker(Waker::noop());
    let mut events = Vec::new();
    while !wanted.is_empty() {
        if let Poll::Ready(result) = engine.poll(&mut context, &mut events) {
            result.expect("a corrupt read does not stop the engine");
        }
        for event in events.drain(..) {
            let (ticket, result) = match event {
                Event::Read { ticket, result } => (ticket, result),
                Event::Located { ticket, result } => (ticket, result.map(|found| found.payload)),
                _ => continue,
            };
            let position = wanted.remove(&ticket).expect("each read completes once");
            match result {
                Ok(payload) => assert_eq!(payload, payload_of(position), "read the wrong record"),
                Err(error) => assert!(!changes.is_empty(), "{error}"),
            }
        }
    }
}

fn options(encoding: usize, serve_with_holes: bool) -> Options {
    let root = RootKey::new([1; 32]);
    let seed = Seed::new([2; 32]);
    Options {
        compress: encoding & 1 != 0,
        encryption: (encoding & 2 != 0).then_some(Encryption { root, seed }),
        segment_size: evenkeel_engine::limits::SEGMENT_SIZE_MIN,
        serve_with_holes,
        ..Options::default()
    }
}

fn payload_of(position: u64) -> Vec<u8> {
    vec![position as u8; 1 + (position as usize * 997) % 6000]
}

/// Returns a cleanly closed log with several chunks, in which every record was acknowledged.
fn intact_log(encoding: usize) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let identity = Identity { cluster: 1, node: 2, name: "node".to_owned() };
    let mut engine =
        finish(Engine::create(Box::new(disk.clone()), options(encoding, false), identity))
            .expect("the disk is empty");
    for position in 1..=RECORD_COUNT {
        let payload = payload_of(position);
        let record = Record {
            kind: RecordKind::Entry,
            stream: 3,
            position,
            stamp: [1, 2],
            commit: position - 1,
            payload: &payload,
        };
        let (sequence, _) = engine.append(&record).expect("there is free space");
        let mut events = Vec::new();
        while position % 7 == 0 && engine.durable() < sequence {
            let mut context = Context::from_waker(Waker::noop());
            if let Poll::Ready(result) = engine.poll(&mut context, &mut events) {
                result.expect("the disk has no faults");
            }
        }
    }
    finish(engine.close()).expect("the disk has no faults");
    disk
}

fn change(bytes: &[u8]) -> Change {
    let word = |range: std::ops::Range<usize>| {
        bytes[range].iter().fold(0usize, |word, &byte| word << 8 | usize::from(byte))
    };
    Change {
        in_superblock: bytes[0] & 1 == 1,
        fix_checksum: bytes[0] & 2 == 2,
        offset: word(1..5),
        flip: bytes[5],
    }
}

fn apply(disk: &MemoryDisk, change: &Change) {
    let area = if change.in_superblock { Area::Super } else { Area::Segment(1) };
    let mut bytes = disk.bytes(area);
    let offset = change.offset % bytes.len();
    bytes[offset] ^= change.flip;
    disk.overwrite(area, offset, &bytes[offset..=offset]);
    if change.fix_checksum {
        let block = offset / BLOCK_SIZE * BLOCK_SIZE;
        let covered = if change.in_superblock { BLOCK_SIZE } else { CHUNK_HEADER_SIZE };
        let checksum = crc32fast::hash(&bytes[block + 4..block + covered]);
        disk.overwrite(area, block, &checksum.to_le_bytes());
    }
}
