//! What waits to be sent to one peer: bounded, and folded where two messages say as much as one.
//!
//! ```text
//! messages   of the consensus groups, in the order of each group: one frame a wake-up, or a few
//! turns      everything else, encoded already and in order: one turn a wake-up
//! ```
//!
//! The two keep no order between them, and need none: consensus tolerates messages that overtake each
//! other. So they go first and have room of their own, and a leader is heard however much clients ask for.
//! Consensus tolerates loss, so a full box drops consensus messages. It must not drop silently for ever:
//! what is lost is counted, and the cores send again.
//!
//! Answers to the peer's requests are never dropped: what they tell has been done. They are bounded where
//! requests are taken up (see `admission`).

use std::collections::VecDeque;

use bytes::BytesMut;
use evenkeel_core::consensus::{LogIndex, Message, Payload, ReplicaId};
use evenkeel_wire::peer::{self, Message as Frame, PeerError};

use crate::diagnostics::buggify::{BuggifyPoint, buggify, buggify_sometimes};

/// The most bytes of consensus messages kept for a peer that does not take them, and of frames that are no answers.
pub(crate) const OUTBOX_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Consensus messages of up to so many bytes have an eighth more: entries for laggards must not push out the heartbeats
/// and vouches of all groups.
const SMALL_BYTES_MAX: usize = 256;

/// A turn is closed when its frames hold this much: consensus messages do not wait for more.
const TURN_BYTES: usize = 256 * 1024;

/// A buffer for frames that grew larger is given back.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

/// The same of room for messages.
const KEPT_COUNT_MAX: usize = 1024;

/// An `Accept` grows by folding until it holds this much.
const FOLDED_BYTES_MAX: usize = 1024 * 1024;

/// One consensus message to send.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Outgoing {
    pub(crate) group: u32,
    pub(crate) to: ReplicaId,
    pub(crate) message: Message,
    /// In bytes, about.
    pub(crate) size: usize,
}

/// What waits for one peer.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    messages: Vec<Outgoing>,
    /// By group, where in `messages` its last one is, if what is there is of that group.
    last: Vec<usize>,
    message_bytes: usize,
    turns: VecDeque<Permit>,
    answer_bytes: usize,
    /// Of all other frames.
    frame_bytes: usize,
    pub(crate) dropped: u64,
}

/// Frames that leave together.
#[derive(Debug, Default)]
struct Permit {
    frames: BytesMut,
    /// How much of that are answers.
    answer_bytes: usize,
}

impl SendQueue {
    /// Of `bytes`.
    pub(crate) const BYTES_MAX: usize = 2 * OUTBOX_BYTES_MAX + OUTBOX_BYTES_MAX / 8;

    pub(crate) fn consensus(&mut self, group: u32, to: ReplicaId, message: Message) {
        let size = message_size(&message);
        let reserve = if size <= SMALL_BYTES_MAX { OUTBOX_BYTES_MAX / 8 } else { 0 };
        if OUTBOX_BYTES_MAX + reserve < self.message_bytes + size
            || buggify_sometimes(BuggifyPoint::OutboxFull)
        {
            self.dropped += 1;
            return;
        }
        self.message_bytes += size;
        self.last.resize(self.last.len().max(group as usize + 1), 0);
        let place = &mut self.last[group as usize];
        if !buggify(BuggifyPoint::NoCoalescing)
            && let Some(last) = self.messages.get_mut(*place)
            && (last.group, last.to) == (group, to)
            && fold(&mut last.message, &message)
        {
            last.size += size;
            return;
        }
        *place = self.messages.len();
        self.messages.push(Outgoing { group, to, message, size });
    }

    /// Queues a frame. `false`: the box is full, and the frame will not be sent.
    ///
    /// # Errors
    /// The frame is too large for any peer; it is not queued.
    pub(crate) fn frame(&mut self, frame: &Frame) -> Result<bool, PeerError> {
        let (turn, size) = self.encode(frame)?;
        if OUTBOX_BYTES_MAX < self.frame_bytes + size {
            let turn = &mut self.turns[turn].frames;
            turn.truncate(turn.len() - size);
            self.dropped += 1;
            return Ok(false);
        }
        self.frame_bytes += size;
        Ok(true)
    }

