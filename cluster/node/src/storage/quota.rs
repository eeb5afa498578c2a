//! Write admission: decides which writes the free space in the log and the memory budget allow.
//!
//! As the log fills up, puts are refused first, then deletes. The remaining space is reserved for
//! compaction and the next checkpoint, so that the node can always free space. Work that cannot be
//! refused gets a grant, which lets the log exceed its size limit until the next checkpoint.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::compaction::{self, HEADROOM_MOVE_SEGMENTS, Headroom, Plan, WriteReserve};
use evenkeel_engine::disk::BLOCK_SIZE;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::diagnostics::counters::count;
use crate::storage::Storage;
use crate::storage::eviction_state::EvictionState;
use crate::task::WriteClass;

/// Keys may always use this many bytes of memory, however small the keyspace's budget is.
const KEYS_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// With a memory pool, that is one part in this many of it, so that all databases together exceed it by little.
const POOL_PARTS: u64 = 128;
/// A store spills no keys while they take half of this.
const POOLED_KEYS_BYTES_MIN: u64 = 2 * 1024 * 1024;

/// Pops get no further grant once the log may exceed its limit by this many segments.
const POP_GRANT_SEGMENTS_MAX: u64 = 2;

/// Admits or refuses writes, and reserves log space for checkpoints.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Quota {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    /// Space is low and compaction cannot free more.
    is_exhausted: Cell<bool>,
    /// Monotonic time of the first write that found no space since one last succeeded, by class.
    no_space_since_us: [Cell<Option<u64>>; 4],
    /// The space that clients may use during the current compaction cycle.
    write_reserve: Cell<WriteReserve>,
    /// Number of times that work other than a client's write had to wait for space.
    deferred: Cell<u64>,
    full_refusals: Cell<u64>,
    space_waits: Cell<u64>,
    memory_refusals: Cell<u64>,
    eviction: EvictionState,
}

/// Why a write cannot be proposed now.
pub(crate) enum WriteRefusal {
    /// Compaction is about to free space: try again shortly.
    Wait,
    /// The log or the memory is full.
    Error(Reply),
}

impl Quota {
    pub(crate) fn new(context: &Rc<NodeContext>, storage: &Rc<Storage>) -> Rc<Quota> {
        Rc::new(Quota {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            is_exhausted: Cell::default(),
            no_space_since_us: Default::default(),
            write_reserve: Cell::default(),
            deferred: Cell::default(),
            full_refusals: Cell::default(),
            space_waits: Cell::default(),
            memory_refusals: Cell::default(),
            eviction: EvictionState::default(),
        })
    }

    pub(crate) fn eviction(&self) -> &EvictionState {
        &self.eviction
    }

    /// Returns whether space is low while pins keep retired segments from being freed.
    pub(crate) fn is_pressed_by_pins(&self) -> bool {
        self.is_low_on_space() && 0 < self.storage.engine().retired_count()
    }

    /// Returns whether puts are being refused while pins keep retired segments from being freed.
    pub(crate) fn is_blocked_by_pins(&self) -> bool {
        0 < self.storage.engine().retired_count() && !self.has_space_for_put()
    }

    /// Returns whether too little space is left even to relocate values.
    pub(crate) fn is_out_of_space_to_move(&self) -> bool {
        self.headroom().to_move < HEADROOM_MOVE_SEGMENTS * self.storage.engine().segment_size()
    }

    /// Reserves the space that `plan` needs, beyond the size limit if necessary.
    pub(crate) fn grant(&self, plan: &Plan) {
        if plan.grant != 0 {
            self.storage.engine_mut().grant_space(plan.grant);
        }
    }

    /// Adapts the log's reserve for a full device to the current data.
    pub(crate) fn size_reserve(&self) {
        // A restart appends uncommitted entries twice: for its checkpoint and for the election.
        let restart_bytes = 2 * self.storage.uncommitted_bytes();
        self.storage.engine_mut().size_reserve(self.storage.all_stores(), restart_bytes);
    }

