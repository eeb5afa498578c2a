//! The counters and gauges that a node reports. `INFO` and `evenkeel status` are made from them.

use crate::diagnostics::latency::LatencyHistogram;

/// The status of a node. Sizes are in bytes, and counters start at zero when the process starts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeStatus {
    /// The node's name.
    pub name: String,
    /// The node id: 40 hexadecimal digits.
    pub id: String,
    /// Time since the node started, in microseconds.
    pub uptime_us: u64,
    /// Number of shards that this node leads.
    pub shards_led: usize,
    /// Number of shards in the cluster.
    pub shard_count: usize,
    /// Number of shards whose leader this node knows.
    pub shards_with_leader: usize,
    /// Number of shards that are not loaded yet after a restart.
    pub shards_loading: usize,
    /// Number of groups, including the placement group, in which this node cannot vote until its
    /// log is repaired.
    pub shards_in_repair: usize,
    /// Number of shards that have moved to other nodes but still have data here.
    pub shards_left_over: usize,
    /// The most entries that any follower lacks, over the shards that this node leads.
    pub lag_max: u64,
    /// Leaderships that this node gained or lost.
    pub leader_changes: u64,
    /// The status of each built-in keyspace, indexed by keyspace number. `Node::keyspaces` has all.
    pub keyspaces: Vec<KeyspaceStatus>,
    /// Bytes in the log.
    pub log_bytes: u64,
    /// Segments in the log.
    pub log_segments: u64,
    /// Segments that are free for reuse, included in `log_segments`.
    pub log_segments_free: u64,
    /// Bytes of the log that the index refers to.
    pub log_live_bytes: u64,
    /// Bytes that can still be written to the log; `u64::MAX` if no limit is known.
    pub log_room_bytes: u64,
    /// Bytes copied by compaction.
    pub compaction_bytes: u64,
    /// Completed checkpoints.
    pub checkpoints: u64,
    /// Bytes of index pages written by checkpoints.
    pub checkpoint_bytes: u64,
    /// Writes rejected because the disk was full.
    pub full_refusals: u64,
    /// Write attempts that waited for compaction to free space.
    pub room_waits: u64,
    /// Writes rejected because the keys of `default` exceeded its memory budget.
    pub memory_refusals: u64,
    /// The status of spilled keys in `default`.
    pub key_spill: KeySpillStatus,
    /// Disk flushes.
    pub flushes: u64,
    /// Disk reads, excluding recovery.
    pub device_reads: u64,
    /// Microseconds from an append until it is durable: median, 99th percentile and maximum.
    pub commit_us: [u64; 3],
    /// Microseconds per disk read: median, 99th percentile and maximum.
    pub device_read_us: [u64; 3],
    /// Payload bytes appended to the log, before compression.
    pub log_payload_bytes: u64,
    /// Payload bytes appended to the log, after compression.
    pub log_stored_bytes: u64,
    /// Payloads that are stored compressed.
    pub log_compressed: u64,
    /// Payloads that were found to be incompressible.
    pub log_incompressible: u64,
    /// The id of the root key; empty if the data directory is not encrypted.
    pub log_encryption_key: String,
    /// The name of the disk I/O backend.
    pub disk_backend: String,
    /// Writes proposed by this node.
    pub proposals: u64,
    /// Requests forwarded to another node.
    pub forwarded: u64,
    /// Requests to other nodes that are in flight, both forwarded and internal.
    pub forwards_awaited: usize,
    /// Reads that this node answered as a follower.
    pub replica_reads: u64,
    /// Replica reads answered within the staleness bound, without contacting the leader.
    pub replica_reads_at_once: u64,
    /// ReadIndex requests sent to leaders. One request serves all waiting reads.
    pub read_index_requests: u64,
    /// Times that a peer's clock rate differed from this node's by more than leases allow.
    pub clock_alarms: u64,
    /// Writes from this node's clients that have a request id and are in flight.
    pub writes_awaited: usize,
    /// Backup snapshots that this node holds. Each pins segments of the log.
    pub snapshots_held: usize,
    /// Snapshot transfers to lagging followers that this node started.
    pub snapshots_sent: u64,
    /// Snapshots that this node received and installed.
    pub snapshots_installed: u64,
    /// Snapshots that this node is receiving.
    pub snapshots_arriving: usize,
    /// Log bytes taken so far by the snapshots that this node is receiving.
    pub snapshots_arrived_bytes: u64,
    /// The status of the disk tier of `cache`; `None` if there is no disk tier.
    pub cache_disk: Option<evenkeel_engine::flash::Status>,
    /// Reads that found a corrupt value.
    pub damaged_reads: u64,
    /// Scrub progress and results.
    pub scrub: ScrubStatus,
}

