//! The figures of the cluster, the keyspaces and the gateway.

use evenkeel_node::api::WhenFull;
use evenkeel_node::api::{KeyspaceInfo, KeyspaceShard, Mode, VERSION_SUPPORTED};

use crate::telemetry::figure::Source::{Keyspaces, Lines, Number, Samples, Text};
use crate::telemetry::figure::{Figure, KeyspaceSource as Each, field, unnamed};
use crate::telemetry::{info, probes, samples};

#[rustfmt::skip] // One line for the source, and one for the metric.
pub(super) const CLUSTER: &[Figure] = &[
    field("node_name", Text(|it| it.status.name.clone())),
    field("node_id", Text(|it| it.status.id.clone())),
    field("cluster_mode", Text(|it| info::cluster_mode(it).to_owned())),
    unnamed(Samples(samples::node))
        .gauge("evenkeel_node_info", "Always 1. The labels describe the node."),
    unnamed(Samples(|family, it| family.sample(&[], probes::readiness(it.shared).is_ok().into())))
        .gauge("evenkeel_ready", "1 if the readiness probe succeeds."),
    field("map_epoch", Number(|it| it.topology.epoch))
        .gauge("evenkeel_placement_epoch", "The version of the placement map."),
    field("cluster_version", Number(|it| it.cluster_version.into()))
        .gauge("evenkeel_cluster_version", "The cluster version, which every member supports."),
    field("cluster_version_supported", Number(|_| VERSION_SUPPORTED.into()))
        .gauge("evenkeel_cluster_version_supported", "The highest cluster version that this node supports."),
    field("members", Number(|it| it.topology.members.len() as u64))
        .gauge("evenkeel_members", "Nodes in the cluster."),
    field("members_connected", Number(|it| it.topology.members.iter().filter(|it| it.connected).count() as u64))
        .gauge("evenkeel_members_connected", "Members that this node is connected to, including itself."),
    unnamed(Samples(samples::members))
        .gauge("evenkeel_member_up", "1 if this node is connected to the member."),
    unnamed(Samples(samples::liveness))
        .gauge("evenkeel_member_liveness", "1 for the state that gossip gives the member."),
    field("node_ready", Number(|it| it.is_node_ready.into()))
        .gauge("evenkeel_node_ready", "1 if the node has its data and reaches a majority of the members or of the placement voters."),
    field("conditions", Number(|it| it.conditions.len() as u64)),
    unnamed(Lines(info::conditions)),
    unnamed(Samples(samples::conditions))
        .gauge("evenkeel_conditions", "Active conditions of a kind."),
    unnamed(Lines(info::colocations)),
    field("colocations_separable", Number(|it| it.colocations.iter().map(|it| it.separable as u64).sum()))
        .gauge("evenkeel_colocations_separable", "How often replicas of a shard share a zone or a host although a balance would separate them."),
    field("rebalancer_state", Text(|it| it.rebalancer.state.name().to_owned())),
    unnamed(Samples(samples::rebalancer))
        .gauge("evenkeel_rebalancer_state", "1 for the current state of the rebalancer."),
    field("rebalancer_shards_moving", Number(|it| it.rebalancer.moving))
        .gauge("evenkeel_rebalancer_shards_moving", "Shards whose replicas are being copied, according to the rebalancer."),
    field("rebalancer_shards_pending", Number(|it| it.rebalancer.pending))
        .gauge("evenkeel_rebalancer_shards_pending", "Shards that the rebalancer will move or give another leader."),
    field("rebalancer_shards_blocked", Number(|it| it.rebalancer.blocked))
        .gauge("evenkeel_rebalancer_shards_blocked", "Shards that the rebalancer should move and cannot."),
    field("fill_leases", Number(|it| it.leases.granted.get()))
        .counter("evenkeel_fill_leases_total", "Leases to fill a key that this node has granted."),
    field("fill_leases_dropped", Number(|it| it.leases.dropped.get()))
        .counter("evenkeel_fill_leases_dropped_total", "Such leases that ended early because their table was full."),
    field("fills", Number(|it| it.leases.filled.get()))
        .counter("evenkeel_fills_total", "Values that were stored under a lease."),
    field("fills_refused", Number(|it| it.leases.refused.get()))
        .counter("evenkeel_fills_refused_total", "Values that were not stored because their lease had ended."),
    field("transaction_commits", Number(|it| it.transactions.commits))
        .counter("evenkeel_transaction_commits_total", "Transactions with writes that this node has coordinated and committed."),
    field("transaction_conflicts", Number(|it| it.transactions.conflicts))
        .counter("evenkeel_transaction_conflicts_total", "Attempts at a transaction that this node has repeated after a conflict."),
    field("transaction_resolved", Number(|it| it.transactions.resolved))
        .counter("evenkeel_transaction_resolved_total", "Intents that this node has finished in place of their coordinators."),
    field("transaction_in_doubt", Number(|it| it.transactions.in_doubt))
        .counter("evenkeel_transaction_in_doubt_total", "Transactions in primary-replica keyspaces whose keys this node has deleted because their outcome was lost."),
    field("transaction_intents", Number(|it| it.transactions.intents))
        .gauge("evenkeel_transaction_intents", "Prepared transactions that lock keys in the shards that this node leads."),
    field("transaction_decisions", Number(|it| it.transactions.decisions))
        .gauge("evenkeel_transaction_decisions", "Commits that the shards which this node leads remember for other shards."),
    field("shards", Number(|it| it.status.shard_count as u64)),
    field("shards_led", Number(|it| it.status.shards_led as u64)),
    field("shards_with_leader", Number(|it| it.status.shards_with_leader as u64)),
    field("shards_loading", Number(|it| it.status.shards_loading as u64))
        .gauge("evenkeel_shards_loading", "Shards that are not loaded yet after a restart."),
    field("shards_in_repair", Number(|it| it.status.shards_in_repair as u64))
        .gauge("evenkeel_shards_in_repair", "Shards in which this node cannot vote until its log is repaired."),
    field("shards_changing_voters", Number(|it| it.voter_change_count as u64))
        .gauge("evenkeel_shards_changing_voters", "Shards of this node whose last change of voters it has not applied yet."),
    field("lag_max", Number(|it| it.status.lag_max))
        .gauge("evenkeel_replication_lag_entries", "The most log entries that a follower lacks, over the Paxos and Raft shards that this node leads."),
    field("leader_changes", Number(|it| it.status.leader_changes))
        .counter("evenkeel_leader_changes_total", "Leaderships that this node gained or lost."),
    unnamed(Samples(|family, it| family.sample(&[], it.node.elections_started)))
        .counter("evenkeel_elections_started_total", "Times that a replica on this node became a candidate."),
    unnamed(Samples(|family, it| family.sample(&[], it.node.elections_won)))
        .counter("evenkeel_elections_won_total", "Times that a replica on this node became a leader."),
    field("proposals", Number(|it| it.status.proposals))
        .counter("evenkeel_proposals_total", "Writes that this node proposed as a leader."),
    field("forwarded", Number(|it| it.status.forwarded))
        .counter("evenkeel_forwarded_requests_total", "Requests forwarded to a leader or a primary on another node."),
    field("forwards_awaited", Number(|it| it.status.forwards_awaited as u64))
        .gauge("evenkeel_forwarded_requests_in_flight", "Requests to other nodes that are in flight."),
    field("replica_reads", Number(|it| it.status.replica_reads))
        .counter("evenkeel_replica_reads_total", "Reads that this node answered as a follower."),
    field("replica_reads_at_once", Number(|it| it.status.replica_reads_at_once))
        .counter("evenkeel_replica_reads_local_total", "Replica reads answered without contacting the leader."),
    field("replica_questions", Number(|it| it.status.read_index_requests))
        .counter("evenkeel_read_index_requests_total", "ReadIndex requests sent to leaders."),
    field("clock_alarms", Number(|it| it.status.clock_alarms))
        .counter("evenkeel_clock_alarms_total", "Times that a peer's clock rate differed from this node's by more than leases allow."),
    field("time_ahead_ms", Number(|it| it.time_ahead_ms))
        .gauge("evenkeel_time_ahead_seconds", "How far the time of any shard is ahead of the wall clock.").milliseconds(),
    field("writes_awaited", Number(|it| it.status.writes_awaited as u64))
        .gauge("evenkeel_writes_in_flight", "Writes from this node's clients that are in flight."),
    field("snapshots_held", Number(|it| it.status.snapshots_held as u64))
        .gauge("evenkeel_snapshots_held", "Snapshots that this node holds for backups."),
    field("snapshots_sent", Number(|it| it.status.snapshots_sent))
        .counter("evenkeel_snapshots_sent_total", "Snapshot transfers to followers that this node started."),
    field("snapshots_installed", Number(|it| it.status.snapshots_installed))
        .counter("evenkeel_snapshots_installed_total", "Snapshots that this node received and installed."),
    field("snapshots_arriving", Number(|it| it.status.snapshots_arriving as u64))
        .gauge("evenkeel_snapshots_receiving", "Snapshots that this node is receiving."),
    field("snapshots_arrived_bytes", Number(|it| it.status.snapshots_arrived_bytes))
        .gauge("evenkeel_snapshots_receiving_bytes", "Bytes received so far for the snapshots that this node is receiving."),
];

