//! Keeps one connection's commands in order where it can be seen.
//!
//! Commands of a pipeline start before earlier ones have ended. Reads may run side by side, and so may writes;
//! but a read must not overtake an earlier write of its own connection, nor a write an earlier read. So a
//! connection's commands take turns in phases of one kind, first come, first served.
//!
//! Of writes to the same hash slot, a later one may start as soon as the earlier one has its *place* in the
//! log of this node, which keeps them in order from there on. Whoever has to wait for that (its value is
//! on the disk, another node leads, too much is in flight) is waited for, and whoever loses its place gets
//! a new one before those behind it do. (In the keyspace `cache` there is no log: there writes run alone.)
//!
//! Reads that run side by side are usually answered in their order. Where one has to be asked again, or has many parts,
//! a later one may have seen an older state: so a read ends after those before it, and is asked again if one of them
//! may have been looked up later in the same shard ([`moments`]). So will those behind it have to be: they do so side by side.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use evenkeel_runtime as runtime;
use tokio::sync::oneshot;

use self::read_order::Ended;
use crate::diagnostics::bugs::{Bug, planted};

pub(crate) use self::read_order::{Moment, ReadInterval};

mod read_order;

/// One connection's memory of what it has under way, and of what it may be told by whom. Kept by the door,
/// used by the node.
#[derive(Debug, Clone, Default)]
pub struct PipelineOrder {
    shared: Rc<RefCell<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// What is running now; meaningless while `running` is 0.
    phase: Option<Kind>,
    running: u32,
    queue: VecDeque<Waiting>,
    /// Writes that are running, by slot and age.
    writes: Vec<Running>,
    /// Reads that are running, by age; and whoever has its answer and waits for the end of those before it.
    reads: VecDeque<(u64, Option<oneshot::Sender<()>>)>,
    /// The last one that was told.
    moment: Moment,
    /// Reads that have ended while others ran.
    ended: Ended,
    /// Numbers turns.
    turn_next: u64,
    reads_replicas: bool,
    /// When a leader elsewhere last answered it, on this node's monotonic clock.
    last_remote_reply_us: u64,
    /// And among its moments.
    heard: Moment,
    /// When the time of one of its commands was last up, by the group that it was for.
    gave_up_us: BTreeMap<u32, u64>,
}

/// One that stands in the queue.
#[derive(Debug)]
struct Waiting {
    kind: Kind,
    slots: Slots,
    sender: oneshot::Sender<Permit>,
}

/// A write that is running, in one of its slots.
#[derive(Debug)]
struct Running {
    slot: u16,
    turn: u64,
    is_logged: bool,
}

/// The hash slots that a write is about. What does not write needs none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Slots {
    #[default]
    None,
    One(u16),
    /// They may be led by different nodes: no place that another write has in a log is good enough for it.
    Several(Vec<u16>),
}

impl Slots {
    /// One more.
    pub(crate) fn add(&mut self, slot: u16) {
        match self {
            Slots::None => *self = Slots::One(slot),
            Slots::One(known) if *known == slot => (),
            Slots::One(known) => *self = Slots::Several(vec![*known, slot]),
            Slots::Several(all) => all.push(slot),
        }
    }

    fn as_slice(&self) -> &[u16] {
        match self {
            Slots::None => &[],
            Slots::One(slot) => std::slice::from_ref(slot),
            Slots::Several(all) => all,
        }
    }
}

/// What a command does to what it touches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    /// Nothing else may run beside it.
    Alone,
}

/// Whose command it is.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) order: PipelineOrder,
    /// It only reads, and a replica may answer it.
    pub(crate) reads_replicas: bool,
    /// Since when it has waited for its turn, on this node's monotonic clock; 0 if it had not to.
    pub(crate) queued_us: u64,
    /// It is a part of a read of many parts.
    pub(crate) parts: Option<Rc<Parts>>,
}

/// When the parts of a read were looked up.
pub(crate) type Parts = RefCell<Vec<ReadInterval>>;

impl Caller {
    /// When its time begins: with its turn, or with its coming if meanwhile the time of another command for the same
    /// group was up. Else those that wait for the same lost leader would do so one after the other.
    pub(crate) fn timeout_start_us(&self, group: u32, now_us: u64) -> u64 {
        let gave_up_us = self.order.shared.borrow().gave_up_us.get(&group).copied();
        let has_waited =
            0 < self.queued_us && gave_up_us.is_some_and(|up_us| self.queued_us <= up_us);
        if has_waited { self.queued_us } else { now_us }
    }
}

/// A command's permission to run; its turn ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    shared: Rc<RefCell<Shared>>,
    number: u64,
    /// The one that it writes to. `None`: it does not write, or to several.
    slot: Option<u16>,
}

