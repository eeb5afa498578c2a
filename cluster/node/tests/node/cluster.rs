//! Smoke tests of clusters: commands, restarts and membership changes.
//!
//! These show within seconds whether the basic paths work. The simulator covers faults.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{Execution, KEYSPACE_CACHE, KEYSPACE_DEFAULT, PipelineOrder, Watched};
use evenkeel_node::config::{ClusterConfig, NodeConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, run, run_in, serving};

#[test]
fn a_single_node_serves_commands() {
    runtime::block_on(async {
        let cluster = cluster(1, 4);
        let node = start(&cluster, 0, MemoryDisk::new()).await;
        serving(&[&node]).await;
        assert_eq!(run(&node, &["SET", "key", "value"]).await, Reply::OK);
        assert_eq!(run(&node, &["GET", "key"]).await, Reply::bulk("value"));
        assert_eq!(run(&node, &["INCR", "count"]).await, Reply::Integer(1));
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(2));
        assert_eq!(run(&node, &["FLUSHDB"]).await, Reply::OK);
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(0));
    });
}

#[test]
fn an_mset_that_exceeds_one_entry_is_applied_in_all_shards() {
    runtime::block_on(async {
        let mut config = config(&cluster(1, 2), 0);
        config.engine.segment_size = 8 << 20;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        let value = "v".repeat(1 << 20);
        let keys = ["{a}1", "{a}2", "{a}3", "{a}4", "{a}5"];
        let mut mset = vec!["MSET"];
        mset.extend(keys.iter().flat_map(|key| [*key, &value]));
        mset.extend(["b", "in the other shard"]);
        assert_eq!(run(&node, &mset).await, Reply::OK);
        assert_eq!(run(&node, &["DBSIZE"]).await, Reply::Integer(6));
    });
}

/// Pipelined writes to one key take effect in order, even if the first must read the value from
/// disk. The memory budget is too small to hold any value.
#[test]
fn pipelined_writes_to_a_key_keep_their_order() {
    runtime::block_on(async {
        let cluster = cluster(3, 4);
        let starting = [0, 1, 2].map(|index| {
            let mut config = config(&cluster, index);
            config.default_memory_bytes = 4 << 10;
            runtime::spawn(async {
                Node::start(config, Box::new(MemoryDisk::new())).await.unwrap()
            })
        });
        let nodes = join_all(starting).await;
        let value = "v".repeat(10_000);
        for index in 0..30 {
            let node = &nodes[index % 3];
            let key = format!("key-{index}");
            assert_eq!(run(node, &["SET", &key, &value]).await, Reply::OK);
            let order = PipelineOrder::new();
            let first = begin(node, &order, &["APPEND", &key, "x"]);
            let second = begin(node, &order, &["SET", &key, "y"]);
            assert_eq!(second.await.unwrap(), Reply::OK);
            assert_eq!(first.await.unwrap(), Reply::Integer(10_001));
            assert_eq!(run(node, &["GET", &key]).await, Reply::bulk("y"), "{key}");
        }
    });
}

/// Starts a pipelined command and runs it in a background task.
fn begin(node: &Rc<Node>, order: &PipelineOrder, words: &[&str]) -> runtime::Task<Reply> {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    let execution = node.parse_and_invoke(KEYSPACE_DEFAULT, &words, order);
    runtime::spawn(async {
        match execution {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        }
    })
}

/// A read on the fast path must not overtake a `FLUSHALL` that precedes it in the pipeline.
#[test]
fn a_fast_path_read_does_not_overtake_flushall() {
    runtime::block_on(async {
        let node = start(&cluster(1, 4), 0, MemoryDisk::new()).await;
        serving(&[&node]).await;
        assert_eq!(run(&node, &["SET", "key", "value"]).await, Reply::OK);
        let order = PipelineOrder::new();
        let read =
            || node.fast_get(KEYSPACE_DEFAULT, b"key", &order, |value| value.map(<[u8]>::to_vec));
        assert_eq!(read(), Some(Some(b"value".to_vec())));
        let words: [&[u8]; _] = [b"FLUSHALL"];
        let flushall = node.parse_and_invoke(KEYSPACE_DEFAULT, &words, &order);
        assert_eq!(read(), None, "the read must wait for FLUSHALL");
        let Execution::Pending(flushall) = flushall else { panic!("FLUSHALL must be pending") };
        assert_eq!(flushall.await, Reply::OK);
        assert_eq!(read(), Some(None));
    });
}

