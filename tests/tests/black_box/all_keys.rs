//! Commands over all keys, with more keys than one step handles or than the memory holds.

use crate::backup_keyspaces::ok;
use crate::cluster::wait_until;
use crate::resp::{Reply, Resp, words};
use crate::standalone::Standalone;

const KEY_COUNT: usize = 17_000;
const BATCH_LEN: usize = 200;

/// Writes keys until there are `count` or the keyspace is full. Returns how many are surely written.
fn fill(client: &mut Resp, prefix: &str, count: usize) -> usize {
    let is_refused = |first: &usize| {
        let pairs = (*first..first + BATCH_LEN).map(|key| format!("{prefix}{key} {key:0100}"));
        let reply = client.ask(&format!("MSET {}", Vec::from_iter(pairs).join(" ")));
        matches!(reply, Reply::Error(_))
    };
    (0..count).step_by(BATCH_LEN).find(is_refused).unwrap_or(count)
}

fn info_field(client: &mut Resp, name: &str) -> String {
    let info = words(client.ask("INFO"));
    info.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned()
}

#[test]
#[ignore = "ci"]
fn keys_of_a_large_local_keyspace_is_complete_and_keeps_its_place_in_a_pipeline() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    ok(client, "SELECT cache");
    assert_eq!(fill(client, "key", KEY_COUNT), KEY_COUNT);
    client.send("KEYS key*\nSET keyboard 1\nFLUSHDB\nKEYS *");
    let replies = [(); 4].map(|()| words(client.reply().unwrap()));
    assert_eq!(replies[0].split(' ').count(), KEY_COUNT);
    assert_eq!(replies[3], "");
}

#[test]
#[ignore = "ci"]
fn a_full_keyspace_without_eviction_takes_writes_right_after_a_flush() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let options = "REPLICATION primary-replica SHARDS 4 EVICTION none MEMORY-MAX 524288";
    ok(client, &format!("EVENKEEL KEYSPACE CREATE strict {options}"));
    ok(client, "SELECT strict");
    wait_until("the keyspace serves", || client.ask("DBSIZE") == Reply::Integer(0));
    let count = fill(client, "old", KEY_COUNT) - 2 * BATCH_LEN;
    assert!(count < KEY_COUNT / 2);
    ok(client, "FLUSHDB");
    assert_eq!(fill(client, "new", count), count);
    assert_eq!(client.ask("DBSIZE"), Reply::Integer(count as i64));
    assert_eq!(client.ask("GET old0"), Reply::Null);
}

#[test]
#[ignore = "ci"]
fn evicted_keys_counts_only_keys_that_are_lost() {
    let budgets = ["keyspaces.default.memory_max=1MiB", "keyspaces.cache.memory_max=1MiB"];
    let node = Standalone::start(&budgets);
    let client = &mut node.connect();
    assert_eq!(fill(client, "key", 10_000), 10_000);
    assert!(!info_field(client, "keyspace0:").contains("evicted=0"));
    assert_eq!(info_field(client, "evicted_keys:"), "0");
    ok(client, "SELECT cache");
    assert_eq!(fill(client, "key", 10_000), 10_000);
    assert_ne!(info_field(client, "evicted_keys:"), "0");
}
