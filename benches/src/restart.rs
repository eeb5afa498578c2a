//! `restart`: measures how long a server with many keys takes to serve reads again after SIGKILL.
//!
//! **Invariant.** Only a reply with the correct value stops the clock, and all servers are polled
//! at the same interval.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::Args;

use crate::console::say;
use crate::error::BenchError;
use crate::load::{self, Operation, Verb};
use crate::report::median;
use crate::talk::{Reply, Talk};
use crate::target::{self, Kind, ServerArguments, Target};
use crate::workload::{self, Random, WorkloadArguments};
use crate::{clock, cpu};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum startup time, in nanoseconds.
const START_NS_MAX: u64 = 600_000_000_000;
/// Number of keys verified after each start.
const CHECKED_COUNT: u64 = 1000;

/// Arguments of `restart`.
#[derive(Debug, Args)]
pub struct RestartArguments {
    /// Servers to measure, in order. Ratios are relative to the last.
    #[arg(value_enum, default_values_t = [Kind::Node, Kind::RedisDurable], num_args = 1..=4)]
    pub(crate) targets: Vec<Kind>,
    /// Number of kills for each server.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    #[command(flatten)]
    pub(crate) workload: WorkloadArguments,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

/// A server under test and its restart times.
struct Row {
    target: Target,
    process: u32,
    /// The server's process, once this benchmark has restarted it.
    restarted: Option<Child>,
    seconds: Vec<f64>,
}

pub(crate) fn run(arguments: &RestartArguments) -> Result<(), BenchError> {
    let mut rows = Vec::new();
    for (index, &kind) in (0..).zip(&arguments.targets) {
        let target = Target::start(kind, index, &arguments.server)?;
        let [process] = target.place.processes[..] else {
            return Err(BenchError::Usage(format!("`{}` is more than one process", kind.name())));
        };
        let start_ns = clock::now_ns();
        load::fill(&target.place, &arguments.workload)?;
        let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
        say(&format!("{}: {} keys in {seconds:.0} s", kind.name(), arguments.workload.keys));
        rows.push(Row { target, process, restarted: None, seconds: Vec::new() });
    }
    for round in 0..arguments.rounds {
        for row in &mut rows {
            let seconds = row.restart(&arguments.workload, round)?;
            say(&format!("{:<24} {:>9.0} ms", row.target.kind.name(), seconds * 1e3));
            row.seconds.push(seconds);
        }
    }
    let base = &rows[rows.len() - 1];
    for row in &rows {
        let ratio = median(row.seconds.iter().zip(&base.seconds).map(|(own, base)| own / base));
        let ms = median(row.seconds.iter().copied()) * 1e3;
        say(&format!(
            "{}: {ms:.0} ms, {:.1} ms per million keys, {ratio:.3} of {}",
            row.target.kind.name(),
            ms * 1e6 / arguments.workload.keys as f64,
            base.target.kind.name()
        ));
    }
    Ok(())
}

impl Row {
    /// Kills and restarts the server. Returns the seconds from its start to the first correct
    /// reply.
    fn restart(&mut self, workload: &WorkloadArguments, round: u16) -> Result<f64, BenchError> {
        let command = cpu::command_line(self.process);
        let Some((program, words)) = command.split_first() else {
            return Err(BenchError::server(self.target.kind.name(), "not running"));
        };
        target::signal("KILL", self.process);
        if let Some(child) = &mut self.restarted {
            child.wait().ok();
        }
        let process = self.process;
        // An exiting process loses its command line before its memory and port are released, so
        // check the port too.
        let address = self.target.place.addresses[0];
        target::wait_until("the server has exited", || {
            cpu::command_line(process).is_empty() && Talk::open(address, REPLY_TIMEOUT).is_err()
        })?;
        let mut random = Random::new(u64::from(round) + 1);
        let value = workload::value(workload.value_size);
        let start_ns = clock::now_ns();
        let child = Command::new(program)
            .args(words)
            // A node started by `up` runs until its stdin closes. `restarted` keeps the pipe open.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| BenchError::server(format!("cannot start `{program}`"), error))?;
        self.process = child.id();
        self.restarted = Some(child);
        while !self.has(random.below(workload.keys), &value) {
            if let Some(Ok(Some(status))) = self.restarted.as_mut().map(Child::try_wait) {
                let reason = format!("exited during the restart: {status}");
                return Err(BenchError::server(self.target.kind.name(), reason));
            }
            if START_NS_MAX < clock::now_ns() - start_ns {
                return Err(BenchError::server(self.target.kind.name(), "the restart timed out"));
            }
            clock::pause(POLL_INTERVAL);
        }
        let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
        for _ in 0..CHECKED_COUNT {
            let key = random.below(workload.keys);
            if !self.has(key, &value) {
                return Err(BenchError::Broken(format!("key {key} is lost")));
            }
        }
        Ok(seconds)
    }

    fn has(&self, key: u64, value: &[u8]) -> bool {
        let mut command = Vec::new();
        workload::encode(Operation { verb: Verb::Get, key }, &[], &mut command);
        let reply =
            Talk::open(self.target.place.addresses[0], REPLY_TIMEOUT).and_then(|mut talk| {
                talk.send(&command)?;
                talk.reply()
            });
        matches!(reply, Ok(Reply::Bulk(bytes)) if bytes == value)
    }
}

impl Drop for Row {
    /// Kills the restarted process, which `Target` does not know about.
    fn drop(&mut self) {
        if let Some(child) = &mut self.restarted {
            child.kill().ok();
            child.wait().ok();
        }
    }
}
