//! `SCAN`, `KEYS` and `DBSIZE` over memory and the disk tier.
//!
//! A scan walks both tiers together in the order of the keys' ranks. Each call returns the keys that
//! a range of ranks has in one instant.
//!
//! **Invariant.** A key that exists for the whole of a scan is returned once, however it moves between
//! the tiers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::{Found, StoredKey};
use evenkeel_engine::store::Rank;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::{POLL_INTERVAL, ReadResult};
use crate::cache::LocalCache;
use crate::command::scan::{self, Filter, Place};
use crate::command::{AllKeys, Invocation, OwnedInvocation};
use crate::context::now;
use crate::state_machine::key_scan::{MATCHING_STEPS_MAX, RETURNED_BYTES_MAX, invalid_cursor};
use crate::state_machine::{SCANNED_COUNT_MAX, list_keys};

const RANK_COUNT: u32 = 1 << 24;
/// Set in `Place::hash`, beside the rank, in the cursors of this order. Another cursor starts anew.
const BY_RANK: u64 = 1 << 30;
/// A call examines about this many keys at most. Each on disk costs one read.
const PAGE_COUNT_MAX: u64 = 1_024;
/// Maximum number of concurrent disk reads for one call.
const READ_COUNT_MAX: usize = 64;
/// A listing waits this long for the tier's startup scan.
const LOADING_US_MAX: u64 = 10_000_000;
/// The keys in memory are marked in steps of about this many.
const MARKED_COUNT_MAX: usize = 4_096;

/// A key of a page.
struct Listed {
    rank: Rank,
    key: Bytes,
    value_type: ValueType,
    expires_at_ms: u64,
}

impl LocalCache {
    /// Returns whether a command must go to `list`.
    pub(super) fn is_listed_in_steps(&self, request: AllKeys<'_>) -> bool {
        let has_disk = self.disk_tier.is_enabled() && !PlantedBug::DiskTierNotListed.is_planted();
        match request {
            AllKeys::Keys { .. } => has_disk || SCANNED_COUNT_MAX < self.store().len(),
            AllKeys::Scan(_) | AllKeys::DbSize => has_disk,
            _ => false,
        }
    }

