//! `cargo xtask dist`: builds the tarball, the Debian package and their checksums.
//!
//! It needs `tar`, `gzip`, `sha256sum` and `dpkg-deb`. With `SOURCE_DATE_EPOCH` set, the same binary
//! gives the same files.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

const USAGE: &str = "\
usage: cargo xtask dist [--binary FILE] [--out DIRECTORY]

  --binary FILE    package this binary instead of building one with the `dist` profile
  --out DIRECTORY  where to write the files (default: target/packages)";

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Each packaged file of the repository, with its path in the tarball and in the Debian package. An
/// empty path leaves it out.
const FILES: [(&str, &str, &str); 7] = [
    ("README.md", "README.md", "usr/share/doc/evenkeel/README.md"),
    ("LICENSE", "LICENSE", "usr/share/doc/evenkeel/copyright"),
    ("CHANGELOG.md", "CHANGELOG.md", "usr/share/doc/evenkeel/CHANGELOG.md"),
    ("deploy/evenkeel.service", "evenkeel.service", ""),
    (
        "deploy/config/development.yaml",
        "config/development.yaml",
        "usr/share/doc/evenkeel/examples/development.yaml",
    ),
    ("deploy/config/production.yaml", "config/production.yaml", "usr/share/evenkeel/evenkeel.yaml"),
    ("deploy/aws/setup-node", "", "usr/libexec/evenkeel/aws-setup-node"),
];

/// Each shell, and the path of its completions in the Debian package.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/evenkeel"),
    ("zsh", "usr/share/zsh/vendor-completions/_evenkeel"),
    ("fish", "usr/share/fish/vendor_completions.d/evenkeel.fish"),
];

type Result<T> = std::result::Result<T, String>;

pub(crate) fn main(arguments: Vec<String>) -> ExitCode {
    let mut binary = None;
    let mut out = None;
    for pair in arguments.chunks(2) {
        match pair {
            [flag, path] if flag == "--binary" => binary = Some(PathBuf::from(path)),
            [flag, path] if flag == "--out" => out = Some(PathBuf::from(path)),
            [flag] if flag == "--help" || flag == "-h" => {
                println!("{USAGE}");
                return ExitCode::SUCCESS;
            }
            _ => {
                eprintln!("unexpected argument `{}`\n{USAGE}", pair[0]);
                return ExitCode::from(2);
            }
        }
    }
    match package(binary, out) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("cannot build the packages: {problem}");
            ExitCode::FAILURE
        }
    }
}

fn package(binary: Option<PathBuf>, out: Option<PathBuf>) -> Result<()> {
    let manifest_dir =
        std::env::var_os("CARGO_MANIFEST_DIR").ok_or("run it as `cargo xtask dist`")?;
    let root = Path::new(&manifest_dir).join("../..");
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    let binary = match binary {
        Some(binary) => binary,
        None => {
            let build = ["build", "--locked", "--profile", "dist", "--package", "evenkeel"];
            run(Command::new(env!("CARGO")).args(build).current_dir(&root))?;
            target.join("dist/evenkeel")
        }
    };
    let binary = fs::canonicalize(&binary).map_err(|error| describe(&binary, &error))?;
    let out = out.unwrap_or(target.join("packages"));
    let staging = out.join("staging");
    fs::remove_dir_all(&staging).ok();
    let tarball = build_tarball(&root, &binary, &staging, &out)?;
    let deb = build_deb(&root, &binary, &staging.join("deb"), &out)?;
    let sums = run(Command::new("sha256sum").args([&tarball, &deb]).current_dir(&out))?;
    write(&out.join("SHA256SUMS"), &sums, 0o644)?;
    fs::remove_dir_all(&staging).map_err(|error| describe(&staging, &error))?;
    for name in [&tarball, &deb, "SHA256SUMS"] {
        println!("{}", fs::canonicalize(out.join(name)).unwrap_or(out.join(name)).display());
    }
    Ok(())
}

