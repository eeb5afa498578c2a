//! An RDB file. It is read twice, so that nothing of a damaged one is written.

use std::error::Error;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Seek};
use std::ops::ControlFlow;
use std::os::fd::AsFd;

use evenkeel_rdb::{Event, Visitor, read_file};

use super::Sizes;
use crate::failure::{Exit, Failure};
use crate::input;
use crate::progress::{Progress, bar};
use crate::snapshot::spool;

const BUFFER_SIZE: usize = 256 * 1024;

pub(super) struct RdbFile {
    file: File,
    name: String,
}

impl RdbFile {
    pub(super) fn verify(name: &OsStr) -> Result<(RdbFile, Sizes), Failure> {
        let path = input::path(name.into()).map_err(|reason| Failure::new(Exit::Usage, reason))?;
        let (name, opened) = match input::is_standard_stream(&path) {
            true if io::stdin().is_terminal() => {
                return Err(Failure::new(Exit::Usage, "stdin is a terminal, not an RDB file"));
            }
            true => ("stdin".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from)),
            false => (format!("`{}`", path.display()), File::open(&path)),
        };
        let file = opened.map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot open {name}"))
                .because(&error)
                .hint("A server needs a URL, such as redis://HOST:PORT.")
        })?;
        let rdb = RdbFile { file: spool::rewindable(file)?, name };
        let mut sizes = Sizes::new();
        let mut progress = Progress::new();
        let size = rdb.file.metadata().map_or(0, |it| it.len());
        let read = rdb.read(&mut |event| {
            if let Event::Begin(key, _) = event {
                *sizes.entry(key.database).or_default() += 1;
                progress.at(|_| {
                    format!("{} verified", bar((&rdb.file).stream_position().unwrap_or(0), size))
                });
            }
            ControlFlow::Continue(())
        });
        read.map(|()| (rdb, sizes)).map_err(|failure| failure.hint("Nothing was written."))
    }

    pub(super) fn read(&self, visitor: &mut impl Visitor) -> Result<(), Failure> {
        let failure = |error: &dyn Error| {
            Failure::new(Exit::Failed, format!("cannot import {}", self.name)).because(error)
        };
        (&self.file).rewind().map_err(|error| failure(&error))?;
        read_file(BufReader::with_capacity(BUFFER_SIZE, &self.file), visitor)
            .map_err(|error| failure(&error))
    }
}
