//! The counters and gauges that a node reports. `INFO` and `evenkeel status` are made from them.

/// Everything about a node that a person or a metric may ask for. Sizes are bytes, times microseconds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeStatus {
    /// The node's name.
    pub name: String,
    /// Forty hexadecimal digits.
    pub id: String,
    /// Since the node started.
    pub uptime_us: u64,
    /// How many shards this node leads.
    pub shards_led: usize,
    /// How many shards there are.
    pub shard_count: usize,
    /// How many shards have a leader that this node knows of.
    pub shards_with_leader: usize,
    /// Shards whose keys are not in memory yet, after a restart: they serve as soon as they are.
    pub shards_loading: usize,
    /// Shards, and the placement group, in which this node cannot vote until it has from others what it has lost.
    pub shards_in_repair: usize,
    /// Shards that have moved to other nodes, and whose keys are still here.
    pub shards_left_over: usize,
    /// How many slots this node knows chosen but has not applied, and a leader's followers lack, at most.
    pub lag_max: u64,
    /// Elections won or lost by this node.
    pub leader_changes: u64,
    /// Per keyspace, by number.
    pub keyspaces: Vec<KeyspaceStatus>,
    /// Bytes in the log.
    pub log_bytes: u64,
    /// Segments in the log.
    pub log_segments: u64,
    /// Of these, files that wait to be written again.
    pub log_segments_free: u64,
    /// Bytes of the log that the index refers to.
    pub log_live_bytes: u64,
    /// Bytes that can still be written to the log; `u64::MAX` if nothing is known to limit them.
    pub log_room_bytes: u64,
    /// Bytes that compaction has copied since the start.
    pub compaction_bytes: u64,
    /// Checkpoints that took effect since the start.
    pub checkpoints: u64,
    /// Bytes that they have written of the index.
    pub checkpoint_bytes: u64,
    /// Writes refused since the start because the disk is full.
    pub full_refusals: u64,
    /// How often a write had to wait a moment for it instead: compaction was behind.
    pub room_waits: u64,
    /// Writes refused since the start because the keys of `default` take more than its memory.
    pub memory_refusals: u64,
    /// Keys of `default` whose names have left memory.
    pub shelving: KeySpillStatus,
    /// Flushes since the start.
    pub flushes: u64,
    /// Reads from the device since the start, recovery excepted.
    pub device_reads: u64,
    /// How long the disk took until what was appended was durable: the median, the 99th percentile, the highest.
    pub commit_us: [u64; 3],
    /// The same of reads.
    pub device_read_us: [u64; 3],
    /// Bytes of payloads appended to the log since the start, as they were given.
    pub log_payload_bytes: u64,
    /// The same as they are stored: less, if some are compressed.
    pub log_stored_bytes: u64,
    /// Payloads that are stored compressed.
    pub log_compressed: u64,
    /// Payloads that were compressed in vain.
    pub log_compressed_in_vain: u64,
    /// The root key that opens the data directory; empty if it is not encrypted.
    pub log_encryption_key: String,
    /// Which I/O backend serves the disk.
    pub disk_backend: String,
    /// Writes proposed by this node since the start.
    pub proposals: u64,
    /// Requests this node sent on to another.
    pub forwarded: u64,
    /// Of these and of its own questions, those that it waits for now.
    pub forwards_awaited: usize,
    /// Reads that this node answered as a replica, since the start.
    pub replica_reads: u64,
    /// Of these, those for which it had nobody to ask: it was known to be up to date enough.
    pub replica_reads_at_once: u64,
    /// Questions that it asked leaders for the others; one serves all reads that wait.
    pub replica_questions: u64,
    /// How often another node's clock turned out to run faster or slower than leases allow for.
    pub clock_alarms: u64,
    /// Writes of this node's clients that are numbered and not answered yet.
    pub writes_awaited: usize,
    /// Snapshots for backups that are fetched from this node now, and hold segments of the log.
    pub snapshots_held: usize,
    /// Snapshots for replicas that lag, since the start: those that this node has begun to send,
    pub snapshots_sent: u64,
    /// and those that it has installed.
    pub snapshots_installed: u64,
    /// Those that are arriving now,
    pub snapshots_arriving: usize,
    /// and what has arrived of them, in bytes of the log.
    pub snapshots_arrived_bytes: u64,
    /// What the keyspace `cache` has on SSD; `None`: it is in memory only.
    pub cache_disk: Option<evenkeel_engine::flash::Status>,
    /// Reads of values whose bytes are damaged, since the start.
    pub damaged_reads: u64,
    /// What scrubbing has done and found.
    pub scrub: ScrubStatus,
}

/// What scrubbing has done and found, since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScrubStatus {
    /// A pass is under way.
    pub is_running: bool,
    /// Bytes that it has read, or the last one did.
    pub bytes_read: u64,
    /// Of so many, about.
    pub bytes: u64,
    /// Passes that came to their end.
    pub passes: u64,
    /// When the last one did: Unix milliseconds, 0 for never.
    pub ended_ms: u64,
    /// Passes that somebody has asked for.
    pub asked: u64,
    /// Of these, so many are over.
    pub answered: u64,
    /// Values whose bytes were damaged.
    pub damaged: u64,
    /// Of these, so many came from memory or from other nodes and have a new place.
    pub mended: u64,
    /// Values that nobody could give back so far, now.
    pub left: u64,
    /// Checkpoints taken to pass damage that a restart would have met.
    pub detours: u64,
}

/// One keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceStatus {
    /// Its name.
    pub name: String,
    /// Keys on this node, replicas included.
    pub keys: u64,
    /// Those among them that will expire.
    pub volatile_keys: u64,
    /// Memory in use.
    pub bytes_used: u64,
    /// The budget.
    pub bytes_max: u64,
    /// Who has to go when it is full, as the configuration names it.
    pub eviction: &'static str,
    /// The same, or what `auto` has chosen for now.
    pub eviction_now: &'static str,
    /// Lookups that found their key.
    pub hits: u64,
    /// Lookups that did not.
    pub misses: u64,
    /// Keys (or, where the log has them, values) that made room for others.
    pub evicted: u64,
    /// Keys removed because their time was over.
    pub expired: u64,
    /// How long after their deadlines: half of them at most so late, 99 of 100, all; milliseconds. In
    /// `default` it is the time until the removal was proposed.
    pub expiry_lag_ms: [u64; 3],
}

/// Keys of `default` whose names have left memory, and what that has cost since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeySpillStatus {
    /// How many there are.
    pub keys: u64,
    /// What the index of all keys takes of memory, in bytes: of these nothing else is there.
    pub index_bytes: u64,
    /// See `Store::shelves_left`.
    pub shelves_left: u64,
    /// Records that were read for names.
    pub record_reads: u64,
    /// Names that came so, and were not of the keys that were asked for.
    pub strangers: u64,
    /// How often all names of a part of the index were read.
    pub bucket_reads: u64,
    /// How often a write that was chosen had to wait for a name.
    pub stalls: u64,
}
