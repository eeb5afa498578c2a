//! Tests of `evenkeel serve`, run as a service manager would run it.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::binary::{Process, TempDir, command, evenkeel, run, signal};
use crate::cluster::{LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::programs::program;
use crate::resp::{Reply, Resp};

/// Starts a single node configured by flags, with stderr appended to a file.
pub(crate) fn serve(temp: &TempDir, port: u16, environment: &[(&str, &str)]) -> Process {
    serve_by(command(), temp, port, environment)
}

/// Like `serve`, with a wrapper command whose last argument is the `evenkeel` binary.
fn serve_by(
    mut command: Command,
    temp: &TempDir,
    port: u16,
    environment: &[(&str, &str)],
) -> Process {
    let log = fs::File::options().create(true).append(true).open(temp.path.join("log")).unwrap();
    let data = temp.path.join("data");
    command
        .arg("serve")
        .args(["--set", &format!("listen.resp=127.0.0.1:{port}")])
        .args(["--set", &format!("listen.peer=127.0.0.1:{}", port + 10_000)])
        .args(["--set", &format!("node.dir={}", data.display())])
        .envs([LONG_REQUEST_TIMEOUT])
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .stderr(log);
    Process::spawn(&mut command)
}

pub(crate) fn wait_until_serving(port: u16) {
    wait_until("the node serves", || {
        Resp::connect(port)
            .and_then(|mut resp| resp.call(&[b"SET", b"ready", b"1"]))
            .is_ok_and(|reply| reply == Reply::Simple("OK".to_owned()))
    });
}

#[test]
fn a_node_notifies_its_service_manager_and_stops_on_sigterm() {
    // The test plays the service manager's side of `Type=notify`.
    let temp = TempDir::new();
    let socket = temp.path.join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let port = free_ports(1);
    let mut node = serve(&temp, port, &[("NOTIFY_SOCKET", socket.to_str().unwrap())]);
    let mut message = [0; 100];
    let size = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..size], b"READY=1\n");
    wait_until_serving(port);
    signal(node.id(), "TERM");
    let size = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..size], b"STOPPING=1\n");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

/// The node's stderr is `/dev/full`.
#[test]
#[ignore = "ci"]
fn an_unwritable_stderr_does_not_stop_the_node() {
    let temp = TempDir::new();
    std::os::unix::fs::symlink("/dev/full", temp.path.join("log")).unwrap();
    let port = free_ports(1);
    let mut node = serve(&temp, port, &[]);
    wait_until_serving(port);
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn environment_overrides_apply_and_a_busy_port_or_directory_exits_with_69() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let mut node = serve(&temp, port, &[("EVENKEEL_LOG_FORMAT", "json")]);
    wait_until_serving(port);
    let log = fs::read_to_string(temp.path.join("log")).unwrap();
    assert!(log.starts_with('{'), "{log}");

    // Try the same directory on another port, then another directory on the same port.
    let data = temp.path.join("data");
    let other = free_ports(1);
    let result = run(&[
        "serve",
        "--set",
        &format!("node.dir={}", data.display()),
        "--set",
        &format!("listen.resp=127.0.0.1:{other}"),
        "--set",
        &format!("listen.peer=127.0.0.1:{}", other + 10_000),
    ]);
    assert_eq!(result.code, Some(69), "{}", result.err);
    assert!(result.err.contains("in use by another process"), "{}", result.err);
    let result = run(&[
        "serve",
        "--set",
        &format!("node.dir={}", temp.path.join("fresh").display()),
        "--set",
        &format!("listen.resp=127.0.0.1:{port}"),
        "--set",
        &format!("listen.peer=127.0.0.1:{}", other + 10_000),
    ]);
    assert_eq!(result.code, Some(69), "{}", result.err);
    assert!(result.err.contains(&port.to_string()), "{}", result.err);

    signal(node.id(), "INT");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

fn serve_with_open_file_limit(temp: &TempDir, port: u16, limit: u32) -> Process {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit -n {limit}; exec \"$@\""), "sh"]).arg(evenkeel());
    serve_by(shell, temp, port, &[])
}

/// The preallocated log files of an empty node must not take the clients' descriptors.
#[test]
#[ignore = "ci"]
fn an_empty_node_with_a_low_open_file_limit_accepts_clients_after_a_restart() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let file_count = || fs::read_dir(temp.path.join("data")).unwrap().count();
    for _ in 0..2 {
        let mut node = serve_with_open_file_limit(&temp, port, 64);
        wait_until_serving(port);
        wait_until("the log files are preallocated", || 13 <= file_count());
        signal(node.id(), "TERM");
        assert_eq!(node.wait().unwrap().code(), Some(0));
    }
    let log = fs::read_to_string(temp.path.join("log")).unwrap();
    assert_eq!(log.matches("allows only 8 client connections").count(), 2, "{log}");
}

