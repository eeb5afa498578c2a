use super::*;

const KEY: Key = (3, 0);

fn set(checker: &mut CausalityChecker, seen: &[WriteId], is_quorum: bool) -> WriteId {
    let id = checker.begin_write(KEY, false, seen);
    checker.acknowledge(id, is_quorum);
    id
}

fn quorum_read(checker: &mut CausalityChecker, values: &[WriteId]) -> Result<(), String> {
    let began = checker.tick();
    checker.quorum_read(KEY, began, values)
}

#[test]
fn a_quorum_read_must_return_all_concurrent_quorum_writes() {
    let checker = &mut CausalityChecker::default();
    let first = set(checker, &[], true);
    let second = set(checker, &[], true);
    assert!(quorum_read(checker, &[second]).unwrap_err().contains("neither present"));
    assert_eq!(quorum_read(checker, &[second, first]), Ok(()));
}

#[test]
fn a_read_may_miss_a_write_that_was_acknowledged_after_it_began() {
    let checker = &mut CausalityChecker::default();
    let old = set(checker, &[], true);
    let began = checker.tick();
    set(checker, &[old], true);
    assert_eq!(checker.quorum_read(KEY, began, &[old]), Ok(()));
    assert!(quorum_read(checker, &[old]).unwrap_err().contains("is back"));
}

#[test]
fn a_write_at_one_is_required_only_after_convergence() {
    let checker = &mut CausalityChecker::default();
    set(checker, &[], false);
    assert_eq!(quorum_read(checker, &[]), Ok(()));
    checker.stabilize_acknowledged();
    assert!(quorum_read(checker, &[]).unwrap_err().contains("neither present"));
}

#[test]
fn supersession_is_transitive_through_a_write_with_an_unknown_outcome() {
    let checker = &mut CausalityChecker::default();
    let first = set(checker, &[], true);
    let unknown = checker.begin_write(KEY, false, &[first]);
    assert!(quorum_read(checker, &[]).unwrap_err().contains("neither present"));
    let last = set(checker, &[unknown], true);
    assert!(checker.read(KEY, &[last, first]).unwrap_err().contains("supersedes"));
    assert_eq!(quorum_read(checker, &[last]), Ok(()));
}

#[test]
fn quorum_reads_never_go_back() {
    let checker = &mut CausalityChecker::default();
    let value = checker.begin_write(KEY, false, &[]);
    assert_eq!(quorum_read(checker, &[value]), Ok(()));
    assert!(quorum_read(checker, &[]).unwrap_err().contains("had been read"));
    checker.begin_write(KEY, true, &[value]);
    assert_eq!(quorum_read(checker, &[]), Ok(()));
    assert!(quorum_read(checker, &[value]).unwrap_err().contains("earlier quorum read"));
}

#[test]
fn a_refused_write_has_no_effect() {
    let checker = &mut CausalityChecker::default();
    let value = set(checker, &[], true);
    let delete = checker.begin_write(KEY, true, &[value]);
    let refused = checker.begin_write(KEY, false, &[]);
    assert_eq!((checker.refuse(delete), checker.refuse(refused)), (Ok(()), Ok(())));
    assert!(quorum_read(checker, &[]).unwrap_err().contains("neither present"));
    assert!(checker.read(KEY, &[refused]).unwrap_err().contains("refused"));
    let read = checker.begin_write(KEY, false, &[]);
    assert_eq!(checker.read(KEY, &[read]), Ok(()));
    assert!(checker.refuse(read).is_err());
}

#[test]
fn a_read_returns_only_values_of_its_key_and_each_once() {
    let checker = &mut CausalityChecker::default();
    let value = set(checker, &[], false);
    assert!(checker.read((3, 1), &[value]).unwrap_err().contains("did not set"));
    assert!(checker.read(KEY, &[value + 1]).unwrap_err().contains("did not set"));
    assert!(checker.read(KEY, &[value, value]).unwrap_err().contains("twice"));
}
