//! Facts as lines of the record: one word for the kind, and the particulars in as few as there are.

use std::fmt;

use evenkeel_core::consensus::{Ballot, ReplicaId, Role};
use evenkeel_node::observe::{Fact, Observation};
use evenkeel_runtime::simulated::record::{Brief, record, record_brief};
use evenkeel_runtime::simulated::{self, NodeId};

use super::{host_name, world};
use crate::environment::{hosts, lost_flush};
use crate::reports::coverage::Kind;
use crate::workloads::expiry;

/// Every fact goes into the record of the run and past the invariants.
pub(super) fn observe(observation: Observation) {
    let world = world();
    let id = simulated::this_node();
    let node = world.hosts.iter().position(|host| host.id.get() == Some(&id));
    let Some(node) = node else { return };
    note(id, &observation);
    let host = &world.hosts[node];
    let is_fair = || !host.drive.was_always_right() && !host.is_scrubbed.get();
    if observation.fact == Fact::ValueDamaged && !is_fair() {
        let why = match host.is_scrubbed.get() {
            true => "it has read all of its disk since that went bad",
            false => "its disk has never been wrong",
        };
        let claim = format!(
            "{} calls a value of group {} damaged, and {why}",
            host_name(node),
            observation.shard
        );
        world.fail("damage", claim, Vec::new());
    }
    if observation.fact == Fact::LogDamaged {
        hosts::judge_damage(&world, node, "it repairs it from the others");
        world.reach(&[Kind::LogRepair]);
        world.feel(Kind::LogRepair, 1);
        host.is_damaged.set(true); // It says so again at every start, until it has.
    }
    if let Fact::Shunned(life) = observation.fact {
        lost_flush::judge_refusal(&world, node, life);
    }
    if observation.fact == Fact::EndUnwritten {
        expiry::excuse(&world);
    }
    let result = world.invariants.borrow_mut().note(node, &observation);
    if let Err(broken) = result {
        world.fail(broken.invariant, broken.claim, Vec::new());
    }
}

/// The kind of a fact.
fn kind(fact: &Fact) -> &'static str {
    match fact {
        Fact::Role { .. } => "role",
        Fact::PromiseDurable(_) => "promise",
        Fact::AcceptDurable { .. } => "accept",
        Fact::Chosen { .. } => "commit",
        Fact::Applied { .. } => "apply",
        Fact::LeaseServed { .. } => "lease",
        Fact::Restarted { .. } => "recover",
        Fact::Voters { .. } => "voters",
        Fact::Met(_) => "meet",
        Fact::GivenUp => "give-up",
        _ => "fact",
    }
}

/// Takes a fact down. Of those that each operation brings, only the numbers.
fn note(node: NodeId, observation: &Observation) {
    let Observation { replica, shard, fact } = observation;
    let kind = kind(fact);
    let brief = |word, slot, Ballot { round, replica: whose }: Ballot, digest| {
        let numbers = [u64::from(*shard), replica.0, slot, round, whose.0, digest];
        record_brief(kind, node, Brief { word, numbers, tell });
    };
    let no_ballot = Ballot::default();
    match *fact {
        Fact::AcceptDurable { slot, ballot, digest } => brief(ACCEPTS, slot.0, ballot, digest),
        Fact::Chosen { slot, digest } => brief(KNOWS, slot.0, no_ballot, digest),
        Fact::Applied { slot, state } => brief(APPLIES, slot.0, no_ballot, state),
        Fact::LeaseServed { ballot } => brief(SERVES, 0, ballot, 0),
        _ => record(kind, node, || Words(observation)),
    }
}

const ACCEPTS: &str = "accepts";
const KNOWS: &str = "knows";
const APPLIES: &str = "applies";
const SERVES: &str = "serves";

fn tell(brief: &Brief, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let [shard, replica, slot, round, whose, digest] = brief.numbers;
    let ballot = Short(Ballot { round, replica: ReplicaId(whose) });
    write!(formatter, "group {shard} replica {replica} ")?;
    match brief.word {
        ACCEPTS => write!(formatter, "slot {slot} in {ballot} is {digest:x}"),
        KNOWS => write!(formatter, "slot {slot} is {digest:x}"),
        APPLIES => write!(formatter, "slot {slot} gives {digest:x}"),
        _ => write!(formatter, "serves in {ballot}"),
    }
}

/// An observation in words.
struct Words<'a>(&'a Observation);

impl fmt::Display for Words<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Observation { replica, shard, fact } = self.0;
        write!(formatter, "group {shard} replica {} ", replica.0)?;
        match fact {
            Fact::Role { role, ballot } => {
                let (does, whom) = match role {
                    Role::Leader => ("leads", None),
                    Role::Candidate => ("asks for votes", None),
                    Role::Follower { leader: None } => ("follows nobody", None),
                    Role::Follower { leader: Some(leader) } => ("follows", Some(leader.0)),
                };
                formatter.write_str(does)?;
                whom.map_or(Ok(()), |whom| write!(formatter, " {whom}"))?;
                write!(formatter, " in {}", Short(*ballot))
            }
            Fact::PromiseDurable(ballot) => write!(formatter, "promised {}", Short(*ballot)),
            Fact::Restarted { applied, state, promised } => {
                let promised = Short(*promised);
                write!(formatter, "up to slot {} at {state:x}, promised {promised}", applied.0)
            }
            Fact::Voters { slot, voters } => {
                write!(formatter, "voters are {voters:?} since slot {}", slot.0)
            }
            Fact::Met(other) => write!(formatter, "met {}", other.0),
            other => write!(formatter, "{other:?}"),
        }
    }
}

struct Short(Ballot);

impl fmt::Display for Short {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.0.round, self.0.replica.0)
    }
}
