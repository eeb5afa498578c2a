//! A disk backend on blocking threads, for systems without io_uring.
//!
//! There are five threads: two for reads, one for writes and flushes, one for background I/O and
//! one for directory changes. A read thus never waits for a flush, and a commit never waits for
//! compaction or for allocating a new segment.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};

use super::directory::Directory;
use super::mailbox::Outbox;
use super::{Area, Buffer, Completion, Disk, Operation, Ticket};

const READER_COUNT: usize = 2;

type Queue = Sender<(Ticket, Operation)>;

struct Queues {
    reads: Queue,
    writes: Queue,
    background: Queue,
    files: Queue,
}

/// A `Disk` backed by a thread pool.
pub(crate) struct PoolDisk {
    directory: Arc<Directory>,
    outbox: Arc<Outbox<Completion>>,
    /// `None` only during drop.
    queues: Option<Queues>,
    threads: Vec<JoinHandle<()>>,
}

impl PoolDisk {
    pub(super) fn start(directory: Directory) -> io::Result<PoolDisk> {
        let directory = Arc::new(directory);
        let outbox = Arc::new(Outbox::new());
        let mut threads = Vec::new();
        let mut queue = |name: &str, count: usize| -> io::Result<Queue> {
            let (sender, receiver) = channel();
            let receiver = Arc::new(Mutex::new(receiver));
            for _ in 0..count {
                let directory = directory.clone();
                let outbox = outbox.clone();
                let receiver = receiver.clone();
                let work = move || work(&receiver, &directory, &outbox);
                threads.push(thread::Builder::new().name(name.to_owned()).spawn(work)?);
            }
            Ok(sender)
        };
        let queues = Queues {
            reads: queue("disk-read", READER_COUNT)?,
            writes: queue("disk-write", 1)?,
            background: queue("disk-background", 1)?,
            files: queue("disk-make", 1)?,
        };
        Ok(PoolDisk { directory, outbox, queues: Some(queues), threads })
    }
}

impl Disk for PoolDisk {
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
        let Queues { reads, writes, files, .. } =
            self.queues.as_ref().expect("the queues exist until drop");
        let queue = match operation {
            Operation::Read { .. } => reads,
            Operation::Write { .. } | Operation::Commit { .. } | Operation::Flush { .. } => writes,
            Operation::Create { .. } | Operation::Rename { .. } | Operation::Remove { .. } => files,
        };
        queue.send((ticket, operation)).expect("the threads outlive their queue");
    }

    fn submit_background(&mut self, ticket: Ticket, operation: Operation) {
        let queue = &self.queues.as_ref().expect("the queues exist until drop").background;
        queue.send((ticket, operation)).expect("the thread outlives its queue");
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        self.outbox.poll(context, completions)
    }

    fn name(&self) -> &'static str {
        "thread pool"
    }
}

impl Drop for PoolDisk {
    /// Waits for all submitted operations, so that the directory lock is released last.
    fn drop(&mut self) {
        self.queues = None;
        for thread in self.threads.drain(..) {
            // A thread that panicked has already printed its message.
            let _panicked = thread.join();
        }
    }
}

fn work(
    queue: &Mutex<Receiver<(Ticket, Operation)>>,
    directory: &Directory,
    outbox: &Outbox<Completion>,
) {
    loop {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok((ticket, operation)) = next else { return };
        let (result, buffer) = execute(directory, operation);
        outbox.push(Completion { ticket, result, buffer });
    }
}

fn execute(directory: &Directory, operation: Operation) -> (io::Result<()>, Option<Buffer>) {
    match operation {
        Operation::Create { area, size } => (directory.create(area, size), None),
        Operation::Rename { area, to } => (directory.rename(area, to), None),
        Operation::Remove { area } => (directory.remove(area), None),
        Operation::Read { area, offset, mut buffer } => {
            let file = directory.file(area);
            (file.and_then(|file| file.read_exact_at(&mut buffer, offset)), Some(buffer))
        }
        Operation::Write { area, offset, buffer } => {
            let file = directory.file_to_write(area);
            (file.and_then(|file| file.write_all_at(&buffer, offset)), Some(buffer))
        }
        Operation::Commit { area, offset, buffer } => {
            let file = directory.file(area);
            let commit = |file: Arc<File>| {
                file.write_all_at(&buffer, offset)?;
                file.sync_data()
            };
            (file.and_then(commit), Some(buffer))
        }
        Operation::Flush { area } => {
            (directory.file_to_flush(area).and_then(|file| file.sync_data()), None)
        }
    }
}