#[rustfmt::skip]
pub(super) const MULTI_MASTER: &[Figure] = &[
    unnamed(Number(|it| it.multi_master.sibling_reads))
        .counter("evenkeel_multi_master_sibling_reads_total", "Reads that found concurrent versions of a key."),
    field("multi_master_read_repairs", Number(|it| it.multi_master.read_repairs))
        .counter("evenkeel_multi_master_read_repairs_total", "Times that a read updated an outdated replica."),
    field("multi_master_hints", Number(|it| it.multi_master.hints))
        .gauge("evenkeel_multi_master_hints", "Writes that wait for a replica to return."),
    field("multi_master_hint_bytes", Number(|it| it.multi_master.hint_bytes))
        .gauge("evenkeel_multi_master_hint_bytes", "The size of the writes that wait for a replica to return."),
    field("multi_master_hints_delivered", Number(|it| it.multi_master.hints_delivered))
        .counter("evenkeel_multi_master_hints_delivered_total", "Hints that a replica acknowledged."),
    field("multi_master_hints_dropped", Number(|it| it.multi_master.hints_dropped))
        .counter("evenkeel_multi_master_hints_dropped_total", "Hints that exceeded the budget or became obsolete."),
    field("multi_master_repair_rounds", Number(|it| it.multi_master.repair_rounds))
        .counter("evenkeel_multi_master_repair_rounds_total", "Completed anti-entropy exchanges with another replica."),
    field("multi_master_keys_repaired", Number(|it| it.multi_master.keys_repaired))
        .counter("evenkeel_multi_master_keys_repaired_total", "Keys that anti-entropy sent or received."),
    field("multi_master_tombstones", Number(|it| it.multi_master.tombstones))
        .gauge("evenkeel_multi_master_tombstones", "Stored keys that are deleted or have expired."),
    field("multi_master_tombstones_purged", Number(|it| it.multi_master.tombstones_purged))
        .counter("evenkeel_multi_master_tombstones_purged_total", "Tombstones removed from storage."),
];

