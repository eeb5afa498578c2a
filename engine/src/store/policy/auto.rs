//! The adaptive policy: simulates each candidate policy on a sample of the keys and follows the
//! best.
//!
//! Keys are sampled by hash. A cache 2^k times smaller that sees 2^k times fewer keys has about the
//! real hit ratio (Waldspurger et al., "SHARDS", FAST 2015). All candidates see the same requests,
//! and one takes over when its lead is statistically significant.
//!
//! Invariant: memory use is bounded by `ITEMS_MAX` and by a fraction of the budget, whatever the
//! number of keys. A key outside the sample costs one comparison.

use super::history::RecentMisses;
use super::shadow::{ITEM_BYTES, Shadow};
use super::{LFU_YOUNG_PERCENT, Rule, S3_YOUNG_PERCENT};

#[cfg(test)]
mod tests;

/// The candidate policies.
const CANDIDATES: [Rule; 4] =
    [Rule::S3Fifo(S3_YOUNG_PERCENT), Rule::S3Fifo(30), Rule::Lru, Rule::Lfu(LFU_YOUNG_PERCENT)];
/// Approximate maximum number of items in a shadow cache.
const ITEMS_MAX: u64 = 2048;
/// All shadow caches together use at most one part in this many of the budget.
const BUDGET_PARTS: u64 = 64;
/// Factor by which shadow caches may temporarily exceed their target size.
const OVERGROWTH: u64 = 4;
/// A round lasts this many requests per shadow item, and at least `REQUESTS_MIN`.
const REQUESTS_PER_ITEM: u64 = 4;
const REQUESTS_MIN: u64 = 500;
/// Minimum lead in hit ratio for a switch, in thousandths.
const LEAD_PER_MILLE: f64 = 4.0;
/// Minimum lead for a switch, in standard deviations of the difference (McNemar's test).
const LEAD_DEVIATIONS: f64 = 3.0;
/// Clients count as storing a key after a miss if they do so for one miss in this many. Others are for keys that
/// never exist.
const REFILL_PARTS: u64 = 16;

/// The state of the adaptive policy.
pub(super) struct Auto {
    /// A key is sampled if this many low bits of its hash are zero.
    sample_bits: u32,
    shadows: Vec<Shadow>,
    /// The shadow caches are dropped if one exceeds this many items, which means that items have
    /// become much smaller.
    len_max: usize,
    /// The score of each shadow cache.
    scores: [Score; CANDIDATES.len()],
    /// Index of the candidate in use.
    active: usize,
    /// Number of requests, decayed like the scores.
    requests: f64,
    requests_in_round: u64,
    refills: Refills,
}

/// Notices whether clients store a key after they have missed it. They do not with sessions.
struct Refills {
    misses: RecentMisses,
    /// Both counts are halved after each round.
    miss_count: u64,
    refill_count: u64,
}

/// Counts over all rounds, halved after each round.
#[derive(Clone, Copy, Default)]
struct Score {
    hits: f64,
    /// Requests that hit in exactly one of this candidate and the active one.
    differences: f64,
}

