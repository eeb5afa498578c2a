//! The in-memory keyspaces of a cluster: failover, refill, routing and `FLUSHALL`.

use std::process::{Command, Stdio};

use crate::binary::{Process, TempDir, command, incompressible, run, signal};
use crate::bulk_work::{member, scored};
use crate::cluster::{Cluster, wait_until};
use crate::programs::{output_of, python_program};
use crate::resp::{Reply, Resp, check};
use crate::transactions::exec;

const KEY_COUNT: usize = 300;

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

pub(crate) fn select(cluster: &Cluster, node: u16, keyspace: &str) -> Resp {
    let mut client = cluster.connect(node);
    assert_eq!(client.ask(&format!("SELECT {keyspace}")), ok());
    client
}

/// Sends one command for each key, with the key in place of `{}`.
fn for_all_keys(client: &mut Resp, pattern: &str) -> Vec<Reply> {
    let command = |key| {
        let text = pattern.replace("{}", &format!("key:{key}"));
        text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
    };
    client.pipeline(&(0..KEY_COUNT).map(command).collect::<Vec<_>>()).unwrap()
}

fn write_all(client: &mut Resp, value: &str) {
    wait_until("all keys are written", || {
        for_all_keys(client, &format!("SET {{}} {value}")).iter().all(|reply| *reply == ok())
    });
}

/// Waits until no read fails, and checks that each one is a hit.
fn assert_all_keys_have(client: &mut Resp, value: &str) {
    let mut replies = Vec::new();
    wait_until("all keys can be read", || {
        replies = for_all_keys(client, "GET {}");
        !replies.iter().any(|reply| matches!(reply, Reply::Error(_)))
    });
    assert_eq!(replies, vec![bulk(value); KEY_COUNT]);
}

/// Waits until each node is a primary and each shard has a replica in sync.
pub(crate) fn wait_until_settled(client: &mut Resp) {
    wait_until("the primaries are spread and their replicas are in sync", || {
        let Reply::Bulk(nodes) = client.ask("CLUSTER NODES") else { return false };
        let has_slots = |line: &str| 8 < line.split(' ').count();
        String::from_utf8_lossy(&nodes).lines().all(has_slots)
            && client.ask("WAIT 1 100") == Reply::Integer(1)
    });
}

pub(crate) fn restart(cluster: &Cluster, node: u16) -> Process {
    let mut serve = command();
    serve.arg("serve").arg("--config").arg(cluster.config_of(node));
    let process = Process::spawn(serve.stdin(Stdio::null()).stderr(Stdio::null()));
    wait_until("the node serves", || {
        let reply =
            Resp::connect(cluster.port_of(node)).and_then(|mut it| it.call(&[b"GET", b"k"]));
        matches!(reply, Ok(Reply::Null))
    });
    process
}

fn create(cluster: &Cluster, definition: &str) {
    assert_eq!(cluster.connect(1).ask(&format!("EVENKEEL KEYSPACE CREATE {definition}")), ok());
}

#[test]
fn failover_keeps_the_data_and_a_restarted_node_is_refilled() {
    let dir = TempDir::new();
    let cluster = Cluster::start_small(&dir.path, 3);
    let mut client = select(&cluster, 3, "shared");
    wait_until_settled(&mut client);
    write_all(&mut client, "first");
    create(&cluster, "fast REPLICATION primary-replica SHARDS 32 ACKS async");
    let mut fast = select(&cluster, 3, "fast");
    wait_until_settled(&mut fast);
    write_all(&mut fast, "unconfirmed");
    cluster.kill_node(1);
    assert_all_keys_have(&mut client, "first");
    write_all(&mut client, "second");
    assert_eq!(client.ask("WAIT 1 50"), Reply::Integer(0), "some shards have one copy");

    let _restarted = restart(&cluster, 1);
    wait_until_settled(&mut client);
    for _ in 0..2 {
        assert_eq!(fast.ask("WAIT 1 0"), Reply::Integer(0), "the failover may have lost a write");
    }
    cluster.kill_node(2);
    assert_all_keys_have(&mut select(&cluster, 1, "shared"), "second");
}

