//! Keeps and replicates what a shard has besides its keys: receipts, intents and decisions. Answers a repeated
//! write from its receipt.
//!
//! The *history* of a copy begins with the epoch at which the shard last started empty. Of a request for an earlier
//! epoch, the copy cannot tell whether it was executed.

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::Process;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::primary_replica::Entry;
use evenkeel_wire::reply::Reply;

use super::across_shards::recover_intents;
use super::host::Host;
use super::keyspace::Keyspace;
use super::receipts::{Lookup, Origin, for_each_entry};
use super::replies::{Executed, unanswered};
use super::waiting::NotExecuted;
use crate::encoding;

impl Host {
    /// Returns the result of a repeated write, unless it is certain that no earlier attempt has taken effect.
    #[inline]
    pub(super) fn earlier_result(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        origin: Option<&Origin>,
        now: Micros,
    ) -> Result<Option<Executed>, NotExecuted> {
        let Some(origin @ &Origin { first_epoch: Some(first_epoch), .. }) = origin else {
            return Ok(None);
        };
        let serving = self.serving(id, false, now).ok_or(NotExecuted::Unavailable)?;
        let reply = match keyspace.receipts().find(id.shard, origin) {
            Lookup::Executed([]) => Reply::OK,
            Lookup::Executed(reply) => encoding::reply::decode(reply),
            Lookup::NotExecuted if keyspace.has_history_since(id.shard, first_epoch) => {
                return Ok(None);
            }
            // Executing it again could bring back a value that another client has overwritten.
            Lookup::NotExecuted | Lookup::Forgotten => {
                return Ok(Some(Executed::at_once(unanswered(true))));
            }
        };
        Probe::ReceiptFound.reach();
        Ok(Some(Executed { reply, is_write: true, ..Executed::once_committed(&serving) }))
    }

    /// Stores the receipt of a write, and passes its entries to `replicate`.
    #[inline]
    pub(super) fn keep_receipt(
        keyspace: &Keyspace,
        id: ShardId,
        origin: Option<&Origin>,
        reply: &Reply,
        replicate: impl FnMut(&Entry<'_>),
    ) {
        let Some(origin) = origin else { return };
        let encoded = if *reply == Reply::OK { Vec::new() } else { encoding::reply::encode(reply) };
        keyspace.receipts().add(id.shard, origin, &encoded);
        for_each_entry(id.shard, origin, &encoded, replicate);
    }

    /// Like `keep_receipt`, for the write whose entries are being collected.
    pub(super) fn add_receipt(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        origin: Option<&Origin>,
        reply: &Reply,
    ) {
        let mut entries = self.write_entries.borrow_mut();
        Host::keep_receipt(keyspace, id, origin, reply, |entry| entries.add(id, entry));
    }

    /// Adds a shard's history to the batch that begins its refill.
    pub(super) fn copy_history(&self, keyspace: &Keyspace, id: ShardId, to: ReplicaId) {
        let mut outbox = self.outbox.borrow_mut();
        let mut send = |entry: &Entry<'_>| outbox.add_entry(to, id.keyspace, entry);
        if let Some(since_epoch) = keyspace.history_start(id.shard) {
            send(&Entry::History { shard: id.shard, since_epoch });
        }
        keyspace.receipts().copy(id.shard, &mut send);
        keyspace.intents().copy(id.shard, &mut send);
        keyspace.decisions().entries(id.shard).for_each(|decision| send(&decision));
    }

    /// Continues the history of each shard that this node has become the primary of, or begins one.
    pub(super) fn adopt_histories(&self) {
        let shards = Vec::from_iter(self.core.borrow().primary_shards());
        let keyspaces = self.keyspaces.borrow();
        for id in shards {
            let keyspace = &keyspaces[&id.keyspace];
            keyspace.extend_history(id.shard, keyspace.epoch_of(id.shard));
            recover_intents(self, keyspace, id);
        }
    }

    /// Must be called at each tick.
    pub(super) fn expire_receipts(&self, keyspace: &Keyspace, now: Micros) {
        let core = self.core.borrow();
        let has_ended = |sender: Process| {
            let has_restarted = core.is_heard(sender.node, now) && !core.is_running(sender, now);
            has_restarted || core.map().node(sender.node).is_none()
        };
        keyspace.receipts().expire(now.0, self.context.timeouts().wait_us_max(), has_ended);
    }
}
