//! The replicated state of a group, and the views of it that commands and snapshots read.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `machine` | applies committed entries to the store |
//! | `sessions` | deduplicates retried writes |
//! | `transactions` | the intents and decisions of transactions across shards |
//! | `clock` | the time by which a group's keys expire |
//! | `overlay` | the leader's proposed but unapplied writes |
//! | `view` | the state on which a command is evaluated |
//! | `key_scan`, `shard_keys`, `flushdb`, `range` | commands over many keys, within one group |
//! | `snapshot_view`, `ingest` | reading and installing a snapshot of a shard |
//! | `copy_cursor` | reading a shard for a live copy |
//! | `meta_record` | the durable state of a group other than its entries |
//! | `keyspaces_record` | the log record that announces keyspaces |
//!
//! Nothing here waits for I/O. Code that needs data from disk returns `Missing`, and the caller
//! fetches the data and tries again.

pub(crate) use self::clock::{Clock, Moment};
pub(crate) use self::copy_cursor::{CopyCursor, CopyPart};
pub(crate) use self::ingest::SnapshotItems;
pub(crate) use self::key_scan::{SCANNED_COUNT_MAX, invalid_cursor};
pub(crate) use self::keyspaces_record::{KeyspacesRecord, OpenedKeyspace, Start};
pub(crate) use self::machine::{
    ABSENT, Outcome, StateMachine, VERSION_IMPOSSIBLE, keys_of, watch_token,
};
pub(crate) use self::meta_record::{CheckpointState, MetaRecord, Parts};
pub(crate) use self::overlay::{Overlay, PendingWrite};
pub(crate) use self::paged_keys::list_keys;
pub(crate) use self::range::{
    PAGE_SIZE_MAX, Part, no_ordered_index_error, range_from, read_range, string_size, value_of,
};
pub(crate) use self::sessions::{SAVED_REPLY_SIZE_MAX, SESSION_WINDOW_MAX, SessionLookup};
pub(crate) use self::shard_keys::ShardKeys;
pub(crate) use self::snapshot_view::{SnapshotView, ViewEntry};
pub(crate) use self::time_mapping::TimeMapping;
pub(crate) use self::transactions::Transactions;
pub(crate) use self::version_ages::{SAMPLE_INTERVAL_US, VersionAges};
pub(crate) use self::view::{Fetched, GroupView, Missing, is_expired, touch_keys};

mod clock;
mod copy_cursor;
pub(crate) mod flushdb;
mod ingest;
pub(crate) mod key_scan;
mod keyspaces_record;
mod machine;
pub(crate) mod meta_record;
mod overlay;
mod paged_keys;
mod range;
mod sessions;
mod shard_keys;
mod snapshot_view;
mod time_mapping;
mod transactions;
mod version_ages;
mod view;
