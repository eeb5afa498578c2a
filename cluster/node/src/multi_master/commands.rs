//! Runs the ordinary data commands: reads their keys, evaluates the command on the latest sibling of
//! each, and writes new versions that replace what was read. A change of the TTL alone renews what was
//! read. Keys are independent of each other. Commands on counters and collections go to `typed`.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{Consistency, KeyspaceId};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::version::VersionSet;
use evenkeel_engine::version::typed::PAGE_SIZE_MAX;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, Outcome, RequestError};
use evenkeel_wire::peer::multi_master::Write;
use evenkeel_wire::reply::Reply;

use super::batches::WRITE_SIZE_MAX;
use super::coordinator::Call;
use super::replacement::Replacement;
use super::rpc::RETRY_PAUSE;
use super::typed::{Plan, Scope, outline};
use super::{
    MultiMaster, RESERVED_PREFIX, Result, WRITTEN_BYTES_MAX, dropped, exists, is_deleted, join_all,
};
use crate::api::Execution;
use crate::api::keyspace_limits::MULTI_MASTER_COLLECTION_SIZE_MAX;
use crate::command::properties::{CHANGES_TTL, CONDITIONAL, DELETES, MULTI_MASTER, OVERWRITES};
use crate::command::{Invocation, OwnedInvocation};
use crate::context::{PLACEMENT_GROUP, TtlSettings};
use crate::evaluation::{Done, REPLY_SIZE_MAX, Seen, Update, View};
use crate::request::pipeline::{Caller, Entry, Kind, PipelineOrder};
use crate::request::split::stopping_error;
use crate::types::detached::DetachedValue;

/// Number of keys of one command that are read or written at one time.
const WINDOW: usize = 128;

/// The versions of a command's keys.
pub(super) struct Versions {
    by_key: BTreeMap<Bytes, VersionSet>,
    /// The values of the keys that have edits.
    outlines: BTreeMap<Bytes, DetachedValue>,
    pub(super) ttls: TtlSettings,
}

impl Versions {
    pub(super) fn new(
        by_key: BTreeMap<Bytes, VersionSet>,
        ttls: TtlSettings,
        now_ms: u64,
    ) -> Versions {
        let edited = by_key.iter().filter(|(_, versions)| versions.has_edits());
        let outlines =
            edited.map(|(key, versions)| (key.clone(), outline(key, versions, now_ms))).collect();
        Versions { by_key, outlines, ttls }
    }
}

impl View for Versions {
    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        match self.outlines.get(key) {
            Some(outline) => outline.get_typed(key),
            None => (self.get(key), ValueType::STRING),
        }
    }

    fn get(&self, key: &[u8]) -> Seen<'_> {
        if let Some(outline) = self.outlines.get(key) {
            return outline.get(key);
        }
        let latest = self.by_key.get(key).and_then(|versions| match versions.siblings() {
            all @ [_, _, ..] if PlantedBug::OldestSiblingWins.is_planted() => {
                all.iter().min_by_key(|sibling| sibling.timestamp)
            }
            _ => versions.latest(),
        });
        match latest.and_then(|it| Some((it.value.as_ref()?, it.expires_at_ms))) {
            Some((value, expires_at_ms)) => Seen::Present { version: 1, expires_at_ms, value },
            None => Seen::Absent,
        }
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.ttls.jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.ttls.default_ms
    }
}

/// Returns the error for a command whose result depends on a single current value.
pub(crate) fn needs_consensus(what: &str) -> Reply {
    ErrorKind::Rejected.reply(format_args!(
        "{what} needs consensus, because every replica of a multi-master keyspace takes writes on \
         its own: use a `paxos` keyspace"
    ))
}

/// Checks a key, and the value that is written to it.
pub(super) fn check(key: &[u8], value_size: usize) -> Result<()> {
    if key.starts_with(RESERVED_PREFIX) {
        return Err(ErrorKind::Rejected.error("keys that start with \\0evenkeel\\0 are reserved"));
    } else if WRITTEN_BYTES_MAX < value_size {
        return Err(ErrorKind::Rejected.error(format_args!(
            "value is {value_size} bytes, at most {WRITTEN_BYTES_MAX} are allowed in a \
             multi-master keyspace"
        )));
    }
    Ok(())
}

impl MultiMaster {
    pub(crate) fn execute(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        if let Some(refusal) = self.refusal(command) {
            return Execution::Done(refusal);
        }
        let kind = match command.over_all_keys() {
            Some(_) => Kind::Exclusive,
            None if command.is_write() => Kind::Write,
            None => self.read_kind(),
        };
        let entry = order.enter(kind, command.keys().map(slots::slot).collect());
        let this = Rc::clone(self);
        let owned = command.into_owned();
        self.start(keyspace, order, entry, async move |call| {
            match owned.borrowed().over_all_keys() {
                Some(command) => Box::pin(this.run_on_all_keys(call, command, &owned)).await,
                None if owned.borrowed().has(MULTI_MASTER) => {
                    if let Some((reply, write)) = this.evaluate_small_set(call, &owned)
                        && let Some(result) = this.write_in_batch(call, write).await
                    {
                        return result.map(|()| reply);
                    }
                    Box::pin(this.run(call, &owned.borrowed())).await
                }
                None => Box::pin(this.run_on_replica(call, owned.clone())).await,
            }
        })
    }

