use evenkeel_core::consensus::Configuration;
use evenkeel_core::placement::MapCommand;
use evenkeel_engine::disk::memory::MemoryDisk;

use super::*;
use crate::command::OwnedInvocation;
use crate::common;
use crate::replication::ReadOutcome;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;

fn future_size<F>(_: impl FnOnce(GroupCall) -> F) -> usize {
    size_of::<F>()
}

/// A node that the map lists as a voter, but that the leader does not replicate to yet, must still
/// serve clients. The test makes the one non-voter the only voter in its own map, so no listed
/// voter knows the leader.
#[test]
fn a_voter_that_has_not_joined_yet_serves_clients() {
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
        let future_voter = nodes.iter().find(|node| !node.placement.is_voter(1)).unwrap();
        let voters = Configuration { voters: vec![future_voter.context.replica()] };
        let at_epoch = future_voter.placement.map().epoch();
        let command = MapCommand::SetVoters { at_epoch, shards: vec![(0, voters)] };
        assert!(!future_voter.placement.apply_command(&command.encode()).is_error());
        assert_eq!(common::run(future_voter, &["SET", "key", "value"]).await, Reply::OK);
    });
}

/// A quorum-confirmed read keeps the start of its interval if a remote leader replied in the
/// meantime. Otherwise the interval restarts at the reply, or each read of a pipeline would need a
/// quorum round of its own.
#[test]
fn a_confirmed_read_is_not_newer_than_a_remote_reply() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        common::run(&node, &["SET", "key", "value"]).await;
        for has_remote_reply in [false, true] {
            let order = PipelineOrder::new();
            let caller = Caller::new(&order);
            let read = Request::new(1, Task::Command(OwnedInvocation::of(&[b"GET", b"key"])));
            let mut call = GroupCall::new(&node.client, read, false).with_caller(caller);
            let (confirm, confirmed) = oneshot::channel();
            call.position.restart_interval();
            call.pending_attempt = Some((Attempt::Confirming(confirmed), ReadVersions::Unknown));
            let meanwhile = order.tick();
            if has_remote_reply {
                order.record_remote_reply(1);
            }
            assert!(confirm.send(ReadOutcome::Ready).is_ok());
            assert_eq!(call.lead(&call.deadline()).await, Ok(Reply::bulk("value")));
            assert_eq!(call.position.interval.start < meanwhile, has_remote_reply);
        }
    });
}

/// The future of a waiting request fits in 1 KiB, a size that the allocator serves quickly.
#[test]
fn a_pending_request_is_small() {
    let size = future_size(GroupCall::run);
    assert!(size <= 1024, "{size} bytes");
}

#[test]
fn a_timeout_suggests_overload_only_if_all_nodes_are_up_and_nothing_was_changed() {
    let (Reply::Error(text), Reply::Error(plain)) =
        (explain_timeout(false, true), timed_out(false))
    else {
        panic!("a timeout is an error")
    };
    assert!(text.starts_with(&plain) && text.ends_with("may be overloaded"), "{text}");
    assert_eq!(explain_timeout(false, false), timed_out(false));
    assert_eq!(explain_timeout(true, true), timed_out(true));
}
