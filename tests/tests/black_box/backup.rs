//! Tests of `snapshot create`, `verify` and `restore`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use crate::binary::{
    CommandResult, TempDir, command, evenkeel, incompressible, run, run_with_input,
};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::crash::StopOnDrop;
use crate::resp::{Reply, Resp};
use crate::serve::{serve, wait_until_serving};

/// Number of keys that each writer cycles through. They all belong to one shard.
const KEYS_PER_WRITER: u64 = 100;
const WRITER_COUNT: usize = 3;

/// A thread that writes the numbers 1, 2, 3, … to its keys in turn.
struct Writer {
    /// Every write up to this number was acknowledged or has an unknown outcome.
    settled: Arc<AtomicU64>,
    thread: JoinHandle<Written>,
}

struct Written {
    /// The last number sent.
    sent: u64,
    /// The numbers whose outcome is unknown.
    unknown: Vec<u64>,
}

struct Writers {
    stop: StopOnDrop,
    all: Vec<Writer>,
}

impl Writers {
    fn start(ports: &[u16]) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let all = (0..WRITER_COUNT).map(|writer| {
            let settled = Arc::new(AtomicU64::new(0));
            let ports = ports.to_vec();
            let stop = Arc::clone(&stop);
            let shared = Arc::clone(&settled);
            let thread = thread::spawn(move || write_until(writer, &ports, &stop, &shared));
            Writer { settled, thread }
        });
        let all = all.collect();
        Writers { stop: StopOnDrop(stop), all }
    }

    fn settled(&self) -> Vec<u64> {
        self.all.iter().map(|writer| writer.settled.load(Ordering::SeqCst)).collect()
    }

    fn stop(self) -> Vec<Written> {
        drop(self.stop);
        self.all.into_iter().map(|writer| writer.thread.join().unwrap()).collect()
    }
}

fn key_of(writer: usize, number: u64) -> String {
    format!("{{writer-{writer}}}:{}", number % KEYS_PER_WRITER)
}

fn write_until(writer: usize, ports: &[u16], stop: &AtomicBool, settled: &AtomicU64) -> Written {
    let mut written = Written { sent: 0, unknown: Vec::new() };
    let mut ports = ports.iter().cycle().skip(writer);
    let mut connection = None;
    while !stop.load(Ordering::SeqCst) {
        let Some(resp) = &mut connection else {
            connection = Resp::connect(*ports.next().unwrap()).ok();
            continue;
        };
        let number = written.sent + 1;
        written.sent = number;
        let key = key_of(writer, number);
        let value = number.to_string();
        match resp.call(&[b"SET", key.as_bytes(), value.as_bytes()]) {
            Ok(Reply::Simple(text)) if text == "OK" => (),
            Ok(_) => written.unknown.push(number),
            Err(_) => {
                written.unknown.push(number);
                connection = None;
            }
        }
        settled.store(number, Ordering::SeqCst);
    }
    written
}

/// Checks that a writer's keys reflect a prefix of its writes, including every write that was
/// acknowledged before the backup began.
fn check_prefix(resp: &mut Resp, writer: usize, settled: u64, written: &Written) {
    let mut found = BTreeMap::new();
    let reads = (0..KEYS_PER_WRITER).map(|key_index| format!("GET {}", key_of(writer, key_index)));
    for (key_index, reply) in (0..).zip(resp.ask_all(reads)) {
        match reply {
            Reply::Bulk(bytes) => {
                let number: u64 = String::from_utf8(bytes).unwrap().parse().unwrap();
                assert_eq!(number % KEYS_PER_WRITER, key_index, "the value belongs to another key");
                found.insert(key_index, number);
            }
            other => assert_eq!(other, Reply::Null),
        }
    }
    let last = *found.values().max().expect("at least one key exists");
    let is_unknown = |number: u64| written.unknown.contains(&number);
    let missing: Vec<u64> = (last + 1..=settled).filter(|number| !is_unknown(*number)).collect();
    assert!(missing.is_empty(), "acknowledged before the backup began: {missing:?}");
    assert!(last <= written.sent, "{last} was never written");
    for (key_index, number) in found {
        // Expect the latest write to this key up to `last`, skipping writes with unknown outcome.
        let mut expected = last - (last + KEYS_PER_WRITER - key_index) % KEYS_PER_WRITER;
        while number < expected && is_unknown(expected) {
            expected -= KEYS_PER_WRITER;
        }
        assert_eq!(number, expected, "key {key_index} of writer {writer}, as of {last}");
    }
}

