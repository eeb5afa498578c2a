//! The dashboards, the alert rules and the scrape configuration in `deploy/monitoring`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{DISK_LIMITS, change_keyspace, pipeline, put, wait_until_ready};
use crate::binary::{Process, TempDir, run};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::http::request;
use crate::programs::{output_of, program};
use crate::resp::Resp;
use crate::standalone::Standalone;

/// Relative to the package directory, where Cargo runs the tests.
const DIRECTORY: &str = "../deploy/monitoring";

/// The values of Grafana's variables.
const VARIABLES: [(&str, &str); 4] =
    [("$job", "evenkeel"), ("$instance", ".+"), ("$__rate_interval", "5m"), ("$__range", "1h")];

/// A Prometheus server. Dropping it kills the server.
struct Prometheus {
    port: u16,
    _process: Process,
}

impl Prometheus {
    /// Starts a server with the example configuration, for a node with TLS and authentication whose
    /// files are in `secure.temp`, and for a cluster without them.
    fn start(program: &Path, secure: &Standalone, cluster: &Cluster) -> Prometheus {
        let example = read("prometheus.yml");
        let (head, _) = example.split_once("      - targets:").unwrap();
        let mut config = head
            .replace("/etc/prometheus/evenkeel", secure.temp.path.to_str().unwrap())
            .replace("15s", "1s");
        config += &format!("      - targets: ['127.0.0.1:{}']\n", secure.http_port);
        config.extend((1..=cluster.nodes).map(|node| {
            let port = cluster.http_port_of(node);
            format!("      - {{targets: ['127.0.0.1:{port}'], labels: {{__scheme__: http}}}}\n")
        }));
        fs::write(secure.path("prometheus.yml"), config).unwrap();
        fs::write(secure.path("alerts.yml"), read("alerts.yml")).unwrap();
        let port = free_ports(1);
        let mut command = Command::new(program);
        command.current_dir(&secure.temp.path).stdin(Stdio::null()).args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=prometheus",
            "--log.level=error",
            &format!("--web.listen-address=127.0.0.1:{port}"),
        ]);
        let mut process = Process::spawn(&mut command);
        wait_until("Prometheus is ready", || {
            assert!(process.try_wait().unwrap().is_none(), "Prometheus has exited");
            request(port, "GET", "/-/ready", &[], b"").is_ok_and(|it| it.status == 200)
        });
        Prometheus { port, _process: process }
    }

    /// Returns the series of an expression, which must be valid.
    fn query(&self, expression: &str) -> Vec<Value> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let reply = crate::http::get(self.port, &format!("/api/v1/query?query={encoded}")).json();
        assert_eq!(reply["status"], "success", "{expression}: {reply}");
        reply["data"]["result"].as_array().unwrap().clone()
    }

    /// Waits for data, and then checks that every metric in the expression exists.
    fn expect_data(&self, expression: &str) {
        wait_until(&format!("`{expression}` has data"), || !self.query(expression).is_empty());
        self.expect_metrics(expression);
    }

    fn expect_metrics(&self, expression: &str) {
        let words = expression.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        for metric in words.filter(|it| it.starts_with("evenkeel_") || it.starts_with("process_")) {
            assert!(!self.query(metric).is_empty(), "`{metric}` does not exist: {expression}");
        }
    }

    fn alert_rules(&self) -> Vec<Value> {
        let reply = crate::http::get(self.port, "/api/v1/rules").json();
        let groups = reply["data"]["groups"].as_array().unwrap();
        groups.iter().flat_map(|group| group["rules"].as_array().unwrap().clone()).collect()
    }
}

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(DIRECTORY).join(name)).unwrap()
}

fn alert_names() -> Vec<String> {
    let rules = read("alerts.yml");
    rules.lines().filter_map(|it| Some(it.trim().strip_prefix("- alert: ")?.to_owned())).collect()
}

/// Returns the queries of all dashboards, with values in place of the variables.
fn dashboard_queries() -> Vec<String> {
    let mut queries = Vec::new();
    for file in fs::read_dir(Path::new(DIRECTORY).join("dashboards")).unwrap() {
        let dashboard: Value = serde_json::from_slice(&fs::read(file.unwrap().path()).unwrap())
            .expect("a dashboard is JSON");
        for variable in dashboard["templating"]["list"].as_array().unwrap() {
            let call = variable["query"].as_str().unwrap().strip_prefix("label_values(");
            queries.extend(call.map(|arguments| arguments.rsplit_once(',').unwrap().0.to_owned()));
        }
        for panel in dashboard["panels"].as_array().unwrap().iter().filter(|it| it["type"] != "row")
        {
            let unit = &panel["fieldConfig"]["defaults"]["unit"];
            assert!(panel["description"].is_string() && unit.is_string(), "{panel}");
            let targets = panel["targets"].as_array().unwrap();
            queries.extend(targets.iter().map(|it| it["expr"].as_str().unwrap().to_owned()));
        }
    }
    let fill = |query| VARIABLES.iter().fold(query, |it: String, (from, to)| it.replace(from, to));
    queries.into_iter().map(fill).collect()
}

