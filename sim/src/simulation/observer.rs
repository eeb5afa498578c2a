//! Receives the nodes' observations, records them as events and passes them to the checkers.

use std::fmt;

use evenkeel_core::consensus::{Ballot, LogIndex, ReplicaId};
use evenkeel_node::observe::{Fact, Observation, set_observer};
use evenkeel_node::protocol_events;
use evenkeel_runtime::simulated::record::{CompactDetail, record, record_compact};
use evenkeel_runtime::simulated::{self, NodeId};

use super::{host_name, world};
use crate::checkers::invariants::names::ShardName;
use crate::checkers::rules;
use crate::environment::{hosts, lost_flush, probes, stalls};
use crate::reports::coverage::Kind;
use crate::reports::events::FactText;

/// Installs or removes all hooks through which this thread's nodes call the simulator.
pub(super) fn set_enabled(is_on: bool) {
    set_observer(if is_on { Some(Box::new(observe)) } else { None });
    protocol_events::set_listener(is_on.then_some(rules::on_event));
    protocol_events::set_stalls(if is_on { stalls::decide } else { |_| None });
    evenkeel_core::probes::set_listener(is_on.then_some(probes::on_reached));
}

/// Records an observation and checks it.
fn observe(observation: Observation) {
    let world = world();
    let Some(node) = world.this_node() else { return };
    note(world.id(node), &observation);
    if !world.briefly {
        world.events.borrow_mut().add_observation(simulated::now_ns(), observation.clone());
    }
    let host = &world.hosts[node];
    let is_expected = || !host.drive.is_fault_free() && !host.is_scrubbed.get();
    if observation.fact == Fact::ValueDamaged && !is_expected() {
        let why = match host.is_scrubbed.get() {
            true => "its disk has been scrubbed since the corruption",
            false => "its disk has had no fault",
        };
        let claim = format!(
            "{} reports a corrupt value in shard {}, although {why}",
            host_name(node),
            ShardName(observation.shard)
        );
        world.fail_observation("damage", claim);
    }
    if observation.fact == Fact::LogDamaged {
        hosts::verify_damage_report(&world, node, "it is repairing its log from its peers");
        world.record_injected(&[Kind::LogRepair]);
        world.record_effect(Kind::LogRepair, 1);
        // The node reports this at every start until the repair is complete.
        host.is_damaged.set(true);
    }
    if let Fact::Shunned(incarnation) = observation.fact {
        lost_flush::verify_fencing(&world, node, incarnation);
    }
    if observation.fact == Fact::DataDiscarded {
        world.rules.borrow_mut().forget(observation.shard, node);
    }
    if observation.fact == Fact::ExpiryNotLogged {
        world.commands.borrow_mut().has_unlogged_expiry = true;
    }
    let result = world.invariants.borrow_mut().note(node, &observation);
    if let Err(violation) = result {
        world.fail_observation(violation.invariant, violation.claim);
    }
}

/// Returns the event kind of a fact.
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
        Fact::DataDiscarded => "give-up",
        _ => "fact",
    }
}

/// Records an observation. For the facts that every operation produces, only the numbers are
/// stored.
fn note(node: NodeId, observation: &Observation) {
    let Observation { replica, shard, fact } = observation;
    let kind = kind(fact);
    let brief = |word, index, Ballot { round, replica: proposer }: Ballot, digest| {
        let numbers = [u64::from(*shard), replica.0, index, round, proposer.0, digest];
        record_compact(kind, node, CompactDetail { word, numbers, tell: format_brief });
    };
    let no_ballot = Ballot::default();
    match *fact {
        Fact::AcceptDurable { slot: index, ballot, digest } => {
            brief(ACCEPTS, index.0, ballot, digest)
        }
        Fact::Chosen { slot: index, digest } => brief(COMMITS, index.0, no_ballot, digest),
        Fact::Applied { slot: index, state } => brief(APPLIES, index.0, no_ballot, state),
        Fact::LeaseServed { ballot } => brief(SERVES, 0, ballot, 0),
        _ => record(kind, node, || ObservationText(observation)),
    }
}

const ACCEPTS: &str = "accepts";
const COMMITS: &str = "knows";
const APPLIES: &str = "applies";
const SERVES: &str = "serves";

fn format_brief(brief: &CompactDetail, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let [shard, replica, index, round, proposer, digest] = brief.numbers;
    let slot = LogIndex(index);
    let ballot = Ballot { round, replica: ReplicaId(proposer) };
    let fact = match brief.word {
        ACCEPTS => Fact::AcceptDurable { slot, ballot, digest },
        COMMITS => Fact::Chosen { slot, digest },
        APPLIES => Fact::Applied { slot, state: digest },
        _ => Fact::LeaseServed { ballot },
    };
    let observation = Observation { replica: ReplicaId(replica), shard: shard as u32, fact };
    write!(formatter, "{}", ObservationText(&observation))
}

/// Formats an observation as text.
struct ObservationText<'a>(&'a Observation);

impl fmt::Display for ObservationText<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Observation { replica, shard, fact } = self.0;
        write!(formatter, "shard {} replica {} {}", ShardName(*shard), replica.0, FactText(fact))
    }
}
