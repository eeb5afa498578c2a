use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::command::OwnedInvocation;
use crate::common;
use crate::server::Node;

#[test]
fn a_spilled_key_has_changed_only_if_written_since() {
    let now = [10, 11, ABSENT | 10, ABSENT | 11].map(Version::Exact);
    assert_eq!(now.map(|now| now.may_differ_from(Version::AsOf(10))), [false, true, false, true]);
    let earlier = [Version::AsOf(10), Version::AsOf(9), Version::Exact(3)];
    assert_eq!(earlier.map(|then| Version::AsOf(10).may_differ_from(then)), [false, true, true]);
}

/// A write, an expiry, or a creation followed by a deletion counts as a change. A command over all
/// keys always counts as changed.
#[test]
fn writes_and_expiries_invalidate_a_read_set() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let local = LocalExecutor::new(
            &node.context,
            &node.storage,
            &node.groups,
            &node.leader,
            &node.fetcher,
            &node.backups,
        );
        let read = |words: &[&str]| {
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            Request::new(1, Task::Command(OwnedInvocation::of(&words)))
        };
        common::run(&node, &["MSET", "a", "1", "b", "1"]).await;
        let both = read(&["MGET", "a", "b"]);
        let all = read(&["DBSIZE"]);
        let read_set = local.current_read_set(&both);
        let all_read_set = local.current_read_set(&all);
        assert!(
            !local.has_changed_since(&both, &read_set)
                && local.has_changed_since(&all, &all_read_set)
        );
        common::run(&node, &["SET", "b", "2"]).await;
        assert!(local.has_changed_since(&both, &read_set));

        common::run(&node, &["SET", "b", "3", "PX", "2000"]).await;
        let read_set = local.current_read_set(&both);
        assert!(!local.has_changed_since(&both, &read_set));
        while common::run(&node, &["GET", "b"]).await != Reply::Null {
            runtime::sleep(std::time::Duration::from_millis(1)).await;
        }
        assert!(
            local.has_changed_since(&both, &read_set),
            "expiry counts even before the deletion"
        );

        let absent = read(&["GET", "c"]);
        let read_set = local.current_read_set(&absent);
        common::run(&node, &["SET", "c", "1"]).await;
        common::run(&node, &["DEL", "c"]).await;
        assert!(
            local.has_changed_since(&absent, &read_set),
            "a later read may have seen the key in between"
        );
    });
}
