//! The buffers of one connection between the node's thread and an I/O thread.
//!
//! **Invariant.** A buffer exceeds `AHEAD_SIZE` only for a read or a write of the node that is at least as large,
//! and whose memory the node's limits therefore count.

use std::io;
use std::ops::DerefMut;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, BytesMut};

use super::Mutex;
use super::wake_queue::WakeQueue;

/// This many bytes are read before the node asks for them, and count as flushed before they are written.
pub(super) const AHEAD_SIZE: usize = 16 * 1024;
/// The limit of each direction, in bytes.
pub(super) const BUFFER_SIZE_MAX: usize = 128 * 1024;
/// An empty buffer with a larger capacity is freed.
const RETAINED_SIZE_MAX: usize = 2 * 1024;

/// The queues of one I/O thread. Each of the two threads polls them in a task that never ends.
#[derive(Debug, Default)]
pub(super) struct Queues {
    to_node: WakeQueue,
    to_io_thread: WakeQueue,
}

/// Its methods are those of the I/O thread.
#[derive(Debug)]
pub(super) struct Pipe {
    state: Mutex<State>,
    queues: Arc<Queues>,
}

#[derive(Debug)]
pub(crate) struct PipeReader(Arc<Pipe>);

/// Dropping it shuts down the stream in this direction.
#[derive(Debug)]
pub(crate) struct PipeWriter(Arc<Pipe>);

#[derive(Debug, Default)]
struct State {
    input: BytesMut,
    input_end: Option<io::Result<()>>,
    /// The size of the read that the node waits in, or 0.
    wanted_size: usize,
    output: Vec<u8>,
    /// The size of the output that the I/O thread has taken and not finished.
    taken_size: usize,
    output_error: Option<io::ErrorKind>,
    has_unflushed: bool,
    is_shut_down: bool,
    dropped_count: u8,
    reader: Option<Waker>,
    writer: Option<Waker>,
    relay: Option<Waker>,
}

/// What the I/O thread has to do besides writing.
pub(super) struct Demand {
    /// How many bytes it may read.
    pub(super) read_size: usize,
    /// No output follows that which it has.
    pub(super) is_output_complete: bool,
    /// The node has dropped both halves.
    pub(super) is_dropped: bool,
    /// The node regards all output as sent.
    pub(super) is_flushed: bool,
}

impl Queues {
    pub(super) fn poll_on_node(&self, context: &Context<'_>) -> Poll<()> {
        self.to_io_thread.poll_send(context);
        self.to_node.poll_receive(context);
        Poll::Pending
    }

    pub(super) fn poll_on_io_thread(&self, context: &Context<'_>) -> Poll<()> {
        self.to_node.poll_send(context);
        self.to_io_thread.poll_receive(context);
        Poll::Pending
    }
}

impl Pipe {
    pub(super) fn open(queues: &Arc<Queues>) -> (Arc<Pipe>, PipeReader, PipeWriter) {
        let pipe = Arc::new(Pipe { state: Mutex::default(), queues: Arc::clone(queues) });
        (Arc::clone(&pipe), PipeReader(Arc::clone(&pipe)), PipeWriter(pipe))
    }

    /// If `chunk` is empty, the previous one counts as written, and it gets the next. The task is woken when there
    /// is more to do.
    pub(super) fn exchange(&self, context: &Context<'_>, chunk: &mut Vec<u8>) -> Demand {
        let state = &mut *self.lock();
        state.relay.get_or_insert_with(|| context.waker().clone());
        if chunk.is_empty() {
            if RETAINED_SIZE_MAX < chunk.capacity() {
                *chunk = Vec::new();
            }
            std::mem::swap(chunk, &mut state.output);
            if std::mem::replace(&mut state.taken_size, chunk.len()) != 0 {
                self.queues.to_node.push(state.writer.take());
            }
        }
        let size_max = state.wanted_size.clamp(AHEAD_SIZE, BUFFER_SIZE_MAX);
        Demand {
            read_size: if state.input_end.is_some() {
                0
            } else {
                size_max.saturating_sub(state.input.len())
            },
            is_output_complete: state.is_shut_down && state.output.is_empty(),
            is_dropped: state.dropped_count == 2,
            is_flushed: !state.has_unflushed,
        }
    }

    pub(super) fn add_input(&self, bytes: &[u8]) {
        let mut state = self.lock();
        state.input.extend_from_slice(bytes);
        self.queues.to_node.push(state.reader.take());
    }

    pub(super) fn end_input(&self, end: io::Result<()>) {
        let mut state = self.lock();
        state.input_end = Some(end);
        self.queues.to_node.push(state.reader.take());
    }

    pub(super) fn end_output(&self, error: io::ErrorKind) {
        let mut state = self.lock();
        (state.output_error, state.output) = (Some(error), Vec::new());
        self.queues.to_node.push(state.writer.take());
    }

    /// Changes the state on the node's thread, and tells the I/O thread.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        self.queues.to_io_thread.push(state.relay.take());
    }

    fn lock(&self) -> impl DerefMut<Target = State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PipeReader {
    /// Returns the number of bytes that it has added to `buffer`, or 0 at the end of the stream.
    pub(crate) fn poll_read(
        &self,
        context: &Context<'_>,
        mut buffer: impl BufMut,
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.lock();
        if state.input.is_empty() {
            if let Some(end) = &mut state.input_end {
                return Poll::Ready(std::mem::replace(end, Ok(())).map(|()| 0));
            }
            state.wanted_size = buffer.remaining_mut();
            register(&mut state.reader, context);
            return Poll::Pending;
        } else if AHEAD_SIZE <= state.input.len() {
            self.0.queues.to_io_thread.push(state.relay.take());
        }
        let size = state.input.len().min(buffer.remaining_mut());
        buffer.put_slice(&state.input[..size]);
        state.wanted_size = 0;
        state.input.advance(size);
        if state.input.is_empty() && state.input.try_reclaim(RETAINED_SIZE_MAX + 1) {
            state.input = BytesMut::new();
        }
        Poll::Ready(Ok(size))
    }
}

impl PipeWriter {
    pub(crate) fn poll_write(
        &self,
        context: &Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.lock();
        if state.is_shut_down {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        state.poll_room(context).map_ok(|()| {
            let before = state.output.len();
            for slice in slices {
                let room = BUFFER_SIZE_MAX - state.taken_size - state.output.len();
                state.output.extend_from_slice(&slice[..slice.len().min(room)]);
            }
            state.has_unflushed = true;
            self.0.queues.to_io_thread.push(state.relay.take());
            state.output.len() - before
        })
    }

    pub(crate) fn poll_flush(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        state.poll_room(context).map_ok(|()| state.has_unflushed = false)
    }

    pub(crate) fn shutdown(&self) {
        self.0.change(|state| state.is_shut_down = true);
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        self.0.change(|state| state.dropped_count += 1);
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        self.0.change(|state| {
            (state.is_shut_down, state.dropped_count) = (true, state.dropped_count + 1)
        });
    }
}

impl State {
    fn poll_room(&mut self, context: &Context<'_>) -> Poll<io::Result<()>> {
        if let Some(error) = self.output_error {
            return Poll::Ready(Err(error.into()));
        } else if self.taken_size + self.output.len() <= AHEAD_SIZE {
            return Poll::Ready(Ok(()));
        }
        register(&mut self.writer, context);
        Poll::Pending
    }
}

fn register(slot: &mut Option<Waker>, context: &Context<'_>) {
    if !slot.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
        *slot = Some(context.waker().clone());
    }
}
