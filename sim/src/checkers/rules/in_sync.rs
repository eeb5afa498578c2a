//! The rules for the primaries and the in-sync sets of primary-replica keyspaces.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{CatalogCommand, Change, KeyspaceEntry, ShardId};
use evenkeel_core::placement::{PlacementMap, slots};
use evenkeel_core::primary_replica::Serving;
use evenkeel_node::node::Node;

use super::{Checked, group_of, host_of};
use crate::checkers::invariants::names::ShardName;
use crate::environment::fault::NodeIndex;
use crate::reports::events::KeyEvent;
use crate::reports::text::word;
use crate::simulation::World;

/// No workload fills a budget of this size before the check phase.
const AMPLE_BYTES_MIN: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct InSync(BTreeMap<ShardId, Shard>);

#[derive(Default)]
struct Shard {
    /// The latest epoch in which a primary could serve.
    epoch: u64,
    /// The map epoch and the round of the last comparison.
    compared: (u64, u64),
    /// The replicas that any proposal lists, and the map epoch at which it can still take effect.
    proposed: (Vec<ReplicaId>, u64),
}

impl InSync {
    pub(super) fn propose(&mut self, CatalogCommand { at_epoch, change }: &CatalogCommand) {
        let Change::SetPrimaries(changes) = change else { return };
        for (id, new) in changes {
            let (replicas, epoch) = &mut self.0.entry(*id).or_default().proposed;
            if *epoch < *at_epoch {
                (*replicas, *epoch) = (Vec::new(), *at_epoch);
            }
            replicas.extend(new.in_sync.voters.iter().filter(|_| epoch == at_epoch));
        }
    }

    /// Returns the replicas that the map or an open proposal lists as in sync, if the shard is in this epoch.
    pub(super) fn listed(
        &self,
        map: &PlacementMap,
        id: ShardId,
        epoch: u64,
    ) -> Option<Vec<ReplicaId>> {
        let primary = map.catalog().shard(id)?.primary.as_ref()?;
        let proposal = self.0.get(&id).map(|shard| &shard.proposed);
        let open_proposal = proposal.filter(|(_, at_epoch)| *at_epoch == map.epoch());
        let proposed = open_proposal.into_iter().flat_map(|(replicas, _)| replicas);

        let listed = BTreeSet::from_iter(primary.in_sync.voters.iter().chain(proposed).copied());
        (primary.epoch == epoch).then(|| Vec::from_iter(listed))
    }

    /// Compares the copies whenever the primary takes all of its writes to be committed.
    pub(super) fn check(
        &mut self,
        world: &World,
        map: &PlacementMap,
        id: ShardId,
        serving: &Serving,
    ) -> Checked {
        let shard = self.0.entry(id).or_default();
        require!(
            "one-primary-at-a-time",
            shard.epoch <= serving.epoch,
            "serves in epoch {}, after the primary of epoch {}",
            serving.epoch,
            shard.epoch
        );
        shard.epoch = serving.epoch;
        let state = (map.epoch(), serving.written);
        if serving.committed < serving.written
            || std::mem::replace(&mut shard.compared, state) == state
        {
            return Ok(());
        }
        let Some(entry) = map.catalog().get(id.keyspace) else { return Ok(()) };
        let primary = map.catalog().shard(id).and_then(|shard| shard.primary.as_ref());
        let Some((primary, listed)) = primary.zip(self.listed(map, id, serving.epoch)) else {
            return Ok(());
        };
        let has_layout = |node: &Rc<Node>| entry.resharding.layout_epoch <= node.map_epoch();
        let items = |member| running(world, map, member).filter(has_layout)?.cached_items(id);
        let may_evict = world.is_healed.get()
            || entry.name != "shared" && entry.memory_bytes_max < AMPLE_BYTES_MIN;
        // The memory pool takes keys from a keyspace that is within its own budget.
        let has_lost_keys_to_pool = |member| {
            let all = running(world, map, member).map(|it| it.keyspaces()).unwrap_or_default();
            let own = all.iter().find(|it| it.id == Some(id.keyspace.0));
            own.is_some_and(|it| it.pool_bytes.is_some() && it.evicted_keys != 0)
        };
        let own = std::cell::LazyCell::new(|| items(primary.node));
        // A replica that has restarted has no copy.
        for (replica, copy) in listed.into_iter().filter_map(|it| Some((it, items(it)?))) {
            // Nor has a primary that is closing.
            let Some(own) = &*own else { return Ok(()) };
            for (key, (_, expires_at_ms)) in own.iter().chain(&copy) {
                let one = own.get(key);
                let other = copy.get(key);
                let lacking = if one.is_none() { primary.node } else { replica };
                let may_be_absent =
                    || may_evict || *expires_at_ms != 0 || has_lost_keys_to_pool(lacking);
                require!(
                    "in-sync-copies-are-equal",
                    one == other || one.and(other).is_none() && may_be_absent(),
                    "has committed all writes, and {} {}, but on {replica:?}, which the map or an open \
                     proposal lists as in sync, it {}",
                    word(key),
                    describe_item(one, other),
                    describe_item(other, one)
                );
            }
        }
        Ok(())
    }
}

