//! The gRPC API, with third-party clients. The assertions for grpcio are in
//! `clients/grpc_client.py`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::programs::{output_of, program, python_program};
use crate::resp::Reply;
use crate::standalone::Standalone;

/// Runs a case of the Python client. Returns `None` if Python is missing.
fn grpcio(case: &str, port: u16, arguments: &[&str]) -> Option<()> {
    let mut command = Command::new(python_program("python")?);
    command.args(["clients/grpc_client.py", case, &port.to_string()]).args(arguments);
    assert_eq!(output_of(&mut command), "ok\n");
    Some(())
}

#[test]
#[ignore = "ci"]
fn grpcio_reads_and_writes_the_same_keys_as_resp_and_rest() {
    let node = Standalone::start(&[]);
    grpcio("keys", node.http_port, &[&node.resp_port.to_string()]);
}

#[test]
#[ignore = "ci"]
fn grpcio_manages_nodes_and_keyspaces_and_streams_a_valid_backup() {
    let node = Standalone::start(&[]);
    let path = node.path("backup").display().to_string();
    let Some(()) = grpcio("administration", node.http_port, &[&path]) else { return };
    let verified = run(&["snapshot", "verify", &path]);
    let summary = String::from_utf8_lossy(&verified.out);
    assert!(verified.code == Some(0) && summary.contains("6 keys"), "{summary}{}", verified.err);
}

#[test]
fn malformed_oversized_and_expired_requests_are_refused() {
    let node = Standalone::start(&[]);
    grpcio("bad_requests", node.http_port, &[]);
}

#[test]
#[ignore = "ci"]
fn health_and_reflection_streams_end_at_shutdown() {
    let mut node = Standalone::start(&[]);
    let process_id = node.process.id().to_string();
    let Some(()) = grpcio("shutdown", node.http_port, &[&process_id]) else { return };
    assert!(node.process.wait().unwrap().success());
    assert!(!node.log().contains("shutdown timed out"), "{}", node.log());
}

#[test]
#[ignore = "ci"]
fn only_health_and_reflection_work_without_a_credential() {
    let temp = TempDir::new();
    let key = "a-key-of-at-least-thirty-two-characters";
    let path = temp.path.join("admin.key");
    fs::write(&path, key).unwrap();
    let setting = format!("auth.admin_key_file={}", path.display());
    let node = Standalone::start_in(temp, &["auth.enabled=true", &setting]);
    grpcio("authentication", node.http_port, &[key]);
}

#[test]
#[ignore = "ci"]
fn without_a_quorum_errors_tell_not_applied_from_outcome_unknown() {
    let temp = TempDir::new();
    let settings = ["--set", "cluster.shards=1", "--set", "cluster.request_timeout_ms=2000"];
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &settings);
    let [second, third] = [2, 3].map(|node| cluster.node_process_id(node).unwrap().to_string());
    grpcio("quorum_loss", cluster.http_port_of(1), &[&second, &third]);
}

#[test]
#[ignore = "ci"]
fn grpcurl_finds_and_calls_the_services_by_reflection() {
    let Some(grpcurl) = program("grpcurl") else { return };
    let node = Standalone::start(&[]);
    let address = format!("127.0.0.1:{}", node.http_port);
    let ask =
        |arguments: &[&str]| output_of(Command::new(&grpcurl).arg("-plaintext").args(arguments));
    let call = |method: &str, request: Value| -> Value {
        serde_json::from_str(&ask(&["-d", &request.to_string(), &address, method])).unwrap()
    };
    let services = ask(&[&address, "list"]);
    assert!(
        services.starts_with(
            "evenkeel.v1.Admin\nevenkeel.v1.Kv\nevenkeel.v1.Leases\nevenkeel.v1.Settings\nevenkeel.v1.Topology\nevenkeel.v1.Transactions\ngrpc.health."
        ),
        "{services}"
    );
    let described = ask(&[&address, "describe", "evenkeel.v1.Kv.CompareAndSet"]);
    assert!(described.contains("fails with ABORTED"), "the comments are included: {described}");
    wait_until("the node serves", || {
        call("grpc.health.v1.Health/Check", json!({})) == json!({ "status": "SERVING" })
    });
    // grpcurl writes bytes in Base64: these are `key` and `value`.
    let written = call("evenkeel.v1.Kv/Put", json!({ "key": "a2V5", "value": "dmFsdWU=" }));
    let item = json!({ "value": "dmFsdWU=", "version": written["version"] });
    assert_eq!(call("evenkeel.v1.Kv/Get", json!({ "key": "a2V5" })), json!({ "item": item }));
    assert_eq!(node.connect().ask("GET key"), Reply::Bulk(b"value".to_vec()));
    assert_eq!(call("evenkeel.v1.Admin/GetStatus", json!({}))["nodesConnected"], 1);
}