#[test]
#[ignore = "ci"]
fn large_values_take_writes_through_failovers_and_refills() {
    let dir = TempDir::new();
    let cluster = Cluster::start_small(&dir.path, 3);
    let client = &mut select(&cluster, 3, "shared");
    let string = incompressible(1, 8 << 20);
    wait_until_settled(client);
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        check(client, &format!("ZADD {key}{}", scored(0..1500)), "Integer(1500)");
    }
    assert_eq!(client.call(&[b"SET", b"{a}1", &string]).unwrap(), ok());
    // These writes exceed a frame.
    exec(client, "COPY {a}1 {a}2; COPY {a}1 {a}3; RENAME {a}1 {a}4", "OK");
    let mut len = 1500;
    let mut add = |client: &mut Resp| {
        for command in keys.map(|key| format!("ZADD {key}{}", scored(len..len + 1))) {
            wait_until("the member is added", || matches!(client.ask(&command), Reply::Integer(_)));
        }
        len += 1;
    };
    cluster.kill_node(1);
    add(client);
    let _restarted = restart(&cluster, 1);
    (0..100).for_each(|_| add(client));
    wait_until_settled(client);
    cluster.kill_node(2);
    add(client);
    let expected = Reply::Array((0..len).map(|number| bulk(&member(number))).collect());
    for key in keys {
        assert!(client.ask(&format!("ZRANGE {key} 0 -1")) == expected, "{key}");
    }
    assert!(
        (3..=4).all(|copy| client.ask(&format!("GET {{a}}{copy}")) == Reply::Bulk(string.clone()))
    );
}

#[test]
#[ignore = "ci"]
fn commands_and_budgets_work_across_three_nodes() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    // This must be first, because it expects its keyspace to get the number 3.
    a_full_replica_without_eviction_keeps_every_acknowledged_key(&cluster);
    every_node_answers_commands_over_many_shards(&cluster);
    a_transaction_spans_slots_and_in_a_cache_also_shards(&cluster);
    flushall_reaches_every_node_even_one_that_is_paused(&cluster);
}

fn a_full_replica_without_eviction_keeps_every_acknowledged_key(cluster: &Cluster) {
    create(cluster, "kept REPLICATION primary-replica SHARDS 32 EVICTION none MEMORY-MAX 65536");
    let mut client = select(cluster, 1, "kept");
    wait_until_settled(&mut client);
    let written = for_all_keys(&mut client, &format!("SET {{}} {}", "v".repeat(1_000)));
    let count = written.iter().filter(|reply| **reply == ok()).count();
    assert!((50..KEY_COUNT).contains(&count), "{count}");
    let copies_on = |node| {
        let Reply::Bulk(info) = cluster.connect(node).ask("INFO keyspace") else { return 0 };
        let info = String::from_utf8(info).unwrap();
        let rest = info.split_once("db3:keys=").map_or("0", |(_, rest)| rest);
        rest.split(',').next().unwrap().parse::<usize>().unwrap()
    };
    wait_until("each key has two copies", || 2 * count <= (1..=3).map(copies_on).sum());
}

