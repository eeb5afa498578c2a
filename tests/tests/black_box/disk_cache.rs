//! Paxos and Raft keyspaces with `when_full: evict`. The simulator checks them under faults.

use std::ops::Range;

use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, incompressible, run};
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp, check, words};
use crate::standalone::Standalone;

const PAGE_SIZE: usize = 100_000;

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

/// Writes pages that do not compress, and expects every write to succeed.
fn write_pages(client: &mut Resp, numbers: Range<usize>, options: &[&[u8]]) {
    let mut state = 1_u64;
    let mut next_byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    let page = Vec::from_iter((0..PAGE_SIZE).map(|_| next_byte()));
    for number in numbers {
        let key = format!("page:{number}");
        let reply = client.call(&[&[b"SET", key.as_bytes(), &page], options].concat()).unwrap();
        assert_eq!(reply, ok(), "page {number}");
    }
}

/// Returns a command that creates a large key. That of a hash with an expiring field is never spilled, and
/// is in memory twice.
fn add_unspillable(number: usize) -> String {
    format!("HSETEX {number:04000} EX 3600 FIELDS 1 a 1")
}

fn count_pages(client: &mut Resp, numbers: Range<usize>) -> usize {
    let replies = client.ask_all(numbers.map(|number| format!("EXISTS page:{number}")));
    replies.iter().filter(|reply| **reply == Reply::Integer(1)).count()
}

#[test]
#[ignore = "ci"]
fn a_database_of_the_redis_port_keeps_its_newest_and_its_read_keys() {
    let temp = TempDir::new();
    let arguments = ["--disk-cache", "64MiB", "--set", "cluster.shards=2"];
    let cluster = Cluster::start_with(&temp.path, 1, &arguments);
    let admin = &mut cluster.connect(1);
    check(admin, "EVENKEEL KEYSPACE CREATE ledger REPLICATION raft SHARDS 1", "OK");
    check(admin, "SELECT ledger", "OK");
    wait_until("the keyspace has a leader", || admin.ask("SET page:0 kept") == ok());

    let [client, listener] =
        &mut [(); 2].map(|()| Resp::connect(cluster.redis_port_of(1)).unwrap());
    check(client, "CONFIG SET maxmemory-policy volatile-lru notify-keyspace-events Ee", "OK");
    check(listener, "SUBSCRIBE __keyevent@3__:evicted", "Integer(1)");
    check(client, "SELECT 3", "OK");
    write_pages(client, 0..1, &[]);
    for first in (1..900).step_by(30) {
        write_pages(client, first..first + 30, &[b"EX", b"3600"]);
        check(client, "STRLEN page:1", "100000");
    }
    let [spared, unread, newest] = [0..2, 2..100, 800..900].map(|it| count_pages(client, it));
    assert_eq!([spared, newest], [2, 100]);
    // The order of eviction is approximate.
    assert!(unread <= 15, "{unread} of the 98 oldest unread pages remain");
    assert!(words(listener.reply().unwrap()).contains("evicted page:"));
    assert_eq!(words(admin.ask("GET page:0")), "kept");

    let status = run(&["status", "--address", &format!("127.0.0.1:{}", cluster.port)]);
    let status = String::from_utf8_lossy(&status.out);
    let table = status.split("\ncache on disk").nth(1).expect("status has the table");
    assert!(table.lines().any(|row| row.starts_with("default-3") && row.contains('%')), "{status}");
    assert!(!words(client.ask("INFO stats")).contains("evicted_keys:0"));
    let metrics = crate::http::get(cluster.http_port_of(1), "/metrics").text();
    assert!(metrics.contains("evenkeel_keyspace_eviction_age_seconds{keyspace=\"default-3\"}"));
}

/// The overwritten pages make compaction copy all others before they are evicted.
#[test]
#[ignore = "ci"]
fn a_small_database_keeps_its_read_keys_and_copied_keys_have_an_age() {
    let temp = TempDir::new();
    let arguments = ["--disk-cache", "64MiB", "--set", "cluster.shards=2"];
    let cluster = Cluster::start_with(&temp.path, 1, &arguments);
    let [pages, sessions] = &mut [(); 2].map(|()| Resp::connect(cluster.redis_port_of(1)).unwrap());
    check(sessions, "SELECT 2", "OK");
    write_pages(sessions, 0..40, &[]);

    for first in (10..610).step_by(10) {
        write_pages(pages, first..first + 10, &[]);
        (0..2).for_each(|_| write_pages(pages, 0..10, &[]));
        let replies = sessions.ask_all((0..40).map(|number| format!("STRLEN page:{number}")));
        assert_eq!(replies, vec![Reply::Integer(PAGE_SIZE as i64); 40], "after page {first}");
    }

    let metrics = crate::http::get(cluster.http_port_of(1), "/metrics").text();
    assert!(metrics.contains("evenkeel_keyspace_eviction_age_seconds{keyspace=\"default\"}"));
}

