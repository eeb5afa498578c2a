//! The reply queue of a connection, which keeps replies in pipeline order.
//!
//! ```text
//!   socket ◄── full buffers ◄── output ◄── queue: pending │ ready bytes │ pending │ pending
//! ```
//!
//! While no reply is pending, replies are encoded directly into `output`. This is the hot path. A
//! reply that is ready before an earlier one waits in the queue in encoded form. All futures
//! are polled, so their commands run concurrently. A ticket is polled only at the head of the queue.
//!
//! **Invariant.** Replies are sent in the order in which `write` and `push_pending` were called.

use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use evenkeel_node::api::{PendingReply, PipelineOrder, Ticket};
use evenkeel_node::command::UnreadString;
use evenkeel_node::node::{NextStringPart, StringPart};
use evenkeel_wire::reply::{Protocol, Reply, write_error};
use evenkeel_wire::table::Name;
use smallvec::SmallVec;

/// Buffers of at least this size are moved instead of copied. For them, the copy costs more than
/// reusing the destination's allocation saves.
const MOVED_SIZE_MIN: usize = 16 * 1024;

/// An output buffer of at least this size takes no more replies. Growing one buffer by doubling
/// would copy a backlog repeatedly, and hold all of it until its last byte is sent.
const FULL_SIZE_MIN: usize = 256 * 1024;

/// The initial capacity for replies that wait for an earlier one, in bytes.
const QUEUED_CAPACITY: usize = 128;

/// Upper bound on the RESP framing of one value, in bytes.
const FRAMING_SIZE_MAX: usize = 16;

/// The data needed to update the metrics and the slow log when a pending command completes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommandRecord {
    /// The command's index in `Metrics::commands`.
    pub(crate) command: usize,
    /// The keyspace that was selected when the command started.
    pub(crate) keyspace: u8,
    /// Start time on the monotonic clock, in microseconds.
    pub(crate) started_us: u64,
    /// Bytes accounted to the command while it is pending: its request size plus the estimated
    /// reply size.
    pub(crate) size: usize,
    /// Number of arguments, including the command name.
    pub(crate) argument_count: usize,
    /// The first argument after the name, truncated to the size of a key.
    pub(crate) argument: SmallVec<u8, 32>,
    /// The number of the connection's commands up to this one.
    pub(crate) position: u64,
}

/// Where a pending reply comes from.
pub(crate) enum Source {
    Future(PendingReply),
    Ticket(Ticket),
    /// A `GET` that waits for `Replies::begin_unread_string`.
    Unread(UnreadString),
    /// That `GET` afterwards. If `is_paused`, it waits for that call again, so that its earlier pages are sent first.
    Pages {
        next: NextStringPart,
        has_begun: bool,
        is_paused: bool,
    },
}

struct Pending {
    source: Source,
    protocol: Protocol,
    /// The client has disabled the reply with `CLIENT REPLY`.
    suppressed: bool,
    record: CommandRecord,
}

enum Entry {
    /// This many bytes of `Replies::waiting`.
    Waiting(usize),
    /// A reply that has been pending.
    Ready(BytesMut),
    Pending(Pending),
    /// The earlier commands were read together.
    BatchEnd,
}

/// The unsent and pending replies of a connection.
#[derive(Default)]
pub(crate) struct Replies {
    full: FullBuffers,
    output: BytesMut,
    queue: VecDeque<Entry>,
    /// The replies that were ready at once, but follow a pending one.
    waiting: BytesMut,
    pending_count: usize,
    /// The number of pending replies that are futures.
    future_count: usize,
    /// The number of those that wait for `begin_unread_string`.
    unread_count: usize,
    pending_size: usize,
    ready_size: usize,
    /// `output` has all replies to some batch.
    has_whole_batch: bool,
    /// Commands of the latest batch have not started.
    is_batch_paused: bool,
    /// A part of a string has been written, and the rest cannot be read.
    is_broken: bool,

    /// A reply was queued after the last `poll`.
    has_unpolled: bool,
}

/// Output buffers that wait for the socket, oldest first.
#[derive(Default)]
struct FullBuffers {
    buffers: VecDeque<BytesMut>,
    size: usize,
    capacity: usize,
}

