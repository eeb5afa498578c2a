//! Makes connections wait for buffer memory when all clients together have used up their total.
//!
//! `Limits::total_max` has two shares, so that neither use can block the other:
//!
//! | share | holds | when it is used up |
//! | --- | --- | --- |
//! | input | query buffers, transactions, watched keys | one connection at a time completes its command or transaction |
//! | replies | commands in flight, unsent replies | large commands wait in arrival order |
//!
//! Small commands never wait. While a connection waits, clients that hold memory of that share
//! without making progress are disconnected.
//!
//! **Invariant.** The first connection in a queue is woken whenever it may be able to continue.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use crate::clients::{Client, Clients, CloseReason};
use crate::limits::{
    EXCESS_STALL_CHECKS_MAX, Limits, PRESSURE_STALL_CHECKS_MAX, READ_SIZE_MIN, RETAINED_BUFFER_SIZE,
};
use crate::metrics::{Counter, Metrics};

/// A connection has this many buffers: for input, and for the replies that are encoded, waiting and being sent.
const BUFFER_COUNT: usize = 4;

/// The connections that wait for memory.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct MemoryQueues {
    pub(crate) input: WaitQueue,
    pub(crate) replies: WaitQueue,
    /// The size of the large requests in flight.
    pub(crate) large_request_bytes: Counter,
    /// Whether there are so many connections that each may keep only small buffers.
    is_crowded: Cell<bool>,
    /// The times of the latest calls of `evict`, newest first. Stalls are measured in these calls,
    /// so that a pause of the node itself does not count against its clients.
    checked_us: RefCell<VecDeque<u64>>,
    /// Whether typed requests have waited for input and for reply memory since the last `evict`.
    shortage: Cell<(bool, bool)>,
    /// Whether a typed request is in the input queue. Only one may be, because the requests of an
    /// HTTP/2 connection would share a position.
    pub(crate) has_typed_input: Cell<bool>,
}

/// Connections in arrival order. Each appears at most once.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct WaitQueue(RefCell<VecDeque<Rc<Client>>>);

/// A connection's position in a queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct QueueEntry<'a> {
    queue: &'a WaitQueue,
    client: &'a Rc<Client>,
}

impl MemoryQueues {
    /// Records that a request which is in no queue waits for memory.
    pub(crate) fn record_shortage(&self, of_input: bool) {
        let (input, replies) = self.shortage.get();
        self.shortage.set((input || of_input, replies || !of_input));
    }

    /// Returns the size up to which a connection keeps an empty buffer.
    #[inline]
    pub(crate) fn kept_buffer_size(&self) -> usize {
        if self.is_crowded.get() { READ_SIZE_MIN } else { RETAINED_BUFFER_SIZE }
    }

    /// Adapts `kept_buffer_size`, so that the idle buffers of all connections stay within half of the limit.
    pub(crate) fn count_connections(&self, count: usize, limits: &Limits) {
        self.is_crowded.set(limits.total_max() / 2 < count * BUFFER_COUNT * RETAINED_BUFFER_SIZE);
    }

    /// Disconnects the clients that have stopped within a command or a reply, however little they hold. It is the
    /// last resort of a process that is about to exceed its memory limit.
    pub(crate) fn evict_all_stalled(&self, clients: &Clients, metrics: &Metrics) {
        let Some(&then_us) = self.checked_us.borrow().get(EXCESS_STALL_CHECKS_MAX) else { return };
        let mut count = 0;
        clients.for_each(|client| {
            let is_not_reading = (1..then_us).contains(&client.stalled_us.get());
            let is_not_sending = (1..then_us).contains(&client.partial_input_us.get());
            if (is_not_reading || is_not_sending) && client.close_reason().is_none() {
                metrics.connections_output_closed.add(is_not_reading.into());
                client.close(CloseReason::Killed);
                count += 1;
            }
        });

        if count != 0 {
            tracing::warn!(count, "disconnected stalled clients to stay within `node.memory_max`");
        }
    }

    /// Disconnects the clients that hold memory which others need, and are not making progress.
    pub(crate) fn evict(&self, clients: &Clients, metrics: &Metrics, limits: &Limits, now_us: u64) {
        let mut checked_us = self.checked_us.borrow_mut();
        checked_us.truncate(PRESSURE_STALL_CHECKS_MAX);
        checked_us.push_front(now_us);

        let used = metrics.query_bytes.get() as usize + metrics.reply_bytes();
        // Small replies and replies without an estimate do not wait, so they can exceed the total.
        let mut excess = used.saturating_sub(limits.total_max());
        // The first connection in the input queue does not wait.
        let (needs_input, needs_replies) = self.shortage.take();
        let needs_input = needs_input || 1 < self.input.len();
        let needs_replies = needs_replies || !self.replies.is_empty();
        if excess == 0 && !needs_input && !needs_replies {
            return;
        }

        let lasts = |since_us: u64, checks: usize| {
            since_us != 0 && checked_us.get(checks).is_some_and(|&then_us| since_us < then_us)
        };
        let mut all = clients.all();
        all.sort_by_key(|client| client.stalled_us.get()); // The longest stall comes first.
        for client in all.iter().filter(|client| client.close_reason().is_none()) {
            let input = client.query_bytes.get();
            let output = client.output_allocated_bytes.get();
            if needs_input && RETAINED_BUFFER_SIZE <= input {
                client.wake(); // Memory may have been freed since it joined the queue.
            }

            let checks_max = match excess {
                0 if !needs_input && !needs_replies => break,
                0 => PRESSURE_STALL_CHECKS_MAX,
                _ => EXCESS_STALL_CHECKS_MAX,
            };
            if RETAINED_BUFFER_SIZE <= input + output && lasts(client.stalled_us.get(), checks_max)
            {
                metrics.connections_output_closed.add(1);
            } else if !(needs_input
                && lasts(client.input_stalled_us.get(), PRESSURE_STALL_CHECKS_MAX))
            {
                continue;
            }

            tracing::warn!(
                id = client.id, address = %client.address, buffer_bytes = input + output,
                "disconnected a stalled client, because client buffers are full \
                 (`limits.client_memory_max`)"
            );
            excess = excess.saturating_sub(input + output);
            client.close(CloseReason::Killed);
        }
    }
}

impl WaitQueue {
    /// Adds a connection at the end.
    pub(crate) fn join<'a>(&'a self, client: &'a Rc<Client>) -> QueueEntry<'a> {
        self.enter(client);
        QueueEntry { queue: self, client }
    }

    /// Like `join`, for a caller that cannot keep a borrow and calls `leave` itself.
    pub(crate) fn enter(&self, client: &Rc<Client>) {
        self.0.borrow_mut().push_back(Rc::clone(client));
    }

    pub(crate) fn leave(&self, client: &Client) {
        let mut waiting = self.0.borrow_mut();
        let position = waiting.iter().position(|other| other.id == client.id);
        waiting.remove(position.expect("the client has entered the queue"));
        drop(waiting);
        self.wake_first(client);
    }

    pub(crate) fn is_first(&self, client: &Client) -> bool {
        self.0.borrow().front().is_some_and(|first| first.id == client.id)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Wakes the first connection, unless that is the running one.
    #[inline]
    pub(crate) fn wake_first(&self, running: &Client) {
        if let Some(first) = self.0.borrow().front().filter(|first| first.id != running.id) {
            first.wake();
        }
    }

    #[inline]
    fn len(&self) -> usize {
        self.0.borrow().len()
    }
}

impl QueueEntry<'_> {
    pub(crate) fn is_first(&self) -> bool {
        self.queue.is_first(self.client)
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        self.queue.leave(self.client);
    }
}
