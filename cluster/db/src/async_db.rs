//! The operations, each as one request to the node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::command::{OwnedInvocation, Statement};
use evenkeel_wire::reply::Reply;

use crate::batch::{command, milliseconds, set};
use crate::node::{Handle, Work};
use crate::{Batch, Error, Options, Result, Scan, Stream};

/// An open database whose operations are futures. They work on any executor, and mean the same as those of
/// [`Db`](crate::Db). A write whose future is dropped may still take effect.
///
/// Dropping the last handle blocks until the database is closed, so await [`AsyncDb::close`] first.
///
/// ```
/// # let dir = tempfile::tempdir()?;
/// # pollster::block_on(async {
/// let db = evenkeel_db::AsyncDb::open(&dir).await?;
/// db.put("greeting", "hello").await?;
/// assert_eq!(db.get("greeting").await?, Some(b"hello".to_vec()));
/// db.close().await
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct AsyncDb {
    node: Arc<Handle>,
    is_ordered: bool,
}

/// How long a key will exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ttl {
    /// There is no such key.
    Absent,
    /// The key does not expire.
    Unlimited,
    /// The key expires after this time.
    Remaining(Duration),
}

impl AsyncDb {
    /// See [`Db::open`](crate::Db::open).
    pub async fn open(dir: impl AsRef<Path>) -> Result<AsyncDb> {
        AsyncDb::open_with(dir, Options::new()).await
    }

    /// See [`Db::open_with`](crate::Db::open_with).
    pub async fn open_with(dir: impl AsRef<Path>, options: Options) -> Result<AsyncDb> {
        let node = Handle::start(dir.as_ref(), &options).await?;
        Ok(AsyncDb { node: Arc::new(node), is_ordered: options.is_ordered() })
    }

    /// See [`Db::get`](crate::Db::get).
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        match self.run(command("GET", key.as_ref(), &[])?, 0).await? {
            Reply::Bulk(value) => Ok(Some(value.into())),
            Reply::Null => Ok(None),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// See [`Db::contains_key`](crate::Db::contains_key).
    pub async fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.is_one(command("EXISTS", key.as_ref(), &[])?).await
    }

    /// See [`Db::len`](crate::Db::len).
    pub async fn len(&self) -> Result<u64> {
        match self.run_words(&[b"DBSIZE"]).await? {
            Reply::Integer(count @ 0..) => Ok(count.unsigned_abs()),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// See [`Db::is_empty`](crate::Db::is_empty).
    pub async fn is_empty(&self) -> Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// See [`Db::put`](crate::Db::put).
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.set_if(key.as_ref(), value.as_ref(), None, &[]).await.map(drop)
    }

    /// See [`Db::put_with_ttl`](crate::Db::put_with_ttl).
    pub async fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<()> {
        self.set_if(key.as_ref(), value.as_ref(), Some(ttl), &[]).await.map(drop)
    }

    /// See [`Db::delete`](crate::Db::delete).
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.is_one(command("DEL", key.as_ref(), &[])?).await
    }

    /// See [`Db::ttl`](crate::Db::ttl).
    pub async fn ttl(&self, key: impl AsRef<[u8]>) -> Result<Ttl> {
        match self.run(command("PTTL", key.as_ref(), &[])?, 0).await? {
            Reply::Integer(-2) => Ok(Ttl::Absent),
            Reply::Integer(-1) => Ok(Ttl::Unlimited),
            Reply::Integer(ms @ 0..) => {
                Ok(Ttl::Remaining(Duration::from_millis(ms.unsigned_abs())))
            }
            other => Err(Error::unexpected(&other)),
        }
    }

