//! Checks the safety invariants of consensus against every observation that a replica reports.
//!
//! **Invariant.** Each property is checked at the first step that could violate it, so a failing
//! run stops at the cause and not at a symptom that a client sees later.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::{Ballot, Configuration, LogIndex, ReplicaId, Role};
use evenkeel_node::observe::{Fact, Observation};

use self::names::{NodeNames, ShardName};
use crate::environment::fault::NodeIndex;

pub(crate) mod names;
mod raft;
mod shard;
#[cfg(test)]
mod tests;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InvariantViolation {
    /// The invariant's hyphenated name.
    pub invariant: &'static str,
    /// A description of the violation.
    pub claim: String,
}

/// The checker's state, built only from observations.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    shards: BTreeMap<u32, Shard>,
    /// Incarnations that another member has recorded. Their promises and acks may have counted
    /// towards a quorum.
    known_members: BTreeSet<ReplicaId>,
    pub(crate) names: NodeNames,
    observations: u64,
}

#[derive(Debug, Default)]
struct Shard {
    /// The leader of each ballot, and its process run.
    leaders: BTreeMap<Ballot, (ReplicaId, u64)>,
    /// The digest of each committed entry.
    committed: Ascending<u64>,
    /// The term of each, if the shard runs Raft.
    committed_terms: Ascending<u64>,
    /// Each replica's durably accepted entries, by log index, except those committed long ago. An
    /// acceptance still counts for its ballot after the replica has accepted in a higher one,
    /// because the ack may arrive late.
    accepted: Ascending<Vec<Acceptance>>,
    /// The state digest after applying each log index.
    states: Ascending<u64>,
    replicas: BTreeMap<ReplicaId, Replica>,
    /// The voters in effect from each log index on. The initial voters are at index 0.
    configurations: BTreeMap<LogIndex, Configuration>,
}

/// An entry that a replica has durably accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Acceptance {
    voter: ReplicaId,
    ballot: Ballot,
    digest: u64,
    /// Whether the replica had promised no later round when it first got the entry.
    is_direct: bool,
}

#[derive(Debug)]
struct Replica {
    node: NodeIndex,
    process_run: u64,
    role: Option<Role>,
    promised: Ballot,
    /// The highest promise made to an actual replica, excluding fences that the replica set itself.
    promised_to_peer: Ballot,
    committed: LogIndex,
    applied: LogIndex,
    state: u64,
    /// The log index of the last installed snapshot.
    installed: LogIndex,
    installs: u64,
    /// Number of consecutive snapshots with no entry applied in between.
    installs_in_a_row: u32,
    /// True if the disk was wiped, with all its promises and entries.
    is_wiped: bool,
    /// The process run in which the replica does not know which data it has lost.
    in_repair_during: Option<u64>,
    /// Entries accepted up to this ballot may be lost, although they counted towards quorums.
    may_have_lost: Ballot,
}

impl Replica {
    fn promise(&mut self, ballot: Ballot) {
        self.promised = ballot;
        if ballot.replica != ReplicaId(0) {
            self.promised_to_peer = ballot;
        }
    }

    fn is_in_repair(&self) -> bool {
        self.in_repair_during == Some(self.process_run)
    }

    fn new(node: NodeIndex) -> Replica {
        Replica {
            node,
            process_run: 0,
            role: None,
            promised: Ballot::default(),
            promised_to_peer: Ballot::default(),
            committed: LogIndex(0),
            applied: LogIndex(0),
            state: 0,
            installed: LogIndex(0),
            installs: 0,
            installs_in_a_row: 0,
            is_wiped: false,
            in_repair_during: None,
            may_have_lost: Ballot::default(),
        }
    }
}

/// After a snapshot, a replica catches up from the log. That may fail once or twice, because of a
/// leader change or a full log, but not this often.
const INSTALLS_IN_A_ROW_MAX: u32 = 10;
/// Number of log indexes below the highest committed one whose acceptances are retained.
const INDEXES_RETAINED: u64 = 4_096;

