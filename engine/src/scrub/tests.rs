use std::task::{Context, Waker};

use super::*;
use crate::disk::Area;
use crate::disk::memory::{MemoryDisk, finish};
use crate::limits::SCAN_SIZE;
use crate::store::{Allowance, Eviction, StoreOptions, Tier};
use crate::{Checkpoint, Event, Identity, Options};

const SLOTS: Range<u16> = 0..64;

fn store() -> Store {
    let tier = Tier::BackedByLog;
    let eviction = Eviction::Fifo;
    let mut store =
        Store::new(StoreOptions { tier, memory_bytes_max: 0, eviction, slot_of: |_| 0 });
    store.track_changes(&[SLOTS]);
    store
}

/// Returns a finished check of segment 3 that found `live` keys and pages.
fn check(live: u64) -> SegmentCheck {
    SegmentCheck {
        segment: 3,
        is_open: false,
        next: None,
        end: 4_096,
        intact: Vec::new(),
        live,
        damaged: 0,
        chunks_end: 4_096,
        sequences: None,
    }
}

/// The pages of a partly written base are checked like any others: missing ones are noticed at
/// once, and intact ones do not count as lost when the base is complete.
#[test]
fn pages_of_a_partly_written_base_are_checked() {
    let mut store = store();
    let location = |segment| Location { segment, offset: 0, size: 64 };
    (0..3).for_each(|key| store.put_pointer(0, &[key], 0, 1, 0, (location(1), 0)));
    store.write_pages(&SLOTS, 0, &mut |_| Ok(location(2))).unwrap();
    store.replace_pages(2, |_| false);
    store.choose_bases(Allowance { room: u64::MAX, usual: 0, is_short: false });
    store.write_slice(&SLOTS, 0, &mut |_| Ok(location(3))).unwrap();
    let kind = RecordKind::Page;
    let page = Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload: b"" };
    let found = live_in(&store, &page, location(3), &SLOTS, |_| 0);
    assert!(check(0).has_missing_records(&store) && !check(found).has_missing_records(&store));
    while store.write_slice(&SLOTS, 0, &mut |_| Ok(location(4))).unwrap().is_some() {}
    assert!(!check(found).has_missing_records(&store));
}

/// A large hash slot is examined in steps without skipping or repeating a key. Here all keys are
/// lost.
#[test]
fn lost_keys_are_listed_in_batches() {
    let mut store = store();
    let pointer = Location { segment: 3, offset: 0, size: 64 };
    (0..10).for_each(|key| store.put_pointer(0, &[key], 0, 1, 0, (pointer, 0)));
    let mut next = Some(Rank::default());
    let mut steps = Vec::new();
    let mut keys = BTreeSet::new();
    while let Some(first) = next {
        let (lost, rest) = check(0).lost_in(&store, (0, first), 4).unwrap();
        steps.push(lost.len());
        keys.extend(lost.into_iter().map(|lost| lost.key));
        next = rest;
    }
    assert_eq!((steps, keys.len()), (vec![4, 4, 2], 10));
}

/// Creates a log of three segments of several pieces each, plus the start of a fourth.
fn log() -> (MemoryDisk, Engine) {
    let disk = MemoryDisk::new();
    let options =
        Options { segment_size: 3 * SCAN_SIZE as u64, compress: false, ..Options::default() };
    let identity = Identity { cluster: 1, node: 1, name: "one".to_owned() };
    let mut engine = finish(Engine::create(Box::new(disk.clone()), options, identity)).unwrap();
    while commit(&mut engine).segment < 4 {}
    (disk, engine)
}

fn commit(engine: &mut Engine) -> Location {
    let kind = RecordKind::State;
    let payload = &[7; 30_000];
    let record = Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload };
    let (_, location) = engine.append(&record).unwrap();
    settle(engine);
    location
}

fn settle(engine: &mut Engine) -> Vec<Event> {
    let mut events = Vec::new();
    while engine.poll(&mut Context::from_waker(Waker::noop()), &mut events).is_ready() {}
    events
}

/// Commits a checkpoint after all existing records.
fn checkpoint(engine: &mut Engine, victims: Vec<u32>) {
    let start = engine.mark();
    commit(engine);
    engine.commit_checkpoint(Checkpoint { start, upto: engine.durable(), cold_upto: 0, victims });
    settle(engine);
}

/// Checks the next segment completely.
fn next(pass: &mut Pass, engine: &mut Engine) -> Option<SegmentCheck> {
    let mut check = pass.next(engine, &store())?;
    while let Some(offset) = check.next() {
        engine.scan(check.segment(), offset);
        let Some(Event::Scanned { piece, .. }) = settle(engine).pop() else { panic!("no piece") };
        check.add_piece(&piece, &store(), |_| SLOTS, |_| 0);
    }
    Some(check)
}

/// Returns the corrupt segments, the segments preceded by a gap, and whether the tail is missing.
fn findings(engine: &mut Engine) -> (Vec<u32>, Vec<u32>, bool) {
    let mut pass = Pass::begin(engine, &store());
    let mut broken = Vec::new();
    let mut gaps = Vec::new();
    while let Some(check) = next(&mut pass, engine) {
        broken.extend(check.breaks_replay(engine).then_some(check.segment()));
        gaps.extend(pass.finish_segment(engine, &check).then_some(check.segment()));
    }
    (broken, gaps, pass.is_tail_missing(engine))
}

/// Covers an intact log, a flipped bit in a later piece, a missing segment and a missing tail.
#[test]
fn a_pass_finds_what_a_restart_would_miss() {
    let after = |segment, offset, bytes: &[u8]| {
        let (disk, mut engine) = log();
        disk.overwrite(Area::Segment(segment), offset, bytes);
        findings(&mut engine)
    };
    assert_eq!(after(1, 0, &[]), (vec![], vec![], false));
    assert_eq!(after(2, 2 * SCAN_SIZE + 9_000, &[8]), (vec![2], vec![], false));
    assert_eq!(after(2, 0, &vec![0; 3 * SCAN_SIZE]), (vec![], vec![3], false));
    assert_eq!(after(4, 0, &vec![0; SCAN_SIZE]), (vec![4], vec![], true));
}

/// A checkpoint in the middle of a pass makes earlier corruption irrelevant for replay, and
/// released segments are not read.
#[test]
fn corruption_before_a_checkpoint_does_not_affect_replay() {
    let (disk, mut engine) = log();
    disk.overwrite(Area::Segment(2), 9_000, &[8]);
    let mut pass = Pass::begin(&engine, &store());
    let sizes = [1, 2, 3, 4].map(|segment| engine.durable_end(segment));
    assert_eq!(pass.bytes_left(&engine), sizes.iter().sum::<u64>());
    checkpoint(&mut engine, vec![1]);
    let [second, third] = [(); 2].map(|()| next(&mut pass, &mut engine).unwrap());
    assert_eq!((second.segment(), second.damaged(), third.damaged()), (2, 1, 0));
    assert!(
        !second.breaks_replay(&engine)
            && !pass.finish_segment(&engine, &third)
            && !pass.is_tail_missing(&engine)
    );
}
