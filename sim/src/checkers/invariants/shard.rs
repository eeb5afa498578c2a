//! The claims about one shard, each where what it is about is reported.

use evenkeel_core::consensus::{Ballot, Configuration, ReplicaId, Role, Slot};

use super::{Broken, INSTALLS_IN_A_ROW_MAX, Replica, SLOTS_REMEMBERED, Shard, Vote, broken};
use crate::environment::fault::NodeIndex;

impl Shard {
    pub(super) fn replica(&mut self, id: ReplicaId) -> &mut Replica {
        self.replicas.get_mut(&id).expect("note has made it")
    }

    pub(super) fn role(
        &mut self,
        id: ReplicaId,
        role: &Role,
        ballot: Ballot,
    ) -> Result<(), Broken> {
        let Replica { life, promised, .. } = *self.replica(id);
        self.replica(id).role = Some(*role);
        if matches!(role, Role::Follower { leader: Some(_) }) && ballot < promised {
            let claim = format!("replica {} promised {promised:?} and follows in {ballot:?}", id.0);
            return broken("promises-are-kept", claim);
        }
        if *role != Role::Leader {
            return Ok(());
        }
        let (leader, led) = *self.leaders.entry(ballot).or_insert((id, life));
        if leader != id {
            let claim = format!("replicas {} and {} lead in ballot {ballot:?}", leader.0, id.0);
            return broken("one-leader-per-ballot", claim);
        }
        if led != life {
            let claim = format!("replica {} leads in {ballot:?} again after a restart", id.0);
            return broken("ballot-used-once", claim);
        }
        self.check_promises(id, ballot)
    }

    /// Whoever leads was promised so by a majority of disks.
    pub(super) fn check_promises(&self, id: ReplicaId, ballot: Ballot) -> Result<(), Broken> {
        let has = |voter: &&ReplicaId| {
            // Who does not know what it has accepted can have promised only before that.
            let promised =
                |its: &Replica| if its.is_forgetful() { its.forgot } else { its.promised };
            self.replicas.get(voter).is_some_and(|replica| ballot <= promised(replica))
        };
        let is_quorum = |voters: &Configuration| {
            voters.voters.iter().filter(has).count() * 2 > voters.voters.len()
        };
        // Of the voters that it knew, or of later ones that the promises brought to light.
        let applied = self.replicas[&id].applied;
        let known = self.as_of(applied).into_iter();
        let later = self.configurations.range(applied.next()..).map(|(_, voters)| voters);
        if self.configurations.is_empty() || known.chain(later).any(is_quorum) {
            return Ok(());
        }
        let promised: Vec<_> =
            self.replicas.iter().map(|(id, replica)| (id.0, replica.promised)).collect();
        let claim = format!("replica {} leads in {ballot:?}; on disks are {promised:?}", id.0);
        broken("leads-by-a-quorum-of-disks", claim)
    }

    pub(super) fn promise(&mut self, id: ReplicaId, ballot: Ballot) -> Result<(), Broken> {
        let replica = self.replica(id);
        if ballot < replica.promised {
            let claim = format!("replica {} promised {:?}, now {ballot:?}", id.0, replica.promised);
            return broken("promises-never-regress", claim);
        }
        replica.promise(ballot);
        Ok(())
    }

    pub(super) fn accept(
        &mut self,
        id: ReplicaId,
        slot: Slot,
        ballot: Ballot,
        digest: u64,
    ) -> Result<(), Broken> {
        let chosen = self.chosen.get(slot.0).copied();
        // What is chosen may be learned under the ballot in which it was chosen, however old.
        if ballot < self.replica(id).promised && chosen != Some(digest) {
            let promised = self.replica(id).promised;
            let claim = format!(
                "replica {} promised {promised:?} and accepted slot {} in {ballot:?}",
                id.0, slot.0
            );
            return broken("promises-are-kept", claim);
        }
        self.vote(id, slot, ballot, digest);
        Ok(())
    }

    pub(super) fn vote(&mut self, id: ReplicaId, slot: Slot, ballot: Ballot, digest: u64) {
        let votes = self.accepted.or_insert(slot.0, Vec::new());
        votes.retain(|vote| (vote.voter, vote.ballot) != (id, ballot));
        votes.push(Vote { voter: id, ballot, digest });
    }

    pub(super) fn choose(&mut self, id: ReplicaId, slot: Slot, digest: u64) -> Result<(), Broken> {
        let replica = self.replica(id);
        replica.chosen = replica.chosen.max(slot);
        match self.chosen.get(slot.0) {
            Some(&other) if other != digest => {
                let claim = format!(
                    "slot {} was chosen as {other:016x}; replica {} says {digest:016x}",
                    slot.0, id.0
                );
                return broken("chosen-stays-chosen", claim);
            }
            Some(_) => return Ok(()),
            None => (),
        }
        self.check_quorum(id, slot, digest)?;
        self.chosen.insert(slot.0, digest);
        self.accepted.forget_below(slot.0.saturating_sub(SLOTS_REMEMBERED));
        Ok(())
    }

