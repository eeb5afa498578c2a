//! A seeded model test of primary-replica replication. Each shard is one register, and the
//! placement map is a single value that nodes learn late and forget when they restart.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::consensus::{Configuration, Micros, ReplicaId};
use evenkeel_core::paxos::timing::Timing;
use evenkeel_core::placement::catalog::{
    CatalogCommand, Change, KeyspaceId, Primary, ShardId, VERSION_SUPPORTED,
};
use evenkeel_core::placement::{NodeInfo, PlacementMap};
use evenkeel_core::primary_replica::{Ack, Batch, Effect, Heartbeat, Input, Process, Replicator};

const STEP_US: u64 = 10_000;
const STEPS_PER_TICK: u64 = 5;
const STEPS_PER_SECOND: u64 = 100;
/// The shards that get reads and writes.
const USED_SHARD_COUNT: u64 = 6;

#[derive(Clone)]
enum Entry {
    Refill(ShardId, u64),
    Put(ShardId, u64),
}

#[derive(Clone)]
enum Event {
    Heartbeat(usize, Heartbeat),
    Batch(usize, Batch, Vec<Entry>),
    Ack(usize, Ack),
    Commit(CatalogCommand),
}

struct Node {
    process: Process,
    core: Replicator,
    values: BTreeMap<ShardId, u64>,
    unsent: BTreeMap<ReplicaId, Vec<Entry>>,
    /// The shard, round and value of each unacknowledged write.
    uncommitted: Vec<(ShardId, u64, u64)>,
    is_confirmed: bool,
}

struct Model {
    random: u64,
    step: u64,
    map: PlacementMap,
    initial_map: PlacementMap,
    nodes: Vec<Node>,
    /// The step at which each event is due, and its receiver.
    events: Vec<(u64, usize, Event)>,
    blocked: BTreeSet<(usize, usize)>,
    paused: Option<usize>,
    has_faults: bool,
    /// Values increase, so a read must not return less than the last acknowledged one.
    last_value: u64,
    acknowledged: BTreeMap<ShardId, u64>,
}

fn shard(number: u64) -> ShardId {
    ShardId { keyspace: KeyspaceId(1), shard: number as u16 }
}

impl Model {
    fn change(&mut self, change: Change) {
        self.map.apply_to_catalog(&CatalogCommand { at_epoch: self.map.epoch(), change }).unwrap();
    }

    fn set_voters(&mut self, indexes: impl IntoIterator<Item = u64>) {
        self.change(Change::SetVoters(Configuration::new(
            indexes.into_iter().map(|it| ReplicaId(it + 1)).collect(),
        )));
    }

    fn isolate(&mut self, node: usize) {
        let others = (0..self.nodes.len()).filter(|it| *it != node);
        self.blocked.extend(others.flat_map(|it| [(node, it), (it, node)]));
    }

