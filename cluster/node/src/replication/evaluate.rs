//! What a request comes to on its leader, and how that is written for the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{BatchBuilder, operation_size_max};
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::Store;
use evenkeel_wire::command::{OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use crate::command::{
    self, Outcome as Evaluation, REPLY_SIZE_MAX, Request, Task, View, refuse_transaction,
};
use crate::context::NodeContext;
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::observe::{Fact, observe};
use crate::encoding::entry::{CONDITION_COUNT_MAX, Conditions, RequestId, WriteContext};
use crate::encoding::reply;
use crate::replication::group::Group;
use crate::replication::leader::Proposal;
use crate::state_machine::{
    Fetched, GroupView, Missing, SAVED_REPLY_SIZE_MAX, Write, flushdb, key_scan, touch_keys,
};
use crate::storage::{Quota, Storage};

/// The values that one transaction makes on its way, in bytes: everybody waits while it is evaluated.
const MADE_BYTES_MAX: usize = 64 * RECORD_PAYLOAD_SIZE_MAX;

/// And those that are read from the disk for it: they are held until it is over, whatever the budget is.
const FETCHED_BYTES_MAX: usize = 2 * REPLY_SIZE_MAX;

/// Evaluates requests against the state of a group.
pub(crate) struct Evaluator {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
}

/// What a task comes to, before anything is proposed.
pub(crate) struct Evaluated {
    pub(crate) reply: Reply,
    pub(crate) writes: Vec<Write>,
    /// Keys relied on, with their versions: in order, each once.
    conditions: Vec<(Bytes, u64)>,
    pub(crate) speculative: bool,
    /// Some key is over, and no entry has said so yet.
    pub(crate) sees_unlogged_expiry: bool,
}

/// What the commands of one request write and rely on, so far.
struct Draft<'a> {
    store: &'a Store,
    fetched: &'a Fetched,
    /// Those of the group.
    slots: Range<u16>,
    now_ms: u64,
    writes: Vec<Write>,
    conditions: Vec<(Bytes, u64)>,
}

/// What the writes of a transaction take.
///
/// Nobody ever sees a value that a later command of it replaces or deletes: its put stays, since the key has come and
/// gone, but without the bytes.
#[derive(Default)]
struct Puts {
    /// Where among the writes each key's last one is.
    last: BTreeMap<Bytes, usize>,
    /// In an entry, in bytes.
    size: usize,
    /// With all that was replaced.
    made: usize,
}