impl Auto {
    pub(super) fn new() -> Auto {
        Auto {
            sample_bits: 0,
            shadows: Vec::new(),
            len_max: 0,
            scores: Default::default(),
            active: 0,
            requests: 0.0,
            requests_in_round: 0,
            refills: Refills { misses: RecentMisses::new(), miss_count: 0, refill_count: 0 },
        }
    }

    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.shadows.iter().map(Shadow::bytes).sum()
    }

    /// Returns whether a key is in the sample.
    pub(super) fn samples(&self, hash: u64) -> bool {
        hash & ((1 << self.sample_bits) - 1) == 0
    }

    /// Records a lookup of a sampled key. `size` is its item size if the real cache holds it.
    pub(super) fn record_lookup(&mut self, hash: u64, size: Option<u32>) {
        let hash = self.in_sample(hash);
        let mut outcomes = [false; CANDIDATES.len()];
        if size.is_none() {
            self.refills.record_miss(hash);
        }

        let refill_size = size.filter(|_| self.refills.are_usual());
        for (shadow, hit) in self.shadows.iter_mut().zip(&mut outcomes) {
            *hit = shadow.lookup(hash, refill_size);
        }
        for (score, hit) in self.scores.iter_mut().zip(outcomes) {
            score.hits += f64::from(u8::from(hit));
            score.differences += f64::from(u8::from(hit != outcomes[self.active]));
        }
        self.requests += 1.0;
        self.requests_in_round += 1;
        self.drop_overgrown();
    }

    /// Records that a sampled key was stored.
    pub(super) fn record_store(&mut self, hash: u64, size: u32) {
        let hash = self.in_sample(hash);
        self.refills.record_store(hash);
        self.shadows.iter_mut().for_each(|shadow| shadow.store(hash, size));
        self.drop_overgrown();
    }

    /// Drops the shadow caches, so that `decide` recreates them for the current budget.
    pub(super) fn drop_shadows(&mut self) {
        self.sample_bits = 0; // A much smaller cache may have no key in the old sample.
        self.shadows = Vec::new();
    }

    /// Rehashes a sampled key to spread its zero bits, because tables and fingerprints use both
    /// ends of the hash.
    fn in_sample(&self, hash: u64) -> u64 {
        (hash >> self.sample_bits).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    /// Drops oversized shadow caches. Only reads call `decide`, which recreates them, so a
    /// write-only workload would otherwise fill the budget with them.
    fn drop_overgrown(&mut self) {
        if self.shadows.iter().any(|shadow| self.len_max < shadow.len()) {
            self.shadows.clear();
        }
    }

    /// At the end of a round, returns the rule to switch to, if any. `len` is the number of items
    /// once the cache is full; before that there is nothing to decide.
    pub(super) fn decide(&mut self, len: Option<usize>, budget: u64) -> Option<Rule> {
        let len = len? as u64;
        if !self.shadows.is_empty() && self.requests_in_round < REQUESTS_MIN {
            return None;
        }

        let items_max = ITEMS_MAX.min(budget / BUDGET_PARTS / ITEM_BYTES / CANDIDATES.len() as u64);
        if self.requests_in_round < (len >> self.sample_bits) * REQUESTS_PER_ITEM
            && !self.shadows.is_empty()
        {
            return None;
        }

        self.requests_in_round = 0;
        let sample_bits = (len / items_max.max(1)).checked_ilog2().map_or(0, |bits| bits + 1);
        if self.shadows.is_empty() || 1 < self.sample_bits.abs_diff(sample_bits) {
            self.sample_bits = sample_bits;
            self.len_max = (OVERGROWTH * items_max.max(1)) as usize;
            let shadow = |rule| Shadow::new(rule, budget >> sample_bits);
            self.shadows = CANDIDATES.map(shadow).into();
            (self.scores, self.requests) = Default::default();
            return None;
        }

        let best = (0..CANDIDATES.len())
            .max_by(|one, other| self.scores[*one].hits.total_cmp(&self.scores[*other].hits))?;
        let lead = self.scores[best].hits - self.scores[self.active].hits;
        let chance = LEAD_DEVIATIONS * self.scores[best].differences.sqrt();
        let is_ahead = chance.max(self.requests * LEAD_PER_MILLE / 1000.0) < lead;

        for score in &mut self.scores {
            score.hits /= 2.0;
            score.differences /= 2.0;
        }
        self.requests /= 2.0;
        self.refills.halve();

        if is_ahead {
            self.active = best;
            self.scores.iter_mut().for_each(|score| score.differences = 0.0);
        }
        is_ahead.then(|| CANDIDATES[best])
    }
}

impl Refills {
    fn record_miss(&mut self, hash: u64) {
        self.misses.insert(hash);
        self.miss_count += 1;
    }

    fn record_store(&mut self, hash: u64) {
        self.refill_count += u64::from(self.misses.take(hash));
    }

    fn are_usual(&self) -> bool {
        self.miss_count < REFILL_PARTS * self.refill_count
    }

    fn halve(&mut self) {
        self.miss_count /= 2;
        self.refill_count /= 2;
    }
}
