//! Tests with values that imitate chunks. Most also run on a log without a secret, to show that the
//! imitation is good enough to mislead a reader.

use std::fs;

use evenkeel_engine::disk::memory::{MemoryDisk, finish};
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::inspect::{Finding, inspect};
use evenkeel_engine::keys::{KEY_SIZE, Seed};
use evenkeel_engine::{Checkpoint, Engine, Event, Options, ReadOnlyLog};

use crate::model::power::Pattern;
use crate::model::{
    Encoding, History, Replayed, Run, check_prefix, identity, open, options, settle,
};

const HEADER_SIZE: usize = 128;
/// Offset of a value in its own chunk, while positions are below 128.
const VALUE_OFFSET: usize = HEADER_SIZE + 13;
/// A chunk of a value has two blocks, and the imitation starts the second.
const CHUNK_SIZE: u32 = 2 * BLOCK_SIZE as u32;
const CHUNKS_PER_SEGMENT: u32 = 2;
const SEGMENT_SIZE: u32 = CHUNKS_PER_SEGMENT * CHUNK_SIZE;
/// The `position` of the record in an imitation.
const IMITATED_POSITION: u8 = 127;
/// The number that `recycled_log` gives to the file of segment 1.
const RECYCLED: u32 = 4;

/// What an imitation tells a reader that believes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// It has the next record.
    Record,
    /// Many more records were durable.
    Durable,
    /// A later incarnation has replaced all records.
    Incarnation,
    /// A newer release has written to the log.
    Format,
    /// It belongs to another segment, as in a stored copy of a log file.
    OtherSegment,
}

/// The claims that only the secret refutes.
const CLAIMS: [Claim; 4] = [Claim::Record, Claim::Durable, Claim::Incarnation, Claim::Format];

#[test]
fn no_power_loss_turns_a_value_into_a_chunk() {
    let empty = (MemoryDisk::new(), History::default());
    for claim in CLAIMS {
        assert_eq!(check_power_losses(&empty, &with_secret(1), claim), Ok(()), "{claim:?}");
        assert!(check_power_losses(&empty, &without_secret(), claim).is_err(), "{claim:?}");
    }
}

#[test]
fn a_torn_copy_of_a_log_file_is_not_corruption() {
    let empty = (MemoryDisk::new(), History::default());
    for options in [with_secret(1), without_secret()] {
        assert_eq!(check_power_losses(&empty, &options, Claim::OtherSegment), Ok(()));
    }
}

#[test]
fn a_log_of_an_earlier_release_is_protected_from_its_next_write() {
    for is_clean in [true, false] {
        let earlier =
            append_one((MemoryDisk::new(), History::default()), without_secret(), is_clean);
        for claim in [Claim::Durable, Claim::Incarnation] {
            let checked = check_power_losses(&earlier, &with_secret(1), claim);
            assert_eq!(checked, Ok(()), "{claim:?}, clean: {is_clean}");
        }
    }
}

#[test]
fn a_log_is_whole_and_protected_after_a_rollback_and_another_upgrade() {
    for is_clean in [true, false] {
        let upgraded =
            append_one((MemoryDisk::new(), History::default()), with_secret(1), is_clean);
        erase_secret(&upgraded.0);
        let rolled_back = append_one(upgraded, without_secret(), is_clean);

        let checked = check_power_losses(&rolled_back, &with_secret(2), Claim::Incarnation);
        assert_eq!(checked, Ok(()), "clean: {is_clean}");
    }
}

#[test]
fn a_log_keeps_its_secret_whatever_the_next_seed_is() {
    let first = append_one((MemoryDisk::new(), History::default()), with_secret(1), true);
    for options in [with_secret(2), without_secret()] {
        assert_eq!(check_power_losses(&first, &options, Claim::Durable), Ok(()));
    }
}

#[test]
fn old_values_of_a_recycled_file_are_not_recovered() {
    let check = |options: Options, claim| {
        let (disk, mut run) = recycled_log(&options, claim);
        run.append_payload(b"in flight").expect("free space");
        for _ in 0..4 {
            disk.fail_power_after(1);
            run.settle()?;
            check_recovery(&disk, &run.history, &options)?;
        }
        assert_eq!(run.history.acknowledged, 1, "the write has completed");
        Ok::<(), String>(())
    };

    for claim in [Claim::Record, Claim::Durable, Claim::Incarnation] {
        assert_eq!(check(with_secret(1), claim), Ok(()), "{claim:?}");
        assert!(check(without_secret(), claim).is_err(), "{claim:?}");
    }
}

#[test]
fn old_values_of_a_recycled_file_are_not_scanned_or_inspected() {
    for (options, is_misled) in [(with_secret(1), false), (without_secret(), true)] {
        let (disk, mut run) = recycled_log(&options, Claim::Durable);
        run.append_payload(b"the only record").expect("free space");
        run.engine.exclude_from_replay(RECYCLED);
        checkpoint(&mut run, Vec::new());

        let found = [scanned(&mut run.engine), scanned_read_only(&disk), inspected(&disk)];
        for positions in found {
            assert_eq!(positions.first(), Some(&1));
            assert_eq!(positions.contains(&IMITATED_POSITION.into()), is_misled, "{positions:?}");
        }
    }
}

