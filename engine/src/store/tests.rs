use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use proptest::prelude::*;

use super::arena::SEGMENTS_KEPT;
use super::segment_usage::COPY_OVERHEAD;
use super::*;

const PLENTY: u64 = u64::MAX;

/// The first byte of a key is its slot.
fn slot_of(key: &[u8]) -> u16 {
    key.first().copied().map_or(0, u16::from)
}

fn options(tier: Tier, memory_bytes_max: u64, eviction: Eviction) -> StoreOptions {
    StoreOptions { tier, memory_bytes_max, eviction, slot_of }
}

fn new(tier: Tier, memory_bytes_max: u64) -> Store {
    Store::new(options(tier, memory_bytes_max, Eviction::Fifo))
}

fn location(position: u64) -> Location {
    // Some records are smaller than their values, as if compressed.
    Location { segment: 1, offset: position as u32, size: [7, 5_000][position as usize % 2] }
}

fn pointer(tier: Tier, version: u64) -> Option<(Location, u32)> {
    (tier == Tier::BackedByLog).then(|| (location(version), version as u32 % 3))
}

fn put(store: &mut Store, key: &str, value: &str) {
    let pointer = pointer(store.tier, 5);
    store.put(slot_of(key.as_bytes()), key.as_bytes(), value.as_bytes(), 5, 0, pointer);
}

fn keys(store: &Store) -> Vec<String> {
    let slots = 0..SLOT_COUNT;
    let keys = slots.flat_map(|slot| store.keys_in(slot));
    let mut keys: Vec<String> =
        keys.map(|(key, _)| String::from_utf8(key.to_vec()).unwrap()).collect();
    keys.sort();
    keys
}

/// Creates a store that is full with three keys, whose values have `size` bytes each.
fn full_of_three(tier: Tier, eviction: Eviction, size: usize) -> Store {
    let mut store = Store::new(options(tier, PLENTY, eviction));
    for key in ["a", "b", "c"] {
        put(&mut store, key, &"x".repeat(size));
    }
    let used = store.bytes_used();
    store.set_memory_bytes_max(used + size as u64 / 2);
    store
}

#[test]
fn touch_affects_eviction_like_get_and_counts_nothing() {
    for &eviction in Eviction::ALL {
        let [mut read, mut touched] =
            [(); 2].map(|()| Store::new(options(Tier::MemoryOnly, 16 << 10, eviction)));
        for number in 0..3_000 {
            put(&mut read, &format!("k{number}"), "value");
            put(&mut touched, &format!("k{number}"), "value");
            let slot = slot_of(b"k");
            let key = format!("k{}", number % 20 * 7).into_bytes();
            assert_eq!(touched.touch(slot, &key), read.get(slot, &key).is_some());
        }
        assert_eq!(keys(&touched), keys(&read));
        assert_eq!(touched.stats(), Stats { hits: 0, misses: 0, ..read.stats() });
    }
}

#[test]
fn a_key_is_hot_once_it_was_read() {
    for &eviction in Eviction::ALL {
        let mut store = Store::new(options(Tier::MemoryOnly, PLENTY, eviction));
        ["a", "b", "c", "c"].into_iter().for_each(|key| put(&mut store, key, "old"));
        assert!(store.get(slot_of(b"a"), b"a").is_some() && store.touch(slot_of(b"b"), b"b"));
        put(&mut store, "a", "new");
        put(&mut store, "b", "longer");
        let are_hot = [b"a", b"b", b"c", b"d"].map(|key| store.is_hot(slot_of(key), key));
        assert_eq!(are_hot, [true, true, false, false], "{eviction:?}");
    }
}

