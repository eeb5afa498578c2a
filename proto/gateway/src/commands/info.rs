//! Formats the reply to `INFO`, with the section and field names that Redis clients and exporters
//! expect.
//!
//! The output is a pure function of `InfoData`.

use std::cell::Cell;
use std::fmt::Write;
use std::net::SocketAddr;

use evenkeel_node::api::{
    Condition, ConditionKind, KeyspaceInfo, KeyspaceStatus, MemoryUsage, MultiMasterStatus,
    NodeStatus, Topology,
};
use evenkeel_runtime::random_u64;

use crate::commands::admin;
use crate::metrics::Metrics;
use crate::process::Usage;
use crate::settings;

/// The version of Redis whose command set and reply shapes this server follows.
pub(crate) const REDIS_VERSION: &str = "7.2.4";
/// This server's own version.
pub(crate) const EVENKEEL_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The inputs of `INFO`.
pub(crate) struct InfoData<'a> {
    pub(crate) status: &'a NodeStatus,
    pub(crate) keyspaces: &'a [KeyspaceInfo],
    pub(crate) cluster_version: u32,
    pub(crate) multi_master: &'a MultiMasterStatus,
    pub(crate) topology: &'a Topology,
    pub(crate) conditions: &'a [Condition],
    pub(crate) time_ahead_ms: u64,
    pub(crate) run: &'a RunInfo,
    pub(crate) metrics: &'a Metrics,
    /// The name of each entry in `metrics.commands`.
    pub(crate) command_names: &'a [&'static str],
    pub(crate) usage: Usage,
    pub(crate) listen: SocketAddr,
    pub(crate) connection_count_max: usize,
    pub(crate) wall_ms: u64,
    pub(crate) uptime_us: u64,
    /// The largest output buffer of any client, in bytes.
    pub(crate) client_output_max: usize,
    /// The largest query buffer of any client, in bytes.
    pub(crate) client_query_max: usize,
}

/// What `INFO` reports about the current run of the process.
pub(crate) struct RunInfo {
    /// 40 random hexadecimal digits. Clients and exporters detect a restart by a change of them.
    id: String,
    allocator: Cell<&'static str>,
    /// The highest `used_memory` so far, in bytes.
    memory_peak: Cell<u64>,
    /// The most memory that the process can use, in bytes, or 0 if that is unknown.
    memory_limit: Cell<u64>,
}

impl RunInfo {
    pub(crate) fn new() -> RunInfo {
        let id = format!("{:016x}{:016x}{:08x}", random_u64(), random_u64(), random_u64() as u32);
        RunInfo {
            id,
            allocator: Cell::new("system"),
            memory_peak: Cell::default(),
            memory_limit: Cell::default(),
        }
    }

    pub(crate) fn set_allocator(&self, name: &'static str) {
        self.allocator.set(name);
    }

    pub(crate) fn set_memory_limit(&self, bytes: u64) {
        self.memory_limit.set(bytes);
    }

    /// Updates the peak with the keyspaces' usage and the current client buffers.
    pub(crate) fn record_memory(&self, keyspaces: MemoryUsage, metrics: &Metrics) {
        let used = keyspaces.bytes + buffer_bytes(metrics);
        self.memory_peak.update(|peak| peak.max(used).max(keyspaces.bytes_peak));
    }
}

type Section = fn(&mut Text, &InfoData<'_>);

/// All sections, in the same order as in Redis. The flag marks the sections that `INFO` shows by
/// default.
static SECTIONS: &[(&str, bool, Section)] = &[
    ("Server", true, server),
    ("Clients", true, clients),
    ("Memory", true, memory),
    ("Persistence", true, persistence),
    ("Stats", true, stats),
    ("Replication", true, replication),
    ("CPU", true, cpu),
    ("Modules", true, |_, _| ()),
    ("Commandstats", false, command_stats),
    ("Errorstats", true, error_stats),
    ("Cluster", true, cluster),
    ("Keyspace", true, keyspace),
    ("Evenkeel", true, evenkeel),
];

/// Returns the text of the requested sections, or of the default sections if none is requested.
/// Names are case-insensitive.
pub(crate) fn info<'a>(
    data: &InfoData<'_>,
    wanted: impl Iterator<Item = &'a [u8]> + Clone,
) -> String {
    let use_defaults = wanted.clone().next().is_none()
        || wanted.clone().any(|name| name.eq_ignore_ascii_case(b"default"));
    let all = wanted
        .clone()
        .any(|name| name.eq_ignore_ascii_case(b"all") || name.eq_ignore_ascii_case(b"everything"));
    let mut text = Text(String::with_capacity(4096));
    for (name, is_default, section) in SECTIONS {
        let named = wanted.clone().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
        if all || named || (use_defaults && *is_default) {
            text.heading(name);
            section(&mut text, data);
        }
    }
    text.0
}

