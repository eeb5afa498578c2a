//! `--tuned`: builds the simulator with profile-guided optimization (see the rustc book). The
//! optimized binary produces the same events. It takes two builds, so it pays off only for long
//! runs.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::llvm;
use super::simulator::{self, CAMPAIGN_PROFILE, Error, Run, Simulator};

/// Training workload: scenarios and the number of seeds for each.
const TRAINING_RUNS: [(&str, u64); 2] = [("swarm", 48), ("standard", 12)];
/// Training seeds differ from those that `bench` measures.
const SEED_FIRST: u64 = 1_000;

/// Builds the optimized simulator. An existing profile is reused, since it stays valid for
/// unchanged code.
pub(super) fn build() -> Result<Simulator, Error> {
    let dir = simulator::target(&simulator::root()).join("tuned");
    let profile = dir.join("sim.profdata");
    if !profile.exists() {
        collect_profile(&dir, &profile)?;
    }
    eprintln!("using profile {}; remove it to collect a new one", profile.display());
    let flag = format!("-Cprofile-use={}", profile.display());
    Simulator::build_with(CAMPAIGN_PROFILE, &dir, &[&flag, "-Cllvm-args=-no-pgo-warn-mismatch"])
}

fn collect_profile(dir: &Path, profile: &Path) -> Result<(), Error> {
    let tool = llvm::tool("llvm-profdata")?;
    eprintln!("building an instrumented simulator, then an optimized one; each takes minutes");
    let raw_profiles = dir.join("counts");
    let flag = format!("-Cprofile-generate={}", raw_profiles.display());
    let instrumented = Simulator::build_with(CAMPAIGN_PROFILE, dir, &[&flag])?;
    let _none_yet = fs::remove_dir_all(&raw_profiles); // Discard the profiles of build scripts.
    for (scenario, count) in TRAINING_RUNS {
        for seed in SEED_FIRST..SEED_FIRST + count {
            let scenario = Some(scenario.to_owned());
            instrumented.run(&Run {
                without_rules: false,
                seed,
                scenario,
                planted: None,
                mode: None,
                faults: None,
            })?;
        }
    }
    let merged =
        Command::new(&tool).args(["merge", "--output"]).args([profile, &raw_profiles]).status();
    if merged.is_ok_and(|status| status.success()) {
        return Ok(());
    }
    let _none = fs::remove_file(profile);
    Err(Error::new(format!("{} failed to merge the profiles; see above", tool.display())))
}
