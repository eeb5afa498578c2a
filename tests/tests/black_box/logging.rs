//! The log sinks, the log level and the recent events.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::binary::{Process, TempDir, command, run, signal};
use crate::cluster::{free_ports, wait_until};
use crate::http::{self, Response};
use crate::programs::{output_of, program, python_program};
use crate::resp::{Reply, Resp};
use crate::standalone::Standalone;

const READY: &str = "ready to serve requests";

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Waits for a whole line that has all of `words`, and returns it.
fn wait_for_line(path: &Path, words: &[&str]) -> String {
    let find = || {
        let matches =
            |line: &&str| line.ends_with('\n') && words.iter().all(|it| line.contains(it));
        read(path).split_inclusive('\n').find(matches).map(str::to_owned)
    };
    wait_until(&format!("{} has {words:?}", path.display()), || find().is_some());
    find().unwrap()
}

fn parse(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
}

fn setting(key: &str, temp: &TempDir, name: &str) -> String {
    format!("{key}={}", temp.path.join(name).display())
}

/// Causes one audit event for each text, by setting a parameter that does not exist.
fn audit(port: u16, texts: impl IntoIterator<Item = impl ToString>) {
    let command = |text: String| ["CONFIG", "SET", &text, "1"].map(Vec::from).to_vec();
    let commands: Vec<_> = texts.into_iter().map(|text| command(text.to_string())).collect();
    let mut resp = Resp::connect(port).unwrap();
    commands.chunks(200).for_each(|chunk| drop(resp.pipeline(chunk).unwrap()));
}

fn put_level(node: &Standalone, level: &str) -> Response {
    let headers = [("content-type", "application/json")];
    let body = json!({ "level": level });
    let body = body.to_string();
    http::request(node.http_port, "PUT", "/v1/log-level", &headers, body.as_bytes()).unwrap()
}

fn level(node: &Standalone) -> Value {
    http::get(node.http_port, "/v1/log-level").json()["level"].clone()
}

fn dropped_lines(http_port: u16, sink: &str) -> u64 {
    let metrics = http::get(http_port, "/metrics").text();
    let label = format!("sink=\"{sink}\"");
    let line = metrics.lines().find(|line| line.contains("dropped") && line.contains(&label));
    line.unwrap().rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64
}

