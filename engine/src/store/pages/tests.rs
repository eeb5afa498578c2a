use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::{Eviction, SLOT_COUNT, StoreOptions, Tier};
use super::*;

const SHARDS: [Range<u16>; 2] = [0..100, 100..SLOT_COUNT];

/// Maps keys to a few slots at the boundaries of buckets and shards.
fn slot_of(key: &[u8]) -> u16 {
    [0, 63, 64, 99, 100, 163, 164, SLOT_COUNT - 1][usize::from(key[0]) % 8]
}

fn new(hash_mask: u64) -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 3_000,
        eviction: Eviction::Lru,
        slot_of,
    });
    store.hash_mask = hash_mask;
    store.track_changes(&SHARDS);
    store
}

fn pointer_at(number: u64) -> (Location, u32) {
    let segment = 1 + (number / 7) as u32;
    (Location { segment, offset: number as u32 * 300, size: 40 }, number as u32 % 3)
}

#[derive(Debug, Clone)]
enum Step {
    Put {
        size: usize,
        expires_at_ms: u64,
    },
    Remove,
    Expire(u64),
    Move,
    Fill,
    Clear(usize),
    /// Writes pages; the log accepts `taken` pages and then fails.
    Write {
        taken: usize,
        rebase: u64,
    },
    /// Writes one-key slices, some of which fail, with another step before each, and then writes
    /// the rest. The flag makes all bases due.
    Slices(Vec<(u8, Step)>, bool),
}

fn any_step() -> impl Strategy<Value = (u8, Step)> {
    let write = (prop_oneof![0_usize..4, Just(1000)], 0_u64..3000)
        .prop_map(|(taken, rebase)| (0, Step::Write { taken, rebase }));
    let slices = (prop::collection::vec(any_change(), 0..40), any::<bool>())
        .prop_map(|(all, are_due)| (0, Step::Slices(all, are_due)));
    prop_oneof![26 => any_change(), 3 => write, 2 => slices]
}

fn any_change() -> impl Strategy<Value = (u8, Step)> {
    let deadline = prop_oneof![3 => Just(0), 1 => 1_u64..20];
    let step = prop_oneof![
        12 => (0_usize..200, deadline)
            .prop_map(|(size, expires_at_ms)| Step::Put { size, expires_at_ms }),
        6 => Just(Step::Remove),
        1 => (0_u64..20).prop_map(Step::Expire),
        4 => Just(Step::Move),
        2 => Just(Step::Fill),
        1 => (0_usize..2).prop_map(Step::Clear),
    ];
    (any::<u8>(), step)
}

/// A fake log that stores pages.
#[derive(Default)]
struct Pages(BTreeMap<(u32, u32), Vec<u8>>);

impl Pages {
    fn add(&mut self, page: &[u8]) -> Location {
        let segment = 1_000_000;
        let offset = self.0.len() as u32;
        self.0.insert((segment, offset), page.to_vec());
        Location { segment, offset, size: page.len() as u32 }
    }

    fn check(&self, store: &Store) {
        assert_eq!(store.change_count(), 0);
        let restored = self.restore(store);
        assert_eq!(everything(&restored), everything(store));
        assert_eq!(restored.live(), store.live());
        assert_eq!(restored.volatile_len(), store.volatile_len());
    }

    fn write(&mut self, store: &mut Store, taken: usize, rebase: u64) -> bool {
        let mut left = taken;
        let mut append = |page: &[u8]| {
            left = left.checked_sub(1).ok_or(EngineError::Busy { pending: 0, max: 0 })?;
            Ok(self.add(page))
        };
        store.choose_bases(Allowance { room: u64::MAX, usual: rebase, is_short: rebase % 2 == 1 });
        let mut write = |size_min| {
            SHARDS.iter().all(|slots| store.write_pages(slots, size_min, &mut append).is_ok())
        };
        write(rebase) && write(0) // Large buckets first, then the rest.
    }

    fn restore(&self, store: &Store) -> Store {
        let mut restored = new(store.hash_mask);
        for slots in &SHARDS {
            let wanted = restored.adopt_pages(slots, &store.page_list(slots)).unwrap();
            for at in wanted {
                restored.restore_page(&self.0[&(at.segment, at.offset)]).unwrap();
            }
        }
        restored
    }
}

/// Version, expiry time, value pointer and value size.
type Known = (u64, u64, (Location, u32), u32);

