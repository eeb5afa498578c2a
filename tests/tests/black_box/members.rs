//! Servers that run several members.

use std::collections::BTreeSet;
use std::net::TcpListener;

use serde_json::Value;

use crate::binary::{TempDir, command, run, to_result};
use crate::cluster::{Cluster, first_success, free_ports, wait_until};
use crate::resp::{Reply, Resp, check, words};
use crate::zones::administer;
use crate::{http, node_budget};

const KEY_COUNT: usize = 200;

/// Waits until the cluster has this many members, of which each has replicas and none is moving.
pub(crate) fn wait_for_members(port: u16, count: usize) {
    let address = format!("127.0.0.1:{port}");
    wait_until("the members have their shards", || {
        let listed = run(&["cluster", "nodes", "--address", &address, "--output", "json"]);
        let members: Vec<Value> = serde_json::from_slice(&listed.out).unwrap_or_default();
        members.len() == count
            && members.iter().all(|member| member["votes"] != 0)
            && run(&["cluster", "ready", "--address", &address]).code == Some(0)
    });
}

pub(crate) fn write_keys(client: &mut Resp, keyspace: &str) {
    check(client, &format!("SELECT {keyspace}"), "OK");
    let replies = client.ask_all((0..KEY_COUNT).map(|key| format!("SET member:{key} {key}")));
    assert!(replies.iter().all(|reply| matches!(reply, Reply::Simple(_))), "{replies:?}");
}

pub(crate) fn check_keys(client: &mut Resp, keyspace: &str) {
    check(client, &format!("SELECT {keyspace}"), "OK");
    let replies = client.ask_all((0..KEY_COUNT).map(|key| format!("GET member:{key}")));
    let expected = (0..KEY_COUNT).map(|key| Reply::Bulk(key.to_string().into_bytes()));
    assert_eq!(replies, Vec::from_iter(expected), "{keyspace}");
}

#[test]
#[ignore = "ci"]
fn the_members_of_a_server_share_its_redis_port_and_its_metrics() {
    let temp = TempDir::new();
    let port = free_ports(3);
    let arguments = ["--members", "3", "--sentinel", "--set", "cluster.shards=6"];
    let cluster = Cluster::start_on(port, &temp.path, 1, &arguments);
    wait_for_members(port, 3);

    let mut clients = [(); 3].map(|()| Resp::connect(cluster.redis_port_of(1)).unwrap());
    let names = clients.iter_mut().map(|client| {
        let info = words(client.ask("INFO server")) + &words(client.ask("INFO evenkeel"));
        info.lines().find(|line| line.starts_with("node_name:")).unwrap().to_owned()
    });
    assert_eq!(BTreeSet::from_iter(names).len(), 3);
    let ids = clients.iter_mut().map(|client| words(client.ask("CLIENT ID")));
    assert_eq!(BTreeSet::from_iter(ids).len(), 3);

    write_keys(&mut clients[0], "3");
    for client in &mut clients {
        check_keys(client, "3");
        check(client, "SELECT cache", "a local keyspace does not work on this port");
        check(client, "CLIENT TRACKING ON REDIRECT 1", "RESP3");
        wait_until("the server is the master", || words(client.ask("ROLE")).starts_with("master"));
    }
    check(&mut Resp::connect(port + 1).unwrap(), "SELECT cache", "OK");
    let sentinel = &mut Resp::connect(cluster.sentinel_port_of(1)).unwrap();
    assert_eq!(sentinel.ask("SENTINEL REPLICAS mymaster"), Reply::Array(Vec::new()));

    let metrics = http::get(cluster.http_port_of(1), "/metrics").text();
    let samples = Vec::from_iter(metrics.lines().filter(|line| !line.starts_with('#')));
    let series = BTreeSet::from_iter(samples.iter().map(|line| line.rsplit_once(' ').unwrap().0));
    assert_eq!(series.len(), samples.len());
    for name in &series {
        assert_eq!(name.matches("member=\"").count(), 1, "{name}");
    }
    let count_of = |prefix: &str| series.iter().filter(|name| name.starts_with(prefix)).count();
    assert_eq!([count_of("evenkeel_log_capacity_bytes"), count_of("process_cpu")], [3, 1]);
    assert_eq!(administer(port, &["status"])["nodes"].as_array().unwrap().len(), 3);
}

#[test]
#[ignore = "ci"]
fn servers_with_one_certificate_each_are_drained_removed_and_lost_as_a_whole() {
    let temp = TempDir::new();
    node_budget::reserve(6);
    let arguments =
        ["--secure", "--members=2", "--set=cluster.shards=8", "--set=listen.redis=null"];
    let cluster = Cluster::start_on(free_ports(8), &temp.path, 4, &arguments);
    let cli =
        |line: &str| to_result(cluster.admin_command().args(line.split(' ')).output().unwrap());
    let status_has = |text: &str| String::from_utf8_lossy(&cli("status").out).contains(text);
    wait_until("all members have joined", || status_has("4 nodes with 8 members"));
    first_success(|| cli("cluster balance"));
    for key in 0..8 {
        first_success(|| cli(&format!("set key{key} durable")));
        first_success(|| cli(&format!("set key{key} cached --keyspace shared")));
    }

    let refused = cli("cluster drain node-4~1");
    assert!(refused.err.contains("is a member of the server `node-4`"), "{}", refused.err);
    first_success(|| cli("cluster drain node-4"));
    first_success(|| cli("cluster remove node-4"));
    assert!(status_has("3 nodes with 6 members"));
    wait_until("the removed server exits", || cluster.node_process_id(4).is_none());

    first_success(|| cli("cluster ready"));
    cluster.kill_node(3);
    for key in 0..8 {
        assert_eq!(cli(&format!("get key{key}")).out.trim_ascii(), b"durable");
        assert_eq!(cli(&format!("get key{key} --keyspace shared")).out.trim_ascii(), b"cached");
    }
    let status = cli("status");
    assert!(status.err.contains("1 of 3 nodes cannot be reached (node-3)"), "{}", status.err);
}

#[test]
#[ignore = "ci"]
fn a_member_that_cannot_start_stops_its_server_with_the_cause() {
    let temp = TempDir::new();
    let port = free_ports(2);
    let _taken = TcpListener::bind(("127.0.0.1", port + 10_001)).unwrap();
    let settings = [
        "node.members=2".to_owned(),
        format!("node.dir={}", temp.path.display()),
        format!("listen.resp=127.0.0.1:{port}"),
        format!("listen.peer=127.0.0.1:{}", port + 10_000),
    ];

    let mut serve = command();
    serve.arg("serve").args(settings.iter().flat_map(|setting| ["--set", setting]));
    let result = to_result(serve.output().unwrap());
    assert_eq!(result.code, Some(69), "{}", result.err);
    assert!(result.err.contains("`node-1~1`: cannot start the node"), "{}", result.err);
}
