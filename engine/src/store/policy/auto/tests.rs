use super::*;
use crate::index::hash;

/// A shadow of 100 items is the most that this pays for.
const BUDGET: u64 = 100 * BUDGET_PARTS * ITEM_BYTES * CANDIDATES.len() as u64;

fn with_shadows(len: usize, budget: u64) -> Auto {
    let mut auto = Auto::new();
    assert_eq!(auto.decide(None, budget), None);
    assert!(auto.shadows.is_empty(), "while there is room, there is nothing to decide");
    assert_eq!(auto.decide(Some(len), budget), None);
    auto
}

/// Goal: shadows keep to their part of the budget, and are not made anew for a little more or less.
#[test]
fn the_sample_is_as_large_as_the_budget_pays_for() {
    assert_eq!([99, 100, 399, 400].map(|len| with_shadows(len, BUDGET).thinning), [0, 1, 2, 3]);
    let mut auto = with_shadows(400, BUDGET);
    assert_eq!((0..20).filter(|hash| auto.samples(*hash)).collect::<Vec<_>>(), [0, 8, 16]);
    for (len, thinning) in [(800, 3), (200, 3), (1_600, 5), (99, 0)] {
        auto.requests_in_round = u64::MAX;
        auto.decide(Some(len), BUDGET);
        assert_eq!(auto.thinning, thinning, "with {len}");
    }
}

/// Goal: each shadow is scored by its own hits. Method: a key that all have, one that none has, one that is too large
/// for an eighth of the budget, and one that the second has alone.
#[test]
fn hits_and_differences_are_counted() {
    let mut auto = with_shadows(400, BUDGET);
    let [all, none, large, one] = [b"a", b"b", b"c", b"d"].map(|key| hash(key) << 3);
    auto.stored(all, 10);
    auto.stored(large, BUDGET as u32 / 8 + 1);
    let sampled = auto.in_sample(one);
    auto.shadows[1].store(sampled, 10);
    assert!(5 * ITEM_BYTES <= auto.bytes());
    [all, none, large, one].into_iter().for_each(|key| auto.asked(key, None));
    let scores = auto.scores.map(|score| (score.hits, score.differences));
    assert_eq!(scores, [(1.0, 0.0), (2.0, 1.0), (1.0, 0.0), (1.0, 0.0)]);
    assert_eq!((auto.requests, auto.requests_in_round), (4.0, 4));
}

#[test]
fn a_round_has_enough_requests_for_its_shadows() {
    for (len, count) in [(10, 500), (4_000, 8_000)] {
        let ends = |count| {
            let mut auto = with_shadows(len, 1 << 40);
            auto.requests_in_round = count;
            auto.decide(Some(len), 1 << 40);
            auto.requests_in_round == 0
        };
        assert_eq!([count - 1, count].map(ends), [false, true], "with {len}");
    }
}

/// Goal: neither chance nor a trifle changes the rule, and the past fades. Method: leads at both bounds.
#[test]
fn who_is_clearly_ahead_takes_over() {
    let round = |lead: f64, differences: f64| {
        let mut auto = with_shadows(10, BUDGET);
        (auto.requests, auto.requests_in_round) = (10_000.0, 10_000);
        auto.scores[0].hits = 1_000.0;
        auto.scores[2] = Score { hits: 1_000.0 + lead, differences };
        let rule = auto.decide(Some(10), BUDGET);
        assert_eq!((auto.requests, auto.scores[0].hits), (5_000.0, 500.0));
        (rule, auto.ruling, auto.scores[2].differences)
    };
    assert_eq!([round(40.0, 100.0), round(60.0, 400.0)], [(None, 0, 50.0), (None, 0, 200.0)]);
    assert_eq!([round(41.0, 100.0), round(61.0, 400.0)], [(Some(Rule::Lru), 2, 0.0); 2]);
}

/// Goal: shadows that were made for an empty cache do not grow with all that is written to it. Method: as after a flush:
/// one read, then writes only.
#[test]
fn shadows_keep_to_their_part_though_nobody_reads() {
    let mut auto = with_shadows(0, BUDGET);
    for key in 0..20_000_u64 {
        auto.stored(hash(&key.to_le_bytes()), 20);
        assert!(auto.bytes() <= (OVERGROWTH + 1) * BUDGET / BUDGET_PARTS, "after {key}");
    }
    auto.decide(Some(20_000), BUDGET);
    assert_eq!((auto.shadows.len(), auto.thinning), (CANDIDATES.len(), 8));
}

/// Goal: however thin the sample is, its hashes differ where fingerprints are taken of them.
#[test]
fn a_thin_sample_has_whole_hashes() {
    let auto = Auto { thinning: 16, ..Auto::new() };
    let sampled = (0..100_u64).map(|key| auto.in_sample(hash(&key.to_le_bytes()) << 16));
    let ends: std::collections::BTreeSet<u64> = sampled.map(|hash| hash >> 44).collect();
    assert!(95 < ends.len(), "{}", ends.len());
}