/// A store with more memory than addresses for large values keeps working. Here 50 values need one
/// of 20 segment numbers each.
#[test]
fn values_are_evicted_when_addresses_run_out() {
    for (tier, eviction) in
        [(Tier::MemoryOnly, Eviction::Lru), (Tier::BackedByLog, Eviction::S3Fifo)]
    {
        let mut store = Store::new(options(tier, PLENTY, eviction));
        store.arena.limit_segments(SEGMENTS_KEPT + 20);
        for number in 0..50 {
            put(&mut store, &format!("{number:02}"), &"x".repeat(10_000));
        }
        assert!((15..=20).contains(&store.arena.resident_len()), "{tier:?}");
        assert_eq!(store.peek(slot_of(b"49"), b"49").map(|found| found.size), Some(10_000));
    }
    let mut store = Store::new(options(Tier::MemoryOnly, PLENTY, Eviction::None));
    store.arena.limit_segments(SEGMENTS_KEPT + 20);
    let mut kept = 0;
    while store.fits(2, 10_000) {
        put(&mut store, &format!("{kept:02}"), &"x".repeat(10_000));
        kept += 1;
    }
    assert_eq!((kept, store.len()), (21, 21));
}

#[test]
fn a_full_memory_store_evicts_by_its_policy() {
    let mut store = full_of_three(Tier::MemoryOnly, Eviction::Lru, 1000);
    assert!(store.get(97, b"a").is_some());
    assert!(store.peek(98, b"b").is_some()); // `peek` is not a use.
    put(&mut store, "d", &"x".repeat(1000)); // `b` is the oldest unused key.
    assert_eq!(keys(&store), ["a", "c", "d"]);
    put(&mut store, "c", &"y".repeat(1000)); // A write is a use.
    put(&mut store, "e", &"x".repeat(1000)); // `a` had its second chance earlier.
    assert_eq!(keys(&store), ["a", "c", "e"]);
    assert_eq!(store.stats(), Stats { hits: 1, evicted: 2, ..Stats::default() });

    let mut store = full_of_three(Tier::MemoryOnly, Eviction::Fifo, 1000);
    assert!(store.get(97, b"a").is_some());
    put(&mut store, "d", &"x".repeat(1000));
    assert_eq!(keys(&store), ["b", "c", "d"]);
}

/// A key stored with only a pointer uses no memory for its value, even if it had one before, until
/// `fill` loads it.
#[test]
fn fill_loads_the_value_of_a_pointer() {
    let mut store = new(Tier::BackedByLog, PLENTY);
    put(&mut store, "a", &"x".repeat(1_000));
    for key in ["a", "b"] {
        let slot = slot_of(key.as_bytes());
        store.put_pointer(slot, key.as_bytes(), 1_000, 7, 9, (location(7), 1));
        let value = Value::Log(location(7), 1);
        let expected = Found { version: 7, expires_at_ms: 9, value, size: 1_000 };
        assert_eq!(store.peek(slot, key.as_bytes()), Some(expected));
        let footprint = store.footprint(slot, key.as_bytes()).unwrap();
        assert!(footprint < 200, "{footprint} bytes");
    }
    let value = "y".repeat(1_000);
    store.fill(97, b"a", 7, value.as_bytes());
    assert_eq!(store.peek(97, b"a").unwrap().value, Value::Memory(value.as_bytes()));
    assert_eq!((store.len(), store.volatile_len()), (2, 2));
}

#[test]
fn a_full_store_without_eviction_refuses_new_keys() {
    let mut store = Store::new(options(Tier::MemoryOnly, 500_000, Eviction::None));
    let name = |number: usize| format!("{number:04}");
    let kept = (0..1000).take_while(|number| {
        let fits = store.fits(4, 1000);
        put(&mut store, &name(*number), &"x".repeat(1000));
        fits
    });
    let kept = kept.count();
    assert!((470..500).contains(&kept), "{kept}");
    assert_eq!(store.len(), kept, "only the key that did not fit is absent");
    for number in (0..kept).step_by(2) {
        assert!(store.remove(48, name(number).as_bytes()));
    }
    // The memory of scattered removed keys can be reused.
    for number in (0..kept).step_by(2).skip(2) {
        store.reclaim(1_000);
        assert!(store.fits(4, 1000), "{number}");
        put(&mut store, &name(number), &"x".repeat(1000));
    }
    assert!(store.peek(48, name(1).as_bytes()).is_some());
    assert_eq!(store.stats().evicted, 1);

    let mut store = full_of_three(Tier::BackedByLog, Eviction::None, 1000);
    put(&mut store, "d", &"x".repeat(1000)); // The value stays only in the log.
    assert_eq!(store.peek(100, b"d").unwrap().value, Value::Log(location(5), 2));
    assert_eq!(store.peek(97, b"a").unwrap().size, 1000);
    assert!(matches!(store.peek(97, b"a").unwrap().value, Value::Memory(_)));
}

