//! Runs the attempts at a transaction, and tells their participants the outcome.
//!
//! **Invariant.** A participant hears from the coordinator every few ticks until it has the outcome, so it does
//! not give up a slow transaction.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;
use futures_util::future::{Either, OptionFuture, join_all};

use super::attempt::{DRAIN_TIME_MAX, LockingAttempt, Progress};
use super::resolution::Written;
use super::step::{Action, ParticipantStep};
use crate::api::TransactionStatus;
use crate::command::transaction::{Destination, Effects};
use crate::context::{Deadline, NodeContext, Outlook, now};
use crate::diagnostics::counters::count;
use crate::encoding::transaction::{TransactionId, new_id};
use crate::primary_replica::call::{RETRY_PAUSE, ShardCalls, dropped};
use crate::primary_replica::forward::{Forwarded, PrimaryRoute, RemotePrimaries, RequestKind};
use crate::primary_replica::host::Host;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::primary::Executor;
use crate::primary_replica::work::Work;
use crate::protocol_events::stall_at;
use crate::request::coordination::{
    Conditional, Coordinator, Counters, Failure, Queues, ReadSet, Submission,
};
use crate::request::pipeline::{Caller, PipelineOrder};
use crate::task::step::conflict;

/// An outcome is repeated for this many ticks.
const OUTCOME_TICKS_MAX: u32 = 300;
const RENEWAL_TICKS: u32 = 4;
/// A shutdown waits this long for the running attempts.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Coordinates the transactions of this node's clients.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct CacheCoordinator {
    pub(super) host: Rc<Host>,
    pub(super) executor: Rc<Executor>,
    remote: Rc<RemotePrimaries>,
    pub(super) calls: Rc<ShardCalls>,
    queues: Queues,
    running: RefCell<BTreeMap<TransactionId, Rc<Running>>>,
    is_stopping: Cell<bool>,
    pub(super) counters: Counters,
}

/// An attempt whose participants may hold locks.
#[derive(Default)]
pub(super) struct Running {
    id: TransactionId,
    routes: RefCell<BTreeMap<ReplicaId, PrimaryRoute>>,
    is_aborted: Cell<bool>,
    tick_count: Cell<u32>,
}

impl Running {
    pub(super) fn id(&self) -> TransactionId {
        self.id
    }

    /// Returns whether the participant is new.
    pub(super) fn add(&self, route: PrimaryRoute) -> bool {
        assert!(!self.is_aborted.get(), "no participant joins after the outcome");
        self.routes.borrow_mut().insert(route.primary.node, route).is_none()
    }

    pub(super) fn routes(&self) -> Vec<PrimaryRoute> {
        self.routes.borrow().values().copied().collect()
    }

    pub(super) fn retain(&self, is_kept: impl Fn(ReplicaId) -> bool) {
        self.routes.borrow_mut().retain(|node, _| is_kept(*node));
    }

    fn latest_step(&self) -> Rc<ParticipantStep> {
        Rc::new(ParticipantStep {
            id: self.id,
            action: Some(if self.is_aborted.get() {
                Action::Finish(false)
            } else {
                Action::Renew(())
            }),
        })
    }
}

impl Coordinator for CacheCoordinator {
    type Keyspace = KeyspaceId;

    fn id_of(keyspace: KeyspaceId) -> KeyspaceId {
        keyspace
    }

    fn queues(&self) -> &Queues {
        &self.queues
    }

    fn context(&self) -> &NodeContext {
        &self.host.context
    }

    async fn commit(
        self: &Rc<Self>,
        id: KeyspaceId,
        submission: Submission<'_>,
    ) -> Result<(Reply, ReadSet), Reply> {
        let Submission { request, caller, deadline, commit_count } = submission;
        let mut progress =
            Progress { keys: request.keys(), caller, deadline, lacks_primary: Cell::new(true) };
        let mut waits = false;

        while !progress.has_timed_out(&self.host) {
            self.check_not_stopping()?;
            let keyspace = self.host.keyspace(id).ok_or_else(dropped)?;
            let running = self.begin_attempt(caller);
            let mut attempt = LockingAttempt::new(self, &keyspace, &running, &mut progress);
            let result =
                Box::pin(self.try_transaction(&keyspace, request, &mut attempt, waits)).await;
            let failure = match result {
                Ok((reply, written)) => {
                    if Box::pin(self.try_commit(&running, written.as_ref(), &caller.order)).await? {
                        let count = if written.is_none() { 0 } else { commit_count };
                        self.counters.commits.update(|total| total + count);
                        return Ok((reply, attempt.into_read_set()));
                    }
                    drop(attempt);
                    progress.fail(true)
                }
                Err(failure) => {
                    drop(attempt);
                    failure
                }
            };

            drop(runtime::spawn(Rc::clone(self).abort(running)));
            match failure {
                Failure::Error(error) => return Err(error),
                Failure::Conflict if progress.lacks_primary.get() => (),
                Failure::Conflict => count(&self.counters.conflicts),
            }
            if caller.order.is_tentative() {
                return Err(conflict());
            } else if std::mem::replace(&mut waits, true) {
                runtime::sleep(RETRY_PAUSE).await;
            }
        }
        Err(progress.timeout_error())
    }
}

