//! Entries that are chosen and cannot be applied yet, because keys of theirs may be shelved (`shelving`).
//!
//! The names are asked for as soon as an entry is appended, so they mostly come while it is flushed and sent around. If
//! not, its group stalls: it goes on accepting, and applies when they are there.
//!
//! **Invariant.** A leader that is stalled answers no read. Other replicas may have applied what it has not, and have told
//! clients of it.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{Consensus, Input, LogIndex, Payload};
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store;
use evenkeel_runtime as runtime;

use crate::context::{PLACEMENT_GROUP, now};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, digest, observe};
use crate::encoding::entry::{self, Context, context};
use crate::encoding::reply;
use crate::replication::group::{Group, ProposalResult};
use crate::replication::groups::Groups;
use crate::state_machine::{MetaRecord, Outcome, VERSION_OF_NONE};
use crate::storage::{Hold, to_log_record};

/// So many chosen entries have their keys fetched side by side: more would not stay close to the processor.
const APPLIED_ABREAST: u64 = 64;

/// So many entries are looked at at a time,
const AHEAD_ENTRY_COUNT_MAX: u64 = 256;

/// or fewer, that lack so many names: the first one is not applied before all have come.
const AHEAD_NAME_COUNT_MAX: usize = 64;

/// A page takes as long as so many records, about.
const RECORDS_PER_PAGE: usize = 32;

/// More keys at once would push the first of them out again; one entry may have thousands.
const APPLIED_KEYS_ABREAST: usize = 256;

impl Groups {
    /// Applies what is chosen, as far as it can be (`stall`), and tells who waits.
    pub(crate) fn apply(self: &Rc<Self>, group: &mut Group) {
        let mut warm = group.machine.applied;
        while group.is_stalled() {
            let next = group.core.entry(group.machine.applied.next());
            if next.is_some_and(|next| self.needs_spilled_keys(&next.payload)) {
                count(&self.stalls);
                tracing::debug!(group = group.number, leads = group.is_leader(), "stalled");
                self.reload_spilled_keys(group);
                break;
            }
            if warm == group.machine.applied {
                warm = group.stall.chosen.min(LogIndex(warm.0 + APPLIED_ABREAST));
                self.prefetch_committed(group, warm);
            }
            self.apply_next(group);
        }
        group.clock.hear(group.machine.time_ms, now().0);
        group.has_moved();
    }

    fn apply_next(&self, group: &mut Group) {
        let slot = group.machine.applied.next();
        let entry = group.core.entry(slot).expect("a chosen entry stays until it is applied");
        let payload = entry::encode(&entry.payload);
        if let Payload::Configuration(voters) = &entry.payload {
            let voters = voters.clone();
            observe(self.context.replica(), group.number, || Fact::Voters { slot, voters });
            // Else the disk learns that they are chosen from the next entry, which may be long in coming: after a restart
            // this replica would look for a quorum of those who voted before, and they may be gone for good.
            let promised = MetaRecord::Promised(group.core.promised()).encode();
            self.storage.append(&to_log_record(group.number, slot, &promised));
        }
        let home = group.unapplied.remove(slot).expect("appended before it was chosen here");
        let held = group
            .lagging_followers
            .values()
            .filter_map(|lagging_follower| lagging_follower.held())
            .min();
        group.entry_locations.push(slot, home, self.context.history_max(), held);
        group.copy_on_write(&payload, &self.storage.store());
        let outcome = group.machine.apply(slot, &payload, home, &mut self.storage.store_mut());
        observe(self.context.replica(), group.number, || Fact::Chosen {
            slot,
            digest: digest(0, &payload),
        });
        let state = group.machine.digest;
        observe(self.context.replica(), group.number, || Fact::Applied { slot, state });
        let outcome = match outcome {
            Outcome::Placement(command) => {
                Outcome::Applied(reply::encode(&self.placement.apply_command(&command)).into())
            }
            outcome => outcome,
        };
        settle_overlay(group, slot, &payload);
        self.settle_waiter(group, slot, &payload, outcome);
    }

    fn settle_waiter(&self, group: &mut Group, slot: LogIndex, payload: &Bytes, outcome: Outcome) {
        if let Some(waiter) = group.waiting.remove(slot.0) {
            let is_its_own = waiter.payload == *payload;
            if is_its_own && waiter.changes && !matches!(outcome, Outcome::Applied(_)) {
                group.invalidate_speculation();
            }
            let outcome = match (outcome, waiter.reply) {
                (Outcome::Applied(_), Some(reply)) => Outcome::Applied(reply),
                (outcome, _) => outcome,
            };
            waiter.recipient.tell(if is_its_own {
                ProposalResult::Settled(outcome)
            } else {
                ProposalResult::Displaced
            });
        }
    }

    /// Whether an entry would have to wait.
    pub(crate) fn needs_spilled_keys(&self, payload: &Payload) -> bool {
        let (store, Payload::Application(payload)) = (self.storage.store(), payload) else {
            return false;
        };
        store.spilled_len() != 0
            && keys_of(payload).any(|key| store.may_be_spilled(slots::slot(key), key))
    }

