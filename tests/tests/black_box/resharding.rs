//! A cache gets another number of shards while it serves.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::http;
use crate::primary_replica::select;
use crate::resp::{Reply, Resp, check, words};
use crate::zones::administer;

const KEY_COUNT: usize = 5_000;
/// A list of this length has chunks.
const ELEMENT_COUNT: usize = 3_000;

fn reshard(cluster: &Cluster, count: u16) {
    let arguments = ["keyspace", "alter", "shared", "--shards", &count.to_string()];
    let shown = administer(cluster.port_of(1), &arguments);
    assert_eq!(shown["shards"], count);
    assert!(shown["target_shards"].is_null());
}

fn fill(client: &mut Resp) {
    let strings = (0..KEY_COUNT).map(|key| format!("SET key:{key} {key} EX 9000"));
    let elements = (0..ELEMENT_COUNT).map(|element| format!("RPUSH list element-{element}"));
    assert!(
        !client
            .ask_all(strings.chain(elements))
            .iter()
            .any(|reply| matches!(reply, Reply::Error(_)))
    );
}

fn assert_filled(client: &mut Resp) {
    let values = client.ask_all((0..KEY_COUNT).map(|key| format!("GET key:{key}")));
    assert!((0..).zip(values).all(|(key, value)| words(value) == format!("{key}")));
    let elements = Vec::from_iter((0..ELEMENT_COUNT).map(|element| format!("element-{element}")));
    assert_eq!(words(client.ask("LRANGE list 0 -1")), elements.join(" "));
    assert!(matches!(client.ask("TTL key:7"), Reply::Integer(8_000..)));
}

/// Sends commands for one key, for several and for all. None may fail, be lost or be repeated.
fn use_until_stopped(mut client: Resp, name: u16, is_stopped: &AtomicBool) {
    for round in 1.. {
        let replies = client.ask_all(
            [
                format!("INCR count:{name}"),
                format!("MSET a:{name} {round} b:{name} {round}"),
                "MULTI".to_owned(),
                format!("INCR c:{name}"),
                format!("INCR d:{name}"),
                "EXEC".to_owned(),
                format!("MGET a:{name} b:{name} c:{name} d:{name}"),
                "KEYS list".to_owned(),
            ]
            .into_iter(),
        );

        let text = Vec::from_iter(replies.iter().cloned().map(words));
        assert_eq!(replies[0], Reply::Integer(round), "{text:?}");
        assert_eq!(text[6], format!("{round} {round} {round} {round}"), "{text:?}");
        assert_eq!(text[7], "list", "{text:?}");
        if is_stopped.load(Ordering::Relaxed) {
            return;
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_cache_splits_and_merges_under_load_and_through_a_crash() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &["--set=cluster.shards=1"]);
    let mut client = select(&cluster, 1, "shared");
    wait_until("a replica is in sync", || client.ask("WAIT 1 100") == Reply::Integer(1));
    fill(&mut client);
    let mut blocked = select(&cluster, 2, "shared");
    blocked.send("BLPOP jobs 0");

    let is_stopped = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        for node in [1, 2] {
            let client = select(&cluster, node, "shared");
            scope.spawn(move || use_until_stopped(client, node, is_stopped));
        }
        let operator = scope.spawn(|| {
            [32, 1, 4, 3].into_iter().for_each(|count| reshard(&cluster, count));
            check(&mut cluster.connect(1), "EVENKEEL KEYSPACE ALTER shared SHARDS 12", "OK");
            wait_until("all copies are in sync", || {
                select(&cluster, 1, "shared").ask("WAIT 1 100") == Reply::Integer(1)
            });
            check(&mut cluster.connect(1), "EVENKEEL KEYSPACE ALTER shared SHARDS 2", "OK");
            cluster.kill_node(3);
            reshard(&cluster, 2);
        });
        let result = operator.join();
        is_stopped.store(true, Ordering::Relaxed);
        result.unwrap();
    });

    assert_filled(&mut client);
    check(&mut client, "RPUSH jobs job", "Integer(1)");
    assert_eq!(words(blocked.reply().unwrap()), "jobs job");
    let shown = http::get(cluster.http_port_of(1), "/v1/keyspaces/shared").json();
    assert_eq!((&shown["shards"], shown["target_shards"].is_null()), (&2.into(), true));

    administer(
        cluster.port_of(1),
        &["keyspace", "create", "log", "--replication=multi-master", "--replicas=1"],
    );
    let address = format!("--address=127.0.0.1:{}", cluster.port_of(1));
    for (keyspace, count, cause) in [
        ("log", "2", "the shard count of a multi-master keyspace cannot be changed"),
        ("shared", "257", "256"),
    ] {
        let refused = run(&["keyspace", "alter", keyspace, "--shards", count, &address]);
        assert!(refused.err.contains(cause), "{}", refused.err);
    }
}

#[test]
#[ignore = "ci"]
fn a_default_cache_has_one_shard_until_it_needs_the_memory_of_the_third_node() {
    let dir = TempDir::new();
    let arguments = ["--set=cluster.shards=1", "--set=keyspaces.shared.memory_max=8MiB"];
    let cluster = Cluster::start_with(&dir.path, 3, &arguments);
    let port = cluster.port_of(1);
    administer(port, &["cluster", "rebalancer", "set", "--delay=1s"]);
    let status =
        || String::from_utf8(run(&["status", &format!("--address=127.0.0.1:{port}")]).out).unwrap();
    let shown = || administer(port, &["keyspace", "show", "shared"]);
    assert_eq!(shown()["shards"], 1);
    assert!(status().contains("`shared` has not split, because"), "{}", status());

    let mut client = select(&cluster, 1, "shared");
    let value = "v".repeat(1_000);
    let mut fill = |count: usize| {
        client.ask_all((0..count).map(|key| format!("SET key:{key} {value}")));
        let Reply::Integer(kept) = client.ask("DBSIZE") else { panic!("no size") };
        kept
    };
    let on_two_nodes = fill(9_000);

    // Three nodes hold half as much again.
    wait_until("the third node is used", || on_two_nodes * 5 / 4 < fill(12_000));
    assert_eq!(shown()["shards"], 3);
    assert!(status().contains("`shared` has split, because it would have evicted"), "{}", status());
}
