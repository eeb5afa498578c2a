//! Finds the memory of the machine and of the cgroup.

use std::fs;
use std::path::Path;

/// The most memory that this process can use.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) bytes: u64,
    pub(crate) owner: &'static str,
}

/// Returns the most memory that this process can use, in bytes, or 0 if that is unknown.
pub(crate) fn limit_bytes() -> u64 {
    limit(Path::new("/")).map_or(0, |limit| limit.bytes)
}

/// Returns the lowest limit, reading `proc` and `sys` under `root`.
pub(crate) fn limit(root: &Path) -> Option<Limit> {
    let machine = machine_bytes(root).map(|bytes| Limit { bytes, owner: "the machine's memory" });
    let cgroup =
        cgroup_bytes(root).map(|bytes| Limit { bytes, owner: "the cgroup's memory limit" });
    machine.into_iter().chain(cgroup).min_by_key(|limit| limit.bytes)
}

fn machine_bytes(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest limit of this process's cgroup and its ancestors, in cgroup v1 or v2. In a
/// container, only the root of the hierarchy may be visible.
fn cgroup_bytes(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let read = |group: &Path| {
            // A cgroup without a limit has `max`, which does not parse.
            fs::read_to_string(root.join(mount).join(group).join(file)).ok()?.trim().parse().ok()
        };
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(read).min()
    };
    text.lines().filter_map(limit_of).min()
}
