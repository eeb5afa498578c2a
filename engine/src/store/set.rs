//! Several stores that share one log.
//!
//! Compaction and scrubbing decide per segment, and a segment holds records of every keyspace. They
//! therefore work on the totals of a `StoreSet`. A single `Store` is a set of one.

use std::collections::BTreeSet;
use std::ops::Deref;

use super::{Live, Stale, Store};

/// The stores whose values and index pages are in one log.
pub trait StoreSet {
    /// Calls `visit` for each store.
    fn for_each_store(&self, visit: &mut dyn FnMut(&Store));
}

impl StoreSet for Store {
    fn for_each_store(&self, visit: &mut dyn FnMut(&Store)) {
        visit(self);
    }
}

impl<T: Deref<Target: StoreSet>> StoreSet for T {
    fn for_each_store(&self, visit: &mut dyn FnMut(&Store)) {
        (**self).for_each_store(visit);
    }
}

impl dyn StoreSet + '_ {
    /// Returns the live data in a segment, or `None` if no store refers to the segment.
    pub fn live_in(&self, segment: u32) -> Option<Live> {
        let mut sum: Option<Live> = None;
        self.for_each_store(&mut |store| {
            if let Some(live) = store.live().get(&segment) {
                sum.get_or_insert_default().add(*live);
            }
        });
        sum
    }

    /// Returns the segments that some store refers to.
    pub(crate) fn live_segments(&self) -> BTreeSet<u32> {
        let mut segments = BTreeSet::new();
        self.for_each_store(&mut |store| segments.extend(store.live().keys()));
        segments
    }

    /// Returns the sum of `Store::live_total`.
    pub fn live_total(&self) -> Live {
        let mut sum = Live::default();
        self.for_each_store(&mut |store| sum.add(store.live_total()));
        sum
    }

    /// Returns the sum of `Store::change_count`.
    pub fn change_count(&self) -> usize {
        self.sum(|store| store.change_count() as u64) as usize
    }

    /// Returns the sum of `Store::change_bytes`.
    pub fn change_bytes(&self) -> u64 {
        self.sum(Store::change_bytes)
    }

    /// Returns the maximum of `Store::bucket_bytes_max`.
    pub fn bucket_bytes_max(&self) -> u64 {
        let mut max = 0;
        self.for_each_store(&mut |store| max = store.bucket_bytes_max().max(max));
        max
    }

    /// Returns the sum of `Store::stale_pages`.
    pub fn stale_pages(&self, headroom: u64) -> Stale {
        let mut sum = Stale::default();
        self.for_each_store(&mut |store| {
            let stale = store.stale_pages(headroom);
            sum = Stale { bytes: sum.bytes + stale.bytes, gain: sum.gain + stale.gain };
        });
        sum
    }

    /// Returns whether some store has an unreadable index page.
    pub fn has_corrupt_pages(&self) -> bool {
        self.sum(|store| store.has_corrupt_pages().into()) != 0
    }

    /// Returns the sum of `value` over the stores.
    pub fn sum(&self, value: impl Fn(&Store) -> u64) -> u64 {
        let mut sum: u64 = 0;
        self.for_each_store(&mut |store| sum = sum.saturating_add(value(store)));
        sum
    }
}
