use alloc::vec::Vec;

use super::*;
use crate::placement::catalog::VERSION_HOMES;
use crate::placement::tests::nodes;

/// Three nodes, of which the third is the master, and a `default` of one shard.
struct Model {
    map: PlacementMap,
    observed: Observed,
    traffic: Traffic,
    now_us: u64,
    is_large: bool,
    /// Each home so far.
    homes: Vec<u64>,
}

impl Model {
    fn new() -> Model {
        let map = PlacementMap::initial(nodes(3), 1).unwrap().starting_at(VERSION_HOMES).unwrap();
        let members = map.nodes().iter().map(|node| (node.replica, MemberState::Ready)).collect();
        let observed = Observed { members, ..Observed::default() };
        let traffic = Traffic::default();
        Model { map, observed, traffic, now_us: 0, is_large: false, homes: Vec::new() }
    }

    fn run(&mut self, seconds: u64, rates: [u32; 3]) -> &mut Model {
        let loads = Vec::from_iter((1..).zip(rates).map(|(member, requests_per_s)| Load {
            member: ReplicaId(member),
            keyspace: DEFAULT_ID,
            requests_per_s,
            is_large: self.is_large,
        }));
        for _ in 0..2 * seconds {
            self.now_us += 500_000;
            let master = Some(ReplicaId(3));
            self.traffic.update(&self.map, self.now_us, &loads, master, &mut self.observed);
            self.homes.extend(self.observed.homes.get(&DEFAULT_ID).map(|home| home.server.0));
            self.homes.dedup();
        }
        self
    }

    fn deserves_copy(&self) -> bool {
        self.observed.homes[&DEFAULT_ID].deserves_copy
    }
}

#[test]
fn an_idle_keyspace_goes_to_the_master_and_then_to_its_first_clients() {
    let mut model = Model::new();
    assert_eq!(model.run(6, [9, 0, 0]).homes, [3]);
    assert!(!model.deserves_copy());
    assert_eq!(model.run(4, [700, 300, 0]).homes, [3]);
    assert_eq!(model.run(1, [700, 300, 0]).homes, [3, 1]);
    assert!(model.deserves_copy());
}

#[test]
fn spread_and_alternating_traffic_moves_nothing() {
    assert_eq!(Model::new().run(600, [500, 300, 0]).homes, []);
    for seconds in [1, 4, 10, 35] {
        let mut model = Model::new();
        model.run(60, [100, 0, 0]);
        for _ in 0..20 {
            model.run(seconds, [0, 100, 0]).run(seconds, [100, 0, 0]);
        }
        assert_eq!(model.homes, [1], "every {seconds} s");
    }
}

#[test]
fn a_home_moves_at_most_once_a_minute() {
    let mut model = Model::new();
    assert_eq!(model.run(6, [100, 0, 0]).run(58, [0, 100_000, 0]).homes, [1]);
    assert_eq!(model.run(2, [0, 100_000, 0]).homes, [1, 2]);
}

#[test]
fn bursts_keep_their_home_until_they_end_for_the_delay() {
    let mut model = Model::new();
    for _ in 0..5 {
        model.run(3, [100, 0, 0]).run(290, [0, 0, 0]);
    }
    assert_eq!(model.homes, [1]);
    assert_eq!(model.run(10, [0, 0, 0]).homes, [1, 3]);
}

#[test]
fn the_home_follows_the_clients_of_a_failed_server_at_once() {
    let mut model = Model::new();
    model.run(30, [100, 0, 0]).observed.members.insert(ReplicaId(1), MemberState::Down);
    assert_eq!(model.run(5, [100, 100, 0]).homes, [1, 2]);
}

#[test]
fn a_large_copy_waits_for_the_delay() {
    let mut model = Model { is_large: true, ..Model::new() };
    assert!(!model.run(295, [100, 0, 0]).deserves_copy());
    assert!(model.run(10, [100, 0, 0]).deserves_copy());
}
