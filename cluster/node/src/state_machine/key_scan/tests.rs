use std::collections::BTreeSet;

use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};

use super::*;

fn store(keys: impl Iterator<Item = String>) -> Store {
    let (tier, eviction, slot_of) = (Tier::MemoryOnly, Eviction::None, slots::slot);
    let mut store = Store::new(StoreOptions { tier, memory_bytes_max: 1 << 30, eviction, slot_of });
    keys.for_each(|key| store.put(slots::slot(key.as_bytes()), key.as_bytes(), b"", 1, 0, None));
    store
}

fn call(store: &Store, cursor: u64, pattern: &str) -> (u64, Vec<Reply>) {
    let filter = Filter::new(Some(pattern.as_bytes()), None);
    scan::parts(walk(store, 0..SLOT_COUNT, cursor, filter, 10, 0).unwrap()).unwrap()
}

/// What each call shows that shows anything, with `between` any two.
fn parts(store: &mut Store, pattern: &str, mut between: impl FnMut(&mut Store)) -> Vec<Vec<Reply>> {
    let (mut cursor, mut parts) = (0, Vec::new());
    loop {
        let (next, keys) = call(store, cursor, pattern);
        parts.extend(Some(keys).filter(|keys| !keys.is_empty()));
        if next == 0 {
            return parts;
        }
        cursor = next;
        between(store);
    }
}

/// Goal: a slot that is walked in parts shows every key that stays exactly once. Method: others come between the parts.
#[test]
fn parts_of_a_slot_make_the_whole() {
    let (mut store, mut count) = (store((0..20_000).map(|key| format!("{{t}}stays {key}"))), 0);
    let parts = parts(&mut store, "*stays*", |store| {
        for key in (count..count + 100).map(|key| format!("{{t}}comes {key}")) {
            store.put(slots::slot(b"t"), key.as_bytes(), b"", 1, 0, None);
        }
        count += 100;
    });
    assert!((5..8).contains(&parts.len()), "{} parts", parts.len());
    let shown: Vec<String> = parts.concat().iter().map(|key| format!("{key:?}")).collect();
    assert_eq!([shown.len(), shown.iter().collect::<BTreeSet<_>>().len()], [20_000; 2]);
}

/// Goal: a reply fits between nodes, and nobody waits long for a pattern, however long the keys of one slot are.
#[test]
fn long_keys_come_in_smaller_parts() {
    let mut store = store((0..700).map(|key| format!("{{t}}{key:x<4000}")));
    let mut lens = |pattern: &str| -> Vec<usize> {
        parts(&mut store, pattern, |_| ()).iter().map(Vec::len).collect()
    };
    assert_eq!(lens("*"), [262, 262, 176]);
    assert_eq!(lens("{t}*"), [262, 262, 176]);
    assert_eq!(lens(&format!("*{}", "x".repeat(20))), [100; 7]);
}

/// Goal: nothing is missed by a cursor that an earlier release has given for the middle of a slot.
#[test]
fn another_order_begins_its_slot_anew() {
    let store = store((0..100).map(|key| format!("{{t}}{key}")));
    let cursor = Place { slot: slots::slot(b"t"), hash: 1 << 38 | 0xff_0000 }.cursor();
    assert_eq!(call(&store, cursor, "*").1.len(), 100);
}
