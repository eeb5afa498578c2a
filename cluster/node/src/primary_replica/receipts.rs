//! The receipts of forwarded writes, with which a primary recognizes a write that is sent again.
//!
//! A receipt is replicated in the same write as the effects. It is dropped once its sender reports that the
//! request is settled, or has had more time than a request may take.
//!
//! **Invariant.** A copy of a shard has the receipt of each write that it holds, unless the request's id is below
//! the sender's floor.

use std::collections::VecDeque;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::primary_replica::Process;
use evenkeel_wire::peer::primary_replica::Entry;

use super::large_writes::PART_BYTES;
use super::outbox::find_or_push;
use crate::protocol_events::has_listener;

/// Above this size of all receipts of a keyspace, in bytes, each new one replaces older ones of its shard.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// A refill copies this many bytes of a shard's newest receipts, because all refills begin in one batch.
const COPIED_BYTES_MAX: usize = 64 * 1024;
const SWEEP_INTERVAL_US: u64 = 1_000_000;

/// Identifies a write through all of its attempts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) sender: Process,
    /// The id of the first attempt that may have been executed.
    pub(super) id: u64,
    /// If that was an earlier attempt, the epoch of the map by which it was routed.
    pub(super) first_epoch: Option<u64>,
    /// The sender repeats no request with a lower id.
    pub(super) settled_below: u64,
}

/// What a copy knows of a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup<'a> {
    /// It was executed with this reply, which is empty for `OK`.
    Executed(&'a [u8]),
    NotExecuted,
    Forgotten,
}

/// The state for one keyspace.
#[derive(evenkeel_derive::Tables)]
pub(super) struct Receipts {
    by_shard: Box<[Vec<SenderReceipts>]>,
    bytes: usize,
    swept_us: u64,
}

#[derive(evenkeel_derive::Tables)]
struct SenderReceipts {
    sender: Process,
    floor: u64,
    /// In ascending order of ids, none of which is below `floor`.
    receipts: VecDeque<Receipt>,
    idle_sweep_count: u64,
}

#[derive(evenkeel_derive::Tables)]
struct Receipt {
    id: u64,
    reply: Vec<u8>,
}

impl Receipts {
    pub(super) fn new(shard_count: u16) -> Receipts {
        Receipts { by_shard: (0..shard_count).map(|_| Vec::new()).collect(), bytes: 0, swept_us: 0 }
    }

    /// Stores a receipt, or appends to its reply.
    #[inline]
    pub(super) fn add(&mut self, shard: u16, origin: &Origin, reply: &[u8]) {
        let Origin { sender, id, settled_below, .. } = *origin;
        let new = || SenderReceipts::new(sender);
        let all = &mut self.by_shard[usize::from(shard)];
        let own = find_or_push(all, |it| it.sender == sender, new);
        own.idle_sweep_count = 0;
        self.bytes -= own.raise_floor(settled_below);
        if own.floor <= id {
            self.bytes += own.insert(id, reply);
        }
        if BYTES_MAX < self.bytes {
            self.make_room(shard, origin);
        }
    }

    /// Drops a sender's settled receipts in all shards, and then its oldest ones in this shard.
    #[cold]
    fn make_room(&mut self, shard: u16, origin: &Origin) {
        for own in self.by_shard.iter_mut().flatten().filter(|it| it.sender == origin.sender) {
            self.bytes -= own.raise_floor(origin.settled_below);
        }
        let all = &mut self.by_shard[usize::from(shard)];
        let Some(own) = all.iter_mut().find(|it| it.sender == origin.sender) else { return };
        while BYTES_MAX < self.bytes
            && let Some(oldest) = own.receipts.front().map(|it| it.id).filter(|it| *it < origin.id)
        {
            self.bytes -= own.raise_floor(oldest + 1);
        }
    }

