use super::MemberState::{Down, Full, Lost, Ready, Stalled};
use super::view::DEFAULT_ID;
use super::*;
use crate::placement::catalog::{
    self, Change, KeyspaceOptions, Leaders, Mode, Primary, Rebalancing,
};
use crate::placement::plan;
use crate::placement::planner::tests::{
    apply, assert_is_separated, cluster, create, drain, totals,
};
use crate::scramble::scramble;

/// A cluster whose moves end when the test says so.
struct Model {
    map: PlacementMap,
    observed: Observed,
    scheduler: Scheduler,
}

impl Model {
    fn new(count: u64) -> Model {
        Model::of(cluster(count, |it| (it, 0, 1)))
    }

    fn of(mut map: PlacementMap) -> Model {
        create(&mut map, "orders", Mode::Paxos);
        create(&mut map, "carts", Mode::MultiMaster);
        let members = map.nodes().iter().map(|node| (node.replica, Ready)).collect();
        let observed = Observed { members, is_stable: true, ..Observed::default() };
        let mut model = Model { map, observed, scheduler: Scheduler::default() };
        model.run();
        model
    }

    fn set(&mut self, nodes: &[u64], state: MemberState) -> &mut Model {
        self.observed.members.extend(nodes.iter().map(|node| (ReplicaId(*node), state)));
        self
    }

    fn configure(&mut self, change: impl Fn(&mut Rebalancing)) {
        let mut settings = self.map.catalog().rebalancing().clone();
        change(&mut settings);
        apply(&mut self.map, Change::SetRebalancing(settings)).unwrap();
        assert_eq!(PlacementMap::decode(&self.map.encode()).as_ref(), Ok(&self.map));
    }

    fn step(&mut self) -> Step {
        let step = self.scheduler.step(&self.map, &self.observed);
        for (id, replicas) in step.moves.clone() {
            match id.keyspace {
                DEFAULT_ID => self.map.shards[usize::from(id.shard)].voters = replicas,
                _ => apply(&mut self.map, Change::SetReplicas([(id, replicas)].into())).unwrap(),
            }
        }
        step.leaders.iter().for_each(|it| self.observed.groups.get_mut(&it.0).unwrap().0 = it.1);
        apply(&mut self.map, Change::PreferPrimaries(step.primaries.clone())).unwrap();
        step
    }

    /// Returns the number of copies made.
    fn finish_moves(&mut self) -> usize {
        let map = self.map.clone();
        let observed = self.observed.clone();
        let mut count = 0;
        for ShardView { id, mode, replicas, holders, leader, is_moving, .. } in
            View::new(&map, &observed).shards
        {
            count += replicas.voters.iter().filter(|it| !holders.contains(it)).count();
            let node = leader.filter(|it| replicas.contains(*it)).unwrap_or(replicas.voters[0]);
            let mut in_sync = replicas.clone();
            in_sync.voters.retain(|it| *it != node);
            let primary =
                Primary { node, run_id: 1, epoch: map.epoch(), inherited_epoch: 0, in_sync };
            match mode {
                Mode::Paxos => _ = self.observed.groups.insert(id, (node, replicas.clone())),
                _ if !is_moving => (),
                Mode::MultiMaster => {
                    apply(&mut self.map, Change::FinishMoves([id].into())).unwrap()
                }
                _ => apply(&mut self.map, Change::SetPrimaries([(id, primary)].into())).unwrap(),
            }
        }
        count
    }

    /// Runs until nothing changes, and returns the number of copies made.
    fn run(&mut self) -> usize {
        self.finish_moves();
        let mut count = 0;
        for _ in 0..200 {
            let step = self.step();
            if step.moves.is_empty() && step.leaders.is_empty() && step.primaries.is_empty() {
                return count;
            }
            count += self.finish_moves();
        }
        panic!("the rebalancer does not end");
    }

    /// Creates a keyspace whose clients are on a node.
    fn create_at(&mut self, node: u64, mode: Mode, shard_count: u16) -> KeyspaceId {
        apply(&mut self.map, Change::RaiseVersion(catalog::VERSION_HOMES)).unwrap();
        let leaders = (1 < shard_count).then_some(Leaders::Home);
        let options = KeyspaceOptions { shards: Some(shard_count), leaders, ..Default::default() };
        let name = alloc::format!("homed-{}", self.map.epoch());
        let entry = catalog::plan::create(&self.map, &name, mode, &options).unwrap();
        let id = entry.id;
        apply(&mut self.map, Change::Create(entry)).unwrap();

        let home = Home { server: ReplicaId(node), has_clients: true, deserves_copy: true };
        self.observed.homes.insert(id, home);
        id
    }

