//! Links that carry nothing while they are idle. In a sparse cluster, these are the links between
//! two nodes of which neither is a placement voter.
//!
//! Such a link is first dialled when it has a frame to send. Silence says nothing about its peer,
//! so a node answers every frame, with a `Hello` if it has nothing else to send. A `Hello` is
//! answered only if it has `receives_nothing` set.
//!
//! **Invariant.** A link that waits for an answer keeps asking, so a peer that has returned becomes
//! responsive even though no caller sends to it.

use std::cell::Cell;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime::clock::monotonic_us;

use super::{Link, Peers, SILENCE_US_MAX};

/// The state that replaces a link's keepalive.
#[derive(Default)]
pub(super) struct Demand {
    is_enabled: Cell<bool>,
    /// The link has had something to send.
    is_used: Cell<bool>,
    /// When a dial first failed or the connection ended, after the last write.
    failed_us: Cell<Option<u64>>,
    /// When the first frame was queued after the last one arrived.
    awaited_since_us: Cell<Option<u64>>,
    /// A frame has arrived since the last write.
    owes_answer: Cell<bool>,
    is_hello_due: Cell<bool>,
}

impl Link {
    pub(super) fn is_on_demand(&self) -> bool {
        self.demand.is_enabled.get()
    }

    /// Changes the mode, but not whether the peer is responsive.
    pub(super) fn set_on_demand(&self, is_enabled: bool, is_running: bool) {
        if is_enabled == self.is_on_demand() {
            return;
        }
        let since_us = self.silent_since_us();
        match is_enabled {
            true => self.demand.awaited_since_us.set(is_running.then_some(since_us)),
            false => self.last_received_us.set(since_us),
        }
        self.demand.is_enabled.set(is_enabled);
        self.demand.is_used.update(|is_used| is_used || is_running);
        self.wakeup.notify();
    }

    /// Returns since when the peer should have sent something and has not. 0 means always.
    pub(super) fn silent_since_us(&self) -> u64 {
        match self.is_on_demand() {
            true => self.demand.awaited_since_us.get().unwrap_or_else(monotonic_us),
            false => self.last_received_us.get(),
        }
    }

    /// Returns whether the link needs no connection yet.
    pub(super) fn is_unused(&self) -> bool {
        self.is_on_demand() && !self.demand.is_used.get()
    }

    /// Returns whether a frame that is queued now is likely to be sent at once.
    pub(super) fn is_open(&self) -> bool {
        self.connected.get() || self.is_on_demand() && self.demand.failed_us.get().is_none()
    }

    /// Wakes the link for a frame that was queued.
    pub(super) fn on_queued(&self) {
        if self.is_on_demand() && self.demand.awaited_since_us.get().is_none() {
            self.demand.awaited_since_us.set(Some(monotonic_us()));
            self.demand.is_used.set(true);
        }
        self.wakeup.notify();
    }

    pub(super) fn on_written(&self) {
        self.demand.owes_answer.set(false);
        self.demand.failed_us.set(None);
    }

    pub(super) fn on_failure(&self) {
        self.demand.failed_us.update(|first| first.or(Some(monotonic_us())));
        self.membership_frames.borrow_mut().clear();
        if self.is_on_demand() {
            self.on_queued();
        }
    }

    /// Records that data other than a `Hello` has arrived.
    pub(in crate::transport) fn record_received(&self) {
        self.record_hello(false);
        self.demand.owes_answer.set(true);
    }

    /// Records that the peer was heard, which also lifts its fence.
    pub(in crate::transport) fn record_hello(&self, needs_answer: bool) {
        self.last_received_us.set(monotonic_us());
        self.unanswered_since_us.set(None);
        self.is_fenced.set(false);
        self.demand.awaited_since_us.set(None);
        if needs_answer && self.is_on_demand() {
            self.send_hello();
        }
    }

    /// Makes an otherwise idle peer send a `Hello`.
    pub(super) fn request_hello(&self) {
        if self.is_on_demand() && self.demand.awaited_since_us.get().is_none() {
            self.on_queued();
            self.send_hello();
        }
    }

    /// If a `Hello` is due, returns whether it needs an answer.
    pub(super) fn take_due_hello(&self) -> Option<bool> {
        self.demand.is_hello_due.take().then(|| self.demand.awaited_since_us.get().is_some())
    }

    /// Answers the peer, or asks again for its answer.
    pub(super) fn tick_on_demand(&self, now_us: u64) {
        let is_late =
            self.demand.awaited_since_us.get().is_some_and(|it| it + SILENCE_US_MAX / 3 < now_us);
        if is_late || self.demand.owes_answer.get() {
            self.send_hello();
        }
    }

    fn send_hello(&self) {
        self.demand.is_hello_due.set(true);
        self.demand.is_used.set(true);
        self.wakeup.notify();
    }
}

impl Peers {
    /// Returns whether a member is unresponsive, or keeps sending although it cannot be dialled.
    pub(crate) fn is_cut_off_from(&self, node: ReplicaId) -> bool {
        self.by_replica.borrow().get(&node).is_none_or(|link| {
            let was_heard_after =
                |failed_us: u64| failed_us + SILENCE_US_MAX / 3 < link.last_received_us.get();
            !link.is_responsive() || link.demand.failed_us.get().is_some_and(was_heard_after)
        })
    }

    /// Tests the idle links while this node hears no majority of the voters. It may be cut off, and
    /// must not count the other members as reachable for lack of traffic.
    pub(super) fn test_links_if_isolated(&self, now_us: u64) {
        let voters = self.reference_links.borrow();
        if 2 * voters.iter().filter(|link| link.is_responsive()).count() <= voters.len() {
            let is_idle =
                |link: &Link| link.last_received_us.get() + SILENCE_US_MAX * 2 / 3 < now_us;
            self.member_links
                .borrow()
                .iter()
                .filter(|it| is_idle(it))
                .for_each(|it| it.request_hello());
        }
    }
}
