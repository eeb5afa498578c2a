//! Opens the cluster that each release has stored. Its archive has the data directories of three nodes, of which the
//! first was stopped, and the others were killed with a log after their checkpoints. Node 1 is encrypted and has a disk
//! tier. From cluster version 6 on, node 3 has two members.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::stored_data::{PREFIXES, cli, pack, unpack, write_key};
use super::{LATEST, RELEASES, Release, data_set};
use crate::binary::{Process, TempDir, command_of, evenkeel, signal};
use crate::cluster::{LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::node_budget;
use crate::resp::{Reply, Resp, check, words};

const MEMBERS_VERSION: usize = 6;
const RAISING: &str = "raising the cluster version";
/// With `cached_value`, about 200 more than the memory of `cache` holds.
const CACHED_COUNT: usize = 700;
/// The host of the peer addresses in the archives. Opened nodes dial these too, so no other test may listen there.
const ARCHIVED_HOST: &str = "127.77.0.1";

/// Three nodes in `directory`, whose client ports begin at `port`.
struct Nodes<'a> {
    binary: &'a Path,
    directory: &'a Path,
    release: Release,
    peer_host: &'a str,
    port: u16,
}

impl Nodes<'_> {
    fn start(&self) -> [Process; 3] {
        let processes = [1, 2, 3].map(|node| self.start_node(node));
        (1..=3).for_each(|node| self.wait_until_listening(node));
        processes
    }

    fn wait_until_listening(&self, node: u16) {
        wait_until("the node listens", || Resp::connect(self.port + node - 1).is_ok());
    }

    fn start_node(&self, node: u16) -> Process {
        let client = |node: u16| format!("127.0.0.1:{}", self.port + node - 1);
        let peer = |node: u16| format!("{}:{}", self.peer_host, self.port + 10_000 + node - 1);
        let members = [1, 2, 3].map(|node| {
            format!("{{name: node-{node}, peer: '{}', client: '{}'}}", peer(node), client(node))
        });

        let mut settings = vec![
            format!("node.name=node-{node}"),
            format!("node.dir=node-{node}"),
            format!("listen.resp={}", client(node)),
            format!("listen.peer={}", peer(node)),
            format!("cluster.nodes=[{}]", members.join(", ")),
            "cluster.shards=4".to_owned(),
        ];
        let own: &[&str] = match node {
            1 => &[
                "storage.encryption_key_file=key",
                "keyspaces.cache.memory_max=1MiB",
                "keyspaces.cache.disk_max=64MiB",
            ],
            3 if MEMBERS_VERSION <= self.release.version => &["node.members=2"],
            _ => &[],
        };
        settings.extend(own.iter().map(|setting| (*setting).to_owned()));

        let mut serve = command_of(self.binary);
        serve.arg("serve").args(settings.iter().flat_map(|setting| ["--set", setting]));
        serve.stderr(File::create(self.log_of(node)).unwrap());
        Process::spawn(serve.current_dir(self.directory).envs([LONG_REQUEST_TIMEOUT]))
    }

    fn log_of(&self, node: u16) -> PathBuf {
        self.directory.join(format!("node-{node}.stderr"))
    }

    fn wait_for_log(&self, node: u16, text: &str) {
        wait_until(text, || fs::read_to_string(self.log_of(node)).unwrap().contains(text));
    }

    fn connect(&self, node: u16) -> Resp {
        Resp::connect(self.port + node - 1).unwrap()
    }

    fn check_keys(&self, node: u16) {
        for prefix in PREFIXES {
            data_set::check_small(&mut self.connect(node), self.release.version, prefix);
        }
    }

    fn wait_for(&self, words: &str) {
        wait_until(words, || {
            let mut command = command_of(self.binary);
            command.args(words.split(' ')).args(["--address", &format!("127.0.0.1:{}", self.port)]);
            command.output().unwrap().status.success()
        });
    }
}

fn archive(release: Release) -> String {
    format!("testdata/releases/{}-cluster.tar.gz", release.commit)
}

fn cached_value(number: usize) -> String {
    format!("{number:x>2000}")
}

fn stop(process: &mut Process) {
    signal(process.id(), "TERM");
    assert!(process.wait().unwrap().success());
}