impl Pending {
    /// Appends the reply to `output` once it is ready.
    #[inline]
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        order: &PipelineOrder,
        size_max: usize,
        output: &mut BytesMut,
    ) -> Poll<()> {
        let reply = match &mut self.source {
            Source::Future(future) => Some(ready!(poll_future(future, context, order))),
            Source::Unread(_) | Source::Pages { .. } => return Poll::Pending,
            Source::Ticket(ticket) => ready!(ticket.poll_into(context, self.protocol, output)),
        };
        if let Some(reply) = reply {
            encode(&reply, self.protocol, size_max, output);
        }
        Poll::Ready(())
    }

    /// Returns the string that a `GET` must read in pages, if its encoded reply tells of one.
    #[inline]
    fn unread_string(&self, encoded: &[u8]) -> Option<UnreadString> {
        let line = encoded.strip_prefix(b"-")?;
        let is_get = self.record.command == Name::Get as usize;
        UnreadString::decode(str::from_utf8(line).ok().filter(|_| is_get)?.trim_end())
    }

    /// Reports the reply that begins at `start`, and removes it if it is suppressed.
    #[inline]
    fn finish(
        &self,
        output: &mut BytesMut,
        start: usize,
        on_complete: &mut impl FnMut(&CommandRecord, &[u8]),
    ) {
        on_complete(&self.record, &output[start..]);
        if self.suppressed {
            output.truncate(start);
        }
    }
}

/// Polls the future of a command, unless an earlier one has timed out after the disconnect.
#[inline]
fn poll_future(
    future: &mut PendingReply,
    context: &mut Context<'_>,
    order: &PipelineOrder,
) -> Poll<Reply> {
    if order.client().is_given_up() {
        return Poll::Pending;
    }

    let reply = ready!(future.as_mut().poll(context));
    order.client().record_reply(&reply);
    Poll::Ready(reply)
}

impl FullBuffers {
    /// Takes `output` if it is full, and leaves an empty buffer in its place.
    #[inline]
    fn take_if_full(&mut self, output: &mut BytesMut) {
        if FULL_SIZE_MIN <= output.len() {
            self.size += output.len();
            self.capacity += output.capacity();
            self.buffers.push_back(std::mem::take(output));
        }
    }

    fn pop(&mut self) -> Option<BytesMut> {
        let buffer = self.buffers.pop_front()?;
        self.size -= buffer.len();
        self.capacity -= buffer.capacity();
        Some(buffer)
    }
}

impl Replies {
    /// Calls `encode` with the buffer at the end of the queue. `encode` must append a complete
    /// reply or nothing.
    #[inline]
    pub(crate) fn write<R>(&mut self, encode: impl FnOnce(&mut BytesMut) -> R) -> R {
        self.full.take_if_full(&mut self.output);
        let is_first = self.queue.is_empty();
        let waiting_size = self.waiting.len();
        let result = encode(if is_first { &mut self.output } else { &mut self.waiting });

        assert!(waiting_size <= self.waiting.len(), "`encode` must only append");
        if waiting_size < self.waiting.len() {
            self.push_waiting(self.waiting.len() - waiting_size);
        }
        result
    }

    fn push_waiting(&mut self, size: usize) {
        match self.queue.back_mut() {
            Some(Entry::Waiting(earlier_size)) => *earlier_size += size,
            _ => self.queue.push_back(Entry::Waiting(size)),
        }
    }

    /// Reserves the next position in the queue for a reply that is not ready yet.
    #[inline]
    pub(crate) fn push_pending(
        &mut self,
        source: Source,
        protocol: Protocol,
        suppressed: bool,
        record: CommandRecord,
    ) {
        self.has_unpolled = true;
        self.pending_count += 1;
        self.future_count += usize::from(matches!(source, Source::Future(_)));
        self.unread_count += usize::from(matches!(source, Source::Unread(_)));
        self.pending_size += record.size;
        self.queue.push_back(Entry::Pending(Pending { source, protocol, suppressed, record }));
    }

