//! Checks of the store that return an error instead of panicking, so that the planted-bug test can
//! use them.

use std::ops::Bound::Unbounded;
use std::ops::ControlFlow;

use evenkeel_engine::store::{BASE_BYTES, Eviction, Store, StoreOptions, Tier, Value};

pub(crate) type Check = fn(u64) -> Result<(), String>;

pub(crate) const CHECKS: &[(&str, Check)] = &[
    ("tag collisions", check_tags),
    ("arena compaction", check_moves),
    ("memory accounting", check_memory),
    ("ordered index", check_order),
];

/// Enough keys for some 24-bit tags to collide, by the birthday bound.
const KEY_COUNT: u64 = 30_000;

fn store(memory_bytes_max: u64) -> Store {
    let tier = Tier::MemoryOnly;
    let eviction = Eviction::S3Fifo;
    let slot_of = |_: &[u8]| 7;
    Store::new(StoreOptions { tier, memory_bytes_max, eviction, slot_of })
}

fn key(seed: u64, number: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    key[8..].copy_from_slice(&number.to_le_bytes());
    key
}

fn value(number: u64, size: usize) -> Vec<u8> {
    let mut value = number.to_le_bytes().to_vec();
    value.resize(size.max(8), 9);
    value
}

fn expect(store: &Store, seed: u64, number: u64) -> Result<(), String> {
    let found = store.peek(7, &key(seed, number)).map(|found| found.value);
    match found {
        Some(Value::Memory(bytes)) if bytes.starts_with(&number.to_le_bytes()) => Ok(()),
        other => Err(format!("key {number} has {other:?}")),
    }
}

/// Checks that keys with colliding tags keep their own values.
fn check_tags(seed: u64) -> Result<(), String> {
    let mut store = store(u64::MAX);
    for number in 0..KEY_COUNT {
        store.put(7, &key(seed, number), &value(number, 8), number, 0, None);
    }
    (0..KEY_COUNT).try_for_each(|number| expect(&store, seed, number))?;
    match store.len() as u64 {
        KEY_COUNT => Ok(()),
        len => Err(format!("{len} keys of {KEY_COUNT}")),
    }
}

/// Removes most keys, so that the arena is compacted, and checks that the rest remain.
fn check_moves(seed: u64) -> Result<(), String> {
    let mut store = store(u64::MAX);
    let count = 4000;
    for number in 0..count {
        store.put(7, &key(seed, number), &value(number, 200), number, 0, None);
    }
    let stays = |number: &u64| number.wrapping_mul(seed | 1).is_multiple_of(5);
    for number in (0..count).filter(|number| !stays(number)) {
        if !store.remove(7, &key(seed, number)) {
            return Err(format!("key {number} was lost"));
        }
    }
    (0..count).filter(stays).try_for_each(|number| expect(&store, seed, number))
}

/// Puts and removes values of many sizes, and checks that allocated memory stays close to the
/// accounted amount.
fn check_memory(seed: u64) -> Result<(), String> {
    let budget = 4 << 20;
    let mut store = store(budget);
    let mut state = seed;
    for number in 0..6000_u64 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let size = match state >> 60 {
            0 => 100_000,
            1 | 2 => 20_000,
            _ => (state >> 40) as usize % 2000,
        };
        let name = number % 900;
        store.put(7, &key(seed, name), &value(name, size), number, 0, None);
        if number % 5 == 0 {
            store.remove(7, &key(seed, state >> 33 & 511));
        }
        let used = store.bytes_used();
        let allocated = store.allocated_bytes();
        if budget < used || used + (BASE_BYTES as u64) < allocated {
            return Err(format!("{used} of {budget} bytes are counted, {allocated} are allocated"));
        }
    }
    store.clear_slots(0..8);
    match (store.bytes_used(), store.allocated_bytes()) {
        (used, held) if used < 100_000 && held < BASE_BYTES as u64 => Ok(()),
        (used, held) => Err(format!("an empty store counts {used} bytes and holds {held}")),
    }
}

/// After insertions and removals, checks that a range walk returns each remaining key once, in
/// order.
fn check_order(seed: u64) -> Result<(), String> {
    let mut store = store(u64::MAX);
    store.enable_ordered_index();
    let mixed = |number: u64| number.wrapping_mul(seed | 1) % 1024;
    for number in 0..1024 {
        store.put(7, &key(seed, mixed(number)), b"", number, 0, None);
        store.remove(7, &key(seed, mixed(number / 3)));
    }
    let mut last = Vec::new();
    let mut count = 0;
    let mut is_sorted = true;
    store.walk_range((Unbounded, Unbounded), false, |_, key| {
        is_sorted &= last.as_slice() < key;
        last = key.to_vec();
        count += 1;
        ControlFlow::Continue(())
    });
    match is_sorted && count == store.len() {
        true => Ok(()),
        false => Err(format!("the walk returned {count} of {} keys", store.len())),
    }
}
