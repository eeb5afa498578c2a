//! Applies committed entries and reports the results to their proposers.
//!
//! An entry can be applied only when none of its keys is spilled. The reload starts when the entry
//! is appended, so it usually finishes during the flush and replication. Otherwise the group stalls
//! until it does (see `stall`).

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, LogIndex, Payload};
use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_core::raft::term_of;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::pubsub::Change;

use crate::context::{PLACEMENT_GROUP, now};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, digest, observe};
use crate::encoding::entry::{self, Context, WriteContext, context};
use crate::encoding::reply;
use crate::encoding::transaction::Record;
use crate::evaluation::events::Event;
use crate::evaluation::hidden_keys;
use crate::protocol_events::{AppliedEntry, ProtocolEvent, has_listener};
use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::replication::proposals::{ProposalResult, Waiter};
use crate::replication::stall::FlushTurn;
use crate::state_machine::{MetaRecord, Outcome, is_expired, keys_of};
use crate::storage::{Hold, to_log_record};
use crate::types::collection::Kind;

/// Maximum number of committed entries whose keys are prefetched together. More would not stay in
/// the CPU cache.
const PREFETCH_ENTRY_COUNT_MAX: u64 = 64;

/// Maximum number of unapplied entries that are checked for spilled keys in one reload.
const RELOAD_ENTRY_COUNT_MAX: u64 = 256;

/// A reload takes no further entries once it has this many keys, because the first entry is not
/// applied until all of them are loaded.
const RELOAD_KEY_COUNT_MAX: usize = 64;

/// Reading one index page costs about as much as reading this many records.
const RECORDS_PER_PAGE: usize = 32;

/// A prefetch takes no further entries once it has this many keys, because more would evict the
/// first ones from the CPU cache. One entry can have thousands of keys.
const PREFETCH_KEY_COUNT_MAX: usize = 256;

/// The simulator has the state encoded and decoded after one entry in this many.
const ROUND_TRIP_INTERVAL: u64 = 31;

impl Groups {
    /// Applies committed entries up to the first one that needs a spilled key, and wakes the
    /// requests that wait for them.
    pub(crate) fn apply(self: &Rc<Self>, group: &mut Group) {
        let mut prefetched = group.machine.applied;
        while group.is_stalled() {
            let next = group.core.entry(group.machine.applied.next());
            if next.is_some_and(|next| self.needs_spilled_keys(group, &next.payload)) {
                Probe::ApplyStalled.reach();
                count(&self.stalls);
                tracing::debug!(
                    group = group.number,
                    leads = group.is_leader(),
                    "apply stalled on spilled keys"
                );
                self.reload_spilled_keys(group);
                break;
            } else if self.awaits_flush_turn(group) {
                break;
            }
            if prefetched == group.machine.applied {
                prefetched =
                    group.stall.commit.min(LogIndex(prefetched.0 + PREFETCH_ENTRY_COUNT_MAX));
                self.prefetch_committed(group, prefetched);
            }
            self.apply_next(group);
        }
        group.clock.observe(group.machine.time_ms, now().0);
        group.on_applied();
    }

    /// Whether the entry refers to a key that may be spilled, and so cannot be applied yet.
    pub(crate) fn needs_spilled_keys(&self, group: &Group, payload: &Payload) -> bool {
        let (store, Payload::Application(payload)) = (self.storage.store_of(group.number), payload)
        else {
            return false;
        };
        store.spilled_len() != 0
            && keys_of(payload).any(|key| store.may_be_spilled(slots::slot(key), key))
    }

    /// Starts a task that reloads the spilled keys of the group's unapplied entries and then
    /// resumes applying. Does nothing if that task is running.
    pub(crate) fn reload_spilled_keys(self: &Rc<Self>, group: &mut Group) {
        if std::mem::replace(&mut group.stall.is_reloading, true) {
            return;
        }
        let this = Rc::clone(self);
        let number = group.number;
        drop(runtime::spawn(async move {
            while this.reload_next_keys(number).await.is_some() {}
            this.get_mut(number).stall.is_reloading = false;
        }));
    }

