//! The metrics and the probes. `monitoring` has the tests of the dashboards and the alert rules.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::binary::{TempDir, run, signal};
use crate::cluster::{Cluster, wait_until};
use crate::http::{get, request};
use crate::programs::{output_of, program};
use crate::resp::{Reply, Resp};
use crate::standalone::Standalone;

mod monitoring;

/// Settings with which a node also has the metrics of the log's free space and of the disk tier.
const DISK_LIMITS: [&str; 2] = ["storage.disk_bytes_max=256MiB", "keyspaces.cache.disk_max=64MiB"];

/// The samples of one scrape, by name and labels.
struct Samples(BTreeMap<String, f64>);

impl Samples {
    fn of(port: u16) -> Samples {
        let response = get(port, "/metrics");
        assert_eq!(response.status, 200, "{}", response.text());
        let text = response.text();
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let pairs = lines.clone().map(|line| line.rsplit_once(' ').unwrap());
        let samples = Samples(pairs.map(|(name, it)| (name.into(), it.parse().unwrap())).collect());
        assert_eq!(samples.0.len(), lines.count(), "a series is repeated:\n{text}");
        samples
    }

    /// Adds up the series of a metric that have all of these labels, given as `name=value,...`.
    fn sum(&self, metric: &str, labels: &str) -> u64 {
        let wanted = labels.split(',').filter_map(|label| label.split_once('='));
        let wanted: Vec<String> = wanted.map(|(name, it)| format!("{name}=\"{it}\"")).collect();
        let matching = self.0.iter().filter(|(series, _)| {
            series.split('{').next() == Some(metric) && wanted.iter().all(|it| series.contains(it))
        });
        matching.map(|(_, value)| *value as u64).sum()
    }
}

/// A stopped process. It continues when this is dropped, so that it can exit after a failed test.
pub(crate) struct Paused(u32);

impl Paused {
    pub(crate) fn new(process_id: u32) -> Paused {
        signal(process_id, "STOP");
        Paused(process_id)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        signal(self.0, "CONT");
    }
}

/// Returns the cells of each row of the reference that describes a metric: its name, type, labels,
/// `INFO` field and meaning.
fn documented_metrics() -> Vec<Vec<String>> {
    let page = fs::read_to_string("../docs/reference/metrics.md").unwrap();
    let is_metric =
        |line: &&str| line.starts_with("| `evenkeel_") || line.starts_with("| `process_");
    let cells = |line: &str| line.split('|').skip(1).map(|it| it.trim().replace('`', "")).collect();
    page.lines().filter(is_metric).map(cells).collect()
}

fn wait_until_ready(port: u16) {
    wait_until("the node is ready", || get(port, "/readyz").status == 200);
}

fn start_ready(settings: &[&str]) -> Standalone {
    let node = Standalone::start(settings);
    wait_until_ready(node.http_port);
    node
}

/// Sends commands, which are separated by semicolons, as one pipeline.
fn pipeline(client: &mut Resp, commands: &str) -> Vec<Reply> {
    let words = |command: &str| command.split_whitespace().map(Vec::from).collect();
    client.pipeline(&commands.split(';').map(words).collect::<Vec<_>>()).unwrap()
}

fn put(port: u16, keyspace: &str, headers: &[(&str, &str)]) -> u16 {
    let path = format!("/v1/keyspaces/{keyspace}/keys/rest");
    request(port, "PUT", &path, headers, b"value").unwrap().status
}

/// Runs `evenkeel keyspace` until it succeeds, which may need the other members to be connected.
fn change_keyspace(port: u16, words: &str) {
    let words = format!("keyspace {words} --address 127.0.0.1:{port}");
    wait_until(&words, || run(&words.split(' ').collect::<Vec<_>>()).code == Some(0));
}

fn stats(port: u16) -> Vec<Value> {
    get(port, "/v1/stats").json()["nodes"].as_array().unwrap().clone()
}

#[test]
fn a_scrape_passes_promtool_and_has_only_documented_metrics() {
    let node = start_ready(&DISK_LIMITS);
    pipeline(&mut node.connect(), "SET key value; GET key; INCR key; SCAN 0; NOSUCHCOMMAND");
    let response = get(node.http_port, "/metrics");
    assert_eq!(response.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));

    let documented = documented_metrics();
    let text = response.text();
    let types: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    assert!(types.len() > 100, "{text}");
    for declared in types {
        let is_documented = documented.iter().any(|row| row[..2].join(" ") == declared);
        assert!(is_documented, "docs/reference/metrics.md lacks `{declared}`");
    }

    let Some(promtool) = program("promtool") else { return };
    fs::write(node.path("scrape"), &text).unwrap();
    let scrape = fs::File::open(node.path("scrape")).unwrap();
    output_of(Command::new(promtool).args(["check", "metrics"]).stdin(scrape));
}

