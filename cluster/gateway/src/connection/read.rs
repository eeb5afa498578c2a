//! The read half of a connection: receives input, and starts its commands while they may run.

use bytes::{Buf, BytesMut};
use evenkeel_runtime::net::TcpReader;
use evenkeel_runtime::{clock, either, sleep, yield_now};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::resp::{Parse, ProtocolError};

use super::{
    BLOCKED_INPUT_TIME_MAX, BLOCKED_POP_INPUT_MAX, BLOCKED_POP_TIME_MAX, Connection, ReadState,
    Stop,
};
use crate::commands::scripts;
use crate::limits::Limits;
use crate::limits::{
    DRAINING_READ_SIZE_MAX, PREFETCH_ALONE_COUNT_MIN, PREFETCH_COUNT_MAX, READ_SIZE_MAX,
    READ_SIZE_MIN, RETAINED_BUFFER_SIZE, TIME_SLICE_US,
};
use crate::metrics::gauges::Blocked;
use crate::prefetch::prefetch_pipeline;
use crate::service::Service;

impl<S: Service> Connection<S> {
    /// Reads and starts commands until the input or the session ends.
    pub(super) async fn read_loop(&self, reader: &mut TcpReader) {
        let mut input = self.first_read_state();
        let mut read_size = READ_SIZE_MIN;
        let mut input_entry = None;

        loop {
            let buffered = input.query.len();
            input.session.resolve_keyspace(&*self.shared.service);
            self.client.keyspace.set(input.session.listed_keyspace());
            let stop = self.start_all(&mut input);
            if input.query.len() < buffered && !input.has_large_transaction() {
                input_entry = None; // The large command or transaction has started.
            }

            match stop {
                Stop::Ended => return,
                Stop::Backpressure => {
                    self.wait_until(|| self.can_start(&self.shared.limits_of(&self.client))).await;
                    continue;
                }
                Stop::NeedsDrain => {
                    let drained = self.wait_until(|| self.replies.borrow().pending_count() == 0);
                    either(drained, self.watch_for_disconnect(reader, &mut input.query)).await;
                    if let Some(digests) = &input.session.missing_scripts {
                        Box::pin(scripts::fetch(&self.shared, &self.client, digests)).await;
                    }
                    continue;
                }
                Stop::Blocked => match self.wait_while_blocked(reader, &mut input).await {
                    true => continue,
                    false => return,
                },
                Stop::NeedsMemory(needed) => {
                    self.wait_for_reply_memory(needed).await;
                    input.is_admitted = true;
                    self.busy_since_us.set(None); // A yield now would forfeit the admission.
                    continue;
                }
                Stop::NeedsPayload(size) => {
                    input_entry = None;
                    if !Box::pin(self.receive_payload(reader, &mut input, size)).await {
                        return;
                    }
                    continue;
                }
                Stop::NeedsYield => {
                    yield_now().await;
                    // The write half can cause a re-poll within the same time slice. Wait until the
                    // task has really been rescheduled.
                    self.wait_until(|| self.busy_since_us.get().is_none()).await;
                    continue;
                }
                Stop::NeedsInput => (),
            }

            if !self.reserve_input(&mut input, read_size, &mut input_entry).await {
                return;
            }
            let Some(next_size) = self.read_once(reader, &mut input, read_size).await else {
                return;
            };
            read_size = next_size;
        }
    }

    /// Reads into the reserved space. Returns the size of the next read, or `None` if the input has ended.
    async fn read_once(
        &self,
        reader: &mut TcpReader,
        input: &mut ReadState,
        read_size: usize,
    ) -> Option<usize> {
        if self.replies.borrow().has_output() {
            self.yield_to_write_half().await;
        }

        let spare_capacity = input.query.capacity() - input.query.len();
        if RETAINED_BUFFER_SIZE <= input.query.len() || input.has_large_transaction() {
            self.client.input_stalled_us.set(clock::monotonic_us().max(1));
        }
        if !input.query.is_empty() {
            self.client.partial_input_us.set(self.client.active_us.get().max(1));
        }
        let read = reader.read(&mut input.query).await;
        self.client.input_stalled_us.set(0);
        self.client.partial_input_us.set(0);
        let Ok(count @ 1..) = read else { return None };
        self.count_input(count);

        // After a full read more is waiting, and a yield would let the first part commit alone.
        if count == spare_capacity {
            return Some(DRAINING_READ_SIZE_MAX.min(read_size * 4));
        }
        if !input.had_long_batch {
            self.join_prefetch_batch(input).await;
        }
        Some(READ_SIZE_MAX.min(read_size).min(self.shared.memory.kept_buffer_size()))
    }

