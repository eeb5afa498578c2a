//! Evaluates a request into a reply, writes and conditions. `entries` encodes those for the log.
//!
//! Evaluation changes no state. A request with a request id sees the leader's pending writes, and
//! any other request sees only applied state.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::batch::operation_size_max;
use evenkeel_engine::store::Store;
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

pub(super) use self::entries::{Entries, encode};
use crate::command::{Invocation, OwnedInvocation};
use crate::context::{NodeContext, ScriptClock, keyspace_of, shard_of};
use crate::diagnostics::observe::{Fact, observe};
use crate::encoding::bounds::Bounds;
use crate::encoding::transaction::{Event, Record};
use crate::evaluation::{Chunking, Write};
use crate::leases::Lookup;
use crate::pubsub::ChangeFeed;
use crate::replication::group::Group;
use crate::state_machine::{
    ABSENT, Fetched, GroupView, Missing, Moment, TimeMapping, flushdb, key_scan, touch_keys,
};
use crate::storage::{Quota, Storage};
use crate::task::{Request, Task};

mod entries;
mod key_range;
mod leases;
mod steps;
mod transactions;

/// A key range adds its number to watch tokens at this bit, so that no token matches after its key has
/// moved. The log index is below it, and `server::items` puts the keyspace id above it.
const RANGE_TOKEN_SHIFT: u32 = 41;

/// Evaluates requests against the state of a group.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Evaluator {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    feed: Rc<ChangeFeed>,
}

/// The result of evaluating a task. Nothing is proposed yet.
pub(crate) struct Evaluated {
    pub(crate) reply: Reply,
    pub(crate) writes: Vec<Write>,
    /// The events of the writes, if any node wants them.
    changes: Vec<Change>,
    /// The keys that were read and their versions, sorted by key and without duplicates.
    conditions: Vec<(Bytes, u64)>,
    /// Whether the result depends on a write that is not applied yet.
    pub(crate) speculative: bool,
    /// The reply may hold elements that the writes remove, so a retry must get it too.
    may_pop: bool,
    /// The puts may do more than remove elements from collections.
    pub(super) may_add: bool,
    /// The writes of the leading entries; see `entries`.
    leading: Vec<Write>,
    /// The first key and the index of each leading entry that is proposed already.
    proposed: Vec<(Bytes, u64)>,
    /// Whether the result depends on a key that has expired by the leader's clock, but not by the
    /// time of any applied entry.
    pub(crate) sees_unlogged_expiry: bool,
    /// The encoded bounds of the key range, if the task changes them.
    pub(crate) new_bounds: Option<Vec<u8>>,
    pub(crate) record: Option<Box<Record>>,
    /// The keys that a command could have changed. Empty unless the group has leases.
    pub(super) targets: Vec<Bytes>,
    /// What a `GETLEASE` has found. Its reply follows once the leader is confirmed.
    pub(super) lookup: Option<Box<Lookup>>,
}

impl Evaluated {
    /// Returns a result that changes nothing.
    pub(super) fn of_reply(reply: Reply) -> Evaluated {
        Evaluated {
            reply,
            writes: Vec::new(),
            changes: Vec::new(),
            conditions: Vec::new(),
            speculative: false,
            may_pop: false,
            may_add: false,
            leading: Vec::new(),
            proposed: Vec::new(),
            sees_unlogged_expiry: false,
            new_bounds: None,
            record: None,
            targets: Vec::new(),
            lookup: None,
        }
    }

    pub(super) fn decides_flush(&self) -> bool {
        let event = self.record.as_ref().and_then(|record| record.event.as_ref());
        matches!(event, Some(Event::Decided(decision)) if decision.flush.is_some())
    }

    /// Returns the keys that were read or written.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.conditions.iter().map(|(key, _)| key).chain(self.writes.iter().map(Write::key))
    }
}

