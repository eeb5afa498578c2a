//! Tests of detecting and repairing disk corruption on a running node.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;

use crate::binary::{TempDir, command, incompressible, run};
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp};

const VALUES: u64 = 1_500;
const VALUE_SIZE: usize = 4_000;
const BLOCK: usize = 4096;
/// A memory budget so small that almost all values are read from disk.
const SMALL: [&str; 2] = ["--set", "keyspaces.default.memory_max=1 MiB"];

fn value(number: u64) -> Vec<u8> {
    incompressible(number, VALUE_SIZE)
}

/// Reads all values from node 2. `READONLY` makes it use its own disk instead of the leader's.
fn check(cluster: &Cluster) {
    let mut resp = cluster.connect(2);
    assert_eq!(resp.call(&[b"READONLY"]).unwrap(), Reply::Simple("OK".to_owned()));
    for number in 0..VALUES {
        let reply = resp.call(&[b"GET", format!("key-{number}").as_bytes()]).unwrap();
        assert!(reply == Reply::Bulk(value(number)), "key-{number} is {reply:?}");
    }
}

/// Flips a bit in every `step`th non-empty block of the log, and returns the number of blocks
/// changed. Use an odd step: two-block chunks end in padding, where a flipped bit has no effect.
fn corrupt(data: &Path, step: usize) -> usize {
    let paths = fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
    let logs = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.map(|path| corrupt_blocks(&path, (0..).step_by(step))).sum()
}

/// Flips a bit in each of these blocks of one file, if it exists and is not empty.
fn corrupt_blocks(path: &Path, numbers: impl Iterator<Item = usize>) -> usize {
    let bytes = fs::read(path).unwrap();
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    let mut count = 0;
    for (number, block) in numbers.map_while(|it| Some((it, bytes.chunks(BLOCK).nth(it)?))) {
        if block.iter().any(|&byte| byte != 0) {
            file.write_all_at(&[block[1000] ^ 16], (number * BLOCK + 1000) as u64).unwrap();
            count += 1;
        }
    }
    file.sync_all().unwrap();
    count
}

/// Returns the damaged, repaired and unrepaired counts from a node's row.
fn row(table: &str, node: &str) -> [u64; 3] {
    let line = table.lines().find(|line| line.starts_with(node)).expect(table);
    let words: Vec<&str> = line.split_whitespace().collect();
    [3, 4, 5].map(|word| words[word].parse().expect(table))
}

/// Returns a numeric field of node 2's `INFO`.
fn number_of(cluster: &Cluster, name: &str) -> u64 {
    let info = cluster.connect(2).call(&[b"INFO", b"evenkeel"]).unwrap();
    let Reply::Bulk(info) = info else { panic!("{info:?}") };
    let info = String::from_utf8(info).unwrap();
    let number = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    number.and_then(|number| number.parse().ok()).expect(&info)
}

/// Corruption on one node must be invisible to clients, be repaired from the other replicas, and
/// stay repaired after a restart.
#[test]
#[ignore = "ci"]
fn corrupt_values_are_repaired_from_other_replicas() {
    let temp = TempDir::new();
    let dir = temp.path.join("data");
    let cluster = Cluster::start_with(&dir, 3, &SMALL);
    let mut resp = cluster.connect(1);
    for number in 0..VALUES {
        let set = resp.call(&[b"SET", format!("key-{number}").as_bytes(), &value(number)]);
        assert_eq!(set.unwrap(), Reply::Simple("OK".to_owned()));
    }
    let address = format!("127.0.0.1:{}", cluster.port_of(3));
    let scrub = || run(&["scrub", "--address", &address]);

    let result = scrub();
    let table = String::from_utf8(result.out).unwrap();
    assert_eq!(result.code, Some(0), "{table}{}", result.err);
    for node in ["node-1", "node-2", "node-3"] {
        assert_eq!(row(&table, node), [0, 0, 0], "{table}");
    }

    let data = dir.join("node-2").join("data");
    assert!(100 < corrupt(&data, 11));
    let result = scrub();
    let table = String::from_utf8(result.out).unwrap();
    assert_eq!(result.code, Some(0), "{table}{}", result.err);
    let [damaged, repaired, left] = row(&table, "node-2");
    assert!(50 < damaged && (repaired, left) == (damaged, 0), "{table}");
    assert_eq!(row(&table, "node-1"), [0, 0, 0], "{table}");
    let again = run(&["scrub", "--address", &address, "--node", "node-2", "--output", "json"]);
    let report: serde_json::Value = serde_json::from_slice(&again.out).unwrap();
    assert_eq!(report[0]["node"], "node-2");
    assert_eq!(report[0]["damaged"], 0, "{report}");

    // A read that finds corruption also triggers a background repair of the rest of the segment.
    assert!(100 < corrupt(&data, 9));
    check(&cluster);
    let reads = |cluster: &Cluster| number_of(cluster, "damaged_reads");
    assert!(0 < reads(&cluster));
    assert_eq!(scrub().code, Some(0));

    let port = cluster.port_of(1);
    assert!(cluster.stop().success());
    let cluster = Cluster::start_on(port, &dir, 3, &SMALL);
    check(&cluster);
    assert_eq!(reads(&cluster), 0, "damage remains after the repair");

    let result = run(&["scrub", "--address", &format!("127.0.0.1:{port}"), "--node", "nobody"]);
    assert_eq!(result.code, Some(1));
    assert!(result.err.contains("unknown node `nobody`"), "{}", result.err);
    cluster.stop();
}

