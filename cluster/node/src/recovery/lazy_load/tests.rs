use std::ops::Range;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use evenkeel_core::placement::slots;
use evenkeel_engine::disk::Area;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::config::{ClusterConfig, NodeConfig};
use crate::server::Node;

const SHARD_COUNT: u32 = 8;

async fn start(cluster: &ClusterConfig, disk: &MemoryDisk) -> Rc<Node> {
    let engine = evenkeel_engine::Options { segment_size: 64 * 1024, ..Default::default() };
    let config = NodeConfig { engine, ..common::config(cluster, 0) };
    Node::start(config, Box::new(disk.clone())).await.unwrap()
}

async fn checkpoint(node: &Rc<Node>) {
    let before = node.storage.engine().status().checkpoints;
    node.storage.request_checkpoint();
    let taken = async {
        while node.storage.engine().status().checkpoints == before {
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime::timeout(Duration::from_secs(20), taken).await.expect("a checkpoint is taken");
}

/// Runs one command on a range of keys, each followed by `value` if it is given.
async fn run_all(node: &Rc<Node>, name: &str, keys: Range<u32>, value: Option<&str>) -> Reply {
    let keys: Vec<String> = keys.map(|key| key.to_string()).collect();
    let arguments = keys.iter().flat_map(|key| [Some(&key[..]), value].into_iter().flatten());
    common::run(node, &[name].into_iter().chain(arguments).collect::<Vec<_>>()).await
}

/// Writes keys so that some are only in a checkpoint, some only in the log after it, and some in
/// both.
async fn fill(node: &Rc<Node>) {
    assert_eq!(run_all(node, "MSET", 0..60, Some("old")).await, Reply::OK);
    checkpoint(node).await;
    assert_eq!(run_all(node, "MSET", 0..20, Some("new")).await, Reply::OK);
    assert_eq!(run_all(node, "DEL", 20..40, None).await, Reply::Integer(20));
    let set_with_expiry = ["SET", "expiring", "later", "PXAT", "4102444800000"]; // The year 2100.
    assert_eq!(common::run(node, &set_with_expiry).await, Reply::OK);
}

async fn check(node: &Rc<Node>) {
    for index in 0..60 {
        let expected = match index {
            0..20 => Reply::bulk("new"),
            20..40 => Reply::Null,
            _ => Reply::bulk("old"),
        };
        assert_eq!(common::run(node, &["GET", &format!("{index}")]).await, expected, "{index}");
    }
    let expiry = common::run(node, &["PEXPIRETIME", "expiring"]).await;
    assert_eq!(expiry, Reply::Integer(4_102_444_800_000));
    assert_eq!(common::run(node, &["DBSIZE"]).await, Reply::Integer(41));
}

/// After a crash, the node serves a key of the last shard while no shard is loaded yet. Once
/// loading has finished, its keys and live byte count are as before.
#[test]
fn lazy_loading_restores_all_keys() {
    let cluster = common::cluster(1, SHARD_COUNT);
    let disk = MemoryDisk::new();
    let live = runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        fill(&node).await;
        // Compare totals, because the next leader relocates each shard's last entry.
        node.storage.store().live_total()
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        assert_eq!(node.status().shards_loading, SHARD_COUNT as usize);
        let is_last = |key: &String| {
            node.context.default_shards().group_of(slots::slot(key.as_bytes())) == SHARD_COUNT
        };
        let key = (40..60)
            .map(|index| format!("{index}"))
            .find(is_last)
            .expect("one of the 20 keys is in the last shard");
        assert_eq!(common::run(&node, &["GET", &key]).await, Reply::bulk("old"));
        common::serving(&[&node]).await;
        assert_eq!(node.status().shards_loading, 0);
        assert_eq!(node.storage.store().live_total(), live);
        check(&node).await;
    });
}

