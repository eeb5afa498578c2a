//! The rules that only Multi-Paxos has.
//!
//! Phase 1 runs once per election and covers all indexes that are not known to be committed. The new
//! leader proposes every recovered value again in its own ballot, and each replaces what a follower
//! has at that index.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Replica;
use super::log::Log;
use crate::consensus::{Ballot, Configuration, Entry, LogIndex, Payload};
use crate::planted::PlantedBug;
use crate::probes::Probe;

/// The entries that a candidate knows beyond its commit index. In Raft they remain its own.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Recovery {
    /// For each index, the reported entry with the highest ballot.
    found: BTreeMap<LogIndex, Entry>,
    /// The highest commit index reported. All entries up to it are in `found` or in the log.
    pub(super) committed: LogIndex,
}

impl Recovery {
    pub(super) fn of(log: &Log) -> Recovery {
        let found = log.entries_from(log.commit().next()).map(|entry| (entry.slot, entry.clone()));
        Recovery { found: found.collect(), committed: log.commit() }
    }

    /// Adds a promise. Returns false if it lacks an entry between `known` and its `commit`.
    pub(super) fn merge(
        &mut self,
        known: LogIndex,
        accepted: Vec<Entry>,
        commit: LogIndex,
    ) -> bool {
        let committed = accepted.iter().filter(|entry| known < entry.slot && entry.slot <= commit);
        let complete = committed.count() as u64 == commit.0.saturating_sub(known.0);
        if !complete && !PlantedBug::ChosenHoleFilled.is_planted() {
            return false;
        }
        for entry in accepted {
            let newer = self.found.get(&entry.slot).is_none_or(|known| known.ballot < entry.ballot);
            Probe::PromisesDiffer.reach_if(|| {
                self.found.get(&entry.slot).is_some_and(|it| it.payload != entry.payload)
            });
            if newer || PlantedBug::ValueFromWrongBallot.is_planted() {
                self.found.insert(entry.slot, entry);
            }
        }
        self.committed = self.committed.max(commit);
        true
    }
}

impl Replica {
    /// A lagging candidate can win and recover the missing entries from the promises, but up-to-date
    /// replicas are preferred. It gets a pre-vote only after this replica's own attempt has failed.
    pub(super) fn is_preferred(&self, last: LogIndex) -> bool {
        self.log.commit() <= last
            || self.election_failed && !PlantedBug::PreVoteDeadlock.is_planted()
    }

    /// Returns true if all accepted entries from `first` on are still in memory.
    pub(super) fn can_report_from(&self, first: LogIndex) -> bool {
        self.log.base() < first || PlantedBug::ChosenHoleFilled.is_planted()
    }

    /// Returns the latest committed configuration and every later one that phase 1 recovered.
    pub(super) fn active_configurations_for(&self, recovery: &Recovery) -> Vec<Configuration> {
        let commit = self.log.commit();
        let committed = self.log.configuration_at(commit).expect("base <= commit").clone();
        let mut all = Vec::from([(commit, committed)]);
        for entry in recovery.found.range(commit.next()..).map(|(_, entry)| entry) {
            if let Payload::Configuration(configuration) = &entry.payload {
                all.push((entry.slot, configuration.clone()));
            }
        }
        let known = all.iter().rposition(|(index, _)| *index <= recovery.committed.max(commit));
        let active_configurations =
            all.split_off(known.expect("the first configuration is committed"));
        active_configurations.into_iter().map(|(_, configuration)| configuration).collect()
    }

    /// Returns every recovered value in the new ballot, no-ops for the gaps and the ballot's own no-op.
    pub(super) fn propose_again(&self, Recovery { mut found, committed }: Recovery) -> Vec<Entry> {
        let last_found = found.last_key_value().map_or(LogIndex(0), |(&index, _)| index);
        let noop_index = last_found.max(committed).max(self.log.commit()).next();
        let entry = |index| match found.remove(&index) {
            Some(old) if PlantedBug::GhostEntryRevived.is_planted() => old,
            old => self.new_entry(index, old.map_or(Payload::Noop, |old| old.payload)),
        };
        (self.log.commit().next().0..=noop_index.0).map(LogIndex).map(entry).collect()
    }

    /// Accepts `payloads` at the indexes following `after`. Returns the new entries, which must be
    /// persisted.
    pub(super) fn accept(
        &mut self,
        ballot: Ballot,
        after: LogIndex,
        payloads: Vec<Payload>,
    ) -> Vec<Entry> {
        assert!(after <= self.matched, "accepting would leave a gap in the log");
        assert!(self.log.commit() <= self.matched, "the match index is behind the commit index");
        let mut written = Vec::with_capacity(payloads.len());
        let mut index = after;
        for payload in payloads {
            index = index.next();
            if index <= self.log.base() {
                continue; // Already committed, applied and evicted.
            }
            let old = self.log.entry(index);
            if index <= self.log.commit() {
                let same = old.is_some_and(|entry| entry.payload == payload);
                assert!(same, "two values committed at index {}", index.0);
                continue;
            }
            if let Some(old) = old.filter(|entry| entry.ballot == ballot) {
                assert!(old.payload == payload, "two values in one ballot at index {}", index.0);
                continue; // A duplicate message.
            }
            Probe::ValueReplaced.reach_if(|| old.is_some_and(|it| it.payload != payload));
            let entry = Entry { slot: index, ballot, payload };
            self.log.put(entry.clone());
            written.push(entry);
        }
        written
    }
}