#[test]
#[ignore = "ci"]
fn requests_are_counted_by_protocol_class_and_keyspace() {
    let node = start_ready(&[]);
    let port = node.http_port;
    let mut client = node.connect();
    pipeline(&mut client, "SET a text; GET a; INCR a; SELECT 1; SET b 1; GET b; GET c; GET c");
    pipeline(&mut client, "GET; KEYS *; PING");
    assert_eq!((put(port, "cache", &[]), put(port, "absent", &[])), (204, 404));
    assert_eq!(get(port, "/v1/keyspaces/cache/keys/rest").status, 200);

    let samples = Samples::of(port);
    for (labels, requests, errors) in [
        ("protocol=resp,class=write,keyspace=default", 2, 1),
        ("protocol=resp,class=read,keyspace=default", 1, 0),
        ("protocol=resp,class=write,keyspace=cache", 1, 0),
        ("protocol=resp,class=read,keyspace=cache", 4, 1),
        ("protocol=resp,class=scan,keyspace=cache", 1, 0),
        ("protocol=resp,class=other", 2, 0),
        ("protocol=rest,class=write", 2, 1),
        ("protocol=rest,class=read,keyspace=cache", 1, 0),
    ] {
        assert_eq!(samples.sum("evenkeel_requests_total", labels), requests, "{labels}");
        assert_eq!(samples.sum("evenkeel_request_errors_total", labels), errors, "{labels}");
        let all = format!("{labels},le=+Inf");
        assert_eq!(samples.sum("evenkeel_request_duration_seconds_bucket", &all), requests);
    }
    assert_eq!(samples.sum("evenkeel_request_errors_total", "code=invalid_argument"), 2);
    assert_eq!(samples.sum("evenkeel_request_errors_total", "code=keyspace_not_found"), 1);
    assert_eq!(samples.sum("evenkeel_keyspace_misses_total", "keyspace=cache"), 2);
    assert_eq!(samples.sum("evenkeel_keyspace_keys", "keyspace=cache"), 2);
    assert!(samples.0["evenkeel_fsync_duration_seconds_sum"] > 0.0);

    // Neither the scrape nor the first request for the summary counts in it.
    for _ in 0..2 {
        let own = &stats(port)[0];
        assert_eq!((&own["requests_total"], &own["errors_total"]), (&14.into(), &3.into()));
    }
}

#[test]
#[ignore = "ci"]
fn every_counter_agrees_with_its_info_field() {
    let node = start_ready(&DISK_LIMITS);
    let mut client = node.connect();
    pipeline(&mut client, "SET a 1; GET a; GET b; SELECT 1; GET b");
    assert_eq!(put(node.http_port, "default", &[]), 204);

    let before = Samples::of(node.http_port);
    let Reply::Bulk(info) = client.ask("INFO") else { panic!("INFO failed") };
    let after = Samples::of(node.http_port);
    let info = String::from_utf8(info).unwrap();
    let mut moved = 0;
    for row in documented_metrics().iter().filter(|row| row[1] == "counter" && !row[3].is_empty()) {
        let metric = &row[0];
        let field = &row[3];
        // The values of a keyspace are pairs in one field.
        let prefix = format!("{field}{}", if row[2].is_empty() { ':' } else { '=' });
        let values = info.split(['\r', '\n', ',']).filter_map(|it| it.strip_prefix(&prefix));
        let value = values.map(|it| it.parse::<u64>().unwrap()).reduce(|sum, it| sum + it);
        let range = before.sum(metric, "")..=after.sum(metric, "");
        assert!(value.is_some_and(|it| range.contains(&it)), "{metric}: {value:?}, {range:?}");
        moved += usize::from(*range.start() != 0);
    }
    assert!(moved >= 8, "only {moved} counters have moved");
}

#[test]
#[ignore = "ci"]
fn the_series_of_a_dropped_keyspace_disappear() {
    let node = start_ready(&[]);
    let mentions =
        || Samples::of(node.http_port).0.keys().filter(|it| it.contains("carts")).count();
    change_keyspace(node.resp_port, "create carts --replication local");
    wait_until("the keyspace takes a write", || put(node.http_port, "carts", &[]) == 204);
    assert!(Samples::of(node.http_port).sum("evenkeel_requests_total", "keyspace=carts") > 0);
    change_keyspace(node.resp_port, "drop carts --yes");
    wait_until("no series names the keyspace", || mentions() == 0);
}

#[test]
#[ignore = "ci"]
fn metrics_need_a_login_and_probes_do_not() {
    let temp = TempDir::new();
    let key = "k".repeat(40);
    fs::write(temp.path.join("key"), &key).unwrap();
    let key_file = format!("auth.admin_key_file={}", temp.path.join("key").display());
    let node = Standalone::start_in(temp, &["auth.enabled=true", &key_file]);
    wait_until_ready(node.http_port);
    assert_eq!(get(node.http_port, "/livez").status, 200);
    for path in ["/metrics", "/v1/stats"] {
        assert_eq!(get(node.http_port, path).status, 401, "{path}");
    }
    let login = [("authorization", &*format!("Bearer {key}"))];
    let text = request(node.http_port, "GET", "/metrics", &login, b"").unwrap().text();
    assert!(text.contains("evenkeel_denials_total{reason=\"unauthenticated\"} 2\n"), "{text}");
}

#[test]
#[ignore = "ci"]
fn a_node_reports_its_peers_and_is_live_but_not_ready_without_a_quorum() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path.join("cluster"), 3);
    let port = cluster.http_port_of(1);
    wait_until_ready(port);
    let mut client = cluster.connect(3);
    wait_until("the first node reports the requests to the third", || {
        client.ask("PING");
        let nodes = stats(port);
        nodes.len() == 3
            && nodes[2]["requests_total"].as_u64() > Some(0)
            && nodes[2]["latency_p99_us"].is_u64()
    });

    let paused = [2, 3].map(|node| Paused::new(cluster.node_process_id(node).unwrap()));
    wait_until("the node has no quorum", || {
        let response = get(port, "/readyz");
        response.status == 503 && response.text() == "no quorum: the node reaches 1 of 3 members\n"
    });
    assert_eq!(get(port, "/livez").status, 200);
    wait_until("the condition is active", || {
        Samples::of(port).sum("evenkeel_conditions", "kind=no_quorum") == 1
    });
    let samples = Samples::of(port);
    assert_eq!((samples.sum("evenkeel_ready", ""), samples.sum("evenkeel_member_up", "")), (0, 1));
    assert!(stats(port)[2]["age_ms"].as_u64() > Some(1000));

    drop(paused);
    wait_until_ready(port);
}
