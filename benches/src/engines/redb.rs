//! redb with default settings, except for a small cache so that reads go to the device.

use std::path::{Path, PathBuf};

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use super::{DEPTH, failed};
use crate::block::TempDir;
use crate::error::BenchError;
use crate::load::Verb;
use crate::workload;

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("bench");
/// Cache size in bytes, the same as fjall's default.
const CACHE_BYTES: usize = 32 << 20;

pub(super) struct Redb {
    database: Database,
    data_dir: TempDir,
}

impl Redb {
    pub(super) fn open(dir: PathBuf) -> Result<Redb, BenchError> {
        let file = dir.join("redb");
        let database = Database::builder().set_cache_size(CACHE_BYTES).create(file);
        let database = database.map_err(|error| broken(error.into()))?;
        Ok(Redb { database, data_dir: TempDir(dir) })
    }

    fn put(&self, keys: &[u64], value: &[u8]) -> Result<(), redb::Error> {
        let write = self.database.begin_write()?;
        {
            let mut table = write.open_table(TABLE)?;
            for &key in keys {
                table.insert(workload::key(Verb::Set, key).as_slice(), value)?;
            }
        }
        Ok(write.commit()?)
    }

    fn get(&self, keys: &[u64]) -> Result<usize, redb::Error> {
        let table = self.database.begin_read()?.open_table(TABLE)?;
        let mut found = 0;
        for &key in keys {
            found += usize::from(table.get(workload::key(Verb::Get, key).as_slice())?.is_some());
        }
        Ok(found)
    }
}

impl super::Engine for Redb {
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        self.put(keys, value).map_err(broken)
    }

    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError> {
        super::reads::by_threads(keys, DEPTH, |keys| self.get(keys).map_err(broken))
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}

fn broken(error: redb::Error) -> BenchError {
    failed("redb")(error.into())
}
