//! HEADER

pub(crate) use self::clock::{Clock, Moment};
pub(crate) use self::ingest::Arrivals;
pub(crate) use self::key_scan::{SCANNED_COUNT_MAX, invalid_cursor, too_many_keys};
pub(crate) use self::machine::{ABSENT, Machine, Outcome, VERSION_OF_NONE, token_of};
pub(crate) use self::meta_record::{CheckpointState, Parts, State};
pub(crate) use self::overlay::{Overlay, PendingWrite};
pub(crate) use self::range::{ANSWER_SIZE_MAX, Part, from_there_on, look, unordered};
pub(crate) use self::sessions::{SAVED_REPLY_SIZE_MAX, SESSION_WINDOW_MAX, Seen};
pub(crate) use self::snapshot_view::{Cut, Frozen};
pub(crate) use self::view::{ENDS_LATE_MS, Fetched, GroupView, Lacking, Write, is_over, use_keys};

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