    fn leaders(&self, keyspace: KeyspaceId) -> BTreeSet<u64> {
        let shards = View::new(&self.map, &self.observed).shards.into_iter();
        shards.filter(|it| it.id.keyspace == keyspace).map(|it| it.leader.unwrap().0).collect()
    }

    fn leader_counts(&self, keyspace: usize) -> Vec<usize> {
        let view = View::new(&self.map, &self.observed);
        let shards = view.keyspaces().nth(keyspace).unwrap();
        view.members()
            .map(|node| shards.iter().filter(|it| it.leader == Some(node)).count())
            .collect()
    }
}

#[test]
fn a_loss_and_a_return_each_copy_little_more_than_one_share() {
    for count in [4, 5, 8, 14, 32] {
        let mut model = Model::new(count);
        let share = totals(&model.map)[0] as usize;
        assert_eq!(model.set(&[1], Down).run(), 0);
        for (state, running) in [(Lost, count - 1), (Ready, count)] {
            let copies = model.set(&[1], state).run();
            assert!(
                (share - 1..=share * 13 / 10).contains(&copies),
                "{count}: {copies} of {share}"
            );
            let totals = totals(&model.map);
            assert_eq!(totals[0] == 0, state == Lost);
            assert_eq!(totals.iter().max(), Some(&totals.iter().sum::<u64>().div_ceil(running)));
            assert_eq!(model.step(), Step::default());
        }
        for (keyspace, shards) in [(0, 64_usize), (1, 32)] {
            let most = model.leader_counts(keyspace).into_iter().max();
            assert_eq!(most, Some(shards.div_ceil(count as usize)));
        }
    }
}

#[test]
fn any_layout_ends_separated_and_a_new_leader_agrees() {
    for seed in 0..20 {
        let below = |stream: u64, bound: u64| scramble(seed << 16 | stream) % bound;
        let profile = |it| (below(100 + it, 4), below(200 + it, 3), 1 + below(300 + it, 3) as u32);
        let mut model = Model::of(cluster(5 + below(1, 12), profile));
        model.set(&[1], Lost).run();
        model.set(&[1], Ready).run();
        assert_is_separated(&model.map, seed);
        assert_eq!(Scheduler::default().step(&model.map, &model.observed), Step::default());
    }
}

#[test]
fn leaders_follow_the_weights() {
    let model = Model::of(cluster(3, |it| (it, 0, if it == 0 { 2 } else { 1 })));
    assert_eq!(model.leader_counts(0), [32, 16, 16]);
}

#[test]
fn unfinished_moves_count_against_the_limit() {
    let mut model = Model::new(6);
    for state in [Lost, Ready] {
        assert_eq!(model.set(&[1], state).step().moves.len(), 4);
        let step = model.step();
        assert_eq!((step.moves.len(), step.moving), (0, 4));
        model.run();
    }
}

#[test]
fn only_repairs_begin_while_the_members_change() {
    let mut model = Model::new(6);
    model.observed.is_stable = false;
    assert_ne!(model.set(&[1], Lost).run(), 0);
    assert_eq!(model.set(&[1], Ready).run(), 0);
}

#[test]
fn nothing_moves_while_more_than_a_third_is_down() {
    let mut model = Model::new(9);
    assert_eq!(model.set(&[1, 2, 3], Lost).set(&[4], Down).run(), 0);
    assert!(model.step().has_too_many_down);
    assert_ne!(model.set(&[4], Ready).run(), 0);
}

#[test]
fn a_shard_that_cannot_be_read_keeps_its_replicas() {
    let mut model = Model::new(6);
    let lost = |it: &Configuration| it.voters.iter().filter(|node| node.0 <= 2).count();
    let is_unreadable = |it: &&Configuration| it.voters.len() == 3 && lost(it) == 2;
    let before = Vec::from_iter(model.map.replica_sets().filter(is_unreadable).cloned());
    model.set(&[1, 2], Lost).run();
    assert!(model.map.replica_sets().filter(|it| lost(it) != 0).eq(&before));
    assert!(model.step().unreadable == before.len() && !before.is_empty());
}

