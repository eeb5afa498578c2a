use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn tag(number: u32) -> Tag {
    Tag::from_number(number & ((1 << TAG_BITS) - 1))
}

/// Spreads numbers over the tags as a hash would.
fn spread(number: u64) -> Tag {
    Tag::of(number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn recount(index: &Index) -> (usize, u64) {
    let len = (0..index.slots.len()).map(|slot| index.addresses(slot as u16).count()).sum();
    (len, index.slots.iter().map(Words::bytes).sum())
}

/// No insertion causes a long pause, even with a million keys in one slot, as with a shared
/// `{tag}`.
#[test]
fn no_insertion_moves_more_than_two_runs() {
    let mut index = Index::new(1);
    let mut moved_max = 0;
    for number in 0..1_000_000 {
        moved_max = moved_max.max(index.insert(0, spread(number), ItemAddress(number)));
    }
    assert!(moved_max <= 3 * RUN_LEN_MAX, "{moved_max}");
    assert_eq!((index.len(), index.bytes()), recount(&index));
    assert_eq!(
        index.candidates(0, spread(77)).filter(|address| *address == ItemAddress(77)).count(),
        1
    );
    // A word takes 8 bytes; the rest is spare capacity.
    assert!(index.bytes() < 1_000_000 * 9, "{}", index.bytes());
}

/// The bound holds at every size, not only at the most favourable one.
#[test]
fn a_key_takes_less_than_ten_bytes() {
    const SLOTS: usize = 256;
    let mut index = Index::new(SLOTS);
    for number in 0..SLOTS as u64 * 2000 {
        let slot = (number.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 56) as u16;
        index.insert(slot, spread(number), ItemAddress(number));
        let len = index.len();
        if SLOTS * 32 <= len && len.is_multiple_of(1000) {
            assert!(index.bytes() <= len as u64 * 10, "{} bytes for {len}", index.bytes());
        }
    }
    assert!(index.bytes() * 100 <= index.len() as u64 * 880, "{}", index.bytes());
}

/// A tag's word is nearly always in the first window examined, both in slots of 300 words and in a
/// slot with several runs.
#[test]
fn interpolation_usually_finds_the_word_in_the_first_window() {
    let mut index = Index::new(65);
    let slot_of = |number: u64| if number < 19_200 { number as u16 % 64 } else { 64 };
    for number in 0..30_000 {
        index.insert(slot_of(number), spread(number), ItemAddress(number));
    }
    let is_seen = |number: &u64| {
        let window = index.window(slot_of(*number), spread(*number));
        window.iter().any(|word| tag_of(*word) == spread(*number))
    };
    let seen = (0..30_000).filter(is_seen).count();
    assert!(25_500 < seen, "{seen} of 30,000");
}

/// Looks up 2 million absent keys at 100 keys per slot (1.6 million keys per node).
#[test]
fn the_false_positive_rate_is_below_one_in_five_thousand() {
    let mut index = Index::new(16);
    for number in 0..1600 {
        index.insert(number as u16 % 16, spread(number), ItemAddress(number));
    }
    let absent = 1_000_000..3_000_000_u64;
    let false_positives =
        absent.map(|number| index.candidates(number as u16 % 16, spread(number)).count());
    let false_positives: usize = false_positives.sum();
    assert!(false_positives < 400, "{false_positives} of 2,000,000");
}

#[test]
fn an_emptied_index_frees_its_memory() {
    let mut index = Index::new(2);
    for number in 0..5000 {
        index.insert(1, spread(number), ItemAddress(number));
    }
    let full = index.bytes();
    for number in 0..5000 {
        assert!(index.remove(1, spread(number), ItemAddress(number)));
        assert!(!index.remove(1, spread(number), ItemAddress(number)));
        if number == 4000 {
            assert!(index.bytes() < full / 3, "{} of {full}", index.bytes());
        }
    }
    assert_eq!((index.len(), index.bytes()), (0, 0));
}

#[derive(Debug, Clone)]
enum Step {
    Insert(u16, u32),
    Remove(prop::sample::Index),
    Replace(prop::sample::Index),
    Clear(u16),
}

/// Tags that collide, cluster at either end, or are spread out.
fn any_tag() -> impl Strategy<Value = u32> {
    prop_oneof![
        Just(5_u32),
        0_u32..4,
        ((1_u32 << TAG_BITS) - 3)..(1 << TAG_BITS),
        any::<u32>(),
        1_000_000_u32..1_000_700,
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        40 => (0_u16..2, any_tag()).prop_map(|(slot, tag)| Step::Insert(slot, tag)),
        10 => any::<prop::sample::Index>().prop_map(Step::Remove),
        5 => any::<prop::sample::Index>().prop_map(Step::Replace),
        // Rare, so that runs grow long enough to be split.
        1 => (0_u16..200).prop_map(Step::Clear),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn the_index_matches_a_set(steps in prop::collection::vec(any_step(), 0..3000)) {
        let mut index = Index::new(2);
        let mut model: BTreeSet<(u16, Tag, u64)> = BTreeSet::new();
        for (next, step) in steps.into_iter().enumerate() {
            let next = next as u64;
            match step {
                Step::Insert(slot, number) => {
                    let moved = index.insert(slot, tag(number), ItemAddress(next));
                    prop_assert!(moved <= 3 * RUN_LEN_MAX + model.len());
                    model.insert((slot, tag(number), next));
                }
                Step::Remove(at) if !model.is_empty() => {
                    let picked = *model.iter().nth(at.index(model.len())).unwrap();
                    model.remove(&picked);
                    prop_assert!(index.remove(picked.0, picked.1, ItemAddress(picked.2)));
                    prop_assert!(!index.replace(picked.0, picked.1, ItemAddress(picked.2), ItemAddress(0)));
                }
                Step::Replace(at) if !model.is_empty() => {
                    let picked = *model.iter().nth(at.index(model.len())).unwrap();
                    model.remove(&picked);
                    model.insert((picked.0, picked.1, next));
                    prop_assert!(index.replace(picked.0, picked.1, ItemAddress(picked.2), ItemAddress(next)));
                }
                Step::Clear(slot) if slot < 2 => {
                    model.iter().filter(|(of, _, _)| *of == slot).for_each(|(_, tag, address)| {
                        assert!(index.remove(slot, *tag, ItemAddress(*address)));
                    });
                    model.retain(|(of, _, _)| *of != slot);
                }
                _ => (),
            }
        }
        prop_assert_eq!((index.len(), index.bytes()), recount(&index));
        for slot in 0..2 {
            let addresses: BTreeSet<u64> = index.addresses(slot).map(|address| address.0).collect();
            let wanted = model.iter().filter(|(of, _, _)| *of == slot);
            prop_assert_eq!(addresses, wanted.map(|(_, _, address)| *address).collect::<BTreeSet<_>>());
            prop_assert_eq!(index.len_in(slot), index.addresses(slot).count());
        }
        for (slot, tag, address) in &model {
            let found: Vec<ItemAddress> = index.candidates(*slot, *tag).collect();
            prop_assert!(found.contains(&ItemAddress(*address)));
            let same = model.iter().filter(|(of, other, _)| of == slot && other == tag).count();
            prop_assert_eq!(found.len(), same);
        }
    }
}

/// Scan cursors must mean the same on every replica and in every release. The key lengths cover
/// each code path of the hash function. If this fails after an update of `foldhash`, keep the old
/// version.
#[test]
fn key_tags_are_stable() {
    let key: Vec<u8> = (0..300_u32).map(|byte| (byte * 7) as u8).collect();
    let tags = [0, 3, 7, 16, 40, 200, 300].map(|size| Tag::of(hash(&key[..size])).number());
    assert_eq!(
        tags,
        [2_712_666, 3_521_020, 13_390_618, 15_107_178, 3_034_785, 12_125_340, 8_389_017]
    );
}
