use std::collections::BTreeSet;

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::peer::pubsub::{Kind, Publication};

use super::*;
use crate::evaluation::{Seen, reply_too_large};

const ALL: [Destination; 3] =
    [Destination::Memory { budget: 0 }, Destination::Log, Destination::Shards];

/// Every key has this value.
struct Uniform(Vec<u8>);

impl View for Uniform {
    fn get(&self, _: &[u8]) -> Seen<'_> {
        Seen::Present { version: 7, expires_at_ms: 0, value: &self.0 }
    }
}

struct NoSubscribers;

impl Subscriptions for NoSubscribers {
    fn count_receivers(&self, _: &Publication) -> u64 {
        0
    }

    fn count_subscribers(&self, _: Kind, _: &[u8]) -> u64 {
        0
    }

    fn names(&self, _: Kind, _: Option<&[u8]>) -> BTreeSet<Bytes> {
        BTreeSet::new()
    }
}

fn evaluate(lines: &[impl AsRef<str>], destination: Destination) -> (Reply, Effects) {
    evaluate_with_keys(lines, destination, None)
}

fn evaluate_with_keys(
    lines: &[impl AsRef<str>],
    destination: Destination,
    stored_keys: Option<&dyn StoredKeys>,
) -> (Reply, Effects) {
    let parse =
        |line: &str| OwnedInvocation::of(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
    let statements = lines.iter().map(|line| Statement::Command(parse(line.as_ref())));
    Transaction::of(statements.collect()).evaluate(&Environment {
        stored_keys,
        view: &Uniform(vec![b'v'; VALUE_SIZE_MAX]),
        destination,
        is_in_shard: &|_| true,
        is_unread: &|_| false,
        subscriptions: &NoSubscribers,
        time_us: &|| 1000,
        wants_changes: true,
        now_ms: 1,
    })
}

#[test]
fn a_reply_that_is_too_large_leaves_no_write() {
    for destination in ALL {
        let after = |first, read| evaluate(&[&[first][..], &[read; 16]].concat(), destination);
        let (reply, effects) = after("SET other 1", "GET k");
        assert_eq!(
            (reply, effects.writes().count(), effects.changes.len()),
            (reply_too_large(), 0, 0)
        );
        for (first, read) in
            [("SET k 1", "GET k"), ("DEL k", "GET k"), ("DEL other", "GETRANGE k 0 99")]
        {
            let (reply, effects) = after(first, read);
            assert_eq!((reply.is_error(), effects.writes().count()), (false, 1), "{first}");
        }
    }
}

#[test]
fn the_destination_decides_how_much_may_be_written() {
    let accepts = |count: usize, key_count: usize, destination| {
        let lines = Vec::from_iter((0..count).map(|at| format!("EXPIRE {} 9", at % key_count)));
        !evaluate(&lines, destination).0.is_error()
    };
    assert_eq!(ALL.map(|it| accepts(40, 40, it)), [true, false, false]);
    assert_eq!(ALL.map(|it| accepts(4, 4, it)), [true, false, true]);
    assert_eq!(ALL.map(|it| accepts(80, 1, it)), [true; 3]);
    assert_eq!(ALL.map(|it| accepts(80, 80, it)), [false; 3]);
    assert!(accepts(80, 80, Destination::Memory { budget: 100 << 20 }));
}

#[test]
fn the_result_depends_only_on_keys_that_are_read_before_they_are_written() {
    let (_, effects) = evaluate(&["SET a 1", "INCR a", "STRLEN b", "SET b 1"], Destination::Log);
    assert_eq!(Vec::from_iter(effects.keys.values().map(|it| it.version_read)), [None, Some(7)]);
}

/// A shard whose only keys are not yet applied.
struct Unapplied(Vec<Bytes>);

impl StoredKeys for Unapplied {
    fn count(&self) -> usize {
        0
    }

    fn contains(&self, _: &[u8]) -> bool {
        false
    }

    fn matching(&self, _: &[u8]) -> Result<Vec<Bytes>, Reply> {
        Ok(Vec::new())
    }

    fn unapplied(&self) -> Vec<Bytes> {
        self.0.clone()
    }
}

#[test]
fn keys_omits_a_transfer_key_that_is_not_yet_applied() {
    let stored = Unapplied(vec!["\0evenkeel-transfer:{own}1".into(), "own".into()]);
    let (reply, _) = evaluate_with_keys(&["SET own 1", "KEYS *"], Destination::Log, Some(&stored));
    assert_eq!(reply, Reply::Array(vec![Reply::OK, Reply::Array(vec![Reply::bulk("own")])]));
}