/// Collects the writes and conditions of the commands of one request.
struct Draft<'a> {
    store: &'a Store,
    fetched: &'a Fetched,
    /// The group's hash slots.
    slots: Range<u16>,
    now_ms: u64,
    /// Commands are evaluated in wall time.
    time_mapping: TimeMapping,
    feed: &'a ChangeFeed,
    script_clock: &'a ScriptClock,
    changes: Vec<Change>,
    writes: Vec<Write>,
    conditions: Vec<(Bytes, u64)>,
    leading: Vec<Write>,
    may_add: bool,
    has_popped: bool,
    bounds: Option<Bounds>,
    new_bounds: Option<Vec<u8>>,
    record: Option<Box<Record>>,
    /// `None` unless the group has leases.
    targets: Option<Vec<Bytes>>,
    lookup: Option<Box<Lookup>>,
}

impl Evaluator {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        feed: &Rc<ChangeFeed>,
    ) -> Rc<Evaluator> {
        Rc::new(Evaluator {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            feed: Rc::clone(feed),
        })
    }

    /// Evaluates a request at `now_ms`. Fails with the data that must be fetched from the log
    /// first.
    pub(crate) fn evaluate_task(
        &self,
        group: &Group,
        request: &Request,
        fetched: &Fetched,
        now_ms: u64,
        now: Moment,
    ) -> Result<Evaluated, Missing> {
        let store = self.storage.store_of(group.number);
        let overlay = request.request_id.is_some().then_some(group.proposals.overlay());
        let view = GroupView::new(&store, overlay, fetched);
        let view =
            view.with_ttls(self.context.settings().ttls_in_groups(keyspace_of(group.number)));

        let bounds = group.bounds(&self.context);
        let view = view
            .with_chunking(self.chunking(group, bounds.is_some()))
            .at(now_ms, group.machine.time_ms);
        let store = &*store;
        let slots = self.context.slots_of(group.number);
        let time_mapping = group.time_mapping(now_ms, now);
        let mut draft = Draft {
            store,
            fetched,
            slots,
            now_ms,
            time_mapping,
            feed: &self.feed,
            script_clock: self.context.script_clock(),
            changes: vec![],
            writes: vec![],
            conditions: vec![],
            leading: vec![],
            may_add: false,
            has_popped: false,
            bounds,
            new_bounds: None,
            record: None,
            targets: (!group.fill_leases.is_empty()).then(Vec::new),
            lookup: None,
        };
        let reply = match &request.task {
            Task::Transaction(batch) if request.is_batch => draft.run_batch(group, batch, &view),
            task => draft.run_task(group, task, &view),
        };
        view.check()?;
        draft.move_chunks_ahead(group);
        let may_pop = view.saw_collection() || draft.has_popped;
        let reply = reply?;
        let mut conditions = draft.conditions;
        // Keep the first condition on each key. Watches were added in reverse, so the last watch of
        // a key wins.
        conditions.sort_by(|(one, _), (other, _)| one.cmp(other));
        conditions.dedup_by(|(later, _), (earlier, _)| later == earlier);
        Ok(Evaluated {
            reply,
            writes: draft.writes,
            changes: draft.changes,
            conditions,
            may_pop,
            may_add: draft.may_add,
            leading: draft.leading,
            speculative: view.was_speculative(),
            proposed: Vec::new(),
            sees_unlogged_expiry: view.saw_unlogged_expiry(),
            new_bounds: draft.new_bounds,
            record: draft.record,
            targets: draft.targets.unwrap_or_default(),
            lookup: draft.lookup,
        })
    }

    fn chunking(&self, group: &Group, is_range: bool) -> Chunking {
        Chunking {
            collections: !is_range, // A split could separate a collection from its chunks.
            strings: self.context.chunks_strings(keyspace_of(group.number)),
            ..Chunking::IN_LOG
        }
    }

    /// Evaluates a read on the applied state at `now_ms`. Returns `None` if the reply depends on an
    /// expiry that the leader must commit first, on a transaction, or on keys that are in another range.
    /// Fails with the data that must be fetched from the log first.
    pub(crate) fn read(
        &self,
        group: &Group,
        request: &Request,
        fetched: &Fetched,
        now_ms: u64,
    ) -> Result<Option<Reply>, Missing> {
        assert!(request.request_id.is_none(), "a read has no request id");
        if group.need_of(request).is_some() || self.check_bounds(group, request).is_some() {
            return Ok(None);
        }

        let evaluated = self.evaluate_task(group, request, fetched, now_ms, Moment::now())?;
        let is_valid = self.is_quiet_for(group, request, now_ms)
            && self.is_valid_after_failover(request, &evaluated);
        Ok(is_valid.then_some(evaluated.reply))
    }

    /// See `Group::is_quiet_for`.
    #[inline]
    pub(super) fn is_quiet_for(&self, group: &Group, request: &Request, now_ms: u64) -> bool {
        request.quiet_ms == 0
            || group.is_quiet_for(request, &self.storage.store_of(group.number), now_ms)
    }

    /// Evaluates a read of keys on the applied state, and records its accesses. Returns `None` if it needs more than
    /// that: data from the log, a logged expiry, or its turn.
    pub(super) fn read_in_memory(
        &self,
        group: &Group,
        command: &Invocation<'_>,
        now: Moment,
    ) -> Option<Reply> {
        let now_ms = group.time_ms_at(now);
        let mapping = group.time_mapping(now_ms, now);
        let store = &mut *self.storage.store_of_mut(group.number);
        let fetched = Fetched::default();
        let view = GroupView::new(store, None, &fetched)
            .with_chunking(self.chunking(group, group.bounds(&self.context).is_some()))
            .without_versions()
            .at(now_ms, group.machine.time_ms);

        let evaluate = || command.evaluate(&mapping.view(&view), mapping.wall_ms());
        let done = self.context.long_work().run(evaluate)?.ok()?;
        assert!(done.writes.is_empty(), "a read writes nothing");
        if view.saw_unlogged_expiry() || view.check().is_err() {
            return None;
        }

        let first_lookup = view.first_lookup();
        if command.is_use() {
            touch_keys(store, command, first_lookup);
        }
        Some(done.reply)
    }

    /// Whether the reply stays valid after a leader change, that is, it depends on no expiry that
    /// is not in the replication log yet. If the log is full, the time cannot be committed and the
    /// local clock is trusted.
    pub(super) fn is_valid_after_failover(&self, request: &Request, evaluated: &Evaluated) -> bool {
        if evaluated.sees_unlogged_expiry && self.quota.is_out_of_space() {
            observe(self.context.replica(), request.group, || Fact::ExpiryNotLogged);
            return true;
        }
        !evaluated.sees_unlogged_expiry || PlantedBug::UnloggedExpiryServed.is_planted()
    }

    /// Records the keys that a request has found, in a keyspace that spares them from eviction.
    #[inline]
    pub(super) fn record_reads(&self, request: &Request, evaluated: &Evaluated) {
        let mut store = self.storage.store_of_mut(request.group);
        if !store.tracks_reads()
            || matches!(&request.task, Task::Command(command) if !command.borrowed().is_use())
        {
            return;
        }
        let is_found = |(_, version): &&(Bytes, u64)| *version != 0 && version & ABSENT == 0;
        evaluated.conditions.iter().filter(is_found).for_each(|(key, _)| store.note_read(key));
    }

    /// Records the accesses of an answered read for the eviction policy.
    pub(crate) fn record_access(&self, request: &Request, fetched: &Fetched) {
        let command = match &request.task {
            Task::Command(command) => Some(command.borrowed()),
            Task::Transaction(transaction) if transaction.only_reads() => {
                transaction.commands().next()
            }
            _ => None,
        };
        // Fetched values were counted when they were loaded into memory.
        if fetched.values.is_empty()
            && let Some(command) = command
            && command.is_use()
        {
            touch_keys(&mut self.storage.store_of_mut(request.group), &command, None);
        }
    }
}

