//! Tests of range scans: `KEYRANGE` and `evenkeel scan` with a range.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::binary::{TempDir, run};
use crate::cluster::Cluster;
use crate::resp::{Reply, Resp};

const KEY_COUNT: usize = 400;

fn key(index: usize) -> String {
    format!("stays:{index:04}")
}

/// Pages through the test range. Returns `None` if the node is down or has no leader yet.
fn scan_range(resp: &mut Resp, is_reverse: bool) -> Option<Vec<String>> {
    let mut min = "[stays:".to_owned();
    let mut max = "(stays;".to_owned();
    let mut keys: Vec<String> = Vec::new();
    loop {
        let mut words = vec!["KEYRANGE", &min, &max, "COUNT", "37"];
        words.extend(is_reverse.then_some("REV"));
        let words: Vec<&[u8]> = words.into_iter().map(str::as_bytes).collect();
        let Ok(Reply::Array(page)) = resp.call(&words) else { return None };
        if page.is_empty() {
            return Some(keys);
        }
        let text = |key| match key {
            Reply::Bulk(key) => String::from_utf8(key).unwrap(),
            other => panic!("{other:?}"),
        };
        keys.extend(page.into_iter().map(text));
        let after = format!("({}", keys[keys.len() - 1]);
        *(if is_reverse { &mut max } else { &mut min }) = after;
    }
}

/// A paged range scan must return every stable key exactly once and in order, in both directions
/// and on every node, while other keys in the range are written and deleted and a node is killed.
#[test]
#[ignore = "ci"]
fn a_range_scan_misses_no_key_during_concurrent_writes() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "keyspaces.default.ordered=true"]);
    let mut resp = cluster.connect(1);
    let stable_keys: Vec<String> = (0..KEY_COUNT).map(key).collect();
    for reply in resp.ask_all(stable_keys.iter().map(|key| format!("SET {key} value"))) {
        assert_eq!(reply, Reply::Simple("OK".to_owned()));
    }
    let is_running = AtomicBool::new(true);
    thread::scope(|scope| {
        for node in 1..=2 {
            let mut resp = cluster.connect(node);
            let is_running = &is_running;
            scope.spawn(move || {
                for index in (0..KEY_COUNT).cycle() {
                    let name = format!("{}:goes:{node}", key(index * 7 % KEY_COUNT));
                    let words =
                        if index % 3 == 0 { ["DEL", &name, ""] } else { ["SET", &name, "x"] };
                    resp.ask(words.join(" ").trim_end());
                    if !is_running.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
        }
        let mut walks = 0;
        let mut transient_count = 0;
        let mut node_count = 3;
        while walks < 60 {
            if walks == 20 && node_count == 3 {
                cluster.kill_node(3);
                node_count = 2;
            }
            let node = walks % node_count + 1;
            let Ok(mut resp) = Resp::connect(cluster.port_of(node)) else { continue };
            let Some(mut seen) = scan_range(&mut resp, walks % 2 == 0) else { continue };
            if walks % 2 == 0 {
                seen.reverse();
            }
            assert!(seen.is_sorted_by(|one, next| one < next), "walk {walks}");
            let all = seen.len();
            seen.retain(|key| !key.contains("goes"));
            assert!(seen == stable_keys, "walk {walks} saw {} of {KEY_COUNT}", seen.len());
            transient_count += all - seen.len();
            walks += 1;
        }
        is_running.store(false, Ordering::Relaxed);
        assert!(0 < transient_count, "no concurrent write was observed");
    });
    check_command_line(&cluster);
    assert_eq!(cluster.stop().code(), Some(0));
}

fn check_command_line(cluster: &Cluster) {
    let address = format!("127.0.0.1:{}", cluster.port_of(2));
    let scan = |arguments: &[&str]| {
        let result = run(&[&["scan", "--address", &address], arguments].concat());
        (result.code, String::from_utf8(result.out).unwrap(), result.err)
    };
    let mut resp = cluster.connect(2);
    for key in ["a", "b", "b:1", "b:2", "c"] {
        resp.ask(&format!("SET {key} value"));
    }
    let ok = |lines: &str| (Some(0), lines.replace(' ', "\n"), String::new());
    assert_eq!(scan(&["--from", "a", "--to", "c"]), ok("a b b:1 b:2 "));
    assert_eq!(scan(&["--prefix", "b:"]), ok("b:1 b:2 "));
    assert_eq!(scan(&["--to", "stays:", "--reverse", "--limit", "2"]), ok("c b:2 "));
    let (code, out, _) = scan(&["--prefix", "stays:"]);
    assert!(code == Some(0) && KEY_COUNT <= out.lines().count(), "{code:?}");
    let (code, out, err) = scan(&["--from", "a", "--keyspace", "cache"]);
    assert!(code == Some(1) && out.is_empty() && err.contains("keyspaces.cache.ordered"), "{err}");
}

/// The exclusive bound after a maximum-size key is one byte longer than the key limit, and must be
/// accepted.
#[test]
#[ignore = "ci"]
fn a_range_can_start_after_a_maximum_size_key() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 1, &["--set", "keyspaces.default.ordered=true"]);
    let mut resp = cluster.connect(1);
    let longest = "a".repeat(4_096);
    assert_eq!(resp.ask(&format!("MSET {longest} 1 b 2")), Reply::Simple("OK".to_owned()));
    let after = resp.ask(&format!("KEYRANGE ({longest} +"));
    assert_eq!(after, Reply::Array(vec![Reply::Bulk(b"b".to_vec())]));
}
