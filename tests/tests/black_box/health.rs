//! Tests that a state which needs an operator shows in the log, in `INFO` and in `evenkeel status`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::binary::{CommandResult, Process, TempDir, command, incompressible, run};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::node_budget;
use crate::resp::{Reply, Resp};

mod readiness;

const UNAVAILABLE: Option<i32> = Some(69);

/// The configuration of a cluster whose nodes, `n1` and so on, are started one by one.
struct Nodes {
    temp: TempDir,
    first_port: u16,
    count: u16,
}

impl Nodes {
    fn new(count: u16) -> Nodes {
        node_budget::reserve(count);
        Nodes { temp: TempDir::new(), first_port: free_ports(count), count }
    }

    fn port(&self, node: u16) -> u16 {
        self.first_port + node - 1
    }

    fn path(&self, node: u16, extension: &str) -> PathBuf {
        self.temp.path.join(format!("n{node}.{extension}"))
    }

    /// Starts a node with `settings` as `--set` options.
    fn start(&self, node: u16, settings: &[&str]) -> Process {
        let addresses = |node| {
            let port = self.port(node);
            (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 10_000))
        };
        let (client, peer) = addresses(node);
        let mut config = format!(
            "node: {{ name: n{node}, dir: {:?} }}\nlisten: {{ resp: {client:?}, peer: {peer:?} }}\n\
             cluster:\n  id: 7\n  shards: 4\n  nodes:\n",
            self.path(node, "data")
        );
        for member in 1..=self.count {
            let (client, peer) = addresses(member);
            config += &format!("  - {{ name: n{member}, peer: {peer:?}, client: {client:?} }}\n");
        }
        let http = format!("listen.http=127.0.0.1:{}", self.port(node) + 1000);
        fs::write(self.path(node, "yaml"), config).unwrap();
        Process::spawn(
            command()
                .args(["serve", "--config"])
                .arg(self.path(node, "yaml"))
                .args([&*http].iter().chain(settings).flat_map(|setting| ["--set", setting]))
                .stdin(Stdio::null())
                .stderr(fs::File::create(self.path(node, "log")).unwrap()),
        )
    }

    fn get(&self, node: u16, path: &str) -> crate::http::Response {
        wait_until("the node listens", || Resp::connect(self.port(node) + 1000).is_ok());
        crate::http::get(self.port(node) + 1000, path)
    }

    fn status(&self) -> CommandResult {
        ask(self.port(1), &["status"])
    }

    fn wait_until_healthy(&self) {
        wait_until("`status` succeeds", || self.status().code == Some(0));
    }

    /// Waits until `status` fails and lists the condition for `n1`, with `cause` in its message.
    fn wait_for_condition(&self, kind: &str, cause: &str) {
        wait_until(&format!("`status` shows {kind}"), || {
            let result = self.status();
            let is_listed = |line: &str| {
                line.split_whitespace().take(2).eq(["n1", kind]) && line.contains(cause)
            };
            result.code == UNAVAILABLE && text(&result).lines().any(is_listed)
        });
        self.wait_for_log(1, &["WARN", kind, cause]);
    }

    fn wait_for_end(&self, node: u16, kind: &str) {
        self.wait_for_log(node, &["the condition has ended", kind]);
    }

    fn wait_for_log(&self, node: u16, words: &[&str]) {
        wait_until(&format!("n{node} logs {words:?}"), || {
            0 < count_lines(&self.path(node, "log"), words)
        });
    }
}

fn ask(port: u16, words: &[&str]) -> CommandResult {
    run(&[words, &["--address", &format!("127.0.0.1:{port}")]].concat())
}

fn text(result: &CommandResult) -> String {
    String::from_utf8_lossy(&result.out).into_owned()
}

/// Returns the number of lines of a log that contain all of `words`.
fn count_lines(log: &Path, words: &[&str]) -> usize {
    let log = fs::read_to_string(log).unwrap();
    log.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
}

/// Returns a field of the reply to `INFO` or `CLUSTER INFO`.
fn field(port: u16, command: &str, name: &str) -> String {
    let Reply::Bulk(reply) = Resp::connect(port).unwrap().ask(command) else { panic!("no text") };
    let reply = String::from_utf8(reply).unwrap();
    reply.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap().to_owned()
}

