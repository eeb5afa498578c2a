//! Probe coverage: in how many seeds the nodes reached each rare branch of their protocols.

use std::collections::BTreeMap;

use super::simulator::Outcome;

/// Each probe's description and number of seeds, by its name.
pub(super) struct Probes(BTreeMap<String, (String, u64)>);

impl Probes {
    /// Counts the `probes:` lines of the runs. `list` has a line with the name and the description of each.
    pub(super) fn count<'a>(list: &[String], runs: impl Iterator<Item = &'a Outcome>) -> Probes {
        let rows = list.iter().filter_map(|line| line.split_once(' '));
        let mut all =
            BTreeMap::from_iter(rows.map(|(name, text)| (name.to_owned(), (text.to_owned(), 0))));
        let lines =
            runs.filter_map(|run| run.text.lines().find_map(|it| it.strip_prefix("probes:")));
        for (name, _) in lines.flat_map(str::split_whitespace).filter_map(|it| it.split_once('=')) {
            all.entry(name.to_owned()).or_default().1 += 1;
        }
        Probes(all)
    }

    /// Says how many probes were reached, and names the others.
    pub(super) fn summary(&self) -> String {
        let missing = self.0.iter().filter(|(_, (_, seeds))| *seeds == 0);
        let missing = Vec::from_iter(missing.map(|(name, _)| name.as_str()));
        let count =
            format!("{} of {} probes were reached.", self.0.len() - missing.len(), self.0.len());
        if missing.is_empty() {
            count
        } else {
            format!("{count} Never reached: {}.", missing.join(", "))
        }
    }

    /// Returns a Markdown table.
    pub(super) fn table(&self) -> String {
        let rows =
            self.0.iter().map(|(name, (text, seeds))| format!("| `{name}` | {seeds} | {text} |\n"));
        format!(
            "| probe | seeds | reached when |\n| --- | ---: | --- |\n{}",
            String::from_iter(rows)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probes_that_no_seed_reached_are_named() {
        let runs =
            ["probes: a/one=7\nseed=1 ok", "probes: a/one=1", "it died"].map(|text| Outcome {
                seed: 1,
                is_ok: true,
                line: String::new(),
                text: text.to_owned(),
                took: Default::default(),
            });
        let probes = Probes::count(&["a/one First.".into(), "a/two Second.".into()], runs.iter());
        assert_eq!(probes.summary(), "1 of 2 probes were reached. Never reached: a/two.");
        assert!(probes.table().contains("| `a/one` | 2 | First. |"));
    }
}
