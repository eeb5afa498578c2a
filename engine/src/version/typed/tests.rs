use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::version::expiry::KEPT_COUNT_MAX;

const REPLICA_COUNT: usize = 3;
const NAME_COUNT: u8 = 5;

/// The contract, with explicit sets: every write that a copy has seen, and those that a later one had seen.
#[derive(Debug, Clone, Default)]
struct History {
    writes: BTreeMap<u64, (u8, Change)>,
    undone: BTreeSet<u64>,
}

#[derive(Debug, Clone, Default)]
struct Copy {
    set: VersionSet,
    history: History,
}

#[derive(Debug, Clone)]
enum Step {
    Change(u8, Change),
    /// A delete with the context of an earlier state of any replica.
    Delete(usize),
    /// An earlier state of any replica arrives.
    Deliver(usize),
    /// All replicas exchange their states, and this one purges its resets.
    Purge,
}

impl Copy {
    fn merge(&mut self, other: &Copy) {
        self.set.merge(&other.set);
        self.history.writes.extend(other.history.writes.clone());
        self.history.undone.extend(&other.history.undone);
    }
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    // Three values fill a page.
    let value = any::<u8>().prop_map(|byte| Change::Assign(vec![byte; PAGE_SIZE_MAX / 3].into()));
    let change = prop_oneof![2 => value, 4 => any::<i128>().prop_map(Change::Add), 1 => Just(Change::Remove)];
    let step = prop_oneof![
        12 => (0..NAME_COUNT, change).prop_map(|(name, change)| Step::Change(name, change)),
        2 => any::<usize>().prop_map(Step::Delete),
        8 => any::<usize>().prop_map(Step::Deliver),
        1 => Just(Step::Purge),
    ];
    prop::collection::vec((0..REPLICA_COUNT, step), 1..40)
}

fn kinds() -> impl Strategy<Value = Kind> {
    prop_oneof![3 => Just(Kind::Hash), 1 => Just(Kind::String)]
}

/// The time of a write is its counter.
fn edit(set: &mut VersionSet, (actor, ms): (u64, u64), kind: Kind, name: u8, change: Change) {
    let expires_at_ms = set.current(ms).map_or(0, |current| current.expires_at_ms);
    let changes = vec![(vec![name].into(), change)];
    let edit = Edit { kind, replaces: false, changes, expires_at_ms, settled_ms: 0 };
    set.edit(edit, Dot { actor, counter: ms }, Timestamp::from_ms(ms), ms);
}

fn expire(set: &mut VersionSet, (actor, ms): (u64, u64), expires_at_ms: u64) {
    let kind = set.current(ms).unwrap().kind;
    let edit = Edit { kind, replaces: false, changes: Vec::new(), expires_at_ms, settled_ms: 0 };
    set.edit(edit, Dot { actor, counter: ms }, Timestamp::from_ms(ms), ms);
}

fn replace(
    set: &mut VersionSet,
    (actor, ms): (u64, u64),
    read: &VersionSet,
    value: Option<&'static str>,
) {
    let dot = Dot { actor, counter: ms };
    let timestamp = Timestamp::from_ms(ms);
    let mut encoded = Vec::new();
    read.increments().encode(&mut encoded);
    set.reset_seen(&Increments::decode(encoded.into()).unwrap(), dot);
    set.write(
        read.context(),
        Sibling { dot, timestamp, value: value.map(Bytes::from), expires_at_ms: 0 },
    );
}

