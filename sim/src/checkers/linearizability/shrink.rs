//! From a broken history to a small part of it that is broken for the same reason.

use std::collections::BTreeSet;

use super::Operation;

/// What the shrinking has to know of a history.
pub(crate) trait Subject {
    /// What is asked.
    type Input: Clone;
    /// What is answered.
    type Output: Clone;

    /// Whether it may still cost a look at so many operations. If not, what is left is small enough.
    fn affords(&mut self, operations: usize) -> bool;

    /// Whether certainly no order explains these operations.
    fn is_broken(&mut self, history: &[Operation<Self::Input, Self::Output>]) -> bool;

    /// Whether a history without this operation could be a real one, if nothing else shows it: it is
    /// a read, a blind write, or of unknown outcome.
    fn is_removable(&self, operation: &Operation<Self::Input, Self::Output>) -> bool;

    /// Numbers for what the operation brings into the world and for what its answer shows of it. They
    /// keep the shrinking honest: the write of a value that something still shows stays.
    fn names(&self, operation: &Operation<Self::Input, Self::Output>) -> Names;
}

/// See `Subject::names`.
#[derive(Debug, Default, Clone)]
pub(crate) struct Names {
    /// Brought by the operation, if it takes effect.
    pub(crate) provided: Vec<u64>,
    /// Shown by its answer.
    pub(crate) shown: Vec<u64>,
}

type History<S> = Vec<Operation<<S as Subject>::Input, <S as Subject>::Output>>;

/// First the shortest broken beginning, see `first_broken`; then without ever smaller pieces that are not needed, until
/// none can be spared.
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

/// Tries to spare each piece of so many operations; whether any could be.
fn remove_pieces<S: Subject>(
    subject: &mut S,
    small: &mut History<S>,
    size: usize,
    unexplained_before: &BTreeSet<u64>,
) -> bool {
    let before = small.len();
    // From the end: what is late explains nothing that is early.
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
        let is_fair = unexplained(subject, &candidate).is_subset(unexplained_before);
        if is_fair && subject.is_broken(&candidate) {
            *small = candidate;
        }
    }
    small.len() < before
}

/// The end of the first answer with which a broken history was broken: every beginning of a linearizable one is
/// linearizable. What had returned before `reached` is known to be, and it mostly is that very answer.
pub(crate) fn first_broken<S: Subject>(
    subject: &mut S,
    history: &[Operation<S::Input, S::Output>],
    reached: u64,
) -> u64 {
    let mut returns: Vec<u64> = history.iter().filter_map(|operation| operation.returned).collect();
    returns.sort_unstable();
    let mut is_well = |end: &u64| !subject.is_broken(&until(history, *end));
    let mut low = returns.partition_point(|end| *end < reached);
    let (mut high, mut stride) = (low, 1);
    while returns.get(high).is_some_and(&mut is_well) {
        (low, high, stride) = (high + 1, high + stride, 2 * stride);
    }
    let between = &returns[low..high.min(returns.len())];
    let first_broken = low + between.partition_point(is_well);
    returns.get(first_broken).copied().unwrap_or(u64::MAX)
}

/// What was known at `end`: later invocations had not happened, later answers had not come.
fn until<I: Clone, O: Clone>(history: &[Operation<I, O>], end: u64) -> Vec<Operation<I, O>> {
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

/// What answers show and no operation provides.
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