/// With a low open file limit and more connection attempts than descriptors, writes must still
/// succeed.
#[test]
#[ignore = "ci"]
fn clients_leave_the_disk_enough_file_descriptors() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let mut node = serve_with_open_file_limit(&temp, port, 128);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    assert_eq!(resp.ask("PING"), Reply::Simple("PONG".to_owned()));
    // The node finds all of these in its backlog at once.
    signal(node.id(), "STOP");
    let idle: Vec<Resp> = (0..125).map(|_| Resp::connect(port).unwrap()).collect();
    signal(node.id(), "CONT");
    let value = vec![b'v'; 1 << 20];
    for _ in 0..150 {
        let set = resp.call(&[b"SET", b"key", &value]).unwrap();
        assert_eq!(set, Reply::Simple("OK".to_owned()));
    }
    drop(idle);
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
    let log = fs::read_to_string(temp.path.join("log")).unwrap();
    assert!(log.contains("allows only 40 client connections, not 10000"), "{log}");
    assert!(!log.contains("Too many open files"), "{log}");
}

/// Most containers have a seccomp filter that denies io_uring. Under such a filter, a write must
/// succeed and survive a kill.
#[test]
#[ignore = "ci"]
fn a_node_works_without_io_uring() {
    let Some(python) = program("python3") else { return };
    let temp = TempDir::new();
    let port = free_ports(1);
    let start = |io: &str| {
        let mut python = Command::new(&python);
        python.arg("clients/without_io_uring.py").arg(evenkeel());
        serve_by(python, &temp, port, &[("EVENKEEL_STORAGE_IO", io)])
    };
    for io in ["auto", "threads"] {
        let mut node = start(io);
        wait_until_serving(port);
        let mut resp = Resp::connect(port).unwrap();
        let Reply::Bulk(info) = resp.ask("INFO evenkeel") else {
            panic!("expected a bulk reply to INFO")
        };
        assert!(String::from_utf8(info).unwrap().contains("disk_backend:thread pool"));
        if io == "auto" {
            assert_eq!(resp.ask("SET fruit apple"), Reply::Simple("OK".to_owned()));
        }
        assert_eq!(resp.ask("GET fruit"), Reply::Bulk(b"apple".to_vec()));
        signal(node.id(), "KILL");
        node.wait().unwrap();
    }
    assert_ne!(start("io_uring").wait().unwrap().code(), Some(0));
    let log = fs::read_to_string(temp.path.join("log")).unwrap();
    assert!(log.contains("io_uring cannot be used here"), "{log}");
    assert!(log.contains("set `storage.io` to `auto` or `threads`"), "{log}");
}

/// A data directory with a checkpoint must reject a different shard count and remain usable. It
/// must also be accessible only to its owner.
#[test]
#[ignore = "ci"]
fn a_different_shard_count_is_refused() {
    use std::os::unix::fs::PermissionsExt;

    let temp = TempDir::new();
    let port = free_ports(1);
    let start = |count| serve(&temp, port, &[("EVENKEEL_CLUSTER_SHARDS", count)]);
    let mut node = start("8");
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    let value = vec![b'v'; 1 << 20];
    for number in 0..40 {
        resp.call(&[b"SET", format!("key-{number}").as_bytes(), &value]).unwrap();
    }
    wait_until("there is a checkpoint", || match resp.ask("INFO everything") {
        Reply::Bulk(info) => !String::from_utf8_lossy(&info).contains("checkpoints:0\r"),
        other => panic!("{other:?}"),
    });
    signal(node.id(), "TERM");
    node.wait().unwrap();
    for count in ["4", "16"] {
        assert_eq!(start(count).wait().unwrap().code(), Some(2), "with {count}");
    }
    let mut node = start("8");
    wait_until_serving(port);
    assert_eq!(Resp::connect(port).unwrap().ask("EXISTS key-0 key-39"), Reply::Integer(2));
    signal(node.id(), "KILL");
    node.wait().unwrap();
    let mode = temp.path.join("data").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[test]
fn a_default_node_has_sixteen_durable_databases_on_its_redis_port() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let in_each_database = |command: &str, expected: Reply| {
        wait_until_serving(port + 3_000);
        let client = &mut Resp::connect(port + 3_000).unwrap();
        for database in 0..16 {
            client.ask(&format!("SELECT {database}"));
            assert_eq!(client.ask(command), expected, "database {database}");
        }
    };

    let node = serve(&temp, port, &[]);
    in_each_database("INCR jobs", Reply::Integer(1));
    drop(node);
    let node = serve(&temp, port, &[]);
    in_each_database("INCR jobs", Reply::Integer(2));
    drop(node);

    let _taken = std::net::TcpListener::bind(("127.0.0.1", port + 3_000)).unwrap();
    let _node = serve(&temp, port, &[]);
    wait_until_serving(port);
}