/// Returns the state of the replica before and after each step.
fn run(kind: Kind, steps: &[(usize, Step)]) -> Vec<(VersionSet, Copy)> {
    let mut replicas = vec![Copy::default(); REPLICA_COUNT];
    let mut states = vec![(VersionSet::default(), Copy::default())];
    for (ms, (index, step)) in (1..).zip(steps.iter().cloned()) {
        let mut own = replicas[index].clone();
        let stamp = (index as u64, ms);
        let recent = |pick: usize| &states[states.len() - 1 - pick % states.len().min(8)].1;
        match step {
            Step::Change(_, Change::Assign(_) | Change::Remove) if kind == Kind::String => (),
            Step::Change(name, change) => {
                let name = if kind == Kind::String { 0 } else { name };
                edit(&mut own.set, stamp, kind, name, change.clone());
                if !matches!(change, Change::Add(_)) {
                    let seen = own.history.writes.iter().filter(|(_, write)| write.0 == name);
                    own.history.undone.extend(seen.map(|(ms, _)| *ms));
                }
                own.history.writes.insert(ms, (name, change));
            }
            Step::Delete(pick) => {
                replace(&mut own.set, stamp, &recent(pick).set, None);
                own.history.writes.extend(recent(pick).history.writes.clone());
                own.history.undone.extend(recent(pick).history.writes.keys());
            }
            Step::Deliver(pick) => own.merge(recent(pick)),
            Step::Purge => {
                replicas.iter().for_each(|other| own.merge(other));
                replicas.fill(own.clone());
                own.set.purge_resets(&own.set.context().clone());
                assert!(!own.set.has_unused_resets());
                states.push((own.set.clone(), own.clone()));
                replicas[index] = own;
                continue;
            }
        }
        states.push((std::mem::replace(&mut replicas[index], own.clone()).set, own));
    }
    states
}

fn merged(one: &VersionSet, other: &VersionSet) -> VersionSet {
    let mut merged = one.clone();
    merged.merge(other);
    merged
}

fn read(set: &VersionSet, name: u8, now_ms: u64) -> (Option<Bytes>, Option<i128>) {
    match set.current(now_ms).and_then(|current| set.read(&current, &[name])) {
        Some(Reading { value, sum, .. }) => (value.map(|it| it.content), sum.map(|it| it.content)),
        None => (None, None),
    }
}

