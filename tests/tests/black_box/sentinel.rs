//! The listener for Sentinel clients.

use std::process::Command;

use crate::backup_keyspaces::ok;
use crate::binary::{TempDir, run, signal};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::programs::{node_js, output_of, program};
use crate::resp::{Reply, Resp, check, words};

fn start(temp: &TempDir, nodes: u16, arguments: &[&str]) -> Cluster {
    let usual = ["--sentinel", "--set", "cluster.shards=4"];
    Cluster::start_with(&temp.path, nodes, &[&usual, arguments].concat())
}

fn sentinel(cluster: &Cluster, node: u16) -> Resp {
    Resp::connect(cluster.sentinel_port_of(node)).unwrap()
}

fn redis(cluster: &Cluster, node: u16) -> Resp {
    Resp::connect(cluster.redis_port_of(node)).unwrap()
}

fn address(cluster: &Cluster, node: u16) -> String {
    format!("127.0.0.1 {}", cluster.redis_port_of(node))
}

/// Waits until these nodes name one of them, and list the others.
fn agreed_master(cluster: &Cluster, nodes: &[u16]) -> u16 {
    let named_by = |node: u16| {
        let mut client = sentinel(cluster, node);
        let Reply::Array(others) = client.ask("SENTINEL REPLICAS jobs") else { return None };
        let named = words(client.ask("SENTINEL GET-MASTER-ADDR-BY-NAME jobs"));
        let master = nodes.iter().copied().find(|node| address(cluster, *node) == named);
        master.filter(|_| others.len() + 1 == nodes.len())
    };
    let mut master = None;
    wait_until("the sentinels agree on a master", || {
        master = named_by(nodes[0]);
        master.is_some() && nodes.iter().all(|node| named_by(*node) == master)
    });
    master.unwrap()
}

/// Reads events until each of these has arrived, in their order.
fn expect_events(watcher: &mut Resp, events: &[String]) {
    for expected in events {
        loop {
            let event = words(watcher.reply().expect(expected));
            assert!(!event.contains("forged"), "{event}");
            if event == format!("pmessage * {expected}") {
                break;
            }
        }
    }
}

/// The requests are those of StackExchange.Redis, Lettuce and Predis.
#[test]
fn clients_find_a_sentinel_a_master_and_replicas() {
    let temp = TempDir::new();
    let cluster = start(&temp, 3, &[]);
    assert_eq!(cluster.sentinel_port_of(2), cluster.redis_port_of(2) + 1_000);
    assert!(cluster.instructions.contains("Sentinel"), "{}", cluster.instructions);
    let master = agreed_master(&cluster, &[1, 2, 3]);
    let replica = master % 3 + 1;

    let mut client = sentinel(&cluster, master);
    let info = words(client.ask("INFO"));
    assert!(
        info.contains("redis_mode:sentinel\r\n") && info.contains("slaves=2,sentinels=3"),
        "{info}"
    );
    assert_eq!(words(client.ask("INFO replication")), "");
    assert!(words(client.ask("HELLO 2")).contains("mode sentinel"));
    assert_eq!(words(client.ask("ROLE")), "sentinel mymaster");
    ok(&mut client, "CLIENT SETINFO LIB-NAME test");
    for command in
        ["SET key value", "SELECT 1", "MULTI", "PUBLISH +sdown forged", "FLUSHALL", "nonsense"]
    {
        check(&mut client, command, "unknown command");
    }

    // Each port lists the others of its kind.
    let lists = |client: &mut Resp, port: u16| {
        words(client.ask("SENTINEL SENTINELS jobs")).contains(&format!("port {port}"))
    };
    assert!(lists(&mut client, cluster.sentinel_port_of(replica)));
    assert!(lists(&mut redis(&cluster, master), cluster.redis_port_of(replica)));

    let mut on_replica = redis(&cluster, replica);
    let role = words(on_replica.ask("ROLE"));
    assert!(role.starts_with(&format!("slave {} connected", address(&cluster, master))), "{role}");
    assert!(words(on_replica.ask("INFO replication")).contains("role:master"));
    assert!(words(redis(&cluster, master).ask("ROLE")).starts_with("master"));
    assert!(words(cluster.connect(replica).ask("ROLE")).starts_with("master"));
    ok(&mut on_replica, "SET key value");

    let mut watcher = sentinel(&cluster, replica);
    watcher.ask("PSUBSCRIBE *");
    assert_eq!(on_replica.ask("PUBLISH +switch-master forged"), Reply::Integer(0));
    ok(&mut sentinel(&cluster, replica), "SENTINEL FAILOVER jobs");
    let next = agreed_master(&cluster, &[1, 2, 3]);
    assert_ne!(next, master);
    let [old, new] = [master, next].map(|node| address(&cluster, node));
    let listed = format!("+slave slave {} {old} @ jobs {new}", old.replace(' ', ":"));
    expect_events(&mut watcher, &[format!("+switch-master jobs {old} {new}"), listed]);

    watcher.send("PUNSUBSCRIBE");
    while words(watcher.reply().unwrap()) != "punsubscribe * 0" {}
}

