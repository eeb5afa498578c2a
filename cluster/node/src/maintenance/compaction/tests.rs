use bytes::Bytes;
use evenkeel_core::consensus::{Ballot, Entry, LogIndex, Payload};
use evenkeel_engine::Location;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::command::is_refusal;
use crate::common;
use crate::server::Node;

const SEGMENT_SIZE: u64 = 64 << 10;

/// Alone, with a log of so many segments that has been written to until so many are left.
async fn node_with_room(segments: u64, left: u64) -> Rc<Node> {
    let mut config = common::config(&common::cluster(1, 1), 0);
    config.engine.segment_size = SEGMENT_SIZE;
    config.engine.log_size_max = segments * SEGMENT_SIZE;
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    node.context.begin_stop(); // So nothing is compacted.
    let value = "v".repeat(20 << 10);
    // The last of them is awaited: what is unapplied is owed.
    for number in 0.. {
        if node.quota.room().to_move < (left + 1) * SEGMENT_SIZE {
            break;
        }
        let key = format!("key {number}");
        assert_eq!(common::run(&node, &["SET", &key, &value]).await, Reply::OK);
    }
    assert!(
        left * SEGMENT_SIZE <= node.quota.room().to_move,
        "{} bytes are left",
        node.quota.room().to_move
    );
    node
}

fn payload(size: usize) -> Payload {
    Payload::Application(Bytes::from(vec![7; size]))
}

fn taken(node: &Node, mut payloads: Vec<Payload>) -> usize {
    node.groups.trim_to_free_space(1, Ballot::default(), LogIndex(u64::MAX), &mut payloads);
    payloads.len()
}

/// Goal: of what a leader sends, as much is taken as there is room for, now and for the checkpoint that
/// writes it again; the first value in any case, and nothing where the room is kept for giving space back.
#[test]
fn a_leaders_values_are_taken_as_far_as_they_fit() {
    runtime::block_on(async {
        let node = node_with_room(20, 6).await;
        let room = node.quota.room().to_move;
        let fitting = ((room - 3 * SEGMENT_SIZE) / 4) as usize / (1_000 + 16 + RECORD_OVERHEAD_MAX);
        assert!((30..120).contains(&fitting), "{fitting} of {room} bytes");
        assert_eq!(taken(&node, vec![payload(1_000); 500]), fitting);
        assert_eq!(taken(&node, vec![payload(1_000); 5]), 5);
        assert_eq!(taken(&node, vec![payload(60 << 10); 5]), 1);
        assert_eq!(taken(&node, Vec::new()), 0);
        // As if so much were in flight.
        node.storage
            .unapplied_counter()
            .set(node.storage.unapplied_counter().get() + (room - 3 * SEGMENT_SIZE) / 2 + 1_000);
        assert!(node.quota.is_out_of_space());
        assert_eq!(taken(&node, vec![payload(10); 5]), 0);
    });
}

/// Goal: a candidate does not hear promises whose entries it has no room for; those that it has cost
/// nothing.
#[test]
fn a_promise_needs_room_for_its_entries() {
    runtime::block_on(async {
        let node = node_with_room(20, 6).await;
        let entries = |count: u64, size: usize| -> Vec<Entry> {
            let entry = |slot| Entry {
                slot: LogIndex(slot),
                ballot: Ballot::default(),
                payload: payload(size),
            };
            (1_000..1_000 + count).map(entry).collect()
        };
        assert!(node.groups.has_space_for(1, &[]));
        assert!(node.groups.has_space_for(1, &entries(3, 1_000)));
        assert!(!node.groups.has_space_for(1, &entries(10, 20 << 10)));
        let place = Location { segment: 1, offset: 0, size: 0 };
        for entry in entries(10, 0) {
            node.groups.get_mut(1).unapplied_mut().insert(entry.slot, place);
        }
        assert!(node.groups.has_space_for(1, &entries(10, 20 << 10)), "it has them");
    });
}

