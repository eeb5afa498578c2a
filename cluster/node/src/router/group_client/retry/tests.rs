use evenkeel_core::consensus::Configuration;
use evenkeel_core::placement::MapCommand;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::command::OwnedCommand;

use super::*;
use crate::common;
use crate::pipeline::PipelineOrder;
use crate::replication::ReadOutcome;
use crate::server::Node;

fn future_size<F>(_: impl FnOnce(RetryLoop) -> F) -> usize {
    size_of::<F>()
}

/// Goal: whoever is to have a vote serves clients before anybody has taught him, though none of the future voters
/// knows who leads. Method: the map of the one node that has no vote gives it the only one.
#[test]
fn a_promised_vote_stops_nobody() {
    runtime::block_on(async {
        let cluster = common::cluster(4, 1);
        let starting = [0, 1, 2, 3].map(|index| {
            let config = common::config(&cluster, index);
            runtime::spawn(Node::start(config, Box::new(MemoryDisk::new())))
        });
        let mut nodes = Vec::new();
        for node in starting {
            nodes.push(node.await.unwrap().unwrap());
        }
        let promised = nodes.iter().find(|node| !node.placement.is_voter(1)).unwrap();
        let voters = Configuration { voters: vec![promised.context.replica()] };
        let at_epoch = promised.placement.map().epoch();
        let command = MapCommand::SetVoters { at_epoch, shards: vec![(0, voters)] };
        assert!(!promised.placement.apply_command(&command.encode()).is_error());
        assert_eq!(common::run(promised, &["SET", "key", "value"]).await, Reply::OK);
    });
}

/// Goal: a read that a quorum has confirmed is not taken for newer than what another leader has told its connection
/// meanwhile; without that it counts from its answer, or each read of a pipeline would take a round of its own.
#[test]
fn a_confirmed_read_is_as_old_as_its_question() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        common::run(&node, &["SET", "key", "value"]).await;
        for hears in [false, true] {
            let order = PipelineOrder::new();
            let caller =
                Caller { order: order.clone(), reads_replicas: false, queued_us: 0, parts: None };
            let read = Request::new(1, Task::Command(OwnedCommand::of(&[b"GET", b"key"])));
            let mut retry_loop = RetryLoop::new(&node.client, read, false).of(caller);
            let (confirm, confirmed) = oneshot::channel();
            retry_loop.note_asked();
            retry_loop.first = Some((Attempt::Confirming(confirmed), ReadSet::Unsure));
            let meanwhile = order.now();
            if hears {
                order.hear();
            }
            assert!(confirm.send(ReadOutcome::Ready).is_ok());
            let answer = retry_loop.try_once(runtime::clock::monotonic_us() + 1_000_000).await;
            assert!(matches!(answer, Answer::Reply(reply) if reply == Reply::bulk("value")));
            assert_eq!(retry_loop.span.first < meanwhile, hears);
        }
    });
}

/// Goal: a client that waits costs less than 1 KiB, which the allocator has at hand.
#[test]
fn a_pending_request_is_small() {
    let size = future_size(RetryLoop::run);
    assert!(size <= 1024, "{size} bytes");
}