    fn first_read_state(&self) -> ReadState {
        let mut input = ReadState::default();
        let keyspace = self.shared.initial_keyspace.borrow().clone();
        input.session.order = self.order.clone();
        input.session.start_in(keyspace, &*self.shared.service);
        input
    }

    /// Reads ahead up to a limit, so that the commands in flight learn of a disconnect. Never returns.
    async fn watch_for_disconnect(&self, reader: &mut TcpReader, query: &mut BytesMut) {
        while self.order.client().is_connected() && query.len() < query.capacity() {
            match reader.read(query).await {
                Ok(count @ 1..) => self.count_input(count),
                _ => self.order.client().record_disconnect(),
            }
        }
        std::future::pending().await
    }

    /// Waits for a blocking command. Keeps reading up to a limit meanwhile,
    /// so that a disconnect ends the wait. Returns false if the later commands must not run.
    async fn wait_while_blocked(&self, reader: &mut TcpReader, input: &mut ReadState) -> bool {
        let _blocked = Blocked::new(&self.shared.metrics.connections_blocked);
        let cancel = input.session.cancel_wait.take().unwrap_or_default();
        let end = || {
            cancel.set(true);
            self.client.unblock(Reply::NullArray);
        };
        let read = async {
            let is_pop = self.client.is_in_blocking_pop();
            let size_max = if is_pop { BLOCKED_POP_INPUT_MAX } else { RETAINED_BUFFER_SIZE };
            while !cancel.get() && input.query.len() < size_max {
                input.query.reserve(READ_SIZE_MIN);
                self.count_query(input.query.capacity());
                match reader.read(&mut input.query).await {
                    Ok(count @ 1..) => self.count_input(count),
                    _ => end(),
                }
            }
            // With a full buffer, a disconnect would go unnoticed.
            if is_pop {
                sleep(BLOCKED_POP_TIME_MAX).await;
                self.client.unblock(Reply::error(format!(
                    "ERR a pop cannot block with {size_max} bytes of commands behind it"
                )));
            }
            sleep(BLOCKED_INPUT_TIME_MAX).await;
            end();
            std::future::pending::<()>().await;
        };
        either(self.wait_until(|| self.replies.borrow().pending_count() == 0), read).await;
        !cancel.get()
    }

    pub(super) fn count_input(&self, size: usize) {
        self.shared.metrics.network_in_bytes.add(size as u64);
        self.client.in_bytes.set(self.client.in_bytes.get() + size as u64);
    }

