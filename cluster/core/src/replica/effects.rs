//! The output of a step.

use alloc::vec::Vec;

use crate::consensus::Effect;
use crate::raft::Terms;

/// Effects in order. The driver must deliver the terms of an `Effect::Send` with its message.
#[derive(Debug, Default)]
pub struct Effects(Vec<(Effect, Terms)>);

impl Effects {
    /// Removes and returns all effects.
    pub fn drain(&mut self) -> impl ExactSizeIterator<Item = (Effect, Terms)> {
        self.0.drain(..)
    }

    /// Moves the messages to the front. A driver may execute the effects in either order.
    pub fn put_sends_first(&mut self) {
        self.0.sort_by_key(|(effect, _)| !matches!(effect, Effect::Send { .. }));
    }

    pub(super) fn push(&mut self, effect: Effect) {
        self.push_with(effect, Terms::None);
    }

    pub(super) fn push_with(&mut self, effect: Effect, terms: Terms) {
        self.0.push((effect, terms));
    }

    pub(super) fn extend(&mut self, effects: impl Iterator<Item = Effect>) {
        effects.for_each(|effect| self.push(effect));
    }
}
