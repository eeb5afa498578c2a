//! Versions and siblings in each replication mode, on one node and on three.

use std::collections::BTreeSet;
use std::thread;

use serde_json::{Value, json};

use super::{Api, info, key_path, keys_of, numbered, sorted};
use crate::binary::{TempDir, signal};
use crate::cluster::{Cluster, wait_until};
use crate::http::request;
use crate::resp::Reply;
use crate::standalone::Standalone;

#[test]
#[ignore = "ci"]
fn every_mode_with_versions_supports_compare_and_set() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    for mode in ["paxos", "primary-replica", "local"] {
        api.create(mode);
    }
    for keyspace in ["default", "cache", "shared", "paxos", "primary-replica", "local"] {
        check_versions(&[api], keyspace, "k");
        let path = key_path(keyspace, "k");
        resp.ask(&format!("SELECT {keyspace}"));
        let tag = api.put(&path, "from REST");
        assert_eq!(resp.ask("GET k"), Reply::Bulk(b"from REST".to_vec()), "{keyspace}");
        resp.ask("SET k RESP");
        assert_eq!(api.get(&path).text(), "RESP");
        api.send("PUT", &path, &[("if-match", &tag)], b"").problem(412, "condition_failed");

        let tag = api.put(&format!("{path}?ttl_ms=200"), "v");
        wait_until("the key has expired", || api.get(&path).status == 404);
        let if_match = [("if-match", if tag.is_empty() { "*" } else { &tag })];
        api.send("PUT", &path, &if_match, b"").problem(412, "condition_failed");
        api.send("PUT", &format!("{path}?context=00"), &[], b"").problem(400, "invalid_argument");
    }
}

