//! Decides whether a connection may take more buffer memory, and waits until it may. `memory`
//! describes the policy.

use bytes::BytesMut;
use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::Command;

use super::{Connection, ReadState};
use crate::commands::registry::Parsed;
use crate::limits::{LARGE_READ_SIZE_MAX, Limits, RETAINED_BUFFER_SIZE};
use crate::memory::QueueEntry;
use crate::metrics::Counter;
use crate::service::Service;
use crate::session::Session;

/// Smaller requests do not wait for the memory of their copies.
const COPIED_SIZE_MIN: usize = 64 * 1024;
/// A large write is copied into its request, a log entry, the log's buffer and the messages to the other replicas.
const COPY_COUNT: u64 = 4;

impl ReadState {
    /// Returns whether the queued commands count against the limit for all clients together.
    #[inline]
    pub(super) fn has_large_transaction(&self) -> bool {
        self.session.transaction.as_ref().is_some_and(|it| RETAINED_BUFFER_SIZE < it.size)
    }
}

impl<S: Service> Connection<S> {
    /// Returns true if the pipeline and output limits allow another command to start.
    #[inline]
    pub(super) fn can_start(&self, limits: &Limits) -> bool {
        let replies = self.replies.borrow();
        let unsent = replies.size() + self.sending.get();
        if RETAINED_BUFFER_SIZE <= unsent {
            self.count_output(); // The total must include the replies to this pipeline.
        }
        let metrics = &self.shared.metrics;
        let fits = |size: usize, total: &Counter, total_max: usize| {
            size < RETAINED_BUFFER_SIZE || total.get() < total_max as u64
        };
        replies.pending_count() < limits.pipeline_count_max
            && replies.pending_size() < limits.pipeline_size_max
            && unsent < limits.output_size_high
            && fits(replies.pending_size(), &metrics.pending_bytes, limits.pipeline_size_total_max)
            && fits(unsent, &metrics.output_bytes, limits.output_size_total_max)
    }

    /// Returns the bytes that a command of `size` bytes and its reply need, if it must wait for
    /// them. The reply is estimated only while memory is short.
    #[inline]
    pub(super) fn memory_to_wait_for(
        &self,
        session: &Session,
        arguments: &Arguments<'_>,
        size: usize,
        limits: &Limits,
    ) -> Option<usize> {
        let may_take =
            |size| self.shared.memory.replies.is_empty() && self.has_reply_memory(size, limits);
        let copied_size = size + session.transaction.as_ref().map_or(0, |it| it.size);
        if COPIED_SIZE_MIN <= copied_size {
            return self.memory_of_large_request(session, arguments, size, limits);
        } else if may_take(size + REPLY_SIZE_MAX) {
            return None;
        }
        let needed = self.estimate(session, arguments, size);
        (RETAINED_BUFFER_SIZE < needed && !may_take(needed)).then_some(needed)
    }

    /// Waits until the connections that came earlier are served and `needed` bytes are free.
    pub(super) async fn wait_for_reply_memory(&self, needed: usize) {
        let entry = self.shared.memory.replies.join(&self.client);
        self.wait_until(|| {
            entry.is_first()
                && self.has_reply_memory(needed, &self.shared.limits())
                && self.has_room_for_copies(needed)
        })
        .await;
        self.count_large_request(needed);
    }

    /// Returns whether the process has no memory for replies that were larger than estimated and cannot be sent
    /// yet. The periodic check would come too late, because they arrive as fast as peers can send.
    #[cold]
    pub(super) fn must_free_output(&self) -> bool {
        let own_bytes = self.counted_output.get();
        let others_bytes = self.shared.metrics.output_bytes.get() - own_bytes;
        self.shared.limits().replies_total_max() < others_bytes as usize
            && self.shared.service.node().is_some_and(|node| !node.has_memory_for(own_bytes))
    }

    /// Stops counting the large requests that have been answered.
    #[inline]
    pub(super) fn release_large_requests(&self, pending_size: usize) {
        let size = self.counted_large.get() as usize;
        if pending_size < size {
            self.counted_large.update(pending_size, &self.shared.memory.large_request_bytes);
        }
    }

