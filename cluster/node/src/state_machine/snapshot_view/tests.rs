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
    let location = Location { segment: 1, offset: version as u32 * 64, size: 64 };
    store.put(
        slots::slot(key.as_bytes()),
        key.as_bytes(),
        b"value",
        version,
        0,
        Some((location, 0)),
    );
}

/// Applies a batch like a log entry: first the view saves pre-images, then the store changes.
fn write(view: &SnapshotView, store: &mut Store, version: u64, keys: &[(&str, bool)]) {
    let mut batch = BatchBuilder::new(&[]);
    for (key, is_put) in keys {
        match is_put {
            true => batch.put(key.as_bytes(), b"value", 0),
            false => batch.delete(key.as_bytes()),
        }
    }
    let payload = batch.finish();
    view.save_pre_images(&Batch::decode(&payload).unwrap(), store);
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

/// Drains the view and returns its keys and versions.
fn drain(view: &SnapshotView, store: &Store) -> BTreeMap<Bytes, u64> {
    let mut found = BTreeMap::new();
    loop {
        let entries = view.next(store, 100).expect("the view is valid");
        if entries.is_empty() && view.is_finished() {
            return found;
        }
        for entry in entries {
            assert_eq!(entry.pointer.0.offset, entry.version as u32 * 64, "wrong value pointer");
            assert!(found.insert(entry.key, entry.version).is_none(), "duplicate key");
        }
    }
}

fn expected(keys: &[(&'static str, u64)]) -> BTreeMap<Bytes, u64> {
    keys.iter().map(|(key, version)| (Bytes::from_static(key.as_bytes()), *version)).collect()
}

#[test]
fn later_writes_are_not_visible() {
    let mut store = store();
    (1..=3).for_each(|version| put(&mut store, ["a", "b", "c"][version as usize - 1], version));
    let view = SnapshotView::new(LogIndex(3), all(), usize::MAX);
    write(&view, &mut store, 4, &[("a", true), ("new", true)]);
    write(&view, &mut store, 5, &[("b", false), ("a", false)]);
    write(&view, &mut store, 6, &[("a", true), ("b", true)]);
    assert_eq!(drain(&view, &store), expected(&[("a", 1), ("b", 2), ("c", 3)]));
    assert_eq!(view.pre_image_bytes.get(), 0, "all pre-images were consumed");
}

#[test]
fn pre_images_leave_early_with_their_values_unless_their_write_had_no_effect() {
    let mut store = store();
    (1..=3).for_each(|version| put(&mut store, ["a", "b", "c"][version as usize - 1], version));
    let view = SnapshotView::new(LogIndex(3), all(), usize::MAX);
    view.keep_values(PRE_IMAGE_OVERHEAD);
    write(&view, &mut store, 4, &[("a", true), ("b", false)]);
    view.save_pre_image(slots::slot(b"c"), b"c", &store);

    view.advance_pre_images(&store, usize::MAX);
    let values =
        BTreeMap::from_iter(view.buffered.borrow().iter().map(|it| (it.version, it.value.clone())));
    assert_eq!(values, [(1, Some("value".into())), (2, None)].into());
    assert_eq!(view.pre_image_bytes(), PRE_IMAGE_OVERHEAD + 1);
    assert_eq!(drain(&view, &store), expected(&[("a", 1), ("b", 2), ("c", 3)]));
}

/// Between any two reads of the view, one entry writes to many hash slots. The result must equal
/// the initial state.
#[test]
fn the_view_is_consistent_across_hash_slots() {
    check_consistency("key-");
}

/// The same with a single `{tag}`. The view must also buffer no more than one slice.
#[test]
fn the_view_is_consistent_across_slices_of_one_slot() {
    check_consistency("{tag}");
}

fn check_consistency(prefix: &str) {
    let mut store = store();
    let all_keys: Vec<String> = (0..200).map(|number| format!("{prefix}{number}")).collect();
    for (key_name, version) in all_keys.iter().zip(1..) {
        if version % 3 != 0 {
            put(&mut store, key_name, version);
        }
    }
    let model = drain(&SnapshotView::new(LogIndex(200), all(), usize::MAX), &store);
    assert_eq!(model.len(), 134);
    let view =
        SnapshotView { slice_count: 3, ..SnapshotView::new(LogIndex(200), all(), usize::MAX) };
    let mut found = BTreeMap::new();
    let mut version = 1_000;
    loop {
        let entries = view.next(&store, 200).unwrap();
        assert!(view.buffered.borrow().len() < 50);
        if entries.is_empty() && view.is_finished() {
            break;
        }
        for entry in entries {
            assert!(found.insert(entry.key, entry.version).is_none(), "duplicate key");
        }
        let keys = (0..7).map(|step| all_keys[(version as usize * 31 + step * 29) % 200].as_str());
        let keys: Vec<_> = keys.zip([true, false].into_iter().cycle()).collect();
        write(&view, &mut store, version, &keys);
        version += 1;
    }
    assert!(1_010 < version, "writes must interleave with reads");
    assert_eq!(found, model);
}

/// Each step stays small even if all keys of a large hash slot were created or deleted after the
/// view was taken.
#[test]
fn deleted_and_new_keys_are_processed_in_slices() {
    let all_keys: Vec<String> = (0..200).map(|number| format!("{{tag}}{number}")).collect();
    let change =
        |is_put| all_keys.iter().map(|key_name| (key_name.as_str(), is_put)).collect::<Vec<_>>();
    let view_at = |index| SnapshotView {
        slice_count: 3,
        ..SnapshotView::new(LogIndex(index), all(), usize::MAX)
    };
    let mut store = store();
    let empty = view_at(0);
    write(&empty, &mut store, 1, &change(true));
    assert_eq!((empty.next(&store, 100), empty.is_finished()), (Some(Vec::new()), false));
    assert_eq!(drain(&empty, &store).len(), 0);
    let full = view_at(1);
    write(&full, &mut store, 2, &change(false));
    assert_eq!((full.next(&store, 0).unwrap().len(), full.buffered.borrow().len()), (1, 2));
    assert_eq!(drain(&full, &store).len(), 199);
}

#[test]
fn a_part_has_at_least_one_key_and_no_more_than_fit() {
    let mut store = store();
    (1..=50).for_each(|version| put(&mut store, &format!("{{one}}{version}"), version));
    let view = SnapshotView::new(LogIndex(50), all(), usize::MAX);
    assert_eq!(view.next(&store, 0).unwrap().len(), 1);
    let entries = view.next(&store, 200).unwrap();
    let bytes = |entry: &ViewEntry| ENTRY_OVERHEAD + entry.key.len() + entry.size as usize;
    let size: usize = entries.iter().map(bytes).sum();
    assert!(size <= 200 && 200 < size + 50, "{size}");
    assert_eq!(drain(&view, &store).len(), 50 - 1 - entries.len());
}

#[test]
fn too_many_pre_images_invalidate_the_view() {
    let mut store = store();
    let all_keys: Vec<String> = (0..100).map(|number| format!("key-{number}")).collect();
    all_keys.iter().zip(1..).for_each(|(key_name, version)| put(&mut store, key_name, version));
    let view = SnapshotView::new(LogIndex(100), all(), 10 * PRE_IMAGE_OVERHEAD);
    for version in 101..1_000 {
        // Keys created after the view need no pre-image.
        write(&view, &mut store, version, &[("new", true), (&format!("new-{version}"), true)]);
    }
    assert!(!view.is_invalidated() && view.pre_image_bytes.get() == 0);
    for (key_name, version) in all_keys.iter().zip(1_000..) {
        write(&view, &mut store, version, &[(key_name, true)]);
        // A second write to the same key needs no further pre-image.
        write(&view, &mut store, version, &[(key_name, true)]);
    }
    assert!(view.is_invalidated() && view.next(&store, 100).is_none());
    assert_eq!(view.pre_image_bytes.get(), 0);
}

#[test]
fn a_write_to_a_returned_slot_saves_no_pre_image() {
    let mut store = store();
    put(&mut store, "a", 1);
    let view = Rc::new(SnapshotView::new(LogIndex(1), all(), usize::MAX));
    assert_eq!(drain(&view, &store), expected(&[("a", 1)]));
    write(&view, &mut store, 2, &[("a", true), ("b", true)]);
    assert!(view.pre_images.borrow().is_empty());
    assert_eq!(drain(&view, &store), BTreeMap::new());
}
