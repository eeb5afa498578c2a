//! Sequential reader of a backup file. Each frame is verified before it is used.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use evenkeel_engine::keys::KeyId;
use evenkeel_wire::backup::{Damage, Fault, FileReader, Frame, Manifest};

use super::encryption::{self, BackupKey, DecryptError, Decryptor};
use super::spool;
use crate::failure::{Exit, Failure};
use crate::input;

/// Number of bytes per file read.
const READ_SIZE: usize = 256 * 1024;

const NEWER_HINT: &str = "The file may be intact; try a newer release.";
const CORRUPT_HINT: &str = "Do not use this file; use another copy or another backup.";

pub(super) struct Source {
    path: PathBuf,
    file: File,
    key: Option<BackupKey>,
    layer: Layer,
    reader: FileReader,
    buffer: Vec<u8>,
    /// Number of bytes of `buffer` already consumed.
    used: usize,
}

/// What lies between the file and the backup's frames.
enum Layer {
    /// Nothing has been read yet.
    Unknown,
    Plain,
    Encrypted(Decryptor),
}

impl Source {
    /// Opens `path`, or stdin if it is `-`. The backup must be encrypted if and only if `key` is given.
    pub(super) fn open(path: &Path, key: Option<BackupKey>) -> Result<Source, Failure> {
        let to_failure = |error: io::Error| {
            let message = format!("cannot read {}", path.display());
            Failure::new(Exit::Usage, message).because(&error)
        };
        let file = match input::is_standard_stream(path) {
            true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
            false => File::open(path),
        };
        let file = file.map_err(to_failure)?;
        if file.is_terminal() {
            return Err(Failure::new(Exit::Usage, "a backup cannot be read from a terminal")
                .hint("Redirect stdin, or specify a file name."));
        }
        if file.metadata().map_err(to_failure)?.is_dir() {
            let message = format!("{} is a directory, not a backup file", path.display());
            return Err(Failure::new(Exit::Usage, message));
        }
        let layer = Layer::Unknown;
        let reader = FileReader::default();
        let buffer = Vec::new();
        Ok(Source { path: path.to_owned(), file, key, layer, reader, buffer, used: 0 })
    }

    /// Like `open`, but supports `rewind`: input from a pipe is first copied to a temporary file,
    /// without being decrypted.
    pub(super) fn open_rewindable(path: &Path, key: Option<BackupKey>) -> Result<Source, Failure> {
        let mut source = Source::open(path, key)?;
        source.file = spool::rewindable(source.file)?;
        source.rewind()?;
        Ok(source)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the manifest, if the backup has one and its first frame has been read.
    pub(super) fn manifest(&self) -> Option<&Manifest> {
        self.reader.manifest()
    }

    pub(super) fn accounts(&self) -> &[u8] {
        self.reader.accounts()
    }

    /// Returns the number of bytes read and verified so far.
    pub(super) fn offset(&self) -> u64 {
        match &self.layer {
            Layer::Encrypted(decryptor) => decryptor.offset(),
            Layer::Unknown | Layer::Plain => self.reader.offset(),
        }
    }

    pub(super) fn key_id(&self) -> Option<KeyId> {
        self.key.as_ref().map(BackupKey::id)
    }

    /// Passes the next frame to `take`. Returns `None` at the end of a complete, valid backup.
    pub(super) fn next<T>(
        &mut self,
        take: impl FnOnce(Frame<'_>, &FileReader) -> T,
    ) -> Result<Option<T>, Failure> {
        loop {
            let Source { reader, buffer, used, path, .. } = self;
            match reader.next(&buffer[*used..]) {
                Ok(Some((frame, size))) => {
                    let taken = take(frame, reader);
                    *used += size;
                    return Ok(Some(taken));
                }
                Ok(None) => (),
                Err(damage) => return Err(damaged(path, damage)),
            }
            if !self.fill()? {
                let left = self.buffer.len() - self.used;
                let complete = self.reader.at_end(left);
                return complete.map(|()| None).map_err(|damage| damaged(&self.path, damage));
            }
        }
    }

    /// Restarts at the beginning of the same open file.
    pub(super) fn rewind(&mut self) -> Result<(), Failure> {
        self.file.rewind().map_err(|error| self.unreadable(&error))?;
        self.layer = Layer::Unknown;
        self.reader = FileReader::default();
        self.buffer.clear();
        self.used = 0;
        Ok(())
    }

    /// Reads more data into the buffer. Returns `false` at the end of the file.
    fn fill(&mut self) -> Result<bool, Failure> {
        self.buffer.drain(..self.used);
        self.used = 0;
        match &mut self.layer {
            Layer::Unknown => self.read_start().map(|()| true),
            Layer::Plain => {
                let wanted = self.reader.needs(&self.buffer).max(self.buffer.len() + 1);
                self.read_plain((wanted - self.buffer.len()).max(READ_SIZE)).map(|size| 0 < size)
            }
            Layer::Encrypted(decryptor) => {
                let read = decryptor.read(&mut self.file, &mut self.buffer);
                read.map_err(|error| self.undecryptable(&error))
            }
        }
    }

    fn read_plain(&mut self, size_max: usize) -> Result<usize, Failure> {
        let read = self.file.by_ref().take(size_max as u64).read_to_end(&mut self.buffer);
        read.map_err(|error| self.unreadable(&error))
    }

    /// Reads the first bytes, which tell whether the backup is encrypted.
    fn read_start(&mut self) -> Result<(), Failure> {
        self.read_plain(encryption::HEADER_SIZE)?;
        if self.buffer.starts_with(&encryption::MAGIC) {
            let decryptor = Decryptor::begin(&self.buffer, self.key.as_ref());
            self.layer = Layer::Encrypted(decryptor.map_err(|error| self.undecryptable(&error))?);
            self.buffer.clear();
        } else if self.key.is_some() {
            // Anyone can write an unencrypted backup, so it must not pass for an authenticated one.
            let mut reader = FileReader::default();
            reader.next(&self.buffer).map_err(|damage| damaged(&self.path, damage))?;
            if self.buffer.is_empty() {
                reader.at_end(0).map_err(|damage| damaged(&self.path, damage))?;
            }
            let message = format!("{} is not encrypted", self.path.display());
            return Err(Failure::new(Exit::Usage, message)
                .hint("If you expected that, omit --backup-key-file."));
        } else {
            self.layer = Layer::Plain;
        }
        Ok(())
    }

    fn undecryptable(&self, error: &DecryptError) -> Failure {
        let hint = match error {
            DecryptError::Io(error) => return self.unreadable(error),
            DecryptError::KeyMissing(_) | DecryptError::KeyWrong { .. } => {
                let message = format!("cannot decrypt {}", self.path.display());
                return Failure::new(Exit::Usage, message).because(error).hint(
                    "Pass that key with --backup-key-file; `evenkeel key show FILE` prints the ID \
                     of the key in a file.",
                );
            }
            DecryptError::Newer(_) => NEWER_HINT,
            _ => CORRUPT_HINT,
        };
        invalid(&self.path).because(error).hint(hint)
    }

    fn unreadable(&self, error: &io::Error) -> Failure {
        Failure::new(Exit::Internal, format!("cannot read {}", self.path.display())).because(error)
    }
}

fn damaged(path: &Path, damage: Damage) -> Failure {
    let hint = match damage.fault {
        Fault::Newer(_) => NEWER_HINT,
        _ => CORRUPT_HINT,
    };
    invalid(path).because(&damage).hint(hint)
}

fn invalid(path: &Path) -> Failure {
    Failure::new(Exit::Failed, format!("{} is not a valid backup", path.display()))
}