impl CacheCoordinator {
    pub(in crate::primary_replica) fn new(
        executor: &Rc<Executor>,
        remote: &Rc<RemotePrimaries>,
        calls: &Rc<ShardCalls>,
    ) -> Rc<CacheCoordinator> {
        Rc::new(CacheCoordinator {
            host: Rc::clone(&executor.host),
            executor: Rc::clone(executor),
            remote: Rc::clone(remote),
            calls: Rc::clone(calls),
            queues: Queues::default(),
            running: RefCell::default(),
            is_stopping: Cell::default(),
            counters: Counters::default(),
        })
    }

    /// Runs `work` while all requests for the keys of a keyspace wait, and repeats it if a primary has changed. The
    /// future must not be dropped, because the keys would stay locked.
    pub(in crate::primary_replica) async fn with_all_keys_locked(
        self: &Rc<Self>,
        id: KeyspaceId,
        caller: &Caller,
        work: impl AsyncFn(TransactionId) -> Reply,
    ) -> Result<Reply, Reply> {
        let deadline = caller.deadline(&self.host.context);
        let mut progress =
            Progress { keys: BTreeSet::new(), caller, deadline, lacks_primary: Cell::new(true) };
        let _turn = self.queues.turn_at_all_keys(id).await;

        while !progress.has_timed_out(&self.host) {
            self.check_not_stopping()?;
            let keyspace = self.host.keyspace(id).ok_or_else(dropped)?;
            let running = self.begin_attempt(caller);
            let result = LockingAttempt::new(self, &keyspace, &running, &mut progress)
                .with_all_keys_locked(work(running.id))
                .await;
            drop(runtime::spawn(Rc::clone(self).abort(running)));

            match result {
                Ok(Some(reply)) => return Ok(reply),
                Err(Failure::Error(error)) => return Err(error),
                Err(Failure::Conflict) => runtime::sleep(RETRY_PAUSE).await,
                // An intent may stay for long. Other requests get their turn meanwhile.
                Ok(None) => {
                    progress.lacks_primary.set(false);
                    runtime::sleep(DRAIN_TIME_MAX).await;
                }
            }
        }
        Err(progress.timeout_error())
    }

    fn begin_attempt(&self, caller: &Caller) -> Rc<Running> {
        let running = Rc::new(Running { id: new_id(caller.order.pause()), ..Running::default() });
        self.running.borrow_mut().insert(running.id, Rc::clone(&running));
        running
    }

    pub(super) fn check_not_stopping(&self) -> Result<(), RequestError> {
        let error = || ErrorKind::TryAgain.error("the node is shutting down; nothing was changed");
        if self.is_stopping.get() { Err(error()) } else { Ok(()) }
    }

    /// Prepares nothing more, and delivers the outcomes, so that a shutdown leaves no keys in doubt.
    pub(crate) async fn stop(&self) {
        self.is_stopping.set(true);
        let deadline_us = now().0 + STOP_TIMEOUT.as_micros() as u64;
        let is_awaited = |it: &Rc<Running>| {
            it.routes().iter().any(|it| self.host.is_reachable(it.primary, now()))
        };
        while self.running.borrow().values().any(is_awaited) && now().0 < deadline_us {
            runtime::sleep(RETRY_PAUSE).await;
        }
    }

    pub(crate) fn report(&self, status: &mut TransactionStatus) {
        self.counters.add_to(status);
        self.executor.participant.report(status);
    }

    /// Tells the participants of each attempt that it is still running, or repeats its outcome. Must be
    /// called at each tick.
    pub(in crate::primary_replica) fn renew_attempts(&self) {
        let all = Vec::from_iter(self.running.borrow().values().cloned());
        for running in all {
            running.tick_count.update(|it| it + 1);
            if running.is_aborted.get() && OUTCOME_TICKS_MAX < running.tick_count.get() {
                self.running.borrow_mut().remove(&running.id);
            } else if running.tick_count.get().is_multiple_of(RENEWAL_TICKS) {
                let step = running.latest_step();
                let deadline = self.host.context.timeouts().start();
                running.routes().into_iter().for_each(|route| {
                    drop(self.send_step(route, &step, RequestKind::Read, deadline))
                });
            }
        }
    }

