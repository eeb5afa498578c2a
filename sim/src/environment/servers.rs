//! Servers that run several members; see `Setting::Members`. Each member is a host of its own, and a fault strikes all
//! hosts of a server. The first members come first, so `node-2` has the index 1 with any number of members.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::config::{NodeConfig, StartOptions};
use evenkeel_node::node::Node;
use evenkeel_runtime::{self as runtime, simulated};

use super::fault::{Fault, KillMode, NodeIndex, first_member, member_number, node_name};
use super::injector;
use crate::scenarios::plan::Setting;
use crate::simulation::check_phase::{SERVE_TIMEOUT, is_done_within};
use crate::simulation::{World, world};
use crate::workloads::keyspaces::probe::{self, Probe};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Iterates over the members of a node's server.
fn members(world: &World, node: NodeIndex) -> impl Iterator<Item = NodeIndex> + use<> {
    (first_member(node)..world.hosts.len()).step_by(world.plan.server_count())
}

/// Returns the faults by which one strikes a whole server.
pub(crate) fn widen(world: &World, fault: Fault) -> Vec<Fault> {
    if world.plan.server_count() == world.hosts.len() {
        return vec![fault];
    }

    fn target(fault: &mut Fault) -> Option<&mut NodeIndex> {
        match fault {
            Fault::Kill { node, .. }
            | Fault::Pause { node, .. }
            | Fault::Suspend { node, .. }
            | Fault::Terminate { node, .. }
            | Fault::Wipe { node, .. }
            | Fault::ClockJump { node, .. }
            | Fault::DiskSlow { node, .. }
            | Fault::DiskStall { node, .. } => Some(node),
            _ => None,
        }
    }

    let mut fault = fault.on_node(world.leader());
    if let Fault::Drain { node, .. } = &mut fault {
        *node = first_member(*node);
    }
    let Some(&mut node) = target(&mut fault) else { return vec![fault] };
    let on_member = |member| {
        let mut fault = fault.clone();
        target(&mut fault).into_iter().for_each(|node| *node = member);
        fault
    };
    members(world, node).map(on_member).collect()
}

/// Returns the links between all members of the servers that these links connect. None within a server breaks.
pub(crate) fn widen_links(
    world: &World,
    links: Vec<(NodeIndex, NodeIndex)>,
) -> Vec<(NodeIndex, NodeIndex)> {
    if world.plan.server_count() == world.hosts.len() {
        return links;
    }

    let between_servers =
        links.into_iter().map(|(from, to)| (first_member(from), first_member(to)));
    let between_servers = BTreeSet::from_iter(between_servers.filter(|(from, to)| from != to));
    let of_members = |(from, to)| {
        members(world, from).flat_map(move |from| members(world, to).map(move |to| (from, to)))
    };
    between_servers.into_iter().flat_map(of_members).collect()
}

/// Gives a node the configuration that `evenkeel serve` derives for a member.
pub(crate) fn configure(
    world: &World,
    index: NodeIndex,
    config: &mut NodeConfig,
    options: &mut StartOptions,
) {
    let Some(count) = world.plan.knobs.setting(Setting::Members) else { return };
    let first = &world.hosts[first_member(index)];
    let members = &mut config.cluster.members;

    if member_number(index) == 0 {
        let is_changed = first.starts.get() % 2 == 1 && !world.is_healed.get();
        let changed = world.plan.knobs.setting(Setting::MembersAfterRestart).filter(|_| is_changed);
        first.member_count.set(changed.unwrap_or(count) as u8);
        members.truncate(world.plan.server_count());
    } else {
        options.join = vec![members[first_member(index)].peer.clone()];
        *members = vec![members[index].clone()];
    }
    options.member_count = first.member_count.get();
}

/// Holds back a further member without data until its server wants it, and the cluster lets it join.
pub(crate) async fn wait_for_admission(world: &World, index: NodeIndex) {
    let first = &world.hosts[first_member(index)];
    let is_admitted = || {
        let admits = |node: Rc<Node>| node.admits_member(&node_name(index));
        member_number(index) < first.member_count.get()
            && first.node.borrow().upgrade().is_some_and(admits)
    };

    let is_empty = || world.hosts[index].starts_on_this_disk.get() == 0;
    while member_number(index) != 0 && is_empty() && !is_admitted() {
        runtime::sleep(POLL_INTERVAL).await;
    }
}

/// Does a member's work for its server. Returns when a further member has been retired.
pub(crate) async fn run(world: &World, index: NodeIndex, node: &Rc<Node>) {
    if world.plan.knobs.setting(Setting::Members).is_none() {
        return std::future::pending().await;
    }

    while !node.is_retired() {
        if member_number(index) == 0 {
            let _tried_again = node.adjust_members().await;
        } else if let Some(first) = world.hosts[first_member(index)].node.borrow().upgrade()
            && node.map_epoch() < first.map_epoch()
        {
            node.learn_of_removal(&first.encoded_map());
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
    world.note(&format!("{} is retired", node_name(index)));
    world.hosts[index].wipe_at_ns.set(Some(simulated::now_ns()));
}

/// The operator, who balances the cluster once all members have joined.
pub(crate) async fn balance() -> bool {
    let world = &*world();
    while !have_all_joined(world) {
        runtime::sleep(POLL_INTERVAL).await;
    }

    Probe::new(world, 0).ask("EVENKEEL BALANCE").await;
    world.note("the shards are spread over the members");
    world.has_spread_shards.set(true);
    true
}

/// Returns whether the members have their shards, and none is moving. Only then is one failure survived.
pub(crate) fn are_ready(world: &World) -> bool {
    let is_settled = |node: Option<Rc<Node>>| node.is_some_and(|it| it.voter_change_count() == 0);
    world.plan.knobs.setting(Setting::Members).is_none()
        || world.has_spread_shards.get()
            && world.hosts.iter().all(|host| is_settled(host.node.borrow().upgrade()))
}

/// Call after healing. Gives every server all of its members again. Returns whether they have joined in time.
pub(crate) async fn finish(world: &Rc<World>) -> bool {
    let Some(count) = world.plan.knobs.setting(Setting::Members) else { return true };
    let servers = 0..world.plan.server_count();
    for first in servers.filter(|first| u64::from(world.hosts[*first].member_count.get()) != count)
    {
        for member in members(world, first) {
            injector::kill(world, member, KillMode::Process, Duration::ZERO);
        }
    }

    let joined = async {
        while !have_all_joined(world) {
            simulated::sleep_true(POLL_INTERVAL).await;
        }
    };
    is_done_within(SERVE_TIMEOUT, joined).await && probe::run(world, balance).await
}

fn have_all_joined(world: &World) -> bool {
    let knows_all = |node: Rc<Node>| {
        let joined = node.node_states().into_iter().filter(|state| state.place.is_some());
        let excluded = node.rebalancer_status().settings.excluded;
        !node.is_removed()
            && joined.count() == world.hosts.len()
            && excluded.iter().all(|name| !name.contains('~'))
    };
    world.hosts.iter().all(|host| host.node.borrow().upgrade().is_some_and(knows_all))
}