/// Says in what a copy of a key, given as a digest and an expiry time, differs from another.
fn describe_item(item: Option<&(u64, u64)>, other: Option<&(u64, u64)>) -> String {
    match (item, other) {
        (None, _) => "is absent".to_owned(),
        (_, None) => "is present".to_owned(),
        (Some((digest, _)), Some((other, _))) if digest != other => {
            format!("has a value with the digest {digest:016x}")
        }
        (Some((_, 0)), _) => "has no TTL".to_owned(),
        (Some((_, expires_at_ms)), _) => format!("expires at {expires_at_ms}"),
    }
}

pub(super) fn check_succession(
    world: &World,
    before: &PlacementMap,
    map: &PlacementMap,
) -> Checked {
    for (id, entry, shard) in map.catalog().shards() {
        if entry.resharding.layout_epoch == map.epoch() {
            check_new_shard(world, before, entry, id)?;
            continue;
        }
        let old = before.catalog().shard(id).and_then(|it| it.primary.as_ref());
        let Some((old, new)) = old.zip(shard.primary.as_ref()).filter(|(old, new)| old != new)
        else {
            continue;
        };
        let start = if old.epoch != new.epoch && new.inherited_epoch == 0 {
            ", which starts empty"
        } else {
            ""
        };
        let text = || {
            format!(
                "epoch {} has the primary {:?}{start}; in sync: {:?}",
                map.epoch(),
                new.node,
                new.in_sync.voters
            )
        };
        world.note_write(|| KeyEvent::new(group_of(id), text(), []));
        let had_copy = |it: &ReplicaId| *it == old.node || old.in_sync.contains(*it);
        // A restarted primary keeps its data only if it has saved it.
        let is_valid = old.epoch < new.epoch
            && ((new.inherited_epoch != 0) == old.in_sync.contains(new.node)
                || new.node == old.node)
            && new.in_sync.voters.iter().all(had_copy);
        require!(
            "successor-was-in-sync",
            is_valid || (old.epoch, old.node) == (new.epoch, new.node),
            "changes shard {}, in which {:?} were in sync: {}",
            ShardName(group_of(id)),
            old.in_sync.voters,
            text()
        );
    }
    Ok(())
}

/// A shard of a new layout has the copies of each shard that had one of its slots.
fn check_new_shard(
    world: &World,
    before: &PlacementMap,
    entry: &KeyspaceEntry,
    id: ShardId,
) -> Checked {
    let copies = |entry: &KeyspaceEntry, shard: u16| {
        let primary = entry.shards[usize::from(shard)].primary.clone()?;
        Some((primary.node, primary.run_id, primary.in_sync))
    };
    let epoch = entry.resharding.layout_epoch;
    let text = format!("epoch {epoch} has {} shards", entry.shards.len());
    world.note_write(|| KeyEvent::new(group_of(id), text.clone(), []));

    let old = before.catalog().get(entry.id).expect("a new keyspace has its first layout");
    let mut sources = old.layout().shards_of(entry.slots_of(id.shard));
    require!(
        "successor-was-in-sync",
        sources.all(|source| copies(old, source) == copies(entry, id.shard)),
        "gives shard {} other nodes than its slots had: {text}",
        ShardName(group_of(id))
    );
    Ok(())
}

/// A replica skips the entries of a primary that its map has replaced, and still acknowledges them.
pub(super) fn check_ack(theirs: u64, own: u64) -> Checked {
    require!(
        "ack-from-known-map",
        theirs <= own,
        "counts an acknowledgement from the map of epoch {theirs}, but has only epoch {own}"
    );
    Ok(())
}

/// The successor would delete the marked keys.
pub(super) fn check_handover(marked_count: usize) -> Checked {
    require!(
        "handover-keeps-keys",
        marked_count == 0,
        "hands it over while {marked_count} keys are marked"
    );
    Ok(())
}

pub(super) fn check_discard(map: &PlacementMap, id: ShardId, node: NodeIndex) -> Checked {
    let Some(primary) = map.catalog().shard(id).and_then(|it| it.primary.as_ref()) else {
        return Ok(());
    };
    let heir = (primary.inherited_epoch != 0).then_some(&primary.node);
    let is_listed =
        primary.in_sync.voters.iter().chain(heir).any(|it| host_of(map, *it) == Some(node));
    require!(
        "listed-copy-is-kept",
        !is_listed,
        "discards a copy on which the map of epoch {} counts",
        map.epoch()
    );
    Ok(())
}

/// Returns an in-sync replica whose value of a key lacks some bytes that the primary's has. With `acks
/// sync` there is none, once a client has been told of them.
pub(crate) fn replica_without(
    world: &World,
    keyspace: u8,
    key: &[u8],
    part: &[u8],
) -> Option<ReplicaId> {
    let rules = world.rules.borrow();
    let map = rules.map()?;
    let entry = map.catalog().numbered(keyspace)?;
    let shard = usize::from(entry.shard_of(slots::slot(key)));
    let primary = entry.shards.get(shard)?.primary.as_ref()?;
    let has_part = |member| {
        let node = running(world, map, member)?;
        node.cache_shards(keyspace)
            .get(shard)
            .filter(|(known, _)| known.epoch == primary.epoch)?
            .1?;
        let value = node.stored_value(keyspace, key)??;
        Some(value.windows(part.len()).rev().any(|it| it == part))
    };
    let mut replicas = primary.in_sync.voters.iter().copied();
    replicas.find(|it| has_part(*it) == Some(false) && has_part(primary.node) == Some(true))
}

pub(super) fn running(world: &World, map: &PlacementMap, member: ReplicaId) -> Option<Rc<Node>> {
    world.hosts[host_of(map, member)?].node.borrow().upgrade()
}