/// A value with its own segment is removed after its shard is loaded, while the large last shard is
/// still loading. The segment must stay, because the next restart refers to it.
#[test]
fn changes_during_loading_release_no_segment() {
    let cluster = common::cluster(1, SHARD_COUNT);
    let disk = MemoryDisk::new();
    let (key, segment) = runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        let group_of =
            |key: &String| node.context.default_shards().group_of(slots::slot(key.as_bytes()));
        let keys =
            |number| (0..).map(|key| format!("{key}")).filter(move |key| group_of(key) == number);
        let large = keys(1).take(3).collect::<Vec<_>>();
        let value = "v".repeat(40 << 10);
        for key in &large {
            assert_eq!(common::run(&node, &["SET", key, &value]).await, Reply::OK);
        }
        checkpoint(&node).await;
        node.context.begin_stop(); // Prevents compaction.
        for key in keys(SHARD_COUNT).take(2_000) {
            assert_eq!(common::run(&node, &["SET", &key, "v"]).await, Reply::OK);
        }
        let key = large[1].clone().into_bytes();
        let (pointer, _) = node.storage.store().value_pointer(slots::slot(&key), &key).unwrap();
        (key, pointer.segment)
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        while node.groups.get(1).is_installing() {
            runtime::yield_now().await;
        }
        assert!(
            node.loader.pending_shards.needed_segments.borrow().is_some(),
            "loading finished too early"
        );
        node.storage.store_mut().remove(slots::slot(&key), &key);
        assert!(!node.storage.store().live().contains_key(&segment));
        while node.loader.pending_shards.needed_segments.borrow().is_some() {
            runtime::yield_now().await;
        }
        assert!(node.storage.engine().has_segment(segment));
    });
}

/// A request for the last shard arrives while the first shard is partly loaded. It waits neither
/// for that shard nor for its retry pause to end.
#[test]
fn requested_shard_loads_first_and_wakes_the_request() {
    let cluster = common::cluster(1, SHARD_COUNT);
    let disk = MemoryDisk::new();
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        node.context.begin_stop(); // Prevents checkpoints.
        let keys = (0..).map(|key| format!("{key}"));
        for key in keys
            .filter(|key| node.context.default_shards().group_of(slots::slot(key.as_bytes())) == 1)
            .take(2_000)
        {
            assert_eq!(common::run(&node, &["SET", &key, "v"]).await, Reply::OK);
        }
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        while node.storage.store().is_empty() {
            runtime::yield_now().await;
        }
        assert!(node.storage.loading().prioritize(SHARD_COUNT));
        let paused = pin!(node.groups.wait_for_election(Duration::from_secs(3_600)));
        runtime::timeout(Duration::from_secs(20), paused)
            .await
            .expect("an election ends the pause");
        assert!(node.groups.get(SHARD_COUNT).is_leader());
        assert!(node.groups.get(1).is_installing(), "the last shard waited for the first");
    });
}

/// Returns the path of a data directory dump in format 3, taken after `fill` and a kill. Each line
/// is either an area and its size, or an offset and 32 bytes that are not all zero.
fn dump_path() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("testdata/folder-3.txt")
}

fn dump_disk(disk: &MemoryDisk) -> String {
    let mut text = String::new();
    for (area, size) in disk.sizes() {
        let name = match area {
            Area::Segment(number) => number.to_string(),
            _ => "SUPER".to_owned(),
        };
        text += &format!("{name} {size}\n");
        for (line, bytes) in disk.bytes(area).chunks(32).enumerate() {
            if bytes.iter().any(|byte| *byte != 0) {
                let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
                text += &format!("{:06x} {hex}\n", line * 32);
            }
        }
    }
    text
}

fn load_dump(text: &str) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut area = Area::Super;
    for line in text.lines() {
        let (first, second) = line.split_once(' ').unwrap();
        if first.len() == 6 {
            let digits = second.as_bytes().chunks(2).map(|two| std::str::from_utf8(two).unwrap());
            let bytes: Vec<u8> = digits.map(|two| u8::from_str_radix(two, 16).unwrap()).collect();
            disk.overwrite(area, usize::from_str_radix(first, 16).unwrap(), &bytes);
        } else {
            area =
                if first == "SUPER" { Area::Super } else { Area::Segment(first.parse().unwrap()) };
            disk.put(area, second.parse().unwrap());
        }
    }
    disk
}

/// Opens a data directory of an earlier release, including its pages, sessions and map.
///
/// `REWRITE=1` creates the dump with this release if it is missing. For a new format, add a file
/// and keep the old ones.
#[test]
fn data_directory_of_an_earlier_release_opens() {
    let cluster = common::cluster(1, 2);
    if std::env::var_os("REWRITE").is_some() && !std::fs::exists(dump_path()).unwrap() {
        let disk = MemoryDisk::new();
        runtime::block_on(async {
            let node = start(&cluster, &disk).await;
            common::serving(&[&node]).await;
            fill(&node).await;
        });
        std::fs::write(dump_path(), dump_disk(&disk.process_killed())).unwrap();
    }
    let disk = load_dump(&std::fs::read_to_string(dump_path()).unwrap());
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        check(&node).await;
    });
}
