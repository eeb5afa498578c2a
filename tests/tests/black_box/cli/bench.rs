//! Tests that `evenkeel bench` completes operations over each protocol. Speed is ignored.

use std::fs;
use std::net::TcpListener;

use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, command, to_result};
use crate::cluster::{Cluster, free_ports};
use crate::node_budget;
use crate::programs::program;

const SHORT_LOAD: &str = "--keys 20 --connections 4 --mix get=3,set=1 --seconds 1 --warm-up 0";

/// Checks that the row `name` has operations, only hits and no errors.
#[track_caller]
fn check_row(output: &str, name: &str) {
    let rows = output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.filter(|row| row.len() == 10).rfind(|row| row[0] == name).expect(output);
    assert!(row[1] != "0" && row[8] == "100.00" && row[9] == "0", "{output}");
}

#[test]
#[ignore = "ci"]
fn a_load_uses_tls_and_a_token_over_resp_and_grpc() {
    let temp = TempDir::new();
    let cluster = Cluster::start_secure(&temp.path, 1, &["--set", "cluster.shards=4"]);
    let grpc = format!("--protocol grpc --address localhost:{}", cluster.http_port_of(1));
    // Large values and a pipeline fill the buffers of TLS and of the socket.
    for options in ["--pipeline 8 --value-size 100000", &grpc] {
        let words = format!("bench load --fill --keyspace 1 {SHORT_LOAD} {options}");
        let load = |token: &str| {
            let mut command = cluster.admin_command();
            to_result(command.env("EVENKEEL_TOKEN", token).args(words.split(' ')).output().unwrap())
        };
        check_row(&exits_with(0, load(&cluster.admin_key())), "load");
        exits_with(69, load(""));
    }
}

#[test]
#[ignore = "ci"]
fn a_comparison_starts_each_variant() {
    node_budget::reserve(6);
    let mut targets = vec!["cache+grpc", "cache+tls+auth"];
    targets.extend(program("redis-server").map(|_| "redis+tls"));
    targets.extend(program("etcd").map(|_| "etcd"));
    for target in targets {
        let temp = TempDir::new();
        let port = free_ports(6);
        let options = format!("{SHORT_LOAD} --rounds 1 --set cluster.shards=4 --port {port}");
        let mut compare = command();
        compare.args(["bench", "compare", target]).args(options.split(' '));
        let output = compare.arg("--dir").arg(&temp.path).output().unwrap();
        check_row(&exits_with(0, to_result(output)), target);
    }
}

#[test]
#[ignore = "ci"]
fn the_suite_skips_a_busy_port_and_writes_its_reports() {
    node_budget::reserve(6);
    let Some(_) = program("redis-server") else { return };
    let temp = TempDir::new();
    let port = free_ports(7);
    let _busy = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let words = format!(
        "bench suite --case memory-get --rounds 1 --seconds 1 --keys 2000 \
         --set cluster.shards=4 --port {port} --report out"
    );
    let output = command().current_dir(&temp.path).args(words.split(' ')).output().unwrap();
    let output = exits_with(0, to_result(output));
    let read = |name: &str| fs::read_to_string(temp.path.join("out").join(name)).unwrap();
    let table = read("table.md");
    assert!(output.contains(&table) && table.lines().count() == 3, "{output}");
    assert!(table.contains("| CPU µs/op |") && !table.contains("Not installed"), "{table}");
    assert!(read("memory-get.svg").contains(">Evenkeel<"));
    assert!(read("memory-get-evenkeel.hgrm").contains("1.000000000000"));
}

#[test]
#[ignore = "ci"]
fn the_suite_shows_why_a_server_does_not_start() {
    let temp = TempDir::new();
    let port = free_ports(6);
    let words = format!("bench suite --case durable --set cluster.shard=4 --port {port}");
    let output = command().current_dir(&temp.path).args(words.split(' ')).output().unwrap();
    let error = to_result(output).err;
    assert!(error.contains("failed to start") && error.contains("cluster.shard"), "{error}");
}
