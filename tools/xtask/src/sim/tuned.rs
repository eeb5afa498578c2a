//! `--tuned`: builds the simulator with profile-guided optimization (see the rustc book). The
//! optimized binary produces the same events. It takes two builds, so it pays off only for long
//! runs.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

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
    let tool = profdata()?;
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

/// Finds an `llvm-profdata` of the same LLVM version as rustc, in the toolchain or on `PATH`. Other
/// versions cannot read the profiles.
fn profdata() -> Result<PathBuf, Error> {
    const NAME: &str = "llvm-profdata";
    let wanted = llvm_of(&stdout_of("rustc", &["-vV"])).unwrap_or_default();
    let libraries = PathBuf::from(stdout_of("rustc", &["--print", "target-libdir"]).trim());
    let tools = [libraries.with_file_name("bin").join(NAME), NAME.into()];
    let fits = |tool: &PathBuf| llvm_of(&stdout_of(tool, &["merge", "--version"])) == Some(wanted);
    tools.into_iter().find(fits).ok_or_else(|| {
        Error::new(format!(
            "--tuned needs {NAME} of LLVM {wanted}: `rustup component add llvm-tools`"
        ))
    })
}

/// Returns a program's stdout, or an empty string if it cannot be run.
fn stdout_of(program: impl AsRef<OsStr>, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// Parses the major LLVM version from a tool's version output.
fn llvm_of(version_output: &str) -> Option<u32> {
    let (_, version) = version_output.split_once("LLVM version")?;
    version.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::llvm_of;

    #[test]
    fn the_llvm_version_is_parsed() {
        assert_eq!(llvm_of("release: 1.95.0\nLLVM version: 22.1.2\n"), Some(22));
        assert_eq!(llvm_of("Debian LLVM version 14.0.6\n  Optimized build.\n"), Some(14));
        assert_eq!(llvm_of(""), None);
    }
}
