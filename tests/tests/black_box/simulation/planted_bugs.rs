//! Checks the table of planted bugs against the simulator.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::sync::Mutex;

use super::{check_all, checker, run, sim};

const TABLE: &str = "../sim/planted-bugs.txt";

/// The search after a recorded seed has missed ends with this seed.
const SEED_MAX: u64 = 300;

/// A bug, and a run in which a checker finds it.
#[derive(Clone)]
pub(super) struct Row {
    bug: String,
    pub scenario: String,
    pub seed: String,
    checker: String,
}

impl Row {
    /// Returns the row of a bug, with a seed that finds it in this build.
    pub(super) fn finding(bug: &str) -> Row {
        rows().into_iter().find(|row| row.bug == bug).expect(bug).verified().unwrap()
    }

    /// Tries the recorded seed, and then others, because most changes to the node change every run.
    /// Another seed counts only if it passes without the bug.
    fn verified(&self) -> Result<Row, String> {
        let Row { bug, scenario, checker: wanted, .. } = self;
        let finds = |seed: &String| {
            let case = [seed, "--scenario", scenario, "--planted", bug, "--brief"];
            let mut runs = wanted.split(',').zip([&[][..], &["--without-rules"]]);
            runs.all(|(wanted, flags)| {
                checker(&run(&[&case[..], flags].concat()).1) == Some(wanted)
            })
        };
        if finds(&self.seed) {
            return Ok(self.clone());
        }
        let seed = (1..=SEED_MAX).map(|seed| seed.to_string()).find(finds).ok_or_else(|| {
            format!("`{wanted}` does not find {bug} in {SEED_MAX} seeds of {scenario}")
        })?;
        match run(&[&seed, "--scenario", scenario]) {
            (true, _) => Ok(Row { seed, ..self.clone() }),
            (false, text) => Err(text),
        }
    }

    fn line(&self) -> String {
        format!("{:<36} {:<26} {:>4}  {}", self.bug, self.scenario, self.seed, self.checker)
    }
}

fn rows() -> Vec<Row> {
    let parse = |line: &str| {
        let words = Vec::from_iter(line.split_whitespace().map(str::to_owned));
        let [bug, scenario, seed, checker] = words.try_into().expect("a row has four columns");
        Row { bug, scenario, seed, checker }
    };
    let text = fs::read_to_string(TABLE).unwrap();
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
}

/// Returns the seed of a bug's row, if that is for this scenario.
pub(super) fn recorded_seed(bug: &str, scenario: &str) -> Option<u32> {
    rows().into_iter().find(|row| row.bug == bug && row.scenario == scenario)?.seed.parse().ok()
}

/// Replaces the bug's row if `REWRITE` is set, and otherwise reports that it is outdated.
fn record(row: &Row) {
    static FILE: Mutex<()> = Mutex::new(());
    let _guard = FILE.lock().unwrap();
    if std::env::var_os("REWRITE").is_none() {
        // Bypasses the test runner's output capture.
        let line = format!("outdated seed; the new row is: {}\n", row.line());
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    let update = |line: &str| match line.split(' ').next() == Some(&row.bug) {
        true => row.line() + "\n",
        false => format!("{line}\n"),
    };
    let text: String = fs::read_to_string(TABLE).unwrap().lines().map(update).collect();
    fs::write(TABLE, text).unwrap();
}

#[test]
fn every_bug_has_one_row() {
    let list = sim(&["bugs"]).1;
    let rows = rows();
    let bugs = BTreeSet::from_iter(list.lines().filter_map(|line| Some(line.split_once(' ')?.0)));
    let listed = BTreeSet::from_iter(rows.iter().map(|row| row.bug.as_str()));
    let different = Vec::from_iter(bugs.symmetric_difference(&listed));
    assert!(different.is_empty(), "only in {TABLE}, or only in the code: {different:?}");
    assert_eq!(rows.len(), listed.len(), "a bug has two rows");
}

#[test]
#[ignore = "ci"]
fn every_bug_is_found_by_its_checker() {
    check_all(&rows(), |row| {
        let verified = row.verified()?;
        if verified.seed != row.seed {
            record(&verified);
        }
        Ok(())
    });
}

/// Every third seed of the swarm is for multi-master keyspaces.
#[test]
#[ignore = "ci"]
fn the_swarm_finds_the_bugs_with_ttls_and_full_logs() {
    for (bug, wanted) in [
        ("node/renewal-rewrites-value", "multi-master"),
        ("node/tombstone-refused-when-full", "capacity"),
    ] {
        let output = |seed: u64| {
            run(&[&(3 * seed).to_string(), "--scenario", "swarm", "--planted", bug, "--brief"]).1
        };
        assert!((1..=SEED_MAX).any(|seed| checker(&output(seed)) == Some(wanted)), "{bug}");
    }
}
