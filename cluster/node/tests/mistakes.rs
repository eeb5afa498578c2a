//! Folders and names that an operator has mixed up, and logs with holes: whole nodes, over real sockets.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on may stop")]

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_node::config::{ClusterConfig, NodeConfig};
use evenkeel_node::error::NodeError;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

mod common;

use common::{cluster, config, run, serving};

async fn start_all(cluster: &ClusterConfig, disks: &[MemoryDisk]) -> Vec<Rc<Node>> {
    let start = |(index, disk): (usize, &MemoryDisk)| {
        let (config, disk) = (config(cluster, index), Box::new(disk.clone()));
        runtime::spawn(async move { Node::start(config, disk).await.unwrap() })
    };
    let mut nodes = Vec::new();
    for starting in disks.iter().enumerate().map(start).collect::<Vec<_>>() {
        nodes.push(starting.await.unwrap());
    }
    nodes
}

/// Founds a cluster, writes so many keys, and kills it.
fn found(cluster: &ClusterConfig, prefix: &str, count: usize) -> [MemoryDisk; 3] {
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

/// Goal: a cluster that was founded a second time, on empty folders, does not mix with the first. Method: one node of the
/// first runs beside two of the second, and then with its own again.
#[test]
fn two_foundings_do_not_mix() {
    let cluster = cluster(3, 2);
    let ([first, second, _], [_, wrong, also_wrong]) =
        (found(&cluster, "old", 10), found(&cluster, "new", 30));
    runtime::block_on(async {
        let nodes = start_all(&cluster, &[first.clone(), wrong, also_wrong]).await;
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

/// Turns a bit over in the block that lies so many behind the beginning of a log, or its last one.
fn spoil(disk: &MemoryDisk, number: usize) {
    let bytes = disk.bytes(Area::Segment(1));
    let last = bytes.chunks(BLOCK_SIZE).rposition(|block| block.iter().any(|byte| *byte != 0));
    let at = number.min(last.unwrap()) * BLOCK_SIZE + 8;
    disk.overwrite(Area::Segment(1), at, &[bytes[at] ^ 16]);
}

async fn repaired(node: &Node) {
    let is_repaired = async {
        while node.status().shards_in_repair != 0 || node.status().checkpoints == 0 {
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime::timeout(Duration::from_secs(20), is_repaired).await.expect("it is repaired");
}

/// Goal: a node whose log has a hole, or has lost its end, gets what it lacks as who it is, and is a full member again.
/// Method: afterwards it has to make a quorum with one other.
#[test]
fn a_damaged_log_is_repaired_from_the_others() {
    for block in [25, usize::MAX] {
        let cluster = cluster(3, 2);
        let disks = found(&cluster, "key", 60);
        spoil(&disks[0], block);
        runtime::block_on(async {
            let nodes = start_all(&cluster, &disks).await;
            assert!(0 < nodes[0].status().shards_in_repair);
            repaired(&nodes[0]).await;
            assert_eq!(nodes[0].placement().0, 1, "nobody was replaced");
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

/// Goal: two damaged nodes of three neither vote nor give anything up; the last resort then still has all that is left.
#[test]
fn two_damaged_logs_wait_for_the_operator() {
    let cluster = cluster(3, 2);
    let disks = found(&cluster, "key", 60);
    disks[..2].iter().for_each(|disk| spoil(disk, 25));
    let before = disks[0].bytes(Area::Segment(1));
    runtime::block_on(async {
        let mut nodes = Vec::new();
        for (index, disk) in disks.iter().enumerate() {
            nodes.push(Node::start(config(&cluster, index), Box::new(disk.clone())).await.unwrap());
            let status = nodes[index].status();
            let wanted = if index < 2 { 3 } else { 0 };
            assert_eq!((status.shards_loading, status.shards_in_repair), (2, wanted));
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
        repaired(&nodes[1]).await;
        serving(&[&nodes[0]]).await;
        let Reply::Integer(count) = run(&nodes[0], &["DBSIZE"]).await else { panic!("no count") };
        assert!(50 < count, "{count}");
    });
}

/// Goal: a node that runs is not replaced by one that has its name by mistake. Method: its configuration, with another
/// place to listen at.
#[test]
fn the_name_of_a_node_that_runs_is_not_taken() {
    runtime::block_on(async {
        let mut cluster = cluster(4, 2);
        let listen_peer = common::peer(&cluster.members.pop().unwrap());
        let nodes = start_all(&cluster, &[(); 3].map(|()| MemoryDisk::new())).await;
        serving(&nodes.iter().collect::<Vec<_>>()).await;
        let copied = NodeConfig { listen_peer, ..config(&cluster, 0) };
        let refusal =
            Node::start(copied, Box::new(MemoryDisk::new())).await.err().expect("refused");
        assert!(refusal.to_string().contains("another process runs as `node-0`"), "{refusal}");
        assert!(!nodes[0].is_removed());
    });
}

/// Goal: `balance` spreads leaders. Method: one node leads all.
#[test]
fn leaders_that_have_gathered_are_spread() {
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

/// A copy of the disk for each block that has something in it, in which that block has rotted.
fn each_rotten(disk: &MemoryDisk) -> Vec<MemoryDisk> {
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

/// Starts with holes and writes a key; what a start without them finds after a power cut, and the disk as that leaves it.
/// `None`: it cannot start even so.
fn salvage(
    cluster: &ClusterConfig,
    disk: &MemoryDisk,
    key: &str,
) -> Option<([Reply; 2], MemoryDisk)> {
    let mut with_holes = config(cluster, 0);
    with_holes.engine.serve_with_holes = true;
    runtime::block_on(async {
        let node = match Node::start(with_holes, Box::new(disk.clone())).await {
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

/// Goal: a node that is alone loses what was in a hole, and no more; what it acknowledges afterwards is kept, and its next
/// start is an ordinary one. Method: each block of a log in turn, of which each has one write; then each block of one
/// that has a checkpoint.
#[test]
fn a_hole_takes_no_more_than_was_in_it() {
    let (cluster, disk) = (cluster(1, 1), MemoryDisk::new());
    runtime::block_on(async {
        let node = Node::start(config(&cluster, 0), Box::new(disk.clone())).await.unwrap();
        for round in 1..=ROUNDS {
            assert_eq!(run(&node, &["INCR", "count"]).await, Reply::Integer(round));
            assert_eq!(run(&node, &["SET", &format!("key-{round}"), "v"]).await, Reply::OK);
        }
        assert!(node.stop().await);
    });
    let rotten = each_rotten(&disk);
    let saved: Vec<_> = rotten.iter().filter_map(|disk| salvage(&cluster, disk, "later")).collect();
    assert_eq!(saved.len() + 1, rotten.len(), "the first block says which cluster this is");
    let with = |keys: i64, count: i64| {
        let expected = [Reply::Integer(keys + 2), Reply::bulk(count.to_string())];
        saved.iter().filter(|(found, _)| *found == expected).count()
    };
    let (key_lost, last_count_lost) = (with(ROUNDS - 1, ROUNDS), with(ROUNDS, ROUNDS - 1));
    assert_eq!((key_lost, last_count_lost), (ROUNDS as usize, 1));
    assert_eq!(key_lost + last_count_lost + with(ROUNDS, ROUNDS), saved.len());

    let rotten = each_rotten(&saved[saved.len() / 2].1);
    let sizes = rotten.iter().filter_map(|disk| salvage(&cluster, disk, "last"));
    let sizes: Vec<Reply> = sizes.map(|([size, _], _)| size).collect();
    let is_few = |size: &Reply| matches!(size, Reply::Integer(..ROUNDS));
    assert!(sizes.iter().any(is_few), "a page of the index was among them: {sizes:?}");
}