    /// Like `memory_to_wait_for`, for a request whose copies within the node matter.
    #[cold]
    fn memory_of_large_request(
        &self,
        session: &Session,
        arguments: &Arguments<'_>,
        size: usize,
        limits: &Limits,
    ) -> Option<usize> {
        let needed = self.estimate(session, arguments, size);
        let may_start = self.shared.memory.replies.is_empty()
            && self.has_reply_memory(needed, limits)
            && self.has_room_for_copies(needed);
        if RETAINED_BUFFER_SIZE < needed && !may_start {
            return Some(needed);
        }
        self.count_large_request(needed);
        None
    }

    /// Returns whether the process can hold the copies of the large requests in flight and of one more.
    fn has_room_for_copies(&self, size: usize) -> bool {
        let in_flight = self.shared.memory.large_request_bytes.get();
        let free = self.shared.service.node().map_or(u64::MAX, |node| node.free_memory_bytes());
        in_flight == 0 || COPY_COUNT * (in_flight + size as u64) <= free
    }

    fn count_large_request(&self, size: usize) {
        let total = self.counted_large.get() as usize + size;
        self.counted_large.update(total, &self.shared.memory.large_request_bytes);
    }

    /// Reserves buffer space for the next read. Replies with an error and returns false if this
    /// command alone would exceed the limit for all clients together. The parser enforces the
    /// per-client limit as soon as a command's size is announced.
    ///
    /// Connections share three quarters of that limit. Beyond them, only the first in the input
    /// queue goes on, and it may exceed the limit. Otherwise partial commands and transactions could
    /// fill it, and none could complete. The caller keeps `entry` until it has neither.
    pub(super) async fn reserve_input<'a>(
        &'a self,
        input: &mut ReadState,
        read_size: usize,
        entry: &mut Option<QueueEntry<'a>>,
    ) -> bool {
        let has_large_transaction = input.has_large_transaction();
        let query = &mut input.query;
        let has_space = read_size <= query.capacity() - query.len();
        if has_space && !has_large_transaction {
            return true;
        }

        // Double the read size while a large command arrives, to keep the number of reads low.
        let spare = read_size.max(query.len().min(LARGE_READ_SIZE_MAX));
        let total_max = self.shared.limits().query_size_total_max;
        let fits = || self.shared.metrics.query_bytes.get() as usize + spare <= total_max / 4 * 3;
        if fits() || query.len() + spare <= RETAINED_BUFFER_SIZE && !has_large_transaction {
            *entry = None;
        } else if query.len() < RETAINED_BUFFER_SIZE && !has_large_transaction {
            // Small commands do not wait. They use a buffer of the size that every client may have.
            if query.capacity() < RETAINED_BUFFER_SIZE {
                let buffered =
                    std::mem::replace(query, BytesMut::with_capacity(RETAINED_BUFFER_SIZE));
                query.extend_from_slice(&buffered);
                self.count_query(query.capacity());
            }
            return true;
        } else if total_max < query.len() {
            self.close_with_error(&format!(
                "OOM all clients' unfinished commands together exceed {total_max} bytes \
                 (a quarter of `limits.client_memory_max`), try again later"
            ));
            return false;
        } else {
            let queued = entry.get_or_insert_with(|| self.shared.memory.input.join(&self.client));
            self.wait_until(|| queued.is_first() || fits()).await;
            if fits() {
                *entry = None;
            }
        }

        if !has_space {
            query.reserve(spare);
            self.count_query(query.capacity());
        }
        true
    }

    #[inline]
    pub(super) fn has_reply_memory(&self, needed: usize, limits: &Limits) -> bool {
        let used = self.shared.metrics.reply_bytes();
        used + needed <= limits.replies_total_max() || used == 0
    }

    /// Returns the bytes that a command holds while it is in flight, including its reply.
    #[cold]
    fn estimate(&self, session: &Session, arguments: &Arguments<'_>, size: usize) -> usize {
        let row = self.registry.find(arguments);
        match (row.parse(arguments), &session.transaction) {
            (Parsed::Typed(Command::Exec, _), Some(transaction)) => {
                transaction.size + transaction.reply_size.min(REPLY_SIZE_MAX)
            }
            (_, Some(_)) => 0, // A queued command counts as input.
            (parsed, None) => size + parsed.reply_size(row, &self.shared.service, session.keyspace),
        }
    }
}