#[test]
fn a_full_backed_store_evicts_values_and_keeps_keys() {
    let tier = Tier::BackedByLog;
    let mut store = full_of_three(tier, Eviction::Fifo, 1000);
    put(&mut store, "d", &"z".repeat(1000));
    assert_eq!(keys(&store), ["a", "b", "c", "d"]);
    let found = store.get(97, b"a").unwrap();
    assert_eq!((found.size, found.value), (1000, Value::Log(location(5), 2)));
    assert_eq!(store.get(98, b"b").unwrap().value, Value::Memory("x".repeat(1000).as_bytes()));

    // Loading the value of `a` evicts that of `b`.
    store.fill(97, b"a", 5, "x".repeat(1000).as_bytes());
    assert!(matches!(store.peek(97, b"a").unwrap().value, Value::Memory(_)));
    assert_eq!(store.peek(98, b"b").unwrap().value, Value::Log(location(5), 2));
    assert!(matches!(store.peek(99, b"c").unwrap().value, Value::Memory(_)));
    assert_eq!(store.value_pointer(99, b"c"), Some((location(5), 2)));
    assert_eq!(store.stats(), Stats { hits: 1, hits_log: 1, evicted: 2, ..Stats::default() });
}

#[test]
fn fill_ignores_an_older_version() {
    let tier = Tier::BackedByLog;
    let mut store = new(tier, 10);
    store.put(107, b"k", b"new", 9, 0, pointer(tier, 9));
    store.set_memory_bytes_max(PLENTY);
    store.fill(107, b"k", 8, b"old");
    assert_eq!(store.peek(107, b"k").unwrap().value, Value::Log(location(9), 0));
    store.fill(107, b"k", 9, b"new");
    assert_eq!(store.peek(107, b"k").unwrap().value, Value::Memory(b"new"));
    store.fill(103, b"gone", 9, b"new");
    assert_eq!(store.len(), 1);
}

#[test]
fn a_value_larger_than_the_budget_evicts_nothing_else() {
    for tier in [Tier::MemoryOnly, Tier::BackedByLog] {
        let mut store = new(tier, 600);
        put(&mut store, "a", "1");
        put(&mut store, "b", "2");
        put(&mut store, "b", &"x".repeat(1000));
        assert!(!store.fits(1, 1000));
        assert_eq!(store.peek(97, b"a").unwrap().value, Value::Memory(b"1"), "{tier:?}");
        match tier {
            Tier::MemoryOnly => assert_eq!(keys(&store), ["a"]),
            Tier::BackedByLog => {
                let found = store.peek(98, b"b").unwrap();
                assert_eq!((found.size, found.value), (1000, Value::Log(location(5), 2)));
            }
        }
    }
}

#[test]
fn expired_keys_come_in_order_of_expiry() {
    let mut store = new(Tier::MemoryOnly, PLENTY);
    let mut put = |key: &[u8], at| store.put(slot_of(key), key, b"", 1, at, None);
    put(b"late", 300);
    put(b"first", 100);
    put(b"never", 0);
    put(b"moved", 150);
    put(b"kept", 120);
    put(b"moved", 200);
    put(b"kept", 0);
    assert_eq!(store.volatile_len(), 3);
    assert_eq!(store.due(Due::default(), 99).next(), None);
    let due: Vec<Due> = store.due(Due::default(), 299).collect();
    assert_eq!(
        due.iter().map(|due| (due.time_ms(), due.slot())).collect::<Vec<_>>(),
        [(100, 102), (200, 109)]
    );
    let keys: Vec<&[u8]> = due.iter().flat_map(|due| store.keys_due(*due)).collect();
    assert_eq!(keys, [&b"first"[..], b"moved"]);
    assert_eq!(store.due(due[0], 299).collect::<Vec<_>>(), due[1..]);
    assert_eq!(store.due(due[1], 99).next(), None, "the time precedes the cursor");

    assert!(store.remove_expired(102, b"first", 101));
    assert!(!store.remove_expired(102, b"first", 101));
    assert_eq!(store.expire(204, 1), 1);
    assert_eq!(store.expire(307, 5), 1);
    assert_eq!((store.expiry_lag().quantile(300), store.expiry_lag().max()), (1, 7));
    assert_eq!((store.len(), store.volatile_len(), store.stats().expired), (2, 0, 3));
}

