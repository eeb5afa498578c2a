//! The `one-failure` workload: the faults harm one node at a time, and applications must not notice.
//!
//! A fault waits until it hits the node that is harmed already, or until the cluster has recovered. A keyspace is
//! *protected* from the first fault that finds all of its copies complete.
//!
//! **Invariant.** Each shard of a protected cache keeps a copy on a healthy node, and no key is in doubt. A client
//! of a healthy node gets a reply in time, and no error that a failure causes. Both ends of a broken link are healthy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{Acks, KeyspaceEntry, Mode, ShardId};
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::rules::host_of;
use crate::environment::fault::{Fault, NodeIndex, PartitionKind, first_member};
use crate::environment::servers;
use crate::reports::text::{describe, word};
use crate::scenarios::plan::NamedWorkload;
use crate::scenarios::plan::one_failure::{breaks_one_link, harm_of};
use crate::simulation::check_phase::CONNECT_TIMEOUT;
use crate::simulation::{World, host_name};
use crate::workloads::named::keyspaces::RANGES;

/// The errors with which a node gives up a request.
const FAILURES: [ErrorKind; 7] = [
    ErrorKind::NoReplicas,
    ErrorKind::Timeout,
    ErrorKind::NoLeader,
    ErrorKind::TryAgain,
    ErrorKind::ReplyLost,
    ErrorKind::InvalidPeerReply,
    ErrorKind::Incomplete,
];

/// The timeout that the manual advises for clients.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// A broken link is relayed once an attempt to connect has timed out.
const RELAY_DELAY_MAX: Duration = Duration::from_millis(3_500);
/// During an outage, a node that has no replica of a shard may serve it this much later than another.
const LAG_MAX: Duration = Duration::from_millis(1_100);

/// The multi-master keyspace whose clients use the level `quorum`, and the commands of which it may repeat.
const MULTI_MASTER_NAME: &str = "model-5";
const READS: [&str; 8] =
    ["GET", "MGET", "EXISTS", "HGET", "HGETALL", "SMEMBERS", "SCARD", "ZSCORE"];

#[derive(Debug, Default)]
pub(crate) struct OneFailure {
    /// The first member of the harmed server. `None` before the first fault and in the check phase.
    harmed: Option<NodeIndex>,
    /// The time by which its faults have ended and its links have recovered.
    harmed_until_ns: u64,
    /// Its only fault is one broken link, so its own clients are covered too.
    has_only_broken_link: bool,
    /// The latest time in which it is down, paused or isolated.
    outage_ns: Range<u64>,
    /// When the first swap that was sent during that outage got its reply.
    served_ns: Option<u64>,
    /// When each other node last stopped being the harmed one.
    recovered_ns: BTreeMap<NodeIndex, u64>,
    /// The numbers of the protected keyspaces, each with the map epoch from which it is protected.
    protected: BTreeMap<u8, u64>,
}

impl OneFailure {
    pub(crate) fn harmed(&self) -> Option<NodeIndex> {
        self.harmed
    }

    pub(crate) fn protects(&self, keyspace: u8) -> bool {
        self.harmed.is_some() && self.protected.contains_key(&keyspace)
    }

    /// Returns whether the promise covers a request.
    fn covers(&self, node: NodeIndex, keyspace: u8, sent_ns: u64) -> bool {
        let node = first_member(node);
        let was_healthy = self.recovered_ns.get(&node).is_none_or(|ns| *ns <= sent_ns);
        let is_healthy = self.harmed != Some(node) || self.has_only_broken_link;
        self.protects(keyspace) && is_healthy && was_healthy
    }
}

