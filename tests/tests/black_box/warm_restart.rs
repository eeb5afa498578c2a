//! A clean stop saves the in-memory keyspaces, and only the next start of that data directory uses them.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use crate::binary::{Process, TempDir, any_file_contains, evenkeel, incompressible, run, signal};
use crate::bulk_work::member;
use crate::cluster::{Cluster, SMALL_CLUSTER, SPREAD_CACHE, free_ports};
use crate::resp::{Reply, Resp, check, words};
use crate::serve::{serve, wait_until_serving};
use crate::upgrade::restart;

const KEY_COUNT: u64 = 200;
/// Together, the values take several blocks of the file.
const VALUE_SIZE: usize = 10_000;
const HOT_COUNT: u64 = 20;

/// A single node, whose keys are in `cache`.
struct Node {
    temp: TempDir,
    port: u16,
    running: Option<(Process, Resp)>,
}

impl Node {
    fn new() -> Node {
        Node { temp: TempDir::new(), port: free_ports(1), running: None }
    }

    fn start(&mut self, settings: &[(&str, &str)]) {
        fs::remove_file(self.temp.path.join("log")).ok();
        let settings = [settings, &[("EVENKEEL_CLUSTER_SHARDS", "1")]].concat();
        let process = serve(&self.temp, self.port, &settings);
        wait_until_serving(self.port);
        let mut resp = Resp::connect(self.port).unwrap();
        check(&mut resp, "SELECT 1", "OK");
        self.running = Some((process, resp));
    }

    fn stop(&mut self, name: &str) {
        let (mut process, _) = self.running.take().unwrap();
        signal(process.id(), name);
        assert_eq!(process.wait().unwrap().success(), name == "TERM");
    }

    fn resp(&mut self) -> &mut Resp {
        &mut self.running.as_mut().unwrap().1
    }

    /// Writes all keys, and reads the first `HOT_COUNT`.
    fn fill(&mut self) {
        let set = |key: u64| {
            vec![b"SET".to_vec(), format!("secret{key}").into(), incompressible(key, VALUE_SIZE)]
        };
        self.resp().call_all((0..KEY_COUNT).map(set));
        assert_eq!(self.count(HOT_COUNT), HOT_COUNT);
    }

    /// Counts the first keys that have their value. The others must be absent.
    fn count(&mut self, count: u64) -> u64 {
        let replies = self.resp().ask_all((0..count).map(|key| format!("GET secret{key}")));
        let found = (0..).zip(replies).filter(|(_, reply)| *reply != Reply::Null);
        let is_right = |(key, reply): &(u64, Reply)| {
            assert!(*reply == Reply::Bulk(incompressible(*key, VALUE_SIZE)), "secret{key}");
        };
        found.inspect(is_right).count() as u64
    }

    fn file(&self) -> PathBuf {
        self.temp.path.join("data/saved-keys")
    }

    /// Checks that the latest process has logged exactly one warning about saved keys.
    fn assert_warning(&self, text: &str) {
        let log = fs::read_to_string(self.temp.path.join("log")).unwrap();
        let found =
            Vec::from_iter(log.lines().filter(|it| it.contains("WARN") && it.contains("save")));
        assert!(matches!(found[..], [line] if line.contains(text)), "{text}: {log}");
    }
}

