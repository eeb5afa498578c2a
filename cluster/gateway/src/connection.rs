//! Serves one connection. Its task alternates between a read half and a write half.
//!
//! ```text
//!   socket ─read─► query ─parse─► start ─► Replies ─write─► socket
//!          └──────── read half ───────┘    pending └─ write half ─┘
//! ```
//!
//! The read half reads once, starts every complete command in the buffer in pipeline order, and
//! yields. The write half then sends all ready replies with one write. A pipelined batch therefore
//! costs one read and one write. Both halves run in the same task, so they never run concurrently,
//! and each sees the other's changes the next time it is polled, without a wakeup.
//!
//! **Invariant.** `Limits` bounds the memory that a client can hold. The read half stops reading
//! while too much is in flight or unsent, and a client that does not read its replies is
//! disconnected. A pipeline also cannot monopolize the node's thread: after `TIME_SLICE_US` the
//! connection yields to other tasks before it starts its next command.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_node::api::PipelineOrder;
use evenkeel_node::node::MemoryClaim;
use evenkeel_runtime::net::{TcpStream, TcpWriter};
use evenkeel_runtime::{clock, timeout};
use evenkeel_wire::resp::{self, Parser};

use self::completions::Completions;
use crate::clients::{Client, CloseReason};
use crate::commands::registry::Registry;
use crate::limits::{RETAINED_BUFFER_SIZE, WRITE_SIZE_MAX};
use crate::metrics::gauges::Contribution;
use crate::replies::{CommandRecord, Replies};
use crate::service::Service;
use crate::session::Session;
use crate::shared::Shared;
use crate::stopwatch::Stopwatch;

mod admission;
mod completions;
mod large_strings;
mod linger;
mod payload;
mod push;
mod read;
mod start;

/// A blocking pop fails after this many bytes have been behind it for `BLOCKED_POP_TIME_MAX`.
const BLOCKED_POP_INPUT_MAX: usize = 1024 * 1024;
const BLOCKED_POP_TIME_MAX: Duration = Duration::from_millis(200);

/// A `WAIT` ends its connection after the input buffer has been full for this long.
const BLOCKED_INPUT_TIME_MAX: Duration = Duration::from_secs(60);

/// Replies wait this long for the others of their pipeline, so that one write sends them all.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(5);

/// The state shared by the read half and the write half.
struct Connection<S> {
    shared: Rc<Shared<S>>,
    registry: Rc<Registry<S>>,
    client: Rc<Client>,
    /// That of the session, which outlasts the read half here.
    order: PipelineOrder,
    replies: RefCell<Replies>,
    /// Bytes that the write half has taken from `replies` and not yet written to the socket.
    sending: Cell<usize>,
    /// Capacity of the buffer that those bytes are in. It is freed only when all of it is written.
    sending_buffer_size: Cell<usize>,
    /// Bytes that the open transaction uses in addition to its encoded commands.
    queued_overhead: Cell<usize>,
    /// Set when one half has made progress that may unblock the other.
    progress: Cell<bool>,
    /// Time at which the task first started commands during the current poll, if it has.
    busy_since_us: Cell<Option<u64>>,
    /// The connection is closing with an error, and the client may still be sending.
    has_fatal_error: Cell<bool>,
    /// Replies were due when the node began to stop.
    was_busy_at_stop: Cell<bool>,
    /// This connection's contributions to the gateway's total buffer sizes.
    counted_output: Contribution,
    counted_query: Contribution,
    counted_queued: Contribution,
    counted_payload: Contribution,
    counted_large: Contribution,
}

/// The state owned by the read half.
#[derive(Default)]
struct ReadState {
    query: BytesMut,
    parser: Parser,
    session: Session,
    stopwatch: Stopwatch,
    /// Number of commands started in the current batch.
    started: usize,
    /// The previous batch had enough commands to prefetch alone, so the next one is likely to.
    had_long_batch: bool,
    /// The next command has waited for its memory.
    is_admitted: bool,
    /// The parser's limits for the next command, if `receive_payload` has read it.
    payload_limits: Option<resp::Limits>,
    /// The memory for the copy of that command.
    payload_claim: Option<MemoryClaim>,
}

/// The reason why the read half stopped starting commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// The buffer contains no further complete command.
    NeedsInput,
    /// Too much is in flight or unsent.
    Backpressure,
    /// The next command must wait until all earlier commands have completed.
    NeedsDrain,
    /// A blocking command must complete first, which may take any time.
    Blocked,
    /// The next command needs this many bytes, which other clients hold.
    NeedsMemory(usize),
    /// The next command has a payload of this many bytes.
    NeedsPayload(usize),
    /// The time slice is used up.
    NeedsYield,
    /// No further commands follow, because of `QUIT` or a protocol error.
    Ended,
}