/// Returns the fault to inject now, or `None` if it must wait.
pub(crate) fn admit(world: &World, fault: &Fault) -> Option<Fault> {
    if !world.plan.knobs.has_workload(NamedWorkload::OneFailure) || world.is_healed.get() {
        return Some(fault.clone());
    }
    let fault = fault.on_node(world.leader());
    let harmed = world.one_failure.borrow().harmed;
    let Some((node, lasts)) = harm_of(&fault, harmed.unwrap_or(world.plan.victim)) else {
        fail(world, format!("the plan has a fault that does not harm exactly one node: {fault}"));
        return None;
    };
    let node = first_member(node);
    if harmed.is_none() && !servers::are_ready(world) {
        return None;
    }

    let rules = world.rules.borrow();
    let now_ns = simulated::now_ns();
    let map = rules.map()?;
    let state = &mut *world.one_failure.borrow_mut();
    let caches = map.catalog().keyspaces().iter().filter(|entry| is_promised(entry));
    let is_recovered =
        state.harmed_until_ns <= now_ns && caches.clone().all(|it| is_whole(world, map, it));
    if is_recovered {
        state.recovered_ns.extend(harmed.map(|former| (former, now_ns)));
    } else if harmed != Some(node) {
        return None;
    }
    state.harmed = Some(node);
    state.has_only_broken_link = is_recovered && breaks_one_link(&fault);
    if is_outage(&fault) {
        state.outage_ns = now_ns..now_ns + lasts.as_nanos() as u64;
        state.served_ns = None;
    }
    state.harmed_until_ns =
        state.harmed_until_ns.max(now_ns + (lasts + CONNECT_TIMEOUT).as_nanos() as u64);
    let whole = caches.filter(|entry| is_whole(world, map, entry)).map(|entry| entry.number);
    let multi_master = map.catalog().named(MULTI_MASTER_NAME).filter(|entry| 3 <= entry.replicas);
    for number in whole.chain([0, RANGES]).chain(multi_master.map(|entry| entry.number)) {
        state.protected.entry(number).or_insert(map.epoch());
    }
    Some(fault)
}

fn is_outage(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Kill { .. }
            | Fault::Pause { .. }
            | Fault::Partition { cut: PartitionKind::Halves(_), .. }
    )
}

/// Returns whether a keyspace is a cache that survives one failure. The `small` ones are altered at random.
fn is_promised(entry: &KeyspaceEntry) -> bool {
    let is_replicated =
        entry.mode == Mode::PrimaryReplica && 1 < entry.replicas && entry.acks == Acks::Sync;
    is_replicated && !entry.name.starts_with("small-")
}

/// Returns whether all nodes have the newest map, and each replica of a cache is in sync and has its copy.
fn is_whole(world: &World, map: &PlacementMap, entry: &KeyspaceEntry) -> bool {
    let view_of = |node: NodeIndex| {
        let running = world.hosts[node].node.borrow().upgrade()?;
        (running.map_epoch() == map.epoch()).then(|| running.cache_shards(entry.number))
    };
    let Some(views) = (0..world.hosts.len()).map(view_of).collect::<Option<Vec<_>>>() else {
        return false;
    };
    entry.shards.iter().enumerate().all(|(index, shard)| {
        let Some(primary) = &shard.primary else { return false };
        let has_copy = |member| {
            let is_listed = member == primary.node || primary.in_sync.contains(member);
            is_listed && host_of(map, member).is_some_and(|node| views[node][index].1.is_some())
        };
        1 < shard.replicas.voters.len() && shard.replicas.voters.iter().copied().all(has_copy)
    })
}

pub(crate) fn check_map(world: &World, map: &PlacementMap) {
    let state = world.one_failure.borrow();
    let Some(harmed) = state.harmed else { return };
    for (id, entry, shard) in map.catalog().shards().filter(|(_, entry, _)| is_promised(entry)) {
        let since_epoch = state.protected.get(&entry.number).filter(|epoch| **epoch < map.epoch());
        let Some((since_epoch, primary)) = since_epoch.zip(shard.primary.as_ref()) else {
            continue;
        };
        let mut holders = primary.in_sync.voters.iter().chain([&primary.node]);
        let fault = if *since_epoch < primary.epoch && primary.inherited_epoch == 0 {
            "starts empty"
        } else if holders.all(|member| host_of(map, *member).map(first_member) == Some(harmed)) {
            "has no copy on a healthy node"
        } else {
            continue;
        };
        let name = &entry.name;
        let epoch = map.epoch();
        let harmed = host_name(harmed);
        return fail(
            world,
            format!(
                "shard {} of `{name}` {fault} at epoch {epoch}, and only {harmed} is harmed",
                id.shard
            ),
        );
    }
}

/// Must be called when a node deletes a key because it does not know the outcome of a transaction.
pub(crate) fn check_key_in_doubt(world: &World, key: &[u8]) {
    let state = world.one_failure.borrow();
    let rules = world.rules.borrow();
    let all = rules.map().into_iter().flat_map(|map| map.catalog().keyspaces());
    // The event does not name the keyspace.
    let are_protected =
        all.filter(|it| it.mode == Mode::PrimaryReplica).all(|it| state.protects(it.number));
    if state.harmed.is_some() && are_protected {
        fail(world, format!("a transaction has left {} in doubt", word(key)));
    }
}