    fn new(seed: u64, node_count: u64) -> Model {
        let address = "127.0.0.1:1".parse().unwrap();
        let info = |id| NodeInfo {
            replica: ReplicaId(id),
            name: format!("n{id}"),
            peer_address: address,
            client_address: address,
        };
        let map = PlacementMap::initial((0..node_count).map(|it| info(it + 1)).collect(), 1);
        let map = map.unwrap().with_shared_keyspace().unwrap();
        let mut model = Model {
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            step: 0,
            initial_map: map.clone(),
            map,
            nodes: Vec::new(),
            events: Vec::new(),
            blocked: BTreeSet::new(),
            paused: None,
            has_faults: false,
            last_value: 0,
            acknowledged: BTreeMap::new(),
        };
        model.nodes = (0..node_count as usize).map(|index| model.new_node(index)).collect();
        model.change(Change::RaiseVersion(VERSION_SUPPORTED));
        model
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 16) % bound
    }

    /// Clocks run fast or slow by the most that `Timing` allows.
    fn now(&self, index: usize) -> Micros {
        let true_us = self.step * STEP_US;
        let drift_us = true_us * u64::from(Timing::default().drift_ppm) / 1_000_000;
        Micros(if index.is_multiple_of(2) { true_us + drift_us } else { true_us - drift_us })
    }

    fn new_node(&mut self, index: usize) -> Node {
        let process =
            Process { node: ReplicaId(index as u64 + 1), run_id: 1 + self.below(1 << 40) };
        let core = Replicator::new(process, Timing::default(), &self.initial_map, self.now(index));
        let values = BTreeMap::new();
        let unsent = BTreeMap::new();
        Node { process, core, values, unsent, uncommitted: Vec::new(), is_confirmed: false }
    }

    fn restart(&mut self, index: usize) {
        self.nodes[index] = self.new_node(index);
        // The transport delivers nothing of a process after a message of the next one.
        self.events.retain(|(_, to, event)| match event {
            Event::Heartbeat(from, _) | Event::Batch(from, ..) | Event::Ack(from, _) => {
                *from != index
            }
            Event::Commit(_) => *to != index,
        });
    }

    fn send(&mut self, from: usize, to: ReplicaId, event: Event) {
        let to = to.0 as usize - 1;
        let copy_count = match self.below(300) {
            _ if self.blocked.contains(&(from, to)) => 0,
            0 if self.has_faults => 0,
            1..5 if self.has_faults => 2,
            _ => 1,
        };
        for copy in 0..copy_count {
            let delay = if copy == 0 { 1 } else { 1 + self.below(50) };
            self.events.push((self.step + delay, to, event.clone()));
        }
    }

    /// Returns whether a batch must be applied.
    fn input(&mut self, index: usize, input: Input<'_>) -> bool {
        let now = self.now(index);
        let mut effects = Vec::new();
        self.nodes[index].core.step(now, input, &mut effects);
        let must_apply = effects.contains(&Effect::Apply);
        let mut refilled = Vec::new();
        for effect in effects {
            let node = &mut self.nodes[index];
            match effect {
                Effect::Heartbeat(to, it) => self.send(index, to, Event::Heartbeat(index, it)),
                Effect::Ack(to, ack) => self.send(index, to, Event::Ack(index, ack)),
                Effect::Batch(to, batch) => {
                    let entries = node.unsent.remove(&to).unwrap_or_default();
                    self.send(index, to, Event::Batch(index, batch, entries));
                }
                Effect::Apply => (),
                Effect::CloseStream(to) => _ = node.unsent.remove(&to),
                Effect::Refill(id, to, epoch) => {
                    let copy = node.values.get(&id).map(|value| Entry::Put(id, *value));
                    let entries = [Entry::Refill(id, epoch)].into_iter().chain(copy);
                    node.unsent.entry(to).or_default().extend(entries);
                    refilled.push(Input::Refilled(id, to));
                }
                Effect::Discard(id) => _ = node.values.remove(&id),
                Effect::Committed(id, round) => self.acknowledge(index, id, round),
                Effect::Deposed(id) => node.uncommitted.retain(|write| write.0 != id),
                Effect::Propose(command) => {
                    let due = self.step + 1 + self.below(5);
                    self.events.push((due, index, Event::Commit(command)));
                }
            }
        }
        refilled.into_iter().for_each(|input| _ = self.input(index, input));
        must_apply
    }

    fn acknowledge(&mut self, index: usize, id: ShardId, round: u64) {
        let writes = &mut self.nodes[index].uncommitted;
        for (_, _, value) in writes.extract_if(.., |write| write.0 == id && write.1 <= round) {
            let latest = self.acknowledged.entry(id).or_default();
            *latest = value.max(*latest);
        }
    }

    fn deliver(&mut self, to: usize, event: Event) {
        let id = |index: usize| ReplicaId(index as u64 + 1);
        match event {
            Event::Heartbeat(from, it) => _ = self.input(to, Input::Heartbeat(id(from), it)),
            Event::Ack(from, ack) => _ = self.input(to, Input::Ack(id(from), ack)),
            Event::Batch(from, batch, entries) => {
                let is_next = self.input(to, Input::Batch(id(from), batch));
                let from = Process { node: id(from), run_id: batch.sender };
                for entry in entries.into_iter().filter(|_| is_next) {
                    match entry {
                        Entry::Refill(id, epoch) => {
                            _ = self.input(to, Input::Refill(from, id, epoch))
                        }
                        Entry::Put(id, value) if self.nodes[to].core.follows(id, from) => {
                            self.nodes[to].values.insert(id, value);
                        }
                        Entry::Put(id, _) => _ = self.input(to, Input::Unexpected(from, id)),
                    }
                }
            }
            Event::Commit(command) => {
                let is_current = command.at_epoch == self.map.epoch();
                let has_quorum = self.has_quorum(to);
                if has_quorum {
                    assert_eq!(self.map.apply_to_catalog(&command).is_ok(), is_current);
                }
                let is_known = has_quorum && !(self.has_faults && self.below(10) == 0);
                self.input(to, Input::ProposalEnded(is_known.then_some(self.map.epoch())));
            }
        }
    }

    fn has_quorum(&self, index: usize) -> bool {
        let is_linked = |other: &usize| {
            !self.blocked.contains(&(index, *other)) && !self.blocked.contains(&(*other, index))
        };
        self.nodes.len() / 2 < (0..self.nodes.len()).filter(is_linked).count()
    }

    fn inject_fault(&mut self) {
        let count = self.nodes.len();
        let [node, other] = [0; 2].map(|_| self.below(count as u64) as usize);
        match self.below(8) {
            0 => self.restart(node),
            1 => self.paused = Some(node),
            2 => self.isolate(node),
            3 if node != other => _ = self.blocked.insert((node, other)),
            _ => (self.blocked, self.paused) = (BTreeSet::new(), None),
        }
    }

    /// Checks every node that serves a shard, and sometimes writes to it.
    fn use_shard(&mut self, id: ShardId) {
        let serves = |it: &usize| self.nodes[*it].core.serving(id, self.now(*it)).is_some();
        let serving: Vec<usize> = (0..self.nodes.len()).filter(serves).collect();
        assert!(serving.len() <= 1, "nodes {serving:?} both serve {id:?}");
        let Some(&index) = serving.first().filter(|it| Some(**it) != self.paused) else { return };
        let value = self.nodes[index].values.get(&id);
        let latest = self.acknowledged.get(&id);
        assert!(value.is_none() || latest <= value, "{value:?} after {latest:?} in {id:?}");
        let now = self.now(index);
        let accepts_writes = self.nodes[index].core.serving(id, now).unwrap().accepts_writes;
        if !self.has_faults || !accepts_writes || self.below(20) != 0 {
            return;
        }
        self.write(index, id);
    }

    fn write(&mut self, index: usize, id: ShardId) {
        self.last_value += 1;
        let node = &mut self.nodes[index];
        node.values.insert(id, self.last_value);
        for to in node.core.followers(id) {
            node.unsent.entry(to).or_default().push(Entry::Put(id, self.last_value));
        }
        node.uncommitted.push((id, node.core.round(), self.last_value));
        self.input(index, Input::Wrote(id));
        let committed = self.nodes[index].core.serving(id, self.now(index)).unwrap().committed;
        self.acknowledge(index, id, committed);
    }

    fn run(&mut self, step_count: u64) {
        for _ in 0..step_count {
            self.step += 1;
            if self.has_faults && self.below(40) == 0 {
                self.inject_fault();
            }
            let step = self.step;
            let paused = self.paused;
            let is_due = |it: &mut (u64, usize, Event)| it.0 <= step && Some(it.1) != paused;
            let due: Vec<_> = self.events.extract_if(.., is_due).collect();
            due.into_iter().for_each(|(_, to, event)| self.deliver(to, event));
            (0..USED_SHARD_COUNT).for_each(|number| self.use_shard(shard(number)));
            (0..self.nodes.len()).filter(|it| Some(*it) != paused).for_each(|it| self.poll(it));
        }
    }

    fn poll(&mut self, index: usize) {
        let node = &self.nodes[index];
        let is_behind = !node.is_confirmed || node.core.map().epoch() < self.map.epoch();
        if is_behind && self.has_quorum(index) && (!self.has_faults || self.below(4) == 0) {
            self.input(index, Input::Map(&self.map.clone()));
            if !std::mem::replace(&mut self.nodes[index].is_confirmed, true) {
                self.input(index, Input::MapConfirmed);
            }
        }
        let is_tick = (self.step + index as u64).is_multiple_of(STEPS_PER_TICK);
        self.input(index, if is_tick { Input::Tick } else { Input::Flush });
    }

    fn server(&self, id: ShardId) -> Option<usize> {
        (0..self.nodes.len()).find(|it| self.nodes[*it].core.serving(id, self.now(*it)).is_some())
    }

    fn write_all(&mut self) {
        for id in (0..USED_SHARD_COUNT).map(shard) {
            self.write(self.server(id).unwrap(), id);
        }
        self.run(5);
    }

    fn assert_all_values_are_served(&self) {
        for id in (0..USED_SHARD_COUNT).map(shard) {
            let value = self.server(id).and_then(|index| self.nodes[index].values.get(&id));
            assert_eq!(value, Some(&self.acknowledged[&id]), "{id:?}");
        }
    }

    /// Checks that every shard has its first primary and a replica in sync.
    fn assert_is_settled(&self) {
        let shards = self.map.catalog().shards().zip(self.initial_map.catalog().shards());
        for ((id, _, now), (_, _, first)) in shards {
            let primary = now.primary.as_ref().unwrap();
            assert_eq!(primary.node, first.primary.as_ref().unwrap().node, "{id:?}");
            assert_eq!(Process::of(primary), self.nodes[self.server(id).unwrap()].process);
            assert_eq!(primary.in_sync.voters.len(), 1, "{id:?}");
        }
    }
}

