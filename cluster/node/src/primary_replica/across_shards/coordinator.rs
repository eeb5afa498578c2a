//! Runs the attempts at a transaction, and tells their participants the outcome.
//!
//! **Invariant.** A participant hears from the coordinator every few ticks until it has answered `Finish`, so
//! a slow transaction or a lost message deletes no keys.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;
use futures_util::future::{Either, OptionFuture, join_all};

use super::attempt::{Attempt, Progress};
use super::participant::MARKED_TICKS_MAX;
use super::step::{Action, Step};
use crate::api::TransactionStatus;
use crate::command::transaction::{Destination, Effects};
use crate::context::now;
use crate::diagnostics::counters::count;
use crate::encoding::transaction::TransactionId;
use crate::pipeline::Caller;
use crate::primary_replica::PrimaryReplica;
use crate::primary_replica::dispatch::{RETRY_PAUSE, TIMEOUT_GROUP, dropped};
use crate::primary_replica::forward::{Forwarded, Route};
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::primary::unanswered;
use crate::primary_replica::work::Work;
use crate::protocol_events::stall_at;
use crate::router::coordination::{
    Conditional, Coordinator, Counters, Failure, Queues, ReadSet, out_of_time,
};

const RENEWAL_TICKS: u32 = 4;
/// A shutdown waits this long for the running attempts.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Coordination {
    queues: Queues,
    running: RefCell<BTreeMap<TransactionId, Rc<Running>>>,
    is_stopping: Cell<bool>,
    /// The total time for which nodes have been computing. It does not count against timeouts.
    pub(super) busy_us: Cell<u64>,
    pub(super) counters: Counters,
    /// The transactions whose keys this node has deleted as a participant.
    pub(super) in_doubt_count: Cell<u64>,
}

/// An attempt whose participants may hold locks.
#[derive(Default)]
pub(super) struct Running {
    id: TransactionId,
    routes: RefCell<BTreeMap<ReplicaId, Route>>,
    is_committed: Cell<Option<bool>>,
    tick_count: Cell<u32>,
}

impl Coordination {
    pub(crate) fn excuse(&self, duration_us: u64) {
        self.busy_us.update(|it| it + duration_us);
    }

    pub(super) fn check_not_stopping(&self) -> Result<(), RequestError> {
        let error = || ErrorKind::TryAgain.error("the node is shutting down; nothing was changed");
        if self.is_stopping.get() { Err(error()) } else { Ok(()) }
    }
}

impl Running {
    pub(super) fn id(&self) -> TransactionId {
        self.id
    }

    /// Returns whether the participant is new.
    pub(super) fn add(&self, route: Route) -> bool {
        assert!(self.is_committed.get().is_none(), "no participant joins after the outcome");
        self.routes.borrow_mut().insert(route.primary.node, route).is_none()
    }

    pub(super) fn routes(&self) -> Vec<Route> {
        self.routes.borrow().values().copied().collect()
    }

    pub(super) fn retain(&self, is_kept: impl Fn(ReplicaId) -> bool) {
        self.routes.borrow_mut().retain(|node, _| is_kept(*node));
    }

    fn latest_step(&self) -> Rc<Step> {
        Rc::new(Step {
            id: self.id,
            action: Some(self.is_committed.get().map_or(Action::Renew(()), Action::Finish)),
        })
    }
}

impl Coordinator for PrimaryReplica {
    type Keyspace = KeyspaceId;

    fn id_of(keyspace: KeyspaceId) -> KeyspaceId {
        keyspace
    }

    fn queues(&self) -> &Queues {
        &self.coordination.queues
    }

    fn request_timeout(&self) -> Duration {
        self.context.config().request_timeout
    }

    async fn run_members(
        self: &Rc<Self>,
        id: KeyspaceId,
        request: &Conditional,
        caller: &Caller,
        member_count: usize,
    ) -> Result<(Reply, ReadSet), Reply> {
        let timeout_us = self.deadline_from(caller.timeout_start_us(TIMEOUT_GROUP, now().0));
        let mut progress = Progress {
            keys: request.keys(),
            timeout_us,
            busy_us: self.coordination.busy_us.get(),
            ..Progress::default()
        };
        let (Coordination { counters, .. }, mut waits) = (&self.coordination, false);
        while now().0 < progress.deadline_us(self) {
            self.coordination.check_not_stopping()?;
            let keyspace = self.keyspace(id).ok_or_else(dropped)?;
            let running = Rc::new(Running { id: runtime::random_u64(), ..Running::default() });
            self.coordination.running.borrow_mut().insert(running.id, Rc::clone(&running));
            let mut attempt = Attempt::new(self, &keyspace, &running, &mut progress);
            let failure =
                match Box::pin(self.try_transaction(&keyspace, request, &mut attempt, waits)).await
                {
                    Ok((reply, has_writes)) => {
                        if !Rc::clone(self).finish(Rc::clone(&running), true).await {
                            return Err(unanswered(true));
                        }
                        counters
                            .commits
                            .update(|it| it + u64::from(has_writes) * member_count as u64);
                        return Ok((reply, attempt.into_read_set()));
                    }
                    Err(failure) => failure,
                };
            drop(attempt);
            drop(runtime::spawn(Rc::clone(self).finish(running, false)));
            match failure {
                Failure::Error(error) => return Err(error),
                Failure::Conflict if progress.lacks_primary.get() => (),
                Failure::Conflict => count(&counters.conflicts),
            }
            if std::mem::replace(&mut waits, true) {
                runtime::sleep(RETRY_PAUSE).await;
            }
        }
        caller.order.record_timeout(TIMEOUT_GROUP, now().0);
        Err(if progress.lacks_primary.get() { unanswered(false) } else { out_of_time() })
    }
}

