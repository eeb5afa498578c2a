//! HEADER

pub(crate) use self::clock::{Clock, Moment};
pub(crate) use self::ingest::SnapshotItems;
pub(crate) use self::key_scan::{SCANNED_COUNT_MAX, invalid_cursor, too_many_keys};
pub(crate) use self::machine::{ABSENT, Outcome, StateMachine, VERSION_OF_NONE, token_of};
pub(crate) use self::meta_record::{CheckpointState, MetaRecord, Parts};
pub(crate) use self::overlay::{Overlay, PendingWrite};
pub(crate) use self::range::{ANSWER_SIZE_MAX, Part, look, range_from, unordered};
pub(crate) use self::sessions::{SAVED_REPLY_SIZE_MAX, SESSION_WINDOW_MAX, Seen};
pub(crate) use self::snapshot_view::{SnapshotView, ViewEntry};
pub(crate) use self::view::{
    EXPIRY_SLACK_MS, Fetched, GroupView, Missing, Write, is_over, touch_keys,
};

mod clock;
pub(crate) mod flushdb;
mod ingest;
pub(crate) mod key_scan;
mod machine;
pub(crate) mod meta_record;
mod overlay;
mod range;
mod sessions;
mod snapshot_view;
mod view;
