//! What the product leaves open, and how a seed draws it.

use std::time::Duration;

use crate::environment::buggify;
use crate::environment::fault::LinkWeather;
use crate::random::Random;

/// Sizes and times that the product leaves open, at ordinary or extreme values.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct Knobs {
    /// Shards of the cluster.
    pub shard_count: u32,
    /// Heartbeats of the consensus groups, in microseconds; other times are multiples of it.
    pub heartbeat_us: u64,
    /// What leases allow clocks to drift; they do drift, up to this.
    pub drift_ppm: u32,
    /// Bytes of one segment of the log.
    pub segment_size: u64,
    /// The most bytes of all of them, 0 for no limit; little means that compaction never rests.
    pub log_size_max: u64,
    /// A chunk of the log is closed at this many bytes: small ones make many writes of one flush.
    pub chunk_size: usize,
    /// What is written to disks is compressed where that saves enough.
    pub compress: bool,
    /// It is encrypted.
    pub encrypt: bool,
    /// Each node has a disk for what its keyspace `cache` has no room for, and a client that asks it.
    pub cache_disk: bool,
    /// So many keys end, and have clients of their own.
    pub timed_keys: usize,
    /// Keys are kept in order, and clients page through some of them that others write.
    pub ranges: bool,
    /// Each node has a client that pipelines.
    pub pipelines: bool,
    /// It also writes keys of which an earlier write is in doubt.
    pub rewrites: bool,
    /// Each node has a client that reads several counters in one pipeline.
    pub tallies: bool,
    /// Each node has a client that renews keys which have just ended.
    pub renewals: bool,
    /// Some clients list all keys and flush them. The others only read, until that is over.
    pub flushes: bool,
    /// Nodes send clients to whoever leads, and do not ask there themselves.
    pub redirect: bool,
    /// Each start of each node has other settings, of those that need not be the same everywhere and for ever.
    pub reconfigured: bool,
    /// Configurations have host names, not addresses.
    pub names: bool,
    /// Memory for values; little of it means reads from the log.
    pub memory_bytes: u64,
    /// Clients give up after this.
    pub client_timeout: Duration,
    /// Nodes give up after this, and say that the outcome is unknown.
    pub request_timeout: Duration,
    /// How long one look at everything on the disk takes, and how often there is one; 0 for never.
    pub scrub_interval: Duration,
    /// So many clients have whichever node they ask answer their reads, leader or not.
    pub replica_readers: usize,
    /// What nodes tell them as replicas may be so old.
    pub replica_staleness: Duration,
    /// Of so many entries a node remembers where its log has them; who lacks older ones needs a snapshot.
    pub history: usize,
    /// So many of a shard it has in memory.
    pub retained: u64,
    /// The first so many objects are written once, when the clients begin, with all their padding.
    pub cold_objects: usize,
    /// Bytes added to values; large ones fill the log, so that whoever was away needs a snapshot.
    pub padding: usize,
    /// Bytes added to keys: the longer they are, the more the index has to say.
    pub key_padding: usize,
    /// All disks take so many times as long.
    pub disk_slowness: u32,
    /// Each disk writes so many bytes a second, one write after the other; 0: it never has too much to do.
    pub disk_bytes_per_second: u64,
    /// The plain kind of link.
    pub link: LinkWeather,
    /// What nodes do all the time that others hardly ever do: see `whims`.
    pub whims: Vec<String>,
}

/// More entries than any world applies.
const HISTORY: usize = 1 << 20;

/// Ordinary values: what a capsule means that is older than a knob.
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
            rewrites: false,
            tallies: false,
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
            link: LinkWeather { latency_us: 200, ..LinkWeather::default() },
            whims: Vec::new(),
        }
    }
}

/// How many clients read from replicas, and how old what they are told may be, in milliseconds.
const READERS: &[(usize, u64)] =
    &[(0, 0), (0, 0), (0, 0), (0, 0), (2, 0), (64, 0), (2, 300), (3, 2_000)];
/// The stream that draws from these: of a name for which the seeds that once found a bug draw nobody.
const REPLICAS: &str = "replicas 9586020";

pub(super) fn draw(random: &mut Random) -> Knobs {
    // A stream of its own, of a name for which the seeds that once found a bug draw what they had then.
    let at_rest = random.child("at rest 97").below(8);
    let (replica_readers, staleness_ms) = *random.child(REPLICAS).pick(READERS);
    let cache_disk = random.child("cache 4").below(8) == 0; // Likewise.
    let timed_keys = if random.child("timed 29").below(8) == 0 { 3 } else { 0 };
    let ms = 1_000;
    let tail = random.chance_ppm(300_000);
    // A stream of its own: other knobs stay what they were for every seed.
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
        rewrites: false,
        tallies: false,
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
        // Mostly none: snapshots are where more can go wrong.
        history: *random.child("history").pick(&[0, 0, 0, HISTORY]),
        retained: evenkeel_node::config::RETAINED_MAX,
        cold_objects: 0,
        padding: *random.pick(&[0, 0, 0, 6_000, 20_000]),
        key_padding: 0,
        disk_slowness: *random.pick(&[1, 1, 1, 8, 40]),
        disk_bytes_per_second: 0,
        link: LinkWeather {
            latency_us: *random.pick(&[50, 200, 200, 1_000, 5_000, 15_000]),
            tail_ppm: if tail { 20_000 } else { 0 },
            tail_us: if tail { 20_000 } else { 0 },
            fragment_ppm: *random.pick(&[0, 10_000, 200_000]),
            ..LinkWeather::default()
        },
        whims: buggify::names()
            .into_iter()
            .filter(|name| random.child(name).below(4) == 0)
            .collect(),
    }
}
