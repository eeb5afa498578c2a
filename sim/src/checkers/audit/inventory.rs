//! Reads the type, the value and the expiry time of every key in every keyspace, as a client does. Two inventories
//! of the idle cluster must be equal, whatever has been done to its nodes in between.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_core::placement::catalog::WhenFull;
use evenkeel_node::api::{KeyspaceInfo, Mode};
use evenkeel_wire::reply::Reply;

use super::keys::{Checked, PIPELINE_LENGTH, ask, command, read_all, scan};
use crate::environment::fault::NodeIndex;
use crate::reports::text::{describe, word};
use crate::simulation::{World, host_name, world};
use crate::workloads::commands::clock_error_ms;
use crate::workloads::keyspaces::probe::{self, Probe};

pub(super) const ORACLE: &str = "inventory";
/// Keys and fields that expire within this time are left out.
const LIFETIME_MIN: Duration = Duration::from_secs(600);
/// The reply of `PEXPIRETIME` for a key without a TTL.
const NO_TTL: i64 = -1;

pub(super) struct Inventory {
    /// Everything in it lives beyond this time.
    horizon_ms: i64,
    items: BTreeMap<Place, Item>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    keyspace: u8,
    /// The holder of a key of a local keyspace.
    node: Option<NodeIndex>,
    key: Vec<u8>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Item {
    kind: Reply,
    /// Sorted if the type has no order. A field is followed by its value and its expiry time.
    pub(super) content: Vec<Reply>,
    pub(super) expires_at_ms: i64,
}

impl Inventory {
    /// Returns `None` after a failure of the run.
    pub(super) async fn take(world: &World) -> Option<Inventory> {
        let lifetime_ms = LIFETIME_MIN.as_millis() as u64 + clock_error_ms(&world.plan);
        let horizon_ms = (evenkeel_runtime::clock::wall_ms() + lifetime_ms) as i64;
        Some(Inventory { horizon_ms, items: read_items(world, horizon_ms).await? })
    }

    pub(super) fn items_of(&self, keyspace: u8) -> impl Iterator<Item = (&[u8], &Item)> {
        let own = self.items.iter().filter(move |(place, _)| place.keyspace == keyspace);
        own.map(|(place, item)| (&place.key[..], item))
    }

