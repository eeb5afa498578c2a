//! Paxos keyspaces that are created at run time and share the log with `default`.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{KeyspaceChange, KeyspaceOptions, Mode, Operation};
use evenkeel_node::config::{ClusterConfig, NodeConfig};
use evenkeel_node::export::Export;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, run, run_in, serving};
use crate::scrub::{corrupt_blocks, scrub};

const KEY_COUNT: usize = 100;

pub(crate) async fn start_all(cluster: &ClusterConfig, disks: &[MemoryDisk]) -> Vec<Rc<Node>> {
    let start = |(index, disk): (usize, &MemoryDisk)| {
        let mut config: NodeConfig = config(cluster, index);
        config.engine.log_size_max = 16 << 20;
        let disk = Box::new(disk.clone());
        runtime::spawn(async move { Node::start(config, disk).await.unwrap() })
    };
    let mut nodes = Vec::new();
    for starting in disks.iter().enumerate().map(start).collect::<Vec<_>>() {
        nodes.push(starting.await.unwrap());
    }
    serving(&nodes.iter().collect::<Vec<_>>()).await;
    nodes
}

/// Creates a Paxos keyspace with three shards and returns its number.
async fn create(node: &Rc<Node>, name: &str, set: impl FnOnce(&mut KeyspaceOptions)) -> u8 {
    let mut options = KeyspaceOptions { shards: Some(3), ..KeyspaceOptions::default() };
    set(&mut options);
    let change = KeyspaceChange::Create { name: name.to_owned(), mode: Mode::Paxos, options };
    Rc::clone(node).change_keyspace(change).await.unwrap();
    node.keyspace_number(name).unwrap()
}

async fn drop_keyspace(node: &Rc<Node>, name: &str) {
    Rc::clone(node).change_keyspace(KeyspaceChange::Drop { name: name.to_owned() }).await.unwrap();
}

fn value(tag: &str, index: usize) -> String {
    format!("{tag}{index} ").repeat(500)
}

async fn write_all(node: &Rc<Node>, keyspace: u8, tag: &str) {
    for index in 0..KEY_COUNT {
        let reply =
            run_in(node, keyspace, &["SET", &format!("key-{index}"), &value(tag, index)]).await;
        assert_eq!(reply, Reply::OK);
    }
}

async fn check_all(node: &Rc<Node>, keyspace: u8, tag: &str) {
    assert_eq!(run_in(node, keyspace, &["DBSIZE"]).await, Reply::Integer(KEY_COUNT as i64));
    for index in 0..KEY_COUNT {
        let reply = run_in(node, keyspace, &["GET", &format!("key-{index}")]).await;
        assert_eq!(reply, Reply::bulk(value(tag, index)), "key-{index} of keyspace {keyspace}");
    }
}

/// Overwrites one key of `default` until compaction has gone through the whole log.
async fn cycle_the_log(node: &Rc<Node>) {
    let mut state = 1_u64;
    for _ in 0..250 {
        let letter = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'!' + (state >> 58) as u8)
        };
        let incompressible: String = (0..100_000).map(letter).collect();
        assert_eq!(run(node, &["SET", "filler", &incompressible]).await, Reply::OK);
    }
    assert_eq!(run(node, &["DEL", "filler"]).await, Reply::Integer(1));
    assert!(0 < node.status().checkpoints);
}

pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime::timeout(Duration::from_secs(30), waiting).await.expect(what);
}

#[test]
fn keyspaces_survive_compaction_and_restarts() {
    let cluster = cluster(1, 4);
    let disks = [MemoryDisk::new()];
    runtime::block_on(async {
        let node = &start_all(&cluster, &disks).await[0];
        let old = create(node, "old", |options| options.memory_bytes_max = Some(64 << 10)).await;
        let dropped = create(node, "dropped", |_| ()).await;
        for (keyspace, tag) in [(0, "default"), (old, "old"), (dropped, "dropped")] {
            write_all(node, keyspace, tag).await;
        }
        cycle_the_log(node).await;
        drop_keyspace(node, "dropped").await;
        // This one has no checkpoint, and takes the number of the dropped one.
        assert_eq!(create(node, "new", |_| ()).await, dropped);
        assert_eq!(run_in(node, dropped, &["DBSIZE"]).await, Reply::Integer(0));
        write_all(node, dropped, "new").await;
    });
    for _ in 0..2 {
        runtime::block_on(async {
            let node = &start_all(&cluster, &disks).await[0];
            assert_eq!(node.keyspace_number("dropped"), None);
            for name in ["default", "old", "new"] {
                check_all(node, node.keyspace_number(name).unwrap(), name).await;
            }
            cycle_the_log(node).await;
        });
    }
    runtime::block_on(async {
        let mut export = Export::open(Box::new(disks[0].clone()), None).await.unwrap();
        let old = export.keyspaces().iter().find(|entry| entry.name == "old").unwrap().id;
        let mut bytes = Vec::new();
        for shard in 0..3 {
            let write = |part: &[u8]| {
                bytes.extend_from_slice(part);
                Ok::<(), ()>(())
            };
            export.keyspace_shard(old, shard, write).await.unwrap();
        }
        let count = |text: &[u8]| bytes.windows(text.len()).filter(|it| *it == text).count();
        assert_eq!((count(b"key-"), count(b"new1 ")), (KEY_COUNT, 0));
    });
}

