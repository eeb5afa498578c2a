//! Runs the fault scripts. Each injects faults in an order that random faults rarely produce, and
//! targets a known class of bug.
//!
//! **Invariant.** A script restores the links when it ends, whatever happens meanwhile.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::{self, NodeId, network};

use super::active_faults::{DiskFaultGuard, LinkFaultGuard};
use super::disk::image::Tearing;
use super::fault::script::FaultScript;
use super::fault::{KillMode, NodeIndex, PartitionKind};
use super::hosts::keep_down;
use super::injector::{block_for, blocked, kill, wait};
use super::operator;
use crate::reports::coverage::Kind;
use crate::reports::fault_effects;
use crate::simulation::World;

mod standalone;

/// The shortest downtime and polling interval.
const TICK: Duration = Duration::from_millis(1);
/// The disk slowdown factor that keeps a learner behind.
const SLOW_DISK: u32 = 1_000;

/// Runs one script and returns whether it took effect, as `coverage` defines that for each script.
/// See `FaultScript` for `step` and `lasts`.
pub(crate) async fn run(
    world: &Rc<World>,
    script: FaultScript,
    step: Duration,
    lasts: Duration,
) -> bool {
    let roles = Roles::now(world);
    match script {
        FaultScript::LeaseTrap => lease_trap(world, &roles, step, lasts).await,
        FaultScript::LeaderChurn => leader_churn(world, step, lasts).await,
        FaultScript::DeafLeader => {
            block_for(world, blocked(world, &PartitionKind::Inbound(roles.leader)), lasts).await > 0
        }
        FaultScript::PowerStorm => power_storm(world, roles.leader, step, lasts).await,
        FaultScript::LateAnswers => late_answers(world, &roles, step, lasts).await,
        FaultScript::Grace => grace(world, &roles, step, lasts).await,
        FaultScript::DeafHandOver => deaf_hand_over(world, &roles, step, lasts).await,
        FaultScript::StaleAck => stale_ack(world, &roles, step, lasts).await,
        FaultScript::LaggingFollower => lagging_follower(world, &roles, step, lasts).await,
        FaultScript::SnapshotCut => snapshot_cut(world, &roles, step, lasts).await,
        FaultScript::VotersOnTheMove => voters_on_the_move(world, step, lasts).await,
        FaultScript::LearnerTrap => learner_trap(world, step, lasts).await,
        FaultScript::Ghosts => ghosts(world, &roles, step, lasts).await,
        FaultScript::AbsentVoter => absent_voter(world, step, lasts).await,
        FaultScript::GhostChain => ghost_chain(world, &roles, step, lasts).await,
        FaultScript::OldAck => old_ack(world, &roles, step, lasts).await,
        FaultScript::MissedRemoval => missed_removal(world, lasts).await,
        FaultScript::Backlog => backlog(world, step, lasts).await,
        FaultScript::StaleWitness => stale_witness(world, &roles, step, lasts).await,
        FaultScript::StaleBackup => standalone::stale_backup(world, &roles, step, lasts).await,
        FaultScript::LonelyStart => standalone::lonely_start(world, lasts).await,
        FaultScript::SplitSnapshot => standalone::split_snapshot(world, &roles, step, lasts).await,
    }
}

/// The roles of the nodes in a script.
struct Roles {
    leader: NodeIndex,
    /// The followers that form a quorum with the leader: one of three nodes, two of five.
    kept: Vec<NodeIndex>,
    others: Vec<NodeIndex>,
}

impl Roles {
    fn now(world: &World) -> Roles {
        let count = world.hosts.len();
        let leader = world.leader();
        let followers: Vec<NodeIndex> = (1..count).map(|step| (leader + step) % count).collect();
        let (kept, others) = followers.split_at(count / 2);
        Roles { leader, kept: kept.to_vec(), others: others.to_vec() }
    }
}

/// Blocks directed links until it is dropped.
struct Blocked {
    links: Vec<(NodeId, NodeId)>,
    /// How often the links had delayed traffic before.
    before: u64,
}

impl Blocked {
    fn from_to(world: &World, from: &[NodeIndex], to: &[NodeIndex]) -> Blocked {
        let pairs = from.iter().flat_map(|&from| to.iter().map(move |&to| (from, to)));
        let links: Vec<_> = pairs
            .filter(|(from, to)| from != to)
            .map(|(from, to)| (world.id(from), world.id(to)))
            .collect();
        links.iter().for_each(|&(from, to)| network::block(from, to));
        let before = fault_effects::blocked_count(&links);
        Blocked { links, before }
    }

