//! Multi-master keyspaces: partitions, siblings, consistency levels, repair, moves and backups.

use crate::backup_keyspaces::{exits_with, ok};
use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, first_success, wait_until};
use crate::partition::ProxiedCluster;
use crate::resp::{Reply, Resp};

mod limits;
mod ttls;
mod types;

const KEY_COUNT: usize = 200;
const FAR_FUTURE_MS: i64 = 4_000_000_000_000;

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

/// Runs the CLI against a node, checks the exit code and returns the output.
fn cli(code: i32, port: u16, words: &str) -> String {
    let words = format!("{words} --address 127.0.0.1:{port}");
    exits_with(code, run(&words.split(' ').collect::<Vec<_>>()))
}

fn create(port: u16, definition: &str) {
    cli(0, port, &format!("keyspace create {definition} --replication multi-master"));
}

/// Connects to a node once it serves reads of the keyspace at the consistency level.
fn connect(port: u16, keyspace: &str, level: &str) -> Resp {
    let mut connected = None;
    wait_until(&format!("port {port} serves `{keyspace}` at {level}"), || {
        let Ok(mut client) = Resp::connect(port) else { return false };
        let commands = [["SELECT", keyspace], ["CONSISTENCY", level], ["GET", "absent"]];
        let replies = client.pipeline(&commands.map(|words| words.map(Vec::from).to_vec()));
        connected = Some(client);
        replies.is_ok_and(|all| !all.iter().any(|reply| matches!(reply, Reply::Error(_))))
    });
    connected.unwrap()
}

/// Returns the causal context and the values of a key, latest first.
fn vget(client: &mut Resp, key: &str) -> (String, Vec<String>) {
    let text = |reply: &Reply| match reply {
        Reply::Bulk(text) => String::from_utf8(text.clone()).unwrap(),
        other => panic!("not a string: {other:?}"),
    };
    let reply = client.ask(&format!("VGET {key}"));
    let Reply::Array(parts) = &reply else { panic!("{reply:?}") };
    let [context, Reply::Array(values)] = &parts[..] else { panic!("{reply:?}") };
    (text(context), values.iter().map(text).collect())
}

fn assert_error(client: &mut Resp, command: &str, expected: &[&str]) {
    let reply = client.ask(command);
    let is_expected =
        matches!(&reply, Reply::Error(text) if expected.iter().all(|it| text.contains(it)));
    assert!(is_expected, "{:.60}: {reply:?} lacks {expected:?}", command);
}

/// Returns a numeric field of `INFO`.
fn figure(client: &mut Resp, name: &str) -> u64 {
    let Reply::Bulk(info) = client.ask("INFO") else { panic!("INFO fails") };
    let info = String::from_utf8(info).unwrap();
    info.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(':')).unwrap().parse().unwrap()
}

/// Sends one command for each key, with the key in place of `{}`.
fn for_all_keys(client: &mut Resp, pattern: &str) -> Vec<Reply> {
    let command =
        |key| pattern.replace("{}", &format!("key:{key}")).split(' ').map(Vec::from).collect();
    client.pipeline(&(0..KEY_COUNT).map(command).collect::<Vec<_>>()).unwrap()
}

fn write_all_keys(client: &mut Resp) {
    assert_eq!(for_all_keys(client, "SET {} {}"), vec![Reply::Simple("OK".to_owned()); KEY_COUNT]);
}

fn assert_has_all_keys(client: &mut Resp) {
    let expected: Vec<Reply> = (0..KEY_COUNT).map(|key| bulk(&format!("key:{key}"))).collect();
    assert_eq!(for_all_keys(client, "GET {}"), expected);
}

#[test]
fn all_sides_of_a_partition_take_writes_and_converge_after_it_heals() {
    let temp = TempDir::new();
    let cluster = ProxiedCluster::start(&temp.path);
    create(cluster.port_of(1), "carts --consistency one --shards 4");
    create(cluster.port_of(1), "latest --conflicts lww --shards 4");
    let clients = |name, level| [1, 2, 3].map(|node| connect(cluster.port_of(node), name, level));
    let mut carts = clients("carts", "default");
    let mut latest = clients("latest", "one");
    ok(&mut clients("carts", "all")[0], "MSET cart empty gone soon");
    types::write_before_partition(&mut clients("carts", "all")[0]);

    cluster.partition();
    types::write_in_partition(&mut carts);
    for (node, value) in [(0, "apples"), (1, "bread")] {
        ok(&mut carts[node], &format!("SET cart {value}"));
        ok(&mut latest[node], &format!("SET cart {value}"));
        let written = carts[node].ask("TIME");
        wait_until("the clock has advanced", || carts[node].ask("TIME") != written);
    }
    assert_eq!(carts[2].ask("DEL gone"), Reply::Integer(1));
    let seen = carts.each_mut().map(|client| client.ask("GET cart"));
    assert_eq!(seen, ["apples", "bread", "empty"].map(bulk));

    cluster.heal();
    for (carts, latest) in carts.iter_mut().zip(&mut latest) {
        wait_until("the node has both siblings", || vget(carts, "cart").1 == ["bread", "apples"]);
        assert_eq!(carts.ask("GET cart"), bulk("bread"));
        types::wait_until_merged(carts);
        wait_until("the node has the delete", || carts.ask("GET gone") == Reply::Null);
        wait_until("the later write has won", || vget(latest, "cart").1 == ["bread"]);
    }
    let (context, _) = vget(&mut carts[2], "cart");
    ok(&mut carts[2], &format!("VSET cart apples,bread {context}"));
    for client in &mut carts {
        wait_until("the siblings are resolved", || vget(client, "cart").1 == ["apples,bread"]);
    }
}