impl Invariants {
    /// Records an observation and checks it against all earlier ones.
    ///
    /// # Errors
    /// The observation violates an invariant. The checker's state is meaningless afterwards.
    pub(crate) fn note(
        &mut self,
        node: NodeIndex,
        observation: &Observation,
    ) -> Result<(), InvariantViolation> {
        self.observations += 1;
        let shard = self.shards.entry(observation.shard).or_default();
        let replica = observation.replica;
        shard.replicas.entry(replica).or_insert_with(|| {
            self.names.add(replica, node);
            Replica::new(node)
        });
        let result = match &observation.fact {
            Fact::Role { role, ballot } => shard.role(replica, role, *ballot),
            Fact::PromiseDurable(ballot) => shard.promise(replica, *ballot),
            Fact::AcceptDurable { slot: index, ballot, digest } => {
                shard.accept(replica, *index, *ballot, *digest)
            }
            Fact::Chosen { slot: index, digest } => shard.commit(replica, *index, *digest),
            Fact::Applied { slot: index, state } => shard.apply(replica, *index, *state),
            Fact::LeaseServed { ballot } => shard.lease(replica, *ballot),
            Fact::Restarted { applied, state, promised } => {
                if !self.known_members.contains(&replica) {
                    shard.forget_if_wiped(replica);
                }
                shard.restart(replica, *applied, *state, *promised)
            }
            Fact::Installed { applied, state } => shard.install(replica, *applied, *state),
            Fact::DataDiscarded => {
                shard.forget(replica);
                Ok(())
            }
            Fact::LossUnknown => {
                shard.begin_repair(replica);
                Ok(())
            }
            Fact::LossBounded => {
                shard.replica(replica).in_repair_during = None;
                Ok(())
            }
            Fact::Recovered(entries) => shard.recovered(replica, entries),
            Fact::Met(other) => {
                self.known_members.insert(*other);
                Ok(())
            }
            Fact::Voters { slot: index, voters } => shard.voters(replica, *index, voters),
            Fact::PartTaken { is_durable: false } => violation(
                "disks-keep-up",
                "acknowledged a snapshot part that is not durable".to_owned(),
            ),
            // The simulation's observer checks these, because it knows the injected faults and
            // TTLs.
            Fact::PartTaken { .. }
            | Fact::ValueDamaged
            | Fact::LogDamaged
            | Fact::Shunned(_)
            | Fact::ExpiryNotLogged => Ok(()),
        };
        result.map_err(|violation| InvariantViolation {
            claim: format!("shard {}: {}", ShardName(observation.shard), violation.claim),
            ..violation
        })
    }

    /// Records a shard's initial voters. Does nothing if any voters are already known.
    pub(crate) fn set_initial_voters(&mut self, shard: u32, voters: Configuration) {
        let shard = self.shards.entry(shard).or_default();
        if shard.configurations.is_empty() {
            shard.configurations.insert(LogIndex(0), voters);
        }
    }

    /// Records that a node's disk was wiped. An incarnation that no member has recorded may restart
    /// under the same identity, because it cannot have counted towards a quorum. Other incarnations
    /// may not.
    pub(crate) fn wiped(&mut self, node: NodeIndex) {
        let replicas = self.shards.values_mut().flat_map(|shard| shard.replicas.values_mut());
        replicas.filter(|replica| replica.node == node).for_each(|replica| replica.is_wiped = true);
    }

    /// Returns true if nothing depends on what a stopped node has promised or accepted since the
    /// log indexes in `since` were committed.
    pub(crate) fn is_safe_to_lose(&self, node: NodeIndex, since: &BTreeMap<u32, LogIndex>) -> bool {
        let since = |number| since.get(number).copied().unwrap_or_default();
        self.shards.iter().all(|(number, shard)| shard.is_safe_to_lose(node, since(number)))
    }

    /// Allows a node to restart with any subset of its data, without knowing of the loss.
    pub(crate) fn release(&mut self, node: NodeIndex) {
        self.shards.values_mut().for_each(|shard| shard.release(node));
    }

    /// Returns the node whose disk holds this incarnation, unless the disk was wiped.
    pub(crate) fn node_of(&self, incarnation: ReplicaId) -> Option<NodeIndex> {
        let replica = self.shards.values().find_map(|shard| shard.replicas.get(&incarnation))?;
        (!replica.is_wiped).then_some(replica.node)
    }

    /// Number of snapshots that a node has installed, over all shards.
    pub(crate) fn installs(&self, node: NodeIndex) -> u64 {
        let replicas = self.shards.values().flat_map(|shard| shard.replicas.values());
        replicas.filter(|replica| replica.node == node).map(|replica| replica.installs).sum()
    }

    /// Number of observations so far.
    pub(crate) fn observations(&self) -> u64 {
        self.observations
    }

    /// Returns the leader of a shard's highest ballot.
    pub(crate) fn leader(&self, shard: u32) -> Option<NodeIndex> {
        let shard = self.shards.get(&shard)?;
        let (_, (replica, _)) = shard.leaders.last_key_value()?;
        shard.replicas.get(replica).map(|replica| replica.node)
    }

    /// Returns the highest log index of a shard that any replica knows to be committed.
    pub(crate) fn committed(&self, shard: u32) -> LogIndex {
        let shard = self.shards.get(&shard);
        shard.and_then(|shard| shard.committed.last().map(LogIndex)).unwrap_or_default()
    }

    /// Returns `committed` for every shard.
    pub(crate) fn committed_by_shard(&self) -> BTreeMap<u32, LogIndex> {
        self.shards.keys().map(|&shard| (shard, self.committed(shard))).collect()
    }

