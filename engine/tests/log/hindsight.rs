//! A restart decides by what it can read. The next one may read more, and must not undo what was done since.

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::{Checkpoint, Engine, Event, Location, Options, Record, RecordKind, Replay};

use crate::model::{Dress, Ledger, Life, SEGMENT_SIZE, drive, open, options};

/// A process on a disk.
struct Process {
    disk: MemoryDisk,
    life: Life,
    replayed: Vec<Vec<u8>>,
    hole_count: usize,
}

impl Process {
    fn start(disk: MemoryDisk) -> Process {
        let options = Options { serve_with_holes: true, ..options(Dress::PLAIN) };
        let (engine, opened, replayed) = open(&disk, options).expect("power").expect("it opens");
        Process {
            disk,
            life: Life::new(engine, Ledger::default()),
            replayed: replayed.0.into_iter().map(|(_, payload, _)| payload).collect(),
            hole_count: opened.map_or(0, |opened| opened.damaged.len()),
        }
    }

    /// While it starts, something else is seen at this place.
    fn start_misled(disk: MemoryDisk, segment: u32, offset: usize, seen: &[u8]) -> Process {
        let area = Area::Segment(segment);
        let sound = disk.bytes(area);
        disk.overwrite(area, offset, seen);
        let process = Process::start(disk);
        process.disk.overwrite(area, offset, &sound[offset..][..seen.len()]);
        process
    }

    /// In one chunk; where the last one lies.
    fn commit(&mut self, payloads: &[&[u8]]) -> Location {
        let places =
            payloads.iter().map(|payload| self.life.append_payload(payload).expect("room"));
        let last = places.reduce(|_, next| next).expect("there is one");
        self.life.settle().expect("a sound disk");
        last
    }

    fn checkpoint(&mut self, victims: Vec<u32>) -> Location {
        let start = self.life.engine.mark();
        let place = self.commit(&[b"checkpoint"]);
        let upto = self.life.engine.durable();
        let aside_upto = self.life.engine.aside_appended();
        self.life.engine.commit_checkpoint(Checkpoint { start, upto, aside_upto, victims });
        self.life.settle().expect("a sound disk");
        place
    }

    fn kill(self) -> MemoryDisk {
        self.disk.process_killed()
    }
}

const NOISE: &[u8] = &[0xa5; BLOCK_SIZE];

/// Goal: a chunk that was a hole does not displace what was numbered anew since. Method: the last one is unreadable once.
#[test]
fn a_hole_that_heals_displaces_nothing() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    first.commit(&[b"b", b"c"]);
    let mut second = Process::start_misled(first.kill(), 1, BLOCK_SIZE, NOISE);
    assert_eq!(second.hole_count, 1);
    second.commit(&[b"d"]);
    second.commit(&[b"e"]);
    let third = Process::start(second.kill());
    assert_eq!((third.replayed.concat(), third.hole_count), (b"ade".to_vec(), 1));
}

/// Goal: the log does not go on at the end of a file that holds nothing. Method: a first write that is lost whole looks
/// torn once, to a process that stops cleanly without a record.
#[test]
fn a_clean_stop_behind_a_blank_segment_is_not_continued() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    let mut second = Process::start(first.kill());
    let segment = second.commit(&[b"lost"]).segment;
    let disk = second.kill();
    disk.overwrite(Area::Segment(segment), 0, &[0; BLOCK_SIZE]);
    let third = Process::start_misled(disk, segment, BLOCK_SIZE, NOISE);
    drive(third.life.engine.close()).expect("power").expect("a sound disk");
    let mut fourth = Process::start(third.disk);
    fourth.commit(&[b"b"]);
    assert_eq!(Process::start(fourth.kill()).replayed.concat(), b"ab");
}

/// Goal: a segment that the index needs is not written again because its only header could not be read. Method: one
/// value in a file that had another life, before a checkpoint.
#[test]
fn a_segment_that_looks_blank_is_kept_while_it_is_needed() {
    let mut first = Process::start(MemoryDisk::new());
    while first.commit(&[b"old"]).segment == 1 {}
    let earlier_life = first.disk.bytes(Area::Segment(1));
    let mut second = Process::start(first.kill());
    let value = second.commit(&[b"value"]);
    second.disk.overwrite(Area::Segment(value.segment), BLOCK_SIZE, &earlier_life[BLOCK_SIZE..]);
    let mut third = Process::start(second.disk.process_killed());
    third.checkpoint(Vec::new());
    let mut fourth = Process::start_misled(third.kill(), value.segment, 0, NOISE);
    fourth.life.engine.give_up_unneeded(|segment| segment == value.segment);
    assert_eq!(fourth.life.engine.durable_end(value.segment), 0, "who scrubs finds it missing");
    for _ in 0..8 {
        let filled = fourth.commit(&[b"new"]).segment;
        while fourth.commit(&[b"new"]).segment == filled {}
        fourth.checkpoint(vec![filled]);
    }
    let mut fifth = Process::start(fourth.kill());
    let ticket = fifth.life.engine.read(value);
    let events = fifth.life.settle().expect("a sound disk");
    assert!(events.contains(&Event::Read { ticket, result: Ok("value".into()) }), "{events:?}");
}

/// Fetches one record, as a checkpoint's page is fetched.
struct Wanting(Vec<Location>);

