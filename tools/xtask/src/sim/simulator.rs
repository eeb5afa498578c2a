//! Builds the simulator binary with `--cfg madsim` and runs it, one process per seed.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The simulator could not be built or started. A failing seed is not an `Error`.
#[derive(Debug)]
pub(crate) struct Error(String);

impl Error {
    pub(crate) fn new(reason: String) -> Error {
        Error(reason)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The parameters of one simulation.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) seed: u64,
    pub(crate) scenario: Option<String>,
    pub(crate) planted: Option<String>,
    /// `--mode` and `--faults` restrict the run.
    pub(crate) mode: Option<String>,
    pub(crate) faults: Option<String>,
    pub(crate) without_rules: bool,
}

impl Run {
    pub(crate) fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["run".to_owned(), self.seed.to_string()];
        let options = [
            ("--scenario", &self.scenario),
            ("--planted", &self.planted),
            ("--mode", &self.mode),
            ("--faults", &self.faults),
        ];
        for (name, value) in options {
            if let Some(value) = value {
                arguments.extend([name.to_owned(), value.clone()]);
            }
        }
        arguments.extend(self.without_rules.then(|| "--without-rules".to_owned()));
        arguments
    }
}

/// The result of one simulation.
#[derive(Debug, Clone)]
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    pub(crate) is_ok: bool,
    /// The summary line, with `key=value` pairs and free text.
    pub(crate) line: String,
    /// The complete output.
    pub(crate) text: String,
    /// Elapsed real time.
    pub(crate) took: Duration,
}

impl Outcome {
    /// Returns the value of `key` in the summary line.
    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
    }

    /// Returns a numeric value of the summary line, or 0 if it is missing.
    pub(crate) fn number(&self, key: &str) -> f64 {
        self.value(key).and_then(|value| value.parse().ok()).unwrap_or(0.0)
    }
}

/// A built simulator binary.
#[derive(Debug)]
pub(crate) struct Simulator {
    binary: PathBuf,
    root: PathBuf,
    /// Directory for the simulator's output files, which are not checked in.
    target: PathBuf,
    /// The pattern for the files of an instrumented binary.
    counters: Option<PathBuf>,
}

/// Returns the repository root at run time. This binary may have been built in another checkout.
pub(crate) fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR");
    let package = package.map_or(env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    package.ancestors().nth(2).expect("tools/xtask is two levels below the root").to_owned()
}

/// Returns Cargo's target directory.
pub(crate) fn target(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").map_or("target".into(), PathBuf::from))
}

fn cargo_path() -> OsString {
    std::env::var_os("CARGO").unwrap_or("cargo".into())
}

/// Runs Cargo in `root`.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Result<(), Error> {
    let status = Command::new(cargo_path()).args(arguments).current_dir(root).status();
    let status = status.map_err(|error| Error(format!("cannot start cargo: {error}")))?;
    let failed = || Error(format!("`cargo {}` failed; see above", arguments.join(" ")));
    if status.success() { Ok(()) } else { Err(failed()) }
}

/// mimalloc settings. A simulation is short and small, so zeroing huge pages would be wasted work.
const ALLOCATOR: [(&str, &str); 2] = [("MIMALLOC_ALLOW_THP", "0"), ("MIMALLOC_PURGE_DELAY", "-1")];

/// A simulation that takes more CPU time than this is considered hung.
const CPU_TIME_MAX: Duration = Duration::from_secs(600);

/// The Cargo profile for long campaigns.
pub(crate) const CAMPAIGN_PROFILE: &str = "sim-campaign";

/// The simulator's exit code for invalid arguments.
const EXIT_USAGE: i32 = 2;

impl Simulator {
    /// Builds the simulator with the profile that compiles quickly. It shares no artifacts with normal
    /// builds.
    pub(crate) fn build() -> Result<Simulator, Error> {
        Simulator::build_with("sim", &target(&root()), &[])
    }

    /// Builds the simulator with the profile that runs quickly.
    pub(crate) fn build_optimized() -> Result<Simulator, Error> {
        Simulator::build_with(CAMPAIGN_PROFILE, &target(&root()), &[])
    }

    /// Builds the simulator with a Cargo profile, in a target directory, with extra compiler flags.
    pub(crate) fn build_with(
        profile: &str,
        dir: &Path,
        flags: &[&str],
    ) -> Result<Simulator, Error> {
        Simulator::build_by(Command::new(cargo_path()), profile, dir, flags)
    }

    /// Builds a simulator whose runs add their line counts to files in `counters`.
    pub(crate) fn build_counting(counters: &Path) -> Result<Simulator, Error> {
        let mut cargo = Command::new(cargo_path());
        cargo.env("RUSTC_WORKSPACE_WRAPPER", root().join("tools/xtask/with-coverage"));
        let built = Simulator::build_by(cargo, "sim", &target(&root()), &[])?;

        // The next plain build replaces the binary.
        let binary = built.dir("lines").join("evenkeel-sim");
        let copied = std::fs::copy(&built.binary, &binary);
        copied.map_err(|error| Error(format!("cannot write {}: {error}", binary.display())))?;
        Ok(Simulator { binary, counters: Some(counters.join("%4m.profraw")), ..built })
    }

