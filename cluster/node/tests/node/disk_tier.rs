//! The disk tier of the `cache` keyspace: replies, pipeline order and recovery after a kill.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::Disk;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::flash::Options;
use evenkeel_engine::store::Eviction;
use evenkeel_node::api::{Execution, KEYSPACE_CACHE, PendingReply, PipelineOrder};
use evenkeel_node::command::scan;
use evenkeel_node::config::{CacheDisk, ClusterConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use crate::common::slow::SlowDisk;
use crate::common::{cluster, config, run_in};

const KEY_COUNT: usize = 400;
const VALUE_SIZE: usize = 2_000;

async fn start(cluster: &ClusterConfig, disk: &MemoryDisk, tier_id: u64) -> Rc<Node> {
    start_on(cluster, Box::new(disk.clone()), tier_id).await
}

/// Starts a node whose cache memory holds about a tenth of the keys, and waits until its disk tier
/// is ready.
async fn start_on(cluster: &ClusterConfig, disk: Box<dyn Disk>, tier_id: u64) -> Rc<Node> {
    let node = start_recovering(cluster, disk, tier_id).await;
    until_ready(&node).await;
    node
}

/// Like `start_on`, but returns while the disk tier is still being recovered.
async fn start_recovering(cluster: &ClusterConfig, disk: Box<dyn Disk>, tier_id: u64) -> Rc<Node> {
    let mut config = config(cluster, 0);
    config.cache_memory_bytes = 80_000;
    config.cache_eviction = Eviction::Fifo; // Makes the eviction order predictable.
    let options = Options {
        size_max: 16 << 20,
        segment_size: 1 << 20,
        write_rate_max: 0,
        ring: tier_id,
        boot: [1; 16],
        encryption: None,
        hash_mask: u64::MAX,
    };
    let cache_disk = CacheDisk { disk, options };
    let node = Node::start_with(config, Box::new(MemoryDisk::new()), Some(cache_disk)).await;
    node.unwrap()
}

async fn until_ready(node: &Node) {
    let is_ready = || node.status().cache_disk.is_some_and(|disk| 1 << 20 < disk.disk_bytes);
    while !is_ready() {
        runtime::sleep(Duration::from_millis(1)).await;
    }
}

async fn run(node: &Rc<Node>, words: &str) -> Reply {
    run_in(node, KEYSPACE_CACHE, &words.split(' ').collect::<Vec<_>>()).await
}

fn value(key: usize) -> String {
    format!("{key:0VALUE_SIZE$}")
}

/// Writes every key and reads it once, so that the disk tier admits it on eviction.
async fn fill(node: &Rc<Node>) {
    for key in 0..KEY_COUNT {
        assert_eq!(run(node, &format!("SET k{key} {}", value(key))).await, Reply::OK);
        assert_eq!(run(node, &format!("GET k{key}")).await, Reply::bulk(value(key)));
    }
}

fn disk_keys(node: &Node) -> u64 {
    node.status().cache_disk.map_or(0, |disk| disk.keys)
}

/// Writes filler keys until `count` more keys have been evicted to the disk tier.
async fn evict_to_disk(node: &Rc<Node>, prefix: &str, count: u64) {
    let admitted = || node.status().cache_disk.unwrap().admitted;
    let before = admitted();
    let mut number = 0;
    while admitted() < before + count {
        number += 1;
        assert!(number < 1_000, "keys that were read must be admitted");
        assert_eq!(run(node, &format!("SET {prefix}{number} {}", value(number))).await, Reply::OK);
    }
}

/// Fills memory with keys that are never read.
async fn fill_with_unread_keys(node: &Rc<Node>) {
    for number in 0..200 {
        assert_eq!(run(node, &format!("SET idle{number} {}", value(number))).await, Reply::OK);
    }
}

/// Fills the disk tier, so that it admits only keys that are read.
async fn use_up_room(node: &Rc<Node>) {
    for number in 0.. {
        assert_eq!(run(node, &format!("SET old{number} {}", value(number))).await, Reply::OK);
        if number % 100 == 0 && 100 < node.status().cache_disk.unwrap().refused_unread {
            break;
        }
    }
}

/// Starts a command that is expected to wait for the disk.
async fn begin(node: &Rc<Node>, command: &str) -> runtime::Task<Reply> {
    let reply = runtime::spawn(pipeline(node, &PipelineOrder::new(), &[command]).remove(0));
    runtime::sleep(Duration::from_millis(5)).await; // Let it run until it blocks.
    reply
}

/// Starts the commands as one pipeline, without waiting for replies.
fn pipeline(node: &Rc<Node>, order: &PipelineOrder, commands: &[&str]) -> Vec<PendingReply> {
    let start = |words: &&str| -> PendingReply {
        let words: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        match node.parse_and_invoke(KEYSPACE_CACHE, &words, order) {
            Execution::Done(reply) => Box::pin(std::future::ready(reply)),
            Execution::Pending(reply) => reply,
        }
    };
    commands.iter().map(start).collect()
}

/// Commands give the same replies whether a value is in memory or on disk. The oldest keys are on
/// disk, and each is accessed with a different command.
#[test]
fn commands_find_values_on_disk() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        assert!(300 < disk_keys(&node), "{}", disk_keys(&node));
        let size = VALUE_SIZE as i64;
        assert_eq!(run(&node, "GET k1").await, Reply::bulk(value(1)));
        assert_eq!(run(&node, "STRLEN k2").await, Reply::Integer(size));
        assert_eq!(run(&node, "APPEND k3 x").await, Reply::Integer(size + 1));
        assert_eq!(run(&node, "GET k3").await, Reply::bulk(format!("{}x", value(3))));
        assert_eq!(run(&node, "DEL k4 k5 absent").await, Reply::Integer(2));
        assert_eq!(run(&node, "EXISTS k4 k6").await, Reply::Integer(1));
        assert_eq!(run(&node, "SET k7 new NX").await, Reply::Null);
        assert_eq!(run(&node, "SET k7 new GET").await, Reply::bulk(value(7)));
        assert_eq!(run(&node, "GET k7").await, Reply::bulk("new"));
        assert_eq!(run(&node, "EXPIRE k8 100").await, Reply::Integer(1));
        assert_eq!(run(&node, "TTL k8").await, Reply::Integer(100));
        assert_eq!(run(&node, "RENAME k9 renamed").await, Reply::OK);
        assert_eq!(run(&node, "MGET k9 renamed k10").await, {
            Reply::Array(vec![Reply::Null, Reply::bulk(value(9)), Reply::bulk(value(10))])
        });
        assert_eq!(run(&node, "FLUSHDB").await, Reply::OK);
        assert_eq!((run(&node, "GET k200").await, disk_keys(&node)), (Reply::Null, 0));
    });
}

