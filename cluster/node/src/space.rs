//! Giving the disk's space back, and saying so when there is none.
//!
//! One cycle after another: the values that are still needed are copied out of the segments that are
//! worth emptying, then a checkpoint makes everything before its mark superfluous for a restart. See
//! `evenkeel_engine::compaction` for what that rests on.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Ballot, Consensus, Entry, Payload, Slot};
use evenkeel_engine::compaction::{self, Plan, Planner, Room, Share};
use evenkeel_engine::disk::BLOCK_SIZE;
use evenkeel_engine::limits::{PENDING_SIZE_MAX, RECORD_OVERHEAD_MAX};
use evenkeel_engine::{EngineError, Piece};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::bugs::{Bug, planted};
use crate::lead::Attempt;
use crate::metrics::count;
use crate::node::Node;
use crate::outbox::payload_size;
use crate::request::NotHere;
use crate::views::Write;
use crate::whims::{Whim, now_and_then};

/// How often it is looked whether anything is to be done.
const PAUSE: Duration = Duration::from_millis(50);
/// The same while looking gives nothing.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The same while nothing is written, and nobody is refused: else a full log would wear its disk out for nothing.
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(600);
/// That of two cycles in a row that were in vain: one that writes the index anew gains nothing before the next.
const HOPEFUL_PAUSE_MAX: Duration = PAUSE.saturating_mul(4);
/// How long is waited for others before looking again.
pub(crate) const WAIT: Duration = Duration::from_millis(5);
/// So often is it looked whether what was emptied is free at last.
const PIN_WAITS_MAX: u32 = 200;
/// Keys may always take so much memory, in bytes, however small the keyspace's budget is.
const KEYS_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// What becomes of a write when room is short.
#[derive(Debug, Default)]
pub(crate) struct Shortage {
    /// Room is short and nothing is worth emptying, or many cycles in a row were in vain.
    is_hopeless: Cell<bool>,
    /// Since when no put has found room, on this node's monotonic clock.
    since_us: Cell<Option<u64>>,
    /// That of the last cycle.
    share: Cell<Share>,
    /// How far the log's own lane was written when it ended, and the room that it had to exceed or has reached.
    record: Cell<(u64, u64)>,
}

impl Node {
    /// Runs for as long as the node.
    pub(crate) async fn run_compaction(self: Rc<Node>) {
        let (mut pause, mut planner) = (PAUSE, Planner::default());
        let mut has_cycled = false;
        loop {
            match std::mem::take(&mut has_cycled) {
                // All of the pause: in a full log that is when clients have room to write.
                true => self.pause_while_idle(pause).await,
                false => runtime::next_beat(pause.min(PAUSE_MAX)).await,
            }
            self.wait_for_pins().await;
            if self.stopping.get() {
                return;
            }
            let spoiled = self.scrub.spoiled();
            let plan = self.make_way(&spoiled).or_else(|| {
                let (engine, store) = (self.engine.borrow(), self.store.borrow());
                planner.plan(&engine, &store, &spoiled, self.owed())
            });
            let plan = match plan {
                Some(plan) => plan,
                None if self.scrub.wants_checkpoint.get() => self.repair(),
                None => {
                    self.shortage.is_hopeless.set(self.is_low_on_room());
                    self.shorten_replay().await;
                    continue;
                }
            };
            let is_short = plan.is_short;
            let Some(is_in_vain) = self.cycle(plan).await else { return };
            pause = if is_in_vain && is_short { IDLE_PAUSE_MAX.min(2 * pause) } else { PAUSE };
            self.shortage.is_hopeless.set(HOPEFUL_PAUSE_MAX < pause);
            has_cycled = true;
        }
    }

