//! Reads that nodes answer though they do not lead: three of them in one thread, over real sockets.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on may stop")]

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{Execution, KEYSPACE_DEFAULT, NodeStatus, PipelineOrder};
use evenkeel_node::config::{ClusterMode, NodeConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

mod common;

use common::{cluster, config, serving};

/// Three nodes that serve.
async fn nodes(mode: ClusterMode, replica_staleness_max: Duration) -> Vec<Rc<Node>> {
    let cluster = cluster(3, 4);
    let start = |index| {
        let config = NodeConfig { mode, replica_staleness_max, ..config(&cluster, index) };
        runtime::spawn(async move { Node::start(config, Box::new(MemoryDisk::new())).await })
    };
    let mut nodes = Vec::new();
    for task in [start(0), start(1), start(2)] {
        nodes.push(task.await.unwrap().unwrap());
    }
    serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    nodes
}

fn begin(node: &Rc<Node>, order: &PipelineOrder, words: &[&str]) -> Execution {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    let owned = OwnedCommand::of(&words);
    let arguments = owned.arguments();
    node.execute(KEYSPACE_DEFAULT, &arguments, &parse(&arguments).unwrap(), order)
}

async fn ask(node: &Rc<Node>, order: &PipelineOrder, words: &[&str]) -> Reply {
    match begin(node, order, words) {
        Execution::Done(reply) => reply,
        Execution::Pending(reply) => reply.await,
    }
}

/// As a client that follows `MOVED`.
async fn set(nodes: &[Rc<Node>], key: &str, value: &str) {
    for node in nodes {
        if ask(node, &PipelineOrder::new(), &["SET", key, value]).await == Reply::OK {
            return;
        }
    }
    panic!("nobody took {key}");
}

/// As after `READONLY`.
fn reader() -> PipelineOrder {
    let order = PipelineOrder::new();
    order.set_reads_replicas(true);
    order
}

fn sum(nodes: &[Rc<Node>], count: impl Fn(NodeStatus) -> u64) -> u64 {
    nodes.iter().map(|node| count(node.status())).sum()
}

/// Goal: right after a write was acknowledged, every node answers with it, and none passes the read on or sends
/// its client on. Method: both modes; one key after the other, and several at once
/// where one command may have them.
#[test]
fn every_replica_answers_as_fresh_as_the_leader() {
    for mode in [ClusterMode::Proxy, ClusterMode::Redirect] {
        runtime::block_on(async move {
            let nodes = nodes(mode, Duration::ZERO).await;
            let forwarded = |nodes: &[Rc<Node>]| sum(nodes, |status| status.forwarded);
            for index in 0..60 {
                let (key, value) = (format!("key-{}", index % 20), format!("{index}"));
                set(&nodes, &key, &value).await;
                let forwarded_before = forwarded(&nodes);
                for node in &nodes {
                    assert_eq!(ask(node, &reader(), &["GET", &key]).await, Reply::bulk(&value));
                }
                assert_eq!(forwarded(&nodes), forwarded_before, "a read went to the leader");
            }
            if mode == ClusterMode::Proxy {
                let many = ask(&nodes[0], &reader(), &["MGET", "key-1", "key-2", "key-3"]).await;
                assert_eq!(many, Reply::Array(["41", "42", "43"].map(Reply::bulk).to_vec()));
            }
            // Two of three nodes each time, and one shard or more.
            assert!(sum(&nodes, |status| status.replica_reads) >= 120);
            assert_eq!(sum(&nodes, |status| status.replica_reads_at_once), 0);
        });
    }
}

/// Goal: a key is over on every replica when it is on the leader, and not before.
#[test]
fn keys_end_everywhere_at_the_leaders_time() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        assert_eq!(
            ask(&nodes[0], &PipelineOrder::new(), &["SET", "k", "v", "PX", "300"]).await,
            Reply::OK
        );
        for node in &nodes {
            assert_eq!(ask(node, &reader(), &["GET", "k"]).await, Reply::bulk("v"));
        }
        while ask(&nodes[0], &PipelineOrder::new(), &["GET", "k"]).await != Reply::Null {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        for node in &nodes {
            assert_eq!(ask(node, &reader(), &["GET", "k"]).await, Reply::Null);
        }
    });
}

/// Goal: where answers may be old, a replica that was up to date lately asks nobody; and yet no connection is
/// told less than it was told before. Method: many reads, then writes and reads in turn on one connection.
#[test]
fn a_replica_that_may_be_behind_asks_seldom_and_unsays_nothing() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::from_secs(60)).await;
        set(&nodes, "key", "first").await;
        for node in &nodes {
            for _ in 0..100 {
                assert_eq!(ask(node, &reader(), &["GET", "key"]).await, Reply::bulk("first"));
            }
        }
        assert_eq!(sum(&nodes, |status| status.replica_questions), 2);
        assert_eq!(sum(&nodes, |status| status.replica_reads_at_once), 198);
        for node in &nodes {
            let order = reader();
            for index in 0..50 {
                let value = format!("{index}");
                assert_eq!(ask(node, &order, &["SET", "key", &value]).await, Reply::OK);
                assert_eq!(ask(node, &order, &["GET", "key"]).await, Reply::bulk(&value));
            }
        }
        assert_eq!(sum(&nodes, |status| status.replica_questions), 102);
    });
}

/// Goal: one question serves all reads that wait. Method: many at once, of one shard.
#[test]
fn reads_that_wait_share_a_question() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        set(&nodes, "key", "value").await;
        for node in &nodes {
            let asked = |_| match begin(node, &reader(), &["GET", "key"]) {
                Execution::Done(reply) => runtime::spawn(std::future::ready(reply)),
                Execution::Pending(reply) => runtime::spawn(reply),
            };
            for answer in (0..1_000).map(asked).collect::<Vec<_>>() {
                assert_eq!(answer.await, Some(Reply::bulk("value")));
            }
        }
        let questions = sum(&nodes, |status| status.replica_questions);
        assert!((2..=8).contains(&questions), "{questions} questions for 2000 reads");
    });
}

/// Goal: a client that goes away while its request is with another node leaves nothing behind here. Method:
/// requests that are begun and dropped before any answer can have come.
#[test]
fn a_request_whose_client_has_gone_is_forgotten() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        set(&nodes, "key", "value").await;
        let mut awaited = 0;
        for node in &nodes {
            if let Execution::Pending(mut reply) =
                begin(node, &PipelineOrder::new(), &["GET", "key"])
            {
                let polled = std::future::poll_fn(|context| {
                    std::task::Poll::Ready(reply.as_mut().poll(context).is_pending())
                });
                assert!(polled.await, "it needs another node");
                awaited += node.status().forwards_awaited;
                drop(reply);
                assert_eq!(node.status().forwards_awaited, 0);
            }
        }
        assert_eq!(awaited, 2);
    });
}
