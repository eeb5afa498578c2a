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

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::VERSION_TRANSACTIONS;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use self::attempt::{Attempt, Changes, Failure};
pub(super) use self::queue::Queues;
use self::read_set::ReadSet;
use super::Router;
use crate::api::{ItemCondition, TransactionStatus};
use crate::command::properties::COPIES;
use crate::command::scatter::CROSS_SLOT;
use crate::command::transaction::{Destination, Effects, Environment, Transaction};
use crate::command::{Invocation, Statement, script};
use crate::config::ClusterMode;
use crate::context::{Shards, now};
use crate::diagnostics::counters::count;
use crate::pipeline::Caller;
use crate::protocol_events::stall_at;
use crate::task::Task;
use crate::task::step::is_conflict;

mod attempt;
mod queue;
mod read_set;

/// Maximum pause after a conflict that reservations did not prevent, in microseconds.
const BACKOFF_US_MAX: u64 = 10_000;

/// Maximum number of evaluations in one attempt. Each runs the script from its start.
const ROUND_COUNT_MAX: usize = 1024;

/// What an argument adds to a log entry besides its bytes, and the size of a collection without chunks.
const ARGUMENT_OVERHEAD: usize = 32;
const ROOT_SIZE: usize = 2560;

/// A transaction that runs if all conditions hold. They replace its watches, and a version in one
/// is a `WATCH` token.
pub(crate) struct Conditional {
    pub(crate) transaction: Transaction,
    pub(crate) conditions: Vec<(Bytes, ItemCondition)>,
    /// A command's error is the reply, and nothing is written.
    pub(crate) fails_as_a_whole: bool,
}

#[derive(Default)]
pub(super) struct Counters {
    commits: Cell<u64>,
    conflicts: Cell<u64>,
    /// The size of the values that the running attempts have loaded or are writing.
    value_bytes: Cell<usize>,
}

impl Router {
    /// Returns whether the cluster version allows transactions across shards.
    pub(crate) fn has_transactions(&self) -> bool {
        VERSION_TRANSACTIONS <= self.placement.map().catalog().version()
    }

    /// Returns whether this node coordinates the commands of RESP clients.
    pub(crate) fn coordinates(&self) -> bool {
        self.context.config().mode == ClusterMode::Proxy && self.has_transactions()
    }

