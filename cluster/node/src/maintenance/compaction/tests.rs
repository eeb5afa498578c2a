use bytes::Bytes;
use evenkeel_core::consensus::{Ballot, Entry, LogIndex, Payload};
use evenkeel_engine::Location;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::server::Node;
use crate::task::is_capacity_error;

const SEGMENT_SIZE: u64 = 64 << 10;

/// Starts a single node with a log of `segments` segments and writes until `left` are free.
async fn node_with_free_segments(segments: u64, left: u64) -> Rc<Node> {
    let mut config = common::config(&common::cluster(1, 1), 0);
    config.engine.segment_size = SEGMENT_SIZE;
    config.engine.log_size_max = segments * SEGMENT_SIZE;
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    node.context.begin_stop(); // Disables compaction.
    let value = "v".repeat(20 << 10);
    // Each write is awaited, because unapplied entries reduce the headroom.
    for number in 0.. {
        if node.quota.headroom().to_move < (left + 1) * SEGMENT_SIZE {
            break;
        }
        let key = format!("key {number}");
        assert_eq!(common::run(&node, &["SET", &key, &value]).await, Reply::OK);
    }
    assert!(
        left * SEGMENT_SIZE <= node.quota.headroom().to_move,
        "{} bytes are left",
        node.quota.headroom().to_move
    );
    node
}

fn payload(size: usize) -> Payload {
    Payload::Application(Bytes::from(vec![7; size]))
}

fn accepted_count(node: &Node, mut payloads: Vec<Payload>) -> usize {
    node.groups.trim_to_free_space(1, Ballot::default(), LogIndex(u64::MAX), &mut payloads);
    payloads.len()
}

/// A follower accepts as many entries as fit both now and when a checkpoint re-appends them. It
/// always accepts the first, unless the remaining space is reserved for compaction.
#[test]
fn a_follower_accepts_only_the_entries_that_fit() {
    runtime::block_on(async {
        let node = node_with_free_segments(20, 6).await;
        let headroom = node.quota.headroom().to_move;
        let fitting =
            ((headroom - 3 * SEGMENT_SIZE) / 4) as usize / (1_000 + 16 + RECORD_OVERHEAD_MAX);
        assert!((30..120).contains(&fitting), "{fitting} of {headroom} bytes");
        assert_eq!(accepted_count(&node, vec![payload(1_000); 500]), fitting);
        assert_eq!(accepted_count(&node, vec![payload(1_000); 5]), 5);
        assert_eq!(accepted_count(&node, vec![payload(60 << 10); 5]), 1);
        assert_eq!(accepted_count(&node, Vec::new()), 0);
        // Pretend that this many bytes are unapplied.
        node.storage.unapplied_counter().set(
            node.storage.unapplied_counter().get() + (headroom - 3 * SEGMENT_SIZE) / 2 + 1_000,
        );
        assert!(node.quota.is_out_of_space());
        assert_eq!(accepted_count(&node, vec![payload(10); 5]), 0);
    });
}

/// A candidate ignores a promise whose entries do not fit. Entries that it already has need no
/// space.
#[test]
fn a_promise_needs_space_for_its_entries() {
    runtime::block_on(async {
        let node = node_with_free_segments(20, 6).await;
        let entries = |count: u64, size: usize| -> Vec<Entry> {
            let entry = |index| Entry {
                slot: LogIndex(index),
                ballot: Ballot::default(),
                payload: payload(size),
            };
            (1_000..1_000 + count).map(entry).collect()
        };
        assert!(node.groups.has_space_for(1, &[]));
        assert!(node.groups.has_space_for(1, &entries(3, 1_000)));
        assert!(!node.groups.has_space_for(1, &entries(10, 20 << 10)));
        let location = Location { segment: 1, offset: 0, size: 0 };
        for entry in entries(10, 0) {
            node.groups.get_mut(1).unapplied_mut().insert(entry.slot, location);
        }
        assert!(
            node.groups.has_space_for(1, &entries(10, 20 << 10)),
            "the entries are already in the log"
        );
    });
}

