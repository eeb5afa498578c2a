//! Tests of transient read errors during recovery. A later restart may read more than an earlier
//! one, and must not undo what happened in between.

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::{Checkpoint, Engine, Event, Location, Options, Record, RecordKind, Replay};

use crate::model::{Encoding, History, Run, SEGMENT_SIZE, drive, open, options};

/// A process run on a disk.
struct Process {
    disk: MemoryDisk,
    run: Run,
    replayed: Vec<Vec<u8>>,
    corrupt_count: usize,
}

impl Process {
    fn start(disk: MemoryDisk) -> Process {
        let options = Options { serve_with_holes: true, ..options(Encoding::PLAIN) };
        let (engine, opened, replayed) =
            open(&disk, options).expect("power").expect("the log opens");
        Process {
            disk,
            run: Run::new(engine, History::default()),
            replayed: replayed.0.into_iter().map(|(_, payload, _)| payload).collect(),
            corrupt_count: opened.map_or(0, |opened| opened.damaged.len()),
        }
    }

    /// Starts a process that reads `seen` at this position during recovery only.
    fn start_with_misread(disk: MemoryDisk, segment: u32, offset: usize, seen: &[u8]) -> Process {
        let area = Area::Segment(segment);
        let intact = disk.bytes(area);
        disk.overwrite(area, offset, seen);
        let process = Process::start(disk);
        process.disk.overwrite(area, offset, &intact[offset..][..seen.len()]);
        process
    }

    /// Commits the payloads in one chunk and returns the location of the last.
    fn commit(&mut self, payloads: &[&[u8]]) -> Location {
        let locations =
            payloads.iter().map(|payload| self.run.append_payload(payload).expect("free space"));
        let last = locations.reduce(|_, next| next).expect("there is a payload");
        self.run.settle().expect("no disk faults");
        last
    }

    fn checkpoint(&mut self, victims: Vec<u32>) -> Location {
        let start = self.run.engine.mark();
        let location = self.commit(&[b"checkpoint"]);
        let upto = self.run.engine.durable();
        let cold_upto = self.run.engine.cold_appended();
        self.run.engine.commit_checkpoint(Checkpoint { start, upto, cold_upto, victims });
        self.run.settle().expect("no disk faults");
        location
    }

    fn kill(self) -> MemoryDisk {
        self.disk.process_killed()
    }
}

const NOISE: &[u8] = &[0xa5; BLOCK_SIZE];

/// A chunk that was unreadable in one recovery does not displace the records that reused its
/// sequences.
#[test]
fn a_chunk_that_becomes_readable_again_displaces_nothing() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    first.commit(&[b"b", b"c"]);
    let mut second = Process::start_with_misread(first.kill(), 1, BLOCK_SIZE, NOISE);
    assert_eq!(second.corrupt_count, 1);
    second.commit(&[b"d"]);
    second.commit(&[b"e"]);
    let third = Process::start(second.kill());
    assert_eq!((third.replayed.concat(), third.corrupt_count), (b"ade".to_vec(), 1));
}

/// The log must not continue at the end of an empty file. A completely lost first write looks torn
/// once, to a process that then stops cleanly without appending.
#[test]
fn a_clean_stop_after_a_blank_segment_is_not_continued() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    let mut second = Process::start(first.kill());
    let segment = second.commit(&[b"lost"]).segment;
    let disk = second.kill();
    disk.overwrite(Area::Segment(segment), 0, &[0; BLOCK_SIZE]);
    let third = Process::start_with_misread(disk, segment, BLOCK_SIZE, NOISE);
    drive(third.run.engine.close()).expect("power").expect("no disk faults");
    let mut fourth = Process::start(third.disk);
    fourth.commit(&[b"b"]);
    assert_eq!(Process::start(fourth.kill()).replayed.concat(), b"ab");
}

/// A segment that the index needs is not recycled when its only header is unreadable. It is a
/// recycled file with one value, before a checkpoint.
#[test]
fn a_segment_that_looks_blank_is_kept_while_it_is_needed() {
    let mut first = Process::start(MemoryDisk::new());
    while first.commit(&[b"old"]).segment == 1 {}
    let old_content = first.disk.bytes(Area::Segment(1));
    let mut second = Process::start(first.kill());
    let value = second.commit(&[b"value"]);
    second.disk.overwrite(Area::Segment(value.segment), BLOCK_SIZE, &old_content[BLOCK_SIZE..]);
    let mut third = Process::start(second.disk.process_killed());
    third.checkpoint(Vec::new());
    let mut fourth = Process::start_with_misread(third.kill(), value.segment, 0, NOISE);
    fourth.run.engine.release_unneeded(|segment| segment == value.segment);
    assert_eq!(fourth.run.engine.durable_end(value.segment), 0, "scrubbing sees no data");
    for _ in 0..8 {
        let filled = fourth.commit(&[b"new"]).segment;
        while fourth.commit(&[b"new"]).segment == filled {}
        fourth.checkpoint(vec![filled]);
    }
    let mut fifth = Process::start(fourth.kill());
    let ticket = fifth.run.engine.read(value);
    let events = fifth.run.settle().expect("no disk faults");
    assert!(events.contains(&Event::Read { ticket, result: Ok("value".into()) }), "{events:?}");
}

/// A `Replay` that requests records by location, like the pages of a checkpoint.
struct PageFetcher(Vec<Location>);

