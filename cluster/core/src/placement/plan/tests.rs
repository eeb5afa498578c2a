use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use super::super::NodeInfo;
use super::*;

/// Returns nodes on one host, so that only their counts decide.
fn nodes(count: u64) -> Vec<NodeInfo> {
    let mut nodes = super::super::tests::nodes(count);
    nodes.iter_mut().for_each(|node| node.peer_address.set_ip([127, 0, 0, 1].into()));
    nodes
}

fn map(node_count: u64, shard_count: u16) -> PlacementMap {
    PlacementMap::initial(nodes(node_count), shard_count).unwrap()
}

fn apply(map: &PlacementMap, plan: &Plan) -> PlacementMap {
    let mut changed = map.clone();
    if let Some(command) = plan.command(map) {
        changed.apply(&command).unwrap();
    }
    changed
}

fn replica_counts(map: &PlacementMap) -> Vec<usize> {
    let count = |node| map.shards().iter().filter(|it| it.voters.contains(node)).count();
    map.nodes().iter().map(|node| count(node.replica)).collect()
}

/// Returns the number of replicas that are in `after` but not in `before`.
fn moved(before: &PlacementMap, after: &PlacementMap) -> usize {
    let pairs = before.shards().iter().zip(after.shards());
    let added = pairs.flat_map(|(before, after)| {
        after.voters.voters.iter().filter(|voter| !before.voters.contains(**voter))
    });
    added.count()
}

/// Drains each node of clusters with four to nine nodes. Every shard must keep three voters.
#[test]
fn drain_spreads_replicas_evenly_over_other_nodes() {
    for count in 4..=9 {
        let before = map(count, 256);
        for node in before.nodes() {
            let plan = drain(&before, node.replica, |_| true).unwrap();
            let after = apply(&before, &plan);
            assert!(plan.stuck.is_empty());
            assert!(after.shards().iter().all(|shard| shard.voters.voters.len() == 3));
            assert!(after.shards().iter().all(|shard| !shard.voters.contains(node.replica)));
            assert_eq!(moved(&before, &after), plan.votes_moved);
            assert_eq!(plan.votes_moved, plan.lower_bound, "the plan is minimal");
            let shares =
                replica_counts(&after).into_iter().filter(|replica_counts| *replica_counts > 0);
            let least = shares.clone().min().unwrap();
            let most = shares.max().unwrap();
            let even = 256.0 * 3.0 / (count - 1) as f64;
            assert!(most as f64 <= even * 1.1 && even * 0.9 <= least as f64, "{least} to {most}");
        }
    }
}

#[test]
fn drain_reports_shards_without_destination_as_stuck() {
    let before = map(3, 4);
    let plan = drain(&before, ReplicaId(2), |_| true).unwrap();
    assert_eq!(plan, Plan { stuck: vec![0, 1, 2, 3], ..Plan::default() });
    assert_eq!(plan.command(&before), None);
    // An unreachable node receives no replicas.
    let before = map(4, 16);
    let plan = drain(&before, ReplicaId(2), |other| other != ReplicaId(4)).unwrap();
    let after = apply(&before, &plan);
    assert!(
        plan.stuck
            .iter()
            .all(|shard| !before.shards()[usize::from(*shard)].voters.contains(ReplicaId(4)))
    );
    assert!(!plan.stuck.is_empty());
    let of_four = |map: &PlacementMap| replica_counts(map)[3];
    assert_eq!(of_four(&before), of_four(&after));
    assert_eq!(drain(&before, ReplicaId(9), |_| true), Err(MapError::UnknownNode(ReplicaId(9))));
}

/// Balances after a drain. A second balance must be empty, and an excluded node must stay drained.
#[test]
fn balance_is_even_and_minimal() {
    for count in 4..=9 {
        let drained = {
            let before = map(count, 100);
            apply(&before, &drain(&before, ReplicaId(1), |_| true).unwrap())
        };
        let plan = balance(&drained, &[]);
        let after = apply(&drained, &plan);
        let least = *replica_counts(&after).iter().min().unwrap();
        let most = *replica_counts(&after).iter().max().unwrap();
        assert!(most <= least + 1, "{least} to {most}");
        assert!(after.shards().iter().all(|shard| shard.voters.voters.len() == 3));
        assert_eq!(plan.votes_moved, plan.lower_bound, "{count} nodes");
        assert!(moved(&drained, &after) <= plan.votes_moved);
        assert_eq!(balance(&after, &[]), Plan::default());
        let without = balance(&drained, &[ReplicaId(1)]);
        assert_eq!(
            replica_counts(&apply(&drained, &without))[0],
            0,
            "the excluded node stays drained"
        );
    }
    assert_eq!(balance(&map(1, 4), &[]), Plan::default());
    assert_eq!(balance(&map(3, 4), &[ReplicaId(1), ReplicaId(2), ReplicaId(3)]), Plan::default());
}

#[test]
fn move_shard_sets_requested_voters() {
    let before = map(5, 4);
    let wanted = [ReplicaId(5), ReplicaId(1), ReplicaId(3)];
    let plan = move_shard(&before, 2, &wanted).unwrap();
    let after = apply(&before, &plan);
    assert_eq!(after.shards()[2].voters, Configuration::new(wanted.to_vec()));
    assert_eq!(plan.votes_moved, moved(&before, &after));
    assert_eq!(
        move_shard(&after, 2, &wanted).unwrap(),
        Plan::default(),
        "the shard already has these voters"
    );
}

