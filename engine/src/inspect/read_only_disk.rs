//! A `Disk` over a data directory that can only be read.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::task::{Context, Poll};

use crate::disk::{Area, Completion, Disk, Operation, Ticket, areas_in};
use crate::error::{AreaName, EngineError};

/// Opens an existing data directory without write access. No node can start in the directory until
/// the disk is dropped. Reads block the calling thread, and all other operations fail.
///
/// # Errors
/// `Locked` if a node is using the directory, `Folder` if it or one of its files cannot be opened.
pub fn open_read_only(path: &Path) -> Result<Box<dyn Disk>, EngineError> {
    let directory_error = |source| EngineError::Folder { path: path.to_owned(), source };
    let lock = File::open(path).map_err(directory_error)?;
    lock.try_lock_shared().map_err(|error| match error {
        TryLockError::WouldBlock => EngineError::Locked { path: path.to_owned() },
        TryLockError::Error(error) => directory_error(error),
    })?;
    let areas = areas_in(path).map_err(directory_error)?;
    for (&area, (file, _)) in &areas {
        // Fail here, so that a missing permission is not mistaken for corruption.
        File::open(file).map_err(|error| {
            directory_error(io::Error::new(error.kind(), format!("{}: {error}", AreaName(area))))
        })?;
    }
    Ok(Box::new(ReadOnlyDisk { _lock: lock, areas, current: None, completions: Vec::new() }))
}

struct ReadOnlyDisk {
    _lock: File,
    areas: BTreeMap<Area, (PathBuf, u64)>,
    /// The file that was read last. A log can have more segments than a process may keep open.
    current: Option<(Area, File)>,
    completions: Vec<Completion>,
}

impl ReadOnlyDisk {
    fn read(&mut self, area: Area, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let file = match self.current.take() {
            Some((current, file)) if current == area => file,
            _ => File::open(&self.areas.get(&area).ok_or(io::ErrorKind::NotFound)?.0)?,
        };
        self.current.insert((area, file)).1.read_exact_at(buffer, offset)
    }
}

impl Disk for ReadOnlyDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        Ok(self.areas.iter().map(|(&area, &(_, size))| (area, size)).collect())
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let (result, buffer) = match operation {
            Operation::Read { area, offset, mut buffer } => {
                (self.read(area, offset, &mut buffer), Some(buffer))
            }
            _ => (Err(io::ErrorKind::ReadOnlyFilesystem.into()), None),
        };
        self.completions.push(Completion { ticket, result, buffer });
    }

    fn poll(&mut self, _: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        if self.completions.is_empty() {
            return Poll::Pending; // No waker is needed, because `submit` completes at once.
        }
        completions.append(&mut self.completions);
        Poll::Ready(())
    }

    fn name(&self) -> &'static str {
        "read-only"
    }
}
