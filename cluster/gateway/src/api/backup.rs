//! Streams a backup file, which `crate::backup` writes.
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
use evenkeel_node::api::KEYSPACE_DEFAULT;
use evenkeel_node::api::{
    Consistency, Execution, KeyspaceInfo, Mode, Operated, Operation as Command, PipelineOrder,
    SnapshotBegun, WhenFull,
};
use evenkeel_node::command::scan;
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, sleep, spawn};
use evenkeel_wire::backup::{BODY_SIZE_MAX, Keyspace, PART_SIZE, Sibling};
use futures_util::Stream;
use tokio::sync::mpsc;

use super::kv::{self, BatchOperation, BatchResult, finish};
use super::memory::Reservation;
use super::scan::bulk_strings;
use super::{ApiError, Call, Caller, Code, Operation, Result};
use crate::backup::{self, Dump, SCAN_COUNT, Sink, Source, Step, Stop};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

const BACKUP: Operation = Operation { name: "evenkeel|snapshot", class: Class::Admin };
/// The memory that is reserved for a backup, in bytes: a part, the chunk that is being written and
/// the chunk that waits for the client.
const BUFFER_SIZE: usize = 3 * BODY_SIZE_MAX;
/// How long a step is retried after a transient error, such as an election, in microseconds.
const RETRY_US_MAX: u64 = 15_000_000;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// What the caller accepts of a backup. Without that, it is refused.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Accepted {
    /// It is in plain text although the node is encrypted.
    pub(crate) unencrypted: bool,
    /// It lacks the databases that are caches in memory.
    pub(crate) no_caches: bool,
    /// It lacks the users, roles and API keys.
    pub(crate) no_accounts: bool,
}

/// The chunks of a backup file. Dropping it releases the open snapshot.
pub(crate) struct BackupStream {
    /// `Ok(None)` follows the last chunk.
    receiver: mpsc::Receiver<Result<Option<Bytes>>>,
    has_ended: bool,
}

type Sender = mpsc::Sender<Result<Option<Bytes>>>;

/// Reads the cluster through this node.
struct NodeSource {
    call: Call,
    node: Rc<Node>,
    /// The keyspaces at the start of the backup.
    keyspaces: Vec<KeyspaceInfo>,
    /// `None` until the response has begun. Only then are steps retried.
    client: Option<Sender>,
    collections: Vec<Dump>,
}

/// Sends the file to the client.
struct Response {
    call: Call,
    sender: Sender,
    /// The frames that are not sent yet.
    frames: Vec<u8>,
    _reservation: Reservation,
}

impl Caller {
    /// Starts a backup of the whole cluster.
    pub(crate) fn backup(
        &self,
        accepted: Accepted,
    ) -> impl Future<Output = Result<BackupStream>> + Send {
        self.call(BACKUP, async move |call| {
            let node = Rc::clone(call.authorize_admin(None, &[])?);
            check_accepted(call, &node, accepted)?;
            let mut reservation = call.reservation();
            reservation.grow(BUFFER_SIZE).await?;

            let detach = || Call {
                origin: Rc::clone(&call.origin),
                operation: BACKUP,
                consistency: Some(Consistency::Quorum),
                keyspace: Cell::new(None),
                argument: Cell::default(),
            };
            let mut source = NodeSource {
                call: detach(),
                keyspaces: node.keyspaces(),
                node,
                client: None,
                collections: Vec::new(),
            };

            // These report a lost quorum while the request can still fail as a whole.
            let header = backup::read_header(&mut source).await.map_err(to_error)?;
            let store = &call.shared().security.authenticator.store;
            let accounts = if accepted.no_accounts {
                Bytes::new()
            } else {
                store.read(&source.node).await.map_err(ApiError::for_read)?.encode()
            };

            let created = source.keyspaces.iter().filter_map(define).collect();
            let (sender, receiver) = mpsc::channel(1);
            source.client = Some(sender.clone());
            let mut response =
                Response { call: detach(), sender, frames: Vec::new(), _reservation: reservation };
            spawn(async move {
                let written =
                    backup::write(&mut source, &mut response, header, created, &accounts).await;
                response.end(written).await;
            });
            Ok(BackupStream { receiver, has_ended: false })
        })
    }
}

