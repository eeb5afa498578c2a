//! Reads `PUBLISH` and `SPUBLISH`, which clients and scripts both send.

use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::peer::pubsub::{Kind, Publication};

/// Maximum size of a channel's name, in bytes. The notifications of the longest key fit.
pub const CHANNEL_SIZE_MAX: usize = KEY_SIZE_MAX + 32;
/// Maximum size of a message, in bytes.
const MESSAGE_SIZE_MAX: usize = 4 * 1024 * 1024;

/// Returns `None` for any other command, and otherwise the publication or the text of an error reply.
pub fn parse(arguments: &Arguments<'_>) -> Option<Result<Publication, String>> {
    let first = arguments.get(0)?;
    let all = [("publish", Kind::Channel), ("spublish", Kind::Sharded)];
    let (name, kind) = all.into_iter().find(|it| first.eq_ignore_ascii_case(it.0.as_bytes()))?;
    let [Some(channel), Some(message), None] = [1, 2, 3].map(|index| arguments.get(index)) else {
        return Some(Err(CommandError::ArgumentCount { name: name.into() }.to_string()));
    };
    let checked = check_size("channel", channel, CHANNEL_SIZE_MAX)
        .and_then(|()| check_size("message", message, MESSAGE_SIZE_MAX));
    Some(checked.map(|()| Publication::new(kind, channel, message)))
}

/// Checks the size of an argument.
///
/// # Errors
/// The text of the error reply.
pub fn check_size(what: &str, bytes: &[u8], size_max: usize) -> Result<(), String> {
    match bytes.len() {
        size if size <= size_max => Ok(()),
        size => Err(format!("ERR a {what} is {size} bytes, at most {size_max} are allowed")),
    }
}
