//! Which clients may have which keys in their caches.
//!
//! **Invariant.** A key is tracked before its read starts, or by `end_script`, and is forgotten only
//! together with an invalidation. The connection sends that after the replies to all commands that it has started.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::slots::{SLOT_COUNT, slot};
use evenkeel_node::pubsub::SlotSet;
use evenkeel_runtime::memory::scaled;

use crate::clients::subscriptions::{Mode, Options};
use crate::clients::{Client, ClientId};

/// Maximum size of the table, and what an entry takes beyond its key, in bytes.
const SIZE_MAX: usize = 32 * 1024 * 1024;
const ENTRY_OVERHEAD: usize = 80;
/// Maximum number of changes that are kept for a running script.
const CHANGE_COUNT_MAX: usize = 4096;

pub(crate) struct Invalidation<'a> {
    pub(crate) client: &'a Client,
    pub(crate) redirect: Option<ClientId>,
    /// `None` for all keys.
    pub(crate) key: Option<&'a [u8]>,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Tracking {
    clients: BTreeMap<ClientId, Rc<Client>>,
    /// Those with `BCAST`.
    broadcast_clients: BTreeSet<ClientId>,
    prefixes: BTreeMap<ClientId, Vec<Bytes>>,
    /// The entries of a client that has stopped stay until they are invalidated.
    entries: BTreeSet<(u8, Bytes, ClientId)>,
    size: usize,
    /// The number of entries in each hash slot. Empty until there is one.
    slot_counts: Vec<u32>,
    /// The keys whose hash slots were quiet when they were read; see `Broker::open_slot`.
    uncovered: BTreeSet<(u8, Bytes)>,
    /// For each client with a running script, its keyspace and the keys that have changed since the start. `None` stands for
    /// all keys.
    scripts: BTreeMap<ClientId, (u8, Option<BTreeSet<u64>>)>,
}

impl Tracking {
    pub(crate) fn start(&mut self, client: &Rc<Client>, options: Options) {
        client.tracking.set(Some(options));
        self.clients.insert(client.id, Rc::clone(client));
        if options.mode == Mode::Broadcast {
            self.broadcast_clients.insert(client.id);
        }
    }

    pub(crate) fn stop(&mut self, client: &Client) {
        client.tracking.set(None);
        self.broadcast_clients.remove(&client.id);
        self.prefixes.remove(&client.id);
        self.scripts.remove(&client.id);
        if self.clients.remove(&client.id).is_some() && self.clients.is_empty() {
            *self = Tracking::default();
        }
    }