fn address(cluster: &Cluster, node: u16) -> String {
    format!("127.0.0.1:{}", cluster.port_of(node))
}

fn create(cluster: &Cluster, node: u16, file: &Path) -> CommandResult {
    let address = address(cluster, node);
    let file = file.to_str().unwrap();
    run(&["snapshot", "create", "--to", file, "--address", &address, "--output", "json"])
}

fn restore(cluster: &Cluster, file: &Path, more: &[&str]) -> CommandResult {
    let address = address(cluster, 1);
    let file = file.to_str().unwrap();
    let mut words = vec!["snapshot", "restore", file, "--address", &address, "--output", "json"];
    words.extend(more);
    run(&words)
}

fn json(result: &CommandResult) -> serde_json::Value {
    assert_eq!(result.code, Some(0), "{}", result.err);
    serde_json::from_slice(&result.out).unwrap()
}

/// Returns a 16 kB value. Together these values exceed the memory budget.
fn large(number: u64) -> Vec<u8> {
    incompressible(number, 16_000)
}

const LARGE_COUNT: u64 = 600;
/// Holds less than a third of the large values.
const SMALL_MEMORY: &str = "keyspaces.default.memory_max=3 MiB";

fn fill(resp: &mut Resp, count: u64) {
    let set = |number| vec![b"SET".to_vec(), format!("large:{number}").into(), large(number)];
    for reply in resp.call_all((0..count).map(set)) {
        assert_eq!(reply, Reply::Simple("OK".to_owned()));
    }
}

fn check_large(resp: &mut Resp) {
    let replies = resp.ask_all((0..LARGE_COUNT).map(|number| format!("GET large:{number}")));
    for (number, found) in (0..).zip(replies) {
        assert!(found == Reply::Bulk(large(number)), "large:{number} has the wrong value");
    }
}

fn wait_for_writers(writers: &Writers) {
    wait_until("every writer has written all its keys twice", || {
        writers.settled().iter().all(|settled| *settled > 2 * KEYS_PER_WRITER)
    });
}

