//! Worlds that are tried, each in a process of its own, as many at a time as there are cores.
//!
//! **Invariant.** Of those that end in time the first good one in the list is taken, whichever ends first. No process
//! and no file outlives its trial.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_sim::reports::repro::Capsule;

/// Between two looks at who is done; the smallest worlds take ten times as long.
const PAUSE: Duration = Duration::from_micros(500);

/// A file that goes when it is dropped.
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

/// A child of this very binary.
struct Trial {
    child: Child,
    said: Scratch,
    end: Instant,
}

impl Trial {
    fn begin(number: usize, arguments: &[&str], end: Instant) -> io::Result<Trial> {
        let said = Scratch::new(&format!("{number}.txt"));
        let child = Command::new(std::env::current_exe()?)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(File::create(&said.0)?)
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Trial { child, said, end })
    }

    /// Its one line with the oracle's words behind it, once it has ended; empty if it has none, or its time is up.
    fn line(&mut self) -> io::Result<Option<String>> {
        if self.child.try_wait()?.is_none() {
            return Ok((self.end <= now()).then(String::new));
        }
        let text = fs::read_to_string(&self.said.0)?;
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

/// The one line of a run with these arguments, if it is done in time.
pub(super) fn line(arguments: &[&str], time_max: Duration) -> io::Result<String> {
    let mut trial = Trial::begin(0, arguments, now() + time_max)?;
    loop {
        match trial.line()? {
            Some(line) => return Ok(line),
            None => pause(),
        }
    }
}

/// How worlds are tried.
pub(super) struct Trials {
    pub(super) jobs: usize,
    /// No world gets more real time than this,
    pub(super) patience: Duration,
    /// and none any after this moment.
    pub(super) end: Instant,
    /// None begins after this one.
    pub(super) last_start: Instant,
    /// So far.
    pub(super) count: usize,
}

/// A world that was wanted.
pub(super) struct Good {
    /// Its place among those that were tried.
    pub(super) index: usize,
    pub(super) capsule: Capsule,
    pub(super) line: String,
}

impl Trials {
    /// The first of these whose one line is good. There may be no end of them.
    pub(super) fn first(
        &mut self,
        candidates: impl IntoIterator<Item = Capsule>,
        mut is_good: impl FnMut(&str) -> bool,
    ) -> io::Result<Option<Good>> {
        let mut candidates = candidates.into_iter().enumerate().fuse();
        let mut running: Vec<(usize, Capsule, Trial, Scratch)> = Vec::new();
        let mut good = None;
        loop {
            let mut at = 0;
            while let Some((_, _, trial, _)) = running.get_mut(at) {
                let Some(line) = trial.line()? else {
                    at += 1;
                    continue;
                };
                let (index, capsule, ..) = running.remove(at);
                if is_good(&line) {
                    running.truncate(at);
                    good = Some(Good { index, capsule, line });
                }
            }
            while good.is_none()
                && running.len() < self.jobs
                && now() < self.last_start
                && let Some((index, capsule)) = candidates.next()
            {
                let (trial, file) = self.begin(&capsule)?;
                running.push((index, capsule, trial, file));
            }
            if running.is_empty() {
                return Ok(good);
            }
            pause();
        }
    }

    fn begin(&mut self, capsule: &Capsule) -> io::Result<(Trial, Scratch)> {
        self.count += 1;
        let file = Scratch::new(&format!("{}.json", self.count));
        fs::write(&file.0, capsule.print())?;
        let end = self.end.min(now() + self.patience);
        let trial =
            Trial::begin(self.count, &["replay", &file.0.to_string_lossy(), "--brief"], end)?;
        Ok((trial, file))
    }
}

#[expect(clippy::disallowed_methods, reason = "shrinking may take so much real time")]
pub(super) fn now() -> Instant {
    Instant::now()
}

#[expect(
    clippy::disallowed_methods,
    reason = "this process has no world, and only waits for others"
)]
fn pause() {
    std::thread::sleep(PAUSE);
}
