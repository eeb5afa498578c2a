//! `--tuned`: the simulator, built by what some of its own runs have counted (the rustc book, "Profile-guided
//! Optimization"). It has the same events. That takes two builds, so it pays for a night, and not for a seed.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::simulator::{self, Error, Run, Simulator};

/// What is counted: so many worlds of this weather.
const WORLDS: [(&str, u64); 2] = [("swarm", 48), ("standard", 12)];
/// Not those that `bench` measures.
const SEED_FIRST: u64 = 1_000;

/// Counts only if nothing has been: counts of older code are good for all of it that has not changed.
pub(super) fn build() -> Result<Simulator, Error> {
    let folder = simulator::target(&simulator::root()).join("tuned");
    let profile = folder.join("sim.profdata");
    if !profile.exists() {
        count(&folder, &profile)?;
    }
    eprintln!("tuned by {}; remove that file to count anew", profile.display());
    let flag = format!("-Cprofile-use={}", profile.display());
    Simulator::build_with(&folder, &[&flag, "-Cllvm-args=-no-pgo-warn-mismatch"])
}

fn count(folder: &Path, profile: &Path) -> Result<(), Error> {
    let tool = profdata()?;
    eprintln!("building a simulator that counts, and then one that is tuned: some minutes each");
    let counts = folder.join("counts");
    let flag = format!("-Cprofile-generate={}", counts.display());
    let counting = Simulator::build_with(folder, &[&flag])?;
    let _none_yet = fs::remove_dir_all(&counts); // Build scripts have counted too.
    for (scenario, count) in WORLDS {
        for seed in SEED_FIRST..SEED_FIRST + count {
            let scenario = Some(scenario.to_owned());
            counting.run(&Run { seed, scenario, planted: None, mode: None, faults: None })?;
        }
    }
    let merged = Command::new(&tool).args(["merge", "--output"]).args([profile, &counts]).status();
    if merged.is_ok_and(|status| status.success()) {
        return Ok(());
    }
    let _none = fs::remove_file(profile);
    Err(Error::new(format!("{} cannot merge the counts; see above", tool.display())))
}

/// The toolchain's own, or else the system's, if that is of the same LLVM: no other reads the counts.
fn profdata() -> Result<PathBuf, Error> {
    const NAME: &str = "llvm-profdata";
    let wanted = llvm_of(&said("rustc", &["-vV"])).unwrap_or_default();
    let libraries = PathBuf::from(said("rustc", &["--print", "target-libdir"]).trim());
    let tools = [libraries.with_file_name("bin").join(NAME), NAME.into()];
    let fits = |tool: &PathBuf| llvm_of(&said(tool, &["merge", "--version"])) == Some(wanted);
    tools.into_iter().find(fits).ok_or_else(|| {
        Error::new(format!(
            "--tuned needs {NAME} of LLVM {wanted}: `rustup component add llvm-tools`"
        ))
    })
}

/// Nothing, if there is no such program.
fn said(program: impl AsRef<OsStr>, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The major version.
fn llvm_of(said: &str) -> Option<u32> {
    let (_, version) = said.split_once("LLVM version")?;
    version.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::llvm_of;

    #[test]
    fn the_llvm_of_a_tool_is_known() {
        assert_eq!(llvm_of("release: 1.95.0\nLLVM version: 22.1.2\n"), Some(22));
        assert_eq!(llvm_of("Debian LLVM version 14.0.6\n  Optimized build.\n"), Some(14));
        assert_eq!(llvm_of(""), None);
    }
}
