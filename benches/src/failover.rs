//! `failover`: kills and restarts nodes under load, measures the downtime, and verifies every
//! write.
//!
//! Downtime is measured at the clients: for each kill, it is the longest gap between two
//! acknowledged writes of any client. Each client writes sequentially to keys across all shards, so
//! it soon blocks on a shard that the killed node led.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clap::{Args, ValueEnum};

use self::client::{Client, Gap};
use crate::console::say;
use crate::error::BenchError;
use crate::history::History;
use crate::talk::{self, Talk};
use crate::target::{self, Kind, ServerArguments, Target};
use crate::{clock, cpu, plot};

mod client;

/// Maximum replica lag, in entries, before the next node is killed.
const LAG_MAX: u64 = 1000;
/// Upper bound of the downtime histogram, in microseconds.
const GAP_US_MAX: u64 = 600_000_000;

/// How the node to kill is selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Victim {
    /// The node that leads the most shards.
    Leader,
    /// Each node in turn.
    Turns,
}

/// Arguments of `failover`.
#[derive(Debug, Args)]
pub struct FailoverArguments {
    /// Number of kills.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) kills: u16,
    /// Which node to kill.
    #[arg(long, value_enum, default_value_t = Victim::Leader)]
    pub(crate) victim: Victim,
    /// Number of clients. Each has its own connection and one request in flight.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) clients: u16,
    /// Maximum requests per second for each client.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    /// How long a killed node stays down, in milliseconds.
    #[arg(long, default_value_t = 2500)]
    pub(crate) down_ms: u64,
    /// How long all nodes stay up before the next kill, in milliseconds.
    #[arg(long, default_value_t = 1000)]
    pub(crate) calm_ms: u64,
    /// Request timeout in milliseconds. After a timeout, the client switches to another node.
    #[arg(long, default_value_t = 1000)]
    pub(crate) timeout_ms: u64,
    /// Write a plot of the downtime percentiles to FILE.svg.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

/// The record of one kill.
struct Kill {
    moment_ns: u64,
    node: usize,
    shards_led: u64,
}

/// The node processes of a target, which can be killed and restarted.
struct Nodes<'a> {
    target: &'a Target,
    processes: Vec<u32>,
    /// Processes that this benchmark restarted and must reap.
    restarted: Vec<Child>,
}

pub(crate) fn run(arguments: &FailoverArguments) -> Result<(), BenchError> {
    target::pin_self(&arguments.server)?;
    let target = Target::start(Kind::Cluster, 0, &arguments.server)?;
    let addresses = &target.place.addresses;
    let mut nodes = Nodes::of(&target)?;
    let stop = AtomicBool::new(false);
    let acknowledged = AtomicU64::new(0);
    let (kills, clients) = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..usize::from(arguments.clients))
            .map(|index| {
                let client = Client::new(index, addresses, arguments);
                let stop = &stop;
                let acknowledged = &acknowledged;
                scope.spawn(move || client.run(stop, acknowledged))
            })
            .collect();
        let kills = kill_all(&mut nodes, arguments, &acknowledged);
        stop.store(true, Ordering::Relaxed);
        let clients: Vec<(History, Vec<Gap>)> = clients
            .into_iter()
            .map(|client| client.join().expect("a client does not panic"))
            .collect();
        (kills, clients)
    });
    let kills = kills?;
    let (mut histories, gaps): (Vec<History>, Vec<Vec<Gap>>) = clients.into_iter().unzip();
    report_downtime(&kills, &gaps, arguments)?;
    say("reading every key back …");
    for (index, history) in histories.iter_mut().enumerate() {
        client::audit(index, history, addresses[0])?;
    }
    check_histories(&histories)
}

fn kill_all(
    nodes: &mut Nodes<'_>,
    arguments: &FailoverArguments,
    acknowledged: &AtomicU64,
) -> Result<Vec<Kill>, BenchError> {
    let mut kills = Vec::new();
    for number in 0..usize::from(arguments.kills) {
        nodes.wait_until_healthy()?;
        clock::pause(Duration::from_millis(arguments.calm_ms));
        let led = nodes.shards_led()?;
        let node = match arguments.victim {
            Victim::Turns => number % led.len(),
            Victim::Leader => (0..led.len()).max_by_key(|&node| led[node]).unwrap_or(0),
        };
        let before = acknowledged.load(Ordering::Relaxed);
        let moment_ns = nodes.kill(node);
        clock::pause(Duration::from_millis(arguments.down_ms));
        nodes.start(node)?;
        say(&format!(
            "kill {:>3}: node-{} led {:>2} of {} shards; {} writes were acknowledged while it was down",
            number + 1,
            node + 1,
            led[node],
            led.iter().sum::<u64>(),
            acknowledged.load(Ordering::Relaxed) - before
        ));
        kills.push(Kill { moment_ns, node, shards_led: led[node] });
    }
    nodes.wait_until_healthy()?;
    Ok(kills)
}

