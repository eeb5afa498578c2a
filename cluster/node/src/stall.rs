//! Entries that are chosen and cannot be applied yet, because keys of theirs may be shelved (`shelving`).
//!
//! The names are asked for as soon as an entry is appended, so they mostly come while it is flushed and sent around. If
//! not, its group stalls: it goes on accepting, and applies when they are there.
//!
//! **Invariant.** A leader that is stalled answers no read. Other replicas may have applied what it has not, and have told
//! clients of it.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{Consensus, Input, Payload, ReadId, Slot};
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::limits::PENDING_SIZE_MAX;
use evenkeel_runtime as runtime;

use crate::bugs::{Bug, planted};
use crate::entry::{Context, context};
use crate::group::{Group, ReadOutcome};
use crate::machine::VERSION_OF_NONE;
use crate::node::Node;
use crate::shelving::Hold;

/// So many entries are looked at at a time,
const AHEAD_ENTRY_COUNT_MAX: u64 = 256;
/// or fewer, that lack so many names: the first one is not applied before all have come.
const AHEAD_NAME_COUNT_MAX: usize = 64;
/// A group that is stalled with so many entries takes no more.
const BEHIND_COUNT_MAX: u64 = 4_096;
/// A page takes as long as so many records, about.
const RECORDS_PER_PAGE: usize = 32;

/// What a group knows of that.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// So far the core has said that entries are chosen.
    pub(crate) chosen: Slot,
    /// Reads that may be answered when a slot is applied, in order.
    reads: VecDeque<(Slot, ReadId)>,
    is_fetching: bool,
}

impl Group {
    pub(crate) fn is_stalled(&self) -> bool {
        self.machine.applied < self.stall.chosen
    }

    /// The core lets a read be answered once this slot is applied.
    pub(crate) fn allow_read(&mut self, id: ReadId, slot: Slot) {
        self.stall.reads.push_back((slot, id));
        self.release_reads();
    }

    pub(crate) fn release_reads(&mut self) {
        let applied = self.machine.applied;
        let is_due = |(slot, _): &mut _| *slot <= applied || planted(Bug::StalledReadAnswered);
        while let Some((_, id)) = self.stall.reads.pop_front_if(is_due) {
            if let Some(sender) = self.reads.remove(&id) {
                let _gone = sender.send(ReadOutcome::Ready);
            }
        }
    }
}

impl Node {
    /// Whether an entry would have to wait.
    pub(crate) fn lacks_names(&self, payload: &Payload) -> bool {
        let (store, Payload::Application(payload)) = (self.store.borrow(), payload) else {
            return false;
        };
        store.shelved_len() != 0
            && keys_of(payload).any(|key| store.may_be_shelved(slots::slot(key), key))
    }

    /// Whether so much waits for names that no more may come: it is all in memory.
    pub(crate) fn is_far_behind(&self, group: &Group) -> bool {
        group.is_stalled()
            && (group.machine.applied.0 + BEHIND_COUNT_MAX <= group.stall.chosen.0
                || PENDING_SIZE_MAX as u64 <= self.unapplied_bytes.get())
    }

    /// Has the names fetched that a group's next entries lack, and goes on applying then.
    pub(crate) fn fetch_names(self: &Rc<Node>, group: &mut Group) {
        if std::mem::replace(&mut group.stall.is_fetching, true) {
            return;
        }
        let (node, number) = (Rc::clone(self), group.number);
        drop(runtime::spawn(async move {
            while node.fetch_next_names(number).await.is_some() {}
            node.groups[number as usize].borrow_mut().stall.is_fetching = false;
        }));
    }

    /// `None`: there is nothing to do.
    async fn fetch_next_names(self: &Rc<Node>, number: u32) -> Option<()> {
        let mut hold = Hold::default();
        let lacking = self.next_lacking(number, &mut hold)?;
        if lacking.is_empty() && !self.groups[number as usize].borrow().is_stalled() {
            return None;
        }
        for slot in self.crowded_buckets(&lacking) {
            self.unshelve_around(slot, &mut hold).await?;
        }
        self.unshelve_keys(&lacking, &mut hold, &mut |_, _, _| ()).await?;
        let mut group = self.groups[number as usize].borrow_mut();
        if group.is_stalled() && !group.installing && !self.closing.get() {
            self.apply(&mut group);
            let applied = group.machine.applied;
            self.step_group(&mut group, Input::Applied(applied));
        }
        Some(())
    }

    /// Of the keys that the next entries name, those that may be shelved. No other key of their entries will be. `None`: the group's
    /// keys are being replaced, or the node ends.
    fn next_lacking(&self, number: u32, hold: &mut Hold) -> Option<Vec<Bytes>> {
        let (group, store) = (self.groups[number as usize].borrow(), self.store.borrow());
        let mut lacking = Vec::new();
        let slots = (1..=AHEAD_ENTRY_COUNT_MAX).map(|ahead| Slot(group.machine.applied.0 + ahead));
        for entry in slots.map_while(|slot| group.core.entry(slot)) {
            let Payload::Application(payload) = &entry.payload else { continue };
            let before = lacking.len();
            let keys = keys_of(payload).filter(|key| store.may_be_shelved(slots::slot(key), key));
            lacking.extend(keys.map(|key| payload.slice_ref(key)));
            if before != lacking.len() {
                self.hold(hold, keys_of(payload).map(slots::slot));
            }
            if AHEAD_NAME_COUNT_MAX <= lacking.len() {
                break;
            }
        }
        (!group.installing && !self.closing.get()).then_some(lacking)
    }

    /// Buckets that have so many of these keys that their pages are less to read: a flush goes through one after the other.
    fn crowded_buckets(&self, keys: &[Bytes]) -> Vec<u16> {
        let (store, mut counts) = (self.store.borrow(), BTreeMap::<u16, usize>::new());
        for key in keys {
            *counts.entry(store.slots_around(slots::slot(key)).start).or_default() += 1;
        }
        let is_crowded = |slot: &u16, count: &mut usize| {
            RECORDS_PER_PAGE <= *count
                && RECORDS_PER_PAGE * store.pages_around(*slot).len() < *count
        };
        counts.retain(is_crowded);
        counts.into_keys().collect()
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
