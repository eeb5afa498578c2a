//! Tests with unmodified third-party Redis clients, in standalone and cluster mode.
//!
//! A missing client is installed under the target directory. If that fails, its tests pass but
//! print a `skipped:` line.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;

use crate::binary::TempDir;
use crate::cluster::Cluster;

/// Relative to the package directory, where Cargo runs the tests.
const SCRIPTS: &str = "clients";

/// Reports a skipped test. Writes directly to stderr to bypass the test runner's output capture.
pub(crate) fn skipped(what: &str, why: &str) {
    std::io::stderr().write_all(format!("skipped: {what}: {why}\n").as_bytes()).unwrap();
}

pub(crate) fn works(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

#[track_caller]
fn succeeded(output: &Output) -> String {
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{out}\n{err}", output.status);
    out
}

/// Returns whether `redis-cli` is installed (Debian package `redis-tools`).
fn has_redis_tools() -> bool {
    static FOUND: OnceLock<bool> = OnceLock::new();
    *FOUND.get_or_init(|| {
        let found = works(Command::new("redis-cli").arg("--version"));
        if !found {
            skipped(
                "redis-cli and redis-benchmark",
                "not installed (`apt-get install redis-tools`)",
            );
        }
        found
    })
}

/// Returns a Python interpreter that can `import redis`.
fn python() -> Option<&'static PathBuf> {
    static PYTHON: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = PYTHON.get_or_init(|| {
        let has_redis = |python: &Path| works(Command::new(python).args(["-c", "import redis"]));
        let system = PathBuf::from("python3");
        if has_redis(&system) {
            return Some(system);
        }
        let venv = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("redis-py");
        let own = venv.join("bin/python");
        let installed = has_redis(&own)
            || works(Command::new("python3").args(["-m", "venv"]).arg(&venv))
                && works(Command::new(&own).args(["-m", "pip", "install", "--quiet", "redis"]))
                && has_redis(&own);
        if !installed {
            skipped("redis-py", "`python3 -m venv` and `pip install redis` did not work");
        }
        installed.then_some(own)
    });
    found.as_ref()
}

/// Returns a directory whose `node_modules` contains ioredis, BullMQ and socket.io.
fn ioredis() -> Option<&'static PathBuf> {
    static DIR: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = DIR.get_or_init(|| {
        let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("ioredis");
        std::fs::create_dir_all(&dir).unwrap();
        let has_ioredis = || {
            works(
                Command::new("node")
                    .current_dir(&dir)
                    .args(["-e", "require('ioredis'), require('socket.io'), require('bullmq')"]),
            )
        };
        let install =
            "install --no-audit --no-fund --silent ioredis@5 socket.io@4 socket.io-client@4 \
                       @socket.io/redis-adapter@8 bullmq@5"
                .split(' ');
        let installed = has_ioredis()
            || works(Command::new("npm").current_dir(&dir).arg("--prefix").arg(&dir).args(install))
                && has_ioredis();
        if !installed {
            skipped("ioredis", "`npm install ioredis` did not work");
        }
        installed.then_some(dir)
    });
    found.as_ref()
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

/// Checks that `redis-benchmark` runs without errors. Its measurements are ignored.
fn redis_benchmark(cluster: &Cluster, flags: &[&str]) {
    let port = cluster.port_of(1).to_string();
    let output = Command::new("redis-benchmark")
        .args(["-p", &port, "-q", "-n", "2000", "-c", "20", "-r", "1000"])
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
    let Some(python) = python() else { return };
    let script = Path::new(SCRIPTS).join("redis_py.py");
    let output = Command::new(python)
        .arg(script)
        .args([mode, &cluster.port_of(2).to_string()])
        .output()
        .unwrap();
    assert!(succeeded(&output).ends_with("all passed\n"));
}

fn run_ioredis(cluster: &Cluster, mode: &str) {
    let Some(dir) = ioredis() else { return };
    let output = Command::new("node")
        .arg(Path::new(SCRIPTS).join("ioredis.cjs"))
        .args([mode, &cluster.port_of(2).to_string()])
        .env("NODE_PATH", dir.join("node_modules"))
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
    assert!(redis_cli(&cluster, &[], "PFADD visitors a").starts_with("ERR"));
    assert!(redis_cli(&cluster, &[], "INFO server").contains("evenkeel"));
    assert!(redis_cli(&cluster, &[], "CLUSTER INFO").contains("cluster_state:ok"));
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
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
fn redis_py_and_ioredis_work_as_with_a_single_server() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    redis_py(&cluster, "single");
    run_ioredis(&cluster, "single");
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
fn redis_py_pages_through_a_range_that_it_writes_to() {
    let temp = TempDir::new();
    let ordered = ["--set", "keyspaces.default.ordered=true"];
    let cluster = Cluster::start_with(&temp.path, 3, &ordered);
    redis_py(&cluster, "ranges");
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
fn redis_py_and_ioredis_work_as_with_a_cluster() {
    let temp = TempDir::new();
    let cluster = start_redirecting(&temp);
    redis_py(&cluster, "cluster");
    run_ioredis(&cluster, "cluster");
    assert_eq!(cluster.stop().code(), Some(0));
}

fn start_redirecting(temp: &TempDir) -> Cluster {
    let cluster = Cluster::start_with(&temp.path, 3, &["--mode", "redirect"]);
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
fn the_lock_and_the_cache_of_redis_py_work_across_nodes() {
    let Some(python) = python() else { return };
    run_on_three_nodes(&mut Command::new(python), "redis_py_locks.py");
}

#[test]
fn the_adapter_of_socket_io_works_across_nodes() {
    let Some(dir) = ioredis() else { return };
    run_on_three_nodes(
        Command::new("node").env("NODE_PATH", dir.join("node_modules")),
        "socket_io.cjs",
    );
}

#[test]
fn bullmq_loses_no_job_when_a_node_is_killed() {
    let Some(dir) = ioredis() else { return };
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=4"]);
    let node = |it| format!("{}:{}", cluster.port_of(it), cluster.node_process_id(it).unwrap());
    let output = Command::new("node")
        .arg(Path::new(SCRIPTS).join("bullmq_jobs.cjs"))
        .args(["jobs", "60"])
        .args([1, 2, 3].map(node))
        .env("NODE_PATH", dir.join("node_modules"))
        .output()
        .unwrap();
    assert!(succeeded(&output).ends_with("all passed\n"));
}
