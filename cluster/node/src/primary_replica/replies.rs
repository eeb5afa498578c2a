//! Delivers a primary's replies to local clients and to other nodes, once the writes that they depend on are
//! committed.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::{Process, Round, Serving};
use evenkeel_core::probes::Probe;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::primary_replica::FrameBuilder;
use evenkeel_wire::reply::Reply;

use super::outbox::{FRAME_BYTES, find_or_push, send_frame};
use super::uncommitted::{Held, Recipient, Uncommitted};
use super::wakeup::Wakeup;
use crate::context::{NodeContext, Outlook, PLACEMENT_GROUP};
use crate::encoding;
use crate::evaluation::REPLY_SIZE_MAX;
use crate::placement::Placement;
use crate::transport::Peers;

/// A peer's requests are refused while this many bytes of replies are queued for it.
const QUEUED_REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A larger encoded reply might not fit into a frame with the others of its round.
const RESPONSE_BYTES_MAX: usize = REPLY_SIZE_MAX + 512 * 1024;

/// A larger `Replies::buffer` is freed after use.
const RETAINED_BYTES_MAX: usize = 16 * 1024;

/// The response to a write that was executed but not committed.
pub(super) const IN_DOUBT: &[u8] = b"?";

/// A request that the primary has executed.
pub(super) struct Executed {
    pub(super) reply: Reply,
    /// The reply must be held until this round is committed.
    pub(super) awaits: Option<Round>,
    pub(super) is_write: bool,
}

#[derive(evenkeel_derive::Tables)]
pub(super) struct Replies {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    wakeup: Rc<Wakeup>,
    uncommitted: RefCell<Uncommitted>,
    /// The responses of this round, for each process.
    frames: RefCell<Vec<(Process, FrameBuilder)>>,
    /// The node from which each node's latest frame arrived: itself or a relay.
    last_hops: RefCell<BTreeMap<ReplicaId, ReplicaId>>,
    /// An empty buffer for encoding a reply.
    buffer: Cell<Vec<u8>>,
}

