use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::consensus::{Ballot, HardState, Micros, ReplicaId};
use crate::replica::Replica;

fn voters(ids: &[u64]) -> Configuration {
    Configuration::new(ids.iter().copied().map(ReplicaId).collect())
}

/// Returns an entry with a payload of `size` bytes.
fn entry(index: u64, round: u64, size: usize) -> Entry {
    let payload = Payload::Application(Bytes::from(vec![0; size]));
    Entry { slot: LogIndex(index), ballot: Ballot { round, replica: ReplicaId(1) }, payload }
}

fn change(index: u64, ids: &[u64]) -> Entry {
    Entry { payload: Payload::Configuration(voters(ids)), ..entry(index, 1, 0) }
}

fn recovered(base: u64, entries: Vec<Entry>, commit: u64) -> Log {
    let snapshot = SnapshotMark { slot: LogIndex(base), configuration: voters(&[1, 2, 3]) };
    let hard_state = HardState::default();
    Log::new(Recovered { hard_state, snapshot, entries, commit: LogIndex(commit) })
}

fn retain(retained_count_max: u64, retained_bytes_max: u64) -> Limits {
    Limits { retained_count_max, retained_bytes_max, ..Limits::default() }
}

#[test]
fn configuration_deduplicates_voters() {
    assert_eq!(voters(&[2, 1, 2]).voters, [ReplicaId(1), ReplicaId(2)]);
}

#[test]
fn recovered_commit_index_stops_at_first_gap() {
    let log = recovered(2, [1, 2, 3, 5].map(|index| entry(index, 1, 0)).to_vec(), 5);
    assert_eq!((log.base(), log.commit(), log.last()), (LogIndex(2), LogIndex(3), LogIndex(5)));
    let indexes: Vec<u64> = log.entries_from(LogIndex(1)).map(|entry| entry.slot.0).collect();
    assert_eq!(indexes, [3, 5]);
    let known = [2, 3, 4, 5].map(|index| log.entry(LogIndex(index)).is_some());
    assert_eq!(known, [false, true, false, true]);
}

#[test]
fn a_raft_log_ends_at_its_first_gap_after_a_restart() {
    let snapshot = SnapshotMark { slot: LogIndex(0), configuration: voters(&[1, 2, 3]) };
    let entries = [1, 2, 4].map(|index| entry(index, 1, 0)).to_vec();
    let hard_state = HardState::default();
    let recovered = Recovered { hard_state, snapshot, entries, commit: LogIndex(1) };

    let timing = Default::default();
    let paxos =
        Replica::new(ReplicaId(1), voters(&[1, 2, 3]), timing, 0, Some(recovered), Micros(0));
    assert_eq!(paxos.last(), LogIndex(4));
    assert_eq!(paxos.into_raft(0).last(), LogIndex(2));
}

/// Checks the uncommitted and retained byte counts while entries are added, replaced, committed and
/// evicted.
#[test]
fn byte_counts_match_stored_entries() {
    let mut log = recovered(0, Vec::new(), 0);
    log.put(entry(1, 1, 10));
    log.put(entry(2, 1, 20));
    log.put(entry(2, 2, 5));
    assert_eq!(log.window(), (2, 74 + 69));
    log.commit_to(LogIndex(1));
    assert_eq!(log.window(), (1, 69));
    log.applied(LogIndex(1), &retain(9, 74));
    assert_eq!(log.base(), LogIndex(0), "exactly at the retention limit");
    log.commit_to(LogIndex(2));
    log.applied(LogIndex(2), &retain(9, 74));
    log.put(entry(3, 2, 0));
    log.commit_to(LogIndex(3));
    log.applied(LogIndex(3), &retain(9, 69 + 64));
    assert_eq!(log.base(), LogIndex(1));
    log.applied(LogIndex(3), &retain(9, 69 + 63));
    assert_eq!(log.base(), LogIndex(2), "evicted entries are not counted");
}

#[test]
fn unapplied_entries_are_not_evicted() {
    let mut log = recovered(0, (1..=4).map(|index| entry(index, 1, 0)).collect(), 4);
    log.applied(LogIndex(2), &retain(9, 999));
    log.applied(LogIndex(1), &retain(0, 0)); // A stale report.
    assert_eq!(log.base(), LogIndex(2));
}

#[test]
fn overwritten_configuration_change_is_dropped() {
    let mut log = recovered(0, vec![change(1, &[1, 2])], 0);
    assert_eq!((log.configuration(), log.is_configuration_committed()), (&voters(&[1, 2]), false));
    log.put(entry(1, 2, 0));
    assert_eq!(
        (log.configuration(), log.is_configuration_committed()),
        (&voters(&[1, 2, 3]), true)
    );
}

#[test]
fn configuration_is_available_back_to_log_base() {
    let mut log = recovered(0, vec![entry(1, 1, 0), change(2, &[1, 2]), entry(3, 1, 0)], 3);
    assert_eq!(log.configuration_at(LogIndex(1)), Some(&voters(&[1, 2, 3])));
    log.applied(LogIndex(3), &retain(1, 999));
    let known = [1, 2, 3].map(|index| log.configuration_at(LogIndex(index)).cloned());
    assert_eq!(known, [None, Some(voters(&[1, 2])), Some(voters(&[1, 2]))]);
}

/// Installs a snapshot whose configuration does not include the changes that this replica accepted
/// at the covered indexes.
#[test]
fn snapshot_replaces_only_the_entries_it_covers() {
    let superseded = [change(2, &[1, 2]), change(3, &[2])];
    let mut log = recovered(0, [vec![entry(1, 1, 9)], superseded.to_vec()].concat(), 1);
    log.put(change(4, &[1]));
    log.put(entry(5, 1, 9));
    log.install(SnapshotMark { slot: LogIndex(3), configuration: voters(&[1, 2, 3]) });
    assert_eq!((log.base(), log.commit(), log.last()), (LogIndex(3), LogIndex(3), LogIndex(5)));
    assert_eq!(log.window(), (2, 64 + 8 + 64 + 9));
    let active_configurations: Vec<_> =
        log.active_configurations().map(|(index, voters)| (index.0, voters.clone())).collect();
    assert_eq!(active_configurations, [(3, voters(&[1, 2, 3])), (4, voters(&[1]))]);
    log.commit_to(LogIndex(5));
    log.applied(LogIndex(4), &retain(9, 64 + 8 + 64 + 9));
    assert_eq!(log.base(), LogIndex(3), "entries before the snapshot are not counted");
    log.applied(LogIndex(3), &retain(0, 0));
    assert_eq!(log.base(), LogIndex(4));
}

#[test]
fn committed_value_can_be_accepted_in_later_ballot() {
    let mut log = recovered(0, vec![entry(1, 1, 3)], 1);
    log.put(entry(1, 2, 3));
    assert_eq!(log.entry(LogIndex(1)), Some(&entry(1, 2, 3)));
}

#[test]
#[should_panic(expected = "committed value replaced at index 1")]
fn replacing_committed_value_panics() {
    recovered(0, vec![entry(1, 1, 3)], 1).put(entry(1, 2, 4));
}