/// A turn, now or later.
pub(crate) enum Entry {
    Now(Permit),
    Later(oneshot::Receiver<Permit>),
}

impl PipelineOrder {
    /// Nothing under way.
    pub fn new() -> PipelineOrder {
        PipelineOrder::default()
    }

    /// Takes the next place in the queue, or a turn at once if nobody stands in the way.
    pub(crate) fn enter(&self, kind: Kind, mut slots: Slots) -> Entry {
        if let Slots::Several(all) = &mut slots {
            // Each is held against all others of its number, and a command may have half a million keys.
            all.sort_unstable();
            all.dedup();
        }
        let mut shared = self.shared.borrow_mut();
        if shared.queue.is_empty() && shared.may_run(kind, &slots) {
            return Entry::Now(shared.begin(kind, slots, &self.shared));
        }
        let (sender, receiver) = oneshot::channel();
        shared.queue.push_back(Waiting { kind, slots, sender });
        Entry::Later(receiver)
    }

    /// A moment after all that were told so far.
    pub(crate) fn now(&self) -> Moment {
        self.shared.borrow_mut().now()
    }

    /// Whether another node has answered a read of this group since the last time that none was under way.
    pub(crate) fn has_remote_reads(&self, group: u32) -> bool {
        self.shared.borrow().ended.has_remote(group)
    }

    /// Whether a read that waits for nothing may run between two others.
    pub(crate) fn reads_may_run(&self) -> bool {
        let shared = self.shared.borrow();
        shared.queue.is_empty() && (shared.running == 0 || shared.phase == Some(Kind::Read))
    }

    /// From now on, whether the node that is asked may answer reads as a replica (`READONLY`).
    pub fn set_reads_replicas(&self, may: bool) {
        self.shared.borrow_mut().reads_replicas = may;
    }

    /// See `set_reads_replicas`.
    pub fn reads_replicas(&self) -> bool {
        self.shared.borrow().reads_replicas
    }

    /// A leader elsewhere has answered just now. What it said must not be unsaid by a replica that is allowed to
    /// be behind.
    pub(crate) fn hear(&self) {
        let mut shared = self.shared.borrow_mut();
        (shared.last_remote_reply_us, shared.heard) =
            (runtime::clock::monotonic_us(), shared.now());
    }

    /// Whether that has happened since.
    pub(crate) fn has_remote_reply_since(&self, moment: Moment) -> bool {
        moment < self.shared.borrow().heard
    }

    /// When that last happened, on this node's monotonic clock; 0 for never.
    pub(crate) fn last_remote_reply_us(&self) -> u64 {
        self.shared.borrow().last_remote_reply_us
    }

    /// The time of one of its commands is up, which was for this group.
    pub(crate) fn give_up(&self, group: u32, now_us: u64) {
        self.shared.borrow_mut().gave_up_us.insert(group, now_us);
    }

    /// Whether nothing is under way.
    pub(crate) fn is_idle(&self) -> bool {
        let shared = self.shared.borrow();
        shared.queue.is_empty() && shared.running == 0
    }
}

impl Shared {
    fn may_run(&self, kind: Kind, slots: &Slots) -> bool {
        let fits = self.running == 0 || self.phase == Some(kind) && kind != Kind::Alone;
        let needs_end = matches!(slots, Slots::Several(_));
        let mut earlier = slots.as_slice().iter().flat_map(|slot| self.writes_to(*slot));
        let is_ordered = |write: &Running| write.is_logged && !needs_end;
        fits && earlier.all(|write| is_ordered(write) || planted(Bug::WriteOvertakes))
    }

    fn now(&mut self) -> Moment {
        self.moment += 1;
        self.moment
    }

    /// In order of age.
    fn writes_to(&self, slot: u16) -> impl Iterator<Item = &Running> {
        let start = self.writes.partition_point(|write| write.slot < slot);
        self.writes[start..].iter().take_while(move |write| write.slot == slot)
    }

    fn begin(&mut self, kind: Kind, slots: Slots, shared: &Rc<RefCell<Shared>>) -> Permit {
        self.phase = Some(kind);
        self.running += 1;
        self.turn_next += 1;
        let turn = self.turn_next;
        if kind == Kind::Read {
            self.reads.push_back((turn, None));
        }
        let running = |slot| Running { slot, turn, is_logged: false };
        match &slots {
            Slots::None => (),
            Slots::One(slot) => {
                let behind = self.writes.partition_point(|write| write.slot <= *slot);
                self.writes.insert(behind, running(*slot));
            }
            Slots::Several(all) => {
                self.writes.extend(all.iter().map(|&slot| running(slot)));
                self.writes.sort_by_key(|write| (write.slot, write.turn));
            }
        }
        let slot = if let Slots::One(slot) = slots { Some(slot) } else { None };
        Permit { shared: Rc::clone(shared), number: turn, slot }
    }

