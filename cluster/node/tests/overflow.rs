//! The keyspace `cache` with more keys than memory: what it answers, in which order, and after a kill.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on may stop")]

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::Disk;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::flash::Options;
use evenkeel_engine::store::Eviction;
use evenkeel_node::api::{Execution, KEYSPACE_CACHE, PendingReply, PipelineOrder};
use evenkeel_node::config::{CacheDisk, ClusterConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use common::slow::SlowDisk;
use common::{cluster, config, run_in};

mod common;

const KEY_COUNT: usize = 400;
const VALUE_SIZE: usize = 2_000;

async fn start(cluster: &ClusterConfig, disk: &MemoryDisk, ring: u64) -> Rc<Node> {
    start_on(cluster, Box::new(disk.clone()), ring).await
}

/// A node whose cache has room for about a tenth of the keys.
async fn start_on(cluster: &ClusterConfig, disk: Box<dyn Disk>, ring: u64) -> Rc<Node> {
    let node = begin_on(cluster, disk, ring).await;
    until_ready(&node).await;
    node
}

/// The same, while it still looks what is on its disk.
async fn begin_on(cluster: &ClusterConfig, disk: Box<dyn Disk>, ring: u64) -> Rc<Node> {
    let mut config = config(cluster, 0);
    config.cache_memory_bytes = 80_000;
    config.cache_eviction = Eviction::Fifo; // So that a test knows who has to go.
    let options = Options {
        size_max: 16 << 20,
        segment_size: 1 << 20,
        write_rate_max: 0,
        ring,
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

async fn ask(node: &Rc<Node>, words: &str) -> Reply {
    run_in(node, KEYSPACE_CACHE, &words.split(' ').collect::<Vec<_>>()).await
}

fn value(key: usize) -> String {
    format!("{key:0VALUE_SIZE$}")
}

/// Every key is written and read, so that it is worth keeping.
async fn fill(node: &Rc<Node>) {
    for key in 0..KEY_COUNT {
        assert_eq!(ask(node, &format!("SET k{key} {}", value(key))).await, Reply::OK);
        assert_eq!(ask(node, &format!("GET k{key}")).await, Reply::bulk(value(key)));
    }
}

fn disk_keys(node: &Node) -> u64 {
    node.status().cache_disk.map_or(0, |disk| disk.keys)
}

/// Writes keys that nobody asks for, until as many more have left memory for the disk.
async fn crowd_out(node: &Rc<Node>, name: &str, count: u64) {
    let admitted = || node.status().cache_disk.unwrap().admitted;
    let (before, mut number) = (admitted(), 0);
    while admitted() < before + count {
        number += 1;
        assert!(number < 1_000, "what was read is worth keeping");
        assert_eq!(ask(node, &format!("SET {name}{number} {}", value(number))).await, Reply::OK);
    }
}

/// Memory has nothing that is worth keeping.
async fn leave_nothing(node: &Rc<Node>) {
    for number in 0..200 {
        assert_eq!(ask(node, &format!("SET idle{number} {}", value(number))).await, Reply::OK);
    }
}

/// Starts a command that has to wait.
async fn begin(node: &Rc<Node>, command: &str) -> runtime::Task<Reply> {
    let reply = runtime::spawn(pipeline(node, &PipelineOrder::new(), &[command]).remove(0));
    runtime::sleep(Duration::from_millis(5)).await; // As far as it goes.
    reply
}

/// Starts commands of one connection without waiting in between.
fn pipeline(node: &Rc<Node>, order: &PipelineOrder, commands: &[&str]) -> Vec<PendingReply> {
    let start = |words: &&str| -> PendingReply {
        let words: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        let owned = OwnedCommand::of(&words);
        let arguments = owned.arguments();
        match node.execute(KEYSPACE_CACHE, &arguments, &parse(&arguments).unwrap(), order) {
            Execution::Done(reply) => Box::pin(std::future::ready(reply)),
            Execution::Pending(reply) => reply,
        }
    };
    commands.iter().map(start).collect()
}

/// Goal: commands do not notice where a value is. Method: the oldest keys are on disk; ask for each in
/// another way.
#[test]
fn commands_find_what_has_left_memory() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        assert!(300 < disk_keys(&node), "{}", disk_keys(&node));
        let size = VALUE_SIZE as i64;
        assert_eq!(ask(&node, "GET k1").await, Reply::bulk(value(1)));
        assert_eq!(ask(&node, "STRLEN k2").await, Reply::Integer(size));
        assert_eq!(ask(&node, "APPEND k3 x").await, Reply::Integer(size + 1));
        assert_eq!(ask(&node, "GET k3").await, Reply::bulk(format!("{}x", value(3))));
        assert_eq!(ask(&node, "DEL k4 k5 nobody").await, Reply::Integer(2));
        assert_eq!(ask(&node, "EXISTS k4 k6").await, Reply::Integer(1));
        assert_eq!(ask(&node, "SET k7 new NX").await, Reply::Null);
        assert_eq!(ask(&node, "SET k7 new GET").await, Reply::bulk(value(7)));
        assert_eq!(ask(&node, "GET k7").await, Reply::bulk("new"));
        assert_eq!(ask(&node, "EXPIRE k8 100").await, Reply::Integer(1));
        assert_eq!(ask(&node, "TTL k8").await, Reply::Integer(100));
        assert_eq!(ask(&node, "RENAME k9 renamed").await, Reply::OK);
        assert_eq!(ask(&node, "MGET k9 renamed k10").await, {
            Reply::Array(vec![Reply::Null, Reply::bulk(value(9)), Reply::bulk(value(10))])
        });
        assert_eq!(ask(&node, "FLUSHDB").await, Reply::OK);
        assert_eq!((ask(&node, "GET k200").await, disk_keys(&node)), (Reply::Null, 0));
    });
}

