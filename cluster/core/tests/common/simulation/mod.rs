//! A small deterministic simulation of the consensus core alone. Disks lose unflushed writes, links
//! drop, duplicate and reorder messages, and clocks drift within their bound. Time is virtual, and
//! the seed determines the whole run.
//!
//! The oracle sees all replicas at once and checks these properties:
//! - Each ballot and each round has at most one leader.
//! - A committed index holds the same value on every replica, permanently.
//! - At any instant at most one replica holds a lease, and it has seen every commit.
//! - A read reflects everything that was committed when it arrived.
//! - A removed replica accepts no proposals.
//! - The cluster becomes available again after the faults stop.

mod disk;
mod oracle;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::consensus::{
    Configuration, Effect, Input, LogIndex, Message, Micros, Payload, ProposalId, ReadId,
    ReplicaId, Role, SnapshotMark, Token,
};
use evenkeel_core::paxos::timing::{Limits, Timing};
use evenkeel_core::raft::Terms;
use evenkeel_core::replica::{Algorithm, Effects, Replica};

use self::disk::Disk;
use self::oracle::Oracle;
use super::stored;

const MILLISECOND: u64 = 1_000;
const FAULTS_END: u64 = 4_000 * MILLISECOND;
const HEALED_END: u64 = 9_000 * MILLISECOND;

/// The drift is far larger than that of real clocks, so that code which ignores the bound fails.
const TIMING: Timing = Timing {
    heartbeat: Micros(40_000),
    election_min: Micros(250_000),
    election_max: Micros(450_000),
    lease: Micros(200_000),
    drift_ppm: 40_000,
    has_lease_reads: true,
};

/// Small limits, so that snapshots, full windows and batching all occur.
const LIMITS: Limits = Limits {
    window_count_max: 20,
    window_bytes_max: 4_000,
    accept_count_max: 3,
    accept_bytes_max: 400,
    pipeline_bytes_max: 1_500,
    retained_count_max: 15,
    retained_bytes_max: 2_000,
    reads_waiting_max: 100,
    learner_lag_max: 2,
};

/// Runs the simulation for one seed. Panics with the seed and the violated property on failure.
pub(crate) fn run_seed(algorithm: Algorithm, seed: u64) -> Statistics {
    let mut world = World::new(algorithm, seed);
    world.run_until(FAULTS_END);
    world.heal();
    world.run_until(HEALED_END);
    world.check_liveness();
    world.oracle.statistics
}

/// Event counts, used to check that the runs exercised each feature.
#[allow(dead_code, reason = "unused by the planted-bug test")]
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Statistics {
    pub(crate) commits: u64,
    pub(crate) leaders: u64,
    pub(crate) lease_reads: u64,
    pub(crate) quorum_reads: u64,
    pub(crate) snapshots: u64,
    pub(crate) log_fetches: u64,
    pub(crate) crashes: u64,
    pub(crate) reconfigurations: u64,
    pub(crate) transfers: u64,
}

