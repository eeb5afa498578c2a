//! The way of a command: which groups own its keys, who leads them, and what to do when nobody answers.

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

use crate::api::{Execution, KEYSPACE_CACHE, KEYSPACE_DEFAULT, KEYSPACE_NAMES, Order, Watched};
use crate::command::scatter::{self, Plan, Split};
use crate::command::{self, Access, scan};
use crate::config::ClusterMode;
use crate::errand::{Errand, timed_out};
use crate::group::group_of;
use crate::lead::is_write;
use crate::node::Node;
use crate::order::{Caller, Entry, Kind, Parts, Slots, Turn};
use crate::range::unordered;
use crate::request::{Request, Task};
use crate::space::is_refusal;
use crate::sweep;

/// As Redis says it: cluster clients look for the first word.
const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sweep {
    Sum,
    FirstKey,
    Flush,
}

impl Node {
    /// Starts a data command. The reply is there at once if nothing has to be waited for.
    ///
    /// `order` belongs to the connection. What is not a data command gets a clear error.
    pub fn execute(
        self: &Rc<Node>,
        keyspace: u8,
        arguments: &Arguments<'_>,
        command: &Command<'_>,
        order: &Order,
    ) -> Execution {
        match keyspace {
            // `FLUSHALL` is about both, wherever it is sent.
            KEYSPACE_CACHE if !matches!(command, Command::FlushAll) => {
                self.begin_cache(command, || OwnedCommand::new(arguments), order)
            }
            KEYSPACE_DEFAULT | KEYSPACE_CACHE => {
                let kind = match (is_write(command), sweep::is_sweep(command)) {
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
    pub fn transaction(
        self: &Rc<Node>,
        keyspace: u8,
        commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &Order,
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
            return self.begin_cache_transaction(commands, watched(keyspace), order);
        }
        let watches = watched(keyspace);
        match self.transaction_slot(&commands, &watches) {
            Err(refusal) => Execution::Done(refusal),
            Ok(None) => {
                // No key at all: nothing to decide.
                let nothing = commands.iter().map(|_| Reply::Null).collect();
                Execution::Done(Reply::Array(nothing))
            }
            Ok(Some(slot)) => {
                let task = Task::Transaction { commands, watches };
                let request = Request::new(self.group_of(slot), task);
                self.begin(Job::One(request), Kind::Write, Slots::One(slot), of_leaders(order))
            }
        }
    }

    /// The versions of keys, for `WATCH`: one entry a key, or the error to answer with.
    pub async fn watch(
        self: Rc<Node>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: Order,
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
                self.recall(&key).await;
                self.token_cache(&key)
            } else {
                let group = self.group_of(slots::slot(&key));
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
                        _ => return Err(Reply::error("ERR another node sent a strange version")),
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
                let place = place.ok_or_else(sweep::invalid_cursor)?;
                match self.scanned_group(place.slot) {
                    Some(group) => Ok(one(group)),
                    None => Err(scan::reply(0, Vec::new())),
                }
            }
            Command::KeyRange(_) if self.config.default_ordered => Ok(Job::Range(owned())),
            Command::KeyRange(_) => Err(unordered(KEYSPACE_DEFAULT, &self.config.name)),
            Command::DbSize => Ok(Job::Sweep(owned(), Sweep::Sum)),
            Command::Keys { pattern } => Ok(Job::Keys(Bytes::copy_from_slice(pattern))),
            Command::RandomKey => Ok(Job::Sweep(owned(), Sweep::FirstKey)),
            Command::FlushDb | Command::FlushAll => Ok(Job::Sweep(owned(), Sweep::Flush)),
            _ => match scatter::split(command, |key| {
                let slot = slots::slot(key);
                slots.borrow_mut().add(slot);
                self.group_of(slot)
            }) {
                Split::NoKeys => Err(Reply::error("ERR this command is not about keys")),
                Split::One { shard } => Ok(one(shard)),
                Split::Refused(refusal) => Err(refusal),
                // Each part might be answered `MOVED`, after another one had its effect.
                Split::Many { .. } if self.config.mode == ClusterMode::Redirect => {
                    Err(Reply::error(CROSS_SLOT))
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

    /// The one hash slot of a transaction's keys.
    pub(crate) fn transaction_slot(
        &self,
        commands: &[OwnedCommand],
        watches: &[(Bytes, u64)],
    ) -> Result<Option<u16>, Reply> {
        let mut slots: BTreeSet<u16> = watches.iter().map(|(key, _)| slots::slot(key)).collect();
        for owned in commands {
            let arguments = owned.arguments();
            let command = evenkeel_wire::command::parse(&arguments)
                .map_err(|error| Reply::error(error.to_string()))?;
            if sweep::is_sweep(&command) {
                return Err(Reply::error(
                    "ERR a command about all keys cannot be part of a transaction in the keyspace \
                     `default`",
                ));
            }
            check_limits(&arguments)?;
            slots.extend(slots_named(&command));
        }
        if slots.len() <= 1 { Ok(slots.first().copied()) } else { Err(Reply::error(CROSS_SLOT)) }
    }

    fn begin(self: &Rc<Node>, job: Job, kind: Kind, slots: Slots, caller: Caller) -> Execution {
        match (caller.order.enter(kind, slots), job) {
            (Entry::Now(turn), Job::One(request)) => self.start_one(request, kind, caller, turn),
            (Entry::Now(turn), job) => {
                Execution::Pending(Box::pin(Rc::clone(self).perform(job, caller, Some(turn))))
            }
            (Entry::Later(receiver), job) => {
                let node = Rc::clone(self);
                let caller = Caller { came_us: runtime::clock::monotonic_us(), ..caller };
                Execution::Pending(Box::pin(async move {
                    let turn = receiver.await.ok();
                    node.perform(job, caller, turn).await
                }))
            }
        }
    }

    /// The common case: the first try happens at once, and a lease read is answered by it.
    fn start_one(
        self: &Rc<Node>,
        request: Request,
        kind: Kind,
        caller: Caller,
        turn: Turn,
    ) -> Execution {
        let mut errand = Errand::new(self, request, kind == Kind::Write).of(caller);
        errand.turn = Some(turn);
        match errand.try_now() {
            Some(reply) => Execution::Done(reply),
            None => Execution::Pending(Box::pin(errand.run())),
        }
    }

    async fn perform(self: Rc<Node>, job: Job, caller: Caller, turn: Option<Turn>) -> Reply {
        if let Job::One(request) = job {
            let writes = request.needs_session();
            let mut errand = Errand::new(&self, request, writes).of(caller);
            errand.turn = turn;
            return errand.run().await;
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
    async fn perform_parts(self: Rc<Node>, job: Job, caller: Caller) -> Reply {
        match job {
            Job::One(_) => unreachable!("it has no parts"),
            Job::Many(requests, plan) => {
                let writes = requests.first().is_some_and(Request::needs_session);
                let parts: Vec<_> = requests
                    .into_iter()
                    .map(|request| {
                        let errand = Errand::new(&self, request, writes).of(caller.clone());
                        runtime::spawn(errand.run())
                    })
                    .collect();
                let mut replies = Vec::with_capacity(parts.len());
                for part in parts {
                    replies.push(part.await.unwrap_or_else(gone));
                }
                let is_begun = writes && !replies.iter().all(did_nothing);
                said_of_all(scatter::merge(&plan, replies), is_begun)
            }
            Job::Range(command) => self.range(command, caller).await,
            Job::Keys(pattern) => self.keys(&pattern, &caller).await,
            Job::Sweep(command, sweep) => self.sweep(command, sweep, caller).await,
        }
    }

    async fn sweep(self: Rc<Node>, command: OwnedCommand, sweep: Sweep, caller: Caller) -> Reply {
        let mut groups = self.swept_groups();
        let start = runtime::random_u64() as usize % groups.len().max(1);
        groups.rotate_left(start);
        let (mut sum, mut is_begun) = (0, false);
        for group in groups {
            let reply = match sweep {
                Sweep::Flush => self.flush(group, &caller, &mut is_begun).await,
                _ => self.sweep_once(group, Task::Command(command.clone()), &caller).await,
            };
            match (sweep, reply) {
                (_, error @ Reply::Error(_)) => return said_of_all(error, is_begun),
                (Sweep::Sum, Reply::Integer(count)) => sum += count,
                (Sweep::FirstKey, key @ Reply::Bulk(_)) => return key,
                _ => (),
            }
        }
        if sweep == Sweep::Flush && self.flushes_everything(&command) {
            self.flush_cache().await;
        }
        match sweep {
            Sweep::Sum => Reply::Integer(sum),
            Sweep::FirstKey => Reply::Null,
            Sweep::Flush => Reply::OK,
        }
    }

    pub(crate) async fn sweep_once(
        self: &Rc<Node>,
        group: u32,
        task: Task,
        caller: &Caller,
    ) -> Reply {
        let request = Request::new(group, task);
        let writes = request.needs_session();
        Errand::new(self, request, writes).of(caller.clone()).run().await
    }

    fn flushes_everything(&self, command: &OwnedCommand) -> bool {
        let arguments = command.arguments();
        matches!(evenkeel_wire::command::parse(&arguments), Ok(Command::FlushAll))
    }

    pub(crate) fn group_of(&self, slot: u16) -> u32 {
        group_of(slot, self.config.cluster.shard_count)
    }
}

impl Request {
    pub(crate) fn needs_session(&self) -> bool {
        match &self.task {
            Task::Command(owned) => {
                let arguments = owned.arguments();
                evenkeel_wire::command::parse(&arguments).is_ok_and(|command| is_write(&command))
            }
            Task::Transaction { .. } | Task::Flush { .. } => true,
            Task::Range { .. }
            | Task::Versions(_)
            | Task::OpenSession { .. }
            | Task::Place(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::Progress
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => false,
        }
    }
}

/// Whoever watches keys, or changes several at once, is told what is so now.
fn of_leaders(order: &Order) -> Caller {
    Caller { order: order.clone(), reads_replicas: false, came_us: 0, parts: None }
}

/// What is said of one part of a write, as it is so of all: that nothing was changed may be true of that part alone.
fn said_of_all(reply: Reply, is_begun: bool) -> Reply {
    if is_begun && did_nothing(&reply) { timed_out(true) } else { reply }
}

/// Whether a part of a write says that it has changed nothing.
fn did_nothing(reply: &Reply) -> bool {
    is_refusal(reply) || *reply == timed_out(false)
}

/// The hash slots of a command's keys.
pub(crate) fn slots_named(command: &Command<'_>) -> BTreeSet<u16> {
    let slots = RefCell::new(BTreeSet::new());
    let _where = scatter::split(command, |key| {
        slots.borrow_mut().insert(slots::slot(key));
        0
    });
    slots.into_inner()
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

/// Names the keyspaces there are.
pub fn unknown_keyspace(number: i64) -> Reply {
    Reply::error(format!(
        "ERR DB index is out of range: there is no keyspace {number}; 0 is `{}`, 1 is `{}`",
        KEYSPACE_NAMES[0], KEYSPACE_NAMES[1]
    ))
}

pub(crate) fn gone() -> Reply {
    Reply::error("ERR the node is stopping")
}
