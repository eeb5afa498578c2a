//! Divides the memory of the keyspaces among the members, by max-min fairness: each may use what the others leave, and
//! gets an equal share if it needs that.

use std::collections::BTreeMap;
use std::sync::Mutex;

use evenkeel_node::config::{PoolShare, PoolUsage, ProcessMemory};

use super::{Member, lock};

/// The members above their share keep one part in this many of the process free, so that the others can grow into it.
const HEADROOM_PARTS: u64 = 16;
/// The stores keep one part in this many of the pool, whatever else the process has.
const KEPT_PARTS: u64 = 8;

/// The latest usage of each member.
#[derive(Default)]
pub(super) struct MemoryShares(Mutex<BTreeMap<u8, PoolUsage>>);

/// The process, as one of its members sees it.
struct SharedProcess {
    process: Box<dyn ProcessMemory>,
    member: Member,
}

impl Member {
    /// Makes this member share `process` with its siblings, if it has any.
    pub(in crate::serve) fn share_memory(
        &self,
        process: Box<dyn ProcessMemory>,
    ) -> Box<dyn ProcessMemory> {
        match self.has_siblings() {
            true => Box::new(SharedProcess { process, member: self.clone() }),
            false => process,
        }
    }
}

impl MemoryShares {
    pub(super) fn release(&self, number: u8) {
        lock(&self.0).remove(&number);
    }
}

impl ProcessMemory for SharedProcess {
    fn target_bytes(&self) -> u64 {
        self.process.target_bytes()
    }

    fn ceiling_bytes(&self) -> u64 {
        self.process.ceiling_bytes()
    }

    fn charged_bytes(&self, stored_bytes: u64) -> u64 {
        self.process.charged_bytes(stored_bytes)
    }

    fn release_unused(&self) {
        self.process.release_unused();
    }

    fn adapt_to(&self, spare_bytes: u64) {
        // The allocator's settings are those of the whole process.
        if self.member.number == 0 {
            self.process.adapt_to(spare_bytes);
        }
    }

    fn share(&self, usage: PoolUsage, pool_bytes: u64, charged_bytes: u64) -> Option<PoolShare> {
        let number = self.member.number;
        let mut usages = lock(&self.member.server.memory.0);
        usages.insert(number, usage);

        let others = usages.iter().filter(|(other, _)| **other != number).map(|(_, it)| *it);
        Some(divide(usage, others.collect(), pool_bytes, self.target_bytes(), charged_bytes))
    }
}

fn divide(
    own: PoolUsage,
    mut others: Vec<PoolUsage>,
    pool_bytes: u64,
    target_bytes: u64,
    charged_bytes: u64,
) -> PoolShare {
    let total = others.iter().fold(own, |sum, usage| PoolUsage {
        stored_bytes: sum.stored_bytes + usage.stored_bytes,
        evictable_bytes: sum.evictable_bytes + usage.evictable_bytes,
        claimed_bytes: sum.claimed_bytes + usage.claimed_bytes,
    });
    let taken_bytes = charged_bytes + total.claimed_bytes;
    let room_bytes = target_bytes.saturating_sub(taken_bytes);
    let usable_bytes = (target_bytes + total.stored_bytes)
        .saturating_sub(taken_bytes + target_bytes / HEADROOM_PARTS)
        .clamp(pool_bytes / KEPT_PARTS, pool_bytes);

    // A sibling keeps what it has if that is below the share, or if it cannot give it up.
    let keeps = |usage: &PoolUsage, share_bytes: u64| {
        let fixed_bytes = usage.stored_bytes.saturating_sub(usage.evictable_bytes);
        usage.stored_bytes.min(share_bytes).max(fixed_bytes)
    };
    others.retain(|usage| usage.stored_bytes != 0);
    let fits = |share_bytes: u64| {
        let kept_bytes: u64 = others.iter().map(|usage| keeps(usage, share_bytes)).sum();
        share_bytes + kept_bytes <= usable_bytes
    };
    let bits = (0..u64::BITS - usable_bytes.leading_zeros()).rev();
    let share_bytes =
        bits.fold(0, |share, bit| if fits(share | 1 << bit) { share | 1 << bit } else { share });

    // A member grows only into memory that is free now. The larger ones make room as it does.
    let least_bytes = pool_bytes / KEPT_PARTS / (others.len() as u64 + 1);
    let allowed_bytes = share_bytes.min(own.stored_bytes + room_bytes).max(least_bytes);
    PoolShare { allowed_bytes, total }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POOL: u64 = 1_200;
    const TARGET: u64 = 1_600;

    fn cache(stored_bytes: u64) -> PoolUsage {
        PoolUsage { stored_bytes, evictable_bytes: stored_bytes, claimed_bytes: 0 }
    }

    /// The process has `outside` bytes besides the stores.
    fn allowed(own: PoolUsage, others: &[PoolUsage], outside: u64) -> u64 {
        let stored: u64 = others.iter().chain([&own]).map(|usage| usage.stored_bytes).sum();
        divide(own, others.to_vec(), POOL, TARGET, stored + outside).allowed_bytes
    }

    #[test]
    fn a_member_uses_what_its_siblings_leave_and_returns_it_when_they_grow() {
        assert_eq!(allowed(cache(0), &[cache(0), cache(0)], 100), POOL);
        assert_eq!(allowed(cache(1_100), &[cache(100), cache(50)], 100), 1_050);
        assert_eq!(allowed(cache(100), &[cache(1_050), cache(50)], 100), 400);
        assert_eq!(allowed(cache(400), &[cache(400), cache(400)], 100), 400);
    }

    #[test]
    fn all_members_make_room_for_the_work_of_one_and_for_keys_that_must_stay() {
        let working = PoolUsage { claimed_bytes: 500, ..cache(0) };
        assert_eq!(allowed(cache(600), &[cache(600), working], 100), 450);

        let store = PoolUsage { evictable_bytes: 0, ..cache(900) };
        assert_eq!(allowed(cache(600), &[store], 100), 300);
    }

    #[test]
    fn no_member_grows_while_the_process_is_at_its_target() {
        assert_eq!(allowed(cache(100), &[cache(900)], 600), 100);
        assert_eq!(allowed(cache(900), &[cache(100)], 600), 800);
    }
}
