use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::{Area, BLOCK_SIZE, Buffer, Completion, Disk, Operation, Ticket};

use super::image::{Block, Change, DiskImage, Rot, SECTOR_SIZE, Tearing};
use super::{DiskFaults, Drive, INCARNATION_AT, SimDisk};
use crate::random::Random;
use crate::reports::coverage::Kind;

const AREA: Area = Area::Segment(0);
const SIZE: u64 = 16 * BLOCK_SIZE as u64;

fn image() -> DiskImage {
    let mut image = DiskImage::new();
    do_all(&mut image, Change::Create { area: AREA, size: SIZE });
    image
}

fn do_all(image: &mut DiskImage, change: Change) {
    let id = image.begin(change).unwrap();
    image.end(id);
}

fn write(byte: u8, offset: u64, blocks: usize) -> Change {
    Change::Write { area: AREA, offset, sheets: to_blocks(&vec![byte; blocks * BLOCK_SIZE]) }
}

fn read_all(image: &DiskImage) -> Vec<u8> {
    let mut buffer = vec![0xff; SIZE as usize];
    image.read(AREA, 0, &mut buffer).unwrap();
    buffer
}

#[test]
fn flushed_data_survives_every_power_loss() {
    for (seed, tearing) in (0..100).zip(Tearing::ALL.iter().cycle()) {
        let mut image = image();
        do_all(&mut image, write(7, 0, 2));
        do_all(&mut image, Change::Flush { area: AREA });
        do_all(&mut image, write(9, 2 * BLOCK_SIZE as u64, 2));
        image.power_cut(*tearing, &mut Random::new(seed, "cut"));
        let after = read_all(&image);
        assert!(after[..2 * BLOCK_SIZE].iter().all(|&byte| byte == 7), "seed {seed} {tearing:?}");
        assert!(after[4 * BLOCK_SIZE..].iter().all(|&byte| byte == 0));
    }
}

/// A commit makes only its own range durable, like a write with `RWF_DSYNC`.
#[test]
fn a_commit_makes_no_other_write_durable() {
    let mut image = image();
    do_all(&mut image, write(7, BLOCK_SIZE as u64, 1));
    do_all(&mut image, write(9, 0, 1));
    let flush = image.begin(Change::Flush { area: AREA }).unwrap();
    image.narrow(flush, &(0..BLOCK_SIZE as u64));
    image.end(flush);
    image.power_cut(Tearing::LoseAll, &mut Random::new(1, "cut"));
    let after = read_all(&image);
    assert_eq!([after[0], after[BLOCK_SIZE]], [9, 0]);
}

/// A flush does not cover a write that completes after the flush was submitted. Across seeds, the
/// write is lost, kept, and torn with gaps.
#[test]
fn any_part_of_unflushed_data_may_survive() {
    let mut lost = 0;
    let mut kept = 0;
    let mut prefix = 0;
    let mut gaps = 0;
    for seed in 0..200 {
        let mut image = image();
        let flush = image.begin(Change::Flush { area: AREA }).unwrap();
        do_all(&mut image, write(5, 0, 2));
        image.end(flush);
        assert!(read_all(&image)[..2 * BLOCK_SIZE].iter().all(|&byte| byte == 5), "cached");
        image.power_cut(Tearing::Shuffled, &mut Random::new(seed, "cut"));
        let sectors: Vec<bool> =
            read_all(&image).chunks(SECTOR_SIZE).take(16).map(|sector| sector[0] == 5).collect();
        let count = sectors.iter().filter(|there| **there).count();
        let is_prefix = sectors.iter().take(count).all(|there| *there);
        *(match (count, is_prefix) {
            (0, _) => &mut lost,
            (16, _) => &mut kept,
            (_, true) => &mut prefix,
            (_, false) => &mut gaps,
        }) += 1;
    }
    assert!(lost > 20 && kept > 20 && gaps > 50, "{lost} {kept} {prefix} {gaps}");
}

/// Without a flush between two writes, the later one may survive alone.
#[test]
fn writes_between_barriers_survive_in_any_order() {
    let happens = (0..100).any(|seed| {
        let mut image = image();
        do_all(&mut image, write(1, 0, 1));
        do_all(&mut image, write(2, BLOCK_SIZE as u64, 1));
        image.power_cut(Tearing::Shuffled, &mut Random::new(seed, "cut"));
        let after = read_all(&image);
        after[0] == 0 && after[BLOCK_SIZE] == 2
    });
    assert!(happens);
}