impl Replies {
    pub(super) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        wakeup: &Rc<Wakeup>,
    ) -> Replies {
        Replies {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            wakeup: Rc::clone(wakeup),
            uncommitted: RefCell::default(),
            frames: RefCell::default(),
            last_hops: RefCell::default(),
            buffer: Cell::default(),
        }
    }

    #[inline]
    pub(super) fn uncommitted(&self) -> Ref<'_, Uncommitted> {
        self.uncommitted.borrow()
    }

    #[inline]
    pub(super) fn uncommitted_mut(&self) -> RefMut<'_, Uncommitted> {
        self.uncommitted.borrow_mut()
    }

    /// Holds a reply until its round is committed.
    pub(super) fn hold(&self, id: ShardId, executed: Executed, recipient: Recipient) {
        let Executed { reply, awaits, is_write } = executed;
        let Some(round) = awaits else { return self.deliver(recipient, reply) };
        let deadline = self.context.timeouts().start_at(self.wakeup.round_time().0, None);
        Probe::ReplyHeld.reach();
        Probe::ReadAwaitsWrite.reach_if(|| !is_write);
        self.uncommitted_mut().hold(id, Held { reply, recipient, round, is_write, deadline });
    }

    /// Sends the replies that waited for a shard's writes up to `round`.
    pub(super) fn release(&self, id: ShardId, round: Round) {
        let next = || self.uncommitted_mut().pop_if(id, |held| held.round <= round);
        while let Some(held) = next() {
            self.deliver(held.recipient, held.reply);
        }
    }

    /// Gives up a shard's held replies.
    pub(super) fn fail_all(&self, id: ShardId) {
        self.fail_while(id, |_| true);
    }

    /// Gives up the held replies whose deadline has passed. With a quorum, a primary can remove a
    /// replica that does not answer.
    pub(super) fn fail_overdue(&self) {
        let outlook = || Outlook {
            has_client: true,
            quorum_heard_us: self.placement.quorum_heard_us(PLACEMENT_GROUP),
        };
        let is_overdue = |held: &Held| {
            self.context.is_closing() || self.context.timeouts().has_passed(held.deadline, outlook)
        };
        let shards = self.uncommitted_mut().shards();
        shards.into_iter().for_each(|id| self.fail_while(id, is_overdue));
    }

    pub(super) fn deliver(&self, recipient: Recipient, reply: Reply) {
        match recipient {
            Recipient::Client(sender) => drop(sender.send(reply)),
            Recipient::Sliced(responder) => responder.answer(reply),
            Recipient::Shared(shared) => {
                if (reply.is_error() || Rc::strong_count(&shared) == 1)
                    && let Some(recipient) = shared.take()
                {
                    self.deliver(recipient, reply);
                }
            }
            Recipient::Peer(to, id) => {
                self.respond_with(to, id, |buffer| {
                    encoding::reply::append(&reply, buffer);
                    if RESPONSE_BYTES_MAX < buffer.len() {
                        *buffer = encoding::reply::encode(&ErrorKind::ReplyTooLarge.reply(""));
                    }
                    Some(())
                });
            }
        }
    }

    /// Adds the reply that `encode` writes to the responses of this round, unless it returns `None`.
    #[inline]
    pub(super) fn respond_with(
        &self,
        to: Process,
        id: u64,
        encode: impl FnOnce(&mut Vec<u8>) -> Option<()>,
    ) -> Option<()> {
        let mut buffer = self.buffer.take();
        encode(&mut buffer)?;
        assert!(!buffer.is_empty(), "only a refusal is an empty response");
        self.add_response(to, id, &buffer);
        if buffer.capacity() <= RETAINED_BYTES_MAX {
            buffer.clear();
            self.buffer.set(buffer);
        }
        Some(())
    }

    /// Tells a node that its request was not executed. One that reads nothing is not told, and times out.
    pub(super) fn refuse(&self, to: Process, id: u64) {
        if self.peers.queued_reply_bytes(self.next_hop(to.node)) < 4 * RESPONSE_BYTES_MAX {
            self.add_response(to, id, &[]);
        }
    }

    /// Makes the responses for a node take the way that its requests have come.
    pub(super) fn record_hop(&self, from: ReplicaId, last_hop: ReplicaId) {
        self.last_hops.borrow_mut().insert(from, last_hop);
    }

    /// Returns whether the link to this hop has space for more replies.
    #[inline]
    pub(super) fn has_space(&self, hop: ReplicaId) -> bool {
        self.peers.queued_reply_bytes(hop) < QUEUED_REPLY_BYTES_MAX
    }

    pub(super) fn next_hop(&self, to: ReplicaId) -> ReplicaId {
        self.last_hops.borrow().get(&to).copied().unwrap_or(to)
    }

    /// Sends the responses of this round.
    pub(super) fn send_frames(&self) {
        for (to, mut frame) in self.frames.take() {
            frame.set_map_epoch(self.placement.map().epoch());
            send_frame(&self.peers, self.context.replica(), self.next_hop(to.node), to.node, frame);
        }
    }

    #[inline]
    fn add_response(&self, to: Process, id: u64, reply: &[u8]) {
        let is_full = {
            let mut frames = self.frames.borrow_mut();
            let new = || (to, FrameBuilder::responses(to.run_id));
            let (_, frame) = find_or_push(&mut frames, |(process, _)| *process == to, new);
            frame.add_response(id, reply);
            FRAME_BYTES <= frame.size()
        };
        if is_full { self.send_frames() } else { self.wakeup.wake() }
    }

    fn fail_while(&self, id: ShardId, has_failed: impl Fn(&Held) -> bool) {
        let next = || self.uncommitted_mut().pop_if(id, &has_failed);
        while let Some(held) = next() {
            Probe::HeldReplyFailed.reach_if(|| held.is_write);
            // Another node can ask the shard's next primary.
            match held.recipient {
                Recipient::Peer(to, id) if !held.is_write => self.refuse(to, id),
                Recipient::Peer(to, id) => {
                    self.add_response(to, id, IN_DOUBT);
                }
                recipient => self.deliver(recipient, unanswered(held.is_write)),
            }
        }
    }
}

impl Executed {
    /// Replies `OK` when a shard's writes so far are committed.
    pub(super) fn once_committed(&Serving { committed, written, .. }: &Serving) -> Executed {
        Executed {
            reply: Reply::OK,
            awaits: (committed < written).then_some(written),
            is_write: false,
        }
    }

    pub(super) fn at_once(reply: Reply) -> Executed {
        Executed { reply, awaits: None, is_write: false }
    }
}

/// Returns the error for a request that got no result in time, or whose primary was replaced.
pub(super) fn unanswered(may_be_applied: bool) -> Reply {
    match may_be_applied {
        true => ErrorKind::Timeout.reply(
            "the primary or a replica did not answer; the outcome is unknown: the write may or may \
             not happen",
        ),
        false => {
            ErrorKind::NoLeader.reply("no primary answered in time; nothing was changed: try again")
        }
    }
}

/// Tells the dispatcher to divide a request among the new shards. Clients do not get it.
pub(super) fn resharded() -> Reply {
    ErrorKind::TryAgain.reply("the keyspace has got another number of shards; nothing was changed")
}
