//! The invariants of one shard. Each method handles one kind of observation.

use evenkeel_core::consensus::{Ballot, Configuration, LogIndex, ReplicaId, Role};
use evenkeel_core::raft::term_of;

use super::{
    Acceptance, INDEXES_RETAINED, INSTALLS_IN_A_ROW_MAX, InvariantViolation, Replica, Shard,
    violation,
};
use crate::environment::fault::NodeIndex;

impl Shard {
    pub(super) fn replica(&mut self, id: ReplicaId) -> &mut Replica {
        self.replicas.get_mut(&id).expect("`note` inserted the replica")
    }

    pub(super) fn role(
        &mut self,
        id: ReplicaId,
        role: &Role,
        ballot: Ballot,
    ) -> Result<(), InvariantViolation> {
        let Replica { process_run, promised, .. } = *self.replica(id);
        self.replica(id).role = Some(*role);
        if matches!(role, Role::Follower { leader: Some(_) }) && ballot < promised {
            let claim = format!("replica {} promised {promised:?} and follows in {ballot:?}", id.0);
            return violation("promises-are-kept", claim);
        }
        if *role != Role::Leader {
            return Ok(());
        }
        let (leader, led) = *self.leaders.entry(ballot).or_insert((id, process_run));
        if leader != id {
            let claim = format!("replica {} and replica {} lead in {ballot:?}", leader.0, id.0);
            return violation("one-leader-per-ballot", claim);
        }
        if led != process_run {
            let claim = format!("replica {} leads in {ballot:?} again after a restart", id.0);
            return violation("ballot-used-once", claim);
        }
        self.check_promises(id, ballot)
    }

    /// Checks that a majority of the voters has durably promised the leader's ballot.
    pub(super) fn check_promises(
        &self,
        id: ReplicaId,
        ballot: Ballot,
    ) -> Result<(), InvariantViolation> {
        let has = |voter: &&ReplicaId| {
            // A replica in log repair counts only with the promises that it made before losing
            // data.
            let promised = |replica: &Replica| {
                if replica.is_in_repair() { replica.may_have_lost } else { replica.promised }
            };
            self.replicas.get(voter).is_some_and(|replica| ballot <= promised(replica))
        };
        let is_quorum = |voters: &Configuration| {
            voters.voters.iter().filter(has).count() * 2 > voters.voters.len()
        };
        // The quorum may be of the voters that the leader knew, or of later ones that it learned of
        // from the promises.
        let applied = self.replicas[&id].applied;
        let known = self.as_of(applied).into_iter();
        let later = self.configurations.range(applied.next()..).map(|(_, voters)| voters);
        if self.configurations.is_empty() || known.chain(later).any(is_quorum) {
            return Ok(());
        }
        let promised: Vec<_> =
            self.replicas.iter().map(|(id, replica)| (id.0, replica.promised)).collect();
        let claim = format!(
            "replica {} leads in {ballot:?}, but the durable promises are {promised:?}",
            id.0
        );
        violation("leads-by-a-quorum-of-disks", claim)
    }

    pub(super) fn promise(
        &mut self,
        id: ReplicaId,
        ballot: Ballot,
    ) -> Result<(), InvariantViolation> {
        let replica = self.replica(id);
        // The term of a snapshot is no vote, and a replica in repair may not know its last one.
        let is_term = replica.is_in_repair() && ballot.replica == ReplicaId(0);
        let ballot = if is_term { ballot.max(replica.promised) } else { ballot };
        self.check_single_vote(id, ballot)?;
        let replica = self.replica(id);
        if ballot < replica.promised {
            let claim = format!("replica {} promised {:?}, now {ballot:?}", id.0, replica.promised);
            return violation("promises-never-regress", claim);
        }
        replica.promise(ballot);
        Ok(())
    }

    pub(super) fn accept(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
        ballot: Ballot,
        digest: u64,
    ) -> Result<(), InvariantViolation> {
        let committed = self.committed.get(index.0).copied();
        // A committed entry may be learned under the ballot in which it was committed, however old.
        // A Raft entry always keeps its term.
        if term_of(ballot) == 0 && ballot < self.replica(id).promised && committed != Some(digest) {
            let promised = self.replica(id).promised;
            let claim = format!(
                "replica {} promised {promised:?} and accepted index {} in {ballot:?}",
                id.0, index.0
            );
            return violation("promises-are-kept", claim);
        }
        self.record_acceptance(id, index, ballot, digest);
        Ok(())
    }

