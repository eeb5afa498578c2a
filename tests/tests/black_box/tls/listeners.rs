//! TLS on the client listeners, with third-party clients.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::{Authority, assert_contains, s_client, text};
use crate::binary::{TempDir, incompressible, signal, to_result};
use crate::cluster::wait_until;
use crate::programs::{output_of, program};
use crate::resp::Reply;
use crate::standalone::Standalone;

fn start(settings: &[&str]) -> (Standalone, Authority) {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.join("certs"), &["n1"]);
    let own = ca.settings("n1");
    let settings = [&own.iter().map(String::as_str).collect::<Vec<_>>(), settings].concat();
    (Standalone::start_in(temp, &settings), ca)
}

/// Returns whether a client that trusts `ca` and has these `openssl` options gets a reply.
fn pings(node: &Standalone, ca: &Authority, options: &[String]) -> bool {
    let verify =
        ["-quiet", "-verify_return_error", "-CAfile", &ca.file("ca.pem")].map(str::to_owned);
    let result = s_client(node.resp_port, &[&verify, options].concat(), b"PING\r\nQUIT\r\n");
    text(&result) == "+PONG\r\n+OK\r\n"
}

#[test]
#[ignore = "ci"]
fn large_values_and_pipelines_arrive_intact() {
    let (Some(redis_cli), Some(_)) = (program("redis-cli"), program("openssl")) else { return };
    let (node, ca) = start(&[]);
    let value = incompressible(1, 900_000);
    fs::write(node.path("value"), &value).unwrap();
    wait_until("the value is set", || {
        let mut set = Command::new(&redis_cli);
        set.args(["-p", &node.resp_port.to_string(), "--tls", "--cacert", &ca.file("ca.pem")]);
        set.args(["-x", "SET", "large"]).stdin(fs::File::open(node.path("value")).unwrap());
        text(&to_result(set.output().unwrap())) == "OK\n"
    });
    // The replies exceed the socket's buffers, so the node's writes block.
    let requests = "GET large\r\n".repeat(20) + "QUIT\r\n";
    let result = s_client(node.resp_port, &["-quiet"], requests.as_bytes());
    let replies = [b"$900000\r\n", &value[..], b"\r\n"].concat().repeat(20);
    assert!(result.out == [&replies[..], b"+OK\r\n"].concat(), "{} bytes", result.out.len());
    assert!(!result.err.contains("unexpected eof"), "no close_notify: {}", result.err);
}

#[test]
#[ignore = "ci"]
fn http_negotiates_both_versions_and_plain_clients_are_told_to_use_tls() {
    let Some(curl) = program("curl") else { return };
    let (node, ca) = start(&[]);
    let get = |scheme: &str, version: &str| {
        let mut curl = Command::new(&curl);
        curl.args(["-sS", "--noproxy", "*", version, "-w", " %{http_version} %{http_code}"]);
        let url = format!("{scheme}://localhost:{}/livez", node.http_port);
        output_of(curl.args(["--cacert", &ca.file("ca.pem"), &url]))
    };
    assert_contains(&get("https", "--http2"), " 2 200");
    assert_contains(&get("https", "--http1.1"), " 1.1 200");
    assert_contains(&get("http", "--http1.1"), "this port requires TLS: use https\"} 1.1 400");
    assert_eq!(node.connect().ask("PING"), Reply::Error("ERR this port requires TLS".to_owned()));
    wait_until("the refusal is logged", || node.log().contains("the client does not use TLS"));
}

#[test]
fn each_listener_accepts_only_current_versions_and_aead_ciphers() {
    let Some(_) = program("openssl") else { return };
    let (node, _ca) = start(&[]);
    for port in [node.resp_port, node.http_port, node.thrift_port] {
        for (options, is_accepted) in [
            (&["-tls1_3"][..], true),
            (&["-tls1_2"], true),
            (&["-tls1_2", "-cipher", "ALL:!AESGCM:!CHACHA20:@SECLEVEL=0"], false),
            (&["-tls1_1", "-cipher", "ALL:@SECLEVEL=0"], false),
        ] {
            let result = s_client(port, options, b"");
            let has_cipher = text(&result).contains("New, TLSv1");
            assert_eq!(has_cipher, is_accepted, "{port} {options:?}: {}", result.err);
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_listener_that_is_not_listed_uses_plain_text() {
    let (node, _ca) = start(&["tls.listeners=http"]);
    assert_eq!(node.connect().ask("PING"), Reply::Simple("PONG".to_owned()));
}

#[test]
#[ignore = "ci"]
fn client_certificates_are_verified_and_may_be_required() {
    let Some(_) = program("openssl") else { return };
    for (setting, admits_anonymous) in [("optional", true), ("required", false)] {
        let (node, ca) = start(&[&format!("tls.client_certificates={setting}")]);
        let other = Authority::new(node.path("other"), &[]);
        for version in ["-tls1_2", "-tls1_3"].map(|version| [version.to_owned()]) {
            assert!(pings(&node, &ca, &[&version[..], &ca.identity("app")].concat()));
            assert!(!pings(&node, &ca, &[&version[..], &other.identity("app")].concat()));
            assert_eq!(pings(&node, &ca, &version), admits_anonymous);
        }
        wait_until("the cause is logged", || node.log().contains("not signed by a trusted CA"));
    }
}

/// A Kubernetes volume updates a secret by replacing a symbolic link to its directory.
#[test]
#[ignore = "ci"]
fn changed_files_are_reloaded_unless_they_are_invalid() {
    let Some(_) = program("openssl") else { return };
    let temp = TempDir::new();
    let [first, second] = ["first", "second"].map(|it| Authority::new(temp.path.join(it), &["n1"]));
    let current = Authority { dir: temp.path.join("current") };
    let switch_to = |ca: &Authority| {
        symlink(&ca.dir, current.dir.with_extension("new")).unwrap();
        fs::rename(current.dir.with_extension("new"), &current.dir).unwrap();
    };
    switch_to(&first);
    let settings = current.settings("n1");
    let node = Standalone::start_in(temp, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(pings(&node, &first, &[]) && !pings(&node, &second, &[]));

    switch_to(&second);
    wait_until("the reload is logged", || node.log().contains("reloaded the TLS certificates"));
    assert!(pings(&node, &second, &[]) && !pings(&node, &first, &[]));

    fs::copy(first.file("n1.key"), second.file("n1.key")).unwrap();
    wait_until("the mismatch is logged", || node.log().contains("does not match the certificate"));
    signal(node.process.id(), "HUP");
    wait_until("the rest is reloaded", || node.log().contains("reloaded the configuration"));
    assert!(pings(&node, &second, &[]));
}
