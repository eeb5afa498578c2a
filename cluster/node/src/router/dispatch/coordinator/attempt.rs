//! The requests of one attempt at a transaction across shards.
//!
//! **Invariant.** The coordinator aborts the prepared shards only if no decision can be in a log.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;
use futures_util::future::{join_all, try_join_all};
use prost::Message as _;

use crate::command::OwnedInvocation;
use crate::command::transaction::Effects;
use crate::context::{Deadline, Shards, now};
use crate::encoding::transaction::{TransactionId, new_id};
use crate::evaluation::hidden_keys::{
    CombineRequest, CombinedSource, CopyRequest, is_hidden, is_request,
};
use crate::evaluation::{REPLY_SIZE_MAX, STRING_SIZE_MAX, View};
use crate::protocol_events::{ProtocolEvent, has_listener, stall_at};
use crate::request::coordination::{
    EARLY_BYTES_MAX, EARLY_VALUE_SIZE, Failure, ReadSet, Reader, VALUE_BYTES_MAX, ValueBytes,
    out_of_time, reads_too_much,
};
use crate::request::pipeline::Caller;
use crate::router::GroupClient;
use crate::router::dispatch::Router;
use crate::router::group_client::call::{GroupCall, timed_out};
use crate::task::range::decode_moved_on;
use crate::task::step::{
    Action, KeyState, KeyStates, KeyToken, Part, Read, decode_reply, is_conflict, to_key_write,
};
use crate::task::{Request, Task};

mod all_keys;
mod copy;
mod large_part;

/// The time of this many copies does not count against later attempts.
const EXCUSED_COPY_COUNT_MAX: u32 = 3;

/// The reply to a transaction waits at most this long for the shards that report its changes.
const REPORT_WAIT_MAX: Duration = Duration::from_millis(500);

pub(super) struct OptimisticAttempt<'a> {
    router: &'a Router,
    shards: Shards,
    caller: &'a Caller,
    /// Each step of a copy starts it anew.
    deadline: Deadline,
    first_deadline: Deadline,
    /// When the first attempt began, in wall time.
    begun_ms: u64,
    id: TransactionId,
    /// The keys that this attempt or an earlier one has found.
    keys: BTreeSet<Bytes>,
    reserves: bool,
    /// The groups that may have a reservation or a pause.
    reserved: BTreeSet<u32>,
    read_set: ReadSet,
    /// See `copy`.
    sentinels: Vec<KeyToken>,
    /// The copies that all attempts have begun.
    copy_count: u32,
    value_bytes: ValueBytes<'a>,
}

impl Failure {
    fn may_be_applied(&self) -> bool {
        matches!(self, Failure::Error(reply) if reply.error_kind().map(ErrorKind::outcome) != Some(Outcome::NotApplied))
    }
}