#[test]
fn clearing_slots_leaves_the_others() {
    let mut store = new(Tier::MemoryOnly, PLENTY);
    for slot in 0..=255_u8 {
        store.put(slot.into(), &[slot, 1], b"value", u64::from(slot), 77, None);
    }
    store.clear_slots(0..250);
    assert_eq!((store.len(), store.volatile_len(), store.len_in(249)), (6, 6, 0));
    assert!(store.get(249, &[249, 1]).is_none());
    assert_eq!(store.get(250, &[250, 1]).unwrap().version, 250);
    store.clear_slots(0..SLOT_COUNT);
    assert!(store.is_empty());
    assert_eq!(store.bytes_used(), 0);
}

#[test]
fn random_key_is_uniform() {
    let mut store = new(Tier::MemoryOnly, PLENTY);
    assert_eq!(store.random_key(7), None);
    for index in 0..100_u8 {
        store.put((index / 2).into(), &[index / 2, index], b"", 1, 0, None);
    }
    for index in 0..90_u8 {
        store.remove((index / 2).into(), &[index / 2, index]);
    }
    let seen = (0..1000).map(|random| store.random_key(random).unwrap());
    let mut seen: Vec<(u16, u8)> = seen.map(|(slot, key)| (slot, key[1])).collect();
    seen.sort_unstable();
    let counts = seen.chunk_by(|one, other| one == other).map(<[_]>::len);
    assert_eq!(counts.collect::<Vec<_>>(), [100; 10]);
}

/// Checks the documented overhead per key, including the index, and the allocated memory, with
/// 16-byte keys and 32-byte values.
#[test]
#[ignore = "ci"]
fn overhead_per_entry_is_at_most_22_bytes() {
    use Eviction::{Auto, Fifo, Lfu, Lru, S3Fifo};
    for (eviction, overhead_max) in
        [(Fifo, 160), (Lru, 160), (S3Fifo, 185), (Lfu, 200), (Auto, 200)]
    {
        let mut options = options(Tier::MemoryOnly, 100_000_000, eviction);
        options.slot_of = |key| u16::from_le_bytes([key[0], key[1]]) % SLOT_COUNT;
        let mut store = Store::new(options);
        for number in 0..3_000_000_u64 {
            let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut key = [0; 16];
            key[..8].copy_from_slice(&mixed.to_le_bytes());
            let slot = (options.slot_of)(&key);
            assert!(store.get(slot, &key).is_none(), "`auto` samples lookups");
            store.put(slot, &key, &[7; 32], number, 0, None);
        }
        assert!(0 < store.stats().evicted, "the store is full");
        let own = store.len() as u64 * 48;
        let overhead = (store.bytes_used() - own) * 10 / store.len() as u64;
        println!("{eviction:?}, as {:?}: {overhead} tenths of a byte", store.eviction_now());
        assert!(overhead <= overhead_max, "{eviction:?}: {overhead} tenths of a byte");
        assert!(store.allocated_bytes() <= store.bytes_used() + SLACK_BYTES);
    }
}

