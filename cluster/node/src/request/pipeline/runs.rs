//! Decides which pipelined commands form a *run*: they would wait for each other, so they wait together, for
//! one permit. `server::runs` holds the commands and executes them.
//!
//! **Invariant.** A run is open only while no later command that must follow it has entered the pipeline.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::planted::PlantedBug;

use super::{Entry, Kind, Phase, PipelineOrder, SHARD_QUEUE, Slots, State};

/// After a failure, at most this many runs across hash slots are not tried as a transaction.
const SKIPPED_COUNT_MAX: u8 = 16;
/// A command is compared with this many of those that wait for a later phase.
const COMPARED_COUNT_MAX: usize = 16;

pub(crate) type RunId = u64;

/// The commands that a run takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunScope {
    /// Those of one hash slot, in one phase.
    Slot(u16, Phase),
    /// All commands of the connection.
    Connection,
}

/// The runs that a pipeline may form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Nesting {
    /// It is that of a connection, and forms all kinds.
    #[default]
    Outermost,
    /// It has the commands of a run that covers the connection, and forms runs of one hash slot.
    OfConnectionRun,
    /// It forms none.
    Innermost,
    /// Its one command is the transaction of a whole run, which may be given up at a conflict.
    Tentative,
    /// Its one command is the transaction of a whole run, which commits with those of other connections.
    Joined,
}

#[derive(Debug, Default)]
pub(super) struct OpenRuns {
    of_connection: Option<RunId>,
    by_slot: BTreeMap<u16, RunId>,
}

/// Keeps a connection whose runs meet conflicts from wasting an attempt on each.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    skipped_count: u8,
    remaining_count: u8,
}

impl OpenRuns {
    /// Closes the runs that a new command with these hash slots follows.
    #[inline]
    pub(super) fn close_before(&mut self, slots: &Slots) {
        if PlantedBug::RunOvertakes.is_planted() {
            return;
        }
        self.of_connection = None;
        if !self.by_slot.is_empty() {
            slots.as_slice().iter().for_each(|slot| _ = self.by_slot.remove(slot));
        }
    }
}

impl PipelineOrder {
    /// Returns whether a command waits for its permit. Without that, only a script forms a run.
    #[inline]
    pub(crate) fn has_waiters(&self) -> bool {
        let state = self.state.borrow();
        !state.queue.is_empty() || !state.blocked.is_empty()
    }

    /// Returns the scope of the run that a command belongs in, and that run if it is open. Returns `None` if
    /// the command should enter by itself.
    pub(crate) fn find_run(&self, kind: Kind, slots: &Slots) -> Option<(RunScope, Option<RunId>)> {
        let state = self.state.borrow();
        let phase = Phase::of(kind, slots);
        if let Some(id) = state.open_runs.of_connection {
            return Some((RunScope::Connection, Some(id)));
        }
        let follows_other_phase = state
            .queue
            .back()
            .is_some_and(|last| last.phase != phase && last.phase != Phase::Exclusive);
        let mut latest = state.queue.iter().rev().take(COMPARED_COUNT_MAX);
        let follows_own_slot =
            matches!(slots, Slots::One(_)) && latest.any(|it| it.slots == *slots);
        if follows_other_phase || follows_own_slot || phase == Phase::Exclusive && !self.is_idle() {
            return (state.nesting == Nesting::Outermost).then_some((RunScope::Connection, None));
        }
        let Slots::One(slot) = *slots else { return None };
        let may_form = matches!(state.nesting, Nesting::Outermost | Nesting::OfConnectionRun);
        let is_blocked = state.queue.is_empty()
            && state.phase == Some(phase)
            && state.slot_queues.has_waiting(slot);
        let open = state.open_runs.by_slot.get(&slot).copied();
        (may_form && is_blocked).then_some((RunScope::Slot(slot, phase), open))
    }

    /// Returns whether `find_ordered_run` may find a run although no command waits.
    #[inline]
    pub(crate) fn may_begin_run(&self) -> bool {
        self.state.borrow().unfinished != 0 || self.connection.borrow().expects_run
    }