impl Draft<'_> {
    fn run_task(
        &mut self,
        group: &Group,
        task: &Task,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let token = |key: &Bytes| self.token(group, key, view);

        match task {
            Task::InRange(task) => self.run_in_range(group, task, view),
            Task::Step(step) => self.run_step(group, step, view),
            Task::Command(owned) if owned.borrowed().is_on_leases() => {
                self.run_on_lease(group, &owned.borrowed(), view)
            }
            Task::Command(owned) => self.run(owned, view),
            Task::FlushDb { upto, from } => {
                let reply;
                (reply, self.writes) = flushdb::step(
                    self.store,
                    group.proposals.overlay(),
                    self.slots.clone(),
                    *upto,
                    *from,
                )?;
                self.changes.push(Change::of_all_keys());
                Ok(reply)
            }
            Task::Versions(keys) => {
                Ok(Reply::Array(keys.iter().map(|key| Reply::Integer(token(key) as i64)).collect()))
            }
            Task::Transaction(transaction) => self.run_transaction(group, transaction, view),
            Task::OpenSession { .. }
            | Task::Range { .. }
            | Task::Evict(_)
            | Task::ChangePlacement(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::ReadIndex
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => unreachable!("these tasks are served without evaluation"),
        }
    }

    /// Returns a key's watch token. A put takes the index of the request's last entry as its version.
    fn token(&self, group: &Group, key: &[u8], view: &GroupView<'_>) -> u64 {
        let token = match self.writes.iter().rfind(|write| write.key() == key) {
            Some(Write::Put { .. }) => {
                group.last_proposed().next().0 + entries::by_entry(&self.leading).count() as u64
            }
            Some(Write::Delete { .. }) => ABSENT,
            None => view.token(&group.machine.delete_watermarks, key, self.now_ms),
        };
        token ^ self.token_salt(group)
    }

    fn token_salt(&self, group: &Group) -> u64 {
        let range = shard_of(group.number).filter(|_| self.bounds.is_some());
        range.map_or(0, |id| u64::from(id.shard) << RANGE_TOKEN_SHIFT)
    }

    /// Discards all writes and conditions, and returns `refusal`.
    fn refuse(&mut self, refusal: Reply) -> Reply {
        self.writes.clear();
        self.leading.clear();
        self.changes.clear();
        self.conditions.clear();
        refusal
    }

    /// Evaluates one command.
    fn run(&mut self, owned: &OwnedInvocation, view: &GroupView<'_>) -> Result<Reply, Missing> {
        let command = owned.borrowed();
        let mapping = self.time_mapping;
        if let Some(command) = command.over_all_keys() {
            let time_ms = view.scan_time_ms(&self.slots);
            let slots = self.slots.clone();
            let random = self.fetched.random;
            let (reply, scan_writes) =
                key_scan::evaluate(command, self.store, slots, time_ms, random)?;
            self.writes.extend(scan_writes);
            return Ok(reply);
        }
        let done = command.evaluate(&mapping.view(view), mapping.wall_ms()).map_err(|keys| {
            Missing::Values(keys.iter().map(|key| Bytes::copy_from_slice(key)).collect())
        })?;
        if let Some(targets) = self.targets.as_mut().filter(|_| command.is_write()) {
            let changeable = command.key_permissions().filter(|(_, needed)| needed.may_change());
            targets.extend(changeable.map(|(key, _)| owned.share(key)));
        }
        self.may_add |= !done.writes.is_empty() && command.may_add(&done);
        if self.feed.is_wanted() {
            self.changes.extend(done.changes());
        }
        let share = |bytes: &[u8]| owned.share(bytes);
        self.conditions.extend(done.reads.into_iter().map(|(key, version)| (share(key), version)));
        self.add_writes(done.writes.into_iter().map(|update| Write::of(update, share)));
        Ok(done.reply)
    }

    /// Adds writes whose expiry times are in wall time.
    fn add_writes(&mut self, writes: impl Iterator<Item = Write>) {
        self.writes.extend(writes.map(|mut write| {
            if let Write::Put { expires_at_ms, .. } = &mut write {
                *expires_at_ms = self.time_mapping.to_group(*expires_at_ms);
            }
            write
        }));
    }
}

fn operation_size(write: &Write) -> usize {
    match write {
        Write::Put { key, value, .. } => operation_size_max(key.len(), value.len()),
        Write::Delete { key } => operation_size_max(key.len(), 0),
    }
}
