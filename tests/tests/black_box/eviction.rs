//! The choice of the eviction policy and the budget at run time.

use crate::binary::TempDir;
use crate::bulk_work::members;
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp, check, words};
use crate::scripts::create;
use crate::standalone::Standalone;

/// Writes 3 MB of keys with a TTL, and expects every write to succeed.
fn write_pages(client: &mut Resp) {
    let page = "p".repeat(5_000);
    let replies = client.ask_all((0..600).map(|number| format!("SET page:{number} {page} EX 999")));
    assert_eq!(replies.iter().find(|reply| matches!(reply, Reply::Error(_))), None);
}

#[test]
fn config_set_protects_the_keys_without_a_ttl_on_all_copies() {
    let temp = TempDir::new();
    let arguments = ["--keyspace", "shared", "--set", "cluster.shards=1"];
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &arguments);
    let connect = |node| Resp::connect(cluster.redis_port_of(node)).unwrap();
    let client = &mut connect(1);
    check(client, &format!("RPUSH jobs{}", members(0..100)), "Integer(100)");
    client.ask_all((0..100).map(|number| format!("SET views:{number} 1")));

    check(client, "CONFIG SET maxmemory 1mb maxmemory-policy lru-volatile", "volatile-lru");
    check(client, "CONFIG SET maxmemory-policy noeviction maxmemory 1kb", "too small");
    assert!(words(client.ask("CONFIG GET maxmemory-policy")).ends_with("s3-fifo"));
    check(client, "CONFIG SET maxmemory 99999gb", "node.memory_max");
    check(client, "CONFIG SET maxmemory 1mb maxmemory-policy VOLATILE-LRU", "OK");
    assert_eq!(words(connect(2).ask("CONFIG GET maxmemory")), "maxmemory 1048576");
    assert_eq!(
        words(connect(3).ask("CONFIG GET maxmemory-policy")),
        "maxmemory-policy volatile-lru"
    );
    let last_database = words(cluster.connect(3).ask("EVENKEEL KEYSPACE SHOW shared-15"));
    assert!(last_database.contains("volatile-lru"), "{last_database}");

    write_pages(client);
    assert!(matches!(client.ask("DBSIZE"), Reply::Integer(200..500)));
    for node in [None, Some(3)] {
        node.inspect(|node| cluster.kill_node(*node));
        let views = client.ask_all((0..100).map(|number| format!("EXISTS views:{number}")));
        assert_eq!(views, vec![Reply::Integer(1); 100]);
        check(client, "LLEN jobs", "Integer(100)");
    }
}

#[test]
#[ignore = "ci"]
fn a_cache_that_is_full_of_keys_without_a_ttl_refuses_writes_until_its_policy_changes() {
    let node = Standalone::start(&[
        "keyspaces.cache.eviction=volatile-lfu",
        "keyspaces.cache.memory_max=1MiB",
    ]);
    let client = &mut node.connect();
    check(client, "CONFIG SET maxmemory-policy noeviction", "OK");
    check(client, "CONFIG SET maxmemory-policy allkeys-lru", "`default` is durable");
    check(client, "EVENKEEL KEYSPACE ALTER default EVICTION volatile-lru", "evicts no key");
    check(
        client,
        "EVENKEEL KEYSPACE CREATE a REPLICATION raft EVICTION volatile-ttl",
        "evicts no key",
    );
    check(client, "SELECT cache", "OK");
    check(client, &format!("RPUSH jobs{}", members(0..100)), "Integer(100)");
    write_pages(client);

    let set = |number| format!("SET kept:{number} {}", "k".repeat(5_000));
    let count =
        (0..).take_while(|number| !matches!(client.ask(&set(*number)), Reply::Error(_))).count();
    assert!((150..200).contains(&count), "{count}");
    check(client, &format!("{} EX 9", set(count)), "evicts no key without a TTL");
    check(client, &format!("RPUSH jobs{}", members(0..100)), "OOM");
    check(client, "LPOP jobs", "Bulk");
    check(client, &format!("EXPIRE kept:{} 999", count - 1), "Integer(1)");
    check(client, "EXPIRE jobs 999", "Integer(1)");
    let count = count - 1;
    write_pages(client);
    let kept = client.ask_all((0..count).map(|number| format!("EXISTS kept:{number}")));
    assert_eq!(kept, vec![Reply::Integer(1); count]);

    check(client, "CONFIG SET maxmemory-policy allkeys-random", "OK");
    assert_eq!(words(client.ask("CONFIG GET maxmemory-policy")), "maxmemory-policy allkeys-fifo");
    check(client, "EXISTS kept:0", "Integer(1)");
    write_pages(client);
    check(client, "EXISTS kept:0", "Integer(0)");
}

#[test]
#[ignore = "ci"]
fn object_freq_ranks_the_keys_under_an_lfu_policy() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for (name, mode) in [("a", "primary-replica"), ("b", "paxos")] {
        create(client, name, &format!("{mode} SHARDS 1"));
        check(client, "MSET hot 1 warm 1 cold 1", "OK");
        check(client, "OBJECT FREQ hot", "hot-keys");
        check(client, &format!("EVENKEEL KEYSPACE ALTER {name} EVICTION lfu"), "OK");
        wait_until("the store has the policy", || {
            client.ask("OBJECT FREQ hot") == Reply::Integer(0)
        });
        client.ask_all(
            (0..1_100).map(|at| format!("GET {}", if at % 11 == 0 { "warm" } else { "hot" })),
        );
        let counts =
            ["cold", "warm", "hot"].map(|key| words(client.ask(&format!("OBJECT FREQ {key}"))));
        assert!(
            counts.iter().map(|it| it.parse::<u8>().unwrap()).is_sorted_by(|a, b| a < b),
            "{counts:?}"
        );
    }
}