#[test]
#[ignore = "ci"]
fn a_missing_member_a_dead_peer_and_a_lost_quorum_are_reported_until_they_end() {
    let nodes = Nodes::new(3);
    let _first = nodes.start(1, &[]);
    let second = nodes.start(2, &[]);
    nodes.wait_for_log(1, &["WARN", "waiting for `n3`"]);
    let third = nodes.start(3, &[]);
    nodes.wait_for_end(1, "waiting_for_member");
    nodes.wait_until_healthy();

    drop(third);
    let cause =
        format!("`n3` is unreachable: cannot connect to 127.0.0.1:{}", nodes.port(3) + 10_000);
    nodes.wait_for_condition("peer_down", &cause);
    let status = ask(nodes.port(1), &["status", "--output", "json"]);
    let status: serde_json::Value = serde_json::from_slice(&status.out).unwrap();
    assert_eq!(status["nodes"][2]["name"], "n3", "{status:#}");
    assert_eq!(status["nodes"][2]["reachable"], false, "{status:#}");

    drop(second);
    nodes.wait_for_condition("no_quorum", "`n2`, `n3`");
    nodes.wait_for_condition("no_leader", "the placement group and shards 0, 1, 2, 3");
    assert_eq!(count_lines(&nodes.path(1, "log"), &["WARN", &cause]), 1);

    let _restarted = (nodes.start(2, &[]), nodes.start(3, &[]));
    for kind in ["peer_down", "no_quorum", "no_leader"] {
        nodes.wait_for_end(1, kind);
    }
    nodes.wait_until_healthy();
}

#[test]
#[ignore = "ci"]
fn nodes_that_cannot_join_are_reported_on_both_sides() {
    let nodes = Nodes::new(3);
    let _first = nodes.start(1, &[]);
    let others = [2, 3].map(|node| nodes.start(node, &[]));
    nodes.wait_until_healthy();
    drop(others);
    let _empty = [2, 3].map(|node| {
        fs::remove_dir_all(nodes.path(node, "data")).unwrap();
        nodes.start(node, &[])
    });
    for node in [2, 3] {
        nodes.wait_for_condition("join_blocked", &format!("`n{node}` cannot join"));
        nodes.wait_for_log(node, &["WARN", "join_blocked", "a majority of the members"]);
    }
}

#[test]
#[ignore = "ci"]
fn differing_settings_and_a_refused_peer_are_reported_until_they_end() {
    let nodes = Nodes::new(2);
    let _first = nodes.start(1, &[]);
    let second = nodes.start(2, &["cluster.mode=redirect"]);
    nodes.wait_for_condition(
        "settings_differ",
        "`cluster.mode` is proxy on `n1` and redirect on `n2`",
    );
    drop(second);

    let other_dir = format!("node.dir={}", nodes.path(2, "other").display());
    let foreign = nodes.start(2, &["cluster.id=8", &other_dir]);
    nodes.wait_for_condition("peer_refused", "its `cluster.id` is 8, and this node's is 7");
    nodes.wait_for_log(2, &["WARN", "peer_refused", "its `cluster.id` is 7"]);
    drop(foreign);

    let _second = nodes.start(2, &[]);
    nodes.wait_for_end(1, "settings_differ");
    nodes.wait_for_end(1, "peer_refused");
    nodes.wait_until_healthy();
}

#[test]
#[ignore = "ci"]
fn a_pending_member_is_reported_until_it_is_removed() {
    let nodes = Nodes::new(1);
    let _node = nodes.start(1, &[]);
    nodes.wait_until_healthy();
    Resp::connect(nodes.port(1)).unwrap().ask("EVENKEEL JOIN n2");
    nodes.wait_for_condition("waiting_for_member", "`n2`");
    assert_eq!(ask(nodes.port(1), &["cluster", "remove", "n2"]).code, Some(0));
    nodes.wait_until_healthy();
}

#[test]
#[ignore = "ci"]
fn a_full_disk_is_reported_until_keys_are_deleted() {
    let nodes = Nodes::new(1);
    let _node = nodes.start(1, &["storage.disk_bytes_max=64 MiB"]);
    nodes.wait_until_healthy();
    let write_status = || field(nodes.port(1), "INFO", "aof_last_write_status");
    assert_eq!(write_status(), "ok");
    let mut resp = Resp::connect(nodes.port(1)).unwrap();
    let mut number = 0;
    // Compaction can free some space after a refusal, so keep writing.
    wait_until("`INFO` reports refused writes", || {
        number += 1;
        let key = number.to_string();
        let value = incompressible(number, 500_000);
        let reply = resp.call(&[b"SET", key.as_bytes(), &value]).unwrap();
        matches!(reply, Reply::Error(text) if text.starts_with("DISKFULL"))
            && write_status() == "err"
            && nodes.status().code == UNAVAILABLE
    });
    nodes.wait_for_log(1, &["WARN", "disk_full", "`storage.disk_bytes_max`"]);
    wait_until("the keys are deleted", || matches!(resp.ask("FLUSHDB"), Reply::Simple(_)));
    nodes.wait_for_end(1, "disk_full");
    nodes.wait_until_healthy();
    assert_eq!(write_status(), "ok");
}