/// Returns the set as it is opened from its root, with the chosen pages, and their number.
fn opened(stored: &VersionSet, choose: impl Fn(&VersionSet) -> Vec<u64>) -> (VersionSet, usize) {
    let none = VersionVector::default();
    let mut set = VersionSet::decode(stored.indexed_root().encode(&none).into(), &none).unwrap();
    assert!(set.open_index());
    let ids = choose(&set);
    let chosen = stored.pages().iter().filter(|page| ids.contains(&page.id()));
    set.fill(&Vec::from_iter(chosen.cloned()));
    (set, ids.len())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_remove_undoes_exactly_the_writes_that_it_has_seen(kind in kinds(), steps in steps()) {
        for (_, Copy { set, history }) in run(kind, &steps) {
            for name in 0..if kind == Kind::String { 1 } else { NAME_COUNT } {
                let mut value = None;
                let mut sum = None::<i128>;
                for (ms, (written, change)) in &history.writes {
                    match change {
                        _ if *written != name || history.undone.contains(ms) => (),
                        Change::Assign(new) => value = Some(new.clone()),
                        Change::Add(amount) => sum = Some(sum.unwrap_or(0).wrapping_add(*amount)),
                        Change::Remove => (),
                    }
                }
                prop_assert_eq!(read(&set, name, 0), (value, sum));
            }
        }
    }

    #[test]
    fn merge_is_commutative_associative_and_idempotent(kind in kinds(), steps in steps(), picks: [usize; 3]) {
        let states = run(kind, &steps);
        let [a, b, c] = picks.map(|pick| &states[pick % states.len()].1.set);
        prop_assert_eq!(merged(a, b), merged(b, a));
        prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
        prop_assert_eq!(&merged(a, a), a);
    }

    #[test]
    fn an_accepted_delta_has_the_effect_of_the_whole_state(kind in kinds(), steps in steps(), pick: usize) {
        let states = run(kind, &steps);
        for (before, Copy { set: after, .. }) in &states {
            let delta = Delta::decode(after.delta_since(before).encode().into()).unwrap();
            prop_assert!(before.accepts(&delta));
            for receiver in [before, &states[pick % states.len()].1.set] {
                let mut received = receiver.clone();
                let whole = merged(receiver, after);
                if received.accepts(&delta) {
                    received.merge_delta(&delta);
                    prop_assert_eq!(received.siblings(), whole.siblings());
                    for name in 0..NAME_COUNT {
                        prop_assert_eq!(read(&received, name, 0), read(&whole, name, 0));
                    }
                }
            }
        }
    }

    #[test]
    fn a_set_survives_its_encodings(kind in kinds(), steps in steps()) {
        let set = run(kind, &steps).pop().unwrap().1.set;
        let none = VersionVector::default();
        let decode = |set: &VersionSet| VersionSet::decode(set.encode(&none).into(), &none).unwrap();
        prop_assert_eq!(&decode(&set), &set);
        prop_assert_eq!(decode(&set.abridged()).current(0), set.current(0));
        let pages = set.pages().iter().map(|page| Page::decode(page.encode().into()).unwrap());
        let pages: Vec<Page> = pages.collect();
        if !pages.is_empty() {
            prop_assert_eq!(decode(&set.indexed_root()).with_pages(pages.clone()), Some(set.clone()));
        }
        prop_assert_eq!(decode(&set.root()).with_pages(pages), Some(set));
    }

    #[test]
    fn a_set_with_unread_pages_changes_like_the_whole_one(changes in prop::collection::vec((0..60_u8, 0..4_usize), 1..60)) {
        let value = |size: usize| Change::Assign(vec![0; size * 400].into());
        let mut whole = VersionSet::default();
        for name in 0..60 {
            edit(&mut whole, (1, 1 + u64::from(name)), Kind::Hash, name, value(3));
        }
        let mut stored = whole.clone();
        for (ms, (name, size)) in (100..).zip(changes) {
            let change = if size < 2 { Change::Remove } else { value(size) };
            let changes = vec![(vec![name].into(), change.clone())];
            let planned = Edit { kind: Kind::Hash, replaces: false, changes, expires_at_ms: 0, settled_ms: 0 };

            let (mut reader, count) = opened(&stored, |set| set.pages_to_read(Kind::Hash, [&[name][..]].into_iter()));
            prop_assert!(count == 1 || stored.elements_size() <= 2 * PAGE_SIZE_MAX);
            prop_assert_eq!(read(&reader, name, ms), read(&whole, name, ms));
            reader.fill(stored.pages());
            prop_assert_eq!(reader.encode(&VersionVector::default()), whole.encode(&VersionVector::default()));

            let (before, _) = opened(&stored, |set| set.pages_to_edit(&planned, ms));
            let mut writer = before.clone();
            edit(&mut writer, (1, ms), Kind::Hash, name, change.clone());
            edit(&mut whole, (1, ms), Kind::Hash, name, change);
            prop_assert_eq!(&writer, &whole);

            let delta = writer.delta_since(&before);
            let (mut receiver, _) = opened(&stored, |set| set.pages_to_merge(&delta));
            receiver.merge_delta(&delta);
            prop_assert_eq!(&receiver, &whole);
            receiver.fill(stored.pages());
            stored = receiver;
        }
    }
}

#[test]
fn a_change_to_a_large_set_has_a_small_delta_and_one_new_page() {
    let mut set = VersionSet::default();
    let member = |number: u32| (number.to_string().into(), Change::Assign(Bytes::new()));
    let changes = (0..10_000).map(member).collect();
    let all = Edit { kind: Kind::Set, replaces: false, changes, expires_at_ms: 0, settled_ms: 0 };
    set.edit(all, Dot { actor: 1, counter: 1 }, Timestamp::from_ms(1), 1);
    let before = set.clone();
    edit(&mut set, (2, 2), Kind::Set, b'5', Change::Remove);
    assert_eq!(set.length(&set.current(2).unwrap()), 9_999);
    assert!(set.delta_since(&before).encode().len() < 100);
    assert_eq!(set.page_ids().iter().filter(|id| !before.page_ids().contains(id)).count(), 1);
    assert!(!VersionSet::default().accepts(&set.delta_since(&before)));
}

#[test]
fn a_set_replaces_only_the_increments_that_it_has_seen() {
    let mut one = VersionSet::default();
    edit(&mut one, (1, 1), Kind::String, 0, Change::Add(5));
    let mut two = one.clone();
    replace(&mut two, (2, 3), &one, Some("100"));
    edit(&mut one, (1, 2), Kind::String, 0, Change::Add(1));
    assert_eq!(read(&merged(&one, &two), 0, 3), (Some("100".into()), Some(1)));
}

