//! The requests of one attempt at a transaction, up to its outcome.
//!
//! **Invariant.** An attempt waits for locks only in ascending order of participants, so it cannot deadlock.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::placement::slots;
use evenkeel_engine::store::ChunkTable;
use evenkeel_runtime as runtime;
use evenkeel_runtime::memory::scaled;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::try_join_all;
use prost::Message as _;

use super::coordinator::{CacheCoordinator, Running};
use super::pieces::{Pieces, Place};
use super::resolution::Written;
use super::step::{Action, Decider, PIECE_SIZE, ParticipantStep, Query, Read, Values, Writes};
use crate::command::OwnedInvocation;
use crate::command::transaction::Effects;
use crate::context::Deadline;
use crate::evaluation::hidden_keys::{
    CombineRequest, CombinedSource, decode_table_chunk, is_hidden, is_request, table_chunk,
};
use crate::evaluation::{Seen, View};
use crate::primary_replica::call::RETRY_PAUSE;
use crate::primary_replica::forward::{Forwarded, PrimaryRoute, RequestKind};
use crate::primary_replica::host::Host;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::replies::unanswered;
use crate::request::coordination::{
    Failure, ReadSet, Reader, VALUE_BYTES_MAX, ValueBytes, out_of_time, reads_too_much,
};
use crate::request::pipeline::Caller;
use crate::task::step::decode_reply;

pub(super) use self::all_keys::DRAIN_TIME_MAX;

mod all_keys;

/// Maximum size of all that is read, in bytes. One command in one shard can read half as much.
const READ_SIZE_MAX: usize = 256 * 1024 * 1024;
/// Maximum number of keys to lock, and of values to fetch, in one step.
const LOCKED_COUNT_MAX: usize = 256 * 1024;
const WANTED_COUNT_MAX: usize = 1024;
/// Only the first step for a participant can wait for locks, so it should have all keys.
const KEYS_SIZE_MAX: usize = 4 * PIECE_SIZE;
/// A step of this size gets as long as a write to be answered, and an attempt that holds as much gives way.
const LARGE_SIZE: usize = PIECE_SIZE / 8;
/// A prepare gets a further request timeout to replicate this many staged pieces.
const PIECES_PER_TIMEOUT: u64 = 8;
/// One lookup takes fewer rounds.
const READ_AHEAD_MISS_COUNT_MIN: u32 = 4;

/// What the attempts at one transaction share.
pub(super) struct Progress<'c> {
    /// The keys that are known so far.
    pub(super) keys: BTreeSet<Bytes>,
    pub(super) caller: &'c Caller,
    pub(super) deadline: Deadline,
    /// The latest failure was for lack of a primary, not for a lock.
    pub(super) lacks_primary: Cell<bool>,
}

pub(super) struct LockingAttempt<'a, 'c> {
    coordinator: &'a CacheCoordinator,
    keyspace: &'a Keyspace,
    running: &'a Rc<Running>,
    progress: &'a mut Progress<'c>,
    /// By shard.
    routes: BTreeMap<u16, PrimaryRoute>,
    /// The participant of each table whose root was read.
    tables: BTreeMap<u64, ReplicaId>,
    /// For each table, the number of evaluations that have lacked its chunks.
    miss_counts: BTreeMap<u64, u32>,
    read_set: ReadSet,
    value_bytes: ValueBytes<'a>,
}

impl Progress<'_> {
    pub(super) fn has_timed_out(&self, host: &Host) -> bool {
        let outlook = || self.caller.outlook(host.quorum_heard_us());
        host.context.timeouts().has_passed(self.deadline, outlook)
    }

    pub(super) fn timeout_error(&self) -> Reply {
        if self.lacks_primary.get() { unanswered(false) } else { out_of_time() }
    }

    pub(super) fn fail(&self, lacks_primary: bool) -> Failure {
        self.lacks_primary.set(lacks_primary);
        Failure::Conflict
    }
}

impl<'a, 'c> LockingAttempt<'a, 'c> {
    pub(super) fn new(
        coordinator: &'a CacheCoordinator,
        keyspace: &'a Keyspace,
        running: &'a Rc<Running>,
        progress: &'a mut Progress<'c>,
    ) -> Self {
        let read_set = ReadSet::in_memory(keyspace.cache().ttls(), keyspace.shard_count());
        LockingAttempt {
            coordinator,
            keyspace,
            running,
            progress,
            routes: BTreeMap::new(),
            tables: BTreeMap::new(),
            miss_counts: BTreeMap::new(),
            read_set,
            value_bytes: coordinator.counters.new_share(),
        }
    }

