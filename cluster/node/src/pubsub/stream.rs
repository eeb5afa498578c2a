//! The state of the two streams between this node and one peer. It does no I/O.
//!
//! **Invariant.** If the peer has applied a change that this node will not receive, then either
//! `receive` reports a gap, or `is_silent` becomes true within `SILENCE_US_MAX`.

use std::cell::Cell;
use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::pubsub::{Ack, Frame, Kind, Subscription};

use super::Loss;
use super::table::{Cursor, Table};

/// A node that has subscribers pings each peer at this interval.
pub(super) const PING_INTERVAL_US: u64 = 200_000;
pub(super) const SILENCE_US_MAX: u64 = 1_000_000;
/// A peer's subscriptions are forgotten if it sends nothing for this long.
const EXPIRY_US: u64 = 3_000_000;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Stream {
    /// The peer's subscriptions.
    table: Table,
    /// Their version, or `None` if they may be wrong.
    table_version: Option<u64>,
    run_id: u64,
    received_sequence: u64,
    /// When the latest frame arrived, or else when the peer became a member.
    received_us: u64,
    sent_sequence: u64,
    /// The version of this node's subscriptions that the peer has.
    acked_version: u64,
    /// When the latest ping was sent that found the peer up to date.
    confirmed_us: u64,
    /// When the peer was last sent all subscriptions.
    table_sent_us: Option<u64>,
    /// The rest of those that is still to be sent.
    unsent_table: Option<Cursor>,
    is_table_partial: bool,
    sent: Counts,
    received: Counts,
    /// The sequence of the latest publication, and of the latest ping that the peer has answered.
    published_sequence: u64,
    acked_sequence: u64,
    /// See `Frame`.
    published_us: Option<u64>,
    skipped_us: Option<u64>,
    /// The latest version that was confirmed to a client before the peer had it, and when the first such was made.
    unconfirmed: Option<(u64, u64)>,
}

/// See `Frame`.
#[derive(Default, Clone, Copy)]
struct Counts {
    parts: u64,
    publications: u64,
    events: u64,
}

/// What a frame asks of its receiver, beyond its contents.
pub(super) struct Received {
    pub(super) follows_gap: bool,
    pub(super) needs_table: bool,
    pub(super) ack: Option<Ack>,
    pub(super) lost_messages: [Option<Loss>; 2],
    pub(super) lost_events: [Option<Loss>; 3],
}

impl Counts {
    fn after(frame: &Frame) -> Counts {
        let has_message = frame.publication.is_some();
        let has_event = frame.changes.iter().any(|it| !it.event.is_empty());
        Counts {
            parts: frame.part_count,
            publications: frame.publication_count.saturating_add(has_message.into()),
            events: frame.event_count.saturating_add(has_event.into()),
        }
    }
}

/// Keeps one stream for each peer, and returns whether any was removed.
///
/// A new stream starts after all frames that were sent. A process that replaces a member can get frames that were
/// meant for that member, and would take lower numbers for duplicates.
pub(super) fn set_peers(
    streams: &mut BTreeMap<ReplicaId, Stream>,
    sequence_max: &Cell<u64>,
    peers: impl Iterator<Item = ReplicaId>,
    now_us: u64,
) -> bool {
    let mut former = std::mem::take(streams);
    sequence_max.update(|max| former.values().map(|it| it.sent_sequence).fold(max, u64::max));
    let new =
        || Stream { sent_sequence: sequence_max.get(), received_us: now_us, ..Stream::default() };
    streams.extend(peers.map(|it| (it, former.remove(&it).unwrap_or_else(new))));
    !former.is_empty()
}

impl Stream {
    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    pub(super) fn is_table_known(&self) -> bool {
        self.table_version.is_some() && !self.is_table_partial
    }

    pub(super) fn has_acked(&self, version: u64) -> bool {
        version <= self.acked_version
    }

    pub(super) fn is_silent(&self, now_us: u64) -> bool {
        self.silent_after_us() < now_us && !PlantedBug::SilenceKeepsCaches.is_planted()
    }

    pub(super) fn silent_after_us(&self) -> u64 {
        self.confirmed_us + SILENCE_US_MAX
    }

    pub(super) fn has_received(&self, sequence: u64) -> bool {
        sequence <= self.acked_sequence
    }

    pub(super) fn has_messages_in_flight(&self) -> bool {
        !self.has_received(self.published_sequence)
    }

    /// Records that the subscriptions from `since_us` up to a version no longer wait for the peer.
    pub(super) fn confirm_early(&mut self, version: u64, since_us: u64) {
        if !self.has_acked(version) {
            let (latest, first_us) = self.unconfirmed.unwrap_or((0, u64::MAX));
            self.unconfirmed = Some((latest.max(version), first_us.min(since_us)));
        }
    }

    pub(super) fn record_skip(&mut self, now_us: u64) {
        self.skipped_us = Some(now_us);
    }

    /// Fills in the numbers of the next frame.
    pub(super) fn number(&mut self, frame: &mut Frame, now_us: u64) {
        self.sent_sequence += 1;
        (frame.sequence, frame.is_table_partial) =
            (self.sent_sequence, self.unsent_table.is_some());
        Counts {
            parts: frame.part_count,
            publications: frame.publication_count,
            events: frame.event_count,
        } = self.sent;
        self.sent = Counts::after(frame);
        [frame.published_ago_us, frame.skipped_ago_us] =
            [self.published_us, self.skipped_us].map(|it| Some(now_us - it?));
        if frame.publication_count < self.sent.publications {
            (self.published_sequence, self.published_us) = (frame.sequence, Some(now_us));
        }
    }