#[test]
fn dropping_a_keyspace_frees_its_memory_and_its_part_of_the_log() {
    runtime::block_on(async {
        let node = &start_all(&cluster(1, 4), &[MemoryDisk::new()]).await[0];
        let usage = || (node.memory_usage().bytes, node.status().log_live_bytes);
        let before = usage();
        let number = create(node, "a", |_| ()).await;
        write_all(node, number, "a").await;
        assert!(before.0 < usage().0 && before.1 < usage().1);
        drop_keyspace(node, "a").await;
        wait_until("the keyspace is closed", || usage() == before).await;
        let Reply::Error(error) = run_in(node, number, &["GET", "key-0"]).await else { panic!() };
        assert!(error.contains("evenkeel keyspace create"), "{error}");
    });
}

#[test]
fn flushdb_clears_one_keyspace_and_flushall_clears_all() {
    runtime::block_on(async {
        let nodes = start_all(&cluster(3, 4), &[(); 3].map(|()| MemoryDisk::new())).await;
        let one = create(&nodes[0], "a", |_| ()).await;
        let two = create(&nodes[1], "b", |_| ()).await;
        for keyspace in [0, one, two] {
            let reply = run_in(&nodes[2], keyspace, &["MSET", "a", "1", "b", "2", "c", "3"]).await;
            assert_eq!(reply, Reply::OK);
        }
        let sizes = async || {
            let size = |keyspace| run_in(&nodes[0], keyspace, &["DBSIZE"]);
            [size(0).await, size(one).await, size(two).await]
        };
        assert_eq!(run_in(&nodes[1], one, &["FLUSHDB"]).await, Reply::OK);
        assert_eq!(sizes().await, [3, 0, 3].map(Reply::Integer));
        assert_eq!(run_in(&nodes[1], one, &["FLUSHALL"]).await, Reply::OK);
        assert_eq!(sizes().await, [0, 0, 0].map(Reply::Integer));
    });
}

#[test]
fn default_ttl_applies_to_keys_that_are_written_without_one() {
    runtime::block_on(async {
        let node = &start_all(&cluster(1, 4), &[MemoryDisk::new()]).await[0];
        let number = create(node, "a", |options| options.default_ttl_ms = Some(1_000_000)).await;
        let ttl_after = async |words: &[&str]| {
            assert_eq!(run_in(node, number, words).await.error_kind(), None);
            let Reply::Integer(ttl) = run_in(node, number, &["TTL", words[1]]).await else {
                panic!()
            };
            if ttl < 0 { ttl } else { (ttl + 50) / 100 * 100 }
        };
        assert_eq!(ttl_after(&["SET", "a", "1"]).await, 1000);
        assert_eq!(ttl_after(&["SET", "a", "1", "EX", "5000"]).await, 5000);
        assert_eq!(ttl_after(&["INCR", "b"]).await, 1000);
        assert_eq!(ttl_after(&["PERSIST", "b"]).await, -1);
        assert_eq!(ttl_after(&["INCR", "b"]).await, -1);
        assert_eq!(run_in(node, number, &["SET", "c", "1", "PX", "1"]).await, Reply::OK);
        let expired = || node.keyspaces().iter().map(|it| it.status.expired).sum::<u64>();
        wait_until("the leader deletes the expired key", || expired() == 1).await;
    });
}

#[test]
fn scrub_repairs_the_values_of_a_keyspace_from_its_other_replicas() {
    runtime::block_on(async {
        let disks = [(); 3].map(|()| MemoryDisk::new());
        let nodes = start_all(&cluster(3, 4), &disks).await;
        let number = create(&nodes[0], "a", |it| it.memory_bytes_max = Some(64 << 10)).await;
        write_all(&nodes[0], number, "a").await;
        let keys = || nodes[0].keyspaces().last().unwrap().status.keys;
        wait_until("all writes are applied", || keys() == KEY_COUNT as u64).await;
        assert!(0 < corrupt_blocks(&disks[0], 3));
        let status = scrub(&nodes[0]).await;
        assert!(0 < status.repaired && status.left == 0, "{status:?}");
        assert_eq!(scrub(&nodes[0]).await.repaired, status.repaired);
        check_all(&nodes[0], number, "a").await;
    });
}

/// None of these commands would change the node's own map, but the cluster's may differ.
#[test]
fn a_node_without_a_majority_reports_no_admin_command_as_done() {
    runtime::block_on(async {
        let nodes = start_all(&cluster(3, 1), &[(); 3].map(|()| MemoryDisk::new())).await;
        for other in &nodes[1..] {
            other.stop().await;
        }
        let lease_ends = async {
            while nodes[0].expect_node("node-0").await.is_ok() {
                runtime::sleep(Duration::from_millis(50)).await;
            }
        };
        runtime::timeout(Duration::from_secs(30), lease_ends).await.expect("the lease ends");
        let voters = ["node-0", "node-1", "node-2"].map(str::to_owned).into();
        let started = [
            Operation::Balance { without: Vec::new() },
            Operation::Move { shard: 0, voters },
            Operation::Drain { node: "node-1".to_owned() },
            Operation::Join { node: "node-1".to_owned() },
        ]
        .map(|operation| runtime::spawn(Rc::clone(&nodes[0]).run_admin_command(operation)));
        let name = "shared".to_owned();
        let options = KeyspaceOptions::default();
        let alter = Rc::clone(&nodes[0]).change_keyspace(KeyspaceChange::Alter { name, options });
        let mut errors = vec![alter.await.unwrap_err()];
        for command in started {
            errors.push(command.await.unwrap().unwrap_err());
        }
        assert!(errors.iter().all(|it| it.detail().contains("cannot confirm")), "{errors:?}");
    });
}