/// A pipelined command sees the effects of earlier commands and not of later ones. All commands
/// start before any finishes, and their futures are spawned in reverse order.
#[test]
fn pipeline_order_holds_while_commands_wait_for_the_disk() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let order = PipelineOrder::new();
        let commands =
            ["GET k1", "SET k1 a", "GET k1", "APPEND k1 b", "SET k2 c", "GET k1", "DEL k1"];
        let mut replies = Vec::new();
        for reply in pipeline(&node, &order, &commands).into_iter().rev() {
            replies.insert(0, runtime::spawn(reply));
        }
        let mut found = Vec::new();
        for reply in replies {
            found.push(reply.await.unwrap());
        }
        let [one, ok] = [Reply::Integer(1), Reply::OK];
        let first = Reply::bulk(value(1));
        let a = Reply::bulk("a");
        let ab = Reply::bulk("ab");
        assert_eq!(found, [first, ok.clone(), a, Reply::Integer(2), ok, ab, one]);
        assert_eq!(run(&node, "GET k1").await, Reply::Null);
    });
}

/// The cache is warm after the process is killed, but overwritten and deleted values do not
/// reappear.
#[test]
fn unchanged_keys_survive_a_kill() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = start(&cluster(1, 1), &disk, 1).await;
        fill(&node).await;
        assert_eq!(run(&node, "SET k1 new").await, Reply::OK);
        assert_eq!(run(&node, "DEL k2").await, Reply::Integer(1));
        let disk = disk.process_killed();
        let node = start(&cluster(1, 1), &disk, 2).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        assert_eq!(run(&node, "MGET k1 k2 k3").await, {
            Reply::Array(vec![Reply::Null, Reply::Null, Reply::bulk(value(3))])
        });
        assert_eq!(run(&node, "SET k3 newer").await, Reply::OK);
        let node = start(&cluster(1, 1), &disk.process_killed(), 3).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        assert_eq!(run(&node, "MGET k2 k3 k100").await, {
            Reply::Array(vec![Reply::Null, Reply::Null, Reply::bulk(value(100))])
        });
    });
}

