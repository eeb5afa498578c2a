//! Runs a blocking pop or read on its client's node, as a series of attempts that do not block.
//!
//! The leader or primary of a key reports its new elements. A waiting client also looks at its keys
//! periodically, so a lost report costs only time.
//!
//! **Invariant.** A pop that has started is awaited and its result is returned, whatever the timeout. None
//! starts once the waiter is ended.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;
use futures_util::FutureExt;

use crate::command::{BlockingPop, OwnedInvocation, Wanted};
use crate::context::now;
use crate::pipeline::PipelineOrder;
use crate::pubsub::{Place, Waiter};
use crate::server::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `Err` holds the reply to the command.
type Step<T = ()> = Result<T, Reply>;

struct Blocked<'a> {
    node: &'a Rc<Node>,
    keyspace: u8,
    pop: &'a BlockingPop,
    order: &'a PipelineOrder,
    waiter: &'a Rc<Waiter>,
    refusal: &'a dyn Fn() -> Option<Reply>,
    deadline_us: u64,
}

impl Node {
    /// Returns the reply to a blocking pop. The connection must have no other command in flight. `refusal`
    /// returns the reply if the client may no longer pop.
    pub async fn pop_blocking(
        self: &Rc<Node>,
        keyspace: u8,
        pop: &BlockingPop,
        order: &PipelineOrder,
        waiter: &Rc<Waiter>,
        refusal: &dyn Fn() -> Option<Reply>,
    ) -> Reply {
        let deadline_us = pop.timeout.map_or(u64::MAX, |it| now().0 + it.as_micros() as u64);
        let blocked = Blocked { node: self, keyspace, pop, order, waiter, refusal, deadline_us };
        match self.collections_refusal() {
            Some(refusal) => refusal.into(),
            None => blocked.run().await.err().unwrap_or(Reply::NullArray),
        }
    }
}

impl Blocked<'_> {
    async fn run(&self) -> Step {
        let command = self.with_ids().await?;
        if self.pop.starts_with_all_keys() {
            self.try_pop(&command).await?;
        } else {
            for key in &self.pop.keys {
                self.try_pop(&self.pop.for_key(key)).await?;
            }
        }
        self.waiter.targets.get_or_init(|| (self.keyspace, self.pop.targets.clone()));
        let (broker, woken) = (&self.node.broker, &self.waiter.woken);
        let place = broker
            .enqueue(self.waiter, self.keyspace, &self.pop.keys, &self.pop.wanted)
            .map_err(Reply::Error)?;
        self.within(POLL_INTERVAL, runtime::either(broker.wait_for_peers(), woken.notified()))
            .await?;
        loop {
            match self.pop.wanted {
                Wanted::Entry => self
                    .read(&command)
                    .await?
                    .filter(|it| matches!(it, Reply::Array(_)))
                    .map_or(Ok(()), |it| Err((self.refusal)().unwrap_or(it)))?,
                _ => self.try_keys(&place).await?,
            }
            if woken.notified().now_or_never().is_none() {
                self.waiter.is_trying.set(false);
                self.within(POLL_INTERVAL, woken.notified()).await?;
            }
        }
    }

    /// Fixes the meaning of `$`, so that no entry between two attempts is missed.
    async fn with_ids(&self) -> Step<OwnedInvocation> {
        let (command, mut arguments) = (&self.pop.command, self.pop.command.arguments().to_vec());
        for (at, query) in self.pop.open_ids().filter(|_| self.pop.wanted == Wanted::Entry) {
            arguments[at] = match self.execute(&query, self.order).await {
                Reply::Bulk(id) => id,
                // The first attempt finds this error, or one that precedes it.
                error if error.error_kind() == Some(ErrorKind::WrongType) => "0".into(),
                // The keys may be in several hash slots, which is the error to report.
                error if error.error_kind() == Some(ErrorKind::Moved) => {
                    return self.try_pop(command).await.and(Err(error));
                }
                error => return Err(error),
            };
        }
        Ok(command.borrowed().with_arguments(OwnedCommand { arguments }))
    }

    /// Reads before it pops, so that no write is left retrying while a shard has no leader.
    async fn try_keys(&self, place: &Place<'_>) -> Step {
        self.check()?;
        let is_passing = |it: &Reply| {
            it.error_kind()
                .is_some_and(|it| it.is_transient() && it.outcome() == Outcome::NotApplied)
        };
        for key in self.pop.keys.iter().filter(|key| place.is_first(self.keyspace, key)) {
            let (probe, is_ready) = self.pop.probe(key);
            if self.read(&probe).await? == Some(is_ready) {
                self.try_pop(&self.pop.for_key(key))
                    .await
                    .or_else(|it| if is_passing(&it) { Ok(()) } else { Err(it) })?;
            }
        }
        Ok(())
    }

    /// Ends the command only for an error that lasts.
    async fn read(&self, command: &OwnedInvocation) -> Step<Option<Reply>> {
        let order = PipelineOrder::default();
        match self
            .within(self.node.context.config().request_timeout, self.execute(command, &order))
            .await?
        {
            // As in Redis, a reader waits until its key is a stream again.
            Some(error)
                if self.pop.wanted == Wanted::Entry
                    && error.error_kind() == Some(ErrorKind::WrongType) =>
            {
                Ok(None)
            }
            Some(error) if error.error_kind().is_some_and(|it| !it.is_transient()) => Err(error),
            reply => Ok(reply),
        }
    }

    async fn try_pop(&self, command: &OwnedInvocation) -> Step {
        self.check()?;
        match self.execute(command, self.order).await {
            Reply::Null | Reply::NullArray => Ok(()),
            reply => Err(reply),
        }
    }

    /// Waits for something that can be cancelled.
    async fn within<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Step<Option<T>> {
        self.check()?;
        match self.deadline_us.saturating_sub(now().0) {
            0 => Err(Reply::NullArray),
            left_us => {
                Ok(runtime::timeout(limit.min(Duration::from_micros(left_us)), future).await.ok())
            }
        }
    }

    fn check(&self) -> Step {
        let end =
            self.waiter.end.take().filter(|_| !PlantedBug::DisconnectedClientPops.is_planted());
        end.or_else(self.refusal).map_or(Ok(()), Err)
    }

    async fn execute(&self, command: &OwnedInvocation, order: &PipelineOrder) -> Reply {
        self.node.invoke(self.keyspace, &command.borrowed(), order).reply().await
    }
}
