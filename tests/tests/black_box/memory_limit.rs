//! Checks that `node.memory_max` holds under a seeded random mix of all work that takes much memory, while backups
//! are made and a node is replaced.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_model::Random;

use self::container::Container;
use self::load::{Client, Failure, LARGE_VALUES, LARGE_WORK, ORDINARY, Round, STALLS};
use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::members::wait_for_members;
use crate::node_budget;
use crate::resp::{Reply, Resp, words};

mod container;
mod load;
mod replacement;

const NODE_COUNT: u16 = 3;
const OVERTIME: Duration = Duration::from_secs(180);
const BACKUP: &str = "backup";
const PHASE_TIME: Duration = Duration::from_secs(4);
/// Each client picks its rounds from one of these lists. The last one makes backups.
const CLIENTS: [&[(&str, Round)]; 10] = [
    ORDINARY,
    ORDINARY,
    LARGE_VALUES,
    LARGE_VALUES,
    LARGE_VALUES,
    LARGE_VALUES,
    LARGE_WORK,
    LARGE_WORK,
    STALLS,
    &[],
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Store,
    MemoryCache,
    /// A cache in memory on servers with two members, which share the limit.
    Members,
    DiskCache {
        disk_mib: u64,
    },
}

struct Trial {
    temp: TempDir,
    limit_mib: u64,
    configs: Vec<PathBuf>,
    ports: Vec<u16>,
    start: Instant,
    duration: Duration,
    is_over: AtomicBool,
    /// Some kind had not succeeded within `duration`.
    has_overtime: AtomicBool,
    /// The number of rounds by their kind and their outcome.
    outcomes: Mutex<BTreeMap<(&'static str, String), u64>>,
}

impl Trial {
    /// Creates a cluster, and starts each of its servers in a container.
    fn start(purpose: Purpose, limit_mib: u64, duration: Duration) -> (Trial, Vec<Container>) {
        // The load would make other tests time out.
        node_budget::reserve(u16::MAX);

        let temp = TempDir::new();
        let limit = format!("--set=node.memory_max={limit_mib}MiB");
        let arguments: &[&str] = match purpose {
            Purpose::Store => &[&limit],
            Purpose::MemoryCache => &[&limit, "--keyspace=shared"],
            Purpose::Members => &[&limit, "--keyspace=shared", "--members=2"],
            Purpose::DiskCache { disk_mib } => &[&limit, &format!("--disk-cache={disk_mib}MiB")],
        };
        let first_port = free_ports(2 * NODE_COUNT);
        let cluster = Cluster::start_on(first_port, &temp.path.join("data"), NODE_COUNT, arguments);
        if purpose == Purpose::Members {
            wait_for_members(first_port, 2 * usize::from(NODE_COUNT));
        }
        let configs = Vec::from_iter((1..=NODE_COUNT).map(|node| cluster.config_of(node)));
        let ports = Vec::from_iter((1..=NODE_COUNT).map(|node| cluster.port_of(node)));
        assert!(cluster.stop().success());

        let nodes = Vec::from_iter(configs.iter().map(|it| Container::start(it, limit_mib)));
        wait_until("the nodes serve", || ports.iter().all(|port| is_serving(*port)));

        let trial = Trial {
            temp,
            limit_mib,
            configs,
            ports,
            start: Instant::now(),
            duration,
            is_over: false.into(),
            has_overtime: false.into(),
            outcomes: Mutex::default(),
        };
        (trial, nodes)
    }

