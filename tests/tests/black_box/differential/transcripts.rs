//! Compares the replies to fixed commands, for which there is no model, with those of Redis and
//! Valkey. Each peer is compared by itself, so the result does not depend on which are installed. Of
//! an error, only its code counts.
//!
//! A line of a transcript is an inline command if it starts with an upper-case letter, or else a
//! script. Its output is all that arrives before the reply to a following `PING`. A line that starts
//! with a version, as in `7.2: `, is not compared with an older peer. Redis 7.0, for example, sends a
//! client its own messages before or inside the reply. `$DATABASE` stands for the selected database.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::start_references;
use crate::binary::TempDir;
use crate::cluster::Cluster;

const END: &str = "end-of-output";

fn exchange(stream: &mut BufReader<TcpStream>, line: &str) -> Vec<String> {
    let request = match line.starts_with(char::is_uppercase) {
        true => format!("{line}\r\nPING {END}\r\n"),
        false => format!("EVAL {line:?} 2 {{t}}a {{t}}b text 7\r\nPING {END}\r\n"),
    };
    stream.get_mut().write_all(request.as_bytes()).unwrap();
    let lines =
        stream.split(b'\n').map(|it| it.unwrap().trim_ascii_end().escape_ascii().to_string());
    let shorten = |text: String| match text.split_once(' ') {
        Some((code, _)) if code.starts_with('-') => code.to_owned(),
        _ => text,
    };
    lines.take_while(|text| text != END).map(shorten).collect()
}

/// Returns the oldest version with which a line is compared, and the rest of the line.
fn split_version(line: &str) -> ([u32; 2], &str) {
    let parse = || {
        let (version, rest) = line.split_once(": ")?;
        let (major, minor) = version.split_once('.')?;
        Some(([major.parse().ok()?, minor.parse().ok()?], rest))
    };
    parse().unwrap_or(([7, 0], line))
}

fn compare(transcript: &str, node_count: u16) {
    let data = TempDir::new();
    let temp = TempDir::new();
    let references = start_references(&temp);
    if references.is_empty() {
        return;
    }
    let cluster = Cluster::start_small(&data.path, node_count);
    for (node, database, version) in [(1, 0, 2), (2, 0, 3), (1, 1, 3), (2, 2, 2), (3, 2, 3)] {
        let connect = |port| {
            let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            let mut stream = BufReader::new(stream);
            exchange(&mut stream, &format!("FLUSHALL\r\nSELECT {database}\r\nHELLO {version}"));
            stream
        };
        let mut own = connect(cluster.port_of(node_count.min(node)));
        let mut others: Vec<_> = references.iter().map(|it| connect(it.port)).collect();
        let mut differences = String::new();
        for line in transcript.lines().filter(|line| !line.is_empty()) {
            // `;;` separates commands that are sent together.
            let line = line.replace(" ;; ", "\r\n").replace("$DATABASE", &database.to_string());
            let (since, line) = split_version(&line);
            let output = exchange(&mut own, line);
            for (stream, reference) in others.iter_mut().zip(&references) {
                let expected = exchange(stream, line);
                if since <= reference.version && output != expected {
                    let peer = reference.program;
                    differences += &format!("{line}\n  {output:?}\n  {expected:?} ({peer})\n");
                }
            }
        }
        assert!(differences.is_empty(), "database {database}, RESP{version}:\n{differences}");
    }
}

#[test]
#[ignore = "ci"]
fn scripts_reply_as_in_redis() {
    compare(include_str!("scripts.txt"), 3);
}

/// A push message may follow the replies to commands that have started. `WAIT` delays the next one.
#[test]
#[ignore = "ci"]
fn messages_notifications_and_invalidations_are_those_of_redis() {
    compare(include_str!("pushes.txt"), 1);
}

#[test]
#[ignore = "ci"]
fn patterns_filters_and_encodings_are_those_of_redis() {
    compare(include_str!("encodings.txt"), 3);
}