    /// Returns whether a checkpoint would free part of the reserve by recording commits.
    pub(crate) fn is_pressed_by_uncommitted(&self) -> bool {
        let applied = self.storage.uncommitted_bytes() - self.storage.unapplied_bytes();
        let engine = self.storage.engine();
        engine.is_using_reserve() && engine.segment_size() <= 2 * applied && self.is_low_on_space()
    }

    /// Returns whether pops have used up their space, and left garbage that compaction cannot reclaim while its
    /// segment is open.
    pub(crate) fn is_blocked_by_open_segment(&self) -> bool {
        let engine = self.storage.engine();
        let open = engine.log_segment();
        let live = || self.storage.all_stores().live_in(open).map_or(0, |it| it.bytes);
        !self.has_space_for(WriteClass::Tombstone)
            && engine.may_exceed_limit()
            && live() + engine.segment_size() / 2 <= engine.durable_end(open)
    }

    /// Lets consumers go on if compaction can free nothing, because all free space is in the open segments.
    pub(crate) fn grant_space_for_pops(&self) {
        let engine = self.storage.engine();
        if self.is_exhausted.get()
            && !self.has_space_for(WriteClass::Tombstone)
            && !engine.is_using_reserve()
            && engine.granted_space() < POP_GRANT_SEGMENTS_MAX * engine.segment_size()
        {
            drop(engine);
            self.grant_space_plus(1);
        }
    }