/// Goal: a pipeline's commands see what those before them did, and nothing of those behind them. Method:
/// start them all before any has ended; the last answers first.
#[test]
fn a_pipeline_keeps_its_order_whatever_waits_for_the_disk() {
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
        let (first, a, ab) = (Reply::bulk(value(1)), Reply::bulk("a"), Reply::bulk("ab"));
        assert_eq!(found, [first, ok.clone(), a, Reply::Integer(2), ok, ab, one]);
        assert_eq!(ask(&node, "GET k1").await, Reply::Null);
    });
}

/// Goal: warm after a kill, and nothing of what had gone. Method: the disk as the kernel leaves it.
#[test]
fn a_killed_node_finds_its_cache_again_but_for_what_had_changed() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = start(&cluster(1, 1), &disk, 1).await;
        fill(&node).await;
        assert_eq!(ask(&node, "SET k1 new").await, Reply::OK);
        assert_eq!(ask(&node, "DEL k2").await, Reply::Integer(1));
        let disk = disk.process_killed();
        let node = start(&cluster(1, 1), &disk, 2).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        assert_eq!(ask(&node, "MGET k1 k2 k3").await, {
            Reply::Array(vec![Reply::Null, Reply::Null, Reply::bulk(value(3))])
        });
        assert_eq!(ask(&node, "SET k3 newer").await, Reply::OK);
        let node = start(&cluster(1, 1), &disk.process_killed(), 3).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        assert_eq!(ask(&node, "MGET k2 k3 k100").await, {
            Reply::Array(vec![Reply::Null, Reply::Null, Reply::bulk(value(100))])
        });
    });
}

/// Goal: clients that write a lot while a node looks what is on its disk cost it those keys, and not the others.
/// Method: a disk that does not answer meanwhile; more keys than are remembered one by one.
#[test]
fn a_busy_start_keeps_what_has_not_changed() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = start(&cluster(1, 1), &disk, 1).await;
        fill(&node).await;
        assert_eq!(ask(&node, "DEL k2").await, Reply::Integer(1), "the disk has noted that");
        let mut slow = SlowDisk { disk: disk.process_killed(), ..SlowDisk::default() };
        let node = begin_on(&cluster(1, 1), Box::new(slow.clone()), 2).await;
        slow.hold(true);
        for number in 0..45_000 {
            let key = if number < 4 { format!("k{number}") } else { format!("new{number}") };
            assert_eq!(ask(&node, &format!("SET {key} new")).await, Reply::OK);
        }
        assert_eq!(ask(&node, "DEL k9").await, Reply::Integer(0), "nobody knows of it yet");
        slow.release();
        until_ready(&node).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        leave_nothing(&node).await;
        for key in ["k0", "k3", "k9"] {
            let reply = ask(&node, &format!("GET {key}")).await;
            assert!([Reply::Null, Reply::bulk("new")].contains(&reply), "{key}: {reply:?}");
        }
        assert_eq!(ask(&node, "GET k100").await, Reply::bulk(value(100)));
        // And the next process knows of it, too.
        let node = start(&cluster(1, 1), &slow.disk.process_killed(), 3).await;
        assert!(200 < disk_keys(&node), "{}", disk_keys(&node));
        for key in ["k0", "k3", "k9"] {
            let reply = ask(&node, &format!("GET {key}")).await;
            assert!([Reply::Null, Reply::bulk("new")].contains(&reply), "{key}: {reply:?}");
        }
    });
}

/// Goal: a command that changes several keys does not keep what one of them had before. Method: what it writes
/// first makes the others leave memory.
#[test]
fn a_value_that_is_about_to_change_does_not_go_to_disk() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let newcomers: Vec<String> = (0..60).map(|key| format!("n{key} {}", value(key))).collect();
        let changed: Vec<String> = (360..KEY_COUNT).map(|key| format!("k{key} new")).collect();
        let command = format!("MSET {} {}", newcomers.join(" "), changed.join(" "));
        assert_eq!(ask(&node, &command).await, Reply::OK);
        leave_nothing(&node).await;
        for key in 360..KEY_COUNT {
            let found = ask(&node, &format!("GET k{key}")).await;
            assert!([Reply::Null, Reply::bulk("new")].contains(&found), "k{key} has {found:?}");
        }

        fill(&node).await;
        for key in 360..KEY_COUNT {
            assert_eq!(ask(&node, &format!("RENAME k{key} renamed{key}")).await, Reply::OK);
            assert_eq!(ask(&node, &format!("GET k{key}")).await, Reply::Null, "k{key}");
        }
    });
}

