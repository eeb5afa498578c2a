use std::rc::Rc;

use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};

use super::*;

fn store() -> Store {
    Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 1 << 20,
        eviction: Eviction::Lru,
        slot_of: slots::slot,
    })
}

fn put(store: &mut Store, key: &str, version: u64) {
    let home = Location { segment: 1, offset: version as u32 * 64, size: 64 };
    store.put(slots::slot(key.as_bytes()), key.as_bytes(), b"value", version, 0, Some((home, 0)));
}

/// Does what an entry would: first the cuts hear of it, then the store has it.
fn write(view: &SnapshotView, store: &mut Store, version: u64, keys: &[(&str, bool)]) {
    let mut batch = BatchBuilder::new(&[]);
    for (key, is_put) in keys {
        match is_put {
            true => batch.put(key.as_bytes(), b"value", 0),
            false => batch.delete(key.as_bytes()),
        }
    }
    let payload = batch.finish();
    view.note(&Batch::decode(&payload).unwrap(), store);
    for (key, is_put) in keys {
        match is_put {
            true => put(store, key, version),
            false => {
                store.remove(slots::slot(key.as_bytes()), key.as_bytes());
            }
        }
    }
}

fn all() -> Range<u16> {
    0..slots::SLOT_COUNT
}

/// What is left of a cut: keys and versions.
fn rest(view: &SnapshotView, store: &Store) -> BTreeMap<Bytes, u64> {
    let mut found = BTreeMap::new();
    loop {
        let some = view.next(store, 100).expect("nothing broke it");
        if some.is_empty() && view.is_over() {
            return found;
        }
        for view_entry in some {
            assert_eq!(view_entry.home.0.offset, view_entry.version as u32 * 64, "its own home");
            assert!(found.insert(view_entry.key, view_entry.version).is_none(), "each key once");
        }
    }
}

