use super::*;
use crate::Location;
use crate::store::arena::SEGMENTS_KEPT;
use crate::store::{Eviction, StoreOptions, Tier};

const KEY_COUNT: u32 = 40_000;
const LOW_BYTES: u64 = 64 << 10;
const EVICTING: [Eviction; 5] =
    [Eviction::Fifo, Eviction::Lru, Eviction::Lfu, Eviction::S3Fifo, Eviction::Auto];

/// Creates a store without a limit, whose keys are the numbers below `count`, all in slot 0.
fn filled(tier: Tier, eviction: Eviction, count: u32, value: &[u8]) -> Store {
    let mut store =
        Store::new(StoreOptions { tier, memory_bytes_max: u64::MAX, eviction, slot_of: |_| 0 });
    (0..count).for_each(|number| put(&mut store, number, value));
    store
}

fn put(store: &mut Store, number: u32, value: &[u8]) {
    let pointer = (store.tier == Tier::BackedByLog).then(|| (Location::default(), 0));
    store.put(0, &number.to_le_bytes(), value, 1, 0, pointer);
}

fn evictions<T>(store: &mut Store, call: impl FnOnce(&mut Store) -> T) -> usize {
    let before = store.stats().evicted;
    call(store);
    (store.stats().evicted - before) as usize
}

#[test]
fn no_step_or_request_evicts_the_whole_difference() {
    for tier in [Tier::MemoryOnly, Tier::BackedByLog] {
        for eviction in EVICTING {
            let mut store = filled(tier, eviction, KEY_COUNT, &[0; 20]);
            assert_eq!(evictions(&mut store, |store| store.resize(LOW_BYTES)), 0);
            assert_eq!(store.memory_bytes_max(), LOW_BYTES);
            let mut number = KEY_COUNT;
            while store.is_shrinking() {
                number += 1;
                let by_requests = evictions(&mut store, |store| {
                    put(store, number, &[0; 20]);
                    assert!(store.get(0, &number.to_le_bytes()).is_some());
                });
                assert!(by_requests < 300, "{tier:?}, {eviction:?}: {by_requests}");
                assert!(store.bytes_used() <= store.enforced_bytes_max() || store.has_keys_only());
                assert!(evictions(&mut store, Store::shrink_step) <= STEP_WORK_MAX);
            }
            assert!(store.bytes_used() <= LOW_BYTES || store.has_keys_only());
            assert!(1_000 < store.len(), "the history of {eviction:?} leaves room for keys");
        }
    }
}

#[test]
fn a_step_evicts_fewer_large_values() {
    let mut store = filled(Tier::MemoryOnly, Eviction::Lru, 100, &vec![0; 128 << 10]);
    store.resize(LOW_BYTES);
    assert_eq!(evictions(&mut store, Store::shrink_step), 32);
}

#[test]
fn shrinking_keeps_the_keys_in_use() {
    for eviction in [Eviction::Lru, Eviction::S3Fifo] {
        let mut store = filled(Tier::MemoryOnly, eviction, KEY_COUNT, b"value");
        let mut hot = (0..KEY_COUNT).step_by(5).map(u32::to_le_bytes);
        assert!(hot.clone().all(|key| store.touch(0, &key) && store.touch(0, &key)));
        store.resize(store.bytes_used() / 2);
        while store.shrink_step() {}
        assert!(hot.all(|key| store.is_hot(0, &key)), "{eviction:?}");
    }
}

#[test]
fn raising_the_budget_ends_shrinking() {
    let mut store = filled(Tier::MemoryOnly, Eviction::Lru, KEY_COUNT, b"value");
    store.resize(LOW_BYTES);
    assert!(store.shrink_step());
    store.resize(u64::MAX);
    assert_eq!(evictions(&mut store, |store| assert!(!store.shrink_step())), 0);
}

#[test]
fn a_lower_budget_drops_nothing_without_eviction() {
    let mut store = filled(Tier::MemoryOnly, Eviction::None, KEY_COUNT, b"value");
    store.resize(LOW_BYTES);
    assert!(!store.fits(1, 1));
    while store.shrink_step() {}
    store.set_memory_bytes_max(0);
    assert_eq!(store.len(), KEY_COUNT as usize);
}

#[test]
fn only_a_store_without_eviction_goes_beyond_its_budget() {
    for &eviction in Eviction::ALL {
        let mut store = filled(Tier::MemoryOnly, eviction, 0, b"");
        store.resize(LOW_BYTES);
        for size in [500, 1_000] {
            for key in (0..200).map(u32::to_le_bytes) {
                assert!(store.put_beyond_budget(
                    0,
                    &key,
                    (&vec![0; size], crate::ValueType::STRING),
                    2,
                    9
                ));
            }
        }
        let last = store.peek(0, &199_u32.to_le_bytes()).unwrap();
        assert_eq!((last.size, last.version, last.expires_at_ms), (1_000, 2, 9));
        assert_eq!(store.len() == 200, eviction == Eviction::None);
        assert_eq!(LOW_BYTES < store.bytes_used(), eviction == Eviction::None);
    }
}

#[test]
fn a_put_beyond_the_addresses_removes_the_old_value() {
    let mut store = filled(Tier::MemoryOnly, Eviction::None, 21, &[0; 10_000]);
    store.arena.limit_segments(SEGMENTS_KEPT + 20);
    assert!(!store.put_beyond_budget(0, &[0; 4], (b"new", crate::ValueType::STRING), 2, 0));
    assert_eq!((store.peek(0, &[0; 4]), store.len()), (None, 20));
}

#[test]
fn a_change_of_the_policy_keeps_the_keys() {
    for old in Eviction::ALL {
        for new in EVICTING {
            let mut store = filled(Tier::MemoryOnly, *old, 1_000, &[0; 20]);
            store.resize(4 * LOW_BYTES);
            store.set_eviction(new);
            while store.shrink_step() {}
            assert_eq!((store.len(), store.eviction()), (1_000, new));
            (1_000..10_000).for_each(|number| put(&mut store, number, &[0; 20]));
            assert!(
                store.bytes_used() <= 4 * LOW_BYTES && 3_000 < store.len(),
                "{old:?} to {new:?}"
            );
        }
    }
}

#[test]
fn a_store_that_begins_to_evict_above_its_budget_shrinks_in_steps() {
    let mut store = filled(Tier::MemoryOnly, Eviction::None, KEY_COUNT, &[0; 20]);
    store.set_memory_bytes_max(LOW_BYTES);
    store.set_eviction(Eviction::Lru);
    assert!(evictions(&mut store, |store| put(store, KEY_COUNT, &[0; 20])) < 300);
    while store.shrink_step() {}
    assert!(store.bytes_used() <= LOW_BYTES);
}