    pub(super) fn refusal(&self, command: &Invocation<'_>) -> Option<Reply> {
        if command.has(MULTI_MASTER) && !command.has(CONDITIONAL) || Plan::of(command).is_some() {
            return None;
        }
        let name = String::from_utf8_lossy(command.arguments.get(0).unwrap_or_default());
        let name = name.to_ascii_uppercase();
        let options = match name.as_str() {
            "MSETEX" => " with NX or XX",
            _ if command.has(CONDITIONAL) => " with a condition or GET",
            "ZADD" => " with NX, XX, GT or LT",
            _ => "",
        };
        Some(needs_consensus(&(name + options)))
    }

    /// Concurrent reads of a key could ask different replicas, and the later one return the older value.
    pub(super) fn read_kind(&self) -> Kind {
        if self.context.orders_reads_by_key() { Kind::Write } else { Kind::SerialRead }
    }

    /// Estimates the size of a key's value, or of `count` of its elements, in a reply.
    pub(crate) fn value_size(
        &self,
        keyspace: KeyspaceId,
        key: &[u8],
        count: Option<usize>,
    ) -> usize {
        let replicas = self.replicas.borrow();
        let slot = slots::slot(key);
        let size = replicas.get(&keyspace).and_then(|replica| {
            let page_count = replica.pages.count_in(slot).min(count.unwrap_or(0));
            let of_pages = MULTI_MASTER_COLLECTION_SIZE_MAX.min(page_count * PAGE_SIZE_MAX);
            Some(replica.store.size_of(slot, key)? + of_pages)
        });
        size.unwrap_or(WRITTEN_BYTES_MAX)
    }