    pub(super) async fn list(&self, command: &Invocation<'_>) -> Reply {
        // Keys that are misses now would be served again after a purge that has not seen them.
        let deadline_us = now().0 + LOADING_US_MAX;
        while self.disk_tier.is_enabled() && !self.disk_tier.is_listable.get() {
            if deadline_us < now().0 {
                return ErrorKind::TryAgain.reply(
                    "the disk tier of `cache` is still loading or waits for a quorum, so its keys cannot be listed",
                );
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
        match command.over_all_keys() {
            Some(AllKeys::Keys { pattern }) => {
                let read_page =
                    async |scan: &OwnedInvocation| self.read_page(&scan.borrowed()).await;
                list_keys(pattern, self.context.work_memory(), read_page).await
            }
            Some(AllKeys::DbSize) => Reply::Integer(self.len_in_both_tiers() as i64),
            _ => self.read_page(command).await,
        }
    }

    /// Tells a loaded tier which of its keys the save file has put into memory.
    pub(super) async fn mark_keys_in_memory(self: Rc<Self>) {
        while self.is_unconfirmed() && self.disk_tier.is_enabled() {
            runtime::sleep(10 * POLL_INTERVAL).await;
        }
        let mut count = 0;
        for slot in 0..SLOT_COUNT {
            if self.store().len_in(slot) == 0 {
                continue;
            }
            self.disk_tier.with(|flash| {
                for (key, _) in self.store().keys_in(slot) {
                    flash.mark_in_memory(key);
                    count += 1;
                }
            });
            if MARKED_COUNT_MAX <= count {
                count = 0;
                runtime::yield_now().await;
            }
        }
        self.disk_tier.is_listable.set(true);
    }

    fn len_in_both_tiers(&self) -> usize {
        let in_memory = self.store().len() - self.store().internal_len(0..u16::MAX);
        in_memory + self.disk_tier.with(|flash| flash.len_only_on_disk()).unwrap_or(0)
    }

    async fn read_page(&self, command: &Invocation<'_>) -> Reply {
        match command.over_all_keys() {
            Some(AllKeys::Scan(scan)) if self.disk_tier.is_enabled() => self.scan_tiers(scan).await,
            _ => self.execute_now(command, &mut |_, _| ()),
        }
    }

    async fn scan_tiers(&self, Scan { cursor, pattern, count, kind }: Scan<'_>) -> Reply {
        let Some(place) = Place::of(cursor) else { return invalid_cursor() };
        let rank = Rank::from_number(place.hash ^ BY_RANK).filter(|_| place.slot == 0);
        let start = rank.unwrap_or_default().number();
        // A call looks into every hash slot, so a large keyspace gets larger pages.
        let total = self.len_in_both_tiers().max(1) as u64;
        let count = count.max(total / u64::from(SLOT_COUNT)).min(PAGE_COUNT_MAX);
        let width = (u64::from(RANK_COUNT) * count / total).clamp(1, (RANK_COUNT - start).into());
        let mut end = start + width as u32;

        let filter = Filter::new(pattern, kind);
        let mut keys = Vec::new();
        let mut size = 0;
        let mut steps = 0;
        let mut last_rank = None;
        for Listed { rank, key, value_type, expires_at_ms } in
            self.keys_with_ranks(start..end).await
        {
            let is_full = RETURNED_BYTES_MAX <= size || MATCHING_STEPS_MAX <= steps;
            if last_rank.replace(rank) != Some(rank) && is_full {
                end = rank.number();
                break;
            }
            steps += filter.cost(&key);
            if self.context.has_expired(expires_at_ms) {
                // Nothing else removes it from disk before its segment is evicted.
                let _no_wait =
                    self.disk_tier.with(|flash| flash.invalidate([&key[..]].into_iter()));
            } else if filter.shows_stored(&key, || value_type) {
                size += key.len();
                keys.push(key);
            }
        }
        let next = Place { slot: 0, hash: BY_RANK | u64::from(end) };
        scan::reply(if end == RANK_COUNT { 0 } else { next.cursor() }, keys)
    }

    /// Returns the keys with these rank numbers, in order. Reads keys from disk until none is unknown.
    async fn keys_with_ranks(&self, ranks: Range<u32>) -> Vec<Listed> {
        let mut known: BTreeMap<StoredKey, ReadResult> = BTreeMap::new();
        loop {
            let mut listed = self.keys_in_memory(&ranks);
            let mut on_disk = Vec::new();
            self.disk_tier.with(|flash| {
                let copies =
                    BTreeSet::from_iter(listed.iter().filter_map(|it| flash.stored_key(&it.key)));
                on_disk.extend(
                    flash.keys_with_ranks(ranks.clone()).filter(|it| !copies.contains(&it.1)),
                );
            });

            let unknown =
                Vec::from_iter(on_disk.iter().map(|it| it.1).filter(|it| !known.contains_key(it)));
            // An unreadable key is being invalidated. Until then, a client might still read it.
            if on_disk.iter().any(|(_, stored)| matches!(known.get(stored), Some(None))) {
                runtime::sleep(POLL_INTERVAL).await;
            } else if unknown.is_empty() {
                listed.extend(on_disk.into_iter().filter_map(|(rank, stored)| {
                    let (Found { value: key, expires_at_ms }, value_type) =
                        known.remove(&stored)??;
                    Some(Listed { rank, key, value_type, expires_at_ms })
                }));
                listed.sort_unstable_by(|a, b| (a.rank, &a.key).cmp(&(b.rank, &b.key)));
                return listed;
            }

            for batch in unknown.chunks(READ_COUNT_MAX) {
                let begin =
                    |stored: &StoredKey| self.disk_tier.begin_read(|flash| flash.read_key(*stored));
                for (stored, read) in batch.iter().zip(Vec::from_iter(batch.iter().map(begin))) {
                    let found = match read {
                        Some(read) => read.await.ok().flatten(),
                        None => None,
                    };
                    known.insert(*stored, found);
                }
            }
        }
    }

    fn keys_in_memory(&self, ranks: &Range<u32>) -> Vec<Listed> {
        let store = self.store();
        let mut listed = Vec::new();
        let first = Rank::from_number(ranks.start.into()).expect("a range starts at a rank");
        for slot in (0..SLOT_COUNT).filter(|slot| store.len_in(*slot) != 0) {
            listed.extend(store.keys_between(slot, first, ranks.end).map(|(rank, key, found)| {
                Listed {
                    rank,
                    key: Bytes::copy_from_slice(key),
                    value_type: store.value_type(slot, key),
                    expires_at_ms: found.expires_at_ms,
                }
            }));
        }
        listed
    }
}
