//! The bounded send queue for one peer. It coalesces consensus messages where possible.
//!
//! ```text
//! messages   consensus messages, ordered within each group; all are sent on each wake-up
//! batches    all other frames, encoded and in order; one batch is sent on each wake-up
//! ```
//!
//! The two queues are not ordered relative to each other, which is safe because consensus tolerates
//! reordering. Consensus messages go first and have their own limit, so client traffic cannot delay
//! a leader's heartbeats for long. Consensus also tolerates loss: a full queue drops messages and
//! counts them, and the consensus core sends them again.
//!
//! Replies to the peer's requests are never dropped, because they report completed work. They are
//! bounded when requests are admitted (`router::forward_server::admission`).

use std::collections::VecDeque;

use bytes::BytesMut;
use evenkeel_core::consensus::{LogIndex, Message, Payload, ReplicaId};
use evenkeel_core::raft::Terms;
use evenkeel_wire::peer::{self, Message as Frame, PeerError};

use crate::context::PerGroup;
use crate::diagnostics::buggify::{BuggifyPoint, buggify, buggify_sometimes};

/// Maximum queued bytes of consensus messages, and separately of frames other than replies.
const QUEUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Consensus messages up to this size may exceed the limit by one eighth, so that entries for
/// lagging followers do not displace the heartbeats and acks of all groups.
const SMALL_BYTES_MAX: usize = 256;

/// A batch is closed at this size, which bounds how long consensus messages wait behind it.
const BATCH_BYTES: usize = 256 * 1024;

/// A batch buffer larger than this is freed instead of reused.
const RETAINED_BYTES_MAX: usize = 1024 * 1024;

/// Maximum capacity that the message vector keeps between wake-ups.
const RETAINED_COUNT_MAX: usize = 1024;

/// Maximum number of consensus messages that wait for a connection.
const BACKLOG_COUNT_MAX: usize = 8 * 1024;

/// Maximum payload bytes of a coalesced `Accept`.
const COALESCED_BYTES_MAX: usize = 1024 * 1024;

/// One consensus message to send.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Outgoing {
    pub(crate) group: u32,
    pub(crate) to: ReplicaId,
    pub(crate) message: Message,
    pub(crate) terms: Terms,
    /// Approximate size in bytes.
    pub(crate) size: usize,
}

/// The messages and frames that are queued for one peer.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct SendQueue {
    messages: Vec<Outgoing>,
    /// For each group, the position of its last message in `messages`. It is stale if the message
    /// at that position belongs to another group.
    last: PerGroup<usize>,
    message_bytes: usize,
    batches: VecDeque<FrameBatch>,
    reply_bytes: usize,
    /// Bytes of queued frames other than replies.
    frame_bytes: usize,
    pub(crate) dropped: u64,
}

/// Encoded frames that are sent together.
#[derive(Debug, Default, evenkeel_derive::Tables)]
struct FrameBatch {
    frames: BytesMut,
    /// The bytes of `frames` that are replies.
    reply_bytes: usize,
}

impl SendQueue {
    /// Upper bound on `bytes`.
    pub(crate) const BYTES_MAX: usize = 2 * QUEUE_BYTES_MAX + QUEUE_BYTES_MAX / 8;

    /// Queues or coalesces a consensus message. Drops it if the queue is full.
    pub(crate) fn consensus(&mut self, group: u32, to: ReplicaId, message: Message, terms: Terms) {
        let size = message_size(&message);
        let reserve = if size <= SMALL_BYTES_MAX { QUEUE_BYTES_MAX / 8 } else { 0 };
        if QUEUE_BYTES_MAX + reserve < self.message_bytes + size
            || buggify_sometimes(BuggifyPoint::OutboxFull, "send-queue")
        {
            self.dropped += 1;
            return;
        }
        self.message_bytes += size;
        let position = self.last.get_mut(group);
        if !buggify(BuggifyPoint::NoCoalescing)
            && let Some(last) = self.messages.get_mut(*position)
            && (last.group, last.to) == (group, to)
            && term_of_entries(last.terms) == term_of_entries(terms)
            && coalesce(&mut last.message, &message)
        {
            last.size += size;
            return;
        }
        *position = self.messages.len();
        self.messages.push(Outgoing { group, to, message, terms, size });
    }

