//! The tunable settings of a run, and how a seed draws them.

use std::time::Duration;

use crate::environment::buggify;
use crate::environment::fault::LinkFaults;
use crate::random::Random;

/// Node, workload and environment settings, set to ordinary or extreme values.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct Knobs {
    /// Number of shards.
    pub shard_count: u32,
    /// Heartbeat interval of the consensus groups in microseconds. The other consensus timeouts are
    /// multiples of it.
    pub heartbeat_us: u64,
    /// The clock drift that leases tolerate. Simulated clocks drift by up to this much.
    pub drift_ppm: u32,
    /// Size of a log segment in bytes.
    pub segment_size: u64,
    /// Maximum size of the log in bytes; 0 means unlimited. A small limit forces continuous
    /// compaction.
    pub log_size_max: u64,
    /// Size in bytes at which a log chunk is closed. Small chunks cause many writes per flush.
    pub chunk_size: usize,
    /// Enables compression of data on disk.
    pub compress: bool,
    /// Enables encryption of data on disk.
    pub encrypt: bool,
    /// Gives each node a disk tier for the `cache` keyspace and runs the cache workload.
    pub cache_disk: bool,
    /// Any number but 0 enables `NamedWorkload::Expiries`.
    pub timed_keys: usize,
    /// Enables the ordered index and `NamedWorkload::Listings`.
    pub ranges: bool,
    /// Enables `NamedWorkload::Pipelines`.
    pub pipelines: bool,
    /// Enables `NamedWorkload::Counters`.
    pub counters: bool,
    /// Enables `NamedWorkload::Renewals`.
    pub renewals: bool,
    /// Enables the `FLUSHDB` workload. The main clients then only read.
    pub flushes: bool,
    /// Makes nodes redirect clients to the leader instead of proxying requests.
    pub redirect: bool,
    /// Changes the node-local settings at every node start.
    pub reconfigured: bool,
    /// Uses host names instead of IP addresses in the configurations.
    pub names: bool,
    /// Memory budget for values in bytes. A small budget forces reads from the log.
    pub memory_bytes: u64,
    /// Timeout of client requests.
    pub client_timeout: Duration,
    /// Timeout after which a node replies that the outcome is unknown.
    pub request_timeout: Duration,
    /// Duration and period of a full disk scrub; 0 disables scrubbing.
    pub scrub_interval: Duration,
    /// Number of clients that read from any replica instead of the leader.
    pub replica_readers: usize,
    /// Staleness bound of replica reads.
    pub replica_staleness: Duration,
    /// Number of entries whose location in the log a node remembers. A follower that lacks older
    /// entries needs a snapshot.
    pub history: usize,
    /// Number of entries per shard that a node keeps in memory.
    pub retained: u64,
    /// The first this many objects are written only once, at the start, with full padding.
    pub cold_objects: usize,
    /// Bytes added to values. Large values fill the log, so that an absent node needs a snapshot.
    pub padding: usize,
    /// Bytes added to keys, which enlarges the index.
    pub key_padding: usize,
    /// Factor applied to the latencies of all disks.
    pub disk_slowness: u32,
    /// Write bandwidth of each disk; 0 means unlimited.
    pub disk_bytes_per_second: u64,
    /// The baseline fault profile of all links.
    pub link: LinkFaults,
    /// Names of the enabled buggify points; see `environment::buggify`.
    pub buggify: Vec<String>,
}

/// More entries than any run applies.
const HISTORY: usize = 1 << 20;

/// Ordinary values. They also apply to knobs that are missing from an older repro file.
impl Default for Knobs {
    fn default() -> Knobs {
        Knobs {
            shard_count: 1,
            heartbeat_us: 50_000,
            drift_ppm: 500,
            segment_size: 1 << 20,
            log_size_max: 0,
            chunk_size: 2 << 20,
            compress: false,
            encrypt: false,
            cache_disk: false,
            timed_keys: 0,
            ranges: false,
            pipelines: false,
            counters: false,
            renewals: false,
            flushes: false,
            redirect: false,
            reconfigured: false,
            names: false,
            memory_bytes: 16 << 20,
            client_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(1),
            scrub_interval: Duration::ZERO,
            replica_readers: 0,
            replica_staleness: Duration::ZERO,
            history: HISTORY,
            retained: evenkeel_node::config::RETAINED_MAX,
            cold_objects: 0,
            padding: 0,
            key_padding: 0,
            disk_slowness: 1,
            disk_bytes_per_second: 0,
            link: LinkFaults { latency_us: 200, ..LinkFaults::default() },
            buggify: Vec::new(),
        }
    }
}

