//! A disk that takes its time, fails, forgets and rots, as real ones do.
//!
//! A `Drive` outlives the nodes that use it; each start of a node gets a `SimDisk` of its own.
//!
//! **Invariant.** After `Drive::power_cut` no older `SimDisk` touches the drive again, whatever the
//! destructors of the killed node still try: each carries the incarnation it was made for.
//!
//! It is an oracle too: an incarnation of the engine writes a place in a segment once. Other bytes there
//! could not be told from what may lie there since before a crash, and would use a nonce twice.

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

pub use self::faults::Weather;
use self::image::{Change, ChangeId, Cut, Platter, Rot, Sheet, Tearing};
use crate::random::{Moments, Random};
use crate::reports::coverage::Kind;

mod faults;
pub mod image;
mod lost_flush;
#[cfg(test)]
mod tests;

/// Where a chunk says which incarnation wrote it (docs/internals/format.md).
const INCARNATION_AT: usize = 32;

/// What became of operations so far, by name: "read", "write error", "torn" and so on.
pub type Counts = BTreeMap<&'static str, u64>;

/// Hears of every completion: what, where, whether it worked, and how long it took. Feeds the record of
/// the run.
pub type Listener = Box<dyn FnMut(&'static str, Option<Area>, bool, Duration)>;

/// The thing in the machine. Clones are the same drive.
#[derive(Clone)]
pub struct Drive(Rc<RefCell<State>>);

struct State {
    platter: Platter,
    /// What was last submitted to be written, whatever became of it: by area and block, the engine's
    /// incarnation and a digest.
    written: BTreeMap<Area, Ascending<(u64, u64)>>,
    /// Whoever uses it may write a place as often as he likes.
    is_free: bool,
    incarnation: u64,
    weather: Weather,
    /// How long things take.
    times: Moments,
    /// What goes wrong.
    faults: Random,
    /// As `Counts`; there are a handful. A name that stands twice in the code may be here twice.
    counts: Vec<(&'static str, u64)>,
    felt: BTreeMap<Kind, u64>,
    /// By then all that was to be written so far is written.
    busy_until_ns: u64,
    /// The node that uses it has read its log.
    serves: bool,
    /// See `lies`.
    lies: bool,
    listener: Option<Listener>,
    /// Of whoever has polled the current `SimDisk` last.
    waker: Waker,
    /// What is in flight completes at the next poll.
    hurries: bool,
}

impl Drive {
    /// An empty drive with streams of its own.
    pub fn new(random: &Random) -> Drive {
        Drive(Rc::new(RefCell::new(State {
            platter: Platter::new(),
            written: BTreeMap::new(),
            is_free: false,
            incarnation: 0,
            weather: Weather::default(),
            times: Moments::new(random.child("times")),
            faults: random.child("faults"),
            counts: Vec::new(),
            felt: BTreeMap::new(),
            busy_until_ns: 0,
            serves: false,
            lies: false,
            listener: None,
            waker: Waker::noop().clone(),
            hurries: false,
        })))
    }

    /// The same for what is no log: it may write a place as often as it likes.
    pub fn without_authors(random: &Random) -> Drive {
        let drive = Drive::new(random);
        drive.0.borrow_mut().is_free = true;
        drive
    }

    /// For one start of a node; whatever was opened before is cut off.
    pub fn open(&self) -> SimDisk {
        let mut state = self.0.borrow_mut();
        state.incarnation += 1;
        state.waker = Waker::noop().clone();
        state.hurries = false;
        state.serves = false;
        state.own_up();
        SimDisk { drive: self.clone(), incarnation: state.incarnation, in_flight: Vec::new() }
    }

    /// The node that uses it has come up, and can do without what a read does not show.
    pub fn serve(&self) {
        self.0.borrow_mut().serves = true;
    }

    /// How many operations have ended so far.
    pub fn operation_count(&self) -> u64 {
        let counts = self.counts();
        ["create", "read", "write", "flush"].iter().filter_map(|what| counts.get(what)).sum()
    }

    /// How many operations that change something have ended so far.
    pub fn write_count(&self) -> u64 {
        let counts = self.counts();
        ["create", "write"].iter().filter_map(|what| counts.get(what)).sum()
    }

    /// How many reads have failed so far.
    pub fn read_errors(&self) -> u64 {
        self.0.borrow().felt.get(&Kind::ReadError).copied().unwrap_or_default()
    }

    /// Nobody who read it has ever been shown anything but what was written.
    pub fn was_always_right(&self) -> bool {
        let wrong = [
            Kind::ReadError,
            Kind::ReadFlip,
            Kind::ReadMisdirected,
            Kind::ReadStale,
            Kind::RotFlip,
            Kind::RotZero,
            Kind::WriteMisdirected,
            Kind::WriteLost,
            Kind::FlushLies,
        ];
        wrong.iter().all(|kind| !self.0.borrow().felt.contains_key(kind))
    }

    /// How often each kind of trouble was felt by whoever used it.
    pub fn felt(&self) -> BTreeMap<Kind, u64> {
        self.0.borrow().felt.clone()
    }

    /// The machine loses power, now. Call it before the node's tasks are dropped.
    pub fn power_cut(&self, tearing: Tearing) -> Cut {
        let mut state = self.0.borrow_mut();
        let state = &mut *state;
        state.incarnation += 1;
        state.own_up();
        let cut = state.platter.power_cut(tearing, &mut state.faults);
        for (name, count) in [("lost", cut.lost), ("torn", cut.torn), ("kept", cut.kept)] {
            state.add(name, count.into());
        }
        cut
    }

    /// A new, empty drive takes this one's place.
    pub fn wipe(&self) {
        let mut state = self.0.borrow_mut();
        state.incarnation += 1;
        (state.platter, state.lies) = (Platter::new(), false);
        state.written.clear();
    }

    /// A sector goes bad at rest; tells where, if anything was written yet.
    pub fn rot(&self, rot: Rot) -> Option<(Area, u64)> {
        let mut state = self.0.borrow_mut();
        let state = &mut *state;
        let place = state.platter.rot(rot, &mut state.faults);
        state.add("rotten", place.is_some().into());
        place
    }

    /// Changes how the drive behaves. Healing also ends the waits of what is in flight.
    pub fn set_weather(&self, weather: Weather) {
        let mut state = self.0.borrow_mut();
        let heals =
            weather.stall < state.weather.stall || weather.slowness < state.weather.slowness;
        state.weather = weather;
        if heals {
            state.hurries = true;
            state.waker.wake_by_ref();
        }
    }

    /// How it behaves now.
    pub fn weather(&self) -> Weather {
        self.0.borrow().weather.clone()
    }

    /// See `Counts`.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::new();
        for &(what, count) in &self.0.borrow().counts {
            *counts.entry(what).or_default() += count;
        }
        counts
    }

    /// See `Listener`.
    pub fn listen(&self, listener: Listener) {
        self.0.borrow_mut().listener = Some(listener);
    }

    /// See `Platter::flushed`. It takes no time, and nobody hears of it.
    pub fn flushed(&self) -> BTreeMap<Area, Vec<u8>> {
        self.0.borrow().platter.flushed()
    }

    /// A copy of what the drive remembers.
    pub fn platter(&self) -> Platter {
        self.0.borrow().platter.clone()
    }
}

impl State {
    fn add(&mut self, what: &'static str, more: u64) {
        match self.counts.iter_mut().find(|(name, _)| std::ptr::eq(*name, what)) {
            Some((_, count)) => *count += more,
            None => self.counts.push((what, more)),
        }
    }

    fn count(&mut self, what: &'static str, area: Option<Area>, worked: bool, took: Duration) {
        self.add(what, 1);
        if let Some(listener) = &mut self.listener {
            listener(what, area, worked, took);
        }
    }

    fn feel(&mut self, kind: Kind) {
        *self.felt.entry(kind).or_default() += 1;
    }

    /// How long an operation will take, and whether it will work.
    fn draw(&mut self, operation: &Operation) -> (Duration, bool) {
        let ((least, typical), errors_ppm) = match operation {
            Operation::Read { .. } => (self.weather.read, self.weather.read_errors_ppm),
            Operation::Write { .. } | Operation::Commit { .. } => {
                (self.weather.write, self.weather.write_errors_ppm)
            }
            Operation::Flush { .. } => (self.weather.flush, self.weather.flush_errors_ppm),
            Operation::Create { .. } | Operation::Rename { .. } | Operation::Remove { .. } => {
                (self.weather.flush, 0)
            }
        };
        let times = self.times.at(clock::monotonic_us());
        let time = times.latency(least, typical) * self.weather.slowness;
        let time = time + self.wait_for_writes(operation);
        if self.weather.stall > Duration::ZERO {
            self.feel(if self.weather.stall < HUNG { Kind::DiskStall } else { Kind::DiskHung });
        }
        (time + self.weather.stall, !self.faults.chance_ppm(errors_ppm))
    }

    /// Until what was to be written before is written, and this too.
    fn wait_for_writes(&mut self, operation: &Operation) -> Duration {
        let bytes_per_second = self.weather.bytes_per_second;
        let (Operation::Write { buffer, .. } | Operation::Commit { buffer, .. }) = operation else {
            return Duration::ZERO;
        };
        if bytes_per_second == 0 {
            return Duration::ZERO;
        }
        let now_ns = clock::monotonic_us() * 1_000;
        let size = buffer.len() as u64 * u64::from(self.weather.slowness);
        let takes_ns = size * 1_000_000_000 / bytes_per_second;
        self.busy_until_ns = self.busy_until_ns.max(now_ns) + takes_ns;
        Duration::from_nanos(self.busy_until_ns - now_ns)
    }

    fn begin(&mut self, operation: &Operation) -> io::Result<Option<ChangeId>> {
        let change = match operation {
            Operation::Create { area, size } => {
                if self.platter.size() + size > self.weather.size_max {
                    self.feel(Kind::DiskFull);
                    return Err(io::ErrorKind::StorageFull.into());
                }
                Change::Create { area: *area, size: *size }
            }
            Operation::Rename { area, to } => Change::Rename { area: *area, to: *to },
            Operation::Remove { area } => Change::Remove { area: *area },
            Operation::Write { area, offset, buffer }
            | Operation::Commit { area, offset, buffer } => {
                let sheets = Sheet::of(buffer);
                self.note_write(*area, *offset, buffer, &sheets);
                Change::Write { area: *area, offset: *offset, sheets }
            }
            Operation::Flush { area } => Change::Flush { area: *area },
            Operation::Read { .. } => return Ok(None),
        };
        self.platter.begin(change).map(Some)
    }

    /// Whatever became of an earlier write, this is another place, or the same bytes.
    fn note_write(&mut self, area: Area, offset: u64, bytes: &[u8], sheets: &[Sheet]) {
        if area == Area::Super || self.is_free {
            return;
        }
        let Some(author) = bytes[INCARNATION_AT..].first_chunk() else { return };
        let author = u64::from_le_bytes(*author);
        let written = self.written.entry(area).or_default();
        for (block, sheet) in (offset / BLOCK_SIZE as u64..).zip(sheets) {
            let now = (author, sheet.digest());
            let before = written.insert(block, now).filter(|before| before.0 == author);
            assert!(
                before.is_none_or(|before| before == now),
                "incarnation {author} writes other bytes over block {block} of {area:?}"
            );
        }
    }

    /// The operation's time has come.
    fn finish(&mut self, flight: InFlight) -> Completion {
        let InFlight { ticket, mut operation, change, works, takes, written, .. } = flight;
        let (what, area) = describe(&operation);
        if change.is_ok() && !works {
            self.feel(match operation {
                Operation::Read { .. } => Kind::ReadError,
                Operation::Write { .. } | Operation::Commit { .. } => Kind::WriteError,
                Operation::Flush { .. }
                | Operation::Create { .. }
                | Operation::Rename { .. }
                | Operation::Remove { .. } => Kind::FlushError,
            });
        }
        let result = match (change, works) {
            (Err(error), _) => Err(error),
            (Ok(Some(id)), true) if self.lies && matches!(operation, Operation::Flush { .. }) => {
                self.platter.abandon(id);
                Ok(())
            }
            (Ok(Some(id)), true) => {
                self.platter.end(id);
                Ok(())
            }
            (Ok(Some(id)), false) => {
                self.own_up();
                self.platter.fail(id);
                Err(broken())
            }
            (Ok(None), true) => self.read(&mut operation),
            (Ok(None), false) => Err(broken()),
        };
        self.count(what, Some(area), result.is_ok(), takes);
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
            unreachable!("only reads change nothing");
        };
        self.platter.read(*area, *offset, buffer)?;
        let bad: Vec<Rot> = self.platter.bad(*area, *offset, buffer.len()).collect();
        bad.into_iter().for_each(|rot| self.feel(rot.kind()));
        if !self.serves || buffer.is_empty() {
            return Ok(());
        }
        if self.faults.chance_ppm(self.weather.read_flips_ppm) {
            let at = self.faults.below(buffer.len() as u64) as usize;
            buffer[at] ^= 1 << self.faults.below(8);
            self.feel(Kind::ReadFlip);
            self.count("flipped read", None, true, Duration::ZERO);
        }
        if self.faults.chance_ppm(self.weather.reads_astray_ppm) {
            let (kind, stray) = match self.platter.earlier_block(*area, *offset) {
                // Of a place that is written again and again, no reader could tell (seed 11000920).
                Some(earlier) if !self.is_free && self.faults.coin() => {
                    (Kind::ReadStale, Some(earlier))
                }
                _ => (
                    Kind::ReadMisdirected,
                    self.platter.another_block(*area, *offset, &mut self.faults),
                ),
            };
            if let Some(stray) = stray.filter(|stray| buffer[..BLOCK_SIZE] != stray[..]) {
                buffer[..BLOCK_SIZE].copy_from_slice(&stray);
                self.feel(kind);
                self.count("stray read", None, true, Duration::ZERO);
            }
        }
        Ok(())
    }
}

