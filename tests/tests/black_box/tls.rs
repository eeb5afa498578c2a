//! TLS for clients and between nodes.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::binary::{CommandResult, command, to_result};
use crate::programs::program;

mod certs;
mod files;
mod listeners;
mod peers;

/// A directory with a CA from `evenkeel certs`.
struct Authority {
    dir: PathBuf,
}

impl Authority {
    /// Creates a CA, and a certificate for each of `nodes` and for the client `app`.
    fn new(dir: PathBuf, nodes: &[&str]) -> Authority {
        let authority = Authority { dir };
        authority.certs(&["ca"]);
        authority.certs(&["client", "app"]);
        for node in nodes {
            authority.certs(&["node", node]);
        }
        authority
    }

    fn try_certs(&self, arguments: &[&str]) -> CommandResult {
        to_result(
            command().arg("certs").args(arguments).arg("--dir").arg(&self.dir).output().unwrap(),
        )
    }

    /// Runs `evenkeel certs` in this directory, and returns its output.
    #[track_caller]
    fn certs(&self, arguments: &[&str]) -> String {
        let result = self.try_certs(arguments);
        assert_eq!(result.code, Some(0), "{}", result.err);
        text(&result)
    }

    fn file(&self, name: &str) -> String {
        self.dir.join(name).to_str().unwrap().to_owned()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap()
    }

    /// Returns the `--set` values that make a node use the certificate `name` and this CA.
    fn settings(&self, name: &str) -> Vec<String> {
        vec![
            format!("tls.cert_file={}", self.file(&format!("{name}.pem"))),
            format!("tls.key_file={}", self.file(&format!("{name}.key"))),
            format!("tls.ca_file={}", self.file("ca.pem")),
        ]
    }

    /// Returns the options that make `openssl` present the certificate `name`.
    fn identity(&self, name: &str) -> [String; 4] {
        let file = |extension| self.file(&format!("{name}.{extension}"));
        ["-cert".to_owned(), file("pem"), "-key".to_owned(), file("key")]
    }
}

fn text(result: &CommandResult) -> String {
    String::from_utf8_lossy(&result.out).into_owned()
}

/// Runs `openssl` in `dir` with the words of `line`. It must succeed.
#[track_caller]
fn openssl_in(dir: &Path, line: &str) -> String {
    let mut openssl = Command::new(program("openssl").unwrap());
    crate::programs::output_of(openssl.current_dir(dir).args(line.split_whitespace()))
}

/// Sends `input` with `openssl s_client`. With `-quiet`, it returns when the server closes.
fn s_client(port: u16, options: &[impl AsRef<str>], input: &[u8]) -> CommandResult {
    let mut process = Command::new(program("openssl").unwrap())
        .args(["s_client", "-connect", &format!("127.0.0.1:{port}")])
        .args(options.iter().map(AsRef::as_ref))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The write fails if the handshake has already failed.
    process.stdin.take().unwrap().write_all(input).ok();
    to_result(process.wait_with_output().unwrap())
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "`{expected}` is not in:\n{text}");
}
