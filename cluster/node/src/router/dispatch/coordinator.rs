//! Coordinates a transaction across shards, by optimistic two-phase commit.
//!
//! 1. Read the keys and their tokens, and evaluate the commands on this node. A script may need
//!    several rounds, because it finds its keys as it runs.
//! 2. *Prepare* in every shard but the primary one: validate the tokens, lock the keys, log the writes.
//! 3. *Decide* in the primary shard: validate, write and record the commit in one entry. Then reply.
//! 4. *Finish* in the other shards. If this node fails first, `cluster::resolver` does it.
//!
//! A transaction that writes nothing reads the tokens a second time instead. After a conflict, the next
//! attempt reserves its keys in the order of their groups, so that contending transactions take turns.
//!
//! **Invariant.** A transaction takes effect at its decision. All that it has read is unchanged then, and
//! nobody can read a key that it writes until the key has its new value.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use self::attempt::OptimisticAttempt;
use super::Router;
use crate::api::TransactionStatus;
use crate::command::properties::{COMBINES, COPIES};
use crate::command::scatter::CROSS_SLOT;
use crate::command::transaction::{Destination, Transaction};
use crate::command::{Invocation, Statement};
use crate::config::ClusterMode;
use crate::context::{NodeContext, Shards, now};
use crate::diagnostics::counters::count;
use crate::encoding::transaction::TransactionId;
use crate::evaluation::hidden_keys::is_hidden;
use crate::protocol_events::stall_at;
use crate::request::coordination::{
    self, Conditional, Coordinator, EARLY_VALUE_SIZE, Failure, Queues, ReadSet, Submission,
    single_reply,
};
use crate::request::pipeline::Caller;
use crate::task::Task;
use crate::task::step::{conflict, is_conflict};

mod attempt;

/// Maximum pause after a conflict that reservations did not prevent, in microseconds.
const BACKOFF_US_MAX: u64 = 10_000;

/// What an argument adds to a log entry besides its bytes, and the size of a collection without chunks.
const ARGUMENT_OVERHEAD: usize = 32;
const ROOT_SIZE: usize = 2560;

impl Router {
    /// Returns whether this node coordinates the commands of RESP clients.
    pub(crate) fn coordinates(&self) -> bool {
        self.context.config().mode == ClusterMode::Proxy
    }

    /// Returns whether a command needs a coordinator even within one shard, in case its value is large.
    pub(super) fn may_copy_in_steps(&self, command: &Invocation<'_>) -> bool {
        let slot = |index: usize| command.keys().nth(index).map(slots::slot);
        (command.has(COMBINES) || command.has(COPIES) && slot(0) != slot(1)) && self.coordinates()
    }

