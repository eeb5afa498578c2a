//! The limits of collections, blocking pops, and their use with other features. The differential test and
//! the simulator check the replies.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::process::Command;

use serde_json::json;

use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, incompressible, run};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::http::request;
use crate::programs::{output_of, python_program};
use crate::resp::{Reply, Resp, check};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;
use crate::transactions::exec;

const READS: [(&str, &str); 4] = [
    ("HSET", "HGETALL KEY"),
    ("RPUSH", "LRANGE KEY 0 -1"),
    ("SADD", "SMEMBERS KEY"),
    ("ZADD", "ZRANGE KEY 0 -1 WITHSCORES"),
];

/// Returns arguments that suit each of the commands in `READS`.
fn pairs(numbers: Range<usize>, size: usize) -> String {
    numbers.map(|it| format!(" {it}.5 {it:x>size$}")).collect()
}

pub(crate) fn wait_for_blocked(client: &mut Resp, count: usize) {
    wait_until("the clients are blocked", || {
        let Reply::Bulk(list) = client.ask("CLIENT LIST") else { return false };
        String::from_utf8_lossy(&list).matches("flags=b").count() == count
    });
}

#[test]
#[ignore = "ci"]
fn each_mode_has_its_size_limit() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    create(client, "raft", "raft DEFAULT-TTL-MS 900000");
    create(client, "ranges", "raft PARTITIONER range");
    create(client, "any", "multi-master");
    for (keyspace, is_large) in
        [("default", true), ("raft", true), ("cache", true), ("shared", true), ("ranges", false)]
    {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, &format!("HSET h{}", pairs(0..900, 1000)), "Integer(900)");
        check(
            client,
            &format!("HSET h{}", pairs(900..3000, 1000)),
            if is_large { "2100" } else { "with the range partitioner" },
        );
        check(
            client,
            &format!("HSET h{}", pairs(0..9900, 1000)),
            if is_large { "6900" } else { "Error" },
        );
        check(client, "HLEN h", if is_large { "9900" } else { "900" });
        check(client, "PERSIST h", &format!("Integer({})", u8::from(keyspace == "raft")));
        check(client, "HRANDFIELD h -9999999999", "use a scan");
        check(client, "HRANDFIELD h -20000 WITHVALUES", "use a scan");
        check(client, "GET h", "WRONGTYPE");
        check(client, "DBSIZE", "Integer(1)");
        assert_eq!(client.ask("KEYS *"), Reply::Array(vec![client.ask("RANDOMKEY")]));
    }
    check(client, "SADD s 10 9 -1.5", "Integer(3)");
    assert_eq!(client.ask("SORT s DESC LIMIT 1 1"), Reply::Array(vec![Reply::Bulk("9".into())]));
    assert_eq!(
        client.ask("SORT s BY w* GET # LIMIT 0 1"),
        Reply::Array(vec![Reply::Bulk("-1.5".into())])
    );
    check(client, "EVENKEEL KEYSPACE SPLIT ranges g", "OK");
    check(client, "KEYRANGE - + WITHVALUES", "Null");
    check(client, "HLEN h", "900");
    check(client, "SELECT any", "OK");
    check(client, "BLPOP a 0", "BLPOP needs consensus");
    check(client, "PFADD a b", "PFADD needs consensus");
    check(client, "FCALL a 0", "functions are not supported");
}

#[test]
#[ignore = "ci"]
fn large_collections_work_in_transactions_and_scripts_across_shards() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let largest = incompressible(1, 1 << 20);
    check(client, &format!("ZADD a{}", pairs(0..2000, 50)), "2000");
    check(client, "ZUNIONSTORE b 2 a a", "2000");
    check(client, "RENAME b c", "OK");
    eval(
        client,
        "for i = 1, 100 do redis.call('rpush', 'b', redis.call('zpopmax', 'c')[1]) end return redis.call('llen', 'b')",
        "Integer(100)",
    );
    eval(
        client,
        "redis.setresp(3) return redis.call('zrange', 'c', -1, -1, 'withscores')[1][2].double",
        "Integer(3799)",
    );
    (0..2).for_each(|_| drop(client.call(&[b"LPUSH", b"b", &largest])));
    check(client, "LPOP b 9", "split it");
    exec(client, "LPOP b 9", "split it");
    ["RENAME b {c}2", "RENAME {c}2 b"].iter().for_each(|it| check(client, it, "OK"));
    for command in ["LMOVE b {b}2 LEFT LEFT", "LMOVE {b}2 {c}2 LEFT LEFT", "LPOP {c}2", "LPOP b"] {
        assert!(client.ask(command) == Reply::Bulk(largest.clone()), "{command}");
    }
    let body = json!({"operations": [{"op": "delete", "key": "c"}, {"op": "get", "key": "a"}]})
        .to_string();
    let response =
        request(node.http_port, "POST", "/v1/keyspaces/default/txn", &[], body.as_bytes()).unwrap();
    assert_eq!(response.json()["code"], "failed_precondition");
    check(client, "ZCARD c", "1900");
    check(client, "ZREMRANGEBYRANK c 1 -2", "Integer(1898)");
    check(client, "ZCOUNT c 1 3799", "Integer(2)");
    check(client, &format!("RPUSH b{}", pairs(0..300, 2100)), "Integer(700)");
    exec(client, &format!("ZCARD a{}", "; RPOP b 2".repeat(300)), "Integer(2000)");
    check(client, "LLEN b", "Integer(100)");
    client.call(&[b"LPUSH", b"b", &largest]).unwrap();
    exec(client, &format!("LPOS b x{}", "; LPOS b x".repeat(100)), "bytes of elements: split it");
}

