//! The permissions of every REST route, gRPC method and Thrift method.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use super::{rest, start, user_with, user_without};
use crate::programs::{output_of, program};
use crate::standalone::Standalone;

/// The permission of each route, and a valid body. `login` needs no permission, and `any` one
/// permission in the keyspace.
const ROUTES: &str = r#"
    GET /v1/keyspaces/{keyspace}/keys/{key} read null
    HEAD /v1/keyspaces/{keyspace}/keys/{key} read null
    PUT /v1/keyspaces/{keyspace}/keys/{key} write 1
    DELETE /v1/keyspaces/{keyspace}/keys/{key} delete null
    GET /v1/keyspaces/{keyspace}/elements/{key} read null
    POST /v1/keyspaces/{keyspace}/leases/{key} read null
    PUT /v1/keyspaces/{keyspace}/leases/{key} write 1
    DELETE /v1/keyspaces/{keyspace}/leases/{key} write null
    GET /v1/keyspaces/{keyspace}/keys scan null
    POST /v1/keyspaces/{keyspace}/batch any {"operations":[]}
    POST /v1/keyspaces/{keyspace}/txn any {"operations":[]}
    POST /v1/keyspaces/{keyspace}/commands any {"commands":[]}
    GET /v1/keyspaces login null
    POST /v1/keyspaces admin {"name":"x","replication":"local"}
    GET /v1/keyspaces/{keyspace} any null
    PATCH /v1/keyspaces/{keyspace} admin {}
    DELETE /v1/keyspaces/{keyspace} admin null
    GET /v1/keyspaces/{keyspace}/ranges admin null
    POST /v1/keyspaces/{keyspace}/split admin {"key":"k"}
    GET /v1/keyspaces/{keyspace}/shards monitor null
    POST /v1/keyspaces/{keyspace}/shards/{shard}/transfer admin {}
    GET /v1/status monitor null
    GET /v1/stats monitor null
    GET /v1/events monitor null
    GET /v1/slow-requests monitor null
    GET /v1/hot-keys monitor null
    GET /v1/log-level monitor null
    PUT /v1/log-level admin {"level":"info"}
    GET /v1/nodes monitor null
    POST /v1/nodes admin {"name":"x"}
    DELETE /v1/nodes/{node} admin null
    POST /v1/nodes/{node}/drain admin null
    POST /v1/rebalance admin {}
    GET /v1/rebalancer monitor null
    PATCH /v1/rebalancer admin {}
    GET /v1/backup admin null
    GET /v1/auth/whoami login null
    GET /v1/auth/users admin null
    PUT /v1/auth/users/{name} admin {"roles":["admin"]}
    DELETE /v1/auth/users/{name} admin null
    GET /v1/auth/roles admin null
    PUT /v1/auth/roles/{name} admin {"grants":[]}
    DELETE /v1/auth/roles/{name} admin null
    GET /v1/auth/keys admin null
    POST /v1/auth/keys admin {"user":"admin"}
    DELETE /v1/auth/keys/{id} admin null
    GET /metrics monitor null"#;

/// The permission of each gRPC and Thrift method, by its name in lower case and without `_`.
const METHODS: [(&str, &str); 7] = [
    ("read", "get getlease"),
    ("write", "put compareandset fill release"),
    ("delete", "delete remove"),
    ("scan", "scan"),
    ("any", "batch txn getkeyspace getkeyspacesettings getpartitioning"),
    ("monitor", "status getstatus listnodes listshards gettopology"),
    ("login", "listkeyspaces"),
];

