//! The HTTP form of one key and of a batch.

use serde_json::json;

use super::{ACCEPT_JSON, Api, key_path};
use crate::cluster::wait_until;
use crate::resp::Reply;
use crate::standalone::Standalone;

const ITEM: (&str, &str) = ("content-type", "application/vnd.evenkeel.item+json");
const KEY: &str = "/v1/keyspaces/default/keys/k";

#[test]
#[ignore = "ci"]
fn a_key_and_a_value_can_be_any_bytes_and_resp_sees_the_same() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    let all: Vec<u8> = (0..=255).collect();
    let encoded: String = all.iter().map(|byte| format!("%{byte:02x}")).collect();
    let cases: [(&str, &[u8]); 8] = [
        ("a/b//c/", b"a/b//c/"),
        ("/keys/x", b"/keys/x"),
        ("d%2Fe%20f+g", b"d/e f+g"),
        ("%25%3F%23%C3%A9", "%?#\u{e9}".as_bytes()),
        (&encoded, &all),
        ("~?key_encoding=base64url", b""),
        ("~Li4?key_encoding=base64url", b".."),
        ("~_-8?key_encoding=base64url", b"\xff\xef"),
    ];
    for (text, key) in cases {
        let path = key_path("default", text);
        api.put(&path, &all);
        assert_eq!(resp.call(&[b"GET", key]).unwrap(), Reply::Bulk(all.clone()), "{text}");
        resp.call(&[b"SET", key, key]).unwrap();
        assert_eq!(api.get(&path).expect(200).body, key, "{text}");
        api.send("DELETE", &path, &[], b"").expect(204);
        assert_eq!(resp.call(&[b"GET", key]).unwrap(), Reply::Null);
        api.send("DELETE", &path, &[], b"").problem(404, "not_found");
        api.get(&path).problem(404, "not_found");
    }
    api.put(&key_path("default", &"%FF".repeat(4096)), "the longest key");
    api.put(KEY, "");
    assert_eq!(api.get(KEY).expect(200).body, b"");
}

#[test]
#[ignore = "ci"]
fn json_is_used_only_on_request() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let document = br#"{"value": "inner"}"#;
    let headers = [("content-type", "application/json"), ACCEPT_JSON];
    let version = api.send("PUT", KEY, &headers, document).expect(200).json()["version"].clone();
    let text = str::from_utf8(document).unwrap();
    assert_eq!(api.get_json(KEY), json!({"key": "k", "value": text, "version": version}));
    for (accept, is_json) in [
        ("*/*", false),
        ("text/html", false),
        ("application/json;q=0", false),
        ("application/json;q=0.5, application/octet-stream", false),
        ("application/json, text/plain, */*", true),
    ] {
        let response = api.send("GET", KEY, &[("accept", accept)], b"").expect(200);
        assert_eq!(response.body != document, is_json, "{accept}");
    }
    for (base64, bytes) in [("/wA=", b"\xff\0"), ("AAE=", b"\0\x01")] {
        let body = json!({"value_base64": base64}).to_string();
        api.send("PUT", KEY, &[ITEM], body.as_bytes()).expect(204);
        assert_eq!(api.get(KEY).body, bytes);
        assert_eq!(api.get_json(KEY)["value_base64"], base64);
    }
    for body in ["{}", r#"{"value": "a", "value_base64": "YQ=="}"#, r#"{"value": "a", "ttl": 1}"#] {
        api.send("PUT", KEY, &[ITEM], body.as_bytes()).problem(400, "invalid_argument");
    }
}

#[test]
#[ignore = "ci"]
fn a_stored_page_is_not_active_content() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let path = key_path("default", "index.html");
    let page = b"<script>alert(1)</script>";
    api.send("PUT", &path, &[("content-type", "text/html")], page).expect(204);
    for method in ["GET", "HEAD"] {
        let response = api.send(method, &path, &[("accept", "text/html")], b"").expect(200);
        for (name, value) in [
            ("content-type", "application/octet-stream"),
            ("content-length", "25"),
            ("content-disposition", "attachment"),
            ("x-content-type-options", "nosniff"),
            ("content-security-policy", "default-src 'none'; sandbox"),
            ("cache-control", "private, no-cache"),
            ("vary", "Accept"),
        ] {
            assert_eq!(response.header(name), Some(value), "{method}");
        }
        assert_eq!(response.body.is_empty(), method == "HEAD");
    }
}

