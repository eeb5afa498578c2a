//! Tests of invalid input to `up` and `serve`. Each must fail with a one-line error and a stable
//! exit code, and change nothing.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use crate::binary::{CommandResult, TempDir, run};
use crate::cluster::{Cluster, free_ports, recorded_port};
use crate::resp::Reply;

const USAGE: i32 = 2;
const UNAVAILABLE: i32 = 69;
const INTERNAL: i32 = 70;

/// Returns every path under `dir`, with the contents for files and `None` for directories.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut all = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(current) = pending.pop() {
        for entry in fs::read_dir(&current).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                all.insert(path.clone(), None);
                pending.push(path);
            } else {
                all.insert(path.clone(), fs::read(&path).ok());
            }
        }
    }
    all
}

fn up(dir: &Path, port: u16, more: &[&str]) -> CommandResult {
    let port = port.to_string();
    let mut arguments = vec!["up", "--dir", dir.to_str().unwrap(), "--port", &port];
    arguments.extend_from_slice(more);
    run(&arguments)
}

/// Checks that `up` fails with this exit code and these words in its error, and leaves `dir`
/// unchanged.
fn check_refused(dir: &Path, port: u16, more: &[&str], code: i32, words: &[&str]) {
    let before = (dir.exists(), snapshot(dir));
    let result = up(dir, port, more);
    assert_eq!(result.code, Some(code), "{}", result.err);
    assert_eq!(result.err.lines().count(), 1, "one line: {}", result.err);
    for word in words {
        assert!(result.err.contains(word), "{:?} lacks {word:?}", result.err);
    }
    assert!((dir.exists(), snapshot(dir)) == before, "something in {} changed", dir.display());
}

#[test]
#[ignore = "ci"]
fn a_busy_port_is_named_and_nothing_is_created() {
    let temp = TempDir::new();
    let port = free_ports(3);
    let dir = temp.path.join("data");
    for busy in [port, port + 2, port + 10_001] {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, busy)).unwrap();
        let name = format!("port {busy}");
        check_refused(&dir, port, &[], UNAVAILABLE, &[&name, "in use", "--port"]);
        drop(listener);
    }
}

#[test]
#[ignore = "ci"]
fn an_unwritable_directory_is_refused() {
    // Root ignores permissions, so use a path below a regular file, which no user can create.
    let temp = TempDir::new();
    let file = temp.path.join("file");
    fs::write(&file, "not a directory").unwrap();
    check_refused(
        &file.join("data"),
        free_ports(3),
        &[],
        INTERNAL,
        &["cannot use the directory", "--dir"],
    );
    check_refused(&file, free_ports(3), &[], INTERNAL, &["cannot use the directory", "--dir"]);
    let unwritable = Path::new("/proc/evenkeel");
    check_refused(unwritable, free_ports(3), &[], INTERNAL, &["cannot use the directory", "--dir"]);
}

#[test]
#[ignore = "ci"]
fn a_directory_with_unrelated_files_is_refused() {
    let temp = TempDir::new();
    fs::write(temp.path.join("thesis.tex"), "irreplaceable").unwrap();
    check_refused(&temp.path, free_ports(3), &[], USAGE, &["is not empty", "--dir"]);
    fs::write(temp.path.join("cluster.yaml"), "something: else\n").unwrap();
    check_refused(&temp.path, free_ports(3), &[], USAGE, &["is not empty", "--dir"]);
}

#[test]
#[ignore = "ci"]
fn a_directory_of_another_format_is_refused() {
    let temp = TempDir::new();
    fs::write(temp.path.join("cluster.yaml"), "format: 9\nnewer: things\n").unwrap();
    check_refused(&temp.path, free_ports(3), &[], USAGE, &["format 9", "this release reads 1"]);
}

#[test]
#[ignore = "ci"]
fn the_directory_of_a_single_node_is_protected() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 1);
    a_second_up_in_the_same_directory_is_refused(&cluster);
    assert_eq!(cluster.stop().code(), Some(0));
    another_number_of_nodes_is_refused(&temp.path);
    the_parent_of_a_data_directory_is_refused(&temp.path);
    // This damages the data, which the last check replaces.
    data_in_a_newer_format_is_refused(&temp.path);
    data_of_another_cluster_is_refused(&temp.path);
}

fn another_number_of_nodes_is_refused(dir: &Path) {
    let port = recorded_port(dir).unwrap();
    check_refused(dir, port, &["--nodes", "3"], USAGE, &["a cluster of 1 node"]);
}

fn data_of_another_cluster_is_refused(ours: &Path) {
    let theirs = TempDir::new();
    assert_eq!(Cluster::start_small(&theirs.path, 1).stop().code(), Some(0));
    let data = ours.join("node-1/data");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(theirs.path.join("node-1/data"), &data).unwrap();
    let port = recorded_port(ours).unwrap();
    check_refused(ours, port, &["--nodes", "1"], USAGE, &["another cluster"]);
}

