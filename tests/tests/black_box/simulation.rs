//! Tests of the simulator binary. The build and the simulations have the lowest priority, and so use the
//! time in which the other tests wait.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::binary;

mod planted_bugs;
mod reports;
mod seeds;
mod tools;

/// Returns the path of the simulator binary, which is built once for all tests. The second tier builds it
/// as `cargo sim` does, and the first from the dependencies that `cargo test` has compiled.
pub(crate) fn simulator() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let mut cargo = with_lowest_priority(Path::new(env!("CARGO")));
        cargo.args(["build", "--package", "evenkeel-sim"]);
        if binary::uses_optimized_builds() {
            cargo.args(["--profile", "sim"]);
            cargo.env("RUSTFLAGS", "--cfg madsim").env_remove("CARGO_ENCODED_RUSTFLAGS");
        } else {
            // Both builds lock the same directory, and the other tests should not wait for this one.
            binary::evenkeel();
            let wrapper = std::fs::canonicalize("../tools/xtask/with-madsim").unwrap();
            cargo.args(["--package", "test-features"]);
            cargo.env("RUSTC_WRAPPER", &wrapper).env("RUSTC_WORKSPACE_WRAPPER", &wrapper);
        }
        binary::build(cargo, "evenkeel-sim")
    })
}

fn with_lowest_priority(program: &Path) -> Command {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(program);
    command
}

fn command() -> Command {
    let mut command = with_lowest_priority(simulator());
    // A simulation is short and small, so zeroing huge pages would be wasted work.
    command.envs([("MIMALLOC_ALLOW_THP", "0"), ("MIMALLOC_PURGE_DELAY", "-1")]);
    command
}

/// Runs the simulator. Returns whether it succeeded, and its output.
fn sim(arguments: &[&str]) -> (bool, String) {
    output_of(command().args(arguments))
}

fn output_of(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

/// Like `sim`, for the subcommand `run`.
fn run(arguments: &[&str]) -> (bool, String) {
    sim(&[&["run"], arguments].concat())
}

/// Returns a value from a run's summary line.
#[track_caller]
fn value<'a>(text: &'a str, key: &str) -> &'a str {
    optional_value(text, key).unwrap_or_else(|| panic!("the summary has no `{key}`:\n{text}"))
}

/// Returns the checker that failed the run, if any.
#[track_caller]
fn checker(text: &str) -> Option<&str> {
    optional_value(text, "oracle")
}

#[track_caller]
fn optional_value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let line = text.lines().rev().find(|line| line.starts_with("seed="));
    let line = line.unwrap_or_else(|| panic!("the run printed no summary:\n{text}"));
    line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

/// Checks the items on all cores, and fails with all their errors.
#[track_caller]
fn check_all<T: Sync>(items: &[T], check: impl Fn(&T) -> Result<(), String> + Sync) {
    assert!(!items.is_empty());
    let next = AtomicUsize::new(0);
    let work = || {
        let own = std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed)));
        Vec::from_iter(own.filter_map(|item| check(item).err()))
    };
    let errors: Vec<String> = std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(errors.is_empty(), "{}", errors.join("\n\n"));
}
