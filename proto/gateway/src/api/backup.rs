//! Streams a backup file: a snapshot of each Paxos shard in turn, and a scan of each multi-master
//! keyspace. `evenkeel_wire::backup` describes the format.
//!
//! A task writes the file one chunk ahead of the client. Unlike `evenkeel snapshot create`, it cannot
//! take back what it has sent, so it fails if a snapshot is lost halfway.
//!
//! **Invariant.** The stream ends without an error only after the last frame of the file.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::api::{
    Consistency, KEYSPACE_DEFAULT, KeyspaceInfo, Mode, Operated, Operation as Command,
    SnapshotBegun,
};
use evenkeel_node::command::scan;
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, random_u64, sleep, spawn, yield_now};
use evenkeel_wire::backup::{
    BODY_SIZE_MAX, Header, Keyspace, Manifest, PART_SIZE, SIBLINGS_SIZE_MAX, Sibling, Writer,
};
use futures_util::Stream;
use tokio::sync::mpsc;

use super::kv::{self, BatchOperation, BatchResult, execute, finish};
use super::memory::Reservation;
use super::scan::bulk_strings;
use super::{ApiError, Call, Caller, Code, Operation, Result};
use crate::security::{Access, Permission, audit};
use crate::telemetry::requests::Class;

const BACKUP: Operation = Operation { name: "evenkeel|snapshot", class: Class::Admin };
/// The `COUNT` of each `SCAN` in a multi-master keyspace.
const SCAN_COUNT: &[u8] = b"128";
/// The memory that is reserved for a backup, in bytes: a part, the chunk that is being written and
/// the chunk that waits for the client.
const BUFFER_SIZE: usize = 3 * BODY_SIZE_MAX;
/// How long a step is retried after a transient error, such as an election, in microseconds.
const RETRY_US_MAX: u64 = 15_000_000;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The chunks of a backup file. Dropping it releases the open snapshot.
pub(crate) struct BackupStream {
    /// `Ok(None)` follows the last chunk.
    receiver: mpsc::Receiver<Result<Option<Bytes>>>,
    has_ended: bool,
}

/// The state of the task that writes a backup.
struct Backup {
    call: Call,
    node: Rc<Node>,
    sender: mpsc::Sender<Result<Option<Bytes>>>,
    /// The frames that are not sent yet.
    frames: Vec<u8>,
    _reservation: Reservation,
}

/// A backup's keyspaces, in file order, and the fields that their headers share.
struct Plan {
    manifest: Manifest,
    keyspaces: Vec<KeyspaceInfo>,
    header: Header,
}

impl Caller {
    /// Starts a backup of the whole cluster. It is not encrypted, even with encryption at rest.
    pub(crate) fn backup(&self) -> impl Future<Output = Result<BackupStream>> + Send {
        self.call(BACKUP, async |call| {
            let node = Rc::clone(call.authorize_admin(None, &[])?);
            let mut reservation = call.reservation();
            reservation.grow(BUFFER_SIZE).await?;
            // Only a snapshot has the cluster's id. Taking one also reports a lost quorum while the
            // request can still fail as a whole.
            let begun = Rc::clone(&node).begin_backup(KEYSPACE_DEFAULT, 0).await;
            let first = begun.map_err(|error| ApiError::from(error).for_read())?;
            let plan = Plan::new(&node, &first);
            let call = Call {
                origin: Rc::clone(&call.origin),
                operation: BACKUP,
                consistency: Some(Consistency::Quorum),
                keyspace: Cell::new(None),
                argument: Cell::default(),
            };
            let (sender, receiver) = mpsc::channel(1);
            let backup =
                Backup { call, node, sender, frames: Vec::new(), _reservation: reservation };
            spawn(backup.run(plan, first));
            Ok(BackupStream { receiver, has_ended: false })
        })
    }
}

impl Stream for BackupStream {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let received = ready!(self.receiver.poll_recv(context));
        let next = received.unwrap_or_else(|| Err(Code::Unavailable.error("the node is stopping")));
        self.has_ended = !matches!(next, Ok(Some(_)));
        Poll::Ready(next.transpose())
    }
}

