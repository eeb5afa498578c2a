//! One real node: its process, its data directory and its restart schedule.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use evenkeel_runtime as runtime;

use super::{RunPaths, network};
use crate::environment::fault::{NodeIndex, node_name};
use crate::scenarios::plan::{Knobs, Plan};

const CLIENT_PORT: u16 = 7_001;
const PEER_PORT: u16 = 17_001;
/// Number of log messages reported after an unexpected exit.
const LOG_TAIL_LINES: usize = 12;
/// Delay before restarting a node that refused to run.
const REFUSAL_PAUSE_US: u64 = 300_000;

pub(super) struct Machine {
    name: String,
    settings: Vec<String>,
    paths: RunPaths,
    process: Option<Child>,
    has_started: bool,
    /// The signal that was sent to end the process.
    exit_signal: Option<&'static str>,
    /// The process must not be started before this time.
    down_until_us: u64,
    /// True while an exit with an error is expected.
    pub(super) may_refuse: bool,
}

/// Returns the address on which a node accepts clients.
pub(super) fn client_address(node: NodeIndex) -> SocketAddr {
    SocketAddr::from((network::address(node), CLIENT_PORT))
}

fn peer_address(node: NodeIndex) -> SocketAddr {
    SocketAddr::from((network::address(node), PEER_PORT))
}

/// Returns the plan's non-default knobs that cannot be applied to the real binary.
pub(super) fn knobs_left_out(plan: &Plan) -> Vec<String> {
    let as_json = |knobs: &Knobs| serde_json::to_value(knobs).expect("knobs are plain data");
    let set = as_json(&plan.knobs);
    let defaults = as_json(&Knobs::default());
    // These knobs are passed to the node or affect only the clients.
    let kept = [
        "shard_count",
        "request_timeout",
        "client_timeout",
        "padding",
        "key_padding",
        "replica_readers",
        "replica_staleness",
        "redirect",
    ];
    let fields = set.as_object().into_iter().flatten();
    let changed = fields.filter(|(name, value)| {
        defaults[name.as_str()] != **value && !kept.contains(&name.as_str())
    });
    changed.map(|(name, value)| format!("{name} = {value}")).collect()
}

