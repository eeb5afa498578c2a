//! `load`: generates load on RESP servers over many connections and reports the results.
//!
//! Without `--rate`, the load is a closed loop: each connection sends its next requests as soon as
//! it has its replies. This measures throughput, but understates latency, because a stalled server
//! receives fewer requests. With `--rate`, the load is an open loop: requests are due on a fixed
//! schedule, and latency is measured from the due time.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

pub(crate) use self::drive::drive;
use crate::console::say;
use crate::cpu;
use crate::error::BenchError;
use crate::report::{Report, Tally};
use crate::resp::Outcome;
use crate::workload::{Fill, Mix, Workload, WorkloadArguments};
use crate::{clock, report};

mod connection;
mod drive;

/// The command of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Set,
    Increment,
}

/// One request. `workload::key` converts the key number to the key that is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operation {
    pub verb: Verb,
    pub key: u64,
}

/// Generates requests and receives their outcomes.
pub(crate) trait Source {
    /// Returns the next request for a connection, or `None` if it currently has none.
    fn next(&mut self, connection: usize) -> Option<Operation>;
    /// Appends the encoded request to `output`.
    fn encode(&self, operation: Operation, output: &mut Vec<u8>);
    /// Receives an outcome. Calls for one connection are in request order.
    fn answered(&mut self, connection: usize, operation: Operation, outcome: Outcome);
}

/// Concurrency, rate and duration of a load.
#[derive(Debug, Clone, Args)]
pub(crate) struct PaceArguments {
    /// Total number of connections, over all threads and servers.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Pipeline depth: number of requests in flight per connection.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) pipeline: u16,
    /// Refill each pipeline as replies arrive, instead of sending whole batches.
    #[arg(long)]
    pub(crate) smooth: bool,
    /// Send at this fixed total rate, in requests per second (open loop). Use it to measure
    /// latency.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: Option<u32>,
    /// Number of sending threads. Connections are divided among them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) threads: u16,
    /// Measurement time in seconds.
    #[arg(long, default_value_t = 5.0)]
    pub(crate) seconds: f64,
    /// Warm-up time before the measurement, in seconds.
    #[arg(long, default_value_t = 1.0)]
    pub(crate) warm_up: f64,
}

/// Resolves `host:port`. Prefers IPv4, because `localhost` often has both kinds of address.
fn resolve(text: &str) -> std::io::Result<SocketAddr> {
    let address = text.trim().to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6);
    address.ok_or_else(|| std::io::Error::other("the host name has no address"))
}

/// Arguments of `load`.
#[derive(Debug, Args)]
pub struct LoadArguments {
    /// Server addresses or host names, with ports. Connections are assigned to them round-robin.
    #[arg(long, default_value = "127.0.0.1:7001", value_delimiter = ',', value_parser = resolve)]
    pub(crate) address: Vec<SocketAddr>,
    /// Database number that every connection selects with SELECT.
    #[arg(long, default_value_t = 0)]
    pub(crate) keyspace: u8,
    /// Set every key once before the measurement.
    #[arg(long)]
    pub(crate) fill: bool,
    /// Process IDs of the servers, for measuring their CPU time.
    #[arg(long, value_delimiter = ',')]
    pub(crate) process: Vec<u32>,
    /// Write FILE.hgrm, FILE.hlog and FILE.svg.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) workload: WorkloadArguments,
    #[command(flatten)]
    pub(crate) pace: PaceArguments,
}

/// The servers that a load targets.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    pub addresses: Vec<SocketAddr>,
    pub keyspace: u8,
    pub processes: Vec<u32>,
}

/// The measurement interval, in `clock::now_ns` time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    pub begin_ns: u64,
    pub end_ns: u64,
}

/// One thread's share of a load.
#[derive(Debug, Clone)]
pub(crate) struct Share {
    pub connections: usize,
    pub pipeline: usize,
    pub smooth: bool,
    /// Interval between this thread's requests, at a fixed rate.
    pub interval_ns: Option<f64>,
    pub window: Window,
}

pub(crate) fn run(arguments: &LoadArguments) -> Result<(), BenchError> {
    let place = Place {
        addresses: arguments.address.clone(),
        keyspace: arguments.keyspace,
        processes: arguments.process.clone(),
    };
    if arguments.fill {
        fill(&place, &arguments.workload)?;
    }
    let report = measure(&place, &arguments.workload, &arguments.pace)?;
    say(&report::HEADER);
    say(&report.line("load"));
    report.print_first_error();
    if let Some(path) = &arguments.report {
        report::write(path, &[("load", &report)])?;
    }
    Ok(())
}

/// Sets every key once.
pub(crate) fn fill(place: &Place, workload: &WorkloadArguments) -> Result<(), BenchError> {
    let window = Window { begin_ns: 0, end_ns: u64::MAX };
    let share = Share { connections: 16, pipeline: 32, smooth: true, interval_ns: None, window };
    let mut tally = Tally::new();
    if workload.mix != Mix::only(Verb::Increment) {
        drive(place, &share, &mut Fill::new(workload), &mut tally)?;
    }
    match tally.refusal {
        Some(refusal) => Err(BenchError::server("a write failed during the fill", refusal)),
        None => Ok(()),
    }
}

/// Runs the load that `pace` describes, with one generator per thread.
pub(crate) fn measure(
    place: &Place,
    workload: &WorkloadArguments,
    pace: &PaceArguments,
) -> Result<Report, BenchError> {
    let threads = usize::from(pace.threads.min(pace.connections));
    let window = window(pace);
    let shares = (0..threads).map(|thread| share(pace, thread, threads, window));
    let work = |(thread, share): (usize, Share)| {
        let mut tally = Tally::new();
        let mut source = Workload::new(workload, thread as u64);
        drive(place, &share, &mut source, &mut tally).map(|()| tally)
    };
    let (tallies, cpu_us) = std::thread::scope(|scope| {
        let workers: Vec<_> =
            shares.enumerate().map(|share| scope.spawn(move || work(share))).collect();
        let cpu_us = watch(&place.processes, window);
        let tallies: Result<Vec<Tally>, BenchError> = workers
            .into_iter()
            .map(|worker| worker.join().expect("a generator does not panic"))
            .collect();
        (tallies, cpu_us)
    });
    let mut total = Tally::new();
    tallies?.iter().for_each(|tally| total.add(tally));
    let seconds = (window.end_ns - window.begin_ns) as f64 / 1e9;
    Ok(Report { tally: total, seconds, cpu_us, open_loop: pace.rate.is_some() })
}

/// Returns the measurement interval for a load that starts now.
pub(crate) fn window(pace: &PaceArguments) -> Window {
    let begin_ns = clock::now_ns() + Duration::from_secs_f64(pace.warm_up).as_nanos() as u64;
    Window { begin_ns, end_ns: begin_ns + Duration::from_secs_f64(pace.seconds).as_nanos() as u64 }
}

/// Waits until the window ends, and returns the CPU time that `processes` used during it.
pub(crate) fn watch(processes: &[u32], window: Window) -> u64 {
    clock::pause_until(window.begin_ns);
    let before = cpu::used_us(processes);
    clock::pause_until(window.end_ns);
    cpu::used_us(processes) - before
}

fn share(pace: &PaceArguments, thread: usize, threads: usize, window: Window) -> Share {
    let connections = usize::from(pace.connections);
    Share {
        connections: connections / threads + usize::from(thread < connections % threads),
        pipeline: usize::from(pace.pipeline),
        smooth: pace.smooth,
        interval_ns: pace.rate.map(|rate| 1e9 * threads as f64 / f64::from(rate)),
        window,
    }
}