#[test]
fn conditional_headers_follow_http() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let send = |method, name, tags: &str| api.send(method, KEY, &[(name, tags)], b"");
    send("PUT", "if-match", "*").problem(412, "condition_failed");
    let old = send("PUT", "if-none-match", "*").expect(204).header("etag").unwrap().to_owned();
    send("PUT", "if-none-match", "*").problem(412, "condition_failed");
    let new = send("PUT", "if-match", "*").expect(204).header("etag").unwrap().to_owned();
    for tags in [&new, "*", &format!("{old}, W/{new}")] {
        let response = send("GET", "if-none-match", tags).expect(304);
        assert_eq!((response.header("etag"), response.body.len()), (Some(&*new), 0));
    }
    send("GET", "if-none-match", &old).expect(200);
    send("GET", "if-match", &new).expect(200);
    for method in ["GET", "PUT", "DELETE"] {
        for tags in [&old, &format!("W/{old}"), "\"a,b\""] {
            send(method, "if-match", tags).problem(412, "condition_failed");
        }
        let detail =
            send(method, "if-match", new.trim_matches('"')).problem(400, "invalid_argument");
        assert!(detail.contains("double quotes"), "{detail}");
    }
    send("PUT", "if-none-match", &old).problem(400, "invalid_argument");
    let both = [("if-match", "*"), ("if-none-match", "*")];
    api.send("PUT", KEY, &both, b"").problem(400, "invalid_argument");
    let listed = send("PUT", "if-match", &format!("{old}, \"x\", {new}")).expect(204);
    send("DELETE", "if-match", listed.header("etag").unwrap()).expect(204);
    send("DELETE", "if-match", "*").problem(412, "condition_failed");
}

#[test]
#[ignore = "ci"]
fn a_ttl_is_shared_with_resp_and_ends_the_key() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let mut resp = node.connect();
    api.put(&format!("{KEY}?ttl_ms=600000"), "v");
    let Reply::Integer(at_ms) = resp.ask("PEXPIRETIME k") else { panic!("no expiry time") };
    let header: i64 = api.get(KEY).header("evenkeel-expires-at-ms").unwrap().parse().unwrap();
    let field = api.get_json(KEY)["expires_at_ms"].as_i64().unwrap();
    assert!(0 < at_ms && (header - at_ms).abs() < 1000 && (field - at_ms).abs() < 1000);
    api.put(KEY, "v");
    assert_eq!(api.get(KEY).header("evenkeel-expires-at-ms"), None);
    let body = br#"{"value": "v", "ttl_ms": 20}"#;
    api.send("PUT", &format!("{KEY}?ttl_ms=5"), &[ITEM], body).problem(400, "invalid_argument");
    api.send("PUT", KEY, &[ITEM], body).expect(204);
    wait_until("the key has expired", || api.get(KEY).status == 404);
}

#[test]
#[ignore = "ci"]
fn each_operation_of_a_batch_has_its_own_result() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let version = api.put(KEY, "old").replace('"', "");
    let results = api.batch(
        "default",
        [
            json!({"op": "put", "key": "k", "value": "new", "if_version": version}),
            json!({"op": "put", "key": "k", "value": "late", "if_version": version}),
            json!({"op": "put", "key": "k", "value": "late", "if_absent": true}),
            json!({"op": "put", "key": "k", "value": "late", "ttl_ms": 0}),
            json!({"op": "get", "key_base64": "aw=="}),
            json!({"op": "delete", "key": "k", "if_present": true}),
            json!({"op": "delete", "key": "k"}),
            json!({"op": "get", "key": "k"}),
        ],
    );
    let codes = [1, 2, 3].map(|index| results[index]["error"]["code"].as_str().unwrap());
    assert_eq!(codes, ["condition_failed", "condition_failed", "invalid_argument"]);
    let version = results[0]["version"].as_str().unwrap();
    let found = json!({"found": true, "key": "k", "value": "new", "version": version});
    let absent = json!({"found": false, "key": "k"});
    assert_eq!(results[4..], [found, json!({"found": true}), json!({"found": false}), absent]);

    let put = json!({"op": "put", "key": "k", "value": "v"});
    for malformed in [
        json!({"op": "get"}),
        json!({"op": "put", "key": "k"}),
        json!({"op": "get", "key": "k", "if_absent": true}),
        json!({"op": "delete", "key": "k", "if_version": "1", "if_present": true}),
        json!({"op": "delete", "key": "k", "if_version": 1}),
        json!({"op": "append", "key": "k"}),
    ] {
        let response = api.post("/v1/keyspaces/0/batch", &json!({"operations": [put, malformed]}));
        let detail = response.problem(400, "invalid_argument");
        assert!(detail.contains("operations[1]"), "{detail}");
    }
    api.get(KEY).problem(404, "not_found");
}
