//! A disk backend on io_uring. One reactor thread owns the ring and sleeps in the kernel.
//!
//! ```text
//! submit ─► inbox, eventfd ─► reactor: slab of operations ⇄ ring
//!   poll ◄─ outbox, waker  ◄──┘
//! ```
//!
//! Invariant: all memory that the kernel may access is owned by the slab or the reactor until the
//! kernel reports completion. A cancelled caller cannot free it, because the caller gave up its
//! buffer on submission.
#![expect(unsafe_code, reason = "the kernel shares memory with the ring; see the invariant")]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};

use io_uring::{IoUring, Probe, cqueue, opcode, squeue, types};

use self::scheduler::{Class, IN_FLIGHT_COUNT_MAX, Scheduler};
use super::directory::Directory;
use super::mailbox::{Inbox, Outbox};
use super::{Area, BLOCK_SIZE, Buffer, Completion, Disk, Operation, Ticket};

mod scheduler;

/// Ring size: all operations in flight plus the read of the eventfd.
const DEPTH: u32 = (IN_FLIGHT_COUNT_MAX + 1).next_power_of_two() as u32;
/// Maximum number of operations per submission. Small batches let the device work while the next
/// batch is prepared, instead of device and CPU taking turns.
const SUBMITTED_COUNT_MAX: usize = 4;
/// The lowest level of the best-effort class (ioprio_set(2)). The idle class could starve.
const BACKGROUND_PRIORITY: u16 = 2 << 13 | 7;
/// `user_data` of the eventfd read, which is not in the slab.
const WAKE: u64 = u64::MAX;

/// Creates a ring and verifies that it supports the required opcodes and completes an operation.
///
/// # Errors
/// The operating system's error: `Uncategorized` or `PermissionDenied` under a seccomp filter, and
/// `Unsupported` before Linux 5.6, which lacks plain reads and writes.
pub(super) fn probe() -> io::Result<IoUring> {
    let mut ring = IoUring::new(DEPTH)?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe).map_err(|_| io::ErrorKind::Unsupported)?;
    let required = [opcode::Read::CODE, opcode::Write::CODE, opcode::Fsync::CODE];
    if !required.into_iter().all(|code| probe.is_supported(code)) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let entry = opcode::Nop::new().build();
    // SAFETY: a NOP refers to no memory.
    unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
    ring.submit_and_wait(1)?;
    let completion = ring.completion().next().ok_or(io::ErrorKind::Unsupported)?;
    result_of(&completion).map(|_| ring)
}

/// A `Disk` backed by io_uring.
pub(crate) struct UringDisk {
    directory: Arc<Directory>,
    shared: Arc<Shared>,
    reactor: Option<JoinHandle<()>>,
    directory_threads: Vec<JoinHandle<()>>,
}

struct Shared {
    inbox: Inbox<(Ticket, Operation, Class)>,
    outbox: Outbox<Completion>,
    /// An eventfd that is signalled when the inbox becomes non-empty.
    wake: File,
}

impl UringDisk {
    pub(super) fn start(directory: Directory, ring: IoUring) -> io::Result<UringDisk> {
        // SAFETY: eventfd takes no pointer.
        let wake = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if wake < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just created and has no other owner.
        let wake = File::from(unsafe { OwnedFd::from_raw_fd(wake) });
        let shared = Arc::new(Shared { inbox: Inbox::new(), outbox: Outbox::new(), wake });
        let directory = Arc::new(directory);
        let reactor = Reactor {
            ring,
            directory: directory.clone(),
            shared: shared.clone(),
            slab: Vec::new(),
            free: Vec::new(),
            scheduler: Scheduler::default(),
            completed: Vec::new(),
            wake_count: Box::new(0),
            armed: false,
            stop: false,
        };
        let thread = thread::Builder::new().name("disk-uring".to_owned());
        let reactor = Some(thread.spawn(move || reactor.run())?);
        Ok(UringDisk { directory, shared, reactor, directory_threads: Vec::new() })
    }