impl PrimaryReplica {
    /// Prepares nothing more, and delivers the outcomes, so that a shutdown leaves no keys in doubt.
    pub(crate) async fn stop_transactions(&self) {
        self.coordination.is_stopping.set(true);
        let deadline_us = now().0 + STOP_TIMEOUT.as_micros() as u64;
        let is_awaited =
            |it: &Rc<Running>| it.routes().iter().any(|it| self.is_reachable(it.primary, now()));
        while self.coordination.running.borrow().values().any(is_awaited) && now().0 < deadline_us {
            runtime::sleep(RETRY_PAUSE).await;
        }
    }

    pub(crate) fn report_transactions(&self, status: &mut TransactionStatus) {
        self.coordination.counters.add_to(status);
        status.in_doubt = self.coordination.in_doubt_count.get();
        self.keyspaces.borrow().values().for_each(|it| it.participations().add_to(status));
    }

    /// Counts a tick.
    pub(in crate::primary_replica) fn renew_attempts(&self) {
        let all = Vec::from_iter(self.coordination.running.borrow().values().cloned());
        for running in all {
            running.tick_count.update(|it| it + 1);
            if running.is_committed.get().is_some() && MARKED_TICKS_MAX < running.tick_count.get() {
                self.coordination.running.borrow_mut().remove(&running.id);
            } else if running.tick_count.get().is_multiple_of(RENEWAL_TICKS) {
                let step = running.latest_step();
                running
                    .routes()
                    .into_iter()
                    .for_each(|route| drop(self.send_step(route, &step, false, 0)));
            }
        }
    }

    /// Like `route`, but also for this node.
    pub(super) fn participant_of(&self, shard: ShardId) -> Option<Route> {
        let own = self
            .core
            .borrow()
            .primary_of(shard)
            .filter(|it| it.node == self.me.node)
            .map(|it| it.epoch);
        own.map(|epoch| Route { shard, epoch, primary: self.me })
            .or_else(|| self.route(shard, self.round_time()))
    }

    /// Sends a step at once. Its result is `None` if it may have been executed. Unless it `is_long`, it is given
    /// up as early as a read.
    pub(super) fn send_step(
        &self,
        route: Route,
        step: &Rc<Step>,
        is_long: bool,
        deadline_us: u64,
    ) -> impl Future<Output = Option<Forwarded>> + use<> {
        let work = Work::Step(Rc::clone(step));
        if route.primary == self.me {
            let result = self.submit_locally(route.shard, work);
            return Either::Left(async { Some(result.await) });
        }
        let result = OptionFuture::from(self.forward(route, &work.encode(), is_long, deadline_us));
        Either::Right(async { result.await.map_or(Some(Forwarded::Refused), Result::ok) })
    }

    /// Returns the reply, and whether there are writes to commit.
    async fn try_transaction(
        &self,
        keyspace: &Keyspace,
        request: &Conditional,
        attempt: &mut Attempt<'_>,
        waits: bool,
    ) -> Result<(Reply, bool), Failure> {
        attempt.begin(waits).await?;
        let destination =
            Destination::Memory { budget: keyspace.cache().store().memory_bytes_max() };
        let evaluated =
            request.evaluate(attempt, (&self.context, self.groups.feed()), destination).await?;
        let (reply, effects) = evaluated.unwrap_or((Reply::NullArray, Effects::default()));
        stall_at(Probe::KeysLocked).await;
        let has_writes = attempt.prepare(effects).await?;
        if has_writes {
            stall_at(Probe::KeysMarked).await;
        }
        Ok((reply, has_writes))
    }

    /// Returns whether every participant has confirmed the outcome.
    async fn finish(self: Rc<Self>, running: Rc<Running>, is_committed: bool) -> bool {
        let earlier = running.is_committed.replace(Some(is_committed));
        assert!(earlier.is_none(), "an attempt has one outcome");
        assert!(
            self.coordination.running.borrow().contains_key(&running.id),
            "an attempt is renewed until it has an outcome"
        );
        let step = running.latest_step();
        let calls = running.routes().into_iter().map(async |route| {
            if is_committed {
                stall_at(Probe::CommitSent).await;
            }
            let reply = self.send_outcome(&running, route, &step).await?;
            running.retain(|node| node != route.primary.node);
            matches!(reply, Forwarded::Reply(reply) if !reply.is_error()).then_some(())
        });
        let is_confirmed = !join_all(calls).await.contains(&None);
        if running.routes.borrow().is_empty() {
            self.coordination.running.borrow_mut().remove(&running.id);
        }
        is_confirmed
    }

    /// Returns `None` if there is no answer in time.
    async fn send_outcome(
        &self,
        running: &Running,
        route: Route,
        step: &Rc<Step>,
    ) -> Option<Forwarded> {
        for _ in 0..=self.request_timeout().div_duration_f32(RETRY_PAUSE) as u32 {
            // The reply to a copy from `renew_attempts` is not read.
            running.tick_count.set(0);
            let result = self.send_step(route, step, true, self.deadline_from(now().0));
            let result = match route.primary == self.me {
                // It waits for as long as this node lacks a lease.
                true => runtime::timeout(3 * self.request_timeout(), result).await.ok()?,
                false => result.await,
            };
            match result? {
                Forwarded::Refused => runtime::sleep(RETRY_PAUSE).await,
                answer => return Some(answer),
            }
        }
        None
    }
}