    pub(super) fn find(&self, shard: u16, origin: &Origin) -> Lookup<'_> {
        let all = &self.by_shard[usize::from(shard)];
        let Some(own) = all.iter().find(|it| it.sender == origin.sender) else {
            return Lookup::NotExecuted;
        };
        match own.receipts.binary_search_by_key(&origin.id, |it| it.id) {
            Ok(index) => Lookup::Executed(&own.receipts[index].reply),
            Err(_) if origin.id < own.floor => Lookup::Forgotten,
            Err(_) => Lookup::NotExecuted,
        }
    }

    /// Passes on the entries that a new copy of a shard needs.
    pub(super) fn copy(&self, shard: u16, mut send: impl FnMut(&Entry<'_>)) {
        let all = &self.by_shard[usize::from(shard)];
        for own @ SenderReceipts { sender, floor, receipts, .. } in all {
            let settled_below = own.floor_within(COPIED_BYTES_MAX / all.len());
            assert!(*floor <= settled_below, "a copy has no lower floor than its source");

            let origin = |id| Origin { sender: *sender, id, first_epoch: None, settled_below };
            if let Some(id) = settled_below.checked_sub(1) {
                // This one is not stored, but sets the floor.
                for_each_entry(shard, &origin(id), &[], &mut send);
            }
            for receipt in receipts.iter().filter(|it| settled_below <= it.id) {
                for_each_entry(shard, &origin(receipt.id), &receipt.reply, &mut send);
            }
        }
    }

    /// Adds the receipts that `source`, a shard of another layout, has in `former`.
    pub(super) fn inherit(&mut self, shard: u16, former: &Receipts, source: u16) {
        let senders = &former.by_shard[usize::from(source)];
        // Each part of a split shard gets all of them.
        let copy_count = self.by_shard.len().div_ceil(former.by_shard.len());

        for old in senders {
            let settled_below = old.floor_within(BYTES_MAX / copy_count / senders.len());
            let new = || SenderReceipts::new(old.sender);
            let all = &mut self.by_shard[usize::from(shard)];
            let own = find_or_push(all, |own| own.sender == old.sender, new);
            self.bytes -= own.raise_floor(settled_below);

            for Receipt { id, reply } in &old.receipts {
                // The shards of a merge may have got the same receipt from a split.
                let is_known = own.receipts.binary_search_by_key(id, |known| known.id).is_ok();
                if own.floor <= *id && !is_known {
                    self.bytes += own.insert(*id, reply);
                }
            }
        }
    }

    pub(super) fn clear(&mut self, shard: u16) {
        for mut own in std::mem::take(&mut self.by_shard[usize::from(shard)]) {
            self.bytes -= own.drop_all();
        }
    }

    /// Drops the receipts of each sender that has added none for `retention_us`. Its floor stays while its
    /// process may be running, because a paused process can repeat a write at any later time.
    pub(super) fn expire(
        &mut self,
        now_us: u64,
        retention_us: u64,
        has_ended: impl Fn(Process) -> bool,
    ) {
        if now_us < self.swept_us + SWEEP_INTERVAL_US {
            return;
        }
        self.swept_us = now_us;
        self.assert_invariants();

        for all in &mut self.by_shard {
            all.retain_mut(|own| {
                own.idle_sweep_count += 1;
                if own.idle_sweep_count <= retention_us.div_ceil(SWEEP_INTERVAL_US) {
                    return true;
                }
                self.bytes -= own.drop_all();
                !has_ended(own.sender)
            });
        }
    }

    fn assert_invariants(&self) {
        let senders = || self.by_shard.iter().flatten();
        for own in senders() {
            let oldest = own.receipts.front();
            assert!(
                oldest.is_none_or(|oldest| own.floor <= oldest.id),
                "no receipt is below its floor"
            );
        }

        // Only the simulator has the time to read every receipt.
        if has_listener() {
            let is_sorted = |own: &SenderReceipts| {
                own.receipts.iter().is_sorted_by(|one, next| one.id < next.id)
            };
            assert!(senders().all(is_sorted), "receipts are in ascending order of ids");
            let sizes = senders().flat_map(|own| &own.receipts).map(Receipt::size);
            assert!(self.bytes == sizes.sum::<usize>(), "`bytes` is the size of all receipts");
        }
    }
}

