//! Deletes the chunks of collections that no longer exist, a few at a time.
//!
//! `DEL`, `SET`, expiry and `FLUSHDB` remove only a root. Its owner key is then an *orphan*. The sweeper
//! deletes the chunks of an orphan, and the orphan last. It keeps no durable state. An orphan without
//! chunks whose key has another value with chunks is a *marker*, which `garbage` handles.
//!
//! **Invariant.** No root gets the id of an orphan, unless its write puts all chunks again or requires
//! the first one. An owner in a
//! leading entry (see `evaluate::entries`) precedes its root, so it counts as an orphan only once all that
//! was proposed with it is applied, and while no transaction, which may be retried, is writing it.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;

use self::garbage::Collector;
use super::evaluate::encode;
use super::leader::Proposal;
use super::locks::Need;
use super::{Group, Groups, Leader, ValueFetcher};
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::encoding::entry::{Conditions, LeaderTerm, RequestId, WriteContext};
use crate::encoding::reply;
use crate::evaluation::Write;
use crate::evaluation::hidden_keys::{chunks_of, decode_owner, owners_in};
use crate::state_machine::{Fetched, Missing, value_of};
use crate::storage::{Quota, Storage};
use crate::types::collection::id_of;

mod garbage;

const IDLE_PAUSE: Duration = Duration::from_millis(500);
const BUSY_PAUSE: Duration = Duration::from_millis(10);
/// Maximum number of owners that one step examines.
const OWNER_COUNT_MAX: usize = 1024;
/// An entry takes no further key once its keys have this size, in bytes.
const KEYS_SIZE_MAX: usize = 24 * 1024;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Sweeper {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
    fetcher: Rc<ValueFetcher>,
}

/// The sweep of one group.
#[derive(Default)]
struct Progress {
    term: LeaderTerm,
    /// The last entry that was proposed at the end of the previous step.
    horizon: LogIndex,
    /// The owner at which the next step starts.
    cursor: Option<Bytes>,
    fetched: Fetched,
    collector: Option<Collector>,
}

