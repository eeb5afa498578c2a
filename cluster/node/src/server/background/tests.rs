use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::common;
use crate::config::NodeConfig;

#[test]
fn the_periodic_task_evicts_to_a_lower_budget_and_writes_go_on() {
    const LOW_BYTES: u64 = 256 << 10;
    runtime::block_on(async {
        let mut config = NodeConfig {
            default_memory_bytes: 64 << 20,
            cache_memory_bytes: 64 << 20,
            ..common::config(&common::cluster(1, 1), 0)
        };
        config.engine.segment_size = 8 << 20;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let value = "x".repeat(100_000);
        for key in (0..200).map(|number| format!("{number}")) {
            assert_eq!(common::run(&node, &["SET", &key, &value]).await, Reply::OK);
            let slot = evenkeel_core::placement::slots::slot(key.as_bytes());
            node.cache.put(slot, key.as_bytes(), value.as_bytes(), 0);
        }
        for keyspace in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
            node.context.settings().configure(keyspace, |it| it.budget = Some(LOW_BYTES));
        }
        node.storage.apply_settings();
        node.cache.apply_settings();
        for store in [node.storage.store(), node.cache.store()] {
            assert_eq!((store.memory_bytes_max(), store.stats().evicted), (LOW_BYTES, 0));
        }
        while node.memory().iter().any(|memory| LOW_BYTES < memory.used) {
            assert_eq!(common::run(&node, &["SET", "key", "value"]).await, Reply::OK);
            runtime::sleep(BATCH_PAUSE).await;
        }
    });
}
