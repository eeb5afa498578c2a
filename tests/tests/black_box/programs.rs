//! Finds the third-party programs that tests use. `.ci/test` installs them, and no test downloads
//! anything. Without a program, its tests pass but print a `skipped:` line.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output};

/// Reports a skipped test. Writes directly to stderr to bypass the test runner's output capture.
pub(crate) fn skipped(what: &str, why: &str) {
    std::io::stderr()
        .write_all(
            format!(
                "skipped: {what}: {why}
"
            )
            .as_bytes(),
        )
        .unwrap();
}

/// Returns the path of a program on `PATH`.
pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    let found = directories.map(|directory| directory.join(name)).find(|path| path.is_file());
    if found.is_none() {
        skipped(name, "it is not installed; see CONTRIBUTING.md");
    }
    found
}

/// Returns the path and the major and minor version of `redis-server` or `valkey-server`.
pub(crate) fn redis_server(name: &str) -> Option<(PathBuf, [u32; 2])> {
    let path = program(name)?;
    let text = output_of(Command::new(&path).arg("--version"));
    let mut numbers = text.split_once("v=").unwrap().1.split('.');
    let version = [(); 2].map(|()| numbers.next().unwrap().parse().unwrap());
    if version < [7, 0] {
        skipped(name, "it is older than 7.0");
        return None;
    }
    Some((path, version))
}

/// Returns the path of a program, such as `python`, in the virtual environment that has the packages
/// of `clients/requirements.txt`.
pub(crate) fn python_program(name: &str) -> Option<PathBuf> {
    Some(installed("EVENKEEL_TEST_VENV", "the Python clients")?.join("bin").join(name))
}

/// Returns a Node.js command that finds the packages of `clients/package.json`.
pub(crate) fn node_js() -> Option<Command> {
    let modules = installed("EVENKEEL_TEST_NODE_MODULES", "the Node.js clients")?;
    let mut command = Command::new(program("node")?);
    command.env("NODE_PATH", modules);
    Some(command)
}

fn installed(variable: &str, what: &str) -> Option<PathBuf> {
    let directory = std::env::var_os(variable);
    if directory.is_none() {
        skipped(what, "`.ci/test` installs them");
    }
    directory.map(PathBuf::from)
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let [out, err] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(status.success(), "{command:?}: {status}\n{out}\n{err}");
    out
}