impl Sweeper {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        groups: &Rc<Groups>,
        leader: &Rc<Leader>,
        fetcher: &Rc<ValueFetcher>,
    ) -> Rc<Sweeper> {
        Rc::new(Sweeper {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
            fetcher: Rc::clone(fetcher),
        })
    }

    pub(crate) async fn run(self: Rc<Self>) {
        let mut all = BTreeMap::<u32, Progress>::new();
        while !self.context.is_closing() {
            let mut earlier = std::mem::take(&mut all);
            for number in self.context.groups().filter(|it| self.has_work(*it)) {
                let mut progress = earlier.remove(&number).unwrap_or_default();
                let [roots, chunks] = self.step(&mut self.groups.get_mut(number), &mut progress);
                self.fetch(number, roots, &mut progress.fetched).await;
                if let Some(collector) = &mut progress.collector {
                    self.fetch(number, chunks, &mut collector.fetched).await;
                }
                all.insert(number, progress);
                runtime::yield_now().await;
            }
            let is_idle = all.is_empty() && !buggify_at(BuggifyPoint::KeyByKey, "sweeper-rest");
            runtime::next_tick(if is_idle { IDLE_PAUSE } else { BUSY_PAUSE }).await;
        }
    }

    pub(crate) fn has_work(&self, number: u32) -> bool {
        let has_orphans = || {
            self.storage
                .store_of(number)
                .slots_with_orphans(self.context.slots_of(number))
                .next()
                .is_some()
        };
        !self.context.is_closing()
            && number != PLACEMENT_GROUP
            && self.context.has_group(number)
            && self.groups.get(number).is_leader()
            && has_orphans()
            && !self.quota.is_out_of_space()
    }

    async fn fetch(&self, number: u32, missing: Option<Missing>, fetched: &mut Fetched) {
        if let Some(missing) = missing
            && self.context.has_group(number)
            && self.fetcher.fetch_while_leading(number, missing, fetched).await.is_err()
        {
            runtime::sleep(IDLE_PAUSE).await;
        }
    }

    /// Returns the keys that must be read from disk, for the orphans and for the collector.
    fn step(&self, group: &mut Group, progress: &mut Progress) -> [Option<Missing>; 2] {
        if group.has_large_write() {
            return Default::default();
        }
        if progress.term != group.term {
            *progress = Progress {
                term: group.term,
                horizon: group.last_proposed(),
                ..Progress::default()
            };
        }
        if group.machine.applied < progress.horizon {
            return Default::default();
        }
        let on_disk = [self.sweep_orphans(group, progress), self.collect_garbage(group, progress)];
        progress.horizon = group.last_proposed();
        on_disk
    }

    fn collect_garbage(&self, group: &mut Group, progress: &mut Progress) -> Option<Missing> {
        let collector = progress.collector.as_mut()?;
        if group.unmet(Need::Write(slots::slot(&collector.root))).is_some() {
            return None;
        }
        let work = collector.step(group, &self.storage.store_of(group.number), progress.horizon);
        self.propose(group, &work.writes, &work.conditions);
        progress.collector.take_if(|collector| collector.is_done());
        work.missing
    }

    /// A later step repeats what is refused.
    fn propose(&self, group: &mut Group, writes: &[Write], conditions: &[(Bytes, u64)]) {
        let time_ms = group.time_ms();
        let context = WriteContext {
            attachment: None,
            term_of_evaluation: group.term,
            time_ms,
            request_id: RequestId::default(),
            reply: reply::OK,
            conditions: Conditions::Borrowed(conditions),
        };
        if !writes.is_empty()
            && let Ok(payload) = encode(&context, writes)
        {
            let proposal = Proposal { writes, is_final: true, ..Proposal::from_payload(payload) };
            let _attempt = self.leader.propose_at(group, time_ms, proposal);
        }
    }

    /// Proposes one entry, and starts a collector if there is none.
    fn sweep_orphans(&self, group: &mut Group, progress: &mut Progress) -> Option<Missing> {
        let store = self.storage.store_of(group.number);
        let owners = self.next_owners(group.number, &store, progress);
        let fetched = std::mem::take(&mut progress.fetched);

        let mut orphans = Vec::new();
        let mut on_disk = Vec::new();
        let mut collectors = Vec::new();

        let decoded = Vec::from_iter(
            owners.iter().filter_map(|key| decode_owner(key).map(|(root, id)| (key, root, id))),
        );
        let is_settled = |key: &[u8]| is_settled(group, &store, key, progress.horizon);

        for same_root in decoded.chunk_by(|one, other| one.1 == other.1) {
            let Ok(live) = live_id(&store, same_root, &fetched).map_err(|root| on_disk.push(root))
            else {
                continue;
            };
            let (markers, others): (Vec<Owner<'_>>, Vec<_>) = same_root
                .iter()
                .filter(|(key, _, id)| Some(*id) != live && is_settled(key))
                .partition(|(_, root, id)| live.is_some() && !has_chunks(&store, root, *id));
            orphans.extend(others);
            if let (Some(id), [(_, root, _), ..], None) = (live, &markers[..], &progress.collector)
            {
                let keys = markers
                    .iter()
                    .take(1 + KEYS_SIZE_MAX / (root.len() + 1))
                    .map(|(key, ..)| Bytes::clone(key));
                collectors.push(Collector::new(root, id, keys.collect(), progress.horizon));
            }
        }

        // A random choice, because one value may always have garbage.
        if !collectors.is_empty() {
            let index = runtime::random_u64() as usize % collectors.len();
            progress.collector = Some(collectors.swap_remove(index));
        }

        if orphans.is_empty() && (on_disk.is_empty() || !fetched.values.is_empty()) {
            progress.cursor = owners.get(OWNER_COUNT_MAX - 1).cloned();
        }

        Probe::OrphansSwept.reach_if(|| !orphans.is_empty());
        let writes = deletes(&store, &orphans);
        drop(store);
        self.propose(group, &writes, &[]);
        values(on_disk)
    }

    fn next_owners(
        &self,
        number: u32,
        store: &Store,
        Progress { cursor, .. }: &Progress,
    ) -> Vec<Bytes> {
        let mut owners = Vec::new();
        let all = self.context.slots_of(number);
        for slot in store
            .slots_with_orphans(cursor.as_deref().map_or(all.start, slots::slot)..all.end)
            .take(OWNER_COUNT_MAX)
        {
            let prefix = owners_in(slot);
            let first = cursor.as_deref().filter(|it| it.starts_with(&prefix)).unwrap_or(&prefix);
            walk(store, first, |key| {
                let is_taken = key.starts_with(&prefix) && owners.len() < OWNER_COUNT_MAX;
                owners.extend(is_taken.then(|| Bytes::copy_from_slice(key)));
                is_taken
            });
        }
        owners
    }
}