/// `FLUSHALL` finishes even though concurrent writers keep the keyspace from ever being empty.
#[test]
fn flushall_finishes_under_concurrent_writes() {
    runtime::block_on(async {
        let node = start(&cluster(1, 1), 0, MemoryDisk::new()).await;
        serving(&[&node]).await;
        assert_eq!(run(&node, &["SET", "old", "value"]).await, Reply::OK);
        let writing = Rc::new(Cell::new(true));
        for writer in 0..50 {
            let node = Rc::clone(&node);
            let writing = Rc::clone(&writing);
            drop(runtime::spawn(async move {
                for count in 0.. {
                    run(&node, &["SET", &format!("{writer}:{count}"), ""]).await;
                    if !writing.get() {
                        break;
                    }
                }
            }));
        }
        let flushed = runtime::timeout(Duration::from_secs(5), run(&node, &["FLUSHALL"])).await;
        writing.set(false);
        assert_eq!(flushed.ok(), Some(Reply::OK));
        assert_eq!(run(&node, &["GET", "old"]).await, Reply::Null);
    });
}

#[test]
fn any_node_serves_any_key() {
    runtime::block_on(async {
        let cluster = cluster(3, 8);
        let nodes = [
            spawn_start(&cluster, 0, MemoryDisk::new()),
            spawn_start(&cluster, 1, MemoryDisk::new()),
            spawn_start(&cluster, 2, MemoryDisk::new()),
        ];
        let nodes = join_all(nodes).await;
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        for index in 0..100 {
            let key = format!("key-{index}");
            let node = &nodes[index % 3];
            assert_eq!(run(node, &["SET", &key, "1"]).await, Reply::OK);
            assert_eq!(run(&nodes[(index + 1) % 3], &["INCR", &key]).await, Reply::Integer(2));
            assert_eq!(run(&nodes[(index + 2) % 3], &["GET", &key]).await, Reply::bulk("2"));
        }
        assert_eq!(run(&nodes[1], &["DBSIZE"]).await, Reply::Integer(100));
        let keys = ["MGET", "key-1", "key-2", "nothing", "key-3"];
        let two = || Reply::bulk("2");
        assert_eq!(
            run(&nodes[2], &keys).await,
            Reply::Array(vec![two(), two(), Reply::Null, two()])
        );
        assert_eq!(run(&nodes[0], &["DEL", "key-1", "key-2", "nothing"]).await, Reply::Integer(2));
    });
}

/// On every node, `KEYS` returns either all matching keys or an error that the reply is too large.
#[test]
fn keys_returns_all_matches_or_an_error_on_every_node() {
    let cluster = cluster(3, 1);
    runtime::block_on(async move {
        let nodes = [0, 1, 2].map(|index| spawn_start(&cluster, index, MemoryDisk::new()));
        let nodes = join_all(nodes).await;
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        for batch in 10..52 {
            let keys: Vec<String> =
                (100..200).map(|key| format!("{{t}}{batch}{key}{:4000}", "")).collect();
            let pairs = keys.iter().flat_map(|key| [key.as_str(), "1"]);
            let words: Vec<&str> = std::iter::once("MSET").chain(pairs).collect();
            assert_eq!(run(&nodes[0], &words).await, Reply::OK);
        }
        for node in &nodes {
            match run(node, &["KEYS", "{t}2?1*"]).await {
                Reply::Array(keys) => assert_eq!(keys.len(), 1000),
                other => panic!("{other:?}"),
            }
            match run(node, &["KEYS", "*"]).await {
                Reply::Error(text) => assert!(text.contains("use SCAN"), "{text}"),
                _ => panic!("expected an error for an oversized reply"),
            }
        }
    });
}

