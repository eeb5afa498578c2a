//! Keys in order: `KEYRANGE`, and `evenkeel scan` with a range.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::binary::{Folder, run};
use crate::cluster::Cluster;
use crate::resp::{Answer, Resp};

const KEY_COUNT: usize = 400;

fn key(index: usize) -> String {
    format!("stays:{index:04}")
}

/// All keys of a range, a page at a time; `None`: a node has gone, or knows no leader yet.
fn walk(talk: &mut Resp, is_reverse: bool) -> Option<Vec<String>> {
    let (mut min, mut max) = ("[stays:".to_owned(), "(stays;".to_owned());
    let mut keys: Vec<String> = Vec::new();
    loop {
        let mut words = vec!["KEYRANGE", &min, &max, "COUNT", "37"];
        words.extend(is_reverse.then_some("REV"));
        let words: Vec<&[u8]> = words.into_iter().map(str::as_bytes).collect();
        let Ok(Answer::Array(page)) = talk.call(&words) else { return None };
        if page.is_empty() {
            return Some(keys);
        }
        let text = |key| match key {
            Answer::Bulk(key) => String::from_utf8(key).unwrap(),
            other => panic!("{other:?}"),
        };
        keys.extend(page.into_iter().map(text));
        let behind = format!("({}", keys[keys.len() - 1]);
        *(if is_reverse { &mut max } else { &mut min }) = behind;
    }
}

/// Goal: whoever pages through a range sees what stays there exactly once and in order, on every node, though
/// others write between these keys and a node is killed. Method: writers that put keys in and take them out
/// again, walks in both directions, and `kill -9` in the middle.
#[test]
fn a_walk_misses_nothing_while_others_write() {
    let folder = Folder::new();
    let cluster =
        Cluster::start_with(&folder.path, 3, &["--set", "keyspaces.default.ordered=true"]);
    let mut talk = cluster.connect(1);
    let stays: Vec<String> = (0..KEY_COUNT).map(key).collect();
    for key in &stays {
        assert_eq!(talk.ask(&format!("SET {key} value")), Answer::Simple("OK".to_owned()));
    }
    let goes_on = AtomicBool::new(true);
    thread::scope(|scope| {
        for node in 1..=2 {
            let (mut talk, goes_on) = (cluster.connect(node), &goes_on);
            scope.spawn(move || {
                for index in (0..KEY_COUNT).cycle() {
                    let name = format!("{}:goes:{node}", key(index * 7 % KEY_COUNT));
                    let words =
                        if index % 3 == 0 { ["DEL", &name, ""] } else { ["SET", &name, "x"] };
                    talk.ask(words.join(" ").trim_end());
                    if !goes_on.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
        }
        let (mut walks, mut passers_by, mut node_count) = (0, 0, 3);
        while walks < 60 {
            if walks == 20 && node_count == 3 {
                cluster.kill_node(3);
                node_count = 2;
            }
            let node = walks % node_count + 1;
            let Ok(mut talk) = Resp::connect(cluster.port_of(node)) else { continue };
            let Some(mut seen) = walk(&mut talk, walks % 2 == 0) else { continue };
            if walks % 2 == 0 {
                seen.reverse();
            }
            assert!(seen.is_sorted_by(|one, next| one < next), "walk {walks}");
            let all = seen.len();
            seen.retain(|key| !key.contains("goes"));
            assert!(seen == stays, "walk {walks} saw {} of {KEY_COUNT}", seen.len());
            passers_by += all - seen.len();
            walks += 1;
        }
        goes_on.store(false, Ordering::Relaxed);
        assert!(0 < passers_by, "somebody wrote meanwhile");
    });
    check_command_line(&cluster);
    assert_eq!(cluster.stop().code(), Some(0));
}

fn check_command_line(cluster: &Cluster) {
    let address = format!("127.0.0.1:{}", cluster.port_of(2));
    let scan = |arguments: &[&str]| {
        let said = run(&[&["scan", "--address", &address], arguments].concat());
        (said.code, String::from_utf8(said.out).unwrap(), said.err)
    };
    let mut talk = cluster.connect(2);
    for key in ["a", "b", "b:1", "b:2", "c"] {
        talk.ask(&format!("SET {key} value"));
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

/// Goal: a walk goes on behind the longest key there can be, though its end of the range has a byte more.
#[test]
fn a_range_begins_behind_the_longest_key() {
    let folder = Folder::new();
    let cluster =
        Cluster::start_with(&folder.path, 1, &["--set", "keyspaces.default.ordered=true"]);
    let (mut talk, longest) = (cluster.connect(1), "a".repeat(4_096));
    assert_eq!(talk.ask(&format!("MSET {longest} 1 b 2")), Answer::Simple("OK".to_owned()));
    let behind = talk.ask(&format!("KEYRANGE ({longest} +"));
    assert_eq!(behind, Answer::Array(vec![Answer::Bulk(b"b".to_vec())]));
}
