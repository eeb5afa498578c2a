//! Deletes the keys that a full replica has chosen.
//!
//! **Invariant.** A key is deleted only in the version that the replica has named, and only while no write or
//! transaction is using it. The entry needs no conditions, because it has no effect after a change of leader.

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use prost::Message as _;

use crate::context::keyspace_of;
use crate::encoding::entry::{Attachment, Conditions, Eviction, RequestId, WriteContext};
use crate::encoding::reply;
use crate::evaluation::Write;
use crate::evaluation::events::Event;
use crate::evaluation::hidden_keys::is_hidden;
use crate::replication::evaluate::encode;
use crate::replication::group::Group;
use crate::replication::leader::{Attempt, Leader, Proposal};
use crate::replication::locks::Need;
use crate::state_machine::{Missing, is_expired};
use crate::task::Unserved;
use crate::task::eviction::{EvictionRequest, Victim};

impl Leader {
    /// Serves `Task::Evict`.
    pub(super) fn attempt_eviction(
        &self,
        group: &mut Group,
        request: &EvictionRequest,
    ) -> Attempt<LogIndex> {
        let keyspace = keyspace_of(group.number);
        if !self.context.evicts(keyspace) {
            let refusal = ErrorKind::Rejected.reply("the keyspace does not evict on its leader");
            return Attempt::Answered(refusal);
        }
        if request.pauses_puts {
            self.quota.eviction().pause_puts(keyspace);
        }
        if let Some(bytes_max) = request.shard_bytes_max {
            self.quota.eviction().limit_shards(bytes_max);
        }
        let is_early = group.machine.applied.0 < group.term.start_index;
        if is_early || group.has_large_write() || self.quota.is_out_of_space() {
            return Attempt::Unserved(Unserved::Busy);
        } else if let Some(barrier) = group.proposals.wait_for_barrier(group.machine.applied) {
            return Attempt::AwaitingBarrier(barrier);
        }
        let victims = match self.evictable(group, request) {
            Ok(victims) => victims,
            Err(missing) => return Attempt::Fetch(missing),
        };
        // An earlier attempt, or another replica's request, may have deleted the keys.
        if !victims.is_empty()
            && let refusal @ (Attempt::Unserved(_) | Attempt::Answered(_)) =
                self.propose_eviction(group, &victims, request.age_ms)
        {
            return refusal;
        }
        Attempt::Answered(Reply::Integer(group.last_proposed().0 as i64))
    }

    /// Returns the victims that may be deleted now, each with its expiry time.
    fn evictable<'r>(
        &self,
        group: &Group,
        request: &'r EvictionRequest,
    ) -> Result<Vec<(&'r Victim, u64)>, Missing> {
        let store = self.storage.store_of(group.number);
        let own_slots = self.context.slots_of(group.number);
        let bounds = group.bounds(&self.context);
        let needs_ttl =
            self.context.settings().of(keyspace_of(group.number)).eviction.spares_keys();

        let mut victims = Vec::new();
        let mut spilled = Vec::new();
        for victim in &request.victims {
            let key = &victim.key;
            let slot = slots::slot(&victim.key);
            let is_writable = bounds.as_ref().is_none_or(|bounds| {
                !bounds.writable.start.is_after(key) && bounds.writable.end.is_after(key)
            });
            if !own_slots.contains(&slot)
                || !is_writable
                || is_hidden(key)
                || group.proposals.overlay().newest(key).is_some()
                || group.unmet(Need::Write(slot)).is_some()
            {
                continue;
            } else if !request.takes_recent && store.was_read_recently(key) {
                Probe::RecentKeySpared.reach();
                continue;
            } else if store.may_be_spilled(slot, key) {
                spilled.push(key.clone());
                continue;
            }

            let Some(found) = store.peek(slot, key) else { continue };
            if found.version == victim.version && (found.expires_at_ms != 0 || !needs_ttl) {
                victims.push((victim, found.expires_at_ms));
            }
        }

        if spilled.is_empty() { Ok(victims) } else { Err(Missing::KeysOnly(spilled)) }
    }

    fn propose_eviction(
        &self,
        group: &mut Group,
        victims: &[(&Victim, u64)],
        age_ms: Option<u64>,
    ) -> Attempt<LogIndex> {
        let time_ms = group.time_ms();
        let attachment = Eviction { age_ms }.encode_to_vec();
        let context = WriteContext {
            attachment: Some(Attachment::Eviction(&attachment)),
            term_of_evaluation: group.term,
            time_ms,
            request_id: RequestId::default(),
            reply: reply::OK,
            conditions: Conditions::Borrowed(&[]),
        };
        let deletes = victims.iter().map(|(victim, _)| Write::Delete { key: victim.key.clone() });
        let writes = Vec::from_iter(deletes);
        let payload = match encode(&context, &writes) {
            Ok(payload) => payload,
            Err(refusal) => return Attempt::Answered(refusal),
        };
        let mut changes = Vec::new();
        if self.groups.feed().is_wanted() {
            // The deletion of an expired key is reported when it is applied.
            let unexpired = victims.iter().filter(|(_, at_ms)| !is_expired(*at_ms, time_ms));
            changes.extend(unexpired.map(|(victim, _)| Event::Evicted.of(&victim.key)));
        }
        Probe::KeysEvicted.reach();
        let proposal = Proposal {
            writes: &writes,
            changes: &changes,
            is_final: true,
            ..Proposal::from_payload(payload)
        };
        self.propose_at(group, time_ms, proposal)
    }
}
