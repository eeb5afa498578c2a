//! Tests of the `cache` keyspace's disk tier: it serves evicted keys, survives `kill -9`, and never
//! returns a stale value.

use std::fs;

use crate::binary::{Process, TempDir, any_file_contains, run, signal};
use crate::bulk_work::member;
use crate::cluster::{free_ports, wait_until};
use crate::resp::{Reply, Resp, check};
use crate::serve::{serve, wait_until_serving};

const KEY_COUNT: usize = 2_000;
const VALUE_SIZE: usize = 4_000;
/// Upper bound on the number of values that fit in memory.
const IN_MEMORY_MAX: usize = (1 << 20) / VALUE_SIZE;

fn start(temp: &TempDir, port: u16, key_file: &str) -> (Process, Resp) {
    start_with(temp, port, &[("EVENKEEL_STORAGE_ENCRYPTION_KEY_FILE", key_file)])
}

fn start_with(temp: &TempDir, port: u16, more: &[(&str, &str)]) -> (Process, Resp) {
    let settings = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_DISK_MAX", "64 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_DISK_WRITE_RATE_MAX", "0"),
    ];
    let node = serve(temp, port, &[&settings, more].concat());
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    // The disk tier is scanned and its first segment is created in the background.
    wait_until("the disk is ready", || {
        disk_info(&mut resp, "on") == 1 && disk_info(&mut resp, "bytes") != 0
    });
    assert_eq!(resp.ask("SELECT 1"), Reply::Simple("OK".to_owned()));
    (node, resp)
}

/// Returns the `INFO` field `cache_disk_{name}`.
fn disk_info(resp: &mut Resp, name: &str) -> u64 {
    let Reply::Bulk(info) = resp.ask("INFO evenkeel") else { panic!("expected a bulk reply") };
    let info = String::from_utf8(info).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("cache_disk_{name}:")));
    line.unwrap_or_else(|| panic!("{info}")).parse().unwrap()
}

/// Returns a value that starts with its key and version.
fn value(key: usize, version: usize) -> Vec<u8> {
    let start = format!("secret-{key}-{version}-");
    let padding = ".".repeat(VALUE_SIZE - start.len());
    (start + &padding).into_bytes()
}

fn set(resp: &mut Resp, key: usize, version: usize) {
    let reply = resp.call(&[b"SET", format!("k{key}").as_bytes(), &value(key, version)]);
    assert_eq!(reply.unwrap(), Reply::Simple("OK".to_owned()));
}

/// Counts the keys that are found. Each must have the version that `latest` returns, where `None`
/// means deleted.
fn count(resp: &mut Resp, latest: impl Fn(usize) -> Option<usize>) -> usize {
    let mut found = 0;
    for key in 0..KEY_COUNT {
        match (resp.ask(&format!("GET k{key}")), latest(key)) {
            (Reply::Null, _) => (),
            (Reply::Bulk(bytes), Some(version)) if bytes == value(key, version) => found += 1,
            (reply, version) => panic!("k{key} has version {version:?}, and is {reply:?}"),
        }
    }
    found
}

fn has_plaintext(temp: &TempDir) -> bool {
    any_file_contains(&temp.path.join("data/cache"), "secret-")
}

/// Writes eight times the memory budget and reads each key once, then updates and deletes some
/// keys. Checks the contents after a kill, after a clean stop, and after `FLUSHDB` and another
/// kill.
#[test]
#[ignore = "ci"]
fn evicted_keys_are_served_from_disk_survive_kill_9_and_are_never_stale() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let (mut node, mut resp) = start(&temp, port, "");
    for key in 0..KEY_COUNT {
        set(&mut resp, key, 1);
        resp.ask(&format!("GET k{key}"));
    }
    let found = count(&mut resp, |_| Some(1));
    assert!(4 * IN_MEMORY_MAX < found, "{found} keys");
    assert!(has_plaintext(&temp), "no value reached the disk");

    let latest = |key: usize| match key % 10 {
        0 => Some(2),
        1 => None,
        _ => Some(1),
    };
    for key in 0..KEY_COUNT {
        match latest(key) {
            Some(2) => set(&mut resp, key, 2),
            Some(_) => (),
            None => drop(resp.ask(&format!("DEL k{key}"))),
        }
    }
    signal(node.id(), "KILL");
    node.wait().unwrap();
    (node, resp) = start(&temp, port, "");
    assert!(disk_info(&mut resp, "keys_at_start") != 0);
    let warm = count(&mut resp, latest);
    assert!(2 * IN_MEMORY_MAX < warm, "{warm} keys of {found} are left");

    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
    (node, resp) = start(&temp, port, "");
    let warm = count(&mut resp, latest);
    assert!(2 * IN_MEMORY_MAX < warm, "{warm} keys of {found} are left after a clean stop");

    assert_eq!(resp.ask("FLUSHDB"), Reply::Simple("OK".to_owned()));
    signal(node.id(), "KILL");
    node.wait().unwrap();
    (node, resp) = start(&temp, port, "");
    assert_eq!(count(&mut resp, |_| None), 0);
    signal(node.id(), "TERM");
    node.wait().unwrap();
}

