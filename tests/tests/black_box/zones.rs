//! Joining by a member's address, and placement by zone and host.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::binary::{Process, TempDir, command, run, to_result};
use crate::cluster::{LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::node_budget;
use crate::resp::{Reply, Resp};

/// Returns the command for a node in one of three zones. It knows only the node before it.
fn serve(dir: &TempDir, first_port: u16, index: u16) -> Command {
    let port = first_port + index;
    let mut serve = command();
    let mut settings = vec![
        format!("node.name=n{index}"),
        format!("node.dir={}", dir.path.join(index.to_string()).display()),
        format!("node.zone=z{}", index % 3),
        format!("node.machine=m{}", index % 6),
        format!("listen.resp=127.0.0.1:{port}"),
        format!("listen.peer=127.0.0.1:{}", port + 10_000),
        "cluster.shards=6".to_owned(),
    ];
    settings.extend((index != 0).then(|| format!("cluster.join=127.0.0.1:{}", port + 9_999)));
    serve.arg("serve").args(settings.iter().flat_map(|setting| ["--set", setting]));
    serve.envs([LONG_REQUEST_TIMEOUT]).stdin(Stdio::null());
    serve
}

pub(crate) fn administer(port: u16, arguments: &[&str]) -> Value {
    let address = format!("127.0.0.1:{port}");
    let result = run(&[arguments, &["--address", &address, "--output", "json"]].concat());
    assert!(result.code == Some(0) || arguments == ["status"], "{arguments:?}: {}", result.err);
    serde_json::from_slice(&result.out).unwrap()
}

fn all_keys_reply(port: u16, verb: &str, expected: &Reply) -> bool {
    let Ok(mut client) = Resp::connect(port) else { return false };
    (0..60).all(|key| client.ask(&verb.replace("{}", &key.to_string())) == *expected)
}

#[test]
#[ignore = "ci"]
fn eight_nodes_join_by_address_and_survive_the_loss_of_a_zone() {
    node_budget::reserve(8);
    let dir = TempDir::new();
    let port = free_ports(8);
    let start = |index| (index, Process::spawn(serve(&dir, port, index).stderr(Stdio::null())));
    let mut nodes = vec![start(0)];
    let ok = Reply::Simple("OK".to_owned());
    wait_until("the first node serves", || all_keys_reply(port, "SET {} v", &ok));
    for index in 1..8 {
        nodes.push(start(index));
        administer(port, &["cluster", "join", &format!("n{index}")]);
    }
    administer(port, &["cluster", "move", "0", "n0", "n3", "n4"]);
    let colocation = json!([{"kind": "zone", "name": "z0", "shards": 1, "separable": 1}]);
    assert_eq!(administer(port, &["status"])["colocations"], colocation);
    administer(port, &["cluster", "balance"]);
    assert_eq!(administer(port, &["status"])["colocations"], json!([]));
    let last = &administer(port, &["cluster", "nodes"])[7];
    assert_eq!([&last["zone"], &last["host"]], ["z1", "m1"]);
    assert_ne!(last["votes"], 0);

    nodes.retain(|(index, _)| index % 3 != 0);
    let value = Reply::Bulk(b"v".to_vec());
    wait_until("two zones serve all keys", || all_keys_reply(port + 1, "GET {}", &value));
}

#[test]
#[ignore = "ci"]
fn a_node_with_wrong_settings_does_not_join() {
    let dir = TempDir::new();
    let port = free_ports(2);
    let _first = Process::spawn(serve(&dir, port, 0).stderr(Stdio::null()));
    for (setting, cause) in [
        ("node.name=n0", "another process runs as `n0`"),
        ("cluster.shards=7", "the cluster has 6 shards"),
        ("node.weight=0", "a weight must be 1 to 1000"),
        ("node.zone=a,b", "a zone must be"),
        ("cluster.join=127.0.0.1", "`cluster.join`"),
    ] {
        let result = to_result(serve(&dir, port, 1).args(["--set", setting]).output().unwrap());
        assert!(result.code == Some(2) && result.err.contains(cause), "{setting}: {}", result.err);
    }
}
