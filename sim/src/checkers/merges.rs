//! The contract of counters and collections in a multi-master keyspace: every acknowledged increment counts once, and
//! a remove undoes exactly what it has seen.
//!
//! Clients do not know what a request has seen, so the model has two bounds: what it must have seen, and what it may
//! have seen. They coincide while the replicas are cut off from each other.

use std::collections::BTreeMap;

/// The increments of an element are distinct powers of four, so its value shows how often each has counted. A score
/// holds this many exactly.
const INCREMENT_COUNT_MAX: usize = 26;

#[derive(Debug, Default)]
pub(crate) struct MergeChecker {
    requests: Vec<Request>,
    /// The writes to each element.
    writes: BTreeMap<String, Vec<(RequestId, Effect)>>,
    time: u64,
    /// The number of times that all replicas were found equal.
    epoch: u32,
    /// An epoch in which a read may miss an extension of the TTL, and thus the writes of earlier epochs.
    expiry_epoch: Option<u32>,
    /// A replica may have lost the writes that only it had.
    pub(crate) loses_unreplicated: bool,
    /// A full replica may have purged a delete before another had seen it.
    pub(crate) purges_early: bool,
}

pub(crate) type RequestId = usize;

/// The replicas that a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    One,
    Quorum,
    /// Only this node, which is cut off for the rest of the epoch.
    Isolated(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Add(u64),
    /// The value of a field is the id of its request.
    Assign,
    Remove,
}

/// What a read has returned for one element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Observed {
    Absent,
    Sum(i64),
    Value(RequestId),
    Member,
}

#[derive(Debug)]
struct Request {
    reach: Reach,
    epoch: u32,
    began: u64,
    /// `None` while the outcome is unknown.
    ended: Option<u64>,
    is_refused: bool,
}

impl MergeChecker {
    pub(crate) fn begin(&mut self, reach: Reach) -> RequestId {
        self.time += 1;
        let epoch = self.epoch;
        let began = self.time;
        self.requests.push(Request { reach, epoch, began, ended: None, is_refused: false });
        self.requests.len() - 1
    }

    pub(crate) fn end(&mut self, id: RequestId, is_refused: bool) {
        self.time += 1;
        (self.requests[id].ended, self.requests[id].is_refused) = (Some(self.time), is_refused);
    }

    /// Returns the amount of an element's next increment, unless it has had too many.
    pub(crate) fn next_amount(&self, element: &str) -> Option<u64> {
        let writes = self.writes.get(element).into_iter().flatten();
        let count = writes.filter(|(_, effect)| matches!(effect, Effect::Add(_))).count();
        (count < INCREMENT_COUNT_MAX).then(|| 4_u64.pow(count as u32))
    }

    pub(crate) fn write(&mut self, id: RequestId, element: String, effect: Effect) {
        self.writes.entry(element).or_default().push((id, effect));
    }

    /// Call when all replicas are equal, and no request is in progress.
    pub(crate) fn converged(&mut self) {
        self.epoch += 1;
    }

    /// Like `converged`, when TTLs have ended that one replica may have extended.
    pub(crate) fn expired(&mut self) {
        self.converged();
        self.expiry_epoch = Some(self.epoch);
    }

