//! Minimal RESP support for the load generator: encodes commands, and frames and classifies
//! replies.

use std::io::Write;

/// The classification of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// `+OK`, a value, or a flat array.
    Done,
    /// An integer reply.
    Number(i64),
    /// A null reply: the key does not exist.
    Miss,
    /// An error reply.
    Refused,
}

/// A parsed reply at the start of a buffer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub outcome: Outcome,
    /// Encoded size in bytes.
    pub size: usize,
}

/// Parses the first reply in `buffer`. Returns `Ok(None)` if it is incomplete.
///
/// # Errors
/// Returns an excerpt of the input if it is not a supported reply type.
pub(crate) fn answer(buffer: &[u8]) -> Result<Option<Answer>, String> {
    let Some(end) = buffer.iter().position(|&byte| byte == b'\n') else { return Ok(None) };
    let line = buffer[..end].strip_suffix(b"\r").unwrap_or_default();
    let complete = |outcome| Ok(Some(Answer { outcome, size: end + 1 }));
    match line.first() {
        Some(b'+') => complete(Outcome::Done),
        Some(b'-') => complete(Outcome::Refused),
        Some(b'_') => complete(Outcome::Miss),
        Some(b':') => complete(Outcome::Number(number(line)?)),
        Some(b'*') => {
            let count = usize::try_from(number(line)?).map_err(|_| excerpt(line))?;
            let mut size = end + 1;
            for _ in 0..count {
                // Nested arrays are unsupported, which bounds the recursion.
                if buffer.get(size) == Some(&b'*') {
                    return Err(excerpt(buffer));
                }
                let Some(element) = answer(&buffer[size..])? else { return Ok(None) };
                size += element.size;
            }
            Ok(Some(Answer { outcome: Outcome::Done, size }))
        }
        Some(b'$') => match number(line)? {
            -1 => complete(Outcome::Miss),
            size => {
                let size = usize::try_from(size).map_err(|_| excerpt(line))?;
                let size = end + 1 + size + 2;
                let answer = Answer { outcome: Outcome::Done, size };
                Ok((size <= buffer.len()).then_some(answer))
            }
        },
        _ => Err(excerpt(buffer)),
    }
}

fn number(line: &[u8]) -> Result<i64, String> {
    let text = std::str::from_utf8(&line[1..]).map_err(|_| excerpt(line))?;
    text.parse().map_err(|_| excerpt(line))
}

/// Returns the first 100 bytes, escaped for an error message.
pub(crate) fn excerpt(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(100)].escape_ascii().to_string()
}

/// Appends an encoded command to `output`.
pub(crate) fn command(arguments: &[&[u8]], output: &mut Vec<u8>) {
    write!(output, "*{}\r\n", arguments.len()).expect("writing to a Vec cannot fail");
    for argument in arguments {
        write!(output, "${}\r\n", argument.len()).expect("writing to a Vec cannot fail");
        output.extend_from_slice(argument);
        output.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests;
