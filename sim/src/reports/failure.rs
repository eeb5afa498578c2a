//! The failure report and the summary line of a run. A report shows, in order: the violation, the
//! client operations, the faults, the nodes' last events, the replica states, and the command that
//! reproduces it.

use std::fmt;
use std::process::Command;
use std::time::Duration;

/// Each section shows only its last this many lines.
const LINE_COUNT_MAX: usize = 64;
/// Each line is truncated to this many characters.
const CHARACTER_COUNT_MAX: usize = 200;

/// The report of a failed run.
#[derive(Debug, Clone, Default)]
pub struct Failure {
    /// The checker that detected the failure.
    pub oracle: String,
    /// A description of the violation.
    pub claim: String,
    /// The time of detection, in seconds of virtual time.
    pub at_s: f64,
    /// The client operations involved, formatted with their times.
    pub ledger: Vec<String>,
    /// The same operations in the `history_text` format.
    pub history: Vec<String>,
    /// The faults so far, with virtual time.
    pub faults: Vec<String>,
    /// The last events of the nodes involved.
    pub events: Vec<String>,
    /// One line per replica.
    pub replicas: Vec<String>,
    /// The seed.
    pub seed: u64,
    /// The commit that the simulator was built from.
    pub commit: String,
    /// The command that reproduces the failure.
    pub command: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{} ({}), at {:.3} s", self.claim, self.oracle, self.at_s)?;
        section(formatter, "client operations", &self.ledger)?;
        section(formatter, "the same operations, for testdata/histories", &self.history)?;
        section(formatter, "faults", &self.faults)?;
        section(formatter, "last events", &self.events)?;
        section(formatter, "replicas", &self.replicas)?;
        writeln!(formatter, "\n  seed    {}", self.seed)?;
        writeln!(formatter, "  commit  {}", self.commit)?;
        write!(formatter, "  replay  {}", self.command)
    }
}

fn section(formatter: &mut fmt::Formatter<'_>, name: &str, lines: &[String]) -> fmt::Result {
    if lines.is_empty() {
        return Ok(());
    }
    writeln!(formatter, "\n  {name}")?;
    let skipped = lines.len().saturating_sub(LINE_COUNT_MAX);
    if skipped > 0 {
        writeln!(formatter, "    ... {skipped} earlier lines omitted")?;
    }
    lines[skipped..].iter().try_for_each(|line| writeln!(formatter, "    {}", shortened(line)))
}

/// Collapses the padding in values and truncates the line.
fn shortened(line: &str) -> String {
    let squeezed = |mut text: String, character: char| {
        if !(character == '_' && text.ends_with('_')) {
            text.push(character);
        }
        text
    };
    line.chars().fold(String::new(), squeezed).chars().take(CHARACTER_COUNT_MAX).collect()
}

/// The statistics of a run, printed as its summary line.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// The scenario's name.
    pub scenario: String,
    /// Nodes of the cluster.
    pub nodes: usize,
    /// Virtual time in seconds.
    pub simulated_s: f64,
    /// Operations answered.
    pub operations: u64,
    /// Operations with unknown outcome.
    pub unknown: u64,
    /// Faults injected.
    pub faults: usize,
    /// Elections won.
    pub elections: u64,
    /// Observations checked against the invariants.
    pub facts: u64,
    /// Events recorded.
    pub events: u64,
    /// The hash of all events.
    pub hash: String,
    /// The checker that detected a failure, if any.
    pub oracle: Option<String>,
    /// For a violation found in the history at the end: when it first became visible to clients.
    pub known: Option<Duration>,
    /// For a scenario file: the longest time without any reply during the fault phase.
    pub silence: Option<Duration>,
    /// The longest time for which a running node lagged, if the scenario limits that.
    pub lag: Option<Duration>,
    /// Number of alarms that nodes raised for clock drift beyond the lease bound.
    pub clock_alarms: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "seed={} ", self.seed)?;
        match &self.oracle {
            None => formatter.write_str("ok")?,
            Some(oracle) => write!(formatter, "FAILED oracle={oracle}")?,
        }
        write!(
            formatter,
            " scenario={} nodes={} simulated_s={:.3} operations={} unknown={} faults={} \
             elections={} facts={} events={} hash={}",
            self.scenario,
            self.nodes,
            self.simulated_s,
            self.operations,
            self.unknown,
            self.faults,
            self.elections,
            self.facts,
            self.events,
            self.hash
        )?;
        let known = self.known.map(|known| known.as_millis());
        known.map_or(Ok(()), |ms| write!(formatter, " known_ms={ms}"))?;
        let silence = self.silence.map(|silence| silence.as_millis());
        silence.map_or(Ok(()), |ms| write!(formatter, " silence_ms={ms}"))?;
        if self.clock_alarms != 0 {
            write!(formatter, " clock_alarms={}", self.clock_alarms)?;
        }
        let lag = self.lag.map(|lag| lag.as_millis());
        lag.map_or(Ok(()), |ms| write!(formatter, " lag_ms={ms}"))
    }
}

/// Returns the `git describe` output for the source tree.
pub fn commit() -> String {
    let directory = env!("CARGO_MANIFEST_DIR");
    let output =
        Command::new("git").args(["-C", directory, "describe", "--always", "--dirty"]).output();
    match output {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        }
        _ => "unknown: not in a git checkout".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_prints_its_sections_in_order() {
        let one = |text: &str| vec![text.to_owned()];
        let failure = Failure {
            oracle: "durability".to_owned(),
            claim: "a write is gone".to_owned(),
            at_s: 1.5,
            ledger: one("set x a"),
            history: Vec::new(),
            faults: one("kill -9"),
            events: one("flush"),
            replicas: one("leader"),
            seed: 7,
            commit: "abc".to_owned(),
            command: "cargo sim 7".to_owned(),
        };
        let text = failure.to_string();
        let order =
            ["gone", "1.500 s", "set x a", "kill -9", "flush", "leader", "7", "abc", "cargo"];
        let mut from = 0;
        for part in order {
            let found = text[from..].find(part);
            from += found.unwrap_or_else(|| panic!("`{part}` is missing or too early in\n{text}"));
        }
        assert!(!text.contains("histories"), "empty parts are left out");
    }
}
