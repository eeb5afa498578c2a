//! What a leader adds to the replicated locks of transactions across shards: its unapplied records,
//! reservations, pauses, and the requests that wait. A lock covers one hash slot.
//!
//! **Invariant.** An unapplied record only adds locks, so no request depends on its success.
//! Reservations and pauses only prevent conflicts, so they may end at any time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use evenkeel_core::consensus::LogIndex;
use prost::Message as _;
use tokio::sync::oneshot;

use crate::context::now;
use crate::encoding::transaction::{Event, Record, TransactionId};
use crate::state_machine::Transactions;

/// No transaction is prepared while a shard's intents have this size. Checkpoints include them.
const INTENT_BYTES_MAX: usize = 1024 * 1024;

/// Number of released transactions that are remembered, so that a late request reserves nothing.
const RELEASED_COUNT_MAX: usize = 256;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Locks {
    proposed: VecDeque<(LogIndex, Record)>,
    /// The hash slots of the intents in `proposed`.
    proposed_slots: BTreeSet<u32>,
    /// The holder of each reserved hash slot, and the monotonic time at which it loses it.
    reservations: BTreeMap<u16, (TransactionId, u64)>,
    pauses: BTreeMap<TransactionId, u64>,
    released: VecDeque<TransactionId>,
    /// An intent may stay for long, so holding back new transactions would not empty the shard.
    has_old_intent: bool,
    /// In the order of arrival. Dropping a sender wakes its request.
    waiters: Vec<(Need, oneshot::Sender<()>)>,
}

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Read(u16),
    Write(u16),
    Reserve(u16),
    /// The shard has no intents. New transactions wait meanwhile.
    NoIntents,
}

impl Locks {
    /// Returns whether no key is locked or reserved.
    #[inline]
    pub(super) fn is_idle(&self, applied: &Transactions) -> bool {
        applied.intents().is_empty() && self.proposed.is_empty() && self.reservations.is_empty()
    }

    pub(super) fn allows(&self, applied: &Transactions, need: Need) -> bool {
        match need {
            Need::Read(slot) => !applied.blocks_read(slot),
            Need::Write(slot) => !self.is_locked(applied, slot) && self.holder(slot).is_none(),
            Need::Reserve(slot) => {
                self.allows(applied, Need::Write(slot))
                    && self.pauses.is_empty()
                    && !self.is_draining()
            }
            Need::NoIntents => applied.intents().is_empty() && self.proposed_slots.is_empty(),
        }
    }

    /// Returns whether a transaction may prepare or decide on a key of this hash slot.
    pub(super) fn admits(&self, applied: &Transactions, id: TransactionId, slot: u16) -> bool {
        match self.holder(slot) == Some(id) {
            true => self.pauses.is_empty() && !self.is_locked(applied, slot),
            false => self.allows(applied, Need::Reserve(slot)),
        }
    }

    pub(super) fn has_old_intent(&self) -> bool {
        self.has_old_intent
    }

    pub(super) fn has_space_for_intent(&self, applied: &Transactions) -> bool {
        let proposed: usize = self.proposed.iter().map(|(_, it)| it.encoded_len()).sum();
        applied.intent_bytes() + proposed < INTENT_BYTES_MAX
    }

    /// Returns the index of the last unapplied record that matches.
    pub(super) fn last_proposed(&self, matches: impl Fn(&Record) -> bool) -> Option<LogIndex> {
        self.proposed.iter().rfind(|(_, record)| matches(record)).map(|(index, _)| *index)
    }

    /// Reserves hash slots in ascending order, which prevents deadlocks. Returns what the first
    /// unavailable one needs.
    pub(super) fn reserve(
        &mut self,
        applied: &Transactions,
        id: TransactionId,
        slots: BTreeSet<u16>,
        until_us: u64,
    ) -> Option<Need> {
        if self.released.contains(&id) {
            return None;
        }
        for slot in slots {
            if self.holder(slot) != Some(id) && !self.allows(applied, Need::Reserve(slot)) {
                return Some(Need::Reserve(slot));
            }
            self.reservations.insert(slot, (id, until_us));
        }
        None
    }

    pub(super) fn pause(&mut self, id: TransactionId, until_us: u64) {
        if !self.released.contains(&id) {
            self.pauses.entry(id).or_insert(until_us);
        }
    }

    pub(super) fn release(&mut self, applied: &Transactions, id: TransactionId) {
        self.released.truncate(RELEASED_COUNT_MAX - 1);
        self.released.push_front(id);
        self.reservations.retain(|_, (holder, _)| *holder != id);
        self.pauses.remove(&id);
        self.wake(applied);
    }

    /// Returns a receiver that completes when `need` may be met or leadership is lost.
    pub(super) fn wait(&mut self, need: Need) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiters.push((need, sender));
        receiver
    }

    pub(super) fn on_proposed(&mut self, applied: &Transactions, index: LogIndex, record: Record) {
        if let Some(Event::Prepared(intent)) = &record.event {
            self.proposed_slots.extend(&intent.slots);
        }
        self.release(applied, record.id);
        self.proposed.push_back((index, record));
    }

    pub(super) fn on_applied(&mut self, applied: &Transactions, upto: LogIndex) {
        let count = self.proposed.partition_point(|(index, _)| *index <= upto);
        if count == 0 {
            return;
        }
        for (_, record) in self.proposed.drain(..count) {
            let Some(Event::Prepared(intent)) = record.event else { continue };
            for slot in &intent.slots {
                self.proposed_slots.remove(slot);
            }
        }
        self.wake(applied);
    }

    /// Ends expired reservations and pauses. Also notices the records of earlier leaders.
    pub(super) fn tick(&mut self, applied: &Transactions, has_old_intent: bool) {
        self.has_old_intent = has_old_intent;
        self.reservations.retain(|_, (_, until_us)| now().0 < *until_us);
        self.pauses.retain(|_, until_us| now().0 < *until_us);
        self.wake(applied);
    }

    fn wake(&mut self, applied: &Transactions) {
        let mut waiters = std::mem::take(&mut self.waiters);
        waiters.retain(|(need, sender)| !sender.is_closed() && !self.allows(applied, *need));
        self.waiters = waiters;
    }

    fn is_locked(&self, applied: &Transactions, slot: u16) -> bool {
        applied.is_locked(slot) || self.proposed_slots.contains(&slot.into())
    }

    fn holder(&self, slot: u16) -> Option<TransactionId> {
        self.reservations.get(&slot).map(|(id, _)| *id)
    }

    fn is_draining(&self) -> bool {
        !self.has_old_intent && self.waiters.iter().any(|(need, _)| *need == Need::NoIntents)
    }
}