    /// Whether it was in vain. `None`: the node stops.
    async fn cycle(self: &Rc<Node>, plan: Plan) -> Option<bool> {
        let (before, makes_way) = (self.room_to_exceed(), self.crowding.is_making_way());
        let excess = self.engine.borrow().room_granted();
        let written = || self.engine.borrow().status().chunk_bytes;
        let written_before = written();
        self.shortage.share.set(Share::of(&self.engine.borrow(), &self.store.borrow(), &plan));
        self.grant(&plan);
        self.note_cycle("begins", &plan.victims);
        for &victim in &plan.victims {
            if !self.empty(victim).await {
                break; // What is not empty is not given up.
            }
            if self.holds_live_bytes(victim) {
                self.scrub.suspect(victim); // Something in it could not be copied.
            }
        }
        if self.stopping.get() {
            return None; // Nothing may be appended to a log that is being closed.
        }
        self.scrub.wants_checkpoint.set(false); // Who wishes for one from here on needs the next.
        self.checkpoint(plan).await;
        // Large values leave ends of segments that look like room to be had, and are none.
        let has_shrunk = self.engine.borrow().room_granted() < excess;
        let has_gained = |taken: u64| before < self.own_room().saturating_add(taken) || has_shrunk;
        if makes_way && !has_gained(0) {
            self.crowding.note_futile();
        }
        self.note_cycle("has ended", &[]);
        self.shortage.record.set((written(), before.max(self.own_room())));
        // Clients may have taken what it gained; a little is the checkpoint's own.
        let own = self.engine.borrow().segment_size() / 8;
        Some(!has_gained((written() - written_before).saturating_sub(own)))
    }

    /// Waits for so long; for no more than `PAUSE_MAX` once there is anything that a cycle might help with.
    async fn pause_while_idle(&self, mut pause: Duration) {
        let is_wanted = || {
            self.scrub.wants_checkpoint.get()
                || self.crowding.is_making_way()
                || self.stopping.get()
        };
        let traffic = || {
            let refusals = self.metrics.full_refusals.get() + self.crowding.put_off.get();
            (self.engine.borrow().durable(), refusals)
        };
        let before = traffic();
        while !pause.is_zero() {
            runtime::sleep(pause.min(PAUSE_MAX)).await;
            pause = pause.saturating_sub(PAUSE_MAX);
            if is_wanted() || traffic() != before {
                return;
            }
        }
    }

    /// Takes a checkpoint if a restart would have much to replay, or many names wait for one to leave memory: between two cycles, and between two pieces of a segment,
    /// which takes seconds where clients write much. Compaction does not wait for a quiet moment for that, and where room
    /// is short it needs what there is.
    async fn shorten_replay(self: &Rc<Node>) {
        let is_worth_it = {
            let store = self.store.borrow();
            compaction::is_replay_long(&self.engine.borrow(), &store)
                || store.wants_pages()
                || store.change_count() != 0 && now_and_then(Whim::ShelveAll)
        };
        if is_worth_it && self.is_quiet() && !self.is_low_on_room() {
            self.checkpoint(Plan::default()).await;
        }
    }

    /// What was emptied is free as soon as nobody holds it back, and whoever does gives way to clients. Another
    /// cycle would find nothing more until then, and write again what is not applied: a full log has no room for
    /// many of those.
    async fn wait_for_pins(&self) {
        for _ in 0..PIN_WAITS_MAX {
            if !self.is_starved() || self.stopping.get() {
                return;
            }
            runtime::sleep(WAIT).await;
        }
    }

    /// A checkpoint that somebody wishes for.
    fn repair(&self) -> Plan {
        let (engine, store) = (self.engine.borrow(), self.store.borrow());
        let grant = compaction::repair_size(&store, self.owed(), engine.segment_size());
        Plan { grant, ..Plan::default() }
    }

    /// Has the room that a plan needs, if need be beyond the limit.
    pub(crate) fn grant(&self, plan: &Plan) {
        if plan.grant != 0 {
            self.engine.borrow_mut().grant_room(plan.grant);
        }
    }

    /// What there is to move with, within the limit, once pins have gone. Without what is left aside it would come in whole
    /// segments, and most cycles with one victim would seem to gain nothing.
    fn own_room(&self) -> u64 {
        let engine = self.engine.borrow();
        let unseen = engine.room_aside() + engine.leaving_count() as u64 * engine.segment_size();
        let unseen = if planted(Bug::GainsUnseen) { 0 } else { unseen };
        self.room().to_move.saturating_add(unseen).saturating_sub(engine.room_granted())
    }

    /// What a cycle has to leave if it is not to be in vain. The rest of the segment aside goes up and down by a large value
    /// though nothing is gained; so while nobody writes, it is the most that there was lately.
    fn room_to_exceed(&self) -> u64 {
        let (engine, room) = (self.engine.borrow(), self.own_room());
        match self.shortage.record.get() {
            (written, most) if written == engine.status().chunk_bytes => {
                most.clamp(room, room.saturating_add(engine.segment_size() / 4))
            }
            _ => room,
        }
    }

