//! Socket operations of a simulated process.
//!
//! **Invariant.** A dead node sends nothing. Its tasks are never polled again, but their
//! destructors still run. Those call `finish` and `drop_reader`, which do nothing for a socket that
//! died with its process.

use std::io;
use std::task::{Context, Poll};

use bytes::BytesMut;

use super::connection::{Payload, Socket};
use super::{End, Network, wake};
use crate::simulated::NodeId;
use crate::simulated::timers::Action;
use crate::simulated::world::World;

/// The maximum number and size of the packet buffers that are kept for reuse.
const SPARE_COUNT_MAX: usize = 32;
const SPARE_SIZE_MAX: usize = 4096;

impl Network {
    /// Polls for the completion of the handshake.
    pub(crate) fn poll_established(
        &mut self,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(connection) = self.connections.get_mut(end.connection) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let side = &mut connection.sides[end.side];
        if let Some(kind) = side.error {
            return Poll::Ready(Err(kind.into()));
        }
        if side.established {
            return Poll::Ready(Ok(()));
        }
        side.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// Moves received data into `buffer`, up to its spare capacity.
    pub(crate) fn poll_read(
        &mut self,
        world: &World,
        end: End,
        buffer: &mut BytesMut,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(end.connection) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let [reader, writer] = connection.nodes(end.side);
        let side = &mut connection.sides[end.side];
        if side.inbox.is_empty() {
            if let Some(kind) = side.error {
                return Poll::Ready(Err(kind.into()));
            }
            if side.ended {
                return Poll::Ready(Ok(0));
            }
            side.reader = Some(context.waker().clone());
            return Poll::Pending;
        }

        let spare = buffer.capacity() - buffer.len();
        let mut limit = spare;
        let (link, route) = self.routes.route(writer, reader);
        if route.chance(link.fragment_ppm) {
            limit = 1 + route.random().below(limit as u64) as usize;
        }
        let mut size = 0;
        while size < limit
            && let Some(first) = side.inbox.front_mut()
        {
            let part = first.len().min(limit - size);
            // The deque is never appended to, so it is contiguous.
            buffer.extend_from_slice(&first.as_slices().0[..part]);
            size += part;
            if part == first.len() {
                first.clear();
                let is_kept = first.capacity() <= SPARE_SIZE_MAX
                    && self.spare_buffers.len() < SPARE_COUNT_MAX;
                let read = side.inbox.pop_front().filter(|_| is_kept);
                self.spare_buffers.extend(read.map(Vec::from));
            } else {
                first.drain(..part);
            }
        }
        let is_short = size < spare && !side.inbox.is_empty();
        self.routes.stats.short_reads += u64::from(is_short);
        self.acknowledge(world, end, size);
        Poll::Ready(Ok(size))
    }

    /// Sends as much of `bytes` as fits in the window. Returns the number of bytes sent.
    pub(crate) fn poll_write(
        &mut self,
        world: &World,
        end: End,
        bytes: &[u8],
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(end.connection) else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let [from, to] = connection.nodes(end.side);
        let (link, route) = self.routes.route(from, to);
        let side = &mut connection.sides[end.side];
        if let Some(kind) = side.error {
            return Poll::Ready(Err(kind.into()));
        }
        if side.finished {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let limit = link.window_bytes.max(1).saturating_sub(side.outbound.outstanding);
        if limit == 0 {
            side.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        if route.chance(link.reset_ppm) {
            self.routes.stats.resets += 1;
            self.reset(world, end.connection);
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let size = bytes.len().min(limit);
        side.outbound.outstanding += size;
        let mut data = self.spare_buffers.pop().unwrap_or_default();
        data.extend_from_slice(&bytes[..size]);
        let mut corruptions = 0;
        if connection.framed && route.chance(link.corrupt_ppm) {
            let bit = route.random().below(size as u64 * 8);
            data[(bit / 8) as usize] ^= 1 << (bit % 8);
            corruptions = 1;
            world.record("corrupt", from, &end);
        }
        let splits = 1 < size && route.chance(link.fragment_ppm);
        let first = splits.then(|| 1 + route.random().below(size as u64 - 1) as usize);
        self.routes.stats.corruptions += corruptions;
        self.routes.stats.short_writes += u64::from(size < bytes.len());
        self.routes.stats.fragments += u64::from(splits);
        if let Some(first) = first {
            self.send_payload(world, end, Payload::Data(data.drain(..first).collect()));
        }
        self.send_payload(world, end, Payload::Data(data));
        Poll::Ready(Ok(size))
    }

    /// Called after the whole write `bytes` was sent from `end`. It may duplicate the write.
    pub(crate) fn written(&mut self, world: &World, end: End, bytes: &[u8]) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        if !connection.framed || bytes.is_empty() {
            return;
        }
        let [from, to] = connection.nodes(end.side);
        let (link, route) = self.routes.route(from, to);
        let outbound = &mut connection.sides[end.side].outbound;
        let mut duplicate = outbound.held.take();
        if route.chance(link.duplicate_ppm) {
            let copy = bytes.to_vec();
            if duplicate.is_none() && route.chance(500_000) {
                duplicate = Some(copy);
            } else {
                outbound.held = Some(copy);
            }
        }
        if let Some(copy) = duplicate {
            outbound.outstanding += copy.len();
            world.record("duplicate", from, &end);
            self.routes.stats.duplicates += 1;
            self.send_payload(world, end, Payload::Data(copy));
        }
    }

    /// Records that `end` has read `size` bytes, which opens the peer's window once the
    /// acknowledgement reaches it.
    fn acknowledge(&mut self, world: &World, end: End, size: usize) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        let [reader, writer] = connection.nodes(end.side);
        let sender = &mut connection.sides[1 - end.side];
        if self.routes.is_blocked(reader, writer) {
            sender.outbound.unacknowledged += size;
            return;
        }
        let acked = size + std::mem::take(&mut sender.outbound.unacknowledged);
        sender.outbound.outstanding -= acked;
        if let Some(waker) = sender.writer.take() {
            let at_ns = world.now_ns() + self.routes.latency_ns(reader, writer);
            world.timers().add(at_ns, Action::Wake(waker));
        }
    }

    /// Delivers the acknowledgements that were held back while the link was blocked.
    pub(super) fn on_unblocked(&mut self, from: NodeId, to: NodeId) {
        for connection in self.connections.all_mut() {
            for writer in [0, 1] {
                let nodes = connection.nodes(1 - writer);
                let side = &mut connection.sides[writer];
                if nodes == [from, to] && side.socket == Socket::Open {
                    let acked = std::mem::take(&mut side.outbound.unacknowledged);
                    side.outbound.outstanding -= acked;
                    wake(&mut side.writer);
                }
            }
        }
    }
}
