//! Prepares a command in `cache` so that it can run synchronously: fetches the values that it needs
//! from disk and invalidates the disk copies of the keys that it changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::{Found, Position};
use evenkeel_engine::store::{self, Store, Value};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::cache::LocalCache;
use crate::cache::disk_tier::POLL_INTERVAL;
use crate::cache::disk_tier::access::AccessIntent;
use crate::cache::disk_tier::fetched::{ChangeWatch, FetchedValues};
use crate::evaluation::REPLY_SIZE_MAX;
use crate::evaluation::events::Event;
use crate::request::pipeline::Permit;

/// Maximum number of concurrent disk reads for one command.
const READ_COUNT_MAX: usize = 64;

/// A disk read in flight.
struct PendingFetch {
    key: Bytes,
    intent: AccessIntent,
    watch: ChangeWatch,
    position: Position,
    read: oneshot::Receiver<Option<(Found, ValueType)>>,
}

impl LocalCache {
    /// Like `prepare`, but also waits for earlier reads of the connection. Its reads fetch
    /// concurrently but execute in order, so that a later read never sees an older value.
    pub(super) async fn prepare_in_order(
        &self,
        intents: &BTreeMap<Bytes, AccessIntent>,
        read: Option<&Permit>,
    ) -> Result<FetchedValues, Reply> {
        let mut fetched = self.prepare(intents, FetchedValues::default()).await?;
        while let Some(before) = read.and_then(Permit::wait_for_earlier_reads) {
            let _gone = before.await;
            fetched = self.prepare(intents, fetched).await?;
        }
        Ok(fetched)
    }

    /// Promotes the fetched values that were invalidated on disk but that the command did not
    /// change.
    pub(super) fn promote_unchanged(&self, fetched: &FetchedValues) {
        for (key, found) in fetched.values() {
            if !self.disk_tier.has(key) {
                self.promote(key, &found);
            }
        }
        // Only a key in memory is reported when it ends, so clients must not cache the others.
        for key in fetched.keys().filter(|_| self.feed.is_wanted()) {
            if !is_in_memory(&self.store(), key) {
                self.feed.report_removal(self.number, key, Event::Silent);
            }
        }
    }

    /// Promotes a key from disk for `WATCH`, so that its version in memory reflects later changes.
    pub(crate) async fn promote_for_watch(&self, key: &Bytes) {
        if self.disk_tier.has(key) {
            let intent = AccessIntent { inspects: true, reads: true, ..AccessIntent::default() };
            let intents = BTreeMap::from([(key.clone(), intent)]);
            let _in_memory = self.prepare(&intents, FetchedValues::default()).await;
        }
    }

    /// Waits until commands with these intents can run synchronously: each key that they inspect is
    /// in memory or in the result, and no key that they change or that has expired is on disk.
    ///
    /// # Errors
    /// Returns the error reply if the fetched values exceed `REPLY_SIZE_MAX`.
    pub(super) async fn prepare(
        &self,
        intents: &BTreeMap<Bytes, AccessIntent>,
        mut fetched: FetchedValues,
    ) -> Result<FetchedValues, Reply> {
        while self.disk_tier.is_congested() {
            runtime::sleep(POLL_INTERVAL).await;
        }
        loop {
            if self.fetch_all(intents, &mut fetched).await? {
                continue; // Other commands may have changed keys during the wait.
            }
            let must_invalidate = |(key, intent): &(&Bytes, &AccessIntent)| {
                intent.changes || self.is_expired(key, &fetched)
            };
            let stale: Vec<&Bytes> =
                intents.iter().filter(must_invalidate).map(|(key, _)| key).collect();
            let stale = stale.iter().map(|key| &key[..]);
            match self.disk_tier.with(|flash| flash.invalidate(stale)).flatten() {
                Some(number) => self.disk_tier.wait_for_tombstones(number).await,
                None => return Ok(fetched),
            }
        }
    }