    fn note_cycle(&self, what: &str, victims: &[u32]) {
        let (room, engine, store) = (self.room(), self.engine.borrow(), self.store.borrow());
        tracing::debug!(
            node = self.config.name,
            ?victims,
            to_move = room.to_move,
            to_put = room.to_put,
            aside = engine.room_aside(),
            owed = self.owed(),
            changes = store.change_bytes(),
            bucket = store.bucket_bytes_max(),
            live = store.live_total().bytes,
            start = engine.start_segment(),
            log = engine.log_segment(),
            leaving = engine.leaving_count(),
            free = engine.status().segments_free,
            "a cycle of compaction {what}"
        );
    }

    /// Copies what is needed of a segment to elsewhere. `false`: there is no room for more.
    async fn empty(self: &Rc<Node>, victim: u32) -> bool {
        let mut next = Some(0);
        // What the index refers to no more need not be read.
        let holds = |at: &u64| {
            *at < self.engine.borrow().durable_end(victim) && self.holds_live_bytes(victim)
        };
        loop {
            self.shorten_replay().await;
            let Some(offset) = next.filter(holds) else { return true };
            let (sender, receiver) = oneshot::channel();
            let ticket = self.engine.borrow_mut().scan(victim, offset);
            self.scans.borrow_mut().insert(ticket, sender);
            let Ok(piece) = receiver.await else { return false };
            loop {
                let least = compaction::ROOM_MOVE_SEGMENTS * self.engine.borrow().segment_size();
                if self.room().to_move < least || self.stopping.get() {
                    return false;
                }
                match self.relocate(&piece) {
                    Ok(bytes) => {
                        self.metrics.moved_bytes.set(self.metrics.moved_bytes.get() + bytes);
                        break;
                    }
                    Err(EngineError::Busy { .. }) => runtime::sleep(WAIT).await,
                    Err(_) => return false,
                }
            }
            next = piece.next;
        }
    }

    pub(crate) fn holds_live_bytes(&self, segment: u32) -> bool {
        self.store.borrow().live().contains_key(&segment)
    }

    fn relocate(&self, piece: &Piece) -> Result<u64, EngineError> {
        let (mut engine, mut store) = (self.engine.borrow_mut(), self.store.borrow_mut());
        let mut result = Ok(0);
        piece.records(|record, location| {
            let is_shard = (1..self.groups.len() as u32).contains(&record.stream);
            let Ok(so_far) = result.as_ref().copied() else { return };
            if is_shard {
                let slots = self.slots_of(record.stream);
                let slot_of = evenkeel_core::placement::slots::slot;
                let moved = compaction::relocate(
                    &mut engine,
                    &mut store,
                    record,
                    location,
                    &slots,
                    slot_of,
                );
                result = moved.map(|bytes| so_far + bytes);
            }
        });
        result
    }

    /// Whether soon writes would be refused.
    pub(crate) fn is_low_on_room(&self) -> bool {
        self.room().to_put < compaction::ROOM_LOW_SEGMENTS * self.engine.borrow().segment_size()
    }

    /// What keeps writes like these from being proposed now, if anything.
    pub(crate) fn obstacle(&self, writes: &[Write]) -> Option<Attempt<Slot>> {
        let puts = writes.iter().any(|write| matches!(write, Write::Put { .. }));
        let has_room =
            if puts { self.has_room_to_put() } else { writes.is_empty() || !self.is_out_of_room() };
        if has_room && puts {
            self.shortage.since_us.set(None);
        }
        if !has_room && self.is_room_coming() {
            count(&self.metrics.room_waits);
            return Some(Attempt::NotHere(NotHere::Busy));
        }
        let of_memory = puts.then(|| self.refusal_of_memory()).flatten();
        of_memory.or_else(|| (!has_room).then(|| self.refusal_of_disk(puts))).map(Attempt::Answered)
    }

    pub(crate) fn has_room_to_put(&self) -> bool {
        let (engine, room) = (self.engine.borrow(), self.room());
        compaction::ROOM_PUT_SEGMENTS * engine.segment_size() <= room.to_put
            || self.shortage.share.get().is_left(&engine, room, self.owed())
                && !planted(Bug::MovesCrowdOutPuts)
    }

