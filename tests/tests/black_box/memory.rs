//! Tests of memory limits and eviction.

use std::io::Write;
use std::net::TcpStream;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use crate::binary::{Process, TempDir, incompressible, signal};
use crate::cluster::{free_ports, wait_until};
use crate::resp::{Reply, Resp, check, words};
use crate::serve::{serve, wait_until_serving};
use crate::standalone::Standalone;

const KEY_SIZE: usize = 4_000;
/// The `default` keyspace always allows this many bytes of keys, in addition to its values.
const KEYS_BYTES_MIN: usize = 16 << 20;

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

fn start(temp: &TempDir, environment: &[(&str, &str)]) -> (Process, Resp) {
    let port = free_ports(1);
    let node = serve(temp, port, environment);
    wait_until_serving(port);
    (node, Resp::connect(port).unwrap())
}

fn stop(mut node: Process) {
    signal(node.id(), "KILL");
    node.wait().unwrap();
}

/// Returns 100 keys in one hash slot.
fn keys(number: usize) -> impl Iterator<Item = String> {
    (0..100).map(move |key| format!("{{t}}{:>width$}", number * 100 + key, width = KEY_SIZE))
}

/// Sends one command with all 100 keys, each followed by `value` if it is given.
fn call_with_keys(resp: &mut Resp, command: &str, number: usize, value: Option<&[u8]>) -> Reply {
    let keys: Vec<String> = keys(number).collect();
    let mut arguments = vec![command.as_bytes()];
    for key in &keys {
        arguments.push(key.as_bytes());
        arguments.extend(value);
    }
    resp.call(&arguments).unwrap()
}

/// Makes the 100 keys hashes with an expiring field, which are never spilled. Returns the first error, or `OK`.
fn add_hashes(resp: &mut Resp, number: usize) -> Reply {
    let add = |key: String| {
        ["HSETEX", &key, "EX", "3600", "FIELDS", "1", "a", "1"].map(Vec::from).to_vec()
    };
    let replies = resp.pipeline(&keys(number).map(add).collect::<Vec<_>>()).unwrap();
    replies.into_iter().find(|reply| *reply != Reply::Integer(1)).unwrap_or_else(ok)
}

/// Keys that cannot be spilled stay in memory, so the node must reject new ones before it and its
/// replicas run out of memory. Reads must still work, and deletes must free memory.
#[test]
#[ignore = "ci"]
fn keys_beyond_the_memory_limit_are_rejected_until_deletes_free_memory() {
    let temp = TempDir::new();
    let (node, mut resp) = start(&temp, &[("EVENKEEL_KEYSPACES_DEFAULT_MEMORY_MAX", "1 MiB")]);
    // A hash with an expiring field has its key in memory twice.
    let batch_bytes = 100 * 2 * KEY_SIZE;
    let mut count = 0;
    let refusal = loop {
        match add_hashes(&mut resp, count) {
            reply if reply == ok() => count += 1,
            other => break other,
        }
        assert!(count * batch_bytes < 2 * KEYS_BYTES_MIN, "no write was rejected");
    };
    let Reply::Error(text) = refusal else { panic!("{refusal:?}") };
    assert!(text.starts_with("OOM command not allowed when used memory > 'maxmemory'"), "{text}");
    assert!(text.contains("`keyspaces.default.memory_max`"), "{text}");
    assert!(KEYS_BYTES_MIN * 8 / 10 < count * batch_bytes, "full after only {count} batches");
    assert_eq!(call_with_keys(&mut resp, "EXISTS", 0, None), Reply::Integer(100));
    for number in 0..count / 4 {
        assert_eq!(call_with_keys(&mut resp, "DEL", number, None), Reply::Integer(100));
    }
    assert_eq!(call_with_keys(&mut resp, "MSET", 0, Some(b"2")), ok());
    stop(node);
}

/// `MGET` must count as an access for eviction, as `GET` does. Three keys are read while ten times
/// the memory budget is written.
#[test]
#[ignore = "ci"]
fn keys_read_by_mget_are_not_evicted() {
    let temp = TempDir::new();
    let settings = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_EVICTION", "lru"),
    ];
    let (node, mut resp) = start(&temp, &settings);
    assert_eq!(resp.ask("SELECT 1"), ok());
    assert_eq!(resp.ask("MSET a 1 b 2 c 3"), ok());
    let value = vec![b'x'; 10_000];
    for number in 0..1_000 {
        let key = format!("passing-{number}");
        assert_eq!(resp.call(&[b"SET", key.as_bytes(), &value]).unwrap(), ok());
        let all = [b"1", b"2", b"3"].map(|value| Reply::Bulk(value.to_vec()));
        assert_eq!(resp.ask("MGET a b c"), Reply::Array(all.to_vec()), "after {number}");
    }
    stop(node);
}

