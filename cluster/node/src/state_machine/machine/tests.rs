use evenkeel_core::consensus::{Payload, ReplicaId};
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier, Value};

use super::*;
use crate::encoding::entry::{Conditions, RequestId, encode};

/// Returns the term of `replica` in `round`, which began at the log index `opening`.
fn term(round: u64, replica: u64, opening: u64) -> LeaderTerm {
    LeaderTerm { ballot: Ballot { round, replica: ReplicaId(replica) }, start_index: opening }
}

/// Returns a write of `x` on the condition that `x` has the version `relies_on`.
fn write(term_of_evaluation: LeaderTerm, relies_on: u64, value: &[u8]) -> Bytes {
    put(term_of_evaluation, vec![(b"x", relies_on)], value)
}

/// Returns an unconditional write of `x`.
fn blind(term_of_evaluation: LeaderTerm, value: &[u8]) -> Bytes {
    put(term_of_evaluation, Vec::new(), value)
}

fn put(term_of_evaluation: LeaderTerm, conditions: Vec<(&[u8], u64)>, value: &[u8]) -> Bytes {
    let owned = |(key, version)| (Bytes::copy_from_slice(key), version);
    let conditions: Vec<_> = conditions.into_iter().map(owned).collect();
    let context = WriteContext {
        attachment: None,
        term_of_evaluation,
        time_ms: 1,
        request_id: RequestId::default(),
        reply: b"+OK\r\n",
        conditions: Conditions::Borrowed(&conditions),
    };
    let mut batch = BatchBuilder::new(&context.encode());
    batch.put(b"x", value, 0);
    batch.finish()
}

/// Applies the entries from log index 1 on and returns the value of `x`.
fn value_after(writes: &[Bytes]) -> Vec<u8> {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 1 << 20,
        eviction: Eviction::Lru,
        slot_of: slots::slot,
    });
    let mut machine = StateMachine::default();
    for (index, payload) in (1..).map(LogIndex).zip(writes) {
        let location = Location { segment: 0, offset: 0, size: 0 };
        machine.apply(index, payload, location, &mut store);
        let bytes = machine.encode();
        assert_eq!(StateMachine::decode(&mut Reader::new(&bytes)), Some(machine.clone()));
    }
    let found = store.peek(slots::slot(b"x"), b"x").unwrap();
    let Value::Memory(value) = found.value else { panic!("the value must be in memory") };
    value.to_vec()
}

/// Index 2 goes to another leader's write, and the deposed leader's entry at index 3, which depends
/// on its own index 2, is recovered. It must not overwrite the acknowledged write.
#[test]
fn a_stale_term_write_has_no_effect_if_its_dependency_was_replaced() {
    let first = write(term(1, 7, 0), 0, b"a");
    let our_term = term(2, 7, 1);
    let ours = write(our_term, 1, b"ab");
    let built_on_ours = write(our_term, 2, b"abc");
    assert_eq!(value_after(&[first.clone(), ours.clone(), built_on_ours.clone()]), b"abc");
    // The other leader has a later round, or a higher ballot in the same round.
    for their_term in [term(3, 8, 1), term(2, 8, 1)] {
        let theirs = write(their_term, 1, b"aX");
        assert_eq!(value_after(&[first.clone(), theirs, built_on_ours.clone()]), b"aX");
    }
    // A write may depend on any entry committed before its term began.
    assert_eq!(value_after(&[first, ours, write(term(4, 8, 2), 2, b"abY")]), b"abY");
}

/// A leader's entry at index 2 is lost, and its unconditional entry at index 3 is recovered after
/// the next leader's no-op. The second write of a pipeline must not take effect without the first.
#[test]
fn a_stale_term_write_has_no_effect_after_a_lost_entry() {
    let first = write(term(1, 7, 0), 0, b"a");
    let lost = blind(term(1, 7, 0), b"b");
    let second = blind(term(1, 7, 0), b"c");
    assert_eq!(value_after(&[first.clone(), lost, second.clone()]), b"c");
    let opening = encode(&Payload::Noop);
    assert_eq!(value_after(&[first.clone(), opening.clone(), second]), b"a");
    assert_eq!(value_after(&[first, opening, blind(term(2, 8, 2), b"d")]), b"d");
}

#[test]
fn state_from_an_earlier_release_is_decoded() {
    let ballot = Ballot { round: 3, replica: ReplicaId(7) };
    let machine = StateMachine {
        applied: LogIndex(8),
        ballot,
        last_write_index: 5,
        ..StateMachine::default()
    };
    let bytes = machine.encode();
    let old = StateMachine::decode(&mut Reader::new(&bytes[..bytes.len() - 40]));
    assert_eq!(
        old,
        Some(StateMachine { ballot: Ballot::default(), last_write_index: 0, ..machine })
    );
}