    pub(crate) fn check(
        &self,
        read: RequestId,
        element: &str,
        observed: Observed,
    ) -> Result<(), String> {
        let writes = self.writes.get(element).map_or(&[][..], Vec::as_slice);
        let mut explained_sum = 0;
        let mut is_explained = observed == Observed::Absent;
        for &(id, effect) in writes.iter().filter(|(_, effect)| *effect != Effect::Remove) {
            let others = writes.iter().filter(|it| it.0 != id && !matches!(it.1, Effect::Add(_)));
            let mut removes = others.map(|(remove, _)| *remove);
            let is_undone =
                removes.clone().any(|it| self.must_see(it, id) && self.must_see(read, it));
            let may_return = self.purges_early && self.requests[id].epoch == 0;
            let is_allowed = self.may_see(read, id) && (!is_undone || may_return);
            let may_be_hidden = self.expiry_epoch == Some(self.requests[read].epoch)
                && self.requests[id].epoch < self.requests[read].epoch;
            let is_required = self.must_see(read, id)
                && !may_be_hidden
                && !removes.any(|it| self.may_see(it, id) && self.may_see(read, it));
            let is_shown = match (effect, observed) {
                (Effect::Add(amount), Observed::Sum(sum)) => sum as u64 & amount != 0,
                (Effect::Assign, Observed::Value(value)) => value == id,
                (_, observed) => observed == Observed::Member,
            };
            // Of concurrent values, a read shows only one.
            if is_required && !is_shown && !matches!(observed, Observed::Value(_)) {
                return Err(format!(
                    "{element} is {observed:?}, which lacks request {id}, {effect:?}"
                ));
            }
            is_explained |= is_shown && is_allowed;
            if let (Effect::Add(amount), true) = (effect, is_shown && is_allowed) {
                explained_sum += amount as i64;
            }
        }
        match observed {
            Observed::Sum(sum) if sum != explained_sum => Err(format!(
                "{element} is {sum}, of which {} was removed, refused or counted twice",
                sum - explained_sum
            )),
            _ if !is_explained => {
                Err(format!("{element} is {observed:?}, which was removed or refused"))
            }
            _ => Ok(()),
        }
    }

    fn must_see(&self, later: RequestId, earlier: RequestId) -> bool {
        let later = &self.requests[later];
        let earlier = &self.requests[earlier];
        let is_reached = match earlier.reach {
            Reach::One => earlier.epoch < later.epoch && !self.loses_unreplicated,
            reach => earlier.epoch < later.epoch || reach == later.reach,
        };
        is_reached && !earlier.is_refused && earlier.ended.is_some_and(|time| time < later.began)
    }

    fn may_see(&self, later: RequestId, earlier: RequestId) -> bool {
        let later = &self.requests[later];
        let earlier = &self.requests[earlier];
        let is_cut_off = earlier.epoch == later.epoch
            && matches!((earlier.reach, later.reach), (Reach::Isolated(one), Reach::Isolated(other)) if one != other);
        !is_cut_off && !earlier.is_refused && later.ended.is_none_or(|time| earlier.began < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(checker: &mut MergeChecker, reach: Reach, effect: Effect) {
        let id = checker.begin(reach);
        checker.write(id, "e".to_owned(), effect);
        checker.end(id, false);
    }

    /// Writes `first`, and then `second` on one side of a partition and a remove on the other.
    fn accepted<const N: usize>(first: Effect, second: Effect, all: [Observed; N]) -> [bool; N] {
        let mut checker = MergeChecker::default();
        write(&mut checker, Reach::Quorum, first);
        checker.converged();
        write(&mut checker, Reach::Isolated(0), second);
        write(&mut checker, Reach::Isolated(1), Effect::Remove);
        checker.converged();
        let read = checker.begin(Reach::One);
        all.map(|observed| checker.check(read, "e", observed).is_ok())
    }

    #[test]
    fn only_the_increment_that_a_remove_has_not_seen_counts_and_only_once() {
        assert_eq!(MergeChecker::default().next_amount("e"), Some(1));
        let sums = [4, 0, 1, 5, 8].map(Observed::Sum);
        assert_eq!(
            accepted(Effect::Add(1), Effect::Add(4), sums),
            [true, false, false, false, false]
        );
    }

    #[test]
    fn a_renewed_element_may_be_hidden_only_until_the_replicas_converge() {
        let mut checker = MergeChecker::default();
        write(&mut checker, Reach::Quorum, Effect::Assign);
        checker.expired();
        let early = checker.begin(Reach::One);
        checker.converged();
        let late = checker.begin(Reach::One);
        let accepted = [early, late].map(|read| checker.check(read, "e", Observed::Absent).is_ok());
        assert_eq!(accepted, [true, false]);
    }

    #[test]
    fn an_assignment_survives_a_concurrent_remove() {
        let all = [Observed::Value(1), Observed::Member, Observed::Value(0), Observed::Absent];
        assert_eq!(accepted(Effect::Assign, Effect::Assign, all), [true, true, false, false]);
    }
}