#[test]
#[ignore = "ci"]
fn ctrl_c_and_up_keep_every_type_and_ttl_in_shared_and_in_a_new_local_keyspace() {
    let values = [
        ("SET string", "GET string"),
        ("APPEND long", "GET long"),
        ("RPUSH list", "LRANGE list 0 -1"),
        ("SADD set", "SORT set ALPHA"),
        ("ZADD sorted 1", "ZRANGE sorted 0 -1"),
        ("XADD stream * field", "XRANGE stream - +"),
        ("PFADD visitors", "PFCOUNT visitors"),
        ("HSET hash field", "HPEXPIRETIME hash FIELDS 1 field"),
        ("SETEX timed 86400", "PEXPIRETIME timed"),
    ];
    for nodes in [1, 3] {
        let temp = TempDir::new();
        let arguments = [&SMALL_CLUSTER[..], &["--keyspace", "shared", SPREAD_CACHE]].concat();
        let start = || Cluster::start_with(&temp.path.join("cluster"), nodes, &arguments);
        let read_all = |resp: &mut Resp| {
            let keys = resp.ask_all((0..KEY_COUNT).map(|key| format!("GET {key}")));
            (values.map(|(_, read)| resp.ask(read)), keys)
        };
        let cluster = start();
        let mut resp = cluster.connect(1);
        check(&mut resp, "EVENKEEL KEYSPACE CREATE pages REPLICATION local", "OK");
        let before = ["shared", "pages"].map(|keyspace| {
            check(&mut resp, &format!("SELECT {keyspace}"), "OK");
            for (write, _) in values {
                resp.ask_all((0..60).map(|number| format!("{write} {}", member(number))));
            }
            check(&mut resp, "HEXPIRE hash 86400 FIELDS 1 field", "Integer(1)");
            resp.ask_all((0..KEY_COUNT).map(|key| format!("SET {key} value-{key}")));
            check(&mut resp, "SET brief 1 PX 1", "OK");
            read_all(&mut resp)
        });
        assert!(!before[0].1.contains(&Reply::Null));
        assert!(cluster.stop_by("INT").success());

        let cluster = start();
        let mut resp = cluster.connect(1);
        for (keyspace, before) in ["shared", "pages"].into_iter().zip(before) {
            check(&mut resp, &format!("SELECT {keyspace}"), "OK");
            assert!(read_all(&mut resp) == before, "{keyspace} on {nodes} nodes");
            check(&mut resp, "EXISTS brief", "Integer(0)");
            check(&mut resp, "RPUSH list more", "Integer(61)");
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_damaged_copied_or_used_file_gives_a_colder_start_and_one_warning() {
    let mut node = Node::new();
    node.start(&[]);
    node.fill();
    node.stop("TERM");
    let file = fs::File::options().write(true).open(node.file()).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    node.start(&[]);
    node.assert_warning("the file ends early");
    assert!(words(node.resp().ask("INFO evenkeel")).contains("warm_start_complete:0"));
    assert_eq!(node.count(HOT_COUNT), HOT_COUNT, "the keys that were read come first");
    assert!((HOT_COUNT + 1..KEY_COUNT).contains(&node.count(KEY_COUNT)));

    node.fill();
    node.stop("TERM");
    let other = node.temp.path.join("other");
    fs::copy(node.file(), &other).unwrap();
    fs::rename(&other, node.file()).unwrap();
    node.start(&[]);
    node.assert_warning("the file is a copy");
    assert_eq!(node.count(KEY_COUNT), 0);

    // An earlier release, which a rollback runs, leaves the file in place.
    node.fill();
    node.stop("TERM");
    fs::hard_link(node.file(), &other).unwrap();
    node.start(&[]);
    assert_eq!(node.count(KEY_COUNT), KEY_COUNT);
    assert!(!node.file().exists());
    node.stop("KILL");
    fs::rename(&other, node.file()).unwrap();
    node.start(&[]);
    node.assert_warning("opened after the file was written");
    assert_eq!(node.count(KEY_COUNT), 0);
}

#[test]
#[ignore = "ci"]
fn saved_keys_are_encrypted_outlast_a_failed_start_and_obey_the_settings() {
    let mut node = Node::new();
    let key = node.temp.path.join("root.key").to_str().unwrap().to_owned();
    assert_eq!(run(&["key", "new", &key]).code, Some(0));
    let key = ("EVENKEEL_STORAGE_ENCRYPTION_KEY_FILE", &key[..]);
    node.start(&[key]);
    node.fill();
    node.stop("TERM");
    assert!(node.file().exists() && !any_file_contains(&node.temp.path.join("data"), "secret"));

    let occupied = TcpListener::bind(("127.0.0.1", node.port)).unwrap();
    let mut failed = serve(&node.temp, node.port, &[key, ("EVENKEEL_CLUSTER_SHARDS", "1")]);
    assert!(!failed.wait().unwrap().success());
    drop(occupied);
    node.start(&[key, ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "1 MiB")]);
    assert_eq!(node.count(HOT_COUNT), HOT_COUNT, "a lower budget keeps the keys that were read");
    node.stop("TERM");

    node.start(&[key, ("EVENKEEL_NODE_WARM_RESTART", "false")]);
    assert_eq!(node.count(KEY_COUNT), 0);
    node.fill();
    node.stop("TERM");
    assert!(!node.file().exists());
}

#[test]
#[ignore = "ci"]
fn starts_that_end_while_they_load_keep_the_saved_keys_and_status_shows_the_load() {
    const COUNT: i64 = 60_000;
    let mut node = Node::new();
    node.start(&[]);
    let pairs = |first: i64| String::from_iter((first..first + 500).map(|it| format!(" k{it} v")));
    node.resp().ask_all((0..COUNT).step_by(500).map(|first| format!("MSET{}", pairs(first))));
    node.stop("TERM");

    for name in ["TERM", "KILL", "TERM"] {
        let mut process = serve(&node.temp, node.port, &[("EVENKEEL_CLUSTER_SHARDS", "1")]);
        let is_loading = || {
            let open = fs::read_dir(format!("/proc/{}/fd", process.id())).unwrap().flatten();
            open.flat_map(|it| fs::read_link(it.path())).any(|it| it.ends_with("saved-keys"))
        };
        while !is_loading() && node.file().exists() {}
        // A stopped process cannot finish its start before the signal. If it has, a kill is a crash.
        signal(process.id(), "STOP");
        signal(process.id(), if node.file().exists() { name } else { "TERM" });
        signal(process.id(), "CONT");
        process.wait().unwrap();
    }

    node.start(&[]);
    assert_eq!(node.resp().ask("DBSIZE"), Reply::Integer(COUNT));
    let status = run(&["status", "--address", &format!("127.0.0.1:{}", node.port)]);
    let status = String::from_utf8_lossy(&status.out);
    let row = status.lines().skip_while(|line| !line.starts_with("warm start")).nth(1);
    let row = Vec::from_iter(row.expect("status has the table").split_whitespace().skip(1));
    assert!(matches!(row[..], ["60000", "60000", _, "s", _, "s", "complete"]), "{status}");
}

#[test]
#[ignore = "ci"]
fn a_node_does_not_wait_to_hand_over_groups_that_have_no_other_voter() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    let create = "EVENKEEL KEYSPACE CREATE carts REPLICATION multi-master SHARDS 1";
    check(&mut cluster.connect(1), create, "OK");
    check(&mut crate::pipelines::connect(&cluster, 2, "carts"), "SET cart 1", "OK");

    let _node = restart(&cluster, 2, evenkeel());
    let log = fs::read_to_string(cluster.config_of(2).with_file_name("log")).unwrap();
    assert!(log.contains("handed over all shards"), "{log}");
}