    /// Fetches all needed keys that are neither in memory nor in `fetched`. Returns whether it
    /// waited.
    async fn fetch_all(
        &self,
        intents: &BTreeMap<Bytes, AccessIntent>,
        fetched: &mut FetchedValues,
    ) -> Result<bool, Reply> {
        let mut remaining = intents.iter();
        let mut has_waited = false;
        loop {
            let fetches = self.begin_fetches(&mut remaining, fetched);
            if REPLY_SIZE_MAX < fetched.size() {
                return Err(Reply::error(format!(
                    "ERR the values to read from disk exceed {REPLY_SIZE_MAX} bytes: request fewer keys at once"
                )));
            }
            if fetches.is_empty() {
                return Ok(has_waited);
            }
            has_waited = true;
            for PendingFetch { key, intent, watch, position, read } in fetches {
                let found = read.await.ok().flatten();
                if let Some(found) = &found
                    && intent.reads
                    && watch.is_unchanged()
                {
                    self.promote(&key, found);
                }
                fetched.insert(key, watch, position, found, intent.reads);
            }
        }
    }

    /// Starts reads for the next keys that are neither in memory nor in `fetched`.
    fn begin_fetches<'a>(
        &self,
        remaining: &mut impl Iterator<Item = (&'a Bytes, &'a AccessIntent)>,
        fetched: &mut FetchedValues,
    ) -> Vec<PendingFetch> {
        let mut fetches = Vec::new();
        while fetches.len() < READ_COUNT_MAX
            && fetched.size() <= REPLY_SIZE_MAX
            && let Some((key, &intent)) = remaining.next()
        {
            let Some(position) = self.disk_tier.position(key) else { continue };
            if !intent.inspects || fetched.has(key, position) {
                continue;
            }

            let watch = ChangeWatch::new(&self.disk_tier.changes, key);
            match self.store().peek_typed(slots::slot(key), key) {
                None => fetches.extend(self.disk_tier.read(key).map(|read| {
                    let key = key.clone();
                    PendingFetch { key, intent, watch, position, read }
                })),
                // Keep a copy: the key may be evicted while its tombstone is written.
                Some((
                    store::Found { value: Value::Memory(value), expires_at_ms, .. },
                    value_type,
                )) if intent.changes && !value_type.has_chunks() => {
                    let found = Found { value: Bytes::copy_from_slice(value), expires_at_ms };
                    fetched.insert(
                        key.clone(),
                        watch,
                        position,
                        Some((found, value_type)),
                        intent.reads,
                    );
                }
                Some(_) => (),
            }
        }
        fetches
    }

    /// Puts a fetched value back into memory, unless the key is there, has expired or does not fit.
    fn promote(
        &self,
        key: &[u8],
        (Found { value, expires_at_ms }, value_type): &(Found, ValueType),
    ) {
        let store = &mut *self.store_mut();
        if !is_in_memory(store, key)
            && !self.context.has_expired(*expires_at_ms)
            && store.fits(key.len(), value.len())
        {
            let version = self.next_version();
            // First, because the put may evict the key again.
            self.disk_tier.with(|flash| flash.mark_in_memory(key));
            store.assume_miss(slots::slot(key), key);
            store.put_typed(
                slots::slot(key),
                key,
                (value, *value_type),
                version,
                *expires_at_ms,
                None,
            );
        }
    }

    /// Returns whether a key has expired. Once a client has seen that, the key must not reappear,
    /// even if the clock steps back.
    fn is_expired(&self, key: &Bytes, fetched: &FetchedValues) -> bool {
        let in_memory = self.store().peek(slots::slot(key), key).map(|found| found.expires_at_ms);
        let expires_at_ms = in_memory.or_else(|| fetched.expires_at_ms(key)).unwrap_or(0);
        self.context.has_expired(expires_at_ms)
    }
}

fn is_in_memory(store: &Store, key: &[u8]) -> bool {
    store.peek(slots::slot(key), key).is_some()
}