/// With `eviction: none`, an `MSET` whose values fit individually but not together must fail
/// without changing anything.
#[test]
#[ignore = "ci"]
fn mset_is_atomic_in_a_full_cache_without_eviction() {
    let temp = TempDir::new();
    let settings = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_EVICTION", "none"),
    ];
    let (node, mut resp) = start(&temp, &settings);
    assert_eq!(resp.ask("SELECT 1"), ok());
    let old = vec![b'o'; 400_000];
    let new = vec![b'n'; 400_000];
    assert_eq!(resp.call(&[b"SET", b"k", &old]).unwrap(), ok());
    let refusal = resp.call(&[b"MSET", b"a", &new, b"k", &new]).unwrap();
    assert!(matches!(&refusal, Reply::Error(text) if text.starts_with("OOM ")), "{refusal:?}");
    assert!(resp.ask("GET k") == Reply::Bulk(old), "the old value was lost");
    assert_eq!(resp.ask("EXISTS a"), Reply::Integer(0));
    stop(node);
}

/// Returns the highest resident set size that a process has had, in MiB.
fn peak_mib(node: &Process) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() / 1024
}

/// Returns the bytes in the send queue of each socket of a local port.
fn unsent_in_kernel(port: u16) -> impl Iterator<Item = usize> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let local = format!("0100007F:{port:04X}");
    let unsent = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let (queued, _) = fields[4].split_once(':').filter(|_| fields[1] == local)?;
        usize::from_str_radix(queued, 16).ok()
    };
    Vec::from_iter(table.lines().filter_map(unsent)).into_iter()
}

/// 300 clients request 100 MiB each and read nothing. Even one reply per client exceeds the total.
#[test]
#[ignore = "ci"]
fn clients_that_do_not_read_cannot_exceed_the_client_memory_limit() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let node = serve(&temp, port, &[("EVENKEEL_LIMITS_CLIENT_MEMORY_MAX", "64 MiB")]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    let value = incompressible(1, 1 << 20);
    assert_eq!(resp.call(&[b"SET", b"big", &value]).unwrap(), ok());
    let before = peak_mib(&node);
    let connect = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.write_all("GET big\r\n".repeat(100).as_bytes()).unwrap();
        stream
    };
    let _not_reading: Vec<TcpStream> = (0..300).map(connect).collect();
    wait_until("a stalled client is disconnected", || {
        let Reply::Bulk(info) = resp.ask("INFO stats") else { panic!("INFO failed") };
        !String::from_utf8(info).unwrap().contains("output_buffer_limit_disconnections:0\r")
    });
    assert!(resp.ask("GET big") == Reply::Bulk(value), "a client that reads is served");
    let unsent_kib = unsent_in_kernel(port).max().unwrap() >> 10;
    assert!(unsent_kib <= 512, "a socket holds {unsent_kib} KiB");
    let grown = peak_mib(&node) - before;
    stop(node);
    assert!(grown < 2 * 64, "the node grew by {grown} MiB"); // The allocator retains freed memory.
}

/// Writes values of 64 KiB until one is refused. Returns that reply, or `OK`.
fn write_mib(resp: &mut Resp, keyspace: &str, mib: usize) -> Reply {
    assert_eq!(resp.ask(&format!("SELECT {keyspace}")), ok());
    let value = vec![b'v'; (64 << 10) - 64];
    let set = |key: usize| resp.call(&[b"SET", key.to_string().as_bytes(), &value]).unwrap();
    (0..16 * mib).map(set).find(|reply| *reply != ok()).unwrap_or_else(ok)
}

