//! Dispatches the client commands of a Paxos or Raft keyspace: splits a command by shard, acquires its
//! pipeline permit and merges the replies.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, KEYSPACE_DEFAULT, Started};
use crate::cache::LocalCache;
use crate::command::scatter::{self, CROSS_SLOT, Plan};
use crate::command::transaction::Transaction;
use crate::command::{AllKeys, Invocation, OwnedInvocation};
use crate::context::{DEFAULT_ID, NodeContext, Shards};
use crate::placement::Placement;
use crate::replication::{FollowerReads, Groups, Leader};
use crate::request::coordination::{Counters, Queues};
use crate::request::pipeline::{Caller, Entry, Kind, PartIntervals, Permit, PipelineOrder, Slots};
use crate::request::split::{self, Division, to_completion};
use crate::router::group_client::GroupClient;
use crate::router::group_client::call::{GroupCall, timed_out};
use crate::router::reply_size::ReplySizes;
use crate::router::transaction;
use crate::state_machine::no_ordered_index_error;
use crate::storage::Storage;
use crate::task::{Request, Task};
use crate::types::string::string_size_max;

mod all_keys;
mod coordinator;
mod fast_path;
mod key_ranges;
mod large_mget;
mod range;
mod range_walk;
mod sliced_reads;

pub(crate) use self::fast_path::Lookup;

const NEEDS_ORDERED_INDEX: &str = "KEYRANGE needs an ordered index: create the keyspace with \
    `--ordered`, or with the range partitioner";

/// Dispatches the commands of clients by shard.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Router {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    placement: Rc<Placement>,
    cache: Rc<LocalCache>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
    follower_reads: Rc<FollowerReads>,
    reply_sizes: Rc<ReplySizes>,
    client: Rc<GroupClient>,
    splits: key_ranges::SplitProgress,
    counters: Counters,
    queues: Queues,
    sliced_reads: sliced_reads::SlicedReads,
}

/// A validated command, as the work to do in one or several groups.
#[derive(Clone)]
enum Job {
    One(Request),
    /// One request for each group, and the plan for merging their replies.
    Many(Vec<Request>, Plan),
    /// A read of several keys, which must see all of them at one instant.
    Isolated(Shards, Box<Job>),
    /// A command or a transaction that must be atomic across shards.
    Atomic(Shards, Task),
    /// `KEYRANGE`, across all shards.
    Range(Shards, OwnedInvocation),
    /// A task whose keys are in key ranges. Which ones is decided when it runs, and may change.
    InRanges(Shards, Task),
    /// `DBSIZE`, `RANDOMKEY`, `KEYS` or `SCAN`.
    ReadAll(Shards, OwnedInvocation),
    FlushDb(Shards),
    /// `FLUSHALL`, across all keyspaces.
    FlushAll,
}

impl Job {
    fn of(shards: Shards, request: Request) -> Job {
        if shards.are_ranges() { Job::InRanges(shards, request.task) } else { Job::One(request) }
    }

    fn keys(&self) -> BTreeSet<Bytes> {
        let mut keys = BTreeSet::new();
        let mut add =
            |task: &Task| task.for_each_key(|key| keys.extend([Bytes::copy_from_slice(key)]));
        match self {
            Job::Many(requests, _) => requests.iter().for_each(|it| add(&it.task)),
            Job::InRanges(_, task) => add(task),
            _ => (),
        }
        keys
    }
}