impl Plan {
    fn new(node: &Node, first: &SnapshotBegun) -> Plan {
        let mut keyspaces = node.keyspaces();
        keyspaces.sort_by_key(|keyspace| keyspace.number);
        let created = keyspaces.iter().filter(|keyspace| keyspace.id.is_some());
        let manifest =
            Manifest { id: random_u64().max(1), keyspaces: created.map(define).collect() };
        keyspaces.retain(is_durable);
        let header = Header {
            id: manifest.id,
            cluster: first.cluster,
            epoch: first.epoch,
            started_ms: clock::wall_ms(),
            shard_count: first.shard_count,
            software: concat!("evenkeel ", env!("CARGO_PKG_VERSION")).to_owned(),
        };
        Plan { manifest, keyspaces, header }
    }
}

impl Backup {
    async fn run(mut self, plan: Plan, first: SnapshotBegun) {
        self.release(&first).await;
        let result = self.copy_keyspaces(plan).await.map_err(|error| {
            let message = format!("the backup is incomplete: {}", error.message);
            ApiError { message, ..error }.for_read()
        });
        if let (Err(error), false) = (&result, self.sender.is_closed()) {
            tracing::warn!(reason = error.message, "a backup failed");
        }
        let _disconnected = self.sender.send(result.map(|()| None)).await;
    }

    async fn copy_keyspaces(
        &mut self,
        Plan { manifest, keyspaces, mut header }: Plan,
    ) -> Result<()> {
        self.frames = manifest.encode();
        for (stream, keyspace) in keyspaces.iter().enumerate() {
            let is_scanned = keyspace.mode == Mode::MultiMaster;
            header.id = manifest.stream_id(stream);
            header.shard_count = if is_scanned { 1 } else { define(keyspace).shards.into() };
            let mut writer = Writer::begin(&header, &mut self.frames);
            for shard in 0..header.shard_count as u16 {
                match is_scanned {
                    true => self.copy_by_scan(keyspace.number, &mut writer).await?,
                    false => self.copy_shard(keyspace.number, shard, &mut writer).await?,
                }
            }
            // The requests name the keyspace by its number, which a new keyspace can take over.
            let is_same = |it: &KeyspaceInfo| (it.number, it.id) == (keyspace.number, keyspace.id);
            if !self.node.keyspaces().iter().any(is_same) {
                let message = format!("the keyspace `{}` was dropped", keyspace.name);
                return Err(Code::Unavailable.error(message));
            }
            writer.end(clock::wall_ms(), &mut self.frames);
        }
        self.send().await
    }

    async fn copy_shard(&mut self, keyspace: u8, shard: u16, writer: &mut Writer) -> Result<()> {
        let begin = async || Ok(Rc::clone(&self.node).begin_backup(keyspace, shard).await?);
        let snapshot = self.retry(begin).await?;
        let copied = self.copy_parts(&snapshot, writer).await;
        self.release(&snapshot).await;
        copied?;
        writer.end_shard(snapshot.position, snapshot.taken_ms, &mut self.frames);
        Ok(())
    }

