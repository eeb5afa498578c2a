//! Recovery from corrupt logs, mixed-up data directories, duplicate node names and unbalanced
//! leaders.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_node::api::{KeyspaceChange, KeyspaceOptions, Mode, Partitioner};
use evenkeel_node::config::{ClusterConfig, NodeConfig};
use evenkeel_node::error::NodeError;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::common::{self, cluster, config, run, run_in, serving};

async fn start_all(cluster: &ClusterConfig, disks: &[MemoryDisk]) -> Vec<Rc<Node>> {
    let start = |(index, disk): (usize, &MemoryDisk)| {
        let config = config(cluster, index);
        let disk = Box::new(disk.clone());
        runtime::spawn(async move { Node::start(config, disk).await.unwrap() })
    };
    let mut nodes = Vec::new();
    for starting in disks.iter().enumerate().map(start).collect::<Vec<_>>() {
        nodes.push(starting.await.unwrap());
    }
    nodes
}

/// Bootstraps a cluster, writes `count` keys, kills the nodes and returns their disks.
fn bootstrap_and_kill(cluster: &ClusterConfig, prefix: &str, count: usize) -> [MemoryDisk; 3] {
    let disks = [(); 3].map(|()| MemoryDisk::new());
    runtime::block_on(async {
        let nodes = start_all(cluster, &disks).await;
        serving(&nodes.iter().collect::<Vec<_>>()).await;
        for index in 0..count {
            let set = run(&nodes[index % 3], &["SET", &format!("{prefix}{index}"), "v"]).await;
            assert_eq!(set, Reply::OK);
        }
    });
    disks.map(|disk| disk.process_killed())
}

/// Nodes from two separate bootstraps of the same configuration do not form one cluster. A node of
/// the first cluster runs beside two nodes of the second, and then with its own peer again.
#[test]
fn separately_bootstrapped_clusters_do_not_mix() {
    let cluster = cluster(3, 2);
    let [first, second, _] = bootstrap_and_kill(&cluster, "old", 10);
    let [_, foreign, also_foreign] = bootstrap_and_kill(&cluster, "new", 30);
    runtime::block_on(async {
        let nodes = start_all(&cluster, &[first.clone(), foreign, also_foreign]).await;
        serving(&[&nodes[1], &nodes[2]]).await;
        assert_eq!(run(&nodes[1], &["DBSIZE"]).await, Reply::Integer(30));
        runtime::sleep(Duration::from_millis(500)).await;
        let connected =
            |node: &Rc<Node>| node.node_states().iter().filter(|state| state.is_connected).count();
        assert_eq!(nodes.iter().map(connected).collect::<Vec<_>>(), [1, 2, 2]);
    });
    runtime::block_on(async {
        let nodes = start_all(&cluster, &[first.process_killed(), second]).await;
        serving(&[&nodes[0], &nodes[1]]).await;
        assert_eq!(run(&nodes[0], &["DBSIZE"]).await, Reply::Integer(10));
    });
}

/// Flips a bit in block `number` of the first log segment, or in the last written block if `number`
/// is beyond it.
fn corrupt_block(disk: &MemoryDisk, number: usize) {
    let bytes = disk.bytes(Area::Segment(1));
    let last = bytes.chunks(BLOCK_SIZE).rposition(|block| block.iter().any(|byte| *byte != 0));
    let at = number.min(last.unwrap()) * BLOCK_SIZE + 8;
    disk.overwrite(Area::Segment(1), at, &[bytes[at] ^ 16]);
}

