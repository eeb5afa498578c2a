//! `restart`: a server with many keys is killed with SIGKILL and started again: how long until it answers.
//!
//! **Invariant.** Only an answer with the right value ends the time, and everybody is asked as often.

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

/// Between two questions to a server that does not answer yet.
const PAUSE: Duration = Duration::from_millis(1);
/// How long one answer may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a start may take, in nanoseconds.
const START_NS_MAX: u64 = 600_000_000_000;
/// Keys that are read back after each start.
const CHECKED_COUNT: u64 = 1000;

/// `restart`'s part of a command line.
#[derive(Debug, Args)]
pub struct RestartArguments {
    /// The servers, in the order of their turns; ratios are to the last.
    #[arg(value_enum, default_values_t = [Kind::Node, Kind::RedisDurable], num_args = 1..=4)]
    pub(crate) targets: Vec<Kind>,
    /// How often each is killed.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    #[command(flatten)]
    pub(crate) workload: WorkloadArguments,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

/// A server that can be killed and started again.
struct Row {
    target: Target,
    process: u32,
    /// Started again here.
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
            "{}: {ms:.0} ms, {:.1} ms a million keys, {ratio:.3} of {}",
            row.target.kind.name(),
            ms * 1e6 / arguments.workload.keys as f64,
            base.target.kind.name()
        ));
    }
    Ok(())
}

impl Row {
    /// Returns the seconds from the start to the first right answer.
    fn restart(&mut self, workload: &WorkloadArguments, round: u16) -> Result<f64, BenchError> {
        let command = cpu::command_line(self.process);
        let Some((program, words)) = command.split_first() else {
            return Err(BenchError::server(self.target.kind.name(), "it does not run"));
        };
        target::signal("KILL", self.process);
        if let Some(child) = &mut self.restarted {
            child.wait().ok();
        }
        let process = self.process;
        // A process loses its command line before its memory, and its port only after that.
        let address = self.target.place.addresses[0];
        target::wait_until("the server is gone", || {
            cpu::command_line(process).is_empty() && Talk::open(address, PATIENCE).is_err()
        })?;
        let mut random = Random::new(u64::from(round) + 1);
        let value = workload::value(workload.value_size);
        let start_ns = clock::now_ns();
        let child = Command::new(program)
            .args(words)
            // A node that `up` has started runs until its input ends: `restarted` holds the other end.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| BenchError::server(format!("cannot start `{program}`"), error))?;
        self.process = child.id();
        self.restarted = Some(child);
        while !self.has(random.below(workload.keys), &value) {
            if let Some(Ok(Some(status))) = self.restarted.as_mut().map(Child::try_wait) {
                let reason = format!("it ended instead of coming back: {status}");
                return Err(BenchError::server(self.target.kind.name(), reason));
            }
            if START_NS_MAX < clock::now_ns() - start_ns {
                return Err(BenchError::server(self.target.kind.name(), "it does not come back"));
            }
            clock::pause(PAUSE);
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
        let reply = Talk::open(self.target.place.addresses[0], PATIENCE).and_then(|mut talk| {
            talk.send(&command)?;
            talk.reply()
        });
        matches!(reply, Ok(Reply::Bulk(bytes)) if bytes == value)
    }
}

impl Drop for Row {
    /// What was started here, nobody else ends.
    fn drop(&mut self) {
        if let Some(child) = &mut self.restarted {
            child.kill().ok();
            child.wait().ok();
        }
    }
}
