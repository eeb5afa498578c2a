//! `load`: generates load on RESP or gRPC servers over many connections and reports the results.
//!
//! Without `--rate`, the load is a closed loop: each connection sends its next requests as soon as
//! it has its replies. This measures throughput, but understates latency, because a stalled server
//! receives fewer requests. With `--rate`, the load is an open loop: requests are due on a fixed
//! schedule, and latency is measured from the due time.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

pub(crate) use self::drive::drive;
use self::routing::Routed;
pub(crate) use self::setup::Setup;
use crate::console::say;
use crate::cpu;
use crate::error::BenchError;
use crate::report::{Report, Tally};
use crate::resp::Outcome;
use crate::security::{Security, SecurityArguments};
use crate::workload::{Fill, Mix, Workload, WorkloadArguments};
use crate::{clock, grpc, report};

mod connection;
mod drive;
mod routing;
mod setup;
mod socket;

/// The command of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Set,
    Increment,
    Expire,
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
    /// Returns whether the requests are random and never end, so that some may be left out.
    fn is_endless(&self) -> bool {
        false
    }
}

/// Concurrency, rate and duration of a load.
#[derive(Debug, Clone, Args)]
pub(crate) struct PaceArguments {
    /// Total number of connections, over all threads and servers. With gRPC, the number of
    /// concurrent calls, of which up to ten share a connection.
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
    #[arg(long, default_value_t = 5.0, value_parser = parse_seconds)]
    pub(crate) seconds: f64,
    /// Warm-up time before the measurement, in seconds.
    #[arg(long, default_value_t = 1.0, value_parser = parse_seconds)]
    pub(crate) warm_up: f64,
}

/// The protocol of a load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Protocol {
    /// The Redis protocol.
    #[default]
    Resp,
    /// Evenkeel's gRPC API, on the HTTP port.
    Grpc,
    /// etcd's gRPC API.
    Etcd,
}

/// An address, and the host name that it was resolved from.
type Resolved = (SocketAddr, Option<String>);

/// Resolves `host:port`. Prefers IPv4, because `localhost` often has both kinds of address.
fn resolve(text: &str) -> std::io::Result<Resolved> {
    let text = text.trim();
    let address = text.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6);
    let address = address.ok_or_else(|| std::io::Error::other("the host name has no address"))?;
    let host = text.rsplit_once(':').filter(|_| text.parse::<SocketAddr>().is_err());
    Ok((address, host.map(|(host, _)| host.to_owned())))
}

/// Parses a duration of at most a year.
pub(crate) fn parse_seconds(text: &str) -> Result<f64, &'static str> {
    let seconds = text.parse().ok().filter(|it| (0.0..=31_536_000.0).contains(it));
    seconds.ok_or("expected 0 to 31536000 seconds")
}

/// Arguments of `load`.
#[derive(Debug, Args)]
pub struct LoadArguments {
    /// Server addresses or host names, with ports. Connections are assigned to them round-robin.
    #[arg(long, default_value = "127.0.0.1:7001", value_delimiter = ',', value_parser = resolve)]
    #[arg(default_value_if("protocol", "grpc", "127.0.0.1:8001"))]
    #[arg(env = "EVENKEEL_ADDRESS", hide_env_values = true)]
    pub(crate) address: Vec<Resolved>,
    /// Protocol of the servers. With grpc, the default address is 127.0.0.1:8001.
    #[arg(long, value_enum, default_value_t = Protocol::Resp)]
    pub(crate) protocol: Protocol,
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
    #[command(flatten)]
    pub(crate) security: SecurityArguments,
}

