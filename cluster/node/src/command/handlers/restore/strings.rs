//! The parts of a string that is too large for one request. They leave out its long runs of zeros.

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::reply::Reply;

use super::{PART_SIZE_MAX, Part, Progress, number};
use crate::command::handlers::arguments::argument;
use crate::evaluation::{EvalResult, Evaluation};
use crate::types::string::StringValue;

pub(super) const TYPE_NAME: &str = "string";
/// A part starts at a multiple of this size.
const ZEROS: [u8; 8192] = [0; 8192];

/// A string as a sequence of `RESTOREPART` commands.
#[derive(Debug)]
pub struct StringParts {
    key: Bytes,
    bytes: Bytes,
    expires_at_ms: u64,
    if_absent: bool,
    /// The end of the previous part, or `None` before the first.
    offset: Option<usize>,
}

impl StringParts {
    pub fn new(key: &[u8], bytes: Vec<u8>, expires_at_ms: u64, if_absent: bool) -> StringParts {
        let key = Bytes::copy_from_slice(key);
        let bytes = bytes.into();
        StringParts { key, bytes, expires_at_ms, if_absent, offset: None }
    }

    /// Returns the parts of a value without a TTL, which replaces any other.
    pub(crate) fn of_shared(key: &[u8], bytes: Bytes) -> StringParts {
        StringParts { bytes, ..StringParts::new(key, Vec::new(), 0, false) }
    }

    /// Returns the number of bytes after the previous part.
    pub fn remaining(&self) -> usize {
        self.bytes.len() - self.offset.unwrap_or(0)
    }

    /// Returns a command that deletes the key if it lacks parts.
    pub fn cancellation(&self) -> OwnedCommand {
        self.part([1, 1, 1], 1, Bytes::new())
    }

    /// `head` has the size so far, the whole size and the expiry time.
    fn part(&self, head: [u64; 3], start: usize, bytes: Bytes) -> OwnedCommand {
        let mut arguments = vec!["RESTOREPART".into(), self.key.clone(), TYPE_NAME.into()];
        arguments.extend(head.map(|number| Bytes::from(number.to_string())));
        arguments.push(if self.if_absent { "NX" } else { "REPLACE" }.into());
        arguments.extend([start.to_string().into(), bytes]);
        OwnedCommand { arguments }
    }
}

impl Iterator for StringParts {
    type Item = OwnedCommand;

    fn next(&mut self) -> Option<OwnedCommand> {
        let offset = self.offset.unwrap_or(0);
        let size = self.bytes.len();
        if self.offset == Some(size) {
            return None;
        }
        // The last part has the last byte, which gives the string its size.
        let blocks = self.bytes[offset..size.saturating_sub(1).max(offset)].as_chunks().0.iter();
        let start = offset + ZEROS.len() * blocks.take_while(|block| **block == ZEROS).count();
        let end = size.min(start + PART_SIZE_MAX);
        self.offset = Some(end);
        Some(self.part(
            [offset as u64, size as u64, self.expires_at_ms],
            start,
            self.bytes.slice(start..end),
        ))
    }
}

pub(super) fn restore_part<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let part = Part::of(arguments)?;
    let start = number(arguments, 6)?;
    let bytes = argument(arguments, 7)?;
    let end = start + bytes.len();
    if arguments.count() != 8 || start < part.offset || part.len < end {
        return Err(CommandError::Syntax.into());
    }
    evaluation.check_size(part.len)?;
    if part.keeps_old_value(evaluation) {
        return Ok(Reply::Null);
    }
    let mut string = match part.offset {
        0 => StringValue::empty(part.key, 0),
        _ => evaluation.open_string(part.key)?,
    };
    let old = Progress { len: string.size(), expires_at_ms: string.expires_at_ms };
    if let Some(result) = part.settle(evaluation, &old, end) {
        return result;
    }
    (string.expires_at_ms, evaluation.events.put) = part.effects(evaluation.now_ms, end);
    string.write(evaluation, &[(start, bytes)]).map(|_| Reply::OK)
}