#[test]
#[ignore = "ci"]
fn the_databases_stop_evicting_with_database_0_unless_they_were_altered() {
    let temp = TempDir::new();
    let shards = ["--set", "cluster.shards=2"];
    let trial =
        Cluster::start_with(&temp.path, 1, &[&["--disk-cache", "64MiB"], &shards[..]].concat());
    assert!(trial.instructions.contains("cache on disk: default, default-1 to default-15\n"));
    let client = &mut Resp::connect(trial.redis_port_of(1)).unwrap();
    check(client, "CONFIG SET maxmemory-policy volatile-lru", "OK");
    check(&mut trial.connect(1), "EVENKEEL KEYSPACE ALTER default-9 WHEN-FULL evict", "OK");
    trial.stop();

    let limit = ["--set=storage.disk_bytes_max=64MiB", "--change-purpose"];
    let store = Cluster::start_with(&temp.path, 1, &[limit, shards].concat());
    let stores = "store: default, default-1 to default-8, default-10 to default-15\n";
    assert!(store.instructions.contains(stores), "{}", store.instructions);
    assert!(store.stderr().contains("evict keys: default-9;"), "{}", store.stderr());
    let address = format!("127.0.0.1:{}", store.port);
    for command in [&["status"][..], &["keyspace", "list"]] {
        let output = run(&[command, &["--address", &address]].concat());
        let output = String::from_utf8_lossy(&output.out);
        let is_row_of = |row: &str, name| row.split_whitespace().take(2).any(|cell| cell == name);
        let row_of = |name| output.lines().find(|row| is_row_of(row, name));
        let purposes =
            [("default", "store"), ("shared", "cache in memory"), ("default-9", "cache on disk")];
        for (name, purpose) in purposes {
            assert!(row_of(name).is_some_and(|row| row.ends_with(purpose)), "{name}: {output}");
        }
    }

    let client = &mut Resp::connect(store.redis_port_of(1)).unwrap();
    for (database, policy) in [(9, "volatile-"), (3, "noeviction")] {
        check(client, &format!("SELECT {database}"), "OK");
        assert!(words(client.ask("CONFIG GET maxmemory-policy")).contains(policy));
        assert!(words(client.ask("INFO memory")).contains(&format!("maxmemory_policy:{policy}")));
    }
    let mut write = |number: &usize| {
        let key = format!("page:{number}");
        let page = incompressible(*number as u64, PAGE_SIZE);
        client.call(&[b"SET", key.as_bytes(), &page, b"EX", b"3600"]).unwrap() == ok()
    };
    let stored_count = (0..900).take_while(&mut write).count();
    assert!((300..900).contains(&stored_count), "{stored_count} pages were accepted");
    assert_eq!(count_pages(client, 0..stored_count), stored_count);
}

#[test]
#[ignore = "ci"]
fn a_store_does_not_become_a_cache_with_another_keyspace_or_by_a_flag() {
    let temp = TempDir::new();
    let store = Cluster::start_with(&temp.path, 1, &["--set", "cluster.shards=2"]);
    check(&mut store.connect(1), "EVENKEEL KEYSPACE ALTER default WHEN-FULL evict", "OK");
    let client = &mut Resp::connect(store.redis_port_of(1)).unwrap();
    check(client, "SELECT 3", "OK");
    assert!(words(client.ask("CONFIG GET maxmemory-policy")).ends_with("noeviction"));
    store.stop();

    let dir = temp.path.to_str().unwrap();
    let refusal = exits_with(2, run(&["up", "--nodes", "1", "--dir", dir, "--disk-cache", "1GiB"]));
    assert!(refusal.contains("holds a store"), "{refusal}");
}

#[test]
#[ignore = "ci"]
fn keys_that_cannot_be_spilled_are_evicted_for_their_memory() {
    let node = Standalone::start(&[
        "keyspaces.default.when_full=evict",
        "keyspaces.default.memory_max=1MiB",
        "cluster.shards=2",
    ]);
    let client = &mut node.connect();
    for first in (0..6_000).step_by(100) {
        let replies = client.ask_all((first..first + 100).map(add_unspillable));
        assert_eq!(replies, vec![Reply::Integer(1); 100]);
    }
    check(client, &format!("EXISTS {:04000}", 0), "Integer(0)");
    check(client, &format!("EXISTS {:04000}", 5_999), "Integer(1)");
    assert!(matches!(client.ask("DBSIZE"), Reply::Integer(1_000..2_100)));
}

#[test]
fn a_lower_budget_evicts_the_unread_keys_first() {
    let node = Standalone::start(&["cluster.shards=2"]);
    let client = &mut node.connect();
    let options = "REPLICATION raft SHARDS 1 WHEN-FULL evict MEMORY-MAX 67108864";
    check(client, &format!("EVENKEEL KEYSPACE CREATE pages {options}"), "OK");
    check(client, "SELECT pages", "OK");
    for first in (0..3_000).step_by(100) {
        let replies = client.ask_all((first..first + 100).map(add_unspillable));
        assert_eq!(replies, vec![Reply::Integer(1); 100]);
    }
    let read = |numbers: Range<usize>| numbers.map(|number| format!("HLEN {number:04000}"));
    assert_eq!(client.ask_all(read(0..50)), vec![Reply::Integer(1); 50]);

    check(client, "EVENKEEL KEYSPACE ALTER pages MEMORY-MAX 16777216", "OK");
    wait_until("keys are evicted", || matches!(client.ask("DBSIZE"), Reply::Integer(..2_000)));
    assert_eq!(client.ask_all(read(0..50)), vec![Reply::Integer(1); 50]);
    assert_eq!(client.ask_all(read(2_900..3_000)), vec![Reply::Integer(1); 100]);
}

