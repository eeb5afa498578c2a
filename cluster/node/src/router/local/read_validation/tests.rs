use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::server::Node;

/// Goal: of a key that was shelved at the first look, only a later write or deletion is news.
#[test]
fn what_was_shelved_is_news_if_it_was_written_since() {
    let now = [10, 11, ABSENT | 10, ABSENT | 11].map(Version::Is);
    assert_eq!(now.map(|now| now.may_differ_from(Version::AsOf(10))), [false, true, false, true]);
    let earlier = [Version::AsOf(10), Version::AsOf(9), Version::Is(3)];
    assert_eq!(earlier.map(|then| Version::AsOf(10).may_differ_from(then)), [false, true, true]);
}

/// Goal: an answer is news if a key was written meanwhile, or is over, though it is still there; and always if it
/// is about all keys. Method: what was seen before is held against a node that has gone on.
#[test]
fn what_has_changed_is_news() {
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
            Request::new(1, Task::Command(OwnedCommand::of(&words)))
        };
        common::run(&node, &["MSET", "a", "1", "b", "1"]).await;
        let (both, all) = (read(&["MGET", "a", "b"]), read(&["DBSIZE"]));
        let (seen, of_all) = (local.look(&both), local.look(&all));
        assert!(!local.has_changed_since(&both, &seen) && local.has_changed_since(&all, &of_all));
        common::run(&node, &["SET", "b", "2"]).await;
        assert!(local.has_changed_since(&both, &seen));

        common::run(&node, &["SET", "b", "3", "PX", "20"]).await;
        let seen = local.look(&both);
        assert!(!local.has_changed_since(&both, &seen));
        while common::run(&node, &["GET", "b"]).await != Reply::Null {}
        assert!(local.has_changed_since(&both, &seen), "it need not be deleted yet");

        let absent = read(&["GET", "c"]);
        let seen = local.look(&absent);
        common::run(&node, &["SET", "c", "1"]).await;
        common::run(&node, &["DEL", "c"]).await;
        assert!(
            local.has_changed_since(&absent, &seen),
            "a read behind it may have seen it in between"
        );
    });
}
