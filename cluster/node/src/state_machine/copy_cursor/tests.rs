use evenkeel_engine::Location;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};
use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Put(u8),
    Delete(u8),
    /// Takes a part with this many bytes of changes and of the scan.
    Send(usize, usize),
}

struct Shard {
    store: Store,
    cursor: CopyCursor,
    last_index: u64,
    versions: BTreeMap<Bytes, u64>,
    copied_versions: BTreeMap<Bytes, u64>,
}

impl Shard {
    fn new() -> Shard {
        let options = StoreOptions {
            tier: Tier::BackedByLog,
            memory_bytes_max: 1 << 20,
            eviction: Eviction::Lru,
            slot_of: slots::slot,
        };
        Shard {
            store: Store::new(options),
            cursor: CopyCursor::new(0..slots::SLOT_COUNT),
            last_index: 0,
            versions: BTreeMap::new(),
            copied_versions: BTreeMap::new(),
        }
    }

    fn write(&mut self, key: &[u8], is_put: bool) {
        let mut batch = BatchBuilder::new(&[]);
        match is_put {
            true => batch.put(key, b"value", 0),
            false => batch.delete(key),
        }
        self.cursor.note_changes(&Batch::decode(&batch.finish()).unwrap(), &self.store);

        self.last_index += 1;
        if is_put {
            let pointer = (Location { segment: 1, offset: 64, size: 64 }, 0);
            self.store.put(slots::slot(key), key, b"value", self.last_index, 0, Some(pointer));
            self.versions.insert(Bytes::copy_from_slice(key), self.last_index);
        } else {
            self.store.remove(slots::slot(key), key);
            self.versions.remove(key);
        }
    }

    fn send(&mut self, changes_bytes: usize, scan_bytes: usize) {
        let mut part = CopyPart::default();
        self.cursor.take_changes(&self.store, changes_bytes, &mut part);
        self.cursor.scan(&self.store, scan_bytes, &mut part);

        for key in part.deleted_keys {
            self.copied_versions.remove(&key);
        }
        self.copied_versions.extend(part.entries.into_iter().map(|it| (it.key, it.version)));
    }
}

/// Several keys share each hash slot, so that a part can end within one.
fn key(number: u8) -> Vec<u8> {
    format!("{{{}}}{number}", number % 4).into_bytes()
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..40u8).prop_map(Step::Put),
        (0..40u8).prop_map(Step::Delete),
        (0..400usize, 1..400usize).prop_map(|(changes, scan)| Step::Send(changes, scan)),
    ]
}

#[test]
fn the_parts_amount_to_the_final_keys() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let check = |steps: Vec<Step>| {
        let mut shard = Shard::new();
        (0..30).for_each(|number| shard.write(&key(number), true));

        for step in steps {
            match step {
                Step::Put(number) => shard.write(&key(number), true),
                Step::Delete(number) => shard.write(&key(number), false),
                Step::Send(changes_bytes, scan_bytes) => shard.send(changes_bytes, scan_bytes),
            }
        }
        while !shard.cursor.is_finished() {
            shard.send(300, 300);
        }

        prop_assert_eq!(shard.cursor.backlog_bytes(), 0);
        prop_assert_eq!(shard.copied_versions, shard.versions);
        Ok(())
    };
    runner.run(&prop::collection::vec(step(), 0..60), check).unwrap();
}

#[test]
fn too_many_changed_keys_end_the_copy() {
    let mut shard = Shard::new();
    shard.send(0, 1);
    assert!(shard.cursor.is_finished());

    let padding = "k".repeat(32 * 1024);
    for number in 0..CHANGED_KEY_BYTES_MAX / padding.len() {
        shard.write(format!("{number}{padding}").as_bytes(), false);
    }
    assert!(shard.cursor.has_failed() && !shard.cursor.is_finished());
    assert_eq!(shard.cursor.backlog_bytes(), 0);
}
