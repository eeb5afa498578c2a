//! The client that writes the keys of a backup or an import, with pipelining, redirects and retries.
//!
//! **Invariant.** Each item gets exactly one outcome, and is `Restored` only if a node acknowledged
//! it. A write with an unknown outcome is retried, after `Restorable::restart`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_client::cluster::moved_to;
use evenkeel_client::snapshot::{SnapshotClient, Step, is_retryable};
use evenkeel_client::{Client, ClientError, Options};
use evenkeel_engine::ValueType;
use evenkeel_node::api::KEYSPACE_DEFAULT;
use evenkeel_node::api::slots;
use evenkeel_runtime::{clock, sleep};
use evenkeel_wire::backup::{self, Entry, Keyspace};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::keyspaces::DEFAULT_NAME;
use super::multi_master::{self, Scan, is_multi_master};
use crate::connection::{ClientArguments, failure};
use crate::failure::{Exit, Failure};

/// Delay before failed writes are retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for one pipeline.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// The expiry time, in the year 2255, with which a key without a TTL is first written if the
/// keyspace has a default TTL. `PERSIST` then removes it. It tells a retried or repeated `--merge`
/// that an existing key is from the backup and still needs `PERSIST`.
pub(super) const PROVISIONAL_EXPIRY_MS: u64 = 9_000_000_000_001;

/// A key whose restore takes one or more commands.
pub(crate) trait Restorable {
    fn key(&self) -> &[u8];

    fn is_expired(&self, now_ms: u64) -> bool;

    /// Returns a number that decreases as the item makes progress.
    fn work(&self) -> usize;

    /// Returns the next command. With `if_absent`, an existing key must keep its value.
    fn command(&self, if_absent: bool) -> Vec<&[u8]>;

    /// Takes a reply that is not an error, or is an expected one. Returns `None` if the item needs another command.
    fn advance(&mut self, reply: &Reply, if_absent: bool) -> Option<Outcome>;

    /// Returns whether `advance` takes this error.
    fn expects(&self, _error: ErrorKind) -> bool {
        false
    }

    /// Prepares a retry after a command that failed or has an unknown outcome. The default suits
    /// idempotent commands.
    fn restart(&mut self) {}

    /// Returns how many nodes to skip when the next command is sent.
    fn node_offset(&self) -> usize {
        0
    }
}

/// A key of a Paxos keyspace.
pub(crate) struct Item {
    key: Vec<u8>,
    value: Vec<u8>,
    expires_at_ms: u64,
    deadline: String,
    stage: Stage,
}

/// The next command for an item. The value decreases as the item makes progress.
#[derive(Clone, Copy)]
enum Stage {
    /// `SET` with the key's own expiry time, if it has one.
    Set = 4,
    /// `SET` with `PROVISIONAL_EXPIRY_MS`.
    SetProvisionally = 3,
    /// The key existed: find out whether it has `PROVISIONAL_EXPIRY_MS`.
    CheckExpiry = 2,
    Persist = 1,
}

/// Result of restoring one key.
pub(crate) enum Outcome {
    Restored,
    /// The key already existed (`--merge`).
    Kept,
    /// The key expired before it could be sent.
    Expired,
    /// The cluster rejected the write.
    Refused {
        key: Vec<u8>,
        reason: String,
    },
}

impl Outcome {
    /// Interprets a reply to `RESTOREPART`.
    pub(crate) fn of_part(reply: &Reply) -> Outcome {
        match reply {
            Reply::Null => Outcome::Kept,
            Reply::Integer(_) => Outcome::Expired,
            _ => Outcome::Restored,
        }
    }

    pub(super) fn malformed(key: &[u8]) -> Outcome {
        Outcome::refused(key, "the value in the backup is malformed")
    }

    pub(crate) fn refused(key: &[u8], reason: impl Display) -> Outcome {
        Outcome::Refused { key: key.to_vec(), reason: reason.to_string() }
    }
}

impl Item {
    pub(crate) fn of(entry: &Entry<'_>, has_default_ttl: bool) -> Item {
        let (stage, deadline) = match has_default_ttl && entry.expires_at_ms == 0 {
            true => (Stage::SetProvisionally, PROVISIONAL_EXPIRY_MS),
            false => (Stage::Set, entry.expires_at_ms),
        };
        Item {
            key: entry.key.to_vec(),
            value: entry.value.to_vec(),
            expires_at_ms: entry.expires_at_ms,
            deadline: deadline.to_string(),
            stage,
        }
    }
}

impl Restorable for Item {
    fn key(&self) -> &[u8] {
        &self.key
    }

    fn work(&self) -> usize {
        self.stage as usize
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= now_ms
    }

    fn command(&self, if_absent: bool) -> Vec<&[u8]> {
        let has_deadline = match self.stage {
            Stage::Set => self.expires_at_ms != 0,
            Stage::SetProvisionally => true,
            Stage::CheckExpiry => return vec![b"PEXPIRETIME", &self.key],
            Stage::Persist => return vec![b"PERSIST", &self.key],
        };
        let mut words: Vec<&[u8]> = vec![b"SET", &self.key, &self.value];
        if has_deadline {
            words.extend([b"PXAT", self.deadline.as_bytes()]);
        }
        if if_absent {
            words.push(b"NX");
        }
        words
    }

