//! Checks that a node without keys and clients keeps nothing. The list of its tables is derived from its
//! types (see `evenkeel_node::tables`), and its tasks are counted by the file that spawns them.
//!
//! **Invariant.** A table may not exceed its size at a node's first start, unless `ALLOWANCES` has it.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_runtime::simulated;

use self::Allowance::{
    Fixed, LastBatches, PerKeyspace, PerMember, PerMemberAndShard, PerRecord, PerSegment, PerShard,
};
use crate::environment::fault::NodeIndex;
use crate::reports::text::word;
use crate::simulation::{World, host_name};
use crate::workloads::commands::clock_error_ms;

/// An abandoned backup snapshot is held for 30 seconds of the node's clock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(70);
/// A prime number of milliseconds, so that no periodic task runs at every poll.
const POLL_INTERVAL: Duration = Duration::from_millis(499);
/// No log entry takes fewer bytes, with its record's header.
const ENTRY_SIZE_MIN: usize = 32;

/// How far a table may grow for good.
#[derive(Clone, Copy)]
enum Allowance {
    /// By this many elements for each member, and for each one that it has replaced.
    PerMember(usize),
    /// By this many elements for each shard of any keyspace.
    PerShard(usize),
    /// By this many elements for each pair of those.
    PerMemberAndShard(usize),
    PerKeyspace(usize),
    /// By this many elements for each segment of the log.
    PerSegment(usize),
    /// By one element for each record that the log's segments can hold.
    PerRecord,
    /// By one element for each shard, and one for each entry of its last batch, whose commit no record shows.
    LastBatches,
    /// By this many elements, which is usually a constant of the product.
    Fixed(usize),
}

/// The tables that an idle node keeps, by the ends of their names.
const ALLOWANCES: &[(Allowance, &str)] = &[
    // Links, and what a node knows about each peer.
    (PerMember(1), "Peers.bootstrap_tokens SendQueue.batches Calls.turns RollbackGuard.0"),
    (PerMember(1), "Detector.members Detector.timers Claims.0 Summaries.received Outbox.streams"),
    (PerMember(1), "Replies.last_hops Server.latest ValueSizes.by_node Reports.readiness"),
    (PerMember(2), "KnownMembers.recorded Addresses.configured ReportTable.entries"),
    // What a node has for each keyspace and shard.
    (PerShard(1), "multi_master/mod.rs MultiMaster.replicas Replica.shards MemoryKeyspaces.stores"),
    (PerShard(1), "NodeContext.keyspaces OpenKeyspace.intervals Stores.others Groups.others"),
    (PerShard(1), "Host.keyspaces Keyspace.terms Expiry.cursors server/background.rs"),
    (PerShard(1), "ChangeFeed.generations ChangeFeed.swept_ms LeaderReports.reported"),
    (PerShard(1), "PeerHealth.commits GroupClient.client_sessions SplitProgress.moved"),
    (PerShard(1), "eviction/mod.rs EvictionState.paused_until_us"),
    (PerShard(8), "Report.led"),
    (PerMemberAndShard(1), "SendQueue.last Repeats.0"),
    (PerMemberAndShard(2), "Receipts.by_shard"),
    // A follower of an idle shard keeps a deposed leader's entries until they are overwritten.
    (PerShard(2), "Unapplied.locations"),
    // Arrays of a fixed length, and tables by hash slot.
    (PerKeyspace(16_384), "Replica.leaves KeyAges.absences StateMachine.delete_watermarks"),
    (PerKeyspace(4_096), "Uncommitted.written"),
    (PerKeyspace(1_024), "Replica.locks"),
    (Fixed(11), "MemoryQueues.checked_us"),
    // One element for each kind of subscription.
    (PerMember(7), "Table.counts"),
    // Settings, statistics and reports. For a type, this is the number of its values.
    (Fixed(1), "::SettingsTable ::WarmRestartOptions ::NodeConfig ::PeerSecurity ::Authenticator"),
    (Fixed(1), "::FirewallOptions ::Acceptors ::RunInfo ::RequestMetrics ::SlowLog ::Watchdog"),
    (Fixed(1), "topology::Cache ::ClientLoad"),
    (PerShard(1), "::KeySamples ::Bounds Placement.colocations"),
    (PerMember(1), "peer_health::Report report_gossip::Report membership::Readiness"),
    (PerMember(4), "ConditionTracker.tracked"),
    (Fixed(64), "Sentinel.asked_names"),
    (Fixed(65), "Metrics.errors"),
    (Fixed(256), "RecentEvents.events"),
    // Caches that only a new entry shortens.
    (Fixed(65_536), "Pool.places Pool.by_text Pool.shares Share.sources Firewall.addresses"),
    (PerKeyspace(256), "Calls.recent_writes"),
    (PerShard(256), "Locks.released"),
    (PerShard(1_024), "Sessions.sessions"),
    // The backups of the last minute, and their snapshots.
    (Fixed(32), "Keepalives.0 Chains.0 ranges::Chain"),
    (PerShard(8), "Group.views Group.cursors"),
    // The replies to each sender's last writes, which no later request has acknowledged.
    (PerMemberAndShard(64), "Session.applied SenderReceipts.receipts"),
    // The scrubber tries a segment that it could not repair again only after ten minutes.
    (PerSegment(1), "Damage.unrepaired Scrubber.harmless"),
    // Half-open connections stay, because the simulated network has no TCP keepalive.
    (PerMember(16), "transport/listener.rs"),
    // The retained log, and the tasks that serve deadlines.
    (PerRecord, "EntryLocations.locations"),
    (LastBatches, "Uncommitted.groups"),
    (PerShard(64), "EntryLocations.terms"),
    (Fixed(8), "src/deadlines.rs"),
];

