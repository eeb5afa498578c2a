//! Probe coverage: which faults followed each rare branch of the protocols, and in how many seeds the
//! nodes reached it.

use std::collections::{BTreeMap, BTreeSet};

use super::simulator::Outcome;

pub(super) struct Probes {
    by_name: BTreeMap<String, Probe>,
    /// The number of kinds of fault that are paired with probes.
    fault_count: usize,
}

#[derive(Default)]
struct Probe {
    description: String,
    seed_count: u64,
    faults: BTreeSet<String>,
}

impl Probes {
    /// Counts the `probes:` and `pairs:` lines of the runs. `list` has a line with the name and the
    /// description of each probe.
    pub(super) fn count<'a>(
        list: &[String],
        fault_count: usize,
        runs: impl Iterator<Item = &'a Outcome>,
    ) -> Probes {
        let mut by_name = BTreeMap::<String, Probe>::new();
        for (name, description) in list.iter().filter_map(|line| line.split_once(' ')) {
            by_name.entry(name.to_owned()).or_default().description = description.to_owned();
        }
        for run in runs {
            let items = |label: &'static str, separator: char| {
                let line = run.text.lines().find_map(|line| line.strip_prefix(label));
                line.unwrap_or_default().split(' ').filter_map(move |it| it.split_once(separator))
            };
            for (name, _) in items("probes:", '=') {
                by_name.entry(name.to_owned()).or_default().seed_count += 1;
            }
            for (name, fault) in items("pairs:", '+') {
                by_name.entry(name.to_owned()).or_default().faults.insert(fault.to_owned());
            }
        }
        Probes { by_name, fault_count }
    }

    /// Says how many pairs occurred and how many probes were reached, and names the other probes.
    pub(super) fn summary(&self) -> String {
        let pair_count: usize = self.by_name.values().map(|probe| probe.faults.len()).sum();
        let missing = self.by_name.iter().filter(|(_, probe)| probe.seed_count == 0);
        let missing = Vec::from_iter(missing.map(|(name, _)| name.as_str()));
        let counts = format!(
            "{pair_count} of {} pairs of a probe and a fault occurred.\n{} of {} probes were reached.",
            self.by_name.len() * self.fault_count,
            self.by_name.len() - missing.len(),
            self.by_name.len()
        );
        if missing.is_empty() {
            counts
        } else {
            format!("{counts} Never reached: {}.", missing.join(", "))
        }
    }

    /// Returns a Markdown table.
    pub(super) fn table(&self) -> String {
        let rows = self.by_name.iter().map(|(name, Probe { description, seed_count, faults })| {
            format!("| `{name}` | {seed_count} | {} | {description} |\n", faults.len())
        });
        format!(
            "| probe | seeds | kinds of fault | reached when |\n| --- | ---: | ---: | --- |\n{}",
            String::from_iter(rows)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_count_once_and_the_probes_that_no_seed_reached_are_named() {
        let texts = [
            "probes: a/one=7\npairs: a/one+kill a/one+pause\nseed=1 ok",
            "probes: a/one=1\npairs: a/one+kill",
            "it died",
        ];
        let runs = texts.map(|text| Outcome {
            seed: 1,
            is_ok: true,
            line: String::new(),
            text: text.to_owned(),
            took: Default::default(),
        });
        let list = ["a/one First.".into(), "a/two Second.".into()];
        let probes = Probes::count(&list, 3, runs.iter());
        assert_eq!(
            probes.summary(),
            "2 of 6 pairs of a probe and a fault occurred.\n\
             1 of 2 probes were reached. Never reached: a/two."
        );
        assert!(probes.table().contains("| `a/one` | 2 | 2 | First. |"));
    }
}