    /// Polls the pending replies and returns true if any completed. Calls `on_complete` with each
    /// encoded reply, even if the reply is suppressed. A reply larger than `size_max` is replaced
    /// with an error. No future is polled once `order` is given up.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        order: &PipelineOrder,
        size_max: usize,
        mut on_complete: impl FnMut(&CommandRecord, &[u8]),
    ) -> bool {
        if self.pending_count == 0 {
            return false;
        }
        self.has_unpolled = false;
        let pending_before = self.pending_count;

        self.poll_head(context, order, size_max, &mut on_complete);
        if self.future_count != 0 {
            self.poll_later_futures(context, order, size_max, &mut on_complete);
        }
        self.pending_count != pending_before
    }

    /// Moves replies from the head of the queue to `output`.
    fn poll_head(
        &mut self,
        context: &mut Context<'_>,
        order: &PipelineOrder,
        size_max: usize,
        on_complete: &mut impl FnMut(&CommandRecord, &[u8]),
    ) {
        while let Some(front) = self.queue.front_mut() {
            self.full.take_if_full(&mut self.output);
            match front {
                Entry::BatchEnd => self.has_whole_batch = !self.output.is_empty(),
                Entry::Waiting(size) => append_front(&mut self.output, &mut self.waiting, *size),
                Entry::Ready(buffer) => {
                    self.ready_size -= buffer.len();
                    append(&mut self.output, buffer);
                }
                Entry::Pending(pending) => {
                    let start = self.output.len();
                    if pending.poll(context, order, size_max, &mut self.output).is_pending() {
                        let is_string = matches!(pending.source, Source::Pages { .. });
                        if is_string && self.poll_string(context, size_max, on_complete) {
                            self.queue.pop_front();
                            continue;
                        }
                        return;
                    }
                    self.future_count -= usize::from(matches!(pending.source, Source::Future(_)));
                    if let Some(found) = pending.unread_string(&self.output[start..]) {
                        self.output.truncate(start);
                        self.unread_count += 1;
                        pending.source = Source::Unread(found);
                        return;
                    }

                    pending.finish(&mut self.output, start, on_complete);
                    self.pending_count -= 1;
                    self.pending_size -= pending.record.size;
                }
            }
            self.queue.pop_front();
        }
    }

    /// Writes the next part of the string at the head of the queue. Returns whether its reply is complete.
    #[cold]
    fn poll_string(
        &mut self,
        context: &mut Context<'_>,
        size_max: usize,
        on_complete: &mut impl FnMut(&CommandRecord, &[u8]),
    ) -> bool {
        let Some(Entry::Pending(pending)) = self.queue.front_mut() else { return false };
        let Source::Pages { next, has_begun, is_paused: is_paused @ false } = &mut pending.source
        else {
            return false;
        };
        let Poll::Ready(part) = next.as_mut().poll(context) else { return false };

        match part {
            StringPart::Other(_) if *has_begun => {
                (*is_paused, self.is_broken) = (true, true);
                return false;
            }
            StringPart::Other(reply) => {
                let start = self.output.len();
                encode(&reply, pending.protocol, size_max, &mut self.output);
                pending.finish(&mut self.output, start, on_complete);
            }
            StringPart::Pages { .. } if pending.suppressed => on_complete(&pending.record, b"$"),
            StringPart::Pages { size, pages, rest } => {
                if !std::mem::replace(has_begun, true) {
                    self.output.extend_from_slice(format!("${size}\r\n").as_bytes());
                }
                // Each page is freed once it is copied, so the string is never in memory twice.
                for page in pages {
                    self.output.extend_from_slice(&page);
                    self.full.take_if_full(&mut self.output);
                }
                if let Some(rest) = rest {
                    (*next, *is_paused) = (rest, true);
                    self.unread_count += 1;
                    return false;
                }
                self.output.extend_from_slice(b"\r\n");
                on_complete(&pending.record, b"$");
            }
        }

        self.pending_count -= 1;
        self.pending_size -= pending.record.size;
        true
    }

    /// Returns whether a reply cannot be completed, so that the connection must close.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken
    }

    fn poll_later_futures(
        &mut self,
        context: &mut Context<'_>,
        order: &PipelineOrder,
        size_max: usize,
        on_complete: &mut impl FnMut(&CommandRecord, &[u8]),
    ) {
        for entry in self.queue.iter_mut().skip(1) {
            let Entry::Pending(pending) = entry else { continue };
            let Source::Future(future) = &mut pending.source else { continue };
            let Poll::Ready(reply) = poll_future(future, context, order) else { continue };
            self.future_count -= 1;

            let mut buffer = BytesMut::with_capacity(QUEUED_CAPACITY);
            encode(&reply, pending.protocol, size_max, &mut buffer);
            if let Some(found) = pending.unread_string(&buffer) {
                self.unread_count += 1;
                pending.source = Source::Unread(found);
                continue;
            }

            self.pending_count -= 1;
            self.pending_size -= pending.record.size;
            pending.finish(&mut buffer, 0, on_complete);
            self.ready_size += buffer.len();
            *entry = Entry::Ready(buffer);
        }
    }

    pub(crate) fn has_unread_strings(&self) -> bool {
        self.unread_count != 0
    }

    /// Once all output was taken, has `read` provide the first reply if that is an unread string, or goes on with its
    /// pages. Returns whether it has.
    pub(crate) fn begin_unread_string(
        &mut self,
        read: impl FnOnce(&CommandRecord, UnreadString) -> NextStringPart,
    ) -> bool {
        let may_read = !self.has_output() && !self.is_broken;
        let Some(Entry::Pending(pending)) = self.queue.front_mut().filter(|_| may_read) else {
            return false;
        };
        match &mut pending.source {
            Source::Unread(found) => {
                let next = read(&pending.record, *found);
                pending.source = Source::Pages { next, has_begun: false, is_paused: false };
            }
            Source::Pages { is_paused: is_paused @ true, .. } => *is_paused = false,
            _ => return false,
        }

        self.unread_count -= 1;
        self.has_unpolled = true;
        true
    }

    /// Returns whether some pending reply has no waker yet.
    pub(crate) fn has_unpolled(&self) -> bool {
        self.has_unpolled
    }

    /// Records that the rest of the commands that were read together wait for the pending ones.
    pub(crate) fn pause_batch(&mut self) {
        self.is_batch_paused = true;
    }

    /// Marks the end of the commands that were read together.
    #[inline]
    pub(crate) fn end_batch(&mut self) {
        self.is_batch_paused = false;
        match self.queue.iter().rfind(|entry| !matches!(entry, Entry::Waiting(_) | Entry::Ready(_)))
        {
            None => self.has_whole_batch = self.has_output(),
            Some(Entry::Pending(_)) => self.queue.push_back(Entry::BatchEnd),
            Some(_) => (),
        }
    }

    /// Returns whether the sendable bytes are few, and further replies to their batch are pending.
    #[inline]
    pub(crate) fn expects_more(&self) -> bool {
        (self.is_batch_paused || !self.queue.is_empty())
            && !self.has_whole_batch
            && self.size() < MOVED_SIZE_MIN
    }

    /// Moves the next sendable bytes into `empty`. Returns false if there are none.
    pub(crate) fn take_output(&mut self, empty: &mut BytesMut) -> bool {
        assert!(empty.is_empty(), "the previous output must have been sent");
        self.has_whole_batch = false;
        match self.full.pop() {
            Some(buffer) => *empty = buffer,
            None => std::mem::swap(&mut self.output, empty),
        }
        !empty.is_empty()
    }

    /// Returns the size of all encoded replies, whether sendable or queued after a pending reply.
    pub(crate) fn size(&self) -> usize {
        self.full.size + self.output.len() + self.waiting.len() + self.ready_size
    }

    /// Returns the memory that those replies occupy, in bytes.
    pub(crate) fn allocated_size(&self) -> usize {
        let output = if self.output.is_empty() { 0 } else { self.output.capacity() };
        self.full.capacity + output + self.waiting.len() + self.ready_size
    }

    /// Returns the number of commands in flight.
    pub(crate) fn pending_count(&self) -> usize {
        self.pending_count
    }

    /// Returns the bytes accounted to the commands in flight.
    pub(crate) fn pending_size(&self) -> usize {
        self.pending_size
    }

    /// Returns true if there are bytes ready to send.
    pub(crate) fn has_output(&self) -> bool {
        !self.output.is_empty() || self.full.size != 0
    }
}

