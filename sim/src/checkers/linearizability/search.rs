//! Wing and Gong's search ("Testing and verifying concurrent objects", 1993) with Lowe's memo
//! ("Testing for linearizability", 2017), and dominance for operations with unknown outcome.
//!
//! ```text
//! answered   |--a--|   |----c----|        placed one at a time, each before the earliest remaining
//!               |--b--|      |-d-|        return; tried in return order, see `after`
//! open       o1 ......  o2 ............   unknown outcome: grouped by input, oldest first,
//!                                         placed only just before an operation that observes them
//! ```

use std::collections::HashMap;

use super::chain::Chain;
use super::memo::{Memo, wide_hash};
use super::{Footprint, Found, Model, Operation};
use crate::random::mix;

/// The operation that was tried last on one level of the search.
#[derive(Debug, Clone, Copy)]
enum Cursor {
    /// An operation that certainly took effect.
    Answered(usize),
    /// The oldest unused member of a class of open operations.
    Open(usize),
}

struct Frame<S> {
    cursor: Cursor,
    state: S,
    unobserved: Vec<u64>,
}

/// Open operations with the same input. Only the number of them that were used matters.
struct Class {
    /// In invocation order.
    members: Vec<usize>,
    footprint: Footprint,
}

/// The search state. Operations are numbered in invocation order. Two chains hold the answered
/// operations that are not placed yet, one in invocation order and one in return order.
pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    operations: Vec<&'a Operation<M::Input, M::Output>>,
    footprints: Vec<Footprint>,
    needs: Vec<Vec<usize>>,
    /// For each transient value, the number of unplaced answered operations that need it.
    needed: Vec<u32>,
    answered: Chain,
    returns: Chain,
    classes: Vec<Class>,
    /// Number of operations used from each class.
    used: Vec<u16>,
    placed_hash: u128,
    memo: Memo,
    state: M::State,
    /// The footprints of open operations placed since the last answered one that no later operation
    /// has accessed yet. See `unobserved_after`.
    unobserved: Vec<u64>,
    /// The latest return time before which all returned operations could be ordered.
    reached: u64,
}

impl<'a, M: Model> Search<'a, M> {
    pub(super) fn new(model: &'a M, history: &'a [Operation<M::Input, M::Output>]) -> Self {
        let mut operations: Vec<_> = history.iter().collect();
        operations.sort_by_key(|operation| (operation.invoked, operation.returned));
        for operation in &operations {
            assert!(
                operation.output.is_none() || operation.returned.is_some(),
                "an answer implies a return time"
            );
            assert!(operation.returned.is_none_or(|returned| returned > operation.invoked));
        }
        let count = operations.len();
        let is_answered = |&index: &usize| operations[index].returned.is_some();
        let (answered, open): (Vec<_>, Vec<_>) = (0..count).partition(is_answered);
        let mut by_return = answered.clone();
        by_return.sort_by_key(|&index| operations[index].returned);
        let classes = classes(model, &operations, &open);
        let needs: Vec<Vec<usize>> = operations
            .iter()
            .map(|operation| model.needs(&operation.input, operation.output.as_ref()))
            .collect();
        let mut needed = Vec::new();
        needs.iter().flatten().for_each(|&value| change(&mut needed, value, 1));
        Search {
            needs,
            needed,
            model,
            footprints: operations.iter().map(|one| model.footprint(&one.input)).collect(),
            answered: Chain::new(count, &answered),
            returns: Chain::new(count, &by_return),
            used: vec![0; classes.len()],
            classes,
            placed_hash: 0,
            memo: Memo::default(),
            state: model.initial(),
            unobserved: Vec::new(),
            reached: 0,
            operations,
        }
    }

    pub(super) fn run(mut self, steps: &mut u64) -> Found {
        let mut frames: Vec<Frame<M::State>> = Vec::new();
        let mut cursor = None;
        loop {
            // Open operations need never take effect, so the order is complete without them.
            if self.answered.first().is_none() {
                return Found::Order;
            }
            if let Some((at, state)) = self.next(cursor, steps) {
                let unobserved = self.unobserved.clone();
                frames.push(Frame { cursor: at, state: self.place(at, state), unobserved });
                cursor = None;
            } else if *steps == 0 {
                return Found::GaveUp;
            } else if let Some(frame) = frames.pop() {
                cursor = Some(match frame.cursor {
                    // The search had no choice here.
                    Cursor::Answered(index) if self.only_looks(index) => {
                        Cursor::Open(self.classes.len())
                    }
                    other => other,
                });
                self.undo(frame);
            } else {
                return Found::Nothing(self.reached);
            }
        }
    }

