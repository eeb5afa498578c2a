//! Checks that every command and route needs its permission, and the firewall and the audit log.

use std::fs;

use serde_json::{Value, json};

use crate::binary::TempDir;
use crate::cluster::wait_until;
use crate::http::{Response, request};
use crate::resp::{Reply, Resp};
use crate::standalone::Standalone;

mod channels;
mod commands;
mod firewall;
mod mistakes;
mod revocation;
mod routes;
mod scripts;

const ADMIN_KEY: &str = "an-admin-key-that-only-this-test-uses";
/// Every permission but `admin`, which includes them.
const PERMISSIONS: [&str; 7] =
    ["read", "write", "delete", "scan", "publish", "subscribe", "monitor"];

/// Starts a node with authentication.
fn start(settings: &[&str]) -> Standalone {
    let temp = TempDir::new();
    let file = temp.path.join("admin.key");
    fs::write(&file, ADMIN_KEY).unwrap();
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let key_setting = format!("auth.admin_key_file={}", file.display());
    let node =
        Standalone::start_in(temp, &[&["auth.enabled=true", &key_setting], settings].concat());
    wait_until("the node is ready", || crate::http::get(node.http_port, "/readyz").status == 200);
    node
}

fn rest(node: &Standalone, key: Option<&str>, method: &str, path: &str, body: &Value) -> Response {
    let bearer = key.map(|key| format!("Bearer {key}"));
    let mut headers = vec![("content-type", "application/json")];
    headers.extend(bearer.as_deref().map(|bearer| ("authorization", bearer)));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    request(node.http_port, method, path, &headers, body.as_bytes()).unwrap()
}

/// Creates a user with a role of its own, and returns its API key.
fn create_user(node: &Standalone, name: &str, grants: &Value) -> String {
    let admin = |method, path: &str, body| {
        let response = rest(node, Some(ADMIN_KEY), method, path, &body);
        assert!(response.status < 300, "{path}: {}", response.text());
        response
    };
    let has_grants = grants != &json!([]);
    if has_grants {
        admin("PUT", &format!("/v1/auth/roles/{name}"), json!({ "grants": grants }));
    }
    let roles = if has_grants { json!([name]) } else { json!([]) };
    admin("PUT", &format!("/v1/auth/users/{name}"), json!({ "roles": roles }));
    let key = admin("POST", "/v1/auth/keys", json!({ "user": name })).json();
    key["secret"].as_str().unwrap().to_owned()
}

/// Creates a user with these permissions on all keyspaces, and returns its API key.
fn user_with(node: &Standalone, permissions: &[&str]) -> String {
    let grants = match permissions {
        [] => json!([]),
        _ => json!([{ "permissions": permissions, "keyspace": "*" }]),
    };
    create_user(node, &[&["has"], permissions].concat().join("-"), &grants)
}

/// Creates a user that has every permission but `admin` and this one.
fn user_without(node: &Standalone, missing: &str) -> String {
    let others: Vec<&str> = PERMISSIONS.into_iter().filter(|it| *it != missing).collect();
    user_with(node, &others)
}

fn log_in(node: &Standalone, key: &str) -> Resp {
    let mut resp = node.connect();
    assert_eq!(resp.ask(&format!("AUTH {key}")), Reply::Simple("OK".to_owned()));
    resp
}

/// Returns the code of an error reply, or an empty string for any other reply.
fn code(reply: &Reply) -> &str {
    match reply {
        Reply::Error(text) => text.split(' ').next().unwrap(),
        _ => "",
    }
}

