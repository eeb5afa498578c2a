//! How a seed draws what the product leaves open.

use std::time::Duration;

use super::{HISTORY, Knobs};
use crate::fault::LinkWeather;
use crate::random::Random;
use crate::whims;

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
        whims: whims::names().into_iter().filter(|name| random.child(name).below(4) == 0).collect(),
    }
}
