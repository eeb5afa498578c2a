//! Formats the results of `cargo sim bugs` as a Markdown table.

use std::fmt;
use std::time::Duration;

use super::shrunk::{FAULTS_MAX, REQUESTS_MAX, SECONDS_MAX, Shrunk};

/// The run and oracle that detected a bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Detection {
    pub(super) seed: u64,
    /// Number of seeds tried, including this one.
    pub(super) seeds: u64,
    pub(super) scenario: String,
    pub(super) oracle: String,
}

/// The result for one bug.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) bug: String,
    /// `tried` counts the seeds considered, and `run` those that could detect the bug.
    pub(super) tried: u64,
    pub(super) run: u64,
    /// `None` if no run failed, and an error if a run failed without an oracle report.
    pub(super) find: Option<Result<Detection, String>>,
    /// Elapsed time of the search, excluding shrinking.
    pub(super) took: Duration,
    pub(super) small: Option<Shrunk>,
}

impl Row {
    /// Returns the number of seeds needed, if the bug was found.
    pub(super) fn seeds(&self) -> Option<u64> {
        match &self.find {
            Some(Ok(find)) => Some(find.seeds),
            Some(Err(_)) | None => None,
        }
    }

    /// Formats the row as a progress line for the terminal.
    pub(super) fn plain(&self) -> String {
        let took_s = self.took.as_secs_f64();
        let bug = &self.bug;
        match &self.find {
            Some(Ok(Detection { seed, seeds, scenario, oracle })) => {
                let small = self.small.as_ref().map_or(String::new(), |small| format!("  {small}"));
                format!(
                    "{bug:<34} {seeds:>3}  seed {seed} in {scenario}: {oracle}, {took_s:.1} s{small}"
                )
            }
            Some(Err(reason)) => format!("{bug:<34} NOT FOUND  {reason}"),
            None => {
                let Row { tried, run, .. } = self;
                format!("{bug:<34} NOT FOUND  {run} of {tried} runs could show it, {took_s:.1} s")
            }
        }
    }
}

/// Duration of the whole search, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    pub(super) real_s: u64,
    pub(super) processor_s: u64,
}

/// The results for all bugs.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) rows: Vec<Row>,
    pub(super) took: Timing,
    pub(super) cores: usize,
    /// Number of baseline runs, and the summary lines of those that failed.
    pub(super) healthy: (u64, Vec<String>),
    pub(super) is_shrunk: bool,
}

impl Table {
    /// Returns whether every bug was found, no baseline run failed, and enough failures shrank.
    pub(super) fn is_good(&self) -> bool {
        let all_found = self.rows.iter().all(|row| row.seeds().is_some());
        all_found && self.healthy.1.is_empty() && self.small_enough()
    }

    /// Returns whether at least 95% of the shrunk failures are small.
    fn small_enough(&self) -> bool {
        let (small, all) = self.small_count();
        all == 0 || 20 * small >= 19 * all
    }

    fn small_count(&self) -> (usize, usize) {
        let all = self.rows.iter().filter_map(|row| row.small.as_ref());
        (all.clone().filter(|small| small.is_small).count(), all.count())
    }
}

impl fmt::Display for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let took_s = self.took.as_secs_f64();
        write!(formatter, "| `{}` | ", self.bug)?;
        match &self.find {
            Some(Ok(Detection { seed, seeds, scenario, oracle })) => {
                write!(formatter, "{seeds} | {scenario} {seed} | {oracle} | {took_s:.1} |")?;
            }
            Some(Err(reason)) => write!(formatter, "**not found** | | {reason} | {took_s:.1} |")?,
            None => {
                let Row { tried, run, .. } = self;
                write!(
                    formatter,
                    "**not found** | {run} of {tried} could show it | | {took_s:.1} |"
                )?;
            }
        }
        self.small.as_ref().map_or(Ok(()), |small| write!(formatter, " {small} |"))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (more, line) = match self.is_shrunk {
            true => {
                (" faults | requests | seconds to shrink | replayed |", " --- | --- | ---: | --- |")
            }
            false => ("", ""),
        };
        writeln!(formatter, "| bug | seeds | scenario, seed | oracle | seconds |{more}")?;
        writeln!(formatter, "| --- | ---: | --- | --- | ---: |{line}")?;
        self.rows.iter().try_for_each(|row| writeln!(formatter, "{row}"))?;
        let mut needed: Vec<u64> = self.rows.iter().filter_map(Row::seeds).collect();
        needed.sort_unstable();
        let at = |index: usize| needed.get(index).copied().unwrap_or(0);
        writeln!(
            formatter,
            "\n{} of {} found; seeds needed: median {}, at most {}; {} s on {} cores, {} s of CPU time.",
            needed.len(),
            self.rows.len(),
            at(needed.len() / 2),
            needed.last().copied().unwrap_or(0),
            self.took.real_s,
            self.cores,
            self.took.processor_s,
        )?;
        let (baseline_count, failed) = &self.healthy;
        writeln!(
            formatter,
            "The same seeds without a bug: {baseline_count} runs, {} failed.",
            failed.len()
        )?;
        failed.iter().try_for_each(|line| writeln!(formatter, "- {line}"))?;
        if self.is_shrunk {
            let (small, all) = self.small_count();
            writeln!(
                formatter,
                "{small} of {all} failures shrank to a small repro: {FAULTS_MAX} faults and {REQUESTS_MAX} \
                 requests at most, within {SECONDS_MAX} s, reproduced in 10 of 10 replays."
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(bug: &str, seeds: Option<u64>) -> Row {
        let find = |seeds| {
            let scenario = "grace".to_owned();
            let oracle = "one-lease-at-a-time".to_owned();
            Ok(Detection { seed: seeds, seeds, scenario, oracle })
        };
        let took = Duration::from_millis(1_500);
        Row { bug: bug.to_owned(), tried: 9, run: 4, find: seeds.map(find), took, small: None }
    }

    fn table(rows: Vec<Row>) -> Table {
        let took = Timing { real_s: 7, processor_s: 12 };
        Table { rows, took, cores: 2, healthy: (20, Vec::new()), is_shrunk: false }
    }

    #[test]
    fn a_search_passes_if_all_bugs_are_found_and_no_baseline_fails() {
        let good = table(vec![row("a", Some(1)), row("b", Some(3)), row("c", Some(40))]);
        assert!(good.is_good());
        let text = good.to_string();
        assert!(text.contains("| `b` | 3 | grace 3 | one-lease-at-a-time | 1.5 |"), "{text}");
        assert!(text.contains("3 of 3 found; seeds needed: median 3, at most 40"), "{text}");

        let missed = table(vec![row("a", Some(1)), row("b", None)]);
        assert!(!missed.is_good());
        assert!(
            missed.to_string().contains("| `b` | **not found** | 4 of 9 could show it |"),
            "{missed}"
        );

        let mut false_alarm = table(vec![row("a", Some(1))]);
        false_alarm.healthy.1.push("seed=4 FAILED".to_owned());
        assert!(!false_alarm.is_good());

        let mut crashed = table(vec![row("a", Some(1))]);
        crashed.rows[0].find = Some(Err("the process died".to_owned()));
        assert!(!crashed.is_good());
    }
}
