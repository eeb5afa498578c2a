//! Tests of how a node reads, checks, shows and reloads its configuration.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use crate::binary::{CommandResult, TempDir, command, run, run_with_input, signal};
use crate::cluster::{Cluster, LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::resp::{Reply, Resp};
use crate::serve::wait_until_serving;

/// A single node with a configuration file. Dropping it kills its process.
struct Node {
    temp: TempDir,
    port: u16,
    process: Option<Child>,
}

impl Node {
    fn new() -> Node {
        let node = Node { temp: TempDir::new(), port: free_ports(1), process: None };
        node.configure("");
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.temp.path.join(name)
    }

    /// Writes the configuration file, followed by `more`. `~` is the test's directory.
    fn configure(&self, more: &str) {
        let resp = self.port;
        let peer = self.port + 10_000;
        let text = format!(
            "node: {{ dir: ~/data }}\n\
             listen: {{ resp: 'localhost:{resp}', peer: 'localhost:{peer}' }}\n{more}"
        );
        fs::write(self.path("node.yaml"), text).unwrap();
    }

    fn start(&mut self, environment: &[(&str, &str)]) {
        let mut serve = command();
        serve.args(["serve", "--config", "node.yaml"]).current_dir(&self.temp.path);
        serve
            .env("HOME", &self.temp.path)
            .envs([LONG_REQUEST_TIMEOUT])
            .envs(environment.iter().copied());
        serve.stdin(Stdio::null()).stderr(fs::File::create(self.path("log")).unwrap());
        self.process = Some(serve.spawn().unwrap());
        wait_until_serving(self.port);
    }

    /// Runs `config check` with `--set` for each of `settings`.
    fn check(&self, settings: &[&str]) -> CommandResult {
        let mut check = command();
        check.args(["config", "check", "node.yaml"]).current_dir(&self.temp.path);
        check.args(settings.iter().flat_map(|setting| ["--set", setting]));
        let output = check.env("HOME", &self.temp.path).output().unwrap();
        let err = String::from_utf8(output.stderr).unwrap();
        CommandResult { code: output.status.code(), out: output.stdout, err }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    /// Sends SIGHUP and waits until the node logs `words`.
    fn hang_up(&self, words: &str) {
        let before = self.log().len();
        signal(self.process.as_ref().unwrap().id(), "HUP");
        wait_until(words, || self.log()[before..].contains(words));
    }

    fn parameter(&self, name: &str) -> String {
        let reply = Resp::connect(self.port).unwrap().ask(&format!("CONFIG GET {name}"));
        let Reply::Array(pair) = reply else { panic!("{reply:?}") };
        let Reply::Bulk(value) = &pair[1] else { panic!("{pair:?}") };
        String::from_utf8(value.clone()).unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

#[test]
fn sighup_applies_what_it_can_and_never_stops_the_node() {
    let mut node = Node::new();
    node.start(&[]);
    Resp::connect(node.port).unwrap().ask("CONFIG SET maxclients 99");

    node.configure("limits: { idle_ms_max: 10m }\nkeyspaces: { cache: { memory_max: 1gb } }");
    node.hang_up("applied changes: limits.idle_ms_max\n");
    assert!(
        node.log()
            .contains("a restart is needed to apply the changes to keyspaces.cache.memory_max")
    );
    assert_eq!([node.parameter("timeout"), node.parameter("maxclients")], ["600", "99"]);

    node.configure("limits: { idle_ms_max: 20m, bulk_max: lots }");
    node.hang_up("not reloaded: invalid configuration: `limits.bulk_max`");
    assert_eq!(node.parameter("timeout"), "600");

    node.configure("log: { level: warn }\nstorage: { io: threads }");
    node.hang_up("a restart is needed to apply the changes to storage.io\n");
    let mut process = node.process.take().unwrap();
    signal(process.id(), "TERM");
    assert_eq!(process.wait().unwrap().code(), Some(0));
    assert!(
        !node.log().contains("transferring leadership"),
        "INFO is still logged: {}",
        node.log()
    );
}

#[test]
#[ignore = "ci"]
fn up_accepts_a_fresh_volume_and_passes_sighup_on_to_its_nodes() {
    let temp = TempDir::new();
    fs::create_dir(temp.path.join("lost+found")).unwrap();
    let cluster = Cluster::start(&temp.path, 1);
    signal(cluster.process_id(), "HUP");
    wait_until("the node has reloaded", || {
        fs::read_to_string(temp.path.join("node-1/log")).unwrap().contains("reloaded")
    });
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn a_tilde_host_names_and_durations_work_in_the_file_and_in_flags() {
    let mut node = Node::new();
    node.start(&[]);
    assert!(node.path("data").is_dir() && !node.path("~").exists());
    let address = format!("localhost:{}", node.port);
    let target = ["--address", &address, "--timeout-ms", "1m", "--keyspace", "CACHE"];
    let result = run(&[&["set", "key", "value", "--ttl", "2h"], &target[..]].concat());
    assert_eq!(result.code, Some(0), "{}", result.err);
    let ttl = String::from_utf8(run(&[&["ttl", "key"], &target[..]].concat()).out).unwrap();
    assert!((3600..=7200).contains(&ttl.trim().parse().unwrap()), "{ttl}");
}

#[test]
#[ignore = "ci"]
fn ignored_variables_and_budgets_beyond_the_machine_are_reported() {
    let mut node = Node::new();
    node.configure("keyspaces: { cache: { memory_max: 100 TiB } }");
    let checked = node.check(&[]);
    assert!(checked.code == Some(0) && checked.err.contains("memory budgets"), "{checked:?}");
    node.start(&[("EVENKEEL_PASSWORD", "secret")]);
    let log = node.log();
    assert!(log.contains("memory budgets") && log.contains("EVENKEEL_PASSWORD"), "{log}");
    assert!(!log.contains("secret"), "{log}");
}

#[test]
#[ignore = "ci"]
fn config_check_refuses_what_serve_would_and_changes_nothing() {
    let mut node = Node::new();
    let refuses = |node: &Node, setting: &str, words: &str| {
        let result = node.check(&[setting]);
        assert!(result.code == Some(2) && result.err.contains(words), "{setting}: {result:?}");
    };
    assert_eq!(node.check(&[]).code, Some(0));
    refuses(&node, "storage.encryption_key_file=root.key", "cannot read the key file");
    refuses(&node, "node.dir=", "`node.dir` is empty");
    refuses(&node, "node.dir=.", "is not a data directory");
    refuses(&node, "node.dir=node.yaml/data", "is not a directory");
    assert!(!node.path("data").exists());

    node.start(&[]);
    assert_eq!(node.check(&[]).code, Some(0), "the file of a running node is valid");
    refuses(&node, "cluster.id=2", "`cluster.id` set to 1");
    refuses(&node, "node.name=other", "`node.name` set to node-1");
    run(&["key", "new", node.path("root.key").to_str().unwrap()]);
    refuses(&node, "storage.encryption_key_file=root.key", "created without encryption");
}

#[test]
#[ignore = "ci"]
fn config_show_prints_a_file_that_gives_the_same_configuration() {
    let file = "\u{feff}keyspaces:\r\n  cache:\r\n    memory_max: 512mb\r\n";
    let utf16: Vec<u8> = file.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let shown = run_with_input(&["config", "show", "-", "--set", "node.name=0"], &utf16);
    let text = String::from_utf8(shown.out).unwrap();
    for line in ["memory_max: 512 MiB\n", "name: '0'\n", "request_timeout_ms: 1800\n"] {
        assert!(text.contains(line), "{text}{}", shown.err);
    }
    assert_eq!(run_with_input(&["config", "show", "-"], text.as_bytes()).out, text.as_bytes());
}

/// Common clients resend a command after 2 s. The test reads the timeout that the node was started
/// with, because the elapsed time depends on the machine's load.
#[test]
#[ignore = "ci"]
fn by_default_a_write_without_a_quorum_fails_before_clients_resend_it() {
    let temp = TempDir::new();
    let cluster = Cluster::start_by(command(), free_ports(3), &temp.path, 3, &[]);
    let text = fs::read_to_string(cluster.config_of(1)).unwrap();
    let timeout_ms = text.lines().find_map(|line| line.trim().strip_prefix("request_timeout_ms: "));
    assert!(timeout_ms.unwrap().parse::<u64>().unwrap() < 2000, "{text}");
    cluster.kill_node(2);
    cluster.kill_node(3);
    let reply = cluster.connect(1).ask("INCR counter");
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
}