fn expected(keys: &[(&'static str, u64)]) -> BTreeMap<Bytes, u64> {
    keys.iter().map(|(key, version)| (Bytes::from_static(key.as_bytes()), *version)).collect()
}

#[test]
fn what_is_written_later_is_not_in_it() {
    let mut store = store();
    (1..=3).for_each(|version| put(&mut store, ["a", "b", "c"][version as usize - 1], version));
    let view = SnapshotView::new(LogIndex(3), all(), usize::MAX);
    write(&view, &mut store, 4, &[("a", true), ("new", true)]);
    write(&view, &mut store, 5, &[("b", false), ("a", false)]);
    write(&view, &mut store, 6, &[("a", true), ("b", true)]);
    assert_eq!(rest(&view, &store), expected(&[("a", 1), ("b", 2), ("c", 3)]));
    assert_eq!(view.note_bytes.get(), 0, "all notes are used up");
}

/// Goal: all hash slots are as of one moment, whenever each is given out. Method: writes of one entry to
/// many slots between any two parts; a model remembers what was there at the beginning.
#[test]
fn slots_that_are_given_out_at_different_times_are_as_of_one_moment() {
    check_one_moment("key-");
}

/// Goal: so are the slices of one hash slot, and no more than one is held. Method: the same, with one `{tag}`.
#[test]
fn slices_that_are_given_out_at_different_times_are_as_of_one_moment() {
    check_one_moment("{tag}");
}

fn check_one_moment(prefix: &str) {
    let mut store = store();
    let names: Vec<String> = (0..200).map(|number| format!("{prefix}{number}")).collect();
    for (name, version) in names.iter().zip(1..) {
        if version % 3 != 0 {
            put(&mut store, name, version);
        }
    }
    let model = rest(&SnapshotView::new(LogIndex(200), all(), usize::MAX), &store);
    assert_eq!(model.len(), 134);
    let view =
        SnapshotView { slice_count: 3, ..SnapshotView::new(LogIndex(200), all(), usize::MAX) };
    let (mut found, mut version) = (BTreeMap::new(), 1_000);
    loop {
        let some = view.next(&store, 200).unwrap();
        assert!(view.rest.borrow().len() < 50);
        if some.is_empty() && view.is_over() {
            break;
        }
        for view_entry in some {
            assert!(found.insert(view_entry.key, view_entry.version).is_none(), "each key once");
        }
        let keys = (0..7).map(|step| names[(version as usize * 31 + step * 29) % 200].as_str());
        let keys: Vec<_> = keys.zip([true, false].into_iter().cycle()).collect();
        write(&view, &mut store, version, &keys);
        version += 1;
    }
    assert!(1_010 < version, "there were writes in between");
    assert_eq!(found, model);
}

/// Goal: a step stays small where all of a large hash slot has gone since the cut was taken, or has come.
#[test]
fn what_has_gone_or_come_since_is_taken_in_slices_too() {
    let names: Vec<String> = (0..200).map(|number| format!("{{tag}}{number}")).collect();
    let change = |is_put| names.iter().map(|name| (name.as_str(), is_put)).collect::<Vec<_>>();
    let cut_at = |slot| SnapshotView {
        slice_count: 3,
        ..SnapshotView::new(LogIndex(slot), all(), usize::MAX)
    };
    let (mut store, empty) = (store(), cut_at(0));
    write(&empty, &mut store, 1, &change(true));
    assert_eq!((empty.next(&store, 100), empty.is_over()), (Some(Vec::new()), false));
    assert_eq!(rest(&empty, &store).len(), 0);
    let full = cut_at(1);
    write(&full, &mut store, 2, &change(false));
    assert_eq!((full.next(&store, 0).unwrap().len(), full.rest.borrow().len()), (1, 2));
    assert_eq!(rest(&full, &store).len(), 199);
}

#[test]
fn a_part_has_at_least_one_key_and_no_more_than_fit() {
    let mut store = store();
    (1..=50).for_each(|version| put(&mut store, &format!("{{one}}{version}"), version));
    let view = SnapshotView::new(LogIndex(50), all(), usize::MAX);
    assert_eq!(view.next(&store, 0).unwrap().len(), 1);
    let some = view.next(&store, 200).unwrap();
    let bytes =
        |view_entry: &ViewEntry| ENTRY_OVERHEAD + view_entry.key.len() + view_entry.size as usize;
    let size: usize = some.iter().map(bytes).sum();
    assert!(size <= 200 && 200 < size + 50, "{size}");
    assert_eq!(rest(&view, &store).len(), 50 - 1 - some.len());
}

#[test]
fn a_cut_that_would_need_too_many_notes_breaks_and_says_so() {
    let mut store = store();
    let names: Vec<String> = (0..100).map(|number| format!("key-{number}")).collect();
    names.iter().zip(1..).for_each(|(name, version)| put(&mut store, name, version));
    let view = SnapshotView::new(LogIndex(100), all(), 10 * NOTE_OVERHEAD);
    for version in 101..1_000 {
        // Keys that come and go cost nothing.
        write(&view, &mut store, version, &[("new", true), (&format!("new-{version}"), true)]);
    }
    assert!(!view.is_broken() && view.note_bytes.get() == 0);
    for (name, version) in names.iter().zip(1_000..) {
        write(&view, &mut store, version, &[(name, true)]);
        // The same key again costs nothing.
        write(&view, &mut store, version, &[(name, true)]);
    }
    assert!(view.is_broken() && view.next(&store, 100).is_none());
    assert_eq!(view.note_bytes.get(), 0);
}

#[test]
fn a_write_to_a_slot_that_was_given_out_costs_nothing() {
    let mut store = store();
    put(&mut store, "a", 1);
    let view = Rc::new(SnapshotView::new(LogIndex(1), all(), usize::MAX));
    assert_eq!(rest(&view, &store), expected(&[("a", 1)]));
    write(&view, &mut store, 2, &[("a", true), ("b", true)]);
    assert!(view.notes.borrow().is_empty());
    assert_eq!(rest(&view, &store), BTreeMap::new());
}
