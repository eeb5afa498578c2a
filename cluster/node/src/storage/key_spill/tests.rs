use bytes::Bytes;
use evenkeel_engine::Location;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::store::Value;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::api::{
    KEYSPACE_DEFAULT, KeyspaceChange, KeyspaceOptions, Mode, Partitioner, PipelineOrder,
};
use crate::common::{self, run, run_in};
use crate::config::{ClusterConfig, NodeConfig};
use crate::server::Node;

const COUNT: usize = 400;

async fn start(cluster: &ClusterConfig, disk: &MemoryDisk, memory_bytes: u64) -> Rc<Node> {
    let config = NodeConfig { default_memory_bytes: memory_bytes, ..common::config(cluster, 0) };
    let node = Node::start(config, Box::new(disk.clone())).await.unwrap();
    common::serving(&[&node]).await;
    node
}

/// Starts a single node whose keys `k0`, `k1`, ... are all spilled. Each value is the key's number.
async fn node_with_spilled_keys(disk: &MemoryDisk) -> Rc<Node> {
    let node = start(&common::cluster(1, 2), disk, 64 << 20).await;
    for key in 0..COUNT {
        assert_eq!(run(&node, &["SET", &format!("k{key}"), &key.to_string()]).await, Reply::OK);
    }
    checkpoint(&node).await;
    assert_eq!(node.spill.spill_all(), COUNT);
    node
}

async fn checkpoint(node: &Rc<Node>) {
    node.storage.note_relocation();
    node.storage.checkpoint_relocations().await;
}

fn device_reads(node: &Node) -> u64 {
    node.storage.engine().status().device_reads
}

fn corrupt(disk: &MemoryDisk, location: Location) {
    disk.overwrite(Area::Segment(location.segment), location.offset as usize, &[0xa5; 4]);
}

#[test]
fn a_hit_costs_one_read_and_a_miss_costs_none() {
    runtime::block_on(async {
        let node = node_with_spilled_keys(&MemoryDisk::new()).await;
        let before = device_reads(&node);
        for key in (0..COUNT).chain(0..COUNT) {
            assert_eq!(
                run(&node, &["GET", &format!("k{key}")]).await,
                Reply::bulk(key.to_string())
            );
            assert_eq!(run(&node, &["GET", &format!("absent{key}")]).await, Reply::Null);
        }
        assert_eq!(device_reads(&node) - before, COUNT as u64);
        assert!(node.spill.held.borrow().is_empty());
    });
}

/// Spilling is invisible to commands. All keys are spilled again before each command.
#[test]
fn commands_find_spilled_keys() {
    runtime::block_on(async {
        let node = node_with_spilled_keys(&MemoryDisk::new()).await;
        let cases = [
            ("EXISTS k1 k2 absent", Reply::Integer(2)),
            ("SETNX k3 x", Reply::Integer(0)),
            ("INCR k4", Reply::Integer(5)),
            ("DEL k5", Reply::Integer(1)),
            ("SET k6 x", Reply::OK),
            ("STRLEN k100", Reply::Integer(3)),
            ("EXPIRE k7 1000", Reply::Integer(1)),
            ("DBSIZE", Reply::Integer(COUNT as i64 - 1)),
            ("MGET k4 k5 k6", Reply::Array(vec![Reply::bulk("5"), Reply::Null, Reply::bulk("x")])),
            ("KEYS k399", Reply::Array(vec![Reply::bulk("k399")])),
            ("FLUSHDB", Reply::OK),
            ("DBSIZE", Reply::Integer(0)),
        ];
        for (line, reply) in cases {
            assert_eq!(run(&node, &line.split(' ').collect::<Vec<_>>()).await, reply, "{line}");
            checkpoint(&node).await;
            node.spill.spill_all();
        }
        assert_eq!(node.storage.store().live_total().index_bytes, 0);
    });
}

#[test]
fn randomkey_and_reply_sizes_do_not_reload_all_keys() {
    runtime::block_on(async {
        let node = node_with_spilled_keys(&MemoryDisk::new()).await;
        let get = common::invocation(OwnedCommand::of(&[b"GET", b"k7"]));
        assert_eq!(node.reply_size_of(KEYSPACE_DEFAULT, &get.borrowed()), 3);
        assert!(matches!(run(&node, &["RANDOMKEY"]).await, Reply::Bulk(key) if key[0] == b'k'));
        assert!(COUNT - 2 <= node.storage.store().spilled_len());
        let listed = common::reply(node.keys_in_slot(0, slots::slot(b"k7"), 10)).await;
        assert_eq!(listed, Reply::Array(vec![Reply::bulk("k7")]));
    });
}

