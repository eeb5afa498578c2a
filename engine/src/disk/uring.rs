//! The disk on io_uring: one thread owns the ring and sleeps in the kernel.
//!
//! ```text
//! submit ─► inbox, eventfd ─► reactor: slab of operations ⇄ ring
//!   poll ◄─ outbox, waker  ◄──┘
//! ```
//!
//! Invariant: what the kernel may read or write lives in the slab, or in the reactor itself, until the
//! kernel has said that it is done with it. Nobody outside can free it: a caller that goes away leaves
//! its buffer here.
#![expect(unsafe_code, reason = "the kernel shares memory with the ring; see the invariant")]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};

use io_uring::{IoUring, Probe, cqueue, opcode, squeue, types};

use self::turns::{Class, FLYING_COUNT_MAX, Turns};
use super::directory::Directory;
use super::mailbox::{Inbox, Outbox};
use super::{Area, BLOCK_SIZE, Buffer, Completion, Disk, Operation, Ticket};

mod turns;

/// Entries of the ring: all operations that the kernel has at a time, and the read of the eventfd.
const DEPTH: u32 = (FLYING_COUNT_MAX + 1).next_power_of_two() as u32;
/// So many are submitted at once. The device works on them while the next ones are prepared; with all at once, it
/// and the processor would wait for each other in turn.
const SUBMITTED_COUNT_MAX: usize = 4;
/// The lowest level of the class "best effort" (ioprio_set(2)); the class "idle" could starve.
const BACKGROUND_PRIORITY: u16 = 2 << 13 | 7;
/// The read of the eventfd is not in the slab.
const WAKE: u64 = u64::MAX;

/// A ring that works: the system allowed it, knows all that it is asked here, and answered.
///
/// # Errors
/// What the system said; `Uncategorized` or `PermissionDenied` under a seccomp filter, `Unsupported` before
/// Linux 5.6, whose rings take no plain reads and writes.
pub(super) fn probe() -> io::Result<IoUring> {
    let mut ring = IoUring::new(DEPTH)?;
    let mut known = Probe::new();
    ring.submitter().register_probe(&mut known).map_err(|_| io::ErrorKind::Unsupported)?;
    let asked = [opcode::Read::CODE, opcode::Write::CODE, opcode::Fsync::CODE];
    if !asked.into_iter().all(|code| known.is_supported(code)) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let entry = opcode::Nop::new().build();
    // SAFETY: a NOP refers to no memory.
    unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
    ring.submit_and_wait(1)?;
    let completion = ring.completion().next().ok_or(io::ErrorKind::Unsupported)?;
    result_of(&completion).map(|_| ring)
}

/// See the module's text.
pub struct UringDisk {
    directory: Arc<Directory>,
    shared: Arc<Shared>,
    reactor: Option<JoinHandle<()>>,
    makers: Vec<JoinHandle<()>>,
}

struct Shared {
    inbox: Inbox<(Ticket, Operation, Class)>,
    outbox: Outbox<Completion>,
    /// Counts up when the inbox is no longer empty.
    wake: File,
}

impl UringDisk {
    pub(super) fn start(directory: Directory, ring: IoUring) -> io::Result<UringDisk> {
        // SAFETY: eventfd takes no pointer.
        let wake = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if wake < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was made just now and nobody else has it.
        let wake = File::from(unsafe { OwnedFd::from_raw_fd(wake) });
        let shared = Arc::new(Shared { inbox: Inbox::new(), outbox: Outbox::new(), wake });
        let directory = Arc::new(directory);
        let reactor = Reactor {
            ring,
            directory: directory.clone(),
            shared: shared.clone(),
            slab: Vec::new(),
            free: Vec::new(),
            turns: Turns::default(),
            ended: Vec::new(),
            wake_count: Box::new(0),
            armed: false,
            stop: false,
        };
        let thread = thread::Builder::new().name("disk-uring".to_owned());
        let reactor = Some(thread.spawn(move || reactor.run())?);
        Ok(UringDisk { directory, shared, reactor, makers: Vec::new() })
    }

    fn hand_over(&mut self, ticket: Ticket, operation: Operation, class: Class) {
        let operation = match operation {
            Operation::Create { area, size } => {
                return self.rearrange(ticket, move |directory| directory.create(area, size));
            }
            Operation::Rename { area, to } => {
                return self.rearrange(ticket, move |directory| directory.rename(area, to));
            }
            Operation::Remove { area } => {
                return self.rearrange(ticket, move |directory| directory.remove(area));
            }
            other => other,
        };
        self.shared.inbox.push((ticket, operation, class), || self.shared.wake());
    }