/// Goal: a restart has little to replay, however much was written. Method: one key is written over and over, which gives
/// no other reason for a checkpoint before eight segments are full.
#[test]
fn few_keys_that_are_written_often_get_their_checkpoints() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        config.engine.segment_size = 64 << 20;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let value = "v".repeat(1 << 20);
        let checkpoints = || node.storage.engine().status().checkpoints;
        for _ in 0..32 {
            assert_eq!(checkpoints(), 0, "there is no reason yet");
            assert_eq!(common::run(&node, &["SET", "key", &value]).await, Reply::OK);
        }
        let taken = async {
            while checkpoints() == 0 {
                runtime::sleep(WAIT).await;
            }
        };
        runtime::timeout(Duration::from_secs(20), taken).await.expect("a checkpoint is taken");
    });
}

/// Goal: a log that is far beyond a lowered limit comes down to it cycle upon cycle, though no client asks for anything.
/// Method: three of four values are deleted, so that no segment is free without being emptied.
#[test]
fn a_quiet_log_shrinks_to_a_lowered_limit() {
    let disk = MemoryDisk::new();
    let mut config = common::config(&common::cluster(1, 1), 0);
    (config.engine.segment_size, config.engine.compress) = (SEGMENT_SIZE, false);
    let disk = runtime::block_on(async {
        let node = Node::start(config.clone(), Box::new(disk.clone())).await.unwrap();
        common::serving(&[&node]).await;
        node.context.begin_stop(); // So nothing is compacted.
        let (keys, value) = (|| (0..2_400).map(|key| key.to_string()), "v".repeat(7 << 10));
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
                runtime::sleep(WAIT).await;
            }
        };
        runtime::timeout(Duration::from_secs(30), shrunk).await.expect("the limit holds again");
    });
}

/// Goal: a full log that nobody writes to is left alone, though each cycle leaves another rest of the segment aside.
/// Method: values of unequal sizes, of which four fill nine tenths of a segment.
#[test]
fn a_full_log_of_large_values_comes_to_rest() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        (config.engine.segment_size, config.engine.compress) = (16 * SEGMENT_SIZE, false);
        config.engine.log_size_max = 20 * config.engine.segment_size;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        for key in 0_usize.. {
            let value = "v".repeat(212_000 + key * key * 7_919 % 36_000);
            if is_refusal(&common::run(&node, &["SET", &key.to_string(), &value]).await) {
                break;
            }
        }
        let checkpoints = || node.storage.engine().status().checkpoints;
        let before = checkpoints();
        runtime::sleep(4 * PAUSE_MAX).await;
        assert!(checkpoints() - before < 12, "{} cycles", checkpoints() - before);
    });
}

/// Goal: compaction that has nothing to gain rests, but not through a wish that was there before, nor while a leader
/// sends what does not fit.
#[test]
fn an_idle_log_rests_until_somebody_needs_it() {
    runtime::block_on(async {
        let node = node_with_room(20, 6).await;
        runtime::sleep(PAUSE_MAX).await; // Its own compaction has ended by then.
        // The node's own context says that it is stopping, so this compactor gets a new one.
        let context = NodeContext::new(node.context.config().clone(), node.context.replica());
        let compactor = Compactor::new(
            &context,
            &node.storage,
            &node.quota,
            &node.snapshot_receiver,
            &node.checkpointer,
        );
        let rests = async || {
            runtime::timeout(3 * PAUSE_MAX, compactor.pause_while_idle(IDLE_PAUSE_MAX))
                .await
                .is_err()
        };
        assert!(rests().await);
        node.storage.request_checkpoint();
        assert!(!rests().await);
        node.storage.clear_checkpoint_request();

        node.storage.unapplied_counter().set(node.quota.room().to_move);
        let sent = async {
            loop {
                assert_eq!(taken(&node, vec![payload(10)]), 0);
                runtime::sleep(WAIT).await;
            }
        };
        assert!(matches!(runtime::either(rests(), sent).await, runtime::Either::Left(false)));
    });
}
