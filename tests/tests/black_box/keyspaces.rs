//! Tests of keyspaces that are created at run time: through the CLI, RESP and the configuration.

use std::collections::BTreeSet;
use std::{fs, thread};

use serde_json::Value;

use crate::binary::{CommandResult, TempDir, run};
use crate::cluster::{Cluster, first_success, wait_until};
use crate::resp::{Reply, Resp};
use crate::standalone::Standalone;

/// Runs `evenkeel` with space-separated arguments against the node at `port`.
fn cli(port: u16, line: &str) -> CommandResult {
    let address = format!("127.0.0.1:{port}");
    run(&line.split(' ').chain(["--address", &address]).collect::<Vec<_>>())
}

/// Returns the output of a command that must succeed.
#[track_caller]
fn succeed(port: u16, line: &str) -> String {
    let result = cli(port, line);
    assert_eq!(result.code, Some(0), "`{line}`: {}", result.err);
    String::from_utf8(result.out).unwrap()
}

#[track_caller]
fn fail(port: u16, line: &str, code: i32, words: &str) {
    let result = cli(port, line);
    assert!(result.code == Some(code) && result.err.contains(words), "`{line}`: {result:?}");
}

#[track_caller]
fn json(port: u16, line: &str) -> Value {
    serde_json::from_str(&succeed(port, &format!("{line} --output json"))).unwrap()
}

/// Returns the keyspaces with their settings, without what changes by itself.
fn definitions(port: u16) -> Vec<Value> {
    let Value::Array(mut keyspaces) = json(port, "keyspace list") else { panic!("not a list") };
    for keyspace in &mut keyspaces {
        keyspace["shards_with_leader"].take();
        keyspace["id"].take();
    }
    keyspaces
}

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.into())
}

#[track_caller]
fn select(port: u16, keyspace: &str) -> Resp {
    let mut resp = Resp::connect(port).unwrap();
    assert_eq!(resp.ask(&format!("SELECT {keyspace}")), ok());
    resp
}

fn info(port: u16) -> String {
    let reply = Resp::connect(port).unwrap().ask("INFO");
    let Reply::Bulk(text) = reply else { panic!("{reply:?}") };
    String::from_utf8(text).unwrap()
}

#[track_caller]
fn refuse(resp: &mut Resp, command: &str, words: &str) {
    let reply = resp.ask(command);
    assert!(matches!(&reply, Reply::Error(text) if text.contains(words)), "{command}: {reply:?}");
}

fn log(cluster: &Cluster, node: u16) -> String {
    fs::read_to_string(cluster.dir.join(format!("node-{node}/log"))).unwrap()
}

#[test]
fn a_keyspace_of_each_mode_is_created_used_altered_and_dropped() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    assert!(cluster.ready.contains("2 shared (primary-replica)"), "{}", cluster.ready);
    let first = cluster.port_of(1);
    let last = cluster.port_of(3);
    succeed(first, "keyspace create orders --replication paxos --number 9 --default-ttl 1h");
    succeed(first, "keyspace create pages --replication primary-replica --eviction allkeys-lru");
    succeed(first, "keyspace create near --replication local --memory-max 8MiB");
    for name in ["shared", "orders", "pages", "near"] {
        succeed(first, &format!("set key in-{name} --keyspace {name}"));
    }
    for (keyspace, value) in [("2", "in-shared"), ("9", "in-orders"), ("pages", "in-pages")] {
        assert_eq!(succeed(last, &format!("get key --keyspace {keyspace}")), value);
    }
    assert_eq!(succeed(first, "get key --keyspace near"), "in-near");
    fail(last, "get key --keyspace near", 1, "no such key");
    fail(last, "get key", 1, "no such key");
    let ttl: u64 = succeed(last, "ttl key --keyspace orders").trim().parse().unwrap();
    assert!((3000..=3600).contains(&ttl), "{ttl}");
    assert!(info(first).contains("db4:keys=1,") && info(first).contains("cluster_version:7\r\n"));
    let databases = cluster.connect(1).ask("CONFIG GET databases");
    assert_eq!(databases, Reply::Array(vec![bulk("databases"), bulk("10")]));

    succeed(last, "keyspace alter pages --replicas 3 --acks async --memory-max 1GiB");
    let pages = json(first, "keyspace show pages");
    assert!(pages["number"] == 3 && pages["eviction"] == "lru" && pages["acks"] == "async");
    assert_eq!(pages["memory_bytes_max"], 1 << 30);
    assert_eq!(pages["placement"][0]["replicas"].as_array().unwrap().len(), 3);
    let status = first_success(|| cli(first, "status --output json"));
    assert_eq!(serde_json::from_str::<Value>(&status).unwrap()["keyspaces"][5]["name"], "orders");

    let mut connected = select(last, "orders");
    fail(first, "keyspace drop orders", 2, "--force");
    assert_eq!(connected.ask("GET key"), bulk("in-orders"));
    succeed(first, "keyspace drop orders --force");
    refuse(&mut connected, "GET key", "`orders` has been dropped");
    succeed(first, "keyspace create orders --replication paxos --number 9");
    fail(last, "get key --keyspace orders", 1, "no such key");
}

