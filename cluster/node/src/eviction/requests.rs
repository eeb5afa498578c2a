//! Sends victims to the leaders of their shards, and keeps count of what is about to be freed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::limits::KEY_SIZE_MAX;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::reply::Reply;
use tokio::sync::Notify;

use super::candidates::Candidate;
use crate::context::{NodeContext, keyspace_of};
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::storage::Storage;
use crate::task::Task;
use crate::task::eviction::{EvictionRequest, Victim};

/// A request has at most this many bytes of keys, each with `KEY_OVERHEAD` bytes more.
const REQUEST_BYTES_MAX: usize = 128 * 1024;
const KEY_OVERHEAD: usize = 16;
/// A round waits this long for its shards. It then leaves out those that have not answered.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);
/// Keys count as freed for at most this long before they are.
const FREED_US_MAX: u64 = 30_000_000;
/// The first and the longest pause between two checks whether an entry is applied.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(2);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(50);
/// The pause after a leader has rejected a request, because its settings differ.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);

const _: () = assert!(KEY_SIZE_MAX + KEY_OVERHEAD <= REQUEST_BYTES_MAX);

/// What the eviction of some keys frees. Chunks count as keys.
#[derive(Debug, Clone, Copy, Default, evenkeel_derive::Tables)]
pub(super) struct Freed {
    pub(super) bytes: u64,
    pub(super) key_count: u64,
}

#[derive(evenkeel_derive::Tables)]
pub(super) struct Requests {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    /// The groups whose deletions this node has not applied yet.
    pending: RefCell<BTreeMap<u32, Freed>>,
    finished: Notify,
    /// The groups to which a report is on its way.
    reporting: RefCell<BTreeSet<u32>>,
    orphans: RefCell<Vec<Orphans>>,
}

/// The chunks of an evicted value, which the sweeper has yet to delete.
#[derive(evenkeel_derive::Tables)]
struct Orphans {
    group: u32,
    prefix: Vec<u8>,
    freed: Freed,
    until_us: u64,
}

