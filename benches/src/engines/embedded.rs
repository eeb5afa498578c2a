//! The crate `evenkeel-db` with default settings.

use std::path::{Path, PathBuf};

use evenkeel_db::{Batch, Db};

use super::{DEPTH, failed};
use crate::block::TempDir;
use crate::error::BenchError;
use crate::load::Verb;
use crate::workload;

pub(super) struct Embedded {
    db: Db,
    data_dir: TempDir,
}

impl Embedded {
    pub(super) fn open(dir: PathBuf) -> Result<Embedded, BenchError> {
        Ok(Embedded { db: Db::open(&dir).map_err(broken)?, data_dir: TempDir(dir) })
    }
}

impl super::Engine for Embedded {
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        let mut batch = Batch::new();
        for &key in keys {
            batch.put(workload::key(Verb::Set, key), value);
        }
        self.db.write(&batch).map_err(broken)
    }

    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError> {
        super::reads::by_threads(keys, DEPTH, |keys| {
            let found = keys.iter().map(|&key| self.db.get(workload::key(Verb::Get, key)));
            found.map(|value| Ok(usize::from(value.map_err(broken)?.is_some()))).sum()
        })
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}

fn broken(error: evenkeel_db::Error) -> BenchError {
    failed("evenkeel-db")(error.into())
}