/// Appends `reply`, or an error if its encoding is larger than `size_max`.
pub(crate) fn encode(reply: &Reply, protocol: Protocol, size_max: usize, output: &mut BytesMut) {
    let size_before = output.len();
    // Without this, a large reply could occupy twice the memory that it was admitted with.
    let values_size = values_size(reply);
    if MOVED_SIZE_MIN <= values_size {
        output.reserve(values_size);
    }
    reply.encode(protocol, output);
    let size = output.len() - size_before;
    if size_max < size {
        output.truncate(size_before);
        let text = format!(
            "ERR the reply is {size} bytes, at most {size_max} can be sent: request less data"
        );
        write_error(&text, output);
    }
}

/// Estimates the encoded size of a reply from the values in it, in bytes.
pub(crate) fn values_size(reply: &Reply) -> usize {
    FRAMING_SIZE_MAX
        + match reply {
            Reply::Bulk(value) => value.len(),
            Reply::Array(replies) | Reply::Push(replies) => replies.iter().map(values_size).sum(),
            _ => 0,
        }
}

/// Appends `more` to `output`. A large buffer is moved instead of copied if `output` is empty.
fn append(output: &mut BytesMut, more: &mut BytesMut) {
    if output.is_empty() && MOVED_SIZE_MIN <= more.len() {
        std::mem::swap(output, more);
    } else {
        output.extend_from_slice(more);
    }
}

/// Moves the first `size` bytes of `more` to `output`. A large buffer is freed with its last bytes.
#[inline]
fn append_front(output: &mut BytesMut, more: &mut BytesMut, size: usize) {
    if MOVED_SIZE_MIN <= size && size == more.len() {
        return append(output, &mut std::mem::take(more));
    }

    output.extend_from_slice(&more[..size]);
    more.advance(size);
    if more.is_empty() && more.try_reclaim(MOVED_SIZE_MIN) {
        *more = BytesMut::new();
    }
}

#[cfg(test)]
mod tests;
