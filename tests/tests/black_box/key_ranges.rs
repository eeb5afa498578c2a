//! Keyspaces with the range partitioner.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp};
use crate::zones::administer;

fn cli(cluster: &Cluster, line: &str) -> Value {
    administer(cluster.port, &Vec::from_iter(line.split(' ')))
}

fn connect(cluster: &Cluster, node: u16) -> Resp {
    let mut client = cluster.connect(node);
    wait_until("the keyspace serves", || {
        matches!(
            (client.ask("SELECT events"), client.ask("DBSIZE")),
            (Reply::Simple(_), Reply::Integer(_))
        )
    });
    client
}

fn texts(reply: Reply) -> Vec<String> {
    let Reply::Array(items) = reply else { panic!("{reply:?}") };
    let text = |item| if let Reply::Bulk(it) = item { String::from_utf8(it).ok() } else { None };
    items.into_iter().map(|item| text(item).unwrap()).collect()
}

fn scan_in_order(client: &mut Resp) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let start = keys.last().map_or("-".to_owned(), |key| format!("({key}"));
        match texts(client.ask(&format!("KEYRANGE {start} + COUNT 777"))) {
            page if page.is_empty() => return keys,
            page => keys.extend(page),
        }
    }
}

#[test]
#[ignore = "ci"]
fn ascending_keys_split_and_spread_over_five_nodes_while_one_is_killed() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path.join("cluster"), 5, &["--set", "cluster.shards=1"]);
    cli(&cluster, "cluster rebalancer set --delay 2s");
    cli(
        &cluster,
        "keyspace create events --replication raft --partitioner range --split-size 96KiB",
    );
    let mut client = connect(&cluster, 1);
    let backup = dir.path.join("backup");
    let keys = Vec::from_iter((0..5_000).map(|it| format!("event:{it:07}")));
    for (batch, part) in keys.chunks(100).enumerate() {
        let set = |key: &String| vec![b"SET".to_vec(), key.clone().into(), vec![b'v'; 100]];
        wait_until("the batch is acknowledged", || {
            let replies = client.pipeline(&Vec::from_iter(part.iter().map(set))).unwrap();
            replies.iter().all(|reply| matches!(reply, Reply::Simple(_)))
        });
        match batch {
            19 => _ = cli(&cluster, &format!("snapshot create --to {}", backup.display())),
            25 => cluster.kill_node(4),
            _ => assert_eq!(client.ask("DBSIZE"), Reply::Integer(100 * (batch as i64 + 1))),
        }
    }
    assert_eq!(scan_in_order(&mut client), keys);
    wait_until("the ranges have spread", || {
        let shown = cli(&cluster, "keyspace show events");
        let leaders =
            shown["placement"].as_array().unwrap().iter().filter_map(|it| it["leader"].as_str());
        4 <= BTreeSet::from_iter(leaders).len()
    });
    let mut listed = texts(connect(&cluster, 5).ask("KEYS event:*"));
    listed.sort_unstable();
    assert_eq!(listed, keys);

    cli(&cluster, "keyspace drop events --force");
    cli(&cluster, &format!("snapshot restore {}", backup.display()));
    assert_eq!(scan_in_order(&mut connect(&cluster, 1)), keys[..2_000]);
    assert_eq!(cli(&cluster, "keyspace show events")["split_size_bytes"], 96 << 10);
}

#[test]
fn a_split_keeps_values_and_ttls_fails_watches_and_is_exported() {
    let dir = TempDir::new();
    let start = |name| Cluster::start_with(&dir.path.join(name), 1, &["--set", "cluster.shards=1"]);
    let cluster = start("cluster");
    cli(&cluster, "keyspace create events --replication paxos --partitioner range --split-at t,f");
    let mut client = connect(&cluster, 1);
    for command in ["MSET a 1 g 2 z 4", "SET p 3 EX 1000", "WATCH p"] {
        assert!(matches!(client.ask(command), Reply::Simple(_)));
    }
    let shown = cli(&cluster, "keyspace split events m");
    let ranges = shown["ranges"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| json!([it["start"], it["keys"], it["bytes"]]));
    assert_eq!(
        Value::from_iter(ranges),
        json!([["", 1, 2], ["f", 1, 2], ["m", 1, 2], ["t", 1, 2]])
    );
    _ = ["MULTI", "SET p lost", "EXEC"].map(|command| client.ask(command));
    assert_eq!(texts(client.ask("MGET z p g a")), ["4", "3", "2", "1"]);
    assert!(matches!(client.ask("TTL p"), Reply::Integer(900..=1_000)));
    assert_eq!(texts(client.ask("KEYRANGE (a [t REV")), ["p", "g"]);
    assert_eq!(client.ask("RENAMENX g p"), Reply::Integer(0));

    let data = cluster.config_of(1).with_file_name("data");
    let export = dir.path.join("export");
    cluster.stop();
    let result = run(&["export", data.to_str().unwrap(), "--to", export.to_str().unwrap()]);
    assert_eq!(result.code, Some(0), "{}", result.err);
    for name in ["cluster", "restored"] {
        let cluster = start(name);
        if name == "restored" {
            cli(&cluster, &format!("snapshot restore {}", export.display()));
        }
        let mut client = connect(&cluster, 1);
        assert_eq!(scan_in_order(&mut client), ["a", "g", "p", "z"]);
        client.ask("FLUSHALL");
        assert_eq!(client.ask("DBSIZE"), Reply::Integer(0));
    }
}
