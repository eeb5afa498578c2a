//! Errors and their messages.

use std::{fmt, io};

/// The most bytes of a key's name that a message shows.
pub(crate) const SHOWN_KEY_BYTES_MAX: usize = 64;

pub(crate) type Result<T, E = Cause> = std::result::Result<T, E>;

/// The cause and the place of a failure to read.
#[derive(Debug)]
pub struct Error {
    pub(crate) cause: Cause,
    pub(crate) offset: u64,
    pub(crate) key: Option<Vec<u8>>,
}

impl Error {
    /// Returns whether the visitor ended reading.
    pub fn is_stopped(&self) -> bool {
        matches!(self.cause, Cause::Stopped)
    }

    /// Returns whether the input failed for a reason other than its early end.
    pub fn is_io(&self) -> bool {
        matches!(self.cause, Cause::Io(_))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.cause)?;
        if matches!(
            self.cause,
            Cause::Empty | Cause::AofBase | Cause::NotRdb(_) | Cause::TooNew { .. }
        ) {
            return Ok(());
        }
        write!(formatter, " (at byte {}", self.offset)?;
        if let Some(key) = &self.key {
            let (shown, rest) = key.split_at(key.len().min(SHOWN_KEY_BYTES_MAX));
            let ellipsis = if rest.is_empty() { "" } else { "..." };
            write!(formatter, ", in key \"{}{ellipsis}\"", shown.escape_ascii())?;
        }
        formatter.write_str(")")
    }
}

impl std::error::Error for Error {}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("reading was stopped")]
    Stopped,
    #[error("cannot read the input: {0}")]
    Io(io::Error),
    #[error("the file is empty")]
    Empty,
    #[error("not an RDB file: {0}")]
    NotRdb(&'static str),
    #[error("RDB version {version} is too new: the newest supported version is {newest}")]
    TooNew { version: u16, newest: u16 },
    #[error("the data is truncated")]
    Truncated,
    #[error("wrong checksum: the data is corrupt")]
    Checksum,
    #[error("the data is corrupt: {0}")]
    Corrupt(&'static str),
    #[error("unknown value type or opcode {0}: the file is corrupt or has an unsupported format")]
    UnknownType(u8),
    #[error("a value of type {0} has an old format that only its module can read")]
    OldModule(String),
    #[error(
        "commands follow the RDB data, so this looks like an append-only file (AOF) with an RDB \
         preamble; load it into Redis and run SAVE"
    )]
    Preamble,
    #[error(
        "this is the base of an append-only file (AOF), which lacks all later writes; import the running server, or run SAVE there"
    )]
    AofBase,
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            _ => Self::Io(error),
        }
    }
}

/// Reports corrupt data unless the condition holds.
pub(crate) fn check(condition: bool, problem: &'static str) -> Result<()> {
    if condition { Ok(()) } else { Err(Cause::Corrupt(problem)) }
}
