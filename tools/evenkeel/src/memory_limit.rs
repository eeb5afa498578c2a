//! Finds the memory of the machine and of the cgroup.

use std::fs;
use std::path::{Path, PathBuf};

/// The most memory that this process can use.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) bytes: u64,
    pub(crate) owner: &'static str,
}

const STATISTICS: &str = "memory.stat";

/// A cgroup of this process that controls memory.
struct Cgroup {
    version: Version,
    mount: PathBuf,
    /// Relative to the mount.
    path: PathBuf,
}

#[derive(PartialEq, Eq)]
enum Version {
    V1,
    V2,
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

/// Returns the statistics of this process's cgroup, if its sockets count towards a limit. In cgroup v1 they never do.
pub(crate) fn charged_sockets_file(root: &Path) -> Option<PathBuf> {
    let is_limited = |cgroup: &Cgroup| cgroup.version == Version::V2 && cgroup.limit().is_some();
    let cgroup = cgroups(root).into_iter().find(is_limited)?;
    cgroup.directories().map(|directory| directory.join(STATISTICS)).find(|path| path.exists())
}

/// Returns a value in the text of a cgroup's statistics.
pub(crate) fn statistic(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn cgroup_bytes(root: &Path) -> Option<u64> {
    cgroups(root).iter().filter_map(Cgroup::limit).min()
}

fn cgroups(root: &Path) -> Vec<Cgroup> {
    let parse = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (version, mount) = match controllers {
            "" => (Version::V2, "sys/fs/cgroup"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (Version::V1, "sys/fs/cgroup/memory")
            }
            _ => return None,
        };
        Some(Cgroup {
            version,
            mount: root.join(mount),
            path: group.trim_start_matches('/').into(),
        })
    };

    let text = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    text.lines().filter_map(parse).collect()
}

impl Cgroup {
    /// Returns its directory and those of its ancestors. In a container, only the last may exist.
    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        self.path.ancestors().map(|path| self.mount.join(path))
    }

    /// Returns the lowest limit of the cgroup and its ancestors.
    fn limit(&self) -> Option<u64> {
        let limits_in = |directory: PathBuf| {
            let read = |name| fs::read_to_string(directory.join(name)).unwrap_or_default();
            // A cgroup without a limit has `max`, which does not parse.
            let number = |name| read(name).trim().parse().ok();
            match self.version {
                // The second includes the ancestors that a container cannot see.
                Version::V1 => [
                    number("memory.limit_in_bytes"),
                    statistic(&read(STATISTICS), "hierarchical_memory_limit"),
                ],
                // Beyond the second, the kernel stalls the process.
                Version::V2 => [number("memory.max"), number("memory.high")],
            }
        };
        self.directories().flat_map(limits_in).flatten().min()
    }
}
