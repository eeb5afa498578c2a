//! Model checking of small Paxos and Raft clusters with stateright.
//!
//! The network is a set of messages. A sent message may be delivered at any later time, any number
//! of times, or never, which covers loss, duplication and reordering. A disk completes its writes
//! one at a time, at arbitrary points, and a crash loses the pending ones.
//!
//! Every execution starts just after replica 1 is elected, and `Bounds` limits it. The model makes
//! these simplifications:
//! - Pre-vote messages are always delivered, since they promise nothing.
//! - Heartbeats are dropped, so there are no leases or reads. The random simulation covers those.
//! - `Gap` and `Reject` are dropped, since they only speed up what a timeout would do. In Raft, a new
//!   leader needs `Gap` to find where the logs match, so the runs that are not exhaustive deliver it at once.
//! - Time advances only by election timeouts, each longer than a lease.

#![allow(clippy::print_stdout, reason = "the tests print how many states were explored")]

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_core::consensus::{
    Configuration, Effect, Entry, HardState, Input, LogIndex, Message, Micros, Payload, ProposalId,
    ReplicaId, Role, Token,
};
use evenkeel_core::paxos::timing::Timing;
use evenkeel_core::raft::Terms;
use evenkeel_core::replica::{Algorithm, Effects, Replica};
use stateright::{Checker, Model, Property};

use crate::common::stored::{self, Stored};

/// Exhaustive: replica 2 deposes replica 1 in a group of three, and each proposes a value.
#[test]
fn leader_is_deposed() {
    let bounds =
        Bounds { replicas: 3, candidates: &[2], values: 1, crashes: 0, instant_disks: true };
    check(bounds, None);
}

/// Exhaustive: like `leader_is_deposed`, and any one replica may crash between two writes.
#[test]
#[ignore = "ci"]
fn one_of_three_replicas_crashes() {
    let bounds =
        Bounds { replicas: 3, candidates: &[2], values: 1, crashes: 1, instant_disks: true };
    check(bounds, None);
}

/// Two leaders are deposed in turn, so one index may hold values from three ballots. Explores the
/// first 150,000 states breadth first.
#[test]
#[ignore = "ci"]
fn two_leaders_are_deposed() {
    let bounds =
        Bounds { replicas: 3, candidates: &[2, 3], values: 1, crashes: 0, instant_disks: true };
    check(bounds, Some(150_000));
}

/// Two replicas with slow disks, so every quorum includes both. Either may crash at any point.
/// Explores the first 300,000 states breadth first.
#[test]
#[ignore = "ci"]
fn one_of_two_replicas_crashes_with_slow_disks() {
    let bounds =
        Bounds { replicas: 2, candidates: &[2], values: 1, crashes: 1, instant_disks: false };
    check(bounds, Some(300_000));
}

#[derive(Clone, Copy)]
struct Bounds {
    replicas: u64,
    /// The replicas whose election timer fires, once each and in this order.
    candidates: &'static [u64],
    /// The number of values proposed in each ballot.
    values: u64,
    /// The total number of crashes.
    crashes: u64,
    /// If true, writes complete immediately. Otherwise they complete at any later point, or never.
    instant_disks: bool,
}

struct Cluster {
    bounds: Bounds,
    algorithm: Algorithm,
    delivers_gaps: bool,
}

