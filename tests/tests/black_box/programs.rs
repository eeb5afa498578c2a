//! Finds the third-party programs that tests use. `.ci/run` installs them. Without one, its tests
//! pass but print a `skipped:` line.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::OnceLock;

use crate::third_party_clients::{skipped, works};

/// The Python packages, relative to the package directory, where Cargo runs the tests.
const REQUIREMENTS: &str = "clients/requirements.txt";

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

/// Returns the path of a program, such as `python`, in a virtual environment that has the packages of
/// `REQUIREMENTS`. The environment is `EVENKEEL_TEST_VENV`, or is created in the target directory.
pub(crate) fn python_program(name: &str) -> Option<PathBuf> {
    static VENV: OnceLock<Option<PathBuf>> = OnceLock::new();
    let venv = VENV.get_or_init(|| {
        if let Some(venv) = std::env::var_os("EVENKEEL_TEST_VENV") {
            return Some(venv.into());
        }
        let venv = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("venv");
        let pip = ["-m", "pip", "install", "--quiet", "--requirement", REQUIREMENTS];
        let is_ready = works(Command::new("python3").args(["-m", "venv"]).arg(&venv))
            && works(Command::new(venv.join("bin/python")).args(pip));
        if !is_ready {
            skipped("the Python clients", "`python3 -m venv` and `pip install` did not work");
        }
        is_ready.then_some(venv)
    });
    Some(venv.as_ref()?.join("bin").join(name))
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let [out, err] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(status.success(), "{command:?}: {status}\n{out}\n{err}");
    out
}