/// Builds lines of the form `name:value`.
struct Text(String);

impl Text {
    fn heading(&mut self, name: &str) {
        if !self.0.is_empty() {
            self.0.push_str("\r\n");
        }
        let _infallible = write!(self.0, "# {name}\r\n");
    }

    fn line(&mut self, name: &str, value: impl std::fmt::Display) {
        let _infallible = write!(self.0, "{name}:{value}\r\n");
    }
}

fn server(text: &mut Text, data: &InfoData<'_>) {
    let uptime_s = data.uptime_us / 1_000_000;
    text.line("redis_version", REDIS_VERSION);
    text.line("evenkeel_version", EVENKEEL_VERSION);
    text.line("server_name", "evenkeel");
    text.line("redis_mode", if data.topology.redirect { "cluster" } else { "standalone" });
    text.line("os", std::env::consts::OS);
    text.line("arch_bits", usize::BITS);
    text.line("process_id", data.usage.process_id);
    text.line("run_id", &data.run.id);
    text.line("tcp_port", data.listen.port());
    text.line("server_time_usec", data.wall_ms * 1000);
    text.line("uptime_in_seconds", uptime_s);
    text.line("uptime_in_days", uptime_s / 86_400);
    text.line("hz", 10);
    text.line("executable", "evenkeel");
    text.line("config_file", "");
}

fn clients(text: &mut Text, data: &InfoData<'_>) {
    text.line("connected_clients", data.metrics.connections_open.get());
    text.line("cluster_connections", data.topology.members.len().saturating_sub(1));
    text.line("maxclients", data.connection_count_max);
    text.line("client_recent_max_input_buffer", data.client_query_max);
    text.line("client_recent_max_output_buffer", data.client_output_max);
    text.line("blocked_clients", 0);
    text.line("tracking_clients", 0);
    text.line("pending_commands", data.metrics.commands_pending.get());
}

fn memory(text: &mut Text, data: &InfoData<'_>) {
    let sum = |field: fn(&KeyspaceStatus) -> u64| {
        data.keyspaces.iter().map(|it| field(&it.status)).fold(0, u64::saturating_add)
    };
    let data_bytes: u64 = sum(|keyspace| keyspace.bytes_used);
    let data_bytes_max: u64 = sum(|keyspace| keyspace.bytes_max);
    let buffers = buffer_bytes(data.metrics);
    let used = data_bytes + buffers;
    let resident = data.usage.resident_bytes;
    text.line("used_memory", used);
    text.line("used_memory_human", human(used));
    text.line("used_memory_rss", resident);
    text.line("used_memory_rss_human", human(resident));
    let peak = data.run.memory_peak.get().max(used);
    text.line("used_memory_peak", peak);
    text.line("used_memory_peak_human", human(peak));
    text.line("used_memory_dataset", data_bytes);
    text.line("used_memory_overhead", buffers);
    text.line("total_system_memory", data.run.memory_limit.get());
    text.line("used_memory_lua", 0);
    text.line("used_memory_scripts", 0);
    text.line("maxmemory", data_bytes_max);
    text.line("maxmemory_human", human(data_bytes_max));
    text.line("maxmemory_policy", settings::policy_name(data.status));
    let ratio = if used == 0 { 0.0 } else { resident as f64 / used as f64 };
    text.line("mem_fragmentation_ratio", format_args!("{ratio:.2}"));
    text.line("mem_clients_normal", buffers);
    text.line("mem_allocator", data.run.allocator.get());
    text.line("lazyfree_pending_objects", 0);
}