#[test]
#[ignore = "ci"]
fn the_disk_tier_is_encrypted_and_is_deleted_when_disabled() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let key = temp.path.join("root.key");
    assert_eq!(run(&["key", "new", key.to_str().unwrap()]).code, Some(0));
    let (mut node, mut resp) = start(&temp, port, key.to_str().unwrap());
    for key in 0..KEY_COUNT {
        set(&mut resp, key, 1);
        resp.ask(&format!("GET k{key}"));
    }
    signal(node.id(), "KILL");
    node.wait().unwrap();
    (node, resp) = start(&temp, port, key.to_str().unwrap());
    let warm = count(&mut resp, |_| Some(1));
    assert!(2 * IN_MEMORY_MAX < warm, "{warm} keys are left");
    assert!(!has_plaintext(&temp), "a value is on disk in plaintext");
    signal(node.id(), "TERM");
    node.wait().unwrap();

    let key_file = ("EVENKEEL_STORAGE_ENCRYPTION_KEY_FILE", key.to_str().unwrap());
    node = serve(&temp, port, &[key_file]);
    wait_until_serving(port);
    assert_eq!(fs::read_dir(temp.path.join("data/cache")).unwrap().count(), 0);
    signal(node.id(), "TERM");
    node.wait().unwrap();
}

/// Key rotation must erase the disk tier's superblock, whose data key the old root key can decrypt.
/// A hard link keeps the file's bytes observable after it is deleted.
#[test]
#[ignore = "ci"]
fn key_rotation_erases_the_disk_tier() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let [old, new, data, superblock] = ["old.key", "new.key", "data", "superblock"]
        .map(|name| temp.path.join(name).to_str().unwrap().to_owned());
    for key in [&old, &new] {
        assert_eq!(run(&["key", "new", key]).code, Some(0));
    }
    let (mut node, _) = start(&temp, port, &old);
    signal(node.id(), "TERM");
    node.wait().unwrap();
    fs::hard_link(temp.path.join("data/cache/SUPER"), &superblock).unwrap();
    let is_blank = || fs::read(&superblock).unwrap().iter().all(|byte| *byte == 0);
    assert!(!is_blank());
    assert_eq!(run(&["key", "rotate", &data, "--old", &old, "--new", &new]).code, Some(0));
    assert!(is_blank());
    assert_eq!(fs::read_dir(temp.path.join("data/cache")).unwrap().count(), 0);
}

#[test]
#[ignore = "ci"]
fn a_collection_keeps_its_type_on_disk() {
    let temp = TempDir::new();
    let port = free_ports(2);
    let (_node, mut resp) = start(&temp, port, "");
    let element = "x".repeat(10_000);
    let count = 300;
    for key in 0..count {
        resp.ask(&format!("RPUSH {key} {element}"));
        resp.ask(&format!("LLEN {key}"));
    }
    let lens = (0..count)
        .map(|key| resp.ask(&format!("RPUSHX {key} more")))
        .filter(|it| *it != Reply::Integer(0));
    let found = lens.inspect(|len| assert_eq!(*len, Reply::Integer(2))).count();
    assert!(count / 2 < found, "{found}");
}

#[test]
#[ignore = "ci"]
fn values_with_chunks_are_evicted_to_disk_and_changed_afterwards() {
    let temp = TempDir::new();
    let (_node, mut resp) = start(&temp, free_ports(1), "");
    let values = [
        ("ZADD z 1", "ZRANGE z 0 -1"),
        ("RPUSH l", "LRANGE l 0 -1"),
        ("XADD x * f", "XRANGE x - +"),
        ("APPEND s", "GET s"),
    ];
    for (round, numbers) in [0..60, 60..61].into_iter().enumerate() {
        let before = values.map(|(write, read)| {
            for number in numbers.clone() {
                resp.ask(&format!("{write} {}", member(number)));
            }
            resp.ask(read)
        });
        let hits = disk_info(&mut resp, "hits");
        for key in 0..6 * IN_MEMORY_MAX {
            (0..3).for_each(|_| set(&mut resp, key, round));
        }
        assert!(values.map(|(_, read)| resp.ask(read)) == before, "{round}");
        assert_eq!(disk_info(&mut resp, "hits"), hits + 4);
    }
    for length in ["ZCARD z", "LLEN l", "XLEN x", "STRLEN s"] {
        check(&mut resp, length, "Integer(61");
    }
}

#[test]
#[ignore = "ci"]
fn a_clean_stop_keeps_both_tiers_even_without_warm_restarts_and_a_script_purges_them() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let off = [("EVENKEEL_NODE_WARM_RESTART", "false")];
    let (mut node, mut resp) = start_with(&temp, port, &off);
    (0..KEY_COUNT).for_each(|key| set(&mut resp, key, 1));
    assert_eq!(count(&mut resp, |_| Some(1)), KEY_COUNT);
    (0..100).for_each(|key| set(&mut resp, key, 2));
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));

    let (_node, mut resp) = start_with(&temp, port, &off);
    assert_eq!(resp.ask("DBSIZE"), Reply::Integer(KEY_COUNT as i64));
    assert_eq!(count(&mut resp, |key| Some(if key < 100 { 2 } else { 1 })), KEY_COUNT);
    let purge = b"return redis.call('del', unpack(redis.call('keys', 'k1*')))";
    assert_eq!(resp.call(&[b"EVAL", purge, b"0"]).unwrap(), Reply::Integer(1_111));
    assert_eq!(resp.ask("DBSIZE"), Reply::Integer(KEY_COUNT as i64 - 1_111));
}
