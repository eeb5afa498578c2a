//! Writes a backup file: the keyspace definitions and the accounts, a snapshot of each Paxos or Raft
//! shard, and a scan of each multi-master keyspace. `evenkeel_wire::backup` has the format.
//!
//! **Invariant.** All snapshots are from one instant, so the loss of one starts the whole file again.
//!
//! The API and the command-line tool differ only in their `Source` and their `Sink`.
#![expect(async_fn_in_trait, reason = "a backup runs on one thread")]

use std::collections::VecDeque;

use bytes::Bytes;
use evenkeel_node::api::redis_port::database_number;
use evenkeel_node::api::{Mode, SnapshotBegun, is_initial_shared};
use evenkeel_node::export::append_dump;
use evenkeel_runtime::{clock, random_u64, yield_now};
use evenkeel_wire::backup::{
    Entry, Header, Keyspace, Manifest, SIBLINGS_SIZE_MAX, Sibling, Writer,
};
use evenkeel_wire::reply::Reply;

use crate::security::audit::quote;
use crate::security::credentials::accounts::Accounts;
pub use crate::security::credentials::store::ACCOUNTS_KEY;

/// The `COUNT` of each `SCAN`. The siblings of that many keys may be in memory together.
pub const SCAN_COUNT: &[u8] = b"128";

/// How often a scan keeps the waiting snapshots from being dropped as idle, in microseconds.
const KEEPALIVE_US: u64 = 2_000_000;

/// Why a step of a backup did not complete.
#[derive(Debug)]
pub enum Stop<E> {
    /// The backup must start again.
    Lost(String),
    /// The data cannot be put in a backup.
    Invalid(String),
    /// An error of the source or the sink.
    Failed(E),
}

/// The result of a step.
pub type Step<T, E> = Result<T, Stop<E>>;

/// A collection of a multi-master keyspace.
#[derive(Debug)]
pub struct Dump {
    key: Bytes,
    payload: Bytes,
    expires_at_ms: u64,
}

impl Dump {
    /// Takes the replies to `DUMP` and `PEXPIRETIME`. Returns `None` if the key is gone.
    pub fn new(key: &Bytes, payload: Reply, expiry: &Reply) -> Option<Dump> {
        let (Reply::Bulk(payload), &Reply::Integer(expiry @ -1..)) = (payload, expiry) else {
            return None;
        };
        Some(Dump { key: key.clone(), payload, expires_at_ms: expiry.max(0) as u64 })
    }

    pub(crate) fn size(&self) -> usize {
        self.payload.len()
    }
}

/// The cluster that is read.
pub trait Source<E> {
    /// Takes a snapshot of the first shard of `default`.
    async fn begin_first(&mut self) -> Step<SnapshotBegun, E>;

    /// See `Node::begin_keyspace_backup`.
    async fn begin_all(&mut self, keyspaces: &[&Keyspace]) -> Step<Vec<SnapshotBegun>, E>;

    /// Returns a part of a snapshot, or `None` after the last.
    async fn part(&mut self, snapshot: &SnapshotBegun, index: u64) -> Step<Option<Bytes>, E>;

    /// If this request is lost, the holder releases the snapshot once it has been idle.
    async fn release(&mut self, snapshot: &SnapshotBegun);

    /// Returns the next cursor and a page of the keys of a multi-master keyspace.
    async fn scan(&mut self, keyspace: &Keyspace, cursor: u64) -> Step<(u64, Vec<Bytes>), E>;

    /// Returns the siblings, oldest first, of at least the first of the keys. A collection has none.
    async fn siblings(&mut self, keyspace: &Keyspace, keys: &[Bytes])
    -> Step<Vec<Vec<Sibling>>, E>;

    /// Returns the collections among the keys that `siblings` has just read.
    fn take_collections(&mut self) -> Vec<Dump> {
        Vec::new()
    }

    /// Ends the reading of a keyspace.
    fn finish(&mut self, keyspace: &Keyspace) -> Result<(), E>;
}

/// The destination of the file.
pub trait Sink<E> {
    /// Appends whole frames.
    async fn write(&mut self, frames: Vec<u8>) -> Result<(), E>;

    /// Discards all frames, or gives up.
    async fn roll_back(&mut self, reason: String) -> Result<(), E>;
}

/// Returns the header of the first stream. Only a snapshot has the cluster's id.
pub async fn read_header<E>(source: &mut impl Source<E>) -> Step<Header, E> {
    let started_ms = clock::wall_ms();
    let first = source.begin_first().await?;
    source.release(&first).await;
    let SnapshotBegun { cluster, epoch, shard_count, .. } = first;
    let software = concat!("evenkeel ", env!("CARGO_PKG_VERSION")).to_owned();
    Ok(Header { id: 1, cluster, epoch, started_ms, shard_count, software })
}