/// Starts a node with authentication and with TLS on its HTTP listener. Its directory has the files
/// `ca.pem` and `token`.
fn start_secure_node() -> Standalone {
    let temp = TempDir::new();
    let dir = temp.path.to_str().unwrap().to_owned();
    for command in [&["certs", "ca"][..], &["certs", "node", "node-1"]] {
        assert_eq!(run(&[command, &["--dir", &dir]].concat()).code, Some(0), "{command:?}");
    }
    fs::write(temp.path.join("token"), "k".repeat(40)).unwrap();
    let settings: [&str; 5] = [
        &format!("tls.cert_file={dir}/node-1.pem"),
        &format!("tls.key_file={dir}/node-1.key"),
        "tls.listeners=[http]",
        "auth.enabled=true",
        &format!("auth.admin_key_file={dir}/token"),
    ];
    Standalone::start_in(temp, &[&settings[..], &DISK_LIMITS].concat())
}

/// Sends requests of every class, some of which fail, and writes concurrent versions of a key.
fn send_traffic(cluster: &Cluster, client: &mut Resp) {
    pipeline(client, "SELECT 0; SET a text; GET a; GET absent; INCR a; SCAN 0; SELECT carts");
    pipeline(client, "SET cart zero; VSET cart one -; VSET cart two -; VGET cart");
    put(cluster.http_port_of(2), "default", &[]);
}

#[test]
#[ignore = "ci"]
fn the_alert_rules_pass_their_unit_tests() {
    let tests = read("alerts.test.yml");
    for name in alert_names() {
        let fires = tests.contains(&format!("- alertname: {name}\n"));
        let is_quiet = |line: &str| line.contains(&format!(" {name},")) && line.ends_with("[]}");
        assert!(fires && tests.lines().any(is_quiet), "{name} lacks a test");
    }
    let Some(promtool) = program("promtool") else { return };
    output_of(
        Command::new(promtool).args(["test", "rules", "alerts.test.yml"]).current_dir(DIRECTORY),
    );
}

#[test]
fn every_alert_has_a_summary_and_links_to_its_own_runbook_entry() {
    let page = "docs/operations/runbook.md";
    let runbook = fs::read_to_string(Path::new("..").join(page)).unwrap();
    let entries: Vec<&str> = runbook.lines().filter_map(|it| it.strip_prefix("### ")).collect();
    assert_eq!(entries, alert_names());
    for (name, rule) in entries.iter().zip(read("alerts.yml").split("- alert: ").skip(1)) {
        let link = format!("runbook_url: {page}#{}\n", name.to_lowercase());
        assert!(rule.contains("summary: ") && rule.contains(&link), "{rule}");
    }
}

#[test]
#[ignore = "ci"]
fn every_dashboard_and_alert_expression_works_on_a_real_cluster() {
    let Some(program) = program("prometheus") else { return };
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path.join("cluster"), 3);
    let secure = start_secure_node();
    let prometheus = Prometheus::start(&program, &secure, &cluster);
    wait_until_ready(cluster.http_port_of(1));
    change_keyspace(cluster.port, "create carts --replication multi-master --conflicts siblings");

    let mut client = cluster.connect(1);
    wait_until("all nodes are scraped, and the counters grow between scrapes", || {
        send_traffic(&cluster, &mut client);
        prometheus.query("count(count_over_time(evenkeel_ready[1m]) > 1) == 4").len() == 1
            && prometheus.query("rate(evenkeel_multi_master_sibling_reads_total[1m]) > 0").len()
                == 1
    });

    let queries = dashboard_queries();
    assert!(queries.len() > 80, "the dashboards were not found");
    for query in &queries {
        // No node here evicts. The tests of a cache on disk have that metric.
        match query.contains("evenkeel_keyspace_eviction_age_seconds") {
            true => drop(prometheus.query(query)),
            false => prometheus.expect_data(query),
        }
    }

    let rules = prometheus.alert_rules();
    assert_eq!(rules.len(), alert_names().len());
    for rule in rules {
        let expression = rule["query"].as_str().unwrap();
        prometheus.query(expression);
        prometheus.expect_metrics(expression);
    }
}
