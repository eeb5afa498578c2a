//! The real engine writes to an in-memory disk. The reader must return what was appended, or the
//! expected error.

use std::task::{Context, Poll, Waker};

use evenkeel_engine::disk::memory::{MemoryDisk, finish};
use evenkeel_engine::keys::{Encryption, KEY_SIZE, RootKey, Seed};
use evenkeel_engine::{Checkpoint, Engine, Identity, Location, Options, RecordKind, Replay};

use super::*;
use crate::random::Random;

type Files = BTreeMap<Area, Vec<u8>>;

/// An engine and the records appended since its last checkpoint began.
struct Fixture {
    disk: MemoryDisk,
    options: Options,
    engine: Engine,
    appended: Vec<Record>,
}

struct IgnoreReplay;

impl Replay for IgnoreReplay {
    fn record(&mut self, _: &evenkeel_engine::Record<'_>, _: Location) {}
}

impl Fixture {
    fn new(compress: bool, encrypt: bool) -> Fixture {
        let root = RootKey::new([1; KEY_SIZE]);
        let seed = Seed::new([2; KEY_SIZE]);
        let encryption = encrypt.then_some(Encryption { root, seed });
        let segment_size = 48 << 10;
        let chunk_size = 8 << 10;
        let options =
            Options { segment_size, chunk_size, compress, encryption, ..Options::default() };
        let disk = MemoryDisk::new();
        let identity = Identity { cluster: 7, node: 3, name: "node-3".to_owned() };
        let engine = finish(Engine::create(Box::new(disk.clone()), options.clone(), identity));
        Fixture { disk, options, engine: engine.unwrap(), appended: Vec::new() }
    }

    /// Plain, compressed, encrypted, and both.
    fn all_variants() -> impl Iterator<Item = Fixture> {
        (0..4).map(|sort| Fixture::new(sort & 1 != 0, sort & 2 != 0))
    }

    /// Makes `count` commits of three records, half of them compressible. Returns the location of
    /// each commit's first record.
    fn commit(&mut self, count: usize) -> Vec<Location> {
        let mut commit = |_| {
            let places = [RecordKind::Entry, RecordKind::State, RecordKind::Item]
                .map(|kind| self.append(kind));
            self.poll_until_idle();
            places[0]
        };
        (0..count).map(&mut commit).collect()
    }

    fn append(&mut self, kind: RecordKind) -> Location {
        let number = self.engine.durable().0 + kind as u64;
        let mut random = Random::new(number, "payload");
        let size = random.below(2_000);
        let variety = [256, 1][number as usize % 2];
        let payload: Vec<u8> = (0..size).map(|_| !random.below(variety) as u8).collect();
        let stream = random.next_u64() as u32;
        let position = random.next_u64() >> (number % 64);
        let stamp = [number, u64::MAX];
        let commit = number / 2;
        let record =
            evenkeel_engine::Record { kind, stream, position, stamp, commit, payload: &payload };
        let (_, place) = self.engine.append(&record).unwrap();
        let payload = self.options.encryption.is_none().then_some(payload);
        self.appended.push(Record { kind: kind as u8, stream, position, payload });
        place
    }

    fn poll_until_idle(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(result) = self.engine.poll(&mut context, &mut Vec::new()) {
            result.unwrap();
        }
    }

    fn checkpoint(&mut self, victims: Vec<u32>) {
        let start = self.engine.mark();
        self.appended.clear();
        self.commit(1);
        let upto = self.engine.durable();
        let cold_upto = self.engine.cold_appended();
        self.engine.commit_checkpoint(Checkpoint { start, upto, cold_upto, victims });
        self.poll_until_idle();
    }

    /// Reopens the engine after a clean shutdown or a power loss.
    fn restart(self, is_clean: bool) -> Fixture {
        if is_clean {
            finish(self.engine.close()).unwrap();
        }
        let disk = self.disk.power_cut(|_, _| false);
        let opened =
            finish(Engine::open(Box::new(disk.clone()), self.options.clone(), &mut IgnoreReplay));
        Fixture { disk, engine: opened.unwrap().0, options: self.options, appended: self.appended }
    }

    /// Makes a commit and zeroes its second sector, as a power loss could.
    fn tear(&mut self) {
        let place = self.commit(1)[0];
        let offset = place.offset as usize - HEADER_SIZE + 512;
        self.disk.overwrite(Area::Segment(place.segment), offset, &[0; 512]);
        self.appended.truncate(self.appended.len() - 3);
    }

    fn files(&self) -> Files {
        self.disk.sizes().into_iter().map(|(area, _)| (area, self.disk.bytes(area))).collect()
    }

