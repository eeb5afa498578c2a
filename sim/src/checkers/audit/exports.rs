//! Exports a copy of each node's disk, as an operator does after the loss of a cluster. Together, the exports
//! must have the keys that clients see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_core::placement::catalog::{KeyspaceId, Mode};
use evenkeel_engine::EngineError;
use evenkeel_node::export::Export;
use evenkeel_wire::backup;
use evenkeel_wire::reply::Reply;

use super::inventory::{Inventory, Item, keyspaces, may_evict};
use crate::environment::disk::Drive;
use crate::environment::disk::image::Rot;
use crate::environment::fault::NodeIndex;
use crate::environment::hosts;
use crate::random::Random;
use crate::reports::text::word;
use crate::simulation::{World, host_name, world};
use crate::workloads::keyspaces::probe;

const ORACLE: &str = "export";
const TIMEOUT: Duration = Duration::from_secs(600);
/// The type of a string in a backup.
const STRING: u8 = 0;
/// The flag in the type of a chunk.
const TYPE_HIDDEN: u8 = 0x80;
/// Up to 2 to this power of sectors are corrupted in a second copy.
const ROT_COUNT_BITS: u64 = 8;

/// The keys of one export, by the number of their keyspace.
type Keys = BTreeMap<(u8, Vec<u8>), ExportedKey>;
/// The copies of each key in all exports.
type Exported = BTreeMap<(u8, Vec<u8>), Vec<ExportedKey>>;

#[derive(PartialEq, Eq)]
struct ExportedKey {
    node: NodeIndex,
    value_type: u8,
    value: Vec<u8>,
    expires_at_ms: u64,
}

pub(super) async fn check(simulation: &World, inventory: &Arc<Inventory>) {
    if simulation.hosts.iter().any(|host| !host.drive.is_fault_free()) {
        return;
    }

    let inventory = Arc::clone(inventory);
    let work = move || {
        let inventory = Arc::clone(&inventory);
        async move {
            let world = &*world();
            let mut exported = Exported::new();
            for node in 0..world.hosts.len() {
                match export_twice(world, node).await {
                    Ok(keys) => keys
                        .into_iter()
                        .for_each(|(id, it)| exported.entry(id).or_default().push(it)),
                    Err(claim) => {
                        let claim = format!("the export of {} {claim}", host_name(node));
                        world.fail_node(ORACLE, claim, node);
                    }
                }
            }
            compare(world, &inventory, &exported);
            true
        }
    };
    if !probe::run_within(simulation, TIMEOUT, work).await {
        simulation.fail(ORACLE, "an export does not end".to_owned(), Vec::new());
    }
}

/// Returns the keys of an intact copy. With corruption, an export must have the same keys or report a loss.
async fn export_twice(world: &World, node: NodeIndex) -> Result<Keys, String> {
    let mut random = Random::new(world.plan.seed, &format!("{ORACLE} {node}"));
    let drive = &world.disks_in(node).drive;
    // The node still writes, so both copies are taken at one instant.
    let intact = drive.flushed_copy(&random);
    let corrupt = drive.flushed_copy(&random);

    let intact = export(world, node, &intact).await;
    let (keys, loss) = intact.map_err(|error| format!("does not open: {error}"))?;
    if let Some(loss) = loss {
        return Err(format!("reports a loss on an intact disk: {loss}"));
    }

    for _ in 0..1 << random.below(ROT_COUNT_BITS) {
        corrupt.rot(*random.pick(Rot::ALL));
    }
    if let Ok((other_keys, None)) = export(world, node, &corrupt).await
        && let Some(id) =
            keys.keys().chain(other_keys.keys()).find(|id| keys.get(id) != other_keys.get(id))
    {
        let number = id.0;
        let key = id.1.escape_ascii();
        return Err(format!(
            "has a different `{key}` in keyspace {number} after corruption, and reports no loss"
        ));
    }
    Ok(keys)
}