    fn took_effect(&self) -> bool {
        self.before < fault_effects::blocked_count(&self.links)
    }

    fn between(world: &World, left: &[NodeIndex], right: &[NodeIndex]) -> [Blocked; 2] {
        [Blocked::from_to(world, left, right), Blocked::from_to(world, right, left)]
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.links.iter().for_each(|&(from, to)| network::unblock(from, to));
    }
}

/// Restricts clients to reads until it is dropped.
struct ReadOnlyClients(Rc<World>);

impl ReadOnlyClients {
    fn now(world: &Rc<World>) -> ReadOnlyClients {
        world.only_reads.set(world.only_reads.get() + 1);
        ReadOnlyClients(Rc::clone(world))
    }
}

impl Drop for ReadOnlyClients {
    fn drop(&mut self) {
        self.0.only_reads.set(self.0.only_reads.get() - 1);
    }
}

/// Sets the latency of directed links until it is dropped. Data in flight keeps its delay.
struct Delayed {
    _guards: Vec<LinkFaultGuard>,
}

impl Delayed {
    fn from_to(world: &Rc<World>, from: &[NodeIndex], to: NodeIndex, latency: Duration) -> Delayed {
        let latency_us = latency.as_micros() as u64;
        let late = |&from: &NodeIndex| {
            let link_id = Some((world.id(from), world.id(to)));
            LinkFaultGuard::begin(world, link_id, move |link| link.latency_us = latency_us)
        };
        Delayed { _guards: from.iter().map(late).collect() }
    }
}

async fn lease_trap(
    world: &Rc<World>,
    roles: &Roles,
    restart_every: Duration,
    lasts: Duration,
) -> bool {
    let _partition = Blocked::between(world, &[roles.leader], &roles.others);
    let count = Cell::new(0);
    let restarts = async {
        loop {
            wait(world, restart_every).await;
            for &kept in &roles.kept {
                count.set(count.get() + u32::from(kill(world, kept, KillMode::Process, TICK)));
                while !simulated::is_running(world.id(kept)) {
                    simulated::sleep_true(TICK).await;
                }
            }
        }
    };
    runtime::either(wait(world, lasts), restarts).await;
    count.get() > 0
}

async fn leader_churn(world: &Rc<World>, each: Duration, lasts: Duration) -> bool {
    let end_ns = simulated::now_ns() + lasts.as_nanos() as u64;
    let mut leaders = BTreeSet::new();
    while simulated::now_ns() < end_ns && !world.is_healed.get() {
        let leader = world.leader();
        let partition = blocked(world, &PartitionKind::Halves(vec![leader]));
        if block_for(world, partition, each).await > 0 {
            leaders.insert(leader);
        }
        wait(world, each / 4).await;
    }
    leaders.len() > 1
}

async fn power_storm(world: &Rc<World>, node: NodeIndex, every: Duration, lasts: Duration) -> bool {
    let end_ns = simulated::now_ns() + lasts.as_nanos() as u64;
    let mut count = 0;
    while simulated::now_ns() < end_ns && !world.is_healed.get() {
        if simulated::is_running(world.id(node)) {
            kill(world, node, KillMode::Power(Tearing::Shuffled), TICK);
            count += 1;
        }
        wait(world, every).await;
    }
    count > 1
}

/// The replies to the heartbeats sent during `step` arrive when the other nodes may have elected a
/// new leader.
async fn late_answers(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let mute = Blocked::from_to(world, &roles.others, &[roles.leader]);
    let answers = Delayed::from_to(world, &roles.kept, roles.leader, lasts);
    wait(world, step).await;
    drop(answers);
    let followers = [&roles.kept[..], &roles.others[..]].concat();
    let _partition = Blocked::from_to(world, &[roles.leader], &followers);
    // Wait as long as a lease would last if it counted from the receipt of such a reply.
    wait(world, lasts + 3 * step).await;
    mute.took_effect()
}

