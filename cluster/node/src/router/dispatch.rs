//! The way of a command: which groups own its keys, who leads them, and what to do when nobody answers.

use evenkeel_wire::error::ErrorKind;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::limits;
use evenkeel_runtime as runtime;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, OwnedCommand};
use evenkeel_wire::reply::Reply;

use self::all_keys::Sweep;
use crate::api::{Execution, KEYSPACE_CACHE, KEYSPACE_DEFAULT, Watched};
use crate::cache::LocalCache;
use crate::command::scatter::{self, Plan, Split};
use crate::command::{
    self, Access, Request, Task, is_refusal, is_write, scan, slots_named, unknown_keyspace,
};
use crate::config::ClusterMode;
use crate::context::NodeContext;
use crate::pipeline::{Caller, Entry, Kind, Parts, Permit, PipelineOrder, Slots};
use crate::replication::{FollowerReads, Groups, Leader};
use crate::router::group_client::GroupClient;
use crate::router::group_client::retry::{RetryLoop, timed_out};
use crate::router::reply_size::ReplySizes;
use crate::state_machine::{key_scan, unordered};
use crate::storage::Storage;

mod all_keys;
mod fast_path;
mod large_mget;
mod range;

/// As Redis says it: cluster clients look for the first word.
const CROSS_SLOT: &str = "Keys in request don't hash to the same slot";

/// Dispatches the commands of clients by keyspace and shard.
pub(crate) struct Router {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    cache: Rc<LocalCache>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
    follower_reads: Rc<FollowerReads>,
    reply_sizes: Rc<ReplySizes>,
    client: Rc<GroupClient>,
}

/// A request that is ready to run, in one or several groups.
#[derive(Clone)]
enum Job {
    One(Request),
    /// One request per group, and how their replies become one.
    Many(Vec<Request>, Plan),
    /// A range of keys, wherever they are.
    Range(OwnedCommand),
    /// All keys like a pattern.
    Keys(Bytes),
    /// The same sweep in every group.
    Sweep(OwnedCommand, Sweep),
}