#[test]
#[ignore = "ci"]
fn the_cluster_of_each_release_opens_whole_after_a_crash_and_without_one_node() {
    node_budget::reserve(4);
    for release in RELEASES {
        let temp = unpack(&archive(release));
        write_key(&temp.path);
        let port = free_ports(4);
        let nodes = Nodes {
            binary: evenkeel(),
            directory: &temp.path,
            release,
            peer_host: "127.0.0.1",
            port,
        };

        // Without a quorum, a node with an old map must not serve.
        let mut first = nodes.start_node(1);
        if release.version < LATEST.version {
            nodes.wait_for_log(1, RAISING);
            assert!(Resp::connect(port).is_err());

            drop(first);

            // The others crash before the raise is committed or while it spreads. Node 1 would lose its disk tier if
            // it were opening it just then, as in any start.
            let others = [2, 3].map(|node| nodes.start_node(node));
            let is_early = release.version.is_multiple_of(2);
            nodes.wait_for_log(3, if is_early { RAISING } else { "placement map" });
            drop(others);
            first = nodes.start_node(1);
        }

        let mut second = nodes.start_node(2);
        [1, 2].into_iter().for_each(|node| nodes.wait_until_listening(node));
        assert!(words(nodes.connect(1).ask("INFO evenkeel")).contains("cluster_version:6"));
        nodes.check_keys(2);

        let _third = nodes.start_node(3);
        nodes.wait_until_listening(3);
        nodes.check_keys(3);
        if 2 <= release.version {
            assert!(words(nodes.connect(3).ask("EVENKEEL AUTH USER LIST")).contains("shop"));
        }

        let cache = &mut nodes.connect(1);
        check(cache, "SELECT 1", "OK");
        wait_until("the disk tier is scanned", || matches!(cache.ask("DBSIZE"), Reply::Integer(_)));
        let values = cache.ask_all((0..CACHED_COUNT).map(|number| format!("GET cached:{number}")));
        let found = Vec::from_iter(values.into_iter().enumerate().filter(|it| it.1 != Reply::Null));
        assert!(100 <= found.len(), "the disk tier has {} keys", found.len());
        for (number, value) in found {
            assert_eq!(words(value), cached_value(number));
        }

        nodes.wait_for("cluster upgrade");
        nodes.wait_for("cluster ready");
        stop(&mut second);
        nodes.check_keys(1);
        drop(first);
    }
}

#[test]
#[ignore = "run by .ci/upgrades"]
fn manual_a_release_without_an_archive_gets_one_of_a_cluster() {
    for release in RELEASES.into_iter().filter(|release| !Path::new(&archive(*release)).exists()) {
        let version = release.version;
        let binary = release.binary().unwrap();
        let temp = TempDir::new();
        write_key(&temp.path);
        let port = free_ports(4);
        let nodes = Nodes {
            binary: &binary,
            directory: &temp.path,
            release,
            peer_host: ARCHIVED_HOST,
            port,
        };

        let mut processes = nodes.start();
        let client = &mut nodes.connect(1);
        wait_until("the cluster serves", || matches!(client.ask("DBSIZE"), Reply::Integer(_)));
        if 2 <= version {
            nodes.wait_for("auth user set shop --role read-only");
        }
        data_set::create_keyspaces(client, version);
        if MEMBERS_VERSION <= version {
            wait_until("the member has joined", || Resp::connect(port + 3).is_ok());
            cli(&binary, &temp.path, &format!("cluster balance --address 127.0.0.1:{port}"));
            crate::members::wait_for_members(port, 4);
        }
        data_set::write_small(client, version, PREFIXES[0]);
        processes.iter().for_each(|process| signal(process.id(), "TERM"));
        processes.iter_mut().for_each(|process| assert!(process.wait().unwrap().success()));

        let [mut first, second, third] = nodes.start();
        let client = &mut nodes.connect(1);
        data_set::write_small(client, version, PREFIXES[1]);
        check(client, "SELECT 1", "OK");
        wait_until("the disk tier is scanned", || {
            matches!(client.ask("DBSIZE"), Reply::Integer(_))
        });
        for number in 0..CACHED_COUNT {
            check(client, &format!("SET cached:{number} {}", cached_value(number)), "OK");
            // The first releases move only keys that were read to the disk tier.
            client.ask(&format!("GET cached:{number}"));
        }

        // The disk tier outlasts a reboot only after a clean stop.
        drop((second, third));
        stop(&mut first);
        // A copy of the save file is never loaded.
        fs::remove_file(temp.path.join("node-1/saved-keys")).ok();
        pack(&temp.path, &archive(release));
    }
}
