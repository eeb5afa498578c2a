//! The attempts of one request for a primary; see `router::retry`.
//!
//! **Invariant.** A write is sent again only after a refusal. If it may have been executed and no
//! reply arrives, the client is told that the outcome is unknown.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::dispatch::{Dispatcher, dropped};
use super::forward::{Forwarded, PrimaryRoute};
use super::replies::unanswered;
use super::waiting::NotExecuted;
use super::work::Work;
use crate::command::OwnedInvocation;
use crate::context::{Deadline, Outlook, Timeouts, now};
use crate::pipeline::{Permit, PipelineOrder};
use crate::router::retry::{self, Next, ShardCall};

/// Pause between two attempts. In its first `RECENT_US`, a large request pauses longer, so that it
/// does not crowd out small and older ones.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(5);
const RECENT_US: u64 = 400_000;

/// Work for one shard, and how to get it to the primary.
pub(super) struct ShardWork {
    pub(super) shard: ShardId,
    pub(super) work: Work,
    /// Executing the work twice does no harm.
    pub(super) is_repeatable: bool,
    /// The hash slot for a `MOVED` reply in redirect mode. Without one, the work is forwarded.
    pub(super) slot: Option<u16>,
}

pub(super) struct PrimaryCall {
    dispatcher: Rc<Dispatcher>,
    request: ShardWork,
    order: PipelineOrder,
    permit: Option<Permit>,
    started_us: u64,
    /// The latest attempt ended while a lock still blocked it.
    was_locked: bool,
}

impl ShardWork {
    /// Returns a call of a command over all keys of a shard. `FLUSHDB` is repeated only after its
    /// primary was replaced, so the first attempt cannot take effect later.
    pub(super) fn on_all_keys(shard: ShardId, command: OwnedInvocation) -> ShardWork {
        ShardWork { shard, work: Work::Command(command), is_repeatable: true, slot: None }
    }
}

impl PrimaryCall {
    pub(super) fn new(
        dispatcher: Rc<Dispatcher>,
        request: ShardWork,
        order: PipelineOrder,
        permit: Option<Permit>,
    ) -> PrimaryCall {
        if let Work::Command(command) = &request.work {
            let command = command.borrowed();
            assert!(
                !request.is_repeatable || !command.is_write() || command.over_all_keys().is_some(),
                "no write but a flush is repeated after an unknown outcome"
            );
        }
        let started_us = now().0;
        PrimaryCall { dispatcher, request, order, permit, started_us, was_locked: false }
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn would store `self` twice in its future, as argument and as local"
    )]
    pub(super) fn run(mut self, deadline: Deadline) -> impl Future<Output = Reply> {
        async move { retry::run(&mut self, &deadline).await }
    }

    /// Decides what follows the result of an attempt that was routed by the map with this epoch.
    fn settle(&mut self, result: Forwarded, map_epoch: u64) -> Next {
        self.was_locked = matches!(result, Forwarded::Locked);
        let Forwarded::Reply(reply) = result else { return Next::RetryAfterPause };
        self.record_write(map_epoch);
        Next::Reply(reply)
    }

    fn record_write(&self, map_epoch: u64) {
        if !self.request.is_repeatable {
            self.dispatcher.host.record_write(&self.order, self.request.shard, map_epoch);
        }
    }
}

impl ShardCall for PrimaryCall {
    type Target = PrimaryRoute;

    fn timeouts(&self) -> &Timeouts {
        self.dispatcher.host.context.timeouts()
    }

    fn outlook(&self) -> Outlook {
        let quorum_heard_us = self.dispatcher.host.quorum_heard_us();
        Outlook { has_client: self.order.is_connected(), quorum_heard_us }
    }

    async fn try_local(&mut self, deadline: &Deadline) -> Option<Next> {
        let Dispatcher { host, executor, .. } = &*self.dispatcher;
        let ShardWork { shard, ref work, .. } = self.request;
        if host.context.is_closing() {
            return Some(Next::Reply(unanswered(false)));
        }
        let Some(keyspace) = host.keyspace(shard.keyspace) else {
            return Some(Next::Reply(dropped()));
        };
        let map_epoch = host.map_epoch.get();
        let result = executor.execute_work(&keyspace, shard, work, now());
        drop(keyspace);
        match result {
            Ok(executed) => {
                self.record_write(map_epoch);
                self.permit = None;
                let execution = self.dispatcher.reply_when_committed(shard, executed);
                Some(Next::Reply(execution.reply().await))
            }
            Err(NotExecuted::Locked(_)) => {
                let result = executor.submit_locally(shard, work.clone()).await;
                Some(self.settle(result, map_epoch))
            }
            Err(NotExecuted::MustWait) => {
                let turn = host.context.long_work().wait();
                self.timeouts().wait(*deadline, || self.outlook(), turn).await;
                Some(Next::RetryAtOnce)
            }
            Err(NotExecuted::Unavailable) => None,
        }
    }

    fn route(&mut self) -> Result<PrimaryRoute, Next> {
        self.was_locked = false;
        if let Some(moved) = self.dispatcher.moved(&self.request, &self.order) {
            return Err(Next::Reply(moved));
        }
        self.dispatcher.host.route(self.request.shard, now()).ok_or(Next::RetryAfterPause)
    }

    async fn forward(&mut self, to: PrimaryRoute, deadline: &Deadline) -> Next {
        let Dispatcher { host, remote, .. } = &*self.dispatcher;
        let (work, map_epoch) = (&self.request.work, host.map_epoch.get());
        let Some(response) = remote.send(to, &work.encode(), work.is_write(), *deadline) else {
            return Next::RetryAfterPause;
        };
        match response.await {
            Ok(result) => self.settle(result, map_epoch),
            Err(_) if self.request.is_repeatable => Next::RetryAfterPause,
            Err(_) => Next::Reply(unanswered(true)),
        }
    }

    async fn pause(&mut self) {
        let is_recent = now().0 < self.started_us + RECENT_US;
        let size_mib = if is_recent { self.request.work.size() >> 20 } else { 0 };
        runtime::sleep(RETRY_PAUSE * (1 + 2 * size_mib as u32)).await;
    }

    fn timeout_error(&self) -> Reply {
        match self.was_locked {
            true => {
                ErrorKind::TryAgain.reply("a transaction has locked the key; nothing was changed")
            }
            false => unanswered(false),
        }
    }
}