/// Writes during disk tier recovery invalidate the written keys and keep the others. The test
/// blocks disk reads and writes more keys than recovery tracks individually.
#[test]
fn writes_during_recovery_keep_unchanged_keys() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = start(&cluster(1, 1), &disk, 1).await;
        fill(&node).await;
        assert_eq!(run(&node, "DEL k2").await, Reply::Integer(1), "writes a tombstone");
        let mut slow = SlowDisk { disk: disk.process_killed(), ..SlowDisk::default() };
        let node = start_recovering(&cluster(1, 1), Box::new(slow.clone()), 2).await;
        slow.hold(true);
        for number in 0..45_000 {
            let key = if number < 4 { format!("k{number}") } else { format!("new{number}") };
            assert_eq!(run(&node, &format!("SET {key} new")).await, Reply::OK);
        }
        assert_eq!(run(&node, "DEL k9").await, Reply::Integer(0), "k9 is not recovered yet");
        slow.release();
        until_ready(&node).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        fill_with_unread_keys(&node).await;
        for key in ["k0", "k3", "k9"] {
            let reply = run(&node, &format!("GET {key}")).await;
            assert!([Reply::Null, Reply::bulk("new")].contains(&reply), "{key}: {reply:?}");
        }
        assert_eq!(run(&node, "GET k100").await, Reply::bulk(value(100)));
        // The invalidations also survive the next restart.
        let node = start(&cluster(1, 1), &slow.disk.process_killed(), 3).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        for key in ["k0", "k3", "k9"] {
            let reply = run(&node, &format!("GET {key}")).await;
            assert!([Reply::Null, Reply::bulk("new")].contains(&reply), "{key}: {reply:?}");
        }
    });
}

/// A multi-key write must not leave an old value in the disk tier. Here its first writes evict the
/// keys that it is about to overwrite.
#[test]
fn a_value_that_is_about_to_change_does_not_go_to_disk() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let new_pairs: Vec<String> = (0..60).map(|key| format!("n{key} {}", value(key))).collect();
        let changed: Vec<String> = (360..KEY_COUNT).map(|key| format!("k{key} new")).collect();
        let command = format!("MSET {} {}", new_pairs.join(" "), changed.join(" "));
        assert_eq!(run(&node, &command).await, Reply::OK);
        fill_with_unread_keys(&node).await;
        for key in 360..KEY_COUNT {
            let found = run(&node, &format!("GET k{key}")).await;
            assert!([Reply::Null, Reply::bulk("new")].contains(&found), "k{key} has {found:?}");
        }

        fill(&node).await;
        for key in 360..KEY_COUNT {
            assert_eq!(run(&node, &format!("RENAME k{key} renamed{key}")).await, Reply::OK);
            assert_eq!(run(&node, &format!("GET k{key}")).await, Reply::Null, "k{key}");
        }
    });
}