/// Pipeline order holds although the commands wait for different reloads.
#[test]
fn a_command_that_waits_for_a_reload_is_not_overtaken() {
    runtime::block_on(async {
        let node = node_with_spilled_keys(&MemoryDisk::new()).await;
        let order = PipelineOrder::new();
        let lines = ["DEL k1", "SET k1 a", "APPEND k1 b", "SET k2 c", "GET k2", "GET k1"];
        let begin = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            runtime::spawn(common::begin(&node, KEYSPACE_DEFAULT, &words, &order))
        };
        let mut replies = Vec::new();
        for reply in lines.map(begin) {
            replies.push(reply.await.unwrap());
        }
        let one = Reply::Integer(1);
        let two = Reply::Integer(2);
        assert_eq!(replies, [one, Reply::OK, two, Reply::OK, Reply::bulk("c"), Reply::bulk("ab")]);
    });
}

/// Either copy of a key is enough: a key with a corrupt value can be overwritten, and a corrupt
/// page is rewritten.
#[test]
fn a_key_survives_corruption_of_its_record_or_its_page() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = node_with_spilled_keys(&disk).await;
        run(&node, &["EXISTS", "k1"]).await;
        let (location, _) = node.storage.store().value_pointer(slots::slot(b"k1"), b"k1").unwrap();
        node.spill.spill_all();
        corrupt(&disk, location);
        assert!(
            matches!(run(&node, &["GET", "k1"]).await, Reply::Error(it) if it.contains("damaged"))
        );
        node.spill.spill_all();
        assert_eq!(run(&node, &["SET", "k1", "x"]).await, Reply::OK);

        let slot = slots::slot(b"k2");
        let page = node.storage.store().bucket_pages(slot)[0];
        corrupt(&disk, page);
        node.storage.damage().suspect(page.segment);
        while node.storage.store().bucket_pages(slot).contains(&page) {
            runtime::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(run(&node, &["KEYS", "k2"]).await, Reply::Array(vec![Reply::bulk("k2")]));
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(COUNT as i64));
    });
}

/// A node stores more keys than fit its memory budget and stays within the budget after a restart.
/// Each key is one incompressible block. Together they take 1.5 times the minimum size for
/// spilling, which is more than a restart keeps in memory.
#[test]
fn the_memory_budget_holds_with_more_keys_than_fit() {
    let cluster = common::cluster(1, 16);
    let disk = MemoryDisk::new();
    let budget = 8 << 20;
    let count = 6_000;
    let key = |number: u64| {
        let mix = |part: u64| (number << 16 | part).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        (0..BLOCK_SIZE as u64 / 8).map(|part| format!("{:08x}", mix(part))).collect::<String>()
    };
    runtime::block_on(async {
        let node = start(&cluster, &disk, budget).await;
        for number in 0..count {
            assert_eq!(run(&node, &["SET", &key(number), "v"]).await, Reply::OK, "{number}");
            if number % 200 == 0 {
                // An in-memory disk never yields to other tasks.
                runtime::sleep(Duration::from_millis(60)).await;
            }
        }
        checkpoint(&node).await;
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk, budget).await;
        assert!(0 < device_reads(&node), "some pages must be read again");
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(count as i64));
        assert!(node.storage.store().bytes_used() <= budget);
        assert_eq!(run(&node, &["GET", &key(17)]).await, Reply::bulk("v"));
        let stored_key = Bytes::from(key(17));
        let store = node.storage.store();
        assert_eq!(
            store.peek(slots::slot(&stored_key), &stored_key).unwrap().value,
            Value::Memory(b"v")
        );
    });
}

#[test]
fn a_store_that_has_values_to_evict_is_not_full() {
    runtime::block_on(async {
        let node = start(&common::cluster(1, 1), &MemoryDisk::new(), 16 << 20).await;
        let value = "v".repeat(500_000);
        for key in 0..4 {
            assert_eq!(run(&node, &["SET", &format!("k{key}"), &value]).await, Reply::OK);
        }

        node.storage.store_mut().set_reserved(15 << 20);
        assert!(16 << 20 < node.storage.store().bytes_used());
        assert_eq!(run(&node, &["SET", "next", "1"]).await, Reply::OK);
    });
}

async fn create(node: &Rc<Node>, mode: Mode, options: KeyspaceOptions) -> u8 {
    let change = KeyspaceChange::Create { name: "other".to_owned(), mode, options };
    Rc::clone(node).change_keyspace(change).await.unwrap();
    node.keyspace_number("other").unwrap()
}

