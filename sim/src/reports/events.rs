//! The events that a failure report can show, and the choice of those around a violation.
//!
//! The history is checked long after the operations that contradict each other, so the runtime's
//! recent events do not reach back to them.
//!
//! **Invariant.** Events that every operation causes never displace changes of state, such as
//! elections and faults, because the two are retained separately.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use evenkeel_core::consensus::{Ballot, LogIndex, Role};
use evenkeel_node::observe::{Fact, Observation};

use super::failure::marked;
use crate::checkers::history::Conflict;
use crate::checkers::invariants::names::{NodeNames, ShardName};
use crate::environment::fault::{NodeIndex, node_name};

#[cfg(madsim)]
pub(crate) use self::keys::{KeyEvent, KeyFocus};

#[cfg(madsim)]
mod keys;
#[cfg(madsim)]
mod node;
#[cfg(test)]
mod tests;

/// The number of events of each of the two classes that are retained.
const RETAINED_COUNT_MAX: usize = 1 << 18;
/// The number of changes of state that are shown on each side of a point of interest.
const CHANGE_COUNT: usize = 10;
/// The number of per-operation events that are shown before a point of interest.
const STEP_COUNT: usize = 6;

/// What is known about the cause of a failure.
pub(crate) enum Focus {
    /// Only its time.
    Now,
    /// It concerns some keys or shards.
    #[cfg(madsim)]
    Keys(KeyFocus),
    /// It concerns the disk or the tables of one node at this time.
    #[cfg(madsim)]
    Node { node: NodeIndex, at_ns: u64 },
    /// The last observation violates an invariant.
    LastObservation,
    /// These operations on a shard contradict each other. Each has the node that it was sent to, if
    /// that is known. `shard` is numbered as in `Observation`.
    Operations { shard: u32, conflicts: Vec<(Conflict, Option<NodeIndex>)> },
}

/// The replicas' observations and the simulator's notes, oldest first.
#[derive(Default)]
pub(crate) struct EventLog {
    /// Faults, elections, restarts and other changes of state.
    changes: VecDeque<Event>,
    /// Accepts, commits and the other events that every operation causes.
    steps: VecDeque<Event>,
    /// The writes and flushes of the logs.
    #[cfg(madsim)]
    disks: VecDeque<Event>,
    count: u64,
}

struct Event {
    at_ns: u64,
    /// The position among all events, starting at 1.
    number: u64,
    content: Content,
}

enum Content {
    Observed(Observation),
    Note(String),
    #[cfg(madsim)]
    OfKeys(KeyEvent),
    #[cfg(madsim)]
    OfDisk(NodeIndex, evenkeel_runtime::simulated::record::CompactDetail),
}

impl Event {
    fn observation(&self) -> Option<&Observation> {
        match &self.content {
            Content::Observed(observation) => Some(observation),
            _ => None,
        }
    }

    /// Faults and the corruption of a node's log concern every shard.
    fn concerns(&self, shard: u32) -> bool {
        match &self.content {
            Content::Observed(seen) => seen.shard == shard || seen.fact == Fact::LogDamaged,
            Content::Note(note) => !is_stall(note) || note.contains(" at consensus/"),
            #[cfg(madsim)]
            _ => false,
        }
    }

    fn text(&self, names: &NodeNames) -> String {
        match &self.content {
            Content::Note(note) => note.clone(),
            #[cfg(madsim)]
            Content::OfKeys(event) => format!("{:<8}  {event}", ""),
            #[cfg(madsim)]
            Content::OfDisk(node, completion) => node::describe_disk(*node, completion),
            Content::Observed(Observation { replica, shard, fact }) => {
                format!(
                    "{:<8}  shard {}  {}",
                    names.of(*replica),
                    ShardName(*shard),
                    FactText(fact)
                )
            }
        }
    }
}

impl EventLog {
    pub(crate) fn add_note(&mut self, at_ns: u64, note: &str) {
        self.add(at_ns, false, Content::Note(note.to_owned()));
    }

    pub(crate) fn add_observation(&mut self, at_ns: u64, observation: Observation) {
        let is_step = index_of(&observation.fact).is_some()
            || matches!(
                observation.fact,
                Fact::LeaseServed { .. } | Fact::PartTaken { .. } | Fact::Met(_)
            );
        self.add(at_ns, is_step, Content::Observed(observation));
    }

