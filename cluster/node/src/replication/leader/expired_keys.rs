//! Proposes the deletion of expired keys.

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::BatchBuilder;

use crate::encoding::entry::{Conditions, LeaderTerm, RequestId, WriteContext};
use crate::replication::group::Group;
use crate::replication::leader::{Attempt, Leader, Proposal};
use crate::state_machine::is_expired;

impl Leader {
    /// Proposes the deletion of `keys`, which have expired by `time_ms` and have no pending write.
    /// Returns `false` if the proposal was refused.
    pub(crate) fn propose_expiry(&self, group: &mut Group, keys: &[Bytes], time_ms: u64) -> bool {
        let proposal = Proposal::from_payload(expiry_payload(group.term, keys, time_ms));
        let Attempt::Proposed { result: index, .. } = self.propose_at(group, time_ms, proposal)
        else {
            return false;
        };
        if group.machine.applied < index {
            group.expiry_index = index;
            group.proposals.note_expiry(index, keys);
        }
        true
    }

    /// Proposes the deletion of the first of `keys` that has expired. Returns whether it did.
    ///
    /// `WATCH` waits for this. Otherwise the background deletion would count as a change of the key.
    pub(super) fn expire_watched(&self, group: &mut Group, keys: &[Bytes], time_ms: u64) -> bool {
        let has_expired = |key: &&Bytes| {
            let store = self.storage.store_of(group.number);
            let slot = slots::slot(key);
            group.proposals.overlay().newest(key).is_none()
                && self.context.slots_of(group.number).contains(&slot)
                && store
                    .peek_unspilled(slot, key)
                    .is_some_and(|found| is_expired(found.expires_at_ms, time_ms))
        };
        let Some(key) = keys.iter().find(has_expired) else { return false };
        !self.quota.is_out_of_space()
            && self.propose_expiry(group, std::slice::from_ref(key), time_ms)
    }
}

/// Encodes an entry that deletes `keys`, on the condition that all are expired or absent at
/// `now_ms`. Both states have version 0, so the entry has no effect if a key was written again in
/// between.
fn expiry_payload(term_of_evaluation: LeaderTerm, keys: &[Bytes], now_ms: u64) -> Bytes {
    let absent: Vec<_> = keys.iter().map(|key| (key.clone(), 0)).collect();
    let conditions = Conditions::Borrowed(&absent);
    let session = RequestId::default();
    let context = WriteContext {
        attachment: None,
        term_of_evaluation,
        time_ms: now_ms,
        request_id: session,
        reply: b"+OK\r\n",
        conditions,
    };
    let mut batch = BatchBuilder::new(&context.encode());
    keys.iter().for_each(|key| batch.delete(key));
    batch.finish()
}