    pub(super) fn record_acceptance(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
        ballot: Ballot,
        digest: u64,
    ) {
        self.truncate_on_conflict(id, index, term_of(ballot));
        let is_current = self.replica(id).promised.round <= ballot.round;
        let acceptances = self.accepted.or_insert(index.0, Vec::new());
        let is_direct = is_current
            || acceptances.iter().any(|it| it.is_direct && (it.voter, it.ballot) == (id, ballot));
        acceptances.retain(|acceptance| (acceptance.voter, acceptance.ballot) != (id, ballot));
        acceptances.push(Acceptance { voter: id, ballot, digest, is_direct });
    }

    pub(super) fn commit(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
        digest: u64,
    ) -> Result<(), InvariantViolation> {
        let replica = self.replica(id);
        replica.committed = replica.committed.max(index);
        match self.committed.get(index.0) {
            Some(&other) if other != digest => {
                let claim = format!(
                    "index {} was committed as {other:016x}, but replica {} reports {digest:016x}",
                    index.0, id.0
                );
                return violation("chosen-stays-chosen", claim);
            }
            Some(_) => return Ok(()),
            None => (),
        }
        self.check_quorum(id, index, digest)?;
        self.check_commit_rule(id, index)?;
        self.committed.insert(index.0, digest);
        self.accepted.remove_below(index.0.saturating_sub(INDEXES_RETAINED));
        Ok(())
    }

    /// Checks the first report that an entry is committed: a majority of its voters must have
    /// durably accepted it in one ballot.
    pub(super) fn check_quorum(
        &self,
        id: ReplicaId,
        index: LogIndex,
        digest: u64,
    ) -> Result<(), InvariantViolation> {
        let accepted = self.accepted.get(index.0).map_or(&[][..], Vec::as_slice);
        let is_quorum = |voters: &Configuration| {
            accepted.iter().any(|&Acceptance { ballot, .. }| {
                let has = |&&voter: &&ReplicaId| {
                    accepted
                        .iter()
                        .any(|it| (it.voter, it.ballot, it.digest) == (voter, ballot, digest))
                        || self.has_applied(voter, index)
                };
                voters.voters.iter().filter(has).count() * 2 > voters.voters.len()
            })
        };
        // A membership change also needs a quorum of the previous voters.
        let before = LogIndex(index.0.saturating_sub(1));
        let needed = [before, index].map(|index| self.as_of(index));
        let changes = self.configurations.contains_key(&index);
        let needed = if changes { &needed[..] } else { &needed[1..] };
        if needed.iter().flatten().all(|voters| is_quorum(voters)) {
            return Ok(());
        }
        let describe = |Acceptance { voter, ballot, digest, .. }: &Acceptance| {
            format!("replica {} in {ballot:?} as {digest:016x}", voter.0)
        };
        let claim = format!(
            "replica {} reports index {} committed as {digest:016x}, but the durable acceptances \
             are [{}]",
            id.0,
            index.0,
            accepted.iter().map(describe).collect::<Vec<_>>().join(", ")
        );
        violation("chosen-on-a-quorum-of-disks", claim)
    }

    /// Returns the voters in effect at this log index.
    pub(super) fn as_of(&self, index: LogIndex) -> Option<&Configuration> {
        self.configurations.range(..=index).next_back().map(|(_, voters)| voters)
    }

    /// Handles a replica's report of the voters from this index on or, after a snapshot, as of this
    /// index. All replicas must agree.
    pub(super) fn voters(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
        voters: &Configuration,
    ) -> Result<(), InvariantViolation> {
        let is_known = index.0 < self.committed.last().unwrap_or(0);
        match self.as_of(index) {
            Some(known) if is_known && known != voters => {
                let claim = format!(
                    "at index {}, replica {} has the voters {voters:?}, others have {known:?}",
                    index.0, id.0
                );
                violation("one-electorate-per-slot", claim)
            }
            Some(known) if known == voters => Ok(()),
            _ => {
                self.configurations.insert(index, voters.clone());
                Ok(())
            }
        }
    }

    /// Returns true if the replica has applied this index, possibly through a snapshot.
    pub(super) fn has_applied(&self, id: ReplicaId, index: LogIndex) -> bool {
        self.replicas.get(&id).is_some_and(|replica| index <= replica.applied)
    }

