//! Decides how much memory each store may take, and which ones evict next. It is pure.

use evenkeel_engine::store::Usage;

/// The stores that have values divide one part in this many of the pool evenly, however little they are used.
const FLOOR_PARTS: u64 = 16;
/// No key is evicted while values that are also on disk take more than one part in this many.
const DURABLE_PARTS: u64 = 4;
/// A ceiling changes in steps of one part in this many, so that it seldom does.
const CEILING_PARTS: u64 = 256;

/// What one store has and wants.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    pub(super) usage: Usage,
    pub(super) budget: Option<u64>,
}

pub(super) struct Division {
    pub(super) pool_bytes: u64,
    pub(super) claims: Vec<Claim>,
    /// The evictable bytes that each store keeps.
    floor: u64,
    pub(super) used_bytes: u64,
    /// The sum of `surplus`.
    pub(super) surplus_bytes: u64,
    spillable_bytes: u64,
}

impl Division {
    pub(super) fn new(pool_bytes: u64, claims: Vec<Claim>) -> Division {
        let usages = || claims.iter().map(|claim| claim.usage);
        let count = usages().filter(|usage| usage.value_count != 0).count() as u64;
        let floor = pool_bytes / FLOOR_PARTS / count.max(1);
        Division {
            pool_bytes,
            floor,
            used_bytes: usages().map(|usage| usage.bytes).sum(),
            surplus_bytes: usages().map(|usage| usage.evictable_bytes.saturating_sub(floor)).sum(),
            spillable_bytes: usages().map(|usage| usage.spillable_bytes).sum(),
            claims,
        }
    }

    pub(super) fn excess(&self) -> u64 {
        self.used_bytes.saturating_sub(self.pool_bytes)
    }

    pub(super) fn is_nearly_full(&self) -> bool {
        self.pool_bytes / 8 * 7 <= self.used_bytes
    }

    /// Returns whether eviction may begin soon.
    pub(super) fn is_short(&self) -> bool {
        self.pool_bytes / 4 <= self.used_bytes
    }

    /// Returns the memory that a store would have if all others gave up what they can.
    pub(super) fn ceiling(&self, claim: &Claim) -> u64 {
        let own = claim.usage.bytes - self.surplus(claim);
        let kept_by_others = self.used_bytes - self.surplus_bytes - own;
        let step = (self.pool_bytes / CEILING_PARTS).max(1);
        let left = self.pool_bytes.saturating_sub(kept_by_others.next_multiple_of(step));
        // Not the floor, which all stores could fill in turn with keys that they cannot evict.
        let least = self.pool_bytes / FLOOR_PARTS / self.claims.len() as u64;
        left.max(least).min(claim.budget.unwrap_or(u64::MAX))
    }

    /// Returns whether a store should spill keys although it is below its ceiling: the pool is nearly full,
    /// and the store has given up its values or the keys of all stores take too much.
    pub(super) fn must_spill(&self, claim: &Claim) -> bool {
        self.is_nearly_full()
            && (self.surplus(claim) == 0 || self.pool_bytes / 2 < self.spillable_bytes)
    }

    /// Returns whether the stores exceed the pool and one of them can evict.
    pub(super) fn must_evict(&self) -> bool {
        self.excess() != 0 && self.surplus_bytes != 0
    }

    /// Returns the indexes of the stores that take turns to evict.
    pub(super) fn victims(&self) -> Vec<usize> {
        let durable = self.claims.iter().filter(|claim| claim.usage.is_durable);
        let durable_bytes: u64 = durable.map(|claim| claim.usage.evictable_bytes).sum();
        let spares_keys = self.pool_bytes / DURABLE_PARTS < durable_bytes;
        let rank = |claim: &Claim| {
            let is_spared = spares_keys && !claim.usage.is_durable;
            (self.surplus(claim) != 0).then_some((is_spared, claim.budget.is_some()))
        };

        let Some(first) = self.claims.iter().filter_map(rank).min() else { return Vec::new() };
        (0..self.claims.len()).filter(|index| rank(&self.claims[*index]) == Some(first)).collect()
    }

    /// Returns how many bytes a store should evict in its turn.
    pub(super) fn bytes_to_evict(&self, index: usize) -> u64 {
        self.excess().min(self.surplus(&self.claims[index]))
    }

    /// Returns the bytes that the pool may take from a store.
    fn surplus(&self, claim: &Claim) -> u64 {
        claim.usage.evictable_bytes.saturating_sub(self.floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POOL: u64 = 25_600;

    fn cache(bytes: u64) -> Claim {
        let usage =
            Usage { bytes, evictable_bytes: bytes, value_count: bytes / 10, ..Usage::default() };
        Claim { usage, budget: None }
    }

    fn durable(value_bytes: u64, key_bytes: u64) -> Claim {
        let mut claim = cache(value_bytes);
        claim.usage.bytes += key_bytes;
        claim.usage.spillable_bytes = key_bytes;
        claim.usage.is_durable = true;
        claim
    }

    fn victims(claims: &[Claim]) -> Vec<(usize, u64)> {
        let division = Division::new(POOL, claims.to_vec());
        let victims = division.victims().into_iter().filter(|_| division.must_evict());
        victims.map(|index| (index, division.bytes_to_evict(index))).collect()
    }

    #[test]
    fn stores_evict_down_to_their_floor() {
        assert_eq!(victims(&[cache(20_000), cache(5_600)]), []);
        assert_eq!(victims(&[cache(25_000), cache(900)]), [(0, 300), (1, 100)]);
        assert_eq!(victims(&[cache(25_000), cache(800)]), [(0, 200)]);
    }

    #[test]
    fn values_on_disk_go_before_keys_and_a_store_with_a_budget_evicts_last() {
        assert_eq!(victims(&[cache(19_000), durable(7_000, 0)]), [(1, 400)]);
        assert_eq!(victims(&[cache(20_000), durable(6_000, 0)]), [(0, 400), (1, 400)]);
        let sized = Claim { budget: Some(20_000), ..cache(20_000) };
        assert_eq!(victims(&[sized, cache(6_000)]), [(1, 400)]);
    }

    #[test]
    fn stores_that_cannot_evict_exceed_the_pool_by_little() {
        let mut claims = vec![durable(0, 0); 16];
        for index in 0..claims.len() {
            let ceiling = Division::new(POOL, claims.clone()).ceiling(&claims[index]);
            claims[index] = durable(0, ceiling);
        }
        assert!((1..POOL / FLOOR_PARTS).contains(&Division::new(POOL, claims).excess()));
    }

    #[test]
    fn a_ceiling_leaves_others_what_they_cannot_give_up() {
        let idle = durable(800, 4_000);
        let busy = durable(20_000, 500);
        let empty = cache(0);
        let division = Division::new(POOL, vec![idle, busy, empty]);
        assert_eq!(division.ceiling(&busy), POOL - 4_800);
        assert_eq!(division.ceiling(&empty), POOL - 4_800 - 1_300);
        assert_eq!(division.ceiling(&Claim { budget: Some(70), ..empty }), 70);
        assert!(division.must_spill(&idle) && !division.must_spill(&busy));
    }
}
