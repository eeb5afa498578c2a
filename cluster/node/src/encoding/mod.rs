//! Binary formats of replication log entries and of the replies stored in them.
//!
//! These formats are stored on disk and sent to peers, so data from earlier releases must stay
//! readable.

pub(crate) use self::reader::Reader;

pub(crate) mod bounds;
pub(crate) mod entry;
mod reader;
pub(crate) mod refusal;
pub(crate) mod reply;
pub(crate) mod slot_set;
pub mod transaction;