#[rustfmt::skip]
pub(super) const KEYSPACES: &[Figure] = &[
    unnamed(Samples(samples::keyspaces))
        .gauge("evenkeel_keyspace_info", "Always 1. The labels describe the keyspace."),
    unnamed(Keyspaces(KEYSPACE)),
];

#[rustfmt::skip]
const KEYSPACE: &[Figure<Each>] = &[
    field("name", Each::Text(|it| it.status.name.clone())),
    field("keys", Each::Number(|it| it.status.keys))
        .gauge("evenkeel_keyspace_keys", "Keys on this node, including those of shards that it follows."),
    unnamed(Each::Number(|it| it.status.volatile_keys))
        .gauge("evenkeel_keyspace_expiring_keys", "Keys on this node that have a TTL."),
    field("bytes_used", Each::Number(|it| it.status.bytes_used))
        .gauge("evenkeel_keyspace_memory_used_bytes", "Memory that the keyspace uses."),
    field("bytes_max", Each::Number(|it| it.status.bytes_max))
        .gauge("evenkeel_keyspace_memory_limit_bytes", "The memory budget of the keyspace."),
    field("hits", Each::Number(|it| it.status.hits))
        .counter("evenkeel_keyspace_hits_total", "Lookups that found their key."),
    field("misses", Each::Number(|it| it.status.misses))
        .counter("evenkeel_keyspace_misses_total", "Lookups that did not find their key."),
    field("evicted", Each::Number(|it| it.status.evicted))
        .counter("evenkeel_keyspace_evictions_total", "Keys evicted or, in a durable keyspace, values evicted from memory."),
    field("expired", Each::Number(|it| it.status.expired))
        .counter("evenkeel_keyspace_expirations_total", "Keys removed because they expired."),
    field("eviction", Each::Text(|it| it.status.eviction.to_owned())),
    field("eviction_now", Each::Text(|it| it.status.eviction_now.to_owned())),
    field("expiry_lag_ms_p50", Each::Number(|it| it.status.expiry_lag_ms[0])),
    field("expiry_lag_ms_p99", Each::Number(|it| it.status.expiry_lag_ms[1])),
    field("expiry_lag_ms_max", Each::Number(|it| it.status.expiry_lag_ms[2]))
        .gauge("evenkeel_keyspace_expiry_lag_max_seconds", "The longest time from a key's expiry to its removal since the start.").milliseconds(),
    field("replication", Each::Text(|it| it.mode.to_string())),
    field("evicted_keys", Each::Number(|it| it.evicted_keys))
        .counter("evenkeel_keyspace_evicted_keys_total", "Keys that this node's copies have lost to eviction."),
    field("eviction_age_ms", Each::Optional(|it| it.eviction_age_ms))
        .gauge("evenkeel_keyspace_eviction_age_seconds", "In a cache on disk, how long before their eviction the latest evicted keys were written.").milliseconds(),
    unnamed(Each::Optional(|it| Some((it.when_full? == WhenFull::Evict).into())))
        .gauge("evenkeel_keyspace_evicts_when_full", "In a Paxos or Raft keyspace, 1 with `when_full: evict`, and otherwise 0."),
    unnamed(Each::OnNode(|it, _| Some(it.shards.len())))
        .gauge("evenkeel_keyspace_shards", "Shards of the keyspace."),
    unnamed(Each::OnNode(|it, me| Some(it.shards.iter().filter(|it| it.replicas.iter().any(|name| name == me)).count())))
        .gauge("evenkeel_keyspace_replicas", "Shards of which this node should hold a replica."),
    unnamed(Each::OnNode(|it, me| count_led(it, |shard| shard.leader.as_deref() == Some(me))))
        .gauge("evenkeel_keyspace_shards_led", "Shards whose leader or primary is this node."),
    unnamed(Each::OnNode(|it, _| count_led(it, |shard| shard.leader.is_none())))
        .gauge("evenkeel_keyspace_shards_leaderless", "Shards for which this node knows no leader or primary."),
];

