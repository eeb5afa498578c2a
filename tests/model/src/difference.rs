//! The intended differences between Evenkeel and Redis.
//!
//! **Invariant.** The model depends on the server only through `Evaluation::has`, for a difference
//! in this list, and through `Evaluation::choose_for_redis`.

/// The server whose replies are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    /// Evenkeel, in either keyspace.
    Evenkeel,
    /// Redis or Valkey, from release 7.0 on.
    Redis,
}

/// A behaviour of Evenkeel that Redis does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// `KEYRANGE` exists.
    KeyRange,
    /// `OBJECT IDLETIME` is an error, because access times are not recorded.
    NoIdleTime,
    /// `OBJECT ENCODING` and `OBJECT REFCOUNT` depend only on the value, not on how it was written.
    EncodingFromValue,
    /// `EXEC` may abort if a watched key is absent and another key in its hash slot is deleted.
    AbsentKeyWatchedBySlot,
    /// After `MULTI`, a command with an invalid argument is rejected at once, and `EXEC` aborts.
    /// Redis checks only the number of arguments then.
    ArgumentsCheckedWhenQueued,
    /// `MEMORY USAGE` ignores the value of `SAMPLES`, even a negative one.
    SamplesIgnored,
    /// Trimming a stream with `~` depends only on numbers of entries, not on how they are stored.
    TrimsByCount,
}

impl Difference {
    /// All differences.
    pub const ALL: &[Difference] = &[
        Difference::KeyRange,
        Difference::NoIdleTime,
        Difference::EncodingFromValue,
        Difference::AbsentKeyWatchedBySlot,
        Difference::ArgumentsCheckedWhenQueued,
        Difference::SamplesIgnored,
        Difference::TrimsByCount,
    ];

    /// Returns commands, in the format of `text`, whose last reply shows the difference when they
    /// are sent one by one to an empty server.
    pub fn example(self) -> &'static str {
        match self {
            Difference::KeyRange => "KEYRANGE - +",
            Difference::NoIdleTime => "SET a 1; OBJECT IDLETIME a",
            Difference::EncodingFromValue => "SET a 1; APPEND a 2; OBJECT ENCODING a",
            Difference::AbsentKeyWatchedBySlot => {
                "SET {t}b 1; WATCH {t}a; DEL {t}b; MULTI; GET {t}a; EXEC"
            }
            Difference::ArgumentsCheckedWhenQueued => "MULTI; INCRBY a one; EXEC",
            Difference::SamplesIgnored => "MEMORY USAGE a SAMPLES -1",
            Difference::TrimsByCount => "XADD a 1 f v; XADD a 2 f v; XDEL a 2; XTRIM a MINID ~ 2",
        }
    }
}