    /// Drops the consensus messages if many have waited for a connection. A node that is cut off repeats its requests
    /// for votes in every shard, and only the latest are of use.
    pub(crate) fn drop_backlog(&mut self) {
        if BACKLOG_COUNT_MAX <= self.messages.len() {
            let count = self.take_messages().len();
            self.dropped += count as u64;
        }
    }

    /// Queues a frame. Returns `false` and drops the frame if the queue is full.
    ///
    /// # Errors
    /// The frame exceeds the maximum frame size and is not queued.
    pub(crate) fn frame(&mut self, frame: &Frame) -> Result<bool, PeerError> {
        self.frame_with(|target| peer::encode(frame, target))
    }

    /// Like `frame`, for the frame that `encode` appends.
    pub(crate) fn frame_with(
        &mut self,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), PeerError>,
    ) -> Result<bool, PeerError> {
        let (batch, size) = self.encode(encode)?;
        if QUEUE_BYTES_MAX < self.frame_bytes + size {
            let batch = &mut self.batches[batch].frames;
            batch.truncate(batch.len() - size);
            self.dropped += 1;
            return Ok(false);
        }
        self.frame_bytes += size;
        Ok(true)
    }

    /// Queues a reply for which space was reserved.
    ///
    /// # Errors
    /// The frame exceeds the maximum frame size and is not queued.
    pub(crate) fn reply(&mut self, reply: &Frame) -> Result<(), PeerError> {
        self.reply_with(|target| peer::encode(reply, target))
    }

    /// Like `reply`, for the frame that `encode` appends.
    pub(crate) fn reply_with(
        &mut self,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), PeerError>,
    ) -> Result<(), PeerError> {
        let (batch, size) = self.encode(encode)?;
        self.batches[batch].reply_bytes += size;
        self.reply_bytes += size;
        Ok(())
    }

    /// Returns the queued bytes, excluding replies.
    pub(crate) fn bytes(&self) -> usize {
        self.message_bytes + self.frame_bytes
    }

    /// Returns whether frames other than replies take this share of their limit.
    pub(crate) fn is_filled_to(&self, percent: usize) -> bool {
        QUEUE_BYTES_MAX / 100 * percent <= self.frame_bytes
    }

    /// Returns the bytes of queued replies.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Returns whether nothing is queued.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.reply_bytes + self.frame_bytes == 0
    }

    /// Removes and returns all consensus messages.
    pub(crate) fn take_messages(&mut self) -> impl ExactSizeIterator<Item = Outgoing> {
        self.message_bytes = 0;
        self.last.retain(|_, _| false);
        self.messages.shrink_to(RETAINED_COUNT_MAX);
        self.messages.drain(..)
    }

    /// Moves the next batch of frames to the end of `bytes`.
    pub(crate) fn take_batch(&mut self, bytes: &mut BytesMut) {
        let is_last = self.batches.len() == 1;
        let Some(batch) = self.batches.front_mut() else { return };
        bytes.extend_from_slice(&batch.frames);
        self.reply_bytes -= batch.reply_bytes;
        self.frame_bytes -= batch.frames.len() - batch.reply_bytes;
        if is_last && batch.frames.capacity() <= RETAINED_BYTES_MAX {
            batch.frames.clear(); // Keep the buffer for the next frames.
            batch.reply_bytes = 0;
        } else {
            self.batches.pop_front();
        }
    }

    /// Appends a frame to the last batch, or to a new one if that is full. Returns the batch's
    /// index and the frame's size.
    fn encode(
        &mut self,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), PeerError>,
    ) -> Result<(usize, usize), PeerError> {
        if self.batches.back().is_none_or(|batch| BATCH_BYTES <= batch.frames.len()) {
            self.batches.push_back(FrameBatch::default());
        }
        let last = self.batches.len() - 1;
        let frames = &mut self.batches[last].frames;
        let size_before = frames.len();
        encode(frames)?;
        Ok((last, frames.len() - size_before))
    }
}

fn term_of_entries(terms: Terms) -> u64 {
    if let Terms::Entries { term, .. } = terms { term } else { 0 }
}

