//! What is read off a real log and its index, and planned for them. In segments of this size pages take nine
//! quarters of their bytes, and each key here has 32 bytes in a page: all figures can be followed by hand.

use std::task::{Context, Waker};

use super::super::*;
use crate::disk::memory::{MemoryDisk, finish};
use crate::store::{Eviction, StoreOptions, Tier};
use crate::{Checkpoint, Identity, Options};

const SEGMENT: u64 = 64 * 1024;
const SLOTS: Range<u16> = 0..64;
const NONE: BTreeSet<u32> = BTreeSet::new();

struct Log {
    engine: Engine,
    store: Store,
}

fn record(kind: RecordKind, payload: &[u8]) -> Record<'_> {
    Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload }
}

impl Log {
    /// Of `count_max` segments, so many are full of what nobody needs.
    fn new(count: u64, count_max: u64) -> Log {
        let log_size_max = count_max * SEGMENT;
        let options =
            Options { segment_size: SEGMENT, log_size_max, compress: false, ..Options::default() };
        let identity = Identity { cluster: 1, node: 1, name: "log".to_owned() };
        let mut engine =
            finish(Engine::create(Box::new(MemoryDisk::new()), options, identity)).unwrap();
        for _ in 0..count {
            engine.append(&record(RecordKind::Entry, &[1; 63_000])).unwrap();
            while engine.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready() {
            }
        }
        let (tier, eviction) = (Tier::BackedByLog, Eviction::Fifo);
        let mut store =
            Store::new(StoreOptions { tier, memory_bytes_max: 0, eviction, slot_of: |_| 0 });
        store.track_changes(&[SLOTS]);
        Log { engine, store }
    }

    /// In each of these segments a key needs so many bytes.
    fn needs(mut self, segments: Range<u32>, size: u32) -> Log {
        for segment in segments {
            let key = (self.store.len() as u32).to_le_bytes();
            self.store.put_away(0, &key, size, 1, 0, (Location { segment, offset: 0, size }, 0));
        }
        self
    }

    /// What has changed is in a page that takes so much of the first segment.
    fn with_page(mut self, size: u32) -> Log {
        let page = Location { segment: 1, offset: 0, size };
        self.store.write_pages(&SLOTS, 0, &mut |_| Ok(page)).unwrap();
        self
    }

    fn plan(&self, owed: u64) -> Option<Plan> {
        Planner::default().plan(&self.engine, &self.store, &NONE, owed)
    }
}

#[test]
fn room_is_kept_for_the_next_checkpoint_and_for_what_gives_room_back() {
    let Log { mut engine, store } = Log::new(10, 20).needs(2..4, 16_384);
    let to_move = 10 * SEGMENT - 2 * 1_000 - 144;
    // Pages of a segment with four such keys, of the one bucket, and of a sixth of all keys.
    let kept = 288 + 144 + 10;
    assert_eq!(Room::of(&engine, &store, 1_000), Room { to_move, to_put: to_move - kept });
    engine.grant_room(9 * SEGMENT);
    let granted = Room { to_move: to_move + 2 * SEGMENT, to_put: to_move - kept };
    assert_eq!(Room::of(&engine, &store, 1_000), granted, "what is granted is not for puts");
}

/// Goal: a share ends with its bytes, less what names take, and where the room for deletes or what is granted begins.
#[test]
fn a_share_is_used_up_and_has_a_floor() {
    // Names take a 32nd of what is alive.
    let Log { mut engine, store } = Log::new(10, 20).needs(2..4, 1_024);
    let share = Share::of(&engine, &store, &Plan { share: 17_000, ..Plan::default() });
    let room = |to_move| Room { to_move, to_put: 0 };
    let floor = 3 * SEGMENT;
    assert_eq!([7_999, 8_000].map(|owed| share.is_left(&engine, room(floor), owed)), [true, false]);
    assert!(!share.is_left(&engine, room(floor - 1), 0));
    engine.grant_room(9 * SEGMENT);
    let floor = floor + 2 * SEGMENT;
    assert_eq!([floor, floor - 1].map(|it| share.is_left(&engine, room(it), 0)), [true, false]);

    engine.append(&record(RecordKind::Entry, &[1; 16_000])).unwrap();
    while engine.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready() {}
    assert!(!share.is_left(&engine, room(floor), 0));
}

#[test]
fn bases_take_half_of_what_a_share_leaves() {
    let Log { engine, store } = Log::new(8, 20);
    let usual = |share| {
        allowance(&engine, &store, 0, &Plan { is_short: true, share, ..Plan::default() }).usual
    };
    assert_eq!([0, SEGMENT].map(usual), [u64::MAX, 4 * SEGMENT]);
}