    /// A write has found no room: whether compaction is only behind, and the log not full. Writes wait for half of their
    /// time at most, so that there is some left to refuse them in.
    fn is_room_coming(&self) -> bool {
        let now_us = runtime::clock::monotonic_us();
        let since_us = self.shortage.since_us.get().unwrap_or(now_us);
        self.shortage.since_us.set(Some(since_us));
        let is_early = now_us - since_us < self.config.request_timeout.as_micros() as u64 / 2;
        is_early && !self.shortage.is_hopeless.get() && !planted(Bug::RoomNotAwaited)
    }

    fn refusal_of_disk(&self, puts: bool) -> Reply {
        let engine = self.engine.borrow();
        count(&self.metrics.full_refusals);
        let (name, used, room) = (&self.config.name, engine.status().segment_bytes, engine.room());
        let (refused, way_out) = if puts {
            ("no value can be written, reads and deletes go on", "delete keys")
        } else {
            ("not even a delete can be written now, reads go on", "try again in a moment")
        };
        Reply::error(match self.config.engine.log_size_max {
            0 => format!(
                "DISKFULL the disk of node `{name}` is full, the log has {used} bytes: {refused}; give \
                 the disk more room, or {way_out}"
            ),
            max => format!(
                "DISKFULL the log of node `{name}` takes {used} of {max} bytes (`disk_bytes_max`), and \
                 the {room} that are left in it are kept for giving space back: {refused}; raise the \
                 limit, or {way_out}"
            ),
        })
    }

    /// Values have left memory by the time that it is over its budget: what is left is keys, which every
    /// replica holds, so that all of them would end at the same moment, and again after a restart.
    fn refusal_of_memory(&self) -> Option<Reply> {
        let store = self.store.borrow();
        let (used, max) = (store.bytes_used(), store.memory_bytes_max());
        if used <= max.max(KEYS_BYTES_MIN) {
            return None;
        }
        count(&self.metrics.memory_refusals);
        // As Redis begins it: clients look for these words.
        Some(Reply::error(format!(
            "OOM command not allowed when used memory > 'maxmemory': the keys of `default` take {used} bytes \
             on node `{}`, which has {max} for them (`keyspaces.default.memory_max`); reads and deletes go \
             on; raise the limit, or delete keys",
            self.config.name
        )))
    }

    /// Whether this node must not take more from others: what it has left is for giving space back.
    pub(crate) fn is_out_of_room(&self) -> bool {
        self.room().to_move < compaction::ROOM_DELETE_SEGMENTS * self.engine.borrow().segment_size()
    }

    /// Whether another part of a group's snapshot fits. Entries that are open for want of it hold back room, which
    /// they give back when it is there: so much may be had beyond the limit. Both would wait for the other else.
    pub(crate) fn has_room_for_snapshot(&self, number: u32) -> bool {
        if !self.is_backlogged() && self.is_out_of_room() {
            let held_back = 2 * self.groups[number as usize].borrow().unapplied.bytes();
            if self.engine.borrow().room_granted() < held_back {
                self.grant_room_and(compaction::ROOM_DELETE_SEGMENTS + 1);
            }
        }
        !self.is_backlogged() && !self.is_out_of_room()
    }

    /// Whether so much waits for the disk that others must not add to it: what is refused then is what this
    /// node itself has to write, and that ends it.
    pub(crate) fn is_backlogged(&self) -> bool {
        PENDING_SIZE_MAX / 2 < self.engine.borrow().pending_bytes()
    }

    /// Drops those of a leader's values, from slot `first` on, that there is no room for, as if the network had
    /// lost them: the others go on without this node.
    pub(crate) fn take_what_fits(
        &self,
        number: u32,
        ballot: Ballot,
        first: Slot,
        payloads: &mut Vec<Payload>,
    ) {
        if self.is_backlogged() || self.is_far_behind(&self.groups[number as usize].borrow()) {
            return payloads.clear();
        }
        if self.engine.borrow().room() == u64::MAX {
            return; // Nothing is known to limit it.
        }
        let segment = self.engine.borrow().segment_size();
        let mut room = self.room().to_move;
        if room < compaction::ROOM_DELETE_SEGMENTS * segment {
            self.crowding.put_off.update(|count| count + payloads.len() as u64);
            if !self.replaces_open(number, ballot, first) {
                return payloads.clear();
            }
            self.grant_room();
            room = self.room().to_move;
        }
        if room < compaction::ROOM_DELETE_SEGMENTS * segment {
            return payloads.clear(); // The disk itself has none.
        }
        // Whatever is taken costs twice its size now, at worst, and twice again what is owed.
        let mut left = (room - compaction::ROOM_DELETE_SEGMENTS * segment) / 4;
        let fitting = payloads.iter().take_while(|payload| {
            let size = (payload_size(payload) + RECORD_OVERHEAD_MAX) as u64;
            let fits = size <= left;
            left = left.saturating_sub(size);
            fits
        });
        let count = fitting.count().max(1); // A record is small beside what is left.
        payloads.truncate(count);
    }