    /// Returns whether puts will soon be refused.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.headroom().to_put
            < compaction::HEADROOM_LOW_SEGMENTS * self.storage.engine().segment_size()
    }

    /// Returns whether puts to a keyspace will soon be refused, for lack of disk space or memory.
    pub(crate) fn is_nearly_full(&self, keyspace: KeyspaceId) -> bool {
        self.is_memory_full(keyspace) || self.is_low_on_space()
    }

    /// Returns whether the keys of a keyspace need more memory than they may use.
    pub(crate) fn is_memory_full(&self, keyspace: KeyspaceId) -> bool {
        let (used, max) = self.storage.memory_use(keyspace);
        // Values fill the rest of a budget, so only an excess shows that the keys need all of it.
        self.keys_bytes_max(max) < used
    }

    /// Checks whether a write may be proposed now, and returns `None` if so.
    pub(crate) fn check_write(
        &self,
        keyspace: KeyspaceId,
        class: WriteClass,
    ) -> Option<WriteRefusal> {
        let deletes = matches!(class, WriteClass::Tombstone | WriteClass::Delete);
        if self.storage.engine().is_using_reserve() {
            self.size_reserve();
            if deletes && !self.has_space_for(class) {
                self.storage.engine_mut().grant_space_for_deletes();
            }
        }
        let has_space = self.has_space_for(class);
        let puts = class == WriteClass::Put;
        if has_space {
            self.no_space_since_us[class as usize].set(None);
        }
        let is_memory_full = puts && self.is_memory_full(keyspace);
        let lacks_room = is_memory_full || !has_space;
        if puts && self.eviction.is_paused(keyspace)
            || lacks_room && !self.eviction.is_exhausted() && self.context.evicts(keyspace)
        {
            Probe::WriteWaitsForEviction.reach();
            count(&self.space_waits);
            return Some(WriteRefusal::Wait);
        }
        if !has_space && self.should_wait_for_space(class) {
            Probe::WriteWaitsForSpace.reach();
            count(&self.space_waits);
            return Some(WriteRefusal::Wait);
        }
        is_memory_full
            .then(|| self.memory_full_error(keyspace))
            .or_else(|| (!has_space).then(|| self.disk_full_error(!deletes)))
            .map(WriteRefusal::Error)
    }

    /// Returns the error unless there is ample space to log, checkpoint and apply intents of this size.
    pub(crate) fn check_intents(&self, bytes: u64) -> Option<Reply> {
        (bytes != 0 && self.headroom().to_move / 4 < bytes).then(|| self.disk_full_error(true))
    }

    /// Returns whether the headroom or the write reserve allows a put.
    pub(crate) fn has_space_for_put(&self) -> bool {
        let engine = self.storage.engine();
        let headroom = self.headroom();
        compaction::HEADROOM_PUT_SEGMENTS * engine.segment_size() <= headroom.to_put
            || self.write_reserve.get().is_left(&engine, headroom, self.reserved_bytes())
                && !PlantedBug::CompactionStarvesPuts.is_planted()
    }

    /// Returns whether the remaining space is reserved for compaction, so that this node must
    /// refuse deletes and entries from other nodes.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.headroom().to_move
            < compaction::HEADROOM_DELETE_SEGMENTS * self.storage.engine().segment_size()
    }

    /// Runs `write`, in which a new leader appends all unapplied entries again under its ballot.
    /// That append cannot be refused and uses the space reserved for the next checkpoint, so the
    /// reservation is ensured both before and after it.
    pub(crate) fn with_space_for_reappend(&self, write: impl FnOnce()) {
        let reserve = || {
            if self.headroom().to_move == 0 {
                self.grant_checkpoint_space();
            }
        };
        reserve();
        write();
        reserve();
    }

    /// Returns the bytes that each kind of writer can still append.
    pub(crate) fn headroom(&self) -> Headroom {
        Headroom::of(&self.storage.engine(), self.storage.all_stores(), self.reserved_bytes())
    }

    /// Returns the bytes that the next checkpoint appends in addition to index pages.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        if PlantedBug::UnappliedNotReserved.is_planted() {
            0
        } else {
            self.storage.unapplied_bytes()
        }
    }

    /// Reserves space for the next checkpoint, beyond the size limit if necessary. Call it after
    /// replay, once the index is complete, and when mandatory work lacks space.
    pub(crate) fn grant_checkpoint_space(&self) {
        self.grant_space_plus(0);
    }

    /// Ensures space for a group's state record and unapplied entries in a checkpoint. No space is
    /// reserved for the state in advance, because it is small except for client sessions.
    pub(crate) fn grant_space_for_group(&self, state_size: u64, unapplied_size: u64) {
        // Doubled because a record that does not fit leaves the rest of a segment unused.
        let size = 2 * (state_size + unapplied_size.min(self.reserved_bytes()));
        let free = self.storage.engine().free_space();
        let segment = self.storage.engine().segment_size();
        if free < size + 2 * (BLOCK_SIZE as u64) {
            self.grant_space_plus((2 * state_size).div_ceil(segment));
        }
    }

    /// Reserves space for the next checkpoint and `segments` additional segments.
    pub(crate) fn grant_space_plus(&self, segments: u64) {
        let mut engine = self.storage.engine_mut();
        let next = compaction::checkpoint_size(
            self.storage.all_stores(),
            self.reserved_bytes(),
            engine.segment_size(),
        );
        let extra = segments * engine.segment_size();
        engine.grant_space(next + extra);
    }

    /// Returns whether space is low and compaction cannot free more.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.get()
    }

    /// Records whether compaction has nothing left to free. Puts are then refused without waiting.
    pub(crate) fn set_exhausted(&self, is_exhausted: bool) {
        self.is_exhausted.set(is_exhausted);
    }

    /// Sets the space that clients may use during the compaction cycle that begins.
    pub(crate) fn set_write_reserve(&self, write_reserve: WriteReserve) {
        self.write_reserve.set(write_reserve);
    }

    /// Counts work, other than a client's write, that had to wait for space.
    pub(crate) fn count_deferred(&self, count: u64) {
        self.deferred.update(|before| before + count);
    }

    /// Returns a counter that grows whenever work is refused or deferred for lack of space.
    pub(crate) fn pressure(&self) -> u64 {
        self.full_refusals.get() + self.deferred.get()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.full_refusals = self.full_refusals.get();
        status.room_waits = self.space_waits.get();
        status.memory_refusals = self.memory_refusals.get();
    }

    /// Returns how much the keys of a keyspace with this budget may use.
    pub(crate) fn keys_bytes_max(&self, budget: u64) -> u64 {
        let least = match self.context.settings().pool_bytes() {
            Some(pool) => (pool / POOL_PARTS).clamp(POOLED_KEYS_BYTES_MIN, KEYS_BYTES_MIN),
            None => KEYS_BYTES_MIN,
        };
        budget.max(least)
    }

    fn has_space_for(&self, class: WriteClass) -> bool {
        let segment = self.storage.engine().segment_size();
        let for_deletes = compaction::HEADROOM_DELETE_SEGMENTS * segment;
        match class {
            WriteClass::Put => self.has_space_for_put(),
            WriteClass::Copy => {
                for_deletes + segment / 2 <= self.headroom().to_put || self.has_space_for_put()
            }
            WriteClass::Tombstone => for_deletes + segment / 4 <= self.headroom().to_move,
            WriteClass::Delete => !self.is_out_of_space(),
        }
    }

    /// Returns whether a write that found no space should wait, because compaction is only behind
    /// and the log is not full. Writes wait for at most half of the request timeout, which leaves
    /// time to deliver an error.
    fn should_wait_for_space(&self, class: WriteClass) -> bool {
        let deletes = matches!(class, WriteClass::Tombstone | WriteClass::Delete);
        let now_us = runtime::clock::monotonic_us();
        let since = &self.no_space_since_us[class as usize];
        let no_space_since_us = since.get().unwrap_or(now_us);
        since.set(Some(no_space_since_us));
        let is_early = now_us - no_space_since_us
            < self.context.config().request_timeout.as_micros() as u64 / 2;
        is_early
            && (deletes || !self.is_exhausted.get())
            && !PlantedBug::FreeSpaceNotAwaited.is_planted()
    }

    fn disk_full_error(&self, puts: bool) -> Reply {
        let engine = self.storage.engine();
        Probe::WriteRefusedWhenFull.reach();
        count(&self.full_refusals);
        let name = &self.context.config().name;
        let used = engine.status().segment_bytes;
        let free = engine.free_space();
        let (refused, remedy) = if puts {
            ("writes are refused, reads and deletes still work", "delete keys")
        } else {
            ("writes and deletes are refused, reads still work", "retry shortly")
        };
        ErrorKind::DiskFull.reply(match engine.size_max() {
            0 => format!(
                "the disk of node `{name}` is full (the log takes {used} bytes): {refused}; add \
                 disk space, or {remedy}"
            ),
            max => format!(
                "the log of node `{name}` takes {used} of {max} bytes (`disk_bytes_max`), and the \
                 remaining {free} are reserved for compaction: {refused}; raise the limit, or \
                 {remedy}"
            ),
        })
    }

    /// Returns the error for a store that exceeds its memory budget. All values are evicted by then, so
    /// only keys remain. Every replica holds the same keys, so without this check all of them would
    /// run out of memory together, and again after a restart.
    fn memory_full_error(&self, keyspace: KeyspaceId) -> Reply {
        let (used, max) = self.storage.memory_use(keyspace);
        count(&self.memory_refusals);
        // The message starts with the Redis text, which clients match on.
        ErrorKind::OutOfMemory.reply(format_args!(
            "command not allowed when used memory > 'maxmemory': the keys of `{}` use {used} \
             bytes on node `{}`, and the limit is {max} ({}); reads and deletes still work; raise \
             the limit, or delete keys",
            self.context.keyspace_name(keyspace),
            self.context.config().name,
            self.context.budget_setting(keyspace, max),
        ))
    }
}