    /// Whoever is the first to believe a slot chosen must be right: a majority of the disks of its
    /// voters has accepted it in one ballot.
    pub(super) fn check_quorum(
        &self,
        id: ReplicaId,
        slot: Slot,
        digest: u64,
    ) -> Result<(), Broken> {
        let accepted = self.accepted.get(slot.0).map_or(&[][..], Vec::as_slice);
        let is_quorum = |voters: &Configuration| {
            accepted.iter().any(|&Vote { ballot, .. }| {
                let has = |&&voter: &&ReplicaId| {
                    accepted.contains(&Vote { voter, ballot, digest })
                        || self.has_applied(voter, slot)
                };
                voters.voters.iter().filter(has).count() * 2 > voters.voters.len()
            })
        };
        // A change of voters needs those before it as well.
        let before = Slot(slot.0.saturating_sub(1));
        let needed = [before, slot].map(|slot| self.as_of(slot));
        let changes = self.configurations.contains_key(&slot);
        let needed = if changes { &needed[..] } else { &needed[1..] };
        if needed.iter().flatten().all(|voters| is_quorum(voters)) {
            return Ok(());
        }
        let claim = format!(
            "replica {} believes slot {} chosen as {digest:016x}; on disks are {:?}",
            id.0, slot.0, accepted
        );
        broken("chosen-on-a-quorum-of-disks", claim)
    }

    /// The voters from this slot on.
    pub(super) fn as_of(&self, slot: Slot) -> Option<&Configuration> {
        self.configurations.range(..=slot).next_back().map(|(_, voters)| voters)
    }

    /// A replica says who votes: from this slot on or, after a snapshot, as of this slot. For one slot
    /// there is one answer.
    pub(super) fn voters(
        &mut self,
        id: ReplicaId,
        slot: Slot,
        voters: &Configuration,
    ) -> Result<(), Broken> {
        let is_known = slot.0 < self.chosen.last().unwrap_or(0);
        match self.as_of(slot) {
            Some(known) if is_known && known != voters => {
                let claim = format!(
                    "as of slot {} replica {} thinks that {voters:?} vote, others {known:?}",
                    slot.0, id.0
                );
                broken("one-electorate-per-slot", claim)
            }
            Some(known) if known == voters => Ok(()),
            _ => {
                self.configurations.insert(slot, voters.clone());
                Ok(())
            }
        }
    }

    /// What a replica has applied it has, be it from a snapshot.
    pub(super) fn has_applied(&self, id: ReplicaId, slot: Slot) -> bool {
        self.replicas.get(&id).is_some_and(|replica| slot <= replica.applied)
    }

