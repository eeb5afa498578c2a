//! The leaders of a keyspace follow its clients.

use crate::backup_keyspaces::ok;
use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::http;
use crate::resp::{Reply, Resp, check, words};
use crate::zones::administer;

fn cli(cluster: &Cluster, line: &str) -> serde_json::Value {
    administer(cluster.port_of(1), &Vec::from_iter(line.split(' ')))
}

fn connect(cluster: &Cluster, node: u16, keyspace: &str) -> Resp {
    let mut client = cluster.connect(node);
    ok(&mut client, &format!("SELECT {keyspace}"));
    client
}

/// Returns whether a node leads all shards of a keyspace.
fn leads(cluster: &Cluster, node: u16, keyspace: &str) -> bool {
    let shown = cli(cluster, &format!("keyspace show {keyspace}"));
    let mut shards = shown["placement"].as_array().unwrap().iter();
    shards.all(|shard| shard["leader"] == format!("node-{node}"))
}

/// Increments a counter 20 times, none of which may fail, be lost or be repeated.
fn increment(client: &mut Resp, count: &mut i64) {
    for _ in 0..20 {
        *count += 1;
        assert_eq!(client.ask("INCR count"), Reply::Integer(*count));
    }
}

#[test]
#[ignore = "ci"]
fn a_keyspace_follows_the_master_and_then_its_clients() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &["--set=cluster.shards=1"]);
    cli(&cluster, "cluster rebalancer set --delay 2s");
    cli(&cluster, "keyspace create sessions --replication primary-replica --shards 1");
    cli(&cluster, "keyspace create orders --replication raft --shards 3 --leaders home");

    let is_probed =
        |node| http::get(cluster.http_port_of(node), "/readyz?scope=leader").status == 200;
    let is_master = |node| {
        let mut sentinel = Resp::connect(cluster.redis_port_of(node)).unwrap();
        let address = words(sentinel.ask("SENTINEL GET-MASTER-ADDR-BY-NAME evenkeel"));
        address.ends_with(&format!(" {}", cluster.redis_port_of(node)))
    };
    wait_until("the master leads all, and passes the probe alone", || {
        (1..=3).all(|node| is_probed(node) == is_master(node))
            && (1..=3).any(|node| {
                is_master(node) && ["default", "orders"].iter().all(|it| leads(&cluster, node, it))
            })
    });

    // The cache has two copies, so one of them must move.
    let keyspaces = ["default", "sessions", "orders"];
    let mut counts = [0; 3];
    for node in 1..=3 {
        let mut clients = keyspaces.map(|keyspace| connect(&cluster, node, keyspace));
        wait_until("the keyspaces are at their clients' node", || {
            clients
                .iter_mut()
                .zip(&mut counts)
                .for_each(|(client, count)| increment(client, count));
            keyspaces.iter().all(|keyspace| leads(&cluster, node, keyspace)) && is_probed(node)
        });
    }

    cli(&cluster, "keyspace alter orders --leaders spread");
    wait_until("the leaders are spread", || !leads(&cluster, 3, "orders"));
    assert_eq!(cli(&cluster, "keyspace show orders")["leaders"], "spread");
    let address = format!("--address=127.0.0.1:{}", cluster.port_of(1));
    let refused = run(&["keyspace", "alter", "cache", "--leaders=home", &address]);
    assert!(refused.err.contains("a local keyspace has no leaders"), "{}", refused.err);

    a_cache_stays_while_a_client_subscribes_to_notifications(&cluster, &mut counts[1]);
}

fn a_cache_stays_while_a_client_subscribes_to_notifications(cluster: &Cluster, count: &mut i64) {
    let mut subscriber = cluster.connect(2);
    ok(&mut subscriber, "CONFIG SET notify-keyspace-events Eg");
    check(&mut subscriber, "PSUBSCRIBE __keyevent@*", "Array");
    ok(&mut cluster.connect(2), "SET count 0");
    let mut other_count = 0;
    let mut use_until_led_by = |node, keyspace| {
        let mut cache = connect(cluster, node, "sessions");
        let mut store = connect(cluster, node, "default");
        wait_until("the keyspace moves", || {
            increment(&mut cache, count);
            increment(&mut store, &mut other_count);
            leads(cluster, node, keyspace)
        });
    };

    // The report that moves the store also tells of the subscriber.
    use_until_led_by(2, "default");
    let other = if leads(cluster, 1, "sessions") { 3 } else { 1 };
    use_until_led_by(other, "default");
    assert!(!leads(cluster, other, "sessions"));

    drop(subscriber);
    use_until_led_by(other, "sessions");
}