#[test]
#[ignore = "ci"]
fn a_wiped_replica_is_rebuilt_and_serves_alone_after_a_restart() {
    let temp = TempDir::new();
    let mut cluster = ProxiedCluster::start(&temp.path);
    let [first, third] = [1, 3].map(|node| cluster.port_of(node));
    create(first, "carts --shards 4");
    write_all_keys(&mut connect(first, "carts", "all"));

    cluster.wipe_node(3);
    let report = cli(69, first, "repair");
    assert!(report.contains("4 of 4 shards were not fully repaired"), "{report}");
    cluster.start_node(3);
    cluster.wait_until_connected();
    let address = format!("127.0.0.1:{first}");
    wait_until("the shards have moved to the new replica", || {
        run(&["cluster", "status", "--address", &address]).code == Some(0)
    });
    let report = cli(0, third, "repair --keyspace carts");
    assert!(report.contains("shard 3 (4 of 4)") && report.contains("carts     4 of 4"), "{report}");
    first_success(|| run(&["status", "--address", &format!("127.0.0.1:{third}")]));

    // The node may restart with a placement map in which the move is not finished. It then does not
    // count itself towards a quorum.
    (1..=3).for_each(|node| cluster.kill_node(node));
    cluster.start_node(3);
    let mut alone = connect(third, "carts", "one");
    assert_has_all_keys(&mut alone);
    ok(&mut alone, "SET new value");
    ok(&mut alone, "CONSISTENCY default");
    assert_error(&mut alone, "GET new", &["NOREPLICAS", "of 3 replicas answered"]);
    assert_error(&mut alone, "SET new other", &["NOREPLICAS", "of 3 replicas answered"]);
    ok(&mut alone, "CONSISTENCY one");
    assert_eq!(alone.ask("GET new"), bulk("value"));
}

#[test]
#[ignore = "ci"]
fn a_drain_keeps_the_data_and_no_node_redirects() {
    let temp = TempDir::new();
    let arguments = ["--mode", "redirect", "--set", "cluster.shards=2"];
    let cluster = Cluster::start_with(&temp.path, 4, &arguments);
    create(cluster.port, "carts --replicas 3 --shards 8");
    write_all_keys(&mut connect(cluster.port_of(4), "carts", "quorum"));
    let report = cli(0, cluster.port, "cluster drain node-4");
    assert!(report.contains("keyspace carts") && !report.contains("node-4"), "{report}");
    assert_eq!(cli(0, cluster.port, "scan --keyspace carts").lines().count(), KEY_COUNT);
    cluster.kill_node(4);
    cluster.kill_node(3);
    assert_has_all_keys(&mut connect(cluster.port_of(2), "carts", "quorum"));
}

#[test]
#[ignore = "ci"]
fn ttls_work_and_commands_that_need_consensus_are_refused() {
    let temp = TempDir::new();
    let declared = ["replication=multi-master", "conflicts=lww", "consistency=all"];
    let declared = declared.map(|setting| format!("--set=keyspaces.carts.{setting}"));
    let cluster = Cluster::start_with(&temp.path, 1, &declared.each_ref().map(String::as_str));
    let altered = cli(0, cluster.port, "keyspace alter carts --consistency one --output json");
    let altered: serde_json::Value = serde_json::from_str(&altered).unwrap();
    assert!(altered["conflicts"] == "lww" && altered["consistency"] == "one", "{altered}");

    let mut client = connect(cluster.port, "carts", "default");
    ok(&mut client, "VSET brief value - PX 50");
    ok(&mut client, "SET lasting value EX 500");
    assert!(matches!(client.ask("TTL lasting"), Reply::Integer(400..=500)));
    assert_eq!(client.ask("PERSIST lasting"), Reply::Integer(1));
    assert_eq!(client.ask("TTL lasting"), Reply::Integer(-1));
    wait_until("the key has expired", || client.ask("EXISTS brief") == Reply::Integer(0));
    assert_eq!(client.ask("KEYS *"), Reply::Array(vec![bulk("lasting")]));

    types::check_ttls_and_refusals(&mut client);
    for command in ["SET n 1 NX", "APPEND n 1", "WATCH n"] {
        assert_error(&mut client, command, &["ERR", "paxos"]);
    }
    assert_error(&mut client, "VSET n 1 nonsense", &["ERR", "context"]);
    assert_error(&mut client, &format!("SET n {}", "v".repeat(200_000)), &["ERR"]);
    assert_error(&mut client, "EVENKEEL REPAIR carts 16", &["ERR", "shard"]);
    assert_error(&mut client, "EVENKEEL KEYSPACE ALTER carts CONFLICTS siblings", &["ERR"]);
    assert_eq!(client.ask("GET n"), Reply::Null);
    assert_error(&mut cluster.connect(1), "VGET n", &["ERR", "multi-master"]);
    for (code, words, expected) in [
        (2, "repair --keyspace default", "not multi-master"),
        (2, "keyspace create a --replication multi-master --consistency two", "quorum"),
        (1, "keyspace create a --replication paxos --conflicts lww", "only to a multi-master"),
    ] {
        let output = cli(code, cluster.port, words);
        assert!(output.contains(expected), "{words}: {output}");
    }
}

