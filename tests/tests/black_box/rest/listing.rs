//! Listing keys in pages.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Api, MIB, key_path, keys_of, numbered, sorted};
use crate::standalone::Standalone;

const ORDERED: [&str; 2] = ["keyspaces.default.ordered=true", "keyspaces.cache.ordered=true"];

#[test]
#[ignore = "ci"]
fn pages_list_each_key_once_in_every_mode() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    api.create("local");
    api.create("multi-master");
    // The hash tag puts many keys into one hash slot.
    let spread = numbered("a*", 150);
    let tagged = numbered("{b}", 150);
    let all = [spread.clone(), tagged.clone()].concat();
    for keyspace in ["default", "cache", "shared", "local", "multi-master"] {
        assert_eq!(keys_of(&api.pages(keyspace, "")), [""; 0]);
        api.fill(keyspace, &all, "v");
        for (query, expected) in
            [("limit=37", &all), ("limit=37&prefix=a*", &spread), ("limit=37&prefix=%7B", &tagged)]
        {
            let pages = api.pages(keyspace, query);
            assert!(pages.iter().all(|page| page.len() <= 37), "{keyspace}");
            assert_eq!(&sorted(keys_of(&pages)), expected, "{keyspace} {query}");
        }
    }
}

#[test]
#[ignore = "ci"]
fn an_ordered_index_lists_keys_in_byte_order() {
    let node = Standalone::start(&ORDERED);
    let api = Api(node.http_port);
    // These keys exceed what the node returns at once.
    let short = numbered("a b/", 120);
    let long = numbered(&"z".repeat(4000), 400);
    for keyspace in ["default", "cache"] {
        api.fill(keyspace, &[long.clone(), short.clone()].concat(), "v");
        let tag = api.put(&key_path(keyspace, "%FF%FF"), "last").replace('"', "");
        let pages = api.pages(keyspace, "prefix=a+b/&limit=50");
        assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), [50, 50, 20]);
        assert_eq!(keys_of(&pages), short);
        assert!(keys_of(&api.pages(keyspace, "prefix=z&limit=1000")) == long);
        let last = json!({"key_base64": "//8=", "value": "last", "version": tag});
        assert_eq!(api.pages(keyspace, "prefix=%FF&values=true"), [[last]]);
    }
}

#[test]
#[ignore = "ci"]
fn a_page_ends_early_when_its_values_are_large() {
    for settings in [&[][..], &ORDERED] {
        let node = Standalone::start(settings);
        let api = Api(node.http_port);
        let keys = numbered("k", 18);
        let value = "v".repeat(MIB);
        for key in &keys {
            api.put(&key_path("cache", key), &value);
        }
        let pages = api.pages("cache", "values=true");
        assert!(1 < pages.len() && pages.iter().flatten().all(|entry| entry["value"] == value));
        assert_eq!(sorted(keys_of(&pages)), keys);
    }
}

#[test]
#[ignore = "ci"]
fn a_key_that_stays_is_listed_while_others_come_and_go() {
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    for keyspace in ["default", "cache"] {
        let keys = [numbered("k", 150), numbered("k{tag}", 150)].concat();
        api.fill(keyspace, &keys, "v");
        let mut listed = BTreeSet::new();
        let mut token = String::new();
        for round in 0.. {
            let path =
                format!("/v1/keyspaces/{keyspace}/keys?prefix=k&limit=20&page_token={token}");
            let page = api.get_json(&path);
            let found = keys_of(&[page["keys"].as_array().unwrap().clone()]);
            // Every other round deletes the key at which the page ends.
            let deleted = found.iter().rev().skip(round % 2).take(5);
            api.batch(keyspace, deleted.map(|key| json!({"op": "delete", "key": key})));
            api.fill(keyspace, &numbered(&format!("other{{tag}}{round}-"), 30), "v");
            listed.extend(found);
            let Some(next) = page["next_page_token"].as_str() else { break };
            token = next.to_owned();
        }
        assert_eq!(listed, BTreeSet::from_iter(keys), "{keyspace}");
    }
}