    /// Runs `work` at the connection's consistency level, once earlier commands allow it. It is repeated
    /// if it has changed nothing because the replicas were slow, or because this node was stalled.
    pub(super) fn start(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        order: &PipelineOrder,
        entry: Entry,
        work: impl AsyncFn(Call) -> Result<Reply> + 'static,
    ) -> Execution {
        let default = self.placement.map().catalog().get(keyspace).map(|it| it.consistency);
        let Some(default) = default else { return Execution::Done(dropped().into()) };
        let this = Rc::clone(self);
        let level = order.consistency().unwrap_or(default);
        let caller = Caller::new(order);
        Execution::Pending(Box::pin(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            let first = this.deadline();
            let mut call = Call { keyspace, level, deadline: first };
            loop {
                let error = match work(call).await {
                    Ok(reply) => return reply,
                    Err(error) => error,
                };
                // Replicas that are known to be down are reported at once.
                let timeouts = this.context.timeouts();
                let may_be_slow = this.has_passed(call.deadline) || timeouts.has_stalled_lately();
                let outlook = || caller.outlook(this.placement.quorum_heard_us(PLACEMENT_GROUP));
                if error.kind() != ErrorKind::NoReplicas
                    || !may_be_slow
                    || timeouts.has_passed(first, outlook)
                {
                    return error.into();
                }
                runtime::sleep(RETRY_PAUSE).await;
                call.deadline = this.deadline();
            }
        }))
    }

    pub(super) fn ttls(&self, keyspace: KeyspaceId) -> TtlSettings {
        self.context.settings().of(keyspace).ttls
    }

    pub(super) async fn run(
        self: &Rc<Self>,
        call: Call,
        command: &Invocation<'_>,
    ) -> Result<Reply> {
        command.keys().try_for_each(|key| check(key, 0))?;
        let is_blind = command.has(OVERWRITES);
        let is_replaced = command.has(OVERWRITES | DELETES);

        let mut by_key = BTreeMap::new();
        if !(is_blind && call.level == Consistency::One) {
            let keeps_values = command.returns_values() || command.keys().count() == 1;
            by_key = self.read_all(call, command, is_replaced, keeps_values).await?;
        }

        let changes_only_ttl = command.has(CHANGES_TTL);
        if by_key.values().any(|versions| !versions.is_plain())
            && Plan::of(command).is_some_and(|plan| changes_only_ttl || plan.scope == Scope::All)
        {
            return Box::pin(self.run_on_replica(call, command.into_owned())).await;
        }

        let now_ms = self.now_ms();
        let mut view = Versions::new(by_key, self.ttls(call.keyspace), now_ms);
        let Ok(Done { reply, writes, .. }) = command.evaluate(&view, now_ms) else {
            unreachable!("the view has all values");
        };
        if !command.is_write() {
            view.by_key.values().for_each(|it| self.count_read(call.keyspace, it, now_ms));
        }

        let mut changes: BTreeMap<&[u8], (Option<Bytes>, u64)> = BTreeMap::new();
        for &Update { ref key, ref value, expires_at_ms, .. } in &writes {
            match value {
                Some(_) if changes_only_ttl && !PlantedBug::RenewalRewritesValue.is_planted() => {
                    let read = view.by_key.pop_first().expect("the command has one key");
                    return Box::pin(self.renew(call, read, now_ms, expires_at_ms))
                        .await
                        .map(|()| reply);
                }
                Some(value) => {
                    check(key, value.len())?;
                    changes.insert(key, (Some(Bytes::copy_from_slice(value)), expires_at_ms))
                }
                None => changes.insert(key, (None, 0)),
            };
        }

        // `DEL` also covers values that a later delete hides, and `SET` with a past expiry time
        // replaces a value that it has not read.
        for key in command.keys().filter(|_| is_replaced && !reply.is_error()) {
            if !view.by_key.get(key).is_some_and(is_deleted) {
                changes.entry(key).or_insert((None, 0));
            }
        }

        let write = |(key, (value, expires_at_ms)): (&[u8], _)| {
            let read = view.by_key.remove(key).unwrap_or_default();
            let mut new = Replacement::of(Bytes::copy_from_slice(key), &read, value, expires_at_ms);
            new.write.replaces_all = !changes_only_ttl;
            new
        };
        self.write_all(call, changes.into_iter().map(write).collect()).await?;
        Ok(reply)
    }

    /// Returns the reply and the write of a command that sets one key to a small value, whatever it holds.
    fn evaluate_small_set(&self, call: Call, owned: &OwnedInvocation) -> Option<(Reply, Write)> {
        let command = owned.borrowed();
        if !command.has(OVERWRITES)
            || command.keys().count() != 1
            || WRITE_SIZE_MAX < owned.arguments().iter().map(Bytes::len).sum()
        {
            return None;
        }
        let now_ms = self.now_ms();
        let view = Versions::new(BTreeMap::new(), self.ttls(call.keyspace), now_ms);
        let Done { reply, writes, .. } = command.evaluate(&view, now_ms).ok()?;
        let [Update { ref key, value: Some(ref value), expires_at_ms, .. }] = writes[..] else {
            return None;
        };
        check(key, value.len()).ok()?;
        let key = owned.share(key);
        let value = Some(owned.share(value));
        Some((reply, Write { key, value, expires_at_ms, ..Write::default() }))
    }

    pub(super) fn count_read(&self, keyspace: KeyspaceId, versions: &VersionSet, now_ms: u64) {
        if let Some(replica) = self.replica(keyspace) {
            replica.count_read(exists(versions, now_ms));
        }
    }

    async fn read_all(
        self: &Rc<Self>,
        call: Call,
        command: &Invocation<'_>,
        is_replaced: bool,
        keeps_values: bool,
    ) -> Result<BTreeMap<Bytes, VersionSet>> {
        let keys: Vec<Bytes> = command.keys().map(Bytes::copy_from_slice).collect();
        let mut by_key = BTreeMap::new();
        let mut size = 0;
        for keys in keys.chunks(WINDOW) {
            let reads = keys.iter().map(|key| Rc::clone(self).read(call, key.clone(), is_replaced));
            for (key, versions) in keys.iter().zip(join_all(reads).await) {
                let versions = if keeps_values { versions? } else { versions?.without_values() };
                size += versions
                    .siblings()
                    .iter()
                    .flat_map(|it| &it.value)
                    .map(Bytes::len)
                    .sum::<usize>();
                by_key.insert(key.clone(), versions);
            }
            if REPLY_SIZE_MAX < size {
                return Err(ErrorKind::Rejected.error(format_args!(
                    "the reply would be more than {REPLY_SIZE_MAX} bytes: ask for fewer keys"
                )));
            }
        }
        Ok(by_key)
    }

    /// Fails with an unknown outcome if only some of the writes have taken effect.
    pub(super) async fn write_all(
        self: &Rc<Self>,
        call: Call,
        writes: Vec<Replacement>,
    ) -> Result<()> {
        for (index, window) in writes.chunks(WINDOW).enumerate() {
            let started = window.iter().map(|it| Rc::clone(self).write_version(call, it.clone()));
            let results = join_all(started).await;
            let is_refused = |it: &Result<()>| {
                it.as_ref().is_err_and(|it| it.kind().outcome() == Outcome::NotApplied)
            };
            let is_partial = index != 0 || !results.iter().all(is_refused);
            match results.into_iter().find_map(Result::err) {
                Some(error) if is_partial => return Err(partial(error)),
                Some(error) => return Err(error),
                None => (),
            }
        }
        Ok(())
    }
}

/// Returns the error for a command that has failed after some of its writes.
pub(super) fn partial(error: RequestError) -> RequestError {
    if error.kind().outcome() != Outcome::NotApplied {
        return error;
    }
    let detail = error.detail();
    ErrorKind::Incomplete.error(format_args!(
        "only some keys may have been written; for one of the others: {detail}"
    ))
}
