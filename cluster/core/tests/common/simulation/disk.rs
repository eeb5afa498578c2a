//! A simulated disk. A crash keeps all completed writes and a prefix of the pending ones.

use std::collections::{BTreeMap, VecDeque};

use evenkeel_core::consensus::{
    Configuration, Entry, HardState, LogIndex, Payload, Recovered, SnapshotMark, Token,
};

pub(crate) struct Disk {
    pub(crate) queue: VecDeque<Write>,
    fresh: bool,
    hard_state: HardState,
    snapshot: SnapshotMark,
    entries: BTreeMap<LogIndex, Entry>,
    commit: LogIndex,
}

pub(crate) struct Write {
    token: Token,
    hard_state: Option<HardState>,
    entries: Vec<Entry>,
    commit: LogIndex,
}

impl Disk {
    pub(crate) fn new(configuration: Configuration) -> Disk {
        Disk {
            queue: VecDeque::new(),
            fresh: true,
            hard_state: HardState::default(),
            snapshot: SnapshotMark { slot: LogIndex(0), configuration },
            entries: BTreeMap::new(),
            commit: LogIndex(0),
        }
    }

    pub(crate) fn write(
        &mut self,
        token: Token,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        commit: LogIndex,
    ) {
        self.queue.push_back(Write { token, hard_state, entries, commit });
    }

    pub(crate) fn flush_oldest(&mut self) -> Token {
        let write = self.queue.pop_front().expect("one flush per write");
        if let Some(hard_state) = write.hard_state {
            assert!(
                self.hard_state.promised <= hard_state.promised,
                "the promised ballot decreased"
            );
            self.hard_state = hard_state;
        }
        for entry in write.entries {
            if self.snapshot.slot < entry.slot {
                self.entries.insert(entry.slot, entry);
            }
        }
        self.commit = self.commit.max(write.commit);
        write.token
    }

    /// Simulates a power loss in which the first `survives` pending writes reach the disk. The
    /// replica's next start is a restart even if nothing was written.
    pub(crate) fn crash(&mut self, survives: usize) {
        self.fresh = false;
        for _ in 0..survives {
            self.flush_oldest();
        }
        self.queue.clear();
    }

    pub(crate) fn install(&mut self, mark: &SnapshotMark) {
        self.snapshot = mark.clone();
        self.entries = self.entries.split_off(&mark.slot.next());
        self.commit = self.commit.max(mark.slot);
    }

    /// Moves the committed entries into the snapshot.
    pub(crate) fn compact(&mut self) {
        while self.snapshot.slot < self.commit {
            let index = self.snapshot.slot.next();
            let Some(entry) = self.entries.remove(&index) else { return };
            self.snapshot.slot = index;
            if let Payload::Configuration(configuration) = entry.payload {
                self.snapshot.configuration = configuration;
            }
        }
    }

    pub(crate) fn recovered(&self) -> Option<Recovered> {
        assert!(self.queue.is_empty(), "writes are pending at restart");
        let recovered = Recovered {
            hard_state: self.hard_state.clone(),
            snapshot: self.snapshot.clone(),
            entries: self.entries.values().cloned().collect(),
            commit: self.commit,
        };
        (!self.fresh).then_some(recovered)
    }
}
