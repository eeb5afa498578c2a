use evenkeel_wire::reply::Reply;

use super::{
    ClusterStatus, NodeDetails, NodeStatus, RangeStatus, check_health, format_text, members, ranges,
};
use crate::cluster::Shard;
use crate::connection::replies::Info;
use crate::keyspace::Keyspace;
use crate::listing::Placement;
use crate::shard_counts::ShardCounts;

fn node(name: &str) -> NodeStatus {
    let details = NodeDetails {
        release: "0.2.0".to_owned(),
        cluster_version_supported: 2,
        uptime_s: 5,
        mode: "proxy".to_owned(),
        shards_led: 32,
        lag_max: 0,
        keys: 7,
        memory_bytes: 3 << 19,
        memory_bytes_max: 512 << 20,
        system_memory_bytes: 1 << 32,
        resident_bytes: 9 << 20,
        log_bytes: 64 << 20,
        log_segments: 1,
        disk_backend: "io_uring".to_owned(),
        conditions: Vec::new(),
        keyspaces: Vec::new(),
        warm_start: None,
    };
    let id = format!("{name}id");
    let address = "127.0.0.1:7001".to_owned();
    NodeStatus {
        id,
        name: name.to_owned(),
        address,
        reachable: true,
        liveness: None,
        error: None,
        details: Some(details),
    }
}

fn unreachable_node() -> NodeStatus {
    let id = "0123456789abcdef".to_owned();
    let address = "127.0.0.1:7002".to_owned();
    let error = Some("no response".to_owned());
    NodeStatus {
        liveness: None,
        id,
        name: "b".to_owned(),
        address,
        reachable: false,
        error,
        details: None,
    }
}

fn cluster(nodes: Vec<NodeStatus>) -> ClusterStatus {
    let range = RangeStatus {
        slot_first: 0,
        slot_last: 16_383,
        leader: "a".to_owned(),
        replicas: vec!["b".to_owned(), "c".to_owned()],
    };
    ClusterStatus {
        map_epoch: 1,
        cluster_version: 2,
        upgrade_to: None,
        colocations: Vec::new(),
        rebalancer: None,
        counts: None,
        keyspaces: Vec::new(),
        shard_count: 64,
        shards_with_leader: 64,
        nodes,
        ranges: vec![range],
    }
}

#[test]
fn text_output_is_aligned_in_columns() {
    let expected = "\
2 nodes, 64 shards in `default`, 32 with a leader, map epoch 1

node  address         leads          lag  keys  memory                log       disk      liveness
a     127.0.0.1:7001  32             0    7     1.5 MiB of 512.0 MiB  64.0 MiB  io_uring  -
b     127.0.0.1:7002  not reachable  -    -     -                     -         -         unknown

node  condition    for  cause
b     unreachable  -    no response

slots    leader  replicas
0-16383  a       b, c
";
    assert_eq!(format_text(&cluster(vec![node("a"), unreachable_node()])), expected);
}

#[test]
fn unreachable_nodes_and_leaderless_shards_are_failures() {
    assert!(check_health(&cluster(vec![node("a")])).is_ok());
    let failure = check_health(&cluster(vec![node("a"), unreachable_node()])).unwrap_err();
    assert!(failure.to_string().starts_with("1 of 2 nodes cannot be reached"), "{failure}");
    let leaderless = ClusterStatus { shards_with_leader: 60, ..cluster(vec![node("a")]) };
    assert!(
        check_health(&leaderless)
            .unwrap_err()
            .to_string()
            .contains("4 of 64 shards of `default` have no leader")
    );
}

#[test]
fn a_condition_is_shown_and_is_a_failure() {
    let text = "conditions:1\r\ncondition0:kind=disk_full,peer=,duration_s=7\r\n\
                condition0_message:full: delete keys, or add space\r\n";
    let mut full = node("a");
    full.details.as_mut().unwrap().conditions = Info::of(Reply::bulk(text)).unwrap().conditions();
    assert_eq!(full.conditions()[0].peer, None);
    let status = cluster(vec![full]);
    let text = format_text(&status);
    assert!(text.contains("a     disk_full  7 s  full: delete keys, or add space\n"), "{text}");
    let failure = check_health(&status).unwrap_err();
    assert!(failure.to_string().starts_with("a reports disk_full"), "{failure}");
}

#[test]
fn cluster_nodes_and_info_replies_are_parsed() {
    let text = "bb 127.0.0.1:7002@17002 myself,master - 0 0 1 connected 0-5\n\
                aa 127.0.0.1:7001@17001 master - 0 0 1 connected\n";
    let expected = [("aa", "127.0.0.1:7001"), ("bb", "127.0.0.1:7002")]
        .map(|(id, address)| (id.to_owned(), address.to_owned()));
    assert_eq!(members(text), expected);

    let text = "# Keyspace\r\ndb0:keys=3,expires=1,avg_ttl=0\r\ndb1:keys=4\r\nshards:64\r\n";
    let info = Info::of(Reply::bulk(text)).unwrap();
    assert_eq!((info.keys(), info.number("shards"), info.number("absent")), (7, 64, 0));
}

