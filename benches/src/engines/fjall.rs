//! fjall with default settings. Compression is off, as for all engines here.

use std::path::{Path, PathBuf};

use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};

use super::{DEPTH, failed};
use crate::block::TempDir;
use crate::error::BenchError;
use crate::load::Verb;
use crate::workload;

pub(super) struct Fjall {
    database: Database,
    keyspace: Keyspace,
    data_dir: TempDir,
}

impl Fjall {
    pub(super) fn open(dir: PathBuf) -> Result<Fjall, BenchError> {
        let broken = |error: fjall::Error| failed("fjall")(error.into());
        let database = Database::builder(&dir).open().map_err(broken)?;
        let keyspace =
            database.keyspace("bench", KeyspaceCreateOptions::default).map_err(broken)?;
        Ok(Fjall { database, keyspace, data_dir: TempDir(dir) })
    }
}

impl super::Engine for Fjall {
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncData));
        for &key in keys {
            batch.insert(&self.keyspace, workload::key(Verb::Set, key), value);
        }
        batch.commit().map_err(|error| failed("fjall")(error.into()))
    }

    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError> {
        super::reads::by_threads(keys, DEPTH, |keys| {
            let mut found = 0;
            for &key in keys {
                let value = self.keyspace.get(workload::key(Verb::Get, key));
                found +=
                    usize::from(value.map_err(|error| failed("fjall")(error.into()))?.is_some());
            }
            Ok(found)
        })
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}
