//! A node process started by `evenkeel up`.
//!
//! The child runs `serve --until-stdin-ends`, and the parent holds the write end of its stdin pipe.
//! When the parent closes the pipe or dies for any reason, the child stops. This needs no signal or
//! process ID, so it cannot affect an unrelated process.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::config::Override;
use crate::failure::{Exit, Failure};

/// Number of log file lines shown when a child exits.
const TAIL_LINE_COUNT: usize = 8;
/// Number of bytes read from the end of the log file to find those lines.
const TAIL_SIZE_MAX: u64 = 16 * 1024;

/// The child process of one node.
#[derive(Debug)]
pub(super) struct NodeProcess {
    pub name: String,
    pub config: PathBuf,
    log: PathBuf,
    process: Child,
    exited: bool,
}

impl NodeProcess {
    /// Starts the node configured in `DIR/NAME/evenkeel.yaml`.
    pub(super) fn start(dir: &Path, name: &str) -> Result<NodeProcess, Failure> {
        let to_failure = |error: io::Error| {
            Failure::new(Exit::Internal, format!("cannot start {name}")).because(&error)
        };
        let config = dir.join("evenkeel.yaml");
        let log = dir.join("log");
        let output = File::options().create(true).append(true).open(&log).map_err(to_failure)?;
        let mut command = Command::new(std::env::current_exe().map_err(to_failure)?);
        Override::variables().for_each(|name| _ = command.env_remove(name));
        let process = command
            .arg("serve")
            .arg("--until-stdin-ends")
            .arg("--config")
            .arg(&config)
            .stdin(Stdio::piped())
            .stdout(output.try_clone().map_err(to_failure)?)
            .stderr(output)
            // Use a separate process group, so that Ctrl-C reaches only the parent, which then
            // stops the children.
            .process_group(0)
            .spawn()
            .map_err(to_failure)?;
        Ok(NodeProcess { name: name.to_owned(), config, log, process, exited: false })
    }

    /// Returns the exit status on the first call after the process has exited, and `None`
    /// otherwise.
    pub(super) fn poll_exit(&mut self) -> Option<ExitStatus> {
        if self.exited {
            return None;
        }
        // An error means that the child no longer exists.
        let status = self.process.try_wait().unwrap_or_else(|_| Some(ExitStatus::from_raw(0)))?;
        self.exited = true;
        Some(status)
    }

    pub(super) fn log(&self) -> &Path {
        &self.log
    }

    pub(super) fn has_exited(&self) -> bool {
        self.exited
    }

    /// Asks the node to stop by closing its stdin. `poll_exit` reports when it has exited.
    pub(super) fn request_stop(&mut self) {
        drop(self.process.stdin.take());
    }

    /// Sends SIGHUP. The process ID cannot be reused before `poll_exit` has reported the exit.
    pub(super) fn request_reload(&self) {
        if !self.exited {
            kill_process(Pid::from_child(&self.process), Signal::HUP).ok();
        }
    }

    /// Kills the process.
    pub(super) fn kill(&mut self) {
        // This fails only if the process has already exited.
        self.process.kill().ok();
    }

    /// Describes the exit status and quotes the end of the node's log file.
    pub(super) fn exit_report(&self, status: ExitStatus) -> String {
        let tail = tail(&self.log);
        let cause = match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => "unknown status".to_owned(),
        };
        let log = self.log.display();
        format!("{} exited ({cause}); its log, {log}, ends with:\n{tail}", self.name)
    }

    /// Returns the last line of the node's log file, for one-line error messages.
    pub(super) fn last_log_line(&self) -> String {
        let tail = tail(&self.log);
        let last = tail.lines().last().unwrap_or("(nothing)").trim();
        last.strip_prefix("evenkeel: ").unwrap_or(last).to_owned()
    }
}

/// Returns the last lines of a log file, indented.
fn tail(log: &Path) -> String {
    let end = read_end(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&end);
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(TAIL_LINE_COUNT)..];
    last.iter().map(|line| format!("  {line}\n")).collect()
}

fn read_end(log: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(log)?;
    let size = file.metadata()?.len();
    file.seek(SeekFrom::Start(size.saturating_sub(TAIL_SIZE_MAX)))?;
    let mut end = Vec::new();
    file.take(TAIL_SIZE_MAX).read_to_end(&mut end)?;
    Ok(end)
}
