//! A simulated disk. A crash keeps all completed writes and a prefix of the pending ones.

use std::collections::VecDeque;

use evenkeel_core::consensus::{Configuration, Entry, HardState, LogIndex, SnapshotMark, Token};

use crate::common::stored::Stored;

pub(crate) struct Disk {
    pub(crate) queue: VecDeque<(Token, Option<HardState>, Vec<Entry>, LogIndex)>,
    pub(crate) stored: Stored,
    pub(crate) has_crashed: bool,
}

impl Disk {
    pub(crate) fn new(configuration: Configuration) -> Disk {
        Disk { queue: VecDeque::new(), stored: Stored::new(configuration), has_crashed: false }
    }

    pub(crate) fn flush_oldest(&mut self) -> Token {
        let (token, state, entries, commit) = self.queue.pop_front().expect("one flush per write");
        self.stored.write(state, entries, commit);
        token
    }

    /// Simulates a power loss in which the first `survives` pending writes reach the disk.
    pub(crate) fn crash(&mut self, survives: usize) {
        self.has_crashed = true;
        for _ in 0..survives {
            self.flush_oldest();
        }
        self.queue.clear();
    }

    /// Stores a snapshot after the pending writes. They are still reported at their own time.
    pub(crate) fn install(&mut self, mark: SnapshotMark, term: u64) {
        for (_, state, entries, commit) in &mut self.queue {
            self.stored.write(state.take(), std::mem::take(entries), *commit);
        }
        self.stored.install(mark, term);
    }
}