/// Writes siblings of all kinds. Those of `large` exceed what one node may write to a key.
fn write_siblings(cluster: &ProxiedCluster) {
    let mut client = connect(cluster.port_of(1), "carts", "all");
    write_all_keys(&mut client);
    types::write_for_backup(&mut client);
    ok(&mut client, "VSET cart old -");
    ok(&mut client, &format!("VSET cart new - PXAT {FAR_FUTURE_MS}"));
    for (node, letter) in [(1, "a"), (2, "b")] {
        let mut client = connect(cluster.port_of(node), "carts", "all");
        ok(&mut client, &format!("VSET large {} -", letter.repeat(100_000)));
    }
    let mut sessions = connect(cluster.port_of(1), "sessions", "all");
    ok(&mut sessions, "SET lasting value");
    assert_eq!(sessions.ask("PERSIST lasting"), Reply::Integer(1));
}

fn check_siblings(port: u16) {
    let mut client = connect(port, "carts", "quorum");
    assert_has_all_keys(&mut client);
    types::check_restored(&mut client);
    assert_eq!(vget(&mut client, "cart").1, ["new", "old"]);
    assert_eq!(client.ask("PEXPIRETIME cart"), Reply::Integer(FAR_FUTURE_MS));
    assert_eq!(vget(&mut client, "large").1.len(), 2);
    let mut sessions = connect(port, "sessions", "quorum");
    assert_eq!(sessions.ask("TTL lasting"), Reply::Integer(-1));
}

#[test]
#[ignore = "ci"]
fn a_backup_and_an_export_restore_settings_siblings_and_ttls() {
    let temp = TempDir::new();
    let file = temp.path.join("backup").display().to_string();
    let mut cluster = ProxiedCluster::start(&temp.path);
    let port = cluster.port_of(1);
    create(port, "carts --consistency one --shards 4");
    create(port, "sessions --conflicts lww --default-ttl 1h --shards 2");
    write_siblings(&cluster);
    let settings = cli(0, port, "keyspace list");
    cli(0, port, &format!("snapshot create --to {file}"));
    assert!(cli(2, port, &format!("snapshot restore {file}")).contains("in `carts`"));
    cli(0, port, "keyspace drop carts --force");
    cli(0, port, "keyspace drop sessions --force");

    // `--merge` keeps a collection that exists, whereas it counts equal siblings as restored.
    for (flag, count) in
        [("", "208 of 208"), (" --merge", "204 of 208"), (" --replace", "208 of 208")]
    {
        let report = cli(0, port, &format!("snapshot restore {file}{flag}"));
        assert!(report.contains(count) && !report.contains("warning"), "{report}");
        check_siblings(cluster.port_of(2));
    }
    assert_eq!(cli(0, port, "keyspace list"), settings);
    let mut client = connect(port, "carts", "all");
    ok(&mut client, "MSET cart changed items changed");
    assert_eq!(client.ask("DEL visits"), Reply::Integer(1));
    assert_eq!(client.ask("SADD visits changed"), Reply::Integer(1));
    cli(0, port, &format!("snapshot restore {file} --merge"));
    assert_eq!(vget(&mut client, "cart").1, ["changed"]);
    cli(0, port, &format!("snapshot restore {file} --replace"));
    check_siblings(cluster.port_of(2));

    cli(0, port, "repair");
    cluster.kill_node(1);
    let dir = cluster.data_dir(1);
    let report = exits_with(0, run(&["export", dir.to_str().unwrap(), "--to", &file, "--force"]));
    assert!(report.contains("208 keys") && !report.contains("no complete copy"), "{report}");
    drop(cluster);
    let single = Cluster::start(&temp.path.join("single"), 1);
    cli(0, single.port, &format!("snapshot restore {file}"));
    check_siblings(single.port);
    let mut client = connect(single.port, "carts", "one");
    assert_error(&mut client, "VSET large more -", &["limited to"]);
    assert_eq!(client.ask("DEL large"), Reply::Integer(1));
}
