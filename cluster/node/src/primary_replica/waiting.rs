//! Executes a request on this node, or queues it while one of its keys is locked.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::consensus::Micros;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use tokio::sync::oneshot;

use super::forward::Forwarded;
use super::keyspace::Keyspace;
use super::locks::{KeyId, Waiting};
use super::primary::Executor;
use super::receipts::Origin;
use super::uncommitted::Recipient;
use super::work::Work;
use crate::context::now;

/// Below the timeout of a forwarded read.
const WAIT_US_MAX: u64 = 500_000;

/// Why a request was not executed.
pub(super) enum NotExecuted {
    /// This node cannot serve it now.
    Unavailable,
    /// It is long, and must wait for its turn; see `long_work`.
    MustWait,
    Locked(KeyId),
}

/// A request that was neither executed nor queued.
struct Refused {
    reason: NotExecuted,
    recipient: Recipient,
}

impl Executor {
    /// Fails if the request is refused. If it waits for a lock for too long, its reply is `conflict`.
    #[inline]
    pub(super) fn submit(
        &self,
        keyspace: &Keyspace,
        shard: ShardId,
        work: Work,
        origin: Option<Origin>,
        recipient: Recipient,
        now: Micros,
    ) -> Result<(), NotExecuted> {
        let until_us =
            now.0 + WAIT_US_MAX.min(self.host.context.timeouts().request_timeout_us() / 6);
        let request = Waiting { shard, work, origin, recipient, keys: Vec::new(), until_us };
        self.run_or_enqueue(keyspace, request, now).map_err(|refused| refused.reason)
    }

    /// Like `submit`, for a client or a coordinator on this node.
    pub(super) fn submit_locally(
        &self,
        shard: ShardId,
        work: Work,
        origin: Option<Origin>,
    ) -> impl Future<Output = Forwarded> + use<> {
        let (sender, receiver) = oneshot::channel();
        if let Some(keyspace) = self.host.keyspace(shard.keyspace) {
            // A refusal drops the sender.
            let _refused =
                self.submit(&keyspace, shard, work, origin, Recipient::Client(sender), now());
        }
        async { receiver.await.map_or(Forwarded::Refused, Forwarded::of) }
    }

    /// Executes the requests whose keys have become free.
    pub(super) fn resume_waiting(&self, keyspace: &Keyspace) {
        let queue = keyspace.locks().take_queue();
        let replies = &self.host.replies;
        for waiting in queue {
            if waiting.keys.iter().any(|key| keyspace.locks().blocks_id(*key)) {
                keyspace.locks().enqueue(waiting);
                continue;
            }
            let refused = match waiting.recipient {
                Recipient::Peer(to, _) if !replies.has_space(replies.next_hop(to.node)) => {
                    Some(waiting.recipient)
                }
                _ => self.run_or_enqueue(keyspace, waiting, now()).err().map(|it| it.recipient),
            };
            if let Some(Recipient::Peer(to, id)) = refused {
                replies.refuse(to, id);
            }
        }
    }

    /// Fails if the request is refused.
    #[inline]
    fn run_or_enqueue(
        &self,
        keyspace: &Keyspace,
        mut request: Waiting,
        now: Micros,
    ) -> Result<(), Refused> {
        let version_before = keyspace.cache().last_version();
        if request.keys.is_empty() {
            request.keys = keys_of_unlisted_writes(keyspace, request.shard, &request.work);
            if !request.keys.is_empty() {
                keyspace.locks().enqueue(request);
                return Ok(());
            }
        }

        let refusal = if let Work::Step(step) = &request.work {
            let shared = Rc::new(Cell::new(Some(request.recipient)));
            match self.participant.execute_step(keyspace, step, &shared) {
                Ok(reply) => {
                    self.host.replies.deliver(Recipient::Shared(shared), reply);
                    return Ok(());
                }
                Err(refusal) => {
                    request.recipient = shared.take().expect("a refused step sends no reply");
                    refusal
                }
            }
        } else {
            let origin = request.origin.as_ref();
            match self.execute_work(keyspace, request.shard, &request.work, origin, now) {
                Ok(executed) => {
                    self.host.replies.hold(request.shard, executed, request.recipient);
                    return Ok(());
                }
                Err(refusal) => refusal,
            }
        };

        assert!(
            keyspace.cache().last_version() == version_before,
            "a request that is refused or queued has written nothing"
        );
        let NotExecuted::Locked(key) = refusal else {
            return Err(Refused { reason: refusal, recipient: request.recipient });
        };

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
) -> Result<(), NotExecuted> {
    let locks = keyspace.locks();
    if locks.is_empty() {
        return Ok(());
    }
    let locked = keys.into_iter().map(KeyId::of).find(|key| locks.blocks_id(*key));
    locked.map_or(Ok(()), |key| Err(NotExecuted::Locked(key)))
}

/// Returns the keys that a read over all keys must wait for: one of each prepared transaction that writes
/// to this shard. In another shard, a client may have seen its writes or changed what it has read. Later
/// transactions are not awaited.
#[inline]
pub(super) fn keys_of_unlisted_writes(
    keyspace: &Keyspace,
    shard: ShardId,
    work: &Work,
) -> Vec<KeyId> {
    let Work::Command(command) = work else { return Vec::new() };
    let command = command.borrowed();
    if keyspace.locks().is_empty() || command.is_write() || command.over_all_keys().is_none() {
        return Vec::new();
    }
    let mut keys = Vec::from_iter(keyspace.intents().first_keys(shard.shard));
    keys.extend(keyspace.participations().first_keys(shard.shard));
    keys.retain(|key| {
        keyspace.locks().holder(*key).is_some() && !PlantedBug::ListingPassesPrepared.is_planted()
    });
    keys
}
