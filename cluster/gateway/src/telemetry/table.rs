//! The table of all figures, from which both `INFO` and `/metrics` are made.
//!
//! **Invariant.** Clients parse `INFO`, so a field keeps its name, its format and its position. Each
//! label of a metric has a bounded number of values.

use super::figure::Figure;

mod cluster;
mod redis;
mod storage;

/// A section of `INFO`.
pub(crate) struct Section {
    pub(crate) name: &'static str,
    /// Whether `INFO` without arguments shows the section.
    pub(crate) is_default: bool,
    parts: &'static [&'static [Figure]],
}

/// All sections, in the same order as in Redis.
pub(crate) static SECTIONS: &[Section] = &[
    section("Server", &[redis::SERVER]),
    section("Clients", &[redis::CLIENTS]),
    section("Memory", &[redis::MEMORY]),
    section("Persistence", &[redis::PERSISTENCE]),
    section("Stats", &[redis::STATS]),
    section("Replication", &[redis::REPLICATION]),
    section("CPU", &[redis::CPU]),
    section("Modules", &[]),
    Section { is_default: false, ..section("Commandstats", &[redis::COMMANDS]) },
    section("Errorstats", &[redis::ERRORS]),
    section("Cluster", &[redis::CLUSTER]),
    section("Keyspace", &[redis::KEYSPACE]),
    section(
        "Evenkeel",
        &[
            cluster::CLUSTER,
            cluster::MULTI_MASTER,
            storage::LOG,
            storage::SCRUB,
            storage::CACHE_DISK,
            cluster::KEYSPACES,
            cluster::GATEWAY,
            storage::WARM_START,
            cluster::RELAYS,
        ],
    ),
];

const fn section(name: &'static str, parts: &'static [&'static [Figure]]) -> Section {
    Section { name, is_default: true, parts }
}

impl Section {
    pub(crate) fn figures(&self) -> impl Iterator<Item = &'static Figure> {
        self.parts.iter().copied().flatten()
    }
}

#[cfg(test)]
mod tests;