/// Acknowledged writes survive a simultaneous power loss on all nodes.
#[test]
fn acknowledged_writes_survive_a_power_loss() {
    let cluster = cluster(3, 4);
    let disks = [MemoryDisk::new(), MemoryDisk::new(), MemoryDisk::new()];
    let first = disks.clone();
    let before = cluster.clone();
    runtime::block_on(async move {
        let cluster = before;
        let [one, two, three] = first;
        let nodes = join_all([
            spawn_start(&cluster, 0, one),
            spawn_start(&cluster, 1, two),
            spawn_start(&cluster, 2, three),
        ])
        .await;
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        for index in 0..50 {
            let reply = run(&nodes[index % 3], &["SET", &format!("key-{index}"), "kept"]).await;
            assert_eq!(reply, Reply::OK);
        }
    });
    let after_power_loss = disks.map(|disk| disk.power_cut(|_, _| false));
    runtime::block_on(async move {
        let [one, two, three] = after_power_loss;
        let nodes = join_all([
            spawn_start(&cluster, 0, one),
            spawn_start(&cluster, 1, two),
            spawn_start(&cluster, 2, three),
        ])
        .await;
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        for index in 0..50 {
            let reply = run(&nodes[index % 3], &["GET", &format!("key-{index}")]).await;
            assert_eq!(reply, Reply::bulk("kept"), "key-{index}");
        }
    });
}

/// A single-node cluster grows to three replicas per shard. A node cannot join before it is added
/// as a pending member, and a node that is still a voter cannot be removed.
#[test]
fn a_cluster_grows_by_its_pending_members() {
    runtime::block_on(async {
        let all = cluster(3, 4);
        let one = first_members(&all, 1);
        let two = first_members(&all, 2);
        let first = start(&one, 0, MemoryDisk::new()).await;
        serving(&[&first]).await;
        assert_eq!(run(&first, &["SET", "key", "value"]).await, Reply::OK);

        let second = spawn_start(&two, 1, MemoryDisk::new());
        runtime::sleep(Duration::from_millis(500)).await;
        assert_eq!(first.node_states().len(), 1, "an unexpected node must not join");
        let epoch = first.expect_node("node-1").await.unwrap();
        assert_eq!(first.expect_node("node-1").await, Ok(epoch), "the call is idempotent");
        let second = wait_started(second).await;
        let third = spawn_start(&all, 2, MemoryDisk::new());
        second.expect_node("node-2").await.unwrap();
        let third = wait_started(third).await;

        let plan = third.balance(&[]).await.unwrap();
        assert_eq!(
            (plan.votes_moved, plan.lower_bound),
            (8, 8),
            "two new replicas for each of four shards"
        );
        wait_settled(&first).await;
        let refused = first.remove_node("node-0").await.unwrap_err();
        assert!(refused.starts_with("ERR `node-0` still votes on shard"), "{refused}");
        for node in [&first, &second, &third] {
            assert_eq!(run(node, &["GET", "key"]).await, Reply::bulk("value"));
            assert_eq!(node.node_states().iter().filter(|state| state.votes == 4).count(), 3);
        }
        second.stop().await;
        third.stop().await;
        while first.node_states().iter().filter(|state| state.is_connected).count() != 1 {
            runtime::sleep(Duration::from_millis(50)).await;
        }
        let refused = first.remove_node("node-1").await.unwrap_err();
        assert!(refused.starts_with("ERR of the 2 nodes that would stay, 1 can"), "{refused}");
    });
}

/// A removed node does not count towards the quorum, even after the remaining nodes restart. A
/// second node joins and is removed. The first then loses power and changes the placement map
/// alone.
#[test]
fn a_removed_node_is_not_needed_for_a_quorum() {
    let all = cluster(2, 4);
    let one = first_members(&all, 1);
    let disk = MemoryDisk::new();
    runtime::block_on(async {
        let first = start(&one, 0, disk.clone()).await;
        serving(&[&first]).await;
        let second = spawn_start(&all, 1, MemoryDisk::new());
        first.expect_node("node-1").await.unwrap();
        let _second = wait_started(second).await;
        runtime::sleep(Duration::from_secs(1)).await; // Time to become a placement group voter.
        first.remove_node("node-1").await.unwrap();
    });
    let disk = disk.power_cut(|_, _| false);
    runtime::block_on(async {
        let first = start(&one, 0, disk).await;
        let expected = runtime::timeout(Duration::from_secs(5), first.expect_node("node-2")).await;
        assert!(matches!(expected, Ok(Ok(_))), "{expected:?}");
    });
}