impl Router {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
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
            cache: Rc::clone(cache),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
            follower_reads: Rc::clone(follower_reads),
            reply_sizes: Rc::clone(reply_sizes),
            client: Rc::clone(client),
        })
    }

    /// Starts a data command. The reply is there at once if nothing has to be waited for.
    ///
    /// `order` belongs to the connection. What is not a data command gets a clear error.
    pub(crate) fn execute(
        self: &Rc<Self>,
        keyspace: u8,
        arguments: &Arguments<'_>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        match keyspace {
            // `FLUSHALL` is about both, wherever it is sent.
            KEYSPACE_CACHE if !matches!(command, Command::FlushAll) => {
                self.cache.execute_command(command, || OwnedCommand::new(arguments), order)
            }
            KEYSPACE_DEFAULT | KEYSPACE_CACHE => {
                let kind = match (is_write(command), key_scan::is_about_all_keys(command)) {
                    // FLUSHALL misses no write before it, and no read behind it overtakes it.
                    (true, true) => Kind::Alone,
                    (true, false) => Kind::Write,
                    (false, _) => Kind::Read,
                };
                let is_read = command::access(command) == Access::Read;
                let reads_replicas = is_read && order.reads_replicas();
                let slots = RefCell::default();
                match self.job(arguments, command, &slots) {
                    Ok(job) => {
                        let slots = if kind == Kind::Write { slots.take() } else { Slots::None };
                        let caller = Caller { reads_replicas, ..of_leaders(order) };
                        self.begin(job, kind, slots, caller)
                    }
                    Err(refusal) => Execution::Done(refusal),
                }
            }
            _ => Execution::Done(unknown_keyspace(i64::from(keyspace))),
        }
    }

    /// Starts a transaction: all of the commands or none. The reply is an array, or the null array if
    /// a watched key has changed. In the `default` keyspace all keys must be of one hash slot.
    pub(crate) fn transaction(
        self: &Rc<Self>,
        keyspace: u8,
        commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution {
        let watched = |of: u8| {
            let here = watches.iter().filter(move |watch| watch.keyspace == of);
            here.map(|watch| (watch.key.clone(), watch.version)).collect::<Vec<_>>()
        };
        if watches.iter().any(|watch| watch.keyspace != keyspace) {
            return Execution::Done(Reply::error(
                "ERR WATCH and EXEC must be in the same keyspace: SELECT it before WATCH",
            ));
        }
        if keyspace == KEYSPACE_CACHE {
            return self.cache.execute_transaction(commands, watched(keyspace), order);
        }
        let watches = watched(keyspace);
        match transaction_slot(&commands, &watches) {
            Err(refusal) => Execution::Done(refusal),
            Ok(None) => {
                // No key at all: nothing to decide.
                let nothing = commands.iter().map(|_| Reply::Null).collect();
                Execution::Done(Reply::Array(nothing))
            }
            Ok(Some(slot)) => {
                let task = Task::Transaction { commands, watches };
                let request = Request::new(self.context.group_of(slot), task);
                self.begin(Job::One(request), Kind::Write, Slots::One(slot), of_leaders(order))
            }
        }
    }

    /// The versions of keys, for `WATCH`: one entry a key, or the error to answer with.
    pub(crate) async fn watch(
        self: Rc<Self>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: PipelineOrder,
    ) -> Result<Vec<Watched>, Reply> {
        let mut watched = Vec::with_capacity(keys.len());
        // What its connection has written before, it sees.
        let entry = (keyspace == KEYSPACE_CACHE).then(|| order.enter(Kind::Read, Slots::None));
        let _turn = match entry {
            Some(Entry::Later(receiver)) => receiver.await.ok(),
            Some(Entry::Now(turn)) => Some(turn),
            None => None,
        };
        for key in keys {
            let version = if keyspace == KEYSPACE_CACHE {
                self.cache.recall(&key).await;
                self.cache.watch_token(&key)
            } else {
                let group = self.context.group_of(slots::slot(&key));
                let task = Task::Versions(vec![key.clone()]);
                let request = Request::new(group, task);
                let (job, caller) = (Job::One(request), of_leaders(&order));
                let reply = match self.begin(job, Kind::Read, Slots::None, caller) {
                    Execution::Done(reply) => reply,
                    Execution::Pending(reply) => reply.await,
                };
                match reply {
                    Reply::Array(versions) => match versions.first() {
                        Some(Reply::Integer(version)) => *version as u64,
                        _ => return Err(ErrorKind::InvalidPeerReply.reply("a strange version")),
                    },
                    error => return Err(error),
                }
            };
            watched.push(Watched { keyspace, key, version });
        }
        Ok(watched)
    }

    /// What there is to do, and which `slots` its keys are in.
    fn job(
        &self,
        arguments: &Arguments<'_>,
        command: &Command<'_>,
        slots: &RefCell<Slots>,
    ) -> Result<Job, Reply> {
        check_limits(arguments)?;
        let owned = || OwnedCommand::new(arguments);
        let one = |group| Job::One(Request::new(group, Task::Command(owned())));
        match command {
            Command::Scan { cursor, .. } => {
                let place = scan::Place::of(*cursor);
                let place = place.ok_or_else(key_scan::invalid_cursor)?;
                match self.scanned_group(place.slot) {
                    Some(group) => Ok(one(group)),
                    None => Err(scan::reply(0, Vec::new())),
                }
            }
            Command::KeyRange(_) if self.context.config().default_ordered => {
                Ok(Job::Range(owned()))
            }
            Command::KeyRange(_) => Err(unordered(KEYSPACE_DEFAULT, &self.context.config().name)),
            Command::DbSize => Ok(Job::Sweep(owned(), Sweep::Sum)),
            Command::Keys { pattern } => Ok(Job::Keys(Bytes::copy_from_slice(pattern))),
            Command::RandomKey => Ok(Job::Sweep(owned(), Sweep::FirstKey)),
            Command::FlushDb | Command::FlushAll => Ok(Job::Sweep(owned(), Sweep::Flush)),
            _ => match scatter::split(command, |key| {
                let slot = slots::slot(key);
                slots.borrow_mut().add(slot);
                self.context.group_of(slot)
            }) {
                Split::NoKeys => Err(Reply::error("ERR this command is not about keys")),
                Split::One { shard } => Ok(one(shard)),
                Split::Refused(refusal) => Err(refusal),
                // Each part might be answered `MOVED`, after another one had its effect.
                Split::Many { .. } if self.context.config().mode == ClusterMode::Redirect => {
                    Err(ErrorKind::CrossSlot.reply(CROSS_SLOT))
                }
                Split::Many { parts, plan } => {
                    let requests = parts
                        .into_iter()
                        .map(|part| Request::new(part.shard, Task::Command(part.command)));
                    Ok(Job::Many(requests.collect(), plan))
                }
            },
        }
    }

    fn begin(self: &Rc<Self>, job: Job, kind: Kind, slots: Slots, caller: Caller) -> Execution {
        match (caller.order.enter(kind, slots), job) {
            (Entry::Now(turn), Job::One(request)) => self.start_one(request, kind, caller, turn),
            (Entry::Now(turn), job) => {
                Execution::Pending(Box::pin(Rc::clone(self).perform(job, caller, Some(turn))))
            }
            (Entry::Later(receiver), job) => {
                let this = Rc::clone(self);
                let caller = Caller { queued_us: runtime::clock::monotonic_us(), ..caller };
                Execution::Pending(Box::pin(async move {
                    let turn = receiver.await.ok();
                    this.perform(job, caller, turn).await
                }))
            }
        }
    }

    /// The common case: the first try happens at once, and a lease read is answered by it.
    fn start_one(&self, request: Request, kind: Kind, caller: Caller, turn: Permit) -> Execution {
        let mut retry_loop = RetryLoop::new(&self.client, request, kind == Kind::Write).of(caller);
        retry_loop.turn = Some(turn);
        match retry_loop.try_now() {
            Some(reply) => Execution::Done(reply),
            None => Execution::Pending(Box::pin(retry_loop.run())),
        }
    }

    async fn perform(self: Rc<Self>, job: Job, caller: Caller, turn: Option<Permit>) -> Reply {
        if let Job::One(request) = job {
            let writes = request.needs_session();
            let mut retry_loop = RetryLoop::new(&self.client, request, writes).of(caller);
            retry_loop.turn = turn;
            return retry_loop.run().await;
        }
        let Some(turn) = turn else { return self.perform_parts(job, caller).await };
        if !turn.reads() {
            let reply = self.perform_parts(job, caller).await;
            drop(turn); // Until now nobody may pass.
            return reply;
        }
        // Nobody can have told more than a read that none is before.
        let mut again = turn.has_reads_before().then(|| job.clone());
        let mut job = job;
        loop {
            let parts = Rc::new(Parts::default());
            let caller = Caller { parts: Some(Rc::clone(&parts)), ..caller.clone() };
            let reply = Rc::clone(&self).perform_parts(job, caller).await;
            while let Some(earlier) = turn.reads_before() {
                let _ended = earlier.await;
            }
            let is_in_order = turn.parts_end_in_order(&parts.borrow());
            match again.take() {
                Some(same) if !is_in_order => job = same,
                _ => return reply, // The second time it was asked when all before it had ended.
            }
        }
    }

    /// What is not for one group alone.
    async fn perform_parts(self: Rc<Self>, job: Job, caller: Caller) -> Reply {
        match job {
            Job::One(_) => unreachable!("it has no parts"),
            Job::Many(requests, plan) => {
                let writes = requests.first().is_some_and(Request::needs_session);
                let parts: Vec<_> = requests
                    .into_iter()
                    .map(|request| {
                        let retry_loop =
                            RetryLoop::new(&self.client, request, writes).of(caller.clone());
                        runtime::spawn(retry_loop.run())
                    })
                    .collect();
                let mut replies = Vec::with_capacity(parts.len());
                for part in parts {
                    replies.push(part.await.unwrap_or_else(gone));
                }
                let is_begun = writes && !replies.iter().all(did_nothing);
                combine_outcome(scatter::merge(&plan, replies), is_begun)
            }
            Job::Range(command) => self.range(command, caller).await,
            Job::Keys(pattern) => self.keys(&pattern, &caller).await,
            Job::Sweep(command, sweep) => self.sweep(command, sweep, caller).await,
        }
    }
}

