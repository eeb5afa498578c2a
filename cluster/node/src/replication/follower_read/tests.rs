use evenkeel_engine::disk::memory::MemoryDisk;

use super::*;
use crate::api::KEYSPACE_DEFAULT;
use crate::common;
use crate::replication::follower_read::Freshness;
use crate::server::Node;

fn at(monotonic_us: u64, wall_ms: u64) -> Moment {
    Moment { monotonic_us, wall_ms }
}

fn following(asked: Moment) -> FollowerState {
    let mut following = FollowerState::default();
    following.learn(Freshness { asked, time_ms: 7 });
    following
}

/// Goal: the allowance ends when it does, by whichever clock says so first. Method: one microsecond before, and
/// then; a machine that slept, as its wall clock knows; a wall clock that jumped back.
#[test]
fn a_state_is_young_by_both_clocks() {
    let known = following(at(1_000_000, 50_000));
    let time = |now| known.time_within(now, 200_000, 0);
    assert_eq!(time(at(1_199_999, 50_200)), Some(7));
    assert_eq!(time(at(1_200_000, 50_200)), None);
    assert_eq!(time(at(1_000_010, 50_200)), Some(7), "a millisecond may be of rounding");
    assert_eq!(time(at(1_000_010, 50_201)), None, "it slept, and the monotonic clock with it");
    assert_eq!(time(at(1_100_000, 3)), Some(7));
    assert_eq!(FollowerState::default().time_within(at(0, 0), u64::MAX, 0), None, "never asked");
}

/// Goal: what a leader has told a client is in any state that the client is shown later. Method: questions that
/// left before its answer came, at the same moment, and after.
#[test]
fn a_question_counts_for_a_client_if_it_left_after_its_last_answer() {
    let known = following(at(1_000, 0));
    let time =
        |last_remote_reply_us| known.time_within(at(1_001, 0), 1_000_000, last_remote_reply_us);
    assert_eq!([time(999), time(1_000), time(1_001)], [Some(7), None, None]);
}

/// Goal: what this node said while it led, by its own time, is not unsaid by what it knew before.
#[test]
fn what_was_known_before_this_node_led_counts_no_more() {
    let mut known = following(at(1_000, 0));
    let time = |known: &FollowerState| known.time_within(at(1_001, 0), 1_000_000, 0);
    assert_eq!(time(&known), Some(7));
    known.led_us = 1_000;
    assert_eq!(time(&known), None);
}

/// Goal: an answer that comes late does not make a state older than it is known to be.
#[test]
fn the_newest_question_counts() {
    let mut following = following(at(2_000, 0));
    following.learn(Freshness { asked: at(1_000, 0), time_ms: 6 });
    assert_eq!(following.time_within(at(2_500, 0), 1_000, 0), Some(7));
}

#[test]
fn what_a_leader_tells_survives_the_way() {
    let ballot = Ballot { round: 3, replica: ReplicaId(u64::MAX) };
    let told = ReadIndex { ballot, chosen: LogIndex(9), time_ms: 1 << 42 };
    assert_eq!(ReadIndex::read(&told.reply()), Some(told));
    assert_eq!(ReadIndex::read(&Reply::Array(vec![Reply::Integer(1)])), None);
    assert_eq!(
        ReadIndex::read(&Reply::error("ERR a request for no shard")),
        None,
        "an older release"
    );
}

/// Three nodes with one shard.
async fn leader_last() -> Vec<Rc<Node>> {
    let cluster = common::cluster(3, 1);
    let starting = [0, 1, 2].map(|index| {
        runtime::spawn(Node::start(common::config(&cluster, index), Box::new(MemoryDisk::new())))
    });
    let mut nodes = Vec::new();
    for node in starting {
        nodes.push(node.await.unwrap().unwrap());
    }
    common::serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    nodes.sort_by_key(|node| node.groups.get(1).is_leader());
    nodes
}

/// Goal: a replica's answer is as old as its question, though the key has changed since. Method: of two reads that wait
/// at a follower, the first gives up and hears the third value from the leader; then the other may go on, with the second.
#[test]
fn what_a_replica_has_caught_up_with_may_be_old_by_then() {
    runtime::block_on(async {
        let nodes = leader_last().await;
        let (follower, leader) = (&nodes[0], &nodes[2]);
        let group = || follower.groups.get_mut(1);
        let set =
            async |value| assert_eq!(common::run(leader, &["SET", "key", value]).await, Reply::OK);
        set("1").await;

        group().following.asking = QUESTION_COUNT_MAX; // So the test answers.
        let order = PipelineOrder::new();
        order.set_reads_replicas(true);
        let get =
            || runtime::spawn(common::begin(follower, KEYSPACE_DEFAULT, &["GET", "key"], &order));
        let reads = [get(), get()];
        set("2").await;
        let told = ReadIndex::read(&leader.leader.told(&leader.groups.get(1))).unwrap();
        follower.groups.step(1, Input::Chosen { ballot: told.ballot, upto: told.chosen });
        follower.follower_reads.applied(1, told.chosen).await;
        group().installing = true; // It hears no more.
        set("3").await;

        let mut waiting = std::mem::take(&mut group().following.waiting).into_iter();
        drop(waiting.next());
        let [first, second] = reads;
        assert_eq!(first.await, Some(Reply::bulk("3")));
        group().installing = false;
        let _has_given_up = waiting.next().map(|second| second.send(told.time_ms));
        assert_eq!(second.await, Some(Reply::bulk("3")));
    });
}

/// Goal: a read that its node began as the leader and answers as a replica counts from then. Method: it needs the disk,
/// the one behind it is answered at once, and before the first goes on the key changes and another node leads.
#[test]
fn a_read_that_outlasts_its_leader_is_asked_anew() {
    runtime::block_on(async {
        let nodes = leader_last().await;
        let node = &nodes[2];
        let set =
            async |key, value| assert_eq!(common::run(node, &["SET", key, value]).await, Reply::OK);
        set("cold", "value").await;
        for bytes in [1, 1 << 20] {
            node.storage.store_mut().set_memory_bytes_max(bytes);
        }
        set("hot", "1").await;

        let order = PipelineOrder::new();
        order.set_reads_replicas(true);
        let first = common::begin(node, KEYSPACE_DEFAULT, &["MGET", "cold", "hot"], &order);
        let second = common::begin(node, KEYSPACE_DEFAULT, &["GET", "hot"], &order);
        set("hot", "2").await;
        while node.groups.leader_of(1).is_none_or(|leader| node.context.is_self(leader)) {
            node.groups.step(1, Input::Transfer(None));
            runtime::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(first.await, Reply::Array(vec![Reply::bulk("value"), Reply::bulk("2")]));
        assert_eq!(second.await, Reply::bulk("2"));
    });
}
