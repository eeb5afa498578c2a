//! Follows the memory that the running evaluation takes, and makes room for one that was stopped for lack of it.
//!
//! What an evaluation has built is usually copied once more, into a reply or a store. So it goes on only while there
//! is room for as much again, and for what it has announced.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use tokio::sync::oneshot;

use super::limit;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};
use crate::work_memory::{Reservation, WorkMemory};

/// The process is measured whenever an evaluation has processed or announced this many bytes.
const CHECK_SIZE: usize = 512 * 1024;
/// Between two commands or steps of a script, it is also measured after this long.
const CHECK_INTERVAL_US: u64 = 500;
/// The room that was made, or the refusal, waits this long for the evaluation to be repeated.
const OUTCOME_TIME: Duration = Duration::from_millis(500);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Growth {
    pub(super) memory: Rc<WorkMemory>,
    usage: Cell<Usage>,
    outcome: RefCell<Option<Outcome>>,
    /// Counts the outcomes, so that each ends only itself.
    round: Cell<u64>,
    /// The requests that wait while room is being made.
    waiters: RefCell<Option<Vec<oneshot::Sender<()>>>>,
}

/// The memory of the running evaluation.
#[derive(Debug, Default, Clone, Copy)]
struct Usage {
    /// The size of the process at the first measurement.
    start_bytes: Option<u64>,
    grown_bytes: u64,
    announced_bytes: u64,
    processed_bytes: u64,
    unchecked_bytes: usize,
    checked_us: u64,
    /// It would have been stopped without the room that was made.
    has_used_room: bool,
}

#[derive(evenkeel_derive::Tables)]
enum Outcome {
    Room(Reservation),
    /// This many bytes could not be had.
    Refusal(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Continue,
    Wait,
    Refuse,
}

impl Usage {
    /// Returns what the evaluation needs in all, as far as is known.
    fn needed_bytes(&self) -> u64 {
        self.announced_bytes.max(2 * self.grown_bytes).max(CHECK_SIZE as u64)
    }
}

impl Growth {
    /// Counts bytes that the evaluation is about to process and to allocate.
    pub(super) fn add(&self, processed: usize, announced: usize) -> Verdict {
        let mut usage = self.usage.get();
        usage.processed_bytes += processed as u64;
        usage.announced_bytes += announced as u64;
        usage.unchecked_bytes += processed + announced;

        let is_between_steps = processed == 0 && announced == 0;
        let is_due = limit(CHECK_SIZE) <= usage.unchecked_bytes
            || is_between_steps && usage.checked_us + CHECK_INTERVAL_US <= monotonic_us();
        let verdict = if is_due { self.check(&mut usage) } else { Verdict::Continue };
        self.usage.set(usage);
        verdict
    }

    /// Ends an evaluation that was long. If it `must_wait`, room is made for it.
    pub(super) fn finish(self: &Rc<Self>, must_wait: bool) {
        let usage = self.usage.take();
        if usage.has_used_room {
            self.outcome.take();
        }

        if must_wait && self.waiters.borrow().is_none() {
            Probe::RoomMadeForRequest.reach();
            self.waiters.replace(Some(Vec::new()));
            drop(runtime::spawn(Rc::clone(self).make_room(usage)));
        }
    }

    /// Wakes a request once the room that is being made is there, or at once.
    pub(super) fn wake_later(&self, waiter: oneshot::Sender<()>) {
        match &mut *self.waiters.borrow_mut() {
            Some(waiters) => waiters.push(waiter),
            None => _ = waiter.send(()),
        }
    }

    #[cold]
    fn check(&self, usage: &mut Usage) -> Verdict {
        let charged_bytes = self.memory.measure();
        let start_bytes = usage.start_bytes.unwrap_or(charged_bytes).min(charged_bytes);
        usage.start_bytes = Some(start_bytes);
        usage.grown_bytes = charged_bytes - start_bytes;
        usage.unchecked_bytes = 0;
        usage.checked_us = monotonic_us();

        let further_bytes = usage.needed_bytes() - usage.grown_bytes;
        let outcome = self.outcome.borrow();
        let is_simulated =
            outcome.is_none() && buggify_sometimes(BuggifyPoint::KeyByKey, "work-memory");
        if further_bytes < self.memory.free_bytes() && !is_simulated {
            return Verdict::Continue;
        }

        let own_bytes = match &*outcome {
            Some(Outcome::Room(room)) => room.bytes(),
            _ => 0,
        };
        usage.has_used_room |= own_bytes != 0;
        if self.memory.has_room(further_bytes, own_bytes) && !is_simulated {
            // Memory that was released is no part of this evaluation, and must not hide its growth.
            usage.start_bytes = Some(self.memory.measure().saturating_sub(usage.grown_bytes));
            return Verdict::Continue;
        }

        match *outcome {
            Some(Outcome::Refusal(bytes)) if bytes / 4 * 3 <= usage.needed_bytes() => {
                Verdict::Refuse
            }
            _ => Verdict::Wait,
        }
    }

    async fn make_room(self: Rc<Self>, usage: Usage) {
        // An evaluation that has grown may grow further. Doubling bounds the work that is repeated.
        let least_bytes = usage.needed_bytes();
        let most_bytes = least_bytes.max(4 * usage.grown_bytes);
        self.outcome.take();
        let room =
            self.memory.reserve_within(least_bytes..=most_bytes, usage.processed_bytes).await;

        let round = self.round.get() + 1;
        self.round.set(round);
        self.outcome.replace(Some(room.map_or(Outcome::Refusal(least_bytes), Outcome::Room)));
        self.waiters.take().into_iter().flatten().for_each(|waiter| _ = waiter.send(()));

        runtime::sleep(OUTCOME_TIME).await;
        if self.round.get() == round {
            self.outcome.take();
        }
    }
}