/// The history that `auto` keeps stays within the budget under a read-only workload.
#[test]
fn a_change_of_the_newest_key_or_of_a_ttl_leaves_no_dead_bytes() {
    for tier in [Tier::MemoryOnly, Tier::BackedByLog] {
        let mut store = new(tier, PLENTY);
        let mut write = |number: u16, size: usize, version: u64, expires_at_ms: u64| {
            let key = number.to_le_bytes();
            let pointer = pointer(tier, 4);
            store.put(slot_of(&key), &key, &vec![7; size], version, expires_at_ms, pointer);
            let found = store.peek(slot_of(&key), &key).unwrap();
            assert_eq!((found.size as usize, found.expires_at_ms), (size, expires_at_ms));
            assert_eq!(store.arena.dead_bytes(), 0, "{tier:?}, {number}");
        };
        for number in 0..100 {
            for (size, expires_at_ms) in [(10, 0), (200, 0), (200, 9), (50, 9)] {
                write(number, size, 1 << 20, expires_at_ms);
            }
        }
        for (version, expires_at_ms) in [(1, 8), (2, 0), (1 << 20, 7)] {
            (0..100).for_each(|number| write(number, 50, version, expires_at_ms));
        }
    }
}

#[test]
fn less_than_a_tenth_of_the_arena_is_dead_while_sizes_change() {
    let mut store = new(Tier::MemoryOnly, PLENTY);
    for step in 0..60_000_u32 {
        let random = index::hash(&step.to_le_bytes());
        let key = (random as u16 % 10_000).to_le_bytes();
        store.put(slot_of(&key), &key, &vec![7; 50 + (random >> 32) as usize % 200], 1, 0, None);
        let bytes: u64 = QUEUES.map(|queue| store.arena.bytes(queue)).into_iter().sum();
        let dead = store.arena.dead_bytes();
        assert!(dead < (bytes / 10).max(2 * DEAD_BYTES_MIN), "{step}: {dead} of {bytes}");
    }
}

#[test]
fn lookups_alone_do_not_exceed_the_budget() {
    for budget in [20_000, 100_000, 1_000_000] {
        let mut store = Store::new(options(Tier::MemoryOnly, budget, Eviction::Auto));
        for number in 0..budget / 10 {
            put(&mut store, &format!("{number:08}"), "value");
        }
        assert!(0 < store.stats().evicted, "the store is full");
        for number in 0..budget / 10 {
            let key = format!("{:08}", number * 7 % (budget / 5));
            store.get(slot_of(key.as_bytes()), key.as_bytes());
            let used = store.bytes_used();
            assert!(used <= budget, "{used} of {budget} bytes after {number} lookups");
        }
    }
}

/// A reference model of the store: a plain map. It accepts any choice of evicted keys, provided
/// that eviction was needed and counted.
struct Model {
    entries: BTreeMap<Vec<u8>, ModelEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ModelEntry {
    value: Vec<u8>,
    version: u64,
    expires_at_ms: u64,
}

impl Model {
    /// Removes the keys that the store evicted, and checks that it counted them.
    fn settle(&mut self, store: &Store, evicted_before: u64) {
        let before = self.entries.len();
        if store.tier == Tier::MemoryOnly {
            self.entries.retain(|key, _| store.peek(slot_of(key), key).is_some());
            let deleted = (before - self.entries.len()) as u64;
            assert!(
                deleted <= store.stats().evicted - evicted_before,
                "every missing key was evicted"
            );
        }
    }