#[test]
fn a_pipeline_sees_its_own_changes_of_keyspaces() {
    let node = Standalone::start(&["cluster.shards=2"]);
    let pipeline = [
        "EVENKEEL KEYSPACE CREATE orders REPLICATION raft SHARDS 1",
        "SELECT orders",
        "SET before 1",
        "EVENKEEL KEYSPACE ALTER orders DEFAULT-TTL-MS 1000000",
        "SET after 1",
        "TTL before",
        "TTL after",
        "SELECT default",
        "DBSIZE",
    ];
    let replies = node.connect().ask_all(pipeline.into_iter().map(str::to_owned));

    assert_eq!(replies[..5], vec![ok(); 5]);
    let [Reply::Integer(-1), Reply::Integer(900..=1000), _, Reply::Integer(0)] = replies[5..]
    else {
        panic!("{replies:?}");
    };
}

/// Writes keys without a TTL to a keyspace whose default TTL is 1,000 seconds, with 50% jitter.
#[track_caller]
fn check_spread_ttls(port: u16, keyspace: &str) {
    let mut resp = select(port, keyspace);
    resp.ask_all((0..40).map(|key| format!("SET k{key} value")));
    let seconds = |reply| if let Reply::Integer(seconds) = reply { seconds } else { -1 };
    let ttls = BTreeSet::from_iter(
        resp.ask_all((0..40).map(|key| format!("TTL k{key}"))).into_iter().map(seconds),
    );
    let least = ttls.first().unwrap();
    let most = ttls.last().unwrap();
    assert!((400..750).contains(least) && (750..=1000).contains(most), "{keyspace}: {ttls:?}");
}

#[test]
#[ignore = "ci"]
fn all_keyspaces_take_the_same_settings_and_keep_them_through_a_restart() {
    let temp = TempDir::new();
    let mut settings =
        vec!["cluster.shards=2".to_owned(), "listen.resp_keyspace=shared".to_owned()];
    for name in ["shared", "cache"] {
        let own = ["memory_max=48MiB", "default_ttl=1000", "ttl_jitter_percent=50"];
        settings.extend(own.map(|setting| format!("keyspaces.{name}.{setting}")));
    }
    let arguments = Vec::from_iter(settings.iter().flat_map(|setting| ["--set", setting]));
    let cluster = Cluster::start_with(&temp.path, 1, &arguments);
    let port = cluster.port;
    let ttls = "--default-ttl 1000 --ttl-jitter-percent 50";
    assert_eq!(json(port, "keyspace show shared-3")["memory_bytes_max"], 48 << 20);
    succeed(port, &format!("keyspace alter default {ttls}"));
    succeed(port, &format!("keyspace create carts --replication multi-master {ttls}"));
    succeed(port, &format!("keyspace create orders --replication raft --ordered {ttls}"));
    succeed(port, &format!("keyspace create near --replication local --ordered {ttls}"));
    let names = ["default", "cache", "shared", "shared-3", "carts", "orders", "near"];
    for name in names {
        check_spread_ttls(port, name);
        succeed(port, &format!("keyspace alter {name} --eviction lfu --memory-max 8MiB"));
        assert_eq!(select(port, name).ask("DBSIZE"), Reply::Integer(40), "{name}");
    }
    let last_keys = Reply::Array(vec![bulk("k8"), bulk("k9")]);
    assert_eq!(select(port, "near").ask("KEYRANGE [k8 +"), last_keys);
    wait_until("the stores have the policy", || {
        info(port).matches("eviction_now=lfu").count() == names.len()
    });
    let altered = definitions(port);
    assert!(cluster.stop().success());

    let cluster = Cluster::start_with(&temp.path, 1, &arguments);
    let port = cluster.port;
    assert_eq!(definitions(port), altered);
    assert!(log(&cluster, 1).contains("`evenkeel keyspace alter cache --reset`"));
    check_spread_ttls(port, "default");
    assert_eq!(select(port, "orders").ask("KEYRANGE [k8 +"), last_keys);
    let cache = json(port, "keyspace alter cache --reset");
    assert!(cache["memory_bytes_max"] == 48 << 20 && cache["eviction"] == "s3-fifo", "{cache}");
}

