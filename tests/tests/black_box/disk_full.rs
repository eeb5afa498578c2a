//! Tests of a node at its disk limit: it rejects writes, serves reads and reclaims space.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::binary::{Process, TempDir, incompressible, signal};
use crate::cluster::{free_ports, wait_until};
use crate::programs::skipped;
use crate::resp::{Reply, Resp};
use crate::serve::{serve, wait_until_serving};

const VALUE_SIZE: usize = 100_000;
/// The smallest allowed disk limit.
const SMALL: (&str, &str) = ("EVENKEEL_STORAGE_DISK_BYTES_MAX", "64 MiB");

fn value(number: u64) -> Vec<u8> {
    incompressible(number, VALUE_SIZE)
}

fn set(resp: &mut Resp, number: u64) -> Reply {
    resp.call(&[b"SET", format!("key-{number}").as_bytes(), &value(number)]).unwrap()
}

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

fn stop(mut node: Process) {
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

/// Checks that each key has its expected value.
fn check(resp: &mut Resp, keys: impl Iterator<Item = u64>) {
    for number in keys {
        let reply = resp.call(&[b"GET", format!("key-{number}").as_bytes()]).unwrap();
        assert!(reply == Reply::Bulk(value(number)), "key-{number} has the wrong value");
    }
}

/// Writes until a write is rejected, then reads, deletes, and writes more than the limit again. All
/// data must survive a restart.
#[test]
#[ignore = "ci"]
fn a_full_disk_rejects_writes_serves_reads_and_reclaims_space() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let node = serve(&temp, port, &[SMALL]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    let mut count = 0;
    let refusal = loop {
        match set(&mut resp, count) {
            reply if reply == ok() => count += 1,
            other => break other,
        }
        assert!(count < 700, "the node accepted more than the limit");
    };
    let Reply::Error(text) = refusal else { panic!("{refusal:?}") };
    assert!(text.starts_with("DISKFULL the log of node `node-1` takes "), "{text}");
    assert!(text.contains(" of 67108864 bytes (`disk_bytes_max`)"), "{text}");
    assert!(300 < count, "full after only {count} values of 100 kB");
    check(&mut resp, 0..count);

    for number in (0..count).filter(|number| number % 2 == 1) {
        let key = format!("key-{number}");
        // During compaction, there may be too little free space even for deletes.
        wait_until("a key is deleted", || {
            resp.call(&[b"DEL", key.as_bytes()]).unwrap() == Reply::Integer(1)
        });
    }
    // Overwrite the same keys with 1.5 times the limit. Compaction must reclaim the old values.
    for number in count..count + 1_000 {
        let key = count + number % 50;
        wait_until("a write succeeds again", || set(&mut resp, key) == ok());
    }
    let kept = || (0..count).filter(|number| number % 2 == 0).chain(count..count + 50);
    check(&mut resp, kept());
    let used: u64 = fs::read_dir(temp.path.join("data"))
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().len())
        .sum();
    assert!(used <= (64 << 20) + (1 << 20), "{used} bytes of files");
    stop(node);

    let node = serve(&temp, port, &[SMALL]);
    wait_until_serving(port);
    check(&mut Resp::connect(port).unwrap(), kept());
    stop(node);
}

/// A small file system in memory, unmounted on drop.
struct Mount(PathBuf);

