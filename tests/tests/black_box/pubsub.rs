//! Pub/sub, notifications and client tracking across nodes, and their limits. The differential test
//! checks the replies, and the simulator checks them under faults.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::binary::{TempDir, run, signal};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::primary_replica::{restart, select, wait_until_settled};
use crate::resp::{Reply, Resp, check};
use crate::scripts::eval;
use crate::standalone::Standalone;
use crate::transactions::exec;

/// Returns the words of a subscriber's next message.
pub(crate) fn next_message(subscriber: &mut Resp) -> String {
    words(&subscriber.reply().unwrap())
}

fn words(reply: &Reply) -> String {
    match reply {
        Reply::Array(parts) => Vec::from_iter(parts.iter().map(words)).join(" "),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => format!("{other:?}"),
    }
}

pub(crate) fn redirect_tracking(tracker: &mut Resp, subscriber: &mut Resp, options: &str) {
    // A shard's first leader empties the caches. This read waits for all of them.
    tracker.ask("DBSIZE");
    let Reply::Integer(id) = subscriber.ask("CLIENT ID") else { panic!() };
    check(subscriber, "SUBSCRIBE __redis__:invalidate", "Integer(1)");
    check(tracker, &format!("CLIENT TRACKING ON REDIRECT {id}{options}"), "OK");
}

#[test]
#[ignore = "ci"]
fn notifications_and_messages_reach_another_node() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &[SPREAD_CACHE]);
    an_expiry_on_any_node_is_notified_once(&cluster);
    wait_until("the pattern subscriber is forgotten", || {
        cluster.connect(1).ask("PUBLISH news m") == Reply::Integer(0)
    });
    // This kills a node.
    a_burst_reaches_another_node_whole_and_in_order(&cluster);
}

fn a_burst_reaches_another_node_whole_and_in_order(cluster: &Cluster) {
    let [publisher, subscriber] = &mut [1, 2].map(|node| cluster.connect(node));
    check(subscriber, "SUBSCRIBE news", "Integer(1)");
    check(publisher, "PUBSUB NUMSUB news", "Integer(1)");
    let message = |number: usize| format!("{number:010000}");
    let publish = |number| ["PUBLISH", "news", &message(number)].map(Vec::from).to_vec();
    let replies = publisher.pipeline(&Vec::from_iter((0..2000).map(publish))).unwrap();
    for (number, reply) in replies.into_iter().enumerate() {
        assert_eq!(reply, Reply::Integer(1));
        assert!(next_message(subscriber).ends_with(&message(number)), "{number}");
    }
    check(publisher, "MULTI", "OK");
    (0..15)
        .for_each(|_| check(publisher, &format!("PUBLISH news {}", "m".repeat(1 << 20)), "QUEUED"));
    check(publisher, "EXEC", "Integer(1)");
    (0..15).for_each(|_| assert!(next_message(subscriber).ends_with('m')));
    cluster.kill_node(2);
    wait_until("the subscriber is forgotten", || {
        publisher.ask("PUBLISH news m") == Reply::Integer(0)
    });
}

#[test]
#[ignore = "ci"]
fn a_subscriber_that_does_not_read_is_disconnected() {
    let node = Standalone::start(&[]);
    let [publisher, subscriber] = &mut [(); 2].map(|()| node.connect());
    check(subscriber, &format!("SUBSCRIBE {}", "c".repeat(5000)), "at most 4128");
    let patterns: String = (0..5000).map(|number| format!(" {number}")).collect();
    check(subscriber, &format!("PSUBSCRIBE{patterns}"), "4096 patterns");
    let patterns: String = (0..9).map(|number| format!(" *{number:01000}")).collect();
    check(subscriber, &format!("PSUBSCRIBE{patterns}"), "8192 bytes");
    check(subscriber, "SUBSCRIBE news", "Integer(1)");
    check(publisher, "CLIENT KILL TYPE normal", "Integer(0)");
    check(publisher, &format!("PUBLISH news {}", "m".repeat(5 << 20)), "at most 4194304");
    let publish = format!("PUBLISH news {}", "m".repeat(1 << 20));
    let count = (0..100).take_while(|_| publisher.ask(&publish) == Reply::Integer(1)).count();
    assert!((31..100).contains(&count), "{count}");
}