    fn check(&self, store: &Store) {
        assert_eq!(store.len(), self.entries.len());
        let volatile = self.entries.values().filter(|entry| entry.expires_at_ms != 0).count();
        assert_eq!(store.volatile_len(), volatile);
        let may_evict = store.tier == Tier::BackedByLog || store.eviction != Eviction::None;
        let is_empty = store.arena.resident_len() == 0;
        let is_over_budget = store.memory_bytes_max() < store.bytes_used();
        assert!(!is_over_budget || is_empty || !may_evict, "the budget holds");
        if is_over_budget && may_evict {
            let [dead, bytes] = [Arena::dead, Arena::bytes]
                .map(|of| QUEUES.map(|queue| of(&store.arena, queue)).into_iter().sum::<u64>());
            // A removal compacts one segment, which need not be that of its key.
            assert!(dead <= bytes / 4 + 256, "{dead} of {bytes} bytes could be freed");
        }
        assert!(store.allocated_bytes() <= store.bytes_used() + SLACK_BYTES);
        if store.tier == Tier::BackedByLog {
            let weight = |(key, entry): (&Vec<u8>, &ModelEntry)| {
                let size = key.len() + entry.value.len() + COPY_OVERHEAD;
                size.min(location(entry.version).size as usize) as u64
            };
            let expected: u64 = self.entries.iter().map(weight).sum();
            assert_eq!(store.live_total().bytes, expected, "the live bytes are exact");
        }
        let mut seen = 0;
        for slot in 0..3 {
            for (key, found) in store.keys_in(slot) {
                assert_eq!(slot_of(key), slot);
                self.check_found(key, Some(found));
                seen += 1;
            }
        }
        assert_eq!(seen, self.entries.len());
    }

    /// Checks that the ordered index holds exactly the model's keys.
    fn check_order(&self, store: &Store) {
        if store.is_ordered() {
            let mut expected = self.entries.keys();
            store.walk_range((Bound::Unbounded, Bound::Unbounded), false, |slot, key| {
                assert_eq!((Some(key), slot), (expected.next().map(Vec::as_slice), slot_of(key)));
                ControlFlow::Continue(())
            });
            assert_eq!(expected.next(), None);
        }
    }

    fn check_found(&self, key: &[u8], found: Option<Found<'_>>) {
        let expected = self.entries.get(key);
        assert_eq!(found.is_some(), expected.is_some());
        let Some((found, expected)) = found.zip(expected) else { return };
        assert_eq!(found.version, expected.version);
        assert_eq!(found.expires_at_ms, expected.expires_at_ms);
        assert_eq!(found.size as usize, expected.value.len());
        match found.value {
            Value::Memory(bytes) => assert!(bytes == expected.value),
            Value::Log(location, operation) => {
                assert_eq!(
                    Some((location, operation)),
                    pointer(Tier::BackedByLog, expected.version)
                );
            }
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Put { size: usize, expires_at_ms: u64 },
    Get,
    Fill,
    Remove,
    ClearSlot,
    ClearAll,
    Budget(u64),
    Expire(u64),
}

fn any_step() -> impl Strategy<Value = (u8, u8, Step)> {
    let deadline = || prop_oneof![3 => Just(0), 2 => 1_u64..20, 1 => Just(u64::MAX - 7)];
    let size = prop_oneof![8 => 0_usize..60, 8 => 0_usize..3000, 1 => 8000_usize..30_000];
    let step = prop_oneof![
        16 => (size, deadline())
            .prop_map(|(size, expires_at_ms)| Step::Put { size, expires_at_ms }),
        8 => Just(Step::Get),
        4 => Just(Step::Fill),
        3 => Just(Step::Remove),
        1 => prop_oneof![9 => Just(Step::ClearSlot), 1 => Just(Step::ClearAll)],
        1 => prop_oneof![0_u64..2000, 50_000_u64..500_000].prop_map(Step::Budget),
        1 => (0_u64..20).prop_map(Step::Expire),
    ];
    (0_u8..3, 0_u8..70, step)
}

fn run(options: StoreOptions, is_ordered: bool, hash_mask: u64, steps: Vec<(u8, u8, Step)>) {
    let tier = options.tier;
    let mut store = Store { hash_mask, ..Store::new(options) };
    if is_ordered {
        store.enable_ordered_index();
    }
    let mut model = Model { entries: BTreeMap::new() };
    for (index, (slot, name, step)) in steps.into_iter().enumerate() {
        let version = index as u64 + 1;
        let key = [&[slot, name][..], &vec![b'.'; usize::from(name)]].concat();
        let slot = u16::from(slot);
        let evicted = store.stats().evicted;
        match step {
            Step::Put { size, expires_at_ms } => {
                let value = vec![index as u8; size];
                store.put(slot, &key, &value, version, expires_at_ms, pointer(tier, version));
                model.entries.insert(key.clone(), ModelEntry { value, version, expires_at_ms });
            }
            // A lookup can grow the history of `auto` and evict this key; `settle` allows for that.
            Step::Get => {
                if let Some(found) = store.get(slot, &key) {
                    model.check_found(&key, Some(found));
                }
            }
            Step::Fill => {
                if let Some(entry) = model.entries.get(&key)
                    && tier == Tier::BackedByLog
                {
                    store.fill(slot, &key, entry.version, &entry.value);
                }
            }
            Step::Remove => {
                assert_eq!(store.remove(slot, &key), model.entries.remove(&key).is_some());
            }
            Step::ClearSlot => {
                store.clear_slots(slot..slot + 1);
                model.entries.retain(|key, _| slot_of(key) != slot);
            }
            Step::ClearAll => {
                store.clear_slots(0..SLOT_COUNT);
                model.entries.clear();
            }
            Step::Budget(budget) => store.set_memory_bytes_max(budget),
            Step::Expire(now_ms) => {
                let overdue = |entry: &ModelEntry| (1..=now_ms).contains(&entry.expires_at_ms);
                let expected = model.entries.values().filter(|entry| overdue(entry)).count();
                assert_eq!(store.overdue(now_ms).count(), expected);
                assert_eq!(store.expire(now_ms, usize::MAX), expected);
                model.entries.retain(|_, entry| !overdue(entry));
            }
        }
        model.settle(&store, evicted);
        model.check_found(&key, store.peek(slot, &key));
        model.check_order(&store);
        if index % 16 == 0 {
            model.check(&store);
        }
    }
    model.check(&store);
}

fn any_eviction() -> impl Strategy<Value = Eviction> {
    prop::sample::select(Eviction::ALL)
}

/// Hash masks under which all, many or no keys collide.
fn any_mask() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), Just(3 << 62), Just(u64::MAX)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn a_memory_store_matches_the_model(
        eviction in any_eviction(),
        is_ordered in any::<bool>(),
        mask in any_mask(),
        steps in prop::collection::vec(any_step(), 0..1000),
    ) {
        run(options(Tier::MemoryOnly, 200_000, eviction), is_ordered, mask, steps);
    }