/// Replay stays short however much is written. Overwriting one key gives no other reason for a
/// checkpoint until eight segments are full.
#[test]
fn frequent_overwrites_trigger_a_checkpoint() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        config.engine.segment_size = 64 << 20;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let value = "v".repeat(1 << 20);
        let checkpoints = || node.storage.engine().status().checkpoints;
        for _ in 0..32 {
            assert_eq!(checkpoints(), 0, "no checkpoint is due yet");
            assert_eq!(common::run(&node, &["SET", "key", &value]).await, Reply::OK);
        }
        let taken = async {
            while checkpoints() == 0 {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        runtime::timeout(Duration::from_secs(20), taken).await.expect("a checkpoint is taken");
    });
}

/// A log far above a lowered limit shrinks to it without client activity. Three of every four
/// values are deleted, so every segment must be compacted to be freed.
#[test]
fn an_idle_log_shrinks_to_a_lowered_limit() {
    let disk = MemoryDisk::new();
    let mut config = common::config(&common::cluster(1, 1), 0);
    (config.engine.segment_size, config.engine.compress) = (SEGMENT_SIZE, false);
    let disk = runtime::block_on(async {
        let node = Node::start(config.clone(), Box::new(disk.clone())).await.unwrap();
        common::serving(&[&node]).await;
        node.context.begin_stop(); // Disables compaction.
        let keys = || (0..2_400).map(|key| key.to_string());
        let value = "v".repeat(7 << 10);
        for key in keys() {
            assert_eq!(common::run(&node, &["SET", &key, &value]).await, Reply::OK);
        }
        for (key, _) in keys().zip(0..).filter(|(_, number)| number % 4 != 0) {
            assert_eq!(common::run(&node, &["DEL", &key]).await, Reply::Integer(1));
        }
        disk.process_killed()
    });
    config.engine.log_size_max = 110 * SEGMENT_SIZE;
    runtime::block_on(async {
        let node = Node::start(config.clone(), Box::new(disk)).await.unwrap();
        assert!(2 * config.engine.log_size_max < node.status().log_bytes);
        let shrunk = async {
            while config.engine.log_size_max < node.status().log_bytes {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        runtime::timeout(Duration::from_secs(30), shrunk)
            .await
            .expect("the log shrinks to its limit");
    });
}

/// Compaction of an idle full log backs off, although each cycle leaves a different amount of the
/// cold stream's segment unused. The values differ in size, and four fill 90% of a segment.
#[test]
fn compaction_backs_off_on_a_full_log_of_large_values() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        (config.engine.segment_size, config.engine.compress) = (16 * SEGMENT_SIZE, false);
        config.engine.log_size_max = 20 * config.engine.segment_size;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        for key in 0_usize.. {
            let value = "v".repeat(212_000 + key * key * 7_919 % 36_000);
            if is_capacity_error(&common::run(&node, &["SET", &key.to_string(), &value]).await) {
                break;
            }
        }
        let checkpoints = || node.storage.engine().status().checkpoints;
        let before = checkpoints();
        runtime::sleep(4 * PAUSE_MAX).await;
        assert!(checkpoints() - before < 12, "{} cycles", checkpoints() - before);
    });
}

/// Compaction with nothing to gain sleeps, but wakes for a pending checkpoint request and while a
/// leader sends entries that do not fit.
#[test]
fn idle_compaction_sleeps_until_there_is_demand() {
    runtime::block_on(async {
        let node = node_with_free_segments(20, 6).await;
        runtime::sleep(PAUSE_MAX).await; // Lets the node's own compaction task exit.
        // The node's context is stopping, so this compactor gets a new one.
        let context = NodeContext::new(node.context.config().clone(), node.context.replica(), None);
        let compactor = Compactor::new(
            &context,
            &node.storage,
            &node.quota,
            &node.snapshot_receiver,
            &node.checkpointer,
        );
        let sleeps = async || {
            runtime::timeout(3 * PAUSE_MAX, compactor.pause_while_idle(IDLE_PAUSE_MAX))
                .await
                .is_err()
        };
        assert!(sleeps().await);
        node.storage.request_checkpoint();
        assert!(!sleeps().await);
        node.storage.clear_checkpoint_request();

        node.storage.unapplied_counter().set(node.quota.headroom().to_move);
        let sent = async {
            loop {
                assert_eq!(accepted_count(&node, vec![payload(10)]), 0);
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        assert!(matches!(runtime::either(sleeps(), sent).await, runtime::Either::Left(false)));
    });
}
