//! The order of blocked clients and of their keys across nodes.

use crate::binary::{TempDir, signal};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::collections::wait_for_blocked;
use crate::http;
use crate::primary_replica::{select, wait_until_settled};
use crate::pubsub::next_message;
use crate::resp::{Resp, check};
use crate::transactions::exec;

/// Blocks two clients on each node in turn. Each read follows the client's query to the key's leader.
fn block_six(cluster: &Cluster, keyspace: &str, command: &str) -> [Resp; 6] {
    [0, 1, 2, 3, 4, 5].map(|index| {
        let [mut worker, mut other] = [(); 2].map(|()| select(cluster, 3 - index % 3, keyspace));
        worker.send(command);
        wait_for_blocked(&mut other, (1 + index / 3).into());
        other.ask("EXISTS q");
        worker
    })
}

#[test]
#[ignore = "ci"]
fn clients_of_all_nodes_are_served_by_arrival_and_from_their_first_key() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &["--set", "cluster.shards=4", SPREAD_CACHE]);
    wait_until_settled(&mut select(&cluster, 1, "shared"));
    for keyspace in ["default", "shared"] {
        let producer = &mut select(&cluster, 1, keyspace);
        for (pop, push) in [
            ("BLPOP a q 0", "RPUSH q job#"),
            ("BLMOVE q c LEFT LEFT 0", "RPUSH q job#"),
            ("BZMPOP 0 1 q MIN", "ZADD q 1 job#"),
            ("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS q >", "XADD q * f job#"),
        ] {
            if pop.starts_with('X') {
                check(producer, "XGROUP CREATE q g 0 MKSTREAM", "OK");
            }
            let mut workers = block_six(&cluster, keyspace, pop).into_iter();
            let mut number = 0..;
            for count in [1, 1, 3, 1] {
                let pushes =
                    number.by_ref().take(count).map(|it| push.replace('#', &it.to_string()));
                exec(producer, &Vec::from_iter(pushes).join(";"), "Array");
                workers
                    .by_ref()
                    .take(count)
                    .for_each(|mut it| assert!(next_message(&mut it).contains("job"), "{pop}"));
            }
        }
        // A consumer that arrives together with an entry does not overtake one that waits.
        let read = |name| format!("XREADGROUP GROUP g c{name} COUNT 1 BLOCK 0 STREAMS q >");
        let mut waiting = select(&cluster, 1, keyspace);
        waiting.send(&read(0));
        for round in 1..=30 {
            let [mut other, mut late] = [(); 2].map(|()| select(&cluster, 1, keyspace));
            wait_for_blocked(&mut other, 1);
            other.ask("EXISTS q");
            late.send(&read(round));
            check(producer, &format!("XADD q * f job{round}"), "Bulk");
            assert!(next_message(&mut waiting).ends_with(&format!("job{round}")));
            waiting = late;
        }
        drop(waiting);
        for round in 0..30 {
            let mut worker = select(&cluster, 1 + round % 3, keyspace);
            worker.send("BRPOP a none b 0");
            exec(producer, "LPUSH b bulk; LPUSH a urgent", "Array");
            assert_eq!(next_message(&mut worker), "a urgent");
            check(producer, "DEL b", "Integer(1)");
        }
        check(producer, "BLPOP a q c 0", "WRONGTYPE");
    }
}

#[test]
#[ignore = "ci"]
fn a_stopping_node_closes_the_connection_of_a_blocked_client() {
    let dir = TempDir::new();
    let cluster = Cluster::start(&dir.path, 1);
    let mut worker = cluster.connect(1);
    worker.send("BLPOP q 0");
    wait_for_blocked(&mut cluster.connect(1), 1);
    signal(cluster.node_process_id(1).unwrap(), "TERM");
    assert_eq!(worker.reply().ok(), None);
}

#[test]
#[ignore = "ci"]
fn a_pop_does_not_time_out_beside_an_element_that_a_stalled_client_was_granted() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &["--set=cluster.shards=1"]);
    let leads =
        |node: &u16| http::get(cluster.http_port_of(*node), "/readyz?scope=leader").status == 200;
    let mut leader = None;
    wait_until("a node leads", || {
        leader = (1..=3).find(leads);
        leader.is_some()
    });
    let [leader, other] = [leader.unwrap(), leader.unwrap() % 3 + 1];

    let [mut stalled, mut observer] = [(); 2].map(|()| cluster.connect(other));
    stalled.send("BLPOP q 0");
    wait_for_blocked(&mut observer, 1);
    observer.ask("EXISTS q");

    let mut client = cluster.connect(leader);
    let process = cluster.node_process_id(other).unwrap();
    signal(process, "STOP");
    client.ask("RPUSH q job");
    client.send("BLPOP q 0.01");
    let popped = next_message(&mut client);
    signal(process, "CONT");
    assert_eq!(popped, "q job");
}
