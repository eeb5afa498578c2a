//! What consensus promises at every single step, held against what every replica reports.
//!
//! **Invariant.** Each claim is checked at the moment at which it could first be broken, so a failing
//! run stops at the cause and not at the symptom that a client sees later.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::{Ballot, Configuration, ReplicaId, Role, Slot};
use evenkeel_node::observe::{Fact, Observation};

use crate::environment::fault::{NodeIndex, node_name};

mod shard;
#[cfg(test)]
mod tests;

/// A claim that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The invariant, in one word with hyphens.
    pub invariant: &'static str,
    /// What contradicts it.
    pub claim: String,
}

/// Everything the oracle knows, from observations alone.
#[derive(Debug, Default)]
pub struct Invariants {
    shards: BTreeMap<u32, Shard>,
    /// Lives that another member has met: what they said may have been counted.
    met: BTreeSet<ReplicaId>,
    observations: u64,
}

#[derive(Debug, Default)]
struct Shard {
    /// Who led in which ballot, and in which of its lives.
    leaders: BTreeMap<Ballot, (ReplicaId, u64)>,
    /// The digest of what was chosen.
    chosen: Ascending<u64>,
    /// What each replica accepted durably, by ballot, above what is chosen for long. A vote counts for its
    /// own ballot even after the replica has voted again in a higher one: word of it may arrive late.
    accepted: Ascending<Vec<Vote>>,
    /// The state after applying a slot.
    states: Ascending<u64>,
    replicas: BTreeMap<ReplicaId, Replica>,
    /// The voters, each from its slot on; those it began with are at 0.
    configurations: BTreeMap<Slot, Configuration>,
}

/// What a replica has on its disk for a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Vote {
    voter: ReplicaId,
    ballot: Ballot,
    digest: u64,
}

#[derive(Debug)]
struct Replica {
    node: NodeIndex,
    life: u64,
    role: Option<Role>,
    promised: Ballot,
    /// The highest of its promises that was to somebody, and no fence.
    owed: Ballot,
    chosen: Slot,
    applied: Slot,
    state: u64,
    /// Up to where snapshots were installed, and how many.
    installed: Slot,
    installs: u64,
    /// How many of them came in a row, without an entry between two.
    installs_in_a_row: u32,
    /// Its disk is gone, with all that it had promised and accepted.
    is_wiped: bool,
    /// In this life it does not know what it has lost.
    forgetful_in: Option<u64>,
    /// It need not have any more what it accepted up to this ballot. That was counted on all the same.
    forgot: Ballot,
}

impl Replica {
    fn promise(&mut self, ballot: Ballot) {
        self.promised = ballot;
        if ballot.replica != ReplicaId(0) {
            self.owed = ballot;
        }
    }

    fn is_forgetful(&self) -> bool {
        self.forgetful_in == Some(self.life)
    }

    fn new(node: NodeIndex) -> Replica {
        Replica {
            node,
            life: 0,
            role: None,
            promised: Ballot::default(),
            owed: Ballot::default(),
            chosen: Slot(0),
            applied: Slot(0),
            state: 0,
            installed: Slot(0),
            installs: 0,
            installs_in_a_row: 0,
            is_wiped: false,
            forgetful_in: None,
            forgot: Ballot::default(),
        }
    }
}

/// Who has been sent the state of a shard gets from the log what was written meanwhile. Once or twice that may fail,
/// for a new leader or a log that was full.
const INSTALLS_IN_A_ROW_MAX: u32 = 10;
/// Slots whose acceptances are remembered below the highest chosen one.
const SLOTS_REMEMBERED: u64 = 4_096;