/// Merges `next` into `last`. Returns `false` if they cannot be merged.
fn coalesce(last: &mut Message, next: &Message) -> bool {
    match (last, next) {
        (
            Message::Accept { ballot, after, payloads, commit },
            Message::Accept {
                ballot: next_ballot,
                after: next_after,
                payloads: more,
                commit: next_commit,
            },
        ) => {
            let end = LogIndex(after.0 + payloads.len() as u64);
            let size: usize = payloads.iter().chain(more).map(payload_size).sum();
            if ballot != next_ballot || end != *next_after || COALESCED_BYTES_MAX < size {
                return false;
            }
            payloads.extend(more.iter().cloned());
            *commit = (*commit).max(*next_commit);
            true
        }
        (
            Message::Accepted { ballot, upto },
            Message::Accepted { ballot: next_ballot, upto: next_upto },
        ) if ballot == next_ballot => {
            *upto = (*upto).max(*next_upto);
            true
        }
        _ => false,
    }
}

fn message_size(message: &Message) -> usize {
    const ENVELOPE: usize = 48;
    ENVELOPE
        + match message {
            Message::Accept { payloads, .. } => payloads.iter().map(payload_size).sum(),
            Message::Promise { accepted, .. } => {
                accepted.iter().map(|entry| payload_size(&entry.payload) + 24).sum()
            }
            _ => 0,
        }
}