#[test]
#[ignore = "ci"]
fn a_backup_taken_under_load_restores_into_another_cluster() {
    // The backup must contain every write acknowledged before it began, each shard must be a
    // point-in-time snapshot, and keys, values and expiry times must be preserved. It is restored
    // into a cluster with different node and shard counts.
    let temp = TempDir::new();
    let file = temp.path.join("night.backup");
    let cluster = Cluster::start_with(&temp.path.join("old"), 3, &["--set", SMALL_MEMORY]);
    let mut resp = cluster.connect(1);
    fill(&mut resp, LARGE_COUNT);
    let binary_pairs: [(&[u8], &[u8]); 3] =
        [(b"line\nfeed\0", b"\r\n\0\xff"), (b"empty", b""), (&[0xff; 300], b"$-1\r\n")];
    for (key, value) in binary_pairs {
        resp.call(&[b"SET", key, value]).unwrap();
    }
    resp.ask("SET soon 1 PX 1");
    resp.ask("SET later 1 EX 5000");
    let deadline = resp.ask("PEXPIRETIME later");
    resp.ask("SELECT 1");
    resp.ask("SET cached 1");
    resp.ask("SELECT 0");
    let ports: Vec<u16> = (1..=3).map(|node| cluster.port_of(node)).collect();
    let writers = Writers::start(&ports);
    wait_for_writers(&writers);

    let settled = writers.settled();
    let report = json(&create(&cluster, 2, &file));
    let written = writers.stop();
    assert_eq!(report["shards"].as_array().unwrap().len(), 64 + 15, "with those of the databases");
    let least = LARGE_COUNT + 3 + 1 + WRITER_COUNT as u64 * KEYS_PER_WRITER;
    assert_eq!(report["keys"], least, "expired keys and the `cache` keyspace are excluded");
    assert_eq!(report["keys_volatile"], 1);
    assert!(report["entry_bytes"].as_u64().unwrap() > LARGE_COUNT * 16_000);
    let info = resp.ask("INFO");
    assert!(
        matches!(info, Reply::Bulk(text) if text.windows(18).any(|it| it == b"snapshots_held:0\r\n"))
    );
    let verified = json(&run(&["snapshot", "verify", file.to_str().unwrap(), "--output", "json"]));
    assert_eq!(verified, report, "`verify` and `create` report the same contents");
    let entry_count = fs::read_dir(&temp.path).unwrap().count();
    assert_eq!(cluster.stop().code(), Some(0));
    assert_eq!(entry_count, 3, "expected the backup, the cluster directory and its stderr file");

    let other = ["--set", "cluster.shards=5"];
    let cluster = Cluster::start_with(&temp.path.join("new"), 1, &other);
    let report = json(&restore(&cluster, &file, &[]));
    assert_eq!((&report["restored"], &report["refused"]), (&least.into(), &0.into()));
    let mut resp = cluster.connect(1);
    check_large(&mut resp);
    for (key, value) in binary_pairs {
        assert_eq!(resp.call(&[b"GET", key]).unwrap(), Reply::Bulk(value.to_vec()));
    }
    assert_eq!(resp.ask("PEXPIRETIME later"), deadline);
    assert_eq!(resp.ask("DBSIZE"), Reply::Integer(least as i64));
    for (writer, (settled, written)) in settled.iter().zip(&written).enumerate() {
        assert!(written.unknown.is_empty());
        check_prefix(&mut resp, writer, *settled, written);
    }
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn backup_and_restore_survive_a_leader_failure() {
    // The node that the backup is connected to is killed midway. Its shards must be fetched from
    // their new leaders.
    let temp = TempDir::new();
    let file = temp.path.join("night.backup");
    let cluster = Cluster::start_with(&temp.path.join("old"), 3, &["--set", SMALL_MEMORY]);
    fill(&mut cluster.connect(1), LARGE_COUNT);
    let ports: Vec<u16> = (1..=2).map(|node| cluster.port_of(node)).collect();
    let writers = Writers::start(&ports);
    wait_for_writers(&writers);

    let settled = writers.settled();
    let backup = command()
        .args(["snapshot", "create", "--address", &address(&cluster, 3), "--to"])
        .arg(&file)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until("some shards are in the file", || {
        let files = fs::read_dir(&temp.path).unwrap().flatten();
        let mut parts = files.filter(|file| file.file_name().to_string_lossy().contains(".part-"));
        parts.any(|part| part.metadata().is_ok_and(|part| part.len() > 1 << 20))
    });
    cluster.kill_node(3);
    assert!(!file.exists(), "the backup finished before the kill");
    let output = backup.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{stderr}");
    let written = writers.stop();
    let is_part = |file: fs::DirEntry| file.file_name().to_string_lossy().contains(".part-");
    assert!(!fs::read_dir(&temp.path).unwrap().flatten().any(is_part));
    drop(cluster);

    // A restore must also survive a node failure, here in redirect mode.
    let cluster = restore_while_a_node_dies(&temp, &file);
    let mut resp = cluster.connect(1);
    check_large(&mut resp);
    for (writer, (settled, written)) in settled.iter().zip(&written).enumerate() {
        check_prefix(&mut resp, writer, *settled, written);
    }
    assert_eq!(cluster.stop().code(), Some(0));
}

fn restore_while_a_node_dies(temp: &TempDir, file: &Path) -> Cluster {
    let dir = temp.path.join("new");
    let cluster = Cluster::start_with(&dir, 3, &["--mode", "redirect"]);
    let restore_process = command()
        .args(["snapshot", "restore", "--output", "json", "--address", &address(&cluster, 3)])
        .arg(file)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // In redirect mode, each node counts only the shards it leads.
    let mut nodes: Vec<Resp> = (1..=3).map(|node| cluster.connect(node)).collect();
    let count = |resp: &mut Resp| match resp.ask("DBSIZE") {
        Reply::Integer(count) => count,
        _ => 0,
    };
    wait_until("some keys are restored", || 20 < nodes.iter_mut().map(count).sum::<i64>());
    cluster.kill_node(3);
    let output = restore_process.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&report["refused"], &report["restored"]), (&0.into(), &report["keys"]));
    drop(cluster);
    // Restart in proxy mode, so that any node serves all keys.
    Cluster::start(&dir, 3)
}

