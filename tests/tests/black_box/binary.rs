//! Helpers that build and run the binary under test.

use std::ffi::OsStr;
use std::io::{BufRead, Write};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// Builds `evenkeel` once per test run and returns its path. `EVENKEEL_TEST_BINARY` names another
/// build to test instead.
pub(crate) fn evenkeel() -> &'static PathBuf {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        if let Some(path) = std::env::var_os("EVENKEEL_TEST_BINARY") {
            return path.into();
        }
        let mut cargo = Command::new(env!("CARGO"));
        // Including a test target gives dependencies the same features as `cargo test`, which
        // avoids a rebuild.
        cargo.args(["build", "--test", "repository"]);
        if uses_optimized_builds() {
            cargo.args(["--config", ".cargo/optimized.toml"]);
        }
        build(cargo, "evenkeel")
    })
}

/// The second tier runs for so long that optimized builds pay. The first would mostly wait for them, unless
/// they exist already, as `EVENKEEL_TEST_OPTIMIZED` says.
pub(crate) fn uses_optimized_builds() -> bool {
    let is_second_tier =
        |argument: String| argument == "--ignored" || argument == "--include-ignored";
    std::env::args().any(is_second_tier) || std::env::var_os("EVENKEEL_TEST_OPTIMIZED").is_some()
}

/// Runs a `cargo build` command for one binary, and returns the binary's path.
pub(crate) fn build(mut cargo: Command, name: &str) -> PathBuf {
    let output = cargo
        .args(["--quiet", "--bin", name, "--message-format=json-render-diagnostics"])
        .current_dir("..") // Cargo runs tests in the package directory.
        .env_remove("RUSTC_BOOTSTRAP") // `.ci/timed-test` sets it, and it would cause a rebuild.
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    assert!(output.status.success(), "`cargo build --bin {name}` failed");
    let messages = String::from_utf8(output.stdout).unwrap();
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|message| message["target"]["name"] == name)
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
        .expect("cargo reports the executable's path")
}

/// A child process that is killed when dropped, so that a failed test leaves no node running.
pub(crate) struct Process(Child);

impl Process {
    /// Starts `command` without stdout. An inherited stdout would keep a pipe that reads the test
    /// output open.
    pub(crate) fn spawn(command: &mut Command) -> Process {
        Process(command.stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Exit code, stdout and stderr of a finished command.
#[derive(Debug)]
pub(crate) struct CommandResult {
    pub code: Option<i32>,
    pub out: Vec<u8>,
    pub err: String,
}

/// Runs `evenkeel` with these arguments and waits for it to exit.
pub(crate) fn run(arguments: &[impl AsRef<OsStr>]) -> CommandResult {
    run_with_input(arguments, b"")
}

pub(crate) fn run_with_input(arguments: &[impl AsRef<OsStr>], input: &[u8]) -> CommandResult {
    let mut process = command()
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Ignore write errors: a command that does not read stdin closes the pipe.
    process.stdin.take().unwrap().write_all(input).ok();
    to_result(process.wait_with_output().unwrap())
}

/// Returns an `evenkeel` command with all `EVENKEEL_` variables removed from its environment.
pub(crate) fn command() -> Command {
    command_of(evenkeel())
}

/// Like `command`, for another build of `evenkeel`.
pub(crate) fn command_of(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("EVENKEEL_") {
            command.env_remove(name);
        }
    }
    if let Some(count) =
        std::env::var_os("EVENKEEL_TEST_IO_THREADS").filter(|_| binary == evenkeel())
    {
        command.env("EVENKEEL_LISTEN_IO_THREADS", count);
    }
    command
}

pub(crate) fn to_result(output: Output) -> CommandResult {
    let err = String::from_utf8(output.stderr).unwrap();
    CommandResult { code: output.status.code(), out: output.stdout, err }
}

/// Sends a signal with the shell's built-in `kill`, which needs no extra dependency.
pub(crate) fn signal(process_id: u32, name: &str) {
    let status = Command::new("sh").arg("-c").arg(format!("kill -{name} {process_id}")).status();
    assert!(status.unwrap().success(), "cannot send {name} to {process_id}");
}

/// A temporary directory for one test. It is removed on drop unless the test failed.
#[derive(Debug)]
pub(crate) struct TempDir {
    pub path: PathBuf,
}

impl TempDir {
    pub(crate) fn new() -> TempDir {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("black-box-{}-{number}", std::process::id());
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::create_dir_all(&path).unwrap();
        TempDir { path }
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            std::fs::remove_dir_all(&self.path).ok();
            std::fs::remove_file(self.path.with_extension("stderr")).ok();
        }
    }
}

/// Returns `size` pseudo-random bytes seeded by `number` (SplitMix64). `size` must be a multiple of
/// eight.
pub(crate) fn incompressible(number: u64, size: usize) -> Vec<u8> {
    // Without optimization, this loop is much faster than an iterator over the bytes.
    let mut bytes = Vec::with_capacity(size);
    let mut random = evenkeel_model::Random(number << 32);
    for _ in 0..size / 8 {
        bytes.extend_from_slice(&random.draw().to_le_bytes());
    }
    bytes
}

/// Returns whether a file in `dir` contains `text`, which has at least two bytes.
pub(crate) fn any_file_contains(dir: &Path, text: &str) -> bool {
    let (first, others) = text.as_bytes().split_first().unwrap();
    std::fs::read_dir(dir).unwrap().any(|entry| {
        let bytes = std::fs::read(entry.unwrap().path()).unwrap();
        let mut rest = &bytes[..];
        // Without optimization, `skip_until` is much faster than a comparison at each offset.
        while rest.skip_until(*first).unwrap() != 0 {
            if rest.starts_with(others) {
                return true;
            }
        }
        false
    })
}