fn an_expiry_on_any_node_is_notified_once(cluster: &Cluster) {
    let [writer, subscriber] = &mut [1, 2].map(|node| cluster.connect(node));
    check(subscriber, "CONFIG SET notify-keyspace-events Ex", "OK");
    check(subscriber, "PSUBSCRIBE *", "Integer(1)");
    for database in [2, 0] {
        check(writer, &format!("SELECT {database}"), "OK");
        for key in 0..12 {
            check(writer, &format!("PSETEX {key} 20 value"), "OK");
            // Half of the keys are replaced before they are deleted.
            while key % 2 == 0 && writer.ask(&format!("SETNX {key} new")) == Reply::Integer(0) {}
            let expected = format!("pmessage * __keyevent@{database}__:expired {key}");
            assert_eq!(next_message(subscriber), expected);
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_subscriber_gets_every_notification_or_is_disconnected() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    let admin = &mut select(&cluster, 1, "shared");
    check(admin, "EVENKEEL KEYSPACE CREATE raft NUMBER 40 REPLICATION raft SHARDS 6", "OK");
    wait_until_settled(admin);
    wait_until("the keyspace is ready", || {
        select(&cluster, 1, "raft").ask("DBSIZE") == Reply::Integer(0)
    });
    cluster.balance();
    check(admin, "CONFIG SET notify-keyspace-events E$", "OK");

    a_transfer_of_leadership_disconnects_nobody(&cluster);

    // Keyspace 1 is on this node alone, and the class `K` is off.
    let mut unconcerned =
        ["news*", "__keyevent@1__:*", "__keyspace@0__:*"].map(|it| subscribe(&cluster, it));
    a_killed_node_loses_no_notification_unnoticed(&cluster);
    unconcerned.iter_mut().for_each(|subscriber| check(subscriber, "PING", "Array"));

    wait_until("a subscriber stays connected while the node is down", || {
        let mut subscriber = subscribe(&cluster, "__keyevent@*");
        subscriber.set_timeout(Duration::from_millis(2500));
        subscriber.reply().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    });
}

fn subscribe(cluster: &Cluster, pattern: &str) -> Resp {
    let mut subscriber = cluster.connect(1);
    check(&mut subscriber, &format!("PSUBSCRIBE {pattern}"), "Integer(1)");
    subscriber
}

fn a_transfer_of_leadership_disconnects_nobody(cluster: &Cluster) {
    let subscriber = &mut subscribe(cluster, "__keyevent@0__:set");
    let writer = &mut select(cluster, 1, "default");
    let address = format!("127.0.0.1:{}", cluster.port_of(1));
    for node in ["node-1", "node-2"] {
        wait_until("the leadership is transferred", || {
            run(&["cluster", "transfer-leader", "0", node, "--address", &address]).code == Some(0)
        });
        check(writer, &format!("SET {node} 1"), "OK");
        assert!(next_message(subscriber).ends_with(node));
    }
}

fn a_killed_node_loses_no_notification_unnoticed(cluster: &Cluster) {
    const WRITER_COUNT: usize = 4;
    let numbers = [0, 2, 40];
    let subscribers = numbers.map(|it| subscribe(cluster, &format!("__keyevent@{it}__:set")));
    let round_count = AtomicUsize::new(0);
    let write = |number: u8, writer: usize| {
        let mut client = select(cluster, 1, &number.to_string());
        let mut acknowledged = Vec::new();
        while cluster.node_process_id(2).is_some() {
            let keys =
                Vec::from_iter((0..50).map(|it| format!("{writer}:{}", acknowledged.len() + it)));
            let replies = client.ask_all(keys.iter().map(|key| format!("SET {key} 1")));
            assert!(replies.iter().all(|reply| matches!(reply, Reply::Simple(_))), "{replies:?}");
            acknowledged.extend(keys);
            round_count.fetch_add(1, Ordering::Relaxed);
        }
        acknowledged
    };

    let written = std::thread::scope(|scope| {
        let writers = numbers.map(|number| {
            Vec::from_iter((0..WRITER_COUNT).map(|it| scope.spawn(move || write(number, it))))
        });
        wait_until("the writers are busy", || 50 < round_count.load(Ordering::Relaxed));
        cluster.kill_node(2);
        writers.map(|all| BTreeSet::from_iter(all.into_iter().flat_map(|it| it.join().unwrap())))
    });

    let deadline = Instant::now() + Duration::from_secs(20);
    for ((number, mut subscriber), mut missing) in numbers.into_iter().zip(subscribers).zip(written)
    {
        subscriber.set_timeout(deadline.duration_since(Instant::now()));
        while !missing.is_empty() {
            match subscriber.reply() {
                Ok(message) => missing.remove(words(&message).rsplit(' ').next().unwrap()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    panic!(
                        "the subscriber of keyspace {number} is connected, but lacks {missing:?}"
                    )
                }
                Err(_) => break,
            };
        }
    }
}

#[test]
#[ignore = "ci"]
fn every_way_in_which_a_key_ends_invalidates_it() {
    let node = Standalone::start(&[]);
    let [tracker, subscriber, writer] = &mut [(); 3].map(|()| node.connect());
    redirect_tracking(tracker, subscriber, "");
    let small = "MEMORY-MAX 2000000 EVICTION lru";
    for mode in
        ["raft PARTITIONER range", &format!("local {small}"), &format!("primary-replica {small}")]
    {
        check(tracker, &format!("EVENKEEL KEYSPACE CREATE own REPLICATION {mode}"), "OK");
        check(tracker, "SELECT own", "OK");
        let evict = &Vec::from_iter((0..2000).map(|it| format!("SETRANGE {it} 4000 x"))).join(";");
        for commands in ["PING", evict, "FLUSHDB", "FLUSHALL", "EVENKEEL KEYSPACE DROP own"] {
            if commands == evict && !mode.contains(small) {
                continue;
            }
            let set = format!("PSETEX key {} 1", if commands == "PING" { 1000 } else { 900_000 });
            wait_until("the keyspace is ready", || matches!(tracker.ask(&set), Reply::Simple(_)));
            check(tracker, "EXISTS key", "Integer(1)");
            check(writer, "SELECT own", "OK");
            commands.split(';').for_each(|command| drop(writer.ask(command)));
            if commands == evict {
                check(writer, "EXISTS key", "Integer(0)");
            }
            let message = format!("{:?}", subscriber.reply());
            assert!(message.starts_with("Ok(Array"), "{mode}, {commands:.20}: {message}");
        }
    }
    check(tracker, "EVENKEEL KEYSPACE CREATE any REPLICATION multi-master", "OK");
    check(tracker, "SELECT any", "OK");
    check(tracker, "GET key", "does not work in a multi-master keyspace");
}

#[test]
#[ignore = "ci"]
fn a_key_stays_tracked_if_a_redirected_invalidation_overtakes_its_read() {
    let node = Standalone::start(&[]);
    let [tracker, subscriber] = &mut [(); 2].map(|()| node.connect());
    redirect_tracking(tracker, subscriber, "");
    let words = |line: &str| line.split(' ').map(Vec::from).collect();
    tracker.pipeline(&["SET key 1", "GET key"].map(words)).unwrap();
    next_message(subscriber);
    check(tracker, "SET key 2", "OK");
    assert_eq!(next_message(subscriber), "message __redis__:invalidate key");
}

#[test]
#[ignore = "ci"]
fn messages_keep_their_order_and_subscriptions_survive_a_restart() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    scripts_and_transactions_of_all_nodes_publish_in_the_order_of_their_commits(&cluster);
    a_restarted_node_learns_more_subscriptions_than_fit_into_a_frame(&cluster);
}

fn scripts_and_transactions_of_all_nodes_publish_in_the_order_of_their_commits(cluster: &Cluster) {
    let subscriber = &mut select(cluster, 1, "shared");
    wait_until_settled(subscriber);
    check(subscriber, "SUBSCRIBE news", "Integer(1)");
    for keyspace in ["default", "shared"] {
        std::thread::scope(|scope| {
            for index in 0..6 {
                let mut client = select(cluster, 1 + index % 3, keyspace);
                scope.spawn(move || (0..20).for_each(|round| match round % 4 {
                    0 => exec(&mut client, &format!("RPUSH {{t}}a {index}; PUBLISH news {index}; SET b 1"), "Array"),
                    1 => exec(&mut client, &format!("RPUSH {{t}}a {index}; PUBLISH news {index}"), "Array"),
                    _ => eval(&mut client, &format!("redis.call('publish', 'news', {index}) redis.call('rpush', KEYS[1], {index})"), "Null"),
                }));
            }
        });
        let reader = &mut select(cluster, 1, keyspace);
        reader.send("LRANGE {t}a 0 -1");
        for index in next_message(reader).split(' ') {
            assert_eq!(next_message(subscriber), format!("message news {index}"), "{keyspace}");
        }
    }
}

fn a_restarted_node_learns_more_subscriptions_than_fit_into_a_frame(cluster: &Cluster) {
    let subscriber = &mut cluster.connect(1);
    for first in (0..5000).step_by(1000) {
        let names = (first..first + 1000).map(|it| format!(" {it:04000}"));
        check(subscriber, &format!("SUBSCRIBE{}", String::from_iter(names)), "Integer");
        (1..1000).for_each(|_| drop(subscriber.reply()));
    }
    check(&mut cluster.connect(1), "BLPOP q 0.01", "Null");
    signal(cluster.node_process_id(2).unwrap(), "TERM");
    wait_until("the node has stopped", || cluster.node_process_id(2).is_none());
    let _process = restart(cluster, 2);
    let publisher = &mut cluster.connect(2);
    for number in [4999, 2500, 0] {
        wait_until("the subscription is known", || {
            publisher.ask(&format!("PUBLISH {number:04000} m")) == Reply::Integer(1)
        });
    }
    assert!(next_message(subscriber).ends_with("4999 m"));
}

#[test]
fn noloop_hides_only_own_writes_and_scripts_are_tracked_by_their_reads() {
    let node = Standalone::start(&["cluster.shards=4"]);
    node.connect().ask("DBSIZE");
    for (keyspace, options) in
        [(0, " NOLOOP"), (1, " NOLOOP"), (2, " NOLOOP"), (0, " NOLOOP BCAST")]
    {
        let [tracker, subscriber, other] = &mut [(); 3].map(|()| {
            let mut client = node.connect();
            check(&mut client, &format!("SELECT {keyspace}"), "OK");
            client
        });
        redirect_tracking(tracker, subscriber, options);
        check(tracker, "MGET a b", "Array");
        check(tracker, "MSET a 1 b 1", "OK");
        exec(tracker, "INCR a; GET a", "Array([Integer(2), Bulk([50])])");
        eval(tracker, "redis.call('incr', 'c') redis.call('get', 'c')", "Null");
        for key in ["c", "a"] {
            check(other, &format!("INCR {key}"), "Integer");
            assert_eq!(next_message(subscriber), format!("message __redis__:invalidate {key}"));
        }
    }
}
