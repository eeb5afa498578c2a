//! What `config check` and `serve` accept as certificate files, and how they report the rest.

use std::fs;

use super::{Authority, assert_contains, openssl_in};
use crate::binary::{CommandResult, TempDir, command, to_result};
use crate::programs::program;

/// Runs a command in the CA's directory as the node `n1`. `settings` are separated by spaces.
fn run_with(ca: &Authority, words: &[&str], settings: &str) -> CommandResult {
    fs::write(ca.file("node.yaml"), "node: { name: n1, dir: data }").unwrap();
    let settings = settings.split_whitespace().flat_map(|setting| ["--set", setting]);
    to_result(command().current_dir(&ca.dir).args(words).args(settings).output().unwrap())
}

/// Returns the warnings of `config check`, which must succeed.
#[track_caller]
fn check(ca: &Authority, settings: &str) -> String {
    let result = run_with(ca, &["config", "check", "node.yaml"], settings);
    assert_eq!(result.code, Some(0), "{settings}: {}", result.err);
    result.err
}

#[track_caller]
fn assert_rejected(ca: &Authority, settings: &str, expected: &str) {
    let serve = ["serve", "--until-stdin-ends", "--config", "node.yaml"];
    for words in [&["config", "check", "node.yaml"][..], &serve] {
        let result = run_with(ca, words, settings);
        assert_eq!(result.code, Some(2), "{settings}: {}", result.err);
        assert_contains(&result.err, expected);
        assert!(ca.read("n1.key").lines().all(|line| !result.err.contains(line)), "{}", result.err);
    }
}

/// Copies `n1.pem` with its start (0) or its end (1) moved to the year 2020. Its signature becomes
/// invalid, which a node without `tls.peer` does not check.
fn move_to_2020(ca: &Authority, which: usize, to: &str) {
    const UTC_TIME: [u8; 2] = [0x17, 13];
    openssl_in(&ca.dir, "x509 -in n1.pem -outform DER -out moved.der");
    let mut der = fs::read(ca.file("moved.der")).unwrap();
    let is_time = |at: &usize| der[*at..].starts_with(&UTC_TIME) && der[at + 14] == b'Z';
    let at = (0..der.len()).filter(is_time).nth(which).unwrap();
    der[at + 2..at + 8].copy_from_slice(b"200101");
    fs::write(ca.file("moved.der"), der).unwrap();
    openssl_in(&ca.dir, &format!("x509 -in moved.der -inform DER -out {to}"));
}

#[test]
#[ignore = "ci"]
fn an_unusable_file_is_named_with_the_cause() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &["n1", "n2"]);
    Authority::new(temp.path.join("other"), &[]);
    let key = ca.read("n1.key");
    fs::write(ca.file("cut.key"), &key[..key.len() / 2]).unwrap();
    fs::write(ca.file("bad.key"), key.replacen("\nM", "\n!", 1)).unwrap();
    let valid = "tls.cert_file=n1.pem tls.key_file=n1.key tls.ca_file=ca.pem tls.peer=require";
    check(&ca, valid);
    for (settings, expected) in [
        ("tls.cert_file=nope", "cannot read `nope` (`tls.cert_file`): No such file"),
        ("tls.key_file=other", "`other` (`tls.key_file`): it is not a regular file"),
        ("tls.cert_file=n1.key", "`n1.key` (`tls.cert_file`): it has no certificate"),
        ("tls.ca_file=n1.key", "`n1.key` (`tls.ca_file`): it has no certificate"),
        ("tls.key_file=n1.pem", "`n1.pem` (`tls.key_file`): it has no private key"),
        ("tls.key_file=null", "set `tls.key_file`"),
        ("tls.key_file=cut.key", "`cut.key` (`tls.key_file`): a `PRIVATE KEY` block has no `END`"),
        ("tls.key_file=bad.key", "is not valid base64"),
        ("tls.key_file=n2.key", "does not match the certificate in `n1.pem`"),
        (
            "tls.cert_file=n2.pem tls.key_file=n2.key",
            "is for the node `n2`, and `node.name` is `n1`",
        ),
        ("tls.cert_file=app.pem tls.key_file=app.key", "does not allow server authentication"),
        ("tls.ca_file=other/ca.pem", "is not signed by a trusted CA"),
        ("tls.ca_file=null", "`tls.peer` needs `tls.ca_file`"),
        ("tls.cert_file=null", "`tls.peer` needs `tls.cert_file`"),
        ("tls.listeners=grpc", "gRPC uses the http listener"),
        ("tls.peer=on", "expected one of"),
    ] {
        assert_rejected(&ca, &format!("{valid} {settings}"), expected);
    }
}

#[test]
#[ignore = "ci"]
fn files_load_as_editors_and_other_tools_save_them() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &["n1"]);
    let [certificate, key, root] = ["n1.pem", "n1.key", "ca.pem"].map(|name| ca.read(name));
    let both = format!("{certificate}{key}");
    let utf16 = format!("\u{feff}{both}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        format!("{key}{certificate}{root}"),
        format!("{root}{both}"),
        format!("\u{feff}{}", both.replace('\n', "\r\n")),
        format!("Bag Attributes\n  friendlyName: n1\n{certificate}the key:\n{key}"),
        format!("{}{}", certificate.trim(), key.trim()),
        both.replace('\n', "\n    "),
        both.replace('\n', " "),
    ];
    for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        fs::write(ca.file("saved.pem"), bytes).unwrap();
        check(&ca, "tls.cert_file=saved.pem tls.ca_file=ca.pem tls.peer=require");
    }
}