#[test]
fn a_checkpoint_writes_anew_what_fits_beside_the_room_for_deletes() {
    let Log { engine, store } = Log::new(8, 20);
    let usual = Allowance { room: 4 * SEGMENT, usual: SEGMENT / 2, is_short: false };
    assert_eq!(allowance(&engine, &store, 0, &Plan::default()), usual);
    let usual = |count_max| {
        let Log { engine, store } = Log::new(8, count_max).needs(1..2_001, 1);
        allowance(&engine, &store, 0, &Plan::default()).usual
    };
    assert_eq!(
        [usual(60), usual(100)],
        [SEGMENT / 2, 2_000 * 32],
        "what deltas take, if room is ample"
    );
}

#[test]
fn many_small_deltas_are_borne_longer_while_room_is_short() {
    let count_until_due = |(is_short, size)| {
        let mut log = Log::new(2, 20);
        for count in 1.. {
            log = log.needs(1..2, size).with_page(1);
            log.store.choose_bases(Allowance { room: u64::MAX, usual: u64::MAX, is_short });
            if log.store.change_bytes() != 0 {
                return count;
            }
        }
        unreachable!("there is no end to counting")
    };
    assert_eq!([(false, 256), (true, 256)].map(count_until_due), [16, 64]);
    assert_eq!(count_until_due((true, 250)), 16, "the index is more than an eighth of all");
}

#[test]
fn a_page_that_cannot_be_read_needs_room_for_its_bucket() {
    let Log { mut store, .. } = Log::new(4, 20).needs(2..4, 100).with_page(64);
    assert_eq!(repair_size(&store, 50, SEGMENT), 100);
    store.replace_pages(1, |_| false);
    assert_eq!(repair_size(&store, 50, SEGMENT), 100 + 144);
}

#[test]
fn what_is_spoiled_or_still_written_is_no_candidate() {
    let Log { engine, store } = Log::new(4, 20).needs(1..2, 700).needs(2..3, 500);
    let spoiled = BTreeSet::from([2]);
    let first = Candidate { segment: 1, size: SEGMENT, live: 700, index: 32, age: 3 };
    let third = Candidate { segment: 3, size: SEGMENT, live: 0, index: 0, age: 1 };
    assert_eq!(candidates(&engine, &store, &spoiled), [first, third]);
    let Situation { used, live, replay, .. } = situation(&engine, &store, &spoiled, 0);
    assert_eq!((used, live, replay), (3 * SEGMENT, 700, 4 * SEGMENT));
}

#[test]
fn what_lies_aside_is_not_replayed() {
    let Log { mut engine, store } = Log::new(4, 20);
    engine.append_aside(&record(RecordKind::Moved, b"cold")).unwrap();
    let Situation { used, replay, .. } = situation(&engine, &store, &NONE, 0);
    assert_eq!((used, replay), (5 * SEGMENT, 4 * SEGMENT));
}

#[test]
fn victims_leave_room_for_the_checkpoint_behind_them() {
    let Log { engine, store } = Log::new(9, 12).needs(1..9, 30_000);
    assert_eq!(victims(&engine, &store, &NONE, 0, u64::MAX), [1, 2], "one segment may be taken");
}

#[test]
fn what_a_checkpoint_appends_again_is_gained_as_well() {
    let log = Log::new(10, 40).needs(1..11, 32_768);
    let count = |owed| log.plan(owed).unwrap().victims.len();
    assert_eq!([count(0), count(SEGMENT / 2)], [6, 8], "three segments, and then four");
}

#[test]
fn only_a_cycle_with_victims_and_no_hurry_can_have_been_in_vain() {
    let twice = |log: Log| {
        let mut planner = Planner::default();
        let plans = [(); 2].map(|()| planner.plan(&log.engine, &log.store, &NONE, 0).is_some());
        (plans, planner.futile)
    };
    assert_eq!(twice(Log::new(10, 40)), ([true, false], 1));
    assert_eq!(twice(Log::new(10, 12)), ([true, true], 0), "room is short");
    assert_eq!(twice(Log::new(17, 40).needs(1..18, 63_000)), ([true, true], 0), "replay is long");
}

#[test]
fn a_log_without_room_to_move_is_granted_enough_for_one_segment() {
    let half_full = |count| Log::new(count, 12).needs(1..count as u32, 30_000);
    let grant = 10 * 72 + 30_000 + 2 * 32;
    assert_eq!(
        half_full(11).plan(0),
        Some(Plan { victims: vec![1], is_short: true, grant, share: 0 })
    );
    assert_eq!(half_full(5).plan(0), None);
}