/// Returns the file's name.
fn build_tarball(root: &Path, binary: &Path, staging: &Path, out: &Path) -> Result<String> {
    let name = format!("evenkeel-{VERSION}-linux-{}", std::env::consts::ARCH);
    let directory = staging.join(&name);
    copy(binary, &directory.join("evenkeel"))?;
    for (source, path, _) in FILES.iter().filter(|(_, path, _)| !path.is_empty()) {
        copy(&root.join(source), &directory.join(path))?;
    }
    for (shell, _) in COMPLETIONS {
        write(
            &directory.join(format!("completions/evenkeel.{shell}")),
            &completions(binary, shell)?,
            0o644,
        )?;
    }
    let file = format!("{name}.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.args(std::env::var("SOURCE_DATE_EPOCH").map(|seconds| format!("--mtime=@{seconds}")));
    run(tar.arg("--file").arg(out.join(&file)).arg("--directory").arg(staging).arg(&name))?;
    Ok(file)
}

/// Returns the file's name.
fn build_deb(root: &Path, binary: &Path, directory: &Path, out: &Path) -> Result<String> {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    copy(binary, &directory.join("usr/bin/evenkeel"))?;
    for (source, _, path) in FILES.iter().filter(|(_, _, path)| !path.is_empty()) {
        copy(&root.join(source), &directory.join(path))?;
    }
    for (shell, path) in COMPLETIONS {
        write(&directory.join(path), &completions(binary, shell)?, 0o644)?;
    }
    let unit =
        read_text(&root.join("deploy/evenkeel.service"))?.replace("/usr/local/bin/", "/usr/bin/");
    write(&directory.join("lib/systemd/system/evenkeel.service"), unit.as_bytes(), 0o644)?;
    for name in ["postinst", "prerm", "postrm"] {
        copy(&root.join("deploy/debian").join(name), &directory.join("DEBIAN").join(name))?;
    }
    let control = read_text(&root.join("deploy/debian/control"))?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", architecture)
        .replace("@GLIBC@", &glibc_version(&read(binary)?).ok_or("the binary does not use glibc")?);
    write(&directory.join("DEBIAN/control"), control.as_bytes(), 0o644)?;
    let file = format!("evenkeel_{VERSION}_{architecture}.deb");
    let flags = ["--root-owner-group", "-Zgzip", "--build"].map(OsStr::new);
    run(Command::new("dpkg-deb").args(flags).arg(directory).arg(out.join(&file)))?;
    Ok(file)
}

/// Returns the highest glibc version whose symbols a binary uses.
fn glibc_version(binary: &[u8]) -> Option<String> {
    let minor = |text: &[u8]| {
        let digits = text.strip_prefix(b"GLIBC_2.")?.split(|byte| *byte == b'.').next()?;
        std::str::from_utf8(digits).ok()?.parse::<u32>().ok()
    };
    binary.split(|byte| *byte == 0).filter_map(minor).max().map(|minor| format!("2.{minor}"))
}

fn completions(binary: &Path, shell: &str) -> Result<Vec<u8>> {
    run(Command::new(binary).args(["completions", shell]))
}

/// Runs a command and returns its stdout.
fn run(command: &mut Command) -> Result<Vec<u8>> {
    let program = PathBuf::from(command.get_program());
    let output =
        command.stderr(Stdio::inherit()).output().map_err(|error| describe(&program, &error))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(format!("`{}` ended with {}", program.display(), output.status)),
    }
}

/// Copies a file. Its mode keeps only whether it is executable.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let mode = fs::metadata(from).map_err(|error| describe(from, &error))?.permissions().mode();
    write(to, &read(from)?, if mode & 0o100 == 0 { 0o644 } else { 0o755 })
}

fn write(path: &Path, contents: &[u8], mode: u32) -> Result<()> {
    let set_mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
    let missing: Vec<&Path> =
        path.ancestors().skip(1).take_while(|it| !it.exists() && *it != Path::new("")).collect();
    // The modes must not depend on the umask.
    let created = missing
        .iter()
        .rev()
        .try_for_each(|it| fs::create_dir(it).and_then(|()| set_mode(it, 0o755)));
    created
        .and_then(|()| fs::write(path, contents))
        .and_then(|()| set_mode(path, mode))
        .map_err(|error| describe(path, &error))
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| describe(path, &error))
}

fn read_text(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|error| describe(path, &error))
}

fn describe(path: &Path, error: &std::io::Error) -> String {
    format!("`{}`: {error}", path.display())
}

#[cfg(test)]
mod tests {
    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        let strings = b"GLIBC_2.9\0GLIBC_2.34\0GLIBC_2.2.5\0GLIBC_PRIVATE\0";
        assert_eq!(super::glibc_version(strings).as_deref(), Some("2.34"));
    }
}