/// Returns whether `node` is the harmed one, and a healthy node is the primary of a protected shard. No client
/// may then notice what `node` leaves out of its saved copy.
pub(crate) fn has_primary_elsewhere(world: &World, shard: ShardId, node: NodeIndex) -> bool {
    let state = world.one_failure.borrow();
    let rules = world.rules.borrow();
    let Some(map) = rules.map() else { return false };

    let is_protected =
        map.catalog().get(shard.keyspace).is_some_and(|it| state.protects(it.number));
    let primary = map.catalog().shard(shard).and_then(|shard| shard.primary.as_ref());
    let server = Some(first_member(node));
    let is_elsewhere =
        primary.is_some_and(|primary| host_of(map, primary.node).map(first_member) != server);
    state.harmed == server && is_protected && is_elsewhere
}

/// Checks the replies to a pipeline.
pub(crate) fn check_replies(world: &World, request: Request<'_>, replies: &[Reply]) {
    if let Some(error) = replies.iter().find_map(failure_in) {
        check_failed(world, request, &format!("got {}", describe(error)));
    }
}

/// A pipeline that a client has sent.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) node: NodeIndex,
    pub(crate) keyspace: u8,
    pub(crate) sent_ns: u64,
    pub(crate) commands: &'a str,
}

/// Fails the run if the promise covers a request that has failed.
pub(crate) fn check_failed(world: &World, request: Request<'_>, result: &str) {
    let Request { node, keyspace, sent_ns, commands } = request;
    let is_covered = world.one_failure.borrow().covers(node, keyspace, sent_ns);
    if is_covered && !commands.contains("EVENKEEL") && !may_write_remotely(world, request) {
        let sent = Duration::from_nanos(sent_ns);
        fail(
            world,
            format!("{} is healthy, but `{commands}`, sent at {sent:?}, {result}", host_name(node)),
        );
    }
}

/// Returns whether a pipeline may have another node make a multi-master write, which nobody can repeat.
fn may_write_remotely(world: &World, request: Request<'_>) -> bool {
    let rules = world.rules.borrow();
    let entry = rules.map().and_then(|map| map.catalog().numbered(request.keyspace));
    let is_partial = |entry: &KeyspaceEntry| usize::from(entry.replicas) < world.hosts.len();
    let is_read = |command: &str| READS.contains(&command.split(' ').next().unwrap_or_default());
    entry.is_some_and(|entry| entry.mode == Mode::MultiMaster && is_partial(entry))
        && !request.commands.split("; ").all(is_read)
}

/// Checks the time that a swap in `default` has taken until now.
pub(crate) fn check_delay(world: &World, node: NodeIndex, sent_ns: u64) {
    let now_ns = simulated::now_ns();
    let mut state = world.one_failure.borrow_mut();
    if !state.covers(node, 0, sent_ns) {
        return;
    }

    let is_in_outage = state.outage_ns.contains(&now_ns);
    if is_in_outage && state.outage_ns.contains(&sent_ns) {
        state.served_ns.get_or_insert(now_ns);
    }
    let served_ns = state.served_ns.filter(|_| is_in_outage);
    // Each lost answer adds a reply timeout.
    let awaits_relay =
        state.has_only_broken_link && !world.plan.knobs.has_point("node/answer-lost");
    let delay_max = if awaits_relay { RELAY_DELAY_MAX } else { DELAY_MAX };
    drop(state);

    let delay = Duration::from_nanos(now_ns - sent_ns);
    let lag = served_ns.map(|served_ns| Duration::from_nanos(now_ns - served_ns.max(sent_ns)));
    let fault = match lag {
        _ if delay_max < delay => format!("has taken {delay:?}"),
        Some(lag) if LAG_MAX < lag => {
            format!("has waited {lag:?} while other nodes served the shard")
        }
        _ => return,
    };
    let sent = Duration::from_nanos(sent_ns);
    fail(world, format!("{} is healthy, but a swap, sent at {sent:?}, {fault}", host_name(node)));
}

/// Must be called before the check phase isolates nodes.
pub(crate) fn finish(world: &World) {
    world.one_failure.borrow_mut().harmed = None;
}

fn failure_in(reply: &Reply) -> Option<&Reply> {
    match reply {
        Reply::Array(replies) => replies.iter().find_map(failure_in),
        _ => reply.error_kind().filter(|kind| FAILURES.contains(kind)).map(|_| reply),
    }
}

pub(crate) fn fail(world: &World, claim: String) {
    world.fail(NamedWorkload::OneFailure.oracle(), claim, Vec::new());
}