/// Whoever watches keys, or changes several at once, is told what is so now.
fn of_leaders(order: &PipelineOrder) -> Caller {
    Caller { order: order.clone(), reads_replicas: false, queued_us: 0, parts: None }
}

/// What is said of one part of a write, as it is so of all: that nothing was changed may be true of that part alone.
pub(super) fn combine_outcome(reply: Reply, is_begun: bool) -> Reply {
    if is_begun && did_nothing(&reply) { timed_out(true) } else { reply }
}

/// Whether a part of a write says that it has changed nothing.
fn did_nothing(reply: &Reply) -> bool {
    is_refusal(reply) || reply.error_kind() == Some(ErrorKind::NoLeader)
}

/// An argument larger than any value can be is refused before it costs anything. The parser has seen to keys.
fn check_limits(arguments: &Arguments<'_>) -> Result<(), Reply> {
    let max = limits::VALUE_SIZE_MAX;
    for argument in arguments.list(1).iter() {
        if max < argument.len() {
            return Err(Reply::error(format!(
                "ERR value is {} bytes, the keyspace `default` allows {max} (`value_size_max`)",
                argument.len()
            )));
        }
    }
    Ok(())
}

pub(crate) fn gone() -> Reply {
    ErrorKind::Stopping.reply("")
}

/// The one hash slot of a transaction's keys.
pub(super) fn transaction_slot(
    commands: &[OwnedCommand],
    watches: &[(Bytes, u64)],
) -> Result<Option<u16>, Reply> {
    let mut slots: BTreeSet<u16> = watches.iter().map(|(key, _)| slots::slot(key)).collect();
    for owned in commands {
        let arguments = owned.arguments();
        let command = evenkeel_wire::command::parse(&arguments)
            .map_err(|error| Reply::error(error.to_string()))?;
        if key_scan::is_about_all_keys(&command) {
            return Err(Reply::error(
                "ERR a command about all keys cannot be part of a transaction in the keyspace \
                 `default`",
            ));
        }
        check_limits(&arguments)?;
        slots.extend(slots_named(&command));
    }
    if slots.len() <= 1 {
        Ok(slots.first().copied())
    } else {
        Err(ErrorKind::CrossSlot.reply(CROSS_SLOT))
    }
}
