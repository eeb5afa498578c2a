//! The failure report and the summary line of a run. A report shows, in order: the violation, the
//! client operations, the faults, the events around the violation, the replica states, and the
//! command that reproduces it.
//!
//! **Invariant.** When a section is too long, marked lines are kept in preference to all others.

use std::fmt;
use std::process::Command;
use std::time::Duration;

/// Each section shows at most this many lines.
const LINE_COUNT_MAX: usize = 64;
/// The same limit for client operations, of which few besides the marked ones matter.
const OPERATION_COUNT_MAX: usize = 24;
/// The middle of a line is omitted beyond this many characters.
const CHARACTER_COUNT_MAX: usize = 200;
/// The first character of a line that is part of the contradiction.
const MARK: char = '*';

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
    /// The counterexample in the `history_text` format.
    pub history: Vec<String>,
    /// The faults so far, with virtual time.
    pub faults: Vec<String>,
    /// The events around the violation.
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
        section(formatter, "client operations", &self.ledger, OPERATION_COUNT_MAX)?;
        // A part of a history is of no use as a test. The timeline has all of it.
        if self.history.len() <= LINE_COUNT_MAX {
            let name = "the counterexample, for testdata/histories";
            section(formatter, name, &self.history, LINE_COUNT_MAX)?;
        }
        section(formatter, "faults", &self.faults, LINE_COUNT_MAX)?;
        section(formatter, "events around the violation", &self.events, LINE_COUNT_MAX)?;
        section(formatter, "replicas", &self.replicas, LINE_COUNT_MAX)?;
        writeln!(formatter, "\n  seed    {}", self.seed)?;
        writeln!(formatter, "  commit  {}", self.commit)?;
        write!(formatter, "  replay  {}", self.command)
    }
}

/// Prefixes a line with the mark if it is part of the contradiction, and with a space otherwise.
pub(crate) fn marked(is_marked: bool, line: &str) -> String {
    format!("{} {line}", if is_marked { MARK } else { ' ' })
}

fn section(
    formatter: &mut fmt::Formatter<'_>,
    name: &str,
    lines: &[String],
    count_max: usize,
) -> fmt::Result {
    if lines.is_empty() {
        return Ok(());
    }
    let has_marks = lines.iter().any(|line| line.starts_with(MARK));
    writeln!(
        formatter,
        "\n  {name}{}",
        if has_marks { " (* marks the contradiction)" } else { "" }
    )?;
    let mut next = 0;
    for index in shown(lines, count_max).into_iter().chain([lines.len()]) {
        if next < index {
            writeln!(formatter, "    ... {} lines omitted", index - next)?;
        }
        lines.get(index).map_or(Ok(()), |line| writeln!(formatter, "    {}", shortened(line)))?;
        next = index + 1;
    }
    Ok(())
}

/// Returns the positions of the lines that are nearest to a marked line, or else to the end.
fn shown(lines: &[String], count_max: usize) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..lines.len()).rev().collect();
    let marks: Vec<usize> =
        positions.iter().copied().filter(|&index| lines[index].starts_with(MARK)).collect();
    positions.sort_by_cached_key(|index| marks.iter().map(|mark| mark.abs_diff(*index)).min());
    positions.truncate(count_max);
    positions.sort_unstable();
    positions
}

/// Collapses the padding in values and omits the middle of a long line. The end stays, because
/// values that are appended to differ there.
fn shortened(line: &str) -> String {
    let mut characters: Vec<char> = line.chars().collect();
    characters.dedup_by(|one, other| *one == '_' && *other == '_');
    if CHARACTER_COUNT_MAX < characters.len() {
        let half = CHARACTER_COUNT_MAX / 2;
        let middle = half..characters.len() - half;
        // The arrow separates a command from its reply.
        let arrow = characters.windows(4).position(|it| it == [' ', '-', '>', ' ']);
        let is_cut = arrow.is_some_and(|at| middle.start < at + 4 && at < middle.end);
        characters.splice(middle, if is_cut { " ... -> ... " } else { " ... " }.chars());
    }
    characters.into_iter().collect()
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

    #[test]
    fn a_long_section_keeps_its_marked_lines_and_their_neighbours() {
        let ledger =
            (0..1_000).map(|index| marked([10, 900].contains(&index), &format!("op{index}")));
        let text = Failure { ledger: ledger.collect(), ..Failure::default() }.to_string();
        for part in ["(* marks", "op9\n    * op10\n      op11\n", "* op900\n", "lines omitted"] {
            assert!(text.contains(part), "`{part}` is missing in\n{text}");
        }
        assert_eq!(text.matches("  op").count() + 2, OPERATION_COUNT_MAX, "{text}");
    }

    #[test]
    fn a_long_section_without_marks_keeps_its_last_lines() {
        let faults = (0..100).map(|index| format!("fault{index}")).collect();
        let text = Failure { faults, ..Failure::default() }.to_string();
        assert!(text.contains("faults\n    ... 36 lines omitted\n    fault36\n"), "{text}");
    }

    #[test]
    fn a_long_line_keeps_its_beginning_and_its_end() {
        let line = shortened(&format!("get x_____ -> {}last.", "c1n1.".repeat(100)));
        assert!(line.starts_with("get x_ -> c1n1.") && line.ends_with("c1n1.last."), "{line}");
        assert_eq!(line.len(), CHARACTER_COUNT_MAX + " ... ".len());
        assert!(shortened(&format!("{0} -> {0}", "a".repeat(500))).contains("a ... -> ... a"));
    }
}