    pub(crate) fn prefixes_of(&self, client: ClientId) -> &[Bytes] {
        self.prefixes.get(&client).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn set_prefixes(&mut self, client: ClientId, prefixes: Vec<Bytes>) {
        if !prefixes.is_empty() && self.clients.contains_key(&client) {
            self.prefixes.insert(client, prefixes);
        }
    }

    pub(crate) fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// Adds a key. If the table is full, the keys that follow it are invalidated.
    pub(crate) fn track(
        &mut self,
        client: ClientId,
        keyspace: u8,
        key: &[u8],
        send: impl Fn(Invalidation<'_>),
    ) {
        let entry = (keyspace, Bytes::copy_from_slice(key), client);
        if self.entries.contains(&entry) {
            return;
        }
        self.size += ENTRY_OVERHEAD + key.len();
        while scaled(SIZE_MAX) < self.size
            && let Some(old) = self.entries.range(&entry..).chain(&self.entries).next().cloned()
        {
            self.entries.remove(&old);
            self.size -= ENTRY_OVERHEAD + old.1.len();
            self.slot_counts[usize::from(slot(&old.1))] -= 1;
            self.tell(old.2, Some(&old.1), &send);
        }

        self.slot_counts.resize(SLOT_COUNT.into(), 0);
        self.slot_counts[usize::from(slot(key))] += 1;
        self.entries.insert(entry);
    }

    /// Returns whether a client needs the changes of keys that it has not read.
    pub(crate) fn has_broadcast_client(&self) -> bool {
        !self.broadcast_clients.is_empty()
    }

    pub(crate) fn add_slots(&self, slots: &mut SlotSet) {
        let counts = (0..).zip(&self.slot_counts);
        counts.filter(|(_, count)| **count != 0).for_each(|(slot, _)| slots.insert(slot));
    }

    /// Records that a change of a tracked key may be missed.
    pub(crate) fn mark_uncovered(&mut self, keyspace: u8, key: &[u8]) {
        self.uncovered.insert((keyspace, Bytes::copy_from_slice(key)));
    }

    /// See `Listener::on_slots_opening`.
    pub(crate) fn invalidate_uncovered(&mut self, is_done: bool, send: impl Fn(Invalidation<'_>)) {
        // A running script may have read from those slots too.
        self.scripts.values_mut().for_each(|(_, changed)| *changed = None);

        for (keyspace, key) in std::mem::take(&mut self.uncovered) {
            self.invalidate(keyspace, (Some(&key), 0), |_| false, &send);
            let next = self.entries.range((keyspace, key.clone(), 0)..).next();
            if !is_done && next.is_some_and(|entry| entry.0 == keyspace && entry.1 == key) {
                self.uncovered.insert((keyspace, key));
            }
        }
    }

    /// A script's keys are known only afterwards, so all changes are recorded until then.
    pub(crate) fn begin_script(&mut self, client: ClientId, keyspace: u8) {
        self.scripts.insert(client, (keyspace, Some(BTreeSet::new())));
    }

    /// Tracks the keys that a script has read, and invalidates those that may have changed since.
    pub(crate) fn end_script<'k>(
        &mut self,
        client: ClientId,
        keys: impl Iterator<Item = &'k Bytes>,
        send: impl Fn(Invalidation<'_>),
    ) {
        let Some((keyspace, changed)) = self.scripts.remove(&client) else { return };
        for key in keys {
            self.track(client, keyspace, key, &send);
            if changed.as_ref().is_none_or(|it| it.contains(&hash_of(key))) {
                self.tell(client, Some(key), &send);
            }
        }
    }

    /// Handles the change of a key, or of all keys. A client that has not read the key learns of it
    /// only if `may_see` allows that.
    pub(crate) fn invalidate(
        &mut self,
        keyspace: u8,
        (key, origin): (Option<&[u8]>, u64),
        may_see: impl Fn(&Client) -> bool,
        send: impl Fn(Invalidation<'_>),
    ) {
        if self.clients.is_empty() {
            return;
        }

        let is_writer = |client: &ClientId| {
            origin != 0
                && self.clients.get(client).and_then(|it| it.tracking.get()?.origin) == Some(origin)
        };

        for (_, (_, changed)) in
            self.scripts.iter_mut().filter(|(client, it)| it.0 == keyspace && !is_writer(client))
        {
            match changed.as_mut().zip(key) {
                Some((changed, key)) if changed.len() < CHANGE_COUNT_MAX => {
                    _ = changed.insert(hash_of(key))
                }
                _ => *changed = None,
            }
        }

        let first = (keyspace, Bytes::copy_from_slice(key.unwrap_or_default()), 0);
        let from_first = self.entries.range(&first..);
        let last = from_first
            .take_while(|it| it.0 == keyspace && key.is_none_or(|key| it.1 == key))
            .last();
        let mut concerned = BTreeSet::new();
        if let Some(last) = last.cloned() {
            // On another connection, the invalidation can overtake a read that is in flight.
            let may_overtake = |it: &Rc<Client>| 0 < it.redirect() && it.pending_count.get() != 0;
            let is_forgotten = |(_, _, client): &(u8, Bytes, ClientId)| {
                concerned.insert(*client);
                !self.clients.get(client).is_some_and(may_overtake) && !is_writer(client)
            };
            for (_, key, _) in self.entries.extract_if(first..=last, is_forgotten) {
                self.size -= ENTRY_OVERHEAD + key.len();
                self.slot_counts[usize::from(slot(&key))] -= 1;
            }
        }

        for (client, prefixes) in &self.prefixes {
            let has_prefix = key.is_none_or(|key| prefixes.iter().any(|it| key.starts_with(it)));
            if has_prefix && may_see(&self.clients[client]) {
                concerned.insert(*client);
            }
        }

        concerned
            .into_iter()
            .filter(|it| !is_writer(it))
            .for_each(|client| self.tell(client, key, &send));
    }

    fn tell(&self, client: ClientId, key: Option<&[u8]>, send: impl Fn(Invalidation<'_>)) {
        if let Some(client) = self.clients.get(&client) {
            let redirect = client.tracking.get().and_then(|options| options.redirect);
            send(Invalidation { client, redirect, key });
        }
    }
}

fn hash_of(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(key)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn a_full_table_invalidates_each_key_that_it_forgets() {
        let mut tracking = Tracking::default();
        let address = ([127, 0, 0, 1], 1).into();
        tracking.start(&Rc::new(Client::new(1, address, address, 0)), Options::default());
        let cached = RefCell::new(BTreeSet::new());
        let forget = |it: Invalidation<'_>| assert!(cached.borrow_mut().remove(it.key.unwrap()));
        for key in (0..10_000u32).map(|number| number.to_le_bytes().repeat(1000)) {
            tracking.track(1, 0, &key, forget);
            cached.borrow_mut().insert(key);
        }
        let left = cached.borrow().clone();
        assert_eq!(left.len(), SIZE_MAX / (ENTRY_OVERHEAD + 4000));
        left.iter().for_each(|key| tracking.invalidate(0, (Some(key), 0), |_| true, forget));
        assert_eq!((cached.borrow().len(), tracking.size), (0, 0));
    }
}