#[test]
#[ignore = "ci"]
fn watchers_learn_of_each_node_that_freezes_or_returns() {
    let temp = TempDir::new();
    let cluster = start(&temp, 3, &[]);
    let first = agreed_master(&cluster, &[1, 2, 3]);
    let others = Vec::from_iter((1..=3).filter(|node| *node != first));
    let mut watchers = Vec::from_iter(others.iter().map(|node| sentinel(&cluster, *node)));
    for watcher in &mut watchers {
        watcher.ask("PSUBSCRIBE *");
    }

    let process_id = cluster.node_process_id(first).unwrap();
    signal(process_id, "STOP");
    let old = address(&cluster, first);
    let down =
        [format!("+sdown master jobs {old}"), format!("+odown master jobs {old} #quorum 1/1")];
    watchers.iter_mut().for_each(|watcher| expect_events(watcher, &down));

    let second = agreed_master(&cluster, &others);
    signal(process_id, "CONT");
    let replica =
        format!("slave {} {old} @ jobs {}", old.replace(' ', ":"), address(&cluster, second));
    let back = [format!("+slave {replica}"), format!("-sdown {replica}")];
    watchers.iter_mut().for_each(|watcher| expect_events(watcher, &back));
    assert_eq!(agreed_master(&cluster, &[1, 2, 3]), second);

    cluster.kill_node(first);
    let down = [format!("+sdown {replica}")];
    watchers.iter_mut().for_each(|watcher| expect_events(watcher, &down));
}

#[test]
#[ignore = "ci"]
fn a_node_that_is_cut_off_names_itself_if_it_still_serves() {
    let temp = TempDir::new();
    let mode = "keyspaces.carts.replication=multi-master";
    let level = "keyspaces.carts.consistency=one";
    let cluster = start(&temp, 3, &["--keyspace", "carts", "--set", mode, "--set", level]);
    let alone = agreed_master(&cluster, &[1, 2, 3]) % 3 + 1;
    (1..=3).filter(|node| *node != alone).for_each(|node| cluster.kill_node(node));

    let mut client = redis(&cluster, alone);
    wait_until("the node has lost its quorum", || {
        crate::http::get(cluster.http_port_of(alone), "/readyz").status != 200
    });
    assert_eq!(agreed_master(&cluster, &[alone]), alone);
    assert!(words(client.ask("ROLE")).starts_with("master"));
    assert_eq!(client.ask("HSET cart apples 2"), Reply::Integer(1));
}

/// The script freezes the master, and kills the next.
fn run_failover_script(mut script: Command) {
    let temp = TempDir::new();
    let cluster = start(&temp, 3, &[]);
    agreed_master(&cluster, &[1, 2, 3]);
    let argument = |node| {
        let process_id = cluster.node_process_id(node).unwrap();
        format!("{}:{}:{process_id}", cluster.sentinel_port_of(node), cluster.redis_port_of(node))
    };
    assert!(output_of(script.args([1, 2, 3].map(argument))).ends_with("all passed\n"));
}

#[test]
#[ignore = "ci"]
fn predis_leaves_a_frozen_and_a_killed_master() {
    let Some(php) = program("php") else { return };
    let mut script = Command::new(php);
    script.arg("clients/predis_sentinel.php");
    run_failover_script(script);
}

#[test]
#[ignore = "ci"]
fn node_redis_leaves_a_frozen_and_a_killed_master() {
    let Some(mut script) = node_js() else { return };
    script.arg("clients/node_redis_sentinel.cjs");
    run_failover_script(script);
}

#[test]
fn a_node_is_named_by_its_announced_address() {
    let temp = TempDir::new();
    let cluster = start(&temp, 1, &["--set", "listen.announce_redis=Cache.example.org:6379"]);
    let mut client = sentinel(&cluster, 1);
    let named = words(client.ask("SENTINEL GET-MASTER-ADDR-BY-NAME jobs"));
    assert_eq!(named, "cache.example.org 6379");
    check(&mut client, "SENTINEL FAILOVER jobs", "NOGOODSLAVE");
    let channels = Vec::from_iter((0..129).map(|number| number.to_string())).join(" ");
    check(&mut client, &format!("SUBSCRIBE {channels}"), "at most 128 subscriptions");
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let temp = TempDir::new();
    let port = free_ports(3).to_string();
    let dir = temp.path.to_str().unwrap();
    for (arguments, expected) in [
        ("--sentinel --mode redirect", "--sentinel needs the port for Redis applications"),
        ("--set listen.announce_sentinel=db:26379", "needs `listen.sentinel`"),
        ("--set listen.announce_redis=0.0.0.0:6379", "no client can connect"),
        ("--set listen.announce_redis=db", "host name with a port"),
    ] {
        let usual = ["up", "--port", &port, "--dir", dir];
        let result = run(&Vec::from_iter(usual.into_iter().chain(arguments.split(' '))));
        assert!(result.code != Some(0) && result.err.contains(expected), "{arguments}: {result:?}");
    }
}