    fn add(&mut self, at_ns: u64, is_step: bool, content: Content) {
        let events = if is_step { &mut self.steps } else { &mut self.changes };
        if events.len() == RETAINED_COUNT_MAX {
            events.pop_front();
        }
        self.count += 1;
        events.push_back(Event { at_ns, number: self.count, content });
    }

    /// Returns the lines for a report, in time order. Those of the violation itself are marked.
    pub(crate) fn around(&self, focus: &Focus, names: &NodeNames) -> Vec<String> {
        // Keyed by time and event number, which also removes duplicates.
        let mut lines = BTreeMap::new();
        let (events, culprit) = match focus {
            Focus::Now => (self.latest(), None),
            #[cfg(madsim)]
            Focus::Keys(focus) => (self.around_keys(focus), None),
            #[cfg(madsim)]
            Focus::Node { node, at_ns } => (self.around_node(*node, *at_ns, names), None),
            Focus::LastObservation => self.around_last_observation(),
            Focus::Operations { shard, conflicts } => {
                let end_ns = conflicts.iter().map(|(one, _)| one.ended_ns).max().unwrap_or(0);
                let mut events = Vec::new();
                for (number, (conflict, node)) in (self.count + 1..).zip(conflicts) {
                    let [sent, answered] = exchange(conflict, *node);
                    lines.insert((conflict.invoked_ns, number, 0), (true, sent));
                    lines.insert((conflict.ended_ns, number, 1), (true, answered));
                    events.extend(self.around_operation(*shard, conflict, end_ns));
                }
                (events, None)
            }
        };
        for event in events {
            let line = (Some(event.number) == culprit, event.text(names));
            lines.insert((event.at_ns, event.number, 0), line);
        }
        let format = |((at_ns, ..), (is_marked, text)): ((u64, u64, u8), (bool, String))| {
            marked(
                is_marked,
                &format!("{:>12.6}s  {}", at_ns as f64 / 1e9, names.substitute(&text)),
            )
        };
        lines.into_iter().map(format).collect()
    }

    fn latest(&self) -> Vec<&Event> {
        let changes = self.changes.iter().rev().take(2 * CHANGE_COUNT);
        changes.chain(self.steps.iter().rev().take(STEP_COUNT)).collect()
    }

    /// Returns the shard's last changes of state and what all replicas did with the same log index,
    /// along with the number of the last observation.
    fn around_last_observation(&self) -> (Vec<&Event>, Option<u64>) {
        let last_change = self.changes.iter().rfind(|event| event.observation().is_some());
        let last = last_change
            .into_iter()
            .chain(self.steps.iter().rfind(|it| it.observation().is_some()))
            .max_by_key(|last| last.number);
        let Some((last, culprit)) = last.and_then(|last| Some((last, last.observation()?))) else {
            return (self.latest(), None);
        };
        let index = index_of(&culprit.fact);
        let is_related = |event: &&Event| {
            event.observation().is_some_and(|other| {
                other.shard == culprit.shard && (index.is_none() || index_of(&other.fact) == index)
            })
        };
        let step_count = if index.is_some() { 4 * STEP_COUNT } else { STEP_COUNT };
        let steps = self.steps.iter().rev().filter(is_related).take(step_count);
        let changes = self.changes.iter().rev().filter(|event| event.concerns(culprit.shard));
        (changes.take(2 * CHANGE_COUNT).chain(steps).collect(), Some(last.number))
    }

    /// Returns the shard's last steps during an operation, and its changes of state before the
    /// reply and from then until `end_ns`.
    fn around_operation(&self, shard: u32, conflict: &Conflict, end_ns: u64) -> Vec<&Event> {
        let Conflict { invoked_ns, ended_ns, .. } = *conflict;
        let changes = self.changes.iter().filter(|event| event.concerns(shard));
        let before = changes.clone().rev().filter(|event| event.at_ns <= ended_ns);
        let after = changes.filter(|event| ended_ns < event.at_ns && event.at_ns <= end_ns);
        let is_during = |event: &&Event| {
            (invoked_ns..=ended_ns).contains(&event.at_ns)
                && event.observation().is_some_and(|it| it.shard == shard)
        };
        let steps = self.steps.iter().rev().filter(is_during).take(STEP_COUNT);
        before.take(CHANGE_COUNT).chain(after.take(CHANGE_COUNT)).chain(steps).collect()
    }
}

