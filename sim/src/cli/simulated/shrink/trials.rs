//! Runs candidates in child processes, up to one per core at a time.
//!
//! **Invariant.** The results count in list order, and all limits are in events. So the outcome depends neither on
//! the number of cores nor on their load. No process or file outlives its trial.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_sim::reports::repro::Repro;

/// Interval for polling the children. The smallest runs take ten times as long.
const PAUSE: Duration = Duration::from_micros(500);
/// A run that takes longer than this in real time is stuck, without making events.
const REAL_TIME_MAX: Duration = Duration::from_secs(600);
/// Starting and checking a run costs as much as this many events.
const START_EVENTS: u64 = 4_000;
/// While the oldest trial runs, each job may finish this many later ones.
const TRIALS_AHEAD_PER_JOB: usize = 4;

/// A temporary file that is deleted on drop.
pub(super) struct Scratch(pub(super) PathBuf);

impl Scratch {
    pub(super) fn new(name: &str) -> Scratch {
        Scratch(std::env::temp_dir().join(format!("evenkeel-shrink-{}-{name}", std::process::id())))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _never_written = fs::remove_file(&self.0);
    }
}

/// A child process that runs this binary.
struct Trial {
    child: Child,
    output: Scratch,
    end: Instant,
}

impl Trial {
    fn begin(number: usize, arguments: &[&str]) -> io::Result<Trial> {
        let output = Scratch::new(&format!("{number}.txt"));
        let child = Command::new(std::env::current_exe()?)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(File::create(&output.0)?)
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Trial { child, output, end: now() + REAL_TIME_MAX })
    }

    /// Returns the summary line followed by the failure message, or `None` while the child is
    /// running. The line is empty if the child printed none or timed out.
    fn line(&mut self) -> io::Result<Option<String>> {
        if self.child.try_wait()?.is_none() {
            return Ok((self.end <= now()).then(String::new));
        }
        let text = fs::read_to_string(&self.output.0)?;
        let line = text.lines().rev().find(|line| line.starts_with("seed="));
        let says = text.split_once("), at ").and_then(|(head, _)| head.rsplit_once(" ("));
        let says = says.map_or("", |(claim, _oracle)| claim);
        Ok(Some(line.map_or_else(String::new, |line| format!("{line} says={says}"))))
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        let _ended_already = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Runs this binary with these arguments and returns its summary line, or an empty one on timeout.
pub(super) fn line(arguments: &[&str]) -> io::Result<String> {
    let mut trial = Trial::begin(0, arguments)?;
    loop {
        match trial.line()? {
            Some(line) => return Ok(line),
            None => pause(),
        }
    }
}

/// Returns the number of events in a summary line.
pub(super) fn events(line: &str) -> Option<u64> {
    super::value(line, "events")?.parse().ok()
}

/// The limits and the count of trials.
pub(super) struct Trials {
    pub(super) jobs: usize,
    /// A trial ends after this many events.
    pub(super) events_max: u64,
    /// The events of the trials that have counted.
    pub(super) spent: u64,
    /// No further trial counts once `spent` has reached this.
    pub(super) allowed: u64,
    /// Number of trials that have counted.
    pub(super) count: usize,
}

/// A candidate that matched.
pub(super) struct Good {
    /// Its index among the candidates.
    pub(super) index: usize,
    pub(super) repro: Repro,
    pub(super) line: String,
}

/// A candidate that has been started.
struct Started {
    index: usize,
    repro: Repro,
    trial: Trial,
    _file: Scratch,
    /// `None` while it runs.
    line: Option<String>,
}

impl Trials {
    /// Returns the first candidate whose summary line satisfies `is_good`. `candidates` may be
    /// infinite, and more of them are taken than count.
    pub(super) fn first(
        &mut self,
        candidates: impl IntoIterator<Item = Repro>,
        mut is_good: impl FnMut(&str) -> bool,
    ) -> io::Result<Option<Good>> {
        let mut candidates = candidates.into_iter().enumerate().fuse();
        let mut started = VecDeque::<Started>::new();
        while self.spent < self.allowed {
            for running in started.iter_mut().filter(|it| it.line.is_none()) {
                running.line = running.trial.line()?;
            }

            if let Some(Started { index, repro, line: Some(line), .. }) =
                started.pop_front_if(|oldest| oldest.line.is_some())
            {
                self.count += 1;
                self.spent += START_EVENTS + events(&line).unwrap_or(self.events_max);
                if is_good(&line) {
                    return Ok(Some(Good { index, repro, line }));
                }
                continue;
            }

            while started.iter().filter(|it| it.line.is_none()).count() < self.jobs
                && started.len() < TRIALS_AHEAD_PER_JOB * self.jobs
                && let Some((index, repro)) = candidates.next()
            {
                started.push_back(self.start(index, repro)?);
            }
            if started.is_empty() {
                break;
            }
            pause();
        }
        Ok(None)
    }

    fn start(&self, index: usize, repro: Repro) -> io::Result<Started> {
        let file = Scratch::new(&format!("{index}.json"));
        fs::write(&file.0, repro.print())?;

        let path = file.0.to_string_lossy();
        let events_max = self.events_max.to_string();
        let trial = Trial::begin(index, &["replay", &path, "--brief", "--events", &events_max])?;
        Ok(Started { index, repro, trial, _file: file, line: None })
    }
}

#[expect(clippy::disallowed_methods, reason = "detects a stuck run, and measures the search")]
pub(super) fn now() -> Instant {
    Instant::now()
}

#[expect(
    clippy::disallowed_methods,
    reason = "this process runs no simulation and only waits for its children"
)]
fn pause() {
    std::thread::sleep(PAUSE);
}
