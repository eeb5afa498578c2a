//! A stall or an overload makes replies late. Only a lost quorum makes them errors.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::binary::{TempDir, signal};
use crate::cluster::{Cluster, wait_until};
use crate::pipelines::connect;
use crate::resp::{Reply, Resp, check};

/// Much shorter than the stalls and queues of these tests.
const SHORT_TIMEOUT: &str = "--set=cluster.request_timeout_ms=600";

fn start(temp: &TempDir) -> Cluster {
    let arguments = [SHORT_TIMEOUT, "--set=cluster.shards=4", "--set=listen.redis=null"];
    Cluster::start_with(&temp.path, 3, &arguments)
}

/// Counts in two keys of different shards with one transaction, until `is_done`.
fn count_in_two_shards(mut client: Resp, worker: usize, total: &AtomicUsize, is_done: &AtomicBool) {
    let lines =
        ["MULTI".into(), format!("INCR a:{worker}"), format!("INCR b:{worker}"), "EXEC".into()];
    for count in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let reply = client.ask_all(lines.iter().cloned()).pop().unwrap();
        assert_eq!(reply, Reply::Array(vec![Reply::Integer(count); 2]));
        total.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "ci"]
fn a_stall_of_the_own_node_fails_no_transaction_and_a_lost_quorum_is_reported() {
    let temp = TempDir::new();
    let cluster = start(&temp);
    let process = |node| cluster.node_process_id(node).unwrap();
    let total = &AtomicUsize::new(0);
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..8).map(|worker| {
            let client = connect(&cluster, 1, "default");
            scope.spawn(move || count_in_two_shards(client, worker, total, is_done))
        }));
        let wait_for_commits = || {
            let wanted = total.load(Ordering::Relaxed) + 40;
            wait_until("transactions commit", || {
                wanted < total.load(Ordering::Relaxed) || workers.iter().any(|it| it.is_finished())
            });
        };
        wait_for_commits();
        signal(process(1), "STOP");
        thread::sleep(Duration::from_secs(2));
        signal(process(1), "CONT");
        wait_for_commits();
        is_done.store(true, Ordering::Relaxed);
    });

    // With a quorum, the node would try for longer than this client waits.
    let mut clients = ["default", "shared"].map(|keyspace| connect(&cluster, 1, keyspace));
    [2, 3].into_iter().for_each(|node| cluster.kill_node(node));
    for client in &mut clients {
        client.set_timeout(Duration::from_secs(20));
        wait_until("the leases have ended", || matches!(client.ask("GET a:0"), Reply::Error(_)));
        check(client, "GET a:0", "CLUSTERDOWN");
        let replies =
            client.pipeline(&vec![vec![b"LPOP".to_vec(), b"jobs".to_vec()]; 100]).unwrap();
        assert!(replies.iter().all(|reply| matches!(reply, Reply::Error(_))));
    }
}

#[test]
#[ignore = "ci"]
fn every_client_of_a_crowd_gets_a_large_value() {
    let temp = TempDir::new();
    let cluster = start(&temp);
    let page = vec![b'p'; 2_000_000];
    for keyspace in ["shared", "default"] {
        let mut clients = Vec::from_iter((0..150).map(|n| connect(&cluster, 1 + n % 3, keyspace)));
        assert_eq!(clients[0].call(&[b"SET", b"page", &page]).unwrap(), Reply::Simple("OK".into()));
        clients.iter_mut().for_each(|client| client.send("GET page"));
        thread::scope(|scope| {
            for client in &mut clients {
                scope.spawn(|| match client.reply().unwrap() {
                    Reply::Bulk(value) => assert!(value == page),
                    other => panic!("{keyspace}: {other:?}"),
                });
            }
        });
    }
}
