//! Injects the faults of a chain one after another, at the nodes that have its roles.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::fault::{Fault, NodeIndex};
use super::injector;
use crate::checkers::rules::host_of;
use crate::random::Random;
use crate::scenarios::plan::Trigger;
use crate::scenarios::plan::chains::{ARBITER, PARTNER, Step};
use crate::simulation::{World, host_name};

/// A later step goes on without its probe after this many heartbeats.
const PROBE_HEARTBEATS_MAX: u64 = 15;
const PLACEMENT_GROUP: u32 = 0;

pub(super) async fn run(world: Rc<World>, steps: Vec<(Step, Fault)>) {
    let probe_timeout = Duration::from_micros(PROBE_HEARTBEATS_MAX * world.plan.knobs.heartbeat_us);
    let mut roles = None;
    for (step, fault) in steps {
        if let Some(on) = step.on {
            let trigger = Trigger { on, delay: step.delay };
            if roles.is_some() {
                let reached = world.probe_waiters.next(&world, trigger);
                runtime::either(reached, simulated::sleep_true(probe_timeout)).await;
            } else if let Some((probe, node)) =
                world.probe_waiters.next_in_time(&world, trigger).await
            {
                roles = Some(assign_roles(&world, node, step.chain));
                if !world.is_healed.get() {
                    world.note(&format!("{} reaches {}", host_name(node), probe.name()));
                }
            }
        }
        // The probe may not have come, or shrinking may have removed the first step.
        let nodes = *roles.get_or_insert_with(|| assign_roles(&world, world.leader(), step.chain));

        if !step.delay.is_zero() {
            simulated::sleep_true(step.delay).await;
        }
        drop(runtime::spawn(injector::run(Rc::clone(&world), fault.on_roles(nodes))));
    }
}

fn assign_roles(world: &World, actor: NodeIndex, chain: u32) -> [NodeIndex; 3] {
    let mut random = Random::new(world.plan.seed, &format!("roles of chain {chain}"));
    let mut others = Vec::from_iter((0..world.hosts.len()).filter(|node| *node != actor));
    random.shuffle(&mut others);
    let map_leader = world.invariants.borrow().leader(PLACEMENT_GROUP);

    // The last of the best candidates wins.
    let partner_rank = |node: &NodeIndex| {
        (shared_shard_count(world, [actor, *node]) != 0, Some(*node) != map_leader)
    };
    let partner = others.iter().copied().max_by_key(partner_rank).unwrap_or(actor);
    others.retain(|node| *node != partner);
    let arbiter = others.into_iter().max_by_key(|node| Some(*node) == map_leader);

    let mut nodes = [actor; 3];
    nodes[PARTNER] = partner;
    nodes[ARBITER] = arbiter.unwrap_or(partner);
    nodes
}

/// Counts the shards with a replica on both nodes. Those of `default` count as one.
fn shared_shard_count(world: &World, nodes: [NodeIndex; 2]) -> usize {
    let has_both = |replicas: &Vec<NodeIndex>| nodes.iter().all(|node| replicas.contains(node));
    let rules = world.rules.borrow();
    let created = rules.map().into_iter().flat_map(|map| {
        let hosts = move |voters: &[_]| voters.iter().filter_map(|it| host_of(map, *it)).collect();
        map.catalog().shards().map(move |(_, _, shard)| hosts(&shard.replicas.voters))
    });
    created.chain([world.voters()]).filter(has_both).count()
}
