//! Durability tests: nodes are killed under load, and the data is compared with a record of
//! acknowledged writes.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::binary::{Process, TempDir, command, run, signal};
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp};

const WRITER_COUNT: u64 = 4;
/// The time between two writes of one writer in a light load.
const LIGHT_LOAD_PAUSE: Duration = Duration::from_millis(40);

/// The last acknowledged and the last sent number of one key. The writes in between have an unknown
/// outcome.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Entry {
    acknowledged: u64,
    sent: u64,
}

pub(crate) type WriteHistory = BTreeMap<String, Entry>;

/// Threads that write increasing numbers to their own keys until stopped.
pub(crate) struct Load {
    stop: StopOnDrop,
    writers: Vec<JoinHandle<WriteHistory>>,
}

impl Load {
    /// Starts the writers. Each connects to one of `ports` and moves to the next when its
    /// connection fails.
    pub(crate) fn start(ports: &[u16]) -> Load {
        Load::start_with_pause(ports, Duration::ZERO)
    }

    /// Like `start`, but leaves most of the CPU to the rest of a long test.
    pub(crate) fn start_light(ports: &[u16]) -> Load {
        Load::start_with_pause(ports, LIGHT_LOAD_PAUSE)
    }

    fn start_with_pause(ports: &[u16], pause: Duration) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let writers = (0..WRITER_COUNT)
            .map(|writer| {
                let ports = ports.to_vec();
                let stop = Arc::clone(&stop);
                thread::spawn(move || write_until(writer, &ports, pause, &stop))
            })
            .collect();
        Load { stop: StopOnDrop(stop), writers }
    }

    pub(crate) fn stop(self) -> WriteHistory {
        drop(self.stop);
        self.writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    }
}

/// Sets the flag that stops a test's writers, also if the test fails. They would otherwise write to
/// the next test that gets their ports.
pub(crate) struct StopOnDrop(pub Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn write_until(writer: u64, ports: &[u16], pause: Duration, stop: &AtomicBool) -> WriteHistory {
    let mut history = WriteHistory::new();
    let mut ports = ports.iter().copied().cycle().skip(writer as usize);
    let mut connection: Option<Resp> = None;
    for number in 1.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        if connection.is_none() {
            connection = Resp::connect(ports.next().unwrap()).ok();
        }
        let Some(resp) = &mut connection else {
            thread::sleep(Duration::from_millis(10));
            continue;
        };
        let key = format!("written:{writer}:{}", number % 50);
        let entry = history.entry(key.clone()).or_default();
        entry.sent = number;
        match resp.call(&[b"SET", key.as_bytes(), number.to_string().as_bytes()]) {
            Ok(Reply::Simple(text)) if text == "OK" => entry.acknowledged = number,
            // After an error reply, the write may or may not have been applied.
            Ok(_) => {}
            Err(_) => connection = None,
        }
        thread::sleep(pause);
    }
    history
}

/// Checks that every key holds its last acknowledged number, or a later one with unknown outcome.
pub(crate) fn check_history(history: &WriteHistory, resp: &mut Resp) {
    let acknowledged = history.values().filter(|entry| entry.acknowledged > 0).count();
    assert!(acknowledged > 0, "no write was acknowledged");
    for (key, entry) in history {
        let found = match resp.ask(&format!("GET {key}")) {
            Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap().parse().unwrap(),
            Reply::Null => 0,
            other => panic!("GET {key} answered {other:?}"),
        };
        let Entry { acknowledged, sent } = *entry;
        assert!(
            (acknowledged..=sent).contains(&found),
            "{key} is {found}; {acknowledged} was acknowledged, {sent} was sent last"
        );
    }
}

/// Waits until writes through this node succeed, and returns how long that took.
fn wait_for_writes(port: u16) -> Duration {
    let start = Instant::now();
    wait_until("a write is acknowledged again", || {
        // Use enough keys to reach most shards.
        Resp::connect(port).is_ok_and(|mut resp| {
            (0..64).all(|index| {
                let key = format!("alive:{index}");
                matches!(resp.call(&[b"SET", key.as_bytes(), b"yes"]), Ok(Reply::Simple(_)))
            })
        })
    });
    start.elapsed()
}

#[test]
#[ignore = "ci"]
fn the_cluster_survives_kill_9_of_any_node_without_losing_acknowledged_writes() {
    // With writers on all nodes, each node in turn is killed and restarted. The others must keep
    // serving, and at the end every node must return all acknowledged writes.
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let ports: Vec<u16> = (1..=3).map(|node| cluster.port_of(node)).collect();
    let load = Load::start(&ports);
    let mut restarted = Vec::new();
    for victim in 1..=3 {
        cluster.kill_node(victim);
        let survivor = cluster.port_of(victim % 3 + 1);
        let outage = wait_for_writes(survivor);
        assert!(
            outage < Duration::from_secs(20),
            "no service for {outage:?} without node-{victim}"
        );

        let node = Process::spawn(
            command()
                .arg("serve")
                .arg("--config")
                .arg(cluster.config_of(victim))
                .stdin(Stdio::null())
                .stderr(Stdio::null()),
        );
        restarted.push(node);
        wait_for_writes(cluster.port_of(victim));
        let stderr = cluster.stderr();
        assert!(stderr.contains(&format!("node-{victim} exited (signal 9)")), "{stderr}");
        assert!(stderr.contains("restart this one with"), "{stderr}");
    }
    let history = load.stop();
    for node in 1..=3 {
        check_history(&history, &mut cluster.connect(node));
    }
    for mut node in restarted {
        signal(node.id(), "TERM");
        assert_eq!(node.wait().unwrap().code(), Some(0));
    }
    drop(cluster);
}

