//! Tests with unmodified third-party Redis clients, in standalone and cluster mode.

use std::path::Path;
use std::process::{Command, Output};

use crate::binary::TempDir;
use crate::cluster::Cluster;
use crate::programs::{node_js, program, python_program};

/// Relative to the package directory, where Cargo runs the tests.
const SCRIPTS: &str = "clients";
/// Scans and flushes visit every shard, which is slow with the default number.
const FEWER_SHARDS: &str = "--set=cluster.shards=12";

#[track_caller]
fn succeeded(output: &Output) -> String {
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{out}\n{err}", output.status);
    out
}

/// Returns whether the programs of the Debian package `redis-tools` are installed.
fn has_redis_tools() -> bool {
    program("redis-cli").and(program("redis-benchmark")).is_some()
}

fn redis_cli(cluster: &Cluster, flags: &[&str], command: &str) -> String {
    let port = cluster.port_of(1).to_string();
    let output = Command::new("redis-cli")
        .args(["-p", &port])
        .args(flags)
        .args(command.split(' '))
        .output()
        .unwrap();
    succeeded(&output).trim_end().to_owned()
}

/// Checks that `redis-benchmark` runs without errors. Its measurements are ignored. There are enough
/// requests for two pipelines of 16 on each connection.
fn redis_benchmark(cluster: &Cluster, flags: &[&str]) {
    let port = cluster.port_of(1).to_string();
    let output = Command::new("redis-benchmark")
        .args(["-p", &port, "-q", "-n", "640", "-c", "20", "-r", "1000"])
        .args(["-t", "ping,set,get,incr,mset"])
        .args(flags)
        .output()
        .unwrap();
    let out = succeeded(&output);
    let err = String::from_utf8_lossy(&output.stderr);
    for test in ["PING_INLINE", "SET", "GET", "INCR", "MSET"] {
        assert!(out.contains(test), "{test} is missing:\n{out}\n{err}");
    }
    assert!(!out.contains("rror") && !err.contains("rror"), "{out}\n{err}");
}

fn redis_py(cluster: &Cluster, mode: &str) {
    let Some(python) = python_program("python") else { return };
    let script = Path::new(SCRIPTS).join("redis_py.py");
    let output = Command::new(python)
        .arg(script)
        .args([mode, &cluster.port_of(2).to_string()])
        .output()
        .unwrap();
    assert!(succeeded(&output).ends_with("all passed\n"));
}

fn run_ioredis(cluster: &Cluster, mode: &str) {
    let Some(mut node_js) = node_js() else { return };
    let output = node_js
        .arg(Path::new(SCRIPTS).join("ioredis.cjs"))
        .args([mode, &cluster.port_of(2).to_string()])
        .output()
        .unwrap();
    assert!(succeeded(&output).ends_with("all passed\n"));
}

#[test]
fn redis_cli_works_against_any_node() {
    if !has_redis_tools() {
        return;
    }
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    assert_eq!(redis_cli(&cluster, &[], "PING"), "PONG");
    assert_eq!(redis_cli(&cluster, &[], "SET fruit apple"), "OK");
    assert_eq!(redis_cli(&cluster, &[], "GET fruit"), "apple");
    assert_eq!(redis_cli(&cluster, &["-3"], "GET fruit"), "apple");
    assert_eq!(redis_cli(&cluster, &[], "INCRBY count 41"), "41");
    assert_eq!(redis_cli(&cluster, &["--scan"], "--pattern fr*"), "fruit");
    assert_eq!(redis_cli(&cluster, &["-n", "1"], "GET fruit"), "");
    assert!(redis_cli(&cluster, &[], "SELECT 7").starts_with("ERR"));
    assert!(redis_cli(&cluster, &[], "FCALL name 0").starts_with("ERR"));
    assert!(redis_cli(&cluster, &[], "INFO server").contains("evenkeel"));
    assert!(redis_cli(&cluster, &[], "CLUSTER INFO").contains("cluster_state:ok"));
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn redis_benchmark_works_with_and_without_a_pipeline() {
    if !has_redis_tools() {
        return;
    }
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    redis_benchmark(&cluster, &[]);
    redis_benchmark(&cluster, &["-P", "16"]);
    redis_benchmark(&cluster, &["-P", "16", "--dbnum", "1"]);
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn the_redis_tools_follow_a_cluster_that_redirects() {
    if !has_redis_tools() {
        return;
    }
    let temp = TempDir::new();
    let cluster = start_redirecting(&temp);
    for index in 0..20 {
        assert_eq!(redis_cli(&cluster, &["-c"], &format!("SET key:{index} {index}")), "OK");
        assert_eq!(redis_cli(&cluster, &["-c"], &format!("GET key:{index}")), index.to_string());
    }
    redis_benchmark(&cluster, &["--cluster", "-P", "4"]);
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn redis_py_and_ioredis_work_as_with_a_single_server() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &[FEWER_SHARDS]);
    redis_py(&cluster, "single");
    run_ioredis(&cluster, "single");
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn redis_py_pages_through_a_range_that_it_writes_to() {
    let temp = TempDir::new();
    let ordered = ["--set=keyspaces.default.ordered=true", FEWER_SHARDS];
    let cluster = Cluster::start_with(&temp.path, 3, &ordered);
    redis_py(&cluster, "ranges");
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn redis_py_and_ioredis_work_as_with_a_cluster() {
    let temp = TempDir::new();
    let cluster = start_redirecting(&temp);
    redis_py(&cluster, "cluster");
    run_ioredis(&cluster, "cluster");
    assert_eq!(cluster.stop().code(), Some(0));
}

fn start_redirecting(temp: &TempDir) -> Cluster {
    let cluster = Cluster::start_with(&temp.path, 3, &["--mode=redirect", FEWER_SHARDS]);
    cluster.balance(); // Clients only learn of nodes that lead a shard.
    cluster
}

fn run_on_three_nodes(interpreter: &mut Command, script: &str) {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let ports = [1, 2, 3].map(|node| cluster.port_of(node).to_string());
    let output = interpreter.arg(Path::new(SCRIPTS).join(script)).args(ports).output().unwrap();
    assert!(succeeded(&output).ends_with("all passed\n"));
}

#[test]
#[ignore = "ci"]
fn the_lock_and_the_cache_of_redis_py_work_across_nodes() {
    let Some(python) = python_program("python") else { return };
    run_on_three_nodes(&mut Command::new(python), "redis_py_locks.py");
}

#[test]
#[ignore = "ci"]
fn the_adapter_of_socket_io_works_across_nodes() {
    let Some(mut node_js) = node_js() else { return };
    run_on_three_nodes(&mut node_js, "socket_io.cjs");
}

#[test]
#[ignore = "ci"]
fn bullmq_loses_no_job_when_a_node_is_killed() {
    let Some(mut node_js) = node_js() else { return };
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=4"]);
    let node = |it| format!("{}:{}", cluster.port_of(it), cluster.node_process_id(it).unwrap());
    let output = node_js
        .arg(Path::new(SCRIPTS).join("bullmq_jobs.cjs"))
        .args(["jobs", "60"])
        .args([1, 2, 3].map(node))
        .output()
        .unwrap();
    assert!(succeeded(&output).ends_with("all passed\n"));
}