    /// Replaces the last node after a third of the time. Returns the peak of each node in MiB, or how one has ended.
    fn watch(&self, nodes: &mut Vec<Container>) -> Result<Vec<u64>, String> {
        let mut peaks_mib = vec![0; nodes.len()];
        let mut to_replace = self.configs.last();
        while self.is_running() {
            if let Some(config) = to_replace.take_if(|_| self.duration / 3 < self.start.elapsed()) {
                nodes.pop();
                fs::remove_dir_all(config.with_file_name("data")).unwrap();
                nodes.push(Container::start(config, self.limit_mib));
            }

            for (index, node) in nodes.iter_mut().enumerate() {
                let mib = node.anonymous_mib().map_err(|exit| {
                    format!("node {} ended after {:?}: {exit}", index + 1, self.start.elapsed())
                })?;
                peaks_mib[index] = peaks_mib[index].max(mib);
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(peaks_mib)
    }

    /// Returns the median size of the cache in memory during the second half, in MiB.
    fn watch_cache(&self) -> u64 {
        let mut sizes_mib = Vec::new();
        while self.is_running() {
            if self.duration / 2 < self.start.elapsed() {
                sizes_mib.extend(cache_mib(self.ports[0]));
            }
            thread::sleep(Duration::from_millis(200));
        }

        sizes_mib.sort_unstable();
        sizes_mib.get(sizes_mib.len() / 2).copied().unwrap_or(0)
    }

    /// Counts the rounds of a kind whose outcome starts with `prefix`.
    fn count(&self, kind: &str, prefix: &str) -> u64 {
        let outcomes = self.outcomes.lock().unwrap();
        let found = outcomes.iter().filter(|(key, _)| key.0 == kind && key.1.starts_with(prefix));
        found.map(|(_, count)| count).sum()
    }

    /// Returns whether clients should start rounds of this kind. After the trial's time, only those go on that have
    /// not succeeded yet, which leaves them the memory of the others.
    fn wants(&self, kind: &str) -> bool {
        let elapsed = self.start.elapsed();
        let is_missing = self.duration <= elapsed && self.count(kind, "OK") == 0;
        self.has_overtime.fetch_or(is_missing, Ordering::Relaxed);

        let has_time = elapsed < self.duration || is_missing && elapsed < self.duration + OVERTIME;
        has_time && !self.is_over.load(Ordering::Relaxed)
    }

    fn is_running(&self) -> bool {
        kinds().any(|kind| self.wants(kind))
    }

    fn record(&self, kind: &'static str, outcome: &str) {
        let outcome = outcome.chars().filter(|it| !it.is_ascii_digit()).take(100).collect();
        *self.outcomes.lock().unwrap().entry((kind, outcome)).or_default() += 1;
    }

    fn run_client(&self, number: u64, rounds: &[(&'static str, Round)]) {
        let mut random = Random(number);
        loop {
            let port = self.ports[random.below(NODE_COUNT.into()) as usize];
            if rounds.is_empty() && self.wants(BACKUP) {
                self.back_up(port);
                continue;
            }

            let wanted = Vec::from_iter(rounds.iter().filter(|(kind, _)| self.wants(kind)));
            if wanted.is_empty() {
                return;
            }
            let Ok(resp) = Resp::connect(port) else { continue };
            let &(kind, round) = wanted[random.below(wanted.len() as u64) as usize];
            let mut client = Client {
                number,
                port,
                resp,
                random: Random(random.below(u64::MAX)),
                limit_mib: self.limit_mib,
                phase: self.start.elapsed().as_secs() / PHASE_TIME.as_secs(),
            };
            match round(&mut client) {
                Ok(()) => self.record(kind, "OK"),
                Err(Failure::Connection(error)) => self.record(kind, &error.kind().to_string()),
                Err(Failure::Reply(text)) => self.record(kind, &text),
            }

            // Large work deletes what it has built, and a busy cache fills that memory again.
            if LARGE_WORK.iter().any(|(large, _)| *large == kind) {
                self.pause(Duration::from_secs(self.limit_mib / 256));
            }
        }
    }

    fn back_up(&self, port: u16) {
        let file = self.temp.path.join("backup");
        let address = format!("--address=127.0.0.1:{port}");
        let result =
            run(&["snapshot", "create", &address, "--no-caches", "--to", file.to_str().unwrap()]);
        self.record(
            BACKUP,
            if result.code == Some(0) { "OK" } else { result.err.lines().last().unwrap_or("") },
        );
        fs::remove_file(file).ok();
        self.pause(self.duration / 10);
    }

    fn pause(&self, duration: Duration) {
        let start = Instant::now();
        while self.is_running() && start.elapsed() < duration {
            thread::sleep(Duration::from_millis(50));
        }
    }
}

fn kinds() -> impl Iterator<Item = &'static str> {
    let rounds = [ORDINARY, LARGE_VALUES, LARGE_WORK, STALLS].into_iter().flatten();
    rounds.map(|(kind, _)| *kind).chain([BACKUP])
}

/// Returns the memory of the keyspace `shared` on a node, in MiB.
fn cache_mib(port: u16) -> Option<u64> {
    let reply = Resp::connect(port).ok()?.call(&[b"EVENKEEL", b"KEYSPACE", b"SHOW", b"shared"]);
    let fields = words(reply.ok()?);
    let (_, rest) = fields.split_once("memory_used_here ")?;
    Some(rest.split(' ').next()?.parse::<u64>().ok()? >> 20)
}

fn is_serving(port: u16) -> bool {
    let reply = Resp::connect(port).and_then(|mut resp| resp.call(&[b"DBSIZE"]));
    matches!(reply, Ok(Reply::Integer(_)))
}

/// Checks what holds for a trial of any length. Returns the median size of the cache in memory, in MiB.
fn run_trial(trial: &Trial, nodes: &mut Vec<Container>) -> u64 {
    let (peaks_mib, cache_mib) = thread::scope(|scope| {
        for (number, rounds) in (0..).zip(CLIENTS) {
            scope.spawn(move || trial.run_client(number, rounds));
        }
        let cache_mib = scope.spawn(|| trial.watch_cache());

        let peaks_mib = trial.watch(nodes);
        trial.is_over.store(true, Ordering::Relaxed);
        (peaks_mib, cache_mib.join().unwrap())
    });

    println!("limit: {} MiB; cgroups: {}", trial.limit_mib, nodes[0].has_cgroup());
    println!("peaks: {peaks_mib:?} MiB; median of the cache: {cache_mib} MiB");
    for ((kind, outcome), count) in trial.outcomes.lock().unwrap().iter() {
        println!("{count:6} {kind}: {outcome}");
    }

    for config in &trial.configs {
        let log = fs::read_to_string(config.with_file_name("log")).unwrap();
        assert_eq!(log.lines().find(|line| line.contains("panicked")), None);
    }
    assert!(peaks_mib.unwrap().iter().all(|mib| *mib <= trial.limit_mib));
    for kind in kinds() {
        assert!(0 < trial.count(kind, "OK"), "no round of `{kind}` has succeeded");
    }
    cache_mib
}

/// Returns the median size of the cache in memory, in MiB.
fn run_for_five_minutes(purpose: Purpose, limit_mib: u64) -> u64 {
    let (trial, mut nodes) = Trial::start(purpose, limit_mib, Duration::from_secs(300));
    let cache_mib = run_trial(&trial, &mut nodes);

    for (kind, _) in [ORDINARY, LARGE_VALUES].concat() {
        assert_eq!(trial.count(kind, "OOM"), 0, "{kind}");
    }
    assert!(!trial.has_overtime.load(Ordering::Relaxed), "each kind succeeds beside the others");

    let address = format!("--address=127.0.0.1:{}", trial.ports[0]);
    wait_until("the new node has its data", || {
        run(&["cluster", "ready", &address]).code == Some(0)
    });
    cache_mib
}

#[test]
#[ignore = "ci"]
fn no_node_exceeds_its_limit() {
    let (trial, mut nodes) =
        Trial::start(Purpose::DiskCache { disk_mib: 512 }, 256, Duration::from_secs(12));
    run_trial(&trial, &mut nodes);
}

#[test]
#[ignore = "ci"]
fn the_members_of_a_server_stay_within_its_limit() {
    let (trial, mut nodes) = Trial::start(Purpose::Members, 320, Duration::from_secs(12));
    run_trial(&trial, &mut nodes);
}

#[test]
#[ignore = "takes five minutes"]
fn manual_a_store_stays_within_256_mib() {
    run_for_five_minutes(Purpose::Store, 256);
}

#[test]
#[ignore = "takes five minutes"]
fn manual_a_store_stays_within_1_gib() {
    run_for_five_minutes(Purpose::Store, 1024);
}

#[test]
#[ignore = "takes five minutes"]
fn manual_a_cache_in_memory_stays_within_256_mib() {
    run_for_five_minutes(Purpose::MemoryCache, 256);
}

#[test]
#[ignore = "takes five minutes"]
fn manual_a_cache_in_memory_stays_within_1_gib() {
    let cache_mib = run_for_five_minutes(Purpose::MemoryCache, 1024);
    assert!(1024 * 60 / 100 <= cache_mib);
}

#[test]
#[ignore = "takes five minutes"]
fn manual_a_cache_on_disk_stays_within_256_mib() {
    run_for_five_minutes(Purpose::DiskCache { disk_mib: 512 }, 256);
}

#[test]
#[ignore = "takes five minutes"]
fn manual_a_cache_on_disk_stays_within_1_gib() {
    run_for_five_minutes(Purpose::DiskCache { disk_mib: 2048 }, 1024);
}
