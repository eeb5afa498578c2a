use std::task::{Context, Waker};

use super::*;
use crate::disk::Area;
use crate::disk::memory::{MemoryDisk, finish};
use crate::limits::SCAN_SIZE;
use crate::store::{Allowance, Eviction, StoreOptions, Tier};
use crate::{Checkpoint, Event, Identity, Options};

const SLOTS: Range<u16> = 0..64;

fn store() -> Store {
    let (tier, eviction) = (Tier::BackedByLog, Eviction::Fifo);
    let mut store =
        Store::new(StoreOptions { tier, memory_bytes_max: 0, eviction, slot_of: |_| 0 });
    store.track_changes(&[SLOTS]);
    store
}

/// At all of segment 3, in which so many bytes were found.
fn look(live: u64) -> Look {
    Look {
        segment: 3,
        is_open: false,
        next: None,
        end: 4_096,
        sound: Vec::new(),
        live,
        damaged: 0,
        chunks_end: 4_096,
        sequences: None,
    }
}

/// Goal: the first pages of a base are looked for like those of a whole one: sound ones are not taken for lost when it
/// is whole, and missing ones are noticed before. Method: a look between its first slice and the others.
#[test]
fn a_base_in_the_making_is_looked_for() {
    let mut store = store();
    let place = |segment| Location { segment, offset: 0, size: 64 };
    (0..3).for_each(|key| store.put_away(0, &[key], 0, 1, 0, (place(1), 0)));
    store.write_pages(&SLOTS, 0, &mut |_| Ok(place(2))).unwrap();
    store.replace_pages(2, |_| false);
    store.choose_bases(Allowance { room: u64::MAX, usual: 0, is_short: false });
    store.write_slice(&SLOTS, 0, &mut |_| Ok(place(3))).unwrap();
    let kind = RecordKind::Page;
    let page = Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload: b"" };
    let found = live_in(&store, &page, place(3), &SLOTS, |_| 0);
    assert!(look(0).is_short(&store) && !look(found).is_short(&store));
    while store.write_slice(&SLOTS, 0, &mut |_| Ok(place(4))).unwrap().is_some() {}
    assert!(!look(found).is_short(&store));
}

/// Goal: a large hash slot is gone through in steps, and no key is passed over or met twice. Method: all are lost.
#[test]
fn what_is_lost_is_found_a_few_keys_at_a_time() {
    let (mut store, home) = (store(), Location { segment: 3, offset: 0, size: 64 });
    (0..10).for_each(|key| store.put_away(0, &[key], 0, 1, 0, (home, 0)));
    let (mut next, mut steps, mut keys) = (Some(Rank::default()), Vec::new(), BTreeSet::new());
    while let Some(first) = next {
        let (lost, rest) = look(0).lost_in(&store, (0, first), 4).unwrap();
        steps.push(lost.len());
        keys.extend(lost.into_iter().map(|lost| lost.key));
        next = rest;
    }
    assert_eq!((steps, keys.len()), (vec![4, 4, 2], 10));
}

/// Three segments of several pieces each, and the beginning of a fourth.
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
    let (kind, payload) = (RecordKind::State, &[7; 30_000]);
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

/// A restart begins behind all that there is so far.
fn checkpoint(engine: &mut Engine, victims: Vec<u32>) {
    let start = engine.mark();
    commit(engine);
    engine.commit_checkpoint(Checkpoint { start, upto: engine.durable(), aside_upto: 0, victims });
    settle(engine);
}

/// The next segment, read to its end.
fn next(pass: &mut Pass, engine: &mut Engine) -> Option<Look> {
    let mut look = pass.next(engine, &store())?;
    while let Some(offset) = look.next() {
        engine.scan(look.segment(), offset);
        let Some(Event::Scanned { piece, .. }) = settle(engine).pop() else { panic!("no piece") };
        look.take(&piece, &store(), |_| SLOTS, |_| 0);
    }
    Some(look)
}

/// The segments that are broken, those before which something is missing, and whether something is at the end.
fn findings(engine: &mut Engine) -> (Vec<u32>, Vec<u32>, bool) {
    let (mut pass, mut broken, mut gaps) = (Pass::begin(engine, &store()), Vec::new(), Vec::new());
    while let Some(look) = next(&mut pass, engine) {
        broken.extend(look.is_broken(engine).then_some(look.segment()));
        gaps.extend(pass.took(engine, &look).then_some(look.segment()));
    }
    (broken, gaps, pass.is_short(engine))
}

/// Goal: whatever a restart would miss is found, and nothing else. Method: a sound log; one with a bit turned over in a
/// later piece; one that lacks a segment; one that lacks its end.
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

/// Goal: a restart misses nothing that a checkpoint has passed, and what was given up is not read. Method: one in the
/// middle of a pass through a damaged log.
#[test]
fn what_a_checkpoint_has_passed_is_not_missed() {
    let (disk, mut engine) = log();
    disk.overwrite(Area::Segment(2), 9_000, &[8]);
    let mut pass = Pass::begin(&engine, &store());
    let sizes = [1, 2, 3, 4].map(|segment| engine.durable_end(segment));
    assert_eq!(pass.bytes_left(&engine), sizes.iter().sum::<u64>());
    checkpoint(&mut engine, vec![1]);
    let [second, third] = [(); 2].map(|()| next(&mut pass, &mut engine).unwrap());
    assert_eq!((second.segment(), second.damaged(), third.damaged()), (2, 1, 0));
    assert!(!second.is_broken(&engine) && !pass.took(&engine, &third) && !pass.is_short(&engine));
}
