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

/// Alone, with 40,000 keys in one shard, under so many hash tags.
async fn node_with_a_large_shard(tag_count: u32) -> Rc<Node> {
    let mut config = common::config(&common::cluster(1, 1), 0);
    config.engine.segment_size = 32 << 20; // It has no reason to take a checkpoint by itself.
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    set(&node, 0..100, tag_count).await;
    node
}

/// Four hundred keys a batch.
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

/// Takes a checkpoint: all bytes of its pages, and the most that were written between two waits. Time would say more
/// about the machine.
async fn checkpoint(node: &Rc<Node>) -> (u64, u64) {
    let written = || node.checkpointer.page_bytes.get();
    let (before, mut longest) = (written(), 0);
    let mut checkpoint = pin!(node.checkpointer.checkpoint(Plan::default()));
    poll_fn(|context| {
        let before = written();
        let polled = checkpoint.as_mut().poll(context);
        longest = longest.max(written() - before);
        polled
    })
    .await;
    (written() - before, longest)
}

/// Goal: nobody waits long for a checkpoint, however many keys a shard has.
#[test]
fn a_large_shard_is_written_in_small_steps() {
    runtime::block_on(async {
        let (all, longest) = checkpoint(&node_with_a_large_shard(25).await).await;
        assert!(1 << 20 <= all, "{all} bytes are no large shard");
        assert!(longest <= all / 8, "{longest} of {all} bytes were written while everybody waited");
    });
}

/// Goal: nor however many one hash tag has; and they are not all written again for each few that change. Method: the
/// first checkpoint tells of changes, the second one makes a base of them; then two fifths of them change.
#[test]
fn a_large_hash_slot_is_written_anew_in_small_steps_and_seldom() {
    runtime::block_on(async {
        let node = node_with_a_large_shard(1).await;
        for _ in ["a delta", "a base"] {
            let (all, longest) = checkpoint(&node).await;
            assert!(1 << 20 <= all, "{all} bytes are no large slot");
            assert!(longest <= all / 5, "{longest} of {all} bytes were written in one step");
        }
        set(&node, 0..40, 1).await;
        assert!(16 * 32 * 1024 < checkpoint(&node).await.0, "more than sixteen pages");
        assert_eq!(checkpoint(&node).await.0, 0);
    });
}

/// Goal: what is written while a checkpoint is taken is a reason for the next one, and its own records are none.
/// Method: it stands still behind its mark while a client writes.
#[test]
fn what_is_written_during_a_checkpoint_is_left_to_replay() {
    runtime::block_on(async {
        let node = node_with_a_large_shard(25).await;
        let weight = || node.storage.engine().replay_weight();
        let mut checkpoint = pin!(node.checkpointer.checkpoint(Plan::default()));
        assert!(
            poll_fn(|context| Poll::Ready(checkpoint.as_mut().poll(context))).await.is_pending()
        );
        let before = weight();
        set(&node, 0..10, 25).await;
        let meanwhile = weight() - before;
        checkpoint.await;
        // The blocks of their chunks, two at most, are not told from others.
        assert!([0, 4_096, 8_192].contains(&(weight() - meanwhile)), "{} of {meanwhile}", weight());
    });
}

/// Goal: a checkpoint is taken however large a group's state is; nobody keeps room for that. Method: a log of 16 MiB, and
/// a session with 20 MB of replies. An append that is refused would end this very process.
#[test]
fn a_state_that_has_no_room_is_granted_some() {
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
                let stamp = RequestId { session: 1, sequence, acknowledged_below: 0 };
                sessions.applied(stamp, 1, &[b'x'; 1_000]);
            }
        }
        node.checkpointer.checkpoint(Plan::default()).await;
        assert!(20_000_000 < node.storage.engine().status().chunk_bytes);
    });
}

/// Goal: a node that is told to stop in the middle of a checkpoint closes its log. Method: it would end this very
/// process if it appended anything to a log that is being closed.
#[test]
fn a_checkpoint_ends_with_its_node() {
    runtime::block_on(async {
        let node = node_with_a_large_shard(25).await;
        let before = node.checkpointer.page_bytes.get();
        let mut checkpoint = pin!(node.checkpointer.checkpoint(Plan::default()));
        poll_fn(|context| {
            let polled = checkpoint.as_mut().poll(context);
            assert!(polled.is_pending(), "it was to be stopped before its end");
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
        assert!(node.context.is_closing(), "it ended before it was stopped");
        stopped.await.unwrap();
    });
}