#[test]
fn a_ttl_outlives_concurrent_edits_and_spares_those_after_its_end() {
    let mut one = VersionSet::default();
    edit(&mut one, (1, 1), Kind::Hash, 0, Change::Add(1));
    let mut two = one.clone();
    expire(&mut one, (1, 2), 10);
    edit(&mut two, (2, 3), Kind::Hash, 1, Change::Add(2));
    assert_eq!(merged(&one, &two).ends_at_ms(), Some(10));

    edit(&mut two, (2, 11), Kind::Hash, 2, Change::Add(3));
    let mut both = merged(&one, &two);
    assert_eq!([0, 1, 2].map(|name| read(&both, name, 12).1), [None, None, Some(3)]);
    edit(&mut both, (1, 12), Kind::Hash, 0, Change::Add(4));
    assert_eq!([0, 1, 2].map(|name| read(&both, name, 12).1), [Some(4), None, Some(3)]);
    assert_eq!(both.ends_at_ms(), None);
}

#[test]
fn the_later_type_wins_and_the_other_does_not_return() {
    let [mut hash, mut set] = [(); 2].map(|()| VersionSet::default());
    edit(&mut hash, (1, 1), Kind::Hash, 0, Change::Add(1));
    edit(&mut set, (2, 2), Kind::Set, 0, Change::Assign(Bytes::new()));
    let mut both = merged(&hash, &set);
    assert_eq!(both.current(3).unwrap().kind, Kind::Set);
    edit(&mut both, (1, 3), Kind::Set, 0, Change::Remove);
    assert_eq!(merged(&both, &hash).ends_at_ms(), Some(0));
}

#[test]
fn a_renewal_keeps_what_expired_elsewhere_but_a_new_key_does_not() {
    let mut idle = VersionSet::default();
    edit(&mut idle, (1, 1), Kind::String, 0, Change::Add(1));
    expire(&mut idle, (1, 2), 10);
    let [mut renewed, mut recreated] = [(); 2].map(|()| idle.clone());
    edit(&mut idle, (1, 3), Kind::String, 0, Change::Add(2));
    expire(&mut renewed, (2, 9), 30);
    edit(&mut recreated, (3, 20), Kind::String, 0, Change::Add(4));
    expire(&mut recreated, (3, 21), 30);
    for (other, sum) in [(renewed, 3), (recreated, 4)] {
        assert_eq!(read(&merged(&idle, &other), 0, 25).1, Some(sum));
        assert_eq!(merged(&idle, &other).ends_at_ms(), Some(30));
    }
}

#[test]
fn a_renewal_brings_back_what_a_later_write_found_expired() {
    for kind in [Kind::String, Kind::Hash] {
        let mut late = VersionSet::default();
        edit(&mut late, (1, 1), kind, 0, Change::Add(10));
        expire(&mut late, (1, 2), 10);
        let mut renewed = late.clone();
        expire(&mut renewed, (2, 9), 100);
        edit(&mut late, (1, 20), kind, 0, Change::Add(1));

        // The first time is that of a clock that is behind.
        assert_eq!([9, 20].map(|now_ms| read(&late, 0, now_ms).1), [Some(1); 2]);
        assert_eq!(late.ends_at_ms(), None);
        let mut both = merged(&late, &renewed);
        assert_eq!((read(&both, 0, 21).1, both.ends_at_ms()), (Some(11), Some(100)));
        edit(&mut both, (1, 22), kind, 0, Change::Add(2));
        assert_eq!((read(&both, 0, 22).1, both.siblings().len()), (Some(13), 1));
    }
}

#[test]
fn a_renewal_brings_back_the_string_of_a_counter() {
    let mut late = VersionSet::default();
    replace(&mut late, (1, 1), &VersionSet::default(), Some("10"));
    late.renew(2, 10, Timestamp::from_ms(2));
    let mut renewed = late.clone();
    renewed.renew(9, 100, Timestamp::from_ms(9));
    edit(&mut late, (2, 20), Kind::String, 0, Change::Add(1));

    assert_eq!(read(&late, 0, 21), (None, Some(1)));
    assert_eq!(read(&merged(&late, &renewed), 0, 21), (Some("10".into()), Some(1)));
}