/// The tables with one element for each peer. At a node's first start, further members have yet to join.
const PER_PEER: &str = "transport/link.rs Broker.streams Peers.by_name Peers.by_replica Peers.links Peers.member_links";

pub(crate) type Sizes = BTreeMap<&'static str, usize>;

/// Call when a node has started with an empty disk.
pub(crate) fn record_initial(world: &World, node: NodeIndex) {
    let initial = &mut *world.initial_sizes.borrow_mut();
    for (name, size) in sizes(world, node) {
        let known = initial.entry(name).or_default();
        *known = size.max(*known);
    }
}

pub(super) async fn check(world: &World) {
    let deadline_ns = simulated::now_ns() + RELEASE_TIMEOUT.as_nanos() as u64;
    // Periodic work briefly uses tables too, so each node and table need be empty only once.
    let mut left = Vec::from_iter((0..world.hosts.len()).map(|node| excess(world, node)));
    while let Some(node) = left.iter().position(|tables| !tables.is_empty()) {
        if deadline_ns < simulated::now_ns() {
            let list = Vec::from_iter(left[node].values().map(String::as_str)).join("; ");
            let keys = [stored_keys(world, node), cached_keys(world, node)].concat().join(" ");
            let claim = format!(
                "{} still has, {RELEASE_TIMEOUT:?} after its last key and client: {list} {keys}",
                host_name(node)
            );
            return world.fail_node("bounds", claim, node);
        }
        simulated::sleep_true(POLL_INTERVAL).await;
        for (node, tables) in left.iter_mut().enumerate().filter(|(_, it)| !it.is_empty()) {
            let mut now = excess(world, node);
            now.retain(|name, _| tables.contains_key(name));
            *tables = now;
        }
    }
}

/// Describes the first keys that a node has in each shard with a log.
fn stored_keys(world: &World, node: NodeIndex) -> Vec<String> {
    let Some(running) = world.hosts[node].node.borrow().upgrade() else { return Vec::new() };
    let mut lines = Vec::new();
    for (group, state) in running.durable_state() {
        let keys = state.keys.values().flat_map(|at_rank| &at_rank.named).take(3);
        lines.extend(
            keys.map(|(key, state)| format!("({} in group {group}, {state:?})", word(key))),
        );
    }
    lines
}