#[test]
#[ignore = "ci"]
fn keys_and_node_certificates_from_openssl_load() {
    let Some(_) = program("openssl") else { return };
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &["n1"]);
    let issue = "req -x509 -CA ca.pem -CAkey ca.key -key own.key -subj /CN=n1 -out own.pem \
                 -addext basicConstraints=critical,CA:FALSE";
    let name = "-addext subjectAltName=DNS:localhost,URI:urn:evenkeel:node:n1";
    let own = "tls.cert_file=own.pem tls.key_file=own.key tls.ca_file=ca.pem tls.peer=require";
    for generate in [
        "genrsa -traditional -out own.key 2048",
        "genpkey -algorithm ed25519 -out own.key",
        "ecparam -genkey -name secp384r1 -out own.key",
    ] {
        openssl_in(&ca.dir, generate);
        openssl_in(&ca.dir, &format!("{issue} {name}"));
        check(&ca, own);
    }
    openssl_in(&ca.dir, &format!("{issue} {name} -addext extendedKeyUsage=serverAuth"));
    assert_rejected(&ca, own, "does not allow client authentication");
    openssl_in(&ca.dir, &format!("{issue} -addext subjectAltName=DNS:n1"));
    assert_rejected(&ca, own, "has no node name");
    check(&ca, &format!("{own} tls.peer=off"));
    for format in ["", "-traditional"] {
        openssl_in(
            &ca.dir,
            &format!("pkey -in n1.key -aes256 -passout pass:word {format} -out own.key"),
        );
        assert_rejected(&ca, own, "`own.key` (`tls.key_file`): the private key is encrypted");
    }
}

#[test]
#[ignore = "ci"]
fn an_expired_certificate_is_an_error_and_an_expiring_one_a_warning() {
    let Some(_) = program("openssl") else { return };
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &[]);
    ca.certs(&["node", "n1", "--days", "2"]);
    assert!(!check(&ca, "tls.cert_file=n1.pem tls.key_file=n1.key").contains("renew"));
    move_to_2020(&ca, 0, "old.pem");
    let warnings = check(&ca, "tls.cert_file=old.pem tls.key_file=n1.key");
    assert_contains(&warnings, "renew `tls.cert_file`: the certificate expires at");
    // Any certificate of the chain counts.
    fs::write(ca.file("chain.pem"), ca.read("n1.pem") + &ca.read("old.pem")).unwrap();
    let port = crate::cluster::free_ports(1);
    let chain = ca.file("chain.pem");
    let key = ca.file("n1.key");
    let data = TempDir::new();
    let address = format!("127.0.0.1:{port}");
    let _node = crate::serve::serve(
        &data,
        port,
        &[("EVENKEEL_TLS_CERT_FILE", &chain), ("EVENKEEL_TLS_KEY_FILE", &key)],
    );
    crate::cluster::wait_until("`status` reports the certificate", || {
        let status =
            crate::binary::run(&["status", "--address", &address, "--ca-file", &ca.file("ca.pem")]);
        status.err.contains("certificate_expiring")
    });
    move_to_2020(&ca, 1, "expired.pem");
    let expected = "`expired.pem` (`tls.cert_file`): the certificate expired at 2020-01-01";
    assert_rejected(&ca, "tls.cert_file=expired.pem tls.key_file=n1.key", expected);
}

#[test]
#[ignore = "ci"]
fn an_exposed_port_without_tls_gets_a_warning() {
    let temp = TempDir::new();
    let ca = Authority::new(temp.path.clone(), &["n1"]);
    let tls = "tls.cert_file=n1.pem tls.key_file=n1.key tls.ca_file=ca.pem";
    let peer = format!("listen.exposed=true listen.peer=0.0.0.0:17001 {tls}");
    let warning = "NO AUTHENTICATION BETWEEN NODES";
    assert_contains(&check(&ca, &format!("{peer} tls.peer=prefer")), warning);
    assert!(!check(&ca, &format!("{peer} tls.peer=require")).contains(warning));
    assert!(!check(&ca, "").contains(warning));

    // The copy has the mode of a private key.
    fs::copy(ca.file("app.key"), ca.file("admin.key")).unwrap();
    fs::write(ca.file("admin.key"), ca.read("app.key").lines().nth(2).unwrap()).unwrap();
    let clients = "listen.exposed=true listen.resp=0.0.0.0:7001 auth.enabled=true \
                   auth.admin_key_file=admin.key";
    let warning = "NO TLS: clients of `listen.resp`";
    assert_contains(&check(&ca, clients), warning);
    assert_contains(&check(&ca, &format!("{clients} {tls} tls.listeners=http")), warning);
    assert!(!check(&ca, &format!("{clients} {tls}")).contains(warning));
}