    /// What changes the directory blocks (a new file takes many calls), and none of it is urgent: a
    /// thread of its own does it.
    fn rearrange(
        &mut self,
        ticket: Ticket,
        work: impl FnOnce(&Directory) -> io::Result<()> + Send + 'static,
    ) {
        self.makers.retain(|maker| !maker.is_finished());
        let (directory, shared) = (self.directory.clone(), self.shared.clone());
        let make = move || {
            let result = work(&directory);
            shared.outbox.push(Completion { ticket, result, buffer: None });
        };
        match thread::Builder::new().name("disk-make".to_owned()).spawn(make) {
            Ok(maker) => self.makers.push(maker),
            Err(error) => {
                self.shared.outbox.push(Completion { ticket, result: Err(error), buffer: None });
            }
        }
    }
}

impl Disk for UringDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.directory.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let is_read = matches!(operation, Operation::Read { .. });
        self.hand_over(ticket, operation, if is_read { Class::Read } else { Class::Commit });
    }

    fn submit_background(&mut self, ticket: Ticket, operation: Operation) {
        self.hand_over(ticket, operation, Class::Background);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        self.shared.outbox.poll(context, completions)
    }

    fn name(&self) -> &'static str {
        "io_uring"
    }
}

impl Drop for UringDisk {
    /// Waits until the kernel has ended everything, so that the lock on the directory goes last.
    fn drop(&mut self) {
        self.shared.inbox.close(|| self.shared.wake());
        for thread in self.reactor.take().into_iter().chain(self.makers.drain(..)) {
            // A panic in there was printed by its thread.
            let _panicked = thread.join();
        }
    }
}

impl Shared {
    fn wake(&self) {
        let one = 1_u64.to_le_bytes(); // Any number but zero will do, in any byte order.
        io::Write::write_all(&mut &self.wake, &one).expect("an eventfd takes 2^56 of these");
    }
}

/// An operation, from submission to completion.
struct Flight {
    ticket: Ticket,
    file: Arc<File>,
    step: Step,
    class: Class,
    offset: u64,
    /// Goes back to whoever gave it when everything has ended.
    buffer: Option<Buffer>,
    /// So many of its bytes, whole blocks, are there.
    done: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Read,
    Write,
    /// A write that ends when it is durable (`RWF_DSYNC`, pwritev2(2)); so does each part of a short one.
    Commit,
    Flush,
}

impl Step {
    fn write_flags(self) -> libc::c_int {
        if self == Step::Commit { libc::RWF_DSYNC } else { 0 }
    }
}

impl Flight {
    /// Takes in what the kernel says. `None` if there is more to ask of it.
    fn advance(&mut self, result: io::Result<usize>) -> Option<io::Result<()>> {
        let moved = match result {
            Ok(moved) => moved,
            Err(error) if is_passing(&error) => return None,
            Err(error) => return Some(Err(error)),
        };
        let size = match (self.step, &self.buffer) {
            (Step::Flush, _) | (_, None) => return Some(Ok(())),
            (_, Some(buffer)) => buffer.len(),
        };
        if self.done + moved < size {
            // Short: go on at the last whole block, since direct I/O takes nothing else.
            let whole = (self.done + moved) / BLOCK_SIZE * BLOCK_SIZE;
            if whole == self.done {
                let is_read = self.step == Step::Read;
                let kind =
                    if is_read { io::ErrorKind::UnexpectedEof } else { io::ErrorKind::WriteZero };
                return Some(Err(kind.into()));
            }
            self.done = whole;
            return None;
        }
        Some(Ok(()))
    }
}

struct Reactor {
    ring: IoUring,
    directory: Arc<Directory>,
    shared: Arc<Shared>,
    /// Operations by the number under which the kernel knows them.
    slab: Vec<Option<Flight>>,
    free: Vec<usize>,
    turns: Turns,
    /// On their way to the outbox.
    ended: Vec<Completion>,
    /// The kernel writes here when it wakes us.
    wake_count: Box<u64>,
    /// The kernel has the read of the eventfd.
    armed: bool,
    stop: bool,
}

impl Reactor {
    fn run(mut self) {
        let mut completions: Vec<cqueue::Entry> = Vec::new();
        loop {
            self.receive();
            self.arm();
            let mut count = 0;
            while count < SUBMITTED_COUNT_MAX
                && let Some(index) = self.turns.next()
            {
                self.push(index);
                count += 1;
            }
            if self.stop && self.turns.is_idle() && !self.armed {
                return;
            }
            let may_sleep = count < SUBMITTED_COUNT_MAX;
            match self.ring.submit_and_wait(usize::from(may_sleep)) {
                Ok(_) => (),
                Err(error) if is_passing(&error) => (),
                Err(error) => panic!("io_uring no longer takes submissions: {error}"),
            }
            completions.extend(self.ring.completion());
            for completion in completions.drain(..) {
                match completion.user_data() {
                    WAKE => self.armed = false,
                    index => self.complete(index as usize, result_of(&completion)),
                }
            }
            if !self.ended.is_empty() {
                self.shared.outbox.extend(self.ended.drain(..));
            }
        }
    }