#[test]
#[ignore = "ci"]
fn keyspaces_share_the_memory_limit_by_demand() {
    const POOL_MIB: usize = 32;
    let node = Standalone::start(&["node.memory_max=128MiB", "cluster.shards=2"]);
    let mut resp = node.connect();
    let used_mib = |keyspace: &str| {
        let fields = words(node.connect().ask(&format!("EVENKEEL KEYSPACE SHOW {keyspace}")));
        let (_, rest) = fields.split_once("memory_used_here ").unwrap();
        rest.split(' ').next().unwrap().parse::<usize>().unwrap() >> 20
    };
    wait_until("`shared` has no budget", || {
        words(resp.ask("EVENKEEL KEYSPACE SHOW shared")).contains("memory_auto 1")
    });
    assert_eq!(resp.ask("EVENKEEL KEYSPACE CREATE jobs REPLICATION local EVICTION none"), ok());
    let wait_for_pool = || {
        let total = || ["default", "cache", "shared", "jobs"].map(used_mib).iter().sum::<usize>();
        wait_until("the keyspaces are within the limit", || total() <= POOL_MIB);
    };

    // Values that are on disk do not displace the keys of a cache.
    assert_eq!(
        [write_mib(&mut resp, "cache", 16), write_mib(&mut resp, "default", 40)],
        [ok(), ok()]
    );
    wait_for_pool();
    assert_eq!(
        [resp.ask("DBSIZE"), resp.ask("SELECT cache"), resp.ask("DBSIZE")],
        [Reply::Integer(640), ok(), Reply::Integer(256)]
    );

    wait_until("a busy cache has most of the memory", || {
        assert_eq!(write_mib(&mut resp, "shared", 2 * POOL_MIB), ok());
        wait_for_pool();
        POOL_MIB * 7 / 8 <= used_mib("shared")
    });

    let refusal = words(write_mib(&mut resp, "jobs", 2 * POOL_MIB));
    assert!(refusal.contains("OOM") && refusal.contains("`node.memory_max`"), "{refusal}");
    assert_eq!(
        [write_mib(&mut resp, "shared", 1), write_mib(&mut resp, "default", 1)],
        [ok(), ok()]
    );
    wait_for_pool();
    assert!(POOL_MIB * 7 / 8 <= used_mib("jobs"));
}

#[test]
#[ignore = "ci"]
fn the_keys_that_were_unused_for_longest_leave_first_in_any_keyspace() {
    let node = Standalone::start(&["node.memory_max=128MiB", "cluster.shards=2"]);
    let [pages, sessions] = &mut ["pages", "sessions"].map(|name| {
        let mut resp = node.connect();
        check(
            &mut resp,
            &format!("EVENKEEL KEYSPACE CREATE {name} REPLICATION local EVICTION lru"),
            "OK",
        );
        check(&mut resp, &format!("SELECT {name}"), "OK");
        resp
    });
    let value = "v".repeat(4_000);
    let write = |resp: &mut Resp, keys: Range<usize>| {
        let replies = resp.ask_all(keys.map(|key| format!("SET {key} {value}")));
        assert!(replies.iter().all(|reply| *reply == ok()));
    };

    // One page is used far more often than any session. That must not protect the others.
    for first in (0..7_000).step_by(100) {
        write(pages, first..first + 100);
    }
    thread::sleep(Duration::from_millis(200));
    for first in (0..4_000).step_by(100) {
        write(sessions, first..first + 100);
        pages.ask_all(std::iter::repeat_n("STRLEN 0".to_owned(), 1_000));
    }

    wait_until("pages are evicted", || matches!(pages.ask("DBSIZE"), Reply::Integer(..5_000)));
    check(sessions, "DBSIZE", "Integer(4000)");
    check(pages, "EXISTS 0 6999", "Integer(2)");
}

/// The small values that stay in use would keep the allocator's pages of their size.
#[test]
#[ignore = "ci"]
fn a_cache_whose_values_grow_stays_within_the_limit_and_keeps_its_capacity() {
    const LIMIT_MIB: usize = 256;
    const POOL_MIB: usize = 128;
    let temp = TempDir::new();
    let settings =
        [("EVENKEEL_NODE_MEMORY_MAX", "256 MiB"), ("EVENKEEL_KEYSPACES_CACHE_EVICTION", "s3-fifo")];
    let (node, mut resp) = start(&temp, &settings);
    assert_eq!(resp.ask("SELECT 1"), ok());

    let mut reads = Vec::new();
    for size in [12_000, 28_000, 60_000, 200_000, 900_000] {
        let value = vec![b'v'; size];
        for number in 0..(POOL_MIB << 20) / size {
            let key = format!("{size}:{number}").into_bytes();
            assert_eq!(resp.call(&[b"SET", &key, &value]).unwrap(), ok());
            if size < 100_000 && number % (400_000 / size) == 0 {
                reads.push(vec![b"STRLEN".to_vec(), key]);
            }
            if number % ((4 << 20) / size) == 0 {
                assert!(
                    !resp.pipeline(&reads).unwrap().contains(&Reply::Integer(0)),
                    "a key in use left"
                );
            }
        }
    }

    let peak_mib = crate::budgets::peak(node.id()) as usize >> 20;
    assert!(peak_mib <= LIMIT_MIB, "{peak_mib} MiB");
    let fields = words(resp.ask("EVENKEEL KEYSPACE SHOW cache"));
    let (_, rest) = fields.split_once("memory_used_here ").unwrap();
    let used_mib = rest.split(' ').next().unwrap().parse::<usize>().unwrap() >> 20;
    assert!(POOL_MIB * 3 / 4 <= used_mib, "{used_mib} MiB");
    stop(node);
}