    /// Handles the entries recovered after a restart. They must include all that were reported as
    /// durable; unreported ones count from now on.
    pub(super) fn recovered(
        &mut self,
        id: ReplicaId,
        entries: &[(LogIndex, Ballot, u64)],
    ) -> Result<(), InvariantViolation> {
        self.recover_raft_log(id, entries)?;
        let Replica { applied, may_have_lost, .. } = *self.replica(id);
        for (index, acceptances) in self.accepted.since(applied.next().0) {
            let index = LogIndex(*index);
            let last = acceptances
                .iter()
                .filter(|acceptance| acceptance.voter == id)
                .max_by_key(|acceptance| acceptance.ballot);
            let Some(&Acceptance { ballot, digest, .. }) =
                last.filter(|acceptance| may_have_lost < acceptance.ballot)
            else {
                continue;
            };
            let found = entries.iter().find(|(found, ..)| *found == index);
            let is_kept = found.is_some_and(|&(_, newer, value)| {
                ballot < newer || (ballot, digest) == (newer, value)
            });
            if !is_kept {
                let claim = format!(
                    "replica {} had accepted index {} in {ballot:?} but recovered {found:?}",
                    id.0, index.0
                );
                return violation("accepted-stays-accepted", claim);
            }
        }
        for &(index, ballot, digest) in entries {
            self.record_acceptance(id, index, ballot, digest);
        }
        Ok(())
    }

    pub(super) fn apply(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
        state: u64,
    ) -> Result<(), InvariantViolation> {
        let replica = self.replica(id);
        if index < replica.applied {
            let claim = format!(
                "replica {} had applied index {} and now applies {}",
                id.0, replica.applied.0, index.0
            );
            return violation("applied-in-order", claim);
        }
        (replica.applied, replica.state) = (index, state);
        replica.installs_in_a_row = 0;
        if self.committed.get(index.0).is_none() {
            let claim =
                format!("replica {} applied index {}, which is not committed", id.0, index.0);
            return violation("only-chosen-is-applied", claim);
        }
        self.same_state(id, index, state)
    }

    pub(super) fn same_state(
        &mut self,
        id: ReplicaId,
        index: LogIndex,
        state: u64,
    ) -> Result<(), InvariantViolation> {
        let other = *self.states.or_insert(index.0, state);
        if other != state {
            let claim = format!(
                "after index {}, replica {} is in state {state:016x}, others in {other:016x}",
                index.0, id.0
            );
            return violation("same-slot-same-state", claim);
        }
        Ok(())
    }

    pub(super) fn lease(
        &mut self,
        id: ReplicaId,
        ballot: Ballot,
    ) -> Result<(), InvariantViolation> {
        // A removed leader must stop serving in the same step in which it learns of its removal.
        let applied = self.replica(id).applied;
        if self.as_of(applied).is_some_and(|voters| !voters.contains(id)) {
            let claim = format!(
                "replica {} serves in {ballot:?} but is not a voter at index {}",
                id.0, applied.0
            );
            return violation("only-voters-serve", claim);
        }
        let newer = self.leaders.range(ballot..).find(|(_, (leader, _))| *leader != id);
        if let Some((newer, (leader, _))) = newer {
            let claim = format!(
                "replica {} serves on its lease of {ballot:?} while replica {} leads in {newer:?}",
                id.0, leader.0
            );
            return violation("one-lease-at-a-time", claim);
        }
        Ok(())
    }

    pub(super) fn install(
        &mut self,
        id: ReplicaId,
        applied: LogIndex,
        state: u64,
    ) -> Result<(), InvariantViolation> {
        self.truncate_for_snapshot(id, applied);
        let replica = self.replica(id);
        (replica.applied, replica.state, replica.installed) = (applied, state, applied);
        replica.installs += 1;
        replica.installs_in_a_row += 1;
        if INSTALLS_IN_A_ROW_MAX < replica.installs_in_a_row {
            let claim = format!(
                "replica {} installed {} snapshots in a row without applying an entry",
                id.0, replica.installs_in_a_row
            );
            return violation("one-state-is-enough", claim);
        }
        self.same_state(id, applied, state)
    }

    /// If the replica's disk was wiped, discards its promises and acceptances.
    pub(super) fn forget_if_wiped(&mut self, id: ReplicaId) {
        let replica = self.replica(id);
        if replica.is_wiped {
            (replica.promised, replica.promised_to_peer) = Default::default();
            self.forget(id);
        }
    }