#[test]
fn no_fault_makes_a_primary_serve_a_replaced_value() {
    let chosen = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    for seed in chosen.map_or(0..60, |seed| seed..seed + 1) {
        println!("replay with: SEED={seed} cargo test -p evenkeel-core primary_replica");
        let mut model = Model::new(seed, 3 + seed % 2 * 2);
        model.has_faults = true;
        model.run(20 * STEPS_PER_SECOND);
        (model.has_faults, model.blocked, model.paused) = (false, BTreeSet::new(), None);
        model.run(4 * STEPS_PER_SECOND);
        model.assert_is_settled();
        let epoch = model.map.epoch();
        model.write_all();
        model.run(STEPS_PER_SECOND);
        assert_eq!(model.map.epoch(), epoch, "a healthy cluster does not change the map");
    }
}

#[test]
fn failover_keeps_the_data_and_takes_less_than_700_ms() {
    let mut model = Model::new(1, 3);
    model.run(2 * STEPS_PER_SECOND);
    model.write_all();
    model.blocked.extend([(0, 1), (0, 2), (1, 0), (2, 0)]);
    model.run(STEPS_PER_SECOND * 7 / 10);
    model.assert_all_values_are_served();
    model.blocked.clear();
    model.restart(0);
    model.run(2 * STEPS_PER_SECOND);
    model.assert_is_settled();
    model.assert_all_values_are_served();
}

