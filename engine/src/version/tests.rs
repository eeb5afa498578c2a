use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const REPLICA_COUNT: usize = 3;

/// The model of a copy: the explicit sets of all writes that it has seen, and of those that a write
/// has replaced.
#[derive(Debug, Clone, Default)]
struct History {
    seen: BTreeSet<Dot>,
    replaced: BTreeSet<Dot>,
}

#[derive(Debug, Clone, Default)]
struct Copy {
    set: VersionSet,
    history: History,
}

#[derive(Debug, Clone)]
enum Step {
    /// A client writes to a replica, with the context of an earlier state of any replica.
    Write { to: usize, read: usize, is_delete: bool },
    /// An earlier state of any replica arrives, perhaps late or for the second time.
    Deliver { to: usize, state: usize },
    /// Like `Deliver`, after a change of that state's expiry times.
    Renew { to: usize, state: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = (0..REPLICA_COUNT, any::<usize>(), any::<bool>())
        .prop_map(|(to, read, is_delete)| Step::Write { to, read, is_delete });
    let deliver =
        (0..REPLICA_COUNT, any::<usize>()).prop_map(|(to, state)| Step::Deliver { to, state });
    let renew =
        (0..REPLICA_COUNT, any::<usize>()).prop_map(|(to, state)| Step::Renew { to, state });
    prop::collection::vec(prop_oneof![write, deliver, renew], 1..24)
}

/// Returns every state that any replica has had.
fn run(steps: &[Step]) -> Vec<Copy> {
    let mut replicas = vec![Copy::default(); REPLICA_COUNT];
    let mut states = vec![Copy::default()];
    for (counter, step) in (1..).zip(steps) {
        let (Step::Write { to, read: other, .. }
        | Step::Deliver { to, state: other }
        | Step::Renew { to, state: other }) = *step;
        let own = &mut replicas[to];
        let other = &states[other % states.len()];
        own.history.seen.extend(&other.history.seen);
        if let Step::Write { is_delete, .. } = *step {
            let dot = Dot { actor: to as u64, counter };
            let value = (!is_delete).then(|| Bytes::from(format!("{counter:40}")));
            let timestamp = Timestamp(counter % 3);
            own.set.write(
                other.set.context(),
                Sibling { dot, timestamp, value, expires_at_ms: counter << 20 },
            );
            own.history.replaced.extend(&other.history.seen);
            own.history.seen.insert(dot);
        } else {
            let mut received = other.set.clone();
            if matches!(step, Step::Renew { .. }) {
                received.renew(0, (counter % 5) << 22, Timestamp(counter % 3));
            }
            own.set.merge(&received);
            own.set.discard_expired(counter << 19);
            own.history.replaced.extend(&other.history.replaced);
        }
        states.push(own.clone());
    }
    states
}

fn merged(one: &VersionSet, other: &VersionSet) -> VersionSet {
    let mut merged = one.clone();
    merged.merge(other);
    merged
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_siblings_are_the_writes_that_nothing_has_replaced(steps in steps()) {
        for Copy { set, history } in run(&steps) {
            let dots: Vec<Dot> = set.siblings().iter().map(|sibling| sibling.dot).collect();
            prop_assert_eq!(dots, history.seen.difference(&history.replaced).copied().collect::<Vec<_>>());
            prop_assert_eq!(set.context(), &history.seen.into_iter().collect());
        }
    }

    #[test]
    fn merge_is_commutative_associative_and_idempotent(steps in steps(), picks: [usize; 3]) {
        let states = run(&steps);
        let [a, b, c] = picks.map(|pick| &states[pick % states.len()].set);
        prop_assert_eq!(merged(a, b), merged(b, a));
        prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
        prop_assert_eq!(&merged(a, a), a);
    }

    #[test]
    fn a_set_survives_its_encoding_relative_to_any_part_of_its_context(steps in steps(), pick: usize) {
        let states = run(&steps);
        for Copy { set, .. } in &states {
            let known = set.context().meet(states[pick % states.len()].set.context());
            let decoded = VersionSet::decode(set.encode(&known).into(), &known);
            prop_assert_eq!(decoded.as_ref(), Some(set));
        }
    }

    #[test]
    fn decoding_keeps_the_invariant_for_any_bytes(tail in prop::collection::vec(0..3_u8, 0..60), format in 1..3_u8) {
        let bytes = Bytes::from([&[format], &tail[..]].concat());
        if let Some(set) = VersionSet::decode(bytes, &VersionVector::default()) {
            prop_assert!(set.siblings().iter().all(|sibling| set.context().contains(sibling.dot)));
            prop_assert!(set.siblings().is_sorted_by(|one, other| one.dot < other.dot));
        }
    }
}

#[test]
fn the_encoding_of_a_key_without_siblings_is_fixed() {
    let others = [1, 2].map(|actor| Dot { actor, counter: 9 });
    let known: VersionVector = others.into_iter().collect();
    let mut set = VersionSet::default();
    let dot = Dot { actor: 3, counter: 1 << 20 };
    set.write(
        &known,
        Sibling { dot, timestamp: Timestamp(4), value: Some("v".into()), expires_at_ms: 0 },
    );
    let wanted = b"\x01\0\x03\0\0\0\0\0\0\0\x80\x80\x40\x04\0\0\0\0\0\0\0\0\x02v";
    assert_eq!(set.encode(&known), wanted);
    assert_eq!(VersionSet::decode(Bytes::from_static(&wanted[..wanted.len() - 1]), &known), None);
}

#[test]
fn a_renewal_outlives_a_discard_but_not_a_delete() {
    let mut first = VersionSet::default();
    let dot = Dot { actor: 1, counter: 1 };
    let value = Some(Bytes::from(vec![7; 100]));
    let sibling = Sibling { dot, timestamp: Timestamp(1), value, expires_at_ms: 10 };
    first.write(&VersionVector::default(), sibling.clone());
    let [mut renewed, mut discarded, mut deleted] = [(); 3].map(|()| first.clone());
    renewed.renew(9, 20, Timestamp(9));
    discarded.discard_expired(10);
    let dot = Dot { actor: 2, counter: 1 };
    deleted.write(first.context(), Sibling { dot, value: None, expires_at_ms: 0, ..sibling });

    assert_eq!(discarded.siblings()[0].value, None);
    assert!(merged(&discarded, &renewed).siblings()[0].value_at(19).is_some());
    assert_eq!(merged(&renewed, &deleted), deleted);
    let mut shortened = renewed.clone();
    shortened.renew(9, 15, Timestamp(2));
    assert_eq!(merged(&renewed, &shortened), shortened, "a later change wins on a slow clock too");
}

#[test]
fn the_clock_never_goes_back_and_passes_what_it_observes() {
    let mut clock = HybridClock::default();
    let none = Timestamp::default();
    let first = clock.tick(1_000, none);
    assert_eq!(first, Timestamp::from_ms(1_000));
    assert!(first < clock.tick(900, none));
    clock.observe(1_000, Timestamp::from_ms(2_000));
    assert!(Timestamp::from_ms(2_000) < clock.tick(1_000, none));
}

#[test]
fn a_timestamp_far_ahead_affects_only_the_write_that_replaces_it() {
    let mut clock = HybridClock::default();
    let none = Timestamp::default();
    let ahead = Timestamp::from_ms(86_400_000);
    assert!(ahead < clock.tick(1_000, ahead));
    assert_eq!(clock.tick(1_000, none).ms(), 1_000);
    clock.tick(ahead.ms(), none);
    assert_eq!(clock.tick(2_000, none).ms(), 2_000, "the wall clock was corrected");
}
