//! Finds the LLVM tools that read the counters of an instrumented simulator.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use super::simulator::Error;

/// Finds a tool of the same LLVM version as rustc, in the toolchain or on `PATH`. Other
/// versions cannot read the profiles.
pub(super) fn tool(name: &str) -> Result<PathBuf, Error> {
    let wanted = llvm_of(&stdout_of("rustc", &["-vV"])).unwrap_or_default();
    let libraries = PathBuf::from(stdout_of("rustc", &["--print", "target-libdir"]).trim());
    let tools = [libraries.with_file_name("bin").join(name), name.into()];
    let fits = |tool: &PathBuf| llvm_of(&stdout_of(tool, &["show", "--version"])) == Some(wanted);
    tools.into_iter().find(fits).ok_or_else(|| {
        Error::new(format!(
            "this needs {name} of LLVM {wanted}: run `rustup component add llvm-tools`, or put \
             conda-forge's `llvm-tools={wanted}` on PATH"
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
