//! Opens what each release has stored. An archive in `testdata/releases` has a data directory with a
//! checkpoint and a log after it, a backup, and for the release that added them an encrypted backup.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use super::{LATEST, RELEASES, Release, data_set, expect_exit};
use crate::binary::{Process, TempDir, command_of, evenkeel, signal};
use crate::cluster::{LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::members;
use crate::programs::output_of;
use crate::resp::{Reply, Resp, check, words};
use crate::serve::wait_until_serving;
use crate::standalone::Standalone;

pub(super) const PREFIXES: [&str; 2] = ["checkpointed", "logged"];
/// The first cluster version with the databases and the shared scripts of the Redis port.
const REDIS_PORT_VERSION: usize = 4;
const SCRIPT_DIGEST: &str = "bc70ae583496ef68242126e5f723b4224435af02";

fn archive(release: Release) -> String {
    format!("testdata/releases/{}.tar.gz", release.commit)
}

pub(super) fn unpack(archive: &str) -> TempDir {
    println!("{archive}");
    let temp = TempDir::new();
    output_of(Command::new("tar").args(["-xzf", archive, "-C"]).arg(&temp.path));
    temp
}

pub(super) fn pack(directory: &Path, archive: &str) {
    let mut tar = Command::new("tar");
    tar.args([
        "--sparse",
        "--hole-detection=raw",
        "--numeric-owner",
        "--exclude=./key",
        "--exclude=*.stderr",
    ]);
    output_of(tar.args(["-czf", archive, "-C"]).arg(directory).arg("."));
}

/// Writes the root key of the archives into the file `key`.
pub(super) fn write_key(directory: &Path) {
    fs::write(directory.join("key"), "0123456789abcdef".repeat(4)).unwrap();
    fs::set_permissions(directory.join("key"), fs::Permissions::from_mode(0o600)).unwrap();
}

/// Returns each backup file with its options, and writes the key that these name.
fn backups(version: usize, directory: &Path) -> &'static [&'static str] {
    write_key(directory);
    &["backup", "encrypted --backup-key-file key"][..if version == 2 { 2 } else { 1 }]
}

pub(super) fn cli(binary: &Path, directory: &Path, words: &str) {
    let mut command = command_of(binary);
    command.current_dir(directory).args(words.split(' '));
    expect_exit(0, command);
}

fn check_keys(node: &Standalone, version: usize) {
    PREFIXES.iter().for_each(|prefix| data_set::check(&mut node.connect(), version, prefix));
}

#[test]
#[ignore = "ci"]
fn the_data_directory_and_the_backups_of_each_release_open_whole() {
    for release @ Release { version, .. } in RELEASES {
        let temp = unpack(&archive(release));
        cli(evenkeel(), &temp.path, "export data --to export");
        for file in backups(version, &temp.path).iter().chain(&["export"]) {
            let target = Standalone::start(&[]);
            let restore =
                format!("snapshot restore {file} --address 127.0.0.1:{}", target.resp_port);
            cli(evenkeel(), &temp.path, &restore);
            check_keys(&target, version);
        }
        let redis_port = free_ports(1);
        let node = Standalone::start_in(temp, &[&format!("listen.redis=127.0.0.1:{redis_port}")]);
        check_keys(&node, version);
        if 2 <= version {
            let users = words(node.connect().ask("EVENKEEL AUTH USER LIST"));
            assert!(users.contains("shop") && users.contains("read-only"), "{users}");
        }
        let client = &mut Resp::connect(redis_port).unwrap();
        ["SET new 1", "SELECT 1"].iter().for_each(|command| check(client, command, "OK"));
        wait_until("the database exists", || client.ask("GET new") == Reply::Null);
        if REDIS_PORT_VERSION <= version {
            assert_eq!(words(client.ask("GET database")), "one");
            assert_eq!(words(client.ask(&format!("EVALSHA {SCRIPT_DIGEST} 0"))), "7");
        }
        let upgrade = format!("cluster upgrade --address 127.0.0.1:{}", node.resp_port);
        cli(evenkeel(), &node.temp.path, &upgrade);
        check_keys(&node, version);
    }
}

