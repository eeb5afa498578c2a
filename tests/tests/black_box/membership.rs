//! Tests of membership changes under write load.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::binary::{CommandResult, TempDir, command, run, signal};
use crate::cluster::{Cluster, SPREAD_CACHE, free_ports, wait_until};
use crate::crash::{Load, check_history};
use crate::resp::{Reply, Resp};

/// A node joins and takes replicas, and a dead node is removed, without losing an acknowledged
/// write. The removed node exits when it is restarted, and can rejoin with an empty data directory.
#[test]
#[ignore = "ci"]
fn nodes_join_and_are_replaced_while_clients_write() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &[SPREAD_CACHE]);
    let address = format!("127.0.0.1:{}", cluster.port_of(1));
    let ask = |words: &[&str]| {
        let target = ["--address", address.as_str()];
        run(&[&["cluster"], words, &target].concat())
    };
    let load = Load::start_light(&[cluster.port_of(1), cluster.port_of(3)]);

    let (config, port) = configure_fourth(&cluster, &temp.path);
    let mut fourth = serve(&config, &temp.path);
    let log = temp.path.join("log");
    wait_until("the node logs that it is not expected", || log_contains(&log, "expects none"));
    succeeds(&ask(&["join", "node-4"]));
    succeeds(&ask(&["balance"]));
    let nodes = succeeds(&ask(&["nodes", "--output=json"]));
    // Three replicas each of 64 shards and 15 databases.
    let counts = [r#""votes": 59"#, r#""votes": 60"#].map(|it| nodes.matches(it).count());
    assert_eq!(counts, [3, 1], "{nodes}");

    let refused = ask(&["remove", "node-2"]);
    assert_eq!(refused.code, Some(1), "{}", refused.err);
    assert!(refused.err.contains("still votes on shard"), "{}", refused.err);
    let refused = ask(&["remove", "nobody"]);
    assert_eq!(refused.code, Some(1), "{}", refused.err);
    assert!(refused.err.contains("no node is called `nobody`"), "{}", refused.err);

    cluster.kill_node(2);
    succeeds(&ask(&["drain", "node-2"]));
    succeeds(&ask(&["remove", "node-2"]));
    let nodes = succeeds(&ask(&["nodes", "--output=json"]));
    assert!(!nodes.contains("node-2"), "{nodes}");
    assert_eq!(nodes.matches(r#""votes": 79"#).count(), 3, "{nodes}");

    // Its data directory belongs to a removed member.
    let mut second = serve(&cluster.config_of(2), &temp.path);
    assert_eq!(wait_for_exit(&mut second), Some(2));
    assert!(log_contains(&log, "`node-2` was removed from the cluster"));
    fs::remove_dir_all(cluster.dir.join("node-2/data")).unwrap();
    let mut second = serve(&cluster.config_of(2), &temp.path);
    succeeds(&ask(&["replace", "node-4", "node-2"]));
    assert_eq!(wait_for_exit(&mut fourth), Some(2), "it was replaced");

    let history = load.stop();
    for node in 1..=3 {
        check_history(&history, &mut cluster.connect(node));
    }
    assert!(Resp::connect(port).is_err(), "the replaced node still listens");
    signal(second.id(), "TERM");
    assert_eq!(wait_for_exit(&mut second), Some(0));
}

/// With three nodes, every node is a voter of every shard.
#[test]
#[ignore = "ci"]
fn commands_that_change_nothing_give_the_true_reason() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let address = format!("127.0.0.1:{}", cluster.port_of(1));
    let ask = |verb| run(&["cluster", verb, "node-3", "--address", &address]);

    let joined = ask("join");
    succeeds(&joined);
    assert!(joined.err.contains("already a member"), "{}", joined.err);
    assert!(!joined.err.contains("no votes"), "{}", joined.err);

    let drained = ask("drain");
    assert_eq!(drained.code, Some(1), "{}", drained.err);
    let reason = "64 shards could not be moved: every other reachable node is already a voter";
    assert!(drained.err.contains(reason), "{}", drained.err);
}

/// Writes the configuration of a fourth node, and returns its path and client port.
fn configure_fourth(cluster: &Cluster, temp: &Path) -> (PathBuf, u16) {
    let port = free_ports(1);
    let first = cluster.port_of(1);
    let first_peer = cluster.port_of(1) + 10_000;
    let text = fs::read_to_string(cluster.config_of(1)).unwrap();
    let text = text
        .replacen("name: node-1", "name: node-4", 1)
        .replacen(&format!("resp: 127.0.0.1:{first}"), &format!("resp: 127.0.0.1:{port}"), 1)
        .replacen(
            &format!("peer: 127.0.0.1:{first_peer}"),
            &format!("peer: 127.0.0.1:{}", port + 10_000),
            1,
        )
        .replacen("node-1/data", "node-4/data", 1)
        .replacen(
            "  nodes:\n",
            &format!(
                "  nodes:\n  - {{ name: node-4, peer: 127.0.0.1:{}, client: 127.0.0.1:{port} }}\n",
                port + 10_000
            ),
            1,
        );
    let path = temp.join("node-4.yaml");
    fs::write(&path, text).unwrap();
    (path, port)
}

fn serve(config: &Path, temp: &Path) -> Child {
    let log = fs::File::options().create(true).append(true).open(temp.join("log")).unwrap();
    command()
        .arg("serve")
        .arg("--config")
        .arg(config)
        .arg("--until-stdin-ends") // Ensures that the node exits if the test fails.
        .stdin(Stdio::piped())
        .stderr(log)
        .spawn()
        .unwrap()
}

/// Waits for the node to exit and returns its exit code.
fn wait_for_exit(node: &mut Child) -> Option<i32> {
    let mut status = None;
    wait_until("the node exits", || {
        status = node.try_wait().unwrap();
        status.is_some()
    });
    status.unwrap().code()
}

fn log_contains(log: &Path, words: &str) -> bool {
    fs::read_to_string(log).is_ok_and(|text| text.contains(words))
}

fn succeeds(result: &CommandResult) -> String {
    assert_eq!(result.code, Some(0), "{}", result.err);
    String::from_utf8_lossy(&result.out).into_owned()
}

#[test]
#[ignore = "ci"]
fn an_old_copy_is_also_refused_after_all_nodes_have_restarted() {
    let temp = TempDir::new();
    let [data, copy] = ["data", "copy"].map(|name| temp.path.join("node-3").join(name));
    Cluster::start_small(&temp.path, 3).stop();
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());

    let cluster = Cluster::start_small(&temp.path, 3);
    cluster.balance();
    for number in 0..100 {
        assert_eq!(cluster.connect(3).ask(&format!("INCR count:{number}")), Reply::Integer(1));
    }
    let configs = [1, 2, 3].map(|node| cluster.config_of(node));
    let port = cluster.port;
    cluster.stop();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();

    let mut nodes = configs.map(|config| serve(&config, config.parent().unwrap()));
    for node in ["node-1", "node-2"] {
        let log = temp.path.join(node).join("log");
        wait_until("the node is rejected", || log_contains(&log, "an earlier copy"));
    }
    wait_until("the other nodes serve the keys", || {
        run(&["get", "count:99", "--address", &format!("127.0.0.1:{port}")]).out == b"1"
    });
    for node in &mut nodes {
        node.kill().unwrap();
        wait_for_exit(node);
    }
}