    /// Whether a leader's value takes the place of one that is not applied. What is open holds back room until it
    /// is applied, and that needs its leader's values: without them a full log would stay as it is.
    fn replaces_open(&self, number: u32, ballot: Ballot, slot: Slot) -> bool {
        let group = self.groups[number as usize].borrow();
        let is_older = |entry: &Entry| entry.ballot < ballot;
        group.unapplied.has(slot) && group.core.entry(slot).is_some_and(is_older)
    }

    /// Whether there is room for what another replica has accepted, and for what is open here. A candidate
    /// writes all of it if it wins; without room for that it had better not.
    pub(crate) fn has_room_for(&self, number: u32, accepted: &[Entry]) -> bool {
        if !self.can_write_open_again(number) {
            return false;
        }
        let group = self.groups[number as usize].borrow();
        let news = accepted.iter().filter(|entry| !group.unapplied.has(entry.slot));
        let sizes = news.map(|entry| payload_size(&entry.payload) + RECORD_OVERHEAD_MAX);
        let least = compaction::ROOM_MOVE_SEGMENTS * self.engine.borrow().segment_size();
        4 * sizes.sum::<usize>() as u64 <= self.room().to_move.saturating_sub(least)
    }

    /// Whether a group's open entries can be appended once more. A device that fills up without notice leaves less
    /// room than was counted on, and an append that is refused ends the process.
    pub(crate) fn can_write_open_again(&self, number: u32) -> bool {
        let group = self.groups[number as usize].borrow();
        !self.engine.borrow().device_lacks_room_for(group.unapplied.sizes())
    }

    /// Who is elected writes all that is open once more, under its ballot, and cannot refuse. That takes the very room
    /// which is kept for the next checkpoint: so it must be there before, and be there again afterwards.
    pub(crate) fn with_room_for_open(&self, write: impl FnOnce()) {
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
    pub(crate) fn room(&self) -> Room {
        Room::of(&self.engine.borrow(), &self.store.borrow(), self.owed())
    }

    /// What a checkpoint appends again beside pages, in bytes.
    pub(crate) fn owed(&self) -> u64 {
        if planted(Bug::UnappliedNotReserved) { 0 } else { self.unapplied_bytes.get() }
    }

    /// Has room for the next checkpoint, if need be beyond the limit. To be called when all that the log says is in
    /// the index, and by whoever cannot go on without.
    pub(crate) fn grant_room(&self) {
        self.grant_room_and(0);
    }

    /// Has room for what a group's turn in a checkpoint appends, of which its state takes so many bytes. Nobody keeps
    /// room for that: it is small, but for sessions.
    pub(crate) fn grant_room_for_turn(&self, state_size: u64, open_size: u64) {
        // Twice, as of all that may not fit into the rest of a segment.
        let size = 2 * (state_size + open_size.min(self.owed()));
        let (room, segment) = (self.engine.borrow().room(), self.engine.borrow().segment_size());
        if room < size + 2 * (BLOCK_SIZE as u64) {
            self.grant_room_and((2 * state_size).div_ceil(segment));
        }
    }

    /// Room for the next checkpoint, and so many segments more.
    fn grant_room_and(&self, segments: u64) {
        let mut engine = self.engine.borrow_mut();
        let next =
            compaction::checkpoint_size(&self.store.borrow(), self.owed(), engine.segment_size());
        let more = segments * engine.segment_size();
        engine.grant_room(next + more);
    }
}

/// Whether a reply says that a write was refused for want of room.
pub(crate) fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("DISKFULL") || text.starts_with("OOM"))
}

#[cfg(test)]
mod tests;