/// Returns the approximate encoded size of a payload, in bytes.
pub(crate) fn payload_size(payload: &Payload) -> usize {
    const OVERHEAD: usize = 16;
    OVERHEAD
        + match payload {
            Payload::Application(bytes) => bytes.len(),
            Payload::Noop => 0,
            Payload::Configuration(voters) => voters.voters.len() * 8,
        }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use evenkeel_core::consensus::Ballot;
    use evenkeel_wire::peer::messages::MapReply;

    use super::*;

    fn accept(after: u64, count: usize) -> Message {
        let ballot = Ballot { round: 1, replica: ReplicaId(1) };
        let payloads = vec![Payload::Application(Bytes::from_static(b"x")); count];
        Message::Accept { ballot, after: LogIndex(after), payloads, commit: LogIndex(after) }
    }

    #[test]
    fn consecutive_accepts_of_a_group_are_coalesced() {
        let mut send_queue = SendQueue::default();
        let to = ReplicaId(2);
        send_queue.consensus(1, to, accept(0, 1), Terms::None);
        send_queue.consensus(2, to, accept(3, 1), Terms::None); // Another group: not coalesced.
        send_queue.consensus(1, to, accept(1, 2), Terms::None); // Coalesced despite the message in between.
        send_queue.consensus(2, to, accept(9, 1), Terms::None); // A gap: not coalesced.
        let Message::Accept { ballot, payloads, .. } = accept(0, 3) else { unreachable!() };
        let coalesced =
            Message::Accept { ballot, after: LogIndex(0), payloads, commit: LogIndex(1) };
        let messages: Vec<(u32, Message)> =
            send_queue.take_messages().map(|outgoing| (outgoing.group, outgoing.message)).collect();
        assert_eq!(messages, [(1, coalesced), (2, accept(3, 1)), (2, accept(9, 1))]);
    }

    #[test]
    fn a_long_backlog_gives_way_to_the_latest_messages() {
        let mut send_queue = SendQueue::default();
        for number in 0..=BACKLOG_COUNT_MAX as u64 {
            send_queue.drop_backlog();
            send_queue.consensus(1, ReplicaId(2), accept(2 * number, 1), Terms::None);
        }
        let latest = accept(2 * BACKLOG_COUNT_MAX as u64, 1);
        assert!(send_queue.take_messages().map(|outgoing| outgoing.message).eq([latest]));
    }

    #[test]
    fn entries_of_different_raft_terms_are_not_coalesced() {
        let mut send_queue = SendQueue::default();
        let terms =
            [(1, 2), (2, 2), (2, 3)].map(|(previous, term)| Terms::Entries { previous, term });
        for (after, terms) in (1..).zip(terms) {
            send_queue.consensus(1, ReplicaId(2), accept(after, 1), terms);
        }
        assert!(send_queue.take_messages().map(|it| it.terms).eq([terms[0], terms[2]]));
    }

    /// A message is coalesced only into the last message of its group, which preserves their order.
    #[test]
    fn a_message_never_overtakes_another_of_its_group() {
        let mut send_queue = SendQueue::default();
        let to = ReplicaId(2);
        let ballot = Ballot { round: 1, replica: ReplicaId(1) };
        let heartbeat = Message::Heartbeat { ballot, commit: LogIndex(0), round: 1 };
        send_queue.consensus(1, to, accept(0, 1), Terms::None);
        send_queue.consensus(1, to, heartbeat.clone(), Terms::None);
        send_queue.consensus(1, to, accept(1, 1), Terms::None);
        send_queue.consensus(1, ReplicaId(3), accept(2, 1), Terms::None); // Another incarnation of the peer.
        let messages: Vec<Message> =
            send_queue.take_messages().map(|outgoing| outgoing.message).collect();
        assert_eq!(messages, [accept(0, 1), heartbeat, accept(1, 1), accept(2, 1)]);
        send_queue.consensus(1, to, accept(1, 1), Terms::None); // Not coalesced into a message already taken.
        assert_eq!(send_queue.take_messages().len(), 1);
    }

    /// Entries for lagging followers cannot displace heartbeats, which are bounded too.
    #[test]
    fn small_messages_have_reserved_space() {
        let mut send_queue = SendQueue::default();
        let to = ReplicaId(2);
        let ballot = Ballot { round: 1, replica: ReplicaId(1) };
        let mut count_queued = |message: Message| {
            let dropped = send_queue.dropped;
            let mut is_queued = |_: &u32| {
                send_queue.consensus(1, to, message.clone(), Terms::None);
                send_queue.dropped == dropped
            };
            (0..1_000_000).take_while(&mut is_queued).count()
        };
        assert!(1_000 < count_queued(accept(0, 20)));
        let heartbeats = count_queued(Message::Heartbeat { ballot, commit: LogIndex(0), round: 1 });
        assert!((2 * 4_096..1_000_000).contains(&heartbeats), "{heartbeats}");
    }

    fn large_frame() -> Frame {
        Frame::MapReply(MapReply { epoch: 1, placement: Bytes::from(vec![0; 1024 * 1024]) })
    }

    /// Client traffic takes no queue space from consensus and delays it by at most one batch.
    #[test]
    fn the_queue_for_a_stalled_peer_is_bounded() {
        let mut send_queue = SendQueue::default();
        let frame = large_frame();
        let sent = (0..64)
            .filter(|_| send_queue.frame(&frame).expect("the frame is within the size limit"))
            .count();
        assert_eq!(sent, 15, "the headers leave no space for a 16th frame");
        assert_eq!(send_queue.dropped, 64 - sent as u64);
        let messages = (0..64).map(|index| accept(index, 1));
        messages.for_each(|message| send_queue.consensus(1, ReplicaId(2), message, Terms::None));
        assert_eq!(send_queue.dropped, 64 - sent as u64, "consensus messages have their own limit");
        assert_eq!(send_queue.take_messages().len(), 1);
        let mut frames = BytesMut::new();
        send_queue.take_batch(&mut frames);
        assert!((1 << 20..2 << 20).contains(&frames.len()), "one at a time: {}", frames.len());
        assert_eq!(send_queue.frame(&frame), Ok(true), "sending a batch frees space");
    }

    #[test]
    fn replies_are_never_dropped_and_keep_their_order() {
        let mut send_queue = SendQueue::default();
        let frame = large_frame();
        while send_queue.frame(&frame).expect("the frame is within the size limit") {}
        for _ in 0..3 {
            send_queue.reply(&frame).expect("the frame is within the size limit");
        }
        assert!(3 << 20 < send_queue.reply_bytes());
        assert_eq!(
            send_queue.frame(&frame),
            Ok(false),
            "replies do not affect the limit for other frames"
        );
        let mut bytes = BytesMut::new();
        let mut count = 0;
        send_queue.take_batch(&mut bytes);
        while !bytes.is_empty() {
            while let Some(sent) = peer::decode(&mut bytes).expect("whole frames") {
                assert_eq!(sent, frame);
                count += 1;
            }
            send_queue.take_batch(&mut bytes);
        }
        assert_eq!((count, send_queue.reply_bytes(), send_queue.frame_bytes), (18, 0, 0));
    }
}
