use std::time::Duration;

use evenkeel_core::consensus::Role;
use evenkeel_core::placement::slots;
use evenkeel_engine::Location;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT, PipelineOrder};
use crate::common;
use crate::server::Node;
use crate::state_machine::Clock;

/// A shard that the node does not lead has several scans' worth of keys with earlier deadlines.
#[test]
fn overdue_keys_of_other_shards_do_not_block_expiry() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 2), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let group = |key: &str| node.context.default_shards().group_of(slots::slot(key.as_bytes()));
        let keys =
            |number| (0..).map(|index| format!("{index}")).filter(move |key| group(key) == number);
        node.groups.get_mut(2).role = Role::Follower { leader: None };
        for key in keys(2).take(3 * SCAN_COUNT_MAX) {
            let key = key.as_bytes();
            let pointer = Some((Location::default(), 0));
            node.storage.store_mut().put(slots::slot(key), key, b"", 1, 1, pointer);
        }
        for key in keys(1).take(3) {
            assert_eq!(common::run(&node, &["SET", &key, "v", "PX", "1"]).await, Reply::OK);
        }
        let deleted = async {
            while 3 * SCAN_COUNT_MAX < node.storage.store().len() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(10), deleted).await.expect("they are deleted");
    });
}

/// Starts a single node with one shard and `count` expired keys of about `size` bytes, all with the
/// same hash tag.
async fn node_with_overdue(count: usize, size: usize) -> Rc<Node> {
    let config = common::config(&common::cluster(1, 1), 0);
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    for key in (0..count).map(|index| format!("{{tag}}{index:size$}")) {
        let key = key.as_bytes();
        let pointer = Some((Location::default(), 0));
        node.storage.store_mut().put(slots::slot(key), key, b"", 1, 1, pointer);
    }
    node
}

/// One step deletes all scanned keys of a shard in one entry, or requests another step if they do
/// not fit.
#[test]
fn expired_keys_do_not_wait_for_the_next_tick() {
    for (count, size, has_more) in [(4_000, 8, false), (100, 4_000, true)] {
        runtime::block_on(async {
            let node = node_with_overdue(count, size).await;
            assert_eq!(node.expiry.expire_keys(&mut ExpiryCursor::default()), has_more);
            let last = node.groups.get(1).expiry_index;
            while node.groups.get(1).machine.applied < last {
                runtime::yield_now().await;
            }
            assert!(has_more || node.storage.store().is_empty());
        });
    }
}

/// Uses more than twice as many keys as one call deletes, because the node's background task
/// deletes some too.
#[test]
fn expiry_continues_until_no_expired_key_is_left() {
    runtime::block_on(async {
        let node = node_with_overdue(0, 0).await;
        for key in (0..200_000_u32).map(u32::to_le_bytes) {
            node.cache.store_mut().put(slots::slot(&key), &key, b"", 1, 1, None);
        }
        while node.expire(&mut ExpiryCursor::default()).await {}
        assert!(node.cache.store().is_empty());
    });
}

/// An append to the closing log would end the test process.
#[test]
fn expiry_stops_when_the_node_stops() {
    runtime::block_on(async {
        let node = node_with_overdue(10, 8).await;
        runtime::either(node.stop(), node.expire(&mut ExpiryCursor::default())).await;
        assert_eq!(node.storage.store().len(), 10);
    });
}

/// The keys have the same hash tag and deadline, and together exceed the size of one entry.
#[test]
fn long_keys_expire_in_several_entries() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let expires_at_ms = (node.groups.get(1).time_ms() + 400).to_string();
        for index in 0..600 {
            let key = format!("{{tag}}{index}{}", "n".repeat(4_000));
            let set = ["SET", &key, "v", "PXAT", &expires_at_ms];
            assert_eq!(common::run(&node, &set).await, Reply::OK);
        }
        let deleted = async {
            while !node.storage.store().is_empty() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(10), deleted).await.expect("they are deleted");
    });
}

