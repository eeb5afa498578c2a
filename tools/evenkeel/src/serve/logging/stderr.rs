//! The sink for standard error.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use rustix::io::Errno;

use super::record::{Formatter, Record};
use super::sink::{Output, WriteError};

pub(super) struct Stderr {
    formatter: Formatter,
    has_colour: bool,
    /// The part of the current line that a failed write has left.
    unwritten: Vec<u8>,
}

impl Stderr {
    pub(super) fn new(formatter: Formatter) -> Stderr {
        Stderr { formatter, has_colour: io::stderr().is_terminal(), unwritten: Vec::new() }
    }
}

impl Output for Stderr {
    /// Does not take the standard library's lock, which it would hold while a pipe is full.
    fn write(&mut self, records: &[Arc<Record>]) -> Result<(), WriteError> {
        if self.unwritten.is_empty() {
            let lines = records.iter().map(|record| self.formatter.line(record, self.has_colour));
            self.unwritten = lines.collect::<String>().into_bytes();
        }
        while !self.unwritten.is_empty() {
            match rustix::io::write(io::stderr(), &self.unwritten) {
                Ok(size) => drop(self.unwritten.drain(..size)),
                Err(Errno::INTR) => (),
                Err(error) => return Err(io::Error::from(error).into()),
            }
        }
        Ok(())
    }
}