    /// Has the names fetched that a group's next entries lack, and goes on applying then.
    pub(crate) fn reload_spilled_keys(self: &Rc<Self>, group: &mut Group) {
        if std::mem::replace(&mut group.stall.is_fetching, true) {
            return;
        }
        let (this, number) = (Rc::clone(self), group.number);
        drop(runtime::spawn(async move {
            while this.fetch_next_names(number).await.is_some() {}
            this.get_mut(number).stall.is_fetching = false;
        }));
    }

    /// `None`: there is nothing to do.
    async fn fetch_next_names(self: &Rc<Self>, number: u32) -> Option<()> {
        let mut hold = Hold::default();
        let missing = self.next_lacking(number, &mut hold)?;
        if missing.is_empty() && !self.get(number).is_stalled() {
            return None;
        }
        for slot in self.crowded_buckets(&missing) {
            self.spill.reload_bucket(slot, &mut hold).await?;
        }
        self.spill.reload_keys(&missing, &mut hold, &mut |_, _, _| ()).await?;
        let mut group = self.get_mut(number);
        if group.is_stalled() && !group.installing && !self.context.is_closing() {
            self.apply(&mut group);
            let applied = group.machine.applied;
            self.step_group(&mut group, Input::Applied(applied));
        }
        Some(())
    }

    /// Of the keys that the next entries name, those that may be shelved. No other key of their entries will be. `None`: the group's
    /// keys are being replaced, or the node ends.
    fn next_lacking(&self, number: u32, hold: &mut Hold) -> Option<Vec<Bytes>> {
        let (group, store) = (self.get(number), self.storage.store());
        let mut missing = Vec::new();
        let slots =
            (1..=AHEAD_ENTRY_COUNT_MAX).map(|ahead| LogIndex(group.machine.applied.0 + ahead));
        for entry in slots.map_while(|slot| group.core.entry(slot)) {
            let Payload::Application(payload) = &entry.payload else { continue };
            let before = missing.len();
            let keys = keys_of(payload).filter(|key| store.may_be_spilled(slots::slot(key), key));
            missing.extend(keys.map(|key| payload.slice_ref(key)));
            if before != missing.len() {
                self.spill.hold(hold, keys_of(payload).map(slots::slot));
            }
            if AHEAD_NAME_COUNT_MAX <= missing.len() {
                break;
            }
        }
        (!group.installing && !self.context.is_closing()).then_some(missing)
    }

    /// Buckets that have so many of these keys that their pages are less to read: a flush goes through one after the other.
    fn crowded_buckets(&self, keys: &[Bytes]) -> Vec<u16> {
        let (store, mut counts) = (self.storage.store(), BTreeMap::<u16, usize>::new());
        for key in keys {
            *counts.entry(store.bucket_slots(slots::slot(key)).start).or_default() += 1;
        }
        let is_crowded = |slot: &u16, count: &mut usize| {
            RECORDS_PER_PAGE <= *count
                && RECORDS_PER_PAGE * store.bucket_pages(*slot).len() < *count
        };
        counts.retain(is_crowded);
        counts.into_keys().collect()
    }

    /// The same for entries that are about to be applied, up to `upto`. It has been a while since they were
    /// evaluated, if they were at all.
    pub(crate) fn prefetch_committed(&self, group: &Group, upto: LogIndex) {
        let first = group.machine.applied.0 + 1;
        if group.number == PLACEMENT_GROUP || upto.0 <= first {
            return; // A single one has nobody beside it.
        }
        let mut hints = Vec::with_capacity((upto.0 - first) as usize + 1);
        for slot in first..=upto.0 {
            if APPLIED_KEYS_ABREAST <= hints.len() {
                break;
            }
            let entry = group.core.entry(LogIndex(slot));
            let Some(Payload::Application(payload)) = entry.map(|entry| &entry.payload) else {
                continue;
            };
            let Ok(batch) = Batch::decode(payload) else { continue };
            hints.extend(batch.operations().map(|operation| {
                let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
                store::Hint::new(slots::slot(key), key)
            }));
        }
        self.storage.store().prefetch(hints.into_iter());
    }
}

fn settle_overlay(group: &mut Group, slot: LogIndex, payload: &Bytes) {
    if group.number == PLACEMENT_GROUP || !group.is_leader() {
        return;
    }
    let batch = Batch::decode(payload).expect("checked when it entered the log");
    for operation in batch.operations() {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
        group.overlay.settle(key, slot);
    }
}

/// All that applying an entry may look at.
fn keys_of(payload: &[u8]) -> impl Iterator<Item = &[u8]> {
    let batch = Batch::decode(payload).expect("checked when it entered the log");
    let conditions = match context(batch.context()) {
        Some(Context::Write(write)) => Some(write.conditions),
        _ => None,
    };
    let conditions = conditions.into_iter().flatten().filter(|(_, it)| *it != VERSION_OF_NONE);
    let changed = batch.operations().map(|operation| {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
        key
    });
    conditions.map(|(key, _)| key).chain(changed)
}
