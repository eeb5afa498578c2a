//! `serve`: one node as a service manager runs it.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::binary::{Folder, command, evenkeel, run, signal};
use crate::cluster::{free_ports, wait_until};
use crate::resp::{Answer, Resp};

/// One node alone, configured by flags, its log in a file.
pub(crate) fn serve(folder: &Folder, port: u16, environment: &[(&str, &str)]) -> Child {
    serve_by(command(), folder, port, environment)
}

/// The same, started by a command that ends where ours would begin.
fn serve_by(
    mut command: Command,
    folder: &Folder,
    port: u16,
    environment: &[(&str, &str)],
) -> Child {
    let log = fs::File::options().create(true).append(true).open(folder.path.join("log")).unwrap();
    let data = folder.path.join("data");
    command
        .arg("serve")
        .args(["--set", &format!("listen.resp=127.0.0.1:{port}")])
        .args(["--set", &format!("listen.peer=127.0.0.1:{}", port + 10_000)])
        .args(["--set", &format!("node.dir={}", data.display())])
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .stderr(log)
        .spawn()
        .unwrap()
}

pub(crate) fn until_it_serves(port: u16) {
    wait_until("the node serves", || {
        Resp::connect(port)
            .and_then(|mut resp| resp.call(&[b"SET", b"ready", b"1"]))
            .is_ok_and(|answer| answer == Answer::Simple("OK".to_owned()))
    });
}

#[test]
fn a_node_tells_its_service_manager_when_it_is_ready_and_stops_on_sigterm() {
    // Goal: `Type=notify` works. Method: be the service manager.
    let folder = Folder::new();
    let socket = folder.path.join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let port = free_ports(1);
    let mut node = serve(&folder, port, &[("NOTIFY_SOCKET", socket.to_str().unwrap())]);
    let mut message = [0; 100];
    let size = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..size], b"READY=1");
    until_it_serves(port);
    signal(node.id(), "TERM");
    let size = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..size], b"STOPPING=1");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

/// Goal: a node serves though nobody takes what it says. Method: its log is a disk that is always full.
#[test]
fn a_log_that_cannot_be_written_ends_nobody() {
    let folder = Folder::new();
    std::os::unix::fs::symlink("/dev/full", folder.path.join("log")).unwrap();
    let port = free_ports(1);
    let mut node = serve(&folder, port, &[]);
    until_it_serves(port);
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

#[test]
fn the_environment_overrides_and_a_taken_port_or_folder_is_exit_69() {
    let folder = Folder::new();
    let port = free_ports(1);
    let mut node = serve(&folder, port, &[("EVENKEEL_LOG_FORMAT", "json")]);
    until_it_serves(port);
    let log = fs::read_to_string(folder.path.join("log")).unwrap();
    assert!(log.starts_with('{'), "{log}");

    // The same folder on another port, and another folder on the same port.
    let data = folder.path.join("data");
    let other = free_ports(1);
    let said = run(&[
        "serve",
        "--set",
        &format!("node.dir={}", data.display()),
        "--set",
        &format!("listen.resp=127.0.0.1:{other}"),
        "--set",
        &format!("listen.peer=127.0.0.1:{}", other + 10_000),
    ]);
    assert_eq!(said.code, Some(69), "{}", said.err);
    assert!(said.err.contains("in use by another process"), "{}", said.err);
    let said = run(&[
        "serve",
        "--set",
        &format!("node.dir={}", folder.path.join("fresh").display()),
        "--set",
        &format!("listen.resp=127.0.0.1:{port}"),
        "--set",
        &format!("listen.peer=127.0.0.1:{}", other + 10_000),
    ]);
    assert_eq!(said.code, Some(69), "{}", said.err);
    assert!(said.err.contains(&port.to_string()), "{}", said.err);

    signal(node.id(), "INT");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

/// Goal: clients cannot take the file descriptors that the disk needs. Method: a process that may have few of them,
/// more connections than that, and a write.
#[test]
fn clients_leave_the_disk_enough_file_descriptors() {
    let folder = Folder::new();
    let port = free_ports(1);
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -n 64; exec \"$@\"", "sh"]).arg(evenkeel());
    let mut node = serve_by(shell, &folder, port, &[]);
    until_it_serves(port);
    let mut resp = Resp::connect(port).unwrap();
    assert_eq!(resp.ask("PING"), Answer::Simple("PONG".to_owned()));
    let idle: Vec<Resp> = (0..100).filter_map(|_| Resp::connect(port).ok()).collect();
    let value = vec![b'v'; 1 << 20];
    for _ in 0..150 {
        let set = resp.call(&[b"SET", b"key", &value]).unwrap();
        assert_eq!(set, Answer::Simple("OK".to_owned()));
    }
    drop(idle);
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
    let log = fs::read_to_string(folder.path.join("log")).unwrap();
    assert!(log.contains("8 client connections are possible, not 10000"), "{log}");
}

