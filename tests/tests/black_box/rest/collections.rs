//! Hashes, lists, sets and sorted sets.

use serde_json::{Value, json};

use super::{Api, MIB, key_path, numbered, sorted};
use crate::resp::{Reply, Resp, check};
use crate::standalone::Standalone;

const ELEMENTS: &str = "/v1/keyspaces/default/elements";
const TYPES: [&str; 4] = ["hash", "list", "set", "zset"];

/// Connects once the keyspace `default` is available.
fn connect(node: &Standalone) -> (Api, Resp) {
    let api = Api(node.http_port);
    api.pages("default", "");
    (api, node.connect())
}

/// Adds values to a collection that is named after its type.
fn add(resp: &mut Resp, kind: &str, values: &[String]) {
    let mut command = match kind {
        "hash" => "HSET hash",
        "list" => "RPUSH list",
        "set" => "SADD set",
        _ => "ZADD zset",
    }
    .to_owned();
    for value in values {
        command += &match kind {
            "hash" => format!(" {value:.8} {value}"),
            "zset" => format!(" 1.5 {value}"),
            _ => format!(" {value}"),
        };
    }
    check(resp, &command, "Integer");
}

/// Returns the values in each page of a collection.
fn pages(api: Api, key: &str, limit: usize) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    let mut token = String::new();
    loop {
        let page = api.get_json(&format!("{ELEMENTS}/{key}?limit={limit}&page_token={token}"));
        let value = |it: &Value| it["value"].as_str().unwrap().to_owned();
        pages.push(page["elements"].as_array().unwrap().iter().map(value).collect());
        let Some(next) = page["next_page_token"].as_str() else { return pages };
        token = next.to_owned();
    }
}

#[test]
#[ignore = "ci"]
fn a_listing_has_collections_without_their_values() {
    let node = Standalone::start(&["keyspaces.default.ordered=true"]);
    let (api, mut resp) = connect(&node);
    api.put(&key_path("default", "text"), "hello");
    for kind in TYPES {
        add(&mut resp, kind, &numbered("e", 3));
    }
    check(&mut resp, "PEXPIREAT list 4000000000000", "Integer(1)");
    let mut expected = [
        json!({"key": "hash", "type": "hash", "length": 3}),
        json!({"key": "list", "type": "list", "length": 3, "expires_at_ms": 4_000_000_000_000_u64}),
        json!({"key": "set", "type": "set", "length": 3}),
        json!({"key": "text", "type": "string", "size": 5}),
        json!({"key": "zset", "type": "zset", "length": 3}),
    ];
    assert_eq!(api.pages("default", "metadata=true&limit=2").concat(), expected);
    let text = api.get_json(&key_path("default", "text"));
    expected[3].as_object_mut().unwrap().extend(text.as_object().unwrap().clone());
    assert_eq!(api.pages("default", "metadata=true&values=true").concat(), expected);
    let mut expected = expected.map(|it| json!({"key": it["key"]}));
    expected[3] = text;
    assert_eq!(api.pages("default", "values=true&limit=2").concat(), expected);
}

#[test]
#[ignore = "ci"]
fn a_get_refuses_a_collection_and_a_put_or_a_delete_replaces_it() {
    let node = Standalone::start(&[]);
    let (api, mut resp) = connect(&node);
    for kind in TYPES {
        let path = key_path("default", kind);
        add(&mut resp, kind, &numbered("e", 2000));
        assert!(api.get(&path).problem(409, "failed_precondition").contains("/elements/"));
        api.send("PUT", &path, &[("if-none-match", "*")], b"v").expect(412);
        api.send("DELETE", &path, &[("if-match", "*")], b"").expect(204);
        api.get(&format!("{ELEMENTS}/{kind}")).problem(404, "not_found");

        add(&mut resp, kind, &numbered("e", 2000));
        let get = json!({"op": "get", "key": kind});
        let put = json!({"op": "put", "key": kind, "value": "v"});
        let results = api.batch("default", [get.clone(), put, get]);
        assert_eq!(results[0]["error"]["code"], "failed_precondition");
        assert_eq!(results[2]["value"], "v");
        api.get(&format!("{ELEMENTS}/{kind}")).problem(409, "failed_precondition");
    }
}

#[test]
#[ignore = "ci"]
fn pages_have_each_element_once() {
    let node = Standalone::start(&[]);
    let (api, mut resp) = connect(&node);
    let values = numbered("e", 300);
    for kind in TYPES {
        add(&mut resp, kind, &values);
        let pages = pages(api, kind, 60);
        assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), [60; 5], "{kind}");
        let is_ordered = matches!(kind, "list" | "zset");
        assert_eq!(if is_ordered { pages.concat() } else { sorted(pages.concat()) }, values);
        for query in ["limit=1001", "page_token=x", "page_token=string.1", "page_token=list.-1"] {
            api.get(&format!("{ELEMENTS}/{kind}?{query}")).problem(400, "invalid_argument");
        }
        let past = api.get_json(&format!("{ELEMENTS}/{kind}?page_token={kind}.{}", u64::MAX));
        assert_eq!(
            past,
            json!({"type": kind, "length": 300, "elements": [], "next_page_token": null})
        );
    }
}

#[test]
#[ignore = "ci"]
fn a_page_ends_early_when_its_elements_are_large() {
    let node = Standalone::start(&[]);
    let (api, mut resp) = connect(&node);
    let values = Vec::from_iter(numbered("", 18).into_iter().map(|it| it + &"v".repeat(MIB - 5)));
    for kind in ["hash", "list"] {
        values.chunks(1).for_each(|value| add(&mut resp, kind, value));
        let pages = pages(api, kind, 1000);
        assert!(1 < pages.len() && sorted(pages.concat()) == values, "{kind}");
    }
}

#[test]
#[ignore = "ci"]
fn any_bytes_and_scores_have_a_json_form() {
    let node = Standalone::start(&[]);
    let (api, mut resp) = connect(&node);
    assert_eq!(
        resp.call(&[b"HSET", b"a/keys/\xff", b"\xff", b"\0", b"", b""]).unwrap(),
        Reply::Integer(2)
    );
    assert_eq!(
        api.get_json(&format!("{ELEMENTS}/a/keys/%FF"))["elements"],
        json!([{"field_base64": "/w==", "value_base64": "AA=="}, {"field": "", "value": ""}])
    );
    check(&mut resp, "ZADD .. 0.1 a -inf b", "Integer(2)");
    assert_eq!(
        api.get_json(&format!("{ELEMENTS}/~Li4?key_encoding=base64url"))["elements"],
        json!([{"value": "b", "score": "-inf"}, {"value": "a", "score": "0.1"}])
    );
}

#[test]
#[ignore = "ci"]
fn disabling_a_command_disables_the_pages_that_it_reads() {
    let node = Standalone::start(&["firewall.disabled_commands=[LRANGE]"]);
    let (api, mut resp) = connect(&node);
    for (kind, status) in [("list", 403), ("set", 200)] {
        add(&mut resp, kind, &numbered("e", 1));
        api.get(&format!("{ELEMENTS}/{kind}")).expect(status);
    }
}