/// Serves a client until either side closes the connection.
pub(crate) async fn serve<S: Service>(
    (shared, registry): (Rc<Shared<S>>, Rc<Registry<S>>),
    client: Rc<Client>,
    stream: TcpStream,
) {
    let (mut reader, mut writer) = stream.into_split();
    let connection = Connection {
        shared,
        registry,
        client,
        order: PipelineOrder::for_connection(),
        replies: RefCell::default(),
        sending: Cell::new(0),
        sending_buffer_size: Cell::new(0),
        queued_overhead: Cell::new(0),
        progress: Cell::new(false),
        busy_since_us: Cell::new(None),
        has_fatal_error: Cell::new(false),
        was_busy_at_stop: Cell::new(false),
        counted_output: Contribution::default(),
        counted_query: Contribution::default(),
        counted_queued: Contribution::default(),
        counted_payload: Contribution::default(),
        counted_large: Contribution::default(),
    };

    let all_sent = {
        let mut read_half = pin!(connection.read_loop(&mut reader));
        let mut write_half = pin!(connection.write_loop(&mut writer));
        let mut reading = true;
        poll_fn(|context| {
            connection.poll(context, read_half.as_mut(), &mut reading, write_half.as_mut())
        })
        .await
    };

    connection.order.client().record_disconnect();
    // A transaction that publishes outlives its connection, and must not overtake a write that is dropped here.
    if 1 < connection.replies.borrow().pending_count() {
        connection.order.client().give_up();
    }
    connection.release_input();
    connection.shared.stop_pushes(&connection.client);

    if all_sent {
        let _ignored = writer.shutdown().await;
        if connection.has_fatal_error.get() {
            connection.linger(&mut reader).await;
        }
        if connection.client.close_reason() == Some(CloseReason::Stopping) {
            connection.linger_for_stop(&mut reader).await;
        }
    }
}

impl<S: Service> Connection<S> {
    /// Polls both halves until neither makes progress. Returns `Ready` when the connection is
    /// finished, with true if all replies were sent.
    fn poll(
        &self,
        context: &mut Context<'_>,
        mut read_half: Pin<&mut impl Future<Output = ()>>,
        reading: &mut bool,
        mut write_half: Pin<&mut impl Future<Output = io::Error>>,
    ) -> Poll<bool> {
        self.client.register(context);
        self.busy_since_us.set(None);
        let mut is_first_pass = true;

        loop {
            self.progress.set(false);
            match self.client.close_reason() {
                Some(CloseReason::Killed) => return Poll::Ready(false),
                Some(CloseReason::Stopping) if *reading => {
                    *reading = false;
                    let is_busy =
                        self.count_output() != 0 || self.replies.borrow().pending_count() != 0;
                    self.was_busy_at_stop.set(is_busy);
                }
                Some(CloseReason::Stopping) | None => (),
            }

            *reading &= !self.order.client().is_given_up();
            if *reading && read_half.as_mut().poll(context).is_ready() {
                *reading = false;
                self.client.has_input_ended.set(true);
                self.order.client().record_disconnect();
            }
            // A reply that becomes ready after the first pass wakes the task again.
            if std::mem::take(&mut is_first_pass) || self.replies.borrow().has_unpolled() {
                self.poll_replies(context);
            }

            if !self.client.inbox.is_empty() {
                self.write_pushes_that_fit();
            }
            if write_half.as_mut().poll(context).is_ready() {
                return Poll::Ready(false);
            }
            if self.order.client().is_given_up() && self.replies.borrow().pending_count() != 0 {
                return Poll::Ready(false);
            }
            if self.replies.borrow().has_unread_strings() {
                self.read_next_string();
            }

            let unsent = self.count_output();
            if self.shared.settings.borrow().limits.output_size_max < unsent
                || RETAINED_BUFFER_SIZE < unsent && self.must_free_output()
            {
                self.record_output_overflow(unsent);
                return Poll::Ready(false);
            }
            if !*reading && unsent == 0 && self.replies.borrow().pending_count() == 0 {
                return Poll::Ready(true);
            }

            if !self.progress.get() {
                self.shared.memory.replies.wake_first(&self.client);
                return Poll::Pending;
            }
        }
    }

    fn poll_replies(&self, context: &mut Context<'_>) {
        let mut replies = self.replies.borrow_mut();
        if replies.pending_count() == 0 {
            return;
        }

        let mut completions = Completions::new(&self.shared, &self.client);
        let on_complete = |record: &CommandRecord, encoded: &[u8]| completions.add(record, encoded);
        let completed =
            replies.poll(context, &self.order, self.shared.reply_size_max(), on_complete);
        completions.record_calls();
        if replies.is_broken() {
            tracing::warn!(
                address = %self.client.address,
                "closing a connection whose string changed while it was sent in pages for lack of memory"
            );
            self.client.close(CloseReason::Killed);
            self.progress.set(true);
        }
        if completed {
            self.client.pending_count.set(replies.pending_count());
            self.progress.set(true);
        }
    }

