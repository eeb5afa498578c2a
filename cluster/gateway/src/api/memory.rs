//! Counts the buffers of typed requests against the limits that RESP connections use.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, sleep};

use super::{Code, Result};
use crate::clients::Client;
use crate::limits::RETAINED_BUFFER_SIZE;
use crate::metrics::Counter;
use crate::shared::Shared;

/// Interval at which a request that waits for memory checks again.
const WAIT_INTERVAL: Duration = Duration::from_millis(2);
/// How long a request waits for memory that no other request takes or frees, in microseconds. Stalled clients are
/// disconnected sooner.
const STANDSTILL_US_MAX: u64 = 1_500_000;
/// How long it waits in all.
const WAIT_US_MAX: u64 = 30_000_000;

/// What a buffer holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// A request, from its first byte until it is answered.
    Input,
    /// The estimated response to a request in flight.
    Pending,
    /// A response that is not sent yet.
    Output,
}

/// Memory that is counted until this value is dropped.
pub(crate) struct Reservation {
    shared: Rc<Shared<Node>>,
    client: Rc<Client>,
    usage: Use,
    size: usize,
    /// Whether the request is in the input queue.
    is_queued: bool,
}

impl Reservation {
    /// Creates an empty reservation.
    pub(crate) fn new(shared: &Rc<Shared<Node>>, client: &Rc<Client>, usage: Use) -> Reservation {
        let shared = Rc::clone(shared);
        let client = Rc::clone(client);
        Reservation { shared, client, usage, size: 0, is_queued: false }
    }

    /// Adds `size` bytes once they are free. A client that holds at most 16 KiB never waits.
    pub(crate) async fn grow(&mut self, size: usize) -> Result<()> {
        let mut started_us = None;
        let mut changed_us = 0;
        let mut known_total = u64::MAX;
        while !self.fits(size) && !self.take_turn() {
            let now_us = clock::monotonic_us();
            let total = self.shared_total();
            if RETAINED_BUFFER_SIZE as u64 <= total.abs_diff(known_total) {
                known_total = total;
                changed_us = now_us;
            }

            let deadline_us = *started_us.get_or_insert(now_us) + WAIT_US_MAX;
            if deadline_us.min(changed_us + STANDSTILL_US_MAX) < now_us {
                return Err(Code::Unavailable.error(
                    "the buffers of all clients together are full (`limits.client_memory_max`): \
                     try again later",
                ));
            }
            self.shared.memory.record_shortage(self.usage == Use::Input);
            sleep(WAIT_INTERVAL).await;
        }
        self.add(size);
        Ok(())
    }

    /// Adds `size` bytes that are already allocated.
    pub(crate) fn add(&mut self, size: usize) {
        self.size += size;
        self.total().add(size as u64);
        self.held().set(self.held().get() + size);
        self.publish_output(false);
    }

    /// A client counts as stalled from its last progress for as long as it has unsent output.
    fn publish_output(&self, has_progressed: bool) {
        let client = &self.client;
        let unsent = self.held().get();
        if self.usage != Use::Output {
            return;
        }
        client.output_bytes.set(unsent);
        if unsent == 0 {
            client.stalled_us.set(0);
        } else if has_progressed || client.stalled_us.get() == 0 {
            client.stalled_us.set(clock::monotonic_us().max(1));
        }
    }

    /// Joins the input queue if no other typed request has, and returns whether this one is first.
    /// The first may complete its input beyond the shared part of the limit, as a RESP command does.
    /// Otherwise partly received requests could fill the limit and all wait for each other.
    fn take_turn(&mut self) -> bool {
        let queues = &self.shared.memory;
        if self.usage == Use::Input && !self.is_queued && !queues.has_typed_input.replace(true) {
            self.is_queued = true;
            queues.input.enter(&self.client);
        }
        self.is_queued && queues.input.is_first(&self.client)
    }

    fn fits(&self, size: usize) -> bool {
        let limits = self.shared.limits();
        let held = self.held().get();
        match self.usage {
            Use::Input => {
                held + size <= RETAINED_BUFFER_SIZE
                    || self.total().get() as usize + size <= limits.query_size_total_max / 4 * 3
            }
            Use::Pending | Use::Output => {
                let unsent = self.client.output_allocated_bytes.get();
                let own = self.client.reserved_bytes.get();
                let used = self.shared.metrics.reply_bytes();
                own + unsent + size <= RETAINED_BUFFER_SIZE
                    || unsent < limits.output_size_high
                        && (used == 0 || used + size <= limits.replies_total_max())
            }
        }
    }

    /// Returns the bytes of all clients in the share that this reservation belongs to.
    fn shared_total(&self) -> u64 {
        match self.usage {
            Use::Input => self.total().get(),
            Use::Pending | Use::Output => self.shared.metrics.reply_bytes() as u64,
        }
    }

    fn total(&self) -> &Counter {
        let metrics = &self.shared.metrics;
        match self.usage {
            Use::Input => &metrics.query_bytes,
            Use::Pending => &metrics.pending_bytes,
            Use::Output => &metrics.output_bytes,
        }
    }

    fn held(&self) -> &std::cell::Cell<usize> {
        match self.usage {
            Use::Input => &self.client.query_bytes,
            Use::Pending => &self.client.reserved_bytes,
            Use::Output => &self.client.output_allocated_bytes,
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total().subtract(self.size as u64);
        self.held().set(self.held().get() - self.size);
        self.publish_output(RETAINED_BUFFER_SIZE <= self.size);
        let queues = &self.shared.memory;
        if self.is_queued {
            queues.has_typed_input.set(false);
            queues.input.leave(&self.client);
        }
        let queue = if self.usage == Use::Input { &queues.input } else { &queues.replies };
        queue.wake_first(&self.client);
    }
}
