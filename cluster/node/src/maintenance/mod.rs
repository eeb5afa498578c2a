//! Background work on the log: checkpoints shorten replay, compaction frees space, and scrubbing
//! finds and repairs corruption.

pub(crate) use self::checkpoint::Checkpointer;
pub(crate) use self::compaction::Compactor;
pub(crate) use self::scrub::Scrubber;

mod checkpoint;
mod compaction;
mod scrub;
