use super::*;

/// An idle shard must not be mistaken for a slow disk.
#[test]
fn leader_disk_lags_only_while_it_lacks_committed_entries() {
    let commit = LogIndex(4);
    let noop_index = LogIndex(5);
    let mut leadership =
        Leadership::new(commit, noop_index, BTreeSet::from([ReplicaId(2)]), Micros(0), Micros(10));
    let mut own_disk_lags = |own: u64, now: u64| {
        leadership.own_acked = LogIndex(own);
        leadership.own_disk_lags(Micros(now), LogIndex(7), Micros(100))
    };
    assert!(!own_disk_lags(5, 0));
    assert!(!own_disk_lags(6, 100), "exactly at the timeout");
    assert!(own_disk_lags(6, 101));
    assert!(!own_disk_lags(7, 102));
    assert!(!own_disk_lags(7, 1_000), "the disk has all committed entries");
}
