//! The errors of the engine.

use std::io;
use std::path::PathBuf;

use crate::Identity;
use crate::disk::Area;
use crate::keys::KeyId;
use crate::log::DamagedRange;

/// An engine operation failed. There is one variant per decision that the caller can make.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The data directory has no superblock. Use `Engine::create` to initialize it.
    #[error("the data directory is not initialized: it has no superblock")]
    Empty,

    /// `Engine::create` found existing data and changed nothing. Use `Engine::open` or another
    /// directory.
    #[error("the data directory already holds a log")]
    NotEmpty,

    /// Another process holds the lock on the data directory. Nothing was changed.
    #[error("the data directory {} is in use by another process: stop it, or choose another directory", path.display())]
    Locked {
        /// The data directory.
        path: PathBuf,
    },

    /// The data directory cannot be created, read or locked. Nothing was changed.
    #[error("the data directory {} cannot be used", path.display())]
    Folder {
        /// The data directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },

    /// The data was written in a format that this release cannot read. Nothing was changed; use the
    /// release that wrote it.
    #[error(
        "{area} has format {found}, this release reads format {supported}: use the newer release"
    )]
    Format {
        /// The file with the unknown format.
        area: AreaName,
        /// The format found.
        found: u16,
        /// The format this release reads and writes.
        supported: u16,
    },

    /// Acknowledged data is corrupt and `Options::serve_with_holes` is off. Nothing was changed.
    #[error(
        "acknowledged data is damaged in {count} range(s), the first in {first}. \
         Keep the directory: `evenkeel export` writes its readable keys into a backup. If the other \
         nodes serve all shards, replace this node. If there is no other copy, export first, then \
         set `storage.serve_with_holes` to start with the remaining data"
    )]
    Damaged {
        /// The first corrupt range.
        first: DamagedRange,
        /// Number of corrupt ranges.
        count: usize,
    },

    /// The directory was initialized, but neither copy of the superblock is readable. Nothing was
    /// changed.
    #[error(
        "{area} is damaged: neither of its two copies can be read. Keep the directory. If the \
         other nodes serve all shards, replace this node. Otherwise run `evenkeel export` on \
         another node's directory, or restore a backup into a new cluster"
    )]
    Superblock {
        /// The superblock file.
        area: AreaName,
    },

    /// The data directory belongs to a different node than `Options::owner`. Nothing was changed;
    /// each node needs its own directory.
    #[error("the data directory belongs to node `{}` of cluster {}", found.name, found.cluster)]
    Strange {
        /// The identity stored in the directory.
        found: Identity,
    },

    /// The directory is encrypted and no root key was given. Nothing was changed.
    #[error(
        "the data directory is encrypted: it opens with the root key {wanted}, and none was given"
    )]
    KeyMissing {
        /// ID of the root key that the directory requires.
        wanted: KeyId,
    },

    /// The given root key does not decrypt the directory key. Nothing was changed.
    #[error(
        "the data directory is encrypted: it opens with the root key {wanted}, the one given is {given}\
         {}",
        tampered_text(wanted, given)
    )]
    KeyWrong {
        /// ID of the root key that the directory requires.
        wanted: KeyId,
        /// ID of the given root key. If it equals `wanted`, the superblock was tampered with.
        given: KeyId,
    },

    /// A root key was given, but the directory is not encrypted. Nothing was changed; omit the key.
    #[error("the data directory is not encrypted, and a root key was given")]
    KeyUnexpected,

    /// An option is out of range. Nothing was changed.
    #[error("{what} is {value}, must be {rule}")]
    Option {
        /// Name of the option.
        what: &'static str,
        /// The rejected value.
        value: u64,
        /// Description of the valid values.
        rule: &'static str,
    },

    /// The record or node name is too large, so a retry cannot succeed. Nothing was written.
    #[error("{what} is {size} bytes, the limit is {size_max}")]
    Size {
        /// Description of the oversized item.
        what: &'static str,
        /// Its size in bytes.
        size: usize,
        /// The size limit in bytes.
        size_max: usize,
    },

    /// There is no space for another segment. The record was not appended; a later retry may
    /// succeed. Reads still work.
    #[error("the log is full: {used} bytes used{}", limit_text(*.max))]
    Full {
        /// Total size of all segments in bytes.
        used: u64,
        /// The configured limit in bytes, or 0 if the device itself is full.
        max: u64,
    },

    /// Too much data is waiting for the disk. The record was not appended; retry after an
    /// `Event::Durable`.
    #[error("{pending} bytes are waiting for the disk, the limit is {max}")]
    Busy {
        /// Bytes appended but not yet durable.
        pending: usize,
        /// The limit in bytes.
        max: usize,
    },

    /// A write or flush failed. Data not yet reported durable may or may not be on disk, and a
    /// retry may report success for data that was dropped (Rebello et al., "Can Applications
    /// Recover from fsync Failures?", USENIX ATC 2020). The process must exit and recover.
    #[error("could not {action} {area}")]
    Disk {
        /// The operation that failed.
        action: &'static str,
        /// The affected file.
        area: AreaName,
        /// The operating system's error.
        source: io::Error,
    },

    /// The engine stopped after an earlier disk error. The process must exit.
    #[error("the disk failed earlier; this process must exit and recover")]
    Failed,
}

/// A record could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The record was corrupt or unreadable in two attempts. Fetch the value from another replica.
    #[error("the record at byte {offset} of segment {segment} is damaged ({cause})")]
    Damaged {
        /// Segment number.
        segment: u32,
        /// Offset of the record in the segment.
        offset: u32,
        /// Description of the failure.
        cause: String,
    },
}

/// Displays an `Area` as its file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AreaName(pub Area);

impl std::fmt::Display for AreaName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Area::Super => write!(formatter, "SUPER"),
            Area::Segment(number) => write!(formatter, "segment-{number:08}.log"),
            Area::Notes(number) => write!(formatter, "notes-{number:08}.log"),
        }
    }
}

impl EngineError {
    pub(crate) fn disk(action: &'static str, area: Area, source: io::Error) -> EngineError {
        EngineError::Disk { action, area: AreaName(area), source }
    }
}

fn tampered_text(wanted: &KeyId, given: &KeyId) -> &'static str {
    match wanted == given {
        true => ", but decryption failed: the superblock was modified",
        false => "",
    }
}

fn limit_text(max: u64) -> String {
    match max {
        0 => ", and the device has no space for another segment".to_owned(),
        max => format!(", the limit is {max} (`storage.disk_bytes_max`)"),
    }
}