#[test]
#[ignore = "ci"]
fn the_data_of_the_latest_release_goes_from_one_member_to_four_and_back() {
    let version = LATEST.version;
    let temp = unpack(&archive(LATEST));
    let port = free_ports(4);
    let start = |temp, count: usize| {
        let settings = [
            format!("node.members={count}"),
            format!("listen.resp=127.0.0.1:{port}"),
            format!("listen.peer=127.0.0.1:{}", port + 10_000),
            "storage.disk_bytes_max=1GiB".to_owned(),
        ];
        let node = Standalone::start_in(temp, &settings.each_ref().map(String::as_str));
        Standalone { resp_port: port, ..node }
    };
    let check_all = |node: &Standalone| {
        check_keys(node, version);
        members::check_keys(&mut node.connect(), "shared");
    };
    let stop = |mut node: Standalone| {
        signal(node.process.id(), "TERM");
        assert!(node.process.wait().unwrap().success(), "{}", node.log());
        node.temp
    };

    let node = start(temp, 4);
    let administer =
        |words| cli(evenkeel(), &node.temp.path, &format!("{words} --address 127.0.0.1:{port}"));
    members::write_keys(&mut node.connect(), "shared");
    wait_until("the members have joined", || node.log().matches("member has started").count() == 3);
    administer("cluster balance");
    members::wait_for_members(port, 4);
    check_all(&node);

    let temp = stop(node);
    cli(evenkeel(), &temp.path, "export data --to export");
    let target = Standalone::start(&[]);
    cli(
        evenkeel(),
        &temp.path,
        &format!("snapshot restore export --address 127.0.0.1:{}", target.resp_port),
    );
    check_keys(&target, version);

    let node = start(temp, 1);
    members::wait_for_members(port, 1);
    wait_until("the directories are gone", || {
        fs::read_dir(node.path("data/members")).unwrap().next().is_none()
    });
    check_all(&node);
}

#[test]
#[ignore = "run by .ci/upgrades"]
fn manual_a_release_without_an_archive_gets_one() {
    for release in RELEASES.into_iter().filter(|release| !Path::new(&archive(*release)).exists()) {
        let version = release.version;
        let binary = release.binary().unwrap();
        let temp = TempDir::new();
        let port = free_ports(2);
        let start = || {
            let mut settings = format!(
                "node.dir=data cluster.shards=4 listen.resp=127.0.0.1:{port} listen.peer=127.0.0.1:{}",
                port + 10_000
            );
            if REDIS_PORT_VERSION <= version {
                settings += &format!(" listen.redis=127.0.0.1:{}", port + 1);
            }
            let mut serve = command_of(&binary);
            serve.arg("serve").args(settings.split(' ').flat_map(|setting| ["--set", setting]));
            let process =
                Process::spawn(serve.current_dir(&temp.path).envs([LONG_REQUEST_TIMEOUT]));
            wait_until_serving(port);
            (process, Resp::connect(port).unwrap())
        };
        let (mut process, mut client) = start();
        data_set::create_keyspaces(&mut client, version);
        let reply = client.ask("EVENKEEL AUTH USER SET shop read-only");
        assert_eq!(matches!(reply, Reply::Error(_)), version < 2, "{reply:?}");
        data_set::write(&mut client, version, PREFIXES[0]);
        if REDIS_PORT_VERSION <= version {
            let client = &mut Resp::connect(port + 1).unwrap();
            check(client, "SELECT 1", "OK");
            wait_until("the database exists", || {
                matches!(client.ask("SET database one"), Reply::Simple(_))
            });
            assert_eq!(words(client.ask("SCRIPT LOAD return(7)")), SCRIPT_DIGEST);
        }
        signal(process.id(), "TERM");
        process.wait().unwrap();

        let (process, mut client) = start();
        data_set::write(&mut client, version, PREFIXES[1]);
        for file in backups(version, &temp.path) {
            let create = format!("snapshot create --to {file} --address 127.0.0.1:{port}");
            cli(&binary, &temp.path, &create);
        }
        drop(process);
        pack(&temp.path, &archive(release));
    }
}
