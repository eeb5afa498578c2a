use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use proptest::prelude::*;

use super::*;
use crate::store::{Due, Eviction, StoreOptions, Value};
use crate::{Location, ValueType};

const SLOTS: Range<u16> = 0..4;

fn new(memory_bytes_max: u64, eviction: Eviction) -> Store {
    let slot_of = |key: &[u8]| u16::from(key[0]) % SLOTS.end;
    Store::new(StoreOptions { tier: Tier::MemoryOnly, memory_bytes_max, eviction, slot_of })
}

fn slot_of(key: u32) -> u16 {
    key as u16 % SLOTS.end
}

fn put(store: &mut Store, key: u32, size: usize, expires_at_ms: u64) {
    store.put(slot_of(key), &key.to_le_bytes(), &vec![7; size], 1, expires_at_ms, None);
}

fn has(store: &Store, key: u32) -> bool {
    store.peek(slot_of(key), &key.to_le_bytes()).is_some()
}

#[derive(Debug, Clone)]
enum Step {
    Put { key: u32, size: usize, expires_at_ms: u64 },
    Get(u32),
    Remove(u32),
    Flush(Range<u16>),
    Expire,
    Sweep,
}

fn any_step() -> impl Strategy<Value = Step> {
    let put = (0_u32..40, prop_oneof![0_usize..50, 0_usize..20_000], 0_u64..3);
    prop_oneof![
        12 => put.prop_map(|(key, size, expires_at_ms)| Step::Put { key, size, expires_at_ms }),
        2 => (0_u32..40).prop_map(Step::Get),
        2 => (0_u32..40).prop_map(Step::Remove),
        2 => (0_u16..3, 1_u16..3).prop_map(|(first, count)| Step::Flush(first..first + count)),
        1 => Just(Step::Expire),
        1 => Just(Step::Sweep),
    ]
}

proptest! {
    #[test]
    fn flushed_keys_are_invisible_and_freed(steps in prop::collection::vec(any_step(), 0..150)) {
        let mut store = new(u64::MAX, Eviction::S3Fifo);
        let mut model = BTreeMap::new();
        let mut expired_count = 0;
        for step in steps {
            match step {
                Step::Put { key, size, expires_at_ms } => {
                    put(&mut store, key, size, expires_at_ms);
                    model.insert(key, (size, expires_at_ms));
                }
                Step::Get(key) => {
                    let found = store.get(slot_of(key), &key.to_le_bytes());
                    let found = found.map(|found| (found.size as usize, found.expires_at_ms));
                    prop_assert_eq!(found, model.get(&key).copied());
                }
                Step::Remove(key) => {
                    let was_present = store.remove(slot_of(key), &key.to_le_bytes());
                    prop_assert_eq!(was_present, model.remove(&key).is_some());
                }
                Step::Flush(slots) => {
                    model.retain(|key, _| !slots.contains(&slot_of(*key)));
                    store.flush_slots(slots);
                }
                Step::Expire => {
                    store.expire(1, usize::MAX);
                    expired_count += model.extract_if(.., |_, value| value.1 == 1).count() as u64;
                }
                Step::Sweep if store.flushed.len() != 0 => _ = store.sweep_segment(),
                Step::Sweep => (),
            }
            let key_of = |key: &[u8]| u32::from_le_bytes(key.try_into().unwrap());
            let listed = SLOTS.flat_map(|slot| store.keys_in(slot)).map(|(key, _)| key_of(key));
            let mut listed = Vec::from_iter(listed);
            listed.sort_unstable();
            prop_assert_eq!(&listed, &Vec::from_iter(model.keys().copied()));
            prop_assert_eq!(SLOTS.map(|slot| store.len_in(slot)).sum::<usize>(), store.len());
            let drawn = (0..model.len() as u64).map(|at| key_of(store.random_key(at).unwrap().1));
            let mut drawn = Vec::from_iter(drawn);
            drawn.sort_unstable();
            prop_assert_eq!(drawn, listed);
            let due = store.due(Due::default(), 2).flat_map(|due| store.keys_due(due));
            prop_assert_eq!(due.count(), model.values().filter(|value| value.1 != 0).count());
            prop_assert_eq!((store.len(), store.stats().expired), (model.len(), expired_count));
        }
        while store.shrink_step() {}
        prop_assert_eq!((store.index.len(), store.arena.resident_len()), (model.len(), model.len()));
    }
}