/// The servers that a load targets.
#[derive(Debug, Clone, Default)]
pub(crate) struct Place {
    pub addresses: Vec<SocketAddr>,
    pub keyspace: u8,
    pub processes: Vec<u32>,
    pub protocol: Protocol,
    pub security: Security,
    /// Each key goes to the node that leads its hash slot.
    pub is_routed: bool,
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
    check(arguments.protocol, &arguments.workload, &arguments.pace)?;
    let named =
        arguments.address.iter().filter_map(|(address, host)| Some((*address, host.clone()?)));
    let place = Place {
        addresses: arguments.address.iter().map(|(address, _)| *address).collect(),
        keyspace: arguments.keyspace,
        processes: arguments.process.clone(),
        protocol: arguments.protocol,
        security: Security { names: named.collect(), ..arguments.security.load()? },
        is_routed: false,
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

/// Fails if the protocol cannot carry this load.
pub(crate) fn check(
    protocol: Protocol,
    workload: &WorkloadArguments,
    pace: &PaceArguments,
) -> Result<(), BenchError> {
    let needs_resp = pace.rate.is_some() || 1 < pace.pipeline || workload.mix.needs_resp();
    match protocol != Protocol::Resp && needs_resp {
        true => Err(BenchError::Usage(
            "gRPC supports neither --rate, --pipeline, pairs nor incr".into(),
        )),
        false => Ok(()),
    }
}

/// Runs one thread's share of a load in the protocol of `place`.
fn run_share(
    place: &Place,
    share: &Share,
    workload: &WorkloadArguments,
    mut source: impl Source + 'static,
) -> Result<Tally, BenchError> {
    if place.protocol != Protocol::Resp {
        return grpc::drive(place, share, workload, source);
    }
    let mut tally = Tally::new();
    if place.is_routed {
        drive(place, share, &mut Routed::new(source, place)?, &mut tally)?;
    } else {
        drive(place, share, &mut source, &mut tally)?;
    }
    Ok(tally)
}

/// Sets every key once.
pub(crate) fn fill(place: &Place, workload: &WorkloadArguments) -> Result<(), BenchError> {
    if workload.mix == Mix::only(Verb::Increment) {
        return Ok(());
    }
    let window = Window { begin_ns: 0, end_ns: u64::MAX };
    let connections = if place.protocol == Protocol::Resp { 16 } else { 100 };
    let share = Share { connections, pipeline: 32, smooth: true, interval_ns: None, window };
    let tally = run_share(place, &share, workload, Fill::new(workload))?;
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
        run_share(place, &share, workload, Workload::new(workload, thread as u64))
    };
    let (tallies, [cpu_us, main_cpu_us]) = std::thread::scope(|scope| {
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
    Ok(Report { tally: total, seconds, cpu_us, main_cpu_us, open_loop: pace.rate.is_some() })
}

/// Returns the measurement interval for a load that starts now.
pub(crate) fn window(pace: &PaceArguments) -> Window {
    let begin_ns = clock::now_ns() + Duration::from_secs_f64(pace.warm_up).as_nanos() as u64;
    Window { begin_ns, end_ns: begin_ns + Duration::from_secs_f64(pace.seconds).as_nanos() as u64 }
}

/// Waits until the window ends, and returns the CPU time that `processes` used during it, in all
/// threads and in the main ones.
pub(crate) fn watch(processes: &[u32], window: Window) -> [u64; 2] {
    let read = || [cpu::used_us(processes), cpu::used_by_main_threads_us(processes)];
    clock::pause_until(window.begin_ns);
    let before = read();
    clock::pause_until(window.end_ns);
    let after = read();
    [0, 1].map(|at| after[at].saturating_sub(before[at]))
}

/// Returns the part of a load that one of `threads` threads sends.
pub(crate) fn share(pace: &PaceArguments, thread: usize, threads: usize, window: Window) -> Share {
    let connections = usize::from(pace.connections);
    Share {
        connections: connections / threads + usize::from(thread < connections % threads),
        pipeline: usize::from(pace.pipeline),
        smooth: pace.smooth,
        interval_ns: pace.rate.map(|rate| 1e9 * threads as f64 / f64::from(rate)),
        window,
    }
}
