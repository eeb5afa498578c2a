//! Sequential reader of a backup file. Each frame is verified before it is used.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use evenkeel_wire::backup::{Damage, Fault, FileReader, Frame, Manifest};

use super::spool;
use crate::failure::{Exit, Failure};
use crate::input;

/// Number of bytes per file read.
const READ_SIZE: usize = 256 * 1024;

pub(super) struct Source {
    path: PathBuf,
    file: File,
    reader: FileReader,
    buffer: Vec<u8>,
    /// Number of bytes of `buffer` already consumed.
    used: usize,
}

impl Source {
    /// Opens `path`, or stdin if it is `-`.
    pub(super) fn open(path: &Path) -> Result<Source, Failure> {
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
        let (reader, buffer) = (FileReader::default(), Vec::new());
        Ok(Source { path: path.to_owned(), file, reader, buffer, used: 0 })
    }

    /// Like `open`, but supports `rewind`: input from a pipe is first copied to a temporary file.
    pub(super) fn open_rewindable(path: &Path) -> Result<Source, Failure> {
        let mut source = Source::open(path)?;
        if !matches!(source.file.stream_position(), Ok(0)) {
            let mut copy = spool::create()?;
            io::copy(&mut source.file, &mut copy).map_err(|error| spool::failure(&error))?;
            source.file = copy;
            source.rewind()?;
        }
        Ok(source)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the manifest, if the backup has one and its first frame has been read.
    pub(super) fn manifest(&self) -> Option<&Manifest> {
        self.reader.manifest()
    }

    /// Returns the number of bytes read and verified so far.
    pub(super) fn offset(&self) -> u64 {
        self.reader.offset()
    }

    /// Passes the next frame to `take`. Returns `None` at the end of a complete, valid backup.
    pub(super) fn next<T>(
        &mut self,
        take: impl FnOnce(Frame<'_>) -> T,
    ) -> Result<Option<T>, Failure> {
        loop {
            let Source { reader, buffer, used, path, .. } = self;
            match reader.next(&buffer[*used..]) {
                Ok(Some((frame, size))) => {
                    let taken = take(frame);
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
        self.reader = FileReader::default();
        self.buffer.clear();
        self.used = 0;
        Ok(())
    }

    /// Reads more data into the buffer. Returns `false` at the end of the file.
    fn fill(&mut self) -> Result<bool, Failure> {
        self.buffer.drain(..self.used);
        self.used = 0;
        let wanted = self.reader.needs(&self.buffer).max(self.buffer.len() + 1);
        let wanted = (wanted - self.buffer.len()).max(READ_SIZE) as u64;
        let read = self.file.by_ref().take(wanted).read_to_end(&mut self.buffer);
        read.map(|size| 0 < size).map_err(|error| self.unreadable(&error))
    }

    fn unreadable(&self, error: &io::Error) -> Failure {
        Failure::new(Exit::Internal, format!("cannot read {}", self.path.display())).because(error)
    }
}

fn damaged(path: &Path, damage: Damage) -> Failure {
    let hint = match damage.fault {
        Fault::Newer(_) => "The file may be intact; try a newer release.",
        _ => "Do not use this file; use another copy or another backup.",
    };
    let message = format!("{} is not a valid backup", path.display());
    Failure::new(Exit::Failed, message).because(&damage).hint(hint)
}
