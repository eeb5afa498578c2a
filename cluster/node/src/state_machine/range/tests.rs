use std::collections::BTreeSet;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds;

use evenkeel_core::placement::slots;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};
use evenkeel_wire::command::options;
use proptest::prelude::*;

use super::*;

fn store(keys: &BTreeSet<String>) -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::MemoryOnly,
        memory_bytes_max: u64::MAX,
        eviction: Eviction::None,
        slot_of: slots::slot,
    });
    store.enable_ordered_index();
    for key in keys {
        store.put(slots::slot(key.as_bytes()), key.as_bytes(), key.as_bytes(), 1, 0, None);
    }
    store
}

/// Returns one page, merged from three leaders that each have a third of the hash slots.
fn page(store: &Store, range: &KeyRange<'_>, examined_max: usize) -> Part {
    let mut merged = Part::default();
    for leader in 0..3 {
        let time_of = |slot| (slot % 3 == leader).then_some(1);
        let part = read_range(store, range, examined_max, &Fetched::default(), time_of).unwrap();
        let (groups, sent) = Part::decode(part.clone().encode([5, 7].into_iter(), range), range)
            .expect("an encoded part decodes");
        assert_eq!((groups, &sent), (vec![5, 7], &part));
        merged.merge(sent, range);
        assert!(merged.items.len() <= range.count);
    }
    merged
}

fn any_bound() -> impl Strategy<Value = Bound<String>> {
    prop_oneof![Just(Unbounded), "[abc]{0,4}".prop_map(Included), "[abc]{0,4}".prop_map(Excluded),]
}

fn slice(bound: &Bound<String>) -> Bound<&[u8]> {
    bound.as_ref().map(String::as_bytes)
}

proptest! {
    /// Pages through the range like a client, continuing after the last key of each page, with
    /// random bounds and limits.
    #[test]
    fn concatenated_pages_equal_the_range(
        keys in prop::collection::btree_set("[abc]{0,5}", 0..60),
        (min, max) in (any_bound(), any_bound()),
        (count, examined_max) in (1_usize..9, 1_usize..12),
        (reverse, with_values) in any::<(bool, bool)>(),
    ) {
        let store = store(&keys);
        let mut min = slice(&min);
        let mut max = slice(&max);
        let in_range = keys.iter().filter(|key| RangeBounds::<[u8]>::contains(&(min, max), key.as_bytes()));
        let mut expected: Vec<&String> = in_range.collect();
        if reverse {
            expected.reverse();
        }
        let mut seen = Vec::new();
        loop {
            let range = KeyRange { min, max, reverse, count, with_values };
            let mut part = page(&store, &range, examined_max);
            while let (true, Some(resume_key)) = (part.items.is_empty(), part.resume_key.clone()) {
                let command = range_from(&range, &resume_key);
                let arguments = command.arguments();
                let range = options::key_range(arguments.list(1)).unwrap();
                part = page(&store, &range, examined_max);
            }
            let Reply::Array(elements) = part.reply(&range) else { panic!("expected an array") };
            let step = if with_values { 2 } else { 1 };
            if elements.is_empty() {
                break;
            }
            for item in elements.chunks(step) {
                assert!(item.iter().all(|element| *element == item[0]), "each value equals its key");
                seen.push(item[0].clone());
            }
            let next = expected[seen.len() - 1].as_bytes();
            if reverse { max = Excluded(next) } else { min = Excluded(next) }
        }
        let expected: Vec<Reply> = expected.into_iter().map(Reply::bulk).collect();
        assert_eq!(seen, expected);
    }
}

/// Two of these values fit into a page, and three do not.
#[test]
fn large_values_make_short_pages() {
    let mut store = store(&BTreeSet::new());
    for key in ["a", "b", "c", "d"] {
        let value = vec![7; PAGE_SIZE_MAX * 2 / 5];
        store.put(slots::slot(key.as_bytes()), key.as_bytes(), &value, 1, 0, None);
    }
    let all =
        KeyRange { min: Unbounded, max: Unbounded, reverse: false, count: 10, with_values: true };
    let part = read_range(&store, &all, 10, &Fetched::default(), |_| Some(1)).unwrap();
    assert_eq!((part.items.len(), part.resume_key.as_deref()), (2, Some(&b"c"[..])));
    let keys = KeyRange { with_values: false, ..all };
    assert_eq!(
        read_range(&store, &keys, 10, &Fetched::default(), |_| Some(1)).unwrap().items.len(),
        4
    );
    // Each part has two keys, and the merge keeps two of the four.
    let one =
        read_range(&store, &all, 10, &Fetched::default(), |slot| (slot % 2 == 0).then_some(1));
    let mut merged = one.unwrap();
    merged.merge(
        read_range(&store, &all, 10, &Fetched::default(), |slot| (slot % 2 == 1).then_some(1))
            .unwrap(),
        &all,
    );
    assert_eq!(merged, part);
}