impl SenderReceipts {
    fn new(sender: Process) -> SenderReceipts {
        SenderReceipts { sender, floor: 0, receipts: VecDeque::new(), idle_sweep_count: 0 }
    }

    /// Returns the lowest floor that leaves at most this many bytes of receipts.
    fn floor_within(&self, bytes_max: usize) -> u64 {
        let mut bytes = 0;
        let newest_omitted = self.receipts.iter().rev().find(|receipt| {
            bytes += receipt.size();
            bytes_max < bytes
        });
        newest_omitted.map_or(self.floor, |receipt| receipt.id + 1)
    }

    /// Returns the added bytes.
    #[inline]
    fn insert(&mut self, id: u64, reply: &[u8]) -> usize {
        // Only a repeated write, or one that has waited for a lock, comes out of order.
        let position = match self.receipts.back() {
            Some(last) if id <= last.id => self.receipts.binary_search_by_key(&id, |it| it.id),
            _ => Err(self.receipts.len()),
        };
        match position {
            Ok(index) => {
                self.receipts[index].reply.extend_from_slice(reply);
                reply.len()
            }
            Err(index) => {
                self.receipts.insert(index, Receipt { id, reply: reply.to_vec() });
                size_of::<Receipt>() + reply.len()
            }
        }
    }

    /// Returns the freed bytes.
    #[inline]
    fn raise_floor(&mut self, floor: u64) -> usize {
        self.floor = self.floor.max(floor);
        let mut freed = 0;
        while let Some(receipt) = self.receipts.front().filter(|it| it.id < floor) {
            freed += receipt.size();
            self.receipts.pop_front();
        }
        freed
    }

    /// Returns the freed bytes.
    fn drop_all(&mut self) -> usize {
        let freed = self.raise_floor(self.receipts.back().map_or(0, |it| it.id.saturating_add(1)));
        self.receipts.shrink_to_fit();
        freed
    }
}

impl Receipt {
    fn size(&self) -> usize {
        size_of::<Receipt>() + self.reply.len()
    }
}

impl Origin {
    /// Returns the origin that an `Entry::Receipt` names.
    #[inline]
    pub(super) fn of_entry(node: u64, run_id: u64, id: u64, floor: u64) -> Origin {
        let sender = Process { node: ReplicaId(node), run_id };
        Origin { sender, id, first_epoch: None, settled_below: floor }
    }
}