/// Choices for the number of replica readers and their staleness bound in milliseconds.
const READERS: &[(usize, u64)] =
    &[(0, 0), (0, 0), (0, 0), (0, 0), (2, 0), (64, 0), (2, 300), (3, 2_000)];
/// The stream that picks from `READERS`.
const REPLICAS: &str = "replicas 9586020";

pub(super) fn draw(random: &mut Random) -> Knobs {
    let at_rest = random.child("at rest 97").below(8);
    let (replica_readers, staleness_ms) = *random.child(REPLICAS).pick(READERS);
    let cache_disk = random.child("cache 4").below(8) == 0; // Likewise.
    let timed_keys = if random.child("timed 29").below(8) == 0 { 3 } else { 0 };
    let ms = 1_000;
    let tail = random.chance_ppm(300_000);
    // A separate stream, so that the other knobs of every seed stay unchanged.
    let mut log = random.child("log");
    let (segment_size, log_size_max) = *log.pick(&[(0, 0), (256 << 10, 0), (256 << 10, 5 << 20)]);
    let client_timeout = Duration::from_millis(*random.pick(&[500, 2_000, 5_000]));
    let scrub_ms = *random.child("scrub 372").pick(&[0, 0, 0, 0, 0, 0, 500, 3_000]);
    Knobs {
        shard_count: *random.pick(&[1, 2, 4, 8]),
        heartbeat_us: *random.pick(&[20 * ms, 50 * ms, 50 * ms, 100 * ms]),
        drift_ppm: *random.pick(&[500, 500, 10_000, 50_000]),
        segment_size: match (segment_size, *random.pick(&[1 << 20, 1 << 20, 4 << 20])) {
            (0, usual_size) => usual_size,
            (small_size, _) => small_size,
        },
        log_size_max,
        chunk_size: *random.pick(&[4 << 10, 32 << 10, 2 << 20]),
        compress: matches!(at_rest, 5 | 7),
        encrypt: matches!(at_rest, 6 | 7),
        cache_disk,
        timed_keys,
        ranges: false,
        pipelines: false,
        counters: false,
        renewals: false,
        flushes: false,
        redirect: false,
        reconfigured: false,
        names: false,
        memory_bytes: *random.pick(&[4 << 10, 64 << 10, 16 << 20]),
        client_timeout,
        request_timeout: client_timeout.mul_f64(*random.pick(&[0.2, 0.5, 1.0])),
        scrub_interval: Duration::from_millis(scrub_ms),
        replica_readers,
        replica_staleness: Duration::from_millis(staleness_ms),
        // Usually 0, because snapshots exercise more code.
        history: *random.child("history").pick(&[0, 0, 0, HISTORY]),
        retained: evenkeel_node::config::RETAINED_MAX,
        cold_objects: 0,
        padding: *random.pick(&[0, 0, 0, 6_000, 20_000]),
        key_padding: 0,
        disk_slowness: *random.pick(&[1, 1, 1, 8, 40]),
        disk_bytes_per_second: 0,
        link: LinkFaults {
            latency_us: *random.pick(&[50, 200, 200, 1_000, 5_000, 15_000]),
            tail_ppm: if tail { 20_000 } else { 0 },
            tail_us: if tail { 20_000 } else { 0 },
            fragment_ppm: *random.pick(&[0, 10_000, 200_000]),
            ..LinkFaults::default()
        },
        buggify: buggify::names().into_iter().filter_map(|name| draw_point(name, random)).collect(),
    }
}

/// Returns the entry that enables a buggify point, if the run has it.
fn draw_point(name: String, random: &Random) -> Option<String> {
    let mut random = random.child(&name);
    let has_many_places = buggify::WITH_MANY_PLACES.contains(&name.as_str());
    match (random.below(8), has_many_places) {
        (0, _) | (1, false) => Some(name),
        (1..4, true) => Some(format!("{name}{}{}", buggify::SOME_PLACES, random.below(1 << 20))),
        _ => None,
    }
}

impl Knobs {
    /// Returns about how long a message, a flush and the answer take together.
    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_micros(2 * self.link.latency_us + 500 * u64::from(self.disk_slowness))
    }

    /// Returns whether a point is enabled at any of its places.
    #[cfg(madsim)]
    pub(crate) fn has_point(&self, name: &str) -> bool {
        self.buggify.iter().any(|entry| buggify::split(entry).0 == name)
    }

    /// Enables a point at all of its places.
    pub(super) fn enable_everywhere(&mut self, name: &str) {
        self.buggify.retain(|entry| buggify::split(entry).0 != name);
        self.enable(name.to_owned());
    }
}
