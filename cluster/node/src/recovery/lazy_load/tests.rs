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

/// One command about many keys, each with this value if there is one.
async fn run_all(node: &Rc<Node>, name: &str, keys: Range<u32>, value: Option<&str>) -> Reply {
    let keys: Vec<String> = keys.map(|key| key.to_string()).collect();
    let words = keys.iter().flat_map(|key| [Some(&key[..]), value].into_iter().flatten());
    common::run(node, &[name].into_iter().chain(words).collect::<Vec<_>>()).await
}

/// Writes what a log can say of keys: some in a checkpoint's pages, some behind it, some both.
async fn fill(node: &Rc<Node>) {
    assert_eq!(run_all(node, "MSET", 0..60, Some("old")).await, Reply::OK);
    checkpoint(node).await;
    assert_eq!(run_all(node, "MSET", 0..20, Some("new")).await, Reply::OK);
    assert_eq!(run_all(node, "DEL", 20..40, None).await, Reply::Integer(20));
    let far = ["SET", "expiring", "later", "PXAT", "4102444800000"]; // 2100.
    assert_eq!(common::run(node, &far).await, Reply::OK);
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

/// Goal: a node that comes back serves any key at once, and in the end its index is what it was, and so is what
/// it says of the log. Method: a process that dies; a key of the last shard is asked for while all sleep.
#[test]
fn shards_wake_with_all_that_they_had() {
    let (cluster, disk) = (common::cluster(1, SHARD_COUNT), MemoryDisk::new());
    let live = runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        fill(&node).await;
        node.storage.store().live_total() // The last entry of a shard gets another place from its next leader.
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        assert_eq!(node.status().shards_loading, SHARD_COUNT as usize);
        let is_last =
            |key: &String| node.context.group_of(slots::slot(key.as_bytes())) == SHARD_COUNT;
        let key = (40..60).map(|index| format!("{index}")).find(is_last).expect("one of twenty");
        assert_eq!(common::run(&node, &["GET", &key]).await, Reply::bulk("old"));
        common::serving(&[&node]).await;
        assert_eq!(node.status().shards_loading, 0);
        assert_eq!(node.storage.store().live_total(), live);
        check(&node).await;
    });
}

/// Goal: no segment goes that the next restart would refer to. Method: a value with a segment of its own leaves the
/// index when its shard is awake, and the last one, which has many keys, is not.
#[test]
fn what_changes_while_shards_wake_gives_no_segment_back() {
    let (cluster, disk) = (common::cluster(1, SHARD_COUNT), MemoryDisk::new());
    let (key, segment) = runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        let group_of = |key: &String| node.context.group_of(slots::slot(key.as_bytes()));
        let keys =
            |number| (0..).map(|key| format!("{key}")).filter(move |key| group_of(key) == number);
        let (large, value) = (keys(1).take(3).collect::<Vec<_>>(), "v".repeat(40 << 10));
        for key in &large {
            assert_eq!(common::run(&node, &["SET", key, &value]).await, Reply::OK);
        }
        checkpoint(&node).await;
        node.context.begin_stop(); // So nothing is compacted.
        for key in keys(SHARD_COUNT).take(2_000) {
            assert_eq!(common::run(&node, &["SET", &key, "v"]).await, Reply::OK);
        }
        let key = large[1].clone().into_bytes();
        let (home, _) = node.storage.store().value_pointer(slots::slot(&key), &key).unwrap();
        (key, home.segment)
    });
    let disk = disk.process_killed();
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        while node.groups.get(1).is_installing() {
            runtime::yield_now().await;
        }
        assert!(node.loader.pending_shards.needed.borrow().is_some(), "all are awake");
        node.storage.store_mut().remove(slots::slot(&key), &key);
        assert!(!node.storage.store().live().contains_key(&segment));
        while node.loader.pending_shards.needed.borrow().is_some() {
            runtime::yield_now().await;
        }
        assert!(node.storage.engine().has_segment(segment));
    });
}

/// Goal: a request waits neither for a shard that is half awake, nor for the end of its pause. Method: the first shard
/// has many steps to go when the last one is asked for.
#[test]
fn who_is_waited_for_overtakes_and_is_told() {
    let (cluster, disk) = (common::cluster(1, SHARD_COUNT), MemoryDisk::new());
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        node.context.begin_stop(); // So there is no checkpoint.
        let keys = (0..).map(|key| format!("{key}"));
        for key in
            keys.filter(|key| node.context.group_of(slots::slot(key.as_bytes())) == 1).take(2_000)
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
        runtime::timeout(Duration::from_secs(20), paused).await.expect("an election ends it");
        assert!(node.groups.get(SHARD_COUNT).is_leader());
        assert!(node.groups.get(1).is_installing(), "it has waited for the first one");
    });
}

/// A whole folder as a release with format 3 left it: what `fill` writes, then a kill. Each line is an area and
/// its size, or an offset in it and 32 bytes that are not all zero.
fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("testdata/folder-3.txt")
}

fn write_down(disk: &MemoryDisk) -> String {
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

fn set_up(text: &str) -> MemoryDisk {
    let (disk, mut area) = (MemoryDisk::new(), Area::Super);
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

/// Goal: what an earlier release left behind is taken up, pages, sessions, map and all. Method: its folder, kept.
/// `REWRITE=1` makes one of this release; a new format has a new name, and the old ones stay.
#[test]
fn a_folder_of_an_earlier_release_opens() {
    let cluster = common::cluster(1, 2);
    if std::env::var_os("REWRITE").is_some() {
        let disk = MemoryDisk::new();
        runtime::block_on(async {
            let node = start(&cluster, &disk).await;
            common::serving(&[&node]).await;
            fill(&node).await;
        });
        std::fs::write(folder(), write_down(&disk.process_killed())).unwrap();
    }
    let disk = set_up(&std::fs::read_to_string(folder()).unwrap());
    runtime::block_on(async {
        let node = start(&cluster, &disk).await;
        common::serving(&[&node]).await;
        check(&node).await;
    });
}