#[test]
fn one_broken_link_moves_no_primary() {
    let mut model = Model::new(1, 3);
    model.run(2 * STEPS_PER_SECOND);
    let servers = |model: &Model| (0..32).map(|it| model.server(shard(it))).collect::<Vec<_>>();
    let before = servers(&model);
    model.blocked.extend([(0, 1), (1, 0)]);
    model.run(3 * STEPS_PER_SECOND);
    assert_eq!(servers(&model), before);
}

#[test]
fn a_stopping_node_hands_over_its_shards_before_its_lease_would_end() {
    let mut model = Model::new(1, 3);
    model.run(2 * STEPS_PER_SECOND);
    model.write_all();
    model.input(0, Input::Stop);
    assert!(model.nodes[0].core.is_needed(model.now(0)));
    model.run(STEPS_PER_SECOND * 35 / 100);
    assert!(!model.nodes[0].core.is_needed(model.now(0)));
    assert!((0..32).all(|number| model.server(shard(number)).is_some_and(|index| index != 0)));
    model.assert_all_values_are_served();
}

#[test]
fn a_crash_at_any_step_of_a_handover_loses_nothing() {
    for (victim, delay) in (0..3).flat_map(|victim| (0..25).map(move |delay| (victim, delay))) {
        let mut model = Model::new(1, 3);
        model.run(2 * STEPS_PER_SECOND);
        model.write_all();
        model.isolate(0);
        model.run(STEPS_PER_SECOND);
        model.blocked.clear();
        let has_one_copy = |model: &Model| {
            let mut primaries = model.map.catalog().shards().flat_map(|it| &it.2.primary);
            primaries.any(|primary| primary.in_sync.voters.is_empty())
        };
        while has_one_copy(&model) {
            model.run(1);
        }
        model.run(delay);
        model.restart(victim);
        model.run(2 * STEPS_PER_SECOND);
        model.assert_all_values_are_served();
    }
}

#[test]
fn a_stopping_primary_without_a_replica_moves_its_shards_to_another_node() {
    for (away, delay) in (1..5).flat_map(|away| [(away, 2), (away, STEPS_PER_SECOND)]) {
        let mut model = Model::new(1, 5);
        model.run(2 * STEPS_PER_SECOND);
        model.write_all();
        model.isolate(away);
        model.run(delay);
        model.input(0, Input::Stop);
        model.run(2 * STEPS_PER_SECOND);
        assert!(!model.nodes[0].core.is_needed(model.now(0)));
        model.restart(0);
        model.blocked.clear();
        model.run(3 * STEPS_PER_SECOND);
        model.assert_is_settled();
        model.assert_all_values_are_served();
    }
}

