//! Runs candidates in child processes, up to one per core at a time.
//!
//! **Invariant.** Of the candidates that finish in time, the first matching one in list order is
//! taken, whichever finishes first. No process or file outlives its trial.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_sim::reports::repro::Repro;

/// Interval for polling the children. The smallest runs take ten times as long.
const PAUSE: Duration = Duration::from_micros(500);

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
    fn begin(number: usize, arguments: &[&str], end: Instant) -> io::Result<Trial> {
        let output = Scratch::new(&format!("{number}.txt"));
        let child = Command::new(std::env::current_exe()?)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(File::create(&output.0)?)
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Trial { child, output, end })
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
pub(super) fn line(arguments: &[&str], time_max: Duration) -> io::Result<String> {
    let mut trial = Trial::begin(0, arguments, now() + time_max)?;
    loop {
        match trial.line()? {
            Some(line) => return Ok(line),
            None => pause(),
        }
    }
}

/// The limits and the count of trials.
pub(super) struct Trials {
    pub(super) jobs: usize,
    /// Maximum real time per trial.
    pub(super) timeout: Duration,
    /// No trial runs past this instant.
    pub(super) end: Instant,
    /// No trial starts after this instant.
    pub(super) last_start: Instant,
    /// Number of trials started.
    pub(super) count: usize,
}

/// A candidate that matched.
pub(super) struct Good {
    /// Its index among the candidates.
    pub(super) index: usize,
    pub(super) repro: Repro,
    pub(super) line: String,
}

impl Trials {
    /// Returns the first candidate whose summary line satisfies `is_good`. `candidates` may be
    /// infinite.
    pub(super) fn first(
        &mut self,
        candidates: impl IntoIterator<Item = Repro>,
        mut is_good: impl FnMut(&str) -> bool,
    ) -> io::Result<Option<Good>> {
        let mut candidates = candidates.into_iter().enumerate().fuse();
        let mut running: Vec<(usize, Repro, Trial, Scratch)> = Vec::new();
        let mut good = None;
        loop {
            let mut at = 0;
            while let Some((_, _, trial, _)) = running.get_mut(at) {
                let Some(line) = trial.line()? else {
                    at += 1;
                    continue;
                };
                let (index, repro, ..) = running.remove(at);
                if is_good(&line) {
                    running.truncate(at);
                    good = Some(Good { index, repro, line });
                }
            }
            while good.is_none()
                && running.len() < self.jobs
                && now() < self.last_start
                && let Some((index, repro)) = candidates.next()
            {
                let (trial, file) = self.begin(&repro)?;
                running.push((index, repro, trial, file));
            }
            if running.is_empty() {
                return Ok(good);
            }
            pause();
        }
    }

    fn begin(&mut self, repro: &Repro) -> io::Result<(Trial, Scratch)> {
        self.count += 1;
        let file = Scratch::new(&format!("{}.json", self.count));
        fs::write(&file.0, repro.print())?;
        let end = self.end.min(now() + self.timeout);
        let trial =
            Trial::begin(self.count, &["replay", &file.0.to_string_lossy(), "--brief"], end)?;
        Ok((trial, file))
    }
}

#[expect(clippy::disallowed_methods, reason = "the shrinking budget is real time")]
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
