//! Commands over all keys in redirect mode.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::config::ClusterMode;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, run, serving};

/// Starts three nodes. The first is in redirect mode; the others forward.
async fn start_cluster(request_timeout: Duration) -> Vec<Rc<Node>> {
    let cluster = cluster(3, 6);
    let starting = [0, 1, 2].map(|index| {
        let mut config = config(&cluster, index);
        if index == 0 {
            (config.mode, config.request_timeout) = (ClusterMode::Redirect, request_timeout);
        }
        runtime::spawn(async { Node::start(config, Box::new(MemoryDisk::new())).await.unwrap() })
    });
    let mut nodes = Vec::new();
    for task in starting {
        nodes.push(task.await.expect("the node starts"));
    }
    serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    nodes
}

#[test]
fn flushall_covers_the_shards_of_a_leader_that_has_just_stopped() {
    runtime::block_on(async {
        let nodes = start_cluster(Duration::from_secs(20)).await;
        for index in 0..60 {
            assert_eq!(run(&nodes[1], &["SET", &format!("key {index}"), "v"]).await, Reply::OK);
        }
        nodes[2].stop().await;
        assert_eq!(run(&nodes[0], &["FLUSHALL"]).await, Reply::OK);
        assert_eq!(run(&nodes[1], &["DBSIZE"]).await, Reply::Integer(0));
    });
}

#[test]
fn reads_fail_instead_of_skipping_a_shard_without_a_leader() {
    runtime::block_on(async {
        let nodes = start_cluster(Duration::from_millis(200)).await;
        nodes[1].stop().await;
        nodes[2].stop().await;
        while nodes[0]
            .topology()
            .shards
            .iter()
            .any(|shard| shard.leader == Some(nodes[0].topology().me))
        {
            runtime::sleep(Duration::from_millis(20)).await;
        }
        for command in
            [&["DBSIZE"][..], &["RANDOMKEY"], &["KEYS", "*"], &["SCAN", "0"], &["FLUSHDB"]]
        {
            let reply = run(&nodes[0], command).await;
            let Reply::Error(error) = reply else { panic!("{command:?} returned {reply:?}") };
            assert_ne!(ErrorKind::of(&error), ErrorKind::Rejected, "{error}");
        }
    });
}