    /// The read is over, if it is one; whoever waited for that may end, too.
    fn end_read(&mut self, turn: u64) {
        if let Ok(at) = self.reads.binary_search_by_key(&turn, |(turn, _)| *turn) {
            self.reads.remove(at);
        }
        if self.reads.is_empty() {
            self.ended.clear(); // Whoever comes now is asked later.
        }
        if let Some((_, waiting)) = self.reads.front_mut()
            && let Some(waiting) = waiting.take()
        {
            let _gone = waiting.send(());
        }
    }

    /// Lets those run that stand first in the queue and in nobody's way.
    fn go_on(&mut self, shared: &Rc<RefCell<Shared>>) {
        while let Some(first) = self.queue.front() {
            let is_gone = first.sender.is_closed();
            if !is_gone && !self.may_run(first.kind, &first.slots) {
                return;
            }
            let Waiting { kind, slots, sender } = self.queue.pop_front().expect("it is there");
            if !is_gone {
                let sent = sender.send(self.begin(kind, slots, shared));
                assert!(sent.is_ok(), "nobody has gone since it was asked: there is one thread");
            }
        }
    }
}

impl Permit {
    /// The write has its place in this node's log, or has lost it again.
    pub(crate) fn set_logged(&self, is_logged: bool) {
        let mut shared = self.shared.borrow_mut();
        let places = self.places(&shared);
        shared.writes[places].iter_mut().for_each(|write| {
            if write.turn == self.number {
                write.is_logged = is_logged;
            }
        });
        shared.go_on(&self.shared);
    }

    /// Whether an earlier write to the same slot has not ended.
    pub(crate) fn is_behind(&self) -> bool {
        let shared = self.shared.borrow();
        let mut own = shared.writes[self.places(&shared)].iter();
        let is_earlier = |write: &Running| write.turn < self.number;
        own.any(|own| own.turn == self.number && shared.writes_to(own.slot).any(is_earlier))
    }

    /// Whether it only reads, beside others.
    pub(crate) fn reads(&self) -> bool {
        let shared = self.shared.borrow();
        shared.reads.binary_search_by_key(&self.number, |(turn, _)| *turn).is_ok()
    }

    /// Whether earlier reads are still running.
    pub(crate) fn has_reads_before(&self) -> bool {
        self.shared.borrow().reads.front().is_some_and(|(first, _)| *first < self.number)
    }

    /// Comes when earlier reads have ended, or one of them is asked again; `None`: there are none.
    pub(crate) fn reads_before(&self) -> Option<oneshot::Receiver<()>> {
        if !self.has_reads_before() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let mut shared = self.shared.borrow_mut();
        let own = shared.reads.binary_search_by_key(&self.number, |(turn, _)| *turn);
        shared.reads[own.expect("it is running")].1 = Some(sender);
        Some(receiver)
    }

    /// This read has its answer, and those before it have ended. Whether they were all looked up earlier: else they may
    /// know of something that this one does not, and it has to be asked again.
    pub(crate) fn ends_in_order(&self, span: ReadInterval) -> bool {
        if self.parts_end_in_order(&[span]) {
            return true;
        }
        let mut shared = self.shared.borrow_mut();
        let again = ReadInterval::at(span.group, shared.now());
        shared.ended.add(again);
        for waiting in shared.reads.iter_mut().filter_map(|(_, waiting)| waiting.take()) {
            let _gone = waiting.send(());
        }
        false
    }

    /// The same for a read of many parts.
    pub(crate) fn parts_end_in_order(&self, parts: &[ReadInterval]) -> bool {
        let is_in_order = !parts.iter().any(|part| self.is_overtaken(*part));
        let mut shared = self.shared.borrow_mut();
        if 1 < shared.reads.len() {
            parts.iter().for_each(|part| shared.ended.add(*part));
        }
        is_in_order
    }

    /// Whether it is certain already that this read will not end in order.
    pub(crate) fn is_overtaken(&self, span: ReadInterval) -> bool {
        self.shared.borrow().ended.overtake(span) && !planted(Bug::ReadUnsaysRead)
    }

    /// Where among those that are running it is.
    fn places(&self, shared: &Shared) -> Range<usize> {
        let Some(slot) = self.slot else { return 0..shared.writes.len() };
        let start = shared.writes.partition_point(|write| write.slot < slot);
        start..start + shared.writes_to(slot).count()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut shared = self.shared.borrow_mut();
        assert!(shared.running > 0, "a turn ends once");
        shared.running -= 1;
        shared.writes.retain(|write| write.turn != self.number);
        shared.end_read(self.number);
        shared.go_on(&self.shared);
    }
}

#[cfg(test)]
mod tests;
