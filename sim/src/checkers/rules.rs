//! Checks the internal rules of each protocol at every step, so that a broken rule fails a run
//! without the rare race in which a client would see the harm.
//!
//! **Invariant.** A checker keeps its own model, and has no effect on the run.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::placement::servers::split_name;
use evenkeel_node::protocol_events::{ProtocolEvent, StreamEvent, Term, VersionEvent};

use super::invariants::InvariantViolation;
use super::invariants::names::ShardName;
use super::one_failure;
use crate::environment::fault::SERVER_COUNT;
use crate::environment::fault::{NodeIndex, node_name};
use crate::simulation::{World, world};

/// Returns a violation of the named rule unless the condition holds.
macro_rules! require {
    ($rule:literal, $condition:expr, $($claim:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            let claim = format!($($claim)*);
            return Err($crate::checkers::invariants::InvariantViolation { invariant: $rule, claim });
        }
    };
}

mod chunks;
mod entries;
pub(crate) mod in_sync;
mod intents;
mod invalidations;
mod logs;
mod ranges;
mod reads;
mod rebalancer;
mod replies;
mod versions;

type Checked = Result<(), InvariantViolation>;

#[derive(Default)]
pub(crate) struct Rules {
    logs: logs::Logs,
    entries: entries::Entries,
    in_sync: in_sync::InSync,
    replies: replies::Replies,
    invalidations: invalidations::Invalidations,
    versions: versions::Versions,
    rebalancer: rebalancer::Rebalancer,
    /// By node and group, the number of entries that the last appended one does not record as committed.
    last_batches: BTreeMap<(NodeIndex, u32), u64>,
    /// The newest map that any node has had.
    map: Option<PlacementMap>,
}

pub(crate) fn on_event(event: &ProtocolEvent<'_>) {
    let world = &*world();
    if let ProtocolEvent::EntryCopied { group, index, payload } = *event {
        return world.rules.borrow_mut().entries.compare_copy(group, index.0, payload);
    }
    let Some(node) = world.this_node() else { return };
    if let ProtocolEvent::KeyInDoubt(key) = event {
        one_failure::check_key_in_doubt(world, key);
        return crate::workloads::keyspaces::losses::excuse(world, key);
    } else if let ProtocolEvent::KeyNotSaved(shard, key) = event {
        if !one_failure::has_primary_elsewhere(world, *shard, node) {
            one_failure::check_key_in_doubt(world, key);
            crate::workloads::keyspaces::losses::excuse(world, key);
        }
        return;
    } else if let ProtocolEvent::MapChanged(map) = event {
        one_failure::check_map(world, map);
        super::servers::check_map(world, map);
    }
    let result = world.rules.borrow_mut().check(world, node, event);
    let Err(InvariantViolation { invariant, claim }) = result else { return };
    if world.plan.knobs.ignores_rules() {
        return;
    }
    let group = match event {
        ProtocolEvent::Effect { group, .. } | ProtocolEvent::AbortLearned { group, .. } => *group,
        ProtocolEvent::Applied(entry) => entry.group,
        ProtocolEvent::Serving(shard, _)
        | ProtocolEvent::SuccessorProposed(shard, _)
        | ProtocolEvent::CopyDiscarded(shard, _) => group_of(*shard),
        ProtocolEvent::Stream(
            StreamEvent::Executed { term, .. } | StreamEvent::Committed(term, _),
        ) => group_of(term.shard),
        ProtocolEvent::Versions(keyspace, key, _) => {
            world.rules.borrow().group_of_key(keyspace.0, key).unwrap_or(0)
        }
        ProtocolEvent::ChangesAwaited => {
            return world.fail(invariant, format!("{} {claim}", node_name(node)), Vec::new());
        }
        _ => 0,
    };
    let claim = format!("shard {}: {} {claim}", ShardName(group), node_name(node));
    world.fail_rule(invariant, claim, group);
}

impl Rules {
    pub(crate) fn map(&self) -> Option<&PlacementMap> {
        self.map.as_ref()
    }

    /// Describes the first entry of each group in which the latest copy of a disk differs from what was applied.
    pub(crate) fn take_wrong_entries(&mut self) -> BTreeMap<u32, String> {
        std::mem::take(&mut self.entries.wrong_copies)
    }

    /// Returns the number of entries in the last batches of a node's groups.
    pub(crate) fn last_batches_len(&self, node: NodeIndex) -> usize {
        let batches = self.last_batches.range((node, 0)..=(node, u32::MAX));
        batches.map(|(_, len)| *len as usize).sum()
    }

    /// Releases a replica that discards its data from its acknowledgements.
    pub(crate) fn forget(&mut self, group: u32, node: NodeIndex) {
        self.logs.forget(group, node);
    }

