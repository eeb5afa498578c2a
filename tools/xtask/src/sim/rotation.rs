//! Assigns scenarios to seeds round-robin, for `soak` and `bugs`.
//!
//! **Invariant.** A seed's scenario depends only on its offset from the first seed. In particular,
//! it does not depend on the planted bug.

use super::Options;
use super::simulator::{Error, Run, Simulator};

/// Scenario files with faults that no generated scenario has. They come before the other files.
const FIRST_FILES: [&str; 4] = ["long-keys", "cache-on-disk", "clocks-set-right", "ranges"];

/// The built-in scenarios in the order of `cargo sim scenarios`, followed by all scenario files.
#[derive(Debug)]
pub(crate) struct Rotation {
    scenarios: Vec<String>,
    first: u64,
}

impl Rotation {
    /// Creates a rotation over all scenarios, or only over the one given by `--scenario`.
    pub(crate) fn new(
        simulator: &Simulator,
        options: &Options,
        first: u64,
    ) -> Result<Rotation, Error> {
        let scenarios = match &options.scenario {
            Some(name) => vec![name.clone()],
            None => {
                let files = simulator.list("written")?;
                let names = files.iter().filter_map(|line| line.split_whitespace().next());
                let names = names.filter(|name| !FIRST_FILES.contains(name));
                let written = FIRST_FILES.into_iter().chain(names).map(str::to_owned);
                simulator.list("scenarios")?.into_iter().chain(written).collect()
            }
        };
        Ok(Rotation { scenarios, first })
    }

    /// Returns the number of seeds in one full rotation.
    pub(crate) fn len(&self) -> u64 {
        self.scenarios.len() as u64
    }

    /// Returns the scenario names.
    pub(crate) fn scenarios(&self) -> &[String] {
        &self.scenarios
    }

    /// Returns the run for `seed`, which must not be less than the first seed.
    pub(crate) fn run(&self, options: &Options, seed: u64) -> Run {
        let scenario = &self.scenarios[((seed - self.first) % self.len()) as usize];
        Run { scenario: Some(scenario.clone()), ..options.run(seed) }
    }
}