    /// Queues the answer to a request, for which room was set aside.
    ///
    /// # Errors
    /// The frame is too large for any peer; it is not queued.
    pub(crate) fn answer(&mut self, answer: &Frame) -> Result<(), PeerError> {
        let (turn, size) = self.encode(answer)?;
        self.turns[turn].answer_bytes += size;
        self.answer_bytes += size;
        Ok(())
    }

    /// All that waits but for answers.
    pub(crate) fn bytes(&self) -> usize {
        self.message_bytes + self.frame_bytes
    }

    /// Bytes of the answers that wait.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.answer_bytes
    }

    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.answer_bytes + self.frame_bytes == 0
    }

    /// Takes the consensus messages out.
    pub(crate) fn take_messages(&mut self) -> impl ExactSizeIterator<Item = Outgoing> {
        self.message_bytes = 0;
        self.messages.shrink_to(KEPT_COUNT_MAX);
        self.messages.drain(..)
    }

    /// Moves the next turn's frames to the end of `bytes`.
    pub(crate) fn take_turn(&mut self, bytes: &mut BytesMut) {
        let is_last = self.turns.len() == 1;
        let Some(turn) = self.turns.front_mut() else { return };
        bytes.extend_from_slice(&turn.frames);
        self.answer_bytes -= turn.answer_bytes;
        self.frame_bytes -= turn.frames.len() - turn.answer_bytes;
        if is_last && turn.frames.capacity() <= KEPT_BYTES_MAX {
            turn.frames.clear(); // The next frames have their memory.
            turn.answer_bytes = 0;
        } else {
            self.turns.pop_front();
        }
    }

    /// Appends a frame to the last turn, or begins another one; returns which, and the frame's size.
    fn encode(&mut self, frame: &Frame) -> Result<(usize, usize), PeerError> {
        if self.turns.back().is_none_or(|turn| TURN_BYTES <= turn.frames.len()) {
            self.turns.push_back(Permit::default());
        }
        let last = self.turns.len() - 1;
        let frames = &mut self.turns[last].frames;
        let size_before = frames.len();
        peer::encode(frame, frames)?;
        Ok((last, frames.len() - size_before))
    }
}