    /// Discards all of a replica's state except its promise.
    pub(super) fn forget(&mut self, id: ReplicaId) {
        let replica = self.replica(id);
        let Replica {
            node,
            process_run,
            promised,
            promised_to_peer,
            installs,
            in_repair_during,
            may_have_lost,
            ..
        } = *replica;
        *replica = Replica {
            process_run,
            promised,
            promised_to_peer,
            installs,
            in_repair_during,
            may_have_lost,
            ..Replica::new(node)
        };
        for acceptances in self.accepted.values_mut() {
            acceptances.retain(|acceptance| acceptance.voter != id);
        }
    }

    /// Returns true if this node's data can be lost safely. That requires all of the following:
    /// - Another node leads, and this node has promised no higher ballot.
    /// - This node has acknowledged no uncommitted entry.
    /// - A majority of the voters, excluding this node, has durably accepted the last committed
    ///   entry in the leader's ballot.
    /// - The voters have not changed since index `since`; otherwise the old voters could form a
    ///   quorum again.
    pub(super) fn is_safe_to_lose(&self, node: NodeIndex, since: LogIndex) -> bool {
        let (Some((&ballot, (leader, _))), Some(committed)) =
            (self.leaders.last_key_value(), self.committed.last())
        else {
            return false;
        };
        let is_on_node =
            |id: &ReplicaId| self.replicas.get(id).is_some_and(|replica| replica.node == node);
        let has_promised_more =
            |replica: &Replica| replica.node == node && ballot < replica.promised;
        let mut open = self.accepted.since(committed + 1).flat_map(|(_, acceptances)| acceptances);
        let is_awaited = open.any(|acceptance| is_on_node(&acceptance.voter));
        let acceptances = self.accepted.get(committed).map_or(&[][..], Vec::as_slice);
        let is_quorum = |voters: &Configuration| {
            let counts = |acceptance: &&Acceptance| {
                acceptance.ballot.round == ballot.round
                    && voters.contains(acceptance.voter)
                    && !is_on_node(&acceptance.voter)
            };
            voters.majority() <= acceptances.iter().filter(counts).count()
        };
        !is_on_node(leader)
            && !self.replicas.values().any(has_promised_more)
            && !is_awaited
            && self.configurations.range(since.next()..).next().is_none()
            && self.as_of(LogIndex(committed)).is_some_and(is_quorum)
    }

    /// Releases a node from all its promises and acceptances.
    pub(super) fn release(&mut self, node: NodeIndex) {
        let incarnations =
            self.replicas.iter().filter(|(_, replica)| replica.node == node && !replica.is_wiped);
        for id in incarnations.map(|(id, _)| *id).collect::<Vec<_>>() {
            let replica = self.replica(id);
            (replica.promised, replica.promised_to_peer) = Default::default();
            self.forget(id);
        }
    }

    /// Allows the replica to restart with missing entries. Its promises to other replicas still
    /// bind it.
    pub(super) fn begin_repair(&mut self, id: ReplicaId) {
        let replica = self.replica(id);
        (replica.in_repair_during, replica.may_have_lost) =
            (Some(replica.process_run + 1), replica.promised);
        (replica.promised, replica.installed) = (replica.promised_to_peer, LogIndex(0));
    }

    pub(super) fn restart(
        &mut self,
        id: ReplicaId,
        applied: LogIndex,
        state: u64,
        promised: Ballot,
    ) -> Result<(), InvariantViolation> {
        let replica = self.replica(id);
        replica.process_run += 1;
        replica.role = None;
        let promised =
            if replica.is_in_repair() { promised.max(replica.promised) } else { promised };
        if promised < replica.promised {
            let claim = format!(
                "replica {} had promised {:?} but recovered {promised:?}",
                id.0, replica.promised
            );
            return violation("promises-never-regress", claim);
        }
        if applied < replica.installed {
            let claim = format!(
                "replica {} had installed a snapshot up to index {} but recovered only {}",
                id.0, replica.installed.0, applied.0
            );
            return violation("snapshots-stay-installed", claim);
        }
        replica.promise(promised);
        (replica.applied, replica.state) = (applied, state);
        if applied == LogIndex(0) { Ok(()) } else { self.same_state(id, applied, state) }
    }
}