/// Describes the first keys that a node has in each shard of a primary-replica keyspace.
fn cached_keys(world: &World, node: NodeIndex) -> Vec<String> {
    let Some(running) = world.hosts[node].node.borrow().upgrade() else { return Vec::new() };
    let mut lines = Vec::new();
    for info in running.keyspaces() {
        let shards = info.id.map(KeyspaceId).into_iter().flat_map(|keyspace| {
            (0..info.shards.len() as u16).map(move |shard| ShardId { keyspace, shard })
        });
        for items in shards.filter_map(|shard| running.cached_items(shard)) {
            lines.extend(items.iter().take(3).map(|(key, (_, expires_at_ms))| {
                format!("({} in `{}`, expiry {expires_at_ms})", word(key), info.name)
            }));
        }
    }
    lines
}

fn sizes(world: &World, node: NodeIndex) -> Sizes {
    let gateway = world.hosts[node].gateway.borrow().upgrade();
    let mut sizes = gateway.map(|gateway| gateway.table_sizes()).unwrap_or_default();
    sizes.extend(simulated::task_counts(world.id(node)));
    sizes
}

/// Describes each of a node's tables that is too large.
fn excess(world: &World, node: NodeIndex) -> BTreeMap<&'static str, String> {
    let Some(running) = world.hosts[node].node.borrow().upgrade() else { return BTreeMap::new() };
    let shard_count: usize = running.keyspaces().iter().map(|it| it.shards.len().max(1)).sum();
    let keyspace_count = running.keyspaces().len();
    let segment_count = running.status().log_segments as usize;
    // With a knob of 0, the node derives small segments from the size of its log.
    let segment_size = (world.plan.knobs.segment_size as usize).max(128 << 10);
    let member_count: usize = world.hosts.iter().map(|host| host.disk_count.get()).sum();
    let initial = world.initial_sizes.borrow();
    let has_far_clock = RELEASE_TIMEOUT / 4 < Duration::from_millis(clock_error_ms(&world.plan));
    let describe = |(name, size): (&'static str, usize)| {
        let is_listed = |names: &str| names.split(' ').any(|end| name.ends_with(end));
        let allowance = ALLOWANCES.iter().find(|(_, names)| is_listed(names));
        let growth = match allowance.map(|(allowance, _)| *allowance) {
            Some(PerMember(count)) => count * member_count,
            Some(PerShard(count)) => count * shard_count,
            Some(PerMemberAndShard(count)) => count * member_count * shard_count,
            Some(PerKeyspace(count)) => count * keyspace_count,
            Some(PerSegment(count)) => count * segment_count,
            Some(PerRecord) => segment_count * segment_size / ENTRY_SIZE_MIN,
            Some(LastBatches) => shard_count + world.rules.borrow().last_batches_len(node),
            Some(Fixed(count)) => count,
            // Each replica of a cached key lets it expire by its own clock.
            None if name.ends_with("LocalCache.store") && has_far_clock => return None,
            None if is_listed(PER_PEER) => world.hosts.len() - world.plan.server_count(),
            None => 0,
        };
        let limit = initial.get(name).unwrap_or(&0) + growth;
        let short = name.trim_start_matches("evenkeel_");
        let text = if name.ends_with(".rs") {
            format!("{size} tasks from {name}, at most {limit} expected")
        } else if name.contains('.') || allowance.is_some() {
            format!("{size} elements in `{short}`, at most {limit} expected")
        } else {
            format!("{size} values of `{short}`, which needs `#[derive(evenkeel_derive::Tables)]`")
        };
        let is_unlisted_type = !name.contains('.') && allowance.is_none();
        (limit < size || is_unlisted_type).then_some((name, text))
    };
    sizes(world, node).into_iter().filter_map(describe).collect()
}
