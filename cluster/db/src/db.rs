//! The blocking form of the operations.

use std::path::Path;
use std::time::Duration;

use pollster::block_on;

use crate::{AsyncDb, Batch, Iter, Options, Result, Scan, Ttl};

/// An open database. A clone is another handle to it, for any thread.
///
/// A key has at most 4 KiB, and a value at most 8 MiB. Each operation but a scan is atomic, and sees all that have
/// returned. A write is on disk when it returns, and concurrent writes share their flushes.
///
/// Dropping the last handle closes the database.
#[derive(Debug, Clone)]
pub struct Db(AsyncDb);

impl Db {
    /// Opens the database in a directory, or creates it if the directory is absent or empty.
    pub fn open(dir: impl AsRef<Path>) -> Result<Db> {
        Db::open_with(dir, Options::new())
    }

    /// Like [`Db::open`], with other settings.
    pub fn open_with(dir: impl AsRef<Path>, options: Options) -> Result<Db> {
        block_on(AsyncDb::open_with(dir, options)).map(Db)
    }

    /// Returns the value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        block_on(self.0.get(key))
    }

    /// Returns whether a key exists, without reading its value.
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        block_on(self.0.contains_key(key))
    }

    /// Returns the number of keys, without visiting them.
    pub fn len(&self) -> Result<u64> {
        block_on(self.0.len())
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> Result<bool> {
        block_on(self.0.is_empty())
    }

    /// Writes a value, and removes the key's TTL.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        block_on(self.0.put(key, value))
    }

    /// Writes a value that expires. The time also runs while the database is closed.
    pub fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<()> {
        block_on(self.0.put_with_ttl(key, value, ttl))
    }

    /// Deletes a key, and returns whether it existed.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        block_on(self.0.delete(key))
    }

    /// Returns how long a key will exist.
    pub fn ttl(&self, key: impl AsRef<[u8]>) -> Result<Ttl> {
        block_on(self.0.ttl(key))
    }

    /// Sets or removes the TTL of a key, and returns whether the key exists.
    pub fn set_ttl(&self, key: impl AsRef<[u8]>, ttl: Option<Duration>) -> Result<bool> {
        block_on(self.0.set_ttl(key, ttl))
    }

    /// Writes `new` without a TTL if the key has the value `expected`, and returns whether it had. `None` stands for
    /// an absent key.
    pub fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool> {
        block_on(self.0.compare_and_set(key, expected, new))
    }

    /// Like [`Db::compare_and_set`], with a new value that expires.
    pub fn compare_and_set_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<bool> {
        block_on(self.0.compare_and_set_with_ttl(key, expected, new, ttl))
    }

    /// Applies all operations of a batch or none, also through a crash.
    pub fn write(&self, batch: &Batch) -> Result<()> {
        block_on(self.0.write(batch))
    }

    /// Returns the selected keys with their values.
    ///
    /// A scan is not a snapshot. It returns each key that exists throughout exactly once, and may see a part of a batch
    /// that is written meanwhile. It omits the collections and the strings of more than 8 MiB that a server has written.
    pub fn scan(&self, scan: Scan) -> Iter {
        Iter(self.0.scan(scan))
    }

    /// Like [`Db::scan`], but returns only the keys, of any type, and reads no value.
    pub fn keys(&self, scan: Scan) -> Iter<Vec<u8>> {
        Iter(self.0.keys(scan))
    }

    /// Finishes the running operations, and closes the database for all of its handles.
    pub fn close(&self) -> Result<()> {
        block_on(self.0.close())
    }

    /// Returns the same database with asynchronous operations.
    pub fn as_async(&self) -> &AsyncDb {
        &self.0
    }
}

impl From<AsyncDb> for Db {
    fn from(db: AsyncDb) -> Db {
        Db(db)
    }
}
