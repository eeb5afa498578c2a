//! Runs `evenkeel up` as a child process of a test.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::binary::{CommandResult, command, signal};
use crate::resp::Resp;
use crate::{node_budget, ports};

/// Offsets of a node's RESP, HTTP, Thrift, Redis and peer ports from its client port.
const PORT_OFFSETS: [u16; 6] = [0, 1_000, 2_000, 3_000, 4_000, 10_000];
const TIMEOUT: Duration = Duration::from_secs(60);

/// A variable that raises the request timeout, so that requests succeed on a loaded machine. A
/// test's own `--set` takes precedence.
pub(crate) const LONG_REQUEST_TIMEOUT: (&str, &str) =
    ("EVENKEEL_CLUSTER_REQUEST_TIMEOUT_MS", "5000");

/// Arguments of `up` for a cluster without the keyspaces of the Redis databases.
pub(crate) const NO_REDIS_PORT: [&str; 2] = ["--set", "listen.redis=null"];

/// Arguments of `up` for four shards in `default` and no Redis databases. Commands that visit every
/// shard, such as `FLUSHALL` and `DBSIZE`, are several times faster than with the defaults.
pub(crate) const SMALL_CLUSTER: [&str; 2] = ["--set=cluster.shards=4", "--set=listen.redis=null"];
/// The argument of `up` that spreads `shared` over the nodes from the start.
pub(crate) const SPREAD_CACHE: &str = "--set=keyspaces.shared.shards=32";

/// A running cluster. `stop` shuts it down cleanly; dropping it kills it.
pub(crate) struct Cluster {
    pub dir: PathBuf,
    pub port: u16,
    pub nodes: u16,
    /// The `ready:` line that `up` printed.
    pub ready: String,
    /// The lines that followed it, which say how to connect.
    pub instructions: String,
    process: Child,
}

impl Cluster {
    pub(crate) fn start(dir: &Path, nodes: u16) -> Cluster {
        Cluster::start_with(dir, nodes, &[])
    }

    /// Starts `up` with `SMALL_CLUSTER` and `SPREAD_CACHE`.
    pub(crate) fn start_small(dir: &Path, nodes: u16) -> Cluster {
        Cluster::start_with(dir, nodes, &[&SMALL_CLUSTER[..], &[SPREAD_CACHE]].concat())
    }

    /// Starts `up` with extra arguments and waits for its `ready:` line. Reuses the ports recorded
    /// in `dir`, if any, and otherwise picks free ports.
    pub(crate) fn start_with(dir: &Path, nodes: u16, arguments: &[&str]) -> Cluster {
        let port = recorded_port(dir).unwrap_or_else(|| free_ports(nodes));
        Cluster::start_on(port, dir, nodes, arguments)
    }

    /// Starts `up --secure`. Clients need `ca_file` and `admin_key`; `connect` does not work.
    pub(crate) fn start_secure(dir: &Path, nodes: u16, arguments: &[&str]) -> Cluster {
        Cluster::start_with(dir, nodes, &[&["--secure"], arguments].concat())
    }

    /// Like `start_with`, with `port` as the first client port.
    pub(crate) fn start_on(port: u16, dir: &Path, nodes: u16, arguments: &[&str]) -> Cluster {
        let mut command = command();
        command.envs([LONG_REQUEST_TIMEOUT]);
        Cluster::start_by(command, port, dir, nodes, arguments)
    }