#[rustfmt::skip]
pub(super) const GATEWAY: &[Figure] = &[
    unnamed(Samples(samples::requests))
        .counter("evenkeel_requests_total", "Completed requests, including those that failed."),
    unnamed(Samples(samples::request_errors))
        .counter("evenkeel_request_errors_total", "Requests that failed."),
    unnamed(Samples(samples::request_durations))
        .histogram("evenkeel_request_duration_seconds", "The time from the start of a request until its result is ready."),
    unnamed(Samples(samples::denials))
        .counter("evenkeel_denials_total", "Connections and requests refused by the firewall or by access control."),
    unnamed(Samples(samples::certificate_expiries))
        .gauge("evenkeel_certificate_expiry_timestamp_seconds", "When a TLS certificate expires, in Unix seconds."),
    unnamed(Samples(samples::dropped_log_lines))
        .counter("evenkeel_logging_dropped_lines_total", "Log lines dropped because their sink was slow or had failed."),
];

/// Counts shards of a keyspace, if its shards have leaders or primaries.
fn count_led(keyspace: &KeyspaceInfo, filter: impl Fn(&&KeyspaceShard) -> bool) -> Option<usize> {
    let has_leaders = matches!(keyspace.mode, Mode::Paxos | Mode::Raft | Mode::PrimaryReplica);
    has_leaders.then(|| keyspace.shards.iter().filter(filter).count())
}

#[rustfmt::skip]
pub(super) const RELAYS: &[Figure] = &[
    field("members_relayed", Number(|it| it.relayed_member_count as u64))
        .gauge("evenkeel_members_relayed", "Members that this node reaches only through a third node, because the link is broken."),
];