#[test]
fn adjacent_shards_with_the_same_replicas_are_merged() {
    let shards = |leaders: [Option<&str>; 3]| {
        let shard = |(number, leader): (i64, Option<&str>)| {
            let mut shard = Shard::default();
            (shard.slot_first, shard.slot_last) = (10 * number, 10 * number + 9);
            (shard.leader, shard.voters) =
                (leader.map(str::to_owned), vec!["a".into(), "b".into()]);
            shard
        };
        (0..).zip(leaders).map(shard).collect()
    };
    let found = ranges(shards([Some("a"), Some("a"), Some("b")])).unwrap();
    let found =
        found.iter().map(|range| (range.slot_last, &range.leader[..], range.replicas.concat()));
    assert!(found.eq([(19, "a", "b".to_owned()), (29, "b", "a".to_owned())]));
    assert!(ranges(shards([Some("a"), None, Some("b")])).is_none());
}

#[test]
fn a_keyspace_shows_the_totals_of_all_nodes_and_fails_without_a_leader() {
    let info =
        Info::of(Reply::bulk("keyspace7:name=orders,keys=5,bytes_used=1048576\r\n")).unwrap();
    let mut status = cluster(vec![node("a"), node("b")]);
    for node in &mut status.nodes {
        node.details.as_mut().unwrap().keyspaces = info.keyspaces();
    }
    status.keyspaces.push(Keyspace {
        number: 7,
        name: "orders".to_owned(),
        id: Some(1),
        replication: "paxos".to_owned(),
        shards: 8,
        shards_with_leader: 6,
        ..Keyspace::default()
    });
    let text = format_text(&status).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("orders 7 paxos 6 of 8 10 2.0 MiB"), "{text}");
    let failure = check_health(&status).unwrap_err().to_string();
    assert!(failure.starts_with("2 of 8 shards of `orders` have no leader"), "{failure}");
}

#[test]
fn the_loss_of_many_nodes_is_summarized() {
    let condition = |kind: &str| super::Condition {
        kind: kind.to_owned(),
        peer: None,
        duration_s: 4,
        message: "why".to_owned(),
    };
    let mut nodes = Vec::from_iter((0..66).map(|it| node(&format!("n{it}"))));
    for details in nodes.iter_mut().flat_map(|it| &mut it.details) {
        details.conditions.extend((0..34).map(|_| condition("peer_down")));
    }
    nodes[50].details.as_mut().unwrap().conditions.push(condition("disk_full"));
    nodes.extend((0..34).map(|_| unreachable_node()));
    let status = cluster(nodes);
    let text = format_text(&status);
    assert!(text.lines().count() < 120 && text.contains("n50   disk_full"), "{text}");
    assert!(text.contains("peer_down row is one of 2244, for 66 of 100 nodes"), "{text}");
    assert!(check_health(&status).unwrap_err().to_string().contains("b and 27 more)"));
}

#[test]
fn a_node_that_does_not_answer_is_not_alive_and_its_leads_are_not_counted() {
    let mut status = cluster(vec![node("a"), unreachable_node()]);
    let shards = ["a", "b", "b"].map(|leader| Placement {
        leader: Some(leader.to_owned()),
        replicas: vec!["a".to_owned(), "b".to_owned()],
        in_sync: Vec::new(),
    });
    let name = "orders".to_owned();
    status.counts = Some(ShardCounts([(name.clone(), shards.into())].into()));
    status.keyspaces.push(Keyspace {
        name,
        shards: 3,
        shards_with_leader: 3,
        ..Keyspace::default()
    });
    for (gossip, shown) in [("alive", "unknown"), ("dead", "dead")] {
        status.nodes[1].liveness = Some(gossip.to_owned());
        let text = Vec::from_iter(format_text(&status).split_whitespace()).join(" ");
        assert!(text.starts_with("2 nodes, 3 shards, 1 with a leader"), "{text}");
        assert!(text.contains(&format!("7002 not reachable - - - - - {shown}")), "{text}");
        assert!(text.contains("orders 0 1 of 3"), "{text}");
        assert_eq!(serde_json::to_value(&status).unwrap()["nodes"][1]["liveness"], gossip);
    }
}

#[test]
fn budgets_above_the_memory_of_a_node_are_reported() {
    let mut status = cluster(vec![node("a"), node("b")]);
    assert!(!format_text(&status).contains("warning"));
    status.nodes[1].details.as_mut().unwrap().memory_bytes_max = 1 << 33;
    let text = format_text(&status);
    assert!(text.contains("\nb: warning: the memory budgets of all keyspaces"), "{text}");
}