    pub(super) fn into_read_set(self) -> ReadSet {
        self.read_set
    }

    /// Locks and reads the known keys: on all participants at once, or with `waits` on one after the other.
    pub(super) async fn begin(&mut self, waits: bool) -> Result<(), Failure> {
        let reads = self.by_node(self.progress.keys.iter().cloned().collect()).await?;
        if !waits && 1 < reads.len() {
            return self.read_all(reads).await;
        }
        for (node, read) in reads {
            self.read_all([(node, Read { waits: true, ..read })].into()).await?;
        }
        Ok(())
    }

    /// The participants that have no writes are finished afterwards. Returns `None` if there are no writes at all.
    pub(super) async fn prepare(&self, mut effects: Effects) -> Result<Option<Written>, Failure> {
        let mut pieces = Pieces::of(
            &mut effects,
            &self.read_set,
            |key| self.place_of(key),
            |id| self.tables.contains_key(&id),
        );
        self.charge(pieces.size())?;
        // The decider's writes are the only ones that are not replicated twice.
        let deciding = pieces.most_written();
        let decider =
            deciding.map(|it| Decider { shard: it.into(), epoch: self.routes[&it].epoch });
        let Effects { may_add, time_us, .. } = effects;
        let mut steps = Vec::from_iter(
            self.running.routes().into_iter().map(|route| (route, pieces.take(route.primary.node))),
        );
        assert!(pieces.is_empty(), "each write goes to a participant that holds locks");
        // Nothing is prepared until all writes have arrived, so that a failure leaves little to resolve.
        let stage = steps.iter_mut().map(async |(route, own)| {
            let last = own.pop().unwrap_or_default();
            let staged_count = own.len();
            for writes in own.drain(..) {
                self.call(*route, Action::Stage(writes)).await?;
            }
            Ok::<_, Failure>((*route, Writes { may_add, time_us, decider, ..last }, staged_count))
        });
        let staged = try_join_all(stage).await?;

        // A participant without writes releases its locks, so by then listings must wait for the others.
        let has_writes = |node| pieces.written().any(|place| place.1 == node);
        let (writing, reading): (Vec<_>, Vec<_>) =
            staged.into_iter().partition(|(route, ..)| has_writes(route.primary.node));
        for participants in [writing, reading] {
            let prepare = participants.into_iter().map(|(route, writes, staged_count)| {
                self.call_after(route, Action::Prepare(writes), staged_count)
            });
            try_join_all(prepare).await?;
        }
        self.running.retain(has_writes);

        let shards = pieces.written().map(|(shard, _)| shard);
        Ok(deciding.map(|decider| Written {
            decider: self.keyspace.target(self.keyspace.shard(decider)),
            others: shards.filter(|shard| *shard != decider).collect(),
        }))
    }

    /// Panics unless the key is locked.
    fn place_of(&self, key: &[u8]) -> Place {
        let shard = self.keyspace.shard_of(slots::slot(key)).shard;
        (shard, self.routes[&shard].primary.node)
    }

    async fn by_node(&mut self, keys: Vec<Bytes>) -> Result<BTreeMap<ReplicaId, Read>, Failure> {
        let mut reads = BTreeMap::<ReplicaId, Read>::new();
        for key in keys {
            let shard = self.keyspace.shard_of(slots::slot(&key));
            let route = match self.routes.get(&shard.shard) {
                Some(route) => *route,
                None => self.find_route(shard).await?,
            };
            self.routes.insert(shard.shard, route);
            reads.entry(route.primary.node).or_default().keys.push(key);
        }
        Ok(reads)
    }

    /// After a long evaluation, all peers seem silent until the next tick.
    async fn find_route(&self, shard: ShardId) -> Result<PrimaryRoute, Failure> {
        self.check_layout()?;
        if let Some(route) = self.coordinator.participant_of(shard) {
            return Ok(route);
        }
        runtime::sleep(self.coordinator.host.tick_interval()).await;
        self.check_layout()?;
        self.coordinator.participant_of(shard).ok_or_else(|| self.progress.fail(true))
    }

