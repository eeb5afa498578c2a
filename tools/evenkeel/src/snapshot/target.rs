//! The destination of a backup: stdout, or a file that is created atomically.
//!
//! **Invariant.** A partial backup never appears under the final name. The data is written to a
//! temporary file in the same directory, which is fsynced and renamed. The directory is then
//! fsynced. With a key, only ciphertext reaches a file, even a temporary one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use evenkeel_runtime::random_u64;

use super::encryption::{BackupKey, Encryptor};
use super::stream::Stream;
use crate::failure::{Exit, Failure};
use crate::input;

/// Owner-only permissions, because the file contains all of the cluster's data.
const MODE: u32 = 0o600;

/// A backup being written.
pub(crate) struct Target {
    sink: Sink,
    encryptor: Option<Encryptor>,
    /// Size of the output at the last `commit`, in bytes.
    committed: u64,
}

enum Sink {
    File(AtomicFile),
    Stdout(Stream),
}

impl Target {
    /// Opens `path`, or stdout if it is `-`.
    pub(crate) fn create(
        path: &Path,
        may_replace: bool,
        key: Option<&BackupKey>,
    ) -> Result<Target, Failure> {
        let mut sink = match input::is_standard_stream(path) {
            true => Sink::Stdout(Stream::to_stdout()?),
            false => Sink::File(AtomicFile::create(path, may_replace)?),
        };
        let mut header = Vec::new();
        let encryptor = key.map(|key| Encryptor::begin(key, &mut header));
        sink.write(&header)?;
        Ok(Target { sink, encryptor, committed: header.len() as u64 })
    }

    pub(crate) fn path(&self) -> &Path {
        match &self.sink {
            Sink::File(file) => &file.path,
            Sink::Stdout(_) => Path::new("-"),
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let Some(encryptor) = &mut self.encryptor else { return self.sink.write(bytes) };
        let mut chunks = Vec::new();
        encryptor.write(bytes, &mut chunks);
        self.sink.write(&chunks)
    }

    /// Returns the size of the output so far, in bytes.
    pub(crate) fn size(&self) -> Result<u64, Failure> {
        match &self.sink {
            Sink::File(file) => file.size(),
            Sink::Stdout(stream) => stream.size(),
        }
    }

    /// Declares that the data written so far will not be discarded.
    pub(crate) fn commit(&mut self) -> Result<(), Failure> {
        self.committed = self.size()?;
        self.encryptor.iter_mut().for_each(Encryptor::commit);
        match &mut self.sink {
            Sink::File(_) => Ok(()),
            Sink::Stdout(stream) => stream.commit(),
        }
    }

    /// Discards the data written since the last `commit`.
    pub(crate) fn roll_back(&mut self) -> Result<(), Failure> {
        self.encryptor.iter_mut().for_each(Encryptor::roll_back);
        match &mut self.sink {
            Sink::File(file) => file.truncate(self.committed),
            Sink::Stdout(stream) => stream.truncate(self.committed),
        }
    }

    /// Completes the backup and returns its size in bytes.
    pub(crate) fn finish(mut self) -> Result<u64, Failure> {
        if let Some(encryptor) = self.encryptor.take() {
            let mut last = Vec::new();
            encryptor.finish(&mut last);
            self.sink.write(&last)?;
        }
        let size = self.size()?;
        match self.sink {
            Sink::File(file) => file.finish()?,
            Sink::Stdout(stream) => stream.finish()?,
        }
        Ok(size)
    }
}

impl Sink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        match self {
            Sink::File(file) => file.write(bytes),
            Sink::Stdout(stream) => stream.write(bytes),
        }
    }
}

/// A backup file being written. The temporary file is removed on drop unless `finish` renamed it.
struct AtomicFile {
    path: PathBuf,
    part: PathBuf,
    file: File,
    may_replace: bool,
    is_done: bool,
}

impl AtomicFile {
    fn create(path: &Path, may_replace: bool) -> Result<AtomicFile, Failure> {
        let Some(name) = path.file_name() else {
            let message = format!("{} is not a valid file name", path.display());
            return Err(Failure::new(Exit::Usage, message));
        };
        match fs::symlink_metadata(path).map(|metadata| metadata.file_type()) {
            Ok(kind) if kind.is_dir() => {
                let message = format!("{} is a directory", path.display());
                return Err(Failure::new(Exit::Usage, message).hint("Specify a file name."));
            }
            Ok(kind) if !kind.is_file() => {
                let message = format!("{} is not a regular file", path.display());
                return Err(Failure::new(Exit::Usage, message)
                    .hint("Specify a regular file, not a link or a device."));
            }
            Ok(_) if !may_replace => return Err(exists(path)),
            Ok(_) | Err(_) => (),
        }
        let mut part = name.to_owned();
        // Use a random suffix, because in a container the process ID is always the same.
        part.push(format!(".part-{:016x}", random_u64()));
        let part = path.with_file_name(part);
        let file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(&part);
        let file = file.map_err(|error| {
            let message = format!("cannot write {}", part.display());
            Failure::new(Exit::Internal, message)
                .because(&error)
                .hint("The target directory must exist and be writable.")
        })?;
        file.try_lock().ok(); // See `retention::delete_partial`.
        Ok(AtomicFile { path: path.to_owned(), part, file, may_replace, is_done: false })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).map_err(|error| self.write_failure(&error))
    }

    /// Returns the number of bytes written.
    fn size(&self) -> Result<u64, Failure> {
        self.file.metadata().map(|file| file.len()).map_err(|error| self.write_failure(&error))
    }

    /// Truncates the file to `size` bytes and continues writing from there.
    fn truncate(&mut self, size: u64) -> Result<(), Failure> {
        let truncate = self.file.set_len(size).and_then(|()| self.file.seek(SeekFrom::Start(size)));
        truncate.map(|_| ()).map_err(|error| self.write_failure(&error))
    }

    /// Makes the complete file durable under its final name.
    fn finish(mut self) -> Result<(), Failure> {
        self.file.sync_all().map_err(|error| self.write_failure(&error))?;
        self.publish()?;
        self.is_done = true;
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = File::open(parent.unwrap_or(Path::new("."))).and_then(|dir| dir.sync_all());
        parent.map_err(|error| {
            let message =
                format!("{} was written but may not survive a power loss", self.path.display());
            Failure::new(Exit::Internal, message).because(&error)
        })
    }

    fn publish(&self) -> Result<(), Failure> {
        if !self.may_replace {
            // Unlike a rename, a hard link fails if the target was created in the meantime.
            match fs::hard_link(&self.part, &self.path) {
                Ok(()) => {
                    fs::remove_file(&self.part).ok();
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    return Err(exists(&self.path));
                }
                // The file system does not support hard links.
                Err(_) if self.path.exists() => return Err(exists(&self.path)),
                Err(_) => (),
            }
        }
        fs::rename(&self.part, &self.path).map_err(|error| self.write_failure(&error))
    }

    fn write_failure(&self, error: &io::Error) -> Failure {
        let message = format!("cannot write the backup {}", self.path.display());
        Failure::new(Exit::Internal, message).because(error).hint(match self.may_replace {
            true => "The partial file was removed; any existing backup is unchanged.",
            false => "The partial file was removed; no backup was created.",
        })
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.is_done {
            fs::remove_file(&self.part).ok();
        }
    }
}

fn exists(path: &Path) -> Failure {
    Failure::new(Exit::Usage, format!("{} already exists", path.display()))
        .hint("Choose another file name, or overwrite it with --force.")
}
