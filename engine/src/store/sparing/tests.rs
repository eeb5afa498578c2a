use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::ValueType;
use crate::store::StoreOptions;
use crate::store::change::SPARED_MOVES_MAX;

const BUDGET: u64 = 256 << 10;

fn store(policy: &str, memory_bytes_max: u64) -> Store {
    let tier = Tier::MemoryOnly;
    let eviction = Eviction::default();
    let mut store = Store::new(StoreOptions { tier, memory_bytes_max, eviction, slot_of: |_| 0 });
    store.set_eviction_policy(EvictionPolicy::named(policy).unwrap());
    store
}

fn put(store: &mut Store, number: u32, size: usize, expires_at_ms: u64) {
    let value = (&vec![0; size][..], ValueType::STRING);
    assert!(store.put_beyond_budget(0, &number.to_le_bytes(), value, 1, expires_at_ms));
}

fn has(store: &Store, number: u32) -> bool {
    store.peek(0, &number.to_le_bytes()).is_some()
}

#[test]
fn every_policy_is_found_by_both_of_its_names() {
    for policy in EvictionPolicy::all() {
        assert_eq!(EvictionPolicy::named(policy.name()), Some(policy));
        assert_eq!(EvictionPolicy::parse(&policy.redis_name().to_uppercase()), Some(policy));
    }
    assert_eq!(EvictionPolicy::parse("volatile-none"), None);
}

#[test]
fn keys_without_a_ttl_stay_and_leave_the_rest_of_the_budget_to_the_others() {
    for (name, ..) in VOLATILE_POLICIES {
        let mut store = store(name, BUDGET);
        (0..1_000).for_each(|number| put(&mut store, number, 100, 0));
        (1_000..9_000).for_each(|number| put(&mut store, number, 100, number.into()));
        assert!((0..1_000).all(|number| has(&store, number)), "{name}");
        assert!(store.bytes_used() <= BUDGET && 700 < store.volatile_len(), "{name}");
        assert!(store.fits(4, 100_000) && !store.fits(4, 200_000), "{name}");
        (9_000..12_000).for_each(|number| put(&mut store, number, 100, 0));
        assert_eq!((store.len(), store.usage().evictable_bytes), (4_000, 0), "{name}");
        assert!(!store.fits(4, 1), "{name}");
    }
}

#[test]
fn the_key_that_expires_first_is_evicted_first() {
    let mut store = store("volatile-ttl", BUDGET);
    (0..4_000).for_each(|number| put(&mut store, number, 100, 10_000 - u64::from(number)));
    assert!(has(&store, 0) && has(&store, 1_000) && !has(&store, 3_000));
}

#[test]
fn a_write_after_a_change_of_the_policy_moves_a_limited_number_of_keys() {
    let mut store = store("lru", u64::MAX);
    (0..30_000).for_each(|number| put(&mut store, number, 10, u64::from(20_000 <= number)));
    let budget = store.bytes_used();
    store.set_memory_bytes_max(budget);
    store.set_eviction_policy(EvictionPolicy::named("volatile-lru").unwrap());
    put(&mut store, 30_000, 5_000, 1);
    assert_eq!(store.arena.len(Queue::Spared), SPARED_MOVES_MAX);
    while store.shrink_step() {}
    assert!(store.bytes_used() <= budget && (0..20_000).all(|number| has(&store, number)));
}

#[test]
fn a_much_lower_budget_refuses_no_write_and_holds_once_all_keys_are_spared() {
    let mut store = store("volatile-lfu", u64::MAX);
    (0..60_000).for_each(|number| put(&mut store, number, 1, 1));
    store.resize(BUDGET);
    assert!(store.fits(4, 1_000));
    while store.shrink_step() {}
    for number in 60_000.. {
        if !store.fits(4, 100) {
            break;
        }
        put(&mut store, number, 100, 0);
    }
    assert!(store.bytes_used() <= BUDGET && 1_800 < store.len() - store.volatile_len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A step is a key, a size, whether it has a TTL, and one in a while another policy.
    #[test]
    fn no_change_of_the_policy_loses_a_spared_key(
        steps in vec((0..200_u32, prop_oneof![9 => 0..900_usize, 1 => 9_000..12_000_usize], any::<bool>(), 0..400_usize), 600)
    ) {
        let mut store = store("volatile-lru", BUDGET / 4);
        let mut kept = BTreeMap::new();
        for (number, size, has_ttl, choice) in steps {
            if let Some(policy) = EvictionPolicy::all().nth(choice) {
                let len = store.len();
                store.set_eviction_policy(policy);
                prop_assert_eq!(store.len(), len);
            }
            if !store.keeps(0) {
                kept.clear();
            }
            kept.remove(&number);
            if choice % 4 == 3 {
                store.remove(0, &number.to_le_bytes());
            } else if store.fits(4, size) {
                put(&mut store, number, size, has_ttl.into());
                kept.extend((!has_ttl && store.keeps(0)).then_some((number, size as u32)));
            }
            for (number, size) in &kept {
                prop_assert_eq!(store.peek(0, &number.to_le_bytes()).map(|it| it.size), Some(*size));
            }
        }
        store.set_eviction_policy(Eviction::Fifo.into());
        store.set_memory_bytes_max(0);
        prop_assert_eq!((store.len(), store.queue_bytes(Queue::Spared)), (0, 0));
    }
}