/// Clients only read meanwhile, because a node that lacks entries would not be elected by those
/// that have them.
async fn grace(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let _reads = ReadOnlyClients::now(world);
    wait(world, step / 8).await;
    let _partition = Blocked::between(world, &[roles.leader], &roles.others);
    wait(world, step).await;
    let _silence = Blocked::from_to(world, &[roles.leader], &roles.kept);
    let was_running = kill_all(world, &roles.kept, TICK);
    wait(world, lasts).await;
    was_running
}

/// Kills the nodes unless the cluster is healed. Returns true if any was running.
fn kill_all(world: &World, nodes: &[NodeIndex], down: Duration) -> bool {
    let was_running = |&&node: &&NodeIndex| kill(world, node, KillMode::Process, down);
    !world.is_healed.get() && nodes.iter().filter(was_running).count() > 0
}

async fn deaf_hand_over(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let followers = [&roles.kept[..], &roles.others[..]].concat();
    let _deaf = Blocked::from_to(world, &followers, &[roles.leader]);
    wait(world, step).await;
    let leader = world.id(roles.leader);
    let asks = simulated::is_running(leader) && !world.is_healed.get();
    if asks {
        keep_down(world, roles.leader, lasts);
        simulated::terminate(leader);
    }
    wait(world, lasts).await;
    asks
}

/// The other follower stays down until the leader has stepped down and requests votes. Like any
/// restarted node, it then grants no vote for one lease duration, so the leader is re-elected just
/// as the acks from its previous ballot arrive.
async fn stale_ack(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let leader = [roles.leader];
    let _apart = Blocked::between(world, &roles.kept, &roles.others);
    let others_partition = Blocked::between(world, &leader, &roles.others);
    let acks = Delayed::from_to(world, &roles.kept, roles.leader, lasts);
    wait(world, step).await;
    let _quiet = Blocked::from_to(world, &leader, &roles.kept);
    drop(acks);
    // A lease lasts four heartbeats, the vote request is repeated within one more, and each request
    // takes one to arrive.
    let beat = Duration::from_micros(world.plan.knobs.heartbeat_us);
    let down = lasts.saturating_sub(step + 19 * beat / 4);
    let was_running = kill_all(world, &roles.others, down);
    drop(others_partition);
    let late = |&other: &NodeIndex| Delayed::from_to(world, &leader, other, beat);
    let _slow: Vec<Delayed> = roles.others.iter().map(late).collect();
    wait(world, lasts + 7 * beat).await;
    was_running
}

async fn lagging_follower(
    world: &Rc<World>,
    roles: &Roles,
    step: Duration,
    lasts: Duration,
) -> bool {
    let all_nodes: Vec<NodeIndex> = (0..world.hosts.len()).collect();
    let away = Blocked::between(world, &roles.others, &all_nodes);
    wait(world, step).await;
    let lacks = away.iter().any(Blocked::took_effect);
    let was_running = kill_all(world, &[roles.leader], lasts);
    // The up-to-date node requests votes without success.
    wait(world, lasts / 3).await;
    drop(away);
    wait(world, lasts / 2).await;
    lacks && was_running
}

async fn snapshot_cut(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let all_nodes: Vec<NodeIndex> = (0..world.hosts.len()).collect();
    let Some(&follower) = roles.others.first() else { return false };
    let away = Blocked::between(world, &[follower], &all_nodes);
    wait(world, step).await;
    drop(away);
    let before = world.invariants.borrow().installs(follower);
    let installed = async {
        while world.invariants.borrow().installs(follower) == before {
            simulated::sleep_true(TICK).await;
        }
    };
    let in_time = runtime::either(installed, wait(world, lasts)).await;
    let cuts = matches!(in_time, runtime::Either::Left(())) && !world.is_healed.get();
    cuts && kill(world, follower, KillMode::Power(Tearing::LoseAll), TICK)
}

/// The first shard's leader, its other voters, and the non-voting nodes.
struct Membership {
    leader: NodeIndex,
    followers: Vec<NodeIndex>,
    spare: Vec<NodeIndex>,
}

impl Membership {
    fn now(world: &World) -> Membership {
        let leader = world.leader();
        let voters = world.voters();
        let of = |wanted: bool| {
            let nodes = (0..world.hosts.len()).filter(move |node| *node != leader);
            nodes.filter(|node| voters.contains(node) == wanted).collect::<Vec<_>>()
        };
        let followers = of(true);
        let spare = of(false);
        Membership { leader, followers, spare }
    }
}

