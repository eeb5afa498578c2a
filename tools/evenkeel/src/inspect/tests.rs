use std::fs;

use evenkeel_engine::disk::open_disk;
use evenkeel_engine::inspect::inspect;
use evenkeel_engine::{Engine, Identity, Options, Record, RecordKind};
use evenkeel_runtime::block_on;
use tempfile::TempDir;

use super::{Summary, identity, stream_name};

/// Creates a cleanly closed data directory whose log has five entries.
fn data_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let identity = Identity { cluster: 7, node: 3, name: "node-3".to_owned() };
    let options = Options { segment_size: 8 << 20, ..Options::default() };
    block_on(async {
        let mut engine =
            Engine::create(open_disk(dir.path()).unwrap(), options, identity).await.unwrap();
        for position in 1..=5 {
            let kind = RecordKind::Entry;
            let payload = b"payload".as_slice();
            let record =
                Record { kind, stream: 9, position, stamp: [1, 1], commit: position - 1, payload };
            engine.append(&record).unwrap();
        }
        engine.close().await.unwrap();
    });
    dir
}

#[test]
fn a_data_directory_is_summarized() {
    let temp = data_dir();
    let dir = temp.path().to_owned();
    let mut summary = Summary { details: Some(String::new()), ..Summary::default() };
    inspect(&dir, &mut |finding| summary.add(finding)).unwrap();
    let text = summary.describe();
    let lines = [
        "node         node-3 (replica 3)",
        "stopped      cleanly",
        "shard 8  5        0       0      35       35         4          1-5",
        "Entry of shard 8, position 5, stamp 1.1, committed to 4, 7 bytes",
    ];
    for line in lines {
        assert!(text.contains(line), "{line:?} is missing in:\n{text}");
    }
    assert!(!text.contains("damage"), "{text}");
}

#[test]
fn the_identity_is_read_from_the_intact_superblock_copy() {
    let temp = data_dir();
    let dir = temp.path().to_owned();
    let cluster = 7;
    let name = "node-3";
    let found = || identity(&dir).map(|found| found.map(|found| (found.cluster, found.name)));
    assert_eq!(found().unwrap(), Some((cluster, name.to_owned())));

    let superblock = dir.join("SUPER");
    let mut bytes = fs::read(&superblock).unwrap();
    bytes[100] ^= 1;
    fs::write(&superblock, &bytes).unwrap();
    assert_eq!(found().unwrap(), Some((cluster, name.to_owned())));
    bytes[4096 + 100] ^= 1;
    fs::write(&superblock, &bytes).unwrap();
    let failure = found().unwrap_err().to_string();
    assert!(
        failure.contains("no copy of its superblock can be read (damaged; damaged)"),
        "{failure}"
    );
    drop(temp);
    assert_eq!(found().unwrap(), None);
}

#[test]
fn a_stream_is_named_after_its_keyspace_and_shard() {
    let names = [0, 1, 3 << 16 | 8].map(stream_name);
    assert_eq!(names, ["map", "shard 0", "keyspace id 3 shard 7"]);
}