#[test]
fn a_full_node_gets_nothing_and_a_stalled_copy_goes_elsewhere() {
    let mut model = Model::new(6);
    model.set(&[1], Lost).run();
    assert_eq!(model.set(&[1], Full).run(), 0);
    assert_ne!(model.step().unplaced, 0);
    model.set(&[1], Ready).step();
    assert_eq!(totals(&model.map)[0], 4);
    model.set(&[1], Stalled).step();
    assert_eq!(totals(&model.map)[0], 0);
}

#[test]
fn a_drained_node_gets_replicas_only_from_a_drain_without_another_target() {
    let mut model = Model::new(4);
    model.configure(|it| it.excluded.extend(["node-1".into()]));
    drain(&mut model.map, ReplicaId(1));
    create(&mut model.map, "later", Mode::Paxos);
    let options = KeyspaceOptions { replicas: Some(3), ..KeyspaceOptions::default() };
    let shared = catalog::plan::alter(&model.map, &model.map.catalog().keyspaces()[0], &options);
    apply(&mut model.map, Change::Alter(shared.unwrap())).unwrap();
    model.set(&[2], Lost).run();
    assert_eq!(totals(&model.map)[0], 0);
    assert_eq!(plan::drain(&model.map, ReplicaId(2), |_| true).unwrap().votes_moved, 64);
}

#[test]
fn pins_hold_against_balancing_but_not_against_a_loss() {
    let mut model = Model::new(5);
    model.configure(|it| it.pinned_shards.extend(0..64));
    model.set(&[1], Lost).run();
    model.set(&[1], Ready).run();
    assert!(model.map.shards().iter().all(|it| !it.voters.contains(ReplicaId(1))));

    let mut model = Model::new(3);
    model.configure(|it| it.pinned_leaders.extend((0..40).map(|shard| (shard, ReplicaId(1)))));
    model.observed.groups.values_mut().for_each(|group| group.0 = ReplicaId(1));
    model.run();
    assert_eq!(model.leader_counts(0), [40, 12, 12]);
}

#[test]
fn a_member_that_lacks_a_link_gets_replicas_but_no_leaders() {
    let mut model = Model::new(5);
    model.set(&[5], Lost).run();
    model.observed.partly_connected.push(ReplicaId(5));
    assert_ne!(model.set(&[5], Ready).run(), 0);
    assert_eq!(model.leader_counts(0)[4], 0);
}

#[test]
fn a_silent_zone_keeps_only_the_replicas_that_can_serve_it() {
    let mut map = cluster(6, |it| (it % 3, it, 1));
    let options = KeyspaceOptions {
        consistency: Some(catalog::Consistency::One),
        ..KeyspaceOptions::default()
    };
    let entry = catalog::plan::create(&map, "sites", Mode::MultiMaster, &options).unwrap();
    let shard_count = entry.shards.len();
    apply(&mut map, Change::Create(entry)).unwrap();
    let mut model = Model::of(map);
    model.set(&[1], Lost).run();
    assert_eq!(totals(&model.map)[0], 0, "the other node of the zone takes over");
    model.set(&[4], Lost).run();
    assert_eq!(totals(&model.map)[3], shard_count as u64);
    assert_eq!(model.step().kept_in_zone, shard_count);
}

#[test]
fn leaders_and_the_copies_of_caches_go_home_and_stay_there() {
    let kinds = [(3, Mode::Raft), (3, Mode::PrimaryReplica), (6, Mode::PrimaryReplica)];
    for ((count, mode), shard_count) in kinds.into_iter().flat_map(|it| [(it, 1), (it, 8)]) {
        let mut model = Model::new(count);
        let all = Vec::from_iter((0..6).map(|_| model.create_at(2, mode, shard_count)));
        model.run();
        assert!(all.iter().all(|id| model.leaders(*id) == [2].into()), "{count}, {mode}");

        model.observed.homes.clear();
        assert_eq!(Scheduler::default().step(&model.map, &model.observed), Step::default());
        assert_eq!(
            model.leader_counts(0).into_iter().max(),
            Some(64_usize.div_ceil(count as usize))
        );
    }
}

