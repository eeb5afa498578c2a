//! The keyspace `cache` beyond its memory: found on disk, warm after `kill -9`, and never out of date.

use std::fs;
use std::process::Child;

use crate::binary::{Folder, run, signal};
use crate::cluster::{free_ports, wait_until};
use crate::resp::{Answer, Resp};
use crate::serve::{serve, until_it_serves};

const KEY_COUNT: usize = 8_000;
const VALUE_SIZE: usize = 1_000;
/// Beside keys and what is kept about them, memory has room for fewer values than this.
const IN_MEMORY_MAX: usize = (1 << 20) / VALUE_SIZE;

fn start(folder: &Folder, port: u16, key_file: &str) -> (Child, Resp) {
    let settings = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_DISK_MAX", "64 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_DISK_WRITE_RATE_MAX", "0"),
        ("EVENKEEL_STORAGE_ENCRYPTION_KEY_FILE", key_file),
    ];
    let node = serve(folder, port, &settings);
    until_it_serves(port);
    let mut resp = Resp::connect(port).unwrap();
    // What is there is looked through in the background, and the first segment is made.
    wait_until("the disk is ready", || told(&mut resp, "on") == 1 && told(&mut resp, "bytes") != 0);
    assert_eq!(resp.ask("SELECT 1"), Answer::Simple("OK".to_owned()));
    (node, resp)
}

/// A line of `INFO` about the disk.
fn told(resp: &mut Resp, name: &str) -> u64 {
    let Answer::Bulk(info) = resp.ask("INFO evenkeel") else { panic!("INFO answers with text") };
    let info = String::from_utf8(info).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("cache_disk_{name}:")));
    line.unwrap_or_else(|| panic!("{info}")).parse().unwrap()
}

/// Starts with its key and version.
fn value(key: usize, version: usize) -> Vec<u8> {
    let mut value = format!("secret-{key}-{version}-").into_bytes();
    value.resize(VALUE_SIZE, b'.');
    value
}

fn set(resp: &mut Resp, key: usize, version: usize) {
    let answer = resp.call(&[b"SET", format!("k{key}").as_bytes(), &value(key, version)]);
    assert_eq!(answer.unwrap(), Answer::Simple("OK".to_owned()));
}

/// How many keys are found, each of which must have the version that `latest` says; `None`: no value.
fn count(resp: &mut Resp, latest: impl Fn(usize) -> Option<usize>) -> usize {
    let mut found = 0;
    for key in 0..KEY_COUNT {
        match (resp.ask(&format!("GET k{key}")), latest(key)) {
            (Answer::Null, _) => (),
            (Answer::Bulk(bytes), Some(version)) if bytes == value(key, version) => found += 1,
            (answer, version) => panic!("k{key} has version {version:?}, and is {answer:?}"),
        }
    }
    found
}

fn holds(folder: &Folder, needle: &[u8]) -> bool {
    let files = fs::read_dir(folder.path.join("data/cache")).unwrap();
    let mut texts = files.map(|file| fs::read(file.unwrap().path()).unwrap());
    texts.any(|text| text.windows(needle.len()).any(|window| window == needle))
}

/// Goal: all that README says of the keyspace. Method: eight times as much as memory holds, each key read
/// once; some keys change, some go; then the process dies, and another one, and then one stops.
#[test]
fn what_does_not_fit_into_memory_is_found_on_disk_and_after_kill_9_and_never_out_of_date() {
    let folder = Folder::new();
    let port = free_ports(1);
    let (mut node, mut resp) = start(&folder, port, "");
    for key in 0..KEY_COUNT {
        set(&mut resp, key, 1);
        resp.ask(&format!("GET k{key}"));
    }
    let found = count(&mut resp, |_| Some(1));
    assert!(4 * IN_MEMORY_MAX < found, "{found} keys");
    assert!(holds(&folder, b"secret-"), "values lie on the disk");

    let latest = |key: usize| match key % 10 {
        0 => Some(2),
        1 => None,
        _ => Some(1),
    };
    for key in 0..KEY_COUNT {
        match latest(key) {
            Some(2) => set(&mut resp, key, 2),
            Some(_) => (),
            None => drop(resp.ask(&format!("DEL k{key}"))),
        }
    }
    signal(node.id(), "KILL");
    node.wait().unwrap();
    (node, resp) = start(&folder, port, "");
    assert!(told(&mut resp, "keys_at_start") != 0);
    let warm = count(&mut resp, latest);
    assert!(2 * IN_MEMORY_MAX < warm, "{warm} keys of {found} are left");

    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
    (node, resp) = start(&folder, port, "");
    let warm = count(&mut resp, latest);
    assert!(2 * IN_MEMORY_MAX < warm, "{warm} keys of {found} are left after a clean stop");

    assert_eq!(resp.ask("FLUSHDB"), Answer::Simple("OK".to_owned()));
    signal(node.id(), "KILL");
    node.wait().unwrap();
    (node, resp) = start(&folder, port, "");
    assert_eq!(count(&mut resp, |_| None), 0);
    signal(node.id(), "TERM");
    node.wait().unwrap();
}

/// Goal: a disk that is not wanted any more is given back; nothing lies open on one that is encrypted.
#[test]
fn the_disk_of_the_cache_is_encrypted_with_the_rest_and_given_back_when_it_is_not_wanted() {
    let folder = Folder::new();
    let port = free_ports(1);
    let key = folder.path.join("root.key");
    assert_eq!(run(&["key", "new", key.to_str().unwrap()]).code, Some(0));
    let (mut node, mut resp) = start(&folder, port, key.to_str().unwrap());
    for key in 0..KEY_COUNT {
        set(&mut resp, key, 1);
        resp.ask(&format!("GET k{key}"));
    }
    signal(node.id(), "KILL");
    node.wait().unwrap();
    (node, resp) = start(&folder, port, key.to_str().unwrap());
    let warm = count(&mut resp, |_| Some(1));
    assert!(2 * IN_MEMORY_MAX < warm, "{warm} keys are left");
    assert!(!holds(&folder, b"secret-"), "a value lies open on the disk");
    signal(node.id(), "TERM");
    node.wait().unwrap();

    let key_file = ("EVENKEEL_STORAGE_ENCRYPTION_KEY_FILE", key.to_str().unwrap());
    node = serve(&folder, port, &[key_file]);
    until_it_serves(port);
    assert_eq!(fs::read_dir(folder.path.join("data/cache")).unwrap().count(), 0);
    signal(node.id(), "TERM");
    node.wait().unwrap();
}

/// Goal: after a change of keys nothing in the folder opens with the old one, though no node has run there since.
/// Method: a second name for the file with the cache's own key shows what becomes of its bytes.
#[test]
fn the_old_root_key_opens_no_cache() {
    let (folder, port) = (Folder::new(), free_ports(1));
    let [old, new, data, claim] = ["old.key", "new.key", "data", "claim"]
        .map(|name| folder.path.join(name).to_str().unwrap().to_owned());
    for key in [&old, &new] {
        assert_eq!(run(&["key", "new", key]).code, Some(0));
    }
    let (mut node, _) = start(&folder, port, &old);
    signal(node.id(), "TERM");
    node.wait().unwrap();
    fs::hard_link(folder.path.join("data/cache/SUPER"), &claim).unwrap();
    let is_blank = || fs::read(&claim).unwrap().iter().all(|byte| *byte == 0);
    assert!(!is_blank());
    assert_eq!(run(&["key", "rotate", &data, "--old", &old, "--new", &new]).code, Some(0));
    assert!(is_blank());
    assert_eq!(fs::read_dir(folder.path.join("data/cache")).unwrap().count(), 0);
}
