//! What a leader adds to the replicated locks of transactions across shards: its unapplied records,
//! reservations, pauses, and the requests that wait. A lock covers one hash slot.
//!
//! **Invariant.** An unapplied record only adds locks, so no request depends on its success.
//! Reservations only prevent conflicts, so they may end at any time. So may a pause, whose holder notices
//! that by its nonce, and a read block until its holder's record is proposed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime::random_u64;
use prost::Message as _;
use tokio::sync::oneshot;

use crate::context::now;
use crate::encoding::transaction::{Event, Record, TransactionId, is_guest};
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
    reservations: BTreeMap<u16, Reservation>,
    /// The reserved hash slots in which reads wait too, with their holders. See `block_reads`.
    read_blocks: BTreeMap<u16, TransactionId>,
    pause: Option<Pause>,
    /// Writes have waited for the last pause. The next one begins only after a commit or a tick, so that a series
    /// of pauses cannot starve them.
    is_turn_of_writes: bool,
    released: VecDeque<TransactionId>,
    /// An intent may stay for long, so holding back new transactions would not empty the shard.
    has_old_intent: bool,
    /// In the order of arrival. Dropping a sender wakes its request.
    waiters: Vec<(Need, oneshot::Sender<()>)>,
}

/// A transaction's claim on a hash slot. The times are monotonic.
#[derive(Clone, Copy)]
pub(super) struct Reservation {
    pub(super) holder: TransactionId,
    /// From this time on, it takes the reservations that have a later one.
    pub(super) displaces_us: u64,
    pub(super) until_us: u64,
}

/// Keeps all writes out of the shard, except those of its guests.
#[derive(Clone, Copy)]
struct Pause {
    holder: TransactionId,
    /// Differs from that of any other pause, also one of the same holder.
    nonce: u64,
    until_us: u64,
}

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Read(u16),
    Write(u16),
    /// See `Reservation::displaces_us`.
    Reserve {
        slot: u16,
        displaces_us: u64,
    },
    /// The shard has no intents and no read blocks. New transactions wait meanwhile.
    NoIntents,
    NoPause,
    /// Like `NoPause`, for a request that begins one. It lets the waiting writes go first.
    NextPause,
}

impl Locks {
    /// Returns whether no key is locked or reserved.
    #[inline]
    pub(super) fn is_idle(&self, applied: &Transactions) -> bool {
        applied.intents().is_empty()
            && self.proposed.is_empty()
            && self.reservations.is_empty()
            && self.pause.is_none()
    }

    pub(super) fn allows(&self, applied: &Transactions, need: Need) -> bool {
        match need {
            Need::Read(slot) => !applied.blocks_read(slot) && !self.read_blocks.contains_key(&slot),
            Need::Write(slot) => {
                !self.is_locked(applied, slot)
                    && self.holder(slot).is_none()
                    && self.pause.is_none()
            }
            Need::Reserve { slot, displaces_us } => {
                let is_displaced = |held: &Reservation| {
                    displaces_us < held.displaces_us
                        && displaces_us <= now().0
                        && !PlantedBug::OldTransactionWaits.is_planted()
                };
                self.reservations.get(&slot).is_none_or(is_displaced)
                    && !self.is_locked(applied, slot)
                    && self.pause.is_none()
                    && !self.is_draining()
            }
            Need::NoIntents => {
                applied.intents().is_empty()
                    && self.proposed_slots.is_empty()
                    && self.read_blocks.is_empty()
            }
            Need::NoPause => self.pause.is_none(),
            Need::NextPause => self.pause.is_none() && !self.is_turn_of_writes,
        }
    }

    /// Returns whether a transaction may prepare or decide on a key of this hash slot.
    pub(super) fn admits(&self, applied: &Transactions, id: TransactionId, slot: u16) -> bool {
        match self.holder(slot) == Some(id) {
            _ if self.is_guest(id) => !self.is_locked(applied, slot),
            true => self.pause.is_none() && !self.is_locked(applied, slot),
            false => self.allows(applied, Need::Reserve { slot, displaces_us: u64::MAX }),
        }
    }

