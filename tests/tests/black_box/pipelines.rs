//! Pipelines keep their depth through every node: their commands share round trips and flushes.

use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::replicas::info;
use crate::resp::{Reply, Resp, words};

const DEPTH: usize = 400;
const COUNT: &str = "return redis.call('INCR', KEYS[1])";

/// Starts three nodes with the multi-master keyspace `merged`.
pub(crate) fn start_with_all_modes(temp: &TempDir) -> Cluster {
    let cluster = Cluster::start_small(&temp.path, 3);
    let port = cluster.port_of(1);
    let create =
        format!("keyspace create merged --replication multi-master --address 127.0.0.1:{port}");
    exits_with(0, run(&Vec::from_iter(create.split(' '))));
    cluster
}

/// Connects to a node once it serves all shards of a keyspace.
pub(crate) fn connect(cluster: &Cluster, node: u16, keyspace: &str) -> Resp {
    let mut client = cluster.connect(node);
    wait_until("the node serves the keyspace", || {
        client.ask(&format!("SELECT {keyspace}")) == Reply::Simple("OK".into())
            && matches!(client.ask("DBSIZE"), Reply::Integer(_))
    });
    client
}

/// Sends one pipeline. In a command, `COUNT` stands for that script.
fn pipeline(client: &mut Resp, lines: impl Iterator<Item = String>) -> Vec<String> {
    let word = |word: &str| Vec::from(if word == "COUNT" { COUNT } else { word });
    let commands = Vec::from_iter(lines.map(|line| line.split(' ').map(word).collect()));
    client.pipeline(&commands).unwrap().into_iter().map(words).collect()
}

/// Sends `DEPTH` rounds of commands as one pipeline, and checks the last reply of each round. One at a time,
/// each round would take a flush, or in memory a forward.
#[track_caller]
fn assert_deep(
    client: &mut Resp,
    counter: &str,
    round: impl Fn(usize) -> String,
    expected: impl Fn(usize) -> String,
) {
    let before = info(client, counter);
    let lines = (0..DEPTH).flat_map(|n| Vec::from_iter(round(n).split("; ").map(String::from)));
    let replies = pipeline(client, lines);
    let last = replies.chunks(replies.len() / DEPTH).map(|round| round.last().unwrap().clone());
    assert_eq!(Vec::from_iter(last), Vec::from_iter((0..DEPTH).map(expected)), "{}", round(0));
    let used = info(client, counter) - before;
    // The forwards of transactions over all shards of a cache depend on the machine's load, so
    // `cargo sim bench costs` counts that case.
    let depends_on_load = counter == "forwarded" && round(0).contains("user:");
    let is_deep = used < DEPTH as u64 / 3 || depends_on_load;
    assert!(is_deep, "{used} {counter} for {DEPTH} times `{}`", round(0));
}

#[test]
#[ignore = "ci"]
fn pipelines_share_round_trips_and_flushes_through_every_node_in_every_mode() {
    let temp = TempDir::new();
    let cluster = start_with_all_modes(&temp);
    let own = |n: usize| n.to_string();
    let next = |n: usize| (n + 1).to_string();
    for node in 1..=3 {
        for (keyspace, counter) in [("default", "flushes"), ("shared", "forwarded")] {
            let client = &mut connect(&cluster, node, keyspace);
            client.ask("FLUSHDB");
            assert_deep(client, counter, |_| "HINCRBY views page 1".into(), next);
            assert_deep(client, counter, |n| format!("RPUSH jobs {n}"), next);
            assert_deep(client, counter, |_| "LPOP jobs".into(), own);
            assert_deep(client, counter, |_| "INCR hits; GET hits".into(), next);
            assert_deep(client, counter, |_| "MULTI; INCR total; EXEC".into(), next);
            assert_deep(client, counter, |_| "EVAL COUNT 1 calls".into(), next);
            assert_deep(
                client,
                counter,
                |n| format!("EVAL COUNT 1 user:{n}; GET user:{n}"),
                |_| own(1),
            );
        }
        let client = &mut connect(&cluster, node, "default");
        assert_deep(client, "flushes", |n| format!("SET page:{n} {n}; GET page:{n}"), own);
        let client = &mut connect(&cluster, node, "merged");
        assert_deep(
            client,
            "flushes",
            |n| format!("SET cart {n}; PEXPIRE cart 900000; GET cart"),
            own,
        );
        assert_deep(
            client,
            "flushes",
            |n| format!("SET cart {n}; DEL cart; EXISTS cart"),
            |_| own(0),
        );
        assert_eq!(client.ask("GET cart"), Reply::Null);
        assert_a_failure_affects_no_other_command(&cluster, node);
        assert_scripts_publish_in_order(&cluster, node);
    }
}

fn assert_a_failure_affects_no_other_command(cluster: &Cluster, node: u16) {
    for keyspace in ["default", "shared"] {
        let client = &mut connect(cluster, node, keyspace);
        client.ask("DEL counter");
        client.call(&[b"SET", b"{counter}large", &[b'x'; 1_000_000]]).unwrap();
        // The last one fails a whole transaction, because its reply is too large.
        let too_large = format!("MGET{}", " {counter}large".repeat(16));
        for failing in ["LPOP counter", "EVAL error() 1 counter", &too_large] {
            let first: usize = words(client.ask("INCR counter")).parse().unwrap();
            let line = |n| if n == 10 { failing.to_owned() } else { "INCR counter".to_owned() };
            let mut replies = pipeline(client, (0..21).map(line));
            assert!(replies.remove(10).starts_with("Error"), "{keyspace}: {failing}");
            assert_eq!(replies, Vec::from_iter((1..=20).map(|n| (first + n).to_string())));
        }
    }
}

fn assert_scripts_publish_in_order(cluster: &Cluster, node: u16) {
    let mut subscriber = cluster.connect(1);
    let mut client = cluster.connect(node);
    subscriber.ask("SUBSCRIBE events");
    wait_until("the node knows of the subscriber", || {
        client.ask("PUBLISH events first") == Reply::Integer(1)
    });
    let script = "redis.call('INCR',KEYS[1]);redis.call('PUBLISH','events',ARGV[1])";
    pipeline(&mut client, (0..100).map(|n| format!("EVAL {script} 1 sender:{} {n}", n % 7)));
    let messages = std::iter::repeat_with(|| words(subscriber.reply().unwrap()));
    let numbered = messages.filter(|message| !message.ends_with("first")).take(100);
    assert_eq!(
        Vec::from_iter(numbered),
        Vec::from_iter((0..100).map(|n| format!("message events {n}")))
    );
}