    /// Returns the shard of a key, unless its keyspace has consensus groups.
    pub(crate) fn group_of_key(&self, keyspace_id: u16, key: &[u8]) -> Option<u32> {
        let entry = self.map()?.catalog().keyspaces().iter().find(|it| it.id.0 == keyspace_id)?;
        let shard = entry.shard_of(evenkeel_core::placement::slots::slot(key));
        (!entry.mode.uses_consensus()).then(|| group_of(ShardId { keyspace: entry.id, shard }))
    }

    fn check(&mut self, world: &World, node: NodeIndex, event: &ProtocolEvent<'_>) -> Checked {
        match event {
            ProtocolEvent::Effect { group, core, effect } => {
                self.logs.check(world, (*group, node), core, effect)
            }
            ProtocolEvent::Applied(entry) => {
                let id = (entry.group >> 16) as u16;
                let mut all = self.map.iter().flat_map(|map| map.catalog().client_keyspaces());
                let number = if id == 0 {
                    Some(0)
                } else {
                    all.find(|it| it.id.0 == id).map(|it| it.number)
                };
                let written = |key: &[u8]| {
                    number.into_iter().for_each(|it| self.invalidations.written(it, key))
                };
                self.entries.check(world, entry, written)
            }
            ProtocolEvent::ChangesAwaited => {
                let running = world.hosts[node].node.borrow().upgrade();
                self.invalidations.check(node, |number| {
                    running.as_ref().is_some_and(|it| it.has_keyspace(number))
                })
            }
            ProtocolEvent::AbortLearned { group, id } => self.entries.check_abort(*group, *id),
            ProtocolEvent::MapChanged(map)
                if self.map().is_some_and(|it| map.epoch() <= it.epoch()) =>
            {
                Ok(())
            }
            ProtocolEvent::MapChanged(map) => match self.map.replace((*map).clone()) {
                Some(old) if old.epoch() + 1 == map.epoch() => {
                    in_sync::check_succession(world, &old, map)
                }
                _ => Ok(()),
            },
            ProtocolEvent::Serving(shard, serving) => self
                .map
                .as_ref()
                .map_or(Ok(()), |map| self.in_sync.check(world, map, *shard, serving)),
            ProtocolEvent::Stream(event) => {
                let map = self.map.as_ref();
                let listed = |term: Term| self.in_sync.listed(map?, term.shard, term.epoch);
                self.replies.check(event, |term| listed(term).unwrap_or_default())
            }
            ProtocolEvent::SuccessorProposed(_, count) => in_sync::check_handover(*count),
            ProtocolEvent::AckCounted(theirs, own) => in_sync::check_ack(*theirs, *own),
            ProtocolEvent::CopyDiscarded(shard, map) => in_sync::check_discard(map, *shard, node),
            ProtocolEvent::Versions(keyspace, key, event) => {
                if let (VersionEvent::Purged(versions), Some(map)) = (event, self.map()) {
                    versions::check_purge(world, map, (*keyspace, key), versions)?;
                }
                let group = self.group_of_key(keyspace.0, key).unwrap_or(0);
                self.versions.check(world, (group, node), (*keyspace, key), event)
            }
            ProtocolEvent::RebalancerPlanned(map, observed, step) => {
                self.rebalancer.check(world, node, (map, observed, step))
            }
            ProtocolEvent::RebalancerActs(map) => rebalancer::check_not_paused(map),
            other => {
                self.record(node, other);
                Ok(())
            }
        }
    }

    /// Handles the events that violate nothing by themselves.
    fn record(&mut self, node: NodeIndex, event: &ProtocolEvent<'_>) {
        match *event {
            ProtocolEvent::EntryAppended { group, index, commit } => {
                self.last_batches.insert((node, group), index.saturating_sub(commit));
            }
            ProtocolEvent::KeysRead { id, keys, index } => {
                self.entries.reads.add(id, keys, index.0)
            }
            ProtocolEvent::CommitBegun { id, reads } => self.entries.reads.depend_on(id, reads),
            ProtocolEvent::PrimariesProposed(command) => self.in_sync.propose(command),
            ProtocolEvent::Subscribed(is_on) => self.invalidations.set_subscribed(node, is_on),
            ProtocolEvent::SlotsUncovered(slots) => self.invalidations.set_uncovered(node, slots),
            ProtocolEvent::ChangesDelivered(keyspace, changes) => {
                self.invalidations.delivered(node, keyspace, changes)
            }
            _ => unreachable!("`check` handles the other events"),
        }
    }
}

/// Numbers a shard of any mode like a consensus group.
fn group_of(id: ShardId) -> u32 {
    (u32::from(id.keyspace.0) << 16) + u32::from(id.shard) + 1
}

/// Returns the host of a member.
pub(crate) fn host_of(map: &PlacementMap, member: ReplicaId) -> Option<NodeIndex> {
    let (server, number) = split_name(&map.node(member)?.name);
    let first = server.strip_prefix("node-")?.parse::<NodeIndex>().ok()?.checked_sub(1)?;
    Some(first + usize::from(number) * SERVER_COUNT.get())
}
