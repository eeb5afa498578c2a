//! Shrinks the failure of a planted bug and checks the size of the result.

use std::fmt;

use super::super::file_name;
use super::super::simulator::{Error, Run, Simulator};

/// Limits within which a shrunk failure counts as small.
pub(super) const FAULTS_MAX: u32 = 10;
pub(super) const REQUESTS_MAX: u32 = 20;
pub(super) const SECONDS_MAX: f64 = 60.0;

/// The result of shrinking one failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Shrunk {
    /// Whether faults, requests and shrinking time are within the limits, and every replay fails in
    /// the same way.
    pub(super) is_small: bool,
    /// Formatted as remaining and original count, such as "1 of 11".
    faults: String,
    requests: String,
    took_s: String,
    replayed: String,
}

impl Shrunk {
    /// Shrinks the failure of `run`. The repro file is written under the target directory.
    pub(super) fn of(simulator: &Simulator, run: &Run, jobs: usize) -> Result<Shrunk, Error> {
        let mut arguments = run.arguments();
        "shrink".clone_into(&mut arguments[0]);
        let name = file_name(run.planted.as_deref().unwrap_or_default());
        let out = simulator.dir("shrunk").join(format!("{name}.json"));
        arguments.extend(["--out".to_owned(), out.to_string_lossy().into_owned()]);
        arguments.extend(["--jobs".to_owned(), jobs.to_string(), "--enough".to_owned()]);
        let text = simulator.capture(&arguments)?;
        let mut small = Shrunk::read(
            text.lines().find(|line| line.starts_with("shrink: ")).unwrap_or_default(),
        );
        // The shrunk run must pass without the bug. Otherwise it fails for an unrelated reason.
        let healthy = ["replay", &out.to_string_lossy(), "--brief", "--healthy"].map(str::to_owned);
        if !simulator.capture(&healthy)?.contains("found is nothing") {
            small.is_small = false;
            small.replayed += ", also fails without the bug";
        }
        Ok(small)
    }

    /// Parses the simulator's `shrink:` summary line.
    fn read(line: &str) -> Shrunk {
        // A value may contain spaces. It ends where the next key begins.
        let value = |key: &str| {
            let (_, rest) = line.split_once(&format!(" {key}="))?;
            let words: Vec<&str> = rest.split(' ').take_while(|word| !word.contains('=')).collect();
            Some(words.join(" "))
        };
        let count = |key: &str| value(key)?.split(' ').next()?.parse::<u32>().ok();
        let is_small = count("faults").is_some_and(|count| count <= FAULTS_MAX)
            && count("requests").is_some_and(|count| count <= REQUESTS_MAX)
            && value("took_s")
                .and_then(|text| text.parse().ok())
                .is_some_and(|took: f64| took <= SECONDS_MAX)
            && value("replayed").as_deref() == Some("10/10");
        let word = |key: &str| value(key).unwrap_or("?".to_owned());
        Shrunk {
            is_small,
            faults: word("faults"),
            requests: word("requests"),
            took_s: word("took_s"),
            replayed: word("replayed"),
        }
    }
}

impl fmt::Display for Shrunk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shrunk { is_small, faults, requests, took_s, replayed } = self;
        let prefix = if *is_small { "" } else { "**not small** " };
        write!(formatter, "{prefix}{faults} | {requests} | {took_s} | {replayed}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_means_few_faults_few_requests_and_ten_replays() {
        let line = |faults, requests, replayed| {
            Shrunk::read(&format!(
                "shrink: oracle=x faults={faults} of 30 requests={requests} of 900 runs=5 took_s=9.5 \
                 replayed={replayed}/10"
            ))
        };
        let small = line(1, 20, 10);
        assert!(small.is_small);
        assert_eq!(small.to_string(), "1 of 30 | 20 of 900 | 9.5 | 10/10");
        let late = Shrunk::read("shrink: faults=1 of 2 requests=1 of 2 took_s=60.1 replayed=10/10");
        for not_small in [late, line(11, 1, 10), line(1, 21, 10), line(1, 1, 9), Shrunk::read("")] {
            assert!(!not_small.is_small, "{not_small:?}");
        }
    }
}