fn with_secret(seed: u8) -> Options {
    Options { secret_seed: Some(Seed::new([seed; KEY_SIZE])), ..without_secret() }
}

/// Returns options with which the engine writes as earlier releases do.
fn without_secret() -> Options {
    Options { secret_seed: None, segment_size: SEGMENT_SIZE.into(), ..options(Encoding::PLAIN) }
}

/// Zeroes the secret in both copies of the superblock, as an earlier release does when it starts.
fn erase_secret(disk: &MemoryDisk) {
    let mut file = disk.bytes(Area::Super);
    for copy in file.chunks_mut(BLOCK_SIZE) {
        copy[272..].fill(0);
        set_checksum(copy);
    }
    disk.overwrite(Area::Super, 0, &file);
}

/// Opens the log, appends a record, and stops cleanly or crashes.
fn append_one(
    (disk, history): (MemoryDisk, History),
    options: Options,
    is_clean: bool,
) -> (MemoryDisk, History) {
    let (engine, ..) = open(&disk, options).expect("the disk has power").expect("an intact log");
    let mut run = Run::new(engine, history);
    run.append_payload(b"an ordinary value").expect("free space");
    run.settle().expect("no disk faults");

    if is_clean {
        finish(run.engine.close()).expect("no disk faults");
    }
    (disk.power_cut(|_, _| false), run.history)
}

/// Opens a copy of the log and appends imitations until a further segment has one. Checks recovery
/// after a power loss at each completion.
fn check_power_losses(
    (initial, history): &(MemoryDisk, History),
    options: &Options,
    claim: Claim,
) -> Result<(), String> {
    for completions in 0.. {
        let disk = initial.power_cut(|_, _| true);
        disk.fail_power_after(completions);

        let mut history = history.clone();
        if let Some(opened) = open(&disk, options.clone()) {
            let (engine, opened, _) = opened.expect("an intact log");
            let incarnation = opened.map_or(1, |opened| opened.incarnation);
            let mut run = Run::new(engine, history);
            for _ in 0..=CHUNKS_PER_SEGMENT {
                let imitation = Imitation { incarnation, ..Imitation::next(&mut run, claim) };
                imitation.append(&mut run, imitation.segment);
            }
            history = run.history;
        }

        if !disk.has_lost_power() {
            break;
        }
        check_recovery(&disk, &history, options)
            .map_err(|error| format!("after {completions} completions, {error}"))?;
    }
    Ok(())
}

/// Checks that a power loss now leaves a prefix of `history`, whichever sectors survive.
fn check_recovery(disk: &MemoryDisk, history: &History, options: &Options) -> Result<(), String> {
    for pattern in Pattern::all(disk.unsynced()) {
        let opened = open(&pattern.power_loss(disk), options.clone()).expect("the power is back");
        let (.., replayed) = opened.map_err(|error| format!("{pattern:?}: {error}"))?;
        check_prefix(&mut history.clone(), &replayed)
            .map_err(|error| format!("{pattern:?}: {error}"))?;
    }
    Ok(())
}

/// Returns a log whose replay starts in the unwritten segment `RECYCLED`. The old content of its
/// file has imitations for that segment.
fn recycled_log(options: &Options, claim: Claim) -> (MemoryDisk, Run) {
    let disk = MemoryDisk::new();
    let opened = open(&disk, options.clone()).expect("the disk has power");
    let mut run = Run::new(opened.expect("an empty disk").0, History::default());

    for _ in 0..CHUNKS_PER_SEGMENT {
        let sequence = u64::from(CHUNKS_PER_SEGMENT) + 1;
        let imitation = Imitation { sequence, ..Imitation::next(&mut run, claim) };
        imitation.append(&mut run, RECYCLED);
    }

    run.engine.exclude_from_replay(1);
    checkpoint(&mut run, vec![1]);
    for segment in 2..RECYCLED {
        run.engine.exclude_from_replay(segment);
        checkpoint(&mut run, Vec::new());
    }

    assert_eq!(run.engine.log_segment(), RECYCLED);
    assert_eq!(disk.bytes(Area::Segment(RECYCLED))[BLOCK_SIZE + 4..][..4], *b"EKCH");
    (disk, Run::new(run.engine, History::default()))
}

/// Moves the start of replay to the end of the log, and releases `victims`.
fn checkpoint(run: &mut Run, victims: Vec<u32>) {
    run.settle().expect("no disk faults");

    let start = run.engine.mark();
    let upto = run.engine.durable();
    run.engine.commit_checkpoint(Checkpoint { start, upto, cold_upto: 0, victims });
    run.settle().expect("no disk faults");
}