/// A node drops the keys of a shard that moves away, and can receive the shard again later. The
/// test counts the keys on all nodes after shards move to a fourth node and after they move back.
#[test]
fn a_node_drops_the_keys_of_a_shard_that_moves_away() {
    runtime::block_on(async {
        let all = cluster(4, 8);
        let three = first_members(&all, 3);
        let disk = MemoryDisk::new;
        let nodes = join_all([
            spawn_start(&three, 0, disk()),
            spawn_start(&three, 1, disk()),
            spawn_start(&three, 2, disk()),
        ]);
        let mut nodes = nodes.await;
        serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
        for index in 0..200 {
            let set = run(&nodes[index % 3], &["SET", &format!("key-{index}"), "kept"]).await;
            assert_eq!(set, Reply::OK);
        }
        let fourth = spawn_start(&all, 3, disk());
        nodes[0].expect_node("node-3").await.unwrap();
        nodes.push(wait_started(fourth).await);
        for is_joining in [true, false] {
            let plan = match is_joining {
                true => nodes[0].balance(&[]).await.unwrap(),
                false => nodes[0].drain_node("node-3").await.unwrap(),
            };
            assert!(0 < plan.votes_moved, "joining: {is_joining}");
            wait_settled(&nodes[0]).await;
            let copies = || nodes.iter().map(|node| node.status().keyspaces[0].keys).sum::<u64>();
            let cleared = async {
                while copies() != 3 * 200 {
                    runtime::sleep(Duration::from_millis(50)).await;
                }
            };
            let cleared = runtime::timeout(Duration::from_secs(20), cleared).await;
            assert!(cleared.is_ok(), "{} copies", copies());
            for index in 0..200 {
                let got = run(&nodes[index % 4], &["GET", &format!("key-{index}")]).await;
                assert_eq!(got, Reply::bulk("kept"), "key-{index}");
            }
        }
    });
}

/// Two nodes with different lists of initial members both refuse to start, so they cannot bootstrap
/// two clusters by accident.
#[test]
fn nodes_with_different_initial_members_do_not_start() {
    runtime::block_on(async {
        let all = cluster(3, 4);
        let two = first_members(&all, 2);
        let spawn_node = |cluster: &ClusterConfig, index: usize| {
            let config = config(cluster, index);
            let disk = Box::new(MemoryDisk::new());
            runtime::spawn(async move { Node::start(config, disk).await.err() })
        };
        let large = spawn_node(&all, 0);
        let small = spawn_node(&two, 1);
        for starting in [small, large] {
            let error = runtime::timeout(Duration::from_secs(20), starting).await.unwrap().unwrap();
            let text = error.expect("the node must not start").to_string();
            assert!(text.contains("has a different `cluster.nodes`"), "{text}");
        }
    });
}

/// Waits for a node to start. Panics after 20 seconds, so that the test cannot hang.
async fn wait_started(started: runtime::Task<Rc<Node>>) -> Rc<Node> {
    let limit = Duration::from_secs(20);
    runtime::timeout(limit, started)
        .await
        .expect("the node joins in time")
        .expect("the node starts")
}

/// Returns the configuration restricted to its first `count` members.
fn first_members(cluster: &ClusterConfig, count: usize) -> ClusterConfig {
    ClusterConfig { members: cluster.members[..count].to_vec(), ..cluster.clone() }
}

/// Waits until every shard has the voters that the placement map assigns to it.
async fn wait_settled(node: &Rc<Node>) {
    for _ in 0..500 {
        if node.shard_states().await.iter().all(|state| state.is_settled()) {
            return;
        }
        runtime::sleep(Duration::from_millis(20)).await;
    }
    panic!("{:?}", node.shard_states().await);
}

#[test]
fn the_cache_keyspace_is_local_and_separate() {
    runtime::block_on(async {
        let cluster = cluster(1, 1);
        let node = start(&cluster, 0, MemoryDisk::new()).await;
        let order = PipelineOrder::new();
        let in_cache = |words: &[&str]| {
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            match node.parse_and_invoke(KEYSPACE_CACHE, &words, &order) {
                Execution::Done(reply) => reply,
                Execution::Pending(_) => panic!("a cache without a disk tier replies immediately"),
            }
        };
        assert_eq!(in_cache(&["SET", "key", "value"]), Reply::OK);
        assert_eq!(in_cache(&["GET", "key"]), Reply::bulk("value"));
        assert_eq!(in_cache(&["DBSIZE"]), Reply::Integer(1));
        serving(&[&node]).await;
        assert_eq!(run(&node, &["GET", "key"]).await, Reply::Null);
    });
}

