//! Tests of the data and administration commands of the CLI.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use crate::binary::{CommandResult, TempDir, run, run_with_input};
use crate::cluster::{Cluster, first_success, free_ports, wait_until};

/// Runs `evenkeel ARGUMENTS` against node 2.
fn run_on_node(cluster: &Cluster, arguments: &[&OsStr], input: &[u8]) -> CommandResult {
    let address = format!("127.0.0.1:{}", cluster.port_of(2));
    let mut all: Vec<OsString> = arguments.iter().map(|&argument| argument.to_owned()).collect();
    all.extend(["--address".into(), address.into()]);
    run_with_input(&all, input)
}

fn run_line(cluster: &Cluster, line: &str) -> CommandResult {
    let arguments: Vec<&OsStr> = line.split(' ').map(OsStr::new).collect();
    run_on_node(cluster, &arguments, b"")
}

#[track_caller]
fn check(result: &CommandResult, code: i32, out: &[u8]) {
    assert_eq!((result.code, result.out.as_slice()), (Some(code), out), "{}", result.err);
}

#[test]
fn keys_and_values_are_any_bytes() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let key = OsStr::from_bytes(b"k\xff\n key");
    let value: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    check(&run_on_node(&cluster, &[OsStr::new("set"), key], &value), 0, b"");
    check(&run_on_node(&cluster, &[OsStr::new("get"), key], b""), 0, &value);
    let oversized = run_on_node(&cluster, &[OsStr::new("set"), key], &vec![0; 121 << 20]);
    check(&oversized, 1, b"");
    assert!(oversized.err.contains("value size limit of 125829120 bytes"), "{}", oversized.err);
    check(&run_line(&cluster, "set short v\u{e4}lue --ttl 1000"), 0, b"");
    check(&run_line(&cluster, "get short"), 0, "v\u{e4}lue".as_bytes());

    let scanned = run_line(&cluster, "scan --null");
    let mut keys: Vec<&[u8]> = scanned.out.split(|&byte| byte == 0).collect();
    keys.sort_unstable();
    assert_eq!(keys, [b"".as_slice(), b"k\xff\n key", b"short"]);
    check(&run_line(&cluster, "scan --match s*t"), 0, b"short\n");
    assert_eq!(run_line(&cluster, "scan --limit 1 -0").out.iter().filter(|&&b| b == 0).count(), 1);
    check(&run_line(&cluster, "scan --keyspace cache"), 0, b"");
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn exit_codes_and_inspect_work_with_a_single_node() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    a_missing_key_exits_with_1(&cluster);
    inspect_describes_a_data_directory_without_modifying_it(cluster);
}

fn a_missing_key_exits_with_1(cluster: &Cluster) {
    let at_first = |line: &str| {
        let line = format!("{line} --address 127.0.0.1:{}", cluster.port);
        run(&line.split(' ').collect::<Vec<_>>())
    };
    let missing = at_first("get nothing");
    check(&missing, 1, b"");
    assert_eq!(missing.err, "evenkeel: no such key: `nothing`\n");
    check(&at_first("ttl nothing"), 1, b"");
    check(&at_first("del nothing"), 1, b"0\n");
    check(&at_first("set a 1"), 0, b"");
    check(&at_first("ttl a"), 0, b"never\n");
    check(&at_first("set a 2 --if-absent"), 1, b"");
    check(&at_first("get a"), 0, b"1");
    check(&at_first("set b 2 --ttl 100"), 0, b"");
    check(&at_first("ttl b"), 0, b"100\n");
    check(&at_first("del a b c"), 0, b"2\n");
    check(&at_first("set a 1 --keyspace cache"), 0, b"");
    check(&at_first("get a"), 1, b"");
    check(&at_first("get a --keyspace cache"), 0, b"1");
    assert_eq!(at_first("get a --keyspace other").code, Some(2));
}

/// In redirect mode, `del` must split its keys across the leaders.
#[test]
#[ignore = "ci"]
fn keys_of_several_leaders_are_deleted_together() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--mode", "redirect"]);
    for key in ["a", "b", "c", "{a}d"] {
        check(&run_line(&cluster, &format!("set {key} 1")), 0, b"");
    }
    check(&run_line(&cluster, "del a b c {a}d e"), 0, b"4\n");
    check(&run_line(&cluster, "get b"), 1, b"");
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn a_refused_connection_exits_with_69_and_a_hint() {
    let result = run(&["get", "a", "--address", &format!("127.0.0.1:{}", free_ports(1))]);
    check(&result, 69, b"");
    assert_eq!(result.err.lines().count(), 1, "{}", result.err);
    assert!(result.err.contains("Connection refused"), "{}", result.err);
    assert!(result.err.contains("`evenkeel up`"), "{}", result.err);
}