#[allow(dead_code, reason = "unused by the planted-bug test")]
impl Statistics {
    pub(crate) fn add(&mut self, other: Statistics) {
        self.commits += other.commits;
        self.leaders += other.leaders;
        self.lease_reads += other.lease_reads;
        self.quorum_reads += other.quorum_reads;
        self.snapshots += other.snapshots;
        self.log_fetches += other.log_fetches;
        self.crashes += other.crashes;
        self.reconfigurations += other.reconfigurations;
        self.transfers += other.transfers;
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        evenkeel_core::scramble::split_mix(&mut self.0)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn permille(&mut self, chance: u64) -> bool {
        self.below(1_000) < chance
    }
}

/// Fault rates, drawn once per seed. Some seeds lose messages, some crash nodes and some do both.
struct FaultProfile {
    loss_permille: u64,
    repeat_permille: u64,
    latency_max: u64,
    tail_permille: u64,
    tail_max: u64,
    flush_max: u64,
    crash_permille: u64,
    partition_permille: u64,
    change_permille: u64,
    transfer_permille: u64,
    reads_permille: u64,
}

impl FaultProfile {
    fn draw(random: &mut Random) -> FaultProfile {
        let mut pick = |choices: &[u64]| choices[random.below(choices.len() as u64) as usize];
        FaultProfile {
            loss_permille: pick(&[0, 10, 100, 250]),
            repeat_permille: pick(&[0, 20, 200]),
            latency_max: pick(&[500, 3_000, 30_000]),
            tail_permille: pick(&[0, 20, 100]),
            tail_max: pick(&[100_000, 400_000, 1_500_000]),
            flush_max: pick(&[300, 3_000, 60_000, 300_000]),
            crash_permille: pick(&[0, 10, 60, 150]),
            partition_permille: pick(&[0, 20, 100, 200]),
            change_permille: pick(&[0, 0, 60]),
            transfer_permille: pick(&[0, 0, 80]),
            reads_permille: pick(&[100, 500]),
        }
    }
}

#[derive(Debug)]
enum Event {
    Deliver {
        from: ReplicaId,
        to: ReplicaId,
        message: (Message, Terms),
    },
    Flushed {
        node: ReplicaId,
        process_run: u64,
    },
    Tick {
        node: ReplicaId,
    },
    Client,
    Fault,
    SnapshotArrives {
        from: ReplicaId,
        to: ReplicaId,
        mark: SnapshotMark,
    },
    LogFetched {
        from: ReplicaId,
        process_run: u64,
        to: ReplicaId,
        after: LogIndex,
        payloads: Vec<Payload>,
    },
    Restart {
        node: ReplicaId,
    },
}

struct Node {
    /// `None` while the node is down.
    replica: Option<Replica>,
    process_run: u64,
    disk: Disk,
    /// Promises and acks that are waiting for a flush.
    held: Vec<(Token, ReplicaId, (Message, Terms))>,
    durable: Token,
    applied: LogIndex,
    clock_offset: u64,
    clock_ppm: i64,
}

impl Node {
    fn clock(&self, now: u64) -> Micros {
        let rate = (1_000_000 + self.clock_ppm) as u128;
        Micros(self.clock_offset + (u128::from(now) * rate / 1_000_000) as u64)
    }
}

struct World {
    algorithm: Algorithm,
    random: Random,
    faults: FaultProfile,
    now: u64,
    sequence: u64,
    events: BTreeMap<(u64, u64), Event>,
    nodes: BTreeMap<ReplicaId, Node>,
    voters: Configuration,
    partitioned: BTreeSet<(ReplicaId, ReplicaId)>,
    /// Extra one-way delay per link.
    slow: BTreeMap<(ReplicaId, ReplicaId), u64>,
    next_id: u64,
    seed: u64,
    healed: bool,
    oracle: Oracle,
}

impl World {
    fn new(algorithm: Algorithm, seed: u64) -> World {
        let mut random = Random(seed.wrapping_mul(0x1234_5678_9abc_def1));
        let faults = FaultProfile::draw(&mut random);
        let node_count = 3 + random.below(3);
        let voter_count = if random.permille(700) { node_count } else { 3 };
        let voters = Configuration::new((1..=voter_count).map(ReplicaId).collect());
        let mut world = World {
            algorithm,
            random,
            faults,
            now: 0,
            sequence: 0,
            events: BTreeMap::new(),
            nodes: BTreeMap::new(),
            voters,
            partitioned: BTreeSet::new(),
            slow: BTreeMap::new(),
            next_id: 0,
            seed,
            healed: false,
            oracle: Oracle::new(seed),
        };
        let drift = i64::from(TIMING.drift_ppm);
        for id in (1..=node_count).map(ReplicaId) {
            let node = Node {
                replica: None,
                process_run: 0,
                disk: Disk::new(world.voters.clone()),
                held: Vec::new(),
                durable: Token(0),
                applied: LogIndex(0),
                clock_offset: world.random.below(1_000_000_000),
                clock_ppm: [-drift, 0, drift][world.random.below(3) as usize],
            };
            world.nodes.insert(id, node);
            world.start(id);
            let first_tick = world.random.below(TIMING.heartbeat.0);
            world.at(first_tick, Event::Tick { node: id });
        }
        world.at(1, Event::Client);
        world.at(1, Event::Fault);
        world
    }

