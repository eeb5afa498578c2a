//! After convergence, compares the replicas with each other and reads every key from each. This
//! checks what a replica would serve as leader, which the digest of its applied entries does not
//! cover.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::GroupState;
use evenkeel_node::observe::{KeyState, KeysAtRank};
use evenkeel_runtime::simulated;

use crate::checkers::invariants::names::ShardName;
use crate::environment::fault::NodeIndex;
use crate::environment::operator;
use crate::reports::text::word;
use crate::simulation::check_phase::{SERVE_TIMEOUT, is_done_within};
use crate::simulation::{World, host_name, world};
use crate::workloads::clients;

/// The first client number of the replica readers in the history.
const FIRST_CLIENT: u32 = 200;

/// Call right after the cluster has converged, with no writes in progress.
pub(crate) async fn check(world: &Rc<World>) {
    if let Err((group, claim)) = compare(world) {
        return world.fail_rule("replicas", claim, group);
    }
    // After this wait, even the stalest allowed reply includes the last write.
    simulated::sleep_true(2 * world.plan.knobs.replica_staleness).await;
    if !is_done_within(SERVE_TIMEOUT, read_from_all_nodes(world)).await {
        let claim = format!("not every replica serves its keys within {SERVE_TIMEOUT:?}");
        world.fail("service", claim, Vec::new());
    }
}

/// Checks that voters at the same applied index have the same state.
fn compare(world: &World) -> Result<(), (u32, String)> {
    let mut firsts = BTreeMap::new();
    for (node, host) in world.hosts.iter().enumerate() {
        let Some(running) = host.node.borrow().upgrade() else { continue };
        for (group, state) in running.durable_state() {
            if !world.invariants.borrow().voters(group).contains(&node) {
                continue;
            }
            let place = (group, state.applied);
            let Some((other, known)) = firsts.get(&place) else {
                firsts.insert(place, (host_name(node), state));
                continue;
            };
            if let Some(difference) = difference([(&host_name(node), &state), (other, known)]) {
                return Err((group, format!("shard {}: {difference}", ShardName(group))));
            }
        }
    }
    Ok(())
}

/// Describes the first key, or else the first other part, in which two named states differ.
pub(crate) fn difference(states: [(&str, &GroupState); 2]) -> Option<String> {
    let [one, other] = states.map(|(_, state)| state);
    let none = KeysAtRank::default();
    let both = |place| [one, other].map(|state| state.keys.get(place).unwrap_or(&none));
    let mut places = one.keys.keys().chain(other.keys.keys());
    let [here, there] = match places.find(|place| !may_be_same(both(place))) {
        Some(place) => both(place).map(describe_keys),
        None if one.machine != other.machine => differing_fields([&one.machine, &other.machine]),
        None => return None,
    };
    let [name, other_name] = states.map(|(name, _)| name);
    let index = one.applied.0;
    Some(format!("at index {index}, {name} has {here}, but {other_name} has {there}"))
}

fn describe_keys(keys: &KeysAtRank) -> String {
    let named = keys.named.iter().map(|(key, KeyState { version, expires_at_ms, size })| {
        format!("{} of version {version} with {size} bytes and expiry {expires_at_ms}", word(key))
    });
    let spilled = (keys.named.len()..keys.count).map(|_| "a spilled key".to_owned());
    let all = Vec::from_iter(named.chain(spilled));
    if all.is_empty() { "no such key".to_owned() } else { all.join(" and ") }
}

/// Returns the first field in which two outputs of `Debug` differ, after the fields that enclose it.
fn differing_fields(texts: [&str; 2]) -> [String; 2] {
    let same_size = texts[0].bytes().zip(texts[1].bytes()).take_while(|(a, b)| a == b).count();
    texts.map(|text| {
        let mut path = vec![String::new()];
        for (offset, character) in text.char_indices() {
            match character {
                ',' | '}' | ']' | ')' if same_size <= offset => break,
                '{' | '[' | '(' => path.push(String::new()),
                '}' | ']' | ')' if 1 < path.len() => drop(path.pop()),
                ',' => path.last_mut().into_iter().for_each(String::clear),
                _ => path.last_mut().into_iter().for_each(|field| field.push(character)),
            }
        }

        let fields = Vec::from_iter(path.iter().skip(1).map(|field| field.trim()));
        format!("`{}`", fields.join(" > "))
    })
}

/// For a spilled key, only its position is known. Its value is read afterwards.
fn may_be_same([one, other]: [&KeysAtRank; 2]) -> bool {
    let mut all = one.named.clone();
    let agree = other.named.iter().all(|(key, it)| all.entry(key.clone()).or_insert(*it) == it);
    agree && one.count == other.count && all.len() <= one.count
}

async fn read_from_all_nodes(world: &Rc<World>) {
    let start = |node: NodeIndex| {
        let number = operator::next_number(world);
        let name = format!("reader-{number}");
        simulated::create_node(&name, operator::address(number), move || read_all_keys(node))
    };
    let readers: Vec<_> = (0..world.hosts.len()).map(start).collect();
    while readers.iter().any(|&reader| simulated::is_running(reader)) {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
}

async fn read_all_keys(node: NodeIndex) {
    let world = world();
    clients::read_all_keys(&*world, node, FIRST_CLIENT + node as u32, &world.objects()).await;
}
