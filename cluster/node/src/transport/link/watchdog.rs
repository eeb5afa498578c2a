//! Tells the peers that this node is alive while it computes for too long to send heartbeats.
//!
//! A second thread writes `Busy` frames to the links' connections. The peers and this node postpone
//! their failure timeouts by the time that those report. The frames end with a crash, so that is
//! detected as fast as ever.
//!
//! **Invariant.** Only timeouts are postponed. No lease is extended, so safety does not depend on it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::consensus::Micros;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::TcpWriter;
use evenkeel_wire::peer::membership::Message;

use super::SILENCE_US_MAX;

/// A node that computes for longer without a break counts as failed.
const BUSY_US_MAX: u64 = 10_000_000;
const PERIOD_COUNT_MAX: usize = 64;
/// The pause before the watchdog tries a full connection again.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// This many bytes must be written within `SILENCE_US_MAX`, so a link slower than about 3 Mbit/s
/// counts as broken.
const PIECE_BYTES: usize = 512 * 1024;

#[derive(Default)]
pub(crate) struct Watchdog(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_started: bool,
    /// When the node's thread last ran its timers.
    fed_us: u64,
    /// The latest periods that were reported, newest first, and the sum of all.
    periods: VecDeque<Range<u64>>,
    total_us: u64,
    /// When a peer last reported such a period.
    peer_busy_us: u64,
    connections: Vec<Weak<Mutex<Outbound>>>,
}

/// The write half of a link's connection, which its task shares with the watchdog.
pub(super) struct SharedWriter(Arc<Mutex<Outbound>>);

struct Outbound {
    writer: TcpWriter,
    /// Whole frames, of which `written` bytes are sent.
    bytes: BytesMut,
    written: usize,
    /// The task, while it waits for the connection.
    waker: Option<Waker>,
    /// The task has added its `Hello`, which must come first.
    is_open: bool,
}

impl Watchdog {
    /// Must be called at least once in each `interval`, and only if all nodes know `Busy`.
    pub(crate) fn feed(&self, now: Micros, interval: Micros) {
        let mut state = lock(&self.0);
        state.fed_us = now.0;
        if state.connections.is_empty() || std::mem::replace(&mut state.is_started, true) {
            return;
        }
        let shared = Arc::downgrade(&self.0);
        let started = runtime::watchdog::spawn(move |now_us, is_computing| {
            Some(lock(&*shared.upgrade()?).check(now_us, interval.0, is_computing))
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the watchdog: a long request may cause elections");
        }
    }

    /// Returns the time that was reported since the caller last passed this `seen_us`, if any.
    pub(crate) fn busy_since(&self, seen_us: &mut u64) -> Option<Micros> {
        let total_us = lock(&self.0).total_us;
        let busy_us = total_us - std::mem::replace(seen_us, total_us);
        (busy_us != 0 && !PlantedBug::OwnLongWorkNotExcused.is_planted()).then_some(Micros(busy_us))
    }

    /// Returns whether `timeout` has passed since a time, not counting the time in which the node was busy.
    pub(crate) fn has_elapsed(&self, since: Micros, timeout: Micros) -> bool {
        let overdue_us = runtime::clock::monotonic_us().saturating_sub(since.plus(timeout).0);
        let overlap = |period: &Range<u64>| period.end.saturating_sub(period.start.max(since.0));
        overdue_us != 0 && lock(&self.0).periods.iter().map(overlap).sum::<u64>() < overdue_us
    }

    /// Returns when a peer last reported that it was busy, or 0.
    pub(crate) fn peer_busy_us(&self) -> u64 {
        lock(&self.0).peer_busy_us
    }

    pub(super) fn record_busy_peer(&self) {
        lock(&self.0).peer_busy_us = runtime::clock::monotonic_us();
    }

    pub(super) fn share(&self, writer: TcpWriter) -> SharedWriter {
        let outbound =
            Outbound { writer, bytes: BytesMut::new(), written: 0, waker: None, is_open: false };
        let shared = Arc::new(Mutex::new(outbound));
        let mut state = lock(&self.0);
        state.connections.retain(|connection| connection.strong_count() != 0);
        state.connections.push(Arc::downgrade(&shared));
        SharedWriter(shared)
    }
}

impl State {
    /// Returns the time until the next check.
    fn check(
        &mut self,
        now_us: u64,
        interval_us: u64,
        is_computing: &dyn Fn() -> bool,
    ) -> Duration {
        let late_us = self.fed_us + interval_us * 3 / 2;
        let interval = Duration::from_micros(interval_us);
        if now_us < late_us {
            return Duration::from_micros(late_us - now_us);
        } else if self.fed_us + BUSY_US_MAX < now_us || !is_computing() {
            return interval / 2;
        }
        if self.periods.front().is_none_or(|period| period.end < self.fed_us) {
            self.periods.truncate(PERIOD_COUNT_MAX - 1);
            self.periods.push_front(self.fed_us..self.fed_us);
        }
        let busy_us = now_us.saturating_sub(std::mem::replace(&mut self.periods[0].end, now_us));
        self.total_us += busy_us;
        let connections = self.connections.iter().filter_map(Weak::upgrade);
        let full_count = connections.filter(|outbound| !lock(outbound).report(busy_us)).count();
        if full_count == 0 { interval } else { RETRY_PAUSE }
    }
}

impl Outbound {
    /// Returns false if the connection is full. The task notices any other error itself.
    fn report(&mut self, busy_us: u64) -> bool {
        let Outbound { writer, bytes, written, waker, is_open: true } = self else { return true };
        Message::Busy(busy_us).encode(bytes).expect("a number fits into a frame");
        let result = writer.write_now(bytes, written);
        waker.take().into_iter().for_each(Waker::wake);
        !result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl SharedWriter {
    /// Writes whole frames, and empties `frames`. The timeout applies to each piece, so that a slow
    /// connection is kept and a stalled one fails. `peer_busy_us` sums the reports of the peer.
    pub(super) async fn write(
        &self,
        frames: &mut BytesMut,
        peer_busy_us: &Cell<u64>,
    ) -> io::Result<()> {
        let mut piece_end = self.add(frames) + PIECE_BYTES;
        let mut timeout_us = SILENCE_US_MAX;
        while timeout_us != 0 {
            let busy_us = peer_busy_us.get();
            let piece = poll_fn(|context| {
                let Outbound { writer, bytes, written, waker, .. } = &mut *lock(&self.0);
                if writer.poll_write_rest(context, bytes, written)?.is_ready() {
                    bytes.clear();
                    (*frames, *written, *waker) = (std::mem::take(bytes), 0, None);
                    return Poll::Ready(io::Result::Ok(true));
                }
                *waker = Some(context.waker().clone());
                if piece_end <= *written { Poll::Ready(Ok(false)) } else { Poll::Pending }
            });
            match runtime::timeout(Duration::from_micros(timeout_us), piece).await {
                Ok(Ok(false)) => {
                    (piece_end, timeout_us) = (piece_end + PIECE_BYTES, SILENCE_US_MAX)
                }
                Ok(end) => return end.map(drop),
                Err(_) => timeout_us = peer_busy_us.get() - busy_us,
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Returns how much of the watchdog's frames before these is written.
    fn add(&self, frames: &mut BytesMut) -> usize {
        let mut outbound = lock(&self.0);
        outbound.bytes.unsplit(std::mem::take(frames));
        outbound.is_open = true;
        outbound.written
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