    /// Returns the next operation after `cursor` that can be placed now and leads to a new
    /// position.
    fn next(&mut self, cursor: Option<Cursor>, steps: &mut u64) -> Option<(Cursor, M::State)> {
        let deadline = self.returns.first().and_then(|index| self.operations[index].returned);
        let deadline = deadline.expect("there are answered operations left");
        self.reached = self.reached.max(deadline);
        if cursor.is_none()
            && let Some(read) = self.valid_read(deadline, steps)
        {
            return self.try_place(read).map(|state| (read, state));
        }
        let mut in_reach = None;
        let mut at = match cursor {
            None => self.returns.first().map(Cursor::Answered),
            Some(cursor) => self.after(cursor, deadline),
        };
        while let Some(cursor) = at {
            at = self.after(cursor, deadline);
            if let Cursor::Open(_) = cursor {
                let within = *in_reach.get_or_insert_with(|| self.reach(deadline));
                let Some(index) = self.operation_at(cursor) else { continue };
                if self.operations[index].invoked > deadline
                    || self.footprints[index].touched & within == 0
                {
                    continue;
                }
            }
            *steps = steps.saturating_sub(1);
            if *steps == 0 {
                return None;
            }
            if let Some(state) = self.try_place(cursor) {
                return Some((cursor, state));
            }
        }
        None
    }

    /// Finds a read-only operation that can be placed now and is valid in the current state. Any
    /// valid order that has it later stays valid if it is moved here, so no backtracking is needed
    /// and many such operations do not multiply the search.
    fn valid_read(&self, deadline: u64, steps: &mut u64) -> Option<Cursor> {
        let mut at = self.answered.first();
        while let Some(index) = at.filter(|&index| self.operations[index].invoked <= deadline) {
            let read = Cursor::Answered(index);
            if self.only_looks(index) {
                *steps = steps.saturating_sub(1).max(1);
                let operation = self.operations[index];
                let output = operation.output.as_ref();
                let is_valid = self.model.step(&self.state, &operation.input, output).is_some();
                if is_valid && self.unobserved_after(read, index).is_some() {
                    return Some(read);
                }
            }
            at = self.answered.after(index);
        }
        None
    }

    fn only_looks(&self, index: usize) -> bool {
        let operation = self.operations[index];
        self.model.only_looks(&operation.input, operation.output.as_ref())
    }

    /// Returns the next candidate. Candidates are tried in return order, because a long-delayed
    /// operation has hundreds of possible positions and usually took effect last.
    fn after(&self, cursor: Cursor, deadline: u64) -> Option<Cursor> {
        match cursor {
            Cursor::Answered(index) => {
                let order = |index: usize| (self.operations[index].returned, index);
                // An operation invoked after another's return cannot precede it.
                let is_available = |index: &usize| self.operations[*index].invoked <= deadline;
                let first = self.answered.first().filter(is_available);
                let next = |index: &usize| self.answered.after(*index).filter(is_available);
                let later =
                    std::iter::successors(first, next).filter(|&at| order(index) < order(at));
                let next = later.min_by_key(|&index| order(index));
                next.map(Cursor::Answered).or_else(|| self.first_open())
            }
            Cursor::Open(class) => {
                (class + 1 < self.classes.len()).then_some(Cursor::Open(class + 1))
            }
        }
    }

    fn first_open(&self) -> Option<Cursor> {
        (!self.classes.is_empty()).then_some(Cursor::Open(0))
    }

    /// Returns the operation at `cursor`; for an open class, its oldest unused member, if any.
    fn operation_at(&self, cursor: Cursor) -> Option<usize> {
        match cursor {
            Cursor::Answered(index) => Some(index),
            Cursor::Open(class) => {
                self.classes[class].members.get(usize::from(self.used[class])).copied()
            }
        }
    }

    /// Returns the parts of the state that the currently placeable answered operations access,
    /// extended transitively through open operations. No open operation outside this set can affect
    /// them.
    fn reach(&self, deadline: u64) -> u64 {
        let mut reach = 0;
        let is_available = |index: &usize| self.operations[*index].invoked <= deadline;
        let mut at = self.answered.first().filter(is_available);
        while let Some(index) = at {
            reach |= self.footprints[index].touched;
            at = self.answered.after(index).filter(is_available);
        }
        loop {
            let mut grown = reach;
            for (class, used) in self.classes.iter().zip(&self.used) {
                let is_left = class.members.get(usize::from(*used)).is_some_and(is_available);
                let touched = class.footprint.touched;
                grown |= if is_left && touched & grown != 0 { touched } else { 0 };
            }
            if grown == reach {
                return reach;
            }
            reach = grown;
        }
    }