#[test]
fn a_leader_goes_home_while_a_member_is_down() {
    for node in [1, 2] {
        let mut model = Model::new(3);
        let id = model.create_at(node, Mode::Paxos, 1);
        model.set(&[3], Down).run();
        assert_eq!(model.leaders(id), [node].into());
    }
}

#[test]
fn leaders_gather_without_a_known_home() {
    let mut model = Model::new(3);
    model.create_at(1, Mode::PrimaryReplica, 9);
    model.create_at(1, Mode::Paxos, 9);
    model.observed.homes.clear();
    model.run();

    // Each node has a copy of six shards of the cache.
    let most = [4, 5].map(|keyspace| model.leader_counts(keyspace).into_iter().max());
    assert_eq!(most, [Some(6), Some(9)]);
}

#[test]
fn a_copy_goes_home_only_within_its_zone() {
    for node in 1..=4 {
        let mut model = Model::of(cluster(4, |it| (it % 2, it, 1)));
        let id = model.create_at(node, Mode::PrimaryReplica, 4);
        model.run();
        assert_eq!(model.leaders(id), [node].into());
        assert_is_separated(&model.map, node);
    }
}

#[test]
fn no_cache_moves_for_a_drained_home_or_under_a_subscriber() {
    for is_drained in [true, false] {
        let mut model = Model::new(4);
        model.configure(|it| it.excluded.extend(is_drained.then(|| "node-1".into())));
        model.observed.has_event_subscribers = !is_drained;
        let all = Vec::from_iter((0..4).map(|_| model.create_at(1, Mode::PrimaryReplica, 1)));
        model.run();
        let at_home = all.iter().filter(|id| model.leaders(**id) == [1].into());
        assert!(at_home.count() <= if is_drained { 0 } else { 2 });
    }
}

fn model_with_automatic_cache(node_count: u64) -> (Model, KeyspaceId) {
    let mut model = Model::new(node_count);
    apply(&mut model.map, Change::RaiseVersion(catalog::VERSION_RESHARDING)).unwrap();
    let options = KeyspaceOptions { shards: Some(catalog::SHARDS_AUTO), ..Default::default() };
    let entry = catalog::plan::create(&model.map, "auto", Mode::PrimaryReplica, &options).unwrap();
    let id = entry.id;
    apply(&mut model.map, Change::Create(entry)).unwrap();
    model.run();
    (model, id)
}

#[test]
fn a_cache_starts_with_one_shard_on_three_servers_and_is_spread_on_more() {
    for (node_count, shard_count) in [(1, 1), (3, 1), (4, 32)] {
        let (mut model, id) = model_with_automatic_cache(node_count);
        assert_eq!(model.map.catalog().get(id).unwrap().shards.len(), shard_count);
        assert_eq!(model.step().split, None);

        model.observed.redirects = true;
        let target = model.step().split.and_then(|entry| entry.resharding.target);
        assert_eq!(target, (shard_count == 1).then_some(32));
    }
}

#[test]
fn a_full_cache_splits_only_if_another_node_has_room_and_nobody_subscribes() {
    let (mut model, id) = model_with_automatic_cache(3);
    let replicas = model.map.catalog().get(id).unwrap().shards[0].replicas.clone();
    let other = (1..=3).map(ReplicaId).find(|node| !replicas.contains(*node)).unwrap();
    model.observed.memory.nearly_full.insert((id, replicas.voters[0]));

    model.observed.memory.without_room.insert(other);
    assert_eq!(model.step().unsplit, [(id, SplitObstacle::NoRoom)]);
    model.observed.memory.without_room.clear();
    model.observed.has_event_subscribers = true;
    assert_eq!(model.step().unsplit, [(id, SplitObstacle::Subscribers)]);
    model.observed.has_event_subscribers = false;

    let resharding = model.step().split.unwrap().resharding;
    assert_eq!((resharding.target, resharding.cause), (Some(3), Some(catalog::SplitCause::Memory)));

    let options = KeyspaceOptions { shards: Some(1), ..Default::default() };
    let fixed = catalog::plan::alter(&model.map, model.map.catalog().get(id).unwrap(), &options);
    apply(&mut model.map, Change::Alter(fixed.unwrap())).unwrap();
    assert_eq!(model.step().unsplit, [(id, SplitObstacle::FixedCount)]);
}
