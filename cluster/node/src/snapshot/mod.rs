//! Transfers the state of a group to lagging followers and to backup clients.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `catch_up` | brings a lagging follower up to date, from the log or with a snapshot |
//! | `send` | streams a snapshot to a follower |
//! | `receive` | stores and installs an incoming snapshot; discards a replica's data |
//! | `backup` | serves a shard's snapshot to a client, in parts |
//!
//! Senders read the keys through a `SnapshotView` while writes continue, and pin the log so that
//! compaction does not release the values that the view refers to. A large shard is instead sent
//! as a live copy, which needs neither; see `send::live_copy`.

pub(crate) use self::backup::{Backups, append_to_parts, new_set, set_of, snapshot_gone};
pub(crate) use self::catch_up::CatchUp;
pub(crate) use self::receive::SnapshotReceiver;
pub(crate) use self::send::SnapshotSender;

mod backup;
mod catch_up;
mod receive;
mod send;

/// A value's type travels above this many bits of `SnapshotItem::version`.
const TYPE_SHIFT: u32 = 56;

/// The `SnapshotItem::version` with which a live copy deletes a key. No entry has this index.
const DELETED_VERSION: u64 = 0;
