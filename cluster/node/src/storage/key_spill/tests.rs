use bytes::Bytes;
use evenkeel_engine::Location;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::store::Value;
use evenkeel_wire::command::{OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use super::*;
use crate::api::{KEYSPACE_DEFAULT, PipelineOrder};
use crate::common::{self, run};
use crate::config::{ClusterConfig, NodeConfig};
use crate::server::Node;

const COUNT: usize = 400;

async fn start(cluster: &ClusterConfig, disk: &MemoryDisk, memory_bytes: u64) -> Rc<Node> {
    let config = NodeConfig { default_memory_bytes: memory_bytes, ..common::config(cluster, 0) };
    let node = Node::start(config, Box::new(disk.clone())).await.unwrap();
    common::serving(&[&node]).await;
    node
}

/// Alone; `k0`, `k1`, .. have their numbers as values, and are shelved.
async fn shelved(disk: &MemoryDisk) -> Rc<Node> {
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

fn rot(disk: &MemoryDisk, place: Location) {
    disk.overwrite(Area::Segment(place.segment), place.offset as usize, &[0xa5; 4]);
}

#[test]
fn a_hit_is_one_read_and_a_miss_is_none() {
    runtime::block_on(async {
        let node = shelved(&MemoryDisk::new()).await;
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

/// Goal: no command can tell. Method: each meets its keys shelved.
#[test]
fn commands_find_shelved_keys() {
    runtime::block_on(async {
        let node = shelved(&MemoryDisk::new()).await;
        let story = [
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
        for (line, reply) in story {
            assert_eq!(run(&node, &line.split(' ').collect::<Vec<_>>()).await, reply, "{line}");
            checkpoint(&node).await;
            node.spill.spill_all();
        }
        assert_eq!(node.storage.store().live_total().index_bytes, 0);
    });
}

#[test]
fn keys_are_drawn_listed_and_sized_without_all_names() {
    runtime::block_on(async {
        let node = shelved(&MemoryDisk::new()).await;
        let get = OwnedCommand::of(&[b"GET", b"k7"]);
        assert_eq!(node.reply_size(KEYSPACE_DEFAULT, &parse(&get.arguments()).unwrap()), 3);
        assert!(matches!(run(&node, &["RANDOMKEY"]).await, Reply::Bulk(key) if key[0] == b'k'));
        assert!(COUNT - 2 <= node.storage.store().spilled_len());
        let listed = common::reply(node.keys_in_slot(0, slots::slot(b"k7"), 10)).await;
        assert_eq!(listed, Reply::Array(vec![Reply::bulk("k7")]));
    });
}

/// Goal: a pipeline keeps its order though its commands wait for different things.
#[test]
fn what_waits_for_a_name_is_not_overtaken() {
    runtime::block_on(async {
        let (node, order) = (shelved(&MemoryDisk::new()).await, PipelineOrder::new());
        let lines = ["DEL k1", "SET k1 a", "APPEND k1 b", "SET k2 c", "GET k2", "GET k1"];
        let begin = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            runtime::spawn(common::begin(&node, KEYSPACE_DEFAULT, &words, &order))
        };
        let mut replies = Vec::new();
        for reply in lines.map(begin) {
            replies.push(reply.await.unwrap());
        }
        let (one, two) = (Reply::Integer(1), Reply::Integer(2));
        assert_eq!(replies, [one, Reply::OK, two, Reply::OK, Reply::bulk("c"), Reply::bulk("ab")]);
    });
}

/// Goal: either copy of a name will do. Method: a value that has rotted is written anew; a page that has is made anew.
#[test]
fn a_name_is_in_its_record_and_in_a_page() {
    runtime::block_on(async {
        let disk = MemoryDisk::new();
        let node = shelved(&disk).await;
        run(&node, &["EXISTS", "k1"]).await;
        let (home, _) = node.storage.store().value_pointer(slots::slot(b"k1"), b"k1").unwrap();
        node.spill.spill_all();
        rot(&disk, home);
        assert!(
            matches!(run(&node, &["GET", "k1"]).await, Reply::Error(it) if it.contains("damaged"))
        );
        node.spill.spill_all();
        assert_eq!(run(&node, &["SET", "k1", "x"]).await, Reply::OK);

        let slot = slots::slot(b"k2");
        let page = node.storage.store().bucket_pages(slot)[0];
        rot(&disk, page);
        node.storage.damage().suspect(page.segment);
        while node.storage.store().bucket_pages(slot).contains(&page) {
            runtime::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(run(&node, &["KEYS", "k2"]).await, Reply::Array(vec![Reply::bulk("k2")]));
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(COUNT as i64));
    });
}

/// Goal: a node takes more names than its budget has room for, and comes back with them, within that budget. Method: keys of a
/// block each, which do not compress: half again as many as the least that names may take, and more than a restart keeps.
#[test]
fn a_budget_holds_with_more_names_than_fit() {
    let (cluster, disk, budget, count) =
        (common::cluster(1, 16), MemoryDisk::new(), 8 << 20, 6_000);
    let key = |number: u64| {
        let mix = |part: u64| (number << 16 | part).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        (0..BLOCK_SIZE as u64 / 8).map(|part| format!("{:08x}", mix(part))).collect::<String>()
    };
    runtime::block_on(async {
        let node = start(&cluster, &disk, budget).await;
        for number in 0..count {
            assert_eq!(run(&node, &["SET", &key(number), "v"]).await, Reply::OK, "{number}");
            if number % 200 == 0 {
                runtime::sleep(Duration::from_millis(60)).await; // A disk in memory lets nobody else run.
            }
        }
        checkpoint(&node).await;
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk, budget).await;
        assert!(0 < device_reads(&node), "not all pages were kept");
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(count as i64));
        assert!(node.storage.store().bytes_used() <= budget);
        assert_eq!(run(&node, &["GET", &key(17)]).await, Reply::bulk("v"));
        let name = Bytes::from(key(17));
        let store = node.storage.store();
        assert_eq!(store.peek(slots::slot(&name), &name).unwrap().value, Value::Memory(b"v"));
    });
}