#[test]
#[ignore = "ci"]
fn a_new_keyspace_repeats_no_version_of_an_old_one_with_its_name() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    for mode in ["paxos", "primary-replica", "local"] {
        let mut tags = BTreeSet::new();
        // Several epochs, because a primary mixes its epoch into the versions.
        for _ in 0..if mode == "primary-replica" { 6 } else { 2 } {
            let settings = match mode {
                "local" => json!({"name": "a", "replication": mode}),
                _ => json!({"name": "a", "replication": mode, "shards": 1}),
            };
            api.post("/v1/keyspaces", &settings).expect(201);
            let tag = api.put(&key_path("a", "k"), "v");
            assert!(!tag.is_empty() && tags.insert(tag), "{mode}: {tags:?}");
            api.send("DELETE", "/v1/keyspaces/a", &[], b"").expect(204);
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_key_in_the_disk_tier_supports_compare_and_set() {
    let node = Standalone::start(&[
        "keyspaces.cache.memory_max=1MiB",
        "keyspaces.cache.disk_max=64MiB",
        "keyspaces.cache.disk_write_rate_max=0",
    ]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    wait_until("the disk is ready", || info(&mut resp, "cache_disk_bytes") != 0);
    let keys = numbered("k", 4000);
    for keys in keys.chunks(100) {
        api.fill("cache", keys, &"v".repeat(1000));
        // The disk tier admits only keys that were read.
        api.batch("cache", keys.iter().map(|key| json!({"op": "get", "key": key})));
    }
    for key in keys[..2500].iter().step_by(50) {
        let found = api.get(&key_path("cache", key));
        if found.status == 200 {
            let if_match = [("if-match", found.header("etag").unwrap())];
            api.send("PUT", &key_path("cache", key), &if_match, b"new").expect(204);
        }
    }
    assert_ne!(info(&mut resp, "cache_disk_hits"), 0, "no key was read from the disk");
}

#[test]
#[ignore = "ci"]
fn concurrent_writes_to_a_multi_master_key_become_siblings() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    api.create("multi-master");
    let path = key_path("multi-master", "cart");
    let with_context = |context: &Value| format!("{path}?context={}", context.as_str().unwrap());
    let absent = api.get(&path).expect(404);
    assert_eq!(absent.json()["context"], absent.header("evenkeel-context").unwrap());
    for value in ["milk", "eggs"] {
        assert_eq!(api.put(&with_context(&absent.json()["context"]), value), "");
    }
    let item = api.get_json(&format!("{path}?consistency=all"));
    let siblings = item["siblings"].as_array().unwrap();
    assert_eq!(Vec::from_iter(siblings.iter().map(|it| &it["value"])), ["eggs", "milk"]);
    let raw = api.get(&path);
    assert_eq!((raw.text().as_str(), raw.header("evenkeel-siblings")), ("eggs", Some("2")));
    assert_eq!(item["context"], raw.header("evenkeel-context").unwrap());

    api.put(&(with_context(&item["context"]) + "&ttl_ms=600000"), "both");
    let merged = api.get_json(&path);
    assert!(merged["siblings"][1].is_null() && merged["expires_at_ms"].is_u64(), "{merged}");
    resp.ask("SELECT multi-master");
    assert_eq!(resp.ask("GET cart"), Reply::Bulk(b"both".to_vec()));

    // A delete with an old context hides the newer value, but keeps it as a sibling.
    api.send("DELETE", &with_context(&item["context"]), &[], b"").expect(204);
    let hidden = api.get(&path).expect(404).json();
    assert_eq!(hidden["siblings"][0]["deleted"], true);
    assert_eq!(hidden["siblings"][1]["value"], "both");
    resp.ask("SET cart RESP");
    assert_eq!(api.get(&path).text(), "RESP");

    api.send("PUT", &path, &[("if-match", "*")], b"").problem(400, "invalid_argument");
    api.send("PUT", &with_context(&json!("xyz")), &[], b"").problem(400, "invalid_argument");
    api.get(&format!("{path}?consistency=most")).problem(400, "invalid_argument");
}

#[test]
#[ignore = "ci"]
fn any_node_of_a_redirecting_cluster_serves_any_key() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--mode", "redirect"]);
    let nodes = [1, 2, 3].map(|node| Api(cluster.http_port_of(node)));
    nodes[1].create("paxos");
    nodes[2].create("multi-master");
    for api in nodes {
        wait_until("the node knows the keyspaces", || {
            api.get("/v1/keyspaces/multi-master").status == 200
        });
    }
    let keys = numbered("key:", 60);
    for keyspace in ["default", "shared", "paxos", "multi-master"] {
        nodes[0].fill(keyspace, &keys, "v");
        for api in nodes {
            let pages = api.pages(keyspace, "limit=25&values=true");
            assert_eq!(sorted(keys_of(&pages)), keys, "{keyspace}");
            assert!(pages.iter().flatten().all(|entry| entry["value"] == "v"));
        }
    }
    for keyspace in ["default", "shared"] {
        for key in ["a", "b", "c"] {
            check_versions(&nodes, keyspace, key);
        }
        check_counter(&nodes, keyspace);
    }
    let put = |number: u32| json!({"op": "put", "key": keys[0], "value": number.to_string()});
    let pairs = (0..10).flat_map(|number| [put(number), json!({"op": "get", "key": keys[0]})]);
    for (number, pair) in nodes[1].batch("multi-master", pairs).chunks(2).enumerate() {
        assert_eq!(pair[1]["value"], number.to_string(), "{pair:?}");
    }
    super::admin::check_leader_transfer(nodes[1]);
    super::backup::check_key_count(nodes[2], &temp, 3 * keys.len() + 1);
    check_timeouts(&cluster);
}

/// Pauses two of three nodes, and checks the outcome of a write and of a read that time out.
fn check_timeouts(cluster: &Cluster) {
    let port = cluster.http_port_of(1);
    let path = key_path("multi-master", "k?timeout_ms=300");
    let others = [2, 3].map(|node| cluster.node_process_id(node).unwrap());
    let signal_others = |name| others.iter().for_each(|id| signal(*id, name));
    wait_until("the requests time out before the pause is detected", || {
        signal_others("STOP");
        let responses = ["PUT", "GET"].map(|method| request(port, method, &path, &[], b""));
        signal_others("CONT");
        let [write, read] = responses.map(Result::unwrap);
        if (write.status, read.status) != (504, 504) {
            return false;
        }
        assert_eq!(write.json()["outcome"], "unknown");
        read.json()["code"] == "deadline_exceeded" && read.json()["outcome"] == "not_applied"
    });
}

/// Checks the versions of a key that does not exist, and deletes it again. The nodes take turns.
fn check_versions(nodes: &[Api], keyspace: &str, key: &str) {
    let mut nodes = nodes.iter().copied().cycle();
    let mut api = || nodes.next().unwrap();
    let path = key_path(keyspace, key);
    let failed = |api: Api, method, tag: &str| {
        api.send(method, &path, &[("if-match", tag)], b"stale").problem(412, "condition_failed");
    };
    failed(api(), "PUT", "\"0\"");
    let first = api().put(&path, "same");
    assert_eq!(api().get(&path).header("etag"), Some(&*first), "{keyspace}");
    let neighbour = key_path(keyspace, &format!("%7B{key}%7Dother"));
    api().put(&neighbour, "in the same hash slot");
    api().send("DELETE", &neighbour, &[], b"").expect(204);
    assert_eq!(api().get(&path).header("etag"), Some(&*first), "{keyspace}");

    let second = api().send("PUT", &path, &[("if-match", &first)], b"same").expect(204);
    let second = second.header("etag").unwrap();
    assert_eq!(api().get(&path).header("etag"), Some(second), "{keyspace}");
    failed(api(), "PUT", &first);
    failed(api(), "DELETE", &first);
    api().send("DELETE", &path, &[("if-match", second)], b"").expect(204);
    failed(api(), "PUT", second);

    // The operations of a batch run in order, and each put gets a version of its own.
    let pair = |number: u32| {
        let put = json!({"op": "put", "key": key, "value": number.to_string()});
        [put, json!({"op": "get", "key": key})]
    };
    let results = api().batch(keyspace, (0..10).flat_map(pair));
    let mut tags = BTreeSet::from([first.replace('"', ""), second.replace('"', "")]);
    for (number, pair) in results.chunks(2).enumerate() {
        assert_eq!(pair[1]["value"], number.to_string(), "{keyspace}: {results:?}");
        assert_eq!(pair[1]["version"], pair[0]["version"], "{keyspace}");
        assert!(tags.insert(pair[0]["version"].as_str().unwrap().to_owned()), "{keyspace}");
    }
    api().send("DELETE", &path, &[], b"").expect(204);
}

/// Increments a counter with compare-and-set, from two clients on each node.
fn check_counter(nodes: &[Api], keyspace: &str) {
    const INCREMENT_COUNT: usize = 15;
    let path = key_path(keyspace, "counter");
    nodes[0].put(&path, "0");
    // Returns the number of attempts whose outcome is unknown.
    let increment = |api: &Api| {
        let mut applied = 0;
        let mut unknown = 0;
        while applied < INCREMENT_COUNT {
            let found = api.get(&path).expect(200);
            let next = (found.text().parse::<usize>().unwrap() + 1).to_string();
            let if_match = [("if-match", found.header("etag").unwrap())];
            match api.send("PUT", &path, &if_match, next.as_bytes()) {
                response if response.status == 204 => applied += 1,
                response if response.status == 504 => unknown += 1,
                response => drop(response.problem(412, "condition_failed")),
            }
        }
        unknown
    };
    let unknown: usize = thread::scope(|scope| {
        let clients = nodes.iter().chain(nodes).map(|api| scope.spawn(|| increment(api)));
        Vec::from_iter(clients).into_iter().map(|client| client.join().unwrap()).sum()
    });
    let total: usize = nodes[0].get(&path).text().parse().unwrap();
    let applied = 2 * nodes.len() * INCREMENT_COUNT;
    assert!((applied..=applied + unknown).contains(&total), "{keyspace}: {total} of {applied}");
}
