//! Scrubbing and repair of corrupt values.

use evenkeel_node::api::ConditionKind;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::Area;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{Operated, Operation, ScrubStatus};
use evenkeel_node::config::{ClusterConfig, NodeConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, run, serving};
use crate::conditions::wait_for_condition;

const KEY_COUNT: usize = 200;
const BLOCK_SIZE: usize = 4096;

/// Returns a configuration with so little memory that most values are only on disk.
fn low_memory_config(cluster: &ClusterConfig, index: usize) -> NodeConfig {
    NodeConfig { default_memory_bytes: 100_000, ..config(cluster, index) }
}

fn value(index: usize) -> String {
    format!("{index} ").repeat(700)
}

/// Requests a scrub pass and returns the status after it has finished.
pub(crate) async fn scrub(node: &Rc<Node>) -> ScrubStatus {
    let request = |begin| Rc::clone(node).operate(Operation::Scrub { begin });
    let Operated::Scrub(begun) = request(true).await.unwrap() else {
        panic!("expected a scrub status")
    };
    let finished = async {
        loop {
            let Operated::Scrub(status) = request(false).await.unwrap() else {
                panic!("expected a scrub status")
            };
            if begun.asked <= status.answered {
                return status;
            }
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime::timeout(Duration::from_secs(60), finished).await.expect("the scrub pass finishes")
}

/// Flips a bit in every `step`th log block, skipping empty blocks. Returns the number of blocks
/// corrupted.
pub(crate) fn corrupt_blocks(disk: &MemoryDisk, step: usize) -> usize {
    let segments = disk.sizes().into_iter().filter(|(area, _)| matches!(area, Area::Segment(_)));
    let mut count = 0;
    for (area, _) in segments {
        let bytes = disk.bytes(area);
        for (number, block) in bytes.chunks(BLOCK_SIZE).enumerate().skip(1).step_by(step) {
            if block.iter().any(|&byte| byte != 0) {
                let at = number * BLOCK_SIZE + 1000;
                disk.overwrite(area, at, &[bytes[at] ^ 16]);
                count += 1;
            }
        }
    }
    count
}

/// Corruption on one node is invisible to clients. A scrub pass repairs the values from peers, and
/// the node then restarts with all of its data.
#[test]
fn corrupt_values_are_repaired_from_peers() {
    let cluster = cluster(3, 4);
    let disks = [MemoryDisk::new(), MemoryDisk::new(), MemoryDisk::new()];
    let before = cluster.clone();
    let first_disks = disks.clone();
    runtime::block_on(async move {
        let start = |index: usize| {
            let config = low_memory_config(&before, index);
            let disk = Box::new(first_disks[index].clone());
            runtime::spawn(async move { Node::start(config, disk).await.unwrap() })
        };
        let one = start(0);
        let two = start(1);
        let three = start(2);
        let nodes = [one.await.unwrap(), two.await.unwrap(), three.await.unwrap()];
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        for index in 0..KEY_COUNT {
            let reply =
                run(&nodes[index % 3], &["SET", &format!("key-{index}"), &value(index)]).await;
            assert_eq!(reply, Reply::OK);
        }
        // Followers learn the commit index from the next heartbeat. Until then the last writes are
        // not in their key index.
        runtime::sleep(Duration::from_millis(500)).await;
        let intact = scrub(&nodes[0]).await;
        assert_eq!(
            (intact.damaged, intact.left, intact.repair_checkpoints),
            (0, 0, 0),
            "{intact:?}"
        );
        assert!(500_000 < intact.bytes_read, "{intact:?}");

        assert!(20 < corrupt_blocks(&first_disks[0], 3));
        for index in 0..KEY_COUNT {
            let reply = run(&nodes[index % 3], &["GET", &format!("key-{index}")]).await;
            assert_eq!(reply, Reply::bulk(value(index)), "key-{index}");
        }
        let first_pass = scrub(&nodes[0]).await;
        assert!(5 < first_pass.repaired && first_pass.left == 0, "{first_pass:?}");
        assert_eq!(
            first_pass.repair_checkpoints, 1,
            "expected one repair checkpoint: {first_pass:?}"
        );
        let second_pass = scrub(&nodes[0]).await;
        assert_eq!(
            (second_pass.repaired, second_pass.left),
            (first_pass.repaired, 0),
            "{second_pass:?}"
        );
        let others = scrub(&nodes[1]).await;
        assert_eq!((others.damaged, others.repair_checkpoints), (0, 0), "{others:?}");
    });
    // The repaired node restarts with only one peer and has all of its data.
    let disks = disks.map(|disk| disk.power_cut(|_, _| false));
    runtime::block_on(async move {
        let start = |index: usize| {
            let config = low_memory_config(&cluster, index);
            let disk = Box::new(disks[index].clone());
            runtime::spawn(async move { Node::start(config, disk).await.unwrap() })
        };
        let one = start(0);
        let two = start(1);
        let nodes = [one.await.unwrap(), two.await.unwrap()];
        serving(&[&nodes[0], &nodes[1]]).await;
        let all = scrub(&nodes[0]).await;
        assert_eq!((all.damaged, all.left), (0, 0), "{all:?}");
        for index in 0..KEY_COUNT {
            let reply = run(&nodes[0], &["GET", &format!("key-{index}")]).await;
            assert_eq!(reply, Reply::bulk(value(index)), "key-{index}");
        }
    });
}

/// A corrupt value without another replica is reported to clients and to the operator. Later passes
/// do not count it again, and overwriting the key clears the error.
#[test]
fn unrepairable_values_are_reported_and_can_be_overwritten() {
    let cluster = cluster(1, 4);
    let disk = MemoryDisk::new();
    runtime::block_on(async move {
        let node =
            Node::start(low_memory_config(&cluster, 0), Box::new(disk.clone())).await.unwrap();
        serving(&[&node]).await;
        for index in 0..KEY_COUNT {
            let reply = run(&node, &["SET", &format!("key-{index}"), &value(index)]).await;
            assert_eq!(reply, Reply::OK);
        }
        assert!(20 < corrupt_blocks(&disk, 3));
        let first_pass = scrub(&node).await;
        assert!(
            5 < first_pass.left && first_pass.damaged == first_pass.left + first_pass.repaired,
            "{first_pass:?}"
        );
        let second_pass = scrub(&node).await;
        assert_eq!(
            (second_pass.left, second_pass.damaged),
            (first_pass.left, first_pass.damaged),
            "{second_pass:?}"
        );
        wait_for_condition(&node, ConditionKind::DataDamaged, true).await;
        let mut missing = 0;
        for index in 0..KEY_COUNT {
            let key = format!("key-{index}");
            match run(&node, &["GET", &key]).await {
                Reply::Error(text) => {
                    assert!(text.contains("there is no other copy"), "{text}");
                    assert_eq!(run(&node, &["SET", &key, "again"]).await, Reply::OK);
                    missing += 1;
                }
                reply => assert_eq!(reply, Reply::bulk(value(index)), "{key}"),
            }
        }
        assert_eq!(missing, first_pass.left);
        assert_eq!(scrub(&node).await.left, 0);
        wait_for_condition(&node, ConditionKind::DataDamaged, false).await;
    });
}

/// Bad reads can be transient even on all disks at once, so the request waits instead of reporting
/// that the value is lost.
#[test]
fn a_read_is_retried_while_all_replicas_return_corrupt_data() {
    runtime::block_on(async {
        let cluster = cluster(3, 1);
        let disks = [(); 3].map(|()| MemoryDisk::new());
        let start = |index: usize| {
            let disk = Box::new(disks[index].clone());
            runtime::spawn(Node::start(low_memory_config(&cluster, index), disk))
        };
        let mut nodes = Vec::new();
        for node in [0, 1, 2].map(start) {
            nodes.push(node.await.unwrap().unwrap());
        }
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        let value = "stored on disk only ".repeat(10_000);
        assert_eq!(run(&nodes[0], &["SET", "key", &value]).await, Reply::OK);
        while nodes.iter().any(|node| node.status().keyspaces[0].keys == 0) {
            runtime::sleep(Duration::from_millis(5)).await;
        }
        let places = disks.each_ref().map(|disk| (disk, find(disk, b"stored on disk only")));
        let write = |byte| {
            places.iter().for_each(|(disk, (area, at))| disk.overwrite(*area, *at, &[byte]));
        };
        write(b'S');
        let mut read = std::pin::pin!(run(&nodes[0], &["GET", "key"]));
        let early = runtime::timeout(Duration::from_millis(500), &mut read).await;
        assert!(early.is_err(), "the read must wait");
        write(b's');
        assert_eq!(read.await, Reply::bulk(value));
    });
}

/// Returns the area and the offset at which `text` first occurs on the disk.
fn find(disk: &MemoryDisk, text: &[u8]) -> (Area, usize) {
    let within = |(area, _)| {
        Some((area, disk.bytes(area).windows(text.len()).position(|bytes| bytes == text)?))
    };
    disk.sizes().into_iter().find_map(within).expect("the text is on the disk")
}