impl Evaluator {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
    ) -> Rc<Evaluator> {
        Rc::new(Evaluator {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
        })
    }

    /// `Err`: this has to be fetched first.
    pub(crate) fn evaluate_task(
        &self,
        group: &Group,
        request: &Request,
        fetched: &Fetched,
        now_ms: u64,
    ) -> Result<Evaluated, Missing> {
        let store = self.storage.store();
        let overlay = request.stamp.is_some().then_some(&group.overlay);
        let view = GroupView::new(&store, overlay, fetched);
        let view = view.with_ttl_jitter(self.context.config().default_ttl_jitter_percent);
        let mut view = view.at(now_ms, group.machine.time_ms);
        let (store, slots) = (&*store, self.context.slots_of(group.number));
        let mut draft = Draft { store, fetched, slots, now_ms, writes: vec![], conditions: vec![] };
        let reply = draft.run_task(group, &request.task, &mut view);
        view.check()?;
        let (reply, Draft { writes, mut conditions, .. }) = (reply?, draft);
        // Of one key what was relied on first counts, and of its watches the last.
        conditions.sort_by(|(one, _), (other, _)| one.cmp(other));
        conditions.dedup_by(|(later, _), (earlier, _)| later == earlier);
        let (speculative, sees_unlogged_expiry) =
            (view.was_speculative(), view.saw_unlogged_expiry());
        Ok(Evaluated { reply, writes, conditions, speculative, sees_unlogged_expiry })
    }

    /// `Err`: the refusal of what does not fit an entry.
    pub(crate) fn write_proposal<'a>(
        &self,
        group: &Group,
        evaluated: &'a Evaluated,
        (stamp, is_copy): (RequestId, bool),
        now_ms: u64,
    ) -> Result<Proposal<'a>, Reply> {
        if CONDITION_COUNT_MAX < evaluated.conditions.len() {
            return Err(Reply::error(format!(
                "ERR the request depends on {} keys of one shard, at most {CONDITION_COUNT_MAX} are \
                 possible: split it",
                evaluated.conditions.len()
            )));
        }
        let encoded = reply::encode(&evaluated.reply);
        // No session keeps a longer one, so the log need not have it: who asked is told by this node, or that it is
        // no longer kept.
        let is_short = encoded.len() <= SAVED_REPLY_SIZE_MAX;
        let context = WriteContext {
            term_of_evaluation: group.term,
            time_ms: now_ms,
            session: stamp,
            reply: if is_short { &encoded } else { &[] },
            conditions: Conditions::Given(&evaluated.conditions),
        };
        let context = context.encode();
        let size: usize = evaluated.writes.iter().map(operation_size).sum();
        if RECORD_PAYLOAD_SIZE_MAX < context.len() + size + 16 {
            return Err(writes_too_much(context.len() + size));
        }
        let mut batch = BatchBuilder::with_capacity(&context, size);
        for write in &evaluated.writes {
            match write {
                Write::Put { key, value, expires_at_ms } => batch.put(key, value, *expires_at_ms),
                Write::Delete { key } => batch.delete(key),
            }
        }
        Ok(Proposal {
            payload: batch.finish(),
            writes: &evaluated.writes,
            reply: (!is_short).then(|| encoded.into()),
            is_final: !is_copy, // Its original may have taken effect by then.
        })
    }

    /// Whether a reply holds whoever leads next. Where nothing can be written, this leader's clock must do.
    pub(super) fn is_valid_after_failover(&self, request: &Request, evaluated: &Evaluated) -> bool {
        if evaluated.sees_unlogged_expiry && self.quota.is_out_of_space() {
            observe(self.context.replica(), request.group, || Fact::EndUnwritten);
            return true;
        }
        !evaluated.sees_unlogged_expiry || planted(Bug::EndNotKept)
    }

    /// What the applied state says to a request that only reads, at this time. `None`: that a key is over by
    /// then, its leader has to say. `Err`: this has to be fetched first.
    pub(crate) fn read(
        &self,
        group: &Group,
        request: &Request,
        fetched: &Fetched,
        now_ms: u64,
    ) -> Result<Option<Reply>, Missing> {
        assert!(request.stamp.is_none(), "what is numbered may write");
        let evaluated = self.evaluate_task(group, request, fetched, now_ms)?;
        Ok(self.is_valid_after_failover(request, &evaluated).then_some(evaluated.reply))
    }

    /// A read has been answered: what it asked for had better stay in memory.
    pub(crate) fn record_access(&self, request: &Request, fetched: &Fetched) {
        let Task::Command(owned) = &request.task else { return };
        // What was fetched has just come into memory, and was counted then.
        if fetched.values.is_empty()
            && let Ok(command) = parse(&owned.arguments())
            && command::is_use(&command)
        {
            touch_keys(&mut self.storage.store_mut(), &command);
        }
    }
}