    /// Prefetches the keys of the unapplied entries up to `upto` into the CPU cache. A follower has
    /// not touched them yet, and the leader last did when it evaluated the writes.
    fn prefetch_committed(&self, group: &Group, upto: LogIndex) {
        let first = group.machine.applied.0 + 1;
        if group.number == PLACEMENT_GROUP || upto.0 <= first {
            return; // A single entry has no other lookups to overlap with.
        }
        let mut hints = Vec::with_capacity((upto.0 - first) as usize + 1);
        for index in first..=upto.0 {
            if PREFETCH_KEY_COUNT_MAX <= hints.len() {
                break;
            }
            let entry = group.core.entry(LogIndex(index));
            let Some(Payload::Application(payload)) = entry.map(|entry| &entry.payload) else {
                continue;
            };
            let Ok(batch) = Batch::decode(payload) else { continue };
            hints.extend(batch.operations().map(|operation| {
                let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
                store::Hint::new(slots::slot(key), key)
            }));
        }
        self.storage.store_of(group.number).prefetch(hints.into_iter());
    }

    /// Makes the next start recover the current placement map, unless the log is full.
    pub(crate) fn append_placement_commit(&self) {
        let group = self.get(PLACEMENT_GROUP);
        if !self.quota.is_out_of_space() && !self.context.is_closing() {
            self.append_commit(&group, group.machine.applied);
        }
    }

    /// Appends a record that carries a commit index. Otherwise that reaches the disk only with the
    /// next entry, which may be much later.
    fn append_commit(&self, group: &Group, commit: LogIndex) {
        let promised = MetaRecord::Promised(group.core.promised()).encode();
        self.storage.append(&to_log_record(group.number, commit, &promised));
    }

    fn apply_next(&self, group: &mut Group) {
        let index = group.machine.applied.next();
        let entry = group.core.entry(index).expect("the core retains unapplied entries");
        let payload = entry::encode(&entry.payload);
        group.machine.term = term_of(entry.ballot);

        if let Payload::Configuration(voters) = &entry.payload {
            let voters = voters.clone();
            observe(self.context.replica(), group.number, || Fact::Voters { slot: index, voters });
            // After a restart this replica would otherwise need a quorum of the previous voters,
            // which may be gone permanently.
            self.append_commit(group, index);
        }

        let location =
            group.unapplied.remove(index).expect("an entry is appended before it is applied");
        let retain_from = group
            .lagging_followers
            .values()
            .filter_map(|lagging_follower| lagging_follower.retained_from())
            .min();
        group.entry_locations.push(
            index,
            location,
            self.context.cached_locations_max(),
            retain_from,
        );
        group.entry_locations.record_term(index, group.machine.term);

        group.copy_on_write(&payload, &self.storage.store_of(group.number));
        let batch =
            Batch::decode(&payload).expect("entries are validated before they are appended");
        let reported =
            (self.feed.is_wanted() && group.is_leader()).then(|| self.deadlines_of(group, &batch));
        let awaited = (self.feed.has_blocked_clients() && group.is_leader())
            .then(|| self.awaited_keys(group, &batch));

        let is_flush = has_listener() && group.machine.flushes(&batch);
        let outcome = group.machine.apply_decoded(
            index,
            (&payload, &batch),
            location,
            &mut self.storage.store_of_mut(group.number),
        );
        self.observe_applied(group, &payload, &batch, is_flush);

        let outcome = match outcome {
            Outcome::Placement(command) => {
                Outcome::Applied(reply::encode(&self.placement.apply_command(&command)).into())
            }
            outcome => outcome,
        };

        let waiter = group.proposals.remove(index, &batch);
        awaited
            .into_iter()
            .flatten()
            .for_each(|key| self.feed.report_elements_in_group(group.number, key));
        if let Some(keys) = reported {
            self.report_changes(group, &keys, waiter.as_ref().filter(|it| it.payload == payload));
        }
        if let Some(waiter) = waiter {
            complete_waiter(group, waiter, &payload, outcome);
        }
    }

