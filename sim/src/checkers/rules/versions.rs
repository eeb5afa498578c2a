//! The rules for the versions, quorums and tombstones of multi-master keyspaces.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::catalog::{Consistency, KeyspaceId, Shard, ShardId};
use evenkeel_core::placement::{PlacementMap, slots};
use evenkeel_engine::version::{Dot, VersionSet, VersionVector};
use evenkeel_node::protocol_events::VersionEvent;

use super::in_sync::running;
use super::{Checked, host_of};
use crate::environment::fault::{Fault, NodeIndex, node_name};
use crate::reports::events::KeyEvent;
use crate::simulation::World;

type Key<'a> = (KeyspaceId, &'a [u8]);

#[derive(Default)]
pub(super) struct Versions {
    keys: BTreeMap<(KeyspaceId, Vec<u8>), History>,
    dots: BTreeSet<Dot>,
}

#[derive(Default)]
struct History {
    /// The versions that any write has replaced, or any replica has purged.
    replaced: VersionVector,
    /// The versions that each node has ever had.
    seen: BTreeMap<NodeIndex, VersionVector>,
}

impl Versions {
    /// `group` is the number of the key's shard.
    pub(super) fn check(
        &mut self,
        world: &World,
        (group, node): (u32, NodeIndex),
        key: Key<'_>,
        event: &VersionEvent<'_>,
    ) -> Checked {
        let history = self.keys.entry((key.0, key.1.to_vec())).or_default();
        let name = key.1.escape_ascii();
        let note = |what: &str, dots: &mut dyn Iterator<Item = Dot>| {
            world.note_write(|| {
                KeyEvent::new(
                    group,
                    format!(
                        "{} {what} [{}]",
                        node_name(node),
                        Vec::from_iter(dots.map(text)).join(", ")
                    ),
                    [key.1],
                )
            });
        };
        match *event {
            VersionEvent::Held(versions) => {
                history.seen.entry(node).or_default().join(versions.context())
            }
            VersionEvent::Written { dot, replaced } => {
                note("writes the version", &mut [dot].into_iter());
                require!(
                    "dot-used-once",
                    self.dots.insert(dot),
                    "uses the dot {} again, for {name}",
                    text(dot)
                );
                history.replaced.join(replaced);
            }
            VersionEvent::Stored { dot, floor } => {
                require!(
                    "floor-has-only-stored",
                    !floor.contains(dot),
                    "had the version {} of {name} in its floor before it was stored",
                    text(dot)
                );
            }
            VersionEvent::Merged { old, new } if dots(old).ne(dots(new)) => {
                note("merges to the versions", &mut dots(new));
                for dot in dots(old).filter(|old| !dots(new).any(|new| new == *old)) {
                    require!(
                        "only-replaced-is-dropped",
                        history.replaced.contains(dot),
                        "drops the version {} of {name}, which nothing has replaced",
                        text(dot)
                    );
                }
                for dot in dots(new).filter(|new| !dots(old).any(|old| old == *new)) {
                    require!(
                        "replaced-stays-replaced",
                        !old.context().contains(dot),
                        "takes back the version {} of {name}",
                        text(dot)
                    );
                }
            }
            VersionEvent::Purged(versions) => {
                note("purges the versions", &mut dots(versions));
                history.replaced.join(versions.context());
            }
            VersionEvent::Answered(versions, level, map) if level != Consistency::One => {
                dots(versions).try_for_each(|dot| history.check_quorums(map, key, dot, level))?;
            }
            _ => (),
        }
        Ok(())
    }
}

impl History {
    /// While a shard moves, both its old and its new replicas count. Removed members do not.
    fn check_quorums(
        &self,
        map: &PlacementMap,
        key: Key<'_>,
        dot: Dot,
        level: Consistency,
    ) -> Checked {
        for replicas in shard_of(map, key)
            .iter()
            .flat_map(|it| [&it.replicas.voters, &it.previous_replicas.voters])
        {
            let hosts = replicas.iter().filter_map(|it| host_of(map, *it));
            let needed =
                if level == Consistency::All { replicas.len() } else { replicas.len() / 2 + 1 };
            let count = hosts
                .clone()
                .filter(|it| self.seen.get(it).is_some_and(|it| it.contains(dot)))
                .count();
            require!(
                "answer-is-on-a-quorum",
                needed.min(hosts.count()) <= count,
                "answers at `{}` with the version {} of {}, which only {count} of {replicas:?} have had",
                level.name(),
                text(dot),
                key.1.escape_ascii()
            );
        }
        Ok(())
    }
}

/// No replica may still have a value that the purged versions replace, unless one is short of space.
pub(super) fn check_purge(
    world: &World,
    map: &PlacementMap,
    key: Key<'_>,
    purged: &VersionSet,
) -> Checked {
    let plan = &world.plan;
    let Some((entry, shard)) = map.catalog().get(key.0).zip(shard_of(map, key)) else {
        return Ok(());
    };
    if plan.knobs.log_size_max != 0
        || world.is_healed.get()
        || shard.is_moving()
        || plan.faults.iter().any(|it| matches!(it.fault, Fault::DiskFull { .. }))
    {
        return Ok(());
    }
    for replica in &shard.replicas.voters {
        let stored =
            running(world, map, *replica).and_then(|it| it.stored_value(entry.number, key.1)?);
        let stored = stored.and_then(|it| VersionSet::decode(it.into(), &VersionVector::default()));
        for sibling in stored.iter().flat_map(VersionSet::siblings).filter(|it| it.value.is_some())
        {
            require!(
                "purge-follows-all-replicas",
                !purged.context().contains(sibling.dot) || dots(purged).any(|it| it == sibling.dot),
                "purges {}, while {replica:?} has the replaced version {}",
                key.1.escape_ascii(),
                text(sibling.dot)
            );
        }
    }
    Ok(())
}

fn shard_of<'m>(map: &'m PlacementMap, (keyspace, key): Key<'_>) -> Option<&'m Shard> {
    let shard = map.catalog().get(keyspace)?.shard_of(slots::slot(key));
    map.catalog().shard(ShardId { keyspace, shard })
}

fn dots(versions: &VersionSet) -> impl Iterator<Item = Dot> {
    versions.siblings().iter().map(|sibling| sibling.dot)
}

fn text(dot: Dot) -> String {
    format!("{:04x}/{}", dot.actor >> 48, dot.counter)
}
