//! A linearizability checker: decides whether the operations have a sequential order that respects
//! real time and explains every answer.
//!
//! There are two algorithms, both for a single object. The caller splits its history by object
//! first, since linearizability is local (Herlihy and Wing, 1990).
//!
//! ```text
//! register   a register whose writes all have distinct values: decided by sorting    O(n log n)
//! search     anything else: Wing and Gong's search with Lowe's memo (2017)           see `decide`
//! ```
//!
//! An operation with unknown outcome may take effect at any time after its invocation, or never.
//! `model` converts client observations into such operations and selects the algorithm.
//!
//! **Invariant.** `Broken` is a proof, because the search is exhaustive. If the search would take
//! too long it returns `Undecided`, which must be treated as a failure.

use std::fmt::Debug;
use std::hash::Hash;

use self::search::Search;

mod chain;
mod memo;
pub mod register;
mod search;
pub(crate) mod shrink;
#[cfg(test)]
mod tests;

/// The sequential specification of one object.
pub trait Model {
    /// The object's state.
    type State: Clone + Eq + Hash;
    /// An operation's request.
    type Input: Clone + Eq + Hash;
    /// An operation's response.
    type Output;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `input`, or `None` if `output` is not a valid response in `state`.
    /// Without an output, any response is valid.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Returns the parts of the state that `input` accesses, as bit sets.
    fn footprint(&self, input: &Self::Input) -> Footprint;

    /// Returns true if `input` is read-only in every state in which `output` is valid.
    fn only_looks(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        false
    }

    /// Returns the transient values that the state must hold for `output` to be valid. A transient
    /// value never returns once it is gone. They are numbered from 0.
    fn needs(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Vec<usize> {
        Vec::new()
    }

    /// Returns true if the transition between the two states removes a transient value for which
    /// `is_needed` is true.
    fn leaves(
        &self,
        _before: &Self::State,
        _after: &Self::State,
        _is_needed: impl Fn(usize) -> bool,
    ) -> bool {
        false
    }
}

/// See `Model::footprint`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Footprint {
    /// Parts that are read or written.
    pub touched: u64,
    /// Parts that are written without being read first.
    pub overwritten: u64,
}

/// One operation on one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<I, O> {
    /// The client, which sends one operation at a time or several in a pipeline.
    pub client: u32,
    /// Invocation time, on any monotonic clock that all operations share.
    pub invoked: u64,
    /// A time after `invoked` by which the operation had certainly taken effect, known from its
    /// reply or from other evidence. `None` means that it may take effect at any later time, or
    /// never.
    pub returned: Option<u64>,
    /// The request.
    pub input: I,
    /// The response, if known. Present only if `returned` is.
    pub output: Option<O>,
}

/// The result of checking a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict<I, O> {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists. Contains a small counterexample.
    Broken(Vec<Operation<I, O>>),
    /// The search gave up after this many steps.
    Undecided(u64),
}

/// Step limit of the search. It takes a few seconds and is far above what simulated histories need.
pub(crate) const STEPS_MAX: u64 = 20_000_000;

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// A valid order exists.
    Order,
    /// No valid order exists. The operations that returned before this time do have one.
    Nothing(u64),
    /// The step budget is exhausted.
    GaveUp,
}

/// Searches for a valid order, decrementing the budget in `steps`.
///
/// The cost is about one step per operation when few overlap, and at worst exponential in the
/// number of overlapping operations. Of the operations with unknown outcome, only the number of
/// *distinct* ones matters: identical ones are tried oldest first, and a search position is skipped
/// if it was reached before with fewer of them used.
pub fn decide<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    steps: &mut u64,
) -> Found {
    Search::new(model, history).run(steps)
}