/// Goal: a log without room gives its dead segments back, though what is alive counts for more than all of it: so do
/// small values in records of many.
#[test]
fn what_would_grow_by_being_copied_does_not_hide_what_is_dead() {
    let log = Log::new(8, 12).needs(1..5, 150_000);
    assert_eq!(
        log.plan(0),
        Some(Plan { victims: vec![5, 6, 7], is_short: true, grant: 0, share: 0 })
    );
}

#[test]
fn stale_pages_are_granted_room_only_where_there_is_none_for_them() {
    let stale = |count, size| Log::new(count, 12).needs(2..10, 65_000).with_page(size);
    let renewal = |grant| Some(Plan { victims: Vec::new(), is_short: true, grant, share: 0 });
    assert_eq!(stale(9, 66_000).plan(50), renewal(100 + 8 * 72));
    assert_eq!(stale(8, 66_000).plan(50), renewal(0));
    assert_eq!(stale(9, 65_000).plan(50), None, "less than a segment would be gained");
}

#[test]
fn room_is_granted_if_less_than_half_of_what_is_stale_can_be_had_without() {
    let Log { engine, store } = Log::new(9, 12).needs(2..3, 100).with_page(70_032);
    let situation = situation(&engine, &store, &NONE, 0);
    let is_granted = |stale| renewal(&Situation { stale, ..situation }, &store, 0).is_some();
    assert_eq!([34_999, 35_000].map(is_granted), [true, false]);
}

/// Goal: what waits for a pin is no garbage to be had, and what is spoiled too is left out once.
#[test]
fn segments_that_are_leaving_are_not_used() {
    let Log { mut engine, store } = Log::new(6, 0);
    let (_pin, start, upto) = (engine.pin(), engine.mark(), engine.durable());
    engine.commit_checkpoint(Checkpoint { start, upto, aside_upto: 0, victims: vec![1, 2] });
    while engine.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready() {}
    assert_eq!(engine.leaving_count(), 2);
    let used = |spoiled| situation(&engine, &store, &spoiled, 0).used / SEGMENT;
    assert_eq!([NONE, [2, 3].into()].map(used), [4, 3]);
}

/// Goal: a checkpoint is due after the same work for a restart, be that many records or large ones, and later with a
/// large index.
#[test]
fn a_replay_is_long_above_a_limit() {
    let count_until_long = |Log { mut engine, store }: Log, size| {
        let payload = vec![1; size];
        let is_long_after = |_: &u32| {
            engine.append(&record(RecordKind::Entry, &payload)).unwrap();
            is_replay_long(&engine, &store)
        };
        (1..).find(is_long_after).unwrap()
    };
    assert_eq!(count_until_long(Log::new(0, 0), 0), 131_073);
    assert_eq!(count_until_long(Log::new(0, 0), 32_768 - 256), 1_025);
    let large = |budget| {
        let mut large = Log::new(0, 0);
        large.store.set_memory_bytes_max(budget);
        for number in 0..1_100_u32 {
            let (key, home) = (number.to_le_bytes().repeat(16_377), Location::default());
            large.store.put_away(0, &key, 0, 1, 0, (home, 0)); // 64 KiB in a page.
        }
        large
    };
    assert_eq!(count_until_long(large(1 << 30), 32_768 - 256), 1_101);
    assert_eq!(count_until_long(large(1_050 << 16), 32_768 - 256), 1_051);
}

#[test]
fn what_is_needed_of_a_record_is_moved_once() {
    let Log { mut engine, mut store } = Log::new(2, 20).needs(2..3, 100).with_page(64);
    let mut batch = BatchBuilder::new(&[]);
    batch.put(b"dead", b"old", 0);
    batch.put(&0_u32.to_le_bytes(), b"value", 0);
    let (batch, home) = (batch.finish(), Location { segment: 2, offset: 500, size: 100 });
    store.put_away(0, &0_u32.to_le_bytes(), 5, 2, 0, (home, 1));
    let page = Location { segment: 1, offset: 0, size: 64 };
    let mut copied = 0;
    for (record, place) in
        [(record(RecordKind::Entry, &batch), home), (record(RecordKind::Page, b"keys"), page)]
    {
        let mut again =
            || relocate(&mut engine, &mut store, &record, place, &SLOTS, |_| 0).unwrap();
        copied += again();
        assert_eq!(again(), 0);
    }
    let live: Vec<_> = store.live().iter().map(|(segment, live)| (*segment, live.bytes)).collect();
    assert_eq!(live, [(engine.aside_segment(), copied)]);
}
