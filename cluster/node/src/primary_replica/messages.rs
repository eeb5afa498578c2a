//! Converts the core's messages to and from their wire form.

use bytes::Bytes;
use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::primary_replica::{Ack, Batch, Grant, Heartbeat};
use evenkeel_wire::peer::primary_replica::{self as wire, Message};

pub(super) fn encode_heartbeat(heartbeat: Heartbeat) -> Message {
    Message::Heartbeat(wire::Heartbeat {
        run_id: heartbeat.run_id,
        sent_us: heartbeat.sent_at.0,
        granted_run_id: heartbeat.grant.map_or(0, |grant| grant.run_id),
        granted_sent_us: heartbeat.grant.map_or(0, |grant| grant.sent_at.0),
        map_epoch: heartbeat.map_epoch,
        fence: heartbeat.fence,
        has_lease: heartbeat.has_lease,
        is_stopping: heartbeat.is_stopping,
        suspects: heartbeat.suspects.iter().map(|node| node.0).collect(),
        flush_count: heartbeat.flush_count,
    })
}

pub(super) fn decode_heartbeat(heartbeat: wire::Heartbeat) -> Heartbeat {
    let run_id = heartbeat.granted_run_id;
    let sent_at = Micros(heartbeat.granted_sent_us);
    Heartbeat {
        run_id: heartbeat.run_id,
        sent_at: Micros(heartbeat.sent_us),
        grant: (run_id != 0).then_some(Grant { run_id, sent_at }),
        map_epoch: heartbeat.map_epoch,
        fence: heartbeat.fence,
        has_lease: heartbeat.has_lease,
        is_stopping: heartbeat.is_stopping,
        suspects: heartbeat.suspects.into_iter().map(ReplicaId).collect(),
        flush_count: heartbeat.flush_count,
    }
}

pub(super) fn encode_batch(batch: Batch, entries: Bytes, map_epoch: u64) -> Message {
    let Batch { sender, receiver, previous, round } = batch;
    Message::Batch(wire::Batch { sender, receiver, previous, round, entries, map_epoch })
}

pub(super) fn decode_batch(batch: wire::Batch) -> (Batch, Bytes) {
    let wire::Batch { sender, receiver, previous, round, entries, .. } = batch;
    (Batch { sender, receiver, previous, round }, entries)
}

pub(super) fn encode_ack(Ack { sender, round, map_epoch, is_gap }: Ack) -> Message {
    Message::Ack(wire::Ack { sender, round, map_epoch, is_gap })
}

pub(super) fn decode_ack(wire::Ack { sender, round, map_epoch, is_gap }: wire::Ack) -> Ack {
    Ack { sender, round, map_epoch, is_gap }
}
