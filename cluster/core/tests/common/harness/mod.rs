//! The harness of the data-driven tests: replicas, disks and links that advance only on command.
//! `tests/core/data_driven.rs` lists the commands.

mod show;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;

use bytes::Bytes;
use evenkeel_core::consensus::{
    Ballot, Configuration, Effect, Entry, HardState, Input, LogIndex, Message, Micros, ProposalId,
    ReadId, ReplicaId, Role, SnapshotMark, Token,
};
use evenkeel_core::paxos::timing::{Limits, Timing};
use evenkeel_core::raft::{Terms, term_of};
use evenkeel_core::replica::{Algorithm, Effects, Replica};

use self::show::{show_ballot, show_effect, show_entry, show_message, show_role};
use super::stored::{self, Stored};

type Packet = (Message, Terms);

#[derive(Default)]
pub(crate) struct World {
    algorithm: Algorithm,
    /// The leader of each round.
    leaders: BTreeMap<u64, ReplicaId>,
    now: u64,
    limits: Limits,
    voters: Vec<ReplicaId>,
    replicas: BTreeMap<ReplicaId, Replica>,
    disks: BTreeMap<ReplicaId, Disk>,
    held: BTreeMap<ReplicaId, Vec<(Token, ReplicaId, Packet)>>,
    links: BTreeMap<(ReplicaId, ReplicaId), VecDeque<Packet>>,
    isolated: BTreeSet<ReplicaId>,
    partitioned: BTreeSet<(ReplicaId, ReplicaId)>,
    on_hold: BTreeSet<(ReplicaId, ReplicaId)>,
    next_id: u64,
    /// Suppresses the output of `Persist` and `Send` effects, as during `settle`.
    quiet: bool,
}

#[derive(Default)]
struct Disk {
    queue: VecDeque<(Token, Option<HardState>, Vec<Entry>, LogIndex)>,
    durable: Token,
    recovered: Option<Stored>,
}

