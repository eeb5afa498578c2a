//! Executes a request on this node, or queues it while one of its keys is locked.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::consensus::Micros;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::probes::Probe;
use tokio::sync::oneshot;

use super::PrimaryReplica;
use super::forward::Forwarded;
use super::keyspace::Keyspace;
use super::locks::{KeyId, Waiting};
use super::uncommitted::Recipient;
use super::work::Work;
use crate::context::now;
use crate::task::step::conflict;

/// Below the timeout of a forwarded read.
const WAIT_US_MAX: u64 = 500_000;

/// Why a request was not executed.
pub(super) enum Refusal {
    /// This node cannot serve it now.
    Unavailable,
    Locked(KeyId),
}

impl PrimaryReplica {
    /// Returns `None` to refuse the request. If it waits for too long, its reply is `conflict`.
    #[inline]
    pub(super) fn submit(
        &self,
        keyspace: &Keyspace,
        (shard, work): (ShardId, Work),
        recipient: Recipient,
        now: Micros,
    ) -> Option<()> {
        let until_us = now.0 + self.lock_wait_us();
        self.run_or_enqueue(
            keyspace,
            Waiting { shard, work, recipient, keys: Vec::new(), until_us },
            now,
        )
        .ok()
    }

    /// Like `submit`, for a client or a coordinator on this node.
    pub(super) fn submit_locally(
        &self,
        shard: ShardId,
        work: Work,
    ) -> impl Future<Output = Forwarded> + use<> {
        let (sender, receiver) = oneshot::channel();
        if let Some(keyspace) = self.keyspace(shard.keyspace) {
            self.submit(&keyspace, (shard, work), Recipient::Client(sender), now());
        }
        async { receiver.await.map_or(Forwarded::Refused, Forwarded::of) }
    }

    /// Returns for how long a request stays in the queue.
    pub(super) fn lock_wait_us(&self) -> u64 {
        WAIT_US_MAX.min(self.deadline_from(0) / 6)
    }

    /// Executes the requests whose keys have become free.
    pub(super) fn resume_waiting(&self, keyspace: &Keyspace) {
        let queue = keyspace.locks().take_queue();
        for waiting in queue {
            if waiting.keys.iter().any(|key| keyspace.locks().blocks_id(*key)) {
                keyspace.locks().enqueue(waiting);
            } else if let Recipient::Peer(to, id) = waiting.recipient
                && !self.has_space_for_replies(to.node)
            {
                self.respond(to, id, None);
            } else if let Err(Recipient::Peer(to, id)) =
                self.run_or_enqueue(keyspace, waiting, now())
            {
                self.respond(to, id, None);
            }
        }
    }

    /// Removes requests from the queue without executing them.
    pub(super) fn end_waiting(&self, keyspace: &Keyspace, is_ended: impl Fn(&Waiting) -> bool) {
        let ended = keyspace.locks().remove_if(is_ended);
        for Waiting { recipient, .. } in ended {
            self.deliver(recipient, conflict());
            self.wake();
        }
    }

    /// Fails if the request is refused.
    #[inline]
    fn run_or_enqueue(
        &self,
        keyspace: &Keyspace,
        mut request: Waiting,
        now: Micros,
    ) -> Result<(), Recipient> {
        let version_before = keyspace.cache().last_version();
        let refusal = if let Work::Step(step) = &request.work {
            let shared = Rc::new(Cell::new(Some(request.recipient)));
            match self.execute_step(keyspace, step, &shared) {
                Ok(reply) => {
                    self.deliver(Recipient::Shared(shared), reply);
                    return Ok(());
                }
                Err(refusal) => {
                    request.recipient = shared.take().expect("a refused step sends no reply");
                    refusal
                }
            }
        } else {
            match self.execute_work(keyspace, request.shard, &request.work, now) {
                Ok(executed) => {
                    self.hold(request.shard, executed, request.recipient);
                    return Ok(());
                }
                Err(refusal) => refusal,
            }
        };
        assert!(
            keyspace.cache().last_version() == version_before,
            "a request that is refused or queued has written nothing"
        );
        let Refusal::Locked(key) = refusal else { return Err(request.recipient) };
        Probe::LockedKeyAwaited.reach();
        if request.keys.is_empty() {
            request.work.for_each_key(|key| request.keys.push(KeyId::of(key)));
        }
        request.keys.push(key);
        keyspace.locks().enqueue(request);
        Ok(())
    }
}

#[inline]
pub(super) fn check_unlocked<'k>(
    keyspace: &Keyspace,
    keys: impl IntoIterator<Item = &'k [u8]>,
) -> Result<(), Refusal> {
    let locks = keyspace.locks();
    if locks.is_empty() {
        return Ok(());
    }
    let locked = keys.into_iter().map(KeyId::of).find(|key| locks.blocks_id(*key));
    locked.map_or(Ok(()), |key| Err(Refusal::Locked(key)))
}

/// Returns the part of a wait for a lock that does not count against the request timeout. The holder may be a
/// large transaction.
pub(super) fn lock_allowance_us(waited_us: u64) -> u64 {
    waited_us * 4 / 5
}
