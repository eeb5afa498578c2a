//! A reference model of the data commands, and a seeded generator of such commands. The simulator
//! and the differential test use both. See docs/internals/command-checking.md.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `checker` | compares replies with the model, and tracks unknown outcomes |
//! | `history` | the same for several connections that share keys |
//! | `generator` | draws commands from the command table |
//! | `commands` | the syntax and the semantics of each command, one file per family |
//! | `state` | the modelled keys, and one evaluation of a command |
//! | `value` | the types of values |
//! | `reply` | replies, and sets of allowed replies |
//! | `difference` | the intended differences between Evenkeel and Redis |
//! | `scan` | joins the pages of a `SCAN` |
//! | `script` | runs commands in a script |
//! | `text` | commands as text, for reports and repro files |
//!
//! **Invariant.** The crate takes only names, arities, flags and key positions from the product.

mod checker;
mod commands;
mod difference;
mod generator;
pub mod history;
mod random;
mod reply;
pub mod scan;
pub mod script;
mod state;
pub mod text;
mod value;

pub use self::checker::{Checker, Mismatch};
pub use self::commands::{covers_keyspace, has_model};
pub use self::difference::{Difference, Server};
pub use self::generator::{Generator, GeneratorOptions};
pub use self::generator::{SHORT_LIFETIME_MS_MAX, Theme};
pub use self::random::Random;
pub use self::reply::Reply;
pub use self::state::{Interval, Time};

/// In a generated `RESTORE`, the client replaces this word with the reply to its last `DUMP`, unless
/// that was null. The checker takes the command as it was generated.
pub const LAST_DUMP: &[u8] = b"last-dump";

/// A command's name and arguments.
pub type Command = Vec<Vec<u8>>;