    fn dispatch(&mut self, ticket: Ticket, operation: Operation, class: Class) {
        let operation = match operation {
            Operation::Create { area, size } => {
                return self
                    .change_directory(ticket, move |directory| directory.create(area, size));
            }
            Operation::Rename { area, to } => {
                return self.change_directory(ticket, move |directory| directory.rename(area, to));
            }
            Operation::Remove { area } => {
                return self.change_directory(ticket, move |directory| directory.remove(area));
            }
            other => other,
        };
        self.shared.inbox.push((ticket, operation, class), || self.shared.wake());
    }

    /// Runs a directory change on its own thread. Such changes block (creating a file takes many
    /// system calls) and are not urgent.
    fn change_directory(
        &mut self,
        ticket: Ticket,
        work: impl FnOnce(&Directory) -> io::Result<()> + Send + 'static,
    ) {
        self.directory_threads.retain(|handle| !handle.is_finished());
        let directory = self.directory.clone();
        let shared = self.shared.clone();
        let make = move || {
            let result = work(&directory);
            shared.outbox.push(Completion { ticket, result, buffer: None });
        };
        match thread::Builder::new().name("disk-make".to_owned()).spawn(make) {
            Ok(handle) => self.directory_threads.push(handle),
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

    fn available_bytes(&self) -> Option<u64> {
        self.directory.available_bytes()
    }

    fn has_slow_first_writes(&self) -> bool {
        true
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let is_read = matches!(operation, Operation::Read { .. });
        self.dispatch(ticket, operation, if is_read { Class::Read } else { Class::Commit });
    }

    fn submit_background(&mut self, ticket: Ticket, operation: Operation) {
        self.dispatch(ticket, operation, Class::Background);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        self.shared.outbox.poll(context, completions)
    }

    fn name(&self) -> &'static str {
        "io_uring"
    }
}

impl Drop for UringDisk {
    /// Waits for all operations to complete, so that the directory lock is released last.
    fn drop(&mut self) {
        self.shared.inbox.close(|| self.shared.wake());
        for thread in self.reactor.take().into_iter().chain(self.directory_threads.drain(..)) {
            // A thread that panicked has already printed its message.
            let _panicked = thread.join();
        }
    }
}

impl Shared {
    fn wake(&self) {
        let one = 1_u64.to_le_bytes(); // Any non-zero value works, in either byte order.
        io::Write::write_all(&mut &self.wake, &one).expect("an eventfd accepts 2^56 such writes");
    }
}

/// An operation between submission and completion.
struct Flight {
    ticket: Ticket,
    file: Arc<File>,
    step: Step,
    class: Class,
    offset: u64,
    /// Returned to the caller on completion.
    buffer: Option<Buffer>,
    /// Bytes transferred so far, in whole blocks.
    done: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Read,
    Write,
    /// A write that completes when it is durable (`RWF_DSYNC`, pwritev2(2)). The flag also applies
    /// to each retry after a short write.
    Commit,
    Flush,
}

impl Step {
    fn write_flags(self) -> libc::c_int {
        if self == Step::Commit { libc::RWF_DSYNC } else { 0 }
    }
}

impl Flight {
    /// Processes a result from the kernel. Returns `None` if the operation must be resubmitted.
    fn advance(&mut self, result: io::Result<usize>) -> Option<io::Result<()>> {
        let transferred = match result {
            Ok(transferred) => transferred,
            Err(error) if is_transient(&error) => return None,
            Err(error) => return Some(Err(error)),
        };
        let size = match (self.step, &self.buffer) {
            (Step::Flush, _) | (_, None) => return Some(Ok(())),
            (_, Some(buffer)) => buffer.len(),
        };
        if self.done + transferred < size {
            // After a short transfer, continue at the last block boundary, as direct I/O requires.
            let whole = (self.done + transferred) / BLOCK_SIZE * BLOCK_SIZE;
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
    /// Pending operations, indexed by their `user_data`.
    slab: Vec<Option<Flight>>,
    free: Vec<usize>,
    scheduler: Scheduler,
    /// Completions not yet moved to the outbox.
    completed: Vec<Completion>,
    /// Destination of the eventfd read.
    wake_count: Box<u64>,
    /// The eventfd read is in flight.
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
                && let Some(index) = self.scheduler.next()
            {
                self.push(index);
                count += 1;
            }

            if self.stop && self.scheduler.is_idle() && !self.armed {
                return;
            }
            let may_sleep = count < SUBMITTED_COUNT_MAX;
            match self.ring.submit_and_wait(usize::from(may_sleep)) {
                Ok(_) => (),
                Err(error) if is_transient(&error) => (),
                Err(error) => panic!("io_uring submission failed: {error}"),
            }

            completions.extend(self.ring.completion());
            for completion in completions.drain(..) {
                match completion.user_data() {
                    WAKE => self.armed = false,
                    index => self.complete(index as usize, result_of(&completion)),
                }
            }
            if !self.completed.is_empty() {
                self.shared.outbox.extend(self.completed.drain(..));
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
                    unreachable!("directory changes run on their own thread")
                }
            };

            let file = match step {
                Step::Write => self.directory.file_to_write(area),
                Step::Flush => self.directory.file_to_flush(area),
                Step::Read | Step::Commit => self.directory.file(area),
            };
            match file {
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
        assert!(self.slab[index].is_none(), "a free slab entry is empty");
        self.scheduler.add(flight.class, index);
        self.slab[index] = Some(flight);
    }

    /// Submits the eventfd read unless it is already in flight.
    fn arm(&mut self) {
        if self.armed || self.stop {
            return;
        }
        let count: *mut u64 = &mut *self.wake_count;
        let fd = types::Fd(self.shared.wake.as_raw_fd());
        let entry = opcode::Read::new(fd, count.cast(), size_of::<u64>() as u32);
        // SAFETY: `wake_count` is boxed and not otherwise accessed, and `run` returns only after
        // the kernel has completed this read (`armed` is false).
        unsafe { self.submit(&entry.build().user_data(WAKE)) };
        self.armed = true;
    }

    fn push(&mut self, index: usize) {
        let flight = self.slab[index].as_mut().expect("a queued operation is in the slab");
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
        // SAFETY: the buffer is on the heap and does not move with the slab. `flight` owns the
        // buffer, keeps the file open, and stays in the slab until this entry completes. Nothing
        // accesses the buffer before then.
        unsafe { self.submit(&entry.user_data(index as u64)) };
    }

    /// # Safety
    /// All memory that `entry` refers to must stay valid until its completion.
    unsafe fn submit(&mut self, entry: &squeue::Entry) {
        // SAFETY: guaranteed by the caller.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            match self.ring.submit() {
                Ok(_) => (),
                Err(error) if is_transient(&error) => (),
                Err(error) => panic!("io_uring submission failed: {error}"),
            }
        }
    }