    fn run_until(&mut self, end: u64) {
        while self.events.first_key_value().is_some_and(|(&(at, _), _)| at < end) {
            let ((at, _), event) = self.events.pop_first().unwrap();
            self.now = at;
            self.handle(event);
            self.oracle.check_leases(&self.nodes, self.now);
        }
        self.now = end;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick { node } => {
                self.step(node, Input::Tick);
                let pause = self.until_next_tick(node);
                self.after(pause, Event::Tick { node });
            }
            Event::Deliver { from, to, message } => {
                self.step_with(to, Input::Receive { from, message: message.0 }, message.1);
            }
            Event::Flushed { node, process_run } => self.flushed(node, process_run),
            Event::Client => {
                self.client();
                let pause = 1 + self.random.below(20 * MILLISECOND);
                self.after(pause, Event::Client);
            }
            Event::Fault if self.healed => {}
            Event::Fault => {
                self.fault();
                self.after(25 * MILLISECOND, Event::Fault);
            }
            Event::Restart { node } => self.start(node),
            Event::LogFetched { from, process_run, to, after, payloads } => {
                if self.nodes[&from].process_run == process_run {
                    self.oracle.statistics.log_fetches += 1;
                    let terms =
                        Terms::Entries { previous: 0, term: self.oracle.term_at(after.next()) };
                    self.step_with(from, Input::LogFetched { to, after, payloads }, terms);
                }
            }
            Event::SnapshotArrives { from, to, mark } => {
                let receiver = self.nodes.get_mut(&to).unwrap();
                if receiver.replica.is_some() && receiver.applied < mark.slot {
                    self.oracle.statistics.snapshots += 1;
                    // The driver makes the snapshot and its mark durable atomically, after its
                    // current writes.
                    let term = self.oracle.term_at(mark.slot);
                    receiver.disk.install(mark.clone(), term);
                    receiver.applied = mark.slot;
                    self.step_with(to, Input::SnapshotInstalled(mark), Terms::Snapshot(term));
                }
                self.step(from, Input::SnapshotEnded { to });
            }
        }
    }

    /// Returns the delay until the next tick. Like the real driver, it waits until `due_at` or the
    /// next heartbeat, whichever is earlier.
    fn until_next_tick(&self, id: ReplicaId) -> u64 {
        let node = &self.nodes[&id];
        let clock = node.clock(self.now);
        let next = TIMING.next_heartbeat(clock);
        let next = node.replica.as_ref().map_or(next, |replica| next.min(replica.due_at()));
        let rate = (1_000_000 + node.clock_ppm) as u64;
        (next.since(clock).0 * 1_000_000).div_ceil(rate)
    }

    /// Checks that a tick before `due_at` has no effect, so that the driver may skip it.
    fn check_early_tick(&self, id: ReplicaId) {
        let node = &self.nodes[&id];
        let clock = node.clock(self.now);
        let Some(replica) = node.replica.as_ref().filter(|replica| clock < replica.due_at()) else {
            return;
        };
        let mut ticked = replica.clone();
        let mut effects = Effects::default();
        ticked.step(clock, Input::Tick, Terms::None, &mut effects);
        let nothing = effects.drain().len() == 0 && ticked == *replica;
        assert!(nothing, "seed {}: {id:?} acted on a tick before `due_at`", self.seed);
    }

    fn client(&mut self) {
        let id = ReplicaId(1 + self.random.below(self.nodes.len() as u64));
        self.check_early_tick(id);
        let kind = self.random.below(1_000);
        if kind < self.faults.reads_permille {
            self.next_id += 1;
            let read = ReadId(self.next_id);
            self.oracle.read_arrives(read);
            self.step(id, Input::Read(read));
        } else {
            let count = 1 + self.random.below(4);
            let proposals = (0..count).map(|_| {
                self.next_id += 1;
                let value = Bytes::from(format!("value {}", self.next_id));
                (ProposalId(self.next_id), value)
            });
            let proposals = proposals.collect();
            self.step(id, Input::Propose(proposals));
        }
        if self.random.permille(self.faults.transfer_permille) && !self.healed {
            self.step(id, Input::Transfer(None));
        }
        if self.random.permille(self.faults.change_permille) && !self.healed {
            self.change_voters(id);
        }
    }

    fn change_voters(&mut self, id: ReplicaId) {
        let Some(replica) = &self.nodes[&id].replica else { return };
        let mut voters = replica.status().configuration.voters;
        let changed = ReplicaId(1 + self.random.below(self.nodes.len() as u64));
        match voters.iter().position(|&voter| voter == changed) {
            Some(index) if 1 < voters.len() => drop(voters.remove(index)),
            Some(_) => return,
            None => voters.push(changed),
        }
        self.next_id += 1;
        let configuration = Configuration::new(voters);
        self.step(id, Input::Reconfigure(ProposalId(self.next_id), configuration));
    }

    fn fault(&mut self) {
        let id = ReplicaId(1 + self.random.below(self.nodes.len() as u64));
        let other = ReplicaId(1 + self.random.below(self.nodes.len() as u64));
        if self.random.permille(self.faults.crash_permille) {
            self.crash(id);
        }
        if self.random.permille(self.faults.partition_permille) {
            match self.random.below(6) {
                0 => drop(self.partitioned.insert((id, other))), // One way only.
                1 => self.partitioned.extend([(id, other), (other, id)]),
                2 => {
                    let others: Vec<ReplicaId> = self.nodes.keys().copied().collect();
                    self.partitioned
                        .extend(others.iter().flat_map(|&node| [(id, node), (node, id)]));
                }
                3 => drop(self.slow.insert((id, other), self.random.below(300 * MILLISECOND))),
                _ => {
                    self.partitioned.clear();
                    self.slow.clear();
                }
            }
        }
    }