    fn build_by(
        mut cargo: Command,
        profile: &str,
        dir: &Path,
        flags: &[&str],
    ) -> Result<Simulator, Error> {
        let root = root();
        let target = target(&root).join("sim");
        let status = cargo
            .args(["build", "--quiet", "--package", "evenkeel-sim", "--bin", "evenkeel-sim"])
            .args(["--profile", profile])
            .current_dir(&root)
            .env("CARGO_TARGET_DIR", dir)
            .env("CARGO_ENCODED_RUSTFLAGS", [&["--cfg", "madsim"], flags].concat().join("\x1f"))
            .env_remove("CARGO_BUILD_TARGET")
            .status()
            .map_err(|error| Error(format!("cannot start cargo: {error}")))?;
        if !status.success() {
            return Err(Error("the simulator failed to build; see above".to_owned()));
        }
        let binary = dir.join(profile).join("evenkeel-sim");
        Ok(Simulator { binary, root, target, counters: None })
    }

    /// Runs a listing subcommand, such as `bugs` or `scenarios`, and returns its lines.
    pub(crate) fn list(&self, what: &str) -> Result<Vec<String>, Error> {
        let output =
            self.command(&[what.to_owned()]).output().map_err(|error| self.spawn_error(error))?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            // Report an invalid scenario file instead of silently omitting it.
            return Err(Error(format!("{text}{}", String::from_utf8_lossy(&output.stderr))));
        }
        Ok(text.lines().map(str::to_owned).collect())
    }

    pub(crate) fn binary(&self) -> &Path {
        &self.binary
    }

    /// Returns the repository root.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the output directory for one kind of file, creating it if needed.
    pub(crate) fn dir(&self, kind: &str) -> PathBuf {
        let dir = self.target.join(kind);
        // If this fails, writing the file reports the error.
        let _ = std::fs::create_dir_all(&dir);
        dir
    }

    /// Returns the path of the repro file for `run`.
    pub(crate) fn repro_path(&self, run: &Run) -> PathBuf {
        let scenario = run.scenario.as_deref().unwrap_or("seed");
        self.dir("capsules").join(format!("{scenario}-{}.json", run.seed))
    }

    /// Runs the simulator with inherited output and no time limit. Returns whether it succeeded.
    pub(crate) fn run_inherited(&self, arguments: &[String]) -> Result<bool, Error> {
        let status = self.unlimited(arguments).status();
        Ok(status.map_err(|error| self.spawn_error(error))?.success())
    }

    /// Runs the simulator without a time limit and returns its stdout.
    pub(crate) fn capture(&self, arguments: &[String]) -> Result<String, Error> {
        let output = self.unlimited(arguments).output();
        let output = output.map_err(|error| self.spawn_error(error))?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs one seed and prints its report.
    pub(crate) fn run_with_report(&self, run: &Run) -> Result<bool, Error> {
        let mut arguments = run.arguments();
        arguments.push("--story".to_owned());
        let status = self.command(&arguments).status().map_err(|error| self.spawn_error(error))?;
        Ok(status.success())
    }

    /// Runs one seed and captures its output.
    pub(crate) fn run(&self, run: &Run) -> Result<Outcome, Error> {
        self.run_with(run, &[], &[])
    }

    /// Like `run`, with extra arguments and environment variables.
    #[expect(clippy::disallowed_methods, reason = "measures real elapsed time")]
    pub(crate) fn run_with(
        &self,
        run: &Run,
        extra: &[String],
        environment: &[(&str, &str)],
    ) -> Result<Outcome, Error> {
        let begun = Instant::now();
        let mut arguments = run.arguments();
        arguments.extend_from_slice(extra);
        let mut command = self.command(&arguments);
        command.envs(environment.iter().copied());
        // The command's CPU time is limited, so a hung run cannot block the campaign, and a starved one finishes.
        let output = command.output().map_err(|error| self.spawn_error(error))?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        if output.status.code() == Some(EXIT_USAGE) {
            return Err(Error::new(stderr.lines().next().unwrap_or_default().to_owned()));
        }
        let line = stdout.lines().rev().find(|line| line.starts_with("seed="));
        let line = line.map_or_else(|| self.crash_summary(run, output.status), str::to_owned);
        let text = format!("{stdout}{}", if output.status.success() { "" } else { &stderr });
        Ok(Outcome {
            seed: run.seed,
            is_ok: output.status.success(),
            line,
            text,
            took: begun.elapsed(),
        })
    }

    fn crash_summary(&self, run: &Run, status: std::process::ExitStatus) -> String {
        format!("seed={} FAILED oracle=process exited without a summary line: {status}", run.seed)
    }

    fn unlimited(&self, arguments: &[String]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments).stdin(Stdio::null()).envs(ALLOCATOR);
        command
    }

    fn command(&self, arguments: &[String]) -> Command {
        let mut command = Command::new("prlimit");
        command.arg(format!("--cpu={}", CPU_TIME_MAX.as_secs())).arg(&self.binary).args(arguments);
        command.stdin(Stdio::null()).envs(ALLOCATOR);
        command.envs(self.counters.iter().map(|pattern| ("LLVM_PROFILE_FILE", pattern)));
        command
    }

    fn spawn_error(&self, error: std::io::Error) -> Error {
        Error(format!("cannot start {}: {error}", self.binary.display()))
    }
}
