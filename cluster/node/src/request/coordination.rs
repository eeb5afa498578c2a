//! What the coordinators of transactions across shards have in common, whatever the replication mode: they
//! read keys from the shards, and evaluate the commands on the client's node.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

pub(crate) use self::queue::{Coordinator, Queues, Submission, coordinate};
pub(crate) use self::read_set::ReadSet;
use crate::api::{ItemCondition, TransactionStatus};
use crate::command::transaction::{Destination, Effects, Environment, Transaction};
use crate::command::{Invocation, OwnedInvocation, script};
use crate::context::NodeContext;
use crate::encoding::refusal::Limit;
use crate::evaluation::hidden_keys::CombinedSource;
use crate::pubsub::ChangeFeed;
use crate::request::pipeline::Caller;

mod combination;
mod folds;
mod queue;
mod read_set;

/// Values of about this size come with the first read of their keys, which may not need them.
pub(crate) const EARLY_VALUE_SIZE: usize = 4096;
/// Maximum size of those values in one round of reads.
pub(crate) const EARLY_BYTES_MAX: usize = 1024 * 1024;

/// Maximum of `Counters::value_bytes`. Further attempts wait.
pub(crate) const VALUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of evaluations in one attempt. Each runs the script from its start.
const ROUND_COUNT_MAX: usize = 1024;

/// A transaction that runs if all conditions hold. They replace its watches, and a version in one
/// is a `WATCH` token.
pub(crate) struct Conditional {
    pub(crate) transaction: Transaction,
    pub(crate) conditions: Vec<(Bytes, ItemCondition)>,
    /// A command's error is the reply, and nothing is written.
    pub(crate) fails_as_a_whole: bool,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) commits: Cell<u64>,
    pub(crate) conflicts: Cell<u64>,
    /// The size of the values that the running attempts have loaded or are writing.
    value_bytes: Cell<usize>,
}

/// One attempt's share of `Counters::value_bytes`, until it is dropped.
pub(crate) struct ValueBytes<'a> {
    total: &'a Cell<usize>,
    own: Cell<usize>,
}

pub(crate) enum Failure {
    /// Nothing was changed, and another attempt may succeed.
    Conflict,
    Error(Reply),
}

/// An attempt that has read the keys which its request names.
pub(crate) trait Reader {
    fn read_set(&self) -> &ReadSet;
    fn read_set_mut(&mut self) -> &mut ReadSet;
    /// Returns the shard of a key that was read.
    fn shard_of(&self, key: &[u8]) -> u32;
    /// Runs a read of keys that were read before, in their shard.
    async fn query(&self, shard: u32, command: OwnedInvocation) -> Result<Reply, Failure>;
    /// Keeps writers away from these keys for a further step of long work.
    async fn hold(&mut self, sources: &[CombinedSource]) -> Result<(), Failure>;
    /// Reads the keys and values that an evaluation lacked. Returns whether there were any.
    async fn read_missing(&mut self, effects: &Effects) -> Result<bool, Failure>;
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        Failure::Error(error.into())
    }
}

impl Counters {
    pub(crate) fn add_to(&self, status: &mut TransactionStatus) {
        status.commits += self.commits.get();
        status.conflicts += self.conflicts.get();
    }

    pub(crate) fn new_share(&self) -> ValueBytes<'_> {
        ValueBytes { total: &self.value_bytes, own: Cell::new(0) }
    }
}

impl ValueBytes<'_> {
    pub(crate) fn own(&self) -> usize {
        self.own.get()
    }

    pub(crate) fn of_others(&self) -> usize {
        self.total.get() - self.own.get()
    }

    pub(crate) fn add(&self, size: usize) {
        self.total.update(|total| total + size);
        self.own.update(|own| own + size);
    }

    pub(crate) fn remove(&self, size: usize) {
        assert!(size <= self.own.get(), "an attempt returns only what it has taken");
        self.total.update(|total| total - size);
        self.own.update(|own| own - size);
    }
}

