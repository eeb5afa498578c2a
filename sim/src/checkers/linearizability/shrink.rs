//! Reduces a non-linearizable history to a small counterexample that fails for the same reason.

use std::collections::BTreeSet;

use super::Operation;

/// The model-specific operations that shrinking needs.
pub(crate) trait Subject {
    /// An operation's request.
    type Input: Clone;
    /// An operation's response.
    type Output: Clone;

    /// Returns true if the budget allows checking this many more operations. Otherwise shrinking
    /// stops.
    fn affords(&mut self, operations: usize) -> bool;

    /// Returns true if these operations are certainly not linearizable.
    fn is_broken(&mut self, history: &[Operation<Self::Input, Self::Output>]) -> bool;

    /// Returns true if the history is still plausible without this operation, provided that no
    /// other operation observes it. That holds for reads, blind writes and unknown outcomes.
    fn is_removable(&self, operation: &Operation<Self::Input, Self::Output>) -> bool;

    /// Returns ids of the values that the operation writes and that its answer shows. They prevent
    /// removing the write of a value that is still read.
    fn names(&self, operation: &Operation<Self::Input, Self::Output>) -> Names;
}

/// See `Subject::names`.
#[derive(Debug, Default, Clone)]
pub(crate) struct Names {
    /// Values written if the operation takes effect.
    pub(crate) provided: Vec<u64>,
    /// Values shown by its answer.
    pub(crate) shown: Vec<u64>,
}

type History<S> = Vec<Operation<<S as Subject>::Input, <S as Subject>::Output>>;

/// Takes the shortest failing prefix (see `first_broken`), then removes ever smaller pieces until
/// none can be removed.
pub(crate) fn shrink<S: Subject>(
    subject: &mut S,
    history: &[Operation<S::Input, S::Output>],
    reached: u64,
) -> History<S> {
    let mut small = until(history, first_broken(subject, history, reached));
    let unexplained = unexplained(subject, &small);
    let mut size = (small.len() / 2).max(1);
    loop {
        let is_smaller = remove_pieces(subject, &mut small, size, &unexplained);
        if size == 1 && !is_smaller {
            return small;
        }
        size = (size / 2).max(1);
    }
}

/// Tries to remove each piece of `size` operations. Returns true if any was removed.
fn remove_pieces<S: Subject>(
    subject: &mut S,
    small: &mut History<S>,
    size: usize,
    unexplained_before: &BTreeSet<u64>,
) -> bool {
    let before = small.len();
    // Start from the end, because a later operation cannot explain an earlier one.
    let mut end = small.len();
    while end > 0 {
        let begin = end.saturating_sub(size);
        let piece = begin..std::mem::replace(&mut end, begin);
        if !small[piece.clone()].iter().all(|operation| subject.is_removable(operation)) {
            continue;
        }
        if !subject.affords(small.len()) {
            return false;
        }
        let candidate: Vec<_> = [&small[..begin], &small[piece.end..]].concat();
        let is_plausible = unexplained(subject, &candidate).is_subset(unexplained_before);
        if is_plausible && subject.is_broken(&candidate) {
            *small = candidate;
        }
    }
    small.len() < before
}

/// Returns the return time of the first answer that makes the history non-linearizable; every
/// prefix of a linearizable history is linearizable. The operations that returned before `reached`
/// are known to be valid, and the answer at `reached` is usually the one sought.
pub(crate) fn first_broken<S: Subject>(
    subject: &mut S,
    history: &[Operation<S::Input, S::Output>],
    reached: u64,
) -> u64 {
    let mut returns: Vec<u64> = history.iter().filter_map(|operation| operation.returned).collect();
    returns.sort_unstable();
    let mut is_ok = |end: &u64| !subject.is_broken(&until(history, *end));
    let mut low = returns.partition_point(|end| *end < reached);
    let mut high = low;
    let mut stride = 1;
    while returns.get(high).is_some_and(&mut is_ok) {
        (low, high, stride) = (high + 1, high + stride, 2 * stride);
    }
    let between = &returns[low..high.min(returns.len())];
    let first_broken = low + between.partition_point(is_ok);
    returns.get(first_broken).copied().unwrap_or(u64::MAX)
}

/// Returns the history as it was known at `end`, without later invocations and answers.
pub(crate) fn until<I: Clone, O: Clone>(
    history: &[Operation<I, O>],
    end: u64,
) -> Vec<Operation<I, O>> {
    let begun = history.iter().filter(|operation| operation.invoked < end).cloned();
    begun
        .map(|mut operation| {
            if operation.returned.is_some_and(|returned| returned > end) {
                operation.returned = None;
                operation.output = None;
            }
            operation
        })
        .collect()
}

/// Returns the values that some answer shows but no operation writes.
fn unexplained<S: Subject>(
    subject: &S,
    history: &[Operation<S::Input, S::Output>],
) -> BTreeSet<u64> {
    let mut provided = BTreeSet::new();
    let mut shown = BTreeSet::new();
    for operation in history {
        let names = subject.names(operation);
        provided.extend(names.provided);
        shown.extend(names.shown);
    }
    shown.difference(&provided).cloned().collect()
}