#[test]
#[ignore = "ci"]
fn restoring_into_a_non_empty_cluster_requires_merge_or_replace() {
    let temp = TempDir::new();
    let file = temp.path.join("small.backup");
    let cluster = Cluster::start(&temp.path.join("cluster"), 1);
    let mut resp = cluster.connect(1);
    for (key, value) in [("a", "old"), ("b", "old")] {
        resp.ask(&format!("SET {key} {value}"));
    }
    resp.ask("SET short 1 PX 1500");
    assert_eq!(json(&create(&cluster, 1, &file))["keys"], 3);
    let again = create(&cluster, 1, &file);
    assert_eq!(again.code, Some(2), "{}", again.err);
    assert!(again.err.contains("already exists"), "{}", again.err);
    wait_until("a key has expired", || resp.ask("GET short") == Reply::Null);

    resp.ask("SET a new EX 100");
    resp.ask("DEL b");
    resp.ask("SET c new");
    let refused = restore(&cluster, &file, &[]);
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    assert!(refused.err.contains("nothing was written"), "{}", refused.err);
    assert_eq!(restore(&cluster, &file, &["--merge", "--replace"]).code, Some(2));
    assert_eq!(resp.ask("GET b"), Reply::Null);

    let mut values = || ["a", "b", "c"].map(|key| resp.ask(&format!("GET {key}")));
    let text = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
    let report = json(&restore(&cluster, &file, &["--merge"]));
    assert_eq!([&report["restored"], &report["kept"], &report["expired"]], [1, 1, 1]);
    assert_eq!(values(), [text("new"), text("old"), text("new")]);
    for _ in 0..2 {
        let report = json(&restore(&cluster, &file, &["--replace"]));
        assert_eq!([&report["restored"], &report["kept"], &report["expired"]], [2, 0, 1]);
        assert_eq!(values(), [text("old"), text("old"), text("new")]);
    }
    assert_eq!(resp.ask("TTL a"), Reply::Integer(-1), "`--replace` also restores the expiry");

    // `--force` overwrites an existing file. The rate is 2⁶⁴ bytes per second, to test for
    // overflow.
    let words = ["snapshot", "create", "--rate=17592186044416", "--force", "--to"];
    let mut words: Vec<&str> = words.to_vec();
    let address = address(&cluster, 1);
    words.extend([file.to_str().unwrap(), "--address", &address]);
    assert_eq!(run(&words).code, Some(0));
    assert_eq!(json(&run(&["snapshot", "verify", words[5], "--output", "json"]))["keys"], 3);
    assert_eq!(cluster.stop().code(), Some(0));
}