    pub(super) fn is_sending_table(&self) -> bool {
        self.unsent_table.is_some()
    }

    /// Adds the first or the next part of this node's table to a frame. Changes may be sent between the parts.
    pub(super) fn add_table_part(
        &mut self,
        frame: &mut Frame,
        own: &Table,
        is_first: bool,
        size: usize,
    ) {
        let start = self.unsent_table.take().filter(|_| !is_first).unwrap_or_default();
        (frame.subscriptions, self.unsent_table) = own.part(&start, size);
        (frame.is_whole_table, frame.is_table_part) = (is_first, !is_first);
        self.sent.parts += u64::from(!is_first);
        if is_first && self.unsent_table.is_some() {
            // An acknowledgement promises that changes are reported.
            frame.subscriptions.push(Subscription::new(
                Kind::Changes,
                b"",
                own.count(Kind::Changes, b""),
            ));
        }
    }

    pub(super) fn expire(&mut self, now_us: u64) {
        if self.table.size() != 0 && self.received_us + EXPIRY_US < now_us {
            Probe::SubscriptionsExpired.reach();
            self.sent.events += u64::from(self.table.wants_changes()); // No more will be sent.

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
            self.received = Counts { events: frame.event_count, ..Counts::default() };
        } else if frame.sequence <= self.received_sequence
            && !PlantedBug::DuplicateDelivered.is_planted()
        {
            return None;
        }
        let follows_gap = (is_restart || 1 < frame.sequence.saturating_sub(self.received_sequence))
            && !PlantedBug::GapKeepsCaches.is_planted();
        Probe::FrameMissed.reach_if(|| follows_gap && !is_restart);
        // A new process has not known the subscriptions that the one before it has confirmed.
        let forgotten = is_restart.then_some(Loss::until(self.received_us));
        (self.received_sequence, self.received_us) = (frame.sequence, now_us);

        self.update_table(frame);
        let own_ack = frame.ack.filter(|ack| ack.run_id == own_run_id);
        let needs_table = own_ack.is_some_and(|ack| self.record_ack(ack, now_us));

        let expected = std::mem::replace(&mut self.received, Counts::after(frame));
        let unconfirmed = self.unconfirmed.take_if(|(version, _)| *version <= self.acked_version);
        let unconfirmed_us = unconfirmed.map(|(_, since_us)| since_us);
        let lost_messages = find_lost_messages(frame, expected, unconfirmed_us, now_us);
        let lost_events = [
            forgotten,
            unconfirmed_us.map(|since_us| Loss { since_us, until_us: now_us }),
            (expected.events < frame.event_count).then_some(Loss::ALL),
        ];

        let ack = frame.ping_us.map(|ping_us| {
            let mut ack = Ack { sequence: frame.sequence, ..Ack::default() };
            (ack.run_id, ack.ping_us, ack.table_version) =
                (self.run_id, ping_us, self.table_version);
            ack
        });
        Some(Received { follows_gap, needs_table, ack, lost_messages, lost_events })
    }

    fn update_table(&mut self, frame: &Frame) {
        let wanted_changes = self.table.wants_changes();
        let had_quiet_slots = !self.table.quiet_slots().is_empty();
        let base = frame
            .table_version
            .saturating_sub((!frame.subscriptions.is_empty() && !frame.is_table_part).into());
        let has_all_parts =
            self.received.parts.wrapping_add(frame.is_table_part.into()) == frame.part_count;
        if frame.is_whole_table {
            self.table = Table::default();
        } else if self.table_version != Some(base) || !has_all_parts {
            self.table_version = None;
            return;
        }
        (self.table_version, self.is_table_partial) =
            (Some(frame.table_version), frame.is_table_partial);
        frame.subscriptions.iter().for_each(|it| self.table.set(it));
        let has_opened_all = had_quiet_slots && self.table.quiet_slots().is_empty();
        if self.table.wants_changes() && (!wanted_changes || has_opened_all) {
            self.sent_sequence += 1; // The gap stands for the changes that were not sent.
        }
    }

    /// Returns whether to send the peer all subscriptions.
    fn record_ack(&mut self, ack: Ack, now_us: u64) -> bool {
        (self.acked_version, self.acked_sequence) = (ack.table_version.unwrap_or(0), ack.sequence);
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

fn find_lost_messages(
    frame: &Frame,
    expected: Counts,
    unconfirmed_us: Option<u64>,
    now_us: u64,
) -> [Option<Loss>; 2] {
    let loss = |since_us: u64, ago_us: Option<u64>| {
        let until_us = now_us.checked_sub(ago_us?).filter(|it| since_us <= *it)?;
        Some(Loss { since_us, until_us })
    };
    [
        loss(0, frame.published_ago_us).filter(|_| expected.publications < frame.publication_count),
        unconfirmed_us.and_then(|since_us| loss(since_us, frame.skipped_ago_us)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_accepts_frames_after_those_for_the_old_member() {
        let (mut streams, sequence_max) = Default::default();
        let mut receiver = Stream::default();
        for (peer, is_removed) in
            [(Some(1), false), (Some(2), true), (None, true), (Some(3), false)]
        {
            let peers = peer.map(ReplicaId).into_iter();
            assert_eq!(set_peers(&mut streams, &sequence_max, peers, 0), is_removed);
            for stream in streams.values_mut() {
                let mut frame = Frame::default();
                stream.number(&mut frame, 0);
                assert!(receiver.receive(&frame, 1, 0).is_some(), "{peer:?}");
                assert!(receiver.receive(&frame, 1, 0).is_none(), "{peer:?}");
            }
        }
    }
}
