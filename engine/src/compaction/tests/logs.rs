//! Tests of the planner against a real log and index. With this segment size, pages take 9/4 of
//! their size, and each key takes 32 bytes in a page, so all figures can be checked by hand.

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
    /// Creates a log limited to `count_max` segments, of which `count` are full of garbage.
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
        let tier = Tier::BackedByLog;
        let eviction = Eviction::Fifo;
        let mut store =
            Store::new(StoreOptions { tier, memory_bytes_max: 0, eviction, slot_of: |_| 0 });
        store.track_changes(&[SLOTS]);
        Log { engine, store }
    }

    /// Adds one key with `size` live bytes to each of these segments.
    fn with_live(mut self, segments: Range<u32>, size: u32) -> Log {
        for segment in segments {
            let key = (self.store.len() as u32).to_le_bytes();
            self.store.put_pointer(0, &key, size, 1, 0, (Location { segment, offset: 0, size }, 0));
        }
        self
    }

    /// Writes the changes to a page that takes `size` bytes of the first segment.
    fn with_page(mut self, size: u32) -> Log {
        let page = Location { segment: 1, offset: 0, size };
        self.store.write_pages(&SLOTS, 0, &mut |_| Ok(page)).unwrap();
        self
    }

    fn plan(&self, reserved: u64) -> Option<Plan> {
        Planner::default().plan(&self.engine, &self.store, &NONE, reserved)
    }
}

#[test]
fn headroom_is_kept_for_the_next_checkpoint_and_for_compaction() {
    let Log { mut engine, store } = Log::new(10, 20).with_live(2..4, 16_384);
    let to_move = 10 * SEGMENT - 2 * 1_000 - 144;
    // Pages for a segment of four such keys, for the only bucket, and for a sixth of all keys.
    let kept = 288 + 144 + 10;
    assert_eq!(Headroom::of(&engine, &store, 1_000), Headroom { to_move, to_put: to_move - kept });
    engine.grant_space(9 * SEGMENT);
    let granted = Headroom { to_move: to_move + 2 * SEGMENT, to_put: to_move - kept };
    assert_eq!(Headroom::of(&engine, &store, 1_000), granted, "granted space is not for puts");
}

/// The reserve ends when its bytes, minus index entries, are written, or when headroom falls to the
/// delete threshold plus granted space.
#[test]
fn a_write_reserve_is_used_up_and_has_a_floor() {
    // Index entries are 1/32 of the live bytes.
    let Log { mut engine, store } = Log::new(10, 20).with_live(2..4, 1_024);
    let share = WriteReserve::of(&engine, &store, &Plan { share: 17_000, ..Plan::default() });
    let headroom = |to_move| Headroom { to_move, to_put: 0 };
    let floor = 3 * SEGMENT;
    assert_eq!(
        [7_999, 8_000].map(|reserved| share.is_left(&engine, headroom(floor), reserved)),
        [true, false]
    );
    assert!(!share.is_left(&engine, headroom(floor - 1), 0));
    engine.grant_space(9 * SEGMENT);
    let floor = floor + 2 * SEGMENT;
    assert_eq!([floor, floor - 1].map(|it| share.is_left(&engine, headroom(it), 0)), [true, false]);

    engine.append(&record(RecordKind::Entry, &[1; 16_000])).unwrap();
    while engine.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready() {}
    assert!(!share.is_left(&engine, headroom(floor), 0));
}

#[test]
fn bases_take_half_of_the_headroom_beyond_the_write_reserve() {
    let Log { engine, store } = Log::new(8, 20);
    let usual = |share| {
        allowance(&engine, &store, 0, &Plan { is_short: true, share, ..Plan::default() }).usual
    };
    assert_eq!([0, SEGMENT].map(usual), [u64::MAX, 4 * SEGMENT]);
}

