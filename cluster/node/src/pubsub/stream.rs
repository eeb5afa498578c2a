//! The state of the two streams between this node and one peer. It does no I/O.
//!
//! **Invariant.** If the peer has applied a change that this node will not receive, then either
//! `receive` reports a gap, or `is_silent` becomes true within `SILENCE_US_MAX`.

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::pubsub::{Ack, Frame};

use super::table::Table;

/// A node that has subscribers pings each peer at this interval.
pub(super) const PING_INTERVAL_US: u64 = 200_000;
pub(super) const SILENCE_US_MAX: u64 = 1_000_000;
/// A peer's subscriptions are forgotten if it sends nothing for this long.
const EXPIRY_US: u64 = 3_000_000;

#[derive(Default)]
pub(super) struct Stream {
    /// The peer's subscriptions.
    table: Table,
    /// Their version, or `None` if they may be wrong.
    table_version: Option<u64>,
    run_id: u64,
    received_sequence: u64,
    received_us: u64,
    sent_sequence: u64,
    /// The version of this node's subscriptions that the peer has.
    acked_version: u64,
    /// When the latest ping was sent that found the peer up to date.
    confirmed_us: u64,
    /// When the peer was last sent all subscriptions.
    table_sent_us: Option<u64>,
}

/// What a frame asks of its receiver, beyond its contents.
pub(super) struct Received {
    pub(super) follows_gap: bool,
    pub(super) needs_table: bool,
    pub(super) ack: Option<Ack>,
}

impl Stream {
    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    pub(super) fn is_table_known(&self) -> bool {
        self.table_version.is_some()
    }

    pub(super) fn has_acked(&self, version: u64) -> bool {
        version <= self.acked_version
    }

    pub(super) fn is_silent(&self, now_us: u64) -> bool {
        self.confirmed_us + SILENCE_US_MAX < now_us && !PlantedBug::SilenceKeepsCaches.is_planted()
    }

    pub(super) fn next_sequence(&mut self) -> u64 {
        self.sent_sequence += 1;
        self.sent_sequence
    }

    pub(super) fn expire(&mut self, now_us: u64) {
        if self.table.size() != 0 && self.received_us + EXPIRY_US < now_us {
            Probe::SubscriptionsExpired.reach();
            (self.table, self.table_version) = Default::default();
        }
    }

    /// Returns `None` for a frame that is a duplicate or was overtaken.
    pub(super) fn receive(
        &mut self,
        frame: &Frame,
        own_run_id: u64,
        now_us: u64,
    ) -> Option<Received> {
        let is_restart = std::mem::replace(&mut self.run_id, frame.run_id) != frame.run_id;
        if is_restart {
            (self.table, self.table_version, self.acked_version) = (Table::default(), Some(0), 0);
        } else if frame.sequence <= self.received_sequence
            && !PlantedBug::DuplicateDelivered.is_planted()
        {
            return None;
        }
        let follows_gap = (is_restart || 1 < frame.sequence.saturating_sub(self.received_sequence))
            && !PlantedBug::GapKeepsCaches.is_planted();
        Probe::FrameMissed.reach_if(|| follows_gap && !is_restart);
        (self.received_sequence, self.received_us) = (frame.sequence, now_us);
        self.update_table(frame);
        let own_ack = frame.ack.filter(|ack| ack.run_id == own_run_id);
        let needs_table = own_ack.is_some_and(|ack| self.record_ack(ack, now_us));
        let ack = frame.ping_us.map(|ping_us| {
            let mut ack = Ack::default();
            (ack.run_id, ack.ping_us, ack.table_version) =
                (self.run_id, ping_us, self.table_version);
            ack
        });
        Some(Received { follows_gap, needs_table, ack })
    }

    fn update_table(&mut self, frame: &Frame) {
        let wanted_changes = self.table.wants_changes();
        let base = frame.table_version.saturating_sub((!frame.subscriptions.is_empty()).into());
        if frame.is_whole_table {
            self.table = Table::default();
        } else if self.table_version != Some(base) {
            self.table_version = None;
            return;
        }
        self.table_version = Some(frame.table_version);
        frame.subscriptions.iter().for_each(|it| self.table.set(it));
        if !wanted_changes && self.table.wants_changes() {
            self.sent_sequence += 1; // The gap stands for the changes that were not sent.
        }
    }

    /// Returns whether to send the peer all subscriptions.
    fn record_ack(&mut self, ack: Ack, now_us: u64) -> bool {
        self.acked_version = ack.table_version.unwrap_or(0);
        if ack.table_version.is_some() {
            self.confirmed_us = ack.ping_us.min(now_us);
            return false;
        }
        // An earlier ping says nothing about the table that is on its way.
        let is_needed = self.table_sent_us < Some(ack.ping_us);
        if is_needed {
            self.table_sent_us = Some(now_us);
        }
        is_needed
    }
}
