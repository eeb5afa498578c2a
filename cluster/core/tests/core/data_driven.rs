//! Data-driven consensus tests. Each file in `testdata` is a script of these commands, followed by
//! the expected output:
//!
//! ```text
//! cluster 1 2 3             reset to three new voters
//! raft                      use Raft from the next `cluster` on
//! newcomer 4                start a new replica that is not a voter
//! limit window 2            set a limit, before `cluster`; `World::limit` lists the names
//! propose 1 x y             propose two values on replica 1
//! read 1                    request a linearizable read on replica 1
//! reconfigure 1 1 2 3 4     ask replica 1 to change the voters to 1 2 3 4
//! transfer 1 2              transfer leadership from 1 to 2 (or to the best voter, if omitted)
//! fence 3 100               make replica 3 reject all ballots below round 100
//! tell 2 chosen 1.1 5       tell replica 2 that the leader of ballot 1.1 has commit index 5
//! persist 2                 complete the oldest pending write of replica 2
//! busy 2                    report progress of replica 2's disk on unrelated writes
//! deliver 1->2              deliver the oldest message on the link
//! hold, release 1->2        until the link is released, only `deliver` moves its messages
//! drop, repeat, delay 1->2  drop or duplicate the oldest message, or move it to the back
//! settle                    complete all writes and deliver all messages until idle
//! wait 300                  advance the clock by 300 ms, without ticks
//! tick 1                    tick replica 1
//! pass 300                  advance by 300 ms, ticking all replicas and settling every 10 ms
//! elect 1                   let replica 1 campaign, and settle
//! timeout 1                 advance by the longest election timeout and tick replica 1
//! crash 2, restart 2        stop replica 2 and lose its pending writes; start it again
//! isolate 3, join 3         drop all messages to and from replica 3; stop dropping them
//! cut 1-2 1-3               partition these pairs in both directions
//! applied 1                 report that replica 1 has applied all committed entries
//! snapshot 1->4             install a snapshot at replica 1's commit index on replica 4
//! recall 1->3 2 5           complete a log fetch of entries 2 to 5 on replica 1 for replica 3
//! unreadable 1              report that entries needed by a peer are corrupt on replica 1
//! lease 1                   print whether replica 1 holds a lease
//! state                     print the role, commit index and log of every replica
//! ```
//!
//! In the output, `#3` is a replica's third write, `2.3` is the ballot of replica 3 in round 2, and
//! `have` is a follower's match index. To update the expected output, run the test with `REWRITE=1`
//! and review the diff.

use crate::common::harness::World;

#[test]
fn scripts_produce_expected_output() {
    datadriven::walk("tests/testdata", |file| {
        let mut world = World::default();
        let mut case_count = 0;
        file.run(|case| {
            case_count += 1;
            world.run(&format!("{} {}", case.directive, case.input.trim()))
        });
        assert!(case_count > 0, "{} has no script", file.filename);
    });
}

/// In these scripts a candidate that lacks entries wins, or a leader must send entries that its
/// followers have. The scripts `raft_*` show what Raft does instead.
const PAXOS_ONLY: [&str; 8] = [
    "election_needs_old_and_new_quorum",
    "eviction_and_snapshot_edge_cases",
    "leader_with_corrupt_entries_steps_down",
    "partial_partitions_keep_a_leader",
    "pre_vote_grant_is_not_binding",
    "recovered_value_is_rewritten_in_new_ballot",
    "removed_leader_returns_to_catch_up_voters",
    "replies_to_old_ballot_are_ignored",
];

#[test]
fn raft_has_the_same_outcome() {
    // Two tests that rewrite a file at once can leave it empty.
    if std::env::var_os("REWRITE").is_some() {
        return;
    }
    datadriven::walk("tests/testdata", |file| {
        let is_shared = !PAXOS_ONLY.iter().any(|name| file.filename.contains(name));
        let name = file.filename.clone();
        let mut paxos = World::default();
        let mut raft = World::default();
        raft.run("raft");
        let mut has_second_election = false;
        file.run(|case| {
            let script = format!("{} {}", case.directive, case.input.trim());
            let expected = paxos.run(&script);
            let found = raft.run(&script);
            has_second_election |= expected.contains("2.");
            match (is_shared, has_second_election) {
                (false, _) => (),
                (true, false) => assert_eq!(expected, found, "{name}"),
                (true, true) => assert_eq!(outcome(&expected), outcome(&found), "{name}"),
            }
            expected
        });
    });
}

/// Omits what an election does differently: the messages and writes, the ballots of the entries, and
/// when a replica learns the commit index.
fn outcome(output: &str) -> Vec<&str> {
    let lines = output
        .lines()
        .filter(|line| !["->", " writes ", " commits "].iter().any(|it| line.contains(it)));
    let words = lines.flat_map(str::split_whitespace).filter(|word| !word.starts_with("commit="));
    words.filter_map(|word| word.rsplit('/').next()).collect()
}