impl Mount {
    /// Returns `None` without the permission to mount.
    fn new(path: PathBuf, size: &str) -> Option<Mount> {
        fs::create_dir_all(&path).unwrap();
        let options = format!("size={size},mode=700");
        let mut mount = Command::new("mount");
        let output = mount.args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(&path).output();
        output.is_ok_and(|output| output.status.success()).then(|| Mount(path))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ignored = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

/// Without a limit, the device is the limit. There are more crashes than segments in the reserve.
#[test]
#[ignore = "ci"]
fn a_full_device_survives_crashes_and_deletes_make_room() {
    let temp = TempDir::new();
    let Some(_mount) = Mount::new(temp.path.join("data"), "64m") else {
        return skipped("a full device", "cannot mount a file system");
    };
    let port = free_ports(1);
    let mut node = serve(&temp, port, &[]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    let count = (0..700).take_while(|number| set(&mut resp, *number) == ok()).count() as u64;
    assert!((100..700).contains(&count), "full after {count} values of 100 kB");
    for _ in 0..14 {
        node.kill().unwrap();
        node.wait().unwrap();
        node = serve(&temp, port, &[]);
        wait_until("the node serves reads", || {
            let size = Resp::connect(port).and_then(|mut resp| resp.call(&[b"DBSIZE"]));
            matches!(size, Ok(Reply::Integer(_)))
        });
    }
    let mut resp = Resp::connect(port).unwrap();
    check(&mut resp, 0..count);
    for number in (0..count).step_by(2) {
        let delete = format!("DEL key-{number}");
        wait_until("a key is deleted", || matches!(resp.ask(&delete), Reply::Integer(_)));
    }
    for number in count..count + count / 4 {
        wait_until("a write succeeds again", || set(&mut resp, number) == ok());
    }
    stop(node);
}

/// A limit can be added to an existing data directory. The node must then accept overwrites of 1.5
/// times the limit.
#[test]
#[ignore = "ci"]
fn a_disk_limit_added_later_does_not_block_writes_permanently() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let node = serve(&temp, port, &[]);
    wait_until_serving(port);
    assert_eq!(set(&mut Resp::connect(port).unwrap(), 50), ok());
    stop(node);
    let node = serve(&temp, port, &[SMALL]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    for number in 0..1_000 {
        wait_until("a write succeeds", || set(&mut resp, number % 50) == ok());
    }
    check(&mut resp, 0..=50);
    stop(node);
}

/// An abandoned backup must not block writes. The test keeps requesting the first part of a
/// snapshot while it overwrites more data than the disk limit.
#[test]
#[ignore = "ci"]
fn an_abandoned_backup_releases_its_disk_space() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let node = serve(&temp, port, &[SMALL]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    (0..50).for_each(|number| assert_eq!(set(&mut resp, number), ok()));
    let Reply::Array(begun) = resp.ask("EVENKEEL SNAPSHOT BEGIN 0") else { panic!("no snapshot") };
    let [_, Reply::Bulk(token), ..] = &begun[..] else { panic!("{begun:?}") };
    let token = String::from_utf8(token.clone()).unwrap();
    let first = resp.ask(&format!("EVENKEEL SNAPSHOT NEXT {token} 0"));
    assert!(matches!(first, Reply::Bulk(_) | Reply::Null), "{first:?}");
    let mut dropped = None;
    for number in 0..1_000 {
        wait_until("a write succeeds", || set(&mut resp, number % 50) == ok());
        let again = resp.ask(&format!("EVENKEEL SNAPSHOT NEXT {token} 0"));
        if dropped.is_none() && again != first {
            dropped = Some((number, again));
        }
    }
    let (number, Reply::Error(text)) =
        dropped.expect("the snapshot is dropped before the disk fills")
    else {
        panic!("the same part was returned with different contents")
    };
    assert!(text.starts_with("NOSNAPSHOT the snapshot was dropped"), "{text}");
    assert!(300 < number, "snapshot dropped after only {number} writes");
    check(&mut resp, 0..50);
    stop(node);
}

/// Recovery must report whether the previous shutdown was clean.
#[test]
#[ignore = "ci"]
fn a_stop_by_signal_is_clean_and_a_kill_is_not() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let lines = |temp: &TempDir| -> Vec<String> {
        let log = fs::read_to_string(temp.path.join("log")).unwrap();
        let lines = log.lines().filter(|line| line.contains("the log has been read"));
        lines.map(str::to_owned).collect()
    };
    let node = serve(&temp, port, &[]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    (0..20).for_each(|number| assert_eq!(set(&mut resp, number), ok()));
    stop(node);

    let mut node = serve(&temp, port, &[]);
    wait_until_serving(port);
    check(&mut Resp::connect(port).unwrap(), 0..20);
    signal(node.id(), "KILL");
    node.wait().unwrap();

    let node = serve(&temp, port, &[]);
    wait_until_serving(port);
    check(&mut Resp::connect(port).unwrap(), 0..20);
    stop(node);
    let [first, second] = &lines(&temp)[..] else { panic!("{:?}", lines(&temp)) };
    assert!(first.contains("clean=true"), "{first}");
    assert!(second.contains("clean=false"), "{second}");
}