/// Deadlines that the node must skip cost one scan per tick and do not delay a newly expired key.
/// In the first case they look due because another shard's time is an hour ahead. In the second
/// they are due, in a shard that the node follows.
#[test]
fn skipped_deadlines_are_not_rescanned_continuously() {
    for is_ahead in [true, false] {
        runtime::block_on(async {
            let config = common::config(&common::cluster(1, 2), 0);
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let put = |number, prefix: &str, count, expires_at_ms| {
                let keys = (0..).map(|index| format!("{prefix}{index}").into_bytes());
                for key in keys
                    .filter(|key| {
                        node.context.default_shards().group_of(slots::slot(key)) == number
                    })
                    .take(count)
                {
                    let pointer = Some((Location::default(), 0));
                    node.storage.store_mut().put(
                        slots::slot(&key),
                        &key,
                        b"",
                        1,
                        expires_at_ms,
                        pointer,
                    );
                }
            };
            let now = Moment::now();
            if is_ahead {
                node.groups.get_mut(1).clock.observe(now.wall_ms + 3_600_000, now.monotonic_us);
            } else {
                node.groups.get_mut(2).role = Role::Follower { leader: None };
            }
            put(2, "other", 20 * SCAN_COUNT_MAX, if is_ahead { now.wall_ms + 600_000 } else { 1 });
            let mut cursor = ExpiryCursor::default();
            let busy_count = (0..60).filter(|_| node.expiry.expire_keys(&mut cursor)).count();
            assert_eq!(busy_count, if is_ahead { 0 } else { 20 });
            while cursor.rescan != Due::default() {
                node.expiry.expire_keys(&mut cursor);
            }
            node.expiry.expire_keys(&mut cursor);
            let own = if is_ahead { 2 } else { 1 };
            put(own, "own", 1, now.wall_ms);
            node.expiry.expire_keys(&mut cursor);
            assert!(is_deleting(&node.groups.get(own)));
        });
    }
}

/// A scan copies no more keys than fit in an entry, and none while the previous entry is in flight.
#[test]
fn scan_collects_only_keys_that_can_be_proposed() {
    runtime::block_on(async {
        let node = node_with_overdue(1_000, 4_000).await;
        let size = || {
            node.expiry
                .scan_deadlines(
                    node.context.default_shards(),
                    Due::default(),
                    1,
                    &node.expiry.led_group_times(node.context.default_shards()),
                )
                .expired[&1]
                .size
        };
        assert!((KEYS_SIZE_MAX - 4_005..=KEYS_SIZE_MAX).contains(&size()));
        assert!(node.expiry.expire_keys(&mut ExpiryCursor::default()));
        assert_eq!(size(), 0);
    });
}

/// A write that is evaluated after a proposed deletion must see the key as expired, even if the
/// wall clock is set back. Otherwise it would fail its conditions, and the next write of its
/// connection would overtake it.
#[test]
fn time_does_not_go_back_after_a_proposed_deletion() {
    runtime::block_on(async {
        let node = node_with_overdue(1, 8).await;
        let before = Moment::now();
        node.groups.get_mut(1).clock = Clock::default();
        node.expiry.expire_keys(&mut ExpiryCursor::default());
        let group = node.groups.get(1);
        assert!(is_deleting(&group));
        assert!(before.wall_ms <= group.clock.time_ms(Moment { wall_ms: 0, ..Moment::now() }));
    });
}

/// The deletion of a key that had already expired at `WATCH` is not a change.
#[test]
fn watching_an_expired_key_does_not_abort_the_transaction() {
    for keyspace in [KEYSPACE_DEFAULT, KEYSPACE_CACHE] {
        runtime::block_on(async {
            // Nothing yields between storing the key and `WATCH`, so it is not deleted before.
            let node = node_with_overdue(1, 1).await;
            let key = Bytes::from_static(b"{tag}0");
            node.cache.store_mut().put(slots::slot(&key), &key, b"", 1, 1, None);
            let order = PipelineOrder::new();
            let watches = Rc::clone(&node).watch(keyspace, vec![key.clone()], order.clone()).await;
            while !node.storage.store().is_empty() || !node.cache.store().is_empty() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
            let commands = vec![OwnedCommand::of(&[b"SET", &key, b"v"])];
            let execution = node.start_transaction(
                keyspace,
                common::statements(commands),
                &watches.unwrap(),
                &order,
            );
            assert_eq!(common::reply(execution).await, Reply::Array(vec![Reply::OK]));
        });
    }
}

/// After all clocks were a day ahead, clients still set and read deadlines in wall time.
#[test]
fn deadlines_are_in_wall_time_while_the_shard_is_ahead() {
    runtime::block_on(async {
        let node = node_with_overdue(0, 0).await;
        let now = Moment::now();
        node.groups.get_mut(1).clock.observe(now.wall_ms + 86_400_000, now.monotonic_us);
        let deadline_ms = now.wall_ms + 3_600_000;
        let set = ["SET", "key", "1", "PXAT", &deadline_ms.to_string()];
        assert_eq!(common::run(&node, &set).await, Reply::OK);
        for count in 2..200 {
            assert_eq!(common::run(&node, &["INCR", "key"]).await, Reply::Integer(count));
        }
        let Reply::Integer(read_ms) = common::run(&node, &["PEXPIRETIME", "key"]).await else {
            panic!("not an integer")
        };
        assert!(deadline_ms.abs_diff(read_ms as u64) < 1_000, "{deadline_ms} became {read_ms}");

        let set = ["SET", "key", "1", "PXAT", &(Moment::now().wall_ms + 50).to_string()];
        assert_eq!(common::run(&node, &set).await, Reply::OK);
        let deleted = async {
            while !node.storage.store().is_empty() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(10), deleted).await.expect("the key expires");
    });
}