/// In redirect mode, a node without a quorum leads no shards and so finds no keys. A restore must
/// not take that for an empty cluster.
#[test]
#[ignore = "ci"]
fn a_cluster_without_leaders_is_not_empty() {
    let temp = TempDir::new();
    let file = temp.path.join("old.backup");
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &["--mode", "redirect"]);
    assert_eq!(run(&["set", "a", "old", "--address", &address(&cluster, 1)]).code, Some(0));
    assert_eq!(json(&create(&cluster, 1, &file))["keys"], 1);
    [2, 3].into_iter().for_each(|node| cluster.kill_node(node));
    wait_until("DBSIZE fails", || matches!(cluster.connect(1).ask("DBSIZE"), Reply::Error(_)));
    let result = restore(&cluster, &file, &["--timeout-s", "1"]);
    assert_eq!(result.code, Some(69), "{}", result.err);
    assert!(
        !result.err.contains("have been restored"),
        "the restore started writing: {}",
        result.err
    );
    let result = run(&["scan", "--address", &address(&cluster, 1), "--timeout-ms", "1000"]);
    assert_eq!(result.code, Some(69), "`scan` must fail too: {}", result.err);
}

#[test]
#[ignore = "ci"]
fn backups_of_a_single_node_handle_pipes_and_failures() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 1);
    for check in [
        a_restore_writes_only_to_the_target_cluster,
        a_damaged_backup_is_refused_before_anything_is_written,
        a_full_disk_or_missing_directory_leaves_no_partial_backup,
        a_backup_passes_through_pipes,
    ] {
        check(&cluster);
        assert_eq!(cluster.connect(1).ask("FLUSHALL"), Reply::Simple("OK".to_owned()));
    }
    assert_eq!(cluster.stop().code(), Some(0));
}

/// The target node advertises the client address of a different cluster, as can happen behind a
/// tunnel, and drops the restore's connection. The restore must not write to the other cluster.
fn a_restore_writes_only_to_the_target_cluster(other: &Cluster) {
    let temp = TempDir::new();
    let port = free_ports(1);
    let file = temp.path.join("large.backup");
    fill(&mut other.connect(1), 100);
    json(&create(other, 1, &file));
    other.connect(1).ask("FLUSHALL");
    let peer = port + 10_000;
    let client = address(other, 1);
    let nodes = format!("[{{name: node-1, peer: '127.0.0.1:{peer}', client: '{client}'}}]");
    // A value above `limits.bulk_max` makes the node close the connection.
    let settings = [("EVENKEEL_CLUSTER_NODES", &nodes[..]), ("EVENKEEL_LIMITS_BULK_MAX", "4 KiB")];
    let mut named = serve(&temp, port, &settings);
    wait_until_serving(port);
    let address = format!("--address=127.0.0.1:{port}");
    let result = run(&[
        "snapshot",
        "restore",
        file.to_str().unwrap(),
        &address,
        "--replace",
        "--timeout-s=2",
    ]);
    named.kill().unwrap();
    named.wait().unwrap();
    assert_eq!(other.connect(1).ask("DBSIZE"), Reply::Integer(0));
    assert_eq!(result.code, Some(69), "{}", result.err);
}

fn a_damaged_backup_is_refused_before_anything_is_written(cluster: &Cluster) {
    // Each kind of corruption must be rejected with its byte offset.
    let temp = TempDir::new();
    let good = temp.path.join("good.backup");
    let mut resp = cluster.connect(1);
    (0..50).for_each(|number| drop(resp.ask(&format!("SET key:{number} value"))));
    json(&create(cluster, 1, &good));
    resp.ask("FLUSHALL");
    let intact = fs::read(&good).unwrap();
    let offset = intact.windows(5).position(|bytes| bytes == b"value").unwrap();
    let mut flipped = intact.clone();
    flipped[offset] ^= 1;
    for (name, bytes, expected) in [
        ("flipped", &flipped[..], "checksum does not match"),
        ("short", &intact[..intact.len() - 1], "the backup is truncated"),
        ("long", &[&intact[..], b"x"].concat()[..], "unexpected data after the end"),
        ("empty", b"", "this is not a backup"),
        ("other", b"REDIS0011 and more", "this is not a backup"),
    ] {
        let file = temp.path.join(name);
        fs::write(&file, bytes).unwrap();
        for result in
            [run(&["snapshot", "verify", file.to_str().unwrap()]), restore(cluster, &file, &[])]
        {
            assert_eq!(result.code, Some(1), "{name}: {}", result.err);
            assert!(result.err.contains(expected), "{name}: {}", result.err);
            assert!(result.err.contains("at byte "), "{name}: {}", result.err);
        }
    }
    assert_eq!(resp.ask("DBSIZE"), Reply::Integer(0));
    for path in [temp.path.join("none"), temp.path.clone()] {
        assert_eq!(run(&["snapshot", "verify", path.to_str().unwrap()]).code, Some(2));
    }
}