/// Writes the whole file. `keyspaces` are those of its manifest.
pub async fn write<E>(
    source: &mut impl Source<E>,
    sink: &mut impl Sink<E>,
    header: Header,
    keyspaces: Vec<Keyspace>,
    accounts: &[u8],
) -> Step<(), E> {
    let manifest = manifest(keyspaces);
    let default = default_keyspace(header.shard_count as u16);
    let keyspaces = Vec::from_iter([&default].into_iter().chain(manifest.with_keys()));
    let with_log = Vec::from_iter(keyspaces.iter().copied().filter(|it| !is_multi_master(it)));

    loop {
        let mut waiting = Waiting::of(source.begin_all(&with_log).await?);
        let written: Step<(), E> = async {
            let mut frames = encode_manifest(&manifest, accounts);
            for (stream, keyspace) in keyspaces.iter().enumerate() {
                let shard_count =
                    if is_multi_master(keyspace) { 1 } else { keyspace.shards.into() };
                let header =
                    &Header { id: manifest.stream_id(stream), shard_count, ..header.clone() };
                let writer = Writer::begin(header, &mut frames);
                sink.write(std::mem::take(&mut frames)).await?;

                let mut stream =
                    Stream { source, sink, header, keyspace, writer, waiting: &mut waiting };
                stream.copy_keyspace().await.map_err(|stop| stop.in_keyspace(keyspace))?;
                stream.writer.end(clock::wall_ms(), &mut frames);
                source.finish(keyspace)?;
            }
            Ok(sink.write(frames).await?)
        }
        .await;

        // Releasing the last snapshot releases all.
        if let Some(last) = waiting.snapshots.back() {
            source.release(last).await;
        }
        let Err(Stop::Lost(reason)) = written else { return written };
        sink.roll_back(reason).await?;
    }
}

/// Leaves out a document without accounts, so that earlier releases can read the backup.
pub fn encode_manifest(manifest: &Manifest, accounts: &[u8]) -> Vec<u8> {
    let is_empty =
        Accounts::decode(accounts).is_ok_and(|it| it.users.is_empty() && it.roles.is_empty());
    manifest.encode_with_accounts(if is_empty { &[] } else { accounts })
}

/// Says which databases of the Redis port a backup lacks, if any. `first` is the name of database 0.
pub fn missing_databases<'a>(
    first: &str,
    in_memory: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let mut missing =
        Vec::from_iter(in_memory.filter_map(|name| Some((database_number(first, name)?, name))));
    missing.sort_unstable();
    let (database, name) = missing.first()?;
    let others = match missing.len() - 1 {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "a backup has no keys of database {database} (`{name}`){others}, because that is a cache in memory"
    ))
}

/// Returns whether a keyspace is multi-master.
pub fn is_multi_master(keyspace: &Keyspace) -> bool {
    keyspace.mode() == Mode::MultiMaster.name()
}

/// The name of the built-in keyspace whose keys come first in every backup.
pub const DEFAULT_NAME: &str = "default";

/// Returns the manifest of a new backup. It omits `shared` if that is the only keyspace and is
/// unaltered, so that the backup has format 1.
pub fn manifest(mut keyspaces: Vec<Keyspace>) -> Manifest {
    if matches!(&keyspaces[..], [only] if is_initial_shared(only)) {
        keyspaces.clear();
    }
    keyspaces.sort_by_key(|keyspace| keyspace.number);
    Manifest { id: random_u64().max(1), keyspaces }
}

fn default_keyspace(shards: u16) -> Keyspace {
    Keyspace { name: DEFAULT_NAME.to_owned(), shards, ..Keyspace::default() }
}

impl<E> From<E> for Stop<E> {
    fn from(error: E) -> Stop<E> {
        Stop::Failed(error)
    }
}

impl<E> Stop<E> {
    fn in_keyspace(self, keyspace: &Keyspace) -> Stop<E> {
        match self {
            Stop::Lost(reason) => Stop::Lost(format!("`{}`: {reason}", keyspace.name)),
            other => other,
        }
    }
}

/// The open snapshots that have not been copied, in the order of the file.
struct Waiting {
    snapshots: VecDeque<SnapshotBegun>,
    /// A request for any of them keeps all open.
    first: Option<SnapshotBegun>,
    kept_open_us: u64,
}