    fn advance(&mut self, reply: &Reply, _if_absent: bool) -> Option<Outcome> {
        let is_provisional = *reply == Reply::Integer(PROVISIONAL_EXPIRY_MS as i64);
        self.stage = match (self.stage, reply) {
            (Stage::Set, Reply::Null) => return Some(Outcome::Kept),
            (Stage::Set | Stage::Persist, _) => return Some(Outcome::Restored),
            (Stage::SetProvisionally, Reply::Null) => Stage::CheckExpiry,
            (Stage::CheckExpiry, _) if !is_provisional => return Some(Outcome::Kept),
            (Stage::SetProvisionally | Stage::CheckExpiry, _) => Stage::Persist,
        };
        None
    }
}

pub(crate) struct RestoreClient {
    cluster: SnapshotClient,
    timeout: Duration,
    clients: BTreeMap<SocketAddr, Client>,
    /// Node address for each hash slot, learned from `MOVED` replies.
    routes: BTreeMap<u16, SocketAddr>,
    /// Index of the node that receives writes to hash slots without a known route.
    default_node: usize,
    /// The keyspace that is written to, or `None` for `default`.
    keyspace: Option<Keyspace>,
    /// Whether `default` has a default TTL.
    default_has_ttl: bool,
}

impl RestoreClient {
    pub(crate) async fn connect(
        node: &ClientArguments,
        timeout: Duration,
    ) -> Result<RestoreClient, Failure> {
        let reply_timeout = REPLY_TIMEOUT.min(timeout);
        let options =
            Options { connect_timeout: reply_timeout, reply_timeout, ..Options::default() };
        let mut cluster = SnapshotClient::new(vec![node.address()], options, timeout)
            .with_security(node.security()?);
        cluster.discover_nodes().await.map_err(failure)?;
        let (clients, routes) = Default::default();
        Ok(RestoreClient {
            cluster,
            timeout,
            clients,
            routes,
            default_node: 0,
            keyspace: None,
            default_has_ttl: false,
        })
    }

    pub(crate) fn cluster(&mut self) -> &mut SnapshotClient {
        self.clients.clear(); // The firewall may allow only one connection.
        &mut self.cluster
    }

    /// Finds out whether `default` has a default TTL, which the written keys must not get.
    pub(crate) async fn read_default_ttl(&mut self) -> Result<bool, Failure> {
        self.default_has_ttl = match self.cluster().default_has_ttl().await {
            // A firewall may have disabled the command.
            Err(error) if !is_retryable(&error) => false,
            result => result.map_err(failure)?,
        };
        Ok(self.default_has_ttl)
    }

    /// Directs later writes to a keyspace of the cluster, or to `default`.
    pub(crate) fn select(&mut self, keyspace: Option<&Keyspace>) {
        self.keyspace = keyspace.cloned();
        self.clients.clear();
        self.routes.clear();
    }

    pub(super) fn has_default_ttl(&self) -> bool {
        self.keyspace.as_ref().map_or(self.default_has_ttl, |it| it.default_ttl_ms != 0)
    }

    /// Returns any key in a multi-master keyspace.
    pub(super) async fn any_scanned_key(
        &mut self,
        keyspace: &str,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let mut scan = Scan::begin(&mut self.cluster, keyspace).await.map_err(failure)?;
        let mut cursor = 0;
        loop {
            let (next, mut keys) = scan.page(cursor).await.map_err(failure)?;
            if next == 0 || !keys.is_empty() {
                return Ok(keys.pop().map(Vec::from));
            }
            cursor = next;
        }
    }

    /// Returns any key in a Paxos keyspace, or `None` if every shard's leader reports an empty
    /// shard. `DBSIZE` is not sufficient: in redirect mode it covers only the shards that one node
    /// leads.
    pub(super) async fn any_key(&mut self, keyspace: &str) -> Result<Option<Vec<u8>>, Failure> {
        let mut shard = 0;
        let mut shard_count = 1;
        while u32::from(shard) < shard_count {
            let begun = match keyspace {
                DEFAULT_NAME => self.cluster.begin(shard).await,
                _ => self.cluster.begin_in(keyspace, shard).await,
            };
            let begun = begun.map_err(failure)?;
            let mut index = 0;
            let mut first = self.cluster.next(&begun, 0).await.map_err(failure)?;
            // The chunks of a deleted collection remain for a moment.
            while matches!(&first, Step::Part(part) if first_key(part).is_none()) {
                index += 1;
                first = self.cluster.next(&begun, index).await.map_err(failure)?;
            }
            self.cluster.end(&begun).await;
            match first {
                Step::Done => (shard, shard_count) = (shard + 1, begun.shard_count),
                Step::Part(part) => return Ok(first_key(&part)),
                Step::Gone(reason) => {
                    let message =
                        format!("cannot determine whether shard {shard} is empty: {reason}");
                    return Err(Failure::new(Exit::Unavailable, message).hint("Try again."));
                }
            }
        }
        Ok(None)
    }

