//! Strings in chunks: their limits, and their use with other features.

use crate::binary::incompressible;
use crate::http::request;
use crate::resp::{Reply, check};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;
use crate::transactions::exec;

const SIZE_MAX: usize = 8 << 20;

#[test]
fn each_mode_has_its_size_limit() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    create(client, "raft", "raft");
    create(client, "ranges", "raft PARTITIONER range");
    for (keyspace, max) in
        [("raft", SIZE_MAX), ("ranges", 1 << 20), ("cache", 1 << 20), ("shared", 1 << 20)]
    {
        let (path, value) =
            (format!("/v1/keyspaces/{keyspace}/keys/k"), incompressible(1, max + 8));
        let put = |size| request(node.http_port, "PUT", &path, &[], &value[..size]).unwrap().status;
        assert_eq!([put(max) / 100, put(max + 1)], [2, 413], "{keyspace}");
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, "APPEND k x", &format!("at most {max}"));
        assert!(client.ask("GETEX k EX 900") == Reply::Bulk(value[..max].to_vec()), "{keyspace}");
        assert!(request(node.http_port, "GET", &path, &[], b"").unwrap().body == value[..max]);
    }
}

#[test]
fn the_largest_string_works_from_disk_and_across_shards() {
    let node = Standalone::start(&[
        "keyspaces.default.ordered=true",
        "keyspaces.default.memory_max=4MiB",
        "cluster.request_timeout_ms=30000",
    ]);
    let (client, value) = (&mut node.connect(), incompressible(1, SIZE_MAX));
    client.call(&[b"SET", b"a", &value]).unwrap();
    check(client, "COPY a b", "Integer(1)");
    check(client, "RENAME b {b}2", "OK");
    ["MGET a a", "MGET a {b}2"].iter().for_each(|it| check(client, it, "ask for fewer keys"));
    exec(client, "GET a; GETDEL a", "ask for fewer keys");
    exec(client, "COPY a {a}2; COPY a {a}3", "split it");
    eval(
        client,
        "return #redis.call('get', '{b}2') + redis.call('strlen', 'a')",
        "Integer(16777216)",
    );
    check(client, "TYPE a", "string");
    check(client, "LLEN a", "WRONGTYPE");
    check(client, "DBSIZE", "Integer(2)");
    let pair = [b"a".to_vec(), value.clone()].map(Reply::Bulk);
    assert!(client.ask("KEYRANGE - + WITHVALUES") == Reply::Array(pair.into()));
    assert!(client.ask("GETSET {b}2 small") == Reply::Bulk(value));
    check(client, "STRLEN {b}2", "Integer(5)");
}