    /// Tells the simulator of the entry that was just applied.
    fn observe_applied(&self, group: &Group, payload: &[u8], batch: &Batch<'_>, is_flush: bool) {
        let replica = self.context.replica();
        let machine = &group.machine;
        let index = group.machine.applied;

        observe(replica, group.number, || Fact::Chosen { slot: index, digest: digest(0, payload) });
        observe(replica, group.number, || Fact::Applied { slot: index, state: machine.digest });
        if !has_listener() {
            return;
        }

        let write = match context(batch.context()) {
            Some(Context::Write(write)) if machine.last_write_index == index.0 => Some(write),
            _ => None,
        };
        let request = write.as_ref().map(|it| (it.request_id.session, it.request_id.sequence));
        let bounds = machine.bounds.as_ref().map(|it| it.encode()).unwrap_or_default();
        // Each of the first entries is checked, so that a failure shrinks to a few requests.
        let is_sampled =
            index.0 < ROUND_TRIP_INTERVAL || index.0.is_multiple_of(ROUND_TRIP_INTERVAL);

        let entry = AppliedEntry {
            group: group.number,
            index,
            payload,
            time_ms: machine.time_ms,
            bounds: group.bounds(&self.context),
            digest: digest(digest(0, &bounds), &machine.transactions.encode()),
            survives_checkpoint: !is_sampled || machine.survives_checkpoint(),
            batch: write.is_some().then_some(batch),
            is_flush: is_flush && write.is_some(),
            request: request.filter(|(session, _)| *session != 0),
            record: match write.and_then(|it| it.attachment) {
                Some(entry::Attachment::Record(bytes)) => prost::Message::decode(bytes).ok(),
                _ => None,
            },
        };
        ProtocolEvent::Applied(&entry).emit();
    }

