//! `pauses`: measures client latency while the server runs a large operation.
//!
//! One client sends `PING` continuously, with a short delay after each reply, while another client
//! starts the operation. This exposes stalls that averages hide.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;
use hdrhistogram::Histogram;

use crate::console::say;
use crate::error::BenchError;
use crate::load::{self, Verb};
use crate::report::median;
use crate::talk::{Reply, Talk};
use crate::target::{self, Kind, ServerArguments, Target};
use crate::workload::{Distribution, Mix, WorkloadArguments};
use crate::{clock, resp};

/// Delay between a reply and the next `PING`.
const PING_INTERVAL: Duration = Duration::from_micros(500);
/// Measurement continues this long after the operation completes, to include deferred work.
const TRAILING_TIME: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments of `pauses`.
#[derive(Debug, Args)]
pub struct PausesArguments {
    /// Servers to measure, in order. For a cluster, the first node is used.
    #[arg(value_enum, default_values_t = [Kind::Node, Kind::RedisDurable], num_args = 1..=4)]
    pub(crate) targets: Vec<Kind>,
    /// Number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Number of keys in each server.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// Value size in bytes.
    #[arg(long, default_value_t = 64)]
    pub(crate) value_size: usize,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

/// The operation that runs during a measurement.
#[derive(Debug, Clone, Copy)]
enum Task {
    /// No operation, as a baseline.
    Idle,
    /// Overwrite every key, from 16 clients.
    Overwrite,
    /// Scan all keys with `KEYS`.
    Keys,
    /// Delete all keys with `FLUSHALL`.
    FlushAll,
}

const TASKS: [(Task, &str); 4] = [
    (Task::Idle, "idle for 2 s"),
    (Task::Overwrite, "overwrite all keys"),
    (Task::Keys, "KEYS"),
    (Task::FlushAll, "FLUSHALL"),
];

pub(crate) fn run(arguments: &PausesArguments) -> Result<(), BenchError> {
    target::pin_self(&arguments.server)?;
    let workload = WorkloadArguments {
        mix: Mix::only(Verb::Set),
        keys: arguments.keys,
        distribution: Distribution::Uniform,
        value_size: arguments.value_size,
        seed: 1,
    };
    let heads = ["seconds", "p99 ms", "p99.9", "longest"].map(|head| format!("{head:>9}"));
    say(&format!("{:<37} {}", "", heads.join(" ")));
    for (index, &kind) in (0..).zip(&arguments.targets) {
        let target = Target::start(kind, index, &arguments.server)?;
        let mut rows = TASKS.map(|_| Vec::new());
        for _ in 0..arguments.rounds {
            load::fill(&target.place, &workload)?;
            clock::pause(2 * TRAILING_TIME);
            for ((task, _), row) in TASKS.iter().zip(&mut rows) {
                row.push(measure(&target, *task, &workload)?);
            }
        }
        for ((_, name), row) in TASKS.iter().zip(&rows) {
            let median_of = |of: fn(&Latencies) -> f64| median(row.iter().map(of));
            say(&format!(
                "{:<16} {name:<20} {:>9.1} {:>9.2} {:>9.2} {:>9.1}",
                kind.name(),
                median_of(|latencies| latencies.seconds),
                median_of(|latencies| latencies.ms(0.99)),
                median_of(|latencies| latencies.ms(0.999)),
                row.iter().map(|latencies| latencies.ms(1.0)).fold(0.0, f64::max),
            ));
        }
    }
    Ok(())
}

/// The `PING` latencies during one operation.
struct Latencies {
    seconds: f64,
    ns: Histogram<u64>,
}

impl Latencies {
    fn ms(&self, quantile: f64) -> f64 {
        self.ns.value_at_quantile(quantile) as f64 / 1e6
    }
}

fn measure(
    target: &Target,
    task: Task,
    workload: &WorkloadArguments,
) -> Result<Latencies, BenchError> {
    let name = target.kind.name();
    let failed = |error| BenchError::server(format!("`{name}` disconnected"), error);
    let address = target.place.addresses.first();
    let address =
        *address.ok_or_else(|| BenchError::Usage(format!("`{name}` does not support RESP")))?;
    let open = || Talk::open(address, REPLY_TIMEOUT).map_err(failed);
    let mut pinger = open()?;
    let mut worker = open()?;
    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let ping_thread = scope.spawn(|| -> Result<Latencies, BenchError> {
            let max = REPLY_TIMEOUT.as_nanos() as u64;
            let mut ns = Histogram::new_with_bounds(1, max, 3).expect("the bounds are valid");
            let start_ns = clock::now_ns();
            while !has_ended.load(Ordering::Relaxed) {
                let sent_ns = clock::now_ns();
                pinger.ask(&[b"PING"]).map_err(failed)?;
                // Correct for coordinated omission: requests due during the stall would also have
                // waited.
                let waited_ns = clock::now_ns() - sent_ns;
                let pause_ns = PING_INTERVAL.as_nanos() as u64;
                ns.record_correct(waited_ns.min(max), pause_ns).expect("it is within the bounds");
                clock::pause(PING_INTERVAL);
            }
            let seconds = (clock::now_ns() - start_ns) as f64 / 1e9 - TRAILING_TIME.as_secs_f64();
            Ok(Latencies { seconds, ns })
        });
        let done = match task {
            Task::Idle => {
                clock::pause(Duration::from_secs(2));
                Ok(())
            }
            Task::Overwrite => load::fill(&target.place, workload),
            Task::Keys => command(&mut worker, target, &[b"KEYS", b"no key is like this"]),
            Task::FlushAll => command(&mut worker, target, &[b"FLUSHALL"]),
        };
        clock::pause(TRAILING_TIME);
        has_ended.store(true, Ordering::Relaxed);
        let latencies = ping_thread.join().expect("the PING thread does not panic");
        done.and(latencies)
    })
}

/// Runs one command in the target's keyspace.
fn command(talk: &mut Talk, target: &Target, words: &[&[u8]]) -> Result<(), BenchError> {
    let keyspace = target.place.keyspace.to_string();
    let mut commands = Vec::new();
    resp::command(&[b"SELECT", keyspace.as_bytes()], &mut commands);
    resp::command(words, &mut commands);
    let name = target.kind.name();
    let failed = |error| BenchError::server(format!("`{name}` disconnected"), error);
    talk.send(&commands).map_err(failed)?;
    for _ in 0..2 {
        if let Reply::Refused(reason) = talk.reply().map_err(failed)? {
            return Err(BenchError::server(format!("`{name}` returned an error"), reason));
        }
    }
    Ok(())
}
