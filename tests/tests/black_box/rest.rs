//! The REST API. This file has the helpers of its tests.

use serde_json::{Value, json};

use crate::cluster::wait_until;
use crate::http::{Response, request};
use crate::resp::{Reply, Resp};

mod admin;
mod backup;
mod clients;
mod collections;
mod keys;
mod limits;
mod listing;
mod modes;

const ACCEPT_JSON: (&str, &str) = ("accept", "application/json");
const MIB: usize = 1024 * 1024;

/// The REST API of the node that listens on a port.
#[derive(Debug, Clone, Copy)]
struct Api(u16);

impl Api {
    /// Sends a request. Repeats it while the answer is 503, which means that nothing was changed.
    #[track_caller]
    fn send(self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
        let mut last = None;
        wait_until("the node is available", || {
            last.insert(request(self.0, method, path, headers, body).unwrap()).status != 503
        });
        last.unwrap()
    }

    #[track_caller]
    fn get(self, path: &str) -> Response {
        self.send("GET", path, &[], b"")
    }

    #[track_caller]
    fn get_json(self, path: &str) -> Value {
        self.send("GET", path, &[ACCEPT_JSON], b"").expect(200).json()
    }

    /// Writes a key, and returns its entity tag, which is empty in a multi-master keyspace.
    #[track_caller]
    fn put(self, path: &str, value: impl AsRef<[u8]>) -> String {
        let response = self.send("PUT", path, &[], value.as_ref()).expect(204);
        response.header("etag").unwrap_or_default().to_owned()
    }

    #[track_caller]
    fn post(self, path: &str, body: &Value) -> Response {
        self.send("POST", path, &[], body.to_string().as_bytes())
    }

    /// Creates a keyspace that is named after its replication mode.
    #[track_caller]
    fn create(self, mode: &str) {
        self.post("/v1/keyspaces", &json!({"name": mode, "replication": mode})).expect(201);
    }

    /// Runs a batch and returns its results.
    #[track_caller]
    fn batch(self, keyspace: &str, operations: impl IntoIterator<Item = Value>) -> Vec<Value> {
        let body = json!({"operations": Vec::from_iter(operations)});
        let response = self.post(&format!("/v1/keyspaces/{keyspace}/batch"), &body);
        response.expect(200).json()["results"].as_array().unwrap().clone()
    }

    /// Writes keys, all with the same value.
    #[track_caller]
    fn fill(self, keyspace: &str, keys: &[String], value: &str) {
        for keys in keys.chunks((4 * MIB / value.len()).min(1000)) {
            wait_until("all puts of a batch succeed", || {
                let puts = keys.iter().map(|key| json!({"op": "put", "key": key, "value": value}));
                self.batch(keyspace, puts).iter().all(|result| result["error"].is_null())
            });
        }
    }

    /// Returns the entries of each page of a listing.
    #[track_caller]
    fn pages(self, keyspace: &str, query: &str) -> Vec<Vec<Value>> {
        let mut pages = Vec::new();
        let mut token = String::new();
        loop {
            let path = format!("/v1/keyspaces/{keyspace}/keys?{query}&page_token={token}");
            let page = self.get_json(&path);
            pages.push(page["keys"].as_array().unwrap().clone());
            let Some(next) = page["next_page_token"].as_str() else { return pages };
            token = next.to_owned();
        }
    }
}

impl Response {
    #[track_caller]
    fn expect(self, status: u16) -> Response {
        assert_eq!(self.status, status, "{:.1000}", self.text());
        self
    }

    /// Checks that the response is a problem, and returns its detail.
    #[track_caller]
    fn problem(self, status: u16, code: &str) -> String {
        let response = self.expect(status);
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
        let problem = response.json();
        let found = (&problem["status"], &problem["code"], &problem["outcome"]);
        assert_eq!(found, (&json!(status), &json!(code), &json!("not_applied")), "{problem}");
        problem["detail"].as_str().unwrap().to_owned()
    }
}

fn key_path(keyspace: &str, key: &str) -> String {
    format!("/v1/keyspaces/{keyspace}/keys/{key}")
}

/// Returns `count` keys that start with `prefix`, in byte order.
fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number:05}")).collect()
}

/// Returns the keys of a listing, in its order.
fn keys_of(pages: &[Vec<Value>]) -> Vec<String> {
    pages.iter().flatten().map(|entry| entry["key"].as_str().unwrap().to_owned()).collect()
}

fn sorted(mut keys: Vec<String>) -> Vec<String> {
    keys.sort();
    keys
}

/// Returns a numeric field of `INFO`.
#[track_caller]
fn info(resp: &mut Resp, field: &str) -> usize {
    let Reply::Bulk(text) = resp.ask("INFO everything") else { panic!("INFO failed") };
    let text = String::from_utf8(text).unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}
