//! Divides the process's file descriptor limit between client connections and storage.
//!
//! Each connection and each log file needs a descriptor. If clients could use them all, opening a
//! log file would fail like a disk error and the node would exit.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

use crate::config::Config;

/// Descriptors reserved for other uses: standard streams, listeners, the disk queue and peers.
const RESERVED_COUNT: u64 = 48;

/// The number of files that an empty log preallocates, rounded up. A file needs a descriptor only
/// once it is used.
const PREALLOCATED_COUNT: u64 = 16;

/// Raises the soft limit on open files to the hard limit.
pub(crate) fn raise() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        warn!(%error, "cannot raise the open file limit");
    }
}

/// Returns the number of client connections that the descriptor limit allows, regardless of the
/// configured limit. The log gets half of the descriptors or 125% of its files in use,
/// whichever is more.
pub(crate) fn connection_count_max(config: &Config) -> usize {
    let all = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    usize::try_from(share_of_clients(all, file_count(&config.node.dir))).unwrap_or(usize::MAX)
}

/// Returns a warning if the descriptor limit allows less than 90% of the configured connections.
pub(crate) fn shortage(config: &Config) -> Option<String> {
    let wanted = config.limits.connection_count_max;
    let possible = connection_count_max(config);
    (possible < wanted - wanted / 10).then(|| {
        format!(
            "the open file limit allows only {possible} client connections, not {wanted} \
             (`limits.connection_count_max`); raise the hard limit (`ulimit -Hn`, LimitNOFILE)"
        )
    })
}

fn share_of_clients(all: u64, file_count: u64) -> u64 {
    let left = all.saturating_sub(RESERVED_COUNT);
    let in_use = file_count.saturating_sub(PREALLOCATED_COUNT);
    left.saturating_sub((left / 2).max(in_use + in_use / 4))
}

/// Counts the files under `dir` recursively. Returns 0 if `dir` does not exist.
fn file_count(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.file_type() {
            Ok(kind) if kind.is_dir() => file_count(&entry.path()),
            Ok(_) | Err(_) => 1,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_descriptors_not_reserved_for_the_log() {
        assert_eq!(share_of_clients(1 << 20, 100), (1 << 19) - 24);
        assert_eq!(share_of_clients(1048, 0), 500);
        assert_eq!(share_of_clients(1048, 616), 250);
        assert_eq!([share_of_clients(64, 0), share_of_clients(64, 14)], [8, 8]);
        assert_eq!([share_of_clients(48, 0), share_of_clients(1048, 900)], [0, 0]);
    }
}
