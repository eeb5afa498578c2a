//! The slow log: a bounded list of the most recent slow commands.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;

use crate::limits::{SLOWLOG_ARGUMENT_COUNT_MAX, SLOWLOG_ARGUMENT_SIZE_MAX, SLOWLOG_COUNT_MAX};

/// A slow log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlowCommand {
    /// Increases for as long as the process runs, even across `SLOWLOG RESET`.
    pub(crate) id: u64,
    /// Completion time, in Unix seconds.
    pub(crate) ended_at_s: u64,
    /// Duration in microseconds.
    pub(crate) duration_us: u64,
    /// The arguments, truncated.
    pub(crate) arguments: Vec<Bytes>,
    /// Number of further arguments, unless `arguments` ends with a note about them.
    pub(crate) omitted_count: usize,
    /// The client's address.
    pub(crate) address: SocketAddr,
    /// The client's name, or empty if it has none.
    pub(crate) name: String,
}

/// The entries of the slow log, newest first.
#[derive(Debug)]
pub(crate) struct SlowLog {
    entries: VecDeque<SlowCommand>,
    id_next: u64,
    count_max: usize,
}

impl SlowCommand {
    /// The note is formatted only here, because under load every command can be slow.
    pub(crate) fn shown_arguments(&self) -> impl Iterator<Item = Bytes> {
        let note = (self.omitted_count != 0).then(|| omission_note(self.omitted_count));
        self.arguments.iter().cloned().chain(note)
    }
}

impl SlowLog {
    /// Creates an empty slow log that keeps up to `count_max` entries.
    pub(crate) fn new(count_max: usize) -> SlowLog {
        SlowLog {
            entries: VecDeque::new(),
            id_next: 0,
            count_max: count_max.min(SLOWLOG_COUNT_MAX),
        }
    }

    /// Assigns an id to the entry and adds it. Drops the oldest entry if the slow log is full.
    pub(crate) fn push(&mut self, mut entry: SlowCommand) {
        entry.id = self.id_next;
        self.id_next += 1;
        self.entries.push_front(entry);
        self.entries.truncate(self.count_max);
    }

    /// Returns up to `count` entries, newest first.
    pub(crate) fn newest(&self, count: usize) -> impl Iterator<Item = &SlowCommand> {
        self.entries.iter().take(count)
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Changes the capacity and drops the entries that exceed it.
    pub(crate) fn set_count_max(&mut self, count_max: usize) {
        self.count_max = count_max.min(SLOWLOG_COUNT_MAX);
        self.entries.truncate(self.count_max);
    }
}

/// Truncates a command's arguments in number and length for the slow log, and marks what was
/// omitted.
pub(crate) fn shorten<'a>(arguments: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<Bytes> {
    let count = arguments.len();
    let kept =
        if count <= SLOWLOG_ARGUMENT_COUNT_MAX { count } else { SLOWLOG_ARGUMENT_COUNT_MAX - 1 };
    let mut shortened: Vec<Bytes> = arguments.take(kept).map(shorten_argument).collect();
    if kept < count {
        shortened.push(omission_note(count - kept));
    }
    shortened
}

fn omission_note(count: usize) -> Bytes {
    Bytes::from(format!("... ({count} more arguments)"))
}

fn shorten_argument(argument: &[u8]) -> Bytes {
    if argument.len() <= SLOWLOG_ARGUMENT_SIZE_MAX {
        return Bytes::copy_from_slice(argument);
    }
    let mut short = argument[..SLOWLOG_ARGUMENT_SIZE_MAX].to_vec();
    let more = argument.len() - SLOWLOG_ARGUMENT_SIZE_MAX;
    short.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
    Bytes::from(short)
}

#[cfg(test)]
mod tests;