impl Waiting {
    fn of(snapshots: Vec<SnapshotBegun>) -> Waiting {
        Waiting { first: snapshots.first().cloned(), snapshots: snapshots.into(), kept_open_us: 0 }
    }

    async fn keep_open<E>(&mut self, source: &mut impl Source<E>) {
        let is_due =
            !self.snapshots.is_empty() && self.kept_open_us + KEEPALIVE_US <= clock::monotonic_us();
        if let Some(first) = self.first.as_ref().filter(|_| is_due) {
            self.kept_open_us = clock::monotonic_us();
            let _is_released = source.part(first, 0).await;
        }
    }
}

/// The part of the file that has the keys of one keyspace.
struct Stream<'a, R, W> {
    source: &'a mut R,
    sink: &'a mut W,
    header: &'a Header,
    keyspace: &'a Keyspace,
    writer: Writer,
    waiting: &'a mut Waiting,
}

impl<R, W> Stream<'_, R, W> {
    async fn copy_keyspace<E>(&mut self) -> Step<(), E>
    where
        R: Source<E>,
        W: Sink<E>,
    {
        if is_multi_master(self.keyspace) {
            return self.copy_by_scan().await;
        }

        for _ in 0..self.header.shard_count {
            let Some(snapshot) = self.waiting.snapshots.front().cloned() else {
                return Err(Stop::Lost("the node has opened too few snapshots".to_owned()));
            };
            self.copy_snapshot(&snapshot).await?;
            self.waiting.snapshots.pop_front();
            self.source.release(&snapshot).await;
        }
        Ok(())
    }

    async fn copy_snapshot<E>(&mut self, snapshot: &SnapshotBegun) -> Step<(), E>
    where
        R: Source<E>,
        W: Sink<E>,
    {
        if (snapshot.cluster, snapshot.shard_count)
            != (self.header.cluster, self.header.shard_count)
        {
            let reason = "the node belongs to a different cluster, or the keyspace was replaced";
            return Err(Stop::Lost(reason.to_owned()));
        }
        for index in 0.. {
            let Some(part) = self.source.part(snapshot, index).await? else { break };
            self.append(&part).await?;
        }
        self.end_shard(snapshot.position, snapshot.taken_ms).await
    }

    async fn end_shard<E>(&mut self, position: u64, taken_ms: u64) -> Step<(), E>
    where
        W: Sink<E>,
    {
        let mut frames = Vec::new();
        self.writer.end_shard(position, taken_ms, &mut frames);
        Ok(self.sink.write(frames).await?)
    }

    /// Copies a multi-master keyspace as one shard. Each key is read at its own point in time.
    async fn copy_by_scan<E>(&mut self) -> Step<(), E>
    where
        R: Source<E>,
        W: Sink<E>,
    {
        let taken_ms = clock::wall_ms();
        let mut cursor = 0;

        loop {
            self.waiting.keep_open(self.source).await;
            let (next, mut keys) = self.source.scan(self.keyspace, cursor).await?;
            while !keys.is_empty() {
                self.waiting.keep_open(self.source).await;
                let found = self.source.siblings(self.keyspace, &keys).await?;

                let mut parts = Vec::new();
                for (key, siblings) in keys.drain(..found.len()).zip(found) {
                    if !Sibling::append_key(&mut parts, &key, &Sibling::visible(siblings, taken_ms))
                    {
                        return Err(Stop::Invalid(format!(
                            "the siblings of `{}` exceed {SIBLINGS_SIZE_MAX} bytes: resolve them with VSET",
                            quote(&key)
                        )));
                    }
                }
                for Dump { key, payload, expires_at_ms } in self.source.take_collections() {
                    let dump = Entry { key: &key, value: &payload, expires_at_ms };
                    append_dump(&mut parts, &dump).ok_or_else(|| {
                        Stop::Invalid(format!("a node sent an invalid dump of `{}`", quote(&key)))
                    })?;
                }

                for part in parts {
                    self.append(&part.finish()).await?;
                }
            }

            if next == 0 {
                return self.end_shard(0, taken_ms).await;
            }
            cursor = next;
            yield_now().await;
        }
    }

    async fn append<E>(&mut self, part: &[u8]) -> Step<(), E>
    where
        W: Sink<E>,
    {
        let mut frames = Vec::new();
        if !self.writer.part(part, &mut frames) {
            let reason =
                "a node sent an invalid snapshot part: check that it runs a compatible release";
            return Err(Stop::Invalid(reason.to_owned()));
        }
        Ok(self.sink.write(frames).await?)
    }
}
