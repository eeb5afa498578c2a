//! Temporary storage for backup data that comes from a pipe or goes to one.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::OpenOptionsExt;

use evenkeel_runtime::random_u64;

use crate::failure::{Exit, Failure};

/// Creates a file in the temporary directory and unlinks it, so that no data outlives the process.
pub(super) fn create() -> Result<File, Failure> {
    let path = std::env::temp_dir().join(format!("evenkeel-{:016x}", random_u64()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|file| fs::remove_file(&path).map(|()| file)).map_err(|error| failure(&error))
}

/// Returns a file that can be read twice: `input` itself, or a copy if it is a pipe.
pub(crate) fn rewindable(mut input: File) -> Result<File, Failure> {
    if matches!(input.stream_position(), Ok(0)) {
        return Ok(input);
    }
    let mut copy = create()?;
    io::copy(&mut input, &mut copy).and_then(|_| copy.rewind()).map_err(|error| failure(&error))?;
    Ok(copy)
}

pub(super) fn failure(error: &io::Error) -> Failure {
    let dir = std::env::temp_dir();
    Failure::new(Exit::Internal, format!("cannot buffer the data in {}", dir.display()))
        .because(error)
        .hint("Set TMPDIR to a writable directory with enough free space.")
}