/// After a failed flush, reads still see the data, but it is lost at the next power loss.
#[test]
fn a_second_flush_does_not_repair_a_failed_one() {
    let mut image = image();
    do_all(&mut image, write(3, 0, 1));
    let flush = image.begin(Change::Flush { area: AREA }).unwrap();
    image.fail(flush);
    do_all(&mut image, Change::Flush { area: AREA });
    assert_eq!(read_all(&image)[0], 3);
    image.power_cut(Tearing::KeepAll, &mut Random::new(1, "cut"));
    assert_eq!(read_all(&image)[0], 0);
}

#[test]
fn data_rewritten_after_a_failed_flush_is_durable() {
    let mut image = image();
    do_all(&mut image, write(3, 0, 2));
    let flush = image.begin(Change::Flush { area: AREA }).unwrap();
    image.fail(flush);
    do_all(&mut image, write(4, 0, 1));
    let seen = |image: &DiskImage| [read_all(image)[0], read_all(image)[BLOCK_SIZE]];
    assert_eq!(seen(&image), [4, 3]);
    do_all(&mut image, Change::Flush { area: AREA });
    assert_eq!(seen(&image), [4, 3]);
    image.power_cut(Tearing::KeepAll, &mut Random::new(1, "cut"));
    assert_eq!(seen(&image), [4, 0]);
}