/// A command sees all of its keys on disk, even if their values do not fit in memory together.
#[test]
fn commands_see_all_keys_even_if_they_exceed_memory() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let key_list = |keys: std::ops::Range<usize>| {
            keys.map(|key| format!("k{key}")).collect::<Vec<_>>().join(" ")
        };
        let exists = run(&node, &format!("EXISTS {}", key_list(0..300))).await;
        assert_eq!(exists, Reply::Integer(300));
        let words = |words: &str| {
            OwnedCommand::of(&words.split(' ').map(str::as_bytes).collect::<Vec<_>>())
        };
        let mut commands: Vec<OwnedCommand> =
            (0..100).map(|key| words(&format!("GET k{key}"))).collect();
        commands.push(words("SET k350 new"));
        let replies = match node.start_transaction(
            KEYSPACE_CACHE,
            crate::common::statements(commands),
            &[],
            &PipelineOrder::new(),
        ) {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        };
        let expected = (0..100).map(|key| Reply::bulk(value(key))).chain([Reply::OK]);
        assert!(replies == Reply::Array(expected.collect()), "some values are missing");
        let deleted = run(&node, &format!("DEL {}", key_list(0..300))).await;
        assert_eq!(deleted, Reply::Integer(300));
    });
}

/// A command uses the value that was fetched for it, even if other writes evict the key while its
/// tombstone is being written.
#[test]
fn incr_uses_the_fetched_value_after_eviction() {
    runtime::block_on(async {
        let mut disk = SlowDisk::default();
        let node = start_on(&cluster(1, 1), Box::new(disk.clone()), 1).await;
        use_up_room(&node).await;
        for number in [5, 10] {
            assert_eq!(run(&node, &format!("SET counter {number}")).await, Reply::OK);
            assert_eq!(run(&node, "GET counter").await, Reply::bulk(number.to_string()));
            evict_to_disk(&node, &format!("other{number}:"), 1).await;
            if number == 10 {
                assert_eq!(run(&node, "GET counter").await, Reply::bulk("10")); // Promotes the key.
            }
            disk.hold(false);
            let reply = begin(&node, "INCR counter").await;
            fill_with_unread_keys(&node).await;
            disk.release();
            assert_eq!(reply.await.unwrap(), Reply::Integer(number + 1));
        }
    });
}

/// A value that was fetched for a waiting command must not replace a newer value. While `MGET`
/// waits for another key, the old and the new value of `z` end up in the same page.
#[test]
fn a_stale_fetched_value_does_not_replace_a_newer_one() {
    runtime::block_on(async {
        let mut disk = SlowDisk::default();
        let node = start_on(&cluster(1, 1), Box::new(disk.clone()), 1).await;
        use_up_room(&node).await;
        fill(&node).await;
        fill_with_unread_keys(&node).await;
        assert_eq!(run(&node, "SET z old").await, Reply::OK);
        assert_eq!(run(&node, "GET z").await, Reply::bulk("old"));
        evict_to_disk(&node, "first", 1).await;
        disk.hold(true);
        let reply = begin(&node, "MGET k1 z").await;
        assert_eq!(run(&node, "SET z new").await, Reply::OK);
        assert_eq!(run(&node, "GET z").await, Reply::bulk("new"));
        evict_to_disk(&node, "second", 1).await;
        disk.release();
        let Reply::Array(found) = reply.await.unwrap() else { panic!("expected an array") };
        assert_eq!(found[0], Reply::bulk(value(1)));
        assert_eq!(run(&node, "GET z").await, Reply::bulk("new"));
    });
}

/// `reply_size` counts a value that must be read from disk even if the command does not return it.
/// Otherwise the gateway would let a pipeline of a few kilobytes read a thousand large values at
/// once.
#[test]
fn reply_size_counts_values_read_from_disk() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let size = |key: &str| {
            let owned = OwnedCommand::of(&[b"STRLEN", key.as_bytes()]);
            node.reply_size_of(KEYSPACE_CACHE, &crate::common::invocation(owned).borrowed())
        };
        let newest = format!("k{}", KEY_COUNT - 1);
        assert_eq!([size("k100"), size(&newest), size("absent")], [1 << 20, 0, 0]);
        let blind_write = OwnedCommand::of(&[b"SET", b"k100", b"v"]);
        assert_eq!(
            node.reply_size_of(KEYSPACE_CACHE, &crate::common::invocation(blind_write).borrowed()),
            0
        );
    });
}

