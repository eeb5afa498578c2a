//! Writes a backup to stdout.
//!
//! A shard may have to be fetched again, and a pipe cannot be truncated. Data therefore stays in a
//! temporary file until its shard is complete.

use std::fs::File;
use std::io::{self, IsTerminal, Seek, SeekFrom, Write};
use std::os::fd::AsFd;

use super::spool;
use crate::failure::{Exit, Failure};

/// A backup being written to `output`.
pub(super) struct Stream {
    output: File,
    /// The data that follows the first `sent` bytes.
    pending: File,
    sent: u64,
}

impl Stream {
    pub(super) fn to_stdout() -> Result<Stream, Failure> {
        if io::stdout().is_terminal() {
            return Err(Failure::new(Exit::Usage, "a backup cannot be written to a terminal")
                .hint("Redirect stdout, or give --to a file name."));
        }
        let output = io::stdout().as_fd().try_clone_to_owned();
        Stream::new(output.map_err(|error| output_failure(&error))?.into())
    }

    fn new(output: File) -> Result<Stream, Failure> {
        Ok(Stream { output, pending: spool::create()?, sent: 0 })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.pending.write_all(bytes).map_err(|error| spool::failure(&error))
    }

    /// Returns the number of bytes written, including those not yet sent.
    pub(super) fn size(&self) -> Result<u64, Failure> {
        let pending = self.pending.metadata().map_err(|error| spool::failure(&error))?;
        Ok(self.sent + pending.len())
    }

    /// Discards the data after the first `size` bytes.
    pub(super) fn truncate(&mut self, size: u64) -> Result<(), Failure> {
        let kept = size.checked_sub(self.sent).expect("committed data is never truncated");
        let end = self.pending.set_len(kept).and_then(|()| self.pending.seek(SeekFrom::End(0)));
        end.map(|_| ()).map_err(|error| spool::failure(&error))
    }

    /// Sends the data written so far.
    pub(super) fn commit(&mut self) -> Result<(), Failure> {
        self.pending.rewind().map_err(|error| spool::failure(&error))?;
        let size = io::copy(&mut self.pending, &mut self.output);
        self.sent += size.map_err(|error| output_failure(&error))?;
        self.truncate(self.sent)
    }

    /// Sends the remaining data, and makes it durable if the output is a file.
    pub(super) fn finish(mut self) -> Result<(), Failure> {
        self.commit()?;
        if self.output.metadata().is_ok_and(|output| output.is_file()) {
            self.output.sync_all().map_err(|error| output_failure(&error))?;
        }
        Ok(())
    }
}

fn output_failure(error: &io::Error) -> Failure {
    Failure::new(Exit::Internal, "cannot write the backup to stdout")
        .because(error)
        .hint("The output is incomplete.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_data_never_reaches_the_output() {
        let mut output = spool::create().unwrap();
        let mut stream = Stream::new(output.try_clone().unwrap()).unwrap();
        stream.write(b"first ").unwrap();
        stream.commit().unwrap();
        stream.write(b"a failed attempt").unwrap();
        stream.truncate(6).unwrap();
        stream.write(b"second").unwrap();
        assert_eq!(stream.size().unwrap(), 12);
        stream.finish().unwrap();
        output.rewind().unwrap();
        assert_eq!(io::read_to_string(output).unwrap(), "first second");
    }
}