#[test]
fn invalid_requests_are_errors() {
    let mut image = image();
    let again = image.begin(Change::Create { area: AREA, size: SIZE });
    assert_eq!(again.unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
    let beyond = image.begin(write(1, SIZE, 1));
    assert_eq!(beyond.unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
    let nowhere = image.begin(Change::Flush { area: Area::Super });
    assert_eq!(nowhere.unwrap_err().kind(), std::io::ErrorKind::NotFound);
}

/// Flushes often enough to make all earlier data eligible for corruption.
fn age_blocks(image: &mut DiskImage) {
    for _ in 0..12 {
        do_all(image, write(1, 15 * BLOCK_SIZE as u64, 1));
        do_all(image, Change::Flush { area: AREA });
    }
}

/// Corruption changes one sector, or one block for misdirected and lost writes, and nothing else.
#[test]
fn corruption_changes_one_sector_or_block() {
    for rot in Rot::ALL {
        let mut random = Random::new(4, "rot");
        let mut image = image();
        let bytes: Vec<u8> = (0..8 * BLOCK_SIZE).map(|_| random.next_u64() as u8).collect();
        do_all(&mut image, Change::Write { area: AREA, offset: 0, sheets: to_blocks(&bytes) });
        do_all(&mut image, Change::Flush { area: AREA });
        age_blocks(&mut image);
        let before = read_all(&image);
        let (_, place) = (0..20).find_map(|_| image.rot(*rot, &mut random)).unwrap();
        let after = read_all(&image);
        let place = place as usize;
        assert_eq!(before[..place], after[..place]);
        let is_whole = matches!(rot, Rot::Misdirect | Rot::Stale);
        let size = if is_whole { BLOCK_SIZE } else { SECTOR_SIZE };
        assert_eq!(before[place + size..], after[place + size..]);
        assert_ne!(before, after, "{rot:?}");
        let block = place / BLOCK_SIZE * BLOCK_SIZE;
        let bad = |image: &DiskImage| image.bad(AREA, block as u64, BLOCK_SIZE).collect::<Vec<_>>();
        assert_eq!(bad(&image), [*rot], "the block is reported as corrupt");
        do_all(&mut image, write(2, block as u64, 1));
        do_all(&mut image, Change::Flush { area: AREA });
        assert_eq!(bad(&image), [], "a rewritten block is intact");
    }
}

#[test]
fn a_lost_write_exposes_the_previous_contents() {
    let mut image = image();
    for byte in [3, 4] {
        do_all(&mut image, write(byte, 0, 1));
        do_all(&mut image, Change::Flush { area: AREA });
    }
    age_blocks(&mut image);
    let mut random = Random::new(9, "rot");
    while read_all(&image)[0] == 4 {
        image.rot(Rot::Stale, &mut random);
    }
    assert!(read_all(&image)[..BLOCK_SIZE].iter().all(|&byte| byte == 3));
}

/// Corruption at the tail would be indistinguishable from a torn write.
#[test]
fn the_log_tail_is_not_corrupted() {
    let mut image = image();
    do_all(&mut image, write(3, 0, 8));
    do_all(&mut image, Change::Flush { area: AREA });
    let mut random = Random::new(5, "rot");
    let none = (0..50).all(|_| Rot::ALL.iter().all(|rot| image.rot(*rot, &mut random).is_none()));
    assert!(none);
}

async fn next(disk: &mut SimDisk) -> Vec<Completion> {
    let mut completions = Vec::new();
    poll_fn(|context| disk.poll(context, &mut completions)).await;
    completions
}

async fn finish(disk: &mut SimDisk, operation: Operation) -> Completion {
    disk.submit(Ticket(1), operation);
    next(disk).await.pop().unwrap()
}

fn filled(byte: u8) -> Buffer {
    let mut buffer = Buffer::zeroed(BLOCK_SIZE);
    buffer.fill(byte);
    buffer
}

#[test]
fn a_healthy_drive_returns_what_was_written() {
    evenkeel_runtime::block_on(async {
        let drive = Drive::new(&Random::new(1, "disk"));
        let mut disk = drive.open();
        assert!(
            finish(&mut disk, Operation::Create { area: AREA, size: SIZE }).await.result.is_ok()
        );
        let write = Operation::Write { area: AREA, offset: 0, buffer: filled(6) };
        assert!(finish(&mut disk, write).await.result.is_ok());
        assert!(finish(&mut disk, Operation::Flush { area: AREA }).await.result.is_ok());
        drive.power_cut(Tearing::LoseAll);
        let mut disk = drive.open();
        assert_eq!(disk.areas().unwrap(), [(AREA, SIZE)]);
        let read = Operation::Read { area: AREA, offset: 0, buffer: Buffer::zeroed(BLOCK_SIZE) };
        assert_eq!(finish(&mut disk, read).await.buffer.unwrap()[..], filled(6)[..]);
        assert_eq!(drive.counts()["write"], 1);
    });
}

/// Ends the fault in each possible way, then cuts power.
#[test]
fn ignored_flushes_lose_data_only_on_request() {
    type End = fn(&Drive);
    let ends: [(End, u8); 4] = [
        (|drive| assert!(drive.lose_ignored_flushes(Tearing::LoseAll)), 0),
        (Drive::resume_flushes, 6),
        (|drive| drop(drive.open()), 6),
        (|_| (), 6),
    ];
    evenkeel_runtime::block_on(async move {
        for (end, left) in ends {
            let drive = Drive::new(&Random::new(1, "disk"));
            let mut disk = drive.open();
            finish(&mut disk, Operation::Create { area: AREA, size: SIZE }).await.result.unwrap();
            assert!(!drive.start_ignoring_flushes(), "the node has not finished recovery");
            drive.mark_serving();
            assert!(drive.start_ignoring_flushes());
            let commit = Operation::Commit { area: AREA, offset: 0, buffer: filled(6) };
            finish(&mut disk, commit).await.result.unwrap();
            assert_eq!(read_all(&drive.image())[0], 6);
            end(&drive);
            drive.power_cut(Tearing::LoseAll);
            assert_eq!((read_all(&drive.image())[0], drive.ignores_flushes()), (left, false));
            assert_eq!(drive.is_fault_free(), left != 0);
        }
    });
}

/// A killed node's handle cannot write, either directly or from its destructor.
#[test]
fn a_handle_of_an_older_incarnation_is_disconnected() {
    evenkeel_runtime::block_on(async {
        let drive = Drive::new(&Random::new(1, "disk"));
        let mut old = drive.open();
        finish(&mut old, Operation::Create { area: AREA, size: SIZE }).await.result.unwrap();
        drive.power_cut(Tearing::LoseAll);
        old.submit(Ticket(2), Operation::Write { area: AREA, offset: 0, buffer: filled(1) });
        assert!(old.areas().is_err());
        drop(old);
        assert_eq!(read_all(&drive.image())[0], 0);
    });
}

/// Each wrong read is also counted.
#[test]
fn reads_return_wrong_data_only_after_recovery() {
    evenkeel_runtime::block_on(async {
        let drive = Drive::new(&Random::new(1, "disk"));
        let mut disk = drive.open();
        finish(&mut disk, Operation::Create { area: AREA, size: SIZE }).await.result.unwrap();
        for block in 0..2_u8 {
            let offset = u64::from(block) * BLOCK_SIZE as u64;
            let write = Operation::Write { area: AREA, offset, buffer: filled(block + 1) };
            finish(&mut disk, write).await.result.unwrap();
        }
        finish(&mut disk, Operation::Flush { area: AREA }).await.result.unwrap();
        let flips = Kind::ReadFlip;
        let misdirected = Kind::ReadMisdirected;
        drive.set_faults(DiskFaults {
            read_flips_ppm: 500_000,
            reads_misdirected_ppm: 500_000,
            ..DiskFaults::default()
        });
        let mut wrong = [0, 0];
        for (is_serving, wrong) in [false, true].into_iter().zip(&mut wrong) {
            if is_serving {
                drive.mark_serving();
            }
            for _ in 0..100 {
                let buffer = Buffer::zeroed(BLOCK_SIZE);
                let read = Operation::Read { area: AREA, offset: 0, buffer };
                let buffer = finish(&mut disk, read).await.buffer.unwrap();
                *wrong += u64::from(buffer[..] != filled(1)[..]);
            }
        }
        assert_eq!(wrong[0], 0);
        let triggered = drive.triggered();
        assert!(
            wrong[1] > 20 && triggered[&flips] > 5 && triggered[&misdirected] > 5,
            "{wrong:?} {triggered:?}"
        );
        assert!(wrong[1] <= triggered[&flips] + triggered[&misdirected]);
    });
}

/// Covers a full drive, a flush error and the end of a stall.
#[test]
fn injected_faults_reach_the_caller() {
    evenkeel_runtime::block_on(async {
        let drive = Drive::new(&Random::new(1, "disk"));
        let mut disk = drive.open();
        drive.set_faults(DiskFaults { size_max: SIZE, ..DiskFaults::default() });
        finish(&mut disk, Operation::Create { area: AREA, size: SIZE }).await.result.unwrap();
        let full = Operation::Create { area: Area::Segment(1), size: SIZE };
        let error = finish(&mut disk, full).await.result.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
        drive.set_faults(DiskFaults { flush_errors_ppm: 1_000_000, ..DiskFaults::default() });
        assert!(finish(&mut disk, Operation::Flush { area: AREA }).await.result.is_err());
        assert_eq!(drive.triggered(), [(Kind::DiskFull, 1), (Kind::FlushError, 1)].into());
        drive.set_faults(DiskFaults { stall: Duration::from_secs(3600), ..DiskFaults::default() });
        disk.submit(Ticket(3), Operation::Flush { area: AREA });
        drive.set_faults(DiskFaults::default());
        assert!(next(&mut disk).await[0].result.is_ok(), "the stall is over");
        assert_eq!(drive.triggered()[&Kind::DiskHung], 1);
    });
}

/// Detects an engine that keeps its incarnation after a crash and writes the same position again.
#[test]
#[should_panic(expected = "incarnation 7 overwrites block 1 of Segment(1) with different bytes")]
fn an_overwrite_by_the_same_incarnation_panics() {
    let mut state = Drive::new(&Random::new(1, "disk")).0;
    let state = Rc::get_mut(&mut state).unwrap().get_mut();
    let chunk = |incarnation: u8, fill: u8| {
        let mut bytes = Buffer::zeroed(2 * BLOCK_SIZE);
        bytes[BLOCK_SIZE..].fill(fill);
        bytes[INCARNATION_AT] = incarnation;
        bytes
    };
    let mut write = |area, offset, bytes: &Buffer| {
        state.check_overwrite(area, offset, bytes, &to_blocks(bytes))
    };
    write(Area::Super, 0, &chunk(6, 1));
    write(Area::Super, 0, &chunk(6, 2));
    write(Area::Segment(1), 0, &chunk(6, 1));
    write(Area::Segment(1), 0, &chunk(6, 1));
    write(Area::Segment(1), 0, &chunk(7, 2)); // A later incarnation may overwrite.
    write(Area::Segment(1), 0, &chunk(7, 3));
}

fn to_blocks(bytes: &[u8]) -> Vec<Block> {
    let mut buffer = Buffer::zeroed(bytes.len());
    buffer.copy_from_slice(bytes);
    Block::of(&buffer)
}