impl Machine {
    pub(super) fn new(index: NodeIndex, plan: &Plan, paths: &RunPaths) -> Machine {
        let name = node_name(index);
        let nodes = (0..plan.node_count).map(|node| {
            let name = node_name(node);
            let peer = peer_address(node);
            let client = client_address(node);
            format!("{{ name: {name}, peer: \"{peer}\", client: \"{client}\" }}")
        });
        let nodes: Vec<String> = nodes.collect();
        let knobs = &plan.knobs;
        // Set only when needed, because an older binary does not know this key.
        let staleness_ms = Some(knobs.replica_staleness.as_millis()).filter(|ms| *ms > 0);
        let staleness = staleness_ms.map(|ms| format!("cluster.replica_staleness_ms_max={ms}"));
        let settings = vec![
            format!("node.name={name}"),
            format!("node.dir={}", paths.folder.join(&name).display()),
            format!("listen.resp={}", client_address(index)),
            format!("listen.peer={}", peer_address(index)),
            "listen.exposed=true".to_owned(),
            format!("cluster.nodes=[{}]", nodes.join(", ")),
            format!("cluster.shards={}", knobs.shard_count),
            format!("cluster.request_timeout_ms={}", knobs.request_timeout.as_millis()),
            "log.level=debug".to_owned(),
        ];
        let mode = knobs.redirect.then(|| "cluster.mode=redirect".to_owned());
        let settings = settings.into_iter().chain(staleness).chain(mode).collect();
        let paths = paths.clone();
        Machine {
            name,
            settings,
            paths,
            process: None,
            has_started: false,
            exit_signal: None,
            down_until_us: 0,
            may_refuse: false,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn start(&mut self) -> Result<(), String> {
        let log = File::options().create(true).append(true).open(self.log());
        let log = log.map_err(|error| format!("{}: {error}", self.log().display()))?;
        // `ip` execs the binary, so the child process is the node itself.
        let mut command = Command::new("ip");
        let older = self.paths.older.as_ref().filter(|_| !self.has_started);
        let binary = older.unwrap_or(&self.paths.binary);
        command.args(["netns", "exec", &self.name]).arg(binary).arg("serve");
        self.settings.iter().for_each(|setting| {
            command.args(["--set", setting]);
        });
        let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = command.spawn().map_err(|error| format!("{}: {error}", self.name))?;
        self.process = Some(process);
        self.has_started = true;
        self.exit_signal = None;
        Ok(())
    }

    /// Starts the node if it is down and due. Returns true if it was started.
    pub(super) fn start_if_due(&mut self) -> Result<bool, String> {
        if self.is_running() || runtime::clock::monotonic_us() < self.down_until_us {
            return Ok(false);
        }
        self.start().map(|()| true)
    }

    pub(super) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Returns the exit status, once, if the process exited without a signal from the injector or
    /// failed its graceful shutdown.
    pub(super) fn unexpected_exit(&mut self) -> Option<String> {
        let status = self.process.as_mut()?.try_wait().ok()??;
        self.process = None;
        let pause_us = if self.may_refuse { REFUSAL_PAUSE_US } else { 0 };
        self.down_until_us = self.down_until_us.max(runtime::clock::monotonic_us() + pause_us);
        let is_expected = match self.exit_signal {
            None => self.may_refuse && status.code().is_some(),
            Some("TERM") => status.success(),
            Some(_) => true,
        };
        (!is_expected).then(|| status.to_string())
    }

    pub(super) fn kill(&mut self, down: Duration) {
        self.send_signal("KILL", Some(down));
        // Wait for the exit, so that the process has released its resources before the run
        // continues.
        if let Some(process) = &mut self.process {
            let _gone = process.wait();
        }
    }

    pub(super) fn terminate(&mut self, down: Duration) {
        self.send_signal("TERM", Some(down));
    }

    pub(super) fn pause(&mut self) {
        self.send_signal("STOP", None);
    }

    pub(super) fn resume(&mut self) {
        self.send_signal("CONT", None);
    }

    /// Deletes the data directory. The node must not be running.
    pub(super) fn wipe(&mut self) -> Result<(), String> {
        let directory = self.directory();
        fs::remove_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))
    }

    /// Swaps the data directories of two nodes. Neither may be running.
    pub(super) fn swap_directories(&self, other: &Machine) -> Result<(), String> {
        let own = self.directory();
        let others = other.directory();
        let temporary = self.paths.folder.join("aside");
        let moves = [(&own, &temporary), (&others, &own), (&temporary, &others)];
        moves.into_iter().try_for_each(|(from, to)| {
            fs::rename(from, to).map_err(|error| format!("{}: {error}", from.display()))
        })
    }

    fn directory(&self) -> PathBuf {
        self.paths.folder.join(&self.name)
    }

    /// Allows the node to start immediately.
    pub(super) fn release(&mut self) {
        self.down_until_us = 0;
    }

    /// Returns the node's last log messages.
    pub(super) fn log_tail(&self) -> Vec<String> {
        let text = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let skipped = lines.len().saturating_sub(LOG_TAIL_LINES);
        lines[skipped..].iter().map(|line| (*line).to_owned()).collect()
    }

    fn send_signal(&mut self, signal: &'static str, down: Option<Duration>) {
        if let Some(down) = down {
            let micros = u64::try_from(down.as_micros()).unwrap_or(u64::MAX);
            self.down_until_us = runtime::clock::monotonic_us().saturating_add(micros);
        }
        if !self.is_running() {
            return;
        }
        if down.is_some() {
            self.exit_signal = Some(signal);
        }
        if let Some(process) = &self.process {
            let id = process.id().to_string();
            // This fails only if the process has exited meanwhile.
            let _sent = Command::new("kill").args(["-s", signal, &id]).status();
        }
    }

    fn log(&self) -> PathBuf {
        self.paths.folder.join(format!("{}.log", self.name))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill(Duration::MAX);
    }
}
