//! The resources for keyspaces, nodes and shards.

use serde_json::json;

use super::{Api, key_path};
use crate::cluster::wait_until;
use crate::standalone::Standalone;

#[test]
#[ignore = "ci"]
fn a_keyspace_is_created_altered_and_dropped() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let settings = json!({"name": "keys", "replication": "paxos", "shards": 2, "number": 9});
    let created = api.post("/v1/keyspaces", &settings).expect(201);
    assert_eq!(created.header("location"), Some("/v1/keyspaces/keys"));
    assert_eq!(api.get_json("/v1/keyspaces/9")["name"], "keys");
    assert_eq!(api.get_json("/v1/keyspaces")["keyspaces"][3]["shards"], 2);
    assert_eq!(api.get_json("/v1/keyspaces/keys/shards")["shards"][1]["first_slot"], 8192);
    api.post("/v1/keyspaces", &settings).problem(409, "already_exists");
    for (settings, cause) in [
        (json!({"replication": "paxos"}), "`name` is required"),
        (json!({"name": "a"}), "`replication` is required"),
        (json!({"name": "a", "replication": "paxos", "shard": 2}), "unknown field `shard`"),
        (json!({"name": "a", "replication": "paxos", "shards": "2"}), "shards: invalid type"),
        (json!({"name": "a\r\nb", "replication": "local"}), "name"),
    ] {
        let detail = api.post("/v1/keyspaces", &settings).problem(400, "invalid_argument");
        assert!(detail.contains(cause), "{detail}");
    }

    let patch = |body: &str| api.send("PATCH", "/v1/keyspaces/keys", &[], body.as_bytes());
    assert_eq!(
        patch(r#"{"default_ttl_ms": 600000}"#).expect(200).json()["default_ttl_ms"],
        600_000
    );
    patch(r#"{"replication": "local"}"#).problem(400, "invalid_argument");
    wait_until("the new default applies", || {
        api.put(&key_path("keys", "k"), "v");
        api.get_json(&key_path("keys", "k"))["expires_at_ms"].is_u64()
    });
    api.send("DELETE", "/v1/keyspaces/keys", &[], b"").expect(204);
    api.get(&key_path("keys", "k")).problem(404, "keyspace_not_found");
    api.send("DELETE", "/v1/keyspaces/default", &[], b"").problem(400, "invalid_argument");
}

#[test]
#[ignore = "ci"]
fn nodes_are_listed_added_and_removed() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    wait_until("the node is healthy", || api.get_json("/v1/status")["healthy"] == true);
    api.post("/v1/nodes", &json!({"name": "spare"})).expect(200);
    let nodes = api.get_json("/v1/nodes")["nodes"].clone();
    assert_eq!([&nodes[0]["state"], &nodes[1]["state"]], ["up", "pending"]);
    api.send("DELETE", "/v1/nodes/spare", &[], b"").expect(200);
    api.send("DELETE", "/v1/nodes/spare", &[], b"").problem(404, "not_found");
    api.send("POST", "/v1/nodes/spare/drain", &[], b"").problem(404, "not_found");
    api.send("POST", "/v1/nodes", &[], b"").problem(400, "invalid_argument");
    assert_eq!(api.send("POST", "/v1/rebalance", &[], b"").expect(200).json()["replicas_moved"], 0);
    api.send("POST", "/v1/keyspaces/shared/shards/0/transfer", &[], b"").expect(400);

    node.connect().ask("CONFIG SET slowlog-log-slower-than 0");
    api.put(&key_path("default", "slow"), "v");
    let newest = api.get_json("/v1/slow-requests")["requests"][0].clone();
    assert_eq!((&newest["command"], &newest["arguments"]), (&json!("set"), &json!(["slow"])));
}

/// Moves the leadership of a shard to each of its replicas in turn.
pub(super) fn check_leader_transfer(api: Api) {
    let shard = || api.get_json("/v1/keyspaces/default/shards")["shards"][0].clone();
    for to in shard()["replicas"].as_array().unwrap() {
        wait_until("the replica leads the shard", || {
            let response = api.post("/v1/keyspaces/default/shards/0/transfer", &json!({"to": to}));
            response.status == 200 && shard()["leader"] == *to
        });
    }
}