    #[test]
    fn a_backed_store_matches_the_model(
        eviction in any_eviction(),
        is_ordered in any::<bool>(),
        mask in any_mask(),
        steps in prop::collection::vec(any_step(), 0..1000),
    ) {
        run(options(Tier::BackedByLog, 200_000, eviction), is_ordered, mask, steps);
    }
}

/// Prefetching present, removed, evicted and unknown keys has no observable effect. Compares two
/// equal stores, of which one is prefetched.
#[test]
fn prefetching_changes_nothing() {
    let tier = Tier::BackedByLog;
    let fill = || {
        let mut store = new(tier, 3000);
        (0..40).for_each(|number| put(&mut store, &format!("{number:02}"), &"v".repeat(100)));
        (0..10).for_each(|number| assert!(store.remove(48, format!("{number:02}").as_bytes())));
        store
    };
    let mut prefetched = fill();
    let mut left = fill();
    assert!(prefetched.stats().evicted > 0, "some values were evicted");
    for slot in [0, 48, 49, 50, 51, SLOT_COUNT - 1] {
        prefetched
            .prefetch((0..100).map(|number| Hint::new(slot, format!("{number:02}").as_bytes())));
    }
    prefetched.prefetch(std::iter::empty());
    for number in (0..40).rev() {
        let key = format!("{number:02}");
        put(&mut prefetched, "new", &key); // Evicts the oldest value.
        put(&mut left, "new", &key);
        let slot = slot_of(key.as_bytes());
        assert_eq!(prefetched.get(slot, key.as_bytes()), left.get(slot, key.as_bytes()), "{key}");
    }
    assert_eq!(prefetched.stats(), left.stats());
    assert_eq!(prefetched.bytes_used(), left.bytes_used());
}