    #[track_caller]
    fn check(&self) {
        let log = read(&self.files()).unwrap();
        assert_eq!(log.last_sequence, self.engine.durable().0);
        assert!(log.records == self.appended, "the records differ from those appended");
    }
}

#[test]
fn appended_records_are_read_across_segments_and_restarts() {
    for mut fixture in Fixture::all_variants() {
        fixture.check();
        for is_clean in [true, false, false, true] {
            let places = fixture.commit(20);
            assert!(places[0].segment < places[19].segment);
            fixture.check();
            assert_eq!(fixture.engine.status().compressed > 0, fixture.options.compress);
            fixture = fixture.restart(is_clean);
            fixture.check();
        }
    }
}

#[test]
fn a_torn_tail_ends_the_log_and_is_skipped_after_a_restart() {
    for mut fixture in Fixture::all_variants() {
        for commit_count in [0, 5, 0, 5] {
            fixture.commit(commit_count);
            fixture.tear();
            assert!(read(&fixture.files()).unwrap().records == fixture.appended);
            fixture = fixture.restart(false);
            fixture.check();
        }
        fixture.commit(5);
        fixture.check();
    }
}

#[test]
fn reading_begins_at_the_checkpoint_and_goes_through_recycled_segments() {
    for mut fixture in Fixture::all_variants() {
        let mut is_recycled = false;
        for _ in 0..6 {
            let places = fixture.commit(30);
            fixture.check();
            let flags = |place: &Location| fixture.disk.bytes(Area::Segment(place.segment))[10];
            is_recycled |= places.iter().any(|place| flags(place) & 1 != 0);
            fixture.checkpoint((places[0].segment..places[29].segment).collect());
            fixture.check();
        }
        assert!(is_recycled);
    }
}

/// Returns the reader's error for a multi-segment log after `corrupt` has modified it. `corrupt`
/// gets the chunk of records 4 to 6 and the rest of its segment.
fn verdict(corrupt: impl Fn(&mut [u8])) -> String {
    let mut fixture = Fixture::new(true, false);
    let place = fixture.commit(30)[1];
    let mut files = fixture.files();
    let segment = files.get_mut(&Area::Segment(place.segment)).unwrap();
    corrupt(&mut segment[place.offset as usize - HEADER_SIZE..]);
    read(&files).map(|log| log.last_sequence).unwrap_err().to_string()
}

/// Recomputes the chunk's two checksums, to simulate a writer bug instead of a disk fault.
fn seal(chunk: &mut [u8]) {
    let checksum = crc32fast::hash(&chunk[HEADER_SIZE..][..integer(chunk, 12, 4) as usize]);
    chunk[16..20].copy_from_slice(&checksum.to_le_bytes());
    let checksum = crc32fast::hash(&chunk[4..HEADER_SIZE]);
    chunk[..4].copy_from_slice(&checksum.to_le_bytes());
}

#[test]
fn damage_to_what_is_proved_durable_is_rejected() {
    let damage = "record 4 is missing or corrupt, but all records up to 87 are proven durable";
    for offset in 0..HEADER_SIZE + 32 {
        assert_eq!(verdict(|chunk| chunk[offset] ^= 1), damage, "byte {offset}");
    }
    assert_eq!(verdict(|rest| rest.fill(0)), damage);
}

#[test]
fn a_chunk_that_was_written_wrongly_is_rejected() {
    for (offset, bit, flaw) in [
        (8, 4, "has an unknown format"),
        (10, 4, "has a different cipher than the superblock"),
        (20, 1, "is not chained to the one before"),
        (48, 1, "does not have the next number"),
        (56, 4, "has a record out of sequence"),
        (64, 1, "does not end with its last sequence"),
        (88, 1, "belongs to another node"),
        (HEADER_SIZE, 1, "has a record with a wrong checksum"),
    ] {
        let verdict = verdict(|chunk| {
            chunk[offset] ^= bit;
            seal(chunk);
        });
        assert!(verdict.ends_with(flaw), "byte {offset}: {verdict}");
    }
}

#[test]
fn one_copy_of_the_superblock_is_enough_and_none_is_not() {
    let mut fixture = Fixture::new(false, false);
    fixture.commit(3);
    let without = |copies: &[usize]| {
        let mut files = fixture.files();
        let superblock = files.get_mut(&Area::Super).unwrap();
        copies.iter().for_each(|copy| superblock[copy * BLOCK_SIZE + 99] ^= 1);
        read(&files).map(|log| log.last_sequence)
    };
    assert_eq!([without(&[0]), without(&[1])], [Ok(9), Ok(9)]);
    assert_eq!(without(&[0, 1]), Err(Error::Superblock));
}