async fn ask_to_move(world: &Rc<World>, voters: &[NodeIndex]) {
    world.record_injected(&[Kind::MoveVoters]);
    operator::move_first_shard(world, voters).await;
}

/// Replaces the leader or a follower with a non-voting node. As soon as the change may be in
/// progress, the leader and the leaving and joining nodes are partitioned from the rest.
async fn voters_on_the_move(world: &Rc<World>, step: Duration, lasts: Duration) -> bool {
    let Membership { leader, followers, spare } = Membership::now(world);
    let (Some(&new), [first, second, ..]) = (spare.first(), &followers[..]) else { return false };
    // Every other time, the leader itself is removed.
    let leader_goes = world.turn().is_multiple_of(2);
    let (gone, remaining) = if leader_goes { (leader, *first) } else { (*first, leader) };
    let voters = [remaining, *second, new];
    drop(runtime::spawn({
        let world = Rc::clone(world);
        async move { ask_to_move(&world, &voters).await }
    }));
    wait(world, step).await;
    let others = [*first, *second].into_iter().filter(|other| *other != gone);
    let partition = Blocked::between(world, &[leader, gone, new], &others.collect::<Vec<_>>());
    wait(world, lasts).await;
    partition.iter().any(Blocked::took_effect)
}

async fn learner_trap(world: &Rc<World>, step: Duration, lasts: Duration) -> bool {
    let Membership { leader, followers, spare } = Membership::now(world);
    let (Some(&new), [first, second, ..]) = (spare.first(), &followers[..]) else { return false };
    let slow = DiskFaultGuard::begin(world, new, |disk| disk.slowness = SLOW_DISK);
    let voters = [leader, *first, new];
    drop(runtime::spawn({
        let world = Rc::clone(world);
        async move { ask_to_move(&world, &voters).await }
    }));
    wait(world, step).await;
    let partition = Blocked::between(world, &[leader, new], &[*first, *second]);
    wait(world, lasts).await;
    let took_effect = partition.iter().any(Blocked::took_effect);
    drop((partition, slow));
    wait(world, lasts).await;
    took_effect
}

/// The second leader's first entries get the log indexes of the first leader's uncommitted entries.
async fn ghosts(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let followers = [&roles.kept[..], &roles.others[..]].concat();
    let alone = Blocked::between(world, &[roles.leader], &followers);
    let elected = async {
        while world.leader() == roles.leader {
            simulated::sleep_true(TICK).await;
        }
    };
    runtime::either(elected, wait(world, lasts)).await;
    // After a few round trips some of its entries are committed, and only it knows of the last
    // ones.
    wait(world, step / 16).await;
    let second = world.leader();
    let partition = blocked(world, &PartitionKind::Halves(vec![second]));
    drop(alone);
    block_for(world, partition, lasts).await > 0 && second != roles.leader
}

/// The second leader opens its ballot and commits one or a few writes, all at log indexes where the
/// first leader has uncommitted entries. The first leader's chain continues after them.
async fn ghost_chain(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let followers = [&roles.kept[..], &roles.others[..]].concat();
    let alone = Blocked::between(world, &[roles.leader], &followers);
    wait(world, step).await;
    let reads = ReadOnlyClients::now(world);
    let before = world.committed();
    let opened = async {
        while world.leader() == roles.leader || world.committed() == before {
            simulated::sleep_true(TICK).await;
        }
    };
    runtime::either(opened, wait(world, lasts)).await;
    drop(reads);
    let opening = world.committed();
    let written = async {
        while world.committed() == opening {
            simulated::sleep_true(TICK / 4).await;
        }
    };
    runtime::either(written, wait(world, lasts)).await;
    let second = world.leader();
    let partition = blocked(world, &PartitionKind::Halves(vec![second]));
    drop(alone);
    block_for(world, partition, lasts).await > 0 && second != roles.leader
}