fn a_full_disk_or_missing_directory_leaves_no_partial_backup(cluster: &Cluster) {
    // A file size limit stands in for a full disk.
    let temp = TempDir::new();
    fill(&mut cluster.connect(1), 100);
    let nowhere = temp.path.join("nowhere").join("night.backup");
    let result = create(cluster, 1, &nowhere);
    assert_eq!(result.code, Some(70), "{}", result.err);
    assert!(result.err.contains("must exist and be writable"), "{}", result.err);

    let kept = temp.path.join("kept");
    fs::create_dir(&kept).unwrap();
    let file = kept.join("night.backup");
    let limited = |file: &Path| -> (Option<i32>, String) {
        let words = "trap '' XFSZ; ulimit -f 512; exec \"$0\" \"$@\"";
        let output = std::process::Command::new("sh")
            .args(["-c", words])
            .arg(evenkeel())
            .args(["snapshot", "create", "--force", "--address", &address(cluster, 1), "--to"])
            .arg(file)
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, stderr) = limited(&file);
    assert_eq!(code, Some(70), "{stderr}");
    assert!(stderr.contains("cannot write the backup"), "{stderr}");
    let names = || -> Vec<PathBuf> {
        fs::read_dir(&kept).unwrap().map(|entry| entry.unwrap().path()).collect()
    };
    assert!(names().is_empty(), "{:?}", names());

    // A failed backup must leave the existing file unchanged.
    json(&create(cluster, 1, &file));
    let before = fs::read(&file).unwrap();
    assert_eq!(limited(&file).0, Some(70));
    assert!(names().iter().eq([&file]), "{:?}", names());
    assert!(fs::read(&file).unwrap() == before, "the previous backup was modified");
    let result = run(&["snapshot", "create", "--address", "127.0.0.1:1", "--timeout-s", "1"]);
    assert_eq!(result.code, Some(69), "{}", result.err);
}

fn a_backup_passes_through_pipes(cluster: &Cluster) {
    let mut resp = cluster.connect(1);
    for number in 0..100 {
        resp.ask(&format!("SET key-{number} value-{number}"));
    }
    let address = format!("localhost:{}", cluster.port);
    let created = run(&["snapshot", "create", "--to", "-", "--address", &address]);
    assert!(created.code == Some(0) && created.err.contains("100 keys"), "{}", created.err);
    let backup = created.out;
    let verify = |input| run_with_input(&["snapshot", "verify", "-"], input).code;
    assert_eq!([verify(&backup), verify(&backup[..backup.len() - 1])], [Some(0), Some(1)]);

    resp.ask("FLUSHALL");
    let restore =
        |input| run_with_input(&["snapshot", "restore", "-", "--address", &address], input);
    assert_eq!(restore(&backup[..backup.len() - 1]).code, Some(1));
    assert_eq!(resp.ask("DBSIZE"), Reply::Integer(0));
    assert_eq!(restore(&backup).code, Some(0));
    assert_eq!(resp.ask("DBSIZE"), Reply::Integer(100));
    assert_eq!(resp.ask("GET key-7"), Reply::Bulk(b"value-7".to_vec()));

    let (reader, closed_pipe) = std::io::pipe().unwrap();
    drop(reader);
    let mut create = command();
    create.args(["snapshot", "create", "--to", "-", "--address", &address]).stdout(closed_pipe);
    assert_eq!(create.output().unwrap().status.code(), Some(70));
}