#[test]
fn expired_content_is_bounded_and_goes_once_it_is_settled() {
    let mut set = VersionSet::default();
    for window in 1..100 {
        edit(&mut set, (1, 10 * window), Kind::Hash, window as u8, Change::Add(1));
        expire(&mut set, (1, 10 * window + 1), 10 * window + 5);
        assert_eq!(set.length(&set.current(10 * window + 2).unwrap()), 1);
    }
    assert_eq!(
        (set.siblings().len(), set.element_count()),
        (KEPT_COUNT_MAX + 1, KEPT_COUNT_MAX + 1)
    );

    let changes = vec![(Bytes::new(), Change::Add(1))];
    let last =
        Edit { kind: Kind::Hash, replaces: false, changes, expires_at_ms: 0, settled_ms: 995 };
    set.edit(last, Dot { actor: 1, counter: 1_000 }, Timestamp::from_ms(1_000), 1_000);
    assert_eq!((set.siblings().len(), set.element_count()), (1, 1));
}

#[test]
fn an_entry_from_a_clock_that_is_ahead_does_not_outlive_its_key() {
    let mut set = VersionSet::default();
    let add = |expires_at_ms| {
        let changes = vec![(Bytes::new(), Change::Add(1))];
        Edit { kind: Kind::String, replaces: false, changes, expires_at_ms, settled_ms: 0 }
    };
    set.edit(add(10), Dot { actor: 1, counter: 1 }, Timestamp::from_ms(50), 1);
    set.edit(add(0), Dot { actor: 1, counter: 2 }, Timestamp::from_ms(51), 11);
    assert_eq!(read(&set, 0, 12).1, Some(1));
}

#[test]
fn an_increment_just_before_the_expiry_does_not_keep_its_series() {
    let mut old = VersionSet::default();
    edit(&mut old, (1, 1), Kind::String, 0, Change::Add(100));
    expire(&mut old, (1, 2), 10);
    let mut new = old.clone();
    edit(&mut new, (2, 11), Kind::String, 0, Change::Add(1));

    let changes = vec![(Bytes::new(), Change::Add(1))];
    let last =
        Edit { kind: Kind::String, replaces: false, changes, expires_at_ms: 10, settled_ms: 0 };
    old.edit(last, Dot { actor: 1, counter: 9 }, Timestamp::from_ms(11), 9);
    assert_eq!(read(&merged(&old, &new), 0, 12).1, Some(1));
}

#[test]
fn a_delta_from_a_replica_that_has_purged_the_old_content_is_refused() {
    let mut keeping = VersionSet::default();
    edit(&mut keeping, (1, 1), Kind::Hash, 0, Change::Add(1));
    expire(&mut keeping, (1, 2), 10);
    let mut purged = VersionSet::empty(keeping.context().clone());
    edit(&mut keeping, (1, 20), Kind::Hash, 1, Change::Add(1));
    purged.merge(&keeping);

    let before = purged.clone();
    edit(&mut purged, (2, 21), Kind::Hash, 2, Change::Add(1));
    assert!(!keeping.accepts(&purged.delta_since(&before)));
    assert!(merged(&keeping, &purged).accepts(&purged.delta_since(&before)));
}

#[test]
fn a_ttl_that_was_extended_settles_nothing() {
    let mut short = VersionSet::default();
    edit(&mut short, (1, 1), Kind::Hash, 0, Change::Add(1));
    expire(&mut short, (1, 2), 100);
    let mut extended = short.clone();
    expire(&mut extended, (2, 3), 200);
    edit(&mut short, (1, 4), Kind::Hash, 0, Change::Add(1));
    let [mut late, mut renewed] = [(); 2].map(|()| merged(&short, &extended));
    expire(&mut renewed, (2, 190), 1_000);

    let changes = vec![(vec![1].into(), Change::Add(1))];
    let last =
        Edit { kind: Kind::Hash, replaces: false, changes, expires_at_ms: 0, settled_ms: 150 };
    late.edit(last, Dot { actor: 1, counter: 210 }, Timestamp::from_ms(210), 210);
    assert_eq!(read(&merged(&late, &renewed), 0, 211).1, Some(2));
}