/// Passes on the entries that replicate a receipt. A long reply takes several, so that it can be sent in parts.
#[inline]
pub(super) fn for_each_entry(
    shard: u16,
    origin: &Origin,
    mut reply: &[u8],
    mut send: impl FnMut(&Entry<'_>),
) {
    let Origin { sender: Process { node, run_id }, id, settled_below: floor, .. } = *origin;
    loop {
        let piece;
        (piece, reply) = reply.split_at(reply.len().min(PART_BYTES));
        send(&Entry::Receipt { shard, node: node.0, run_id, id, floor, reply: piece });
        if reply.is_empty() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(id: u64, floor: u64) -> Origin {
        Origin::of_entry(1, 7, id, floor)
    }

    fn apply(receipts: &mut Receipts, entry: &Entry<'_>) {
        let Entry::Receipt { shard, node, run_id, id, floor, reply } = *entry else { panic!() };
        receipts.add(shard, &Origin::of_entry(node, run_id, id, floor), reply);
    }

    #[test]
    fn a_receipt_stays_until_its_request_is_settled() {
        let mut receipts = Receipts::new(1);
        for (id, floor) in [(10, 10), (14, 10), (12, 10), (15, 12)] {
            receipts.add(0, &origin(id, floor), &[id as u8]);
        }
        assert_eq!(receipts.find(0, &origin(10, 0)), Lookup::Forgotten);
        assert_eq!(receipts.find(0, &origin(12, 0)), Lookup::Executed(&[12]));
        assert_eq!(receipts.find(0, &origin(13, 0)), Lookup::NotExecuted);
        assert_eq!(receipts.find(0, &Origin::of_entry(1, 8, 12, 0)), Lookup::NotExecuted);
    }

    #[test]
    fn a_long_reply_arrives_whole_and_large_ones_stay_within_the_limit() {
        let mut receipts = Receipts::new(1);
        let reply = vec![7; BYTES_MAX / 4];
        for id in 1..=5 {
            for_each_entry(0, &origin(id, 1), &reply, |entry| apply(&mut receipts, entry));
        }
        assert!(receipts.bytes <= BYTES_MAX);
        assert_eq!(receipts.find(0, &origin(2, 0)), Lookup::Forgotten);
        assert!(receipts.find(0, &origin(3, 0)) == Lookup::Executed(&reply));
    }

    #[test]
    fn settled_receipts_of_other_shards_make_room_first() {
        let mut receipts = Receipts::new(6);
        let reply = vec![7; BYTES_MAX / 4];
        (1..=5).for_each(|id| receipts.add(id as u16, &origin(id, id), &reply));
        (6..=7).for_each(|id| receipts.add(0, &origin(id, 6), &[]));
        assert_eq!(receipts.find(0, &origin(6, 0)), Lookup::Executed(&[]));
    }

    #[test]
    fn a_copy_never_takes_an_executed_write_for_a_new_one() {
        let mut receipts = Receipts::new(1);
        let mut copy = Receipts::new(1);
        (1..=10_000).for_each(|id| receipts.add(0, &origin(id, 1), &[]));
        receipts.copy(0, |entry| apply(&mut copy, entry));
        assert!((1..=10_000).all(|id| copy.find(0, &origin(id, 0)) != Lookup::NotExecuted));
        assert_eq!(copy.find(0, &origin(9_000, 0)), Lookup::Executed(&[]));
        assert!(copy.bytes <= COPIED_BYTES_MAX);
    }

    #[test]
    fn a_receipt_is_whole_after_a_split_and_a_merge() {
        let mut first = Receipts::new(1);
        first.add(0, &origin(5, 5), b"reply");

        let mut halves = Receipts::new(2);
        (0..2).for_each(|shard| halves.inherit(shard, &first, 0));
        assert_eq!(halves.find(1, &origin(5, 0)), Lookup::Executed(b"reply"));
        halves.add(1, &origin(6, 5), b"later");

        let mut merged = Receipts::new(1);
        (0..2).for_each(|source| merged.inherit(0, &halves, source));
        assert_eq!(merged.find(0, &origin(4, 0)), Lookup::Forgotten);
        assert_eq!(merged.find(0, &origin(5, 0)), Lookup::Executed(b"reply"));
        assert_eq!(merged.find(0, &origin(6, 0)), Lookup::Executed(b"later"));
    }

    #[test]
    fn an_idle_sender_keeps_only_its_floor_and_an_ended_one_nothing() {
        let mut receipts = Receipts::new(1);
        receipts.add(0, &origin(5, 5), b"reply");
        let mut sweep = |second: u64, has_ended| {
            receipts.expire(second * SWEEP_INTERVAL_US, 2 * SWEEP_INTERVAL_US, |_| has_ended);
            (receipts.bytes != 0, receipts.find(0, &origin(5, 0)) == Lookup::NotExecuted)
        };
        assert_eq!([sweep(1, true), sweep(2, true)], [(true, false); 2]);
        assert_eq!(sweep(3, false), (false, false));
        assert_eq!(sweep(4, true), (false, true));
    }
}
