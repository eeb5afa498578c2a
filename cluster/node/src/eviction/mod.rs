//! Makes room for the keyspaces with `when_full: evict`, by deleting their oldest keys that are not in use.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `shortage` | how much this node must free |
//! | `candidates` | reads the oldest keys from the log |
//! | `segment_order` | which segment has the oldest keys |
//! | `copied_keys` | which keys are too new while a snapshot leaves the log out of order |
//! | `read_ages` | how long a read spares a key |
//! | `write_times` | when a key was written, for the eviction age |
//! | `requests` | asks the leaders to delete keys, and waits until this node has applied that |
//!
//! Every replica looks after its own disk and memory, because it may have less of them than its leader. It names the
//! victims, and the leader deletes those that are unchanged and were not read recently; see `leader::eviction`.
//! Replicas have much the same order in their logs, so their oldest segments empty together, and compaction copies
//! only the keys that were spared.
//!
//! **Invariant.** What was requested and is not applied yet counts as freed, so a replica that lags evicts no more
//! than one that does not.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Input, ReplicaId};
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::EvictionPolicy;
use evenkeel_runtime as runtime;

use self::candidates::{Candidate, Candidates, Round};
use self::read_ages::ReadAges;
use self::requests::Requests;
use self::shortage::{Gauge, Level, Shortage};
use self::write_times::{Mark, WriteTimes};
use crate::context::{DEFAULT_ID, NodeContext, keyspace_of};
use crate::health::PeerHealth;
use crate::placement::Placement;
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::snapshot::SnapshotReceiver;
use crate::storage::{Quota, Storage};
use crate::task::eviction::EvictionRequest;

mod candidates;
mod copied_keys;
mod read_ages;
mod requests;
mod segment_order;
mod shortage;
mod write_times;

/// The pause between two checks for a shortage while the log is written, and while it is not.
const BUSY_PAUSE: Duration = Duration::from_millis(10);
const IDLE_PAUSE: Duration = Duration::from_millis(50);
/// The pause between two rounds while there is nothing to evict.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(500);
/// A round is futile if it evicts less than one in this many of the keys that it examines.
const FUTILE_PARTS: usize = 8;
/// An urgent round is too slow if it spares more than one in this many.
const SLOW_SPARING_PARTS: usize = 4;

/// The keyspaces that evict, with their policies.
type Caches = BTreeMap<KeyspaceId, EvictionPolicy>;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Evictor {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    peer_health: Rc<PeerHealth>,
    requests: Rc<Requests>,
    is_running: Cell<bool>,
}

