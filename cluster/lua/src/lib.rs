//! A Lua 5.1 sandbox with the libraries and type conversions of Redis. It knows nothing of keys: a
//! [`Host`] executes the commands of a script.
//!
//! Each thread has one interpreter. `sandbox.lua` builds the environment that scripts see.
//!
//! **Invariant.** A script leaves nothing behind that a later script can see, and it cannot catch a
//! [`Stop`].

#![cfg_attr(
    not(feature = "interpreter"),
    expect(dead_code, reason = "only the interpreter spends a budget")
)]

use bytes::Bytes;
use evenkeel_wire::reply::Reply;

#[cfg(feature = "interpreter")]
pub use self::interpreter::{check_syntax, run};
pub use self::meter::{Budget, pause};
#[cfg(not(feature = "interpreter"))]
pub use self::no_interpreter::{check_syntax, run};
pub use self::source::Source;

#[cfg(feature = "interpreter")]
mod convert;
#[cfg(feature = "interpreter")]
mod interpreter;
#[cfg(feature = "interpreter")]
mod library;
mod meter;
#[cfg(not(feature = "interpreter"))]
mod no_interpreter;
mod source;

/// Maximum memory of one script, in bytes.
const MEMORY_MAX: usize = 128 * 1024 * 1024;

/// Maximum size of a reply, of a command, and of a string that a library builds, in bytes.
const OUTPUT_SIZE_MAX: usize = evenkeel_wire::limits::BULK_SIZE_MAX;

/// The reply is nested further on its way between nodes.
const DEPTH_MAX: usize = evenkeel_wire::limits::REPLY_DEPTH_MAX - 3;

/// Executes the commands of a script.
pub trait Host {
    /// Returns the reply to a command, or `None` to stop the script.
    fn call(&mut self, command: Vec<Bytes>, is_resp3: bool) -> Option<Reply>;

    /// Returns whether the script's caller may run a command, as a boolean or an error.
    fn allows(&self, command: Vec<Bytes>) -> Reply;
}

/// Why a script was stopped. Its writes must be discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// The budget is used up.
    #[error(
        "the script exceeded its limit of CPU time or of {} instructions",
        meter::STEP_COUNT_MAX
    )]
    Work,
    /// The script's values take too much memory.
    #[error(
        "the script exceeded its limit of {} bytes of memory",
        evenkeel_runtime::memory::scaled(MEMORY_MAX)
    )]
    Memory,
    /// A reply, a command or a string is too large.
    #[error("the script exceeded its limit of {OUTPUT_SIZE_MAX} bytes for one result")]
    Size,
    /// The reply is nested too deeply.
    #[error("the script's reply exceeded its limit of {} nested tables", DEPTH_MAX)]
    Depth,
    /// `Host::call` returned `None`.
    #[error("the script was stopped")]
    Host,
}

#[cfg(test)]
mod tests;
