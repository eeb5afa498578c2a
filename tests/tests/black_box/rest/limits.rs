//! Requests that are refused: foreign, unauthenticated, malformed or past a limit.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Api, MIB, info, key_path};
use crate::binary::TempDir;
use crate::cluster::wait_until;
use crate::http::request;
use crate::resp::Reply;
use crate::standalone::Standalone;

const KEY: &str = "/v1/keyspaces/cache/keys/k";
const BATCH: &str = "/v1/keyspaces/cache/batch";
const ADMIN_KEY: &str = "a-key-with-at-least-32-characters";
const SMALL_MEMORY: &str = "limits.client_memory_max=64MiB";

#[test]
#[ignore = "ci"]
fn a_foreign_page_cannot_use_a_browser() {
    let node = Standalone::start(&["listen.http_hosts=[db.example.org]"]);
    let api = Api(node.http_port);
    let own = format!("http://127.0.0.1:{}", node.http_port);
    for headers in [
        &[("host", "rebound.example.org")][..],
        &[("host", "rebound.example.org"), ("content-type", "application/grpc")],
        &[("origin", "http://other.example.org")],
        &[("origin", "http://127.0.0.1:1")],
        &[("origin", "null")],
        &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")],
    ] {
        for (method, size) in [("PUT", MIB), ("GET", 0), ("OPTIONS", 0)] {
            let response = api.send(method, KEY, headers, &vec![0; size]);
            assert_eq!(response.header("access-control-allow-origin"), None);
            response.problem(403, "permission_denied");
        }
    }
    api.get(KEY).problem(404, "not_found");
    for header in [("host", "db.example.org:8001"), ("host", "localhost"), ("origin", &own)] {
        api.send("PUT", KEY, &[header], b"v").expect(204);
    }
}

#[test]
#[ignore = "ci"]
fn the_login_is_checked_before_the_input() {
    let node = start_with_authentication(&[]);
    let api = Api(node.http_port);
    let document = api.get_json("/openapi.json");
    let large = vec![b' '; MIB];
    for (route, item) in document["paths"].as_object().unwrap() {
        let path = format!("{}?unknown=1", route.replace(['{', '}'], "%"));
        for method in item.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            for body in [b"[", &large[..]] {
                let response = api.send(&method, &path, &[], body);
                assert!(response.header("www-authenticate").unwrap().starts_with("Bearer"));
                response.problem(401, "unauthenticated");
            }
        }
    }
    api.send("GET", KEY, &[("authorization", "Bearer wrong")], b"").problem(401, "unauthenticated");
    api.send("PUT", KEY, &[("authorization", &format!("Bearer {ADMIN_KEY}"))], &large).expect(204);
}

#[test]
#[ignore = "ci"]
fn a_grant_on_a_prefix_limits_listings_batches_and_backups() {
    let node = start_with_authentication(&["keyspaces.default.ordered=true"]);
    let send = |secret: &str, method, path: &str, body: Value| {
        let headers = [("authorization", &*format!("Bearer {secret}"))];
        Api(node.http_port).send(method, path, &headers, body.to_string().as_bytes())
    };
    let grant = json!({"permissions": ["read", "scan"], "keyspace": "default", "prefix": "eu:"});
    send(ADMIN_KEY, "PUT", "/v1/auth/roles/eu", json!({"grants": [grant]}));
    send(ADMIN_KEY, "PUT", "/v1/auth/users/ann", json!({"roles": ["eu"]}));
    let key = send(ADMIN_KEY, "POST", "/v1/auth/keys", json!({"user": "ann"})).expect(201).json();
    for key in ["eu:1", "us:1"] {
        send(ADMIN_KEY, "PUT", &key_path("default", key), json!(1)).expect(204);
    }
    let ann = |method, path: &str, body| send(key["secret"].as_str().unwrap(), method, path, body);
    wait_until("the key is accepted", || ann("GET", "/v1/keyspaces", json!({})).status == 200);

    for (query, count) in [("", 1), ("prefix=eu:", 1), ("prefix=us:", 0), ("values=true", 1)] {
        let page = ann("GET", &format!("/v1/keyspaces/0/keys?{query}"), json!({})).expect(200);
        assert!(!page.text().contains("us:"), "{query}");
        assert_eq!(page.text().matches("eu:1").count(), count, "{query}");
    }
    // This token continues an ordered listing of all keys.
    ann("GET", "/v1/keyspaces/0/keys?page_token=cg", json!({})).problem(400, "invalid_argument");
    let operations = [("get", "eu:1"), ("get", "us:1"), ("delete", "eu:1")];
    let batch = json!({"operations": operations.map(|(op, key)| json!({"op": op, "key": key}))});
    let results = ann("POST", "/v1/keyspaces/0/batch", batch).expect(200).json();
    let statuses = [0, 1, 2].map(|index| results["results"][index]["error"]["status"].as_u64());
    assert_eq!(statuses, [None, Some(403), Some(403)]);
    ann("GET", "/v1/backup", json!({})).problem(403, "permission_denied");

    let backup = send(ADMIN_KEY, "GET", "/v1/backup", json!({})).expect(200).text();
    assert!(backup.contains("us:1") && backup.contains(key["id"].as_str().unwrap()));
    assert!(!backup.contains(key["secret"].as_str().unwrap()));
}