/// A node started on an old copy of its data directory must be fenced, and the other nodes must log
/// why. It is accepted again with its current directory.
#[test]
#[ignore = "ci"]
fn a_node_restored_from_an_old_copy_is_refused() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    let own = temp.path.join("node-3");
    let [data, copy, current] = ["data", "copy", "aside"].map(|name| own.join(name));
    let is_connected = || {
        let result =
            run(&["cluster", "nodes", "--address", &format!("127.0.0.1:{}", cluster.port_of(1))]);
        String::from_utf8_lossy(&result.out)
            .lines()
            .any(|line| line.split_whitespace().take(2).eq(["node-3", "connected"]))
    };
    let with_third = |meanwhile: &dyn Fn()| {
        wait_until("the node is disconnected", || !is_connected());
        let mut node = serve(&cluster.config_of(3), &own);
        meanwhile();
        node.kill().unwrap();
        wait_for_exit(&mut node);
    };
    cluster.kill_node(3);
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    with_third(&|| {
        wait_until("the node is connected", is_connected);
        cluster.balance(); // Two followers exchange no messages, so they learn nothing of each other.
        for _ in 0..25 {
            assert!(matches!(cluster.connect(1).ask("INCR count"), Reply::Integer(_)));
            std::thread::sleep(Duration::from_millis(100));
        }
    });
    fs::rename(&data, &current).unwrap();
    fs::rename(&copy, &data).unwrap();
    with_third(&|| {
        wait_until("the node is rejected", || {
            log_contains(&temp.path.join("node-1/log"), "an earlier copy")
        });
        assert!(!is_connected());
        // If peers replicated to the node, its log would catch up and hide the rollback. Check that
        // it stays disconnected.
        std::thread::sleep(Duration::from_secs(3));
        let Reply::Bulk(nodes) = cluster.connect(3).ask("CLUSTER NODES") else { panic!() };
        assert_eq!(String::from_utf8_lossy(&nodes).matches("disconnected").count(), 2);
    });
    fs::rename(&data, &copy).unwrap();
    fs::rename(&current, &data).unwrap();
    with_third(&|| wait_until("the node is connected", is_connected));
}
