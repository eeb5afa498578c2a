//! The save file in the data directory, which keeps the in-memory keyspaces through a planned restart.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::UNIX_EPOCH;

use evenkeel_node::config::SaveFile;
use rustix::fs::{Advice, fadvise, fstatvfs};

const FILE_NAME: &str = "saved-keys";
/// The file is flushed after this many bytes. That bounds the last flush and the page cache.
const FLUSH_BYTES: usize = 16 << 20;
/// The file leaves this much of its file system free, so that the node can open its log again.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// The save file of a data directory.
#[derive(Clone)]
pub(crate) struct SavedKeys {
    dir: PathBuf,
    /// Shared by the clones.
    is_removed: Rc<Cell<bool>>,
}

struct Target {
    file: File,
    dir: PathBuf,
    unflushed_bytes: usize,
}

impl SavedKeys {
    pub(crate) fn of(dir: &Path) -> SavedKeys {
        SavedKeys { dir: dir.to_owned(), is_removed: Rc::default() }
    }

    /// Returns whether the node has taken over the file's keys, so that only a clean stop keeps them.
    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.get()
    }

    fn path(&self) -> PathBuf {
        self.dir.join(FILE_NAME)
    }
}

impl SaveFile for SavedKeys {
    fn open(&self) -> io::Result<Option<(Box<dyn Read>, u64)>> {
        let file = match File::open(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let id = file_id(&file)?;
        Ok(Some((Box::new(file), id)))
    }

    fn create(&self) -> io::Result<(Box<dyn Write>, u64)> {
        self.remove()?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.path())?;
        let id = file_id(&file)?;
        Ok((Box::new(Target { file, dir: self.dir.clone(), unflushed_bytes: 0 }), id))
    }

    fn remove(&self) -> io::Result<()> {
        self.is_removed.set(true);
        match fs::remove_file(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

impl Target {
    fn flush_data(&mut self) -> io::Result<()> {
        self.unflushed_bytes = 0;
        self.file.sync_data()?;
        // The page cache counts against the memory limit of a container.
        let _unsupported = fadvise(&self.file, 0, None, Advice::DontNeed);
        Ok(())
    }
}

impl Write for Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if FLUSH_BYTES <= self.unflushed_bytes {
            self.flush_data()?;
        }
        // Some file systems report no blocks at all.
        let space = fstatvfs(&self.file).ok().filter(|it| it.f_blocks != 0);
        if space.is_some_and(|it| it.f_bavail.saturating_mul(it.f_frsize) < FREE_BYTES_MIN) {
            let problem = format!("the disk has less than {} MiB free", FREE_BYTES_MIN >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, problem));
        }
        let size = self.file.write(bytes)?;
        self.unflushed_bytes += size;
        Ok(size)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.flush_data()?;
        File::open(&self.dir)?.sync_all()
    }
}

/// Combines the inode number with the time of creation, where the file system records that. Both
/// outlast a reboot, a rename and a change of owner, and neither is kept by a copy.
fn file_id(file: &File) -> io::Result<u64> {
    let metadata = file.metadata()?;
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(metadata.ino().rotate_left(32) ^ created.map_or(0, |it| it.as_nanos() as u64))
}