/// Makes `last` say what `next` adds. `false`: they stay two messages.
fn fold(last: &mut Message, next: &Message) -> bool {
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
            if ballot != next_ballot || end != *next_after || FOLDED_BYTES_MAX < size {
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

/// In bytes, about.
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
    fn accepts_of_a_group_that_follow_each_other_travel_as_one() {
        let (mut send_queue, to) = (SendQueue::default(), ReplicaId(2));
        send_queue.consensus(1, to, accept(0, 1));
        send_queue.consensus(2, to, accept(3, 1)); // Another group: not folded.
        send_queue.consensus(1, to, accept(1, 2)); // Folded, whatever stands between.
        send_queue.consensus(2, to, accept(9, 1)); // A gap: not folded.
        let Message::Accept { ballot, payloads, .. } = accept(0, 3) else { unreachable!() };
        let folded = Message::Accept { ballot, after: LogIndex(0), payloads, commit: LogIndex(1) };
        let messages: Vec<(u32, Message)> =
            send_queue.take_messages().map(|outgoing| (outgoing.group, outgoing.message)).collect();
        assert_eq!(messages, [(1, folded), (2, accept(3, 1)), (2, accept(9, 1))]);
    }

    /// A message folds into the last one of its group only: what is behind that must not overtake it.
    #[test]
    fn a_message_never_overtakes_another_of_its_group() {
        let (mut send_queue, to) = (SendQueue::default(), ReplicaId(2));
        let ballot = Ballot { round: 1, replica: ReplicaId(1) };
        let heartbeat = Message::Heartbeat { ballot, commit: LogIndex(0), round: 1 };
        send_queue.consensus(1, to, accept(0, 1));
        send_queue.consensus(1, to, heartbeat.clone());
        send_queue.consensus(1, to, accept(1, 1));
        send_queue.consensus(1, ReplicaId(3), accept(2, 1)); // Another life of the peer.
        let messages: Vec<Message> =
            send_queue.take_messages().map(|outgoing| outgoing.message).collect();
        assert_eq!(messages, [accept(0, 1), heartbeat, accept(1, 1), accept(2, 1)]);
        send_queue.consensus(1, to, accept(1, 1)); // What was taken is gone.
        assert_eq!(send_queue.take_messages().len(), 1);
    }

    /// Goal: entries for laggards cannot push out heartbeats, and those have a bound too.
    #[test]
    fn small_messages_have_room_of_their_own() {
        let (mut send_queue, to) = (SendQueue::default(), ReplicaId(2));
        let ballot = Ballot { round: 1, replica: ReplicaId(1) };
        let mut count_taken = |message: Message| {
            let dropped = send_queue.dropped;
            let mut is_taken = |_: &u32| {
                send_queue.consensus(1, to, message.clone());
                send_queue.dropped == dropped
            };
            (0..1_000_000).take_while(&mut is_taken).count()
        };
        assert!(1_000 < count_taken(accept(0, 20)));
        let heartbeats = count_taken(Message::Heartbeat { ballot, commit: LogIndex(0), round: 1 });
        assert!((2 * 4_096..1_000_000).contains(&heartbeats), "{heartbeats}");
    }

    fn large_frame() -> Frame {
        Frame::MapReply(MapReply { epoch: 1, placement: Bytes::from(vec![0; 1024 * 1024]) })
    }

    /// Goal: what clients ask for takes no room from consensus, and keeps it waiting for one turn only.
    #[test]
    fn a_peer_that_takes_nothing_cannot_grow_our_memory() {
        let mut send_queue = SendQueue::default();
        let frame = large_frame();
        let sent =
            (0..64).filter(|_| send_queue.frame(&frame).expect("it is not too large")).count();
        assert_eq!(sent, 15, "sixteen, but for their headers");
        assert_eq!(send_queue.dropped, 64 - sent as u64);
        let messages = (0..64).map(|index| accept(index, 1));
        messages.for_each(|message| send_queue.consensus(1, ReplicaId(2), message));
        assert_eq!(send_queue.dropped, 64 - sent as u64, "they have their own room");
        assert_eq!(send_queue.take_messages().len(), 1);
        let mut frames = BytesMut::new();
        send_queue.take_turn(&mut frames);
        assert!((1 << 20..2 << 20).contains(&frames.len()), "one at a time: {}", frames.len());
        assert_eq!(send_queue.frame(&frame), Ok(true), "what was taken makes room");
    }

    #[test]
    fn answers_are_kept_whatever_else_waits_and_come_in_order() {
        let mut send_queue = SendQueue::default();
        let frame = large_frame();
        while send_queue.frame(&frame).expect("it is not too large") {}
        for _ in 0..3 {
            send_queue.answer(&frame).expect("it is not too large");
        }
        assert!(3 << 20 < send_queue.answer_bytes());
        assert_eq!(
            send_queue.frame(&frame),
            Ok(false),
            "they take no room from others, and give none"
        );
        let (mut bytes, mut count) = (BytesMut::new(), 0);
        send_queue.take_turn(&mut bytes);
        while !bytes.is_empty() {
            while let Some(sent) = peer::decode(&mut bytes).expect("whole frames") {
                assert_eq!(sent, frame);
                count += 1;
            }
            send_queue.take_turn(&mut bytes);
        }
        assert_eq!((count, send_queue.answer_bytes(), send_queue.frame_bytes), (18, 0, 0));
    }
}