impl Evictor {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        snapshot_receiver: &Rc<SnapshotReceiver>,
        client: &Rc<GroupClient>,
        peer_health: &Rc<PeerHealth>,
    ) -> Rc<Evictor> {
        Rc::new(Evictor {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            snapshot_receiver: Rc::clone(snapshot_receiver),
            peer_health: Rc::clone(peer_health),
            requests: Requests::new(context, storage, groups, client),
            is_running: Cell::default(),
        })
    }

    /// Starts the task that evicts, if some keyspace does. Called periodically.
    pub(crate) fn tick(self: &Rc<Self>) {
        if self.is_running.get() || self.storage.loading().count() != 0 {
            return;
        }
        let caches = self.caches();
        if !caches.is_empty() {
            self.is_running.set(true);
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                this.run(caches).await;
                this.quota.eviction().set_exhausted(false);
                drop(this.quota.eviction().take_copies());
                this.is_running.set(false);
            }));
        }
    }

    fn caches(&self) -> Caches {
        let others = self.context.keyspaces().into_iter().map(|shards| shards.keyspace);
        let caches = others.chain([DEFAULT_ID]).filter(|keyspace| self.context.evicts(*keyspace));
        caches.map(|keyspace| (keyspace, self.context.settings().of(keyspace).eviction)).collect()
    }

    /// Evicts until the settings change or the node stops.
    async fn run(&self, caches: Caches) {
        let mut gauge = Gauge::new(&self.context, &self.storage, &self.quota, &caches);
        let mut candidates = Candidates::new(&self.storage, &self.quota, &caches);
        let mut read_ages = ReadAges::default();
        let mut write_times = WriteTimes::default();
        let mut last_durable = self.storage.engine().durable();
        while !self.context.is_stopping() && self.caches() == caches {
            candidates.follow_compaction();
            candidates.add_samples(self.snapshot_receiver.take_version_samples());
            gauge.set_log_unordered(candidates.are_unordered());

            let held_groups = || self.held_groups(&caches);
            let steps_aside = self.steps_aside(held_groups);
            gauge.set_ignores_disk(steps_aside);
            if steps_aside && self.quota.is_low_on_space() {
                self.hand_over(held_groups());
            }

            let shortage = gauge.measure(self.requests.freed(), || held_groups().len());
            read_ages.update(&self.storage, &caches, &shortage);
            write_times.update(runtime::clock::monotonic_us(), || {
                held_groups().into_iter().map(|group| (group, self.mark_of(group))).collect()
            });

            if let Some(bytes_max) = gauge.capacity_to_report() {
                self.report_capacity(&held_groups(), bytes_max);
            }
            // The other replicas keep the shard at its usual size, and this one cannot tell its oldest keys yet.
            let is_deferred =
                shortage.level == Level::Usual && self.snapshot_receiver.are_live_copies_arriving();
            if shortage.is_empty() || is_deferred {
                if !gauge.lacks_room() {
                    self.quota.eviction().set_exhausted(false);
                }
                let durable = self.storage.engine().durable();
                if std::mem::replace(&mut last_durable, durable) == durable {
                    runtime::next_tick(IDLE_PAUSE).await;
                } else {
                    runtime::sleep(BUSY_PAUSE).await;
                }
                continue;
            }
            let is_waiting_for = |group: &u32| self.requests.is_waiting_for(*group);
            if self.requests.is_waiting() && held_groups().iter().all(is_waiting_for) {
                runtime::sleep(BUSY_PAUSE).await;
                continue;
            }
            let has_gained =
                self.evict_round(&caches, &mut candidates, &write_times, shortage).await;
            let is_exhausted = candidates.is_exhausted();
            self.quota.eviction().set_exhausted(is_exhausted);
            if !has_gained {
                runtime::sleep(if is_exhausted { EXHAUSTED_PAUSE } else { BUSY_PAUSE }).await;
            }
        }
    }

    /// Has the oldest keys deleted. Returns whether any were.
    async fn evict_round(
        &self,
        caches: &Caches,
        candidates: &mut Candidates<'_>,
        write_times: &WriteTimes,
        shortage: Shortage,
    ) -> bool {
        let is_urgent = Level::Urgent <= shortage.level;
        let takes_all = candidates.must_take_all(is_urgent);
        let pauses_puts = shortage.level == Level::Critical && !candidates.is_exhausted();
        if !self.requests.is_waiting() {
            candidates.note_answered();
        }

        let Round { keys: mut examined, lacks_old_keys } =
            candidates.take(shortage, takes_all).await;
        let is_unanswered = |candidate: &Candidate| self.requests.is_waiting_for(candidate.group);
        if examined.iter().any(is_unanswered) {
            candidates.note_silent_shard();
        }
        examined.retain(|candidate| self.is_held(candidate.group) && !is_unanswered(candidate));
        for Candidate { group, version, written_at_ms, .. } in &mut examined {
            let estimate = || write_times.estimate_ms(*group, *version, self.mark_of(*group));
            written_at_ms.get_or_insert_with(estimate);
        }

        let mut by_group = BTreeMap::<u32, Vec<&Candidate>>::new();
        for candidate in candidates.select(&examined, takes_all, self.context.wall_ms()) {
            candidate.reload(&mut self.storage.store_of_mut(candidate.group));
            by_group.entry(candidate.group).or_default().push(candidate);
        }
        // Only a replica that makes progress delays writes, but then those of all its shards.
        let pauses_puts = pauses_puts && !by_group.is_empty();
        if pauses_puts {
            for group in self.held_groups(caches) {
                by_group.entry(group).or_default();
            }
        }
        let request =
            EvictionRequest { takes_recent: takes_all, pauses_puts, ..EvictionRequest::default() };
        for (group, victims) in &by_group {
            self.requests.send(*group, &request, victims);
        }
        self.requests.wait_for(by_group.keys().copied()).await;
        if examined.iter().any(is_unanswered) {
            candidates.note_silent_shard();
        }

        let mut evicted_count = 0;
        let mut spared_count = 0;
        for candidate in &examined {
            let mut store = self.storage.store_of_mut(candidate.group);
            if candidate.is_stored(&store) {
                spared_count += usize::from(!is_unanswered(candidate));
                store.note_spared(candidate.freed.bytes);
            } else {
                evicted_count += 1;
                self.requests.note_evicted(candidate, &store);
            }
        }
        let is_slow = lacks_old_keys || examined.len() < SLOW_SPARING_PARTS * spared_count;
        candidates.set_sparing_too_slow(is_urgent && (takes_all || is_slow));

        let is_enough = takes_all || examined.len() <= FUTILE_PARTS * evicted_count;
        // A shard without a leader may have keys to evict later.
        if evicted_count != 0 && is_enough || self.requests.is_waiting() {
            candidates.note_gain();
        }
        evicted_count != 0
    }

    /// Returns whether this node's device has room for almost nothing, and each of its shards has a quorum without it.
    /// It then counts as failed, because the others would have to empty their caches for it.
    fn steps_aside(&self, held_groups: impl FnOnce() -> Vec<u32>) -> bool {
        if !self.storage.engine().is_device_too_small()
            || PlantedBug::FullDeviceEmptiesCache.is_planted()
        {
            return false;
        }

        let without_room = self.peer_health.peers_without_room();
        let has_room = |voter: &&ReplicaId| {
            !self.context.is_self(**voter)
                && self.placement.is_alive(**voter)
                && !without_room.contains(&self.placement.name_of(**voter))
        };
        held_groups().into_iter().all(|group| {
            let group = self.groups.get(group);
            let configuration = group.core().configuration();
            configuration.majority() <= configuration.voters.iter().filter(has_room).count()
        })
    }

    fn hand_over(&self, groups: Vec<u32>) {
        for group in groups.into_iter().filter(|group| self.groups.get(*group).is_leader()) {
            self.groups.step(group, Input::Transfer(None));
        }
    }

    fn mark_of(&self, group: u32) -> Mark {
        let group = self.groups.get(group);
        Mark { index: group.machine().applied.0, time_ms: group.time_ms() }
    }

    /// Tells the leaders how much this node can hold. Its own keys may be too old for it to name victims.
    fn report_capacity(&self, groups: &[u32], bytes_max: u64) {
        let shard_bytes_max = Some(bytes_max / groups.len().max(1) as u64);
        let request = EvictionRequest { shard_bytes_max, ..EvictionRequest::default() };
        for group in groups.iter().filter(|group| !self.groups.get(**group).is_leader()) {
            self.requests.report(*group, request.clone());
        }
    }

    /// Returns the groups of these keyspaces of which this node has a replica.
    fn held_groups(&self, caches: &Caches) -> Vec<u32> {
        let all = caches.keys().flat_map(|keyspace| self.context.shards(*keyspace).groups());
        all.filter(|group| self.is_held(*group)).collect()
    }

    fn is_held(&self, group: u32) -> bool {
        self.context.has_group(group)
            && self.context.evicts(keyspace_of(group))
            && (self.placement.is_voter(group)
                || self.groups.get(group).core().configuration().contains(self.context.replica()))
    }
}