/// The counters and histograms of a node that `NodeStatus` does not have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeMetrics {
    /// Times that a replica on this node became a candidate.
    pub elections_started: u64,
    /// Times that a replica on this node became a leader.
    pub elections_won: u64,
    /// The time to write and flush one group commit.
    pub flush_latency: LatencyHistogram,
    /// The time from an append until it is durable.
    pub commit_latency: LatencyHistogram,
    /// The time of a disk read, including the time in the queue.
    pub read_latency: LatencyHistogram,
}

/// What became of the save file that a node has found at its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WarmStart {
    /// The save was complete, and the whole file was read.
    pub is_complete: bool,
    /// The keys that the previous process had to save, if the file tells.
    pub keys_at_stop: Option<u64>,
    /// The keys that are in memory again.
    pub loaded_keys: u64,
    /// The time from the beginning of the stop until the end of the save, if the file tells.
    pub save_ms: Option<u64>,
    /// The time that loading took.
    pub load_ms: u64,
}

/// Returns the text that a node sends its peers as a summary of its load, if there is one.
pub type SummarySource = Box<dyn Fn() -> Option<String>>;

/// The latest text from the `SummarySource` of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerSummary {
    /// The member's name.
    pub name: String,
    /// The time since the summary arrived, in microseconds.
    pub age_us: u64,
    /// The summary.
    pub text: String,
}

/// The memory that all keyspaces of a node use, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemoryUsage {
    /// The current usage.
    pub bytes: u64,
    /// The highest usage since the node started.
    pub bytes_peak: u64,
}

/// Scrub progress and results since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScrubStatus {
    /// Whether a pass is in progress.
    pub is_running: bool,
    /// Bytes read by the current or last pass.
    pub bytes_read: u64,
    /// The approximate number of bytes that this pass reads in total.
    pub bytes: u64,
    /// Completed passes.
    pub passes: u64,
    /// When the last pass ended, in Unix milliseconds; 0 if none has.
    pub ended_ms: u64,
    /// Passes requested by an operator.
    pub asked: u64,
    /// Requested passes that have completed.
    pub answered: u64,
    /// Corrupt values found.
    pub damaged: u64,
    /// Corrupt values that were rewritten from memory or from another replica.
    pub repaired: u64,
    /// Corrupt values for which no intact copy has been found yet.
    pub left: u64,
    /// Checkpoints taken so that recovery skips a corrupt range.
    pub repair_checkpoints: u64,
}

/// The status of one keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceStatus {
    /// The keyspace's name.
    pub name: String,
    /// Keys on this node, including those of shards that it follows.
    pub keys: u64,
    /// Keys that have an expiry.
    pub volatile_keys: u64,
    /// Memory in use, in bytes.
    pub bytes_used: u64,
    /// The memory budget, in bytes.
    pub bytes_max: u64,
    /// The configured eviction policy.
    pub eviction: &'static str,
    /// The eviction policy in effect, which differs from `eviction` only with `auto`.
    pub eviction_now: &'static str,
    /// Lookups that found their key.
    pub hits: u64,
    /// Lookups that did not find their key.
    pub misses: u64,
    /// Keys evicted from `cache`, or values evicted from the memory of `default`.
    pub evicted: u64,
    /// Keys removed because they expired.
    pub expired: u64,
    /// Milliseconds from a key's expiry to its removal: median, 99th percentile and maximum. In
    /// `default`, the time ends when the removal is proposed.
    pub expiry_lag_ms: [u64; 3],
}

/// The spilled keys of `default`, and the cost of reloading them since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeySpillStatus {
    /// Number of spilled keys.
    pub keys: u64,
    /// Memory used by the index of all keys, in bytes. A spilled key has only its index entry in
    /// memory.
    pub index_bytes: u64,
    /// Spill groups that can still be created. See `Store::spill_groups_left`.
    pub free_entries: u64,
    /// Records read to reload individual keys.
    pub record_reads: u64,
    /// False positives: reloaded keys that were not the requested key.
    pub false_positives: u64,
    /// Reloads of all spilled keys in a bucket of the index.
    pub bucket_reads: u64,
    /// Times that a committed write had to wait for a spilled key.
    pub stalls: u64,
}