    fn try_place(&mut self, cursor: Cursor) -> Option<M::State> {
        let index = self.operation_at(cursor)?;
        let operation = self.operations[index];
        let unobserved = self.unobserved_after(cursor, index)?;
        let state = self.model.step(&self.state, &operation.input, operation.output.as_ref())?;
        if self.removes_needed_value(index, &state) {
            return None;
        }
        let (mark, class) = match cursor {
            Cursor::Answered(_) => (label(index), None),
            // An open operation without effect need not be placed.
            Cursor::Open(_) if state == self.state => return None,
            Cursor::Open(class) => (0, Some(class)),
        };
        let position = self.placed_hash ^ mark ^ wide_hash(&(&state, &unobserved));
        if let Some(class) = class {
            self.used[class] += 1;
        }
        let is_new = self.memo.is_new(position, &self.used);
        if let Some(class) = class {
            self.used[class] -= 1;
        }
        is_new.then_some(state)
    }

    /// Returns true if this operation removes a transient value that an unplaced operation needs.
    fn removes_needed_value(&self, index: usize, after: &M::State) -> bool {
        let own = |value: usize| self.needs[index].iter().filter(|&&own| own == value).count();
        let is_needed =
            |value: usize| self.needed.get(value).is_some_and(|count| *count as usize > own(value));
        self.model.leaves(&self.state, after, is_needed)
    }

    /// Returns the value of `unobserved` after placing this operation, or `None` if it must not be
    /// placed now.
    ///
    /// An open operation can always be postponed, so it is placed only where it matters: by the
    /// next answered operation, something must access what it touched without merely overwriting
    /// it.
    fn unobserved_after(&self, cursor: Cursor, index: usize) -> Option<Vec<u64>> {
        let footprint = self.footprints[index];
        let is_pointless = |unobserved: &u64| unobserved & !footprint.overwritten == 0;
        let is_apart = |unobserved: &u64| unobserved & footprint.touched == 0;
        if self.unobserved.iter().any(is_pointless) {
            return None;
        }
        match cursor {
            Cursor::Answered(_) => (!self.unobserved.iter().any(is_apart)).then(Vec::new),
            Cursor::Open(_) => {
                let mut unobserved: Vec<u64> =
                    self.unobserved.iter().copied().filter(is_apart).collect();
                unobserved.push(footprint.touched);
                Some(unobserved)
            }
        }
    }

    /// Appends the operation to the order and returns the previous state.
    fn place(&mut self, cursor: Cursor, state: M::State) -> M::State {
        let index = self.operation_at(cursor).expect("`try_place` found the operation");
        self.unobserved = self.unobserved_after(cursor, index).expect("`try_place` checked this");
        match cursor {
            Cursor::Answered(index) => {
                self.answered.remove(index);
                self.returns.remove(index);
                self.placed_hash ^= label(index);
                self.needs[index].iter().for_each(|&value| change(&mut self.needed, value, -1));
            }
            Cursor::Open(class) => self.used[class] += 1,
        }
        std::mem::replace(&mut self.state, state)
    }

    fn undo(&mut self, frame: Frame<M::State>) {
        match frame.cursor {
            Cursor::Answered(index) => {
                self.returns.restore(index);
                self.answered.restore(index);
                self.placed_hash ^= label(index);
                self.needs[index].iter().for_each(|&value| change(&mut self.needed, value, 1));
            }
            Cursor::Open(class) => self.used[class] -= 1,
        }
        self.state = frame.state;
        self.unobserved = frame.unobserved;
    }
}

fn change(counts: &mut Vec<u32>, value: usize, by: i32) {
    if counts.len() <= value {
        counts.resize(value + 1, 0);
    }
    counts[value] =
        counts[value].checked_add_signed(by).expect("the count includes this operation");
}

fn classes<M: Model>(
    model: &M,
    operations: &[&Operation<M::Input, M::Output>],
    open: &[usize],
) -> Vec<Class> {
    let mut classes: Vec<Class> = Vec::new();
    let mut known = HashMap::new();
    for &index in open {
        let input = &operations[index].input;
        let class = *known.entry(input).or_insert_with(|| {
            classes.push(Class { members: Vec::new(), footprint: model.footprint(input) });
            classes.len() - 1
        });
        classes[class].members.push(index);
        assert!(classes[class].members.len() < usize::from(u16::MAX), "counts fit");
    }
    classes
}

/// Returns a pseudorandom label for an operation. The XOR of labels identifies a set of operations.
fn label(index: usize) -> u128 {
    let index = index as u64;
    u128::from(mix(index ^ 0x6c62_272e_07bb_0142)) << 64
        | u128::from(mix(index ^ 0x62b8_2175_6295_c58d))
}