    /// What died with it unreported may be on its disk, and counts from now on; what it reported must be.
    pub(super) fn recovered(
        &mut self,
        id: ReplicaId,
        entries: &[(Slot, Ballot, u64)],
    ) -> Result<(), Broken> {
        let Replica { applied, forgot, .. } = *self.replica(id);
        for (slot, votes) in self.accepted.since(applied.next().0) {
            let slot = Slot(*slot);
            let last = votes.iter().filter(|vote| vote.voter == id).max_by_key(|vote| vote.ballot);
            let Some(&Vote { ballot, digest, .. }) = last.filter(|vote| forgot < vote.ballot)
            else {
                continue;
            };
            let found = entries.iter().find(|(found, ..)| *found == slot);
            let is_kept = found.is_some_and(|&(_, newer, value)| {
                ballot < newer || (ballot, digest) == (newer, value)
            });
            if !is_kept {
                let claim = format!(
                    "replica {} had accepted slot {} in {ballot:?} and came back with {found:?}",
                    id.0, slot.0
                );
                return broken("accepted-stays-accepted", claim);
            }
        }
        for &(slot, ballot, digest) in entries {
            self.vote(id, slot, ballot, digest);
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, id: ReplicaId, slot: Slot, state: u64) -> Result<(), Broken> {
        let replica = self.replica(id);
        if slot < replica.applied {
            let claim =
                format!("replica {} has applied {}, and now {}", id.0, replica.applied.0, slot.0);
            return broken("applied-in-order", claim);
        }
        (replica.applied, replica.state) = (slot, state);
        replica.installs_in_a_row = 0;
        if self.chosen.get(slot.0).is_none() {
            let claim = format!("replica {} has applied slot {}, which nobody chose", id.0, slot.0);
            return broken("only-chosen-is-applied", claim);
        }
        self.same_state(id, slot, state)
    }

    pub(super) fn same_state(
        &mut self,
        id: ReplicaId,
        slot: Slot,
        state: u64,
    ) -> Result<(), Broken> {
        let other = *self.states.or_insert(slot.0, state);
        if other != state {
            let claim = format!(
                "after slot {} replica {} is in state {state:016x}, others in {other:016x}",
                slot.0, id.0
            );
            return broken("same-slot-same-state", claim);
        }
        Ok(())
    }

    pub(super) fn lease(&mut self, id: ReplicaId, ballot: Ballot) -> Result<(), Broken> {
        // A leader that was voted out lets go in the very step in which it learns so.
        let applied = self.replica(id).applied;
        if self.as_of(applied).is_some_and(|voters| !voters.contains(id)) {
            let claim = format!(
                "replica {} serves in {ballot:?}, and as of slot {} it has no vote",
                id.0, applied.0
            );
            return broken("only-voters-serve", claim);
        }
        let newer = self.leaders.range(ballot..).find(|(_, (leader, _))| *leader != id);
        if let Some((newer, (leader, _))) = newer {
            let claim = format!(
                "replica {} serves on its lease of {ballot:?} while replica {} leads in {newer:?}",
                id.0, leader.0
            );
            return broken("one-lease-at-a-time", claim);
        }
        Ok(())
    }

    pub(super) fn install(
        &mut self,
        id: ReplicaId,
        applied: Slot,
        state: u64,
    ) -> Result<(), Broken> {
        let replica = self.replica(id);
        (replica.applied, replica.state, replica.installed) = (applied, state, applied);
        replica.installs += 1;
        replica.installs_in_a_row += 1;
        if INSTALLS_IN_A_ROW_MAX < replica.installs_in_a_row {
            let claim = format!(
                "replica {} was sent the whole state {} times in a row, and no entry between",
                id.0, replica.installs_in_a_row
            );
            return broken("one-state-is-enough", claim);
        }
        self.same_state(id, applied, state)
    }

    /// What a lost disk held counts for nothing from now on.
    pub(super) fn forget_if_wiped(&mut self, id: ReplicaId) {
        let replica = self.replica(id);
        if replica.is_wiped {
            (replica.promised, replica.owed) = Default::default();
            self.forget(id);
        }
    }

    /// All that a replica had is gone, but for its promise.
    pub(super) fn forget(&mut self, id: ReplicaId) {
        let replica = self.replica(id);
        let Replica { node, life, promised, owed, installs, forgetful_in, forgot, .. } = *replica;
        *replica =
            Replica { life, promised, owed, installs, forgetful_in, forgot, ..Replica::new(node) };
        for votes in self.accepted.values_mut() {
            votes.retain(|vote| vote.voter != id);
        }
    }

    /// Another node leads; this one has promised no more than that, and vouched for nothing that is open; a majority
    /// of other disks has all that is chosen, in that leader's ballot; and the voters are who they were at slot `since`,
    /// or those of old could be a quorum once more.
    pub(super) fn can_do_without(&self, node: NodeIndex, since: Slot) -> bool {
        let (Some((&ballot, (leader, _))), Some(chosen)) =
            (self.leaders.last_key_value(), self.chosen.last())
        else {
            return false;
        };
        let is_its = |id: &ReplicaId| self.replicas.get(id).is_some_and(|its| its.node == node);
        let has_promised_more = |its: &Replica| its.node == node && ballot < its.promised;
        let mut open = self.accepted.since(chosen + 1).flat_map(|(_, votes)| votes);
        let is_awaited = open.any(|vote| is_its(&vote.voter));
        let votes = self.accepted.get(chosen).map_or(&[][..], Vec::as_slice);
        let is_quorum = |voters: &Configuration| {
            let counts = |vote: &&Vote| {
                vote.ballot == ballot && voters.contains(vote.voter) && !is_its(&vote.voter)
            };
            voters.majority() <= votes.iter().filter(counts).count()
        };
        !is_its(leader)
            && !self.replicas.values().any(has_promised_more)
            && !is_awaited
            && self.configurations.range(since.next()..).next().is_none()
            && self.as_of(Slot(chosen)).is_some_and(is_quorum)
    }

    /// Nothing that a node has said binds it any more.
    pub(super) fn release(&mut self, node: NodeIndex) {
        let lives = self.replicas.iter().filter(|(_, its)| its.node == node && !its.is_wiped);
        for id in lives.map(|(id, _)| *id).collect::<Vec<_>>() {
            let replica = self.replica(id);
            (replica.promised, replica.owed) = Default::default();
            self.forget(id);
        }
    }

    /// It may come back with less. What it has promised to anybody binds it as before.
    pub(super) fn excuse(&mut self, id: ReplicaId) {
        let replica = self.replica(id);
        (replica.forgetful_in, replica.forgot) = (Some(replica.life + 1), replica.promised);
        (replica.promised, replica.installed) = (replica.owed, Slot(0));
    }

    pub(super) fn restart(
        &mut self,
        id: ReplicaId,
        applied: Slot,
        state: u64,
        promised: Ballot,
    ) -> Result<(), Broken> {
        let replica = self.replica(id);
        replica.life += 1;
        replica.role = None;
        let promised =
            if replica.is_forgetful() { promised.max(replica.promised) } else { promised };
        if promised < replica.promised {
            let claim = format!(
                "replica {} had promised {:?} and remembers {promised:?}",
                id.0, replica.promised
            );
            return broken("promises-never-regress", claim);
        }
        if applied < replica.installed {
            let claim = format!(
                "replica {} had installed a snapshot up to {} and came back with {}",
                id.0, replica.installed.0, applied.0
            );
            return broken("snapshots-stay-installed", claim);
        }
        replica.promise(promised);
        (replica.applied, replica.state) = (applied, state);
        if applied == Slot(0) { Ok(()) } else { self.same_state(id, applied, state) }
    }
}
