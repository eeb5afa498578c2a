use super::*;

const KEY: Key = (0, 0);

/// A request and its response.
#[derive(Debug, Clone, Copy)]
enum Event {
    Read(u64, &'static str),
    Put(u64, &'static str),
    /// The expected version, the new version and the value.
    CompareAndSet(u64, u64, &'static str),
    Delete(u64),
    Mismatch(u64),
}
use Event::{CompareAndSet, Delete, Mismatch, Put, Read};

/// Checks groups of requests that follow a put of version 1. Those of one group are concurrent.
fn check(groups: &[&[Event]]) -> Result<(), String> {
    let mut checker = VersionChecker::default();
    for group in [&[Put(1, "a")][..]].iter().chain(groups) {
        let began = checker.tick();
        for event in *group {
            match *event {
                Read(version, value) => checker.read(KEY, began, (version, &value.into()))?,
                Put(version, value) => checker.write(KEY, began, None, (version, &value.into()))?,
                CompareAndSet(expected, version, value) => {
                    checker.write(KEY, began, Some(expected), (version, &value.into()))?;
                }
                Delete(expected) => checker.delete(KEY, began, expected)?,
                Mismatch(expected) => checker.mismatch(KEY, expected),
            }
        }
    }
    Ok(())
}

#[track_caller]
fn assert_rejected(groups: &[&[Event]], claim: &str) {
    let error = check(groups).expect_err("the history is invalid");
    assert!(error.contains(claim), "{error}");
}

#[test]
fn concurrent_responses_may_arrive_in_any_order() {
    let groups: [&[Event]; 4] = [
        &[Put(9, "c"), Read(4, "b"), Mismatch(1), CompareAndSet(1, 4, "b"), Read(1, "a")],
        &[Read(9, "c")],
        &[Put(12, "d"), Delete(9), Read(9, "c")],
        &[CompareAndSet(12, 13, "e")],
    ];
    assert_eq!(check(&groups), Ok(()));
}

#[test]
fn a_version_has_one_value() {
    assert_rejected(&[&[Read(1, "b")]], "two values");
    assert_rejected(&[&[CompareAndSet(1, 2, "b"), CompareAndSet(1, 2, "c")]], "two values");
}

#[test]
fn versions_increase() {
    assert_rejected(&[&[Put(5, "b")], &[Read(1, "a")]], "after version 5");
    assert_rejected(&[&[Put(5, "b")], &[Put(3, "c")]], "after version 5");
    assert_rejected(&[&[Put(1, "a")]], "had before");
}

#[test]
fn a_lost_update_is_found_in_either_order() {
    assert_rejected(&[&[Put(2, "b"), CompareAndSet(1, 3, "c")]], "overwrote version 2");
    assert_rejected(&[&[CompareAndSet(1, 3, "c"), Read(2, "b")]], "overwrote version 2");
    assert_rejected(&[&[Put(2, "b")], &[Delete(1)]], "removed version 2");
}

#[test]
fn at_most_one_write_succeeds_per_expected_version() {
    assert_rejected(&[&[CompareAndSet(1, 2, "b"), CompareAndSet(1, 3, "c")]], "overwrote");
    assert_rejected(&[&[CompareAndSet(1, 2, "b"), Delete(1)]], "two writes");
    assert_rejected(&[&[Delete(1), Delete(1)]], "two writes");
}

#[test]
fn a_version_that_failed_to_match_never_returns() {
    assert_rejected(&[&[Mismatch(1)], &[Read(1, "a")]], "had been replaced");
    assert_rejected(&[&[Mismatch(1)], &[CompareAndSet(1, 2, "b")]], "had been replaced");
}