fn check_accepted(call: &Call, node: &Node, accepted: Accepted) -> Result<()> {
    let shared = call.shared();
    let keyspaces = node.keyspaces();
    let in_memory = keyspaces.iter().filter(|it| !is_durable(it)).map(|it| it.name.as_str());
    let first = shared.initial_keyspace.borrow().clone().unwrap_or_default();
    let missing = backup::missing_databases(&first.name, in_memory);
    let has_no_accounts = shared.security.firewall.disabled_as("evenkeel|auth").is_some();

    let refusal = if !accepted.unencrypted && !node.status().log_encryption_key.is_empty() {
        "the node is encrypted, and this backup would not be: use `evenkeel snapshot create \
         --backup-key-file`, or set `unencrypted` to true"
            .to_owned()
    } else if let Some(missing) = missing.filter(|_| !accepted.no_caches) {
        format!("{missing}: set `no_caches` to true for a backup of the rest")
    } else if has_no_accounts && !accepted.no_accounts {
        "the users, roles and API keys cannot be read, because EVENKEEL AUTH is disabled: set \
         `no_accounts` to true for a backup of the rest"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(Code::FailedPrecondition.error(refusal))
}

/// Starts a `SCAN` of a multi-master keyspace at the level `quorum`.
pub(crate) fn scan_page(node: &Rc<Node>, keyspace: u8, cursor: u64) -> Execution {
    let order = PipelineOrder::default();
    order.set_never_redirects();
    order.set_consistency(Some(Consistency::Quorum));
    node.parse_and_invoke(
        keyspace,
        &[b"SCAN", cursor.to_string().as_bytes(), b"COUNT", SCAN_COUNT],
        &order,
    )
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

impl Source<ApiError> for NodeSource {
    async fn begin_first(&mut self) -> Step<SnapshotBegun, ApiError> {
        let begin = async || Ok(Rc::clone(&self.node).begin_backup(KEYSPACE_DEFAULT, 0).await?);
        Ok(self.retry(begin).await?)
    }

    async fn begin_all(&mut self, keyspaces: &[&Keyspace]) -> Step<Vec<SnapshotBegun>, ApiError> {
        let numbers = || keyspaces.iter().map(|keyspace| keyspace.number).collect();
        let begin = async || Ok(Rc::clone(&self.node).begin_keyspace_backup(numbers()).await?);
        Ok(self.retry(begin).await?)
    }

    async fn part(
        &mut self,
        snapshot: &SnapshotBegun,
        index: u64,
    ) -> Step<Option<Bytes>, ApiError> {
        let fetch = async || {
            let next = Command::SnapshotNext { token: snapshot.token.clone(), index };
            Ok(Rc::clone(&self.node).run_admin_command(next).await?)
        };
        match self.retry(fetch).await {
            Ok(Operated::Part(part)) => Ok(part),
            Ok(_) => Err(ApiError::unexpected_reply().into()),
            Err(lost) if lost.code == Code::NotFound => Err(Stop::Lost(lost.message)),
            Err(error) => Err(error.into()),
        }
    }

    async fn release(&mut self, snapshot: &SnapshotBegun) {
        let end = Command::SnapshotEnd { token: snapshot.token.clone() };
        let _lost = Rc::clone(&self.node).run_admin_command(end).await;
    }

    async fn scan(
        &mut self,
        keyspace: &Keyspace,
        cursor: u64,
    ) -> Step<(u64, Vec<Bytes>), ApiError> {
        let reply = self
            .retry(async || finish(scan_page(&self.node, keyspace.number, cursor)).await)
            .await?;
        let (next, keys) = scan::parts(reply).ok_or_else(ApiError::unexpected_reply)?;
        Ok((next, bulk_strings(keys).collect()))
    }

    async fn siblings(
        &mut self,
        keyspace: &Keyspace,
        keys: &[Bytes],
    ) -> Step<Vec<Vec<Sibling>>, ApiError> {
        let siblings;
        (siblings, self.collections) =
            self.retry(async || self.read_some(keyspace.number, keys).await).await?;
        Ok(siblings)
    }

    fn take_collections(&mut self) -> Vec<Dump> {
        std::mem::take(&mut self.collections)
    }

    /// The requests name the keyspace by its number, which a new keyspace can take over.
    fn finish(&mut self, keyspace: &Keyspace) -> Result<()> {
        let id = |all: &[KeyspaceInfo]| all.iter().find(|it| it.number == keyspace.number)?.id;
        if id(&self.keyspaces) != id(&self.node.keyspaces()) {
            return Err(
                Code::Unavailable.error(format!("the keyspace `{}` was dropped", keyspace.name))
            );
        }
        Ok(())
    }
}

impl NodeSource {
    /// Reads the first of the keys, as many as fit in memory and at least one.
    async fn read_some(
        &self,
        keyspace: u8,
        keys: &[Bytes],
    ) -> Result<(Vec<Vec<Sibling>>, Vec<Dump>)> {
        let gets = keys.iter().map(|key| Ok(BatchOperation::Get { key: key.clone() })).collect();
        let mut siblings = Vec::new();
        let mut collections = Vec::new();
        let mut size = 0;
        for (key, result) in keys.iter().zip(self.call.run_all(keyspace, gets).await) {
            match result {
                Ok(BatchResult::Get(lookup)) => siblings.push(siblings_of(lookup)),
                Ok(_) => unreachable!("a result has the kind of its operation"),
                Err(error) if error.is_wrong_type() && size < BODY_SIZE_MAX => {
                    let payload = self.call.read(keyspace, "dump", key, &[]).await?;
                    let expiry = self.call.read(keyspace, "pexpiretime", key, &[]).await?;
                    let dump = Dump::new(key, payload, &expiry);
                    size += dump.as_ref().map_or(0, Dump::size);
                    collections.extend(dump);
                    siblings.push(Vec::new());
                }
                Err(error) if siblings.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok((siblings, collections))
    }

    /// Repeats a step that changes nothing while its error is transient and the client waits.
    async fn retry<T>(&self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline_us = clock::monotonic_us() + RETRY_US_MAX;
        let Some(client) = &self.client else { return step().await };
        while !client.is_closed() {
            match step().await.map_err(ApiError::for_read) {
                Err(error)
                    if matches!(error.code, Code::Unavailable | Code::RateLimited)
                        && clock::monotonic_us() < deadline_us =>
                {
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
        Err(disconnected())
    }
}

impl Sink<ApiError> for Response {
    async fn write(&mut self, frames: Vec<u8>) -> Result<()> {
        self.frames.extend(frames);
        if self.frames.len() < PART_SIZE / 2 { Ok(()) } else { self.send().await }
    }

    async fn roll_back(&mut self, reason: String) -> Result<()> {
        Err(Code::Unavailable.error(reason))
    }
}

impl Response {
    async fn end(mut self, written: Step<(), ApiError>) {
        let result = match written {
            Ok(()) if self.frames.is_empty() => Ok(()),
            Ok(()) => self.send().await,
            Err(stop) => Err(to_error(stop)),
        };
        let result = result.map_err(|error| ApiError {
            message: format!("the backup is incomplete: {}", error.message),
            ..error
        });
        if let (Err(error), false) = (&result, self.sender.is_closed()) {
            tracing::warn!(reason = error.message, "a backup failed");
        }
        let _disconnected = self.sender.send(result.map(|()| None)).await;
    }

    async fn send(&mut self) -> Result<()> {
        // A backup can outlast the credential that started it.
        self.call.authorize(Access::Cluster(Permission::Admin))?;
        let chunk = Bytes::from(std::mem::take(&mut self.frames));
        self.sender.send(Ok(Some(chunk))).await.map_err(|_| disconnected())
    }
}

fn to_error(stop: Stop<ApiError>) -> ApiError {
    match stop {
        Stop::Lost(reason) => Code::Unavailable.error(reason),
        Stop::Invalid(reason) => Code::FailedPrecondition.error(reason),
        Stop::Failed(error) => error.for_read(),
    }
}

fn is_durable(keyspace: &KeyspaceInfo) -> bool {
    matches!(keyspace.mode, Mode::Paxos | Mode::Raft | Mode::MultiMaster)
}

fn define(info: &KeyspaceInfo) -> Option<Keyspace> {
    if info.id.is_none() {
        return Keyspace::built_in(&info.name, info.number, &info.altered.options());
    }
    let keyspace = Keyspace {
        name: info.name.clone(),
        number: info.number,
        has_keys: is_durable(info),
        replication: info.mode.name().to_owned(),
        replicas: info.replicas,
        shards: info.shards.len() as u16,
        memory_bytes_max: info.own_budget(),
        eviction: info.status.eviction.to_owned(),
        default_ttl_ms: info.default_ttl_ms,
        acks: info.acks.map_or("", |acks| acks.name()).to_owned(),
        conflicts: info.conflicts.map_or("", |conflicts| conflicts.name()).to_owned(),
        consistency: info.consistency.map_or("", |level| level.name()).to_owned(),
    }
    .with_partitioner(info.partitioner.unwrap_or_default().name())
    .with_split_size(info.split_size)
    .with_options(info.ttl_jitter_percent, info.is_ordered)
    .with_eviction(info.when_full == Some(WhenFull::Evict));
    Some(
        keyspace
            .with_leaders(info.leaders.unwrap_or_default().name())
            .with_auto_shards(info.has_auto_shards),
    )
}

/// Returns the siblings of a key as a backup holds them.
fn siblings_of(lookup: kv::Lookup) -> Vec<Sibling> {
    let oldest_first = lookup.siblings.into_iter().rev().map(|sibling| match sibling.value {
        Some(value) => {
            Sibling { value: value.into(), expires_at_ms: sibling.expires_at_ms.unwrap_or(0) }
        }
        None => Sibling::DELETED,
    });
    oldest_first.collect()
}

fn disconnected() -> ApiError {
    Code::Unavailable.error("the client has disconnected")
}