    /// Like `start_on`, with a caller-supplied command, for example to set environment variables.
    /// The nodes have the default request timeout unless the command sets another.
    pub(crate) fn start_by(
        mut command: Command,
        port: u16,
        dir: &Path,
        nodes: u16,
        arguments: &[&str],
    ) -> Cluster {
        node_budget::reserve(nodes);
        let mut process = command
            .arg("up")
            .args(["--nodes", &nodes.to_string(), "--port", &port.to_string()])
            .arg("--dir")
            .arg(dir)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(stderr_path(dir)).unwrap())
            .spawn()
            .unwrap();
        let mut ready = String::new();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        output.read_line(&mut ready).unwrap();
        if !ready.starts_with("ready") {
            let status = process.wait().unwrap();
            panic!("`up` printed {:?} and exited with {status}; {}", stderr(dir), logs(dir));
        }
        // `up` prints all lines with one write, so they have arrived.
        let instructions = String::from_utf8_lossy(output.buffer()).into_owned();
        let dir = dir.to_owned();
        Cluster { dir, port, nodes, ready, instructions, process }
    }

    /// Returns the client port of a node. Nodes are numbered from 1.
    pub(crate) fn port_of(&self, node: u16) -> u16 {
        assert!((1..=self.nodes).contains(&node));
        self.port + node - 1
    }

    /// Returns the port of a node's REST, gRPC, metrics and console listener.
    pub(crate) fn http_port_of(&self, node: u16) -> u16 {
        self.listen_port_of(node, "http").expect("the node listens for HTTP")
    }

    pub(crate) fn thrift_port_of(&self, node: u16) -> u16 {
        self.listen_port_of(node, "thrift").expect("the node listens for Thrift")
    }

    /// Returns the port of a key of the `listen` section in the node's configuration file.
    pub(crate) fn listen_port_of(&self, node: u16, listener: &str) -> Option<u16> {
        let config = fs::read_to_string(self.config_of(node)).unwrap();
        let prefix = format!("  {listener}: ");
        let mut lines = config.lines().skip_while(|line| *line != "listen:");
        let address = lines.find_map(|line| line.strip_prefix(&prefix))?;
        address.trim_matches(['\'', '"']).rsplit(':').next()?.parse().ok()
    }

    pub(crate) fn connect(&self, node: u16) -> Resp {
        Resp::connect(self.port_of(node)).unwrap()
    }

    pub(crate) fn redis_port_of(&self, node: u16) -> u16 {
        self.listen_port_of(node, "redis").expect("the node has the Redis port")
    }

    pub(crate) fn sentinel_port_of(&self, node: u16) -> u16 {
        self.listen_port_of(node, "sentinel").expect("the node has the Sentinel port")
    }

    pub(crate) fn ca_file(&self) -> PathBuf {
        self.dir.join("tls/ca.pem")
    }

    pub(crate) fn admin_key_file(&self) -> PathBuf {
        self.dir.join("admin.key")
    }

    pub(crate) fn admin_key(&self) -> String {
        fs::read_to_string(self.admin_key_file()).unwrap().trim().to_owned()
    }

    /// Returns an `evenkeel` command whose variables connect it to node 1 of a secure cluster.
    pub(crate) fn admin_command(&self) -> Command {
        let mut command = command();
        command.env("EVENKEEL_ADDRESS", format!("localhost:{}", self.port));
        command.env("EVENKEEL_CA_FILE", self.ca_file()).env("EVENKEEL_TOKEN", self.admin_key());
        command
    }

    /// Returns what `up` has written to stderr so far.
    pub(crate) fn stderr(&self) -> String {
        stderr(&self.dir)
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the ID of the node's current process, even if `up` did not start it.
    pub(crate) fn node_process_id(&self, node: u16) -> Option<u32> {
        let config = self.config_of(node);
        processes_with_argument(&config).first().copied()
    }

    /// Makes every node lead shards, which elections alone do not ensure.
    pub(crate) fn balance(&self) {
        let address = format!("127.0.0.1:{}", self.port);
        wait_until("the leaders are balanced", || {
            crate::binary::run(&["cluster", "balance", "--address", &address]).code == Some(0)
        });
    }

    pub(crate) fn config_of(&self, node: u16) -> PathBuf {
        self.dir.join(format!("node-{node}")).join("evenkeel.yaml")
    }

    /// Kills a node with SIGKILL and waits until it has exited.
    pub(crate) fn kill_node(&self, node: u16) {
        signal(self.node_process_id(node).expect("the node runs"), "KILL");
        wait_until("the node has exited", || self.node_process_id(node).is_none());
    }

    /// Sends SIGTERM to `up` and waits for it to exit.
    pub(crate) fn stop(self) -> ExitStatus {
        self.stop_by("TERM")
    }

    pub(crate) fn stop_by(mut self, name: &str) -> ExitStatus {
        signal(self.process.id(), name);
        self.process.wait().unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The nodes stop when their parent exits. After `stop`, the kill has no effect.
        self.process.kill().ok();
        self.process.wait().ok();
        wait_until("all nodes have exited", || {
            (1..=self.nodes).all(|node| self.node_process_id(node).is_none())
        });
    }
}

