use evenkeel_core::consensus::ReplicaId;

use super::*;

const MS: u64 = 1_000_000;
const IDS: [ReplicaId; 2] = [ReplicaId(7 << 60), ReplicaId(9 << 60)];

fn observe(log: &mut EventLog, at_ms: u64, node: NodeIndex, shard: u32, fact: Fact) {
    log.add_observation(at_ms * MS, Observation { replica: IDS[node], shard, fact });
}

fn leads(round: u64, node: NodeIndex) -> Fact {
    Fact::Role { role: Role::Leader, ballot: Ballot { round, replica: IDS[node] } }
}

fn commits(index: u64, digest: u64) -> Fact {
    Fact::Chosen { slot: LogIndex(index), digest }
}

/// Returns the report's lines with single spaces.
fn lines(log: &EventLog, focus: &Focus) -> Vec<String> {
    let mut names = NodeNames::default();
    IDS.into_iter().enumerate().for_each(|(node, id)| names.add(id, node));
    let squeeze = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
    log.around(focus, &names).iter().map(squeeze).collect()
}

/// Neither another shard nor the thousands of later events are shown.
#[test]
fn contradicting_operations_are_shown_with_the_events_of_their_shard_and_time() {
    let mut log = EventLog::default();
    log.add_note(5 * MS, "node-1 is isolated");
    observe(&mut log, 8, 1, 1, leads(2, 1));
    observe(&mut log, 9, 1, 2, leads(5, 1));
    observe(&mut log, 9, 1, 1, commits(6, 1));
    observe(&mut log, 11, 1, 1, commits(7, 1));
    let ballot = Ballot { round: 1, replica: IDS[0] };
    observe(&mut log, 21, 0, 1, Fact::LeaseServed { ballot });
    for at_ms in 30..5_000 {
        observe(&mut log, at_ms, 1, 1, commits(at_ms, 1));
        observe(&mut log, at_ms, 1, 1, leads(at_ms, 1));
    }
    let conflict = |client, at_ms: u64, text: &str| {
        let invoked_ns = at_ms * MS;
        let ended_ns = (at_ms + 2) * MS;
        Conflict { client, invoked_ns, ended_ns, text: text.to_owned() }
    };
    let conflicts =
        vec![(conflict(3, 10, "set x b. -> ok"), None), (conflict(4, 20, "get x -> a."), Some(0))];
    let wanted = [
        "0.005000s node-1 is isolated",
        "0.008000s node-2 shard 0 leads in ballot 2/node-2",
        "* 0.010000s client 3 sends: set x b.",
        "0.011000s node-2 shard 0 commits index 7 as 0000000000000001",
        "* 0.012000s client 3 is answered: set x b. -> ok",
        "* 0.020000s client 4 sends to node-1: get x",
        "0.021000s node-1 shard 0 serves a read on its lease of ballot 1/node-1",
        "* 0.022000s client 4 is answered: get x -> a.",
    ];
    assert_eq!(lines(&log, &Focus::Operations { shard: 1, conflicts }), wanted);
}

#[test]
fn a_violating_observation_is_shown_with_earlier_events_of_its_log_index() {
    let mut log = EventLog::default();
    (1..1_000).for_each(|index| observe(&mut log, index, 0, 1, commits(index, 1)));
    observe(&mut log, 1_000, 0, 0, commits(5, 3));
    observe(&mut log, 1_001, 1, 1, leads(2, 1));
    observe(&mut log, 1_002, 1, 1, commits(5, 2));
    let wanted = [
        "0.005000s node-1 shard 0 commits index 5 as 0000000000000001",
        "1.001000s node-2 shard 0 leads in ballot 2/node-2",
        "* 1.002000s node-2 shard 0 commits index 5 as 0000000000000002",
    ];
    assert_eq!(lines(&log, &Focus::LastObservation), wanted);
}

#[test]
fn frequent_events_are_bounded_and_do_not_displace_an_election() {
    let mut log = EventLog::default();
    observe(&mut log, 1, 0, 0, leads(1, 0));
    (0..RETAINED_COUNT_MAX as u64 + 10).for_each(|at| observe(&mut log, 2, 0, 1, commits(at, 1)));
    assert_eq!(log.steps.len(), RETAINED_COUNT_MAX);
    let lines = lines(&log, &Focus::Now);
    assert_eq!(lines[0], "0.001000s node-1 shard placement leads in ballot 1/node-1");
    assert_eq!(lines.len(), 1 + STEP_COUNT);
}