#[test]
fn a_checkpoint_rewrites_what_fits_above_the_delete_threshold() {
    let Log { engine, store } = Log::new(8, 20);
    let usual = Allowance { room: 4 * SEGMENT, usual: SEGMENT / 2, is_short: false };
    assert_eq!(allowance(&engine, &store, 0, &Plan::default()), usual);
    let usual = |count_max| {
        let Log { engine, store } = Log::new(8, count_max).with_live(1..2_001, 1);
        allowance(&engine, &store, 0, &Plan::default()).usual
    };
    assert_eq!(
        [usual(60), usual(100)],
        [SEGMENT / 2, 2_000 * 32],
        "the size of the deltas, if headroom is ample"
    );
}

#[test]
fn more_small_deltas_are_tolerated_while_headroom_is_low() {
    let count_until_due = |(is_short, size)| {
        let mut log = Log::new(2, 20);
        for count in 1.. {
            log = log.with_live(1..2, size).with_page(1);
            log.store.choose_bases(Allowance { room: u64::MAX, usual: u64::MAX, is_short });
            if log.store.change_bytes() != 0 {
                return count;
            }
        }
        unreachable!("the range is unbounded")
    };
    assert_eq!([(false, 256), (true, 256)].map(count_until_due), [16, 64]);
    assert_eq!(count_until_due((true, 250)), 16, "the index exceeds an eighth of the live bytes");
}

#[test]
fn an_unreadable_page_needs_space_for_its_bucket() {
    let Log { mut store, .. } = Log::new(4, 20).with_live(2..4, 100).with_page(64);
    assert_eq!(repair_size(&store, 50, SEGMENT), 100);
    store.replace_pages(1, |_| false);
    assert_eq!(repair_size(&store, 50, SEGMENT), 100 + 144);
}

#[test]
fn corrupt_and_open_segments_are_not_candidates() {
    let Log { engine, store } = Log::new(4, 20).with_live(1..2, 700).with_live(2..3, 500);
    let corrupt = BTreeSet::from([2]);
    let first = Candidate { segment: 1, size: SEGMENT, live: 700, index: 32, age: 3 };
    let third = Candidate { segment: 3, size: SEGMENT, live: 0, index: 0, age: 1 };
    assert_eq!(candidates(&engine, &store, &corrupt), [first, third]);
    let LogState { used, live, replay, .. } = state(&engine, &store, &corrupt, 0);
    assert_eq!((used, live, replay), (3 * SEGMENT, 700, 4 * SEGMENT));
}

#[test]
fn cold_segments_are_not_replayed() {
    let Log { mut engine, store } = Log::new(4, 20);
    engine.append_cold(&record(RecordKind::Moved, b"cold")).unwrap();
    let LogState { used, replay, .. } = state(&engine, &store, &NONE, 0);
    assert_eq!((used, replay), (5 * SEGMENT, 4 * SEGMENT));
}

#[test]
fn victims_leave_headroom_for_the_checkpoint() {
    let Log { engine, store } = Log::new(9, 12).with_live(1..9, 30_000);
    assert_eq!(victims(&engine, &store, &NONE, 0, u64::MAX), [1, 2], "copies may use one segment");
}

#[test]
fn entries_appended_again_by_the_checkpoint_are_also_reclaimed() {
    let log = Log::new(10, 40).with_live(1..11, 32_768);
    let count = |reserved| log.plan(reserved).unwrap().victims.len();
    assert_eq!([count(0), count(SEGMENT / 2)], [6, 8], "three segments, and then four");
}

#[test]
fn only_a_non_urgent_cycle_with_victims_counts_as_futile() {
    let twice = |log: Log| {
        let mut planner = Planner::default();
        let plans = [(); 2].map(|()| planner.plan(&log.engine, &log.store, &NONE, 0).is_some());
        (plans, planner.futile)
    };
    assert_eq!(twice(Log::new(10, 40)), ([true, false], 1));
    assert_eq!(twice(Log::new(10, 12)), ([true, true], 0), "headroom is low");
    assert_eq!(
        twice(Log::new(17, 40).with_live(1..18, 63_000)),
        ([true, true], 0),
        "replay is long"
    );
}

#[test]
fn a_log_without_headroom_is_granted_enough_for_one_segment() {
    let half_full = |count| Log::new(count, 12).with_live(1..count as u32, 30_000);
    let grant = 10 * 72 + 30_000 + 2 * 32;
    assert_eq!(
        half_full(11).plan(0),
        Some(Plan { victims: vec![1], is_short: true, grant, share: 0 })
    );
    assert_eq!(half_full(5).plan(0), None);
}