    async fn copy_parts(&mut self, snapshot: &SnapshotBegun, writer: &mut Writer) -> Result<()> {
        for index in 0.. {
            let fetch = async || {
                let next = Command::SnapshotNext { token: snapshot.token.clone(), index };
                Ok(Rc::clone(&self.node).run_admin_command(next).await?)
            };
            match self.retry(fetch).await {
                Ok(Operated::Part(Some(part))) => self.append(&part, writer).await?,
                Ok(Operated::Part(None)) => break,
                Ok(_) => return Err(ApiError::unexpected_reply()),
                Err(lost) if lost.code == Code::NotFound => {
                    return Err(Code::Unavailable.error(lost.message));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Copies a multi-master keyspace as one shard. Each key is read at its own point in time.
    async fn copy_by_scan(&mut self, keyspace: u8, writer: &mut Writer) -> Result<()> {
        let (taken_ms, mut cursor) = (clock::wall_ms(), 0);
        loop {
            let start = cursor.to_string();
            let words: [&[u8]; 4] = [b"SCAN", start.as_bytes(), b"COUNT", SCAN_COUNT];
            let list =
                async || finish(execute(&self.node, keyspace, &words, &self.call.order())).await;
            let reply = self.retry(list).await?;
            let (next, keys) = scan::parts(reply).ok_or_else(ApiError::unexpected_reply)?;
            let mut keys: Vec<Bytes> = bulk_strings(keys).collect();
            while !keys.is_empty() {
                let lookups = self.retry(async || self.read_some(keyspace, &keys).await).await?;
                let mut parts = Vec::new();
                for (key, lookup) in keys.drain(..lookups.len()).zip(lookups) {
                    if !Sibling::append_key(&mut parts, &key, &visible(lookup, taken_ms)) {
                        return Err(Code::FailedPrecondition.error(format!(
                            "the siblings of `{}` exceed {SIBLINGS_SIZE_MAX} bytes: resolve them",
                            audit::quote(&key)
                        )));
                    }
                }
                for part in parts {
                    self.append(&part.finish(), writer).await?;
                }
            }
            if next == 0 {
                writer.end_shard(0, taken_ms, &mut self.frames);
                return Ok(());
            }
            cursor = next;
            yield_now().await;
        }
    }

    /// Reads the first of the keys, as many as fit in memory and at least one.
    async fn read_some(&self, keyspace: u8, keys: &[Bytes]) -> Result<Vec<kv::Lookup>> {
        let gets = keys.iter().map(|key| Ok(BatchOperation::Get { key: key.clone() })).collect();
        let mut lookups = Vec::new();
        for result in self.call.run_all(keyspace, gets).await {
            match result {
                Ok(BatchResult::Get(lookup)) => lookups.push(lookup),
                Ok(_) => unreachable!("a result has the kind of its operation"),
                Err(error) if lookups.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(lookups)
    }

    /// Repeats a step that changes nothing while its error is transient and the client waits.
    async fn retry<T>(&self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline_us = clock::monotonic_us() + RETRY_US_MAX;
        while !self.sender.is_closed() {
            match step().await.map_err(ApiError::for_read) {
                Err(error)
                    if error.code == Code::Unavailable && clock::monotonic_us() < deadline_us =>
                {
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
        Err(disconnected())
    }

    async fn append(&mut self, part: &[u8], writer: &mut Writer) -> Result<()> {
        if !writer.part(part, &mut self.frames) {
            return Err(ApiError::unexpected_reply());
        }
        if self.frames.len() < PART_SIZE / 2 { Ok(()) } else { self.send().await }
    }

    async fn send(&mut self) -> Result<()> {
        // A backup can outlast the credential that started it.
        self.call.origin = self.call.origin.renewed();
        self.call.authorize(Access::Cluster(Permission::Admin))?;
        let chunk = Bytes::from(std::mem::take(&mut self.frames));
        self.sender.send(Ok(Some(chunk))).await.map_err(|_| disconnected())
    }

    /// If this request is lost, the holder releases the snapshot once it has been idle.
    async fn release(&self, snapshot: &SnapshotBegun) {
        let end = Command::SnapshotEnd { token: snapshot.token.clone() };
        let _lost = Rc::clone(&self.node).run_admin_command(end).await;
    }
}

fn is_durable(keyspace: &KeyspaceInfo) -> bool {
    matches!(keyspace.mode, Mode::Paxos | Mode::Raft | Mode::MultiMaster)
}

fn define(info: &KeyspaceInfo) -> Keyspace {
    Keyspace {
        name: info.name.clone(),
        number: info.number,
        has_keys: is_durable(info),
        replication: info.mode.name().to_owned(),
        replicas: info.replicas,
        shards: info.shards.len() as u16,
        memory_bytes_max: info.status.bytes_max,
        eviction: info.status.eviction.to_owned(),
        default_ttl_ms: info.default_ttl_ms,
        acks: info.acks.map_or("", |acks| acks.name()).to_owned(),
        conflicts: info.conflicts.map_or("", |conflicts| conflicts.name()).to_owned(),
        consistency: info.consistency.map_or("", |level| level.name()).to_owned(),
    }
    .with_partitioner(info.partitioner.unwrap_or_default().name())
    .with_split_size(info.split_size)
}

/// Returns the siblings of a key as a backup holds them.
fn visible(lookup: kv::Lookup, now_ms: u64) -> Vec<Sibling> {
    let oldest_first = lookup.siblings.into_iter().rev().map(|sibling| match sibling.value {
        Some(value) => {
            Sibling { value: value.into(), expires_at_ms: sibling.expires_at_ms.unwrap_or(0) }
        }
        None => Sibling::DELETED,
    });
    Sibling::visible(oldest_first.collect(), now_ms)
}

fn disconnected() -> ApiError {
    Code::Unavailable.error("the client has disconnected")
}