fn everything(store: &Store) -> BTreeMap<Vec<u8>, Known> {
    let keys = (0..SLOT_COUNT).flat_map(|slot| store.keys_in(slot).map(move |key| (slot, key)));
    let keys = keys.map(|(slot, (key, found))| {
        let pointer = store.value_pointer(slot, key).unwrap();
        (key.to_vec(), (found.version, found.expires_at_ms, pointer, found.size))
    });
    keys.collect()
}

fn step(store: &mut Store, pages: &mut Pages, number: u64, key: &[u8], step: Step) {
    let slot = slot_of(key);
    match step {
        Step::Put { size, expires_at_ms } => {
            let value = vec![number as u8; size];
            store.put(slot, key, &value, number, expires_at_ms, Some(pointer_at(number)));
        }
        Step::Remove => {
            store.remove(slot, key);
        }
        Step::Expire(now_ms) => {
            store.expire(now_ms, 3);
        }
        Step::Move => {
            if let Some(from) = store.value_pointer(slot, key) {
                let before = store.peek(slot, key).unwrap();
                let version = before.version;
                let size = before.size;
                assert!(!store.move_value_pointer(
                    slot,
                    key,
                    pointer_at(9_999),
                    pointer_at(number)
                ));
                assert!(store.move_value_pointer(slot, key, from, pointer_at(number)));
                let after = store.peek(slot, key).unwrap();
                assert_eq!((after.version, after.size), (version, size));
                assert_eq!(store.value_pointer(slot, key), Some(pointer_at(number)));
            }
        }
        Step::Fill => {
            if let Some(found) = store.peek(slot, key) {
                let version = found.version;
                let size = found.size as usize;
                store.fill(slot, key, version, &vec![version as u8; size]);
            }
        }
        Step::Clear(shard) => {
            let mut slots = SHARDS[shard].clone();
            match number.is_multiple_of(2) {
                true => store.clear_slots(slots),
                false => {
                    while !slots.is_empty() {
                        store.clear_some(&mut slots);
                    }
                }
            }
            let is_empty = |slot| store.keys_in(slot).next().is_none();
            assert!(SHARDS[shard].clone().all(is_empty), "the shard is empty");
        }
        Step::Write { taken, rebase } => {
            if pages.write(store, taken, rebase) {
                pages.check(store);
            }
        }
        Step::Slices(changes, are_due) => {
            let all = 0..SLOT_COUNT;
            store.replace_pages(1_000_000, |_| !are_due);
            store.choose_bases(Allowance { room: u64::MAX, usual: u64::MAX, is_short: false });
            for (count, (name, change)) in (0..).zip(changes) {
                self::step(store, pages, 10_000 + 40 * number + count, &[name % 40, b'k'], change);
                let refusal = EngineError::Busy { pending: 0, max: 0 };
                let mut refusal = (name % 5 == 0).then_some(refusal);
                let mut append =
                    |page: &[u8]| refusal.take().map_or_else(|| Ok(pages.add(page)), Err);
                let _later = store.write_slice(&all, 0, &mut append);
            }
            store.write_pages(&all, 0, &mut |page| Ok(pages.add(page))).unwrap();
            pages.check(store);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    /// After every completed write, a store restored from the pages equals the original, for any
    /// changes and any failed writes in between.
    #[test]
    fn a_store_restored_from_its_pages_equals_the_original(
        mask in prop_oneof![Just(0), Just(3 << 62), Just(u64::MAX)],
        steps in prop::collection::vec(any_step(), 0..400),
    ) {
        let mut store = new(mask);
        let mut pages = Pages::default();
        for (number, (name, what)) in (1..).zip(steps) {
            step(&mut store, &mut pages, number, &[name % 40, b'k'], what);
        }
        let last = Step::Write { taken: usize::MAX, rebase: u64::MAX };
        step(&mut store, &mut pages, 0, b"\0", last);
    }
}

#[test]
fn a_key_that_changes_often_is_one_change() {
    let mut store = new(u64::MAX);
    let mut pages = Pages::default();
    let put = |store: &mut Store, number| {
        store.put(0, b"\0", b"value", number, 0, Some(pointer_at(number)));
    };
    (1..100).for_each(|number| put(&mut store, number));
    assert_eq!(store.change_count(), 1);
    store.remove(0, b"\0");
    assert_eq!(store.change_count(), 2, "the deletion is a separate change");
    assert!(pages.write(&mut store, 10, 0));
    assert_eq!((store.change_count(), pages.0.len()), (0, 1));
    assert!(pages.write(&mut store, 10, 0));
    assert_eq!(pages.0.len(), 1, "nothing has changed");
}

/// A written slice no longer counts towards the checkpoint size, and a corrupt slice does not
/// become part of a base.
#[test]
fn a_slice_counts_until_it_is_lost() {
    let mut store = new(u64::MAX);
    let mut pages = Pages::default();
    (1..4).for_each(|number| {
        store.put(0, &[0, number as u8], b"", number, 0, Some(pointer_at(number)))
    });
    assert!(pages.write(&mut store, 10, 0));
    store.replace_pages(1_000_000, |_| false);
    store.choose_bases(Allowance { room: u64::MAX, usual: 0, is_short: false });
    let whole = store.change_bytes();
    let slice = store.write_slice(&SHARDS[0], 0, &mut |page| Ok(pages.add(page))).unwrap();
    assert_eq!(store.change_bytes(), whole - slice.unwrap());
    pages.0.values_mut().for_each(Vec::clear);
    store.replace_pages(1_000_000, |_| false);
    while store.write_slice(&SHARDS[0], 0, &mut |page| Ok(pages.add(page))).unwrap().is_some() {}
    pages.check(&store);
}

/// Slicing ends even if more than a page of keys is added between slices, and written changes stop
/// being counted.
#[test]
fn slices_outpace_concurrent_writes() {
    let mut store = new(u64::MAX);
    let mut pages = Pages::default();
    let mut numbers = 0_u32..;
    let mut put = |store: &mut Store, count| {
        for number in numbers.by_ref().take(count) {
            store.put_pointer(0, &(number << 8).to_le_bytes(), 0, 1, 0, pointer_at(1));
        }
    };
    put(&mut store, 40_000);
    let mut slice_count = 0;
    while store.write_slice(&SHARDS[0], 1, &mut |page| Ok(pages.add(page))).unwrap().is_some() {
        // Keys with the same tag are all written with the first.
        let count = store.change_bytes() / segment_usage::entry_size(4);
        assert!(store.change_count().abs_diff(count as usize) < 100, "{count} are counted");
        put(&mut store, 5_000);
        slice_count += 1;
        assert!(slice_count < 20, "slicing does not terminate");
    }
    assert!(store.change_count() <= 10_000, "{} are left", store.change_count());
    assert!(pages.write(&mut store, usize::MAX, 0));
    pages.check(&store);
}

/// Clearing a shard takes bounded steps even if one hash slot has all keys, and writes no
/// tombstones.
#[test]
fn a_large_slot_is_cleared_in_steps() {
    let mut store = new(u64::MAX);
    for number in 0..20_000_u32 {
        store.put_pointer(0, &(number << 8).to_le_bytes(), 0, 1, 0, pointer_at(1));
    }
    let mut slots = SHARDS[0].clone();
    let mut lens = Vec::new();
    while !slots.is_empty() {
        store.clear_some(&mut slots);
        lens.push(store.len());
    }
    assert_eq!((lens, store.change_count()), (vec![11_808, 3_616, 0, 0], 0));
}

/// The keys of a shard that is loaded late evict values of shards loaded earlier.
#[test]
fn restored_keys_are_within_the_budget() {
    let mut store = new(u64::MAX);
    let mut pages = Pages::default();
    for number in 0..30 {
        store.put(0, &[0, number], b"", 1, 0, Some(pointer_at(1)));
    }
    assert!(pages.write(&mut store, 10, 0));
    let mut restored = new(u64::MAX);
    let wanted = restored.adopt_pages(&SHARDS[0], &store.page_list(&SHARDS[0])).unwrap();
    for number in 0..30 {
        restored.put(100, &[4, number], &[0; 100], 1, 0, Some(pointer_at(2)));
    }
    for at in wanted {
        restored.restore_page(&pages.0[&(at.segment, at.offset)]).unwrap();
    }
    assert_eq!(restored.len(), 60);
    assert!(restored.bytes_used() <= restored.memory_bytes_max());
}

#[test]
fn a_malformed_list_or_page_is_rejected() {
    let mut store = new(u64::MAX);
    let mut pages = Pages::default();
    store.put(0, b"\0", b"value", 1, 9, Some(pointer_at(1)));
    assert!(pages.write(&mut store, 10, 0));
    let list = store.page_list(&SHARDS[0]);
    let page = pages.0.pop_first().unwrap().1;
    for size in 0..list.len() {
        assert_eq!(new(u64::MAX).adopt_pages(&SHARDS[0], &list[..size]), None);
    }
    for size in 1..page.len() {
        assert_eq!(new(u64::MAX).restore_page(&page[..size]), None);
    }
    let mut other = page.clone();
    other[0] = 9;
    assert_eq!(new(u64::MAX).restore_page(&other), None);
}