impl Invariants {
    /// Takes note of a fact, and holds it against all earlier ones.
    ///
    /// # Errors
    /// The invariant that it breaks. What comes after means nothing any more.
    pub fn note(&mut self, node: NodeIndex, observation: &Observation) -> Result<(), Broken> {
        self.observations += 1;
        let shard = self.shards.entry(observation.shard).or_default();
        let replica = observation.replica;
        shard.replicas.entry(replica).or_insert_with(|| Replica::new(node));
        let result = match &observation.fact {
            Fact::Role { role, ballot } => shard.role(replica, role, *ballot),
            Fact::PromiseDurable(ballot) => shard.promise(replica, *ballot),
            Fact::AcceptDurable { slot, ballot, digest } => {
                shard.accept(replica, *slot, *ballot, *digest)
            }
            Fact::Chosen { slot, digest } => shard.choose(replica, *slot, *digest),
            Fact::Applied { slot, state } => shard.apply(replica, *slot, *state),
            Fact::LeaseServed { ballot } => shard.lease(replica, *ballot),
            Fact::Restarted { applied, state, promised } => {
                if !self.met.contains(&replica) {
                    shard.forget_if_wiped(replica);
                }
                shard.restart(replica, *applied, *state, *promised)
            }
            Fact::Installed { applied, state } => shard.install(replica, *applied, *state),
            Fact::GivenUp => {
                shard.forget(replica);
                Ok(())
            }
            Fact::Forgot => {
                shard.excuse(replica);
                Ok(())
            }
            Fact::Reminded => {
                shard.replica(replica).forgetful_in = None;
                Ok(())
            }
            Fact::Recovered(entries) => shard.recovered(replica, entries),
            Fact::Met(other) => {
                self.met.insert(*other);
                Ok(())
            }
            Fact::Voters { slot, voters } => shard.voters(replica, *slot, voters),
            Fact::PartTaken { is_durable: false } => {
                broken("disks-keep-up", "a part was taken that the disk has not got".to_owned())
            }
            // Whether damage is fair, and which keys end, the world knows.
            Fact::PartTaken { .. }
            | Fact::ValueDamaged
            | Fact::LogDamaged
            | Fact::Shunned(_)
            | Fact::EndUnwritten => Ok(()),
        };
        result.map_err(|broken| Broken {
            claim: format!("shard {}: {}", Name(observation.shard), broken.claim),
            ..broken
        })
    }

    /// The voters that a shard began with. Does nothing once any are known.
    pub fn found(&mut self, shard: u32, voters: Configuration) {
        let shard = self.shards.entry(shard).or_default();
        if shard.configurations.is_empty() {
            shard.configurations.insert(Slot(0), voters);
        }
    }

    /// A node's disk is gone. Whoever was never met may begin again under the same identity, because
    /// nobody can have counted what it said; all others may not.
    pub fn wiped(&mut self, node: NodeIndex) {
        let replicas = self.shards.values_mut().flat_map(|shard| shard.replicas.values_mut());
        replicas.filter(|replica| replica.node == node).for_each(|replica| replica.is_wiped = true);
    }

    /// Whether nothing depends any more on what a node that is down has promised and accepted since these slots were
    /// chosen.
    pub fn can_do_without(&self, node: NodeIndex, since: &BTreeMap<u32, Slot>) -> bool {
        let since = |number| since.get(number).copied().unwrap_or_default();
        self.shards.iter().all(|(number, shard)| shard.can_do_without(node, since(number)))
    }

    /// A node may come back with any part of what it had, and not know.
    pub fn release(&mut self, node: NodeIndex) {
        self.shards.values_mut().for_each(|shard| shard.release(node));
    }

    /// Whose disk has this life, if any still does.
    pub fn home_of(&self, life: ReplicaId) -> Option<NodeIndex> {
        let replica = self.shards.values().find_map(|shard| shard.replicas.get(&life))?;
        (!replica.is_wiped).then_some(replica.node)
    }

    /// How many snapshots a node has installed, over all shards.
    pub fn installs(&self, node: NodeIndex) -> u64 {
        let replicas = self.shards.values().flat_map(|shard| shard.replicas.values());
        replicas.filter(|replica| replica.node == node).map(|replica| replica.installs).sum()
    }

    /// Facts noted so far.
    pub fn observations(&self) -> u64 {
        self.observations
    }

    /// Who led a shard in its highest ballot.
    pub fn leader(&self, shard: u32) -> Option<NodeIndex> {
        let shard = self.shards.get(&shard)?;
        let (_, (replica, _)) = shard.leaders.last_key_value()?;
        shard.replicas.get(replica).map(|replica| replica.node)
    }

    /// The highest slot of a shard that anybody knows chosen.
    pub fn chosen(&self, shard: u32) -> Slot {
        let shard = self.shards.get(&shard);
        shard.and_then(|shard| shard.chosen.last().map(Slot)).unwrap_or_default()
    }

    /// The same of all shards.
    pub fn chosen_of_all(&self) -> BTreeMap<u32, Slot> {
        self.shards.keys().map(|&shard| (shard, self.chosen(shard))).collect()
    }

