//! Follower reads in a three-node cluster.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{Execution, KEYSPACE_DEFAULT, NodeStatus, PipelineOrder};
use evenkeel_node::config::{ClusterMode, NodeConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, serving};

/// Starts three nodes and waits until they serve requests.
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
    let settled = wait_until_the_map_is_stable(&nodes);
    runtime::timeout(Duration::from_secs(60), settled).await.expect("`shared` settles");
    nodes
}

/// A follower with an old map sends its reads to the leader, and the map changes until `shared` has
/// its primaries and replicas.
async fn wait_until_the_map_is_stable(nodes: &[Rc<Node>]) {
    let epochs = || nodes.iter().map(|node| node.placement().0).collect::<Vec<_>>();
    loop {
        let before = epochs();
        runtime::sleep(Duration::from_millis(700)).await;
        let is_replicated = nodes[0].keyspaces()[2].shards.iter().all(|it| !it.in_sync.is_empty());
        if is_replicated && before == epochs() && before.iter().all(|it| *it == before[0]) {
            return;
        }
    }
}

fn begin(node: &Rc<Node>, order: &PipelineOrder, words: &[&str]) -> Execution {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    node.parse_and_invoke(KEYSPACE_DEFAULT, &words, order)
}

async fn run(node: &Rc<Node>, order: &PipelineOrder, words: &[&str]) -> Reply {
    match begin(node, order, words) {
        Execution::Done(reply) => reply,
        Execution::Pending(reply) => reply.await,
    }
}

/// Tries each node until one accepts the write, like a client that follows `MOVED`.
async fn set(nodes: &[Rc<Node>], key: &str, value: &str) {
    for node in nodes {
        if run(node, &PipelineOrder::new(), &["SET", key, value]).await == Reply::OK {
            return;
        }
    }
    panic!("no node accepted the write of {key}");
}

/// Returns the state of a connection that has sent `READONLY`.
fn reader() -> PipelineOrder {
    let order = PipelineOrder::new();
    order.set_reads_replicas(true);
    order
}

fn sum(nodes: &[Rc<Node>], count: impl Fn(NodeStatus) -> u64) -> u64 {
    nodes.iter().map(|node| count(node.status())).sum()
}

/// Immediately after a write is acknowledged, every node returns the new value without forwarding
/// or redirecting the read. The test covers both cluster modes, and `MGET` in proxy mode.
#[test]
fn follower_reads_see_every_acknowledged_write() {
    for mode in [ClusterMode::Proxy, ClusterMode::Redirect] {
        runtime::block_on(async move {
            let nodes = nodes(mode, Duration::ZERO).await;
            let forwarded = |nodes: &[Rc<Node>]| sum(nodes, |status| status.forwarded);
            for index in 0..60 {
                let key = format!("key-{}", index % 20);
                let value = format!("{index}");
                set(&nodes, &key, &value).await;
                let forwarded_before = forwarded(&nodes);
                for node in &nodes {
                    assert_eq!(run(node, &reader(), &["GET", &key]).await, Reply::bulk(&value));
                }
                assert_eq!(forwarded(&nodes), forwarded_before, "a read went to the leader");
            }
            if mode == ClusterMode::Proxy {
                let many = run(&nodes[0], &reader(), &["MGET", "key-1", "key-2", "key-3"]).await;
                assert_eq!(many, Reply::Array(["41", "42", "43"].map(Reply::bulk).to_vec()));
            }
            // Each of the 60 rounds reads from two followers. The `MGET` may add more.
            assert!(sum(&nodes, |status| status.replica_reads) >= 120);
            assert_eq!(sum(&nodes, |status| status.replica_reads_at_once), 0);
        });
    }
}