fn check(bounds: Bounds, step_count_max: Option<usize>) {
    let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    for algorithm in [Algorithm::Paxos, Algorithm::Raft] {
        let delivers_gaps = algorithm == Algorithm::Raft && step_count_max.is_some();
        let mut checker = Cluster { bounds, algorithm, delivers_gaps }.checker().threads(threads);
        if let Some(count) = step_count_max {
            checker = checker.target_state_count(count);
        }
        let checker = checker.spawn_bfs().join();
        println!(
            "{algorithm:?}: {} states, depth {}",
            checker.unique_state_count(),
            checker.max_depth()
        );
        checker.assert_properties();
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    nodes: BTreeMap<ReplicaId, Node>,
    network: BTreeSet<Arc<Envelope>>,
    timeouts: u64,
    crashes: u64,
    /// The entries committed by any replica.
    committed: BTreeMap<LogIndex, Payload>,
    /// The leader of each round.
    leaders: BTreeMap<u64, ReplicaId>,
    violation: Option<&'static str>,
    delivers_gaps: bool,
    instant_disks: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    replica: Replica,
    writes: Vec<Write>,
    held: Vec<(Token, ReplicaId, (Message, Terms))>,
    durable: Token,
    recovered: Option<Stored>,
    proposed: u64,
    committed: LogIndex,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Write {
    token: Token,
    hard_state: Option<HardState>,
    entries: Vec<Entry>,
    commit: LogIndex,
}

/// A message in the network. `Message` is not `Ord`, so envelopes are ordered by its debug text.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Envelope {
    from: ReplicaId,
    to: ReplicaId,
    message: (Message, Terms),
    text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    Deliver(Arc<Envelope>),
    Persist(ReplicaId),
    TimeOut(ReplicaId),
    Propose(ReplicaId),
    Crash(ReplicaId),
}

impl PartialOrd for Envelope {
    fn partial_cmp(&self, other: &Envelope) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Envelope {
    fn cmp(&self, other: &Envelope) -> std::cmp::Ordering {
        (self.from, self.to, &self.text).cmp(&(other.from, other.to, &other.text))
    }
}

impl Model for Cluster {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let node = |id| (ReplicaId(id), Node::new(ReplicaId(id), self, None, Micros(0)));
        let mut world = World {
            nodes: (1..=self.bounds.replicas).map(node).collect(),
            network: BTreeSet::new(),
            timeouts: 1,
            crashes: 0,
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            violation: None,
            delivers_gaps: self.delivers_gaps,
            instant_disks: self.bounds.instant_disks,
        };
        world.elect(ReplicaId(1));
        Vec::from([world])
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        actions.extend(world.network.iter().cloned().map(Action::Deliver));
        if let Some(&candidate) = self.bounds.candidates.get(world.timeouts as usize - 1) {
            actions.push(Action::TimeOut(ReplicaId(candidate)));
        }
        for (&id, node) in &world.nodes {
            if !node.writes.is_empty() {
                actions.push(Action::Persist(id));
            }
            if node.replica.status().role == Role::Leader && node.proposed < self.bounds.values {
                actions.push(Action::Propose(id));
            }
            if world.crashes < self.bounds.crashes {
                actions.push(Action::Crash(id));
            }
        }
    }

    fn next_state(&self, last: &World, action: Action) -> Option<World> {
        let mut world = last.clone();
        match action {
            Action::Deliver(envelope) => {
                let from = envelope.from;
                let message = envelope.message.clone();
                world.step_with(
                    envelope.to,
                    Input::Receive { from, message: message.0 },
                    message.1,
                );
            }
            Action::Persist(id) => world.persist(id),
            Action::TimeOut(id) => {
                world.timeouts += 1;
                world.step(id, Input::Tick);
            }
            Action::Propose(id) => {
                let node = world.nodes.get_mut(&id).unwrap();
                node.proposed += 1;
                let value = Bytes::from(format!("value {} of {}", node.proposed, id.0));
                world.step(id, Input::Propose(Vec::from([(ProposalId(0), value)])));
            }
            Action::Crash(id) => {
                world.crashes += 1;
                let recovered = world.nodes[&id].recovered.clone();
                let now = world.now();
                world.nodes.insert(id, Node::new(id, self, recovered, now));
            }
        }
        (world != *last).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Cluster>> {
        Vec::from([
            Property::always("no invariant is violated", |_, world: &World| {
                world.violation.is_none()
            }),
            Property::sometimes("two replicas lead in turn", |_, world: &World| {
                1 < world.leaders.len()
            }),
            Property::sometimes(
                "the value of a deposed leader is committed",
                |_, world: &World| {
                    let first = Payload::Application(Bytes::from_static(b"value 1 of 1"));
                    1 < world.leaders.len() && world.committed.values().any(|value| *value == first)
                },
            ),
            Property::sometimes("the value of a deposed leader is lost", |_, world: &World| {
                world.committed.get(&LogIndex(2)) == Some(&Payload::Noop)
            }),
        ])
    }
}

impl Node {
    fn new(id: ReplicaId, model: &Cluster, recovered: Option<Stored>, now: Micros) -> Node {
        let configuration =
            Configuration::new((1..=model.bounds.replicas).map(ReplicaId).collect());
        let timing = Timing::default();
        let committed = recovered.as_ref().map_or(LogIndex(0), |it| it.recovered.commit);
        Node {
            replica: stored::start(model.algorithm, recovered.as_ref(), |it| {
                Replica::new(id, configuration, timing, 0, it, now)
            }),
            writes: Vec::new(),
            held: Vec::new(),
            durable: Token(0),
            recovered,
            proposed: 0,
            committed,
        }
    }
}

impl World {
    fn now(&self) -> Micros {
        Micros(self.timeouts * Timing::default().election_max.0)
    }

    /// Runs an election without delays or losses. Every execution starts from the result.
    fn elect(&mut self, id: ReplicaId) {
        self.step(id, Input::Tick);
        loop {
            let busy = |(&id, node): (&ReplicaId, &Node)| (!node.writes.is_empty()).then_some(id);
            if let Some(id) = self.nodes.iter().find_map(busy) {
                self.persist(id);
            } else if let Some(envelope) = self.network.pop_first() {
                let from = envelope.from;
                let message = envelope.message.clone();
                self.step_with(envelope.to, Input::Receive { from, message: message.0 }, message.1);
            } else {
                break;
            }
        }
        assert_eq!(self.nodes[&id].replica.status().commit, LogIndex(1));
    }

    fn step(&mut self, id: ReplicaId, input: Input) {
        self.step_with(id, input, Terms::None);
    }

    fn step_with(&mut self, id: ReplicaId, input: Input, terms: Terms) {
        let now = self.now();
        let node = self.nodes.get_mut(&id).unwrap();
        let mut effects = Effects::default();
        node.replica.step(now, input, terms, &mut effects);
        for (effect, terms) in effects.drain() {
            self.execute(id, effect, terms);
        }
        while self.instant_disks && !self.nodes[&id].writes.is_empty() {
            self.persist(id);
        }
    }

    fn execute(&mut self, id: ReplicaId, effect: Effect, terms: Terms) {
        match effect {
            Effect::Persist { token, hard_state, entries, commit } => {
                let node = self.nodes.get_mut(&id).unwrap();
                node.writes.push(Write { token, hard_state, entries, commit });
            }
            Effect::Send { to, message, after } => {
                let node = self.nodes.get_mut(&id).unwrap();
                match after {
                    Some(token) if node.durable < token => {
                        node.held.push((token, to, (message, terms)));
                    }
                    Some(_) | None => self.send(id, to, (message, terms)),
                }
            }
            Effect::Commit(index) => self.commit(id, index),
            Effect::Role(Role::Leader) => {
                let round = self.nodes[&id].replica.status().promised.round;
                if *self.leaders.entry(round).or_insert(id) != id {
                    self.violation = Some("two leaders in one round");
                }
            }
            _ => {}
        }
    }

    fn send(&mut self, from: ReplicaId, to: ReplicaId, message: (Message, Terms)) {
        match message.0 {
            Message::Heartbeat { .. } | Message::HeartbeatOk { .. } | Message::Reject { .. } => {}
            Message::Gap { .. } if !self.delivers_gaps => {}
            Message::PrePrepare { .. } | Message::PrePromise { .. } | Message::Gap { .. } => {
                self.step_with(to, Input::Receive { from, message: message.0 }, message.1);
            }
            _ => {
                let text = format!("{message:?}");
                self.network.insert(Arc::new(Envelope { from, to, message, text }));
            }
        }
    }

    fn persist(&mut self, id: ReplicaId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let voters = node.replica.status().configuration;
        let write = node.writes.remove(0);
        node.durable = write.token;
        node.recovered.get_or_insert_with(|| Stored::new(voters)).write(
            write.hard_state,
            write.entries,
            write.commit,
        );
        let held = std::mem::take(&mut node.held);
        let (ready, held): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|(after, ..)| *after <= write.token);
        node.held = held;
        for (_, to, message) in ready {
            self.send(id, to, message);
        }
        self.step(id, Input::Persisted(write.token));
    }

    fn commit(&mut self, id: ReplicaId, upto: LogIndex) {
        let node = self.nodes.get_mut(&id).unwrap();
        while node.committed < upto {
            node.committed = node.committed.next();
            let entry = node.replica.entry(node.committed).expect("readable until applied");
            let known = self.committed.entry(entry.slot).or_insert_with(|| entry.payload.clone());
            if *known != entry.payload {
                self.violation = Some("two values committed at one index");
            }
        }
    }
}