#[test]
#[ignore = "ci"]
fn caches_that_lack_shared_memory_evict_the_oldest_keys_of_all() {
    let settings =
        ["keyspaces.default.when_full=evict", "node.memory_max=128MiB", "cluster.shards=2"];
    let node = Standalone::start(&settings);
    let [old, new] = &mut [(); 2].map(|()| node.connect());
    check(new, "EVENKEEL KEYSPACE CREATE new REPLICATION raft SHARDS 1 WHEN-FULL evict", "OK");
    check(new, "SELECT new", "OK");

    let mut add_hashes = |numbers: Range<usize>| {
        for first in numbers.step_by(100) {
            let commands = (first..first + 100).map(add_unspillable);
            assert!(old.ask_all(commands).iter().all(|it| !matches!(it, Reply::Error(_))));
        }
        old.ask(&format!("EXISTS {:04000}", 0))
    };
    assert_eq!(add_hashes(0..8_000), Reply::Integer(0));
    assert_eq!(new.ask_all((0..50).map(|it| format!("SET {it} 1"))), vec![ok(); 50]);
    add_hashes(8_000..8_500);
    check(new, "DBSIZE", "Integer(50)");
}

#[test]
#[ignore = "ci"]
fn spilled_keys_expire_without_being_read() {
    let node = Standalone::start(&["keyspaces.default.memory_max=1MiB", "cluster.shards=2"]);
    let client = &mut node.connect();
    for first in (0..1_500).step_by(100) {
        let ttl = |number| if number % 4 == 0 { 3_600 } else { 6 };
        client.ask_all((first..first + 100).map(|it| format!("SET {it:04000} 1 EX {}", ttl(it))));
    }
    wait_until("keys are spilled", || !words(client.ask("INFO all")).contains("shelved_keys:0"));
    wait_until("the due keys are deleted", || client.ask("DBSIZE") == Reply::Integer(375));
    assert!(matches!(client.ask(&format!("TTL {:04000}", 0)), Reply::Integer(3_000..3_600)));
}

#[test]
#[ignore = "ci"]
fn small_collections_are_spilled_and_keep_their_types() {
    const KINDS: [(&str, &str, &str); 4] = [
        ("HSET", "a 1", "HLEN"),
        ("RPUSH", "a", "LLEN"),
        ("SADD", "a", "SCARD"),
        ("ZADD", "1 a", "ZCARD"),
    ];
    let node = Standalone::start(&["keyspaces.default.memory_max=1MiB", "cluster.shards=2"]);
    let client = &mut node.connect();

    // These keys are larger than the 16 MiB that a keyspace may always have.
    let mut expect_ones = |command: &dyn Fn(usize) -> String| {
        for first in (0..5_000).step_by(100) {
            let replies = client.ask_all((first..first + 100).map(command));
            assert_eq!(replies, vec![Reply::Integer(1); 100]);
        }
    };
    expect_ones(&|it| format!("{} {it:04000} {}", KINDS[it % 4].0, KINDS[it % 4].1));
    expect_ones(&|it| format!("{} {it:04000}", KINDS[it % 4].2));
}

#[test]
fn only_when_full_makes_a_durable_keyspace_evict() {
    let node = Standalone::start(&["cluster.shards=1"]);
    let client = &mut node.connect();
    let mut keyspace = |arguments: &str, expected| {
        check(client, &format!("EVENKEEL KEYSPACE {arguments}"), expected);
    };
    keyspace("CREATE a REPLICATION multi-master WHEN-FULL evict", "only to a paxos or raft");
    keyspace("ALTER shared WHEN-FULL evict", "`eviction` decides");
    keyspace("ALTER default WHEN-FULL drop", "use refuse or evict");
    keyspace("CREATE a REPLICATION raft SHARDS 1 WHEN-FULL evict EVICTION volatile-ttl", "OK");
    keyspace("ALTER a WHEN-FULL refuse", "evicts no key unless");
    keyspace("ALTER a WHEN-FULL refuse EVICTION lru", "OK");
    keyspace("ALTER default EVICTION lru", "OK");
    assert!(words(client.ask("EVENKEEL KEYSPACE SHOW default")).contains("when_full refuse"));
    check(client, "CONFIG SET maxmemory-policy allkeys-lfu", "`when_full`");
    check(client, "EVENKEEL KEYSPACE ALTER default WHEN-FULL evict", "OK");
    check(client, "CONFIG SET maxmemory-policy allkeys-lfu", "OK");
    assert!(words(client.ask("CONFIG GET maxmemory-policy")).ends_with("allkeys-lfu"));
}