#[test]
#[ignore = "ci"]
fn data_of_another_node_is_refused() {
    // Two nodes' data directories are swapped. `up` and `serve` must refuse them without changes,
    // and the data must be intact once they are swapped back.
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    assert_eq!(cluster.connect(1).ask("SET kept yes"), Reply::Simple("OK".to_owned()));
    assert_eq!(cluster.stop().code(), Some(0));
    let [first, second] = ["node-1/data", "node-2/data"].map(|data| temp.path.join(data));
    let swap = || {
        let swap_dir = temp.path.join("swap");
        fs::rename(&first, &swap_dir).unwrap();
        fs::rename(&second, &first).unwrap();
        fs::rename(&swap_dir, &second).unwrap();
    };
    swap();
    let port = recorded_port(&temp.path).unwrap();
    let words = ["holds the data of node-2, not of node-1"];
    check_refused(&temp.path, port, &[], USAGE, &words);
    let before = snapshot(&first);
    let config = temp.path.join("node-1/evenkeel.yaml");
    let result = run(&["serve", "--config", config.to_str().unwrap()]);
    assert_eq!(result.code, Some(USAGE), "{}", result.err);
    assert!(result.err.contains("belongs to node `node-2`"), "{}", result.err);
    assert!(snapshot(&first) == before, "the other node's directory was modified");

    swap();
    let cluster = Cluster::start_small(&temp.path, 3);
    assert_eq!(cluster.connect(2).ask("GET kept"), Reply::Bulk(b"yes".to_vec()));
    assert_eq!(cluster.stop().code(), Some(0));
}

fn data_in_a_newer_format_is_refused(dir: &Path) {
    // Both superblock copies are overwritten with bytes that this release cannot read. The
    // directory must not be modified.
    let data = dir.join("node-1/data");
    let superblock = fs::read_dir(&data)
        .unwrap()
        .flatten()
        .find(|entry| entry.file_name().to_string_lossy().to_lowercase().starts_with("super"))
        .expect("a data directory has a superblock")
        .path();
    let size = fs::metadata(&superblock).unwrap().len() as usize;
    fs::write(&superblock, vec![0xa5; size]).unwrap();
    let port = recorded_port(dir).unwrap();
    check_refused(dir, port, &["--nodes", "1"], INTERNAL, &["superblock"]);
}

fn a_second_up_in_the_same_directory_is_refused(cluster: &Cluster) {
    let result = up(&cluster.dir, free_ports(1), &["--nodes", "1"]);
    assert_eq!(result.code, Some(UNAVAILABLE), "{}", result.err);
    assert!(result.err.contains("in use by another `evenkeel up`"), "{}", result.err);
}

#[test]
#[ignore = "ci"]
fn wrong_settings_are_refused_before_anything_happens() {
    let temp = TempDir::new();
    let dir = temp.path.join("data");
    let port = free_ports(3);
    check_refused(&dir, port, &["--set", "log.levle=info"], USAGE, &["did you mean `log.level`?"]);
    check_refused(&dir, port, &["--set", "cluster.shards=0"], USAGE, &["must be 1 to 4096"]);
    for flags in [&["--nodes", "0"], &["--nodes", "129"], &["--port", "60000"], &["--mode", "both"]]
    {
        assert_eq!(up(&dir, port, flags).code, Some(USAGE));
    }
    assert!(!dir.exists());
}

fn the_parent_of_a_data_directory_is_refused(dir: &Path) {
    // With `node.dir` set to the parent of a data directory, the node must neither start empty nor
    // delete that data, even if the subdirectory is named `cache`.
    let parent = dir.join("above");
    let config = dir.join("node-1/evenkeel.yaml");
    let check = |words: &str| {
        let before = snapshot(&parent);
        let setting = format!("node.dir={}", parent.display());
        let result = run(&[
            "serve",
            "--until-stdin-ends",
            "--config",
            config.to_str().unwrap(),
            "--set",
            &setting,
        ]);
        assert_eq!(result.code, Some(USAGE), "{}", result.err);
        assert!(result.err.contains(words), "{}", result.err);
        assert!(snapshot(&parent) == before, "the directory was modified");
    };
    fs::create_dir(&parent).unwrap();
    fs::rename(dir.join("node-1/data"), parent.join("data")).unwrap();
    check("is not a data directory");
    fs::rename(parent.join("data"), parent.join("cache")).unwrap();
    check("contains a node's data in `cache`");
    fs::rename(parent.join("cache"), dir.join("node-1/data")).unwrap();
    fs::remove_dir(&parent).unwrap();
}
