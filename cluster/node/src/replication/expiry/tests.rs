use std::time::Duration;

use evenkeel_core::consensus::Role;
use evenkeel_core::placement::slots;
use evenkeel_engine::Location;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::server::Node;
use crate::state_machine::Clock;

/// Goal: keys end in the shards that this node leads, whatever others' shards have left behind here.
/// Method: more leftovers than one look takes in, all longer overdue, in a shard that it does not lead.
#[test]
fn leftovers_are_not_in_the_way_of_expiry() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 2), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let group = |key: &str| node.context.group_of(slots::slot(key.as_bytes()));
        let keys =
            |number| (0..).map(|index| format!("{index}")).filter(move |key| group(key) == number);
        node.groups.get_mut(2).role = Role::Follower { leader: None };
        for key in keys(2).take(3 * LOOK_COUNT_MAX) {
            let (key, home) = (key.as_bytes(), Some((Location::default(), 0)));
            node.storage.store_mut().put(slots::slot(key), key, b"", 1, 1, home);
        }
        for key in keys(1).take(3) {
            assert_eq!(common::run(&node, &["SET", &key, "v", "PX", "1"]).await, Reply::OK);
        }
        let gone = async {
            while 3 * LOOK_COUNT_MAX < node.storage.store().len() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(10), gone).await.expect("they are deleted");
    });
}

/// Alone, with one shard, and so many keys of one `{tag}` that are long over; their names have so many bytes.
async fn node_with_overdue(count: usize, size: usize) -> Rc<Node> {
    let config = common::config(&common::cluster(1, 1), 0);
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    for key in (0..count).map(|index| format!("{{tag}}{index:size$}")) {
        let (key, home) = (key.as_bytes(), Some((Location::default(), 0)));
        node.storage.store_mut().put(slots::slot(key), key, b"", 1, 1, home);
    }
    node
}

/// Goal: one shard keeps up with as many keys as all of them do. Method: what one turn proposes, and whether it asks
/// for the next one.
#[test]
fn nothing_that_is_over_waits_for_the_next_round() {
    for (count, size, is_more) in [(4_000, 8, false), (100, 4_000, true)] {
        runtime::block_on(async {
            let node = node_with_overdue(count, size).await;
            assert_eq!(node.expiry.expire_keys(&mut ExpiryCursor::default()), is_more);
            let last = node.groups.get(1).expiring;
            while node.groups.get(1).machine.applied < last {
                runtime::yield_now().await;
            }
            assert!(is_more || node.storage.store().is_empty());
        });
    }
}

/// Goal: expiry does not rest while keys are over. Method: more of them than a round takes, twice over, since the node
/// does its own chores beside.
#[test]
fn expiry_rests_when_all_is_done() {
    runtime::block_on(async {
        let node = node_with_overdue(0, 0).await;
        for key in (0..200_000_u32).map(u32::to_le_bytes) {
            node.cache.store_mut().put(slots::slot(&key), &key, b"", 1, 1, None);
        }
        while node.expire(&mut ExpiryCursor::default()).await {}
        assert!(node.cache.store().is_empty());
    });
}

/// Goal: a node that stops while keys expire closes its log. Method: an append would end this very process.
#[test]
fn expiry_ends_with_its_node() {
    runtime::block_on(async {
        let node = node_with_overdue(10, 8).await;
        runtime::either(node.stop(), node.expire(&mut ExpiryCursor::default())).await;
        assert_eq!(node.storage.store().len(), 10);
    });
}

/// Goal: keys with long names end like others. Method: as many at once as one entry could never hold, with one
/// `{tag}`, so that they are one shard's, and with one deadline.
#[test]
fn long_names_end_in_several_entries() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let end_ms = (node.groups.get(1).time_ms() + 400).to_string();
        for index in 0..600 {
            let key = format!("{{tag}}{index}{}", "n".repeat(4_000));
            let set = ["SET", &key, "v", "PXAT", &end_ms];
            assert_eq!(common::run(&node, &set).await, Reply::OK);
        }
        let gone = async {
            while !node.storage.store().is_empty() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(10), gone).await.expect("they are deleted");
    });
}

/// Goal: deadlines that are not this node's to act on cost it one look a beat, and hold up no new one of its own.
/// Method: a shard whose time is an hour ahead makes all that the other has look due; then that one is followed, and
/// they are.
#[test]
fn the_deadlines_of_others_are_not_walked_again_and_again() {
    for is_ahead in [true, false] {
        runtime::block_on(async {
            let config = common::config(&common::cluster(1, 2), 0);
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let put = |number, name: &str, count, end_ms| {
                let keys = (0..).map(|index| format!("{name}{index}").into_bytes());
                for key in
                    keys.filter(|key| node.context.group_of(slots::slot(key)) == number).take(count)
                {
                    let home = Some((Location::default(), 0));
                    node.storage.store_mut().put(slots::slot(&key), &key, b"", 1, end_ms, home);
                }
            };
            let now = Moment::now();
            if is_ahead {
                node.groups.get_mut(1).clock.hear(now.wall_ms + 3_600_000, now.monotonic_us);
            } else {
                node.groups.get_mut(2).role = Role::Follower { leader: None };
            }
            put(2, "other", 20 * LOOK_COUNT_MAX, if is_ahead { now.wall_ms + 600_000 } else { 1 });
            let mut walk = ExpiryCursor::default();
            let busy_count = (0..60).filter(|_| node.expiry.expire_keys(&mut walk)).count();
            assert_eq!(busy_count, if is_ahead { 0 } else { 20 });
            while walk.round != Due::default() {
                node.expiry.expire_keys(&mut walk);
            }
            node.expiry.expire_keys(&mut walk);
            let own = if is_ahead { 2 } else { 1 };
            put(own, "own", 1, now.wall_ms);
            node.expiry.expire_keys(&mut walk);
            assert!(is_deleting(&node.groups.get(own)));
        });
    }
}

/// Goal: no more names are copied than an entry takes, and none while the last entry is on its way.
#[test]
fn a_look_takes_what_can_be_proposed() {
    runtime::block_on(async {
        let node = node_with_overdue(1_000, 4_000).await;
        let size = || {
            node.expiry.look_at_deadlines(Due::default(), 1, &node.expiry.times_of_led()).over[&1]
                .size
        };
        assert!((NAMES_SIZE_MAX - 4_005..=NAMES_SIZE_MAX).contains(&size()));
        assert!(node.expiry.expire_keys(&mut ExpiryCursor::default()));
        assert_eq!(size(), 0);
    });
}

/// Goal: what is evaluated behind a deletion finds the key over, though the wall clock is set back before that is applied.
/// Else it would come to nothing, and be overtaken by its connection's next write.
#[test]
fn time_does_not_go_back_behind_a_deletion() {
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
