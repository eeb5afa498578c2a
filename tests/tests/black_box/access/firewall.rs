//! Address filters, limits and disabled commands.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use super::{ADMIN_KEY, code, log_in, rest, start, user_with};
use crate::binary::{TempDir, run};
use crate::cluster::wait_until;
use crate::http::request;
use crate::standalone::Standalone;

/// Sends bytes, and returns all that the node sends until it closes the connection.
fn exchange(port: u16, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(bytes).unwrap();
    let mut received = String::new();
    stream.read_to_string(&mut received).unwrap();
    received
}

#[test]
#[ignore = "ci"]
fn each_listener_has_its_own_address_filter() {
    let node = Standalone::start(&[
        "firewall.http.deny=127.0.0.0/8",
        "firewall.thrift.allow=192.0.2.0/24",
    ]);
    assert_eq!(code(&node.connect().ask("PING")), "");
    assert!(request(node.http_port, "GET", "/livez", &[], b"").is_err());
    assert_eq!(exchange(node.thrift_port, b""), "");
    wait_until("the refusal is logged", || node.log().contains("connection_refused"));

    let temp = TempDir::new();
    let file = temp.path.join("evenkeel.yaml");
    for (text, cause) in
        [("resp: {allow: [10.0.0.0/33]}", "CIDR"), ("disabled_commands: [FLUSHAL]", "FLUSHAL")]
    {
        std::fs::write(&file, format!("firewall:\n  {text}\n")).unwrap();
        let result = run(&["config", "check", file.to_str().unwrap()]);
        assert!(result.code == Some(2) && result.err.contains(cause), "{}", result.err);
    }
}

#[test]
#[ignore = "ci"]
fn a_disabled_command_is_refused_in_every_protocol_even_for_an_admin() {
    let node = start(&["firewall.disabled_commands=flushall, CONFIG SET, del"]);
    let mut admin = log_in(&node, ADMIN_KEY);
    let replies = ["FLUSHALL", "CONFIG SET timeout 0", "DEL key", "CONFIG GET timeout"]
        .map(|it| admin.ask(it));
    assert_eq!(replies.each_ref().map(code), ["NOPERM", "NOPERM", "NOPERM", ""]);
    let delete =
        rest(&node, Some(ADMIN_KEY), "DELETE", "/v1/keyspaces/default/keys/key", &Value::Null);
    assert_eq!(delete.status, 403);
    let batch = json!({ "operations": [{ "op": "delete", "key": "key" }] });
    let batch = rest(&node, Some(ADMIN_KEY), "POST", "/v1/keyspaces/default/batch", &batch);
    assert!(batch.text().contains("permission_denied"), "{}", batch.text());
}

#[test]
#[ignore = "ci"]
fn a_user_is_limited_in_connections_and_requests() {
    let node =
        start(&["firewall.user_request_rate_max=20", "firewall.user_connection_count_max=3"]);
    let key = user_with(&node, &["read"]);
    let mut connections: Vec<_> = (0..3).map(|_| log_in(&node, &key)).collect();
    assert_eq!(code(&node.connect().ask(&format!("AUTH {key}"))), "RATELIMIT");

    let replies = connections[0].pipeline(&vec![vec![b"PING".to_vec()]; 2000]).unwrap();
    let codes: Vec<&str> = replies.iter().map(code).collect();
    assert!(codes[0].is_empty() && codes.contains(&"RATELIMIT"), "{codes:?}");
    assert_eq!(code(&log_in(&node, ADMIN_KEY).ask("PING")), "");
    wait_until("the user may send again", || code(&connections[1].ask("PING")).is_empty());
    connections.clear();
    let get =
        || rest(&node, Some(&key), "GET", "/v1/keyspaces/default/keys/key", &Value::Null).status;
    wait_until("REST is served", || get() == 404);
    assert!((0..5000).any(|_| get() == 429));
}

#[test]
#[ignore = "ci"]
fn an_address_is_limited_in_connections_and_failed_logins() {
    let node =
        start(&["firewall.address_connection_count_max=4", "firewall.login_failure_rate_max=3"]);
    let connect = || {
        let mut resp = node.connect();
        resp.call(&[b"AUTH", ADMIN_KEY.as_bytes()]).is_ok().then_some(resp)
    };
    let mut open = Vec::new();
    wait_until("four connections are open", || {
        open.extend(connect());
        open.len() == 4
    });
    assert!(connect().is_none());

    let guesses = [1, 2, 3, 4].map(|number| open[0].ask(&format!("AUTH guess-{number}")));
    assert_eq!(guesses.each_ref().map(code), ["WRONGPASS", "WRONGPASS", "WRONGPASS", "RATELIMIT"]);
    open.pop();
    wait_until("a key that has worked is still accepted", || {
        connect().is_some_and(|mut resp| code(&resp.ask("PING")).is_empty())
    });
}

#[test]
#[ignore = "ci"]
fn a_client_without_a_login_has_little_space_and_time() {
    let node = start(&[]);
    let mut admin = log_in(&node, ADMIN_KEY);
    std::thread::scope(|scope| {
        for port in [node.resp_port, node.http_port, node.thrift_port] {
            scope.spawn(move || assert_eq!(exchange(port, b""), ""));
        }
        for announcement in ["*2\r\n$4\r\nAUTH\r\n$1000000\r\n", "*1000\r\n"] {
            assert!(
                exchange(node.resp_port, announcement.as_bytes())
                    .starts_with("-ERR Protocol error")
            );
        }
        let head = "PUT /v1/keyspaces/default/keys/key HTTP/1.1\r\nhost: localhost\r\n\
                    connection: close\r\ncontent-length: 1000000\r\n\r\n";
        assert!(exchange(node.http_port, head.as_bytes()).starts_with("HTTP/1.1 401"));
    });
    assert_eq!(code(&admin.call(&[b"SET", b"key", &[0; 100_000]]).unwrap()), "");
}
