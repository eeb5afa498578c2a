use evenkeel_engine::disk::memory::MemoryDisk;

use super::*;
use crate::api::KEYSPACE_DEFAULT;
use crate::common;
use crate::server::Node;

fn at(monotonic_us: u64, wall_ms: u64) -> Moment {
    Moment { monotonic_us, wall_ms }
}

fn queried_at(sent_at: Moment) -> FollowerState {
    let mut follower_state = FollowerState::default();
    follower_state.record(Freshness { sent_at, time_ms: 7 });
    follower_state
}

/// The bound is exceeded as soon as either clock shows it. Covers the exact boundary, a suspended
/// machine and a wall clock that jumped back.
#[test]
fn staleness_is_measured_by_both_clocks() {
    let state = queried_at(at(1_000_000, 50_000));
    let time = |now| state.time_within(now, 200_000, 0);
    assert_eq!(time(at(1_199_999, 50_200)), Some(7));
    assert_eq!(time(at(1_200_000, 50_200)), None);
    assert_eq!(time(at(1_000_010, 50_200)), Some(7), "one millisecond may be a rounding error");
    assert_eq!(time(at(1_000_010, 50_201)), None, "the monotonic clock was suspended");
    assert_eq!(time(at(1_100_000, 3)), Some(7));
    assert_eq!(FollowerState::default().time_within(at(0, 0), u64::MAX, 0), None, "no query yet");
}

/// A client must not see a state older than a reply that it got from a leader.
#[test]
fn query_counts_only_if_sent_after_the_last_reply_to_the_client() {
    let state = queried_at(at(1_000, 0));
    let time =
        |last_remote_reply_us| state.time_within(at(1_001, 0), 1_000_000, last_remote_reply_us);
    assert_eq!([time(999), time(1_000), time(1_001)], [Some(7), None, None]);
}

/// Such a query could contradict the replies that this node gave as leader.
#[test]
fn query_sent_before_a_leadership_change_is_ignored() {
    let mut state = queried_at(at(1_000, 0));
    let time = |state: &FollowerState| state.time_within(at(1_001, 0), 1_000_000, 0);
    assert_eq!(time(&state), Some(7));
    state.leadership_changed_us = 1_000;
    assert_eq!(time(&state), None);
}

#[test]
fn late_answer_does_not_replace_a_newer_one() {
    let mut follower_state = queried_at(at(2_000, 0));
    follower_state.record(Freshness { sent_at: at(1_000, 0), time_ms: 6 });
    assert_eq!(follower_state.time_within(at(2_500, 0), 1_000, 0), Some(7));
}

#[test]
fn read_index_round_trips() {
    let ballot = Ballot { round: 3, replica: ReplicaId(u64::MAX) };
    let read_index = ReadIndex { ballot, commit: LogIndex(9), time_ms: 1 << 42 };
    assert_eq!(ReadIndex::decode(&read_index.encode()), Some(read_index));
    assert_eq!(ReadIndex::decode(&Reply::Array(vec![Reply::Integer(1)])), None);
    assert_eq!(ReadIndex::decode(&Reply::error("ERR a request for no shard")), None);
}

/// Starts three nodes with one shard. The shard's leader is last in the result.
async fn start_cluster() -> Vec<Rc<Node>> {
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

/// A follower's reply is only as fresh as its query. Of two pipelined reads, the first falls back
/// to the leader and sees the third value. The second then resumes on the follower, which has only
/// the second value, and must not return it.
#[test]
fn follower_read_is_not_older_than_an_earlier_read_of_its_pipeline() {
    runtime::block_on(async {
        let nodes = start_cluster().await;
        let follower = &nodes[0];
        let leader = &nodes[2];
        let group = || follower.groups.get_mut(1);
        let set =
            async |value| assert_eq!(common::run(leader, &["SET", "key", value]).await, Reply::OK);
        set("1").await;

        group().follower_state.queries_in_flight = QUERY_COUNT_MAX; // The test answers the reads.
        let order = PipelineOrder::new();
        order.set_reads_replicas(true);
        let get =
            || runtime::spawn(common::begin(follower, KEYSPACE_DEFAULT, &["GET", "key"], &order));
        let reads = [get(), get()];
        set("2").await;
        let read_index =
            ReadIndex::decode(&leader.leader.progress_reply(&leader.groups.get(1))).unwrap();
        follower
            .groups
            .step(1, Input::Chosen { ballot: read_index.ballot, upto: read_index.commit });
        follower.follower_reads.wait_for_applied(1, read_index.commit).await;
        group().installing = true; // The follower now drops all messages.
        set("3").await;

        let mut waiting = std::mem::take(&mut group().follower_state.waiting).into_iter();
        drop(waiting.next());
        let [first, second] = reads;
        assert_eq!(first.await, Some(Reply::bulk("3")));
        group().installing = false;
        let _may_have_timed_out = waiting.next().map(|second| second.send(read_index.time_ms));
        assert_eq!(second.await, Some(Reply::bulk("3")));
    });
}

/// The first read starts on the leader and waits for the disk, while the second is answered at
/// once. The key and the leader change before the first resumes as a follower read. The second must
/// not return an older value than the first.
#[test]
fn pipelined_reads_stay_ordered_across_a_leader_change() {
    runtime::block_on(async {
        let nodes = start_cluster().await;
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
