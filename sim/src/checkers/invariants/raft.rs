//! The invariants that only a Raft shard has, and the truncation of its replicas' logs.

use evenkeel_core::consensus::{Ballot, LogIndex, ReplicaId};
use evenkeel_core::raft::{stamp, term_of};

use super::{Acceptance, InvariantViolation, Shard, violation};

impl Shard {
    pub(super) fn check_single_vote(
        &self,
        id: ReplicaId,
        vote: Ballot,
    ) -> Result<(), InvariantViolation> {
        let earlier = self.replicas[&id].promised_to_peer;
        if self.committed_terms.is_empty() || earlier.round != vote.round || earlier == vote {
            return Ok(());
        }
        violation("one-vote-per-term", format!("replica {} voted {earlier:?}, now {vote:?}", id.0))
    }

    /// Checks the first report that an entry is committed. A leader needs a quorum for an entry of its
    /// own term, at that index or later.
    pub(super) fn check_commit_rule(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
    ) -> Result<(), InvariantViolation> {
        let acceptances = self.accepted.get(index.0).map_or(&[][..], Vec::as_slice);
        let mut terms = acceptances.iter().map(|it| term_of(it.ballot)).filter(|term| *term != 0);
        let Some(term) = terms.find(|term| self.is_quorum(index, acceptances, *term)) else {
            return Ok(());
        };
        self.committed_terms.insert(index.0, term);
        let has_direct_quorum = |(_, all): &(u64, Vec<Acceptance>)| {
            let direct = Vec::from_iter(all.iter().filter(|it| it.is_direct).copied());
            direct.iter().any(|it| self.is_quorum(index, &direct, it.ballot.round))
        };
        if self.accepted.since(index.0).any(has_direct_quorum) {
            return Ok(());
        }
        let claim = format!(
            "replica {} commits index {} of term {term}, but no quorum got it or a later entry during that entry's term",
            id.0, index.0
        );
        violation("commit-in-own-term", claim)
    }

    /// Applies the truncations that were durable but not reported before a crash, and checks that no
    /// truncated entry has returned.
    pub(super) fn recover_raft_log(
        &mut self,
        id: ReplicaId,
        entries: &[(LogIndex, Ballot, u64)],
    ) -> Result<(), InvariantViolation> {
        let applied = self.replicas[&id].applied;
        self.truncate_for_snapshot(id, applied);
        let mut previous = self.committed_terms.get(applied.0).copied().unwrap_or(0);
        for &(index, ballot, _) in entries {
            let term = term_of(ballot);
            if term < previous {
                let claim = format!(
                    "replica {} recovered index {} of term {term} after an entry of term {previous}",
                    id.0, index.0
                );
                return violation("truncated-stays-truncated", claim);
            }
            self.truncate_on_conflict(id, index, term);
            previous = term;
        }
        Ok(())
    }

    pub(super) fn truncate_for_snapshot(&mut self, id: ReplicaId, index: LogIndex) {
        self.truncate_on_conflict(
            id,
            index,
            self.committed_terms.get(index.0).copied().unwrap_or(0),
        );
    }

    /// Discards a replica's entries from `index` on, if it had one of another term there.
    pub(super) fn truncate_on_conflict(&mut self, id: ReplicaId, index: LogIndex, term: u64) {
        let conflicts = |it: &Acceptance| it.voter == id && it.ballot != stamp(term);
        if term != 0 && self.accepted.get(index.0).is_some_and(|all| all.iter().any(conflicts)) {
            for later in index.0..=self.accepted.last().unwrap_or(0) {
                self.accepted
                    .get_mut(later)
                    .into_iter()
                    .for_each(|all| all.retain(|it| it.voter != id));
            }
        }
    }

    fn is_quorum(&self, index: LogIndex, acceptances: &[Acceptance], term: u64) -> bool {
        self.as_of(index).is_some_and(|voters| {
            let counts = |it: &&Acceptance| it.ballot == stamp(term) && voters.contains(it.voter);
            voters.majority() <= acceptances.iter().filter(counts).count()
        })
    }
}