    /// Like `admits`, for all hash slots. A flush invalidates what the holders of reservations have read.
    pub(super) fn admits_flush(&self, applied: &Transactions, id: TransactionId) -> bool {
        self.allows(applied, Need::NoIntents) && self.pause.is_none_or(|pause| pause.holder == id)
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
        reservation: Reservation,
        slots: BTreeSet<u16>,
    ) -> Option<Need> {
        let Reservation { holder, displaces_us, .. } = reservation;
        if self.released.contains(&holder) || self.is_guest(holder) {
            return None;
        }
        for slot in slots {
            let need = Need::Reserve { slot, displaces_us };
            if self.holder(slot) != Some(holder) && !self.allows(applied, need) {
                return Some(need);
            }
            let former = self.reservations.insert(slot, reservation);
            if former.is_some_and(|former| self.has_read_block(former.holder, slot)) {
                self.wake(applied);
            }
        }
        None
    }

    /// Makes reads wait for the holder of a reservation, until its record is applied. No client can then see
    /// a field expire that the transaction has read before its expiry.
    pub(super) fn block_reads(&mut self, id: TransactionId, slot: u16) {
        if self.holder(slot) == Some(id) {
            self.read_blocks.entry(slot).or_insert(id);
        }
    }

    pub(super) fn has_read_block(&self, id: TransactionId, slot: u16) -> bool {
        self.read_blocks.get(&slot) == Some(&id)
    }

    /// Begins or renews a pause. Fails while another holder has one.
    pub(super) fn pause(&mut self, id: TransactionId, until_us: u64) -> Option<Need> {
        match &mut self.pause {
            _ if self.released.contains(&id) => (),
            Some(pause) if pause.holder == id => pause.until_us = until_us,
            Some(_) => return Some(Need::NextPause),
            None if self.is_turn_of_writes => return Some(Need::NextPause),
            None => self.pause = Some(Pause { holder: id, nonce: random_u64().max(1), until_us }),
        }
        None
    }

    /// A guest disregards reservations, because their holders wait for the end of its pause.
    fn is_guest(&self, id: TransactionId) -> bool {
        self.pause.is_some_and(|pause| is_guest(id, pause.holder))
    }

    /// Returns 0 unless this holder has the pause.
    pub(super) fn pause_nonce(&self, id: TransactionId) -> u64 {
        self.pause.filter(|pause| pause.holder == id).map_or(0, |pause| pause.nonce)
    }