    /// Returns the keys at which an entry that is about to be applied may create a collection or
    /// change a stream.
    fn awaited_keys<'a>(&self, group: &Group, batch: &Batch<'a>) -> Vec<&'a [u8]> {
        let store = self.storage.store_of(group.number);
        let created = batch.typed_operations().filter_map(|(operation, value_type)| {
            let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
            let kind = Kind::of(value_type);
            if kind.is_none()
                && (hidden_keys::is_hidden(key) || matches!(operation, Operation::Put { .. }))
            {
                return None;
            }
            let old = store
                .peek_typed(slots::slot(key), key)
                .map(|(found, it)| (Kind::of(it), found.expires_at_ms));
            let is_stream = matches!(old, Some((Some(Kind::Stream), _)));
            (is_stream || kind.is_some() && old != Some((kind, 0))).then_some(key)
        });
        created.collect()
    }

    /// Reports the changes of the entry that was just applied.
    fn report_changes(&self, group: &Group, keys: &BTreeMap<&[u8], u64>, own: Option<&Waiter>) {
        let report = |changes: &[Change]| self.feed.report_in_group(group.number, changes);
        if group.machine.term_start_index == group.machine.applied {
            // The previous leader may not have applied all earlier entries.
            report(&[Change::of_new_leader()]);
        } else if group.machine.last_write_index == group.machine.applied.0 {
            let own = own.map_or(&[][..], |waiter| &waiter.changes);
            // An expired key may also be replaced before it is deleted.
            let others = keys.iter().filter(|(key, _)| !hidden_keys::is_hidden(key)).filter_map(
                |(key, at_ms)| match is_expired(*at_ms, group.machine.time_ms) {
                    true => Some(Event::Expired.of(key)),
                    false => own.is_empty().then(|| Event::Silent.of(key)),
                },
            );
            self.feed.report_entry(group.number, group.machine.applied.0, &Vec::from_iter(others));
            report(own);
        }
    }

    /// Returns the keys of an entry that is about to be applied, with their expiry times or 0. A key
    /// does not expire while it waits for the write of an intent.
    fn deadlines_of<'a>(&self, group: &Group, batch: &Batch<'a>) -> BTreeMap<&'a [u8], u64> {
        let store = self.storage.store_of(group.number);
        let intent = match context(batch.context()) {
            Some(Context::Write(WriteContext {
                attachment: Some(entry::Attachment::Record(bytes)),
                ..
            })) => {
                let record: Option<Record> = prost::Message::decode(bytes).ok();
                record.and_then(|it| group.machine.transactions.intents().get(&it.id))
            }
            _ => None,
        };
        let counts = |at_ms: &u64| intent.is_none_or(|intent| *at_ms <= intent.time_ms);
        BTreeMap::from_iter(batch.operations().map(|operation| {
            let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
            let at_ms = store.peek(slots::slot(key), key).map(|found| found.expires_at_ms);
            (key, at_ms.filter(counts).unwrap_or(0))
        }))
    }

    /// Reloads one batch of keys and applies the entries that waited for them. Returns `None` when
    /// the task should end.
    async fn reload_next_keys(self: &Rc<Self>, number: u32) -> Option<()> {
        let mut hold = Hold::default();
        let missing = self.next_spilled_keys(number, &mut hold)?;
        let may_apply =
            |group: &Group| group.is_stalled() && group.stall.flush_turn == FlushTurn::None;
        if missing.is_empty() && !may_apply(&self.get(number)) {
            return None;
        }
        for slot in self.buckets_to_reload(number, &missing) {
            self.spill.reload_bucket(number, slot, &mut hold).await?;
        }
        self.spill.reload_keys(number, &missing, &mut hold, &mut |_, _, _| ()).await?;
        self.resume_applying(&mut self.get_mut(number));
        Some(())
    }

    pub(super) fn resume_applying(self: &Rc<Self>, group: &mut Group) {
        if group.is_stalled() && !group.installing && !self.context.is_closing() {
            self.apply(group);
            let applied = group.machine.applied;
            self.step_group(group, Input::Applied(applied));
        }
    }

    /// Returns the keys of the next unapplied entries that may be spilled. Adds the hash slots of
    /// those entries to `hold`, so that their other keys are not spilled meanwhile.
    ///
    /// Returns `None` if the group's keys are being replaced or the node is shutting down.
    fn next_spilled_keys(&self, number: u32, hold: &mut Hold) -> Option<Vec<Bytes>> {
        let group = self.get(number);
        let store = self.storage.store_of(number);
        let mut missing = Vec::new();
        let indexes =
            (1..=RELOAD_ENTRY_COUNT_MAX).map(|ahead| LogIndex(group.machine.applied.0 + ahead));
        for entry in indexes.map_while(|index| group.core.entry(index)) {
            let Payload::Application(payload) = &entry.payload else { continue };
            let before = missing.len();
            let keys = keys_of(payload).filter(|key| store.may_be_spilled(slots::slot(key), key));
            missing.extend(keys.map(|key| payload.slice_ref(key)));
            if before != missing.len() {
                self.spill.hold(hold, keys_of(payload).map(slots::slot));
            }
            if RELOAD_KEY_COUNT_MAX <= missing.len() {
                break;
            }
        }
        (!group.installing && !self.context.is_closing()).then_some(missing)
    }

    /// Returns the first hash slot of each bucket that has so many of `keys` that reading its index
    /// pages is cheaper than reading their records. A large `DEL` can cause this.
    fn buckets_to_reload(&self, number: u32, keys: &[Bytes]) -> Vec<u16> {
        let store = self.storage.store_of(number);
        let mut counts = BTreeMap::<u16, usize>::new();
        for key in keys {
            *counts.entry(store.bucket_slots(slots::slot(key)).start).or_default() += 1;
        }
        let is_cheaper = |slot: &u16, count: &mut usize| {
            RECORDS_PER_PAGE <= *count
                && RECORDS_PER_PAGE * store.bucket_pages(*slot).len() < *count
        };
        counts.retain(is_cheaper);
        counts.into_keys().collect()
    }
}

/// Reports the outcome of an applied entry to the proposal that had its index.
fn complete_waiter(group: &mut Group, waiter: Waiter, payload: &Bytes, outcome: Outcome) {
    let is_own_entry = waiter.payload == *payload;
    if is_own_entry && waiter.has_writes && !matches!(outcome, Outcome::Applied(_)) {
        group.invalidate_speculation();
    }
    let outcome = match (outcome, waiter.reply) {
        (Outcome::Applied(_), Some(reply)) => Outcome::Applied(reply),
        (outcome, _) => outcome,
    };
    waiter.recipient.deliver(if is_own_entry {
        ProposalResult::Applied(outcome)
    } else {
        ProposalResult::Displaced
    });
}
