//! `KEYRANGE` across shards and nodes, and in the `cache` keyspace.

use std::rc::Rc;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT, Operation};
use evenkeel_node::config::{ClusterConfig, ClusterMode, NodeConfig};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, run, run_in, serving};

const KEY_COUNT: usize = 500;

async fn start_all(
    cluster: &ClusterConfig,
    mode: ClusterMode,
    disks: [MemoryDisk; 3],
) -> Vec<Rc<Node>> {
    let mut tasks = Vec::new();
    for (index, disk) in disks.into_iter().enumerate() {
        let ordered = NodeConfig {
            mode,
            default_ordered: true,
            cache_ordered: true,
            ..config(cluster, index)
        };
        tasks.push(runtime::spawn(async move { Node::start(ordered, Box::new(disk)).await }));
    }
    let mut nodes = Vec::new();
    for task in tasks {
        nodes.push(task.await.unwrap().unwrap());
    }
    serving(&nodes.iter().collect::<Vec<_>>()).await;
    nodes
}

fn key(number: usize) -> String {
    format!("key-{number:03}")
}

fn keys_reply(numbers: impl Iterator<Item = usize>) -> Reply {
    Reply::Array(numbers.map(|number| Reply::bulk(key(number))).collect())
}

/// Every node returns the keys of all shards in order, in both proxy and redirect mode. The test
/// writes keys out of order, deletes some and lets one expire. It checks all nodes, then again
/// after leader transfers and after a power loss.
#[test]
fn every_node_returns_the_keys_of_all_shards_in_order() {
    for mode in [ClusterMode::Proxy, ClusterMode::Redirect] {
        let cluster = cluster(3, 16);
        let disks = [MemoryDisk::new(), MemoryDisk::new(), MemoryDisk::new()];
        let before = cluster.clone();
        let first = disks.clone();
        runtime::block_on(async move {
            let nodes = start_all(&before, mode, first).await;
            for number in 0..KEY_COUNT {
                let number = number * 77 % KEY_COUNT;
                write(&nodes, &["SET", &key(number), "value"]).await;
                if number.is_multiple_of(5) {
                    write(&nodes, &["DEL", &key(number)]).await;
                }
            }
            write(&nodes, &["PEXPIRE", &key(42), "1"]).await;
            write(&nodes, &["SET", &key(43), "another"]).await;
            // A key stays visible until its expiry is committed in the log.
            while run(&nodes[0], &["KEYRANGE", "[key-042", "[key-042"]).await
                != keys_reply([].into_iter())
            {
                runtime::sleep(std::time::Duration::from_millis(2)).await;
            }
            check(&nodes).await;
            for shard in 0..16 {
                let to = Some(nodes[usize::from(shard) % 2].status().name);
                Rc::clone(&nodes[0]).operate(Operation::Transfer { shard, to }).await.unwrap();
            }
            check(&nodes).await;
        });
        let after_power_loss = disks.map(|disk| disk.power_cut(|_, _| false));
        runtime::block_on(async move {
            check(&start_all(&cluster, mode, after_power_loss).await).await
        });
    }
}

/// Tries each node until one accepts the write, like a client that follows `MOVED`.
async fn write(nodes: &[Rc<Node>], words: &[&str]) {
    for node in nodes {
        if !run(node, words).await.is_error() {
            return;
        }
    }
    panic!("no node accepted {words:?}");
}

async fn check(nodes: &[Rc<Node>]) {
    let is_live = |number: &usize| !number.is_multiple_of(5) && *number != 42;
    for node in nodes {
        let all = run(node, &["KEYRANGE", "-", "+"]).await;
        assert_eq!(all, keys_reply((0..KEY_COUNT).filter(is_live)));
        let page = run(node, &["KEYRANGE", "(key-040", "[key-099", "COUNT", "3"]).await;
        assert_eq!(page, keys_reply([41, 43, 44].into_iter()));
        let reversed =
            run(node, &["KEYRANGE", "-", "(key-044", "REV", "COUNT", "2", "WITHVALUES"]).await;
        let expected = [&*key(43), "another", &key(41), "value"].map(Reply::bulk);
        assert_eq!(reversed, Reply::Array(expected.to_vec()));
        assert_eq!(run(node, &["KEYRANGE", "[l", "+"]).await, Reply::Array(Vec::new()));
    }
}

#[test]
fn the_cache_has_its_own_ordered_index() {
    runtime::block_on(async {
        let ordered = NodeConfig { cache_ordered: true, ..config(&cluster(1, 4), 0) };
        let node = Node::start(ordered, Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        for number in [3, 1, 2] {
            run_in(&node, KEYSPACE_CACHE, &["SET", &key(number), "value"]).await;
        }
        let range = run_in(&node, KEYSPACE_CACHE, &["KEYRANGE", "(key-001", "+"]).await;
        assert_eq!(range, keys_reply([2, 3].into_iter()));
        run_in(&node, KEYSPACE_CACHE, &["FLUSHDB"]).await;
        let range = run_in(&node, KEYSPACE_CACHE, &["KEYRANGE", "-", "+"]).await;
        assert_eq!(range, Reply::Array(Vec::new()));

        let error = run_in(&node, KEYSPACE_DEFAULT, &["KEYRANGE", "-", "+"]).await;
        let expected = "ERR the node `node-0` does not keep the keys of `default` in order: set \
                        `keyspaces.default.ordered: true` on every node and restart it";
        assert_eq!(error, Reply::error(expected));
    });
}
