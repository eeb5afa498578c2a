//! The timer queue: all future actions in time order, with cancellation.

use super::Action;

/// A timer's deadline, sequence number and table index, packed into one integer because the queue
/// mostly compares them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerId(u128);

impl TimerId {
    const INDEX_BITS: u32 = 24;
    /// Marks a free table entry. It sorts after every timer.
    const NONE: TimerId = TimerId(u128::MAX);

    fn new(at_ns: u64, sequence: u64, index: usize) -> TimerId {
        assert!(index < 1 << TimerId::INDEX_BITS, "too many pending timers");
        let low = sequence.strict_mul(1 << TimerId::INDEX_BITS) | index as u64;
        TimerId(u128::from(at_ns) << u64::BITS | u128::from(low))
    }

    pub(super) fn at_ns(self) -> u64 {
        (self.0 >> u64::BITS) as u64
    }

    fn index(self) -> usize {
        self.0 as usize % (1 << TimerId::INDEX_BITS)
    }
}

/// How far ahead of the current time the horizon is set, in nanoseconds. It is shorter than a
/// heartbeat interval.
const HORIZON_NS: u64 = 16_000_000;

/// The pending timers. Only those before a horizon are kept sorted, because most later ones are
/// timeouts that are cancelled before the horizon reaches them.
///
/// **Invariant.** `sorted` holds exactly the timers before the horizon.
#[derive(Default)]
pub(super) struct Queue {
    /// Sorted with the earliest timer last. A heap would not help: there are a few dozen, and a new
    /// timer is usually due before almost all of them.
    sorted: Vec<TimerId>,
    horizon_ns: u64,
    /// Indexed by `TimerId::index`, as is `actions`.
    ids: Vec<TimerId>,
    actions: Vec<Option<Action>>,
    free: Vec<usize>,
    sequence_next: u64,
}

impl Queue {
    #[inline]
    pub(super) fn insert(&mut self, at_ns: u64, action: Action) -> TimerId {
        let id = self.allocate(at_ns);
        self.actions[id.index()] = Some(action);
        id
    }

    fn allocate(&mut self, at_ns: u64) -> TimerId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.ids.push(TimerId::NONE);
            self.actions.push(None);
            self.ids.len() - 1
        });
        let id = TimerId::new(at_ns, self.sequence_next, index);
        self.sequence_next += 1;
        self.ids[index] = id;
        if at_ns < self.horizon_ns {
            let mut at = self.sorted.len();
            self.sorted.push(id);
            while 0 < at && self.sorted[at - 1] < id {
                self.sorted[at] = self.sorted[at - 1];
                at -= 1;
            }
            self.sorted[at] = id;
        }
        id
    }

    /// Returns the deadline of the earliest timer.
    #[inline]
    pub(super) fn next_ns(&mut self) -> Option<u64> {
        match self.sorted.last() {
            Some(first) => Some(first.at_ns()),
            None => self.ids.iter().min().filter(|id| **id != TimerId::NONE).map(|id| id.at_ns()),
        }
    }

    #[inline]
    pub(super) fn pop_due(&mut self, now_ns: u64) -> Option<Action> {
        if self.horizon_ns <= now_ns {
            self.move_horizon(now_ns);
        }
        let first = self.sorted.pop_if(|first| first.at_ns() <= now_ns)?;
        self.release(first)
    }

    /// Sets the horizon relative to the current time. The next timer would be a poor base, because
    /// it may be a minute away until another one is added.
    #[cold]
    fn move_horizon(&mut self, now_ns: u64) {
        self.horizon_ns = now_ns + HORIZON_NS;
        self.sorted.clear();
        self.sorted.extend(self.ids.iter().filter(|id| id.at_ns() < self.horizon_ns));
        self.sorted.sort_unstable_by(|one, other| other.cmp(one));
    }

    /// Cancels a timer and returns its action, or `None` if it has already fired or been cancelled.
    #[inline]
    pub(super) fn take(&mut self, id: TimerId) -> Option<Action> {
        if self.ids[id.index()] != id {
            return None;
        }
        if id.at_ns() < self.horizon_ns {
            let at = self.sorted.binary_search_by(|other| id.cmp(other));
            self.sorted.remove(at.expect("timers before the horizon are sorted"));
        }
        self.release(id)
    }

    fn release(&mut self, id: TimerId) -> Option<Action> {
        self.ids[id.index()] = TimerId::NONE;
        self.free.push(id.index());
        self.actions[id.index()].take()
    }
}

#[cfg(test)]
mod tests;