    /// Returns whether commands of one shard need a coordinator, because their writes may not fit into one
    /// log entry.
    pub(super) fn may_exceed_entry<'a>(
        &self,
        commands: impl Iterator<Item = Invocation<'a>> + Clone,
    ) -> bool {
        let size_of = |command: &Invocation<'_>| {
            command.arguments.iter().map(|it| it.len() + ARGUMENT_OVERHEAD).sum::<usize>()
        };
        let writes = commands.filter(Invocation::is_write);
        let total: usize = writes.clone().map(|it| size_of(&it)).sum();
        let has_large_string =
            || writes.clone().any(|it| it.check_string_size(VALUE_SIZE_MAX).is_some());
        if total <= VALUE_SIZE_MAX || has_large_string() {
            return false;
        }
        let mut sizes = BTreeMap::<&[u8], usize>::new();
        for command in writes {
            let share = size_of(&command) / command.keys().count().max(1);
            let max = if command.is_on_collections() { ROOT_SIZE } else { VALUE_SIZE_MAX };

            for key in command.keys() {
                let size = sizes.entry(key).or_default();
                *size = max.min(*size + share);
            }
        }
        // The leader alone can write more chunks than a coordinator.
        let in_entry = sizes.values().sum();
        VALUE_SIZE_MAX < in_entry && total - in_entry < 2 * VALUE_SIZE_MAX && self.coordinates()
    }

    /// Fills in this module's fields of the status.
    pub(crate) fn report(&self, status: &mut TransactionStatus) {
        self.counters.add_to(status);
    }

    /// Runs a command or a transaction atomically, wherever its keys are.
    pub(crate) async fn run_atomically(
        self: &Rc<Self>,
        shards: Shards,
        task: Task,
        caller: Caller,
    ) -> Reply {
        match task {
            Task::Command(command) => {
                let transaction = Transaction::of(vec![Statement::Command(command)]);
                single_reply(coordination::execute(self, shards, transaction, caller).await)
            }
            Task::Transaction(it) => coordination::execute(self, shards, it, caller).await,
            _ => ErrorKind::CrossSlot.reply(CROSS_SLOT),
        }
    }

    /// Runs a read whose parts go to several shards, so that it sees all keys as they were at one instant.
    ///
    /// If no key has changed since the read began, that is the instant. So the parts fail if one of their keys
    /// has changed recently, and only then are the keys validated.
    pub(super) async fn read_isolated(
        &self,
        shards: Shards,
        caller: Caller,
        keys: impl Fn() -> BTreeSet<Bytes>,
        read: impl AsyncFn(Caller) -> Reply,
    ) -> Reply {
        if PlantedBug::ScatteredReadNotIsolated.is_planted() {
            return read(caller).await;
        }
        let routing = self.routing_version();
        let group_of = |key: &Bytes| self.group_of_key(shards, 0, key);
        let is_one_range =
            shards.are_ranges() && BTreeSet::from_iter(keys().iter().map(group_of)).len() == 1;
        let reply =
            read(Caller { quiet_since_us: (!is_one_range).then(|| now().0), ..caller.clone() })
                .await;
        // A new range knows nothing of the deletes in its source.
        let has_moved = shards.are_ranges() && routing != self.routing_version();
        if !is_conflict(&reply) && (reply.is_error() || !has_moved) {
            return reply;
        }
        let keys = keys();
        let caller = Caller { reads_replicas: false, ..caller };
        let run = async |attempt: &mut OptimisticAttempt<'_>| {
            attempt.begin(0).await?;
            let reply = read(caller.clone()).await.into_result()?;
            attempt.validate(keys.iter(), false).await.map(|()| reply)
        };
        let deadline = caller.deadline(&self.context);
        let first = OptimisticAttempt::first(self, shards, &caller, keys.clone(), deadline);
        let (Ok((reply, _)) | Err(reply)) = Box::pin(self.retry(first, run)).await;
        reply
    }

    /// Runs `work` with the id of a pause of these keyspaces, and repeats it if the pause was
    /// interrupted. The future must not be dropped, because writers would then wait until the pause expires.
    pub(crate) async fn while_paused<T>(
        &self,
        keyspaces: &[KeyspaceId],
        caller: &Caller,
        work: impl AsyncFn(TransactionId) -> Result<T, Failure>,
    ) -> Result<T, Reply> {
        let run = async |attempt: &mut OptimisticAttempt<'_>| {
            attempt.while_paused(keyspaces, work(attempt.id())).await
        };
        self.retry_on_all_keys(self.context.shards(keyspaces[0]), caller, run).await
    }

    /// Runs `FLUSHDB` as a transaction. Like `while_paused`, it must not be dropped.
    pub(super) async fn flush_atomically(&self, shards: Shards, caller: &Caller) -> Reply {
        let run = async |attempt: &mut OptimisticAttempt<'_>| attempt.flush().await;
        self.retry_on_all_keys(shards, caller, run).await.err().unwrap_or(Reply::OK)
    }

    async fn retry_on_all_keys<T>(
        &self,
        shards: Shards,
        caller: &Caller,
        run: impl AsyncFn(&mut OptimisticAttempt<'_>) -> Result<T, Failure>,
    ) -> Result<T, Reply> {
        let deadline = caller.deadline(&self.context);
        let _turn = self.queues.turn_at_all_keys(shards.keyspace).await;
        let first = OptimisticAttempt::first(self, shards, caller, BTreeSet::new(), deadline);
        Box::pin(self.retry(first, run)).await.map(|(result, _)| result)
    }

    /// Makes attempts until one has no conflict or the deadline has passed.
    async fn retry<T>(
        &self,
        mut attempt: OptimisticAttempt<'_>,
        run: impl AsyncFn(&mut OptimisticAttempt<'_>) -> Result<T, Failure>,
    ) -> Result<(T, ReadSet), Reply> {
        loop {
            let result = run(&mut attempt).await;
            attempt.release();
            match result {
                Ok(reply) => return Ok((reply, attempt.into_read_set())),
                Err(Failure::Error(error)) => return Err(error),
                Err(Failure::Conflict) => count(&self.counters.conflicts),
            }
            if attempt.is_tentative() {
                return Err(conflict());
            } else if attempt.reserves() {
                runtime::sleep(Duration::from_micros(runtime::random_u64() % BACKOFF_US_MAX)).await;
            }
            attempt.restart();
        }
    }

    async fn try_transaction(
        &self,
        request: &Conditional,
        commit_count: u64,
        attempt: &mut OptimisticAttempt<'_>,
    ) -> Result<Reply, Failure> {
        attempt.begin(if request.only_overwrites() { 0 } else { EARLY_VALUE_SIZE }).await?;
        let folded = request.with_folds(attempt).await?;
        let request = folded.as_ref().unwrap_or(request);
        let evaluated = request
            .evaluate(attempt, &self.context, self.groups.feed(), Destination::Shards)
            .await?;
        let Some((reply, effects)) = evaluated else { return Ok(Reply::NullArray) };
        // Its time must follow that of all earlier writes, also to a key that it only overwrites.
        let is_timed = |key: &[u8]| effects.time_us != 0 && !is_hidden(key);
        let reads = effects
            .keys
            .iter()
            .filter(|(key, it)| it.version_read.is_some() || is_timed(key))
            .map(|it| it.0);
        let reads = BTreeSet::from_iter(reads.chain(request.conditions.iter().map(|it| &it.0)));
        stall_at(Probe::Evaluated).await;
        if effects.writes().next().is_none() {
            let has_targets = effects.targets().next().is_some();
            attempt.validate(reads.into_iter(), has_targets).await?;
        } else {
            attempt.observe_reads(reads.iter().copied());
            attempt.commit(reads.into_iter(), &effects).await?;
            self.counters.commits.update(|total| total + commit_count);
        }
        Ok(reply)
    }
}

impl Coordinator for Router {
    type Keyspace = Shards;

    fn id_of(shards: Shards) -> KeyspaceId {
        shards.keyspace
    }

    fn queues(&self) -> &Queues {
        &self.queues
    }

    fn context(&self) -> &NodeContext {
        &self.context
    }

    async fn commit(
        self: &Rc<Self>,
        shards: Shards,
        submission: Submission<'_>,
    ) -> Result<(Reply, ReadSet), Reply> {
        let Submission { request, caller, deadline, commit_count } = submission;
        let first = OptimisticAttempt::first(self, shards, caller, request.keys(), deadline);
        let run = async |attempt: &mut OptimisticAttempt<'_>| {
            self.try_transaction(request, commit_count, attempt).await
        };
        Box::pin(self.retry(first, run)).await
    }
}
