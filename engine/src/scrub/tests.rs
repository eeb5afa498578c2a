use super::*;
use crate::store::{Allowance, Eviction, StoreOptions, Tier};

const SLOTS: Range<u16> = 0..64;

fn store() -> Store {
    let (tier, eviction) = (Tier::BackedByLog, Eviction::Fifo);
    let mut store =
        Store::new(StoreOptions { tier, memory_bytes_max: 0, eviction, slot_of: |_| 0 });
    store.track_changes(&[SLOTS]);
    store
}

/// At all of segment 3, in which so many bytes were found.
fn look(live: u64) -> Look {
    Look {
        segment: 3,
        is_open: false,
        next: None,
        end: 4_096,
        sound: Vec::new(),
        live,
        damaged: 0,
        chunks_end: 4_096,
        sequences: None,
    }
}

/// Goal: the first pages of a base are looked for like those of a whole one: sound ones are not taken for lost when it
/// is whole, and missing ones are noticed before. Method: a look between its first slice and the others.
#[test]
fn a_base_in_the_making_is_looked_for() {
    let mut store = store();
    let place = |segment| Location { segment, offset: 0, size: 64 };
    (0..3).for_each(|key| store.put_away(0, &[key], 0, 1, 0, (place(1), 0)));
    store.write_pages(&SLOTS, 0, &mut |_| Ok(place(2))).unwrap();
    store.replace_pages(2, |_| false);
    store.choose_bases(Allowance { room: u64::MAX, usual: 0, is_short: false });
    store.write_slice(&SLOTS, 0, &mut |_| Ok(place(3))).unwrap();
    let kind = RecordKind::Page;
    let page = Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload: b"" };
    let found = live_in(&store, &page, place(3), &SLOTS, |_| 0);
    assert!(look(0).is_short(&store) && !look(found).is_short(&store));
    while store.write_slice(&SLOTS, 0, &mut |_| Ok(place(4))).unwrap().is_some() {}
    assert!(!look(found).is_short(&store));
}

/// Goal: a large hash slot is gone through in steps, and no key is passed over or met twice. Method: all are lost.
#[test]
fn what_is_lost_is_found_a_few_keys_at_a_time() {
    let (mut store, home) = (store(), Location { segment: 3, offset: 0, size: 64 });
    (0..10).for_each(|key| store.put_away(0, &[key], 0, 1, 0, (home, 0)));
    let (mut next, mut steps, mut keys) = (Some(Rank::default()), Vec::new(), BTreeSet::new());
    while let Some(first) = next {
        let (lost, rest) = look(0).lost_in(&store, (0, first), 4);
        steps.push(lost.len());
        keys.extend(lost.into_iter().map(|lost| lost.key));
        next = rest;
    }
    assert_eq!((steps, keys.len()), (vec![4, 4, 2], 10));
}