    fn receive(&mut self) {
        let (requests, is_closed) = self.shared.inbox.take();
        self.stop = is_closed;
        for (ticket, operation, class) in requests {
            let (area, step, offset, buffer) = match operation {
                Operation::Read { area, offset, buffer } => {
                    (area, Step::Read, offset, Some(buffer))
                }
                Operation::Write { area, offset, buffer } => {
                    (area, Step::Write, offset, Some(buffer))
                }
                Operation::Commit { area, offset, buffer } => {
                    (area, Step::Commit, offset, Some(buffer))
                }
                Operation::Flush { area } => (area, Step::Flush, 0, None),
                Operation::Create { .. } | Operation::Rename { .. } | Operation::Remove { .. } => {
                    unreachable!("done by a thread of its own")
                }
            };
            match self.directory.file(area) {
                Ok(file) => {
                    self.insert(Flight { ticket, file, step, class, offset, buffer, done: 0 })
                }
                Err(error) => {
                    self.shared.outbox.push(Completion { ticket, result: Err(error), buffer });
                }
            }
        }
    }

    fn insert(&mut self, flight: Flight) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slab.push(None);
            self.slab.len() - 1
        });
        assert!(self.slab[index].is_none(), "a free place holds nothing");
        self.turns.add(flight.class, index);
        self.slab[index] = Some(flight);
    }

    /// Asks the kernel to say when the eventfd counts, unless it has been asked.
    fn arm(&mut self) {
        if self.armed || self.stop {
            return;
        }
        let count: *mut u64 = &mut *self.wake_count;
        let fd = types::Fd(self.shared.wake.as_raw_fd());
        let entry = opcode::Read::new(fd, count.cast(), size_of::<u64>() as u32);
        // SAFETY: `wake_count` is boxed, touched by nobody else, and `run` returns only when the
        // kernel has ended this read (`armed` is false).
        unsafe { self.submit(&entry.build().user_data(WAKE)) };
        self.armed = true;
    }

    fn push(&mut self, index: usize) {
        let flight = self.slab[index].as_mut().expect("what waits is in the slab");
        let fd = types::Fd(flight.file.as_raw_fd());
        let offset = flight.offset + flight.done as u64;
        let priority = if flight.class == Class::Background { BACKGROUND_PRIORITY } else { 0 };
        let entry = match flight.step {
            Step::Read => {
                let rest = &mut flight.buffer.as_deref_mut().unwrap_or_default()[flight.done..];
                opcode::Read::new(fd, rest.as_mut_ptr(), rest.len() as u32)
                    .offset(offset)
                    .ioprio(priority)
                    .build()
            }
            Step::Write | Step::Commit => {
                let rest = &flight.buffer.as_deref().unwrap_or_default()[flight.done..];
                opcode::Write::new(fd, rest.as_ptr(), rest.len() as u32)
                    .rw_flags(flight.step.write_flags())
                    .offset(offset)
                    .ioprio(priority)
                    .build()
            }
            Step::Flush => opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build(),
        };
        // SAFETY: the buffer's bytes are on the heap and do not move with the slab; the flight, which
        // owns them and keeps the file open, stays in the slab until this entry's completion, and
        // nothing touches the bytes before.
        unsafe { self.submit(&entry.user_data(index as u64)) };
    }

    /// # Safety
    /// What the entry refers to stays valid until its completion.
    unsafe fn submit(&mut self, entry: &squeue::Entry) {
        // SAFETY: the caller's promise.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            match self.ring.submit() {
                Ok(_) => (),
                Err(error) if is_passing(&error) => (),
                Err(error) => panic!("io_uring no longer takes submissions: {error}"),
            }
        }
    }

    fn complete(&mut self, index: usize, result: io::Result<usize>) {
        let flight = self.slab[index].as_mut().expect("the kernel ends what is in the slab");
        self.turns.end(flight.class);
        let Some(result) = flight.advance(result) else {
            return self.turns.add(flight.class, index);
        };
        let Flight { ticket, buffer, .. } = self.slab[index].take().expect("looked at just now");
        self.free.push(index);
        self.ended.push(Completion { ticket, result, buffer });
    }
}

fn result_of(completion: &cqueue::Entry) -> io::Result<usize> {
    usize::try_from(completion.result())
        .map_err(|_| io::Error::from_raw_os_error(-completion.result()))
}

/// Asking again is all that it takes.
fn is_passing(error: &io::Error) -> bool {
    match error.raw_os_error() {
        Some(code) => code == libc::EINTR || code == libc::EAGAIN || code == libc::EBUSY,
        None => false,
    }
}

/// An operation that lasts until there is something to read in `file`.
#[cfg(test)]
fn begin_poll(ring: &mut IoUring, file: &File) -> io::Result<()> {
    let entry = opcode::PollAdd::new(types::Fd(file.as_raw_fd()), libc::POLLIN as u32).build();
    // SAFETY: a poll refers to no memory.
    unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
    ring.submit().map(drop)
}

#[cfg(test)]
mod tests;