/// With TTL jitter, keys written together with the same TTL expire at different times, in both
/// keyspaces.
#[test]
fn ttl_jitter_applies_in_both_keyspaces() {
    runtime::block_on(async {
        let cluster = cluster(1, 4);
        let jittered = NodeConfig {
            default_ttl_jitter_percent: 10,
            cache_ttl_jitter_percent: 10,
            ..config(&cluster, 0)
        };
        let node = Node::start(jittered, Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        for keyspace in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
            let mut seconds = Vec::new();
            for index in 0..20 {
                let key = format!("key-{index}");
                let set = run_in(&node, keyspace, &["SET", &key, "value", "EX", "100000"]).await;
                assert_eq!(set, Reply::OK);
                match run_in(&node, keyspace, &["TTL", &key]).await {
                    Reply::Integer(left) => seconds.push(left),
                    other => panic!("{other:?}"),
                }
            }
            assert!(seconds.iter().all(|left| (89_990..=100_000).contains(left)), "{seconds:?}");
            seconds.sort_unstable();
            seconds.dedup();
            assert!(10 < seconds.len(), "{seconds:?}");
        }
    });
}

/// `WATCH` detects that an absent key was created and deleted again, in both keyspaces. The client
/// may have read the key in between and may depend on that value.
#[test]
fn watch_detects_a_key_that_was_created_and_deleted() {
    runtime::block_on(async {
        let cluster = cluster(1, 1);
        let node = start(&cluster, 0, MemoryDisk::new()).await;
        serving(&[&node]).await;
        for keyspace in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
            let untouched = watch(&node, keyspace, "other").await;
            let absent = watch(&node, keyspace, "key").await;
            run_in(&node, keyspace, &["SET", "key", "seen"]).await;
            let present = watch(&node, keyspace, "key").await;
            run_in(&node, keyspace, &["DEL", "key"]).await;
            assert_eq!(exec(&node, keyspace, &absent).await, Reply::NullArray);
            assert_eq!(exec(&node, keyspace, &present).await, Reply::NullArray);
            assert_eq!(exec(&node, keyspace, &untouched).await, Reply::Array(vec![Reply::OK]));
            let again = watch(&node, keyspace, "key").await;
            assert_eq!(exec(&node, keyspace, &again).await, Reply::Array(vec![Reply::OK]));
            assert_eq!(exec(&node, keyspace, &again).await, Reply::NullArray);
        }
    });
}

/// `FLUSHALL` empties all keyspaces, whichever one is selected.
#[test]
fn flushall_empties_both_keyspaces() {
    runtime::block_on(async {
        let node = start(&cluster(1, 2), 0, MemoryDisk::new()).await;
        serving(&[&node]).await;
        for from in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
            for keyspace in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
                assert_eq!(run_in(&node, keyspace, &["SET", "key", "v"]).await, Reply::OK);
            }
            assert_eq!(run_in(&node, from, &["FLUSHALL"]).await, Reply::OK);
            for keyspace in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
                assert_eq!(run_in(&node, keyspace, &["GET", "key"]).await, Reply::Null);
            }
        }
    });
}

async fn watch(node: &Rc<Node>, keyspace: u8, key: &'static str) -> Vec<Watched> {
    let keys = vec![Bytes::from_static(key.as_bytes())];
    Rc::clone(node).watch(keyspace, keys, PipelineOrder::new()).await.unwrap()
}

async fn exec(node: &Rc<Node>, keyspace: u8, watches: &[Watched]) -> Reply {
    let key: &[u8] = &watches[0].key;
    let commands = vec![OwnedCommand::of(&[b"SET", key, b"mine"])];
    match node.start_transaction(
        keyspace,
        crate::common::statements(commands),
        watches,
        &PipelineOrder::new(),
    ) {
        Execution::Done(reply) => reply,
        Execution::Pending(reply) => reply.await,
    }
}

async fn start(cluster: &ClusterConfig, index: usize, disk: MemoryDisk) -> Rc<Node> {
    Node::start(config(cluster, index), Box::new(disk)).await.unwrap()
}

fn spawn_start(cluster: &ClusterConfig, index: usize, disk: MemoryDisk) -> runtime::Task<Rc<Node>> {
    let cluster = cluster.clone();
    runtime::spawn(async move { start(&cluster, index, disk).await })
}

async fn join_all(tasks: [runtime::Task<Rc<Node>>; 3]) -> Vec<Rc<Node>> {
    let mut nodes = Vec::new();
    for task in tasks {
        nodes.push(task.await.expect("started"));
    }
    nodes
}
