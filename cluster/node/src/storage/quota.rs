//! HEADER

use evenkeel_wire::error::ErrorKind;
use std::cell::Cell;
use std::rc::Rc;

use evenkeel_engine::compaction::{self, HEADROOM_MOVE_SEGMENTS, Headroom, Plan, WriteReserve};
use evenkeel_engine::disk::BLOCK_SIZE;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::counters::count;
use crate::storage::Storage;

/// Keys may always take so much memory, in bytes, however small the keyspace's budget is.
const KEYS_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Decides which writes the free space in the log and the memory budget allow.
pub(crate) struct Quota {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    /// Space is short and compaction cannot free more.
    is_hopeless: Cell<bool>,
    /// Since when no put has found space, on the monotonic clock.
    since_us: Cell<Option<u64>>,
    /// The space that clients may use during the current compaction cycle.
    share: Cell<WriteReserve>,
    /// How often work other than a client's write had to wait for space.
    put_off: Cell<u64>,
    full_refusals: Cell<u64>,
    room_waits: Cell<u64>,
    memory_refusals: Cell<u64>,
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
            is_hopeless: Cell::default(),
            since_us: Cell::default(),
            share: Cell::default(),
            put_off: Cell::default(),
            full_refusals: Cell::default(),
            room_waits: Cell::default(),
            memory_refusals: Cell::default(),
        })
    }

    /// Whether compaction is pressed for room that pins hold back: soon writes would be refused.
    pub(crate) fn is_pressed_by_pins(&self) -> bool {
        self.is_low_on_space() && 0 < self.storage.engine().retired_count()
    }

    /// Whether writes are refused already while pins hold room back.
    pub(crate) fn is_blocked_by_pins(&self) -> bool {
        0 < self.storage.engine().retired_count() && !self.has_space_for_put()
    }

    pub(crate) fn is_out_of_space_to_move(&self) -> bool {
        self.room().to_move < HEADROOM_MOVE_SEGMENTS * self.storage.engine().segment_size()
    }

    /// Has the room that a plan needs, if need be beyond the limit.
    pub(crate) fn grant(&self, plan: &Plan) {
        if plan.grant != 0 {
            self.storage.engine_mut().grant_space(plan.grant);
        }
    }

    /// Whether soon writes would be refused.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.room().to_put
            < compaction::HEADROOM_LOW_SEGMENTS * self.storage.engine().segment_size()
    }

    /// Checks whether a write may be proposed now. `puts`: it stores a value, and does not only delete.
    pub(crate) fn check_write(&self, puts: bool) -> Option<WriteRefusal> {
        let has_room = if puts { self.has_space_for_put() } else { !self.is_out_of_space() };
        if has_room && puts {
            self.since_us.set(None);
        }
        if !has_room && self.is_room_coming() {
            count(&self.room_waits);
            return Some(WriteRefusal::Wait);
        }
        let of_memory = puts.then(|| self.refusal_of_memory()).flatten();
        of_memory
            .or_else(|| (!has_room).then(|| self.refusal_of_disk(puts)))
            .map(WriteRefusal::Error)
    }

    pub(crate) fn has_space_for_put(&self) -> bool {
        let (engine, room) = (self.storage.engine(), self.room());
        compaction::HEADROOM_PUT_SEGMENTS * engine.segment_size() <= room.to_put
            || self.share.get().is_left(&engine, room, self.reserved_bytes())
                && !planted(Bug::MovesCrowdOutPuts)
    }

    /// A write has found no room: whether compaction is only behind, and the log not full. Writes wait for half of their
    /// time at most, so that there is some left to refuse them in.
    fn is_room_coming(&self) -> bool {
        let now_us = runtime::clock::monotonic_us();
        let since_us = self.since_us.get().unwrap_or(now_us);
        self.since_us.set(Some(since_us));
        let is_early =
            now_us - since_us < self.context.config().request_timeout.as_micros() as u64 / 2;
        is_early && !self.is_hopeless.get() && !planted(Bug::RoomNotAwaited)
    }

    fn refusal_of_disk(&self, puts: bool) -> Reply {
        let engine = self.storage.engine();
        count(&self.full_refusals);
        let (name, used, room) =
            (&self.context.config().name, engine.status().segment_bytes, engine.free_space());
        let (refused, way_out) = if puts {
            ("no value can be written, reads and deletes go on", "delete keys")
        } else {
            ("not even a delete can be written now, reads go on", "try again in a moment")
        };
        ErrorKind::DiskFull.reply(match self.context.config().engine.log_size_max {
            0 => format!(
                "the disk of node `{name}` is full, the log has {used} bytes: {refused}; give \
                 the disk more room, or {way_out}"
            ),
            max => format!(
                "the log of node `{name}` takes {used} of {max} bytes (`disk_bytes_max`), and \
                 the {room} that are left in it are kept for giving space back: {refused}; raise the \
                 limit, or {way_out}"
            ),
        })
    }

    /// Values have left memory by the time that it is over its budget: what is left is keys, which every
    /// replica holds, so that all of them would end at the same moment, and again after a restart.
    fn refusal_of_memory(&self) -> Option<Reply> {
        let store = self.storage.store();
        let (used, max) = (store.bytes_used(), store.memory_bytes_max());
        if used <= max.max(KEYS_BYTES_MIN) {
            return None;
        }
        count(&self.memory_refusals);
        // As Redis begins it: clients look for these words.
        Some(ErrorKind::OutOfMemory.reply(format_args!("command not allowed when used memory > 'maxmemory': the keys of `default` take {used} bytes \
             on node `{}`, which has {max} for them (`keyspaces.default.memory_max`); reads and deletes go \
             on; raise the limit, or delete keys",
            self.context.config().name
        )))
    }

    /// Whether this node must not take more from others: what it has left is for giving space back.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.room().to_move
            < compaction::HEADROOM_DELETE_SEGMENTS * self.storage.engine().segment_size()
    }

    /// Who is elected writes all that is open once more, under its ballot, and cannot refuse. That takes the very room
    /// which is kept for the next checkpoint: so it must be there before, and be there again afterwards.
    pub(crate) fn with_space_for_reappend(&self, write: impl FnOnce()) {
        let keep = || {
            if self.room().to_move == 0 {
                self.grant_room();
            }
        };
        keep();
        write();
        keep();
    }

    /// What can still be appended, and by whom.
    pub(crate) fn room(&self) -> Headroom {
        Headroom::of(&self.storage.engine(), &self.storage.store(), self.reserved_bytes())
    }

    /// What a checkpoint appends again beside pages, in bytes.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        if planted(Bug::UnappliedNotReserved) { 0 } else { self.storage.unapplied_bytes() }
    }

    /// Has room for the next checkpoint, if need be beyond the limit. To be called when all that the log says is in
    /// the index, and by whoever cannot go on without.
    pub(crate) fn grant_room(&self) {
        self.grant_space_plus(0);
    }

    /// Has room for what a group's turn in a checkpoint appends, of which its state takes so many bytes. Nobody keeps
    /// room for that: it is small, but for sessions.
    pub(crate) fn grant_space_for_group(&self, state_size: u64, open_size: u64) {
        // Twice, as of all that may not fit into the rest of a segment.
        let size = 2 * (state_size + open_size.min(self.reserved_bytes()));
        let (room, segment) =
            (self.storage.engine().free_space(), self.storage.engine().segment_size());
        if room < size + 2 * (BLOCK_SIZE as u64) {
            self.grant_space_plus((2 * state_size).div_ceil(segment));
        }
    }

    /// Room for the next checkpoint, and so many segments more.
    pub(crate) fn grant_space_plus(&self, segments: u64) {
        let mut engine = self.storage.engine_mut();
        let next = compaction::checkpoint_size(
            &self.storage.store(),
            self.reserved_bytes(),
            engine.segment_size(),
        );
        let more = segments * engine.segment_size();
        engine.grant_space(next + more);
    }

    /// Records whether compaction has nothing left to free. Writes are then refused without waiting.
    pub(crate) fn set_exhausted(&self, is_hopeless: bool) {
        self.is_hopeless.set(is_hopeless);
    }

    /// Sets the space that clients may use during the compaction cycle that begins.
    pub(crate) fn set_share(&self, share: WriteReserve) {
        self.share.set(share);
    }

    /// Counts work, other than a client's write, that had to wait for space.
    pub(crate) fn count_deferred(&self, count: u64) {
        self.put_off.update(|before| before + count);
    }

    /// A counter that grows whenever anything is refused or deferred for lack of space.
    pub(crate) fn pressure(&self) -> u64 {
        self.full_refusals.get() + self.put_off.get()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.full_refusals = self.full_refusals.get();
        status.room_waits = self.room_waits.get();
        status.memory_refusals = self.memory_refusals.get();
    }
}