/// Returns the keys of the shards that the node has, and the first loss that the export reports.
async fn export(
    world: &World,
    node: NodeIndex,
    drive: &Drive,
) -> Result<(Keys, Option<String>), EngineError> {
    let encryption = world.plan.knobs.encrypt.then(|| hosts::encryption(world, node));
    let mut export = Export::open(Box::new(drive.open()), encryption).await?;
    let log = export.report();
    let has_damage = !log.damaged.is_empty() || log.skipped_record.is_some();
    let mut loss = has_damage.then(|| format!("{log:?}"));
    let mut exported = Keys::new();

    let mut all = vec![(0, KeyspaceId(0), Mode::Paxos, export.report().shard_count)];
    for entry in export.keyspaces().iter().filter(|entry| entry.mode.is_durable()) {
        let count = if entry.mode == Mode::MultiMaster { 1 } else { entry.shards.len() as u32 };
        all.push((entry.number, entry.id, entry.mode, count));
    }

    for (number, id, mode, shard_count) in all {
        for shard in 0..shard_count {
            let mut keys = Vec::new();
            let collect = |part: &[u8]| {
                let (_, entries) = backup::part(part).expect("an export builds valid parts");
                for (entry, value_type) in entries.typed().filter(|it| it.1 & TYPE_HIDDEN == 0) {
                    // Each export draws another seed for a collection of a multi-master keyspace.
                    let value =
                        if value_type == STRING { entry.value.to_vec() } else { Vec::new() };
                    let expires_at_ms = entry.expires_at_ms;
                    keys.push((
                        entry.key.to_vec(),
                        ExportedKey { node, value_type, value, expires_at_ms },
                    ));
                }
                Ok::<(), !>(())
            };
            let Ok(report) = export.keyspace_shard(id, shard, collect).await;
            // The map in a log may lack the latest moves.
            let group = (u32::from(id.0) << 16) + shard + 1;
            let is_voter = world.invariants.borrow().voters(group).contains(&node);
            if mode.uses_consensus() && !is_voter {
                continue;
            } else if report.is_incomplete || report.unreadable_count != 0 {
                loss.get_or_insert(format!("shard {shard} of keyspace {number} has {report:?}"));
            }
            exported.extend(keys.into_iter().map(|(key, copy)| ((number, key), copy)));
        }
    }
    Ok((exported, loss))
}

fn compare(world: &World, inventory: &Inventory, exported: &Exported) {
    for info in keyspaces(world).iter().filter(|it| it.mode.is_durable() && !may_evict(world, it)) {
        let fail = |key: &[u8], text: String| {
            let claim = format!("{} {text}", word(key));
            world.fail_keyspace(ORACLE, claim, (info.number, Some(key)), Vec::new());
        };

        let items = BTreeMap::from_iter(inventory.items_of(info.number));
        for (key, item) in &items {
            let Some(copies) = exported.get(&(info.number, key.to_vec())) else {
                return fail(key, "is in no export".to_owned());
            };
            // A multi-master key is exported with its siblings, each of which has its own TTL.
            let differs = |copy: &&ExportedKey| info.mode.uses_consensus() && !is_same(item, copy);
            if let Some(copy) = copies.iter().find(differs) {
                return fail(
                    key,
                    format!("has another value or TTL in the export of {}", host_name(copy.node)),
                );
            }
        }

        // A delete hides the concurrent values of a multi-master key, which `VGET` and an export still have.
        if !info.mode.uses_consensus() {
            continue;
        }
        let own = exported.iter().filter(|((number, _), _)| *number == info.number);
        for ((_, key), copies) in own.filter(|((_, key), _)| !items.contains_key(&key[..])) {
            // A hash without a TTL may have only fields that expire soon.
            let is_lasting =
                |copy: &&ExportedKey| copy.value_type == STRING && copy.expires_at_ms == 0;
            if let Some(copy) = copies.iter().find(is_lasting) {
                return fail(
                    key,
                    format!("does not exist, but is in the export of {}", host_name(copy.node)),
                );
            }
        }
    }
}

fn is_same(item: &Item, copy: &ExportedKey) -> bool {
    let has_value = match &item.content[..] {
        [Reply::Bulk(value)] if copy.value_type == STRING => *value == copy.value,
        _ => true, // Collections are exported as their chunks.
    };
    has_value && item.expires_at_ms.max(0) as u64 == copy.expires_at_ms
}
