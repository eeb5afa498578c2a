//! Reads a peer's wall clock.
//!
//! Probes and their replies bypass the send queue: they are encoded just before they are written,
//! and they do not count as traffic that replaces a keepalive.

use bytes::{Bytes, BytesMut};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{ForwardOutcome, ForwardReply};

use super::NodeMessage;
use crate::context::Offset;
use crate::transport::link::encode;

/// Interval between probes, and the time after which a probe counts as lost.
const PROBE_INTERVAL_US: u64 = 1_000_000;

/// A reading is used for this long.
const READING_AGE_US_MAX: u64 = 10_000_000;

/// Readings after the year 9999 are ignored.
const WALL_MS_MAX: i64 = 253_402_300_800_000;

/// The probes that this node exchanges with one peer. Times are on this node's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct ClockProbe {
    is_due: bool,
    sent_us: u64,
    /// The id of the probe that awaits its reply.
    pending: Option<u64>,
    /// The id of the peer's probe that awaits this node's reply.
    received: Option<u64>,
    /// The latest reading, and when it arrived.
    reading: Option<(Offset, u64)>,
}

impl ClockProbe {
    /// Makes a probe the first request of a new connection.
    pub(super) fn on_connected(&mut self) {
        self.is_due = true;
    }

    /// Returns whether a probe is due. If `is_urgent`, one is due as soon as the last is answered.
    pub(super) fn tick(&mut self, is_urgent: bool) -> bool {
        self.is_due |= self.sent_us + PROBE_INTERVAL_US <= runtime::clock::monotonic_us()
            || is_urgent && self.pending.is_none();
        self.is_due
    }

    pub(super) fn on_probe(&mut self, id: u64) {
        self.received = Some(id);
    }

    /// Records the reading in `reply`. Returns `false` if it has none or answers no pending probe.
    pub(super) fn on_reply(&mut self, reply: &ForwardReply) -> bool {
        if self.pending.take_if(|id| *id == reply.id).is_none() {
            return false;
        }
        let Some(ForwardOutcome::Reply(encoded)) = &reply.outcome else { return false };
        let wall_ms = encoded[..].try_into().ok().map(i64::from_le_bytes);
        let Some(wall_ms @ 0..=WALL_MS_MAX) = wall_ms else { return false };
        let now_us = runtime::clock::monotonic_us();
        let [min_ms, max_ms] = [now_us, self.sent_us].map(|us| wall_ms - (us / 1000) as i64);
        self.reading = Some((Offset { min_ms, max_ms }, now_us));
        true
    }

    /// Appends the probe and the reply that are due, if any.
    pub(super) fn encode_due(&mut self, map_epoch: u64, bytes: &mut BytesMut) {
        if let Some(id) = self.received.take() {
            let wall_ms = Bytes::copy_from_slice(&runtime::clock::wall_ms().to_le_bytes());
            let outcome = Some(ForwardOutcome::Reply(wall_ms));
            let reply = ForwardReply { id, outcome, ..ForwardReply::default() };
            encode(&Frame::ForwardReply(reply), bytes);
        }
        if std::mem::take(&mut self.is_due) {
            let id = runtime::random_u64();
            (self.pending, self.sent_us) = (Some(id), runtime::clock::monotonic_us());
            let probe = NodeMessage::ClockProbe.encode(id, map_epoch);
            encode(&Frame::Forward(Box::new(probe)), bytes);
        }
    }

    /// Returns the peer's clock offset, if there is a recent reading.
    pub(super) fn offset(&self) -> Option<Offset> {
        let (offset, at_us) = self.reading?;
        (runtime::clock::monotonic_us() < at_us + READING_AGE_US_MAX).then_some(offset)
    }
}
