//! What memory holds, and what it refuses.

use std::process::Child;

use crate::binary::{Folder, signal};
use crate::cluster::free_ports;
use crate::resp::{Answer, Resp};
use crate::serve::{serve, until_it_serves};

const KEY_SIZE: usize = 4_000;
/// Beside its values, `default` may always have so many bytes of keys.
const KEYS_BYTES_MIN: usize = 16 << 20;

fn ok() -> Answer {
    Answer::Simple("OK".to_owned())
}

fn start(folder: &Folder, environment: &[(&str, &str)]) -> (Child, Resp) {
    let port = free_ports(1);
    let node = serve(folder, port, environment);
    until_it_serves(port);
    (node, Resp::connect(port).unwrap())
}

fn stop(mut node: Child) {
    signal(node.id(), "KILL");
    node.wait().unwrap();
}

/// A hundred keys in one hash slot.
fn keys(number: usize) -> impl Iterator<Item = String> {
    (0..100).map(move |key| format!("{{t}}{:>width$}", number * 100 + key, width = KEY_SIZE))
}

/// One command about all of them, each with `value` behind it if there is one.
fn hundred(resp: &mut Resp, command: &str, number: usize, value: Option<&[u8]>) -> Answer {
    let keys: Vec<String> = keys(number).collect();
    let mut arguments = vec![command.as_bytes()];
    for key in &keys {
        arguments.push(key.as_bytes());
        arguments.extend(value);
    }
    resp.call(&arguments).unwrap()
}

/// Sets them with a deadline, so that none is shelved. The first answer that is not `OK`, if any.
fn set_volatile(resp: &mut Resp, number: usize) -> Answer {
    let set = |key: String| ["SET", &key, "1", "EX", "3600"].map(Vec::from).to_vec();
    let answers = resp.pipeline(&keys(number).map(set).collect::<Vec<_>>()).unwrap();
    answers.into_iter().find(|answer| *answer != ok()).unwrap_or_else(ok)
}

/// Goal: some keys never leave the memory of `default`, so there must be an end to them before the system ends
/// the node, and all its replicas. Method: long names until one is refused; then reads, deletes, writes.
#[test]
fn keys_that_memory_cannot_hold_are_refused_and_deletes_make_room() {
    let folder = Folder::new();
    let (node, mut resp) = start(&folder, &[("EVENKEEL_KEYSPACES_DEFAULT_MEMORY_MAX", "1 MiB")]);
    let mut count = 0;
    let refusal = loop {
        match set_volatile(&mut resp, count) {
            answer if answer == ok() => count += 1,
            other => break other,
        }
        assert!(count * 100 * KEY_SIZE < 2 * KEYS_BYTES_MIN, "there is no end");
    };
    let Answer::Error(text) = refusal else { panic!("{refusal:?}") };
    assert!(text.starts_with("OOM command not allowed when used memory > 'maxmemory'"), "{text}");
    assert!(text.contains("`keyspaces.default.memory_max`"), "{text}");
    assert!(KEYS_BYTES_MIN * 8 / 10 < count * 100 * KEY_SIZE, "{count} hundreds fill no 16 MiB");
    assert_eq!(hundred(&mut resp, "EXISTS", 0, None), Answer::Integer(100));
    for number in 0..count / 4 {
        assert_eq!(hundred(&mut resp, "DEL", number, None), Answer::Integer(100));
    }
    assert_eq!(hundred(&mut resp, "MSET", 0, Some(b"2")), ok());
    stop(node);
}

/// Goal: whatever reads a value keeps it in memory, and not only `GET`. Method: a few keys are read by
/// `MGET` while others, ten times as much as there is room for, come and go.
#[test]
fn keys_that_are_read_together_stay_in_a_cache() {
    let folder = Folder::new();
    let settings = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_EVICTION", "lru"),
    ];
    let (node, mut resp) = start(&folder, &settings);
    assert_eq!(resp.ask("SELECT 1"), ok());
    assert_eq!(resp.ask("MSET a 1 b 2 c 3"), ok());
    let value = vec![b'x'; 10_000];
    for number in 0..1_000 {
        let key = format!("passing-{number}");
        assert_eq!(resp.call(&[b"SET", key.as_bytes(), &value]).unwrap(), ok());
        let all = [b"1", b"2", b"3"].map(|value| Answer::Bulk(value.to_vec()));
        assert_eq!(resp.ask("MGET a b c"), Answer::Array(all.to_vec()), "after {number}");
    }
    stop(node);
}

/// Goal: a cache that evicts nothing never says OK and drops something. Method: two values that fit alone,
/// one of them over a value that is there.
#[test]
fn a_cache_that_evicts_nothing_takes_several_values_or_none() {
    let folder = Folder::new();
    let settings = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB"),
        ("EVENKEEL_KEYSPACES_CACHE_EVICTION", "none"),
    ];
    let (node, mut resp) = start(&folder, &settings);
    assert_eq!(resp.ask("SELECT 1"), ok());
    let (old, new) = (vec![b'o'; 400_000], vec![b'n'; 400_000]);
    assert_eq!(resp.call(&[b"SET", b"k", &old]).unwrap(), ok());
    let refusal = resp.call(&[b"MSET", b"a", &new, b"k", &new]).unwrap();
    assert!(matches!(&refusal, Answer::Error(text) if text.starts_with("OOM ")), "{refusal:?}");
    assert!(resp.ask("GET k") == Answer::Bulk(old), "what was there is there");
    assert_eq!(resp.ask("EXISTS a"), Answer::Integer(0));
    stop(node);
}