/// Returns the keys of a whole scan. `between` runs after each call.
async fn scan_all(node: &Rc<Node>, options: &str, mut between: impl AsyncFnMut()) -> Vec<String> {
    let mut cursor = 0;
    let mut keys = Vec::new();
    loop {
        let (next, page) =
            scan::parts(run(node, &format!("SCAN {cursor} {options}")).await).unwrap();
        keys.extend(page.into_iter().map(|key| match key {
            Reply::Bulk(key) => String::from_utf8(key.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        }));
        if next == 0 {
            keys.sort();
            return keys;
        }
        cursor = next;
        between().await;
    }
}

#[test]
fn a_scan_returns_each_key_once_while_keys_move_between_the_tiers() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        let long_key = format!("k{}", "x".repeat(4_095));
        assert_eq!(run(&node, &format!("SET {long_key} {}", value(0).repeat(9))).await, Reply::OK);
        let push = node.parse_and_invoke(
            KEYSPACE_CACHE,
            &[b"RPUSH", b"list", b"a"],
            &PipelineOrder::new(),
        );
        assert!(matches!(push, Execution::Done(Reply::Integer(1))));
        fill(&node).await;
        let mut expected =
            Vec::from_iter((0..KEY_COUNT).map(|key| format!("k{key}")).chain([long_key]));
        expected.sort();
        let size = Reply::Integer(KEY_COUNT as i64 + 2);
        let mut key = 0;
        let move_keys = async || {
            for _ in 0..15 {
                key = (key + 37) % KEY_COUNT;
                let command =
                    ["GET k{}", "EXPIRE k{} 999"][key % 2].replace("{}", &key.to_string());
                assert!(!matches!(run(&node, &command).await, Reply::Null | Reply::Integer(0)));
            }
            assert_eq!(run(&node, "DBSIZE").await, size);
        };
        assert_eq!(scan_all(&node, "MATCH k*", move_keys).await, expected);
        assert_eq!(scan_all(&node, "TYPE list", async || ()).await, ["list"]);
        assert_eq!(run(&node, "KEYS l*").await, Reply::Array(vec![Reply::bulk("list")]));
    });
}

#[test]
fn a_scan_waits_for_a_loading_tier_and_removes_its_expired_keys() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = start(&cluster(1, 1), &disk, 1).await;
        assert_eq!(run(&node, "SET brief 1 PX 1000").await, Reply::OK);
        fill(&node).await;
        let on_disk = disk_keys(&node) as i64;
        node.stop().await;
        let mut slow = SlowDisk { disk: disk.process_killed(), ..SlowDisk::default() };
        let node = start_recovering(&cluster(1, 1), Box::new(slow.clone()), 2).await;
        slow.hold(true);
        let size = begin(&node, "DBSIZE").await;
        slow.release();
        assert_eq!(size.await, Some(Reply::Integer(on_disk)));
        while run(&node, "DBSIZE").await != Reply::Integer(on_disk - 1) {
            scan_all(&node, "COUNT 1000", async || ()).await;
            runtime::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(scan_all(&node, "COUNT 1000", async || ()).await.len() as i64, on_disk - 1);
    });
}

/// The writes never wait for anything else, so only the tier can give its disk time.
#[test]
fn a_tier_takes_every_unread_key_until_it_is_full_and_again_after_a_flush() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        let load = async |keys: std::ops::Range<usize>| {
            for key in keys {
                assert_eq!(run(&node, &format!("SET k{key} {}", value(key))).await, Reply::OK);
            }
        };
        for _ in 0..2 {
            load(0..4_000).await;
            assert_eq!(run(&node, "DBSIZE").await, Reply::Integer(4_000));
            load(4_000..10_000).await;
            assert_eq!(
                run(&node, "GET k0").await,
                Reply::bulk(value(0)),
                "unread keys evict nothing"
            );
            assert_eq!(run(&node, "GET k9000").await, Reply::Null);
            assert_eq!(run(&node, "FLUSHDB").await, Reply::OK);
        }
    });
}