    /// Writes all items and returns their outcomes in unspecified order. Fails if no command succeeds
    /// within the timeout.
    pub(crate) async fn write<T: Restorable>(
        &mut self,
        items: Vec<T>,
        if_absent: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        let mut outcomes = Vec::with_capacity(items.len());
        let mut remaining = items;
        let work = |items: &[T]| items.iter().map(T::work).sum::<usize>();
        let mut work_min = work(&remaining);
        let mut progress_us = clock::monotonic_us();
        let mut reason = String::new();
        while !remaining.is_empty() {
            remaining = self.write_once(remaining, if_absent, &mut outcomes, &mut reason).await;
            let now_us = clock::monotonic_us();
            if work(&remaining) < work_min {
                (work_min, progress_us) = (work(&remaining), now_us);
            } else if self.timeout.as_micros() as u64 <= now_us - progress_us {
                let message = format!("no write succeeded for {:?}", self.timeout);
                return Err(Failure::new(Exit::Unavailable, format!("{message}: {reason}")));
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
        Ok(outcomes)
    }

    /// Sends each item to its node once. Returns the items that need another command.
    async fn write_once<T: Restorable>(
        &mut self,
        items: Vec<T>,
        if_absent: bool,
        outcomes: &mut Vec<Outcome>,
        reason: &mut String,
    ) -> Vec<T> {
        let mut by_node: BTreeMap<SocketAddr, Vec<T>> = BTreeMap::new();
        // A `SET` with an expiry in the past would delete the key's current value.
        let now_ms = clock::wall_ms();
        for item in items {
            if item.is_expired(now_ms) {
                outcomes.push(Outcome::Expired);
                continue;
            }
            let nodes = self.cluster.nodes();
            let default_node = nodes[(self.default_node + item.node_offset()) % nodes.len()];
            let address =
                self.routes.get(&slots::slot(item.key())).copied().unwrap_or(default_node);
            by_node.entry(address).or_default().push(item);
        }
        let mut retries = Vec::new();
        for (address, mut items) in by_node {
            let words: Vec<Vec<&[u8]>> = items.iter().map(|item| item.command(if_absent)).collect();
            let commands: Vec<&[&[u8]]> = words.iter().map(Vec::as_slice).collect();
            match self.send_pipeline(address, &commands).await {
                Ok(replies) => {
                    for (mut item, reply) in items.into_iter().zip(replies) {
                        match self.outcome(&mut item, reply, if_absent, reason) {
                            Some(outcome) => outcomes.push(outcome),
                            None => retries.push(item),
                        }
                    }
                }
                Err(error) => {
                    *reason = error.to_string();
                    self.routes.retain(|_, route| *route != address);
                    self.default_node = (self.default_node + 1) % self.cluster.nodes().len();
                    items.iter_mut().for_each(T::restart);
                    retries.extend(items);
                }
            }
        }
        retries
    }

    /// Interprets the reply to one command. Returns `None` if the item needs another one.
    fn outcome(
        &mut self,
        item: &mut impl Restorable,
        reply: Reply,
        if_absent: bool,
        reason: &mut String,
    ) -> Option<Outcome> {
        match reply {
            Reply::Error(text) if !item.expects(ErrorKind::of(&text)) => {
                if let Some(address) = moved_to(&text) {
                    self.routes.insert(slots::slot(item.key()), address);
                    return None;
                }
                reason.clone_from(&text);
                let is_full = ErrorKind::of(&text) == ErrorKind::DiskFull; // Compaction may free space.
                let error = ClientError::Server(text);
                if is_full || is_retryable(&error) {
                    item.restart();
                    return None;
                }
                Some(Outcome::refused(item.key(), error))
            }
            reply => item.advance(&reply, if_absent),
        }
    }

    async fn send_pipeline(
        &mut self,
        address: SocketAddr,
        commands: &[&[&[u8]]],
    ) -> Result<Vec<Reply>, ClientError> {
        let mut client = match self.clients.remove(&address) {
            Some(client) => client,
            None => {
                self.cluster.disconnect();
                let mut client = self.cluster.connect(address).await?;
                match &self.keyspace {
                    Some(keyspace) if is_multi_master(keyspace) => {
                        multi_master::select(&mut client, &keyspace.name).await?;
                    }
                    Some(keyspace) => {
                        client.ask(&[b"SELECT", keyspace.name.as_bytes()]).await?;
                    }
                    None => crate::connection::select(&mut client, KEYSPACE_DEFAULT).await?,
                }
                // If the node refuses this, the writes are only slower.
                client.paced_pipeline(&[&[b"CLIENT", b"UNORDERED", b"ON"]]).await?;
                client
            }
        };
        let replies = client.paced_pipeline(commands).await?;
        self.clients.insert(address, client);
        Ok(replies)
    }
}

/// A malformed part counts as one with the empty key.
fn first_key(part: &[u8]) -> Option<Vec<u8>> {
    let Some((_, entries)) = backup::part(part) else { return Some(Vec::new()) };
    entries
        .typed()
        .find(|(_, it)| !ValueType::from_byte(*it).is_hidden())
        .map(|(entry, _)| entry.key.to_vec())
}