impl<'a> OptimisticAttempt<'a> {
    pub(super) fn first(
        router: &'a Router,
        shards: Shards,
        caller: &'a Caller,
        keys: BTreeSet<Bytes>,
        deadline: Deadline,
    ) -> OptimisticAttempt<'a> {
        let id = new_id(caller.order.pause());
        let read_set = ReadSet::new(&router.context, shards);
        OptimisticAttempt {
            router,
            shards,
            caller,
            deadline,
            first_deadline: deadline,
            begun_ms: router.context.wall_ms(),
            id,
            keys,
            reserves: false,
            value_bytes: router.counters.new_share(),
            reserved: BTreeSet::new(),
            sentinels: Vec::new(),
            copy_count: 0,
            read_set,
        }
    }

    /// Becomes the next attempt, which reserves all keys that are known by now.
    pub(super) fn restart(&mut self) {
        self.read_set = ReadSet::new(&self.router.context, self.shards);
        self.sentinels.clear();
        if EXCUSED_COPY_COUNT_MAX < self.copy_count {
            self.deadline = self.first_deadline;
        }
        (self.id, self.reserves) = (new_id(self.caller.order.pause()), true);
    }

    /// See `Nesting::Tentative`.
    pub(super) fn is_tentative(&self) -> bool {
        self.caller.order.is_tentative()
    }

    pub(super) fn id(&self) -> TransactionId {
        self.id
    }

    pub(super) fn reserves(&self) -> bool {
        self.reserves
    }

    pub(super) fn into_read_set(self) -> ReadSet {
        self.read_set
    }

    /// Reads the known keys, with `value_size` bytes of values for each.
    pub(super) async fn begin(&mut self, value_size: usize) -> Result<(), Failure> {
        let value_size = value_size.min(EARLY_BYTES_MAX / self.keys.len().max(1));
        let reads = self.by_group(self.keys.iter(), |_| value_size);
        if !self.reserves {
            let is_contended = self.read_all(reads).await?;
            return if is_contended { Err(Failure::Conflict) } else { Ok(()) };
        }
        for (group, read) in reads {
            self.reserved.insert(group);
            self.read_all([(group, self.reserving(read))].into()).await?;
        }
        Ok(())
    }

    /// Checks that keys are unchanged since they were read. If so, they all had those states at once. See
    /// `Read::ends_leases`.
    pub(super) async fn validate(
        &self,
        keys: impl Iterator<Item = &Bytes>,
        ends_leases: bool,
    ) -> Result<(), Failure> {
        let before = &self.read_set;
        let checks = self.by_group(keys, |_| 0).into_iter().map(async |(group, read)| {
            let read = Read { ends_leases, ..read };
            let KeyStates { keys, .. } = self.read(group, &read).await?;
            let is_unchanged = |(state, key): (&KeyState, &Bytes)| state.token == before.token(key);
            keys.iter().zip(&read.keys).all(is_unchanged).then_some(()).ok_or(Failure::Conflict)
        });
        try_join_all(checks).await.map(drop)
    }

    /// Tells the simulator which keys a commit depends on.
    pub(super) fn observe_reads<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) {
        if has_listener() {
            let reads = Vec::from_iter(keys.map(|key| (self.read_set.group(key), key.clone())));
            ProtocolEvent::CommitBegun { id: self.id, reads: &reads }.emit();
        }
    }

    /// Commits the writes if `reads` are unchanged. Panics if there are no writes.
    pub(super) async fn commit(
        &mut self,
        reads: impl Iterator<Item = &Bytes>,
        effects: &Effects,
    ) -> Result<(), Failure> {
        let mut parts = self.parts(reads, effects);
        let size = parts.values().map(Part::encoded_len).sum();
        self.charge(size)?;

        let is_large =
            STRING_SIZE_MAX + VALUE_SIZE_MAX < size || parts.values().any(|it| self.is_large(it));
        let total_bytes = if is_large { size as u64 } else { 0 };

        // An export relies on reading the decision before any intent with writes.
        let (primary, mut own) =
            parts.extract_if(.., |_, it| !it.writes.is_empty()).next().expect("there is a write");
        if self.is_large(&own) {
            parts.insert(primary, std::mem::take(&mut own));
        }

        let read_index = self.read_set.shard(primary).applied_index;
        parts.values_mut().for_each(|part| part.total_bytes = total_bytes);
        self.commit_parts(primary, Part { read_index, ..own }, parts).await
    }

    /// Prepares `parts`, and then decides with `own` in the primary shard.
    async fn commit_parts(
        &mut self,
        primary: u32,
        own: Part,
        parts: BTreeMap<u32, Part>,
    ) -> Result<(), Failure> {
        let read_index = own.read_index;
        let others = Vec::from_iter(parts.keys().copied());
        let has_changes = parts.values().any(|part| !part.changes.is_empty());
        let prepare = |(group, part)| self.prepare(group, Part { primary, read_index, ..part });
        let failure =
            join_all(parts.into_iter().map(prepare)).await.into_iter().find_map(Result::err);
        if failure.is_none() && !others.is_empty() {
            stall_at(Probe::AllPrepared).await;
        }

        let decide =
            Action::Decide(Part { participants: others.clone(), ..large_part::fitted(own) });
        let result = match failure {
            Some(failure) if failure.may_be_applied() => {
                Err(self.timeout_error(others.iter().copied()))
            }
            Some(failure) => Err(failure),
            None => self.call(primary, decide).await.map(drop),
        };

        if result.as_ref().is_err_and(Failure::may_be_applied) {
            Probe::OutcomeUnknown.reach();
            return Err(Failure::Error(timed_out(true)));
        }

        stall_at(Probe::OutcomeKnown).await;
        let finishes = Vec::from_iter(
            others.iter().map(|group| self.send(*group, Action::Finish(result.is_ok()))),
        );
        if has_changes && result.is_ok() {
            // A shard reports its changes when it finishes, and a client's own must not follow its reply.
            let _elapsed = runtime::timeout(REPORT_WAIT_MAX, join_all(finishes)).await;
        }

        // A record ends the reservation in its group.
        result.inspect(|()| self.reserved.retain(|it| *it != primary && !others.contains(it)))
    }

    pub(super) fn release(&mut self) {
        self.value_bytes.remove(self.value_bytes.own());
        for group in std::mem::take(&mut self.reserved) {
            drop(self.send(group, Action::Release(())));
        }
    }

    fn reserving(&self, read: Read) -> Read {
        Read { reserves: true, begun_ms: Some(self.begun_ms), ..read }
    }

    fn charge(&self, size: usize) -> Result<(), Failure> {
        if VALUE_BYTES_MAX < self.value_bytes.of_others() {
            return Err(Failure::Conflict);
        }
        self.value_bytes.add(size);
        Ok(())
    }

    fn parts<'k>(
        &self,
        reads: impl Iterator<Item = &'k Bytes>,
        effects: &Effects,
    ) -> BTreeMap<u32, Part> {
        let mut parts = BTreeMap::<u32, Part>::new();
        let reads = reads.map(|key| KeyToken { key: key.clone(), token: self.read_set.token(key) });
        for read in reads.chain(self.sentinels.iter().cloned()) {
            parts.entry(self.read_set.group(&read.key)).or_default().reads.push(read);
        }
        for write in effects.writes() {
            let key = write.key().clone();
            let group = if is_hidden(&key) {
                self.shards.group_of(slots::slot(&key))
            } else {
                self.read_set.group(&key)
            };
            parts.entry(group).or_default().writes.push(to_key_write(write));
        }
        parts
            .values_mut()
            .for_each(|it| (it.only_removes, it.time_us) = (!effects.may_add, effects.time_us));

        for change in &effects.changes {
            if let Some(key) = &change.key {
                parts.entry(self.read_set.group(key)).or_default().changes.push(change.clone());
            } else {
                let written = parts.values_mut().filter(|part| !part.writes.is_empty());
                written.for_each(|part| part.changes.push(change.clone()));
            }
        }

        parts
    }

    fn by_group<'k>(
        &self,
        keys: impl Iterator<Item = &'k Bytes>,
        value_size: impl Fn(&Bytes) -> usize,
    ) -> BTreeMap<u32, Read> {
        let mut reads = BTreeMap::<u32, Read>::new();
        for key in keys {
            let read = reads
                .entry(self.router.group_of_key(self.shards, slots::slot(key), key))
                .or_default();
            read.keys.push(key.clone());
            read.value_bytes_max += value_size(key) as u64;
        }
        reads
    }

    /// Adds keys to the read set. Returns whether one of them is contended.
    async fn read_all(&mut self, reads: BTreeMap<u32, Read>) -> Result<bool, Failure> {
        let replies =
            try_join_all(reads.iter().map(|(group, read)| self.read(*group, read))).await?;
        let is_contended = replies.iter().any(|it| it.is_contended);
        for ((group, read), states) in reads.into_iter().zip(replies) {
            self.read_set.add(group, read.keys, states);
        }
        Ok(is_contended)
    }

    async fn read(&self, group: u32, read: &Read) -> Result<KeyStates, Failure> {
        let states: KeyStates = decode_reply(self.call(group, Action::Read(read.clone())).await?)?;
        if states.keys.len() != read.keys.len() {
            return Err(ErrorKind::InvalidPeerReply.error("the wrong number of keys").into());
        }
        Ok(states)
    }

    async fn call(&self, group: u32, action: Action) -> Result<Reply, Failure> {
        if REPLY_SIZE_MAX < action.encoded_len() {
            return Err(reads_too_much(REPLY_SIZE_MAX));
        }
        self.call_leader(group, action.of(self.id)).await
    }

    async fn call_leader(&self, group: u32, task: Task) -> Result<Reply, Failure> {
        let caller = Caller { reads_replicas: false, ..self.caller.clone() };
        let call = request(&self.router.client, group, task).with_caller(caller);
        let reply = Box::pin(call.run_until(self.deadline)).await;
        if let Some(end) = decode_moved_on(&reply) {
            Probe::TransactionRedirected.reach();
            self.router.record_move(group, &end);
            return Err(Failure::Conflict);
        }
        if reply.error_kind() == Some(ErrorKind::NoLeader) {
            return Err(self.timeout_error([group].into_iter()));
        }
        if is_conflict(&reply) { Err(Failure::Conflict) } else { Ok(reply.into_result()?) }
    }

    /// Returns the error for a step that has run out of time, and has decided nothing.
    fn timeout_error(&self, mut groups: impl Iterator<Item = u32>) -> Failure {
        let timeouts = self.router.context.timeouts();
        let has_quorum = |group: u32| {
            let heard_us = timeouts.running_us(self.router.placement.quorum_heard_us(group));
            timeouts.running_us(now().0) < heard_us + timeouts.request_timeout_us() / 2
        };
        Failure::Error(if groups.all(has_quorum) { out_of_time() } else { timed_out(false) })
    }

    /// Sends a step whose loss only delays other requests.
    fn send(&self, group: u32, action: Action) -> runtime::Task<()> {
        let client = Rc::clone(&self.router.client);
        let id = self.id;
        let start = move || request(&client, group, action.clone().of(id)).start_pending();
        let mut reply = start();
        runtime::spawn(async move {
            while let Reply::Integer(_extension_count) = reply.await {
                reply = start();
            }
        })
    }
}