#[test]
#[ignore = "ci"]
fn the_audit_log_has_logins_denials_and_admin_actions_but_no_secret_or_forged_line() {
    let node = start(&["log.format=json"]);
    let key = create_user(&node, "reader", &json!([{ "permissions": ["read"], "keyspace": "*" }]));
    let mut admin = log_in(&node, ADMIN_KEY);
    admin.ask("CONFIG SET slowlog-log-slower-than 0");
    admin.ask("ACL SETUSER someone >a-redis-password");
    assert_eq!(code(&node.connect().ask("AUTH a-wrong-secret")), "WRONGPASS");
    let mut reader = log_in(&node, &key);
    reader.ask(&format!("HELLO 2 AUTH default {key}"));
    let forged = b"k\n{\"fields\":{\"event\":\"forged\"}}\n";
    assert_eq!(code(&reader.call(&[b"SET", forged, b"value"]).unwrap()), "NOPERM");

    wait_until("the denial is logged", || node.log().contains("\"denied\""));
    let log = node.log();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let has = |event: &str, field: &str, value: &str| {
        lines.iter().any(|line| line["fields"]["event"] == event && line["fields"][field] == value)
    };
    assert!(has("login", "user", "reader") && has("login_failed", "protocol", "resp"), "{log}");
    assert!(has("denied", "command", "set") && has("admin", "command", "config|set"), "{log}");
    assert!(has("login", "key_id", &key[3..19]) && has("denied", "key_id", &key[3..19]), "{log}");
    assert!(has("admin", "protocol", "rest"), "{log}");
    assert!(lines.iter().all(|line| line["fields"]["event"] != "forged"), "{log}");
    let slow_log = rest(&node, Some(ADMIN_KEY), "GET", "/v1/slow-requests", &Value::Null).text();
    assert!(slow_log.contains("hello"), "{slow_log}");
    for secret in [ADMIN_KEY, &key, "a-wrong-secret", "a-redis-password"] {
        assert!(!log.contains(secret) && !slow_log.contains(secret), "{secret} was recorded");
    }
}

#[test]
#[ignore = "ci"]
fn monitor_shows_no_credential_and_hot_keys_only_what_a_user_may_list() {
    let node = start(&[]);
    let grants = json!([
        { "permissions": ["monitor"], "keyspace": "*" },
        { "permissions": ["scan"], "keyspace": "default", "prefix": "own:" },
    ]);
    let key = create_user(&node, "tenant", &grants);
    let monitor = &mut log_in(&node, ADMIN_KEY);
    assert_eq!(code(&monitor.ask("MONITOR")), "");
    let admin = &mut log_in(&node, ADMIN_KEY);
    let commands = "HELLO 2 AUTH admin $, AUTHH $, AUTH a b $, ACL SETUSER a >$, CONFIG SET requirepass $, \
                    EVENKEEL AUTH KEY REVOKE $, SENTINEL SET a auth-pass $, MGET own:1 other";
    commands.split(", ").for_each(|command| drop(admin.ask(&command.replace('$', ADMIN_KEY))));
    for expected in
        [r#"0 "AUTH" "(redacted)""#, r#"0 "HELLO" "2" "(redacted)""#, r#"0 "MGET" "own:1" "other""#]
    {
        assert_eq!(crate::traffic::monitored(monitor), expected);
    }
    let listed = crate::resp::words(log_in(&node, &key).ask("EVENKEEL HOTKEYS"));
    assert!(listed.contains("own:1") && !listed.contains("other"), "{listed}");
    let listed = rest(&node, Some(&key), "GET", "/v1/hot-keys", &Value::Null).text();
    assert!(listed.contains("own:1") && !listed.contains("other"), "{listed}");
}

#[test]
#[ignore = "ci"]
fn info_has_the_sections_that_its_user_may_see() {
    let port = crate::cluster::free_ports(1);
    let node = start(&[&format!("listen.redis=127.0.0.1:{port}")]);
    let [writer, monitor] = [["write"], ["monitor"]].map(|it| user_with(&node, &it));
    for port in [port, node.resp_port] {
        let headings = |key: &str, command: &str| {
            let mut client = Resp::connect(port).unwrap();
            client.ask(&format!("AUTH {key}"));
            let text = crate::resp::words(client.ask(command));
            Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("# "))).join(" ")
        };
        for command in ["INFO", "INFO default", "INFO server everything"] {
            assert_eq!(headings(&writer, command), "Server Replication Cluster", "{command}");
            assert!(headings(&monitor, command).starts_with("Server Clients Memory"), "{command}");
        }
    }
}

#[test]
fn the_sentinel_port_needs_a_login_and_its_failover_an_admin() {
    let port = crate::cluster::free_ports(2);
    let redis = format!("listen.redis=127.0.0.1:{port}");
    let node = start(&[&redis, &format!("listen.sentinel=127.0.0.1:{}", port + 1)]);
    let mut client = Resp::connect(port + 1).unwrap();
    for command in ["SENTINEL MASTERS", "INFO", "ROLE", "PSUBSCRIBE *", "GET key"] {
        assert_eq!(code(&client.ask(command)), "NOAUTH", "{command}");
    }

    client.ask(&format!("AUTH {}", user_with(&node, &[])));
    assert_eq!(code(&client.ask("SENTINEL FAILOVER jobs")), "NOPERM");
    for command in ["SENTINEL MASTERS", "PSUBSCRIBE *"] {
        assert!(matches!(client.ask(command), Reply::Array(_)), "{command}");
    }
}
