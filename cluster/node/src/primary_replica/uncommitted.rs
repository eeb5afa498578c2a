//! The replies that a primary holds until the writes that they depend on are committed.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::{Process, Round, Serving};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::context::Deadline;
use crate::evaluation::value_size;
use crate::request::slice::Responder;

/// The primary takes no more requests while the held replies have this many bytes.
const HELD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Hash slots share this many records of their latest write.
const BUCKET_COUNT: usize = 4096;

/// Where a reply goes.
pub(super) enum Recipient {
    Client(oneshot::Sender<Reply>),
    Sliced(Responder),
    /// A node that forwarded the request with this id.
    Peer(Process, u64),
    Shared(SharedRecipient),
}

/// Waits for several shards. It gets the first error, or else the reply of its last holder.
pub(super) type SharedRecipient = Rc<Cell<Option<Recipient>>>;

pub(super) struct Held {
    pub(super) reply: Reply,
    pub(super) recipient: Recipient,
    /// The reply may be sent when this round is committed.
    pub(super) round: Round,
    pub(super) is_write: bool,
    pub(super) deadline: Deadline,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Uncommitted {
    /// In the order of execution.
    held: BTreeMap<ShardId, VecDeque<Held>>,
    held_bytes: usize,
    /// The round of the latest write to each bucket of hash slots. Empty until the first write.
    written: Vec<Round>,
}

impl Uncommitted {
    pub(super) fn is_full(&self) -> bool {
        HELD_BYTES_MAX <= self.held_bytes
    }

    pub(super) fn record_write(&mut self, slot: u16, round: Round) {
        self.written.resize(BUCKET_COUNT, 0);
        let latest = &mut self.written[usize::from(slot) % BUCKET_COUNT];
        assert!(*latest <= round, "writes are recorded in the order of their rounds");
        *latest = round;
    }

    /// Returns a round whose commit includes every write to a hash slot of this shard. A read thus
    /// seldom waits for writes to other keys.
    #[inline]
    pub(super) fn last_write(&self, slot: u16, shard: &Serving) -> Round {
        let bucket = self.written.get(usize::from(slot) % BUCKET_COUNT);
        bucket.map_or(0, |round| shard.written.min(*round))
    }

    pub(super) fn hold(&mut self, id: ShardId, held: Held) {
        self.held_bytes += size(&held.reply);
        let queue = self.held.entry(id).or_default();
        // A read may wait for an earlier round than the reply before it.
        assert!(
            !held.is_write || queue.back().is_none_or(|last| last.round <= held.round),
            "the replies to writes are held in commit order"
        );
        queue.push_back(held);
    }

    /// Removes and returns a shard's oldest reply if `is_due` is true for it.
    pub(super) fn pop_if(&mut self, id: ShardId, is_due: impl Fn(&Held) -> bool) -> Option<Held> {
        let queue = self.held.get_mut(&id)?;
        let held = queue.front().is_some_and(is_due).then(|| queue.pop_front())??;
        let bytes = size(&held.reply);
        assert!(bytes <= self.held_bytes, "each held reply is counted");
        self.held_bytes -= bytes;
        Some(held)
    }

    /// Returns the shards that hold replies, and frees the queues of the others.
    pub(super) fn shards(&mut self) -> Vec<ShardId> {
        self.held.retain(|_, queue| !queue.is_empty());
        assert!(!self.held.is_empty() || self.held_bytes == 0, "only held replies are counted");
        self.held.keys().copied().collect()
    }
}

fn size(reply: &Reply) -> usize {
    match reply {
        Reply::Array(replies) => size_of::<Held>() + replies.iter().map(size).sum::<usize>(),
        reply => size_of::<Held>() + value_size(reply),
    }
}
