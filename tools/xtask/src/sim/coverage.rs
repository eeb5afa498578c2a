//! Fault coverage: how often each fault kind was injected and how often it took effect.
//!
//! **Invariant.** After `SEEDS_ENOUGH` unrestricted seeds of the swarm, every fault kind must have
//! taken effect. Otherwise the command fails.

use std::collections::BTreeMap;
use std::fmt;

use super::simulator::{Error, Outcome, Simulator};

/// Number of seeds after which every fault kind must have taken effect.
pub(super) const SEEDS_ENOUGH: u64 = 768;

/// The scenario that has every fault kind.
pub(super) const SWARM: &str = "swarm";

/// Counts for one fault kind over all seeds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Count {
    /// Number of injections, and of seeds with at least one.
    reached: u64,
    seeds_reached: u64,
    /// Number of times the fault took effect, and of seeds in which it did.
    activated: u64,
    seeds_activated: u64,
}

/// Fault coverage accumulated over seeds.
#[derive(Debug)]
pub(super) struct Coverage {
    /// Each fault kind's name and a description of when it counts as taking effect.
    kinds: Vec<(String, String)>,
    counts: BTreeMap<String, Count>,
    seeds: u64,
    /// Those of them that are small, and lack some kinds.
    small_seeds: u64,
}

impl Coverage {
    /// Creates empty coverage for the fault kinds that the simulator lists.
    pub(super) fn new(simulator: &Simulator) -> Result<Coverage, Error> {
        Ok(Coverage::of(&simulator.list("kinds")?))
    }

    fn of(lines: &[String]) -> Coverage {
        let split = |line: &String| {
            let (name, description) = line.split_once(' ').unwrap_or((line, ""));
            (name.to_owned(), description.to_owned())
        };
        let kinds = lines.iter().map(split).collect();
        Coverage { kinds, counts: BTreeMap::new(), seeds: 0, small_seeds: 0 }
    }

    /// Adds the `coverage:` line of one run.
    pub(super) fn add(&mut self, outcome: &Outcome) {
        let lines = outcome.text.lines().rev();
        self.seeds += 1;
        self.small_seeds += u64::from(outcome.value("scenario") == Some("small"));
        if let Some(line) = lines.filter_map(|line| line.strip_prefix("coverage:")).next() {
            line.split_whitespace().for_each(|word| self.add_word(word));
        }
    }

    /// Adds one item such as `kill=3/2`: injected three times, took effect twice.
    fn add_word(&mut self, word: &str) {
        let Some((name, counts)) = word.split_once('=') else { return };
        let Some((reached, activated)) = counts.split_once('/') else { return };
        let (Ok(reached), Ok(activated)) = (reached.parse::<u64>(), activated.parse::<u64>())
        else {
            return;
        };
        let count = self.counts.entry(name.to_owned()).or_default();
        count.reached += reached;
        count.activated += activated;
        count.seeds_reached += u64::from(reached > 0);
        count.seeds_activated += u64::from(activated > 0);
    }

    /// Returns the fault kinds that never took effect.
    fn missing(&self) -> Vec<&str> {
        let is_missing = |name: &&str| self.count(name).activated == 0;
        self.kinds.iter().map(|(name, _)| name.as_str()).filter(is_missing).collect()
    }

    fn count(&self, name: &str) -> Count {
        self.counts.get(name).copied().unwrap_or_default()
    }

    /// Returns whether enough seeds have run to require every kind.
    pub(super) fn is_due(&self) -> bool {
        self.seeds - self.small_seeds >= SEEDS_ENOUGH
    }

    /// Returns whether every kind took effect, or too few seeds have run to require it.
    pub(super) fn is_good(&self) -> bool {
        !self.is_due() || self.missing().is_empty()
    }
}

/// Formats the coverage as a Markdown table.
impl fmt::Display for Coverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "| kind | injected | took effect | seeds | counts when |")?;
        writeln!(formatter, "| --- | ---: | ---: | ---: | --- |")?;
        for (name, description) in &self.kinds {
            let Count { reached, activated, seeds_reached, seeds_activated } = self.count(name);
            writeln!(
                formatter,
                "| `{name}` | {reached} | {activated} | {seeds_activated} of {seeds_reached} | {description} |"
            )?;
        }
        let missing = self.missing();
        let covered = self.kinds.len() - missing.len();
        write!(
            formatter,
            "\n{covered} of {} fault kinds took effect in {} seeds.",
            self.kinds.len(),
            self.seeds
        )?;
        match missing[..] {
            [] => Ok(()),
            _ => write!(formatter, " Never took effect: {}.", missing.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn coverage() -> Coverage {
        Coverage::of(&["kill a living process was killed".to_owned(), "rot it was read".to_owned()])
    }

    fn outcome(text: &str) -> Outcome {
        let line = String::new();
        let text = text.to_owned();
        Outcome { seed: 1, is_ok: true, line, text, took: Duration::ZERO }
    }

    /// The third seed prints no coverage line.
    #[test]
    fn counts_accumulate_over_seeds() {
        let mut coverage = coverage();
        coverage.add(&outcome("coverage: kill=3/2 rot=1/0\nseed=1 ok"));
        coverage.add(&outcome("coverage: kill=1/0\nseed=2 ok"));
        coverage.add(&outcome("it died"));
        let kill = Count { reached: 4, seeds_reached: 2, activated: 2, seeds_activated: 1 };
        assert_eq!(coverage.count("kill"), kill);
        assert_eq!(coverage.missing(), ["rot"]);
        let text = coverage.to_string();
        assert!(
            text.contains("| `kill` | 4 | 2 | 1 of 2 | a living process was killed |"),
            "{text}"
        );
        assert!(text.ends_with("in 3 seeds. Never took effect: rot."), "{text}");
    }

    #[test]
    fn after_enough_seeds_every_kind_must_have_taken_effect() {
        let mut coverage = coverage();
        (1..SEEDS_ENOUGH).for_each(|_| coverage.add(&outcome("coverage: kill=1/1 rot=1/0")));
        assert!(coverage.is_good());
        coverage.add(&outcome("coverage: kill=1/1"));
        assert!(!coverage.is_good());
        coverage.add(&outcome("coverage: rot=1/1"));
        assert!(coverage.is_good());
    }
}
