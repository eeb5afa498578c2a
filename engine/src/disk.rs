//! The engine's disk interface: asynchronous operations on numbered files, called areas.
//!
//! A `Disk` accepts operations and reports their completions in any order. It owns an operation's
//! buffer until completion, so a cancelled caller cannot free memory that the kernel writes to. The
//! interface neither blocks nor uses `async`; the caller polls.
//!
//! A disk guarantees only the following on power loss. A completed `Flush` makes durable every
//! `Write` to its area that *completed before the flush was submitted*. A completed `Commit`,
//! `Create`, `Rename` or `Remove` is itself durable. Everything else may be lost, reordered or torn
//! at 512-byte boundaries.

use std::io;
use std::path::Path;
use std::sync; // Imported for `mailbox`, so that a test can substitute loom's types.
use std::task::{Context, Poll};

pub use self::buffer::Buffer;
use self::directory::Directory;
pub(crate) use self::directory::areas_in;
pub use self::directory::{DirectoryState, directory_state, has_segments, holds_log, remove_areas};
use self::pool::PoolDisk;
#[cfg(target_os = "linux")]
use self::uring::UringDisk;
use crate::error::EngineError;

mod buffer;
mod directory;
mod mailbox;
pub mod memory;
mod open_files;
pub mod pool;
#[cfg(target_os = "linux")]
pub mod uring;

/// Alignment of every offset, size and buffer address, in bytes.
pub const BLOCK_SIZE: usize = 4096;

/// A file in the data directory, or its simulated equivalent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Area {
    /// The superblock.
    Super,
    /// One segment of the log.
    Segment(u32),
    /// A tombstone file of the disk tier. It takes small, repeated writes that must survive a
    /// process crash but not a power loss, so it may use the page cache.
    Notes(u32),
}

/// Identifies an operation from `submit` to its completion. The caller chooses it; it must be
/// unique among operations in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A request to the disk. The buffer determines the size of a read or write.
#[derive(Debug)]
pub enum Operation {
    /// Durably creates an area of `size` bytes, filled with zeros. Fails if the area exists.
    Create {
        /// The new area.
        area: Area,
        /// Its size in bytes, a multiple of `BLOCK_SIZE`.
        size: u64,
    },
    /// Durably renames an area, keeping its content. The new name must be unused.
    Rename {
        /// The area to rename.
        area: Area,
        /// Its new name.
        to: Area,
    },
    /// Durably removes an area.
    Remove {
        /// The area to remove.
        area: Area,
    },
    /// Fills the whole buffer from `offset`. The disk retries short reads.
    Read {
        /// The area to read.
        area: Area,
        /// Offset in the area.
        offset: u64,
        /// The destination.
        buffer: Buffer,
    },
    /// Writes the whole buffer at `offset`. The data is durable only after a later `Flush`
    /// completes.
    Write {
        /// The area to write.
        area: Area,
        /// Offset in the area.
        offset: u64,
        /// The data.
        buffer: Buffer,
    },
    /// A `Write` that is durable on completion, which saves a separate `Flush`. It does not make
    /// other writes durable. It can fail like a `Write` or a `Flush`.
    Commit {
        /// The area to write.
        area: Area,
        /// Offset in the area.
        offset: u64,
        /// The data. The disk need not return this buffer.
        buffer: Buffer,
    },
    /// Makes completed writes to the area durable. A failed flush is never retried; the process
    /// exits.
    Flush {
        /// The area to flush.
        area: Area,
    },
}

/// The result of an operation.
#[derive(Debug)]
pub struct Completion {
    /// The ticket passed to `submit`.
    pub ticket: Ticket,
    /// The outcome. After an error, the buffer's content is unspecified.
    pub result: io::Result<()>,
    /// The operation's buffer, returned to the caller.
    pub buffer: Option<Buffer>,
}

/// An asynchronous disk. See the module documentation for its guarantees.
pub trait Disk {
    /// Lists the existing areas in order, with their sizes in bytes. Called once, when the engine
    /// opens.
    ///
    /// # Errors
    /// If the directory cannot be listed. The engine then fails to open.
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>>;

    /// Starts an operation. Failures are reported as completions.
    fn submit(&mut self, ticket: Ticket, operation: Operation);

    /// Starts a low-priority operation for compaction, checkpoints or scrubbing. Where possible it
    /// must not delay other operations. It must not starve either, because clients of a full log
    /// wait for it.
    fn submit_background(&mut self, ticket: Ticket, operation: Operation) {
        self.submit(ticket, operation);
    }

    /// Appends finished operations to `completions`. If there are none, registers the waker and
    /// returns `Pending`.
    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()>;

    /// Returns the backend's display name, such as "io_uring", "thread pool" or "simulated".
    fn name(&self) -> &'static str;

    /// Returns a recent reading of the device's free space in bytes, if there is one. It must not
    /// block. The reading only paces compaction, so it may be wrong.
    fn available_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns whether the first write to a block of a new segment takes longer than later ones, because the file
    /// system must record that the block is no longer blank.
    fn has_slow_first_writes(&self) -> bool {
        false
    }
}

/// The choice of production disk backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Backend {
    /// io_uring if available; otherwise the thread pool, with a log message.
    #[default]
    Auto,
    /// io_uring; opening fails if it is unavailable.
    IoUring,
    /// Threads that block in `pread`, `pwrite` and `fdatasync`.
    ThreadPool,
}

/// Locks a data directory, creating it if necessary, and starts the best available backend.
///
/// # Errors
/// `Locked` if another process holds the lock, `Folder` if the directory cannot be created, read or
/// locked.
pub fn open_disk(path: &Path) -> Result<Box<dyn Disk>, EngineError> {
    open_disk_with(path, Backend::Auto)
}

/// Like `open_disk`, with an explicit backend.
///
/// # Errors
/// The same as `open_disk`, and `Folder` if the backend is unavailable.
pub fn open_disk_with(path: &Path, backend: Backend) -> Result<Box<dyn Disk>, EngineError> {
    start_backend(Directory::open(path)?, path, backend)
}

/// Like `open_disk`, but closes idle files to keep at most `file_count_max` of them open.
pub fn open_disk_limited(path: &Path, file_count_max: usize) -> Result<Box<dyn Disk>, EngineError> {
    let directory = Directory::open(path)?;
    directory.limit_open_files(file_count_max);
    start_backend(directory, path, Backend::Auto)
}

fn start_backend(
    directory: Directory,
    path: &Path,
    backend: Backend,
) -> Result<Box<dyn Disk>, EngineError> {
    let directory_error = |source| EngineError::Folder { path: path.to_owned(), source };
    #[cfg(target_os = "linux")]
    if backend != Backend::ThreadPool {
        match uring::probe() {
            Ok(ring) => {
                return Ok(Box::new(UringDisk::start(directory, ring).map_err(directory_error)?));
            }
            Err(error) if backend == Backend::IoUring => {
                let reason = format!("io_uring cannot be used here: {error}");
                return Err(directory_error(io::Error::new(error.kind(), reason)));
            }
            Err(error) => {
                tracing::warn!(%error, "io_uring cannot be used here; using the thread pool");
            }
        }
    }
    #[cfg(not(target_os = "linux"))]
    if backend == Backend::IoUring {
        return Err(directory_error(io::ErrorKind::Unsupported.into()));
    }
    Ok(Box::new(PoolDisk::start(directory).map_err(directory_error)?))
}
