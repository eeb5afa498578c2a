//! The sink for a rotating file. `PATH.1` is the newest rotated file.
//!
//! **Invariant.** A line is never split between two files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Access, access};

use super::AUDIT_SINK;
use super::record::{Formatter, Record};
use super::sink::{Output, WriteError};
use crate::config::Config;
use crate::config::log::LogFile;
use crate::failure::{Exit, Failure};

/// Logs have user names and addresses, so other users may not read them.
const MODE: u32 = 0o640;

pub(super) struct RotatingFile {
    path: PathBuf,
    /// 0 disables rotation.
    size_max: u64,
    count_max: u32,
    formatter: Formatter,
    /// `None` if the next write must open the file.
    file: Option<File>,
}

/// Checks that the log files can be written, without creating them.
pub(super) fn check(config: &Config) -> Result<(), Failure> {
    let data_dir = config.node.dir.canonicalize().ok();
    let mut paths = Vec::new();
    for (name, settings) in [("file", &config.log.file), (AUDIT_SINK, &config.log.audit_file)] {
        let Some(path) = &settings.path else { continue };
        let full = writable_path(path).map_err(|error| failure(name, path).because(&error))?;
        if data_dir.as_ref().is_some_and(|dir| full.starts_with(dir)) {
            return Err(failure(name, path).hint("It must be outside `node.dir`."));
        }
        let is_read_only = |dir: &Path| access(dir, Access::WRITE_OK).is_err();
        if settings.size_max.0 > 0 && full.parent().is_some_and(is_read_only) {
            return Err(failure(name, path).hint(format!(
                "Rotation needs a writable directory, or set `log.{name}.size_max` to 0."
            )));
        }
        if paths.contains(&full) {
            return Err(failure(name, path).hint("It must differ from `log.file.path`."));
        }
        paths.push(full);
    }
    Ok(())
}

/// Returns the canonical path of a file that can be appended to or created.
fn writable_path(path: &Path) -> io::Result<PathBuf> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {
            access(path, Access::WRITE_OK)?;
            path.canonicalize()
        }
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let path = std::path::absolute(path)?;
            let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else {
                return Err(error);
            };
            let dir =
                dir.canonicalize().map_err(|_| io::Error::other("its directory is missing"))?;
            access(&dir, Access::WRITE_OK)?;
            Ok(dir.join(name))
        }
        Err(error) => Err(error),
    }
}

fn failure(name: &str, path: &Path) -> Failure {
    Failure::new(Exit::Usage, format!("cannot log to `{}` (`log.{name}.path`)", path.display()))
}

fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(MODE).open(path)
}

impl RotatingFile {
    /// Opens the file of the sink `name`, if it has one.
    pub(super) fn open(
        name: &str,
        settings: &LogFile,
        formatter: Formatter,
    ) -> Result<Option<RotatingFile>, Failure> {
        let Some(path) = settings.path.clone() else { return Ok(None) };
        let file = Some(open(&path).map_err(|error| failure(name, &path).because(&error))?);
        let size_max = settings.size_max.0;
        let count_max = settings.count_max;
        Ok(Some(RotatingFile { path, size_max, count_max, formatter, file }))
    }

    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let mut file = self.file.take().map_or_else(|| open(&self.path), Ok)?;
        // The size is not cached, because another program may truncate the file.
        let mut metadata = file.metadata()?;
        if 0 < self.size_max.min(metadata.len())
            && self.size_max < metadata.len() + line.len() as u64
        {
            // If another program has moved the file, the path belongs to a newer one.
            if fs::metadata(&self.path).is_ok_and(|named| named.ino() == metadata.ino()) {
                self.rotate()?;
            }
            file = open(&self.path)?;
            metadata = file.metadata()?;
        }
        if let Err(error) = file.write_all(line) {
            // A full disk may have taken a part of the line, which will be written again.
            file.set_len(metadata.len()).ok();
            return Err(error);
        }
        self.file = Some(file);
        Ok(())
    }

    /// Renames only the files below the first unused number, so that repeating a failed rotation
    /// deletes nothing.
    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: u32| match number {
            0 => self.path.clone(),
            _ => self.path.with_added_extension(number.to_string()),
        };
        let last = (1..self.count_max).find(|number| !numbered(*number).exists());
        let mut numbers = (1..=last.unwrap_or(self.count_max)).rev();
        numbers.try_for_each(|number| fs::rename(numbered(number - 1), numbered(number)))
    }
}

impl Output for RotatingFile {
    fn write(&mut self, records: &[Arc<Record>]) -> Result<(), WriteError> {
        for record in records {
            self.append(self.formatter.line(record, false).as_bytes())?;
        }
        Ok(())
    }

    fn reopen(&mut self) {
        self.file = None;
    }
}