    /// Returns whether a command needs a coordinator even within one shard, in case its value is large.
    pub(super) fn may_copy_in_steps(&self, command: &Invocation<'_>) -> bool {
        let slot = |index: usize| command.keys().nth(index).map(slots::slot);
        command.has(COPIES)
            && slot(0) != slot(1)
            && self.context.has_bulk_work()
            && self.coordinates()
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
            let (share, max) = (
                size_of(&command) / command.keys().count().max(1),
                if command.is_on_collections() { ROOT_SIZE } else { VALUE_SIZE_MAX },
            );

            for key in command.keys() {
                let size = sizes.entry(key).or_default();
                *size = max.min(*size + share);
            }
        }
        // The leader alone can write more chunks than a coordinator.
        let in_entry = sizes.values().sum();
        VALUE_SIZE_MAX < in_entry
            && total - in_entry < 2 * VALUE_SIZE_MAX
            && self.context.has_bulk_work()
            && self.coordinates()
    }

    /// Fills in this module's fields of the status.
    pub(crate) fn report(&self, status: &mut TransactionStatus) {
        (status.commits, status.conflicts) =
            (self.counters.commits.get(), self.counters.conflicts.get());
    }

    /// Runs a command or a transaction atomically, wherever its keys are.
    pub(crate) async fn run_atomically(
        self: &Rc<Self>,
        shards: Shards,
        task: Task,
        caller: Caller,
    ) -> Reply {
        let is_single = matches!(task, Task::Command(_));
        let mut transaction = match task {
            Task::Command(command) => Transaction::of(vec![Statement::Command(command)]),
            Task::Transaction(transaction) => transaction,
            _ => return ErrorKind::CrossSlot.reply(CROSS_SLOT),
        };
        let conditions = transaction
            .watches
            .drain(..)
            .map(|(key, it)| (key, ItemCondition::Version(it)))
            .collect();
        let request = Conditional { transaction, conditions, fails_as_a_whole: false };
        match self.coordinate(shards, request, caller).await {
            Ok((Reply::Array(mut replies), _)) if is_single => replies.swap_remove(0),
            Ok((reply, _)) | Err(reply) => reply,
        }
    }

    /// Runs a request that counts as `member_count` commits.
    async fn run_members(
        &self,
        shards: Shards,
        request: &Conditional,
        caller: &Caller,
        member_count: usize,
    ) -> Result<(Reply, ReadSet), Reply> {
        let run = async |attempt: &mut Attempt<'_>| {
            self.try_transaction(request, member_count, attempt).await
        };
        Box::pin(self.retry(shards, request.keys(), caller, run)).await
    }

    /// Runs a read whose parts go to several shards, so that it sees each transaction whole or not at all.
    ///
    /// It can see half of one only if that commits in one of its shards after the read has begun. So the
    /// parts fail if their shard has had a recent commit, and only then are the keys validated.
    pub(super) async fn read_isolated(
        &self,
        shards: Shards,
        caller: Caller,
        keys: impl Fn() -> BTreeSet<Bytes>,
        read: impl AsyncFn(Caller) -> Reply,
    ) -> Reply {
        if !self.has_transactions() || PlantedBug::ScatteredReadNotIsolated.is_planted() {
            return read(caller).await;
        }
        let (routing, group_of) =
            (self.routing_version(), |key: &Bytes| self.group_of_key(shards, 0, key));
        let is_one_range =
            shards.are_ranges() && BTreeSet::from_iter(keys().iter().map(group_of)).len() == 1;
        let reply =
            read(Caller { quiet_since_us: (!is_one_range).then(|| now().0), ..caller.clone() })
                .await;
        // A new range knows nothing of the commits in its source.
        let has_moved = shards.are_ranges() && routing != self.routing_version();
        if !is_conflict(&reply) && (reply.is_error() || !has_moved) {
            return reply;
        }
        let (keys, caller) = (keys(), Caller { reads_replicas: false, ..caller });
        let run = async |attempt: &mut Attempt<'_>| {
            attempt.begin(0).await?;
            let reply = read(caller.clone()).await.into_result()?;
            // A large read may take longer than one request timeout.
            attempt
                .set_deadline(now().0 + self.context.config().request_timeout.as_micros() as u64);
            attempt.validate(keys.iter(), Changes::OfTransactions).await.map(|()| reply)
        };
        let (Ok((reply, _)) | Err(reply)) =
            Box::pin(self.retry(shards, keys.clone(), &caller, run)).await;
        reply
    }

    /// Makes attempts until one has no conflict or the request timeout has passed.
    async fn retry(
        &self,
        shards: Shards,
        keys: BTreeSet<Bytes>,
        caller: &Caller,
        run: impl AsyncFn(&mut Attempt<'_>) -> Result<Reply, Failure>,
    ) -> Result<(Reply, ReadSet), Reply> {
        let now_us = now().0;
        let groups = keys.iter().map(|key| self.group_of_key(shards, slots::slot(key), key));
        let start_us =
            groups.map(|group| caller.timeout_start_us(group, now_us)).min().unwrap_or(now_us);
        let deadline_us = start_us + self.context.config().request_timeout.as_micros() as u64;
        let mut attempt = Attempt::first(self, shards, caller, keys, deadline_us);
        loop {
            let result = run(&mut attempt).await;
            attempt.release();
            match result {
                Ok(reply) => return Ok((reply, attempt.into_read_set())),
                Err(Failure::Error(error)) => return Err(error),
                Err(Failure::Conflict) => count(&self.counters.conflicts),
            }
            if attempt.reserves() {
                runtime::sleep(Duration::from_micros(runtime::random_u64() % BACKOFF_US_MAX)).await;
            }
            attempt.restart();
            attempt.set_deadline(deadline_us);
        }
    }

    async fn try_transaction(
        &self,
        request: &Conditional,
        member_count: usize,
        attempt: &mut Attempt<'_>,
    ) -> Result<Reply, Failure> {
        let Conditional { transaction, conditions, fails_as_a_whole } = request;
        attempt.begin(attempt::EARLY_VALUE_SIZE).await?;
        for _ in 0..ROUND_COUNT_MAX {
            if !conditions.iter().all(|(key, it)| attempt.read_set().satisfies(key, *it)) {
                return Ok(Reply::NullArray);
            } else if transaction.has_scripts() {
                script::wait_for_turn().await;
            }
            let (mut reply, mut effects) = loop {
                let (long_work, start_us) = (self.context.long_work(), now().0);
                let evaluated = long_work.run(|| self.evaluate(transaction, attempt.read_set()));
                attempt.exclude_time(now().0 - start_us);
                match evaluated {
                    Some(evaluated) => break evaluated,
                    None => attempt.wait_for_turn().await,
                }
            };
            if attempt.read_missing(&effects).await? {
                continue;
            }
            if let (true, Reply::Array(replies)) = (fails_as_a_whole, &reply)
                && let Some(error) = replies.iter().find(|it| it.is_error())
            {
                reply = error.clone();
                effects.roll_back();
            }
            let reads =
                effects.keys.iter().filter(|(_, it)| it.version_read.is_some()).map(|it| it.0);
            let reads = BTreeSet::from_iter(reads.chain(conditions.iter().map(|it| &it.0)));
            stall_at(Probe::Evaluated).await;

            if effects.writes().next().is_none() {
                attempt.validate(reads.into_iter(), Changes::All).await?;
            } else {
                attempt.observe_reads(reads.iter().copied());
                attempt.commit(reads.into_iter(), &effects).await?;
                self.counters.commits.update(|it| it + member_count as u64);
            }
            return Ok(reply);
        }
        Err(Failure::Error(ErrorKind::FailedPrecondition.reply(format_args!(
            "the script needs more than {ROUND_COUNT_MAX} rounds to find its keys in several shards: \
             declare them in KEYS, or read them with one MGET"
        ))))
    }

    fn evaluate(&self, transaction: &Transaction, read_set: &ReadSet) -> (Reply, Effects) {
        let feed = self.groups.feed();
        let environment = Environment {
            view: read_set,
            destination: Destination::Shards,
            is_in_shard: &|_| true,
            is_unread: &|key| !read_set.contains(key),
            subscriptions: feed.broker(),
            wants_changes: feed.is_wanted(),
            now_ms: read_set.wall_ms(),
            time_us: &|| read_set.time_us(),
        };
        transaction.evaluate(&environment)
    }
}

impl Conditional {
    fn keys(&self) -> BTreeSet<Bytes> {
        let named = self.transaction.keys().map(Bytes::copy_from_slice);
        named.chain(self.conditions.iter().map(|(key, _)| key.clone())).collect()
    }
}