async fn set_keys(node: &Rc<Node>, keyspace: u8, keys: impl Iterator<Item = String>, value: &str) {
    let keys = Vec::from_iter(keys);
    let pairs = keys.iter().flat_map(|key| [key, value]);
    let words = Vec::from_iter(["MSET"].into_iter().chain(pairs));
    assert_eq!(run_in(node, keyspace, &words).await, Reply::OK);
}

#[test]
fn every_durable_keyspace_spills_its_keys_and_finds_them() {
    let bulks = |words: &[&str]| Reply::Array(words.iter().map(Reply::bulk).collect());
    for (mode, partitioner) in [
        (Mode::Paxos, Partitioner::Slots),
        (Mode::Raft, Partitioner::Range),
        (Mode::MultiMaster, Partitioner::Slots),
    ] {
        runtime::block_on(async {
            let node = start(&common::cluster(1, 1), &MemoryDisk::new(), 64 << 20).await;
            let options =
                KeyspaceOptions { partitioner: Some(partitioner), ..KeyspaceOptions::default() };
            let keyspace = create(&node, mode, options).await;
            set_keys(&node, keyspace, (10..60).map(|key| format!("k{key}")), "old").await;
            let spill = async || {
                checkpoint(&node).await;
                node.spill.spill_all();
                assert!(45 <= node.status().key_spill.keys, "{mode}");
            };
            let mut cases = vec![
                ("SET k10 new", Reply::OK),
                ("DEL k11", Reply::Integer(1)),
                ("MGET k10 k50", bulks(&["new", "old"])),
                ("KEYS k59", bulks(&["k59"])),
                ("DBSIZE", Reply::Integer(49)),
            ];
            if partitioner == Partitioner::Range {
                spill().await;
                let split = KeyspaceChange::Split { name: "other".to_owned(), key: "k30".into() };
                Rc::clone(&node).change_keyspace(split).await.unwrap();
                while Rc::clone(&node).keyspace_ranges(keyspace).await.unwrap()[1].is_filling {
                    runtime::sleep(Duration::from_millis(5)).await;
                }
                cases.push(("KEYRANGE [k29 [k30", bulks(&["k29", "k30"])));
                cases.push(("KEYRANGE - [k12 WITHVALUES", bulks(&["k10", "new", "k12", "old"])));
            }
            spill().await;
            let slot = slots::slot(b"k40");
            assert_eq!(node.count_keys_in_slot(keyspace, slot), 1, "{mode}");
            assert_eq!(common::reply(node.keys_in_slot(keyspace, slot, 9)).await, bulks(&["k40"]));
            for (line, reply) in cases.into_iter().chain([("FLUSHDB", Reply::OK)]) {
                spill().await;
                let words = Vec::from_iter(line.split(' '));
                assert_eq!(run_in(&node, keyspace, &words).await, reply, "{line} with {mode}");
            }
            assert_eq!(run_in(&node, keyspace, &["DBSIZE"]).await, Reply::Integer(0));
        });
    }
}

/// A database of the Redis port has one shard, whose keys need not fit in memory together.
#[test]
fn a_shard_spills_keys_while_it_loads() {
    const BUDGET: u64 = 2 << 20;
    let key = |number: u32| format!("{number:01000}");
    let cluster = common::cluster(1, 1);
    let disk = MemoryDisk::new();
    let keyspace = runtime::block_on(async {
        let node = start(&cluster, &disk, BUDGET).await;
        let mut options = KeyspaceOptions::default();
        (options.shards, options.memory_bytes_max) = (Some(1), Some(BUDGET));
        let keyspace = create(&node, Mode::Paxos, options).await;
        for first in (0..8_000).step_by(100) {
            set_keys(&node, keyspace, (first..first + 100).map(key), "old").await;
        }
        checkpoint(&node).await;
        set_keys(&node, keyspace, (0..100).map(key), "new").await;
        assert_eq!(run_in(&node, keyspace, &["DEL", &key(100)]).await, Reply::Integer(1));
        keyspace
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = Node::start(common::config(&cluster, 0), Box::new(disk)).await.unwrap();
        let mut peak = 0;
        while node.storage.loading().count() != 0 {
            peak = node.storage.all_stores().sum(Store::bytes_used).max(peak);
            runtime::yield_now().await;
        }
        assert!((BUDGET / 2..BUDGET * 3 / 2).contains(&peak), "{peak} bytes");
        let values = run_in(&node, keyspace, &["MGET", &key(99), &key(100), &key(101)]).await;
        assert_eq!(values, Reply::Array(vec![Reply::bulk("new"), Reply::Null, Reply::bulk("old")]));
        assert_eq!(run_in(&node, keyspace, &["DBSIZE"]).await, Reply::Integer(7_999));
    });
}