fn buffer_bytes(metrics: &Metrics) -> u64 {
    metrics.query_bytes.get() + metrics.output_bytes.get()
}

fn persistence(text: &mut Text, data: &InfoData<'_>) {
    text.line("loading", 0);
    // Report this as `async_loading`. Clients wait while `loading` is set, but every key is already
    // available.
    text.line("async_loading", u8::from(0 < data.status.shards_loading));
    text.line("rdb_changes_since_last_save", 0);
    text.line("rdb_bgsave_in_progress", 0);
    text.line("rdb_last_save_time", started_s(data));
    text.line("rdb_last_bgsave_status", "ok");
    text.line("rdb_last_bgsave_time_sec", -1);
    text.line("rdb_current_bgsave_time_sec", -1);
    text.line("aof_enabled", 1);
    text.line("aof_rewrite_in_progress", 0);
    text.line("aof_rewrite_scheduled", 0);
    text.line("aof_last_rewrite_time_sec", -1);
    text.line("aof_current_rewrite_time_sec", -1);
    text.line("aof_last_bgrewrite_status", "ok");
    let cannot_write = data.conditions.iter().any(|condition| {
        matches!(condition.kind, ConditionKind::DiskFull | ConditionKind::DiskStalled)
    });
    text.line("aof_last_write_status", if cannot_write { "err" } else { "ok" });
    text.line("aof_current_size", data.status.log_bytes);
}

fn stats(text: &mut Text, data: &InfoData<'_>) {
    let metrics = data.metrics;
    let sum = |field: fn(&KeyspaceStatus) -> u64| -> u64 {
        data.keyspaces.iter().map(|it| field(&it.status)).fold(0, u64::saturating_add)
    };
    let (in_bytes_per_s, out_bytes_per_s) = metrics.bytes_per_s();
    let kib = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    text.line("total_connections_received", metrics.connections_accepted.get());
    text.line("total_commands_processed", metrics.commands_processed.get());
    text.line("instantaneous_ops_per_sec", metrics.commands_per_s());
    text.line("total_net_input_bytes", metrics.network_in_bytes.get());
    text.line("total_net_output_bytes", metrics.network_out_bytes.get());
    text.line("instantaneous_input_kbps", kib(in_bytes_per_s));
    text.line("instantaneous_output_kbps", kib(out_bytes_per_s));
    text.line("rejected_connections", metrics.connections_rejected.get());
    text.line("expired_keys", sum(|keyspace| keyspace.expired));
    text.line("evicted_keys", sum(|keyspace| keyspace.evicted));
    text.line("keyspace_hits", sum(|keyspace| keyspace.hits));
    text.line("keyspace_misses", sum(|keyspace| keyspace.misses));
    text.line("pubsub_channels", 0);
    text.line("pubsub_patterns", 0);
    text.line("latest_fork_usec", 0);
    text.line("total_error_replies", metrics.error_replies.get());
    text.line("total_protocol_errors", metrics.protocol_errors.get());
    text.line("idle_connections_closed", metrics.connections_idle_closed.get());
    text.line("client_output_buffer_limit_disconnections", metrics.connections_output_closed.get());
}

fn replication(text: &mut Text, data: &InfoData<'_>) {
    text.line("role", "master");
    text.line("connected_slaves", 0);
    text.line("master_failover_state", "no-failover");
    text.line("master_replid", &data.status.id);
    text.line("master_repl_offset", data.status.proposals);
    text.line("second_repl_offset", -1);
    text.line("repl_backlog_active", 0);
}

fn cpu(text: &mut Text, data: &InfoData<'_>) {
    let seconds = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    text.line("used_cpu_sys", seconds(data.usage.cpu_system_us));
    text.line("used_cpu_user", seconds(data.usage.cpu_user_us));
    text.line("used_cpu_sys_children", seconds(0));
    text.line("used_cpu_user_children", seconds(0));
}