    /// Sends replies as they become ready. Returns only if a write fails.
    async fn write_loop(&self, writer: &mut TcpWriter) -> io::Error {
        let mut bytes = BytesMut::new();
        loop {
            self.wait_until(|| self.replies.borrow().has_output()).await;
            if self.replies.borrow().expects_more() {
                let rest = self.wait_until(|| !self.replies.borrow().expects_more());
                let _elapsed = timeout(BATCH_WAIT_MAX, rest).await;
            }
            self.replies.borrow_mut().take_output(&mut bytes);
            self.sending.set(bytes.len());
            self.sending_buffer_size.set(bytes.capacity());
            for chunk in bytes.chunks(WRITE_SIZE_MAX) {
                if let Err(error) = self.write_chunk(writer, chunk).await {
                    return error;
                }
                self.sending.set(self.sending.get() - chunk.len());
                self.progress.set(true);
            }
            self.sending_buffer_size.set(0);
            self.shared.metrics.network_out_bytes.add(bytes.len() as u64);
            self.client.out_bytes.set(self.client.out_bytes.get() + bytes.len() as u64);
            if self.shared.memory.kept_buffer_size() < bytes.capacity() {
                bytes = BytesMut::new();
            } else {
                bytes.clear();
            }
        }
    }

    /// Writes `chunk` to the socket and records when the write starts to block.
    async fn write_chunk(&self, writer: &mut TcpWriter, chunk: &[u8]) -> io::Result<()> {
        let mut write = pin!(writer.write_all(chunk));
        let result = poll_fn(|context| {
            let polled = write.as_mut().poll(context);
            if polled.is_pending() && self.client.stalled_us.get() == 0 {
                self.client.stalled_us.set(clock::monotonic_us().max(1));
            }
            polled
        })
        .await;
        self.client.stalled_us.set(0);
        self.client.active_us.set(clock::monotonic_us()); // A client that reads is not idle.
        result
    }

    /// Waits until `condition` holds. No waker is registered, so the condition must depend only on
    /// events that poll this task anyway, such as a completed write or reply, or its `WaitQueue`.
    async fn wait_until(&self, condition: impl Fn() -> bool) {
        poll_fn(|_| if condition() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Yields to the write half before the next read.
    async fn yield_to_write_half(&self) {
        let mut first = true;
        poll_fn(|_| {
            if std::mem::take(&mut first) {
                self.progress.set(true);
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }

    /// Adds the buffered keys to the shared prefetch batch and yields, so that other ready
    /// connections can add theirs before the batch is prefetched.
    async fn join_prefetch_batch(&self, input: &ReadState) {
        let shared = &self.shared;
        let service = &*self.shared.service;
        if !shared.prefetch_batch.join(service, input.session.keyspace, &input.query) {
            return;
        }
        let mut first = true;
        poll_fn(|context| {
            if std::mem::take(&mut first) {
                // Reschedule after all tasks that are already runnable.
                context.waker().wake_by_ref();
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
        shared.prefetch_batch.prefetch(service);
    }

    /// Updates the total of unsent bytes and returns this connection's unsent bytes.
    fn count_output(&self) -> usize {
        let replies = self.replies.borrow();
        let unsent = replies.size() + self.sending.get();
        let allocated = replies.allocated_size() + self.sending_buffer_size.get();
        self.counted_output.update(allocated, &self.shared.metrics.output_bytes);
        self.client.output_allocated_bytes.set(allocated);
        self.client.output_bytes.set(unsent);
        self.release_large_requests(replies.pending_size() + self.counted_payload.get() as usize);
        unsent
    }

    fn count_query(&self, capacity: usize) {
        self.counted_query.update(capacity, &self.shared.metrics.query_bytes);
    }

    fn record_output_overflow(&self, unread_bytes: usize) {
        tracing::warn!(
            id = self.client.id, address = %self.client.address, unread_bytes,
            "disconnected a client that is not reading its replies"
        );
        self.shared.metrics.connections_output_closed.add(1);
    }
}

impl<S> Connection<S> {
    /// Removes the read half's contributions from the totals, once its state is dropped.
    fn release_input(&self) {
        self.counted_query.update(0, &self.shared.metrics.query_bytes);
        self.counted_queued.update(0, &self.shared.metrics.query_bytes);
        self.counted_payload.update(0, &self.shared.metrics.pending_bytes);
    }
}

impl<S> Drop for Connection<S> {
    /// Removes the connection's contributions from the totals, however it was closed.
    fn drop(&mut self) {
        let metrics = &self.shared.metrics;
        self.counted_output.update(0, &metrics.output_bytes);
        self.release_input();
        self.counted_large.update(0, &self.shared.memory.large_request_bytes);
        let replies = self.replies.borrow();
        metrics.commands_pending.subtract(replies.pending_count() as u64);
        metrics.pending_bytes.subtract(replies.pending_size() as u64);
        self.shared.memory.replies.wake_first(&self.client);
    }
}