    /// See [`Db::set_ttl`](crate::Db::set_ttl).
    pub async fn set_ttl(&self, key: impl AsRef<[u8]>, ttl: Option<Duration>) -> Result<bool> {
        let key = key.as_ref();
        if let Some(ttl) = ttl {
            return self.is_one(command("PEXPIRE", key, &[milliseconds(ttl)?.as_bytes()])?).await;
        }
        let statements =
            [command("PERSIST", key, &[])?, command("EXISTS", key, &[])?].map(Statement::Command);
        Ok(self.transact(statements.into(), 0).await?.last() == Some(&Reply::Integer(1)))
    }

    /// See [`Db::compare_and_set`](crate::Db::compare_and_set).
    pub async fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool> {
        let key = key.as_ref();
        match (expected, new) {
            (_, Some(new)) => self.set_if(key, new, None, &condition(expected)).await,
            (Some(expected), None) => self.is_one(command("DELIFEQ", key, &[expected])?).await,
            (None, None) => Ok(!self.contains_key(key).await?),
        }
    }

    /// See [`Db::compare_and_set_with_ttl`](crate::Db::compare_and_set_with_ttl).
    pub async fn compare_and_set_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<bool> {
        self.set_if(key.as_ref(), new.as_ref(), Some(ttl), &condition(expected)).await
    }

    /// See [`Db::write`](crate::Db::write).
    pub async fn write(&self, batch: &Batch) -> Result<()> {
        match batch.statements()? {
            (statements, _) if statements.is_empty() => Ok(()),
            (statements, size) => self.transact(statements, size).await.map(drop),
        }
    }

    /// See [`Db::scan`](crate::Db::scan).
    pub fn scan(&self, scan: Scan) -> Stream {
        Stream::new(self.clone(), scan)
    }

    /// See [`Db::keys`](crate::Db::keys).
    pub fn keys(&self, scan: Scan) -> Stream<Vec<u8>> {
        Stream::new(self.clone(), scan)
    }

    /// See [`Db::close`](crate::Db::close).
    pub async fn close(&self) -> Result<()> {
        self.node.close().await
    }

    /// Runs `KEYRANGE`.
    pub(crate) async fn read_range(&self, low: &[u8], rest: &[&[u8]]) -> Result<Reply> {
        if !self.is_ordered {
            return Err(Error::invalid(
                "a scan needs a database that was opened with `Options::ordered(true)`",
            ));
        }
        self.run_words(&[&[b"KEYRANGE", low], rest].concat()).await
    }

    async fn run_words(&self, words: &[&[u8]]) -> Result<Reply> {
        let parsed =
            OwnedInvocation::parse(words.iter().copied().map(Bytes::copy_from_slice).collect());
        self.run(parsed.map_err(|error| Error::of_request(&error))?, 0).await
    }

    async fn set_if(
        &self,
        key: &[u8],
        value: &[u8],
        ttl: Option<Duration>,
        condition: &[&[u8]],
    ) -> Result<bool> {
        Ok(self.run(set(key, value, ttl, condition)?, key.len() + value.len()).await?
            != Reply::Null)
    }

    async fn is_one(&self, command: OwnedInvocation) -> Result<bool> {
        Ok(self.run(command, 0).await? == Reply::Integer(1))
    }

    async fn run(&self, command: OwnedInvocation, size: usize) -> Result<Reply> {
        self.node.request(Work::Command(command), size).await
    }

    async fn transact(&self, statements: Vec<Statement>, size: usize) -> Result<Vec<Reply>> {
        match self.node.request(Work::Transaction(statements), size).await? {
            Reply::Array(replies) => {
                let checked = replies.into_iter().map(Reply::into_result);
                checked
                    .collect::<std::result::Result<_, _>>()
                    .map_err(|error| Error::of_request(&error))
            }
            other => Err(Error::unexpected(&other)),
        }
    }
}

/// Returns the arguments with which `SET` requires this value.
fn condition(expected: Option<&[u8]>) -> Vec<&[u8]> {
    expected.map_or_else(|| vec![&b"NX"[..]], |value| vec![b"IFEQ", value])
}

impl std::fmt::Debug for AsyncDb {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("AsyncDb").finish_non_exhaustive()
    }
}
