use super::*;
use crate::index::hash;

/// A budget that allows shadow caches of 100 items.
const BUDGET: u64 = 100 * BUDGET_PARTS * ITEM_BYTES * CANDIDATES.len() as u64;

fn with_shadows(len: usize, budget: u64) -> Auto {
    let mut auto = Auto::new();
    assert_eq!(auto.decide(None, budget), None);
    assert!(auto.shadows.is_empty(), "there is nothing to decide until the cache is full");
    assert_eq!(auto.decide(Some(len), budget), None);
    auto
}

/// Shadow caches stay within their part of the budget and are not recreated for small changes in
/// size.
#[test]
fn the_sample_size_follows_the_budget() {
    assert_eq!([99, 100, 399, 400].map(|len| with_shadows(len, BUDGET).sample_bits), [0, 1, 2, 3]);
    let mut auto = with_shadows(400, BUDGET);
    assert_eq!((0..20).filter(|hash| auto.samples(*hash)).collect::<Vec<_>>(), [0, 8, 16]);
    for (len, sample_bits) in [(800, 3), (200, 3), (1_600, 5), (99, 0)] {
        auto.requests_in_round = u64::MAX;
        auto.decide(Some(len), BUDGET);
        assert_eq!(auto.sample_bits, sample_bits, "with {len}");
    }
}

/// Each shadow cache is scored separately. The keys are cached by all, by none, too large for an
/// eighth of the budget, and cached only by the second.
#[test]
fn hits_and_differences_are_counted() {
    let mut auto = with_shadows(400, BUDGET);
    let [all, none, large, one] = [b"a", b"b", b"c", b"d"].map(|key| hash(key) << 3);
    auto.record_store(all, 10);
    auto.record_store(large, BUDGET as u32 / 8 + 1);
    let sampled = auto.in_sample(one);
    auto.shadows[1].store(sampled, 10);
    assert!(5 * ITEM_BYTES <= auto.bytes());
    [all, none, large, one].into_iter().for_each(|key| auto.record_lookup(key, None));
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

/// A lead must pass both thresholds to switch the rule, and scores decay.
#[test]
fn a_clear_lead_switches_the_policy() {
    let round = |lead: f64, differences: f64| {
        let mut auto = with_shadows(10, BUDGET);
        (auto.requests, auto.requests_in_round) = (10_000.0, 10_000);
        auto.scores[0].hits = 1_000.0;
        auto.scores[2] = Score { hits: 1_000.0 + lead, differences };
        let rule = auto.decide(Some(10), BUDGET);
        assert_eq!((auto.requests, auto.scores[0].hits), (5_000.0, 500.0));
        (rule, auto.active, auto.scores[2].differences)
    };
    assert_eq!([round(40.0, 100.0), round(60.0, 400.0)], [(None, 0, 50.0), (None, 0, 200.0)]);
    assert_eq!([round(41.0, 100.0), round(61.0, 400.0)], [(Some(Rule::Lru), 2, 0.0); 2]);
}

/// Shadow caches sized for an empty cache stay bounded under one read followed by only writes, as
/// after `FLUSHDB`.
#[test]
fn shadow_caches_stay_bounded_without_reads() {
    let mut auto = with_shadows(0, BUDGET);
    for key in 0..20_000_u64 {
        auto.record_store(hash(&key.to_le_bytes()), 20);
        assert!(auto.bytes() <= (OVERGROWTH + 1) * BUDGET / BUDGET_PARTS, "after {key}");
    }
    auto.decide(Some(20_000), BUDGET);
    assert_eq!((auto.shadows.len(), auto.sample_bits), (CANDIDATES.len(), 8));
}

/// Even in a sparse sample, the hash bits used for fingerprints differ.
#[test]
fn a_sparse_sample_has_well_distributed_hashes() {
    let auto = Auto { sample_bits: 16, ..Auto::new() };
    let sampled = (0..100_u64).map(|key| auto.in_sample(hash(&key.to_le_bytes()) << 16));
    let ends: std::collections::BTreeSet<u64> = sampled.map(|hash| hash >> 44).collect();
    assert!(95 < ends.len(), "{}", ends.len());
}
