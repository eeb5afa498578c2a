use super::*;
use crate::common;
use crate::placement::initial_map;

#[test]
fn removal_is_suggested_only_for_a_dead_node_without_replicas() {
    let map = initial_map(&common::cluster(4, 1)).unwrap();
    let nodes = map.nodes().iter().map(|node| node.replica);
    let removable = Vec::from_iter(
        nodes.filter(|it| remedy_for_dead(&map, Some(*it)).contains("cluster remove")),
    );
    assert_eq!(removable.len(), 1);
    assert!(!map.shards()[0].voters.contains(removable[0]));
}

#[test]
fn groups_are_named_by_shard_number_and_long_lists_are_cut() {
    assert_eq!(describe_groups(&[0]), "the placement group");
    assert_eq!(describe_groups(&[0, 1]), "the placement group and shard 0");
    assert_eq!(describe_groups(&[2, 5]), "shards 1, 4");
    let many: Vec<u32> = (1..=64).collect();
    assert_eq!(describe_groups(&many), "64 shards (0, 1, 2, 3, 4, 5, 6, 7, ...)");
}
