//! Frames that decode but that no correct peer sends must not make a node panic.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::{MapCommand, NodeInfo, PlacementMap};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::consensus::Configuration;
use evenkeel_wire::peer::messages::{Forward, ForwardedCommand, MapReply};
use evenkeel_wire::reply::Reply;

use super::*;
use crate::command::OwnedInvocation;
use crate::common;
use crate::replication::Attempt;
use crate::task::{Request, Task};

/// Runs `test` on a single node with two shards, then checks that the node still serves.
fn with_node(test: impl AsyncFnOnce(&Rc<Node>)) {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 2), 0);
        config.default_ordered = true;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        assert_eq!(common::run(&node, &["MSET", "a", "1", "b", "2"]).await, Reply::OK);
        test(&node).await;
        assert_eq!(common::run(&node, &["DBSIZE"]).await, Reply::Integer(2));
    });
}

#[test]
fn a_range_request_may_name_groups_that_are_not_shards() {
    with_node(async |node| {
        let command = OwnedInvocation::of(&[b"KEYRANGE", b"-", b"+"]);
        let task = Task::Range { command, groups: vec![0, 1, 2, 99] };
        let request = Request::new(1, task);
        let attempt = node.leader.try_request(&request, &Default::default());
        let Attempt::Answered(reply) = attempt else { panic!("not answered") };
        assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    });
}

#[test]
fn a_map_with_another_shard_count_is_ignored() {
    with_node(async |node| {
        let nodes: Vec<NodeInfo> = node.placement.map().nodes().to_vec();
        let epoch = node.placement.map().epoch();
        let mut map = PlacementMap::initial(nodes, 1).unwrap();
        for index in 0..=epoch {
            map.apply(&MapCommand::Expect { at_epoch: map.epoch(), name: format!("new-{index}") })
                .unwrap();
        }
        assert!(epoch < map.epoch());
        let reply = MapReply { epoch: map.epoch(), placement: map.encode().into() };
        node.receive(ReplicaId(9), "other", Frame::MapReply(reply));
        assert_eq!(node.placement.map().shards().len(), 2);
    });
}

#[test]
fn a_configuration_too_large_for_the_log_is_rejected() {
    let decode = |count| codec::voters_from_wire(Configuration { voters: (1..=count).collect() });
    assert!(decode(64).is_some());
    assert!(decode(65).is_none());
}

#[test]
fn only_time_for_the_placement_group_is_a_clock_probe() {
    let forward = |shard, name: &'static str| {
        let commands = vec![ForwardedCommand { arguments: vec![Bytes::from(name)] }];
        Forward { shard, commands, ..Forward::default() }
    };
    let is_clock_probe = |it: &Forward| NodeMessage::decode(it) == Some(NodeMessage::ClockProbe);
    assert!(is_clock_probe(&forward(0, "TIME")));
    assert!(!is_clock_probe(&forward(1, "TIME")) && !is_clock_probe(&forward(0, "DBSIZE")));
}