    /// Like `route`, but also for this node.
    pub(super) fn participant_of(&self, shard: ShardId) -> Option<PrimaryRoute> {
        let own = self
            .host
            .core
            .borrow()
            .primary_of(shard)
            .filter(|it| it.node == self.host.me.node)
            .map(|it| it.epoch);
        let map_epoch = self.host.map_epoch.get();
        own.map(|epoch| PrimaryRoute { shard, epoch, map_epoch, primary: self.host.me })
            .or_else(|| self.host.route(shard, self.host.wakeup.round_time()))
    }

    /// Sends a step at once. Its result is `None` if it may have been executed.
    pub(super) fn send_step(
        &self,
        route: PrimaryRoute,
        step: &Rc<ParticipantStep>,
        kind: RequestKind,
        deadline: Deadline,
    ) -> impl Future<Output = Option<Forwarded>> + use<> {
        let work = Work::Step(Rc::clone(step));
        if route.primary == self.host.me {
            let result = self.executor.submit_locally(route.shard, work, None);
            return Either::Left(async { Some(result.await) });
        }
        let result = OptionFuture::from(self.remote.send(route, &work.encode(), kind, deadline));
        Either::Right(async { result.await.map_or(Some(Forwarded::Refused), Result::ok) })
    }

    /// Returns the reply that the transaction has if it commits.
    async fn try_transaction(
        &self,
        keyspace: &Keyspace,
        request: &Conditional,
        attempt: &mut LockingAttempt<'_, '_>,
        waits: bool,
    ) -> Result<(Reply, Option<Written>), Failure> {
        attempt.begin(waits).await?;
        let folded = request.with_folds(attempt).await?;
        let request = folded.as_ref().unwrap_or(request);
        let destination =
            Destination::Memory { budget: keyspace.cache().store().memory_bytes_max() };
        let evaluated = request
            .evaluate(attempt, &self.host.context, self.host.groups.feed(), destination)
            .await?;
        let (reply, effects) = evaluated.unwrap_or((Reply::NullArray, Effects::default()));
        stall_at(Probe::KeysLocked).await;
        let written = attempt.prepare(effects).await?;
        if written.is_some() {
            stall_at(Probe::KeysMarked).await;
        }
        Ok((reply, written))
    }

    /// Returns `false` if the attempt must be aborted instead. `Err` is the reply if the outcome is unknown.
    async fn try_commit(
        self: &Rc<Self>,
        running: &Rc<Running>,
        written: Option<&Written>,
        order: &PipelineOrder,
    ) -> Result<bool, Reply> {
        let result = match written {
            Some(written) => self.commit_prepared(running.id, written, order).await,
            None => Ok(true),
        };
        if result != Ok(false) {
            self.running.borrow_mut().remove(&running.id);
        }
        result
    }

    async fn abort(self: Rc<Self>, running: Rc<Running>) {
        assert!(!running.is_aborted.replace(true), "an attempt has one outcome");
        assert!(
            self.running.borrow().contains_key(&running.id),
            "an attempt is renewed until it has an outcome"
        );

        let step = running.latest_step();
        let calls = running.routes().into_iter().map(async |route| {
            if self.send_outcome(&running, route, &step).await.is_some() {
                running.retain(|node| node != route.primary.node);
            }
        });
        join_all(calls).await;
        if running.routes.borrow().is_empty() {
            self.running.borrow_mut().remove(&running.id);
        }
    }

    /// Returns `None` if there is no answer in time.
    async fn send_outcome(
        &self,
        running: &Running,
        route: PrimaryRoute,
        step: &Rc<ParticipantStep>,
    ) -> Option<Forwarded> {
        let timeouts = self.host.context.timeouts();
        let deadline = timeouts.start();
        let outlook = || {
            let may_answer =
                route.primary == self.host.me || self.host.is_reachable(route.primary, now());
            let quorum_heard_us = if may_answer { self.host.quorum_heard_us() } else { 0 };
            Outlook { has_client: true, quorum_heard_us }
        };
        while !timeouts.has_passed(deadline, outlook) {
            // The reply to a copy from `renew_attempts` is not read.
            running.tick_count.set(0);
            // On this node, the step waits for as long as the node lacks a lease.
            let result = pin!(self.send_step(route, step, RequestKind::LongStep(1), deadline));
            match timeouts.wait(deadline, outlook, result).await?? {
                Forwarded::Refused => runtime::sleep(RETRY_PAUSE).await,
                answer => return Some(answer),
            }
        }
        None
    }
}