#[test]
#[ignore = "ci"]
fn mistakes_get_an_error_or_a_warning() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 1);
    bad_input_gets_a_clear_error_and_changes_nothing(&cluster);
    a_budget_beyond_the_machine_is_accepted_with_a_warning(&cluster);
}

fn bad_input_gets_a_clear_error_and_changes_nothing(cluster: &Cluster) {
    let port = cluster.port;
    let before = definitions(cluster.port);
    for (arguments, code, words) in [
        (
            "create a --replication chain",
            2,
            "use one of paxos, multi-master, primary-replica, local",
        ),
        ("create a", 2, "--replication"),
        ("create 1st --replication local", 2, "start with a letter"),
        ("create a --replication local --memory-max lots", 2, "expected a size"),
        ("create shared --replication local", 1, "`shared` already exists"),
        ("create a --replication local --number 2", 1, "already has the number 2"),
        ("create a --replication primary-replica --replicas 2", 1, "the cluster has 1"),
        ("create a --replication paxos --acks async", 1, "applies only to a primary-replica"),
        ("alter shared", 2, "no setting to change"),
        ("alter default --replicas 1", 1, "is built in"),
        ("alter cache --acks async", 1, "applies only to a primary-replica"),
        ("alter cache --ttl-jitter-percent 51", 2, "from 0 to 50"),
        ("alter shared --reset", 1, "only `default` and `cache`"),
        ("create a --replication multi-master --ordered", 1, "applies only to a paxos"),
        ("drop default", 1, "is built in"),
        ("show absent", 2, "there is no keyspace `absent`"),
    ] {
        fail(port, &format!("keyspace {arguments}"), code, words);
    }
    let mut resp = cluster.connect(1);
    for (command, words) in [
        ("SELECT 7", "evenkeel keyspace create NAME --number 7"),
        ("SELECT absent", "there is no keyspace `absent`"),
        ("EVENKEEL KEYSPACE CREATE a REPLICATION chain", "unknown replication mode"),
        ("EVENKEEL KEYSPACE CREATE a\r\n+OK REPLICATION local", "invalid keyspace name"),
        ("EVENKEEL KEYSPACE CREATE a REPLICATION local MEMORY-MAX -1", "must not be negative"),
        ("EVENKEEL KEYSPACE CREATE a REPLICATION local EVICTION random", "unknown eviction"),
        ("EVENKEEL KEYSPACE ALTER default SHARDS 4", "cannot be changed"),
        ("EVENKEEL KEYSPACE ALTER default ORDERED yes", "`keyspaces.default.ordered`"),
        ("EVENKEEL KEYSPACE ALTER default TTL-JITTER-PERCENT 51", "must be 0 to 50"),
        ("EVENKEEL KEYSPACE ALTER cache MEMORY-MAX 9", "too small"),
        ("EVENKEEL KEYSPACE", "EVENKEEL KEYSPACE HELP"),
    ] {
        refuse(&mut resp, command, words);
    }
    assert_eq!([resp.ask("SET key in-default"), resp.ask("MULTI")], [ok(), ok()]);
    refuse(&mut resp, "SELECT cache", "not allowed inside a transaction");
    refuse(&mut resp, "EVENKEEL KEYSPACE DROP shared", "not allowed inside a transaction");
    refuse(&mut resp, "EXEC", "EXECABORT");
    assert_eq!(resp.ask("GET key"), bulk("in-default"));
    assert_eq!(definitions(port), before);
}

fn a_budget_beyond_the_machine_is_accepted_with_a_warning(cluster: &Cluster) {
    let result = cli(cluster.port, "keyspace create huge --replication local --memory-max 100TiB");
    assert!(result.code == Some(0) && result.err.contains("memory budgets"), "{result:?}");
    wait_until("the node warns too", || log(cluster, 1).contains("memory budgets total 1048"));
    assert_eq!(cli(cluster.port, "keyspace alter huge --memory-max 1MiB").err, "");
}