    /// Fails if this attempt's shard numbers no longer apply.
    fn check_layout(&self) -> Result<(), Failure> {
        match self.coordinator.host.has_resharded(self.keyspace) {
            true => Err(self.progress.fail(true)),
            false => Ok(()),
        }
    }

    async fn read_all(&mut self, reads: BTreeMap<ReplicaId, Read>) -> Result<(), Failure> {
        let replies = RefCell::default();
        try_join_all(reads.into_iter().map(|(node, read)| self.read(node, read, &replies))).await?;
        for (node, mut keys, Values { states, wanted, early }) in replies.take() {
            if !keys.is_empty() {
                self.read_set.add(0, keys.clone(), states);
            }
            keys.extend(wanted.iter().map(|it| &it.key).filter(|key| !is_hidden(key)).cloned());
            wanted
                .into_iter()
                .chain(early)
                .for_each(|it| self.read_set.add_value(it.key, it.value));
            for key in keys {
                if let (Seen::Present { value, .. }, value_type) = self.read_set.get_typed(&key) {
                    self.tables.extend(ChunkTable::id_in(value, value_type).map(|id| (id, node)));
                }
            }
        }
        Ok(())
    }

    /// Sends a read in as many steps as it needs.
    async fn read(
        &self,
        node: ReplicaId,
        all: Read,
        replies: &RefCell<Vec<(ReplicaId, Vec<Bytes>, Values)>>,
    ) -> Result<(), Failure> {
        let route =
            *self.routes.values().find(|it| it.primary.node == node).expect("it has a shard");
        let mut keys = &all.keys[..];
        let mut wanted = &all.wanted[..];

        while !keys.is_empty() || !wanted.is_empty() {
            let is_first = self.running.add(route);
            let locked = piece_of(keys, LOCKED_COUNT_MAX);
            let read = Read {
                coordinator: is_first.then_some(self.coordinator.host.me.node.0),
                keys: locked.clone(),
                waits: all.waits && is_first,
                has_priority: all.has_priority || !is_first,
                wanted: piece_of(wanted, WANTED_COUNT_MAX),
            };
            assert!(
                !read.waits || self.running.routes().iter().all(|it| it.primary.node <= node),
                "an attempt waits for locks only in ascending order of participants"
            );

            let values: Values = decode_reply(self.call(route, Action::Read(read)).await?)?;
            if values.states.keys.len() != locked.len() || wanted.len() < values.wanted.len() {
                return Err(ErrorKind::InvalidPeerReply.error("the wrong number of keys").into());
            }
            self.charge(values.encoded_len())?;
            if scaled(READ_SIZE_MAX) < self.value_bytes.own() {
                return Err(reads_too_much(scaled(READ_SIZE_MAX)));
            }

            (keys, wanted) = (&keys[locked.len()..], &wanted[values.wanted.len()..]);
            replies.borrow_mut().push((node, locked, values));
        }
        Ok(())
    }

    /// A long series of pops finds its chunks one by one. Those of a queue have consecutive numbers, so each round
    /// reads twice as many of them ahead.
    fn neighbours_of(&mut self, missing: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        let mut keys = BTreeSet::new();
        for (id, number) in
            BTreeMap::from_iter(missing.iter().filter_map(|key| decode_table_chunk(key)))
        {
            let count = *self.miss_counts.entry(id).and_modify(|it| *it += 1).or_default();
            if READ_AHEAD_MISS_COUNT_MIN <= count && self.value_bytes.own() < READ_SIZE_MAX / 8 {
                let distance = 1 << count.min(13);
                let near = (number.saturating_sub(distance)..number + distance)
                    .map(|it| table_chunk(id, it));
                keys.extend(near.filter(|key| !self.read_set.contains(key)).map(Bytes::from));
            }
        }
        keys
    }

    /// Only large attempts give way to each other.
    fn charge(&self, size: usize) -> Result<(), Failure> {
        self.value_bytes.add(size);
        let own = self.value_bytes.own();
        let must_wait = LARGE_SIZE < own && VALUE_BYTES_MAX.max(own) < self.value_bytes.of_others()
            || self.coordinator.host.context.work_memory().must_stop(own);
        if must_wait { Err(self.progress.fail(false)) } else { Ok(()) }
    }

    fn call(
        &self,
        route: PrimaryRoute,
        action: Action,
    ) -> impl Future<Output = Result<Reply, Failure>> {
        self.call_after(route, action, 0)
    }