/// The key of an owner, that of its root, and the collection's id.
type Owner<'k> = (&'k Bytes, &'k [u8], u64);

/// Returns the id that the root of these owners has. Fails with its key if it must be read from disk.
fn live_id(store: &Store, owners: &[Owner<'_>], fetched: &Fetched) -> Result<Option<u64>, Bytes> {
    Probe::SeveralOwners.reach_if(|| 1 < owners.len());
    let (_, root, first_id) = owners[0];
    let slot = slots::slot(root);
    match store.peek_unspilled(slot, root).filter(|_| store.value_type(slot, root).has_chunks()) {
        None => Ok(None),
        Some(_) if owners.len() == 1 || PlantedBug::SweeperKeepsFirstOwner.is_planted() => {
            Ok(Some(first_id))
        }
        Some(found) => value_of(&found, fetched.values.get(root))
            .map(|it| id_of(&it))
            .ok_or_else(|| Bytes::copy_from_slice(root)),
    }
}

/// Returns whether the last write of an owner has ended by `horizon`.
fn is_settled(group: &Group, store: &Store, key: &[u8], horizon: LogIndex) -> bool {
    let slot = slots::slot(key);
    store.peek_unspilled(slot, key).is_some_and(|found| found.version <= horizon.0)
        && group.proposals.overlay().newest(key).is_none()
        && group.unmet(Need::Write(slot)).is_none()
}

fn values(keys: Vec<Bytes>) -> Option<Missing> {
    (!keys.is_empty()).then_some(Missing::Values(keys))
}

fn has_chunks(store: &Store, root: &[u8], id: u64) -> bool {
    let prefix = chunks_of(root, id);
    let mut is_found = false;
    walk(store, &prefix, |key| {
        is_found = key.starts_with(&prefix);
        false
    });
    is_found
}

fn deletes(store: &Store, orphans: &[Owner<'_>]) -> Vec<Write> {
    let mut writes = Vec::new();
    let mut size = 0;
    let size_max =
        if buggify_at(BuggifyPoint::KeyByKey, "sweeper-keys") { 256 } else { KEYS_SIZE_MAX };
    let mut delete = |key: &[u8]| {
        let has_space = size < size_max;
        writes.extend(has_space.then(|| Write::Delete { key: Bytes::copy_from_slice(key) }));
        size += key.len();
        has_space
    };
    for (owner, root, id) in orphans {
        let prefix = chunks_of(root, *id);
        walk(store, &prefix, |key| key.starts_with(&prefix) && delete(key));
        if !delete(owner) {
            break;
        }
    }
    writes
}

/// Visits the hidden keys from `first` on, while `visit` returns true.
fn walk(store: &Store, first: &[u8], mut visit: impl FnMut(&[u8]) -> bool) {
    store.walk_hidden((Bound::Included(first), Bound::Unbounded), |key| {
        if visit(key) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
}