#[test]
#[ignore = "ci"]
fn the_cluster_survives_losing_a_drained_node_and_one_more() {
    // One of five nodes is drained under load and killed, and then a second node is killed. If the
    // first had kept any replicas, the shards on both would lose their quorum.
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 5);
    let ports: Vec<u16> = (1..=3).map(|node| cluster.port_of(node)).collect();
    let load = Load::start(&ports);
    let mut resp = cluster.connect(1);
    wait_until("the load is under way", || match resp.ask("DBSIZE") {
        Reply::Integer(count) => count >= 100,
        _ => false,
    });
    let address = format!("127.0.0.1:{}", cluster.port_of(2));
    let result = run(&["cluster", "drain", "node-5", "--address", &address, "--output", "json"]);
    assert_eq!(result.code, Some(0), "{}", result.err);
    let report: serde_json::Value = serde_json::from_slice(&result.out).unwrap();
    assert_eq!(report["settled"], true);
    assert!(0 < report["votes_moved"].as_u64().unwrap());
    assert_eq!(report["votes_moved"], report["lower_bound"]);
    for shard in report["shards"].as_array().unwrap() {
        let voters = shard["voters"].as_array().unwrap();
        assert_eq!(voters.len(), 3, "{shard}");
        assert!(!voters.contains(&"node-5".into()), "{shard}");
    }
    cluster.kill_node(5);
    cluster.kill_node(4);
    let outage = wait_for_writes(cluster.port_of(1));
    assert!(outage < Duration::from_secs(20), "no service for {outage:?}");
    let history = load.stop();
    for node in 1..=3 {
        check_history(&history, &mut cluster.connect(node));
    }
    drop(cluster);
}

#[test]
fn kill_9_of_all_nodes_at_once_loses_nothing_acknowledged() {
    // An acknowledged write must be on disk, since no process survives.
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let ports: Vec<u16> = (1..=3).map(|node| cluster.port_of(node)).collect();
    let load = Load::start(&ports);
    let mut resp = cluster.connect(1);
    wait_until("the load is under way", || match resp.ask("DBSIZE") {
        Reply::Integer(count) => count >= 100,
        _ => false,
    });
    for node in 1..=3 {
        signal(cluster.node_process_id(node).expect("the node runs"), "KILL");
    }
    let history = load.stop();
    drop(cluster);

    let cluster = Cluster::start(&temp.path, 3);
    check_history(&history, &mut cluster.connect(2));
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn a_single_node_keeps_acknowledged_writes_after_kill_9() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let load = Load::start(&[cluster.port]);
    let mut resp = cluster.connect(1);
    wait_until("the load is under way", || match resp.ask("DBSIZE") {
        Reply::Integer(count) => count >= 100,
        _ => false,
    });
    cluster.kill_node(1);
    let history = load.stop();
    drop(cluster);

    let cluster = Cluster::start_small(&temp.path, 1);
    check_history(&history, &mut cluster.connect(1));
    assert_eq!(cluster.stop().code(), Some(0));
}

/// Kills a single node 200 times, each at a different point of the load, with a disk limit small
/// enough that segment files are reused. Each round verifies the acknowledged writes and then
/// deletes all keys.
#[test]
#[ignore = "takes minutes"]
fn manual_a_single_node_keeps_acknowledged_writes_after_two_hundred_kills() {
    let temp = TempDir::new();
    let small = ["--set", "storage.disk_bytes_max=64 MiB"];
    let mut cluster = Cluster::start_with(&temp.path, 1, &small);
    let mut acknowledged = 0;
    for round in 0..200 {
        let load = Load::start(&[cluster.port]);
        thread::sleep(Duration::from_millis(50 + round * 37 % 400));
        cluster.kill_node(1);
        let history = load.stop();
        drop(cluster);
        acknowledged += history.values().map(|entry| entry.acknowledged).sum::<u64>();
        cluster = Cluster::start_with(&temp.path, 1, &small);
        let mut resp = cluster.connect(1);
        check_history(&history, &mut resp);
        assert_eq!(resp.ask("FLUSHALL"), Reply::Simple("OK".to_owned()), "round {round}");
    }
    println!("200 kills, acknowledged numbers add up to {acknowledged}");
    assert_eq!(cluster.stop().code(), Some(0));
}