#[test]
fn no_change_of_voters_lets_two_primaries_serve() {
    for seed in 0..12 {
        println!("seed {seed}");
        let mut model = Model::new(seed, 9);
        model.has_faults = true;
        for _ in 0..20 {
            if model.map.grantors().len() == 1 {
                let first = model.below(7);
                model.set_voters(first..first + 3);
            }
            model.run(STEPS_PER_SECOND / 2);
        }
        (model.has_faults, model.blocked, model.paused) = (false, BTreeSet::new(), None);
        model.run(4 * STEPS_PER_SECOND);
        model.assert_is_settled();
        assert_eq!(model.map.grantors().len(), 1);
    }
}

#[test]
fn new_voters_depose_no_primary_while_the_previous_ones_renew_its_lease() {
    let mut model = Model::new(1, 9);
    model.set_voters(0..3);
    model.run(2 * STEPS_PER_SECOND);
    model.write_all();
    model.blocked.extend((0..3).flat_map(|a| (3..9).flat_map(move |b| [(a, b), (b, a)])));
    model.set_voters(6..9);
    model.run(2 * STEPS_PER_SECOND);
    assert_eq!((model.server(shard(0)), model.map.grantors().len()), (Some(1), 2));
    model.blocked.clear();
    model.run(3 * STEPS_PER_SECOND);
    model.assert_is_settled();
    assert_eq!(model.map.grantors().len(), 1);
}

#[test]
fn the_voters_report_the_members_that_are_no_contacts() {
    let mut model = Model::new(1, 20);
    model.set_voters(0..3);
    model.run(3 * STEPS_PER_SECOND);
    let is_indirect = |it: &usize| model.nodes[10].core.is_indirect(model.nodes[*it].process.node);
    let far = (3..20).find(is_indirect).unwrap();
    model.blocked.extend([(0, 19), (19, 0)]);
    (0..20)
        .filter(|it| *it != far)
        .for_each(|it| _ = model.input(it, Input::LocalKeyspacesCleared(1)));
    for is_up in [true, false] {
        model.run(STEPS_PER_SECOND);
        let core = &model.nodes[10].core;
        let now = model.now(10);
        let process = model.nodes[far].process;
        assert!(!core.is_heard(process.node, now));
        assert_eq!(core.is_running(process, now), is_up);
        assert_eq!(core.behind_flush(1, now).is_empty(), !is_up);
        model.isolate(far);
    }
}

#[test]
fn the_loss_of_many_nodes_takes_few_changes_of_the_map() {
    let mut model = Model::new(1, 32);
    model.set_voters(0..3);
    model.run(4 * STEPS_PER_SECOND);
    model.assert_is_settled();
    let epoch = model.map.epoch();
    let lost = (3..32).step_by(2);
    lost.clone().for_each(|node| model.isolate(node));
    // A shard that has lost all copies first waits for their return.
    model.run(6 * STEPS_PER_SECOND);
    let mut listed =
        model.map.catalog().shards().flat_map(|it| &it.2.primary).flat_map(|it| &it.in_sync.voters);
    assert!(listed.all(|it| lost.clone().all(|node| model.nodes[node].process.node != *it)));
    assert!(model.map.epoch() <= epoch + 5, "{} changes", model.map.epoch() - epoch);
}

#[test]
fn a_replica_keeps_its_copy_when_its_earlier_process_is_promoted() {
    let mut model = Model::new(1, 3);
    model.run(2 * STEPS_PER_SECOND);
    let earlier = model.nodes[1].process;
    model.restart(1);
    model.run(2 * STEPS_PER_SECOND);
    model.write_all();

    let shards = model.map.catalog().shards();
    let primaries = shards.filter_map(|(id, _, shard)| Some((id, shard.primary.as_ref()?)));
    let promote = |(id, old): (ShardId, &Primary)| {
        let Process { node, run_id } = earlier;
        let epoch = model.map.epoch() + 1;
        let in_sync = Configuration { voters: Vec::new() };
        (id, Primary { node, run_id, epoch, inherited_epoch: old.epoch, in_sync })
    };
    let changes =
        Vec::from_iter(primaries.filter(|it| it.1.in_sync.contains(earlier.node)).map(promote));
    assert!(changes.iter().any(|(id, _)| u64::from(id.shard) < USED_SHARD_COUNT));
    model.change(Change::SetPrimaries(changes));

    model.run(2 * STEPS_PER_SECOND);
    model.assert_is_settled();
    model.assert_all_values_are_served();
}
