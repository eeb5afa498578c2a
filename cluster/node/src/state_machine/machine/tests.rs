use evenkeel_core::consensus::{Payload, ReplicaId};
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier, Value};

use super::*;
use crate::encoding::entry::{Conditions, RequestId, encode};

/// A ballot of the round, led by the replica, opened by the slot.
fn term(round: u64, replica: u64, opening: u64) -> LeaderTerm {
    LeaderTerm { ballot: Ballot { round, replica: ReplicaId(replica) }, opening }
}

/// A write of `x` that relies on what slot `relies_on` wrote.
fn write(term_of_evaluation: LeaderTerm, relies_on: u64, value: &[u8]) -> Bytes {
    put(term_of_evaluation, vec![(b"x", relies_on)], value)
}

/// One that relies on nothing.
fn blind(term_of_evaluation: LeaderTerm, value: &[u8]) -> Bytes {
    put(term_of_evaluation, Vec::new(), value)
}

fn put(term_of_evaluation: LeaderTerm, conditions: Vec<(&[u8], u64)>, value: &[u8]) -> Bytes {
    let kept = |(key, version)| (Bytes::copy_from_slice(key), version);
    let conditions: Vec<_> = conditions.into_iter().map(kept).collect();
    let context = WriteContext {
        term_of_evaluation,
        time_ms: 1,
        session: RequestId::default(),
        reply: b"+OK\r\n",
        conditions: Conditions::Given(&conditions),
    };
    let mut batch = BatchBuilder::new(&context.encode());
    batch.put(b"x", value, 0);
    batch.finish()
}

/// The value of `x` after these writes, from slot 1 on.
fn after(writes: &[Bytes]) -> Vec<u8> {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 1 << 20,
        eviction: Eviction::Lru,
        slot_of: slots::slot,
    });
    let mut machine = StateMachine::default();
    for (slot, payload) in (1..).map(LogIndex).zip(writes) {
        let home = Location { segment: 0, offset: 0, size: 0 };
        machine.apply(slot, payload, home, &mut store);
        let bytes = machine.encode();
        assert_eq!(StateMachine::decode(&mut Reader::new(&bytes)), Some(machine.clone()));
    }
    let found = store.peek(slots::slot(b"x"), b"x").unwrap();
    let Value::Memory(value) = found.value else { panic!("nothing leaves memory here") };
    value.to_vec()
}

/// Goal: an acknowledged write is not undone by entries of a deposed leader that come back. Method: its
/// slot 2 went to another leader, its slot 3 relies on slot 2.
#[test]
fn what_a_deposed_leader_built_on_its_own_entries_falls_with_them() {
    let first = write(term(1, 7, 0), 0, b"a");
    let we = term(2, 7, 1);
    let (ours, built_on_ours) = (write(we, 1, b"ab"), write(we, 2, b"abc"));
    assert_eq!(after(&[first.clone(), ours.clone(), built_on_ours.clone()]), b"abc");
    // A later round, and a higher ballot of the same round: two candidates may both have led in it.
    for they in [term(3, 8, 1), term(2, 8, 1)] {
        let theirs = write(they, 1, b"aX");
        assert_eq!(after(&[first.clone(), theirs, built_on_ours.clone()]), b"aX");
    }
    // What was chosen before the ballot began may be relied on, whoever wrote it.
    assert_eq!(after(&[first, ours, write(term(4, 8, 2), 2, b"abY")]), b"abY");
}

/// Goal: of two writes of one pipeline the second never takes effect without the first. Method: a leader's slot 2 is
/// lost, and its slot 3 comes back behind the opening of the next leader; it relies on nothing.
#[test]
fn what_a_deposed_leader_wrote_behind_a_lost_entry_is_lost_too() {
    let first = write(term(1, 7, 0), 0, b"a");
    let (lost, second) = (blind(term(1, 7, 0), b"b"), blind(term(1, 7, 0), b"c"));
    assert_eq!(after(&[first.clone(), lost, second.clone()]), b"c");
    let opening = encode(&Payload::Noop);
    assert_eq!(after(&[first.clone(), opening.clone(), second]), b"a");
    assert_eq!(after(&[first, opening, blind(term(2, 8, 2), b"d")]), b"d");
}

#[test]
fn the_state_that_an_earlier_release_wrote_is_read() {
    let ballot = Ballot { round: 3, replica: ReplicaId(7) };
    let machine =
        StateMachine { applied: LogIndex(8), ballot, wrote: 5, ..StateMachine::default() };
    let bytes = machine.encode();
    let old = StateMachine::decode(&mut Reader::new(&bytes[..bytes.len() - 40]));
    assert_eq!(old, Some(StateMachine { ballot: Ballot::default(), wrote: 0, ..machine }));
}
