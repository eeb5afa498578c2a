use std::fs;

use evenkeel_node::config::ProcessMemory;

use super::*;
use crate::process_memory::ThisProcess;

/// Returns the limit on a machine with 8 GiB that has these other files.
fn limit_with(files: &[(&str, &str)]) -> Limit {
    with_files(files, |root| limit(root).unwrap())
}

fn with_files<T>(files: &[(&str, &str)], read: impl FnOnce(&Path) -> T) -> T {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files.iter().chain(&[("proc/meminfo", "MemTotal:    8388608 kB\n")]) {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    read(root.path())
}

#[test]
fn the_lowest_limit_of_the_machine_and_all_enclosing_cgroups_applies() {
    let v2 = [
        ("proc/self/cgroup", "0::/system.slice/evenkeel.service\n"),
        ("sys/fs/cgroup/system.slice/evenkeel.service/memory.max", "max\n"),
        ("sys/fs/cgroup/system.slice/memory.max", "1073741824\n"),
    ];
    assert_eq!(limit_with(&v2), Limit { bytes: 1 << 30, owner: "the cgroup's memory limit" });
    assert_eq!(limit_with(&v2[..2]), Limit { bytes: 8 << 30, owner: "the machine's memory" });
    let container = [
        ("proc/self/cgroup", "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n"),
        ("sys/fs/cgroup/memory/memory.limit_in_bytes", "536870912\n"),
    ];
    assert_eq!(limit_with(&container).bytes, 512 << 20);
}

#[test]
fn a_throttling_limit_and_that_of_a_hidden_parent_apply() {
    let throttled = [
        ("proc/self/cgroup", "0::/\n"),
        ("sys/fs/cgroup/memory.max", "max\n"),
        ("sys/fs/cgroup/memory.high", "1073741824\n"),
    ];
    assert_eq!(limit_with(&throttled).bytes, 1 << 30);

    let hidden = [
        ("proc/self/cgroup", "4:memory:/task/node\n"),
        ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ("sys/fs/cgroup/memory/memory.stat", "rss 5\nhierarchical_memory_limit 536870912\n"),
    ];
    assert_eq!(limit_with(&hidden).bytes, 512 << 20);
}

#[test]
fn the_process_is_charged_for_anonymous_pages_and_under_a_limit_for_sockets() {
    let files = [
        ("proc/self/statm", "9000 700 200 50 0 800 0\n"),
        ("proc/self/cgroup", "0::/node\n"),
        ("sys/fs/cgroup/node/memory.stat", "anon 1\nsock_throttled 9\nsock 12288\n"),
        ("sys/fs/cgroup/memory.max", "1073741824\n"),
    ];
    let charged = |root: &Path| ThisProcess::open(root, 0).unwrap().charged_bytes(0);
    let anonymous_bytes = 500 * rustix::param::page_size() as u64;

    assert_eq!(with_files(&files, charged), anonymous_bytes + 12_288);
    assert_eq!(with_files(&files[..3], charged), anonymous_bytes);
}

#[test]
fn the_budgets_of_all_keyspaces_and_nodes_are_added() {
    let text = "keyspaces: { default: { memory_max: 2 GiB }, cache: { memory_max: 1 GiB } }";
    let config = Config::load(Some(("node.yaml", text)), &[]).unwrap();
    let limit = |gib: u64| Limit { bytes: gib << 30, owner: "the machine's memory" };
    assert_eq!(compare(&config, 0, 1, &limit(8)), None);
    assert!(compare(&config, 5 << 30, 1, &limit(8)).unwrap().contains("keyspace alter"));
    assert!(compare(&config, 0, 1, &limit(3)).unwrap().contains("machine's memory (3072.0 MiB)"));
    assert!(compare(&config, 0, 3, &limit(8)).unwrap().contains("of 3 nodes"));
}