#[test]
#[ignore = "ci"]
fn resp3_has_pairs_and_notifications_name_the_commands() {
    let node = Standalone::start(&["listen.notify_keyspace_events=KA"]);
    let client = &mut node.connect();
    let mut replies = String::new();
    check(client, "SUBSCRIBE __keyspace@0__:z", "Array");
    let mut stream = TcpStream::connect(("127.0.0.1", node.resp_port)).unwrap();
    stream.write_all(b"HELLO 3\nZADD z 1.5 a\nZRANGE z 0 0 WITHSCORES\nMULTI\nZPOPMIN z 1\nHGETALL z\nSMEMBERS z\nEXEC\nQUIT\n").unwrap();
    stream.read_to_string(&mut replies).unwrap();
    let expected = ":1 *1 *2 $1 a ,1.5 +OK +QUEUED +QUEUED +QUEUED *3 *1 *2 $1 a ,1.5 %0 ~0 +OK ";
    assert!(replies.replace("\r\n", " ").ends_with(expected), "{replies}");
    for event in ["zadd", "zpopmin", "del"] {
        assert!(
            matches!(client.reply(), Ok(Reply::Array(it)) if it[2] == Reply::Bulk(event.into())),
            "{event}"
        );
    }
}

#[test]
fn blocked_clients_are_served_in_order_unless_they_have_left() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for keyspace in 0..3 {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, "BLPOP a b 0.01", "Null");
        let [(mut gone, _), (mut first, _), (mut ended, id), (mut second, _)] =
            [1, 2, 3, 4].map(|count| {
                let mut waiter = node.connect();
                check(&mut waiter, &format!("SELECT {keyspace}"), "OK");
                let Reply::Integer(id) = waiter.ask("CLIENT ID") else { panic!("no id") };
                waiter.send("BLPOP a b 0");
                wait_for_blocked(client, count);
                (waiter, id)
            });
        gone.send(&"PING\n".repeat(20_000));
        drop(gone);
        check(client, &format!("CLIENT UNBLOCK {id} ERROR"), "Integer(1)");
        assert!(matches!(ended.reply(), Ok(Reply::Error(it)) if it.starts_with("UNBLOCKED")));
        wait_for_blocked(client, 2);
        check(client, "SET a text", "OK");
        client.send("RPUSH b 1 2 3\nLLEN b");
        let lens = [(); 2].map(|()| client.reply().unwrap());
        // With a log, the delay of the read can end before the pops.
        assert!(keyspace != 1 || lens == [3, 1].map(Reply::Integer), "{lens:?}");

        for (waiter, element) in [(&mut first, "1"), (&mut second, "2")] {
            assert_eq!(
                waiter.reply().unwrap(),
                Reply::Array(["b", element].map(|it| Reply::Bulk(it.into())).into())
            );
        }
        check(client, "LLEN b", "Integer(1)");
    }
}

#[test]
#[ignore = "ci"]
fn a_full_keyspace_allows_pops_and_gets_its_space_back() {
    let node = Standalone::start(&[
        "storage.disk_bytes_max=64MiB",
        "keyspaces.cache.memory_max=1MiB",
        "keyspaces.cache.eviction=none",
    ]);
    let client = &mut node.connect();
    for (keyspace, error) in [("cache", "OOM"), ("default", "DISKFULL")] {
        let push = |client: &mut Resp, number| {
            format!("{:?}", client.call(&[b"RPUSH", b"q", &incompressible(number, 100_000)]))
        };
        check(client, &format!("SELECT {keyspace}"), "OK");
        let refusal =
            (1..).map(|number| push(client, number)).find(|it| !it.contains("Integer")).unwrap();
        assert!(refusal.contains(error), "{refusal}");
        for command in [
            "BLMOVE q running LEFT LEFT 0",
            "EVAL return{redis.call('rpoplpush','running','q'),redis.call('set','lock',1)} 0",
            "BLPOP q 0",
            "LMPOP 3 a b q LEFT",
            "EVAL return{redis.call('lpop','q')} 1 q",
        ] {
            // A compaction cycle can use the space for deletes until it ends.
            wait_until("the pop has space", || match client.ask(command) {
                Reply::Array(_) | Reply::Bulk(_) => true,
                Reply::Error(error) if error.ends_with("retry shortly") => false,
                reply => panic!("{keyspace}: {command}: {reply:?}"),
            });
        }
        // These write several segments, and free nothing.
        for _ in 0..60 {
            wait_until("the move has space", || {
                matches!(client.ask("RPOPLPUSH q q"), Reply::Bulk(_))
            });
        }
        check(client, "DEL q", "Integer(1)");
        let count = if keyspace == "cache" { 3 } else { 100 };
        (1..=count).for_each(|number| {
            wait_until("there is space", || push(client, number).contains("Integer"))
        });
    }
}