impl Replay for PageFetcher {
    fn record(&mut self, _: &Record<'_>, _: Location) {}

    fn wanted(&mut self, _last: bool) -> Vec<Location> {
        std::mem::take(&mut self.0)
    }
}

/// A segment after the start of replay is also kept if its only header is unreadable. It is a cold
/// segment with a checkpoint's only page.
#[test]
fn a_segment_that_looks_blank_is_kept_while_it_has_a_page() {
    let mut first = Process::start(MemoryDisk::new());
    while first.commit(&[b"old"]).segment == 1 {}
    let kind = RecordKind::Page;
    let payload = &b"page"[..];
    let record = Record { kind, stream: 1, position: 0, stamp: [0, 0], commit: 0, payload };
    let (_, page) = first.run.engine.append_cold(&record).expect("free space");
    first.checkpoint(Vec::new());
    assert!(first.run.engine.start_segment() < page.segment);
    let disk = first.kill();
    let area = Area::Segment(page.segment);
    disk.overwrite(area, BLOCK_SIZE, &disk.bytes(Area::Segment(1))[BLOCK_SIZE..]);
    let intact = disk.bytes(area);
    disk.overwrite(area, 0, NOISE);
    let options = Options { serve_with_holes: true, ..options(Encoding::PLAIN) };
    let opened = drive(Engine::open(Box::new(disk.clone()), options, &mut PageFetcher(vec![page])));
    let (engine, _) = opened.expect("power").expect("the log opens");
    disk.overwrite(area, 0, &intact[..BLOCK_SIZE]);
    let run = Run::new(engine, History::default());
    let mut second = Process { disk, run, replayed: Vec::new(), corrupt_count: 0 };
    while second.commit(&[b"new"]).segment < page.segment + 3 {}
    let mut third = Process::start(second.kill());
    let ticket = third.run.engine.read(page);
    let events = third.run.settle().expect("no disk faults");
    assert!(events.contains(&Event::Read { ticket, result: Ok("page".into()) }), "{events:?}");
}

/// The replay weight survives a restart, and a checkpoint reduces it to the records after its mark.
#[test]
fn the_replay_weight_survives_a_restart() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a", b"bc"]);
    first.commit(&[b"def"]);
    let weight = 6 + 3 * 256 + 2 * BLOCK_SIZE as u64;
    assert_eq!(first.run.engine.replay_weight(), weight);
    let mut second = Process::start(first.kill());
    assert_eq!(second.run.engine.replay_weight(), weight);
    second.checkpoint(Vec::new());
    assert_eq!(second.run.engine.replay_weight(), 10 + 256 + BLOCK_SIZE as u64);
}

/// Nothing is written before the start of replay, even if the segment of that start is lost.
#[test]
fn the_log_continues_after_a_lost_start_segment() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    let segment = first.checkpoint(Vec::new()).segment;
    let disk = first.kill();
    disk.remove(Area::Segment(segment));
    let mut second = Process::start(disk);
    second.commit(&[b"b"]);
    assert_eq!(Process::start(second.kill()).replayed.concat(), b"b");
}

/// A file that was renamed but not yet zeroed is not reported as corrupt, even if its old header
/// was corrupt.
#[test]
fn corrupt_old_content_beyond_the_high_water_mark_is_ignored() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    let mut disk = first.kill();
    disk.put(Area::Segment(2), SEGMENT_SIZE);
    disk.overwrite(Area::Segment(2), 0, &NOISE.repeat(2));
    for (expected, next) in [("a", None), ("a", Some(b"b")), ("ab", None)] {
        let mut process = Process::start(disk);
        assert_eq!((process.replayed.concat(), process.corrupt_count), (expected.into(), 0));
        if let Some(next) = next {
            process.commit(&[next]);
        }
        disk = process.kill();
    }
}

/// Such a file is not reported after it is allocated either. The power fails at every step of the
/// first commit into it.
#[test]
fn corrupt_old_content_is_ignored_after_another_crash() {
    for steps in 0.. {
        let mut first = Process::start(MemoryDisk::new());
        first.commit(&[b"a"]);
        let disk = first.kill();
        disk.put(Area::Segment(2), SEGMENT_SIZE);
        disk.overwrite(Area::Segment(2), 0, &NOISE.repeat(2));
        let mut second = Process::start(disk);
        second.disk.fail_power_after(steps);
        second.commit(&[b"b"]);
        let third = Process::start(second.disk.power_cut(|_, _| false));
        assert_eq!(third.corrupt_count, 0, "after {steps} steps");
        if third.replayed.concat() == b"ab" {
            return;
        }
    }
}

/// An unreadable last commit is corruption rather than a torn tail, even in a recycled file, while
/// data that merely equals the fill pattern is not. Covers each block of the first and second
/// commit into the file.
#[test]
fn an_unreadable_block_is_not_treated_as_torn() {
    for (earlier_count, block) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let mut first = Process::start(MemoryDisk::new());
        while first.commit(&[&[0xbd; 2 * BLOCK_SIZE]]).segment < 4 {}
        let fresh = first.run.engine.log_segment();
        first.checkpoint((1..fresh).collect());
        let mut last = first.commit(&[&[1; BLOCK_SIZE]]);
        while first.run.engine.status().segments_recycled == 0 || BLOCK_SIZE < last.offset as usize
        {
            last = first.commit(&[&[1; BLOCK_SIZE]]);
        }
        for _ in 0..earlier_count {
            last = first.commit(&[&[2; BLOCK_SIZE]]);
        }
        let disk = first.kill();
        assert_eq!(Process::start(disk.process_killed()).corrupt_count, 0);
        let chunk = u64::from(last.offset) / BLOCK_SIZE as u64;
        disk.fail_reads_of(Area::Segment(last.segment), (chunk + block) * BLOCK_SIZE as u64);
        assert_eq!(Process::start(disk).corrupt_count, 1, "{last:?}, block {block}");
    }
}