    /// Like `find_run`, where the connection has one order for all keys. `is_round_trip` says whether a further
    /// command is likely to wait for the reply to this one.
    pub(crate) fn find_ordered_run(
        &self,
        phase: Phase,
        is_round_trip: bool,
    ) -> Option<(RunScope, Option<RunId>)> {
        let state = self.state.borrow();
        let belongs_in_run = if state.nesting != Nesting::Outermost {
            false
        } else if !state.queue.is_empty() || !state.may_join(phase) {
            true
        } else if state.unfinished == 0 {
            is_round_trip && self.connection.borrow().expects_run
        } else {
            is_round_trip && state.slot_queues.is_stalled(SHARD_QUEUE)
        };
        belongs_in_run.then_some((RunScope::Connection, state.open_runs.of_connection))
    }

    pub(crate) fn expect_run(&self, is_expected: bool) {
        self.connection.borrow_mut().expects_run = is_expected;
    }

    /// Enters a new run.
    pub(crate) fn open_run(&self, scope: RunScope, id: RunId) -> Entry {
        let entry = match scope {
            RunScope::Slot(slot, Phase::Reads) => self.enter(Kind::SerialRead, Slots::One(slot)),
            RunScope::Slot(slot, _) => self.enter(Kind::Run, Slots::One(slot)),
            RunScope::Connection => self.enter(Kind::Exclusive, Slots::None),
        };
        let open_runs = &mut self.state.borrow_mut().open_runs;
        match scope {
            RunScope::Slot(slot, _) => _ = open_runs.by_slot.insert(slot, id),
            RunScope::Connection => open_runs.of_connection = Some(id),
        }
        entry
    }

    /// Must be called before a run starts.
    pub(crate) fn close_run(&self, scope: RunScope, id: RunId) {
        let open_runs = &mut self.state.borrow_mut().open_runs;
        open_runs.of_connection.take_if(|open| *open == id);
        if let RunScope::Slot(slot, _) = scope
            && open_runs.by_slot.get(&slot) == Some(&id)
        {
            open_runs.by_slot.remove(&slot);
        }
    }

    /// Returns an empty pipeline for the parts of a command that holds a permit of this one. It has the
    /// connection's current options.
    pub(crate) fn nested(&self, nesting: Nesting) -> PipelineOrder {
        let outer = self.state.borrow();
        let state = State {
            nesting: if matches!(outer.nesting, Nesting::Tentative | Nesting::Joined) {
                outer.nesting
            } else {
                nesting
            },
            client: outer.client.clone(),
            options: outer.options,
            queued_us: outer.queued_us,
            ..State::default()
        };
        PipelineOrder {
            state: Rc::new(RefCell::new(state)),
            client: Rc::clone(&self.client),
            connection: Rc::clone(&self.connection),
        }
    }

    /// Records that the commands of this nested pipeline begin to wait, unless they have waited before.
    pub(crate) fn queued(self) -> PipelineOrder {
        self.state.borrow_mut().queued_us.get_or_insert_with(evenkeel_runtime::clock::monotonic_us);
        self
    }

    /// See `Nesting::Tentative`.
    pub(crate) fn is_tentative(&self) -> bool {
        self.state.borrow().nesting == Nesting::Tentative
    }

    /// See `Nesting::Joined`.
    pub(crate) fn is_joined(&self) -> bool {
        self.state.borrow().nesting == Nesting::Joined
    }

    /// Returns whether the next run across hash slots should be tried as a transaction.
    pub(crate) fn may_try_across_slots(&self) -> bool {
        let backoff = &mut self.connection.borrow_mut().backoff;
        let may_try = backoff.remaining_count == 0;
        backoff.remaining_count = backoff.remaining_count.saturating_sub(1);
        may_try
    }

    pub(crate) fn record_try_across_slots(&self, has_succeeded: bool) {
        let backoff = &mut self.connection.borrow_mut().backoff;
        backoff.skipped_count = match has_succeeded {
            true => backoff.skipped_count / 2,
            false => (2 * backoff.skipped_count).clamp(1, SKIPPED_COUNT_MAX),
        };
        backoff.remaining_count = if has_succeeded { 0 } else { backoff.skipped_count };
    }
}