fn contents(client: &mut Resp) -> Vec<Reply> {
    let expiries = ["HSET3", "HSET1500"]
        .map(|key| client.ask(&format!("HPEXPIRETIME {key} FIELDS 2 1.5 2.5")));
    [values(client), expiries.into()].concat()
}

fn values(client: &mut Resp) -> Vec<Reply> {
    let keys =
        READS.iter().flat_map(|(add, read)| [3, 1500].map(|count| (format!("{add}{count}"), read)));
    keys.chain(["empty", "full"].map(|it| (it.to_owned(), &"XINFO STREAM KEY FULL COUNT 0")))
        .chain([("large".to_owned(), &"GET KEY")])
        .flat_map(|(key, read)| {
            [read, "PEXPIRETIME KEY", "DBSIZE"].map(|it| client.ask(&it.replace("KEY", &key)))
        })
        .collect()
}

#[test]
#[ignore = "ci"]
fn collections_survive_a_restart_a_backup_and_an_export() {
    let source = Standalone::start(&[]);
    let client = &mut source.connect();
    let temp = TempDir::new();
    for ((add, _), count) in READS.into_iter().flat_map(|it| [(it, 3), (it, 1500)]) {
        check(client, &format!("{add} {add}{count}{}", pairs(0..count, 40)), "Integer");
    }
    check(client, "XGROUP CREATE empty g 0 MKSTREAM", "OK");
    check(client, "XGROUP DESTROY empty g", "Integer(1)");
    check(client, "SETRANGE large 2000000 x", "Integer");
    ["HSET3", "HSET1500"]
        .iter()
        .for_each(|key| check(client, &format!("HEXPIRE {key} 9000 FIELDS 1 1.5"), "Integer(1)"));
    crate::streams::fill(client, "full", 1500);
    ["SADD3", "ZADD1500"]
        .iter()
        .for_each(|key| check(client, &format!("EXPIRE {key} 9000"), "Integer(1)"));
    let [backup, export] = ["backup", "export"].map(|it| temp.path.join(it).display().to_string());
    let expected = contents(client);
    let address = format!("127.0.0.1:{}", source.resp_port);
    exits_with(0, run(&["snapshot", "create", "--to", &backup, "--address", &address]));
    let Standalone { mut process, temp: directory, .. } = source;
    crate::binary::signal(process.id(), "TERM");
    process.wait().unwrap();
    exits_with(0, run(&["export", directory.path.join("data").to_str().unwrap(), "--to", &export]));

    let node = Standalone::start_in(directory, &[]);
    let client = &mut node.connect();
    let address = format!("127.0.0.1:{}", node.resp_port);
    for file in [&backup, &export] {
        assert!(contents(client) == expected);
        check(client, "FLUSHDB", "OK");
        for (options, summary) in [(&[][..], "11 of 11 keys restored"), (&["--merge"], "11 kept")] {
            let result =
                run(&[&["snapshot", "restore", file, "--address", &address], options].concat());
            let result = String::from_utf8_lossy(&result.out);
            assert!(result.contains(summary), "{result}");
        }
    }
    assert!(contents(client) == expected);
}

#[test]
#[ignore = "ci"]
fn celery_and_a_replicated_cache_lose_nothing_when_a_node_is_killed() {
    let Some(python) = python_program("python") else { return };
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=4", SPREAD_CACHE]);
    let client = &mut cluster.connect(1);
    check(client, "SELECT shared", "OK");
    wait_until("the replicas are in sync", || client.ask("WAIT 1 100") == Reply::Integer(1));
    (0..30).for_each(|key| check(client, &format!("SADD {key} a b"), "Integer(2)"));
    check(client, "WAIT 1 20000", "Integer(1)");
    let nodes = [1, 2, 3]
        .map(|it| format!("{}:{}", cluster.port_of(it), cluster.node_process_id(it).unwrap()));
    assert!(
        output_of(Command::new(python).args(["clients/celery_jobs.py", "200"]).args(nodes))
            .ends_with("all passed\n")
    );
    let client = &mut (1..=3).find_map(|it| Resp::connect(cluster.port_of(it)).ok()).unwrap();
    check(client, "SELECT shared", "OK");
    (0..30).for_each(|key| check(client, &format!("SCARD {key}"), "Integer(2)"));
}