#[test]
#[ignore = "ci"]
fn keys_survive_drain_and_balance() {
    let dir = TempDir::new();
    let cluster = Cluster::start_small(&dir.path, 4);
    let address = format!("127.0.0.1:{}", cluster.port);
    let administer = |arguments: &[&str]| {
        let result = run(&[&["cluster"], arguments, &["--address", &address]].concat());
        assert_eq!(result.code, Some(0), "{}", result.err);
    };
    // With one copy, a key survives only if it is moved.
    create(&cluster, "single REPLICATION primary-replica SHARDS 32 REPLICAS 1");
    let mut clients = ["shared", "single"].map(|keyspace| select(&cluster, 1, keyspace));
    wait_until_settled(&mut clients[0]);
    clients.iter_mut().for_each(|client| write_all(client, "value"));
    let primary_count = |client: &mut Resp| {
        let Reply::Bulk(nodes) = client.ask("CLUSTER NODES") else { return 0 };
        String::from_utf8_lossy(&nodes).lines().filter(|line| 8 < line.split(' ').count()).count()
    };
    for (arguments, count) in [(&["drain", "node-4"][..], 3), (&["balance"], 4)] {
        administer(arguments);
        for keyspace in ["shared", "single"].into_iter().filter(|_| count == 3) {
            let shown = run(&["keyspace", "show", keyspace, "--address", &address]).out;
            let shown = String::from_utf8(shown).unwrap();
            let is_shard = |line: &&str| line.starts_with(|it: char| it.is_ascii_digit());
            let shards: String = shown.lines().map(str::trim).filter(is_shard).collect();
            assert!(shards.contains("node-3") && !shards.contains("node-4"), "{shown}");
        }
        for client in &mut clients {
            wait_until("the primaries have moved", || primary_count(client) == count);
            assert_all_keys_have(client, "value");
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_rolling_restart_keeps_hot_keys_and_shards_with_one_copy() {
    let dir = TempDir::new();
    let cluster = Cluster::start_small(&dir.path, 3);
    create(&cluster, "single REPLICATION primary-replica SHARDS 32 REPLICAS 1");
    create(&cluster, "full REPLICATION primary-replica SHARDS 32 MEMORY-MAX 4194304");
    let mut client = select(&cluster, 1, "full");
    let value = "v".repeat(500);
    wait_until_settled(&mut client);
    write_all(&mut select(&cluster, 1, "single"), "value");
    write_all(&mut client, &value);
    for turn in 0..80 {
        assert_all_keys_have(&mut client, &value);
        for_all_keys(&mut client, &format!("SET {{}}:{turn} {value}"));
    }
    assert!(matches!(client.ask("DBSIZE"), Reply::Integer(..20_000)), "keys were evicted");
    let _restarted = [1, 2, 3].map(|node| {
        signal(cluster.node_process_id(node).unwrap(), "TERM");
        wait_until("the node has stopped", || cluster.node_process_id(node).is_none());
        let process = restart(&cluster, node);
        wait_until_settled(&mut select(&cluster, node, "full"));
        process
    });
    assert_all_keys_have(&mut select(&cluster, 1, "single"), "value");
    let replies = for_all_keys(&mut select(&cluster, 1, "full"), "GET {}");
    let hit_count = replies.iter().filter(|reply| **reply == bulk(&value)).count();
    assert!(KEY_COUNT * 9 / 10 <= hit_count, "{hit_count}");
}

#[test]
#[ignore = "ci"]
fn a_watch_does_not_survive_a_change_of_the_primary() {
    let dir = TempDir::new();
    let cluster = Cluster::start_small(&dir.path, 3);
    let mut client = select(&cluster, 3, "shared");
    wait_until_settled(&mut client);
    write_all(&mut client, "value");
    let watch = |key| {
        let mut client = select(&cluster, 3, "shared");
        assert_eq!(client.ask(&format!("WATCH key:{key}")), ok());
        (key, client)
    };
    let watchers: Vec<_> = (0..24).map(watch).collect();
    signal(cluster.node_process_id(1).unwrap(), "TERM");
    wait_until("the node has exited", || cluster.node_process_id(1).is_none());
    assert_all_keys_have(&mut client, "value");
    let is_aborted = |(key, mut client): (usize, Resp)| {
        client.ask("MULTI");
        client.ask(&format!("SET key:{key} new"));
        client.ask("EXEC") == Reply::Null
    };
    let aborted = watchers.into_iter().map(is_aborted).filter(|it| *it).count();
    assert!((1..24).contains(&aborted), "only the shards of node 1 have moved: {aborted}");
}

fn every_node_answers_commands_over_many_shards(cluster: &Cluster) {
    create(cluster, "fast REPLICATION primary-replica SHARDS 32 ACKS async DEFAULT-TTL-MS 500000");
    let [mut first, mut second] = [1, 2].map(|node| select(cluster, node, "fast"));
    write_all(&mut first, "1");
    assert_eq!(for_all_keys(&mut second, "INCR {}"), vec![Reply::Integer(2); KEY_COUNT]);
    assert!(matches!(second.ask("TTL key:1"), Reply::Integer(400..=500)));
    wait_until("the writes are replicated", || {
        second.ask("SET key:1 2") == ok() && second.ask("WAIT 1 0") == Reply::Integer(1)
    });
    assert_eq!(first.ask("MSET key:1 a key:2 b"), ok());
    assert_eq!(
        second.ask("MGET key:1 x key:2"),
        Reply::Array(vec![bulk("a"), Reply::Null, bulk("b")])
    );
    assert_eq!(first.ask("DEL key:1 key:2 x"), Reply::Integer(2));
    assert_eq!(second.ask("DBSIZE"), Reply::Integer(KEY_COUNT as i64 - 2));
    assert!(matches!(second.ask("KEYS key:?"), Reply::Array(keys) if keys.len() == 8));
    assert!(matches!(second.ask("RANDOMKEY"), Reply::Bulk(_)));
    assert_eq!(first.ask("FLUSHDB"), ok());
    assert_eq!(second.ask("DBSIZE"), Reply::Integer(0));
}

fn a_transaction_spans_slots_and_in_a_cache_also_shards(cluster: &Cluster) {
    create(cluster, "one REPLICATION paxos SHARDS 1");
    let exec = |keyspace: &str, commands: &[&str]| {
        let mut client = select(cluster, 2, keyspace);
        commands.iter().for_each(|command| _ = client.ask(command));
        client.ask("EXEC")
    };
    wait_until_settled(&mut select(cluster, 2, "shared"));
    let swap = ["WATCH a", "MULTI", "MSET a 1 b 2", "WAIT 9 0", "MGET b a"];
    for reply in [exec("one", &swap), exec("shared", &swap)] {
        let Reply::Array(replies) = reply else { panic!("{reply:?}") };
        assert_eq!(replies[2], Reply::Array(vec![bulk("2"), bulk("1")]));
    }
    let mut large = vec!["MULTI", "SETRANGE a 999999 x", "SETRANGE b 999999 x"];
    large.extend(["MGET a b"; 9]);
    let reply = exec("shared", &large);
    assert!(matches!(&reply, Reply::Error(it) if it.contains("fewer keys")), "{reply:?}");
    assert_eq!(select(cluster, 1, "shared").ask("GET b"), bulk("2"));
    if let Some(python) = python_program("python") {
        for database in ["0", "2"] {
            output_of(Command::new(&python).args([
                "clients/cache_clients.py",
                &cluster.port.to_string(),
                database,
            ]));
        }
    }
}

#[test]
#[ignore = "ci"]
fn in_redirect_mode_only_the_primary_answers() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &["--mode", "redirect"]);
    let mut clients = [1, 2, 3].map(|node| select(&cluster, node, "shared"));
    clients.iter_mut().for_each(wait_until_settled);
    assert!(matches!(clients[0].ask("CLUSTER SLOTS"), Reply::Array(shards) if shards.len() == 32));
    let replies = clients.each_mut().map(|client| for_all_keys(client, "SET {} value"));
    for key in 0..KEY_COUNT {
        let primary = (1..=3).find(|node| replies[usize::from(*node) - 1][key] == ok()).unwrap();
        let suffix = format!(":{}", cluster.port_of(primary));
        let is_moved = |it: &&Vec<Reply>| matches!(&it[key], Reply::Error(text) if text.starts_with("MOVED") && text.ends_with(&suffix));
        assert_eq!(replies.iter().filter(is_moved).count(), 2, "key {key}");
    }
}

fn flushall_reaches_every_node_even_one_that_is_paused(cluster: &Cluster) {
    create(cluster, "own REPLICATION local");
    let keyspaces = ["cache", "own", "shared"];
    for (node, keyspace) in (1..=3).flat_map(|node| keyspaces.map(|keyspace| (node, keyspace))) {
        let mut client = select(cluster, node, keyspace);
        assert!(keyspace == "shared" || client.ask("GET key:0") == Reply::Null);
        write_all(&mut client, "value");
    }
    let is_empty = |node| {
        keyspaces.iter().all(|it| select(cluster, node, it).ask("DBSIZE") == Reply::Integer(0))
    };
    let paused = cluster.node_process_id(3).unwrap();
    signal(paused, "STOP");
    let reply = cluster.connect(1).call(&[b"FLUSHALL"]);
    let are_empty = [1, 2].map(is_empty);
    signal(paused, "CONT");
    assert_eq!((reply.unwrap(), are_empty), (ok(), [true; 2]));
    wait_until("the paused node has cleared its keyspaces", || is_empty(3));
}
