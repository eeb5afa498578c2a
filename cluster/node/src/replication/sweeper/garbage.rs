//! Collects the garbage of one value that has markers, by an incremental mark and sweep.
//!
//! **Invariant.** A later root refers only to chunks of an earlier one and to newly written ones. So a
//! chunk stays garbage once its write has ended and the applied root does not reach it.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::Store;
use evenkeel_wire::reply::Reply;

use super::{is_settled, values, walk};
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::{Chunking, Evaluation, Seen, View, Write, hidden_keys};
use crate::replication::Group;
use crate::state_machine::{Fetched, GroupView, Missing};
use crate::types::collection::links::{self, Link};
use crate::types::collection::{Kind, id_of};

/// Maximum number of branches that one step marks, of chunks that it examines, and of its deletes.
const MARK_COUNT_MAX: usize = 256;
const EXAMINED_COUNT_MAX: usize = 8192;
const DELETE_COUNT_MAX: usize = 1024;
/// Marking discards the branches that it has read from disk once they have this size, in bytes.
const FETCHED_SIZE_MAX: usize = 8 * 1024 * 1024;

pub(super) struct Collector {
    pub(super) root: Bytes,
    id: u64,
    /// The markers that existed at the start. Later ones need another run.
    markers: Vec<Bytes>,
    started_at: LogIndex,
    /// The chunks whose whole subtree is marked.
    marked: BTreeSet<u64>,
    phase: Phase,
    pub(super) fetched: Fetched,
}

enum Phase {
    Mark,
    /// Delete the unmarked chunks that were written up to `horizon`, from the key `next` on.
    Sweep {
        horizon: LogIndex,
        next: Vec<u8>,
    },
    /// Remove the stale members of a sorted set from this cursor on.
    Purge(u64),
    Finished,
}

/// What one step proposes, or must read from disk.
#[derive(Default)]
pub(super) struct Work {
    pub(super) writes: Vec<Write>,
    pub(super) conditions: Vec<(Bytes, u64)>,
    pub(super) missing: Option<Missing>,
}

/// One step of the marking.
struct Marking<'a> {
    view: &'a GroupView<'a>,
    key_of: &'a dyn Fn(u64) -> Vec<u8>,
    marked: &'a mut BTreeSet<u64>,
    budget: usize,
    on_disk: Vec<Bytes>,
}