impl Draft<'_> {
    fn run_task(
        &mut self,
        group: &Group,
        task: &Task,
        view: &mut GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let now_ms = self.now_ms;
        let token = |key: &Bytes| view.token(&group.machine.vanished, key, now_ms);
        match task {
            Task::Command(owned) => self.run(owned, view),
            Task::Flush { upto, from } => {
                let reply;
                (reply, self.writes) =
                    flushdb::step(self.store, &group.overlay, self.slots.clone(), *upto, *from)?;
                Ok(reply)
            }
            Task::Versions(keys) => {
                Ok(Reply::Array(keys.iter().map(|key| Reply::Integer(token(key) as i64)).collect()))
            }
            Task::Transaction { commands, watches } => {
                // Each is looked at: all that may be shelved come back together.
                if watches.iter().filter(|(key, was)| token(key) != *was).count() != 0 {
                    return Ok(Reply::NullArray);
                }
                if let Some(refusal) = refuse_transaction(commands, |key| view.get(key).size()) {
                    return Ok(refusal);
                }
                self.conditions.extend(watches.iter().rev().cloned());
                self.run_all(commands, view)
            }
            Task::OpenSession { .. }
            | Task::Range { .. }
            | Task::Place(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::Progress
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => unreachable!("answered before anything is evaluated"),
        }
    }

    /// Evaluates the commands of a transaction, each on top of those before. A few bytes may write a megabyte: so it
    /// is refused as soon as it does not fit an entry.
    fn run_all(
        &mut self,
        commands: &[OwnedCommand],
        view: &mut GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let mut replies = Vec::with_capacity(commands.len());
        let (mut puts, mut missing) = (Puts::default(), BTreeSet::new());
        for owned in commands {
            let earlier = self.writes.len();
            match self.run(owned, view) {
                Ok(reply) => replies.push(reply),
                // Going on finds out what else is missing: all of it is read side by side.
                Err(Missing::Values(keys)) => missing.extend(keys),
                Err(missing) => return Err(missing),
            }
            view.write(&self.writes[earlier..], self.now_ms);
            match puts.add(&mut self.writes, earlier) {
                Ok(()) => (),
                Err(refusal) if missing.is_empty() => return Ok(self.refuse(refusal)),
                Err(_) => break, // With the values it may come to something else.
            }
        }
        if missing.is_empty() {
            return Ok(Reply::Array(replies));
        }
        let size_of = |key: &Bytes| self.store.peek(slots::slot(key), key).map(|found| found.size);
        let size = self.fetched.bytes()
            + missing.iter().filter_map(size_of).map(|size| size as usize).sum::<usize>();
        if FETCHED_BYTES_MAX < size {
            return Ok(self.refuse(Reply::error(format!(
                "ERR the transaction needs {size} bytes of values that are not in memory, at most \
                 {FETCHED_BYTES_MAX} are possible: split it"
            ))));
        }
        Err(Missing::Values(missing.into_iter().collect()))
    }

    /// Nothing is written, and nothing relied on.
    fn refuse(&mut self, refusal: Reply) -> Reply {
        self.writes.clear();
        self.conditions.clear();
        refusal
    }

    /// Evaluates one command.
    fn run(&mut self, owned: &OwnedCommand, view: &GroupView<'_>) -> Result<Reply, Missing> {
        let arguments = owned.arguments();
        let command = match parse(&arguments) {
            Ok(command) => command,
            Err(error) => return Ok(Reply::error(error.to_string())),
        };
        if key_scan::is_about_all_keys(&command) {
            let time_ms = view.time_for_all(&self.slots);
            let (slots, random) = (self.slots.clone(), self.fetched.random);
            let (reply, swept) = key_scan::evaluate(&command, self.store, slots, time_ms, random)?;
            self.writes.extend(swept);
            return Ok(reply);
        }
        match command::evaluate(&command, view, self.now_ms) {
            Evaluation::NeedValues { keys } => {
                Err(Missing::Values(keys.into_iter().map(Bytes::copy_from_slice).collect()))
            }
            Evaluation::Done { reply, writes, reads } => {
                let relied_on = reads.into_iter().map(|(key, version)| (owned.share(key), version));
                self.conditions.extend(relied_on);
                self.writes.extend(writes.into_iter().map(|write| Write::keep(write, owned)));
                Ok(reply)
            }
        }
    }
}

impl Puts {
    /// Counts the writes from `first` on. `Err`: the refusal of so much.
    fn add(&mut self, writes: &mut [Write], first: usize) -> Result<(), Reply> {
        for index in first..writes.len() {
            self.size += operation_size(&writes[index]);
            self.made += operation_size(&writes[index]);
            let earlier = self.last.insert(writes[index].key().clone(), index);
            if let Some(Write::Put { value, .. }) = earlier.map(|earlier| &mut writes[earlier]) {
                self.size -= std::mem::take(value).len();
            }
        }
        if RECORD_PAYLOAD_SIZE_MAX < self.size {
            return Err(writes_too_much(self.size));
        }
        if MADE_BYTES_MAX < self.made {
            return Err(Reply::error(format!(
                "ERR the transaction makes {} bytes of values or more, one out of the other, at most \
                 {MADE_BYTES_MAX} are possible: split it",
                self.made
            )));
        }
        Ok(())
    }
}

fn writes_too_much(size: usize) -> Reply {
    Reply::error(format!(
        "ERR the request writes {size} bytes or more to one shard at once, at most \
         {RECORD_PAYLOAD_SIZE_MAX} are possible: split it"
    ))
}

fn operation_size(write: &Write) -> usize {
    match write {
        Write::Put { key, value, .. } => operation_size_max(key.len(), value.len()),
        Write::Delete { key } => operation_size_max(key.len(), 0),
    }
}