impl Requests {
    pub(super) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
    ) -> Rc<Requests> {
        Rc::new(Requests {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
            pending: RefCell::default(),
            finished: Notify::new(),
            reporting: RefCell::default(),
            orphans: RefCell::default(),
        })
    }

    /// Asks for the eviction of keys of one group, with the options of `request`. Does nothing while an earlier
    /// request is pending.
    pub(super) fn send(
        self: &Rc<Self>,
        group: u32,
        request: &EvictionRequest,
        keys: &[&Candidate],
    ) {
        if self.is_waiting_for(group) || !self.may_send(group) {
            return;
        }
        let mut freed = Freed::default();
        keys.iter().for_each(|candidate| freed.add(candidate.freed));
        self.pending.borrow_mut().insert(group, freed);

        let now_ms = self.groups.get(group).time_ms();
        let times_ms = keys.iter().filter_map(|candidate| candidate.written_at_ms);
        let ages_ms = Vec::from_iter(times_ms.map(|at_ms| now_ms.saturating_sub(at_ms)));
        let age_ms = ages_ms.iter().sum::<u64>().checked_div(ages_ms.len() as u64);
        let victims = keys.iter().map(|it| Victim { key: it.key.clone(), version: it.version });
        let parts = into_parts(&EvictionRequest { age_ms, ..request.clone() }, victims);

        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            this.deliver(group, parts).await;
            this.pending.borrow_mut().remove(&group);
            this.finished.notify_one();
        }));
    }

    /// Sends a request without victims, and does not wait for anything to be applied.
    pub(super) fn report(self: &Rc<Self>, group: u32, request: EvictionRequest) {
        if self.may_send(group) && self.reporting.borrow_mut().insert(group) {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                this.client.call(group, Task::Evict(Box::new(request))).await;
                this.reporting.borrow_mut().remove(&group);
            }));
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.pending.borrow().is_empty()
    }

    pub(super) fn is_waiting_for(&self, group: u32) -> bool {
        self.pending.borrow().contains_key(&group)
    }

    /// Waits a short time for the requests to these groups.
    pub(super) async fn wait_for(&self, groups: impl Iterator<Item = u32>) {
        let finish_all = async {
            for group in groups {
                while self.is_waiting_for(group) {
                    self.finished.notified().await;
                }
            }
        };
        let _late = runtime::timeout(ROUND_TIMEOUT, finish_all).await;
    }

    /// Counts the chunks of an evicted key as freed, until they are.
    pub(super) fn note_evicted(&self, candidate: &Candidate, store: &Store) {
        // The key may only have been changed.
        if let Some(prefix) = candidate.chunk_prefix.clone()
            && store.peek_unspilled(slots::slot(&candidate.key), &candidate.key).is_none()
        {
            let group = candidate.group;
            let freed = candidate.freed;
            let until_us = monotonic_us() + FREED_US_MAX;
            self.orphans.borrow_mut().push(Orphans { group, prefix, freed, until_us });
        }
    }

    /// Returns what each keyspace is about to lose.
    pub(super) fn freed(&self) -> BTreeMap<KeyspaceId, Freed> {
        let mut orphans = self.orphans.borrow_mut();
        let pending = self.pending.borrow();
        orphans.retain(|orphans| monotonic_us() < orphans.until_us && self.has_chunks(orphans));
        let all = orphans.iter().map(|orphans| (&orphans.group, &orphans.freed));
        let mut by_keyspace = BTreeMap::<KeyspaceId, Freed>::new();
        for (group, freed) in all.chain(pending.iter()) {
            by_keyspace.entry(keyspace_of(*group)).or_default().add(*freed);
        }
        by_keyspace
    }

    fn has_chunks(&self, Orphans { group, prefix, .. }: &Orphans) -> bool {
        let mut is_found = false;
        let later = (Bound::Included(&prefix[..]), Bound::Unbounded);
        self.storage.store_of(*group).walk_hidden(later, |key| {
            is_found = key.starts_with(prefix);
            ControlFlow::Break(())
        });
        is_found
    }

    fn may_send(&self, group: u32) -> bool {
        let is_leader = self.groups.get(group).is_leader();
        Probe::FollowerEvicts.reach_if(|| !is_leader);
        is_leader || !PlantedBug::FullFollowerSilent.is_planted()
    }

    /// Sends the parts of a request, and waits until this node has applied their deletions.
    async fn deliver(&self, group: u32, parts: Vec<EvictionRequest>) {
        let mut last_index = 0;
        for part in parts {
            match self.client.call(group, Task::Evict(Box::new(part))).await {
                Reply::Integer(index) => last_index = index as u64,
                _ => return runtime::sleep(REJECTED_PAUSE).await,
            }
        }
        let until_us = monotonic_us() + FREED_US_MAX;
        let mut pause = POLL_PAUSE_MIN;
        while self.context.has_group(group)
            && self.groups.get(group).machine().applied.0 < last_index
            && monotonic_us() < until_us
            && !self.context.is_stopping()
        {
            runtime::sleep(pause).await;
            pause = POLL_PAUSE_MAX.min(pause + pause / 2);
        }
    }
}

impl Freed {
    fn add(&mut self, other: Freed) {
        self.bytes += other.bytes;
        self.key_count += other.key_count;
    }
}

/// Adds the victims to as many copies of a request as their size needs.
fn into_parts(
    empty: &EvictionRequest,
    victims: impl Iterator<Item = Victim>,
) -> Vec<EvictionRequest> {
    let mut parts = Vec::new();
    let mut last = empty.clone();
    let mut last_bytes = 0;
    for victim in victims {
        if REQUEST_BYTES_MAX < last_bytes + victim.key.len() + KEY_OVERHEAD {
            parts.push(std::mem::replace(&mut last, empty.clone()));
            last_bytes = 0;
        }
        last_bytes += victim.key.len() + KEY_OVERHEAD;
        last.victims.push(victim);
    }

    parts.push(last);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_keys_are_sent_in_parts_within_the_limit() {
        let key = bytes::Bytes::from(vec![b'k'; REQUEST_BYTES_MAX / 4]);
        let victims = (0..8).map(|version| Victim { key: key.clone(), version });
        let parts = into_parts(&EvictionRequest::default(), victims);

        let versions =
            |part: &EvictionRequest| Vec::from_iter(part.victims.iter().map(|it| it.version));
        assert_eq!(
            Vec::from_iter(parts.iter().map(versions)),
            [&[0, 1, 2][..], &[3, 4, 5], &[6, 7]]
        );
    }
}