impl Replay for Wanting {
    fn record(&mut self, _: &Record<'_>, _: Location) {}

    fn wanted(&mut self, _last: bool) -> Vec<Location> {
        std::mem::take(&mut self.0)
    }
}

/// Goal: the same of a segment behind the start of replay. Method: a checkpoint's one page, aside.
#[test]
fn a_segment_that_looks_blank_is_kept_while_it_has_a_page() {
    let mut first = Process::start(MemoryDisk::new());
    while first.commit(&[b"old"]).segment == 1 {}
    let (kind, payload) = (RecordKind::Page, &b"page"[..]);
    let record = Record { kind, stream: 1, position: 0, stamp: [0, 0], commit: 0, payload };
    let (_, page) = first.life.engine.append_aside(&record).expect("room");
    first.checkpoint(Vec::new());
    assert!(first.life.engine.start_segment() < page.segment);
    let (disk, area) = (first.kill(), Area::Segment(page.segment));
    disk.overwrite(area, BLOCK_SIZE, &disk.bytes(Area::Segment(1))[BLOCK_SIZE..]);
    let sound = disk.bytes(area);
    disk.overwrite(area, 0, NOISE);
    let options = Options { serve_with_holes: true, ..options(Dress::PLAIN) };
    let opened = drive(Engine::open(Box::new(disk.clone()), options, &mut Wanting(vec![page])));
    let (engine, _) = opened.expect("power").expect("it opens");
    disk.overwrite(area, 0, &sound[..BLOCK_SIZE]);
    let life = Life::new(engine, Ledger::default());
    let mut second = Process { disk, life, replayed: Vec::new(), hole_count: 0 };
    while second.commit(&[b"new"]).segment < page.segment + 3 {}
    let mut third = Process::start(second.kill());
    let ticket = third.life.engine.read(page);
    let events = third.life.settle().expect("a sound disk");
    assert!(events.contains(&Event::Read { ticket, result: Ok("page".into()) }), "{events:?}");
}

/// Goal: what one restart had to replay the next one has, too; after a checkpoint, what lies behind its mark.
#[test]
fn a_restart_knows_what_it_has_replayed() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a", b"bc"]);
    first.commit(&[b"def"]);
    let weight = 6 + 3 * 256 + 2 * BLOCK_SIZE as u64;
    assert_eq!(first.life.engine.replay_weight(), weight);
    let mut second = Process::start(first.kill());
    assert_eq!(second.life.engine.replay_weight(), weight);
    second.checkpoint(Vec::new());
    assert_eq!(second.life.engine.replay_weight(), 10 + 256 + BLOCK_SIZE as u64);
}

/// Goal: nothing is written before the start of replay. Method: the segment in which that lies is lost.
#[test]
fn the_log_goes_on_behind_a_start_that_is_lost() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    let segment = first.checkpoint(Vec::new()).segment;
    let disk = first.kill();
    disk.remove(Area::Segment(segment));
    let mut second = Process::start(disk);
    second.commit(&[b"b"]);
    assert_eq!(Process::start(second.kill()).replayed.concat(), b"b");
}

/// Goal: a file that was renamed, and not yet cleared, is no damage. Method: one whose only header had rotted.
#[test]
fn rot_of_an_earlier_life_beyond_the_reach_is_no_hole() {
    let mut first = Process::start(MemoryDisk::new());
    first.commit(&[b"a"]);
    let mut disk = first.kill();
    disk.put(Area::Segment(2), SEGMENT_SIZE);
    disk.overwrite(Area::Segment(2), 0, &NOISE.repeat(2));
    for (expected, next) in [("a", None), ("a", Some(b"b")), ("ab", None)] {
        let mut process = Process::start(disk);
        assert_eq!((process.replayed.concat(), process.hole_count), (expected.into(), 0));
        if let Some(next) = next {
            process.commit(&[next]);
        }
        disk = process.kill();
    }
}

/// Goal: nor is it once it has been claimed. Method: the same file, and the power fails at every step of the first
/// commit into it.
#[test]
fn rot_of_an_earlier_life_is_no_hole_after_another_crash() {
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
        assert_eq!(third.hole_count, 0, "after {steps} steps");
        if third.replayed.concat() == b"ab" {
            return;
        }
    }
}

/// Goal: a last commit that cannot be read is a hole, and no torn tail, also in a file that had another life; what only
/// looks so is none. Method: each block of the first commit into such a file, and of the second.
#[test]
fn what_cannot_be_read_is_not_taken_for_torn() {
    for (earlier_count, block) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let mut first = Process::start(MemoryDisk::new());
        while first.commit(&[&[0xbd; 2 * BLOCK_SIZE]]).segment < 4 {}
        let fresh = first.life.engine.log_segment();
        first.checkpoint((1..fresh).collect());
        let mut last = first.commit(&[&[1; BLOCK_SIZE]]);
        while first.life.engine.status().segments_recycled == 0 || BLOCK_SIZE < last.offset as usize
        {
            last = first.commit(&[&[1; BLOCK_SIZE]]);
        }
        for _ in 0..earlier_count {
            last = first.commit(&[&[2; BLOCK_SIZE]]);
        }
        let disk = first.kill();
        assert_eq!(Process::start(disk.process_killed()).hole_count, 0);
        let chunk = u64::from(last.offset) / BLOCK_SIZE as u64;
        disk.fail_reads_of(Area::Segment(last.segment), (chunk + block) * BLOCK_SIZE as u64);
        assert_eq!(Process::start(disk).hole_count, 1, "{last:?}, block {block}");
    }
}