fn command_stats(text: &mut Text, data: &InfoData<'_>) {
    for (name, counters) in data.command_names.iter().zip(&data.metrics.commands) {
        let (calls, rejected) = (counters.calls.get(), counters.rejected.get());
        if calls == 0 && rejected == 0 {
            continue;
        }
        let usec = counters.duration_us.get();
        let usec_per_call = if calls == 0 { 0.0 } else { usec as f64 / calls as f64 };
        let failed = counters.failed.get();
        text.line(
            &format!("cmdstat_{name}"),
            format_args!(
                "calls={calls},usec={usec},usec_per_call={usec_per_call:.2},\
                 rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

fn error_stats(text: &mut Text, data: &InfoData<'_>) {
    for (kind, count) in data.metrics.errors() {
        text.line(&format!("errorstat_{kind}"), format_args!("count={count}"));
    }
}

fn cluster(text: &mut Text, data: &InfoData<'_>) {
    text.line("cluster_enabled", u8::from(data.topology.redirect));
}

fn keyspace(text: &mut Text, data: &InfoData<'_>) {
    for KeyspaceInfo { number, status: keyspace, .. } in data.keyspaces {
        if keyspace.keys > 0 {
            text.line(
                &format!("db{number}"),
                format_args!("keys={},expires={},avg_ttl=0", keyspace.keys, keyspace.volatile_keys),
            );
        }
    }
}

fn evenkeel(text: &mut Text, data: &InfoData<'_>) {
    let status = data.status;
    text.line("node_name", &status.name);
    text.line("node_id", &status.id);
    text.line("cluster_mode", if data.topology.redirect { "redirect" } else { "proxy" });
    text.line("map_epoch", data.topology.epoch);
    text.line("cluster_version", data.cluster_version);
    text.line("members", data.topology.members.len());
    let connected = data.topology.members.iter().filter(|member| member.connected).count();
    text.line("members_connected", connected);
    conditions(text, data.conditions);
    text.line("shards", status.shard_count);
    text.line("shards_led", status.shards_led);
    text.line("shards_with_leader", status.shards_with_leader);
    text.line("shards_loading", status.shards_loading);
    text.line("shards_in_repair", status.shards_in_repair);
    text.line("lag_max", status.lag_max);
    text.line("leader_changes", status.leader_changes);
    text.line("proposals", status.proposals);
    text.line("forwarded", status.forwarded);
    text.line("forwards_awaited", status.forwards_awaited);
    text.line("replica_reads", status.replica_reads);
    text.line("replica_reads_at_once", status.replica_reads_at_once);
    text.line("replica_questions", status.replica_questions);
    text.line("clock_alarms", status.clock_alarms);
    text.line("time_ahead_ms", data.time_ahead_ms);
    text.line("writes_awaited", status.writes_awaited);
    text.line("snapshots_held", status.snapshots_held);
    text.line("snapshots_sent", status.snapshots_sent);
    text.line("snapshots_installed", status.snapshots_installed);
    text.line("snapshots_arriving", status.snapshots_arriving);
    text.line("snapshots_arrived_bytes", status.snapshots_arrived_bytes);
    multi_master(text, data.multi_master);
    log(text, status);
    text.line("damaged_reads", status.damaged_reads);
    for (name, value) in admin::scrub_fields(&status.scrub) {
        text.line(name, value);
    }
    for (name, value) in status.cache_disk.iter().flat_map(|disk| disk.fields()) {
        text.line(&format!("cache_disk_{name}"), value);
    }
    for KeyspaceInfo { number, status: keyspace, mode, .. } in data.keyspaces {
        let [p50, p99, max] = keyspace.expiry_lag_ms;
        text.line(
            &format!("keyspace{number}"),
            format_args!(
                "name={},keys={},bytes_used={},bytes_max={},hits={},misses={},evicted={},\
                 expired={},eviction={},eviction_now={},expiry_lag_ms_p50={p50},\
                 expiry_lag_ms_p99={p99},expiry_lag_ms_max={max},replication={mode}",
                keyspace.name,
                keyspace.keys,
                keyspace.bytes_used,
                keyspace.bytes_max,
                keyspace.hits,
                keyspace.misses,
                keyspace.evicted,
                keyspace.expired,
                keyspace.eviction,
                keyspace.eviction_now,
            ),
        );
    }
}

/// Appends the number of conditions, and two fields for each. The message has its own field and no
/// `=`, because clients parse a value with `=` as a list of `name=value` pairs.
fn conditions(text: &mut Text, conditions: &[Condition]) {
    text.line("conditions", conditions.len());
    for (number, condition) in conditions.iter().enumerate() {
        let (kind, duration_s) = (condition.kind.name(), condition.duration_us / 1_000_000);
        let peer = condition.peer.as_deref().unwrap_or_default().replace([',', '='], " ");
        text.line(
            &format!("condition{number}"),
            format_args!("kind={kind},peer={peer},duration_s={duration_s}"),
        );
        text.line(&format!("condition{number}_message"), condition.message.replace('=', " "));
    }
}

fn multi_master(text: &mut Text, status: &MultiMasterStatus) {
    text.line("multi_master_read_repairs", status.read_repairs);
    text.line("multi_master_hints", status.hints);
    text.line("multi_master_hint_bytes", status.hint_bytes);
    text.line("multi_master_hints_delivered", status.hints_delivered);
    text.line("multi_master_hints_dropped", status.hints_dropped);
    text.line("multi_master_repair_rounds", status.repair_rounds);
    text.line("multi_master_keys_repaired", status.keys_repaired);
    text.line("multi_master_tombstones", status.tombstones);
    text.line("multi_master_tombstones_purged", status.tombstones_purged);
}

/// Appends the fields about the on-disk log and storage.
fn log(text: &mut Text, status: &NodeStatus) {
    text.line("log_bytes", status.log_bytes);
    text.line("log_segments", status.log_segments);
    text.line("log_segments_free", status.log_segments_free);
    text.line("log_live_bytes", status.log_live_bytes);
    if status.log_room_bytes != u64::MAX {
        text.line("log_room_bytes", status.log_room_bytes);
    }
    text.line("compaction_bytes", status.compaction_bytes);
    text.line("checkpoints", status.checkpoints);
    text.line("checkpoint_bytes", status.checkpoint_bytes);
    text.line("full_refusals", status.full_refusals);
    text.line("room_waits", status.room_waits);
    text.line("memory_refusals", status.memory_refusals);
    let spill = &status.shelving;
    text.line("index_bytes", spill.index_bytes);
    text.line("shelved_keys", spill.keys);
    text.line("shelves_left", spill.shelves_left);
    text.line("shelved_record_reads", spill.record_reads);
    text.line("shelved_strangers", spill.strangers);
    text.line("shelved_bucket_reads", spill.bucket_reads);
    text.line("shelved_stalls", spill.stalls);
    text.line("flushes", status.flushes);
    text.line("device_reads", status.device_reads);
    for (name, [p50, p99, max]) in
        [("commit_us", status.commit_us), ("device_read_us", status.device_read_us)]
    {
        text.line(name, format!("p50={p50},p99={p99},max={max}"));
    }
    text.line("log_payload_bytes", status.log_payload_bytes);
    text.line("log_stored_bytes", status.log_stored_bytes);
    text.line("log_compressed", status.log_compressed);
    text.line("log_compressed_in_vain", status.log_compressed_in_vain);
    text.line("log_encrypted", u8::from(!status.log_encryption_key.is_empty()));
    if !status.log_encryption_key.is_empty() {
        text.line("log_encryption_key", &status.log_encryption_key);
    }
    text.line("disk_backend", &status.disk_backend);
}

fn started_s(data: &InfoData<'_>) -> u64 {
    (data.wall_ms / 1000).saturating_sub(data.uptime_us / 1_000_000)
}

/// Formats a size as in Redis's `_human` fields, for example `1.50M`.
fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match UNITS.iter().find(|(unit, _)| *unit <= bytes) {
        Some((unit, suffix)) => format!("{:.2}{suffix}", bytes as f64 / *unit as f64),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests;
