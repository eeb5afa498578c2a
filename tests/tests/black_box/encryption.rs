//! Tests of encryption at rest: enabling it, restarting, starting with the wrong key, and rotating
//! the key.

use std::fs;

use crate::binary::{CommandResult, Process, TempDir, any_file_contains, run, signal};
use crate::cluster::free_ports;
use crate::resp::{Reply, Resp};
use crate::serve::{serve, wait_until_serving};

const KEY_FILE: &str = "EVENKEEL_STORAGE_ENCRYPTION_KEY_FILE";
const VALUE: &[u8] = b"attack at dawn, attack at dawn, attack at dawn";

fn stop(mut node: Process) {
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

fn ok(result: &CommandResult) -> &str {
    assert_eq!(result.code, Some(0), "{}", result.err);
    str::from_utf8(&result.out).unwrap()
}

/// Checks that starting with this key file exits with code 2 and an error line that contains
/// `words`.
fn check_refused(temp: &TempDir, port: u16, key: &str, words: &[&str]) {
    let data = temp.path.join("data");
    let result = run(&[
        "serve",
        "--set",
        &format!("node.dir={}", data.display()),
        "--set",
        &format!("listen.resp=127.0.0.1:{port}"),
        "--set",
        &format!("listen.peer=127.0.0.1:{}", port + 10_000),
        "--set",
        &format!("storage.encryption_key_file={key}"),
    ]);
    assert_eq!(result.code, Some(2), "{}", result.err);
    let line = result.err.lines().last().unwrap_or_default();
    for word in words.iter().chain(&[data.to_str().unwrap()]) {
        assert!(line.contains(word), "{line:?} lacks {word:?}");
    }
}

#[test]
#[ignore = "ci"]
fn data_is_encrypted_and_opens_only_with_the_current_key() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let data = temp.path.join("data");
    let path = |name: &str| temp.path.join(name).to_str().unwrap().to_owned();
    let old = path("old.key");
    let new = path("new.key");
    let id = |file: &str| {
        let result = run(&["key", "show", file]);
        ok(&result).trim().rsplit(' ').next().unwrap().to_owned()
    };
    ok(&run(&["key", "new", &old]));
    ok(&run(&["key", "new", &new]));
    let old_id = id(&old);
    let new_id = id(&new);
    assert_ne!(old_id, new_id);

    let node = serve(&temp, port, &[(KEY_FILE, &old)]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    let reply = resp.call(&[b"SET", b"orders", VALUE]).unwrap();
    assert_eq!(reply, Reply::Simple("OK".to_owned()));
    let Reply::Bulk(info) = resp.call(&[b"INFO", b"evenkeel"]).unwrap() else { panic!() };
    let info = String::from_utf8(info).unwrap();
    assert!(info.contains(&format!("log_encryption_key:{old_id}")), "{info}");
    stop(node);
    assert!(!any_file_contains(&data, "attack at dawn"), "the value is on disk in plaintext");
    assert!(!any_file_contains(&data, "orders"), "the key is on disk in plaintext");
    assert_eq!(id(&path("data")), old_id);
    let inspected = run(&["inspect", &path("data"), "--records"]);
    let inspected = ok(&inspected);
    assert!(inspected.contains(&old_id) && inspected.contains(", encrypted"), "{inspected}");
    assert!(!inspected.contains("damage"), "{inspected}");

    check_refused(&temp, port, "", &["is encrypted", &old_id, "storage.encryption_key_file"]);
    check_refused(&temp, port, &new, &[&old_id, &new_id, &new]);

    ok(&run(&["key", "rotate", &path("data"), "--old", &old, "--new", &new]));
    assert_eq!(id(&path("data")), new_id);
    check_refused(&temp, port, &old, &[&old_id, &new_id, &old]);
    fs::remove_file(&old).unwrap();
    let node = serve(&temp, port, &[(KEY_FILE, &new)]);
    wait_until_serving(port);
    let mut resp = Resp::connect(port).unwrap();
    assert_eq!(resp.call(&[b"GET", b"orders"]).unwrap(), Reply::Bulk(VALUE.to_vec()));
    stop(node);
}

#[test]
#[ignore = "ci"]
fn a_key_is_refused_for_unencrypted_data_or_inside_the_data_directory() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let node = serve(&temp, port, &[]);
    wait_until_serving(port);
    stop(node);
    let key = temp.path.join("root.key");
    ok(&run(&["key", "new", key.to_str().unwrap()]));
    check_refused(&temp, port, key.to_str().unwrap(), &["not encrypted", "empty directory"]);
    let inside = temp.path.join("data").join("root.key");
    ok(&run(&["key", "new", inside.to_str().unwrap()]));
    check_refused(&temp, port, inside.to_str().unwrap(), &["is inside the data directory"]);
    // The node still starts without a key.
    let node = serve(&temp, port, &[]);
    wait_until_serving(port);
    stop(node);
}