#[test]
#[ignore = "ci"]
fn a_malformed_request_gets_a_problem_that_names_the_cause() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let nested = format!(r#"{{"name": {}"#, "[".repeat(100_000));
    let long_field = format!(r#"{{"{}": 1}}"#, "x".repeat(MIB));
    for (method, path, body, cause) in [
        ("GET", "/v1/status?verbose", "", "unknown query parameter `verbose`"),
        ("GET", "/v1/status?timeout_ms=0", "", "timeout_ms"),
        ("GET", "/v1/keyspaces/0/keys/k?ttl_ms=5", "", "unknown query parameter `ttl_ms`"),
        ("PUT", "/v1/keyspaces/0/keys/k?ttl_ms=soon&timeout_ms=9000", "", "ttl_ms"),
        ("PUT", "/v1/keyspaces/0/keys/k?ttl_ms=1&ttl_ms=2", "", "duplicate"),
        ("PUT", "/v1/keyspaces/0/keys/k?ttl_ms=18446744073709551615", "", "TTL"),
        ("GET", "/v1/keyspaces/0/keys/100%", "", "%25"),
        ("GET", "/v1/keyspaces/0/keys/aw?key_encoding=base64url", "", "`~`"),
        ("GET", "/v1/keyspaces/0/keys?limit=1001", "", "limit"),
        ("GET", "/v1/keyspaces/0/keys?page_token=eA", "", "page token"),
        ("GET", "/v1/keyspaces/0/keys?page_token=Y___________", "", "cursor"),
        ("GET", "/v1/keyspaces/%FF", "", "UTF-8"),
        ("POST", "/v1/keyspaces/0/shards/first/transfer", "", "shard"),
        ("POST", BATCH, "[]", "JSON object"),
        ("POST", BATCH, r#"{"operations": []} x"#, "trailing characters"),
        ("POST", BATCH, &long_field, "xxx"),
        ("POST", "/v1/keyspaces", &nested, "not valid"),
    ] {
        let detail = api.send(method, path, &[], body.as_bytes()).problem(400, "invalid_argument");
        assert!(detail.contains(cause) && detail.len() < 1000, "{path}: {detail}");
    }
    api.get("/v2/status").problem(404, "not_found");
    let response = api.send("POST", KEY, &[], b"");
    assert_eq!(response.header("allow"), Some("GET,HEAD,PUT,DELETE"));
    response.problem(405, "invalid_argument");
    assert!(status_line(node.http_port, "NOT HTTP\r\n\r\n").contains("400"));
}

#[test]
#[ignore = "ci"]
fn an_oversized_request_is_refused_in_bounded_memory() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    api.put(KEY, vec![b'v'; MIB]);
    api.send("PUT", KEY, &[], &vec![0; 8 * MIB + 1]).problem(413, "too_large");
    api.get(&key_path("cache", &"k".repeat(4097))).problem(413, "too_large");
    api.post("/v1/rebalance", &json!({"without": vec![""; 200_000]})).problem(413, "too_large");
    assert_eq!(api.get(&key_path("cache", &"k".repeat(60_000))).status, 431);
    // The node answers without waiting for the body.
    let head = format!("PUT {KEY} HTTP/1.1\r\ncontent-length: 99999999999\r\n\r\n");
    assert!(status_line(node.http_port, &head).contains("413"));

    let before = peak_memory(&node);
    let tiny = format!(r#"{{"operations":[{}{{}}]}}"#, r#"{"op":"get"},"#.repeat(12 * MIB / 14));
    let detail = api.send("POST", BATCH, &[], tiny.as_bytes()).problem(413, "too_large");
    assert!(detail.contains("the limit is 1000"), "{detail}");
    let put = json!({"op": "put", "key": "new", "value": "v".repeat(MIB)});
    let gets = vec![json!({"op": "get", "key": "new"}); 999];
    let results = api.batch("cache", [put].into_iter().chain(gets));
    assert_eq!(results[1]["found"], true);
    assert_eq!(results[999]["error"]["code"], "too_large");
    let growth = peak_memory(&node) - before;
    assert!(growth < 100 * MIB, "the node has grown by {growth} bytes");
}

#[test]
#[ignore = "ci"]
fn http_and_resp_share_the_connection_limit() {
    let node = Standalone::start(&[]);
    let mut resp = node.connect();
    resp.ask("CONFIG SET maxclients 2");
    wait_until("earlier connections are closed", || info(&mut resp, "connected_clients") == 1);
    let idle = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    wait_until("the connection is counted", || info(&mut resp, "connected_clients") == 2);
    // A refused connection can be reset before its error is read.
    wait_until("a client gets the error", || {
        let response = request(node.http_port, "GET", "/v1/status", &[], b"");
        response.is_ok_and(|it| it.problem(503, "unavailable").contains("max number of clients"))
    });
    drop(idle);
    Api(node.http_port).get("/v1/status").expect(200);
}

#[test]
#[ignore = "ci"]
fn uploads_that_fill_the_memory_limit_do_not_wait_for_each_other() {
    let node = Standalone::start(&[SMALL_MEMORY]);
    let mut resp = node.connect();
    let half = vec![0; MIB / 2];
    let finish = |mut stream: TcpStream| {
        let mut status = [0; 12];
        let exchanged = stream.write_all(&half).and_then(|()| stream.read_exact(&mut status));
        exchanged.is_ok() && status == *b"HTTP/1.1 204"
    };
    // On a slow machine, the node can take some of the clients for stalled.
    wait_until("all uploads of a round succeed", || {
        // The first halves use all of the 12 MiB that input gets without waiting.
        let uploads: Vec<TcpStream> = (0..24).map(|_| start_upload(&node, &half)).collect();
        thread::scope(|scope| {
            let clients = uploads.into_iter().map(|stream| scope.spawn(|| finish(stream)));
            Vec::from_iter(clients).into_iter().all(|client| client.join().unwrap())
        })
    });
    wait_until("the input is released", || info(&mut resp, "mem_clients_normal") < MIB);
}

#[test]
#[ignore = "ci"]
fn stalled_clients_do_not_hold_the_memory_that_others_need() {
    let node = Standalone::start(&[SMALL_MEMORY]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    let value = vec![b'v'; MIB];
    let uploads: Vec<TcpStream> = (0..20).map(|_| start_upload(&node, &value[1..])).collect();
    assert_eq!(resp.call(&[b"SET", b"k", &value]).unwrap(), Reply::Simple("OK".to_owned()));
    api.put(KEY, &value);
    drop(uploads);

    let body = json!({"operations": vec![json!({"op": "get", "key": "k"}); 11]}).to_string();
    let start_download = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
        let size = body.len();
        write!(stream, "POST {BATCH} HTTP/1.1\r\ncontent-length: {size}\r\n\r\n{body}").unwrap();
        stream
    };
    resp.set_timeout(Duration::from_secs(60)); // A debug build encodes these responses slowly.
    let _downloads: Vec<TcpStream> = (0..8).map(start_download).collect();
    wait_until("a client that reads nothing is disconnected", || {
        assert!(info(&mut resp, "mem_clients_normal") <= 64 * MIB);
        assert!(api.get(KEY).body == value);
        info(&mut resp, "client_output_buffer_limit_disconnections") != 0
    });
}

fn start_with_authentication(settings: &[&str]) -> Standalone {
    let temp = TempDir::new();
    let file = temp.path.join("admin.key");
    fs::write(&file, ADMIN_KEY).unwrap();
    let key_file = format!("auth.admin_key_file={}", file.display());
    Standalone::start_in(temp, &[&["auth.enabled=true", &key_file], settings].concat())
}

/// Sends the head of a put of 1 MiB, and the start of its body.
fn start_upload(node: &Standalone, start: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    write!(stream, "PUT {KEY} HTTP/1.1\r\ncontent-length: {MIB}\r\n\r\n").unwrap();
    // The node may disconnect a stalled client.
    stream.write_all(start).ok();
    stream
}

fn status_line(port: u16, request: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap();
    String::from_utf8_lossy(&line).into_owned()
}

/// Returns the highest resident size that the node's process has had, in bytes.
fn peak_memory(node: &Standalone) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", node.process.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}
