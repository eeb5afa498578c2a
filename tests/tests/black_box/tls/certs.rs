//! `evenkeel certs`.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::{Authority, assert_contains, openssl_in, text};
use crate::binary::{TempDir, run};
use crate::programs::program;

#[test]
#[ignore = "ci"]
fn keys_are_private_and_nothing_is_replaced_without_force() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.join("new/certs"), &["n1"]);
    for (arguments, stem) in
        [(&["node", "n1"][..], "n1"), (&["client", "app"], "app"), (&["ca"], "ca")]
    {
        let key = format!("{stem}.key");
        let before = ca.read(&key);
        let refused = ca.try_certs(arguments);
        assert_eq!(refused.code, Some(2));
        assert_contains(&refused.err, "--force");
        assert_eq!(ca.read(&key), before);
        ca.certs(&[arguments, &["--force"]].concat());
        assert_ne!(ca.read(&key), before);
        assert_eq!(fs::metadata(ca.file(&key)).unwrap().mode() & 0o777, 0o600);
    }
}

#[test]
#[ignore = "ci"]
fn a_name_cannot_replace_the_ca_or_leave_the_directory() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.join("certs"), &[]);
    let before = ca.read("ca.key");
    assert_contains(&ca.certs(&["node", "ca", "--force"]), "ca+leaf.pem");
    assert_eq!(ca.read("ca.key"), before);
    assert_contains(&ca.certs(&["node", "../é 1"]), "node         ../é 1\n");
    assert_eq!(fs::read_dir(&temp.path).unwrap().count(), 1);
}

#[test]
#[ignore = "ci"]
fn the_printed_configuration_passes_the_check() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.join("my #1 certs"), &[]);
    let output =
        ca.certs(&["node", "db 1", "--host", "DB.example.org,10.0.0.1", "--host", "[::2]"]);
    assert_contains(
        &output,
        "db.example.org, 10.0.0.1, ::2, evenkeel-node, localhost, 127.0.0.1, ::1\n",
    );
    assert_contains(&output, "(days left: 365)");
    let section = &output[output.find("tls:\n").unwrap()..];
    let node = format!("node: {{ name: db 1, dir: {:?} }}\n", temp.path.join("data"));
    fs::write(ca.file("node.yaml"), node + section).unwrap();
    let checked = run(&["config", "check", &ca.file("node.yaml")]);
    assert_eq!(checked.code, Some(0), "{}", checked.err);
}

#[test]
#[ignore = "ci"]
fn bad_arguments_are_named() {
    let temp = TempDir::new();
    let missing = Authority { dir: temp.path.join("missing") };
    assert_contains(&missing.try_certs(&["node", "n1"]).err, "`evenkeel certs ca --dir");
    let ca = Authority::new(temp.path.join("certs"), &[]);
    let long = "n".repeat(65);
    for (arguments, cause) in [
        (&["node", "n1", "--host", "db:7001"][..], "without a port"),
        (&["node", "n1", "--host", "0.0.0.0"], "not a wildcard"),
        (&["node", "n1", "--days", "0"], "--days"),
        (&["node", &long], "must be 1 to 64"),
    ] {
        let result = ca.try_certs(arguments);
        assert_eq!(result.code, Some(2));
        assert_contains(&result.err, cause);
    }
    fs::copy(ca.file("app.key"), ca.file("ca.key")).unwrap();
    assert_contains(&ca.try_certs(&["node", "n1"]).err, "does not match");
}

#[test]
#[ignore = "ci"]
fn show_describes_each_certificate_and_no_key() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &["n1"]);
    fs::write(ca.file("all.pem"), ["n1.key", "n1.pem", "ca.pem"].map(|it| ca.read(it)).concat())
        .unwrap();
    let shown = text(&run(&["certs", "show", &ca.file("all.pem")]));
    assert_contains(&shown, "usage        server, client\nnode         n1\n");
    assert_contains(&shown, "usage        CA\n");
    assert!(!shown.contains(ca.read("n1.key").lines().nth(1).unwrap()));
    assert_contains(&run(&["certs", "show", &ca.file("n1.key")]).err, "has no certificate");
}

#[test]
#[ignore = "ci"]
fn strict_verification_accepts_each_certificate_for_its_purpose() {
    let Some(_) = program("openssl") else { return };
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &["n1"]);
    let verify = "verify -x509_strict -auth_level 3 -CAfile ca.pem -purpose";
    openssl_in(&ca.dir, &format!("{verify} sslserver -verify_hostname localhost n1.pem"));
    openssl_in(&ca.dir, &format!("{verify} sslclient n1.pem app.pem"));
    let fields = openssl_in(&ca.dir, "x509 -in n1.pem -noout -text");
    for expected in ["URI:urn:evenkeel:node:n1", "P-256", "ecdsa-with-SHA256"] {
        assert_contains(&fields, expected);
    }
}