/// If both on-disk copies of a spilled key (its record and its index page) are corrupt, the node
/// must log a short error and exit. After a restart it must recover its keys from the other
/// replicas.
#[test]
#[ignore = "ci"]
fn lost_spilled_keys_are_recovered_from_other_replicas() {
    const KEYS: u64 = 15_000;
    let temp = TempDir::new();
    let dir = temp.path.join("data");
    let cluster = Cluster::start_with(&dir, 3, &SMALL);
    let for_all = |resp: &mut Resp, name: &str| -> std::io::Result<Vec<Reply>> {
        let command = |number| {
            let words = [name.into(), incompressible(number, 200), number.to_string().into()];
            words[..if name == "SET" { 3 } else { 2 }].to_vec()
        };
        let commands: Vec<Vec<Vec<u8>>> = (0..KEYS).map(command).collect();
        let replies = commands.chunks(500).map(|some| resp.pipeline(some));
        Ok(replies.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    };
    let own_values = || {
        let mut resp = Resp::connect(cluster.port_of(2))?;
        resp.call(&[b"READONLY"])?;
        for_all(&mut resp, "GET")
    };
    let replies = for_all(&mut cluster.connect(1), "SET").unwrap();
    assert!(replies.iter().all(|reply| *reply == Reply::Simple("OK".to_owned())));
    wait_until("keys are spilled", || KEYS / 3 < number_of(&cluster, "shelved_keys"));

    // Corrupt the first values and the index pages. Spare the last checkpoint, which the node needs
    // to identify its cluster.
    let data = dir.join("node-2").join("data");
    corrupt_blocks(&data.join("segment-00000001.log"), 64..192);
    corrupt_blocks(&data.join("segment-00000002.log"), (1..).step_by(3));
    wait_until("the node exits", || own_values().is_err() && cluster.node_process_id(2).is_none());
    let log = fs::read_to_string(dir.join("node-2").join("log")).unwrap();
    assert!(log.contains("cannot be read from their records or from the index pages"), "{log}");
    assert!(log.lines().count() < 100, "{} lines", log.lines().count());

    let mut serve = command();
    serve.arg("serve").arg("--config").arg(cluster.config_of(2));
    // The node exits when `node` is dropped, even if the test fails.
    serve.arg("--until-stdin-ends").stdin(Stdio::piped());
    let mut node = serve.stdout(Stdio::null()).spawn().unwrap();
    wait_until("it listens", || Resp::connect(cluster.port_of(2)).is_ok());
    wait_until("it is repaired", || {
        ["shards_loading", "shards_in_repair"].map(|name| number_of(&cluster, name)) == [0, 0]
    });
    let forwarded_before = number_of(&cluster, "forwarded");
    let expected = (0..KEYS).map(|number| Reply::Bulk(number.to_string().into()));
    assert!(own_values().unwrap().into_iter().eq(expected));
    assert!(
        number_of(&cluster, "forwarded") - forwarded_before < KEYS / 2,
        "most reads were forwarded"
    );
    node.wait().unwrap();
}

/// Unrepairable corruption must be reported to clients, and by `scrub` with exit code 1.
#[test]
#[ignore = "ci"]
fn unrepairable_corruption_is_reported() {
    let temp = TempDir::new();
    let dir = temp.path.join("data");
    let cluster = Cluster::start_with(&dir, 1, &SMALL);
    let mut resp = cluster.connect(1);
    for number in 0..500 {
        let set = resp.call(&[b"SET", format!("key-{number}").as_bytes(), &value(number)]);
        assert_eq!(set.unwrap(), Reply::Simple("OK".to_owned()));
    }
    corrupt(&dir.join("node-1").join("data"), 11);
    let address = format!("127.0.0.1:{}", cluster.port_of(1));
    let result = run(&["scrub", "--address", &address]);
    assert_eq!(result.code, Some(1), "{}", result.err);
    assert!(result.err.contains("no reachable replica has an intact copy"), "{}", result.err);
    let mut refused = 0;
    for number in 0..500 {
        let key = format!("key-{number}");
        match resp.call(&[b"GET", key.as_bytes()]).unwrap() {
            Reply::Error(text) => {
                assert!(text.contains("the value is damaged on disk"), "{text}");
                resp.call(&[b"DEL", key.as_bytes()]).unwrap();
                refused += 1;
            }
            reply => assert!(reply == Reply::Bulk(value(number)), "{key}"),
        }
    }
    assert!(0 < refused);
    let result = run(&["scrub", "--address", &address]);
    assert_eq!(result.code, Some(0), "{}", result.err);
    cluster.stop();
}