impl World {
    pub(crate) fn run(&mut self, script: &str) -> String {
        let mut output = String::new();
        for line in script.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                [] | ["run"] => (),
                ["run", ..] => self.command(&words[1..], &mut output),
                [..] => self.command(&words, &mut output),
            }
        }
        // A Raft entry is shown with the leader of its term, so that both algorithms can share a script.
        for (term, leader) in self.leaders.iter().rev() {
            output = output.replace(&format!("{term}.0/"), &format!("{term}.{}/", leader.0));
        }
        if output.is_empty() { "ok\n".to_string() } else { output }
    }

    fn command(&mut self, words: &[&str], output: &mut String) {
        match *words {
            ["cluster", ref voters @ ..] => {
                let World { limits, algorithm, .. } = *self;
                *self = World { limits, algorithm, voters: ids(voters), ..World::default() };
                self.voters.clone().into_iter().for_each(|id| self.start(id));
            }
            ["raft"] => self.algorithm = Algorithm::Raft,
            ["limit", name, value] => *self.limit(name) = value.parse().unwrap(),
            ["newcomer", node] => self.start(id(node)),
            ["propose", node, ref values @ ..] => {
                let values = values.iter().map(|value| {
                    self.next_id += 1;
                    (ProposalId(self.next_id), Bytes::copy_from_slice(value.as_bytes()))
                });
                let input = Input::Propose(values.collect());
                self.step(id(node), input, output);
            }
            ["read", node] => {
                self.next_id += 1;
                self.step(id(node), Input::Read(ReadId(self.next_id)), output);
            }
            ["reconfigure", node, ref voters @ ..] => {
                self.next_id += 1;
                let configuration = Configuration { voters: ids(voters) };
                let input = Input::Reconfigure(ProposalId(self.next_id), configuration);
                self.step(id(node), input, output);
            }
            ["transfer", node, to] => self.step(id(node), Input::Transfer(Some(id(to))), output),
            ["transfer", node] => self.step(id(node), Input::Transfer(None), output),
            ["fence", node, round] => {
                self.step(id(node), Input::Fence(round.parse().unwrap()), output)
            }
            ["unreadable", node] => self.step(id(node), Input::Unreadable, output),
            ["tell", node, "chosen", ballot, index] => {
                let (round, leader) = ballot.split_once('.').expect("round.leader");
                let ballot = Ballot { round: round.parse().unwrap(), replica: id(leader) };
                let upto = LogIndex(index.parse().unwrap());
                self.step(id(node), Input::Chosen { ballot, upto }, output);
            }
            _ => self.environment_command(words, output),
        }
    }

    fn limit(&mut self, name: &str) -> &mut u64 {
        match name {
            "window" => &mut self.limits.window_count_max,
            "window-bytes" => &mut self.limits.window_bytes_max,
            "accept" => &mut self.limits.accept_count_max,
            "accept-bytes" => &mut self.limits.accept_bytes_max,
            "pipeline-bytes" => &mut self.limits.pipeline_bytes_max,
            "retained" => &mut self.limits.retained_count_max,
            "reads" => &mut self.limits.reads_waiting_max,
            "learner-lag" => &mut self.limits.learner_lag_max,
            _ => panic!("unknown limit {name}"),
        }
    }

    /// Runs a command that controls disks, links, clocks or crashes.
    fn environment_command(&mut self, words: &[&str], output: &mut String) {
        match *words {
            ["persist", node] => self.persist(id(node), output),
            ["busy", node] => {
                let durable = self.disks[&id(node)].durable;
                self.step(id(node), Input::Persisted(durable), output);
            }
            ["applied", node] => {
                let commit = self.replicas[&id(node)].status().commit;
                self.step(id(node), Input::Applied(commit), output);
            }
            ["crash", node] => {
                self.replicas.remove(&id(node));
                self.held.remove(&id(node));
                let voters = Configuration::new(self.voters.clone());
                let disk = self.disks.get_mut(&id(node)).unwrap();
                disk.queue.clear();
                disk.recovered.get_or_insert_with(|| Stored::new(voters));
            }
            ["restart", node] => self.start(id(node)),
            ["snapshot", link] => self.snapshot(link, output),
            ["recall", link, first, last] => self.fetch_log(link, first, last, output),
            ["wait", milliseconds] => self.now += milliseconds.parse::<u64>().unwrap() * 1_000,
            ["tick", node] => self.step(id(node), Input::Tick, output),
            ["timeout", node] => {
                self.now += Timing::default().election_max.0;
                self.step(id(node), Input::Tick, output);
            }
            ["elect", node] => self.elect(id(node), output),
            ["pass", milliseconds] => {
                for _ in 0..milliseconds.parse::<u64>().unwrap() / 10 {
                    self.pass_ten_milliseconds(output);
                }
            }
            ["cut", ref pairs @ ..] => {
                let ends = pairs.iter().map(|pair| pair.split_once('-').expect("one-other"));
                let both = ends.flat_map(|(one, other)| [(one, other), (other, one)]);
                self.partitioned.extend(both.map(|(from, to)| (id(from), id(to))));
            }
            ["hold", link] => drop(self.on_hold.insert(ends(link))),
            ["release", link] => drop(self.on_hold.remove(&ends(link))),
            ["isolate", node] => drop(self.isolated.insert(id(node))),
            ["join", node] => drop(self.isolated.remove(&id(node))),
            ["deliver" | "repeat" | "delay" | "drop", link] => {
                let (from, to) = ends(link);
                let queue = self.links.entry((from, to)).or_default();
                let Some(message) = queue.pop_front() else {
                    return writeln!(output, "nothing is on the way {link}").unwrap();
                };
                match words[0] {
                    "deliver" => self.step_with(
                        to,
                        Input::Receive { from, message: message.0 },
                        message.1,
                        output,
                    ),
                    "repeat" => (0..2).for_each(|_| queue.push_front(message.clone())),
                    "delay" => queue.push_back(message),
                    _ => drop(message),
                }
            }
            ["settle"] => self.settle(output),
            ["state"] => self.state(output),
            ["lease", node] => {
                let holds = self.replicas[&id(node)].lease_holds(Micros(self.now));
                let answer = if holds { "holds the lease" } else { "holds no lease" };
                writeln!(output, "{node} {answer}").unwrap();
            }
            _ => panic!("unknown command {words:?}"),
        }
    }

    fn start(&mut self, id: ReplicaId) {
        let recovered = self.disks.entry(id).or_default().recovered.clone();
        let configuration = Configuration::new(self.voters.clone());
        let now = Micros(self.now);
        let replica = stored::start(self.algorithm, recovered.as_ref(), |it| {
            Replica::new(id, configuration, Timing::default(), id.0, it, now)
        });
        self.disks.get_mut(&id).unwrap().durable = Token(0);
        self.replicas.insert(id, replica.with_limits(self.limits));
    }

    fn step(&mut self, id: ReplicaId, input: Input, output: &mut String) {
        self.step_with(id, input, Terms::None, output);
    }

    fn step_with(&mut self, id: ReplicaId, input: Input, terms: Terms, output: &mut String) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        let mut effects = Effects::default();
        replica.step(Micros(self.now), input, terms, &mut effects);
        if replica.status().role == Role::Leader {
            self.leaders.insert(replica.promised().round, id);
        }
        for (effect, terms) in effects.drain() {
            let is_always_shown = !matches!(effect, Effect::Persist { .. } | Effect::Send { .. });
            if is_always_shown || !self.quiet {
                writeln!(output, "{}", show_effect(id, &effect)).unwrap();
            }
            match effect {
                Effect::Persist { token, hard_state, entries, commit } => {
                    let disk = self.disks.get_mut(&id).unwrap();
                    disk.queue.push_back((token, hard_state, entries, commit));
                }
                Effect::Send { to, message, after } => match after {
                    Some(token) if self.disks[&id].durable < token => {
                        self.held.entry(id).or_default().push((token, to, (message, terms)));
                    }
                    Some(_) | None => self.send(id, to, (message, terms)),
                },
                _ => {}
            }
        }
    }

    fn persist(&mut self, id: ReplicaId, output: &mut String) {
        let voters = Configuration::new(self.voters.clone());
        let disk = self.disks.get_mut(&id).unwrap();
        let Some((token, hard_state, entries, commit)) = disk.queue.pop_front() else {
            return writeln!(output, "{} has nothing to write", id.0).unwrap();
        };
        disk.durable = token;
        disk.recovered
            .get_or_insert_with(|| Stored::new(voters))
            .write(hard_state, entries, commit);
        let held = self.held.remove(&id).unwrap_or_default();
        let (ready, held): (Vec<_>, Vec<_>) = held.into_iter().partition(|(at, ..)| *at <= token);
        self.held.insert(id, held);
        for (_, to, message) in ready {
            if !self.quiet {
                writeln!(output, "{}->{} {}", id.0, to.0, show_message(&message.0)).unwrap();
            }
            self.send(id, to, message);
        }
        self.step(id, Input::Persisted(token), output);
    }

    fn snapshot(&mut self, link: &str, output: &mut String) {
        let (from, to) = ends(link);
        let index = self.replicas[&from].status().commit;
        let configuration = self.replicas[&from].configuration_at(index).unwrap().clone();
        let mark = SnapshotMark { slot: index, configuration };
        let voters = Configuration::new(self.voters.clone());
        let term = self.stored_term(from, index);
        let disk = self.disks.get_mut(&to).unwrap();
        disk.recovered.get_or_insert_with(|| Stored::new(voters)).install(mark.clone(), term);
        self.step_with(to, Input::SnapshotInstalled(mark), Terms::Snapshot(term), output);
        self.step(from, Input::SnapshotEnded { to }, output);
    }

    fn fetch_log(&mut self, link: &str, first: &str, last: &str, output: &mut String) {
        let (from, to) = ends(link);
        let first = LogIndex(first.parse().unwrap());
        let last = LogIndex(last.parse().unwrap());
        let disk = &self.disks[&from].recovered.as_ref().unwrap().recovered;
        let read = disk.entries.iter().filter(|entry| first <= entry.slot && entry.slot <= last);
        let payloads = read.map(|entry| entry.payload.clone()).collect();
        let terms = Terms::Entries { previous: 0, term: self.stored_term(from, first) };
        self.step_with(
            from,
            Input::LogFetched { to, after: first.previous(), payloads },
            terms,
            output,
        );
    }

    fn stored_term(&self, id: ReplicaId, index: LogIndex) -> u64 {
        let entries = &self.disks[&id].recovered.as_ref().unwrap().recovered.entries;
        term_of(entries.iter().find(|entry| entry.slot == index).unwrap().ballot)
    }

    /// Completes all writes and delivers all messages until nothing is pending.
    fn settle(&mut self, output: &mut String) {
        self.quiet = true;
        loop {
            let busy = |(&id, disk): (&ReplicaId, &Disk)| (!disk.queue.is_empty()).then_some(id);
            if let Some(id) = self.disks.iter().find_map(busy) {
                self.persist(id, output);
                continue;
            }
            let moving = self.links.iter_mut().filter(|(link, _)| !self.on_hold.contains(link));
            let full = { moving }.find(|(_, queue)| !queue.is_empty());
            let Some((&(from, to), queue)) = full else { break };
            let message = queue.pop_front().unwrap();
            self.step_with(to, Input::Receive { from, message: message.0 }, message.1, output);
        }
        self.quiet = false;
    }

    /// Runs an election and one heartbeat round, and prints only the replica's resulting role.
    fn elect(&mut self, id: ReplicaId, output: &mut String) {
        let mut discarded = String::new();
        let timeout = Timing::default().election_max.0;
        for wait in [timeout, timeout, 50_000] {
            if wait != timeout || self.replicas[&id].status().role != Role::Leader {
                self.now += wait;
                self.quiet = true;
                self.step(id, Input::Tick, &mut discarded);
                self.settle(&mut discarded);
            }
        }
        let role = show_role(self.replicas[&id].status().role);
        writeln!(output, "{} is {role} in {}", id.0, show_ballot(&self.replicas[&id])).unwrap();
    }

    fn pass_ten_milliseconds(&mut self, output: &mut String) {
        self.now += 10_000;
        for id in self.replicas.keys().copied().collect::<Vec<ReplicaId>>() {
            self.quiet = true;
            self.step(id, Input::Tick, output);
            self.settle(output);
        }
    }

    fn send(&mut self, from: ReplicaId, to: ReplicaId, message: Packet) {
        let is_connected = !self.partitioned.contains(&(from, to));
        if is_connected && !self.isolated.contains(&from) && !self.isolated.contains(&to) {
            self.links.entry((from, to)).or_default().push_back(message);
        }
    }

    fn state(&self, output: &mut String) {
        for (id, replica) in &self.replicas {
            let status = replica.status();
            let indexes = (status.first.0..=status.last.0).map(LogIndex);
            let log: Vec<String> = indexes
                .map(|index| replica.entry(index).map_or("hole".into(), show_entry))
                .collect();
            let role = show_role(status.role);
            let commit = status.commit.0;
            let log = log.join(", ");
            writeln!(output, "{}: {role}, commit={commit}, log [{log}]", id.0).unwrap();
        }
    }
}

fn id(word: &str) -> ReplicaId {
    ReplicaId(word.parse().unwrap())
}

fn ids(words: &[&str]) -> Vec<ReplicaId> {
    words.iter().map(|word| id(word)).collect()
}

fn ends(link: &str) -> (ReplicaId, ReplicaId) {
    let (from, to) = link.split_once("->").expect("from->to");
    (id(from), id(to))
}