    /// Starts the complete commands in the buffer in pipeline order, until a limit is reached.
    fn start_all(&self, input: &mut ReadState) -> Stop {
        if input.query.is_empty() {
            return Stop::NeedsInput;
        }
        let now_us = clock::monotonic_us();
        self.client.active_us.set(now_us);
        input.stopwatch.start(now_us);

        let busy_since_us = self.busy_since_us.get().unwrap_or(now_us);
        self.busy_since_us.set(Some(busy_since_us));
        let mut limits = self.shared.limits_of(&self.client);
        let mut is_admitted =
            std::mem::take(&mut input.is_admitted) || input.payload_limits.is_some();
        let mut taken = 0;
        let stop = loop {
            if !self.can_start(&limits) {
                break Stop::Backpressure;
            }
            let prefetch_due = input.started.is_multiple_of(PREFETCH_COUNT_MAX);
            // Slow commands already update the stopwatch's time. For fast commands, read the clock
            // only once per prefetch interval.
            let reads_clock = prefetch_due && 0 < input.started;
            let now_us =
                if reads_clock { clock::monotonic_us() } else { input.stopwatch.since_us() };
            if busy_since_us + TIME_SLICE_US < now_us {
                break Stop::NeedsYield;
            }
            if prefetch_due {
                let keyspace = input.session.keyspace;
                prefetch_pipeline(&*self.shared.service, keyspace, &input.query[taken..]);
            }
            input.started += 1;
            let parser_limits = input.payload_limits.unwrap_or_else(|| limits.parser_limits());
            match input.parser.parse(&input.query[taken..], &parser_limits) {
                Parse::Incomplete => break Stop::NeedsInput,
                Parse::Nothing { consumed } => taken += consumed,
                Parse::Command { arguments, consumed } => {
                    let session = &mut input.session;
                    let stopwatch = &mut input.stopwatch;
                    if !std::mem::take(&mut is_admitted)
                        && let Some(needed) =
                            self.memory_to_wait_for(session, &arguments, consumed, &limits)
                    {
                        break Stop::NeedsMemory(needed);
                    }
                    if !self.start(session, stopwatch, &arguments, consumed, &limits) {
                        break Stop::NeedsDrain;
                    }
                    taken += consumed;
                    if input.payload_limits.take().is_some() {
                        input.payload_claim = None;
                        self.counted_payload.update(0, &self.shared.metrics.pending_bytes);
                    }
                    if session.closing {
                        break Stop::Ended;
                    }
                    if stopwatch.interrupted() {
                        if session.cancel_wait.is_some() {
                            break Stop::Blocked;
                        }
                        // `CONFIG SET` or `AUTH` may have changed them.
                        limits = self.shared.limits_of(&self.client);
                    }
                }
                Parse::Error(error) => break self.stop_at_error(&error, input, taken, &limits),
            }
        };
        self.end_batch(&mut input.stopwatch, input.session.keyspace, clock::monotonic_us());
        self.pause_or_end_batch(input, stop);
        self.consume(&mut input.query, taken);
        stop
    }

    /// Closes the connection after an error in the command at `offset`, unless that has a payload which may follow.
    #[cold]
    fn stop_at_error(
        &self,
        error: &ProtocolError,
        input: &ReadState,
        offset: usize,
        limits: &Limits,
    ) -> Stop {
        if *error == ProtocolError::Http {
            self.warn_of_http();
        }
        let text = match self.payload_size(error, &input.query[offset..], limits) {
            Ok(size) if input.payload_limits.is_none() => return Stop::NeedsPayload(size),
            Ok(_) => error.to_string(),
            Err(text) => text,
        };
        self.shared.metrics.protocol_errors.add(1);
        self.close_with_error(&text);
        Stop::Ended
    }

    /// Commands that run one at a time still share their prefetch and their write to the socket.
    #[inline]
    fn pause_or_end_batch(&self, input: &mut ReadState, stop: Stop) {
        if stop == Stop::NeedsDrain {
            input.started -= 1;
            self.replies.borrow_mut().pause_batch();
        } else {
            input.had_long_batch = PREFETCH_ALONE_COUNT_MIN < input.started;
            input.started = 0;
            self.replies.borrow_mut().end_batch();
        }
    }

    /// Removes the first `taken` bytes from the query buffer. Frees a large buffer once it is
    /// empty.
    fn consume(&self, query: &mut BytesMut, taken: usize) {
        self.client.query_bytes.set(query.len() - taken);
        // `capacity` omits the bytes that `advance` has skipped, although they stay allocated.
        let is_large = 4 * RETAINED_BUFFER_SIZE < self.counted_query.get() as usize;
        if taken < query.len() {
            query.advance(taken);
            let is_mostly_consumed = RETAINED_BUFFER_SIZE < taken || (is_large && 0 < taken);
            if !is_mostly_consumed || RETAINED_BUFFER_SIZE <= query.len() {
                return;
            }
            *query = BytesMut::from(&query[..]);
        } else if is_large || self.shared.memory.kept_buffer_size() < query.capacity() {
            *query = BytesMut::new();
        } else {
            query.clear();
        }
        self.count_query(query.capacity());
    }

    fn warn_of_http(&self) {
        tracing::warn!(
            id = self.client.id, address = %self.client.address,
            "disconnected a client that sent HTTP: a web page may have tried to run commands"
        );
    }
}
