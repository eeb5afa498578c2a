//! Which keys the replicas of a full cache keep.

use std::rc::Rc;

use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{KeyspaceChange, KeyspaceInfo, KeyspaceOptions, Mode, PipelineOrder};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, reply, run_in, statements};
use crate::keyspaces::{start_all, wait_until};

const NAME: &str = "pages";
const HOT_COUNT: usize = 12;

/// Creates a cache with one shard that evicts the least recently used keys.
async fn create(node: &Rc<Node>) -> u8 {
    let options = KeyspaceOptions {
        shards: Some(1),
        memory_bytes_max: Some(1 << 20),
        eviction: Some("lru".to_owned()),
        ..KeyspaceOptions::default()
    };
    let mode = Mode::PrimaryReplica;
    let change = KeyspaceChange::Create { name: NAME.to_owned(), mode, options };
    Rc::clone(node).change_keyspace(change).await.unwrap();
    node.keyspace_number(NAME).unwrap()
}

fn describe(node: &Node) -> Option<KeyspaceInfo> {
    node.keyspaces().into_iter().find(|info| info.name == NAME)
}

/// A third of the hot keys is read in each way: directly, through another node and in a transaction.
async fn read_hot_key(nodes: [&Rc<Node>; 2], keyspace: u8, index: usize) {
    let key = format!("hot:{index}");
    let found = match nodes.get(index % 3) {
        Some(node) => run_in(node, keyspace, &["GET", &key]).await,
        None => {
            let get = statements([OwnedCommand::of(&[b"GET", key.as_bytes()])]);
            reply(nodes[0].start_transaction(keyspace, get, &[], &PipelineOrder::new())).await
        }
    };
    let value = Reply::bulk("read");
    assert!(found == value || found == Reply::Array(vec![value]), "{key}: {found:?}");
}

#[test]
fn a_replica_keeps_the_keys_that_are_read_on_its_primary() {
    runtime::block_on(async {
        let nodes = start_all(&cluster(2, 1), &[MemoryDisk::new(), MemoryDisk::new()]).await;
        let keyspace = create(&nodes[0]).await;
        let is_in_sync =
            |node: &Rc<Node>| describe(node).is_some_and(|it| !it.shards[0].in_sync.is_empty());
        wait_until("the replica is in sync", || nodes.iter().all(is_in_sync)).await;

        for index in 0..HOT_COUNT {
            let set = ["SET", &format!("hot:{index}"), "read"];
            assert_eq!(run_in(&nodes[0], keyspace, &set).await, Reply::OK);
        }

        // Three budgets of strings, and then of lists that are too large for one item.
        let value = "v".repeat(50_000);
        for turn in 0..120 {
            let key = format!("cold:{turn}");
            let write = match turn < 60 {
                true => vec!["SET", &key, &value],
                false => [&["RPUSH", &key][..], &[&value[..10_000]; 5]].concat(),
            };
            assert!(!run_in(&nodes[0], keyspace, &write).await.is_error());
            for index in 0..HOT_COUNT {
                read_hot_key([&nodes[0], &nodes[1]], keyspace, index).await;
            }
        }

        let id = KeyspaceId(describe(&nodes[0]).unwrap().id.unwrap());
        for node in &nodes {
            let items = node.cached_items(ShardId { keyspace: id, shard: 0 }).unwrap();
            let count = |prefix: &[u8]| items.keys().filter(|key| key.starts_with(prefix)).count();
            assert_eq!(count(b"hot:"), HOT_COUNT);
            assert!((1..=21).contains(&count(b"cold:")), "the budget holds 21 of them");
        }
    });
}
