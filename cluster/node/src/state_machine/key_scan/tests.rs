use std::collections::BTreeSet;

use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};

use super::*;

fn store(keys: impl Iterator<Item = String>) -> Store {
    let tier = Tier::MemoryOnly;
    let eviction = Eviction::None;
    let slot_of = slots::slot;
    let mut store = Store::new(StoreOptions { tier, memory_bytes_max: 1 << 30, eviction, slot_of });
    keys.for_each(|key| store.put(slots::slot(key.as_bytes()), key.as_bytes(), b"", 1, 0, None));
    store
}

fn call(store: &Store, cursor: u64, pattern: &str) -> (u64, Vec<Reply>) {
    let filter = Filter::new(Some(pattern.as_bytes()), None);
    scan::parts(scan_page(store, 0..SLOT_COUNT, cursor, filter, 10, 0).unwrap()).unwrap()
}

/// Runs a full scan and returns its non-empty pages. Calls `between` after every call but the last.
fn pages(store: &mut Store, pattern: &str, mut between: impl FnMut(&mut Store)) -> Vec<Vec<Reply>> {
    let mut cursor = 0;
    let mut pages = Vec::new();
    loop {
        let (next, keys) = call(store, cursor, pattern);
        pages.extend(Some(keys).filter(|keys| !keys.is_empty()));
        if next == 0 {
            return pages;
        }
        cursor = next;
        between(store);
    }
}

/// Other keys are inserted into the same hash slot between the calls.
#[test]
fn a_slot_scanned_in_pages_returns_each_stable_key_once() {
    let mut store = store((0..20_000).map(|key| format!("{{t}}stays {key}")));
    let mut count = 0;
    let pages = pages(&mut store, "*stays*", |store| {
        for key in (count..count + 100).map(|key| format!("{{t}}comes {key}")) {
            store.put(slots::slot(b"t"), key.as_bytes(), b"", 1, 0, None);
        }
        count += 100;
    });
    assert!((5..8).contains(&pages.len()), "{} pages", pages.len());
    let returned: Vec<String> = pages.concat().iter().map(|key| format!("{key:?}")).collect();
    assert_eq!([returned.len(), returned.iter().collect::<BTreeSet<_>>().len()], [20_000; 2]);
}

/// Long keys in one hash slot must neither make a reply too large to forward nor make pattern
/// matching slow.
#[test]
fn long_keys_give_smaller_pages() {
    let mut store = store((0..700).map(|key| format!("{{t}}{key:x<4000}")));
    let mut lens = |pattern: &str| -> Vec<usize> {
        pages(&mut store, pattern, |_| ()).iter().map(Vec::len).collect()
    };
    assert_eq!(lens("*"), [262, 262, 176]);
    assert_eq!(lens("{t}*"), [262, 262, 176]);
    assert_eq!(lens(&format!("*{}", "x".repeat(20))), [100; 7]);
}

/// A mid-slot cursor from an earlier release must not skip keys.
#[test]
fn a_cursor_from_an_earlier_release_restarts_its_slot() {
    let store = store((0..100).map(|key| format!("{{t}}{key}")));
    let cursor = Place { slot: slots::slot(b"t"), hash: 1 << 38 | 0xff_0000 }.cursor();
    assert_eq!(call(&store, cursor, "*").1.len(), 100);
}

/// Their names are not text, so a client that decodes keys would fail on one.
#[test]
fn transfer_keys_are_listed_only_for_a_pattern_with_their_prefix() {
    let mut store = store(["own".to_owned()].into_iter());
    let transfer = "\0evenkeel-transfer:{own}1";
    store.put(slots::slot(b"own"), transfer.as_bytes(), b"", 1, 0, None);
    let ask = |command, random| evaluate(command, &store, 0..SLOT_COUNT, 0, random).unwrap().0;
    for (pattern, key) in [("*", "own"), ("*own*", "own"), ("\0evenkeel-transfer:*", transfer)] {
        assert_eq!(call(&store, 0, pattern), (0, vec![Reply::bulk(key)]));
        let keys = ask(AllKeys::Keys { pattern: pattern.as_bytes() }, None);
        assert_eq!(keys, Reply::Array(vec![Reply::bulk(key)]));
    }
    for position in 0..2 {
        assert_eq!(ask(AllKeys::RandomKey, Some(position << 32)), Reply::bulk("own"));
    }
}