#[test]
#[ignore = "ci"]
fn sixty_four_paxos_keyspaces_keep_their_data_through_kill_9() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    let create = |resp: &mut Resp, number: usize| {
        let options = "REPLICATION paxos SHARDS 1 MEMORY-MAX 4194304";
        assert_eq!(resp.ask(&format!("EVENKEEL KEYSPACE CREATE k{number} {options}")), ok());
        assert_eq!(resp.ask(&format!("SELECT k{number}")), ok());
        assert_eq!(resp.ask(&format!("MSET key {number} only-{number} x")), ok());
    };
    // Each creation waits for an election, so several clients share the work.
    thread::scope(|scope| {
        for first in 0..4 {
            let mut resp = cluster.connect(1);
            scope.spawn(move || (first..64).step_by(4).for_each(|it| create(&mut resp, it)));
        }
    });
    (1..=3).for_each(|node| cluster.kill_node(node));
    drop(cluster);
    let cluster = Cluster::start_small(&temp.path, 3);
    for number in 0..64 {
        let mut resp = select(cluster.port_of(2), &format!("k{number}"));
        assert_eq!(resp.ask("GET key"), bulk(&number.to_string()));
        assert_eq!(resp.ask("DBSIZE"), Reply::Integer(2));
    }
}

#[test]
#[ignore = "ci"]
fn declared_keyspaces_are_created_once_and_never_altered() {
    let temp = TempDir::new();
    let start = |budget: &str| {
        let budget = format!("keyspaces.user-sessions.memory_max={budget}");
        let settings = [
            "keyspaces.accounts.replication=paxos",
            "keyspaces.user-sessions.replication=primary-replica",
            "keyspaces.user-sessions.number=3",
            &budget,
            "keyspaces.shared.shards=4",
            "keyspaces.shared.eviction=lru",
            "cluster.shards=4",
        ];
        Cluster::start_with(&temp.path, 3, &settings.map(|it| ["--set", it]).concat())
    };
    let cluster = start("16MiB");
    wait_until("both keyspaces and the databases exist", || definitions(cluster.port).len() == 20);
    let created = definitions(cluster.port);
    assert!(
        created[2]["name"] == "shared"
            && created[2]["shards"] == 4
            && created[2]["eviction"] == "lru"
    );
    assert!(created[3]["name"] == "user-sessions" && created[3]["memory_bytes_max"] == 16 << 20);
    assert!(created[4]["name"] == "accounts" && created[4]["replication"] == "paxos");
    succeed(cluster.port, "set key value --keyspace accounts");
    assert!(cluster.stop().success());

    let cluster = start("32MiB");
    let warning = "memory_max is 16 MiB instead of 32 MiB";
    wait_until("the node warns", || log(&cluster, 2).contains(warning));
    assert!(cluster.stderr().contains(warning), "{}", cluster.stderr());
    assert_eq!(definitions(cluster.port), created);
    assert_eq!(succeed(cluster.port, "get key --keyspace accounts"), "value");
}

#[test]
#[ignore = "ci"]
fn in_redirect_mode_scan_and_del_cover_all_shards_of_a_keyspace() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--mode", "redirect"]);
    succeed(cluster.port, "keyspace create orders --replication paxos");
    let keys: BTreeSet<String> = (0..12).map(|number| format!("key-{number}")).collect();
    for keyspace in ["orders", "shared"] {
        for key in &keys {
            succeed(cluster.port, &format!("set {key} value --keyspace {keyspace}"));
        }
        let mut listed = BTreeSet::new();
        wait_until("a scan sees no change of a leader", || {
            let result = cli(cluster.port, &format!("scan --keyspace {keyspace}"));
            listed = String::from_utf8(result.out).unwrap().lines().map(str::to_owned).collect();
            result.code == Some(0)
        });
        assert_eq!(listed, keys);
        let all = Vec::from_iter(listed).join(" ");
        assert_eq!(succeed(cluster.port, &format!("del {all} --keyspace {keyspace}")), "12\n");
    }
}

#[test]
#[ignore = "ci"]
fn drain_waits_for_the_shards_of_every_paxos_keyspace() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 4, &["--set", "cluster.shards=4"]);
    succeed(cluster.port, "keyspace create orders --replication paxos");
    let vote_count = |report: Value| {
        let shards = report["keyspaces"][0]["shards"].as_array().unwrap().iter();
        let voters = shards.flat_map(|shard| shard["voters"].as_array().unwrap());
        voters.filter(|voter| *voter == "node-4").count()
    };
    assert_eq!(vote_count(json(cluster.port, "cluster drain node-4")), 0);
    assert_eq!(vote_count(json(cluster.port, "cluster balance")), 6);
}
