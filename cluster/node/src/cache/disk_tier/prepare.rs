//! What a command in `cache` needs of the SSD, fetched, and what it changes, forgotten there: then it runs in one go.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::flash::{Found, Position};
use evenkeel_engine::store::{self, Store, Value};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::cache::LocalCache;
use crate::cache::disk_tier::access::AccessIntent;
use crate::cache::disk_tier::fetched::{Hold, Recalled};
use crate::cache::disk_tier::is_past;
use crate::command::REPLY_SIZE_MAX;
use crate::pipeline::Permit;

/// So many keys a command looks for on the SSD at a time.
const LOG_FETCH_COUNT_MAX: usize = 64;

/// A key that is being read from the SSD.
struct Recalling {
    key: Bytes,
    intent: AccessIntent,
    hold: Hold,
    position: Position,
    read: oneshot::Receiver<Option<Found>>,
}

impl LocalCache {
    /// Reads of one connection ask the SSD side by side, and run in their order: else a later one might see an older
    /// value. Errors as of `settle`.
    pub(crate) async fn settle_in_turn(
        &self,
        intents: &BTreeMap<Bytes, AccessIntent>,
        read: Option<&Permit>,
    ) -> Result<Recalled, Reply> {
        let mut recalled = self.settle(intents, Recalled::default()).await?;
        while let Some(before) = read.and_then(Permit::reads_before) {
            let _gone = before.await;
            recalled = self.settle(intents, recalled).await?;
        }
        Ok(recalled)
    }

    /// Ends when commands on these keys can run in one go: what they look at is in memory or in what this
    /// returns, and what they change, or what is over, is on the SSD no more.
    ///
    /// # Errors
    /// They would need too much memory. The error for the client.
    async fn settle(
        &self,
        intents: &BTreeMap<Bytes, AccessIntent>,
        mut recalled: Recalled,
    ) -> Result<Recalled, Reply> {
        loop {
            if self.recall_all(intents, &mut recalled).await? {
                continue; // Others may have changed something meanwhile.
            }
            let forgets = |(key, intent): &(&Bytes, &AccessIntent)| {
                intent.changes || self.is_expired(key, &recalled)
            };
            let doomed: Vec<&Bytes> = intents.iter().filter(forgets).map(|(key, _)| key).collect();
            let doomed = doomed.iter().map(|key| &key[..]);
            match self.disk_tier.with(|flash| flash.invalidate(doomed)).flatten() {
                Some(number) => self.disk_tier.noted(number).await,
                None => return Ok(recalled),
            }
        }
    }

    /// Looks for all that is neither in memory nor recalled. Whether that took any time.
    async fn recall_all(
        &self,
        intents: &BTreeMap<Bytes, AccessIntent>,
        recalled: &mut Recalled,
    ) -> Result<bool, Reply> {
        let mut rest = intents.iter();
        let mut has_waited = false;
        loop {
            let recalls = self.begin_recalls(&mut rest, recalled);
            if REPLY_SIZE_MAX < recalled.size() {
                return Err(Reply::error(format!(
                    "ERR the values on disk are more than {REPLY_SIZE_MAX} bytes (`reply_size_max`): ask for \
                     fewer keys at once"
                )));
            }
            if recalls.is_empty() {
                return Ok(has_waited);
            }
            has_waited = true;
            for Recalling { key, intent, hold, position, read } in recalls {
                let found = read.await.ok().flatten();
                if let Some(found) = &found
                    && intent.reads
                    && hold.is_true()
                {
                    self.promote(&key, found);
                }
                recalled.keep(key, hold, position, found, intent.reads);
            }
        }
    }

    /// Asks for the next keys that are neither in memory nor recalled.
    fn begin_recalls<'a>(
        &self,
        rest: &mut impl Iterator<Item = (&'a Bytes, &'a AccessIntent)>,
        recalled: &mut Recalled,
    ) -> Vec<Recalling> {
        let mut recalls = Vec::new();
        while recalls.len() < LOG_FETCH_COUNT_MAX
            && recalled.size() <= REPLY_SIZE_MAX
            && let Some((key, &intent)) = rest.next()
        {
            let Some(position) = self.disk_tier.position(key) else { continue };
            if !intent.looks || recalled.has(key, position) {
                continue;
            }
            let hold = Hold::new(&self.disk_tier.changes, key);
            match self.store().peek(slots::slot(key), key) {
                None => recalls.extend(self.disk_tier.read(key).map(|read| {
                    let key = key.clone();
                    Recalling { key, intent, hold, position, read }
                })),
                // It may have to leave memory while the SSD forgets it.
                Some(store::Found { value: Value::Memory(value), expires_at_ms, .. })
                    if intent.changes =>
                {
                    let found = Found { value: Bytes::copy_from_slice(value), expires_at_ms };
                    recalled.keep(key.clone(), hold, position, Some(found), intent.reads);
                }
                Some(_) => (),
            }
        }
        recalls
    }

    /// A value that somebody has asked for is in memory again.
    fn promote(&self, key: &[u8], Found { value, expires_at_ms }: &Found) {
        let store = &mut *self.store_mut();
        if !is_in(store, key) && !is_past(*expires_at_ms) && store.fits(key.len(), value.len()) {
            let version = self.next_version();
            store.put(slots::slot(key), key, value, version, *expires_at_ms, None);
        }
    }

    /// A command has left a key as it was, for which the SSD has forgotten it.
    pub(crate) fn give_back(&self, recalled: &Recalled) {
        for (key, found) in recalled.values() {
            if !self.disk_tier.has(key) {
                self.promote(key, &found);
            }
        }
    }

    /// Whoever hears that a key's time is over must not see it again, even if the clock goes back.
    fn is_expired(&self, key: &Bytes, recalled: &Recalled) -> bool {
        let in_memory = self.store().peek(slots::slot(key), key).map(|found| found.expires_at_ms);
        let expires_at_ms = in_memory.or_else(|| recalled.expires_at_ms(key)).unwrap_or(0);
        is_past(expires_at_ms)
    }

    /// For `WATCH`: a key that is on the SSD comes back first, so that its version tells of changes.
    pub(crate) async fn recall(&self, key: &Bytes) {
        if self.disk_tier.has(key) {
            let looks = AccessIntent { looks: true, reads: true, ..AccessIntent::default() };
            let intents = BTreeMap::from([(key.clone(), looks)]);
            let _in_memory = self.settle(&intents, Recalled::default()).await;
        }
    }
}

fn is_in(store: &Store, key: &[u8]) -> bool {
    store.peek(slots::slot(key), key).is_some()
}