/// Returns whether a note is one of the `stalls` workload.
pub(crate) fn is_stall(note: &str) -> bool {
    note.contains(" stalls for ")
}

/// Describes the request and the reply of an operation.
fn exchange(conflict: &Conflict, node: Option<NodeIndex>) -> [String; 2] {
    let Conflict { client, text, .. } = conflict;
    let request = text.split(" -> ").next().unwrap_or_default();
    let to = node.map_or(String::new(), |node| format!(" to {}", node_name(node)));
    [
        format!("client {client}  sends{to}: {request}"),
        format!("client {client}  is answered: {text}"),
    ]
}

/// Returns the log index of a fact that every write causes.
fn index_of(fact: &Fact) -> Option<LogIndex> {
    match fact {
        Fact::AcceptDurable { slot, .. }
        | Fact::Chosen { slot, .. }
        | Fact::Applied { slot, .. } => Some(*slot),
        _ => None,
    }
}

/// Displays a fact as the predicate of a sentence about a replica.
pub(crate) struct FactText<'a>(pub(crate) &'a Fact);

impl fmt::Display for FactText<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Fact::Role { role, ballot } => {
                match role {
                    Role::Leader => write!(to, "leads"),
                    Role::Candidate => write!(to, "requests votes"),
                    Role::Follower { leader: None } => write!(to, "has no leader"),
                    Role::Follower { leader: Some(leader) } => write!(to, "follows {}", leader.0),
                }?;
                write!(to, " in {}", Short(ballot))
            }
            Fact::PromiseDurable(ballot) => write!(to, "promises {}", Short(ballot)),
            Fact::AcceptDurable { slot, ballot, digest } => {
                write!(to, "accepts index {} in {} as {digest:016x}", slot.0, Short(ballot))
            }
            Fact::Chosen { slot, digest } => {
                write!(to, "commits index {} as {digest:016x}", slot.0)
            }
            Fact::Applied { slot, state } => {
                write!(to, "applies index {}, state {state:016x}", slot.0)
            }
            Fact::LeaseServed { ballot } => {
                write!(to, "serves a read on its lease of {}", Short(ballot))
            }
            Fact::Installed { applied, state } => {
                write!(to, "installs a snapshot at index {}, state {state:016x}", applied.0)
            }
            Fact::Restarted { applied, state, promised } => {
                let promised = Short(promised);
                write!(to, "starts at index {}, state {state:016x}, promised {promised}", applied.0)
            }
            Fact::Recovered(entries) => write!(to, "recovers {} unapplied entries", entries.len()),
            Fact::Voters { slot, voters } => {
                let ids: Vec<u64> = voters.voters.iter().map(|voter| voter.0).collect();
                write!(to, "has the voters {ids:?} from index {}", slot.0)
            }
            Fact::PartTaken { is_durable } => {
                write!(to, "acknowledges a snapshot part, durable: {is_durable}")
            }
            Fact::DataDiscarded => write!(to, "discards its data"),
            Fact::LogDamaged => write!(to, "finds its log corrupt"),
            Fact::LossUnknown => write!(to, "may have lost promises and entries"),
            Fact::LossBounded => write!(to, "learns how far it must catch up before it votes"),
            Fact::ValueDamaged => write!(to, "finds a corrupt value"),
            Fact::ExpiryNotLogged => write!(to, "expires a key without logging the time"),
            Fact::Met(other) => write!(to, "records the member {}", other.0),
            Fact::Shunned(other) => write!(to, "fences {}", other.0),
        }
    }
}

struct Short<'a>(&'a Ballot);

impl fmt::Display for Short<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.replica.0 {
            0 => write!(formatter, "ballot {}/none", self.0.round),
            proposer => write!(formatter, "ballot {}/{proposer}", self.0.round),
        }
    }
}