#[test]
fn lower_bound_is_larger_of_surplus_and_deficit() {
    let mut map = map(4, 5);
    let voters = [[1, 2, 3], [1, 2, 3], [1, 2, 4], [1, 2, 4], [1, 3, 4]];
    let voters = voters.map(|ids| Configuration::new(ids.map(ReplicaId).to_vec()));
    let shards = (0..).zip(voters).collect();
    map.apply(&MapCommand::SetVoters { at_epoch: 1, shards }).unwrap();
    assert_eq!(replica_counts(&map), [5, 4, 3, 3]);
    let plan = balance(&map, &[]);
    assert_eq!((plan.lower_bound, plan.votes_moved), (1, 1));
}

#[test]
fn small_cluster_requires_all_nodes_as_voters() {
    let two = map(2, 4);
    let both = [ReplicaId(1), ReplicaId(2)];
    assert_eq!(move_shard(&two, 0, &both), Ok(Plan::default()));
    let refused = move_shard(&two, 0, &both[..1]);
    assert_eq!(refused, Err(MapError::TooFewVoters { count: 1, least: 2 }));
}

#[test]
fn invalid_move_is_rejected_with_reason() {
    let map = map(5, 4);
    let refusal = |shard, ids: &[u64]| {
        let voters: Vec<ReplicaId> = ids.iter().copied().map(ReplicaId).collect();
        move_shard(&map, shard, &voters).unwrap_err().to_string()
    };
    assert_eq!(refusal(4, &[1, 2, 3]), "the map has no shard 4");
    assert_eq!(refusal(0, &[1, 2, 9]), "the map has no node 0000000000000009");
    assert_eq!(refusal(0, &[1, 2, 1]), "`node-1` would be in the map twice");
    assert_eq!(
        refusal(0, &[]),
        "the map would have 0 voters of a shard; the allowed range is 1 to 9"
    );
    let few = "a shard of this cluster needs at least 3 voters, got 2";
    assert_eq!(refusal(0, &[1, 2]), few);
}

/// Grows a cluster from one node to five and balances after each join.
#[test]
fn balance_adds_replicas_as_cluster_grows() {
    let mut map = map(1, 64);
    for id in 2..=5_u64 {
        let name = format!("node-{id}");
        let at_epoch = map.epoch();
        map.apply(&MapCommand::Expect { at_epoch, name: name.clone() }).unwrap();
        let NodeInfo { peer_address, client_address, .. } = nodes(id).pop().unwrap();
        let at_epoch = map.epoch();
        let replica = ReplicaId(id);
        let admit = MapCommand::Admit { at_epoch, name, replica, peer_address, client_address };
        map.apply(&admit).unwrap();
        let plan = balance(&map, &[]);
        let after = apply(&map, &plan);
        let without = apply(&map, &balance(&map, &[ReplicaId(id)]));
        assert_eq!(
            *replica_counts(&without).last().unwrap(),
            0,
            "the excluded node gets no replicas"
        );
        let voter_count = VOTER_COUNT_WANTED.min(id as usize);
        assert!(after.shards().iter().all(|shard| shard.voters.voters.len() == voter_count));
        let replica_counts = replica_counts(&after);
        let least = replica_counts.iter().min().unwrap();
        let most = replica_counts.iter().max().unwrap();
        assert!(most - least <= 1, "{replica_counts:?}");
        assert_eq!(moved(&map, &after), plan.votes_moved);
        assert_eq!(plan.votes_moved, plan.lower_bound);
        map = after;
    }
}

/// Three nodes start with the given leader counts. In the last cases, only some of them may lead.
#[test]
fn leaders_are_spread_evenly_with_minimal_transfers() {
    let spread = |counts: [usize; 3], eligible: u64| {
        let successors: Vec<ReplicaId> = (0..eligible).map(ReplicaId).collect();
        let led_by = |node| ShardLeader { leader: ReplicaId(node), successors: successors.clone() };
        let before: Vec<ShardLeader> =
            (0..3).flat_map(|node| vec![led_by(node); counts[node as usize]]).collect();
        let mut after = before.clone();
        spread_leaders(&mut after);
        let count = |node| after.iter().filter(|shard| shard.leader == ReplicaId(node)).count();
        let moved = before.iter().zip(&after).filter(|(before, after)| before != after).count();
        ([0, 1, 2].map(count), moved)
    };
    assert_eq!(spread([64, 0, 0], 3), ([22, 21, 21], 42));
    assert_eq!(spread([32, 32, 0], 3).1, 21);
    assert_eq!(spread([0, 4_096, 0], 3), ([1_365, 1_366, 1_365], 2_730));
    assert_eq!(spread([2, 1, 1], 3), ([2, 1, 1], 0));
    assert_eq!(spread([3, 0, 0], 3), ([1, 1, 1], 2));
    assert_eq!(spread([64, 0, 0], 2), ([32, 32, 0], 32));
    assert_eq!(spread([64, 0, 0], 0), ([64, 0, 0], 0));
}