impl Collector {
    pub(super) fn new(
        root: &[u8],
        id: u64,
        markers: Vec<Bytes>,
        started_at: LogIndex,
    ) -> Collector {
        let root = Bytes::copy_from_slice(root);
        let fetched = Fetched::default();
        Collector {
            root,
            id,
            markers,
            started_at,
            marked: BTreeSet::new(),
            phase: Phase::Mark,
            fetched,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.markers.is_empty()
    }

    /// All entries up to `horizon` must be applied, and the root's hash slot must not be locked.
    /// A step may have no effect, so the next one examines its keys again.
    pub(super) fn step(&mut self, group: &Group, store: &Store, horizon: LogIndex) -> Work {
        match &mut self.phase {
            Phase::Mark => self.mark(store, horizon),
            Phase::Sweep { horizon, next } => {
                let horizon = *horizon;
                let first = std::mem::take(next);
                self.sweep(group, store, horizon, &first)
            }
            &mut Phase::Purge(cursor) => self.purge(group, store, cursor),
            Phase::Finished => {
                // The retry of a transaction may have written one again.
                let is_unchanged = |key: &Bytes| is_settled(group, store, key, self.started_at);
                let writes = self
                    .markers
                    .drain(..)
                    .filter(is_unchanged)
                    .map(|key| Write::Delete { key })
                    .collect();
                Work { writes, ..Work::default() }
            }
        }
    }

    /// Starts at the current root each time, because writes delete the branches of earlier ones.
    fn mark(&mut self, store: &Store, horizon: LogIndex) -> Work {
        if FETCHED_SIZE_MAX < self.fetched.bytes() {
            self.fetched = Fetched::default();
        }
        let view = &GroupView::new(store, None, &self.fetched);
        let links = match view.get_typed(&self.root) {
            (_, value_type) if !value_type.has_chunks() => None,
            (Seen::Present { value, .. }, value_type) => {
                links::of_root(value, value_type).filter(|_| id_of(value) == Some(self.id))
            }
            _ => return Work { missing: values(vec![self.root.clone()]), ..Work::default() },
        };
        let mut marking = Marking {
            view,
            key_of: &|number| hidden_keys::chunk(&self.root, self.id, number),
            marked: &mut self.marked,
            budget: batch_limit(MARK_COUNT_MAX, "garbage-marks"),
            on_disk: Vec::new(),
        };
        let is_complete = links.and_then(|links| marking.visit(links));
        if let missing @ Some(_) = view.check().err() {
            return Work { missing, ..Work::default() };
        }
        self.phase = match is_complete {
            Some(true) => {
                Phase::Sweep { horizon, next: hidden_keys::chunks_of(&self.root, self.id) }
            }
            Some(false) => Phase::Mark,
            None => Phase::Finished, // The value is gone or damaged.
        };
        Work { missing: values(marking.on_disk), ..Work::default() }
    }

    fn sweep(&mut self, group: &Group, store: &Store, horizon: LogIndex, first: &[u8]) -> Work {
        let prefix = hidden_keys::chunks_of(&self.root, self.id);
        let slot = slots::slot(&self.root);
        let mut writes = Vec::new();
        let mut next = None;
        let mut count = 0;
        let is_old = |key: &[u8]| {
            store.peek_unspilled(slot, key).is_some_and(|found| found.version <= horizon.0)
                || PlantedBug::NewChunkCollected.is_planted()
        };
        walk(store, first, |key| {
            let Some(mut rest) = key.strip_prefix(&prefix[..]) else { return false };
            let number = prost::encoding::decode_varint(&mut rest);
            let is_garbage =
                !number.is_ok_and(|number| self.marked.contains(&number)) && is_old(key);
            // A write may be reusing the number of an aborted one.
            if is_garbage && group.proposals.overlay().newest(key).is_none() {
                writes.push(Write::Delete { key: Bytes::copy_from_slice(key) });
            }
            count += 1;
            let is_last = count == EXAMINED_COUNT_MAX
                || writes.len() == batch_limit(DELETE_COUNT_MAX, "garbage-deletes");
            if is_garbage || is_last {
                next.get_or_insert_with(|| key.to_vec());
            }
            !is_last
        });
        Probe::GarbageSwept.reach_if(|| !writes.is_empty());
        self.phase = next.map_or(Phase::Purge(0), |next| Phase::Sweep { horizon, next });
        Work { writes, ..Work::default() }
    }

    fn purge(&mut self, group: &Group, store: &Store, cursor: u64) -> Work {
        let chunking = Chunking { collections: true, ..Chunking::default() };
        let view = GroupView::new(store, Some(group.proposals.overlay()), &self.fetched)
            .with_chunking(chunking);
        let mut evaluation = Evaluation::new(&view, group.time_ms());
        let mut next = None;

        let result = evaluation.open(&self.root, Kind::SortedSet).and_then(|mut set| {
            if set.has_stale_members() {
                next = Some(set.purge(cursor)?);
            }
            evaluation.save(set, &[]).map(|()| Reply::OK)
        });

        let mut work = Work::default();
        let keep = Bytes::copy_from_slice;
        match evaluation.finish(result) {
            _ if let Err(spilled) = view.check() => work.missing = Some(spilled),
            Err(keys) => work.missing = values(keys.iter().map(|key| keep(key)).collect()),
            Ok(done) => {
                Probe::StaleMembersPurged.reach_if(|| !done.writes.is_empty());
                work.conditions
                    .extend(done.reads.iter().map(|(key, version)| (keep(key), *version)));
                work.writes.extend(done.writes.into_iter().map(|update| Write::of(update, keep)));
                self.fetched = Fetched::default();
                self.phase = match next {
                    None => Phase::Finished,
                    // One marker stays, because an entry may have failed. The next run finds out.
                    Some(0) => {
                        self.markers.pop();
                        Phase::Finished
                    }
                    Some(cursor) => Phase::Purge(cursor),
                };
            }
        }
        work
    }
}

impl Marking<'_> {
    /// Returns whether all these subtrees are marked, or `None` if one is damaged.
    fn visit(&mut self, links: Vec<Link>) -> Option<bool> {
        let mut is_complete = true;
        for Link { number, height } in links {
            if height != 0 && !self.marked.contains(&number) {
                if self.budget == 0 {
                    return Some(false);
                }
                let key = (self.key_of)(number);
                let is_marked = match self.view.get(&key) {
                    Seen::Present { value, .. } => self.visit(links::of_node(value, height)?)?,
                    Seen::PresentElsewhere { .. } => {
                        self.on_disk.push(key.into());
                        false
                    }
                    Seen::Absent => return None,
                };
                self.budget = self.budget.saturating_sub(1);
                if !is_marked {
                    is_complete = false;
                    continue;
                }
            }
            self.marked.insert(number);
        }
        Some(is_complete)
    }
}
