//! `cargo sim --real`: runs scenario files with real processes, one at a time.
//!
//! Each run has its own network, mount and PID namespaces (`unshare` from util-linux), so it cannot
//! reach other networks and all its processes exit with it.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use super::Options;
use super::simulator::{Error, cargo, root, target};

/// Exit code of a run whose faults can only be injected in simulation.
const EXIT_SKIPPED: i32 = 77;
/// Set this variable on CI machines that cannot create namespaces.
const SKIP: &str = "EVENKEEL_WITHOUT_NAMESPACES";
/// Time limit of one run, in seconds. It must cover the scenario and the recovery afterwards.
const REAL_TIME_MAX_S: &str = "180";

/// Runs the selected scenario, or all of them. Returns whether they passed.
pub(crate) fn real(options: &Options) -> Result<bool, Error> {
    if let Err(reason) = probe() {
        println!("skipped: cannot create network namespaces on this machine ({reason})");
        let may_skip = may_skip(|name| std::env::var(name).ok());
        if !may_skip {
            println!(
                "  `CI` is set, so this counts as a failure: allow unprivileged namespaces (on Ubuntu, \
                 `sysctl -w kernel.apparmor_restrict_unprivileged_userns=0`), or set `{SKIP}=1` to skip"
            );
        }
        return Ok(may_skip);
    }
    let root = root();
    let target = target(&root);
    // Including a test target gives dependencies the same features as `cargo test`, which avoids a
    // rebuild.
    let targets = ["build", "--quiet", "--bins", "--test", "repository"];
    cargo(&root, &[&targets[..], &["--config", ".cargo/optimized.toml"]].concat())?;
    let binaries = target.join("debug");
    let names = names(&binaries, options.scenario.as_deref())?;
    let mut run_count = 0;
    let mut failed = 0;
    let mut skipped = 0;
    for name in &names {
        let first = options.from.unwrap_or(1);
        for seed in first..first + options.seeds.unwrap_or(1) {
            let dir = target.join("sim/real").join(format!("{name}-{seed}"));
            let older = options.older.as_deref();
            let output = run_scenario(&binaries, older, (name, seed), &dir)?;
            let text = String::from_utf8_lossy(&output.stdout);
            print!("{text}{}", String::from_utf8_lossy(&output.stderr));
            match output.status.code() {
                Some(0) => {
                    run_count += 1;
                    let _best_effort = fs::remove_dir_all(&dir);
                }
                Some(EXIT_SKIPPED) => {
                    skipped += 1;
                    break; // Every other seed would be skipped too.
                }
                _ => {
                    (run_count, failed) = (run_count + 1, failed + 1);
                    println!("  data and logs: {}", dir.display());
                }
            }
        }
    }
    println!("{run_count} runs with real processes, {failed} failed; {skipped} skipped");
    Ok(failed == 0 && 0 < run_count)
}

/// Returns whether missing namespace support may be skipped. In CI it is a failure unless `SKIP` is
/// set.
fn may_skip(variable: impl Fn(&str) -> Option<String>) -> bool {
    let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
    !is_set("CI") || is_set(SKIP)
}

fn run_scenario(
    binaries: &Path,
    older: Option<&Path>,
    (name, seed): (&str, u64),
    dir: &Path,
) -> Result<Output, Error> {
    let io_error = |error: std::io::Error| Error::new(format!("{}: {error}", dir.display()));
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(io_error)?;
    }
    fs::create_dir_all(dir).map_err(io_error)?;
    let mut command = Command::new("timeout");
    // PID 1 of a namespace ignores SIGTERM, so use SIGKILL.
    command.args(["--signal=KILL", REAL_TIME_MAX_S]).arg("unshare").args(NAMESPACES).arg("--");
    command.arg(binaries.join("evenkeel-sim")).args(["real", name, &seed.to_string()]);
    command.arg(binaries.join("evenkeel")).arg(dir).args(older).stdin(Stdio::null());
    command.output().map_err(|error| Error::new(format!("cannot start `timeout`: {error}")))
}

/// `unshare` flags. As root of its own user namespace, an unprivileged run can create networks.
const NAMESPACES: [&str; 7] =
    ["--user", "--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child"];

/// Checks that this machine permits those namespaces.
fn probe() -> Result<(), String> {
    let script = "mount -t tmpfs none /run && ip link add hub type bridge && mkdir /run/netns && \
                  ip netns add probe";
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).args(["--", "sh", "-c", script]).stdin(Stdio::null());
    let output = command.output().map_err(|error| format!("`unshare`: {error}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(stderr.trim().replace('\n', "; ")) }
}

/// Returns the names of all scenario files, or only `wanted`.
fn names(binaries: &Path, wanted: Option<&str>) -> Result<Vec<String>, Error> {
    let output = Command::new(binaries.join("evenkeel-sim")).arg("names").output();
    let output = output.map_err(|error| Error::new(format!("evenkeel-sim: {error}")))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let known = text.lines().map(str::to_owned);
    let names: Vec<String> =
        known.filter(|name| wanted.is_none_or(|wanted| name == wanted)).collect();
    match wanted {
        Some(wanted) if names.is_empty() => Err(Error::new(format!(
            "no scenario `{wanted}` in sim/scenarios; `cargo sim scenarios` lists them"
        ))),
        _ => Ok(names),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_skips_only_if_explicitly_allowed() {
        let with = |set: &[&str]| may_skip(|name| set.contains(&name).then(|| "true".to_owned()));
        assert!(with(&[]) && with(&["CI", SKIP]));
        assert!(!with(&["CI"]));
    }
}