/// Goal: a command finds all that is on disk, however little memory there is. Method: it names most of it.
#[test]
fn commands_on_more_keys_than_memory_has_room_for_see_all_of_them() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let names = |keys: std::ops::Range<usize>| {
            keys.map(|key| format!("k{key}")).collect::<Vec<_>>().join(" ")
        };
        let exists = ask(&node, &format!("EXISTS {}", names(0..300))).await;
        assert_eq!(exists, Reply::Integer(300));
        let words = |words: &str| {
            OwnedCommand::of(&words.split(' ').map(str::as_bytes).collect::<Vec<_>>())
        };
        let mut commands: Vec<OwnedCommand> =
            (0..100).map(|key| words(&format!("GET k{key}"))).collect();
        commands.push(words("SET k350 new"));
        let replies = match node.transaction(KEYSPACE_CACHE, commands, &[], &PipelineOrder::new()) {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        };
        let expected = (0..100).map(|key| Reply::bulk(value(key))).chain([Reply::OK]);
        assert!(replies == Reply::Array(expected.collect()), "some of it was not there");
        let deleted = ask(&node, &format!("DEL {}", names(0..300))).await;
        assert_eq!(deleted, Reply::Integer(300));
    });
}

/// Goal: what a command was told of a key is what it works on. Method: while the key's death is noted, others
/// need its memory.
#[test]
fn a_counter_goes_on_although_memory_had_no_room_for_it() {
    runtime::block_on(async {
        let mut disk = SlowDisk::default();
        let node = start_on(&cluster(1, 1), Box::new(disk.clone()), 1).await;
        for number in [5, 10] {
            assert_eq!(ask(&node, &format!("SET counter {number}")).await, Reply::OK);
            assert_eq!(ask(&node, "GET counter").await, Reply::bulk(number.to_string()));
            crowd_out(&node, &format!("other{number}:"), 1).await;
            if number == 10 {
                assert_eq!(ask(&node, "GET counter").await, Reply::bulk("10")); // In memory again.
            }
            disk.hold(false);
            let reply = begin(&node, "INCR counter").await;
            leave_nothing(&node).await;
            disk.release();
            assert_eq!(reply.await.unwrap(), Reply::Integer(number + 1));
        }
    });
}

/// Goal: a value that a command was told of does not replace a newer one. Method: the command waits for another
/// key; meanwhile both values of this one come to lie in the same page.
#[test]
fn a_value_that_was_read_before_a_change_does_not_come_back_behind_it() {
    runtime::block_on(async {
        let mut disk = SlowDisk::default();
        let node = start_on(&cluster(1, 1), Box::new(disk.clone()), 1).await;
        fill(&node).await;
        leave_nothing(&node).await;
        assert_eq!(ask(&node, "SET z old").await, Reply::OK);
        assert_eq!(ask(&node, "GET z").await, Reply::bulk("old"));
        crowd_out(&node, "first", 1).await;
        disk.hold(true);
        let reply = begin(&node, "MGET k1 z").await;
        assert_eq!(ask(&node, "SET z new").await, Reply::OK);
        assert_eq!(ask(&node, "GET z").await, Reply::bulk("new"));
        crowd_out(&node, "second", 1).await;
        disk.release();
        let Reply::Array(found) = reply.await.unwrap() else { panic!("two values") };
        assert_eq!(found[0], Reply::bulk(value(1)));
        assert_eq!(ask(&node, "GET z").await, Reply::bulk("new"));
    });
}

/// Goal: the door is told that a command takes memory which brings a value back, also if it returns none: else a
/// pipeline of a few kilobytes could have a thousand large values read at once.
#[test]
fn what_has_to_come_back_counts_whatever_is_returned() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), &MemoryDisk::new(), 1).await;
        fill(&node).await;
        let size = |key: &str| {
            let owned = OwnedCommand::of(&[b"STRLEN", key.as_bytes()]);
            node.reply_size(KEYSPACE_CACHE, &parse(&owned.arguments()).unwrap())
        };
        let newest = format!("k{}", KEY_COUNT - 1);
        assert_eq!([size("k100"), size(&newest), size("absent")], [1 << 20, 0, 0]);
        let blind = OwnedCommand::of(&[b"SET", b"k100", b"v"]);
        assert_eq!(node.reply_size(KEYSPACE_CACHE, &parse(&blind.arguments()).unwrap()), 0);
    });
}