impl Nodes<'_> {
    fn of(target: &Target) -> Result<Nodes<'_>, BenchError> {
        let mut processes = target.place.processes.clone();
        // Sorting by command line orders the processes as `node-1`, `node-2`, and so on.
        processes.sort_by_key(|&process| cpu::command_line(process));
        if processes.len() != target.place.addresses.len() {
            let reason = format!("{} processes", processes.len());
            return Err(BenchError::server(
                "the number of processes does not match the nodes",
                reason,
            ));
        }
        Ok(Nodes { target, processes, restarted: Vec::new() })
    }

    /// Sends SIGKILL to a node and returns the time of the kill.
    fn kill(&mut self, node: usize) -> u64 {
        let moment_ns = clock::now_ns();
        target::signal("KILL", self.processes[node]);
        for child in &mut self.restarted {
            if child.id() == self.processes[node] {
                // Reap the killed child, which returns promptly.
                child.wait().ok();
            }
        }
        moment_ns
    }

    fn start(&mut self, node: usize) -> Result<(), BenchError> {
        let dir = self.target.cluster_dir().join(format!("node-{}", node + 1));
        let log = dir.join("log");
        let file = File::options().append(true).open(&log).map_err(BenchError::file(log))?;
        let child = Command::new(&self.target.binary)
            .arg("serve")
            .arg("--config")
            .arg(dir.join("evenkeel.yaml"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file)
            .spawn()
            .map_err(|error| {
                BenchError::server(format!("cannot start node-{}", node + 1), error)
            })?;
        self.processes[node] = child.id();
        self.restarted.push(child);
        Ok(())
    }

    /// Waits until every node responds, every shard has a leader, and no replica lags.
    fn wait_until_healthy(&self) -> Result<(), BenchError> {
        target::wait_until("all nodes are up and have caught up", || {
            let mut led = 0;
            let mut shards = 0;
            for &address in &self.target.place.addresses {
                let Ok(info) = info(address) else { return false };
                led += number(&info, "shards_led");
                shards = number(&info, "shards");
                if LAG_MAX < number(&info, "lag_max") {
                    return false;
                }
            }
            shards != 0 && led == shards
        })
    }

    fn shards_led(&self) -> Result<Vec<u64>, BenchError> {
        let addresses = &self.target.place.addresses;
        addresses.iter().map(|&address| Ok(number(&info(address)?, "shards_led"))).collect()
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        for child in &mut self.restarted {
            if matches!(child.try_wait(), Ok(None)) {
                child.kill().ok();
                child.wait().ok();
            }
        }
    }
}

fn info(address: SocketAddr) -> Result<String, BenchError> {
    let mut talk = Talk::open(address, Duration::from_secs(1))
        .map_err(|error| BenchError::server(address.to_string(), error))?;
    match talk.ask(&[b"INFO"]) {
        Ok(talk::Reply::Bulk(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
        other => Err(BenchError::server(format!("INFO of {address}"), format!("{other:?}"))),
    }
}

/// Returns a numeric `INFO` field, or 0 if it is missing.
fn number(info: &str, name: &str) -> u64 {
    let values = info.lines().filter_map(|line| line.split_once(':'));
    let mut named = values.filter(|(key, _)| *key == name);
    named.next().and_then(|(_, value)| value.trim().parse().ok()).unwrap_or(0)
}

/// Prints the downtime of each kill: the longest gap of any client between that kill and the next.
fn report_downtime(
    kills: &[Kill],
    gaps: &[Vec<Gap>],
    arguments: &FailoverArguments,
) -> Result<(), BenchError> {
    let mut worst = hdrhistogram::Histogram::<u64>::new_with_max(GAP_US_MAX, 3)
        .expect("three digits are allowed");
    let mut each = worst.clone();
    for (index, kill) in kills.iter().enumerate() {
        let end_ns = kills.get(index + 1).map_or(u64::MAX, |next| next.moment_ns);
        let longest = |gaps: &Vec<Gap>| {
            let after = |gap: &&Gap| kill.moment_ns < gap.end_ns && gap.start_ns < end_ns;
            gaps.iter().filter(after).map(|gap| (gap.end_ns - gap.start_ns) / 1000).max()
        };
        // A client without a recorded gap waited less than `GAP_NS_MIN`.
        let times: Vec<u64> =
            gaps.iter().map(|gaps| longest(gaps).unwrap_or(client::GAP_NS_MIN / 1000)).collect();
        times.iter().for_each(|&time| each.saturating_record(time));
        let most = times.iter().copied().max().unwrap_or(0);
        worst.saturating_record(most);
        say(&format!(
            "kill {:>3}: node-{} led {:>2} shards; unavailable for {:>7.1} ms",
            index + 1,
            kill.node + 1,
            kill.shards_led,
            most as f64 / 1000.0
        ));
    }
    let line = |name: &str, times: &hdrhistogram::Histogram<u64>| {
        let at = |quantile| times.value_at_quantile(quantile) as f64 / 1000.0;
        say(&format!(
            "{name}: p50 {:.0} ms, p90 {:.0} ms, p99 {:.0} ms, max {:.0} ms",
            at(0.5),
            at(0.9),
            at(0.99),
            at(1.0)
        ));
    };
    line("downtime, worst client", &worst);
    line("downtime, all clients", &each);
    if let Some(path) = &arguments.report {
        let path = path.with_extension("svg");
        let curves = [("worst client", &worst), ("all clients", &each)];
        let svg = plot::percentiles(&curves);
        std::fs::write(&path, svg).map_err(BenchError::file(path))?;
    }
    Ok(())
}

fn check_histories(histories: &[History]) -> Result<(), BenchError> {
    let (acknowledged, unknown) = histories
        .iter()
        .map(History::writes)
        .fold((0, 0), |sum, writes| (sum.0 + writes.0, sum.1 + writes.1));
    let violations: Vec<&String> =
        histories.iter().flat_map(|history| &history.violations).collect();
    say(&format!(
        "verification: {acknowledged} writes acknowledged, {unknown} with unknown outcome; {} \
         violations",
        violations.len()
    ));
    violations.iter().take(20).for_each(|line| say(&format!("  {line}")));
    match violations.first() {
        None => Ok(()),
        Some(_) => Err(BenchError::Broken("consistency check failed; see above".to_owned())),
    }
}