/// Who waits this long for a disk waits for ever.
pub const HUNG: Duration = Duration::from_secs(3_600);

impl Rot {
    /// As it is counted.
    pub fn kind(self) -> Kind {
        match self {
            Rot::Flip => Kind::RotFlip,
            Rot::Zero => Kind::RotZero,
            Rot::Misdirect => Kind::WriteMisdirected,
            Rot::Stale => Kind::WriteLost,
        }
    }
}

/// EIO, as Linux numbers it.
fn broken() -> io::Error {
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
    works: bool,
    takes: Duration,
    /// Of the write that came before this flush, to be given back with it.
    written: Option<Buffer>,
    /// Holds the buffer until the time has come.
    timer: Pin<Box<dyn Future<Output = ()>>>,
}

fn start(state: &mut State, ticket: Ticket, operation: Operation) -> InFlight {
    let (takes, works) = state.draw(&operation);
    let change = state.begin(&operation);
    let timer = Box::pin(evenkeel_runtime::sleep(takes));
    InFlight { ticket, operation, change, works, takes, written: None, timer }
}

/// A node's access to its drive, from one start to the next power cut.
pub struct SimDisk {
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
            return Err(broken());
        }
        Ok(self.drive.0.borrow().platter.areas())
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if !self.is_current() {
            return;
        }
        let mut state = self.drive.0.borrow_mut();
        let mut flight = start(&mut state, ticket, operation);
        // The timer starts when it is polled first.
        let waited = flight.timer.as_mut().poll(&mut Context::from_waker(&state.waker));
        if waited.is_ready() {
            flight.timer = Box::pin(async {}); // In real time, as tests have it, that may be.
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
            if state.hurries || self.in_flight[index].timer.as_mut().poll(context).is_ready() {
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
                            state.platter.narrow(id, &range);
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
        state.hurries = false;
        state.waker.clone_from(context.waker());
        if completions.len() > before { Poll::Ready(()) } else { Poll::Pending }
    }

    fn name(&self) -> &'static str {
        "simulated"
    }
}

impl Drop for SimDisk {
    /// A process that ends leaves its writes to the kernel, which carries them out. A power cut has
    /// already decided about them, and then there is nothing to do.
    fn drop(&mut self) {
        if !self.is_current() {
            return;
        }
        let mut state = self.drive.0.borrow_mut();
        for flight in self.in_flight.drain(..) {
            match (flight.change, &flight.operation) {
                (Ok(Some(id)), Operation::Flush { .. }) => state.platter.abandon(id),
                (Ok(Some(id)), _) => state.platter.end(id),
                (Ok(None) | Err(_), _) => (),
            }
        }
    }
}