    /// Returns the nodes that are voters of some shard and have not applied up to its index in
    /// `committed`.
    pub(crate) fn lagging_voters(
        &self,
        committed: &BTreeMap<u32, LogIndex>,
    ) -> BTreeSet<NodeIndex> {
        let of_shard = |(number, committed): (&u32, &LogIndex)| {
            let shard = self.shards.get(number)?;
            let (_, voters) = shard.configurations.last_key_value()?;
            let voters = voters.voters.iter().filter_map(|voter| shard.replicas.get(voter));
            let committed = *committed;
            Some(voters.filter(move |voter| voter.applied < committed).map(|voter| voter.node))
        };
        committed.iter().filter_map(of_shard).flatten().collect()
    }

    /// Returns the latest known voters of a shard.
    pub(crate) fn voters(&self, shard: u32) -> Vec<NodeIndex> {
        let Some(shard) = self.shards.get(&shard) else { return Vec::new() };
        let last = shard.configurations.last_key_value();
        let voters = last.map(|(_, last)| last.voters.iter()).into_iter().flatten();
        voters.filter_map(|voter| Some(shard.replicas.get(voter)?.node)).collect()
    }

    /// Checks that a shard's voters are `wanted` and that one of them leads.
    ///
    /// # Errors
    /// The voters differ, or the leader is not one of them.
    pub(crate) fn settled(&self, number: u32, wanted: &Configuration) -> Result<(), String> {
        let shard = self.shards.get(&number).ok_or("the shard has not been observed")?;
        let last = shard.configurations.last_key_value().map(|(_, last)| last);
        if last != Some(wanted) {
            return Err(format!(
                "shard {}: the voters are {last:?}, expected {wanted:?}",
                ShardName(number)
            ));
        }
        match shard.leaders.last_key_value() {
            Some((_, (leader, _))) if wanted.contains(*leader) => Ok(()),
            other => {
                Err(format!("shard {}: the leader {other:?} is not a voter", ShardName(number)))
            }
        }
    }

    /// Returns each shard's highest ballot and its leader.
    pub(crate) fn leaderships(&self) -> BTreeMap<u32, (NodeIndex, Ballot)> {
        let of_shard = |(number, shard): (&u32, &Shard)| {
            let (ballot, (replica, _)) = shard.leaders.last_key_value()?;
            Some((*number, (shard.replicas.get(replica)?.node, *ballot)))
        };
        self.shards.iter().filter_map(of_shard).collect()
    }

    /// Number of elections won.
    pub(crate) fn elections(&self) -> u64 {
        self.shards.values().map(|shard| shard.leaders.len() as u64).sum()
    }

    /// Checks that all voters of a shard are known, and have applied every committed entry.
    pub(crate) fn has_converged(&self, number: u32) -> Result<(), String> {
        let name = ShardName(number);
        let shard = self.shards.get(&number);
        let Some((shard, (_, voters))) =
            shard.and_then(|shard| Some((shard, shard.configurations.last_key_value()?)))
        else {
            return Err(format!("shard {name}: the voters are unknown"));
        };
        let last = shard.committed.last().unwrap_or_default();
        for voter in &voters.voters {
            let applied = shard.replicas.get(voter).map_or(0, |replica| replica.applied.0);
            if applied < last {
                let voter = voter.0;
                return Err(format!(
                    "shard {name}: replica {voter} has applied {applied} of {last}"
                ));
            }
        }
        Ok(())
    }

    /// Formats the state of all replicas as a table with a header line.
    pub(crate) fn table(&self) -> Vec<String> {
        self.table_of(|_| true)
    }

    /// Like `table`, for some groups.
    pub(crate) fn table_of(&self, is_shown: impl Fn(u32) -> bool) -> Vec<String> {
        let mut lines = vec![format!(
            "{:>9}  {:<8}  {:<10} {:>12} {:>9} {:>8}  state",
            "shard", "node", "role", "promised", "committed", "applied"
        )];
        for (&number, shard) in self.shards.iter().filter(|it| is_shown(*it.0)) {
            for (id, replica) in &shard.replicas {
                let Ballot { round, replica: proposer } = replica.promised;
                lines.push(format!(
                    "{:>9}  {:<8}  {:<10} {:>12} {:>9} {:>8}  {:016x}",
                    ShardName(number).to_string(),
                    self.names.of(*id),
                    role_name(replica.role),
                    format!("{round}/{}", self.names.of(proposer)),
                    replica.committed.0,
                    replica.applied.0,
                    replica.state,
                ));
            }
        }
        lines
    }
}

fn role_name(role: Option<Role>) -> &'static str {
    match role {
        None => "?",
        Some(Role::Follower { leader: Some(_) }) => "follower",
        Some(Role::Follower { leader: None }) => "leaderless",
        Some(Role::Candidate) => "candidate",
        Some(Role::Leader) => "leader",
    }
}

fn violation(invariant: &'static str, claim: String) -> Result<(), InvariantViolation> {
    Err(InvariantViolation { invariant, claim })
}
