//! `GET /v1/backup`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::{Api, MIB, info, key_path, keys_of, numbered, sorted};
use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, incompressible, run, run_with_input};
use crate::cluster::wait_until;
use crate::standalone::Standalone;

#[test]
#[ignore = "ci"]
fn a_downloaded_backup_restores_keyspaces_keys_and_siblings() {
    let source = Standalone::start(&[]);
    let target = Standalone::start(&[]);
    let api = Api(source.http_port);
    let restored = Api(target.http_port);
    let keys = numbered("k", 300);
    for mode in ["paxos", "multi-master", "local"] {
        api.create(mode);
    }
    for keyspace in ["default", "paxos", "multi-master", "local"] {
        api.fill(keyspace, &keys, &keyspace.repeat(100));
        api.put(&key_path(keyspace, "k00000?ttl_ms=600000"), "expires");
    }
    let cart = key_path("multi-master", "k00001");
    let context = api.get_json(&cart)["context"].as_str().unwrap().to_owned();
    for value in ["milk", "eggs"] {
        api.put(&format!("{cart}?context={context}"), value);
    }
    let hash = ["SELECT multi-master", "DEL k00002", "HSET k00002 milk 2"];
    source.connect().ask_all(hash.into_iter().map(str::to_owned));

    check_key_count(api, &source.temp, 3 * keys.len());
    let file = source.path("backup");
    let address = format!("127.0.0.1:{}", target.resp_port);
    exits_with(0, run(&["snapshot", "restore", file.to_str().unwrap(), "--address", &address]));
    for keyspace in ["default", "paxos", "multi-master"] {
        assert_eq!(sorted(keys_of(&restored.pages(keyspace, ""))), keys);
        assert_eq!(restored.get(&key_path(keyspace, "k00299")).text(), keyspace.repeat(100));
        assert!(restored.get_json(&key_path(keyspace, "k00000"))["expires_at_ms"].is_u64());
    }
    assert_eq!(restored.get_json("/v1/keyspaces/local")["node_keys"], 0);
    let hash = restored.get_json("/v1/keyspaces/multi-master/elements/k00002");
    assert_eq!([&hash["elements"][0]["field"], &hash["elements"][0]["value"]], ["milk", "2"]);
    let siblings = restored.get_json(&cart)["siblings"].clone();
    assert_eq!([&siblings[0]["value"], &siblings[1]["value"]], ["eggs", "milk"]);
    assert_eq!(info(&mut source.connect(), "snapshots_held"), 0);
}

#[test]
#[ignore = "ci"]
fn an_interrupted_backup_releases_its_snapshot_and_never_looks_complete() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    api.post("/v1/keyspaces", &json!({"name": "a", "replication": "paxos", "shards": 1}))
        .expect(201);
    // More than the sockets hold, all in one shard.
    for number in 0..24 {
        api.put(&key_path("default", &format!("%7Btag%7D{number}")), incompressible(number, MIB));
    }
    let start = |version: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
        write!(stream, "GET /v1/backup HTTP/{version}\r\nconnection: close\r\n\r\n").unwrap();
        let mut received = vec![0; MIB];
        stream.read_exact(&mut received).unwrap();
        assert!(received.starts_with(format!("HTTP/{version} 200").as_bytes()));
        (stream, received)
    };

    let abandoned = start("1.1");
    assert_ne!(info(&mut resp, "snapshots_held"), 0);
    assert!(info(&mut resp, "mem_clients_normal") < 4 * MIB);
    drop(abandoned);
    wait_until("the snapshot is released", || info(&mut resp, "snapshots_held") == 0);
    assert!(!node.log().contains("dropped a backup snapshot"), "it was released by its timeout");

    // HTTP/1.0 has no chunks, so only the file itself shows that it is incomplete.
    let downloads = [start("1.1"), start("1.0")];
    api.send("DELETE", "/v1/keyspaces/a", &[], b"").expect(204);
    let [chunked, plain] = downloads.map(|(mut stream, mut received)| {
        stream.read_to_end(&mut received).ok();
        received
    });
    assert!(!chunked.ends_with(b"\r\n0\r\n\r\n"), "the response has its last chunk");
    let body = plain.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4;
    let text = exits_with(1, run_with_input(&["snapshot", "verify", "-"], &plain[body..]));
    assert!(text.contains("not a valid backup"), "{text}");
    wait_until("the failure is logged", || node.log().contains("a backup failed"));
}

#[test]
#[ignore = "ci"]
fn a_backup_that_exposes_or_lacks_data_is_refused_until_the_caller_accepts_that() {
    let temp = TempDir::new();
    let key = temp.path.join("root.key").display().to_string();
    exits_with(0, run(&["key", "new", &key]));
    let settings = [&format!("storage.encryption_key_file={key}"), "listen.resp_keyspace=shared"];
    let node = Standalone::start_in(temp, &settings);
    let api = Api(node.http_port);
    api.put(&key_path("default", "k"), "stored in plain text");

    for (query, missing) in [("", "`unencrypted`"), ("?unencrypted=true", "`no_caches`")] {
        let refusal = api.get(&format!("/v1/backup{query}")).text();
        assert!(refusal.contains("failed_precondition") && refusal.contains(missing), "{refusal}");
    }

    let backup = api.get("/v1/backup?unencrypted=true&no_caches=true").expect(200).body;
    let verified = run_with_input(&["snapshot", "verify", "-", "--output", "json"], &backup);
    assert_eq!(serde_json::from_slice::<Value>(&verified.out).unwrap()["keys"], 1);
}

/// Downloads a backup to the file `backup`, verifies it and checks its number of keys.
pub(super) fn check_key_count(api: Api, temp: &TempDir, count: usize) {
    let file = temp.path.join("backup");
    fs::write(&file, api.get("/v1/backup").expect(200).body).unwrap();
    let verified = run(&["snapshot", "verify", file.to_str().unwrap(), "--output", "json"]);
    assert_eq!(verified.code, Some(0), "{}", verified.err);
    assert_eq!(serde_json::from_slice::<Value>(&verified.out).unwrap()["keys"], count);
}