#[test]
#[ignore = "ci"]
fn status_shows_nodes_shards_and_leaders_as_text_and_json() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let status = first_success(|| run_line(&cluster, "status --output json"));
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3);
    let led: u64 = nodes.iter().map(|node| node["shards_led"].as_u64().unwrap()).sum();
    assert_eq!(led, 64, "{status:#}");
    for node in nodes {
        assert_eq!(node["reachable"], true);
        assert!(node["log_bytes"].as_u64().unwrap() > 0, "{node:#}");
    }
    assert_eq!((&status["shard_count"], &status["shards_with_leader"]), (&64.into(), &64.into()));
    let ranges = status["ranges"].as_array().unwrap();
    let slots = ranges.iter().map(|range| {
        let bound = |name: &str| range[name].as_u64().unwrap();
        assert!(range["leader"].as_str().unwrap().starts_with("node-"), "{range:#}");
        bound("slot_last") - bound("slot_first") + 1
    });
    assert_eq!(slots.sum::<u64>(), 16_384);

    let result = run_line(&cluster, "status");
    let text = String::from_utf8(result.out).unwrap();
    for word in ["node-1", "node-2", "node-3", " of 64"] {
        assert!(text.contains(word), "{text}");
    }

    // A dead node is reported as unreachable, with exit code 69.
    cluster.kill_node(3);
    let result = run_line(&cluster, "status --output json");
    let status: serde_json::Value = serde_json::from_slice(&result.out).unwrap();
    let reachable: Vec<bool> = status["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["reachable"].as_bool().unwrap())
        .collect();
    assert_eq!(reachable, [true, true, false]);
    assert_eq!(result.code, Some(69), "{}", result.err);
}

/// With five nodes, no node is a voter of every shard, yet `status` must report a healthy cluster.
/// `replace` and `join` must refuse a new node that is already a member but is down.
#[test]
#[ignore = "ci"]
fn status_and_membership_commands_work_with_five_nodes() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 5);
    let mut status = serde_json::Value::Null;
    wait_until("the cluster is healthy", || {
        let result = run_line(&cluster, "status --output json");
        status = serde_json::from_slice(&result.out).unwrap();
        result.code == Some(0) && status["ranges"][0].is_object()
    });
    for range in status["ranges"].as_array().unwrap() {
        assert_eq!(range["replicas"].as_array().unwrap().len(), 2, "{range:#}");
    }
    cluster.kill_node(5);
    wait_until("the node is reported as disconnected", || {
        run_line(&cluster, "cluster nodes").code == Some(69)
    });
    for line in ["cluster replace node-4 node-5 --timeout-s 1", "cluster join node-5"] {
        let result = run_line(&cluster, line);
        assert_eq!(result.code, Some(69), "{}", result.err);
        assert!(result.err.contains("`node-5` is not connected"), "{}", result.err);
    }
}

fn inspect_describes_a_data_directory_without_modifying_it(cluster: Cluster) {
    let dir = cluster.dir.clone();
    for index in 0..50 {
        cluster.connect(1).ask(&format!("SET key:{index} value"));
    }
    assert_eq!(cluster.stop().code(), Some(0));
    let data = dir.join("node-1/data");
    let sizes = || -> Vec<_> {
        let entries = std::fs::read_dir(&data).unwrap().flatten();
        let mut files: Vec<_> = entries
            .map(|entry| (entry.file_name(), std::fs::read(entry.path()).unwrap()))
            .collect();
        files.sort();
        files
    };
    let before = sizes();
    let result = run(&["inspect".as_ref(), data.as_os_str()]);
    assert_eq!(result.code, Some(0), "{}", result.err);
    let text = String::from_utf8(result.out).unwrap();
    assert!(text.contains("node-1"), "{text}");
    assert!(sizes() == before, "inspect changed {}", data.display());

    let result = run(&["inspect".as_ref(), dir.join("nothing").as_os_str()]);
    assert_eq!(result.code, Some(2), "{}", result.err);
}

#[test]
#[ignore = "ci"]
fn the_configuration_is_printed_and_checked() {
    let temp = TempDir::new();
    let printed = run(&["config", "default"]);
    assert_eq!(printed.code, Some(0));
    let file = temp.path.join("node.yaml");
    std::fs::write(&file, &printed.out).unwrap();
    let checked = run(&["config".as_ref(), "check".as_ref(), file.as_os_str()]);
    assert_eq!(checked.code, Some(0), "{}", checked.err);

    std::fs::write(&file, "cluster: { shrads: 3 }\n").unwrap();
    let checked = run(&["config".as_ref(), "check".as_ref(), file.as_os_str()]);
    assert_eq!(checked.code, Some(2));
    assert!(checked.err.contains("did you mean `cluster.shards`?"), "{}", checked.err);
    let missing = temp.path.join("missing.yaml");
    let checked = run(&["config".as_ref(), "check".as_ref(), missing.as_os_str()]);
    assert_eq!(checked.code, Some(2));
}

#[test]
#[ignore = "ci"]
fn help_and_sim_print_usage() {
    let result = run(&["sim"]);
    assert_eq!(result.code, Some(0));
    assert!(String::from_utf8(result.out).unwrap().contains("cargo sim"));
    let result = run(&["--help"]);
    assert!(String::from_utf8(result.out).unwrap().contains("69 unavailable"));
    assert_eq!(run(&["fly"]).code, Some(2));
}