    pub(super) fn release(&mut self, applied: &Transactions, id: TransactionId) {
        self.released.truncate(RELEASED_COUNT_MAX - 1);
        self.released.push_front(id);
        self.reservations.retain(|_, reservation| reservation.holder != id);
        self.end_pause_if(|pause| pause.holder == id);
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
            self.proposed_slots.extend(intent.locked_slots());
        }
        let id = record.id;
        self.proposed.push_back((index, record));
        self.release(applied, id);
    }

    pub(super) fn on_applied(&mut self, applied: &Transactions, upto: LogIndex) {
        let count = self.proposed.partition_point(|(index, _)| *index <= upto);
        let had_turn = std::mem::take(&mut self.is_turn_of_writes);
        if count == 0 && !had_turn {
            return;
        }
        for (_, record) in self.proposed.drain(..count) {
            let Some(Event::Prepared(intent)) = record.event else { continue };
            for slot in intent.locked_slots() {
                self.proposed_slots.remove(&slot);
            }
        }
        self.wake(applied);
    }

    /// Ends expired reservations and pauses. Also notices the records of earlier leaders.
    pub(super) fn tick(&mut self, applied: &Transactions, has_old_intent: bool) {
        self.has_old_intent = has_old_intent;
        self.reservations.retain(|_, reservation| now().0 < reservation.until_us);
        self.is_turn_of_writes = false;
        self.end_pause_if(|pause| pause.until_us <= now().0);
        self.wake(applied);
    }

    fn end_pause_if(&mut self, has_ended: impl FnOnce(&mut Pause) -> bool) {
        if self.pause.take_if(has_ended).is_some() {
            let is_write = |need: &Need| matches!(need, Need::NoPause | Need::Reserve { .. });
            self.is_turn_of_writes = self.waiters.iter().any(|(need, _)| is_write(need));
        }
    }

    fn wake(&mut self, applied: &Transactions) {
        self.read_blocks.retain(|slot, id| {
            let is_reserved = self.reservations.get(slot).is_some_and(|it| it.holder == *id);
            is_reserved || self.proposed.iter().any(|(_, record)| record.id == *id)
        });

        let mut waiters = std::mem::take(&mut self.waiters);
        waiters.retain(|(need, sender)| !sender.is_closed() && !self.allows(applied, *need));
        self.waiters = waiters;
    }

    fn is_locked(&self, applied: &Transactions, slot: u16) -> bool {
        applied.is_locked(slot) || self.proposed_slots.contains(&slot.into())
    }

    fn holder(&self, slot: u16) -> Option<TransactionId> {
        self.reservations.get(&slot).map(|reservation| reservation.holder)
    }

    fn is_draining(&self) -> bool {
        !self.has_old_intent && self.waiters.iter().any(|(need, _)| *need == Need::NoIntents)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::transaction::Decision;

    const SLOT: u16 = 7;

    fn reserve(locks: &mut Locks, holder: TransactionId, displaces_us: u64) -> bool {
        let reservation = Reservation { holder, displaces_us, until_us: u64::MAX };
        locks.reserve(&Transactions::default(), reservation, [SLOT].into()).is_none()
    }

    #[test]
    fn only_an_old_transaction_displaces_a_younger_one() {
        let mut locks = Locks::default();
        let later_us = now().0 + 3_600_000_000;
        assert!(reserve(&mut locks, 1, later_us + 1));
        assert!(!reserve(&mut locks, 2, later_us));
        locks.block_reads(1, SLOT);

        assert!(reserve(&mut locks, 3, 0));
        assert!(!reserve(&mut locks, 4, 1));

        let applied = Transactions::default();
        assert!(locks.admits(&applied, 3, SLOT) && !locks.admits(&applied, 1, SLOT));
        assert!(locks.allows(&applied, Need::Read(SLOT)));
    }

    #[test]
    fn a_pause_has_one_holder_and_its_nonce_shows_an_interruption() {
        let applied = Transactions::default();
        let mut locks = Locks::default();
        assert_eq!(locks.pause(1, 0), None);
        assert_eq!(locks.pause(2, 0), Some(Need::NextPause));
        assert!(
            !locks.allows(&applied, Need::Write(SLOT)) && locks.allows(&applied, Need::Read(SLOT))
        );

        let first = locks.pause_nonce(1);
        locks.pause(1, 0);
        assert_eq!([locks.pause_nonce(1), locks.pause_nonce(2)], [first, 0]);

        locks.tick(&applied, false);
        assert!(locks.is_idle(&applied));
        locks.pause(1, 0);
        assert_ne!(locks.pause_nonce(1), first);
    }

    #[test]
    fn the_writes_that_waited_for_a_pause_go_before_the_next_one() {
        let applied = Transactions::default();
        let mut locks = Locks::default();
        locks.pause(1, u64::MAX);
        let mut next_pause = locks.wait(Need::NextPause);
        let mut write = locks.wait(Need::NoPause);
        let is_woken = |waiter: &mut oneshot::Receiver<()>| {
            waiter.try_recv() == Err(oneshot::error::TryRecvError::Closed)
        };

        locks.release(&applied, 1);
        assert!(is_woken(&mut write) && !is_woken(&mut next_pause));
        assert_eq!(locks.pause(2, u64::MAX), Some(Need::NextPause));

        locks.on_applied(&applied, LogIndex(1));
        assert!(is_woken(&mut next_pause));
        assert_eq!(locks.pause(2, u64::MAX), None);
    }

    #[test]
    fn a_read_block_lasts_until_the_record_is_applied_or_the_attempt_ends() {
        let applied = Transactions::default();
        let blocked = || {
            let mut locks = Locks::default();
            assert!(reserve(&mut locks, 1, 0));
            locks.block_reads(1, SLOT);
            assert!(!locks.allows(&applied, Need::Read(SLOT)));
            locks
        };

        let mut locks = blocked();
        let record = Record { id: 1, event: Some(Event::Decided(Decision::default())) };
        locks.on_proposed(&applied, LogIndex(5), record);
        locks.on_applied(&applied, LogIndex(4));
        assert!(
            !locks.allows(&applied, Need::Read(SLOT)) && !locks.allows(&applied, Need::NoIntents)
        );
        locks.on_applied(&applied, LogIndex(5));
        assert!(locks.allows(&applied, Need::Read(SLOT)));

        let mut locks = blocked();
        locks.release(&applied, 1);
        assert!(locks.allows(&applied, Need::Read(SLOT)));
    }
}
