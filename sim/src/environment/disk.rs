//! A simulated disk with latency, I/O errors, loss of unflushed writes and corruption.
//!
//! A `Drive` outlives the processes that use it; each node start opens its own `SimDisk`.
//!
//! **Invariant.** After `Drive::power_cut`, no older `SimDisk` can access the drive, even from the
//! destructors of the killed node: each `SimDisk` carries the drive incarnation that it was opened
//! for.
//!
//! The drive also checks that an engine incarnation writes each position of a segment only once.
//! Different bytes at the same position could not be distinguished from data left by a crash, and
//! would reuse a nonce.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_core::ascending::Ascending;
use evenkeel_engine::disk::{Area, BLOCK_SIZE, Buffer, Completion, Disk, Operation, Ticket};
use evenkeel_runtime::clock;

pub(crate) use self::faults::DiskFaults;
use self::image::{Block, Change, ChangeId, DiskImage, PowerLossStats, Rot, Tearing};
use crate::random::{Moments, Random};
use crate::reports::coverage::Kind;

mod faults;
pub mod image;
mod lost_flush;
#[cfg(test)]
#[cfg(not(madsim))]
mod tests;

/// Offset of the writer's incarnation in a chunk header (docs/internals/formats.md).
const INCARNATION_AT: usize = 32;

/// Counts of operations and outcomes so far, by name: "read", "error", "torn" and so on.
pub type Counts = BTreeMap<&'static str, u64>;