    fn complete(&mut self, index: usize, result: io::Result<usize>) {
        let flight = self.slab[index].as_mut().expect("a completed operation is in the slab");
        self.scheduler.end(flight.class);
        let Some(result) = flight.advance(result) else {
            return self.scheduler.add(flight.class, index);
        };
        let Flight { ticket, buffer, .. } = self.slab[index].take().expect("checked above");
        self.free.push(index);
        self.completed.push(Completion { ticket, result, buffer });
    }
}

fn result_of(completion: &cqueue::Entry) -> io::Result<usize> {
    usize::try_from(completion.result())
        .map_err(|_| io::Error::from_raw_os_error(-completion.result()))
}

/// Returns whether the operation should simply be retried.
fn is_transient(error: &io::Error) -> bool {
    match error.raw_os_error() {
        Some(code) => code == libc::EINTR || code == libc::EAGAIN || code == libc::EBUSY,
        None => false,
    }
}

/// Submits an operation that stays in flight until `file` is readable.
#[cfg(test)]
fn begin_poll(ring: &mut IoUring, file: &File) -> io::Result<()> {
    let entry = opcode::PollAdd::new(types::Fd(file.as_raw_fd()), libc::POLLIN as u32).build();
    // SAFETY: a poll refers to no memory.
    unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
    ring.submit().map(drop)
}

#[cfg(test)]
mod tests;