/// The leader loses entries that only it and `kept` have, and that neither has flushed. They become
/// durable on `kept` just when the leader has put other entries, which no other node has, at those
/// indexes.
async fn old_ack(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let leader = [roles.leader];
    let stall =
        |&node: &NodeIndex| DiskFaultGuard::begin(world, node, move |disk| disk.stall = 2 * lasts);
    let _apart = Blocked::between(world, &roles.kept, &roles.others);
    let others_partition = Blocked::between(world, &leader, &roles.others);
    let own_stall = stall(&roles.leader);
    let stalls: Vec<DiskFaultGuard> = roles.kept.iter().map(stall).collect();
    wait(world, step).await;
    if world.is_healed.get() {
        return false;
    }
    let was_running = kill(world, roles.leader, KillMode::Power(Tearing::LoseAll), TICK);
    drop(own_stall);
    // By then the leader has a new connection to `kept`.
    wait(world, lasts).await;
    let before = world.ballot();
    let beat = Duration::from_micros(world.plan.knobs.heartbeat_us);
    let _slow: Vec<Delayed> = roles
        .others
        .iter()
        .map(|&other| Delayed::from_to(world, &leader, other, beat / 4))
        .collect();
    drop(others_partition);
    let elected = async {
        while world.ballot() == before {
            simulated::sleep_true(TICK).await;
        }
    };
    runtime::either(elected, wait(world, 20 * beat)).await;
    let _alone = Blocked::from_to(world, &leader, &roles.others);
    drop(stalls);
    wait(world, 4 * beat).await;
    was_running && world.leader() == roles.leader
}

/// The victim stays a voter: the check phase isolates it once more, so it is briefly without a
/// leader, and the removed node can then request its vote.
async fn missed_removal(world: &Rc<World>, lasts: Duration) -> bool {
    let Membership { followers, spare, .. } = Membership::now(world);
    let absent = followers.into_iter().find(|node| *node != world.plan.victim);
    let (Some(absent), false) = (absent, spare.is_empty()) else { return false };
    let all_nodes: Vec<NodeIndex> = (0..world.hosts.len()).collect();
    let away = Blocked::between(world, &[absent], &all_nodes);
    let others: Vec<NodeIndex> = all_nodes.into_iter().filter(|node| *node != absent).collect();
    // Retry, because the command may be sent to the partitioned node first.
    while world.voters().contains(&absent) && !world.is_healed.get() {
        ask_to_move(world, &others).await;
        wait(world, TICK * 1_000).await;
    }
    // Killing the leader drops its queued messages to the partitioned node.
    kill_all(world, &[world.leader()], TICK);
    wait(world, lasts).await;
    away.iter().any(Blocked::took_effect)
}

async fn backlog(world: &Rc<World>, step: Duration, lasts: Duration) -> bool {
    let end_ns = simulated::now_ns() + lasts.as_nanos() as u64;
    let mut took_effect = false;
    while simulated::now_ns() < end_ns && !world.is_healed.get() {
        let all_nodes: Vec<NodeIndex> = (0..world.hosts.len()).collect();
        let partition = Blocked::from_to(world, &[world.leader()], &all_nodes);
        wait(world, step).await;
        took_effect |= partition.took_effect();
        drop(partition);
        wait(world, 3 * step).await;
    }
    took_effect
}

async fn stale_witness(world: &Rc<World>, roles: &Roles, step: Duration, lasts: Duration) -> bool {
    let _flips = DiskFaultGuard::begin(world, roles.leader, |disk| disk.read_flips_ppm = 1_000_000);
    let flips = || world.hosts[roles.leader].drive.triggered().get(&Kind::ReadFlip).copied();
    let before = flips();
    for &peer in roles.kept.iter().chain(&roles.others) {
        let full = DiskFaultGuard::begin(world, peer, |disk| disk.size_max = 0);
        wait(world, lasts).await;
        drop(full);
        wait(world, step).await;
    }
    before < flips()
}

/// The leader forms a quorum of the old voters with the replaced voter, and of the new voters with
/// the new one, so the partitioned node is not needed.
async fn absent_voter(world: &Rc<World>, step: Duration, lasts: Duration) -> bool {
    let Membership { leader, followers, spare } = Membership::now(world);
    let (Some(&new), [absent, _, ..]) = (spare.first(), &followers[..]) else { return false };
    let all_nodes: Vec<NodeIndex> = (0..world.hosts.len()).collect();
    let away = Blocked::between(world, &[*absent], &all_nodes);
    let move_and_grow = async {
        ask_to_move(world, &[leader, *absent, new]).await;
        wait(world, step).await;
    };
    let installs = || world.invariants.borrow().installs(*absent);
    let before = installs();
    runtime::either(world.is_healed.wait(), move_and_grow).await;
    drop(away);
    wait(world, lasts).await;
    installs() > before
}