async fn wait_repaired(node: &Node) {
    let is_repaired = async {
        while node.status().shards_in_repair != 0 || node.status().checkpoints == 0 {
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime::timeout(Duration::from_secs(20), is_repaired)
        .await
        .expect("the log is repaired in time");
}

/// A node whose log is corrupt in the middle or at the tail is repaired by its peers and keeps its
/// identity. Afterwards it forms a quorum with only one other node.
#[test]
fn a_corrupt_log_is_repaired_from_peers() {
    for block in [25, usize::MAX] {
        let cluster = cluster(3, 2);
        let disks = bootstrap_and_kill(&cluster, "key", 60);
        corrupt_block(&disks[0], block);
        runtime::block_on(async {
            let nodes = start_all(&cluster, &disks).await;
            assert!(0 < nodes[0].status().shards_in_repair);
            let voters = nodes[1].placement().1;
            wait_repaired(&nodes[0]).await;
            assert_eq!(nodes[0].placement().1, voters, "no voter is replaced");
            assert_eq!(nodes[0].keys_of(1).1.len() + nodes[0].keys_of(2).1.len(), 60);
        });
        runtime::block_on(async {
            let nodes =
                start_all(&cluster, &[0, 1].map(|index| disks[index].process_killed())).await;
            serving(&[&nodes[0], &nodes[1]]).await;
            assert_eq!(run(&nodes[0], &["DBSIZE"]).await, Reply::Integer(60));
        });
    }
}

/// If two of three logs are corrupt, those nodes neither vote nor discard data. The operator can
/// then recover the remaining data with `serve_with_holes`.
#[test]
fn two_corrupt_logs_wait_for_the_operator() {
    let cluster = cluster(3, 2);
    let disks = bootstrap_and_kill(&cluster, "key", 60);
    disks[..2].iter().for_each(|disk| corrupt_block(disk, 25));
    let before = disks[0].bytes(Area::Segment(1));
    runtime::block_on(async {
        let mut nodes = Vec::new();
        for (index, disk) in disks.iter().enumerate() {
            nodes.push(Node::start(config(&cluster, index), Box::new(disk.clone())).await.unwrap());
            let status = nodes[index].status();
            let in_repair = if index < 2 { 3 } else { 0 };
            assert_eq!((status.shards_loading, status.shards_in_repair), (2, in_repair));
        }
        runtime::sleep(Duration::from_millis(1_500)).await;
        assert!(nodes.iter().all(|node| node.status().shards_with_leader == 0));
        assert_eq!((nodes[0].status().shards_in_repair, nodes[0].status().checkpoints), (3, 0));
    });
    assert!(disks[0].bytes(Area::Segment(1)) == before);
    runtime::block_on(async {
        let mut nodes = Vec::new();
        for (index, disk) in disks.iter().enumerate().rev() {
            let mut config = config(&cluster, index);
            config.engine.serve_with_holes = index == 0;
            nodes.push(Node::start(config, Box::new(disk.process_killed())).await.unwrap());
        }
        wait_repaired(&nodes[1]).await;
        serving(&[&nodes[0]]).await;
        let Reply::Integer(count) = run(&nodes[0], &["DBSIZE"]).await else {
            panic!("expected an integer")
        };
        assert!(50 < count, "{count}");
    });
}

/// A running node is not replaced by a second process that has its name by mistake. The second
/// process uses the same configuration with another listen address.
#[test]
fn a_duplicate_name_does_not_replace_a_running_node() {
    runtime::block_on(async {
        let mut cluster = cluster(4, 2);
        let listen_peer = common::peer(&cluster.members.pop().unwrap());
        let nodes = start_all(&cluster, &[(); 3].map(|()| MemoryDisk::new())).await;
        serving(&nodes.iter().collect::<Vec<_>>()).await;
        let copied = NodeConfig { listen_peer, ..config(&cluster, 0) };
        let error =
            Node::start(copied, Box::new(MemoryDisk::new())).await.err().expect("the start fails");
        assert!(error.to_string().contains("another process runs as `node-0`"), "{error}");
        assert!(!nodes[0].is_removed());
    });
}

/// `balance` spreads leadership evenly after one node has become the leader of every shard.
#[test]
fn balance_spreads_leaders_evenly() {
    runtime::block_on(async {
        let nodes = start_all(&cluster(3, 9), &[(); 3].map(|()| MemoryDisk::new())).await;
        serving(&nodes.iter().collect::<Vec<_>>()).await;
        for shard in 0..9 {
            nodes[0].transfer_leader(shard, Some("node-2")).await.unwrap();
        }
        assert_eq!(nodes[0].balance(&[]).await.unwrap().votes_moved, 0);
        let states = nodes[0].shard_states().await;
        let led =
            |name| states.iter().filter(|state| state.leader.as_deref() == Some(name)).count();
        assert_eq!(["node-0", "node-1", "node-2"].map(led), [3, 3, 3]);
    });
}

const ROUNDS: i64 = 5;

/// Returns one copy of the disk per written log block, with that block corrupted.
fn corrupt_each_block(disk: &MemoryDisk) -> Vec<MemoryDisk> {
    let mut copies = Vec::new();
    for (area, _) in disk.sizes().into_iter().filter(|(area, _)| matches!(area, Area::Segment(_))) {
        let bytes = disk.bytes(area);
        let blocks = bytes.chunks(BLOCK_SIZE).enumerate();
        for (number, _) in blocks.filter(|(_, block)| block.iter().any(|byte| *byte != 0)) {
            let copy = disk.process_killed();
            copy.overwrite(area, number * BLOCK_SIZE, &[0xa5; 512]);
            copies.push(copy);
        }
    }
    copies
}

/// Starts a node with `serve_with_holes`, writes `key`, simulates a power loss and restarts without
/// the option. Returns the replies to `DBSIZE` and `GET count`, and the resulting disk. Returns
/// `None` if the node cannot start even with the option.
fn salvage(
    cluster: &ClusterConfig,
    disk: &MemoryDisk,
    key: &str,
) -> Option<([Reply; 2], MemoryDisk)> {
    let mut salvage_config = config(cluster, 0);
    salvage_config.engine.serve_with_holes = true;
    runtime::block_on(async {
        let node = match Node::start(salvage_config, Box::new(disk.clone())).await {
            Err(NodeError::MapLost) => return None,
            started => started.unwrap(),
        };
        assert_eq!(run(&node, &["SET", key, "v"]).await, Reply::OK);
        Some(())
    })?;
    let disk = disk.power_cut(|_, _| false);
    let found = runtime::block_on(async {
        let node = Node::start(config(cluster, 0), Box::new(disk.clone())).await.unwrap();
        assert_eq!(run(&node, &["EXISTS", key]).await, Reply::Integer(1), "{key}");
        let found = [run(&node, &["DBSIZE"]).await, run(&node, &["GET", "count"]).await];
        assert!(node.stop().await);
        found
    });
    Some((found, disk.process_killed()))
}

/// A single node loses only the data in the corrupt range. Writes that it acknowledges afterwards
/// are durable, and its next start needs no option. The test corrupts each block in turn, first of
/// a log with one write per block and then of a log with a checkpoint.
#[test]
fn salvage_loses_only_the_corrupt_range() {
    let cluster = cluster(1, 1);
    let disk = MemoryDisk::new();
    runtime::block_on(async {
        let node = Node::start(config(&cluster, 0), Box::new(disk.clone())).await.unwrap();
        for round in 1..=ROUNDS {
            assert_eq!(run(&node, &["INCR", "count"]).await, Reply::Integer(round));
            assert_eq!(run(&node, &["SET", &format!("key-{round}"), "v"]).await, Reply::OK);
        }
        assert!(node.stop().await);
    });
    let corrupted = corrupt_each_block(&disk);
    let salvaged: Vec<_> =
        corrupted.iter().filter_map(|disk| salvage(&cluster, disk, "later")).collect();
    assert_eq!(
        salvaged.len() + 1,
        corrupted.len(),
        "only the block that identifies the cluster is essential"
    );
    let count_with = |keys: i64, count: i64| {
        let expected = [Reply::Integer(keys + 2), Reply::bulk(count.to_string())];
        salvaged.iter().filter(|(found, _)| *found == expected).count()
    };
    let key_lost = count_with(ROUNDS - 1, ROUNDS);
    let last_count_lost = count_with(ROUNDS, ROUNDS - 1);
    assert_eq!((key_lost, last_count_lost), (ROUNDS as usize, 1));
    assert_eq!(key_lost + last_count_lost + count_with(ROUNDS, ROUNDS), salvaged.len());

    let corrupted = corrupt_each_block(&salvaged[salvaged.len() / 2].1);
    let sizes = corrupted.iter().filter_map(|disk| salvage(&cluster, disk, "last"));
    let sizes: Vec<Reply> = sizes.map(|([size, _], _)| size).collect();
    let lost_many_keys = |size: &Reply| matches!(size, Reply::Integer(..ROUNDS));
    assert!(sizes.iter().any(lost_many_keys), "no index page was corrupted: {sizes:?}");
}

#[test]
fn salvage_leaves_each_key_in_one_range_whichever_step_of_a_split_is_lost() {
    let cluster = cluster(1, 1);
    let disk = MemoryDisk::new();
    let is_splitting = async |node: &Rc<Node>, number| {
        Rc::clone(node).keyspace_ranges(number).await.unwrap().iter().any(|it| it.is_filling)
    };
    let (number, earlier) = runtime::block_on(async {
        let node = Node::start(config(&cluster, 0), Box::new(disk.clone())).await.unwrap();
        let name = "events".to_owned();
        let options =
            KeyspaceOptions { partitioner: Some(Partitioner::Range), ..KeyspaceOptions::default() };
        let create = KeyspaceChange::Create { name: name.clone(), mode: Mode::Raft, options };
        Rc::clone(&node).change_keyspace(create).await.unwrap();
        let number = node.keyspace_number(&name).unwrap();
        assert_eq!(run_in(&node, number, &["MSET", "a", "1", "z", "1"]).await, Reply::OK);
        let earlier = corrupt_each_block(&disk).len();
        Rc::clone(&node)
            .change_keyspace(KeyspaceChange::Split { name, key: "m".into() })
            .await
            .unwrap();
        while is_splitting(&node, number).await {
            runtime::sleep(Duration::from_millis(5)).await;
        }
        assert!(node.stop().await);
        (number, earlier)
    });
    let corrupted = corrupt_each_block(&disk).split_off(earlier);
    assert!(4 < corrupted.len());
    for (block, disk) in corrupted.iter().enumerate() {
        let (_, disk) = salvage(&cluster, disk, "later").unwrap();
        runtime::block_on(async {
            let node = Node::start(config(&cluster, 0), Box::new(disk)).await.unwrap();
            assert_eq!(run_in(&node, number, &["SET", "z", "2"]).await, Reply::OK, "block {block}");
            let found = run_in(&node, number, &["KEYRANGE", "-", "+", "WITHVALUES"]).await;
            assert_eq!(
                found,
                Reply::Array(["a", "1", "z", "2"].map(Reply::bulk).into()),
                "block {block}"
            );
            assert_eq!(
                run_in(&node, number, &["DBSIZE"]).await,
                Reply::Integer(2),
                "block {block}"
            );
        });
    }
}