#[test]
#[ignore = "ci"]
fn info_reports_the_run_the_allocator_and_the_peak_memory() {
    let nodes = Nodes::new(1);
    let info = |name| field(nodes.port(1), "INFO", name);
    let node = nodes.start(1, &[]);
    nodes.wait_until_healthy();
    let mut resp = Resp::connect(nodes.port(1)).unwrap();
    resp.ask("SELECT 1");
    for key in 0..100_u8 {
        resp.call(&[b"SET", &[key], &[key; 100_000]]).unwrap();
    }
    resp.ask("FLUSHDB");
    let bytes = |name| info(name).parse::<u64>().unwrap();
    wait_until("the memory is freed", || bytes("used_memory") < 10_000_000);
    assert!(10_000_000 <= bytes("used_memory_peak"));
    assert_eq!(info("mem_allocator"), "mimalloc");

    let run_id = info("run_id");
    let node_id = info("node_id");
    assert_eq!((run_id.len(), &run_id), (40, &info("run_id")));
    drop(node);
    let _node = nodes.start(1, &[]);
    nodes.wait_until_healthy();
    assert_ne!(info("run_id"), run_id);
    assert_eq!(info("node_id"), node_id);
}

/// With five nodes, each node lacks a replica of some shards.
#[test]
#[ignore = "ci"]
fn all_nodes_agree_on_the_leaders_of_shards_that_they_do_not_hold() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 5, &["--mode", "redirect"]);
    let agree = |count: u16| {
        let slots = cluster.connect(1).ask("CLUSTER SLOTS");
        (1..=count).all(|node| {
            let port = cluster.port_of(node);
            field(port, "CLUSTER INFO", "cluster_state") == "ok"
                && field(port, "INFO", "shards_with_leader") == "64"
                && cluster.connect(node).ask("CLUSTER SLOTS") == slots
        })
    };
    wait_until("five nodes agree", || agree(5));
    wait_until("`status` succeeds", || ask(cluster.port_of(5), &["status"]).code == Some(0));

    cluster.kill_node(5);
    let dead = format!("Integer({}), Bulk", cluster.port_of(5));
    wait_until("four nodes agree on other leaders", || {
        agree(4) && !format!("{:?}", cluster.connect(1).ask("CLUSTER SLOTS")).contains(&dead)
    });

    // Now some shards have only one voter left, and every node must notice.
    cluster.kill_node(4);
    wait_until("the remaining nodes report leaderless shards", || {
        (1..=3).all(|node| field(cluster.port_of(node), "CLUSTER INFO", "cluster_state") == "fail")
    });
}

#[test]
#[ignore = "ci"]
fn a_node_without_authentication_is_reported_by_every_node() {
    let nodes = Nodes::new(2);
    let key = nodes.path(2, "key").display().to_string();
    assert_eq!(run(&["auth", "key", "new-admin", &key]).code, Some(0));
    let secured = ["auth.enabled=true", &format!("auth.admin_key_file={key}")];
    let _running = (nodes.start(1, &[]), nodes.start(2, &secured));
    nodes.wait_for_condition("settings_differ", "`auth.enabled` is false on `n1` and true on `n2`");
    nodes.wait_for_log(2, &["settings_differ", "`auth.enabled` is true on `n2`"]);
}

#[test]
#[ignore = "ci"]
fn the_status_of_one_node_has_the_conditions_of_another() {
    let nodes = Nodes::new(3);
    let small = ["storage.disk_bytes_max=64 MiB"];
    let _running = [nodes.start(1, &[]), nodes.start(2, &[]), nodes.start(3, &small)];
    nodes.wait_until_healthy();
    let mut resp = Resp::connect(nodes.port(1)).unwrap();
    let mut number = 0;
    wait_until("`n1` knows that the disk of `n3` is full", || {
        if number < 200 {
            number += 1;
            resp.call(&[b"SET", number.to_string().as_bytes(), &incompressible(number, 500_000)])
                .unwrap();
        }
        let status = nodes.get(1, "/v1/status").json();
        let mut conditions = status["conditions"].as_array().unwrap().iter();
        conditions.any(|it| it["node"] == "n3" && it["kind"] == "disk_full")
            && status["healthy"] == false
    });
}
