//! What a replica has made durable.

use evenkeel_core::consensus::{
    Ballot, Configuration, Entry, HardState, LogIndex, Payload, Recovered, SnapshotMark,
};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::raft::{conflicts, stamp, term_of};
use evenkeel_core::replica::{Algorithm, Replica};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Stored {
    pub(crate) recovered: Recovered,
    snapshot_term: u64,
}

/// Builds a replica from what it has stored, or from nothing on its first start.
pub(crate) fn start(
    algorithm: Algorithm,
    stored: Option<&Stored>,
    new: impl FnOnce(Option<Recovered>) -> Replica,
) -> Replica {
    let replica = new(stored.map(|it| it.recovered.clone()));
    match algorithm {
        Algorithm::Raft => replica.into_raft(stored.map_or(0, |it| it.snapshot_term)),
        _ => replica,
    }
}

impl Stored {
    pub(crate) fn new(voters: Configuration) -> Stored {
        Stored { recovered: Recovered::empty(voters), snapshot_term: 0 }
    }

    pub(crate) fn write(
        &mut self,
        state: Option<HardState>,
        entries: Vec<Entry>,
        commit: LogIndex,
    ) {
        if let Some(state) = state {
            assert!(self.recovered.hard_state.promised <= state.promised, "the promise decreased");
            self.recovered.hard_state = state;
        }
        self.recovered.commit = self.recovered.commit.max(commit);
        let base = self.recovered.snapshot.slot;
        for entry in entries.into_iter().filter(|entry| base < entry.slot) {
            let at = self.remove(entry.slot, entry.ballot);
            self.recovered.entries.insert(at, entry);
        }
    }

    pub(crate) fn install(&mut self, mark: SnapshotMark, term: u64) {
        let at = self.remove(mark.slot, stamp(term));
        self.recovered.entries.drain(..at);
        self.recovered.commit = self.recovered.commit.max(mark.slot);
        (self.recovered.snapshot, self.snapshot_term) = (mark, term);
    }

    /// Moves the committed entries into the snapshot.
    pub(crate) fn compact(&mut self) {
        let Recovered { snapshot, entries, commit, .. } = &mut self.recovered;
        while entries
            .first()
            .is_some_and(|it| it.slot == snapshot.slot.next() && it.slot <= *commit)
        {
            let entry = entries.remove(0);
            (snapshot.slot, self.snapshot_term) = (entry.slot, term_of(entry.ballot));
            if let Payload::Configuration(configuration) = entry.payload {
                snapshot.configuration = configuration;
            }
        }
    }

    /// Removes what a new entry replaces, and returns its position.
    fn remove(&mut self, index: LogIndex, new: Ballot) -> usize {
        let entries = &mut self.recovered.entries;
        let found = entries.binary_search_by_key(&index, |entry| entry.slot);
        if let Ok(at) = found
            && conflicts(entries.remove(at).ballot, new)
            && !PlantedBug::TruncatedSuffixReturns.is_planted()
        {
            entries.truncate(at);
        }
        found.unwrap_or_else(|at| at)
    }
}