    /// The reply to a prepare waits until the pieces that were staged before it are replicated.
    async fn call_after(
        &self,
        route: PrimaryRoute,
        action: Action,
        staged_count: usize,
    ) -> Result<Reply, Failure> {
        let step = Rc::new(ParticipantStep { id: self.running.id(), action: Some(action) });
        let kind = if staged_count != 0 || LARGE_SIZE < step.encoded_len() {
            RequestKind::LongStep(1 + staged_count as u64 / PIECES_PER_TIMEOUT)
        } else {
            RequestKind::Read
        };
        let LockingAttempt { coordinator, progress, .. } = self;
        while !progress.has_timed_out(&coordinator.host) {
            coordinator.check_not_stopping()?;
            self.check_layout()?;
            match coordinator.send_step(route, &step, kind, progress.deadline).await {
                Some(Forwarded::Reply(reply))
                    if reply.error_kind() == Some(ErrorKind::NoLeader) =>
                {
                    return Err(progress.fail(true));
                }
                Some(Forwarded::Reply(reply)) => return Ok(reply.into_result()?),
                Some(Forwarded::Locked) => return Err(progress.fail(false)),
                Some(Forwarded::Refused) => (),
                Some(Forwarded::InDoubt(_)) | None => return Err(progress.fail(true)),
            }
            if self.find_route(route.shard).await?.primary != route.primary {
                return Err(progress.fail(true));
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
        Err(Failure::Conflict)
    }
}

impl Reader for LockingAttempt<'_, '_> {
    fn read_set(&self) -> &ReadSet {
        &self.read_set
    }

    fn read_set_mut(&mut self) -> &mut ReadSet {
        &mut self.read_set
    }

    fn shard_of(&self, key: &[u8]) -> u32 {
        self.place_of(key).0.into()
    }

    async fn query(&self, shard: u32, command: OwnedInvocation) -> Result<Reply, Failure> {
        let query = Query { arguments: command.arguments().to_vec() };
        self.call(self.routes[&(shard as u16)], Action::Query(query)).await
    }

    /// The locks last as long as the attempt, which gets a new deadline for each step.
    async fn hold(&mut self, _: &[CombinedSource]) -> Result<(), Failure> {
        self.progress.deadline = self.coordinator.host.context.timeouts().start();
        Ok(())
    }

    async fn read_missing(&mut self, effects: &Effects) -> Result<bool, Failure> {
        let unknown = Vec::from_iter(
            effects
                .keys
                .keys()
                .filter(|key| !self.read_set.contains(key) && !is_hidden(key))
                .cloned(),
        );

        // Only an evaluation that lacks nothing else knows which combinations it needs.
        if unknown.is_empty() && effects.missing.iter().all(|key| is_request(key)) {
            let coordinator = self.coordinator;
            for key in &effects.missing {
                let request = CombineRequest::of_key(key).expect("tables are not copied in steps");
                let memory = coordinator.host.context.work_memory();
                let value = Box::pin(request.read_all(self, memory)).await?;
                self.read_set.add_value(key.clone(), Some(value));
            }
            return Ok(!effects.missing.is_empty());
        }

        self.progress.keys.extend(unknown.iter().cloned());
        let mut reads = self.by_node(unknown).await?;
        let neighbours = self.neighbours_of(&effects.missing);
        for key in effects.missing.union(&neighbours).filter(|key| !is_request(key)) {
            let node = match decode_table_chunk(key) {
                Some((id, _)) => self.tables.get(&id).copied(),
                None => (!is_hidden(key)).then(|| self.place_of(key).1),
            };
            match node {
                Some(node) => reads.entry(node).or_default().wanted.push(key.clone()),
                None => self.read_set.add_value(key.clone(), None),
            }
        }
        reads.values_mut().for_each(|read| read.has_priority = true);
        self.read_set.count_round();
        self.read_all(reads).await.map(|()| true)
    }
}

/// Returns as many of the first keys as one step takes.
fn piece_of(keys: &[Bytes], count_max: usize) -> Vec<Bytes> {
    let mut size = 0;
    let fits = |key: &&Bytes| {
        size += key.len();
        size - key.len() < KEYS_SIZE_MAX
    };
    keys.iter().take(count_max).take_while(fits).cloned().collect()
}