#[test]
fn a_slot_can_be_flushed_more_often_than_it_has_generations() {
    let mut store = new(u64::MAX, Eviction::Fifo);
    put(&mut store, 1, 1, 0);
    for round in 0..100 {
        put(&mut store, 4 * round, 1, 0);
        store.flush_slots(0..1);
        assert!((0..=round).all(|earlier| !has(&store, 4 * earlier)), "round {round}");
    }
    assert_eq!(store.len(), 1);
}

#[test]
fn a_flush_changes_the_removal_counters_of_its_slots_once() {
    for other_key in [Some(1), None] {
        let mut store = new(u64::MAX, Eviction::Fifo);
        other_key.into_iter().chain([0]).for_each(|key| put(&mut store, key, 1, 0));
        let counters = |store: &Store| [0, 1].map(|slot| store.removal_counter(slot));
        let before = counters(&store);
        store.flush_slots(0..1);
        let after = counters(&store);
        assert!(before[0] != after[0] && before[1] == after[1]);
        while store.shrink_step() {}
        assert_eq!(counters(&store), after);
    }
}

#[test]
fn new_keys_get_the_memory_of_flushed_ones_before_the_sweep_frees_it() {
    for &eviction in Eviction::ALL {
        let mut store = new(1 << 20, eviction);
        let removal_count = Rc::new(Cell::new(0));
        for key in (0..4 * 1200).step_by(4) {
            put(&mut store, key, 1000, 0);
            (0..2).for_each(|_| _ = store.touch(0, &key.to_le_bytes()));
        }
        put(&mut store, 1, 0, 0);
        let counted = Rc::clone(&removal_count);
        store.set_removal_listener(Box::new(move |_, _| counted.set(counted.get() + 1)));
        store.flush_slots(0..1);
        assert!(900 < store.flushed.len(), "{eviction:?}");
        let keys = (2..4 * 800).step_by(4);
        for key in keys.clone() {
            if !store.fits(4, 1000) {
                store.reclaim(Store::item_size_max(4, 1000));
            }
            put(&mut store, key, 1000, 0);
        }
        assert!(keys.clone().all(|key| has(&store, key)), "{eviction:?}");
        assert_eq!(removal_count.get(), 0, "{eviction:?}");
    }
}

#[test]
fn the_id_of_a_flushed_table_gets_an_empty_table() {
    let mut store = new(u64::MAX, Eviction::Fifo);
    let key = 0_u32.to_le_bytes();
    let root = 9_u64.to_le_bytes();
    let root = (&root[..], ValueType::STRING.with_chunks(true));
    put(&mut store, 1, 1, 0);
    for number in 0..2 {
        store.open_table(9).put(number, b"chunk");
        store.put_typed(0, &key, root, 1, 0, None);
        assert_eq!(Vec::from_iter(store.table(9).unwrap().range(0..2)), [(number, &b"chunk"[..])]);
        assert_eq!(store.peek(0, &key).unwrap().value, Value::Memory(root.0));
        store.flush_slots(0..1);
        assert!(store.table(9).is_none() && store.table_of(0, &key).is_none());
    }
    while store.shrink_step() {}
    assert_eq!(store.tables.bytes(), 0);
}

#[test]
fn the_structures_of_an_emptied_store_are_freed_in_several_steps() {
    for slots in [SLOTS, 0..SLOT_COUNT] {
        let mut store = new(u64::MAX, Eviction::Fifo);
        let empty_bytes = store.bytes_used();
        (0..1000).for_each(|key| put(&mut store, key, 10, 5));
        store.flush_slots(slots);
        assert_eq!((store.len(), store.bytes_used()), (0, empty_bytes));
        assert!(store.shrink_step());
        while store.shrink_step() {}
        assert!(store.flushed.replaced.is_empty());
    }
}

#[test]
fn a_flush_of_a_whole_log_backed_store_leaves_nothing_live() {
    let slot_of = |key: &[u8]| u16::from(key[0]) % SLOTS.end;
    let options = StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: u64::MAX,
        eviction: Eviction::Lru,
        slot_of,
    };
    let mut store = Store::new(options);
    store.track_changes(std::slice::from_ref(&(0..SLOT_COUNT)));
    let put = |store: &mut Store, key: u32| {
        let location = Location { segment: key / 100, offset: key * 64, size: 64 };
        store.put(
            key as u16 % SLOTS.end,
            &key.to_le_bytes(),
            b"value",
            1,
            u64::from(key % 2),
            Some((location, 0)),
        );
    };
    (0..1000).for_each(|key| put(&mut store, key));

    store.flush_slots(0..SLOT_COUNT);
    assert!(store.is_empty() && store.live().is_empty() && !has(&store, 7));

    put(&mut store, 7);
    while store.shrink_step() {}
    assert_eq!((store.len(), store.live_total().count), (1, 1));
}