/// A key expires on every replica at the same time as on the leader.
#[test]
fn keys_expire_on_every_replica_by_the_leaders_clock() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        assert_eq!(
            run(&nodes[0], &PipelineOrder::new(), &["SET", "k", "v", "PX", "3000"]).await,
            Reply::OK
        );
        for node in &nodes {
            assert_eq!(run(node, &reader(), &["GET", "k"]).await, Reply::bulk("v"));
        }
        while run(&nodes[0], &PipelineOrder::new(), &["GET", "k"]).await != Reply::Null {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        for node in &nodes {
            assert_eq!(run(node, &reader(), &["GET", "k"]).await, Reply::Null);
        }
    });
}

/// With bounded staleness, a follower that was recently up to date serves reads without a ReadIndex
/// request. A connection still reads its own writes.
#[test]
fn stale_reads_skip_read_index_but_see_the_connections_writes() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::from_secs(60)).await;
        set(&nodes, "key", "first").await;
        for node in &nodes {
            for _ in 0..100 {
                assert_eq!(run(node, &reader(), &["GET", "key"]).await, Reply::bulk("first"));
            }
        }
        assert_eq!(sum(&nodes, |status| status.read_index_requests), 2);
        assert_eq!(sum(&nodes, |status| status.replica_reads_at_once), 198);
        for node in &nodes {
            let order = reader();
            for index in 0..50 {
                let value = format!("{index}");
                assert_eq!(run(node, &order, &["SET", "key", &value]).await, Reply::OK);
                assert_eq!(run(node, &order, &["GET", "key"]).await, Reply::bulk(&value));
            }
        }
        assert_eq!(sum(&nodes, |status| status.read_index_requests), 102);
    });
}

/// Concurrent reads of one shard share a ReadIndex request.
#[test]
fn concurrent_reads_share_a_read_index_request() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        set(&nodes, "key", "value").await;
        for node in &nodes {
            let start_read = |_| match begin(node, &reader(), &["GET", "key"]) {
                Execution::Done(reply) => runtime::spawn(std::future::ready(reply)),
                Execution::Pending(reply) => runtime::spawn(reply),
            };
            for reply in (0..1_000).map(start_read).collect::<Vec<_>>() {
                assert_eq!(reply.await, Some(Reply::bulk("value")));
            }
        }
        let requests = sum(&nodes, |status| status.read_index_requests);
        assert!((2..=8).contains(&requests), "{requests} ReadIndex requests for 2000 reads");
    });
}

/// Dropping a forwarded request before its reply arrives, as a client disconnect does, releases its
/// state on the forwarding node.
#[test]
fn a_dropped_forwarded_request_is_cleaned_up() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        set(&nodes, "key", "value").await;
        let mut in_flight = 0;
        for node in &nodes {
            if let Execution::Pending(mut reply) =
                begin(node, &PipelineOrder::new(), &["STRLEN", "key"])
            {
                let polled = std::future::poll_fn(|context| {
                    std::task::Poll::Ready(reply.as_mut().poll(context).is_pending())
                });
                assert!(polled.await, "the request must be forwarded");
                in_flight += node.status().forwards_awaited;
                drop(reply);
                assert_eq!(node.status().forwards_awaited, 0);
            }
        }
        assert_eq!(in_flight, 2);
    });
}

/// A `GET` is forwarded in a slice, which holds it until its reply arrives.
#[test]
fn a_dropped_get_is_counted_until_its_leader_has_replied() {
    runtime::block_on(async {
        let nodes = nodes(ClusterMode::Proxy, Duration::ZERO).await;
        set(&nodes, "key", "value").await;
        let in_flight = || sum(&nodes, |status| status.forwards_awaited as u64);

        nodes.iter().for_each(|node| drop(begin(node, &PipelineOrder::new(), &["GET", "key"])));
        assert_eq!(in_flight(), 2);
        let answered = async {
            while in_flight() != 0 {
                runtime::sleep(Duration::from_millis(1)).await;
            }
        };
        runtime::timeout(Duration::from_secs(60), answered).await.expect("the leader replies");
    });
}