/// Returns the positions of the records that compaction and scrubbing find in segment `RECYCLED`.
fn scanned(engine: &mut Engine) -> Vec<u64> {
    engine.scan(RECYCLED, 0);
    let events = settle(engine).expect("no disk faults");
    let [Event::Scanned { piece, .. }] = &events[..] else { panic!("{events:?}") };
    assert_eq!((piece.damaged, piece.next), (0, None));

    let mut positions = Vec::new();
    piece.records(|record, _| positions.push(record.position));
    positions
}

/// Returns the positions of all records that a read-only scan finds.
fn scanned_read_only(disk: &MemoryDisk) -> Vec<u64> {
    let copy = Box::new(disk.power_cut(|_, _| true));
    let mut log = finish(ReadOnlyLog::open(copy, None)).expect("an intact superblock");
    finish(log.replay(&mut Replayed::default())).expect("a known format");

    let mut positions = Vec::new();
    finish(log.scan(&mut |record, _| positions.push(record.position)));
    positions
}

/// Returns the positions of the records that `inspect` finds in segment `RECYCLED`.
fn inspected(disk: &MemoryDisk) -> Vec<u64> {
    let dir = tempfile::tempdir().expect("a new directory");
    let segment = format!("segment-{RECYCLED:08}.log");
    for (name, area) in [("SUPER", Area::Super), (&segment, Area::Segment(RECYCLED))] {
        fs::write(dir.path().join(name), disk.bytes(area)).expect("free space");
    }

    let mut positions = Vec::new();
    let mut take = |finding| {
        if let Finding::Record(record) = finding {
            positions.push(record.position);
        }
    };
    inspect(dir.path(), &mut take).expect("the directory is readable");
    positions
}

/// A chunk as a client can compute it: with everything but the secret.
#[derive(Debug, Clone, Copy)]
struct Imitation {
    claim: Claim,
    /// The location of the imitation, within its value.
    segment: u32,
    offset: u32,
    incarnation: u64,
    /// The sequence that recovery expects when it finds the imitation.
    sequence: u64,
}

impl Imitation {
    /// Returns an imitation for the next value of a log in its first incarnation.
    fn next(run: &mut Run, claim: Claim) -> Imitation {
        let mark = run.engine.mark();
        let (segment, chunk_offset) = match mark.offset + CHUNK_SIZE <= SEGMENT_SIZE {
            true => (mark.segment, mark.offset),
            false => (mark.segment + 1, 0),
        };

        let offset = chunk_offset + BLOCK_SIZE as u32;
        Imitation { claim, segment, offset, incarnation: 1, sequence: mark.sequence.0 }
    }

    /// Appends a value with this imitation, whose checksums are valid in segment `target`.
    fn append(self, run: &mut Run, target: u32) {
        let mut value = vec![1; BLOCK_SIZE - VALUE_OFFSET];
        value.extend(self.encode(target + u32::from(self.claim == Claim::OtherSegment)));

        let location = run.append_payload(&value).expect("free space");
        let value_offset = location.offset + location.size - value.len() as u32;
        let offset = value_offset + (BLOCK_SIZE - VALUE_OFFSET) as u32;
        assert_eq!((location.segment, offset), (self.segment, self.offset));
        run.settle().expect("no disk faults");
    }

    fn encode(self, segment: u32) -> Vec<u8> {
        let (incarnation, start, sequence) = match self.claim {
            // In a new incarnation, a chunk need not have the checksum of the previous one.
            Claim::Record => (self.incarnation + 1, self.sequence, self.sequence),
            Claim::Incarnation => (self.incarnation + 1, 1, 1),
            Claim::Durable | Claim::Format | Claim::OtherSegment => (self.incarnation, 1, 1_000),
        };
        let format: u16 = if self.claim == Claim::Format { 9 } else { 3 };

        let fields = [1, 0, 5, IMITATED_POSITION, 0, 0, 0, 1, b'x'];
        let record_offset = self.offset + HEADER_SIZE as u32;
        let address = [segment, record_offset].map(u32::to_le_bytes).concat();
        let covered = [&incarnation.to_le_bytes()[..], &address, &fields].concat();
        let record = [&crc32fast::hash(&covered).to_le_bytes()[..], &fields].concat();

        let owner = identity();
        let words = [record.len() as u32, crc32fast::hash(&record), 0, segment, self.offset];
        let order = [incarnation, start, sequence, sequence, sequence, sequence - 1];
        let mut header = [&b"\0\0\0\0EKCH"[..], &format.to_le_bytes(), &[0, 0]].concat();
        header.extend(words.into_iter().flat_map(u32::to_le_bytes));
        header.extend(order.into_iter().flat_map(u64::to_le_bytes));
        header.extend([owner.cluster, owner.node].into_iter().flat_map(u64::to_le_bytes));
        header.resize(HEADER_SIZE, 0);
        set_checksum(&mut header);

        [header, record].concat()
    }
}

/// Sets the first four bytes to the checksum of the rest.
fn set_checksum(bytes: &mut [u8]) {
    let checksum = crc32fast::hash(&bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
}
