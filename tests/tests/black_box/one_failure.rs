//! What clients see while one node stalls, crashes or stops.

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crate::backup_keyspaces::ok;
use crate::binary::{TempDir, signal};
use crate::cluster::{Cluster, wait_until};
use crate::primary_replica::{select, wait_until_settled};
use crate::programs::{output_of, python_program};
use crate::resp::{Reply, Resp, words};

const PRODUCER_COUNT: u64 = 6;

/// Counts, and adds jobs to a queue as RQ does. Each reply shows that each earlier write was applied once.
fn produce(mut client: Resp, number: u64, total: &AtomicU64, is_done: &AtomicBool) {
    for count in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let job = format!("job:{number}:{count}");
        assert_eq!(client.ask(&format!("INCR count:{number}")), Reply::Integer(count));
        let lines = [
            "MULTI".to_owned(),
            format!("HSET {job} a 1"),
            format!("RPUSH queue:{number} {job}"),
            "EXEC".to_owned(),
        ];
        let expected = Reply::Array(vec![Reply::Integer(1), Reply::Integer(count)]);
        assert_eq!(client.ask_all(lines.into_iter()).last(), Some(&expected), "{job}");
        total.fetch_add(1, Ordering::Relaxed);
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
#[ignore = "ci"]
fn clients_of_a_healthy_node_do_not_notice_a_stall_or_a_crash() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    wait_until_settled(&mut select(&cluster, 1, "shared"));
    let total = &AtomicU64::new(0);
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let producers = Vec::from_iter((0..PRODUCER_COUNT).map(|number| {
            let client = select(&cluster, 1, "shared");
            scope.spawn(move || produce(client, number, total, is_done))
        }));
        // A failed assertion here or in a producer must not leave the others running.
        let _stop = SetOnDrop(is_done);
        let wait_for_jobs = || {
            let wanted = total.load(Ordering::Relaxed) + 20 * PRODUCER_COUNT;
            wait_until("the producers go on", || {
                wanted <= total.load(Ordering::Relaxed)
                    || producers.iter().any(|it| it.is_finished())
            });
        };
        wait_for_jobs();
        let stalled = cluster.node_process_id(2).unwrap();
        signal(stalled, "STOP");
        thread::sleep(Duration::from_millis(1_500));
        signal(stalled, "CONT");
        wait_until_settled(&mut select(&cluster, 1, "shared"));
        wait_for_jobs();
        cluster.kill_node(2);
        wait_for_jobs();
    });

    let is_confirmed = |key: &u64| {
        let mut client = select(&cluster, 1, "shared");
        ok(&mut client, &format!("SET lock:{key} owner"));
        client.ask("WAIT 1 1") == Reply::Integer(1)
    };
    let count = (0..60).filter(is_confirmed).count();
    assert!((1..60).contains(&count), "WAIT confirmed {count} of 60 writes with one node down");
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Waits until these nodes name the same master and know each other. Returns that master.
fn agreed_master(cluster: &Cluster, nodes: &[u16]) -> u16 {
    let mut master = None;
    wait_until("the nodes agree on a master", || {
        let named_by = |node: &u16| {
            let mut client = Resp::connect(cluster.redis_port_of(*node)).unwrap();
            let others = client.ask("SENTINEL SENTINELS jobs");
            let knows_all =
                matches!(others, Reply::Array(others) if others.len() + 1 == nodes.len());
            let address = words(client.ask("SENTINEL GET-MASTER-ADDR-BY-NAME jobs"));
            let is_named = |it: &u16| address.ends_with(&cluster.redis_port_of(*it).to_string());
            nodes.iter().copied().find(is_named).filter(|_| knows_all)
        };
        master = named_by(&nodes[0]);
        master.is_some() && nodes.iter().all(|node| named_by(node) == master)
    });
    master.unwrap()
}

#[test]
#[ignore = "ci"]
fn sentinel_clients_are_sent_away_from_a_node_that_stops_after_its_delay() {
    let temp = TempDir::new();
    let arguments = ["--set", "cluster.shards=4", "--set", "node.shutdown_delay_ms=10m"];
    let cluster = Cluster::start_with(&temp.path, 3, &arguments);
    let first = agreed_master(&cluster, &[1, 2, 3]);
    let others = Vec::from_iter((1..=3).filter(|node| *node != first));
    let on_redis_port = |node| Resp::connect(cluster.redis_port_of(node)).unwrap();
    assert!(words(cluster.connect(1).ask("SENTINEL MASTERS")).contains("listen.redis"));
    assert!(words(on_redis_port(1).ask("SENTINEL MASTERS")).contains("mymaster"));
    assert!(words(on_redis_port(1).ask("SENTINEL FAILOVER jobs")).contains("unknown subcommand"));

    let mut subscriber = on_redis_port(others[0]);
    subscriber.ask("SUBSCRIBE +switch-master");
    on_redis_port(others[1]).ask("PUBLISH +switch-master forged");
    thread::sleep(Duration::from_millis(300)); // The node looks at the master every 100 ms.
    let process_id = cluster.node_process_id(first).unwrap();
    signal(process_id, "TERM");
    // The switch by which the nodes came to agree may still have been announced to the subscriber.
    let away_from_first = format!("jobs 127.0.0.1 {} 127.0.0.1", cluster.redis_port_of(first));
    loop {
        let message = words(subscriber.reply().unwrap());
        assert!(!message.contains("forged"), "{message}");
        if message.contains(&away_from_first) {
            break;
        }
    }
    agreed_master(&cluster, &others);
    ok(&mut on_redis_port(first), "SET key value");

    signal(process_id, "TERM");
    wait_until("a second signal ends the delay", || {
        Resp::connect(cluster.redis_port_of(first)).is_err()
    });
    assert_eq!(words(on_redis_port(others[0]).ask("GET key")), "value");
}

#[test]
#[ignore = "ci"]
fn redis_py_finds_another_master_after_a_crash_with_tls_and_a_password() {
    let Some(python) = python_program("python") else { return };
    let temp = TempDir::new();
    let cluster = Cluster::start_secure(&temp.path, 3, &["--set", "cluster.shards=4"]);
    let mut script = Command::new(python);
    script.arg("clients/redis_py_sentinel.py").arg(cluster.ca_file()).arg(cluster.admin_key_file());
    let node = |node| {
        format!("{}:{}", cluster.redis_port_of(node), cluster.node_process_id(node).unwrap())
    };
    assert!(output_of(script.args([1, 2, 3].map(node))).ends_with("all passed\n"));
}