    fn crash(&mut self, id: ReplicaId) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.replica.take().is_none() {
            return;
        }
        self.oracle.statistics.crashes += 1;
        node.process_run += 1;
        node.held.clear();
        let survives = self.random.below(1 + node.disk.queue.len() as u64);
        node.disk.crash(survives as usize);
        let quick = self.random.permille(500);
        let down = if quick { 1_000 } else { 600 * MILLISECOND };
        let down = 1 + self.random.below(down);
        self.after(down, Event::Restart { node: id });
    }

    fn start(&mut self, id: ReplicaId) {
        let now = self.now;
        let seed = self.random.next();
        let compacts = self.random.permille(300);
        let node = self.nodes.get_mut(&id).unwrap();
        if compacts {
            node.disk.stored.compact();
        }
        let stored = node.disk.has_crashed.then_some(&node.disk.stored);
        let clock = node.clock(now);
        let replica = stored::start(self.algorithm, stored, |it| {
            Replica::new(id, self.voters.clone(), TIMING, seed, it, clock)
        });
        let replica = replica.with_limits(LIMITS);
        node.applied = replica.status().first.previous();
        node.durable = Token(0);
        let commit = replica.status().commit;
        node.replica = Some(replica);
        self.apply(id, commit);
    }

    /// Stops all faults, restarts all nodes and makes links and disks fast.
    fn heal(&mut self) {
        self.healed = true;
        self.partitioned.clear();
        self.slow.clear();
        self.faults.loss_permille = 0;
        self.faults.tail_permille = 0;
        self.faults.latency_max = 1_000;
        self.faults.flush_max = 1_000;
        let down: Vec<ReplicaId> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.replica.is_none())
            .map(|(&id, _)| id)
            .collect();
        for id in down {
            self.events.retain(|_, event| !matches!(event, Event::Restart { node } if *node == id));
            self.start(id);
        }
    }

    /// Checks liveness after the faults have stopped: there is exactly one leader, and a new
    /// proposal is committed on every voter.
    fn check_liveness(&mut self) {
        let leading = |node: &Node| node.replica.as_ref().unwrap().status().role == Role::Leader;
        let leaders: Vec<ReplicaId> =
            self.nodes.iter().filter(|(_, node)| leading(node)).map(|(&id, _)| id).collect();
        let [leader] = leaders[..] else {
            panic!("seed {}: no single leader after healing:\n{}", self.seed, self.describe());
        };
        let lead = self.nodes[&leader].replica.as_ref().unwrap();
        let before = lead.status().commit;
        let voters = lead.status().configuration.voters;
        self.next_id += 1;
        let id = ProposalId(self.next_id);
        self.step(leader, Input::Propose(vec![(id, Bytes::from_static(b"last"))]));
        let end = self.now + 1_000 * MILLISECOND;
        self.run_until(end);
        for voter in voters {
            let status = self.nodes[&voter].replica.as_ref().unwrap().status();
            let caught_up = before < status.commit;
            assert!(caught_up, "seed {}: {voter:?} is behind:\n{}", self.seed, self.describe());
        }
    }

    /// Formats the status of each replica, one per line.
    fn describe(&self) -> String {
        let line = |(id, node): (&ReplicaId, &Node)| match &node.replica {
            Some(replica) => format!("{}: {:?}\n", id.0, replica.status()),
            None => format!("{}: down\n", id.0),
        };
        self.nodes.iter().map(line).collect()
    }

    fn step(&mut self, id: ReplicaId, input: Input) {
        self.step_with(id, input, Terms::None);
    }

    fn step_with(&mut self, id: ReplicaId, input: Input, terms: Terms) {
        let node = self.nodes.get_mut(&id).unwrap();
        let clock = node.clock(self.now);
        let Some(replica) = &mut node.replica else { return };
        let mut effects = Effects::default();
        let sleeps_until = match input {
            Input::Tick => clock.plus(Micros(1)), // The driver reschedules after a tick.
            _ => replica.due_at().min(TIMING.next_heartbeat(clock)),
        };
        replica.step(clock, input, terms, &mut effects);
        let is_on_time = sleeps_until <= replica.due_at();
        assert!(is_on_time, "seed {}: {id:?} became due before the driver's next tick", self.seed);
        self.oracle.check_leader(id, replica);
        for (effect, terms) in effects.drain() {
            self.execute(id, effect, terms);
        }
    }

    fn execute(&mut self, id: ReplicaId, effect: Effect, terms: Terms) {
        match effect {
            Effect::Persist { token, hard_state, entries, commit } => {
                let flush = 1 + self.random.below(self.faults.flush_max);
                let node = self.nodes.get_mut(&id).unwrap();
                node.disk.queue.push_back((token, hard_state, entries, commit));
                let process_run = node.process_run;
                self.after(flush, Event::Flushed { node: id, process_run });
            }
            Effect::Send { to, message, after } => {
                let node = self.nodes.get_mut(&id).unwrap();
                match after {
                    Some(token) if node.durable < token => {
                        node.held.push((token, to, (message, terms)))
                    }
                    Some(_) | None => self.send(id, to, (message, terms)),
                }
            }
            Effect::Commit(index) => self.apply(id, index),
            Effect::ReadReady(read, index, basis) => {
                self.oracle.read_served(id, read, index, basis)
            }
            Effect::CatchUp { to, first } => self.catch_up(id, to, first),
            Effect::Proposed(..) => {
                self.oracle.check_proposed(id, self.nodes[&id].replica.as_ref().unwrap());
            }
            Effect::Refused(..) | Effect::ReadRefused(..) | Effect::Role(_) => {}
        }
    }

    /// Serves `Effect::CatchUp`, at random either with a log fetch of a few entries or with a
    /// snapshot.
    fn catch_up(&mut self, id: ReplicaId, to: ReplicaId, first: LogIndex) {
        let has_log = self.random.permille(600);
        let count = 1 + self.random.below(5);
        let delay = 1 + self.random.below(100 * MILLISECOND);
        let node = &self.nodes[&id];
        let index = node.applied;
        let process_run = node.process_run;
        if has_log {
            let last = index.min(LogIndex(first.0 + count - 1));
            let payloads = self.oracle.committed_payloads(first, last);
            let after = first.previous();
            return self
                .after(delay, Event::LogFetched { from: id, process_run, to, after, payloads });
        }
        let replica = node.replica.as_ref().unwrap();
        let configuration = replica.configuration_at(index).unwrap().clone();
        let mark = SnapshotMark { slot: index, configuration };
        self.after(delay, Event::SnapshotArrives { from: id, to, mark });
    }

    fn apply(&mut self, id: ReplicaId, upto: LogIndex) {
        let node = self.nodes.get_mut(&id).unwrap();
        let replica = node.replica.as_ref().unwrap();
        while node.applied < upto {
            let index = node.applied.next();
            let entry = replica.entry(index).expect("committed entries are readable until applied");
            self.oracle.committed(id, entry);
            if matches!(entry.payload, Payload::Configuration(_)) {
                self.oracle.statistics.reconfigurations += 1;
            }
            node.applied = index;
        }
        // The real driver reports at arbitrary times. Here it reports immediately or not at all.
        if self.random.permille(500) {
            let applied = self.nodes[&id].applied;
            self.step(id, Input::Applied(applied));
        }
    }

    fn flushed(&mut self, id: ReplicaId, process_run: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.process_run != process_run {
            return;
        }
        let token = node.disk.flush_oldest();
        node.durable = token;
        let held = std::mem::take(&mut node.held);
        let (ready, held) = held.into_iter().partition(|(after, ..)| *after <= token);
        node.held = held;
        let ready: Vec<(Token, ReplicaId, (Message, Terms))> = ready;
        for (_, to, message) in ready {
            self.send(id, to, message);
        }
        self.step(id, Input::Persisted(token));
    }

    fn send(&mut self, from: ReplicaId, to: ReplicaId, message: (Message, Terms)) {
        if matches!(message.0, Message::TakeOver { .. }) {
            self.oracle.statistics.transfers += 1;
        }
        let copies = 1 + u64::from(self.random.permille(self.faults.repeat_permille));
        for _ in 0..copies {
            let lost = self.random.permille(self.faults.loss_permille);
            if lost || self.partitioned.contains(&(from, to)) {
                continue;
            }
            let mut latency = 1 + self.random.below(self.faults.latency_max);
            if self.random.permille(self.faults.tail_permille) {
                latency += self.random.below(self.faults.tail_max);
            }
            latency += self.slow.get(&(from, to)).copied().unwrap_or_default();
            let message = message.clone();
            self.after(latency, Event::Deliver { from, to, message });
        }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.at(self.now + delay, event);
    }

    fn at(&mut self, at: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((at, self.sequence), event);
    }
}
