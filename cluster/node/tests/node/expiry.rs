//! Keyspace-wide commands while keys are expiring.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::common;
use crate::common::slow::SlowDisk;

/// Simulated latency of a disk write.
const COMMIT_LATENCY: Duration = Duration::from_millis(100);

/// Makes the disk release its writes once per `COMMIT_LATENCY`. Returns a counter of the releases.
fn slow_down(mut disk: SlowDisk) -> Rc<Cell<u32>> {
    let commits = Rc::new(Cell::new(0));
    let count = Rc::clone(&commits);
    drop(runtime::spawn(async move {
        loop {
            disk.hold(false);
            runtime::sleep(COMMIT_LATENCY).await;
            disk.release();
            count.set(count.get() + 1);
        }
    }));
    commits
}

/// `DBSIZE` and `SCAN` finish within a few commits, even if commits are slow and keys keep
/// expiring. One key expires every 3 ms for three seconds.
#[test]
fn dbsize_and_scan_finish_while_keys_keep_expiring() {
    runtime::block_on(async {
        let disk = SlowDisk::default();
        let cluster = common::cluster(1, 1);
        let node = Node::start(common::config(&cluster, 0), Box::new(disk.clone())).await.unwrap();
        common::serving(&[&node]).await;
        for number in 0..1_000 {
            let key = format!("k{number}");
            let ttl_ms = (200 + 3 * number).to_string();
            assert_eq!(common::run(&node, &["SET", &key, "v", "PX", &ttl_ms]).await, Reply::OK);
        }
        let commits = slow_down(disk);
        runtime::sleep(4 * COMMIT_LATENCY).await;
        for words in [&["DBSIZE"][..], &["SCAN", "0", "COUNT", "2000"]] {
            let before = commits.get();
            let reply = common::run(&node, words).await;
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
            assert!(
                commits.get() <= before + 4,
                "{words:?} waited for {} commits",
                commits.get() - before
            );
        }
    });
}
