//! Builds the simulator binary and parses its summary line.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Returns the path of the simulator binary, which is built once for all tests.
pub(crate) fn simulator() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        // Use the working directory and not the build-time path, because several checkouts may
        // share a target directory.
        let package = std::env::current_dir().expect("cargo runs tests in the package directory");
        let root = package.parent().expect("sim is directly below the workspace root");
        let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into());
        let target = root.join(target).join("sim");
        let cargo = std::env::var_os("CARGO").unwrap_or("cargo".into());
        let status = Command::new(cargo)
            .args(["build", "--quiet", "--package", "evenkeel-sim", "--bin", "evenkeel-sim"])
            .args(["--profile", "sim"])
            .current_dir(root)
            .env("RUSTFLAGS", "--cfg madsim")
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .status()
            .expect("cargo can be started");
        assert!(status.success(), "the simulator does not build");
        target.join("evenkeel-sim")
    })
}

/// Returns a value from a run's summary line, or an empty string if it is missing.
pub(crate) fn value<'a>(text: &'a str, key: &str) -> &'a str {
    let line = text.lines().rev().find(|line| line.starts_with("seed=")).unwrap_or_default();
    line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default()
}
