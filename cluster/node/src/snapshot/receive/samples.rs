//! Samples the versions of the keys in a cache's snapshot, for `eviction::copied_keys`.

use std::collections::BTreeMap;

use evenkeel_core::placement::slots;
use evenkeel_wire::peer::messages::SnapshotItem;

use super::{SnapshotReceiver, type_and_version};
use crate::context::keyspace_of;
use crate::diagnostics::observe::digest;
use crate::snapshot::DELETED_VERSION;

/// A sample takes no further hash slot once it has this many keys, and no further key at the maximum.
const KEY_COUNT_WANTED: usize = 256;
const KEY_COUNT_MAX: usize = 4 * KEY_COUNT_WANTED;

/// The keys of the first hash slots of one snapshot. It follows their changes during a live copy.
#[derive(Default)]
pub(super) struct VersionSample {
    id: u64,
    /// By the checksum of the key.
    versions: BTreeMap<u64, u64>,
    last_slot: Option<u16>,
}

impl SnapshotReceiver {
    /// Removes and returns the samples of the snapshots that have ended, by group.
    pub(crate) fn take_version_samples(&self) -> Vec<(u32, Vec<u64>)> {
        let has_ended = |number: &u32| {
            !self.inbound.borrow().contains_key(number)
                && !self.live_copies.borrow().contains_key(number)
        };
        let mut samples = self.version_samples.borrow_mut();
        let ended = samples.extract_if(.., |number, _| has_ended(number));
        ended.map(|(number, sample)| (number, sample.versions.into_values().collect())).collect()
    }

    pub(super) fn sample_version(&self, number: u32, id: u64, item: &SnapshotItem) {
        if !self.context.evicts(keyspace_of(number)) {
            return;
        }

        let mut samples = self.version_samples.borrow_mut();
        let sample = samples.entry(number).or_default();
        if sample.id != id {
            *sample = VersionSample { id, ..VersionSample::default() };
        }
        sample.add(item);
    }
}

impl VersionSample {
    fn add(&mut self, item: &SnapshotItem) {
        let slot = slots::slot(&item.key);
        if self.last_slot.is_some_and(|last_slot| last_slot < slot) {
            return;
        }

        let checksum = digest(0, &item.key);
        self.versions.remove(&checksum);
        if item.version != DELETED_VERSION && self.versions.len() < KEY_COUNT_MAX {
            self.versions.insert(checksum, type_and_version(item).1);
        }
        if KEY_COUNT_WANTED <= self.versions.len() {
            self.last_slot.get_or_insert(slot);
        }
    }
}