/// Keys of users that lack one permission, by that permission.
struct Lacking(BTreeMap<&'static str, String>);

impl Lacking {
    fn create(node: &Standalone) -> Lacking {
        let all = super::PERMISSIONS.into_iter().chain(["admin"]);
        let keys = all.map(|missing| (missing, user_without(node, missing)));
        Lacking(keys.chain([("any", user_with(node, &[]))]).collect())
    }

    /// Returns the key that a method must refuse. An unlisted method needs `admin`.
    fn for_method(&self, name: &str) -> Option<&str> {
        let name = name.to_lowercase().replace('_', "");
        let found = METHODS.iter().find(|(_, names)| names.split(' ').any(|it| it == name));
        self.0.get(found.map_or("admin", |(permission, _)| permission)).map(String::as_str)
    }
}

#[test]
#[ignore = "ci"]
fn every_rest_route_needs_a_login_and_its_permission() {
    let node = start(&["firewall.login_failure_rate_max=0"]);
    let lacking = Lacking::create(&node);
    let routes: Vec<Vec<&str>> =
        ROUTES.trim().lines().map(|it| it.split_whitespace().collect()).collect();
    let document = rest(&node, None, "GET", "/openapi.json", &Value::Null).json();
    let paths = document["paths"].as_object().unwrap();
    assert!(15 < paths.len());
    for (path, operations) in paths.iter().filter(|(path, _)| path.starts_with("/v1")) {
        for method in operations.as_object().unwrap().keys().map(|it| it.to_uppercase()) {
            assert!(
                routes.iter().any(|it| it[..2] == [&method, path]),
                "add {method} {path} to ROUTES"
            );
        }
    }
    for route in routes {
        let [method, template, permission, body] = route[..] else { panic!("{route:?}") };
        let path = template
            .replace("{keyspace}", "default")
            .replace("{shard}", "0")
            .replace("leases/{key}", if method == "POST" { "leases/k" } else { "leases/k?token=1" })
            .replace(['{', '}'], "");
        let status =
            |key| rest(&node, key, method, &path, &serde_json::from_str(body).unwrap()).status;
        assert_eq!([status(None), status(Some("wrong"))], [401, 401], "{method} {path}");
        match lacking.0.get(permission) {
            Some(key) => assert_eq!(status(Some(key)), 403, "{method} {path}"),
            None => assert_eq!(status(Some(&lacking.0["any"])), 200, "{method} {path}"),
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_request_whose_body_arrives_after_a_role_change_gets_the_new_role() {
    let node = start(&[]);
    let grants = |permission| serde_json::json!([{ "permissions": [permission], "keyspace": "*" }]);
    let key = super::create_user(&node, "writer", &grants("write"));
    let mut stream = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    let head = format!(
        "PUT /v1/keyspaces/default/keys/key HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         authorization: Bearer {key}\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).unwrap();
    super::create_user(&node, "writer", &grants("read"));
    stream.write_all(b"x").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 403"), "{response}");
}

#[test]
#[ignore = "ci"]
fn every_grpc_method_needs_a_login_and_its_permission() {
    let Some(grpcurl) = program("grpcurl") else { return };
    let node = start(&[]);
    let lacking = Lacking::create(&node);
    let address = format!("127.0.0.1:{}", node.http_port);
    let list = |service: &[&str]| {
        output_of(Command::new(&grpcurl).args(["-plaintext", &address, "list"]).args(service))
    };
    let services = list(&[]);
    let ours = services.lines().filter(|service| service.starts_with("evenkeel."));
    let methods: String = ours.map(|service| list(&[service])).collect();
    assert!(12 < methods.lines().count(), "{methods}");
    for method in methods.lines() {
        let name = method.rsplit('.').next().unwrap();
        let body = if name == "CompareAndSet" { r#"{"expected_version":1}"# } else { "{}" };
        let error = |key: Option<&str>| {
            let mut command = Command::new(&grpcurl);
            command.args(
                key.iter()
                    .flat_map(|key| ["-H".to_owned(), format!("authorization: Bearer {key}")]),
            );
            let output =
                command.args(["-plaintext", "-d", body, &address, method]).output().unwrap();
            String::from_utf8(output.stderr).unwrap()
        };
        assert!(error(None).contains("Unauthenticated"), "{method}: {}", error(None));
        if let Some(key) = lacking.for_method(name) {
            assert!(
                error(Some(key)).contains("PermissionDenied"),
                "{method}: {}",
                error(Some(key))
            );
        }
    }
}

/// Calls a method in Thrift's binary protocol, and returns the reply as text.
fn call_thrift(stream: &mut TcpStream, method: &str, fields: &[u8]) -> String {
    #[expect(clippy::big_endian_bytes, reason = "Thrift's integers are big-endian")]
    let sized = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
    let message = [&[0x80, 1, 0, 1][..], &sized(method.as_bytes()), &[0; 4], fields, &[0]].concat();
    stream.write_all(&sized(&message)).unwrap();
    let mut size = [0; 4];
    stream.read_exact(&mut size).unwrap();
    let mut reply = vec![0; size.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))];
    stream.read_exact(&mut reply).unwrap();
    String::from_utf8_lossy(&reply).into_owned()
}

#[test]
#[ignore = "ci"]
fn every_thrift_method_needs_a_login_and_its_permission() {
    let node = start(&[]);
    let lacking = Lacking::create(&node);
    let definition = std::fs::read_to_string("../proto/thrift/evenkeel.thrift").unwrap();
    let service = definition.split("\nservice ").nth(1).unwrap();
    let declarations = service
        .lines()
        .filter(|line| line.starts_with("  ") && !line.trim().starts_with(['/', '*']));
    let methods = declarations.filter_map(|line| line.split_once('(')?.0.split_whitespace().nth(1));
    let methods: Vec<&str> = methods.filter(|method| *method != "authenticate").collect();
    assert!(6 <= methods.len(), "{methods:?}");
    for method in methods {
        let mut stream = TcpStream::connect(("127.0.0.1", node.thrift_port)).unwrap();
        // A request with its required fields: empty strings, or an empty list of structs.
        let required: &[u8] = match method {
            "batch" | "txn" => &[15, 0, 1, 12, 0, 0, 0, 0],
            "put" | "compare_and_set" => &[11, 0, 1, 0, 0, 0, 0, 11, 0, 2, 0, 0, 0, 0],
            _ => &[11, 0, 1, 0, 0, 0, 0],
        };
        let fields = [&[12, 0, 1], required, &[0]].concat();
        let reply = call_thrift(&mut stream, method, &fields);
        assert!(reply.contains("authentication is required"), "{method}: {reply:?}");
        let key = lacking.for_method(method).unwrap().as_bytes();
        call_thrift(
            &mut stream,
            "authenticate",
            &[&[11, 0, 1, 0, 0, 0, key.len() as u8], key].concat(),
        );
        let reply = call_thrift(&mut stream, method, &fields);
        assert!(reply.contains("lacks"), "{method}: {reply:?}");
    }
}

#[test]
#[ignore = "ci"]
fn commands_over_rest_have_the_permissions_of_their_user() {
    let node = start(&["firewall.disabled_commands=[APPEND]"]);
    let grants = serde_json::json!([{ "permissions": ["read", "write", "scan"], "keyspace": "default", "prefix": "own" }]);
    let user = &super::create_user(&node, "limited", &grants);
    let run = |key: &str, commands: Vec<Vec<&str>>| {
        rest(
            &node,
            Some(key),
            "POST",
            "/v1/keyspaces/default/commands",
            &serde_json::json!({ "commands": commands }),
        )
        .text()
    };
    assert!(run(super::ADMIN_KEY, vec![vec!["SET", "other", "1"]]).contains("OK"));
    for (lines, expected) in [
        ("ZADD own 1.5 a", r#"[{"integer":"1"}]"#),
        ("ZRANGE own 0 1 WITHSCORES", r#"[[{"value":"a"},{"value":"1.5"}]]"#),
        ("KEYS *", r#"[[{"value":"own"}]]"#),
        (
            "GET other|DEL own|EVAL return(redis.call('get','other')) 0|FLUSHALL|CONFIG SET timeout 1|APPEND own2 x",
            "NOPERM",
        ),
        (
            "MULTI|WATCH own|SELECT 1|AUTH x|HELLO 3|RESET|QUIT|SUBSCRIBE c|BLPOP own2 0|WAIT 9 0|CLIENT TRACKING ON",
            "needs a Redis client",
        ),
        ("COPY own own2 DB 1|XREAD BLOCK 0 STREAMS own2 0", "needs a Redis client"),
        ("NOTHING", "unknown command"),
        ("", "1 to 1000 words"),
    ] {
        for line in lines.split('|') {
            let reply = run(user, vec![line.split_whitespace().collect()]);
            assert!(reply.contains(expected), "{line}: {reply}");
        }
    }
    assert!(run(user, vec![vec!["PING"]; 1001]).contains("at most 1000 commands"));
}