    /// Takes another inventory, and fails the run at the first difference. `may_lose` names the keyspaces whose keys
    /// may be gone. Those that evict always may.
    pub(super) async fn check(
        &self,
        world: &World,
        event: &str,
        may_lose: fn(&KeyspaceInfo) -> bool,
    ) {
        let Some(items) = read_items(world, self.horizon_ms).await else { return };
        let is_lossy = |info: &KeyspaceInfo| may_lose(info) || may_evict(world, info);
        let lossy =
            BTreeSet::from_iter(keyspaces(world).into_iter().filter(is_lossy).map(|it| it.number));

        for place in self.items.keys().chain(items.keys()) {
            let before = self.items.get(place);
            let after = items.get(place);
            // The replicas of a cache evict different keys, so a key may also come back.
            let is_excused = lossy.contains(&place.keyspace) && before.and(after).is_none();
            if before != after && !is_excused {
                let holder = place.node.map(|node| format!(" on {}", host_name(node)));
                let claim = format!(
                    "{}{} was {}, and after {event} it is {}",
                    word(&place.key),
                    holder.unwrap_or_default(),
                    describe_item(before, after),
                    describe_item(after, before)
                );
                return world.fail_keyspace(
                    ORACLE,
                    claim,
                    (place.keyspace, Some(&place.key)),
                    Vec::new(),
                );
            }
        }
        world.note(&format!(
            "{} of {} keys are the same after {event}",
            items.len(),
            self.items.len()
        ));
    }
}

pub(super) fn keyspaces(world: &World) -> Vec<KeyspaceInfo> {
    let node = world.hosts.iter().find_map(|host| host.node.borrow().upgrade());
    node.map(|node| node.keyspaces()).unwrap_or_default()
}

pub(super) fn may_evict(world: &World, info: &KeyspaceInfo) -> bool {
    match info.mode {
        Mode::Local => world.plan.knobs.cache_disk,
        // The workloads give a cache either a budget that it never reaches, or one below this.
        Mode::PrimaryReplica => info.status.bytes_max < 1 << 20,
        _ => info.when_full == Some(WhenFull::Evict),
    }
}

async fn read_items(simulation: &World, horizon_ms: i64) -> Option<BTreeMap<Place, Item>> {
    let result = Arc::new(Mutex::new(BTreeMap::new()));
    let shared = Arc::clone(&result);
    let work = move || {
        let shared = Arc::clone(&shared);
        async move {
            let world = &*world();
            for info in keyspaces(world) {
                match read_keyspace(world, &info, horizon_ms).await {
                    Ok(items) => shared.lock().expect("a run has one thread").extend(items),
                    Err((claim, key)) => {
                        world.fail_keyspace(ORACLE, claim, (info.number, Some(&key)), Vec::new());
                        return false;
                    }
                }
            }
            true
        }
    };

    // Each request has its own limit.
    probe::run_within(simulation, Duration::from_secs(3_600), work).await.then_some(())?;
    Some(std::mem::take(&mut result.lock().expect("a run has one thread")))
}

async fn read_keyspace(
    world: &World,
    info: &KeyspaceInfo,
    horizon_ms: i64,
) -> Checked<Vec<(Place, Item)>> {
    let is_divided = info.mode == Mode::Local || world.plan.knobs.redirect;
    let mut items = Vec::new();
    for node in 0..if is_divided { world.hosts.len() } else { 1 } {
        let mut probe = Probe::new(world, info.number).pinned_to(node).with_resp2();
        let keys = scan(&mut probe, None).await?;
        let node = (info.mode == Mode::Local).then_some(node);

        for keys in keys.chunks(PIPELINE_LENGTH) {
            let on_each = |name| Vec::from_iter(keys.iter().map(|key| command(name, key)));
            let kinds = ask(&mut probe, &on_each("TYPE _")).await?;
            let expiries = ask(&mut probe, &on_each("PEXPIRETIME _")).await?;
            for ((key, kind), expiry) in keys.iter().zip(kinds).zip(expiries) {
                let Some(expires_at_ms) = lasting(&expiry, horizon_ms) else { continue };
                let content = read_content(&mut probe, info.mode, key, &kind, horizon_ms).await?;
                if !content.is_empty() {
                    let place = Place { keyspace: info.number, node, key: key.clone() };
                    items.push((place, Item { kind, content, expires_at_ms }));
                }
            }
        }
    }
    Ok(items)
}

async fn read_content(
    probe: &mut Probe<'_>,
    mode: Mode,
    key: &[u8],
    kind: &Reply,
    horizon_ms: i64,
) -> Checked<Vec<Reply>> {
    let request = read_all(key, kind);
    let reply = ask(probe, std::slice::from_ref(&request)).await?.remove(0);
    let mut elements = match reply {
        Reply::Null => return Ok(Vec::new()), // It has been evicted.
        Reply::Array(elements) => elements,
        single => return Ok(vec![single]),
    };
    if request[0] == b"SMEMBERS" {
        elements.sort_by(|one, other| bytes_of(one).cmp(bytes_of(other)));
    }
    if request[0] != b"HGETALL" || elements.is_empty() {
        return Ok(elements);
    }

    let mut fields = elements.as_chunks::<2>().0.to_vec();
    fields.sort_by(|[one, _], [other, _]| bytes_of(one).cmp(bytes_of(other)));
    let mut expiries = vec![Reply::Integer(NO_TTL); fields.len()];
    if mode != Mode::MultiMaster {
        let mut request = command(&format!("HPEXPIRETIME _ FIELDS {}", fields.len()), key);
        request.extend(fields.iter().map(|[name, _]| bytes_of(name).to_vec()));
        if let Reply::Array(replies) = ask(probe, &[request]).await?.remove(0) {
            expiries = replies;
        }
    }

    let lasting_fields =
        fields.into_iter().zip(expiries).filter(|(_, it)| lasting(it, horizon_ms).is_some());
    Ok(lasting_fields.flat_map(|([name, value], expiry)| [name, value, expiry]).collect())
}

/// Returns an expiry time or `NO_TTL`, if the key or the field outlives the horizon.
fn lasting(expiry: &Reply, horizon_ms: i64) -> Option<i64> {
    match *expiry {
        Reply::Integer(at_ms) if at_ms == NO_TTL || horizon_ms < at_ms => Some(at_ms),
        _ => None,
    }
}

fn bytes_of(reply: &Reply) -> &[u8] {
    if let Reply::Bulk(bytes) = reply { bytes } else { &[] }
}

/// Describes an item, with its first element that the other lacks.
fn describe_item(item: Option<&Item>, other: Option<&Item>) -> String {
    let Some(Item { kind, content, expires_at_ms }) = item else {
        return "absent or about to expire".to_owned();
    };

    let others = other.map_or(&[][..], |other| &other.content);
    let same_count = content.iter().zip(others).take_while(|(one, other)| one == other).count();
    let element = content.get(same_count).map(|it| format!(", {} at {same_count}", describe(it)));
    format!(
        "a {} with {} elements{} and the expiry {expires_at_ms}",
        describe(kind),
        content.len(),
        element.unwrap_or_default()
    )
}