/// Called for every completion with the operation name, the area, whether it succeeded, and its
/// latency. Feeds the event record.
pub type Listener = Box<dyn FnMut(&'static str, Option<Area>, bool, Duration)>;

/// A simulated storage device. Clones refer to the same device.
#[derive(Clone)]
pub(crate) struct Drive(Rc<RefCell<State>>);

struct State {
    image: DiskImage,
    /// The last write submitted for each area and block, whatever its outcome: the engine
    /// incarnation and a digest of the data.
    written: BTreeMap<Area, Ascending<(u64, u64)>>,
    /// Disables the check that each position is written only once.
    allows_overwrite: bool,
    incarnation: u64,
    faults: DiskFaults,
    /// Random stream for latencies.
    latency_random: Moments,
    /// Random stream for errors and corruption.
    fault_random: Random,
    /// The entries of `Counts`; there are only a few. Names are compared by address, so one name
    /// can have several entries.
    counts: Vec<(&'static str, u64)>,
    triggered: BTreeMap<Kind, u64>,
    /// Time at which all writes submitted so far have been transferred.
    busy_until_ns: u64,
    /// True once the node has recovered its log.
    is_serving: bool,
    /// True while flushes are acknowledged but not performed; see `lost_flush`.
    ignores_flushes: bool,
    listener: Option<Listener>,
    /// Waker of the task that last polled the current `SimDisk`.
    waker: Waker,
    /// Makes all in-flight operations complete at the next poll.
    completes_at_once: bool,
}

impl Drive {
    /// Creates an empty drive with its own random streams.
    pub(crate) fn new(random: &Random) -> Drive {
        Drive(Rc::new(RefCell::new(State {
            image: DiskImage::new(),
            written: BTreeMap::new(),
            allows_overwrite: false,
            incarnation: 0,
            faults: DiskFaults::default(),
            latency_random: Moments::new(random.child("times")),
            fault_random: random.child("faults"),
            counts: Vec::new(),
            triggered: BTreeMap::new(),
            busy_until_ns: 0,
            is_serving: false,
            ignores_flushes: false,
            listener: None,
            waker: Waker::noop().clone(),
            completes_at_once: false,
        })))
    }

    /// Like `new`, for a drive that holds no log and may overwrite any position.
    pub(crate) fn without_overwrite_check(random: &Random) -> Drive {
        let drive = Drive::new(random);
        drive.0.borrow_mut().allows_overwrite = true;
        drive
    }

    /// Returns another drive with what this one would keep in the worst power loss.
    #[cfg(madsim)]
    pub(crate) fn flushed_copy(&self, random: &Random) -> Drive {
        let copy = Drive::without_overwrite_check(random);
        copy.0.borrow_mut().image = self.image();
        copy.power_cut(Tearing::LoseAll);
        copy
    }

    /// Opens the drive for one node start and disconnects any earlier `SimDisk`.
    pub(crate) fn open(&self) -> SimDisk {
        let mut state = self.0.borrow_mut();
        state.incarnation += 1;
        state.waker = Waker::noop().clone();
        state.completes_at_once = false;
        state.is_serving = false;
        state.resume_flushes();
        SimDisk { drive: self.clone(), incarnation: state.incarnation, in_flight: Vec::new() }
    }

    /// Records that the node has finished recovery and can tolerate reads that return wrong data.
    pub(crate) fn mark_serving(&self) {
        self.0.borrow_mut().is_serving = true;
    }

    /// Number of completed creates, reads, writes and flushes.
    pub(crate) fn operation_count(&self) -> u64 {
        let counts = self.counts();
        ["create", "read", "write", "flush"].iter().filter_map(|what| counts.get(what)).sum()
    }

    /// Number of completed creates and writes.
    pub(crate) fn write_count(&self) -> u64 {
        let counts = self.counts();
        ["create", "write"].iter().filter_map(|what| counts.get(what)).sum()
    }

    /// Number of failed reads.
    pub(crate) fn read_errors(&self) -> u64 {
        self.0.borrow().triggered.get(&Kind::ReadError).copied().unwrap_or_default()
    }

    /// Returns true if no read has failed or returned wrong data, and no flushed data was lost.
    pub(crate) fn is_fault_free(&self) -> bool {
        let wrong = [
            Kind::ReadError,
            Kind::ReadFlip,
            Kind::ReadMisdirected,
            Kind::ReadStale,
            Kind::RotFlip,
            Kind::RotZero,
            Kind::WriteMisdirected,
            Kind::WriteLost,
            Kind::LostFlush,
        ];
        wrong.iter().all(|kind| !self.0.borrow().triggered.contains_key(kind))
    }

    /// Returns how often each kind of fault took effect.
    pub(crate) fn triggered(&self) -> BTreeMap<Kind, u64> {
        self.0.borrow().triggered.clone()
    }

    /// Simulates a power loss. Call it before the node's tasks are dropped.
    pub(crate) fn power_cut(&self, tearing: Tearing) -> PowerLossStats {
        let mut state = self.0.borrow_mut();
        let state = &mut *state;
        state.incarnation += 1;
        state.resume_flushes();
        let stats = state.image.power_cut(tearing, &mut state.fault_random);
        for (name, count) in [("lost", stats.lost), ("torn", stats.torn), ("kept", stats.kept)] {
            state.add(name, count.into());
        }
        stats
    }

    /// Replaces the drive with an empty one.
    pub(crate) fn wipe(&self) {
        let mut state = self.0.borrow_mut();
        state.incarnation += 1;
        (state.image, state.ignores_flushes) = (DiskImage::new(), false);
        state.written.clear();
    }

    /// Corrupts data at rest and returns the position; `None` if nothing was corrupted.
    pub(crate) fn rot(&self, rot: Rot) -> Option<(Area, u64)> {
        let mut state = self.0.borrow_mut();
        let state = &mut *state;
        let place = state.image.rot(rot, &mut state.fault_random);
        state.add("rotten", place.is_some().into());
        place
    }

    /// Sets the fault profile. If that reduces the stall or the slowdown, in-flight operations
    /// complete at once.
    pub(crate) fn set_faults(&self, faults: DiskFaults) {
        let mut state = self.0.borrow_mut();
        let heals = faults.stall < state.faults.stall || faults.slowness < state.faults.slowness;
        state.faults = faults;
        if heals {
            state.completes_at_once = true;
            state.waker.wake_by_ref();
        }
    }

    /// Returns the current fault profile.
    pub(crate) fn faults(&self) -> DiskFaults {
        self.0.borrow().faults.clone()
    }

    /// Returns the operation counts.
    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::new();
        for &(what, count) in &self.0.borrow().counts {
            *counts.entry(what).or_default() += count;
        }
        counts
    }

    /// Sets the completion listener.
    pub(crate) fn listen(&self, listener: Listener) {
        self.0.borrow_mut().listener = Some(listener);
    }

    /// See `DiskImage::flushed`. Takes no virtual time and records no event.
    pub(crate) fn flushed(&self) -> BTreeMap<Area, Vec<u8>> {
        self.0.borrow().image.flushed()
    }

    /// Returns a copy of the disk image.
    pub(crate) fn image(&self) -> DiskImage {
        self.0.borrow().image.clone()
    }
}

impl State {
    fn add(&mut self, what: &'static str, more: u64) {
        match self.counts.iter_mut().find(|(name, _)| std::ptr::eq(*name, what)) {
            Some((_, count)) => *count += more,
            None => self.counts.push((what, more)),
        }
    }

    fn count(&mut self, what: &'static str, area: Option<Area>, succeeded: bool, took: Duration) {
        self.add(what, 1);
        if let Some(listener) = &mut self.listener {
            listener(what, area, succeeded, took);
        }
    }

    fn record_effect(&mut self, kind: Kind) {
        *self.triggered.entry(kind).or_default() += 1;
    }

    /// Draws the latency of an operation and whether it succeeds.
    fn draw(&mut self, operation: &Operation) -> (Duration, bool) {
        let ((least, typical), errors_ppm) = match operation {
            Operation::Read { .. } => (self.faults.read, self.faults.read_errors_ppm),
            Operation::Write { .. } | Operation::Commit { .. } => {
                (self.faults.write, self.faults.write_errors_ppm)
            }
            Operation::Flush { .. } => (self.faults.flush, self.faults.flush_errors_ppm),
            Operation::Create { .. } | Operation::Rename { .. } | Operation::Remove { .. } => {
                (self.faults.flush, 0)
            }
        };
        let latency_random = self.latency_random.at(clock::monotonic_us());
        let time = latency_random.latency(least, typical) * self.faults.slowness;
        let time = time + self.wait_for_writes(operation);
        if self.faults.stall > Duration::ZERO {
            self.record_effect(if self.faults.stall < HUNG {
                Kind::DiskStall
            } else {
                Kind::DiskHung
            });
        }
        (time + self.faults.stall, !self.fault_random.chance_ppm(errors_ppm))
    }

    /// Returns the time until this write and all earlier ones have been transferred.
    fn wait_for_writes(&mut self, operation: &Operation) -> Duration {
        let bytes_per_second = self.faults.bytes_per_second;
        let (Operation::Write { buffer, .. } | Operation::Commit { buffer, .. }) = operation else {
            return Duration::ZERO;
        };
        if bytes_per_second == 0 {
            return Duration::ZERO;
        }
        let now_ns = clock::monotonic_us() * 1_000;
        let size = buffer.len() as u64 * u64::from(self.faults.slowness);
        let takes_ns = size * 1_000_000_000 / bytes_per_second;
        self.busy_until_ns = self.busy_until_ns.max(now_ns) + takes_ns;
        Duration::from_nanos(self.busy_until_ns - now_ns)
    }

    fn begin(&mut self, operation: &Operation) -> io::Result<Option<ChangeId>> {
        let change = match operation {
            Operation::Create { area, size } => {
                if self.image.size() + size > self.faults.size_max {
                    self.record_effect(Kind::DiskFull);
                    return Err(io::ErrorKind::StorageFull.into());
                }
                Change::Create { area: *area, size: *size }
            }
            Operation::Rename { area, to } => Change::Rename { area: *area, to: *to },
            Operation::Remove { area } => Change::Remove { area: *area },
            Operation::Write { area, offset, buffer }
            | Operation::Commit { area, offset, buffer } => {
                let data = Block::of(buffer);
                self.check_overwrite(*area, *offset, buffer, &data);
                Change::Write { area: *area, offset: *offset, sheets: data }
            }
            Operation::Flush { area } => Change::Flush { area: *area },
            Operation::Read { .. } => return Ok(None),
        };
        self.image.begin(change).map(Some)
    }

    /// Asserts that this write does not replace different bytes written by the same incarnation,
    /// whatever the outcome of the earlier write. The blocks of zeros that pad a commit may be written again.
    fn check_overwrite(&mut self, area: Area, offset: u64, bytes: &Buffer, data: &[Block]) {
        if area == Area::Super || self.allows_overwrite {
            return;
        }
        let Some(author) = bytes[INCARNATION_AT..].first_chunk() else { return };
        let author = u64::from_le_bytes(*author);
        let written = self.written.entry(area).or_default();
        let first = offset / BLOCK_SIZE as u64;
        let used_count = bytes.zeros_from().div_ceil(BLOCK_SIZE).max(1);
        for block in (first..).take(data.len()).skip(used_count) {
            assert!(
                written.get(block).is_none_or(|before| before.0 != author),
                "incarnation {author} pads over block {block} of {area:?}"
            );
        }
        for (block, contents) in (first..).zip(data).take(used_count) {
            let now = (author, contents.digest());
            let before = written.insert(block, now).filter(|before| before.0 == author);
            assert!(
                before.is_none_or(|before| before == now),
                "incarnation {author} overwrites block {block} of {area:?} with different bytes"
            );
        }
    }

    /// Completes an operation whose latency has elapsed.
    fn finish(&mut self, flight: InFlight) -> Completion {
        let InFlight { ticket, mut operation, change, succeeds, latency, written, .. } = flight;
        let (what, area) = describe(&operation);
        if change.is_ok() && !succeeds {
            self.record_effect(match operation {
                Operation::Read { .. } => Kind::ReadError,
                Operation::Write { .. } | Operation::Commit { .. } => Kind::WriteError,
                Operation::Flush { .. }
                | Operation::Create { .. }
                | Operation::Rename { .. }
                | Operation::Remove { .. } => Kind::FlushError,
            });
        }
        let result = match (change, succeeds) {
            (Err(error), _) => Err(error),
            (Ok(Some(id)), true)
                if self.ignores_flushes && matches!(operation, Operation::Flush { .. }) =>
            {
                self.image.abandon(id);
                Ok(())
            }
            (Ok(Some(id)), true) => {
                self.image.end(id);
                Ok(())
            }
            (Ok(Some(id)), false) => {
                self.resume_flushes();
                self.image.fail(id);
                Err(eio())
            }
            (Ok(None), true) => self.read(&mut operation),
            (Ok(None), false) => Err(eio()),
        };
        self.count(what, Some(area), result.is_ok(), latency);
        if result.is_err() {
            self.count("error", None, false, Duration::ZERO);
        }
        let buffer = match operation {
            Operation::Read { buffer, .. }
            | Operation::Write { buffer, .. }
            | Operation::Commit { buffer, .. } => Some(buffer),
            Operation::Create { .. }
            | Operation::Rename { .. }
            | Operation::Remove { .. }
            | Operation::Flush { .. } => written,
        };
        Completion { ticket, result, buffer }
    }

    fn read(&mut self, operation: &mut Operation) -> io::Result<()> {
        let Operation::Read { area, offset, buffer } = operation else {
            unreachable!("only a read has no change id");
        };
        self.image.read(*area, *offset, buffer)?;
        let bad: Vec<Rot> = self.image.bad(*area, *offset, buffer.len()).collect();
        bad.into_iter().for_each(|rot| self.record_effect(rot.kind()));
        if !self.is_serving || buffer.is_empty() {
            return Ok(());
        }
        if self.fault_random.chance_ppm(self.faults.read_flips_ppm) {
            let at = self.fault_random.below(buffer.len() as u64) as usize;
            buffer[at] ^= 1 << self.fault_random.below(8);
            self.record_effect(Kind::ReadFlip);
            self.count("flipped read", None, true, Duration::ZERO);
        }
        if self.fault_random.chance_ppm(self.faults.reads_misdirected_ppm) {
            let (kind, wrong_block) = match self.image.earlier_block(*area, *offset) {
                // No reader could detect a stale block at a position that is overwritten in place.
                Some(earlier) if !self.allows_overwrite && self.fault_random.coin() => {
                    (Kind::ReadStale, Some(earlier))
                }
                _ => (
                    Kind::ReadMisdirected,
                    self.image.another_block(*area, *offset, &mut self.fault_random),
                ),
            };
            if let Some(wrong_block) =
                wrong_block.filter(|wrong_block| buffer[..BLOCK_SIZE] != wrong_block[..])
            {
                buffer[..BLOCK_SIZE].copy_from_slice(&wrong_block);
                self.record_effect(kind);
                self.count("stray read", None, true, Duration::ZERO);
            }
        }
        Ok(())
    }
}

/// A stall of this length or more counts as a hung disk.
pub(crate) const HUNG: Duration = Duration::from_secs(3_600);

impl Rot {
    /// Returns the coverage kind of this corruption.
    pub fn kind(self) -> Kind {
        match self {
            Rot::Flip => Kind::RotFlip,
            Rot::Zero => Kind::RotZero,
            Rot::Misdirect => Kind::WriteMisdirected,
            Rot::Stale => Kind::WriteLost,
        }
    }
}

/// Returns EIO, with its Linux error number.
fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

fn describe(operation: &Operation) -> (&'static str, Area) {
    match operation {
        Operation::Create { area, .. } => ("create", *area),
        Operation::Rename { to, .. } => ("rename", *to),
        Operation::Remove { area } => ("remove", *area),
        Operation::Read { area, .. } => ("read", *area),
        Operation::Write { area, .. } | Operation::Commit { area, .. } => ("write", *area),
        Operation::Flush { area } => ("flush", *area),
    }
}

struct InFlight {
    ticket: Ticket,
    operation: Operation,
    change: io::Result<Option<ChangeId>>,
    succeeds: bool,
    latency: Duration,
    /// Buffer of the write that preceded this flush; it is returned with the flush's completion.
    written: Option<Buffer>,
    /// Fires when the operation's latency has elapsed.
    timer: Pin<Box<dyn Future<Output = ()>>>,
}

fn start(state: &mut State, ticket: Ticket, operation: Operation) -> InFlight {
    let (latency, succeeds) = state.draw(&operation);
    let change = state.begin(&operation);
    let timer = Box::pin(evenkeel_runtime::sleep(latency));
    InFlight { ticket, operation, change, succeeds, latency, written: None, timer }
}

/// A node's handle to its drive, valid from one start until the next power loss.
pub(crate) struct SimDisk {
    drive: Drive,
    incarnation: u64,
    in_flight: Vec<InFlight>,
}

impl SimDisk {
    fn is_current(&self) -> bool {
        self.drive.0.borrow().incarnation == self.incarnation
    }
}

impl Disk for SimDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        if !self.is_current() {
            return Err(eio());
        }
        Ok(self.drive.0.borrow().image.areas())
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if !self.is_current() {
            return;
        }
        let mut state = self.drive.0.borrow_mut();
        let mut flight = start(&mut state, ticket, operation);
        // The timer starts at its first poll.
        let waited = flight.timer.as_mut().poll(&mut Context::from_waker(&state.waker));
        if waited.is_ready() {
            flight.timer = Box::pin(async {}); // Possible in tests, which use real time.
            state.waker.wake_by_ref();
        }
        self.in_flight.push(flight);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        if !self.is_current() {
            return Poll::Pending;
        }
        let before = completions.len();
        let mut state = self.drive.0.borrow_mut();
        let mut index = 0;
        while index < self.in_flight.len() {
            if state.completes_at_once
                || self.in_flight[index].timer.as_mut().poll(context).is_ready()
            {
                let flight = self.in_flight.swap_remove(index);
                let commits = match &flight.operation {
                    Operation::Commit { area, offset, buffer } => {
                        Some((*area, *offset..offset + buffer.len() as u64))
                    }
                    _ => None,
                };
                let completion = state.finish(flight);
                match commits {
                    Some((area, range)) if completion.result.is_ok() => {
                        let flush = start(&mut state, completion.ticket, Operation::Flush { area });
                        if let Ok(Some(id)) = flush.change {
                            state.image.narrow(id, &range);
                        }
                        let written = completion.buffer;
                        self.in_flight.push(InFlight { written, ..flush });
                    }
                    _ => completions.push(completion),
                }
            } else {
                index += 1;
            }
        }
        state.completes_at_once = false;
        state.waker.clone_from(context.waker());
        if completions.len() > before { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Only at some starts of a node, because padding makes a run slower.
    fn has_slow_first_writes(&self) -> bool {
        self.incarnation % 4 == 2
    }

    fn name(&self) -> &'static str {
        "simulated"
    }
}

impl Drop for SimDisk {
    /// When a process exits, the kernel still carries out its pending writes. After a power loss
    /// their outcome is already decided, so there is nothing to do.
    fn drop(&mut self) {
        if !self.is_current() {
            return;
        }
        let mut state = self.drive.0.borrow_mut();
        for flight in self.in_flight.drain(..) {
            match (flight.change, &flight.operation) {
                (Ok(Some(id)), Operation::Flush { .. }) => state.image.abandon(id),
                (Ok(Some(id)), _) => state.image.end(id),
                (Ok(None) | Err(_), _) => (),
            }
        }
    }
}
