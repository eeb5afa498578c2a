//! Strings in chunks: their limits, and their use with other features.

use crate::binary::incompressible;
use crate::http::request;
use crate::resp::{Reply, check};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;
use crate::transactions::exec;

const SIZE_MAX: usize = 8 << 20;

#[test]
#[ignore = "ci"]
fn each_mode_has_its_size_limit() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    create(client, "raft", "raft");
    create(client, "ranges", "raft PARTITIONER range");
    for (keyspace, max) in
        [("raft", SIZE_MAX), ("ranges", 1 << 20), ("cache", SIZE_MAX), ("shared", SIZE_MAX)]
    {
        let path = format!("/v1/keyspaces/{keyspace}/keys/k");
        let value = incompressible(1, max + 8);
        let put = |size| request(node.http_port, "PUT", &path, &[], &value[..size]).unwrap();
        let written = put(max);
        let read = request(node.http_port, "GET", &path, &[], b"").unwrap();
        assert_eq!(written.header("etag"), read.header("etag"), "{keyspace}");
        assert_eq!([written.status / 100, put(max + 1).status], [2, 413], "{keyspace}");
        check(client, &format!("SELECT {keyspace}"), "OK");
        let grown_max = if keyspace == "ranges" { max } else { 512 << 20 };
        check(client, &format!("SETRANGE k {grown_max} x"), &format!("at most {grown_max}"));
        assert!(client.ask("GETEX k EX 900") == Reply::Bulk(value[..max].to_vec()), "{keyspace}");
        assert!(request(node.http_port, "GET", &path, &[], b"").unwrap().body == value[..max]);
    }
}

#[test]
#[ignore = "ci"]
fn the_largest_string_works_from_disk_and_across_shards() {
    let node =
        Standalone::start(&["keyspaces.default.ordered=true", "keyspaces.default.memory_max=4MiB"]);
    let client = &mut node.connect();
    let value = incompressible(1, SIZE_MAX);
    client.call(&[b"SET", b"a", &value]).unwrap();
    check(client, "COPY a b", "Integer(1)");
    check(client, "RENAME b {b}2", "OK");
    ["MGET a a", "MGET a {b}2"].iter().for_each(|it| check(client, it, "ask for fewer keys"));
    exec(client, "GET a; GETDEL a", "ask for fewer keys");
    exec(client, "COPY a {a}2; COPY a {a}3", "[Integer(1), Integer(1)]");
    check(client, "DEL {a}2 {a}3", "Integer(2)");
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

#[test]
#[ignore = "ci"]
fn bit_commands_process_only_the_bytes_that_they_need() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    check(
        client,
        "BITFIELD k SET u1 8000000 1 SET u8 65532 255 GET u8 9000000 GET u16 65528",
        "Integer(4080)",
    );
    check(client, "STRLEN k", "Integer(1000001)");
    check(client, "BITPOS k 1 8193", "Integer(8000000)");
    for (command, reply) in [
        ("BITFIELD k GET u1 5 INCRBY u8 8000000 1", "Integer(255)"),
        ("BITCOUNT k 65533 65545 BIT", "Integer(7)"),
        ("BITPOS k 1", "Integer(65532)"),
    ] {
        exec(client, &[command; 127].join("; "), reply);
    }
}

#[test]
#[ignore = "ci"]
fn a_script_reads_many_declared_strings_with_chunks() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let keys = Vec::from_iter((0..270).map(|it| it.to_string()));
    keys.iter().for_each(|key| check(client, &format!("SETRANGE {key} 32999 x"), "33000"));
    let script = "local n = 0 for _, k in ipairs(KEYS) do n = n + #redis.call('getrange', k, 0, 9) end return n";
    let words = ["EVAL", script, "270"].into_iter().chain(keys.iter().map(String::as_str));
    assert_eq!(
        client.call(&Vec::from_iter(words.map(str::as_bytes))).unwrap(),
        Reply::Integer(2700)
    );
}