fn stop(node: &mut Standalone) {
    signal(node.process.id(), "TERM");
    assert_eq!(node.process.wait().unwrap().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn every_line_names_the_node_and_no_text_can_start_a_line() {
    let mut node = Standalone::start(&["node.name=a\nFORGED\x1b[2J", "cluster.id=7"]);
    audit(node.resp_port, ["b\r\nFORGED"]);
    stop(&mut node);
    let log = node.log();
    for line in log.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        assert!(words[0].ends_with('Z') && ["INFO", "WARN"].contains(&words[1]), "{line}");
        assert_eq!(words[3..5], [r"[node=a\nFORGED\u{1b}[2J", "cluster=7]"], "{line}");
        assert!(words[2].ends_with(':') && !line.contains(char::is_control), "{line}");
    }
    assert!(log.contains(" INFO audit: ") && log.ends_with("] stopped\n"), "{log}");
}

#[test]
#[ignore = "ci"]
fn files_rotate_without_losing_a_line_and_reopen_on_sighup() {
    let temp = TempDir::new();
    let file = setting("log.file.path", &temp, "node.log");
    let audit_file = setting("log.audit_file.path", &temp, "audit.log");
    let rotation = ["log.file.size_max=4 KiB", "log.file.count_max=2"];
    let settings = [&file, &audit_file, "log.stderr=false", "log.format=json", "log.level=error"];
    let mut node = Standalone::start_in(temp, &[&settings[..], &rotation].concat());
    audit(node.resp_port, (0..100).map(|number| format!("p{number}")));
    let last = parse(&wait_for_line(&node.path("audit.log"), &["SET p99 "]));
    assert_eq!((&last["target"], &last["cluster"]), (&json!("audit"), &json!(1)));
    wait_for_line(&node.path("node.log"), &["SET p99 "]);

    let files = ["node.log.2", "node.log.1", "node.log"].map(|name| read(&node.path(name)));
    assert!(files.iter().all(|text| text.starts_with('{') && text.len() <= 4096), "{files:?}");
    assert!(!node.path("node.log.3").exists());
    let all = read(&node.path("audit.log"));
    assert!(all.lines().count() == 100 && all.ends_with(&files.concat()), "{all}");
    assert_eq!(fs::metadata(node.path("node.log")).unwrap().permissions().mode() & 0o007, 0);

    // The audit file gets its events at every level, and no others.
    assert_eq!(put_level(&node, "info,audit=off").status, 200);
    wait_for_line(&node.path("audit.log"), &["log.level info,audit=off"]);
    fs::rename(node.path("audit.log"), node.path("moved.log")).unwrap();
    signal(node.process.id(), "HUP");
    wait_for_line(&node.path("node.log"), &["reloaded the configuration"]);
    audit(node.resp_port, ["after-the-move"]);
    stop(&mut node);
    assert!(parse(&read(&node.path("audit.log"))).to_string().contains("after-the-move"));
    assert!(!read(&node.path("node.log")).contains("after-the-move"));
    assert_eq!(node.log(), "");
}

#[test]
#[ignore = "ci"]
fn the_level_changes_through_rest_and_survives_an_unrelated_reload() {
    let node = Standalone::start(&["log.level=warn"]);
    assert_eq!(level(&node), "warn");
    let refused = put_level(&node, "verbose");
    assert_eq!((refused.status, level(&node)), (400, json!("warn")));
    assert!(refused.text().contains("must be a level"), "{}", refused.text());
    assert_eq!(put_level(&node, "warn, evenkeel=info").json()["level"], "warn,evenkeel=info");
    signal(node.process.id(), "HUP");
    wait_for_line(&node.path("log"), &["reloaded the configuration"]);
    assert_eq!(level(&node), "warn,evenkeel=info");
    assert!(node.log().contains("log.level verbose") && !node.log().contains(READY));
}

#[test]
#[ignore = "ci"]
fn the_reason_for_a_failed_start_reaches_the_file() {
    let temp = TempDir::new();
    let port = free_ports(2);
    let _busy = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let settings = [
        setting("node.dir", &temp, "data"),
        setting("log.file.path", &temp, "node.log"),
        format!("listen.resp=127.0.0.1:{port}"),
        format!("listen.peer=127.0.0.1:{}", port + 1),
    ];
    let flags = settings.iter().flat_map(|setting| ["--set", setting]);
    let result = run(&["serve"].into_iter().chain(flags).collect::<Vec<_>>());
    assert!(
        result.err.lines().last().unwrap().starts_with("evenkeel: cannot listen"),
        "{result:?}"
    );
    let log = read(&temp.path.join("node.log"));
    let last = log.lines().last().unwrap();
    assert!(last.contains(" ERROR ") && last.contains("cannot listen"), "{log}");
}

#[test]
#[ignore = "ci"]
fn config_check_validates_the_sinks_and_creates_nothing() {
    let temp = TempDir::new();
    fs::create_dir(temp.path.join("data")).unwrap();
    fs::write(temp.path.join("headers"), "# comment\nBearer s3cret\n").unwrap();
    let check = |section: &str| {
        let text = format!("node: {{ dir: data }}\nlog: {{ {section} }}");
        fs::write(temp.path.join("config"), text).unwrap();
        let output = command().args(["config", "check", "config"]).current_dir(&temp.path).output();
        crate::binary::to_result(output.unwrap())
    };
    let valid = "file: { path: a }, audit_file: { path: b }, syslog: { address: 'tcp://[::1]:1' }";
    assert_eq!(check(valid).code, Some(0));
    for (section, expected) in [
        ("stderr: false", "no other sink"),
        ("file: { path: missing/a }", "its directory is missing"),
        ("file: { path: data }", "not a regular file"),
        ("file: { path: data/a }", "outside `node.dir`"),
        ("file: { path: a }, audit_file: { path: ./a }", "must differ"),
        ("file: { size_max: 10 }", "at least 4 KiB"),
        ("audit_file: { count_max: 0 }", "must be 1 to"),
        ("syslog: { address: 'udp://localhost' }", "udp://HOST:PORT"),
        ("otlp: { endpoint: 'localhost:1' }", "must be a URL"),
        ("otlp: { endpoint: 'http://u:s3cret@localhost:1' }", "headers_file"),
        ("otlp: { endpoint: 'http://localhost:1', ca_file: headers }", "does not use https"),
        ("otlp: { endpoint: 'https://localhost:1', ca_file: headers }", "PEM"),
        ("otlp: { endpoint: 'http://localhost:1', headers_file: headers }", "Line 2"),
    ] {
        let result = check(section);
        assert_eq!(result.code, Some(2), "{section}: {}", result.err);
        assert!(result.err.contains(expected) && !result.err.contains("s3cret"), "{}", result.err);
    }
    assert_eq!(fs::read_dir(&temp.path).unwrap().count(), 3);
}

/// Starts an rsyslogd that writes the parsed parts of each message to `received`.
fn start_rsyslog(program: &Path, dir: &Path, socket: &Path, port: u16) -> Process {
    let shown = dir.display();
    let socket = socket.display();
    let config = format!(
        r#"module(load="imuxsock" SysSock.Use="off")
        module(load="imudp")
        module(load="imtcp")
        input(type="imuxsock" Socket="{socket}" UseSpecialParser="off" ParseHostname="on")
        input(type="imudp" address="127.0.0.1" port="{port}")
        input(type="imtcp" address="127.0.0.1" port="{port}")
        template(name="parts" type="string"
          string="%inputname%|%protocol-version%|%pri-text%|%app-name%|%procid%|%msgid%|%msg%\n")
        action(type="omfile" file="{shown}/received" template="parts")"#
    );
    fs::write(dir.join("rsyslog.conf"), config).unwrap();
    let mut command = Command::new(program);
    let process =
        Process::spawn(command.args(["-n", "-iNONE", "-f"]).arg(dir.join("rsyslog.conf")));
    wait_until("rsyslogd listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    process
}

#[test]
#[ignore = "ci"]
fn rsyslog_parses_the_lines_on_each_transport_and_the_sink_reconnects() {
    let Some(rsyslogd) = program("rsyslogd") else { return };
    // `free_ports` reserves a range by binding its first port for UDP.
    let temp = TempDir::new();
    let port = free_ports(2) + 1;
    // The path of a socket must be short.
    let socket = std::env::temp_dir().join(format!("evenkeel-syslog-{port}"));
    let received = temp.path.join("received");
    let rsyslog = start_rsyslog(&rsyslogd, &temp.path, &socket, port);
    let transports = [
        ("imudp", format!("udp://127.0.0.1:{port}")),
        ("imtcp", format!("tcp://127.0.0.1:{port}")),
        ("imuxsock", format!("unix://{}", socket.display())),
    ];
    let nodes = transports.map(|(input, address)| {
        let address = format!("log.syslog.address={address}");
        let node = Standalone::start(&[&address, "log.syslog.facility=local3", "node.name=n1"]);
        let start = format!("{input}|1|local3.info|evenkeel|{}|", node.process.id());
        wait_for_line(
            &received,
            &[&format!("{start}-|evenkeel::serve: [node=n1 cluster=1] {READY}")],
        );
        (node, start)
    });

    drop(rsyslog);
    for (node, _) in &nodes[1..] {
        audit(node.resp_port, ["while-down"]);
        wait_for_line(&node.path("log"), &["cannot write to a log sink", "syslog"]);
    }
    let _rsyslog = start_rsyslog(&rsyslogd, &temp.path, &socket, port);
    for (node, start) in &nodes[1..] {
        wait_for_line(&received, &[&format!("{start}audit|"), "while-down"]);
        wait_for_line(&node.path("log"), &["a log sink works again"]);
    }
    fs::remove_file(socket).unwrap();
}

/// Creates a CA and a certificate for 127.0.0.1 in `dir`.
fn create_certificates(openssl: &Path, dir: &Path) {
    let new = "req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    let leaf = "-subj /CN=receiver -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key \
                -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    for arguments in ["-subj /CN=ca -keyout ca.key -out ca.pem", leaf] {
        let arguments = new.split(' ').chain(arguments.split(' '));
        output_of(Command::new(openssl).args(arguments).current_dir(dir));
    }
}

#[test]
#[ignore = "ci"]
fn an_otlp_receiver_decodes_the_records_over_https_after_a_retry() {
    let (Some(python), Some(openssl)) = (python_program("python"), program("openssl")) else {
        return;
    };
    let temp = TempDir::new();
    let port = free_ports(1);
    create_certificates(&openssl, &temp.path);
    fs::write(temp.path.join("headers"), "Authorization: Bearer s3cret\n").unwrap();
    let paths = ["received", "cert.pem", "key.pem"].map(|name| temp.path.join(name));
    let mut receiver = Command::new(python);
    receiver.args(["clients/otlp_receiver.py", &port.to_string()]).args(&paths);
    let _receiver = Process::spawn(receiver.stderr(Stdio::null()));
    wait_until("the receiver listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    let endpoint = format!("log.otlp.endpoint=https://127.0.0.1:{port}");
    let ca = setting("log.otlp.ca_file", &temp, "ca.pem");
    let headers = setting("log.otlp.headers_file", &temp, "headers");
    let node = Standalone::start_in(temp, &[&endpoint, &ca, &headers, "node.name=n1"]);

    let record = parse(&wait_for_line(&paths[0], &[READY]));
    let resource = &record["resource"];
    assert_eq!([&resource["evenkeel.node"], &resource["evenkeel.cluster"]], ["n1", "1"]);
    assert_eq!(
        [&record["scope"], &record["severity"]],
        ["evenkeel::serve", "SEVERITY_NUMBER_INFO"]
    );
    assert_eq!([&record["body"], &record["credential"]], [READY, "Bearer s3cret"]);
    assert_eq!(record["attributes"]["cluster"], 1);
    assert!(record["time_ns"].as_u64() > Some(1_700_000_000_000_000_000));
    // The first request got a 503, and its lines were sent again.
    let first = parse(read(&paths[0]).lines().next().unwrap());
    assert!(node.log().lines().next().unwrap().contains(first["body"].as_str().unwrap()));
    assert_eq!(dropped_lines(node.http_port, "otlp"), 0);

    // SIGHUP reads the headers again. Without them, the receiver rejects the lines.
    fs::write(node.path("headers"), "").unwrap();
    signal(node.process.id(), "HUP");
    wait_until("lines are dropped", || dropped_lines(node.http_port, "otlp") > 0);
    assert!(!node.log().contains("s3cret"));
}

#[test]
#[ignore = "ci"]
fn stalled_sinks_do_not_block_the_node_and_dropped_lines_are_counted_and_reported() {
    const LINE_COUNT: u64 = 12_000;
    let temp = TempDir::new();
    let port = free_ports(4);
    // Nothing reads the pipe or accepts the connection.
    let _receiver = TcpListener::bind(("127.0.0.1", port + 3)).unwrap();
    let mut command = command();
    command.arg("serve").stdin(Stdio::null()).stderr(Stdio::piped());
    let listeners = ["resp", "http", "peer"].into_iter().zip(port..);
    let settings = listeners.map(|(name, port)| format!("listen.{name}=127.0.0.1:{port}")).chain([
        setting("node.dir", &temp, "data"),
        format!("log.otlp.endpoint=http://127.0.0.1:{}", port + 3),
        "log.format=json".to_owned(),
        "cluster.shards=4".to_owned(),
    ]);
    settings.for_each(|setting| _ = command.args(["--set", &setting]));
    let mut node = Process::spawn(&mut command);
    wait_until("the node listens", || TcpStream::connect(("127.0.0.1", port + 1)).is_ok());

    audit(port, (0..LINE_COUNT).map(|number| format!("{number:x>120}")));
    assert_eq!(Resp::connect(port).unwrap().ask("PING"), Reply::Simple("PONG".to_owned()));
    assert!(dropped_lines(port + 1, "otlp") > 0 && dropped_lines(port + 1, "stderr") > 0);

    let stderr = BufReader::new(node.stderr.take().unwrap());
    let lines = stderr.lines().map(|line| parse(&line.unwrap()));
    let mut written = 0;
    let mut reported = None;
    for line in lines {
        written += u64::from(line["target"] == "audit");
        if line["fields"]["sink"] == "stderr" {
            reported = line["fields"]["count"].as_u64();
            break;
        }
    }
    // A few dropped lines may be other than audit events.
    let dropped = dropped_lines(port + 1, "stderr");
    assert!(reported.is_some_and(|count| 0 < count && count <= dropped), "{reported:?}");
    assert!((LINE_COUNT..LINE_COUNT + 50).contains(&(written + dropped)), "{written} + {dropped}");
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

/// Waits for an event whose JSON has all of `words`, and returns all events.
fn wait_for_event(http_port: u16, words: &[&str]) -> Vec<Value> {
    let mut events = Vec::new();
    wait_until(&format!("an event has {words:?}"), || {
        events = http::get(http_port, "/v1/events").json()["events"].as_array().unwrap().clone();
        events.iter().any(|event| words.iter().all(|word| event.to_string().contains(word)))
    });
    events
}

#[test]
#[ignore = "ci"]
fn events_summarize_changes_at_every_log_level_without_audit_events() {
    let node = Standalone::start(&["log.level=off", "cluster.shards=32"]);
    wait_for_event(node.http_port, &["became the leader", "count"]);
    wait_until(
        "the keyspace is created",
        || !matches!(node.connect().ask("EVENKEEL KEYSPACE CREATE orders REPLICATION local"), Reply::Error(text) if !text.contains("exists")),
    );
    let events = wait_for_event(node.http_port, &["a keyspace was created", "orders"]);
    assert!(events.len() < 30, "{events:#?}");
    assert!(events.is_sorted_by(|a, b| a["id"].as_u64() > b["id"].as_u64()));
    assert!(events.iter().all(|event| event["target"] != "audit"));
    assert_eq!(node.log(), "");
}