impl Drop for ValueBytes<'_> {
    fn drop(&mut self) {
        self.remove(self.own());
    }
}

impl Conditional {
    pub(crate) fn keys(&self) -> BTreeSet<Bytes> {
        let named = self.transaction.keys().map(Bytes::copy_from_slice);
        named.chain(self.conditions.iter().map(|(key, _)| key.clone())).collect()
    }

    /// Returns whether it is certain not to need the old value of any key.
    pub(crate) fn only_overwrites(&self) -> bool {
        let is_plain_set = |command: Invocation<'_>| {
            matches!(
                (command.row.spec().name, command.arguments.count()),
                ("set", 3) | ("setex" | "mset", _)
            )
        };
        self.transaction
            .statements
            .iter()
            .all(|statement| statement.command().is_some_and(is_plain_set))
    }

    /// Evaluates the transaction until it lacks nothing. Returns `None` if a condition fails.
    pub(crate) async fn evaluate(
        &self,
        reader: &mut impl Reader,
        context: &NodeContext,
        feed: &ChangeFeed,
        destination: Destination,
    ) -> Result<Option<(Reply, Effects)>, Failure> {
        for _ in 0..ROUND_COUNT_MAX {
            if !self.conditions.iter().all(|(key, it)| reader.read_set().satisfies(key, *it)) {
                return Ok(None);
            } else if self.transaction.has_scripts() {
                script::wait_for_turn().await;
            }
            let evaluate = || self.evaluate_once(reader.read_set(), feed, destination);
            let (mut reply, mut effects) = context.long_work().run_in_turn(evaluate).await;
            if reader.read_missing(&effects).await? {
                continue;
            }
            if let (true, Reply::Array(replies)) = (self.fails_as_a_whole, &reply)
                && let Some(error) = replies.iter().find(|it| it.is_error())
            {
                reply = error.clone();
                effects.roll_back();
            }
            return Ok(Some((reply, effects)));
        }
        Err(Failure::Error(ErrorKind::FailedPrecondition.reply(format_args!(
            "the script needs more than {ROUND_COUNT_MAX} rounds to find its keys in several shards: \
             declare them in KEYS, or read them with one MGET"
        ))))
    }

    fn evaluate_once(
        &self,
        read_set: &ReadSet,
        feed: &ChangeFeed,
        destination: Destination,
    ) -> (Reply, Effects) {
        self.transaction.evaluate(&Environment {
            view: read_set,
            destination,
            is_in_shard: &|_| true,
            stored_keys: None,
            is_unread: &|key| !read_set.contains(key),
            subscriptions: feed.broker(),
            wants_changes: feed.is_wanted(),
            now_ms: read_set.wall_ms(),
            time_us: &|| read_set.time_us(),
        })
    }
}

/// Runs a transaction atomically, wherever its keys are. Returns the reply to `EXEC`.
pub(crate) async fn execute<C: Coordinator>(
    coordinator: &Rc<C>,
    keyspace: C::Keyspace,
    mut transaction: Transaction,
    caller: Caller,
) -> Reply {
    let conditions =
        transaction.watches.drain(..).map(|(key, it)| (key, ItemCondition::Version(it))).collect();
    let request = Conditional { transaction, conditions, fails_as_a_whole: false };
    let (Ok((reply, _)) | Err(reply)) = coordinate(coordinator, keyspace, request, caller).await;
    reply
}

/// Converts the reply to a transaction of one command into that of the command.
pub(crate) fn single_reply(reply: Reply) -> Reply {
    if let Reply::Array(mut replies) = reply { replies.swap_remove(0) } else { reply }
}

pub(crate) fn out_of_time() -> Reply {
    ErrorKind::TryAgain.reply("the transaction did not finish in time; nothing was changed")
}

pub(crate) fn reads_too_much(size_max: usize) -> Failure {
    let detail = format!("reads more than {size_max} bytes from several shards");
    Failure::Error(Limit::Transaction.reply(detail))
}
