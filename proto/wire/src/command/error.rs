//! Command parse errors. The messages follow Redis where Redis has the same error.

use alloc::string::String;

use crate::limits::{KEY_SIZE_MAX, PATTERN_SIZE_MAX};

/// The command could not be parsed and was not executed. `Display` gives the error reply, including
/// its error code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command name is unknown.
    #[error("ERR unknown command '{name}', with args beginning with: {arguments}")]
    Unknown {
        /// The client's input, truncated and with control characters replaced.
        name: String,
        /// The first arguments, formatted as `'a' 'b' ` and truncated.
        arguments: String,
    },
    /// The command is known, but the subcommand is not.
    #[error("ERR unknown subcommand '{name}'. Try {command} HELP.")]
    UnknownSubcommand {
        /// The client's input, truncated and with control characters replaced.
        name: String,
        /// The parent command, in upper case.
        command: String,
    },
    /// The number of arguments is wrong.
    #[error("ERR wrong number of arguments for '{name}' command")]
    ArgumentCount {
        /// The command name in lower case. A subcommand has the form `client|setname`.
        name: String,
    },
    /// An option is unknown or conflicts with another option.
    #[error("ERR syntax error")]
    Syntax,
    /// An argument is not a 64-bit decimal integer.
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    /// An argument is not a finite number.
    #[error("ERR value is not a valid float")]
    NotFloat,
    /// The expiry time is zero, negative or too large.
    #[error("ERR invalid expire time in '{command}' command")]
    InvalidExpire {
        /// The command name in lower case.
        command: &'static str,
    },
    /// A key is longer than `limits::KEY_SIZE_MAX`.
    #[error("ERR a key is {size} bytes, at most {KEY_SIZE_MAX} are allowed")]
    KeySize {
        /// Size of the key in bytes.
        size: usize,
    },
    /// A pattern is longer than `limits::PATTERN_SIZE_MAX`.
    #[error("ERR a pattern is {size} bytes, at most {PATTERN_SIZE_MAX} are allowed")]
    PatternSize {
        /// Size of the pattern in bytes.
        size: usize,
    },
    /// `HELLO` requested an unsupported protocol version.
    #[error("NOPROTO unsupported protocol version")]
    ProtocolVersion,
    /// An argument is not one of the command's options.
    #[error("ERR Unsupported option {option}")]
    UnsupportedOption {
        /// The client's input, truncated and with control characters replaced.
        option: String,
    },
    /// An option of `HELLO` is invalid.
    #[error("ERR Syntax error in HELLO option '{option}'")]
    HelloOption {
        /// The client's input, truncated and with control characters replaced.
        option: String,
    },
    /// The attribute in `CLIENT SETINFO` is unknown.
    #[error("ERR Unrecognized option '{option}'")]
    UnrecognizedOption {
        /// The client's input, truncated and with control characters replaced.
        option: String,
    },
    /// Any other error with a fixed message. The message starts with the error code.
    #[error("{0}")]
    Other(&'static str),
}