/// Polls until `condition` holds. Panics on timeout.
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "timed out after {TIMEOUT:?} waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Repeats a command until it succeeds, and returns that output. `status` needs this, because on a busy
/// machine it can fail at any time for a slow disk or an election.
#[track_caller]
pub(crate) fn first_success(mut command: impl FnMut() -> CommandResult) -> String {
    let start = Instant::now();
    loop {
        let CommandResult { code, out, err } = command();
        if code == Some(0) {
            return String::from_utf8(out).unwrap();
        }
        assert!(start.elapsed() < TIMEOUT, "the command still fails after {TIMEOUT:?}: {err}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the first of `count` consecutive client ports that are free, together with the other
/// ports that `up` derives from them. Until the calling thread ends, no other test
/// gets any of these ports, even in another process.
pub(crate) fn free_ports(count: u16) -> u16 {
    // The ports for clients stay below the peer ports.
    const PORTS: std::ops::Range<u16> = 12_000..19_000;
    const BLOCK_SIZE: u16 = 10;
    // The offsets 0 to 4000 are 0, 20, 40, 60 and 10 modulo 70, so no two blocks share a port.
    const STEP: u16 = 7 * BLOCK_SIZE;
    assert!(count < BLOCK_SIZE);

    let offsets = (0..count).flat_map(|node| PORT_OFFSETS.map(|offset| node + offset));
    ports::reserve(PORTS, STEP, &Vec::from_iter(offsets))
}

/// Returns the first client port that `up` recorded in `dir`.
pub(crate) fn recorded_port(dir: &Path) -> Option<u16> {
    let manifest = fs::read_to_string(dir.join("cluster.yaml")).ok()?;
    manifest.lines().find_map(|line| line.strip_prefix("port: ")?.parse().ok())
}

/// Returns the path of the file for `up`'s stderr. It is outside `dir`, which must contain only
/// `up`'s files.
fn stderr_path(dir: &Path) -> PathBuf {
    dir.with_extension("stderr")
}

fn stderr(dir: &Path) -> String {
    fs::read_to_string(stderr_path(dir)).unwrap_or_default()
}

/// Returns the IDs of the processes that have exactly this command-line argument.
fn processes_with_argument(argument: &Path) -> Vec<u32> {
    let argument = argument.to_str().unwrap().as_bytes();
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Ok(process_id) = entry.file_name().to_string_lossy().parse() else { continue };
        if command_line(&entry.path()).split(|&byte| byte == 0).any(|part| part == argument) {
            found.push(process_id);
        }
    }
    found
}

/// Returns the command line of the process with this directory in `/proc`, or nothing if it has exited.
///
/// An exiting process loses its command line before it closes its files. Until then its ports accept
/// connections and its data directory is locked, so this waits for the end of an exiting node.
fn command_line(process: &Path) -> Vec<u8> {
    let is_node_with_files = || {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        let is_zombie = status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n");
        status.starts_with("Name:\tevenkeel\n") && !is_zombie
    };

    let mut line = Vec::new();
    wait_until("an exiting node has closed its files", || {
        line = fs::read(process.join("cmdline")).unwrap_or_default();
        !line.is_empty() || !is_node_with_files()
    });
    line
}

fn logs(dir: &Path) -> String {
    let mut all = String::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if let Ok(log) = fs::read_to_string(entry.path().join("log")) {
            all.push_str(&format!("\n--- {}\n{log}", entry.path().display()));
        }
    }
    all
}
