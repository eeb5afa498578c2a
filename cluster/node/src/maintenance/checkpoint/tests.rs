use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::task::Poll;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::encoding::entry::RequestId;
use crate::server::Node;

/// Starts a single node with 40,000 keys in one shard, spread over `tag_count` hash tags.
async fn node_with_a_large_shard(tag_count: u32) -> Rc<Node> {
    let mut config = common::config(&common::cluster(1, 1), 0);
    // Large enough that the node takes no checkpoint by itself.
    config.engine.segment_size = 32 << 20;
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    set(&node, 0..100, tag_count).await;
    node
}

/// Writes 400 keys per batch.
async fn set(node: &Rc<Node>, batches: Range<u32>, tag_count: u32) {
    for batch in batches {
        let key =
            |key| format!("{{{}}} a key of some length {batch:03} {key:03}", batch % tag_count);
        let keys: Vec<String> = (0..400).map(key).collect();
        let pairs = keys.iter().flat_map(|key| [key.as_str(), "value"]);
        let words: Vec<&str> = std::iter::once("MSET").chain(pairs).collect();
        assert_eq!(common::run(node, &words).await, Reply::OK);
    }
}

/// Takes a checkpoint. Returns the total page bytes and the most bytes written between two yields,
/// which unlike elapsed time does not depend on the machine.
async fn checkpoint(node: &Rc<Node>) -> (u64, u64) {
    let written = || node.checkpointer.page_bytes.get();
    let before = written();
    let mut largest_step = 0;
    let mut checkpoint = pin!(node.checkpointer.checkpoint(Plan::default()));
    poll_fn(|context| {
        let before = written();
        let polled = checkpoint.as_mut().poll(context);
        largest_step = largest_step.max(written() - before);
        polled
    })
    .await;
    (written() - before, largest_step)
}

/// A checkpoint never blocks other tasks for long, however many keys a shard has.
#[test]
fn a_large_shard_is_written_in_small_steps() {
    runtime::block_on(async {
        let (total, largest_step) = checkpoint(&node_with_a_large_shard(25).await).await;
        assert!(1 << 20 <= total, "the shard has only {total} bytes");
        assert!(
            largest_step <= total / 8,
            "{largest_step} of {total} bytes were written in one step"
        );
    });
}

/// A checkpoint yields often even if one hash tag has all keys, and does not rewrite them all after
/// every change. The first checkpoint writes a delta and the second a base; then two fifths of the
/// keys change.
#[test]
fn a_large_hash_slot_is_rewritten_rarely_and_in_small_steps() {
    runtime::block_on(async {
        let node = node_with_a_large_shard(1).await;
        for _ in ["a delta", "a base"] {
            let (total, largest_step) = checkpoint(&node).await;
            assert!(1 << 20 <= total, "the slot has only {total} bytes");
            assert!(
                largest_step <= total / 5,
                "{largest_step} of {total} bytes were written in one step"
            );
        }
        set(&node, 0..40, 1).await;
        assert!(16 * 32 * 1024 < checkpoint(&node).await.0, "more than sixteen pages");
        assert_eq!(checkpoint(&node).await.0, 0);
    });
}

/// Writes during a checkpoint count towards the next one, but its own records do not. The
/// checkpoint is suspended after its mark while a client writes.
#[test]
fn writes_during_a_checkpoint_count_as_replay_weight() {
    runtime::block_on(async {
        let node = node_with_a_large_shard(25).await;
        let weight = || node.storage.engine().replay_weight();
        let mut checkpoint = pin!(node.checkpointer.checkpoint(Plan::default()));
        assert!(
            poll_fn(|context| Poll::Ready(checkpoint.as_mut().poll(context))).await.is_pending()
        );
        let before = weight();
        set(&node, 0..10, 25).await;
        let client_weight = weight() - before;
        checkpoint.await;
        // The chunk overhead of the checkpoint's records, at most two blocks, is still counted.
        assert!(
            [0, 4_096, 8_192].contains(&(weight() - client_weight)),
            "{} of {client_weight}",
            weight()
        );
    });
}

/// A checkpoint succeeds however large a group's state is, although no space is reserved for it.
/// Here a 16 MiB log must take a session with 20 MB of replies. A refused append would terminate
/// the test process.
#[test]
fn a_large_group_state_gets_a_space_grant() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        (config.engine.log_size_max, config.engine.compress) = (16 << 20, false);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        {
            let mut group = node.groups.get_mut(1);
            let sessions = &mut group.machine_mut().sessions;
            sessions.open(1);
            for sequence in 1..20_000 {
                let request_id = RequestId { session: 1, sequence, acknowledged_below: 0 };
                sessions.applied(request_id, 1, &[b'x'; 1_000]);
            }
        }
        node.checkpointer.checkpoint(Plan::default()).await;
        assert!(20_000_000 < node.storage.engine().status().chunk_bytes);
    });
}

/// A node that is stopped during a checkpoint closes its log. An append to the closing log would
/// terminate the test process.
#[test]
fn stopping_the_node_aborts_a_checkpoint() {
    runtime::block_on(async {
        let node = node_with_a_large_shard(25).await;
        let before = node.checkpointer.page_bytes.get();
        let mut checkpoint = pin!(node.checkpointer.checkpoint(Plan::default()));
        poll_fn(|context| {
            let polled = checkpoint.as_mut().poll(context);
            assert!(polled.is_pending(), "the checkpoint finished before the stop");
            if before < node.checkpointer.page_bytes.get() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        let stopping = Rc::clone(&node);
        let stopped = runtime::spawn(async move { stopping.stop().await });
        checkpoint.await;
        assert!(node.context.is_closing(), "the checkpoint finished before the log was closing");
        stopped.await.unwrap();
    });
}