/// Goal: a container whose seccomp filter denies io_uring, as most do, gets a node that works. Method: such a
/// filter; a value is written, the node killed, and the value read after another start.
#[test]
fn a_node_that_may_not_use_io_uring_serves_all_the_same() {
    let folder = Folder::new();
    let port = free_ports(1);
    let start = |io: &str| {
        let mut python = Command::new("python3");
        python.arg("clients/without_io_uring.py").arg(evenkeel());
        serve_by(python, &folder, port, &[("EVENKEEL_STORAGE_IO", io)])
    };
    for io in ["auto", "threads"] {
        let mut node = start(io);
        until_it_serves(port);
        let mut resp = Resp::connect(port).unwrap();
        let Answer::Bulk(info) = resp.ask("INFO evenkeel") else {
            panic!("INFO answers with text")
        };
        assert!(String::from_utf8(info).unwrap().contains("disk_backend:thread pool"));
        if io == "auto" {
            assert_eq!(resp.ask("SET fruit apple"), Answer::Simple("OK".to_owned()));
        }
        assert_eq!(resp.ask("GET fruit"), Answer::Bulk(b"apple".to_vec()));
        signal(node.id(), "KILL");
        node.wait().unwrap();
    }
    assert_ne!(start("io_uring").wait().unwrap().code(), Some(0));
    let log = fs::read_to_string(folder.path.join("log")).unwrap();
    assert!(log.contains("io_uring cannot be used here"), "{log}");
    assert!(log.contains("set `storage.io` to `auto` or `threads`"), "{log}");
}

/// Goal: a folder with a checkpoint refuses another number of shards, says so, and is none the worse; and it is its
/// owner's alone. Method: enough is written for a checkpoint; then fewer shards, more, and as many as it had.
#[test]
fn another_number_of_shards_is_refused_in_words() {
    use std::os::unix::fs::PermissionsExt;

    let (folder, port) = (Folder::new(), free_ports(1));
    let start = |count| serve(&folder, port, &[("EVENKEEL_CLUSTER_SHARDS", count)]);
    let mut node = start("8");
    until_it_serves(port);
    let (mut resp, value) = (Resp::connect(port).unwrap(), vec![b'v'; 1 << 20]);
    for number in 0..40 {
        resp.call(&[b"SET", format!("key-{number}").as_bytes(), &value]).unwrap();
    }
    wait_until("there is a checkpoint", || match resp.ask("INFO everything") {
        Answer::Bulk(info) => !String::from_utf8_lossy(&info).contains("checkpoints:0\r"),
        other => panic!("{other:?}"),
    });
    signal(node.id(), "TERM");
    node.wait().unwrap();
    for count in ["4", "16"] {
        assert_eq!(start(count).wait().unwrap().code(), Some(2), "with {count}");
    }
    let mut node = start("8");
    until_it_serves(port);
    assert_eq!(Resp::connect(port).unwrap().ask("EXISTS key-0 key-39"), Answer::Integer(2));
    signal(node.id(), "KILL");
    node.wait().unwrap();
    let mode = folder.path.join("data").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}