impl Router {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        placement: &Rc<Placement>,
        cache: &Rc<LocalCache>,
        groups: &Rc<Groups>,
        leader: &Rc<Leader>,
        follower_reads: &Rc<FollowerReads>,
        reply_sizes: &Rc<ReplySizes>,
        client: &Rc<GroupClient>,
    ) -> Rc<Router> {
        Rc::new(Router {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            placement: Rc::clone(placement),
            cache: Rc::clone(cache),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
            follower_reads: Rc::clone(follower_reads),
            reply_sizes: Rc::clone(reply_sizes),
            client: Rc::clone(client),
            splits: Default::default(),
            counters: Default::default(),
            queues: Default::default(),
            sliced_reads: Default::default(),
        })
    }

    /// Starts a data command. Returns `Started::Done` if the reply is available without waiting.
    ///
    /// `order` belongs to the client's connection.
    pub(crate) fn execute(
        self: &Rc<Self>,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        match self.join_batch(shards, command, order) {
            Some(started) => started,
            None => self.execute_alone(shards, command, order).into(),
        }
    }

    pub(crate) fn client(&self) -> &Rc<GroupClient> {
        &self.client
    }

    /// Returns `None` if the command is no write that can share a log entry.
    #[inline]
    fn join_batch(
        &self,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Started> {
        if !command.is_write() || shards.are_ranges() {
            return None;
        }
        let key = command.single_key()?;
        let slot = command.slot_of(key);
        let group = shards.group_of(slot);

        let id = self.client.batch_for(group, key, command)?;
        let slots = if order.orders_all_keys(&self.context) {
            Slots::Shard(group)
        } else {
            Slots::One(slot)
        };
        Some(self.client.write_in_batch(id, command.into_owned(), slots, order))
    }

    fn execute_alone(
        self: &Rc<Self>,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        let kind = match (command.needs_session(), command.over_all_keys().is_some()) {
            // `FLUSHDB` and `FLUSHALL` must follow all earlier writes and precede all later commands.
            (true, true) => Kind::Exclusive,
            (true, false) => Kind::Write,
            (false, _) => Kind::Read,
        };
        let is_read = kind == Kind::Read && command.row.spec().has_keys();
        let reads_replicas = is_read && order.reads_replicas() && !command.is_on_leases();
        let mut slots = Slots::None;
        let job = match self.job(shards, command, &mut slots) {
            Ok(job) => job,
            Err(rejection) => return Execution::Done(rejection),
        };

        let is_by_slot = kind == Kind::Write || self.context.orders_reads_by_key();
        let slots = if is_by_slot { slots } else { Slots::None };
        let caller = Caller { reads_replicas, ..Caller::new(order) };
        let is_scattered = matches!(job, Job::Many(..) | Job::InRanges(..));
        match is_read && is_scattered && command.keys().nth(1).is_some() {
            true => self.begin(Job::Isolated(shards, Box::new(job)), kind, slots, caller),
            false => self.begin(job, kind, slots, caller),
        }
    }

    /// Starts a transaction, which executes atomically. The reply is an array, or the null array if
    /// a watched key has changed.
    pub(crate) fn transaction(
        self: &Rc<Self>,
        shards: Shards,
        transaction: Transaction,
        order: &PipelineOrder,
    ) -> Execution {
        let slots = match transaction::slots_of(&transaction, self.string_size_max(shards)) {
            Ok(slots) => slots,
            Err(rejection) => return Execution::Done(rejection),
        };
        let Some(group) = slots.first().map(|slot| shards.group_of(*slot)) else {
            // Without keys there is no shard to send the transaction to.
            return Execution::Done(Reply::Array(Vec::new()));
        };
        let spans_shards = !shards.are_ranges()
            && !transaction.covers_all_keys()
            && (slots.iter().any(|slot| shards.group_of(*slot) != group)
                || transaction.commands().any(|command| self.may_copy_in_steps(&command))
                || !transaction.has_tokens() && self.may_exceed_entry(transaction.commands()));
        if spans_shards && !self.coordinates() {
            return Execution::Done(ErrorKind::CrossSlot.reply(CROSS_SLOT));
        }
        let request = Request::new(group, Task::Transaction(transaction));
        let (kind, slots) = match request.needs_session() {
            true => (Kind::Write, Slots::from_iter(slots)),
            false if self.context.orders_reads_by_key() => (Kind::Read, Slots::from_iter(slots)),
            false => (Kind::Read, Slots::None),
        };
        let job = if spans_shards || order.pause().is_some() {
            Job::Atomic(shards, request.task)
        } else {
            Job::of(shards, request)
        };
        self.begin(job, kind, slots, Caller::new(order))
    }

    /// Reads the versions of keys for `WATCH`. Returns one for each key, or the error reply.
    pub(crate) async fn watch(
        self: &Rc<Self>,
        shards: Shards,
        keys: &[Bytes],
        order: &PipelineOrder,
    ) -> Result<Vec<u64>, Reply> {
        let mut versions = Vec::with_capacity(keys.len());
        for key in keys {
            let request =
                Request::new(shards.group_of(slots::slot(key)), Task::Versions(vec![key.clone()]));
            let job = Job::of(shards, request);
            let caller = Caller::new(order);
            let reply = match self.begin(job, Kind::Read, Slots::None, caller) {
                Execution::Done(reply) => reply,
                Execution::Pending(reply) => reply.await,
            };
            let Reply::Array(parts) = reply else { return Err(reply) };
            let Some(Reply::Integer(version)) = parts.first() else {
                return Err(ErrorKind::InvalidPeerReply.reply("an invalid key version"));
            };
            versions.push(*version as u64);
        }
        Ok(versions)
    }

    pub(crate) fn string_size_max(&self, shards: Shards) -> usize {
        string_size_max(self.context.chunks_strings(shards.keyspace))
    }

    /// Builds the job for a command and adds the hash slots of its keys to `slots`. `Err` holds the
    /// reply if there is nothing to run.
    fn job(
        &self,
        shards: Shards,
        command: &Invocation<'_>,
        slots: &mut Slots,
    ) -> Result<Job, Reply> {
        check_limits(command.arguments.iter().map(<[u8]>::len), self.string_size_max(shards))?;
        let owned = || command.into_owned();
        let one = |group| Job::One(Request::new(group, Task::Command(owned())));

        match command.over_all_keys() {
            Some(AllKeys::KeyRange(_))
                if self.context.settings().of(shards.keyspace).is_ordered =>
            {
                Ok(Job::Range(shards, owned()))
            }
            Some(AllKeys::KeyRange(_)) if shards.keyspace != DEFAULT_ID => {
                Err(ErrorKind::Rejected.reply(NEEDS_ORDERED_INDEX))
            }
            Some(AllKeys::KeyRange(_)) => {
                Err(no_ordered_index_error(KEYSPACE_DEFAULT, &self.context.config().name))
            }
            Some(
                AllKeys::DbSize | AllKeys::Scan(_) | AllKeys::Keys { .. } | AllKeys::RandomKey,
            ) => Ok(Job::ReadAll(shards, owned())),
            Some(AllKeys::FlushDb) => Ok(Job::FlushDb(shards)),
            Some(AllKeys::FlushAll) => Ok(Job::FlushAll),
            _ if shards.are_ranges() => {
                *slots = command.keys().map(slots::slot).collect();
                Ok(Job::InRanges(shards, Task::Command(owned())))
            }
            _ => {
                let mode = self.context.config().mode;
                let shard_of = |slot| shards.group_of(slot);
                let division;
                (*slots, division) = split::divide(command, mode, || self.coordinates(), shard_of)?;
                Ok(match division {
                    Division::One(group) if !self.needs_coordinator(command) => one(group),
                    Division::One(_) | Division::Atomic => {
                        Job::Atomic(shards, Task::Command(owned()))
                    }
                    Division::Many(parts, plan) => {
                        let request = |(group, part)| Request::new(group, Task::Command(part));
                        Job::Many(parts.into_iter().map(request).collect(), plan)
                    }
                })
            }
        }
    }

    /// Returns whether a command of one shard may be too large for its leader alone.
    #[inline]
    fn needs_coordinator(&self, command: &Invocation<'_>) -> bool {
        self.may_copy_in_steps(command)
            || command.merge().is_some() && self.may_exceed_entry([*command].into_iter())
    }

    /// Requests a pipeline permit and runs the job once it is granted.
    fn begin(self: &Rc<Self>, job: Job, kind: Kind, slots: Slots, caller: Caller) -> Execution {
        if !caller.order.is_idle() {
            self.client.close_batches();
        }
        let slots = match &job {
            _ if caller.reads_replicas && self.context.allows_stale_reads() => slots,
            _ if !caller.order.orders_all_keys(&self.context) => slots,
            Job::One(request) => Slots::Shard(request.group),
            _ => Slots::All,
        };
        let entry = caller.order.enter(kind, slots);
        self.start_job(job, kind, caller, entry)
    }

    fn start_job(self: &Rc<Self>, job: Job, kind: Kind, caller: Caller, entry: Entry) -> Execution {
        match (entry, job) {
            (Entry::Now(permit), Job::One(request)) => {
                self.start_one(request, kind, caller, permit)
            }
            (Entry::Now(permit), job) => {
                Execution::Pending(Box::pin(Rc::clone(self).run_job(job, caller, permit)))
            }
            (entry @ Entry::Later(_), job) => {
                let this = Rc::clone(self);
                let caller = caller.queued();
                Execution::Pending(Box::pin(async move {
                    let Some(permit) = entry.permit().await else { return split::stopping_error() };
                    Box::pin(this.run_job(job, caller, permit)).await
                }))
            }
        }
    }

    /// Runs a single-group request that has its permit.
    fn start_one(&self, request: Request, kind: Kind, caller: Caller, permit: Permit) -> Execution {
        let mut call =
            GroupCall::new(&self.client, request, kind == Kind::Write).with_caller(caller);
        call.position.permit = Some(permit);
        call.start()
    }

    /// Runs a job to completion, including the pipeline order check of a multi-part read.
    async fn run_job(self: Rc<Self>, job: Job, caller: Caller, permit: Permit) -> Reply {
        if let Job::One(request) = job {
            let writes = request.needs_session();
            let mut call = GroupCall::new(&self.client, request, writes).with_caller(caller);
            call.position.permit = Some(permit);
            return call.run().await;
        }

        if !permit.is_read() {
            let reply = self.run_parts(job, caller).await;
            drop(permit); // The permit covers all parts.
            return reply;
        }

        // The copy is for a retry, which can only be needed if earlier reads are running.
        let mut retry_job = permit.has_earlier_reads().then(|| job.clone());
        let mut job = job;
        let routing = self.routing_version();

        loop {
            let parts = Rc::new(PartIntervals::default());
            let caller = Caller { parts: Some(Rc::clone(&parts)), ..caller.clone() };
            let reply = Rc::clone(&self).run_parts(job, caller).await;
            while let Some(earlier) = permit.wait_for_earlier_reads() {
                let _woken = earlier.await;
            }

            // The intervals are compared by group, so they say nothing if a key has moved to another.
            let is_in_order =
                permit.finish_read_parts(&parts.borrow()) && routing == self.routing_version();
            match retry_job.take() {
                Some(copy) if !is_in_order => job = copy,
                // One retry suffices: it starts after all earlier reads finished.
                _ => return reply,
            }
        }
    }

    /// Runs a job that involves several groups.
    async fn run_parts(self: Rc<Self>, job: Job, caller: Caller) -> Reply {
        match job {
            Job::One(request) => {
                Box::pin(self.call_shard(request.group, request.task, &caller)).await
            }
            Job::Isolated(shards, job) => {
                let read = async |caller| {
                    Box::pin(Rc::clone(&self).run_parts((*job).clone(), caller)).await
                };
                self.read_isolated(shards, caller, || job.keys(), read).await
            }
            Job::Atomic(shards, task) => self.run_atomically(shards, task, caller).await,
            Job::Many(requests, plan) => {
                let writes = requests.first().is_some_and(Request::needs_session);
                let calls = requests.into_iter().map(|request| {
                    GroupCall::new(&self.client, request, writes).with_caller(caller.clone()).run()
                });
                merge_parts(&plan, split::run_parts(calls).await, writes)
            }
            Job::InRanges(shards, task) => {
                let reply = self.run_in_ranges(shards.keyspace, &task, &caller).await;
                match reply.error_kind() == Some(ErrorKind::CrossSlot) && self.coordinates() {
                    true => self.run_atomically(shards, task, caller).await,
                    false => reply,
                }
            }
            Job::Range(shards, command) => self.range(shards, command, caller).await,
            Job::ReadAll(shards, command) => {
                to_completion(async move { self.read_all(shards, &command, &caller).await }).await
            }
            Job::FlushDb(shards) => {
                to_completion(async move { self.flush(shards, &caller).await }).await
            }
            Job::FlushAll => to_completion(async move { self.flush_all(&caller).await }).await,
        }
    }
}

fn merge_parts(plan: &Plan, replies: Vec<Reply>, writes: bool) -> Reply {
    split::merge_parts(plan, replies, writes, after_partial_write)
}

/// Replaces an error that says "nothing was changed", because another part of the write may have
/// taken effect.
fn after_partial_write(reply: Reply) -> Reply {
    match reply.error_kind() {
        Some(kind) if kind.is_out_of_capacity() || kind == ErrorKind::NoLeader => timed_out(true),
        _ => scatter::after_partial_write(reply),
    }
}

/// Rejects arguments above the value size limit before they are copied. The parser has already
/// checked the key sizes.
pub(super) fn check_limits(
    mut sizes: impl Iterator<Item = usize>,
    max: usize,
) -> Result<(), Reply> {
    sizes.find(|size| max < *size).map_or(Ok(()), |size| {
        Err(Reply::error(format!("ERR value is {size} bytes, this keyspace allows {max}")))
    })
}

#[cfg(test)]
mod tests;