    /// The nodes that have a vote on some shard, and have not applied all of this there.
    pub fn lacking(&self, chosen: &BTreeMap<u32, Slot>) -> BTreeSet<NodeIndex> {
        let of_shard = |(number, chosen): (&u32, &Slot)| {
            let shard = self.shards.get(number)?;
            let (_, voters) = shard.configurations.last_key_value()?;
            let voters = voters.voters.iter().filter_map(|voter| shard.replicas.get(voter));
            let chosen = *chosen;
            Some(voters.filter(move |voter| voter.applied < chosen).map(|voter| voter.node))
        };
        chosen.iter().filter_map(of_shard).flatten().collect()
    }

    /// The nodes that vote on a shard, as far as anybody knows.
    pub fn voters(&self, shard: u32) -> Vec<NodeIndex> {
        let Some(shard) = self.shards.get(&shard) else { return Vec::new() };
        let last = shard.configurations.last_key_value();
        let voters = last.map(|(_, last)| last.voters.iter()).into_iter().flatten();
        voters.filter_map(|voter| Some(shard.replicas.get(voter)?.node)).collect()
    }

    /// Whether a shard's voters are these, and one of them leads it.
    ///
    /// # Errors
    /// Who votes or leads instead, in a sentence.
    pub fn settled(&self, number: u32, wanted: &Configuration) -> Result<(), String> {
        let shard = self.shards.get(&number).ok_or("nobody has heard of it")?;
        let last = shard.configurations.last_key_value().map(|(_, last)| last);
        if last != Some(wanted) {
            return Err(format!("shard {}: {last:?} vote, {wanted:?} should", Name(number)));
        }
        match shard.leaders.last_key_value() {
            Some((_, (leader, _))) if wanted.contains(*leader) => Ok(()),
            other => Err(format!("shard {}: {other:?} leads, which has no vote", Name(number))),
        }
    }

    /// For each shard, who led in its highest ballot, and that ballot.
    pub fn leaderships(&self) -> BTreeMap<u32, (NodeIndex, Ballot)> {
        let of_shard = |(number, shard): (&u32, &Shard)| {
            let (ballot, (replica, _)) = shard.leaders.last_key_value()?;
            Some((*number, (shard.replicas.get(replica)?.node, *ballot)))
        };
        self.shards.iter().filter_map(of_shard).collect()
    }

    /// How many elections there were.
    pub fn elections(&self) -> u64 {
        self.shards.values().map(|shard| shard.leaders.len() as u64).sum()
    }

    /// The highest slot applied anywhere, over all shards: a measure of useful work.
    pub fn slots_applied(&self) -> u64 {
        let applied = |shard: &Shard| shard.states.last().unwrap_or(0);
        self.shards.values().map(applied).sum()
    }

    /// Whether all voters of all shards have applied the same, and all there is.
    ///
    /// # Errors
    /// Who lags, in a sentence.
    pub fn converged(&self) -> Result<(), String> {
        for (&number, shard) in &self.shards {
            let Some(voters) = shard.configurations.last_key_value() else {
                return Err(format!("shard {}: nobody knows its voters", Name(number)));
            };
            let last = shard.chosen.last().map(Slot).unwrap_or_default();
            for voter in &voters.1.voters {
                let applied = shard.replicas.get(voter).map_or(Slot(0), |replica| replica.applied);
                if applied < last {
                    return Err(format!(
                        "shard {}: replica {} has applied {} of {}",
                        Name(number),
                        voter.0,
                        applied.0,
                        last.0
                    ));
                }
            }
        }
        Ok(())
    }

    /// One line for each replica, with a heading.
    pub fn table(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "{:>9}  {:>7}  {:>8}  {:<10} {:>12} {:>7} {:>8}  state",
            "shard", "node", "replica", "role", "promised", "chosen", "applied"
        )];
        for (&number, shard) in &self.shards {
            for (id, replica) in &shard.replicas {
                lines.push(format!(
                    "{:>9}  {:>7}  {:>8}  {:<10} {:>12} {:>7} {:>8}  {:016x}",
                    Name(number).to_string(),
                    node_name(replica.node),
                    id.0 % 100_000_000,
                    role_name(replica.role),
                    format!(
                        "{}/{}",
                        replica.promised.round,
                        replica.promised.replica.0 % 1_000_000
                    ),
                    replica.chosen.0,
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

/// A shard's name: group 0 keeps the placement map.
struct Name(u32);

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => write!(formatter, "placement"),
            number => write!(formatter, "{}", number - 1),
        }
    }
}

fn broken(invariant: &'static str, claim: String) -> Result<(), Broken> {
    Err(Broken { invariant, claim })
}