/// A log without headroom releases its dead segments even if the estimated live bytes exceed its
/// size, as with small values in large batches.
#[test]
fn overestimated_live_bytes_do_not_hide_dead_segments() {
    let log = Log::new(8, 12).with_live(1..5, 150_000);
    assert_eq!(
        log.plan(0),
        Some(Plan { victims: vec![5, 6, 7], is_short: true, grant: 0, share: 0 })
    );
}

#[test]
fn stale_pages_get_a_grant_only_if_they_do_not_fit() {
    let stale = |count, size| Log::new(count, 12).with_live(2..10, 65_000).with_page(size);
    let plan_page_rewrite =
        |grant| Some(Plan { victims: Vec::new(), is_short: true, grant, share: 0 });
    assert_eq!(stale(9, 66_000).plan(50), plan_page_rewrite(100 + 8 * 72));
    assert_eq!(stale(8, 66_000).plan(50), plan_page_rewrite(0));
    assert_eq!(stale(9, 65_000).plan(50), None, "less than a segment would be gained");
}

#[test]
fn space_is_granted_if_less_than_half_of_the_stale_bytes_are_reclaimable() {
    let Log { engine, store } = Log::new(9, 12).with_live(2..3, 100).with_page(70_032);
    let state = state(&engine, &store, &NONE, 0);
    let is_granted = |stale| plan_page_rewrite(&LogState { stale, ..state }, &store, 0).is_some();
    assert_eq!([34_999, 35_000].map(is_granted), [true, false]);
}

/// Segments waiting for a pin are not counted as garbage, and one that is also corrupt is
/// subtracted only once.
#[test]
fn retired_segments_are_not_counted_as_used() {
    let Log { mut engine, store } = Log::new(6, 0);
    let _pin = engine.pin();
    let start = engine.mark();
    let upto = engine.durable();
    engine.commit_checkpoint(Checkpoint { start, upto, cold_upto: 0, victims: vec![1, 2] });
    while engine.poll(&mut Context::from_waker(Waker::noop()), &mut Vec::new()).is_ready() {}
    assert_eq!(engine.retired_count(), 2);
    let used = |corrupt| state(&engine, &store, &corrupt, 0).used / SEGMENT;
    assert_eq!([NONE, [2, 3].into()].map(used), [4, 3]);
}

/// A checkpoint is due at the same replay cost for many small records and for few large ones, and
/// later if the index is large.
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
            let key = number.to_le_bytes().repeat(16_377);
            let pointer = Location::default();
            large.store.put_pointer(0, &key, 0, 1, 0, (pointer, 0)); // 64 KiB in a page.
        }
        large
    };
    assert_eq!(count_until_long(large(1 << 30), 32_768 - 256), 1_101);
    assert_eq!(count_until_long(large(1_050 << 16), 32_768 - 256), 1_051);
}

#[test]
fn live_data_is_relocated_once() {
    let Log { mut engine, mut store } = Log::new(2, 20).with_live(2..3, 100).with_page(64);
    let mut batch = BatchBuilder::new(&[]);
    batch.put(b"dead", b"old", 0);
    batch.put(&0_u32.to_le_bytes(), b"value", 0);
    let batch = batch.finish();
    let pointer = Location { segment: 2, offset: 500, size: 100 };
    store.put_pointer(0, &0_u32.to_le_bytes(), 5, 2, 0, (pointer, 1));
    let page = Location { segment: 1, offset: 0, size: 64 };
    let mut copied = 0;
    for (record, location) in
        [(record(RecordKind::Entry, &batch), pointer), (record(RecordKind::Page, b"keys"), page)]
    {
        let mut again =
            || relocate(&mut engine, &mut store, &record, location, &SLOTS, |_| 0).unwrap();
        copied += again();
        assert_eq!(again(), 0);
    }
    let live: Vec<_> = store.live().iter().map(|(segment, live)| (*segment, live.bytes)).collect();
    assert_eq!(live, [(engine.cold_segment(), copied)]);
}