impl Reader for OptimisticAttempt<'_> {
    fn read_set(&self) -> &ReadSet {
        &self.read_set
    }

    fn read_set_mut(&mut self) -> &mut ReadSet {
        &mut self.read_set
    }

    fn shard_of(&self, key: &[u8]) -> u32 {
        self.read_set.group(key)
    }

    async fn query(&self, group: u32, command: OwnedInvocation) -> Result<Reply, Failure> {
        self.call_leader(group, Task::Command(command)).await
    }

    async fn hold(&mut self, sources: &[CombinedSource]) -> Result<(), Failure> {
        let is_source = |key: &[u8]| sources.binary_search_by_key(&key, |it| &it.key[..]).is_ok();
        self.renew_reservations(is_source).await
    }

    async fn read_missing(&mut self, effects: &Effects) -> Result<bool, Failure> {
        let unknown = Vec::from_iter(
            effects.keys.keys().filter(|key| !self.read_set.contains(key) && !is_hidden(key)),
        );
        let missing = Vec::from_iter(effects.missing.iter().filter(|key| !is_request(key)));

        // Only an evaluation that lacks nothing else knows which copies it needs.
        if unknown.is_empty() && missing.is_empty() {
            for key in &effects.missing {
                let value = if let Some(request) = CopyRequest::decode(key) {
                    Box::pin(self.copy(request)).await?.to_le_bytes().to_vec().into()
                } else {
                    let request =
                        CombineRequest::of_key(key).expect("there are two kinds of request");
                    Box::pin(self.combine(&request)).await?
                };
                self.read_set.add_value(key.clone(), Some(value));
            }
            return Ok(!effects.missing.is_empty());
        }

        let size_of = |key: &Bytes| self.read_set.get(key).size();
        if REPLY_SIZE_MAX
            < self.read_set.size() + effects.missing.iter().map(size_of).sum::<usize>()
        {
            return Err(reads_too_much(REPLY_SIZE_MAX));
        }

        // The allowance also covers a value that has grown since its size was read.
        let allowance = EARLY_BYTES_MAX / (2 * (unknown.len() + missing.len()));
        self.keys.extend(unknown.iter().copied().cloned());
        let keys = unknown.into_iter().chain(missing);
        // The size of an unread chunk is an estimate, and that of a string is larger.
        let extra =
            |key: &Bytes| if is_hidden(key) { 2 * EARLY_VALUE_SIZE } else { EARLY_VALUE_SIZE };
        let mut reads = self.by_group(keys, |key| size_of(key) + allowance.min(extra(key)));
        for read in reads.values_mut() {
            read.reads_disk = read.keys.iter().all(|key| effects.missing.contains(key));
        }

        self.charge(reads.values().map(|it| it.value_bytes_max as usize).sum())?;
        self.read_set.count_round();
        self.read_all(reads).await.map(|_| true)
    }
}

fn request(client: &Rc<GroupClient>, group: u32, task: Task) -> GroupCall {
    let request = Request::new(group, task);
    let is_write = request.needs_session();
    GroupCall::new(client, request, is_write)
}
