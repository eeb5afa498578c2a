//! The keys that transactions across shards have locked, and the requests that wait for them.
//!
//! **Invariant.** A request also waits for each earlier one that names one of its keys.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::catalog::ShardId;

use super::receipts::Origin;
use super::uncommitted::Recipient;
use super::work::Work;
use crate::diagnostics::observe::digest;
use crate::encoding::transaction::{TransactionId, is_guest};

/// The hash of a key. A collision only makes a request wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyId(u64);

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Locks {
    holders: BTreeMap<KeyId, TransactionId>,
    /// In the order of arrival.
    queue: Vec<Waiting>,
    awaited: BTreeSet<KeyId>,
    /// A request in the queue may be able to run.
    has_changed: bool,
    /// The coordinator that has locked all keys. Transactions that hold locks already may still finish.
    holder_of_all: Option<TransactionId>,
}

pub(super) struct Waiting {
    pub(super) shard: ShardId,
    pub(super) work: Work,
    pub(super) origin: Option<Origin>,
    pub(super) recipient: Recipient,
    pub(super) keys: Vec<KeyId>,
    pub(super) until_us: u64,
}

impl KeyId {
    pub(super) fn of(key: &[u8]) -> KeyId {
        KeyId(digest(0, key))
    }
}

impl Locks {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty() && self.awaited.is_empty() && self.holder_of_all.is_none()
    }

    /// Returns whether a new request for a key must wait.
    #[inline]
    pub(super) fn blocks(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.blocks_id(KeyId::of(key))
    }

    pub(super) fn blocks_id(&self, key: KeyId) -> bool {
        self.holders.contains_key(&key) || self.awaited.contains(&key) || self.are_all_locked()
    }

    pub(super) fn are_all_locked(&self) -> bool {
        self.holder_of_all.is_some()
    }

    /// Returns whether a transaction runs for the holder of all keys.
    pub(super) fn is_guest(&self, id: TransactionId) -> bool {
        self.holder_of_all.is_some_and(|holder| is_guest(id, holder))
    }

    /// Returns whether `holder` has locked all keys. Requests that have waited for the previous one go first.
    pub(super) fn lock_all(&mut self, holder: TransactionId) -> bool {
        if self.holder_of_all.is_none() && !self.has_changed {
            self.holder_of_all = Some(holder);
        }
        self.holder_of_all == Some(holder)
    }

    pub(super) fn has_key_holders(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Returns whether a request waits.
    pub(super) fn unlock_all(&mut self, holder: TransactionId) -> bool {
        let earlier = self.holder_of_all.take();
        assert!(earlier == Some(holder), "only its holder ends the lock on all keys");
        self.has_changed |= !self.queue.is_empty();
        self.has_changed
    }

    pub(super) fn holder(&self, key: KeyId) -> Option<TransactionId> {
        self.holders.get(&key).copied()
    }

    pub(super) fn lock(&mut self, keys: &[KeyId], holder: TransactionId) {
        for key in keys {
            let earlier = self.holders.insert(*key, holder);
            assert!(earlier.is_none_or(|it| it == holder), "a key has one holder at a time");
        }
    }

    /// Like `lock`, on a new primary. A transaction that it has aborted in an earlier epoch may not have ended yet.
    pub(super) fn take_over(&mut self, keys: &[KeyId], holder: TransactionId) {
        self.holders.extend(keys.iter().map(|key| (*key, holder)));
    }

    /// Returns whether a request waits for one of the keys.
    pub(super) fn unlock(&mut self, keys: &[KeyId], holder: TransactionId) -> bool {
        for key in keys {
            if let Entry::Occupied(entry) = self.holders.entry(*key)
                && *entry.get() == holder
            {
                entry.remove();
            }
            self.has_changed |= self.awaited.contains(key);
        }
        self.has_changed
    }

    pub(super) fn enqueue(&mut self, waiting: Waiting) {
        assert!(
            waiting.keys.iter().any(|key| self.blocks_id(*key)),
            "a request waits only behind a lock or an earlier request"
        );
        self.awaited.extend(&waiting.keys);
        self.queue.push(waiting);
    }

    /// Removes and returns all requests if one of them may be able to run.
    #[inline]
    pub(super) fn take_queue(&mut self) -> Vec<Waiting> {
        if !std::mem::take(&mut self.has_changed) {
            return Vec::new();
        }
        assert!(
            self.queue.iter().flat_map(|it| &it.keys).all(|key| self.awaited.contains(key)),
            "each key of a waiting request blocks later requests"
        );
        self.awaited.clear();
        std::mem::take(&mut self.queue)
    }

    pub(super) fn remove_if(&mut self, is_ended: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let removed = Vec::from_iter(self.queue.extract_if(.., |it| is_ended(it)));
        self.has_changed |= !removed.is_empty();
        removed
    }
}
