//! Fetches shard snapshots for a backup through any reachable node.
//!
//! Snapshot requests are safe to retry, so this client retries them and fails over to other nodes.
//! A snapshot cannot be resumed if the node that holds it fails or releases it. The caller then
//! decides whether to restart that shard.

use evenkeel_wire::error::{ErrorKind, RequestError};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_runtime::{clock, sleep};
use evenkeel_wire::backup::Keyspace;
use evenkeel_wire::reply::Reply;

use crate::client::{Client, Options};
use crate::error::ClientError;
use crate::identity::{ClusterIdentity, another_cluster};
use crate::security::{Denial, Security};

/// Delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Length of the node id suffix that all nodes of a cluster share, in hexadecimal digits.
const CLUSTER_DIGIT_COUNT: usize = 8;

/// A shard snapshot that is ready to be fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Identifies the snapshot in later requests.
    pub token: Bytes,
    /// Shard number.
    pub shard: u16,
    /// The log index at which the snapshot was taken.
    pub position: u64,
    /// Time of the snapshot, in Unix milliseconds.
    pub taken_ms: u64,
    /// The cluster id.
    pub cluster: u64,
    /// The epoch of the cluster's placement map.
    pub epoch: u64,
    /// Number of shards in the cluster.
    pub shard_count: u32,
}

/// The result of requesting a part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The encoded part.
    Part(Bytes),
    /// All parts have been fetched.
    Done,
    /// The snapshot is no longer available, for the given reason. The shard must be restarted with
    /// `begin`.
    Gone(String),
}

/// A client that uses one node at a time and fails over to the next.
#[derive(Debug)]
pub struct SnapshotClient {
    nodes: Vec<SocketAddr>,
    options: Options,
    security: Security,
    retry_timeout: Duration,
    current: usize,
    client: Option<Client>,
    /// The node id suffix of the cluster, set by `discover_nodes`.
    cluster: Option<[u8; CLUSTER_DIGIT_COUNT]>,
    identity: ClusterIdentity,
}

impl SnapshotClient {
    /// Creates a client that retries each request for up to `retry_timeout`. Panics if `nodes` is
    /// empty.
    pub fn new(
        nodes: Vec<SocketAddr>,
        options: Options,
        retry_timeout: Duration,
    ) -> SnapshotClient {
        assert!(!nodes.is_empty(), "at least one node is required");
        let security = Security::default();
        SnapshotClient {
            nodes,
            options,
            security,
            retry_timeout,
            current: 0,
            client: None,
            cluster: None,
            identity: ClusterIdentity::default(),
        }
    }

    /// Uses TLS and authentication on the connections that the client opens from now on.
    pub fn with_security(self, security: Security) -> SnapshotClient {
        SnapshotClient { security, ..self }
    }

    /// Adds the cluster's other nodes as failover targets. From then on, each new connection is
    /// checked to belong to the same cluster: through a tunnel, an advertised address can lead to
    /// an unrelated server.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn discover_nodes(&mut self) -> Result<(), ClientError> {
        match self.request(&[b"INFO", b"server"]).await {
            Err(ClientError::Server(text)) if text.starts_with("NOPERM") => (),
            reply => self.identity = ClusterIdentity::from_info(&reply?),
        }

        let reply = match self.request(&[b"CLUSTER", b"NODES"]).await {
            // The command is disabled, so the given nodes have to do.
            Err(ClientError::Server(text)) if text.starts_with("NOPERM") => return Ok(()),
            reply => reply?,
        };
        let (Reply::Bulk(text) | Reply::Verbatim { text, .. }) = reply else {
            return Err(unexpected_reply());
        };
        for line in String::from_utf8_lossy(&text).lines() {
            let mut words = line.split(' ');
            self.cluster = words.next().and_then(|id| id.as_bytes().last_chunk().copied());
            let address = words.next().and_then(|word| word.split('@').next());
            let address = address.and_then(crate::cluster::address);
            self.nodes.extend(address.filter(|address| !self.nodes.contains(address)));
        }
        Ok(())
    }

    /// Returns the addresses of the known nodes.
    pub fn nodes(&self) -> &[SocketAddr] {
        &self.nodes
    }

    /// Connects to a node of this cluster.
    ///
    /// # Errors
    /// The same as for `Client::connect_secure`. Also `Refused` if the node belongs to another
    /// cluster.
    pub async fn connect(&self, address: SocketAddr) -> Result<Client, ClientError> {
        let mut client = Client::connect_secure(address, self.options, &self.security).await?;
        self.identity.check(&mut client).await?;
        let Some(cluster) = &self.cluster else { return Ok(client) };
        match client.ask_paced(&[b"CLUSTER", b"MYID"]).await? {
            Reply::Bulk(id) if id.ends_with(cluster) => Ok(client),
            _ => Err(another_cluster(&client)),
        }
    }

    /// Hands over the connection to a node that answers, so that the caller needs no second one.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn take_connection(&mut self) -> Result<Client, ClientError> {
        let asked = self.request(&[b"PING"]).await;
        self.client.take().ok_or_else(|| asked.err().unwrap_or_else(unexpected_reply))
    }

    /// Closes the connection. The next request tries the next node first.
    pub fn use_next_node(&mut self) {
        self.client = None;
        self.current = (self.current + 1) % self.nodes.len();
    }

    /// Closes the connection until the next request.
    pub fn disconnect(&mut self) {
        self.client = None;
    }

    /// Takes a snapshot of a shard. The snapshot reflects a point in time during this call.
    ///
    /// # Errors
    /// - `Server` if the cluster cannot provide the snapshot. The error gives the reason.
    /// - Any other variant if no node replied in time.
    pub async fn begin(&mut self, shard: u16) -> Result<SnapshotInfo, ClientError> {
        let number = shard.to_string();
        let reply = self.request(&[b"EVENKEEL", b"SNAPSHOT", b"BEGIN", number.as_bytes()]).await?;
        parse_snapshot_info(&reply)
            .filter(|snapshot| snapshot.shard == shard)
            .ok_or_else(unexpected_reply)
    }

    /// Like `begin`, for a shard of any Paxos keyspace.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn begin_in(
        &mut self,
        keyspace: &str,
        shard: u16,
    ) -> Result<SnapshotInfo, ClientError> {
        let number = shard.to_string();
        let reply = self.keyspace_command(&["SNAPSHOT", keyspace, &number]).await?;
        parse_snapshot_info(&reply)
            .filter(|snapshot| snapshot.shard == shard)
            .ok_or_else(unexpected_reply)
    }

    /// Takes snapshots of all shards of a keyspace at one instant. Ending the last one ends all.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn begin_all(&mut self, keyspace: &str) -> Result<Vec<SnapshotInfo>, ClientError> {
        self.begin_together(&[keyspace]).await
    }

    /// Like `begin_all`, for several keyspaces at the same instant. The snapshots are in their order.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn begin_together(
        &mut self,
        keyspaces: &[&str],
    ) -> Result<Vec<SnapshotInfo>, ClientError> {
        let reply = self.keyspace_command(&[&["SNAPSHOT"], keyspaces, &["ALL"]].concat()).await?;
        let Reply::Array(all) = reply else { return Err(unexpected_reply()) };
        all.iter().map(|it| parse_snapshot_info(it).ok_or_else(unexpected_reply)).collect()
    }

    /// Returns the keyspaces other than the built-in ones. The result is never `None`.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn keyspaces(&mut self) -> Result<Option<Vec<Keyspace>>, ClientError> {
        let all = self.list().await?;
        let created = all.iter().filter(|it| field(it, "built_in") != Some(&Reply::Integer(1)));
        let parsed: Option<Vec<Keyspace>> = created.map(parse_keyspace).collect();
        parsed.map(Some).ok_or_else(unexpected_reply)
    }

    /// Returns a backup's entries for the built-in keyspaces.
    ///
    /// # Errors
    /// The same as for `begin`.
    #[doc(hidden)]
    pub async fn altered_built_in(&mut self) -> Result<Vec<Keyspace>, ClientError> {
        Ok(self.list().await?.iter().filter_map(parse_altered).collect())
    }

    /// Returns whether the keyspace `default` has a default TTL.
    ///
    /// # Errors
    /// The same as for `begin`.
    #[doc(hidden)]
    pub async fn default_has_ttl(&mut self) -> Result<bool, ClientError> {
        let all = self.list().await?;
        Ok(all.iter().filter_map(parse_keyspace).any(|it| it.number == 0 && it.default_ttl_ms != 0))
    }

    async fn list(&mut self) -> Result<Vec<Reply>, ClientError> {
        match self.keyspace_command(&["LIST"]).await? {
            Reply::Array(all) => Ok(all),
            _ => Err(unexpected_reply()),
        }
    }

    /// Sends a subcommand of `EVENKEEL KEYSPACE`. It may be sent more than once, so a `CREATE` can
    /// fail because its own first attempt succeeded.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn keyspace_command(&mut self, words: &[&str]) -> Result<Reply, ClientError> {
        let words = ["EVENKEEL", "KEYSPACE"].iter().chain(words).map(|word| word.as_bytes());
        self.request(&words.collect::<Vec<_>>()).await
    }

    /// Fetches a part. The first part has index 0.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn next(&mut self, snapshot: &SnapshotInfo, index: u64) -> Result<Step, ClientError> {
        let index = index.to_string();
        let arguments: [&[u8]; 5] =
            [b"EVENKEEL", b"SNAPSHOT", b"NEXT", &snapshot.token, index.as_bytes()];
        match self.request(&arguments).await {
            Ok(Reply::Bulk(part)) => Ok(Step::Part(part)),
            Ok(Reply::Null) => Ok(Step::Done),
            Ok(_) => Err(unexpected_reply()),
            Err(ClientError::Server(text)) if ErrorKind::of(&text) == ErrorKind::SnapshotGone => {
                Ok(Step::Gone(RequestError::decode(text).detail().to_string()))
            }
            Err(error) => Err(error),
        }
    }

    /// Releases a snapshot on a best-effort basis. If the request is lost, the holder eventually
    /// releases it by itself.
    pub async fn end(&mut self, snapshot: &SnapshotInfo) {
        if let Some(client) = &mut self.client {
            let arguments: [&[u8]; 4] = [b"EVENKEEL", b"SNAPSHOT", b"END", &snapshot.token];
            if client.paced_pipeline(&[&arguments]).await.is_err() {
                self.client = None;
            }
        }
    }

    /// Sends a command. After a transient error, retries on the next node until the retry timeout.
    ///
    /// # Errors
    /// The same as for `begin`.
    pub async fn request(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        let deadline = clock::monotonic_us() + self.retry_timeout.as_micros() as u64;
        loop {
            let error = match self.request_once(arguments).await {
                Ok(Reply::Error(text)) => {
                    let error = ClientError::Server(text);
                    if !is_retryable(&error) {
                        return Err(error);
                    }
                    error
                }
                Ok(reply) => return Ok(reply),
                // Once a node has accepted the client, another node's refusal is a reason to move on.
                Err(error @ (ClientError::Tls { .. } | ClientError::Server(_)))
                    if self.cluster.is_none() && !is_retryable(&error) =>
                {
                    return Err(error);
                }
                Err(error) => error,
            };
            self.use_next_node();
            if deadline <= clock::monotonic_us() {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn request_once(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.connect(self.nodes[self.current]).await?,
        };
        let reply = client.paced_pipeline(&[arguments]).await?.remove(0);
        self.client = Some(client);
        Ok(reply)
    }
}

/// Returns true if the error is transient, so that a retry may succeed.
pub fn is_retryable(error: &ClientError) -> bool {
    match error {
        ClientError::Server(text) => {
            ErrorKind::of(text).is_transient() || Denial::of(text) == Some(Denial::RateLimited)
        }
        ClientError::Refused { .. }
        | ClientError::Disconnected { .. }
        | ClientError::TimedOut { .. } => true,
        ClientError::Protocol { .. } | ClientError::Tls { .. } => false,
    }
}

fn unexpected_reply() -> ClientError {
    ClientError::Server(
        "ERR unexpected reply: the server is not Evenkeel or runs an incompatible release"
            .to_string(),
    )
}

fn parse_snapshot_info(reply: &Reply) -> Option<SnapshotInfo> {
    let number = |name| match field(reply, name)? {
        Reply::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    let bulk = |name| match field(reply, name)? {
        Reply::Bulk(bulk) => Some(bulk.clone()),
        _ => None,
    };
    let cluster = bulk("cluster")?;
    Some(SnapshotInfo {
        token: bulk("token")?,
        shard: u16::try_from(number("shard")?).ok()?,
        position: number("position")?,
        taken_ms: number("taken_ms")?,
        cluster: u64::from_str_radix(std::str::from_utf8(&cluster).ok()?, 16).ok()?,
        epoch: number("epoch")?,
        shard_count: u32::try_from(number("shards")?).ok()?,
    })
}

fn parse_keyspace(reply: &Reply) -> Option<Keyspace> {
    let number = |name| match field(reply, name)? {
        Reply::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    let text = |name| match field(reply, name)? {
        Reply::Bulk(text) if text.len() <= 255 => String::from_utf8(text.to_vec()).ok(),
        Reply::Null => Some(String::new()),
        _ => None,
    };
    let keyspace = Keyspace {
        name: text("name")?,
        number: number("number")?.try_into().ok()?,
        has_keys: matches!(text("replication")?.as_str(), "paxos" | "raft" | "multi-master"),
        replication: text("replication")?,
        replicas: number("replicas")?.try_into().ok()?,
        shards: number("shards")?.try_into().ok()?,
        memory_bytes_max: if number("memory_auto") == Some(1) { 0 } else { number("memory_max")? },
        eviction: text("eviction")?,
        default_ttl_ms: number("default_ttl_ms")?,
        acks: text("acks")?,
        conflicts: text("conflicts").unwrap_or_default(),
        consistency: text("consistency").unwrap_or_default(),
    };
    let keyspace = keyspace
        .with_partitioner(&text("partitioner").unwrap_or_default())
        .with_split_size(number("split_size"))
        .with_options(
            number("ttl_jitter_percent").unwrap_or(0).try_into().ok()?,
            number("ordered") == Some(1),
        )
        .with_eviction(text("when_full").is_some_and(|setting| setting == "evict"))
        .with_leaders(&text("leaders").unwrap_or_default())
        .with_auto_shards(number("shards_auto") == Some(1));
    (keyspace.replication.len().max(keyspace.eviction.len()) <= 255).then_some(keyspace)
}

/// Returns a backup's entry for a built-in keyspace of the list, if it needs one.
fn parse_altered(reply: &Reply) -> Option<Keyspace> {
    let Reply::Array(words) = field(reply, "altered")? else { return None };
    let text = |word: &Reply| match word {
        Reply::Bulk(text) => String::from_utf8(text.to_vec()).ok(),
        _ => None,
    };
    let options =
        words.as_chunks().0.iter().filter_map(|[name, value]| Some((text(name)?, text(value)?)));
    let Keyspace { name, number, .. } = parse_keyspace(reply)?;
    Keyspace::built_in(&name, number, &Vec::from_iter(options))
        .filter(|it| it.eviction.len() <= 255)
}

/// Looks up a field of a map reply. RESP2 encodes a map as an array of alternating names and
/// values.
fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a Reply> {
    let is_named = |key: &Reply| matches!(key, Reply::Bulk(key) if key == name.as_bytes());
    match reply {
        Reply::Map(rows) => rows.iter().find(|(key, _)| is_named(key)).map(|(_, value)| value),
        Reply::Array(parts) => {
            parts.as_chunks().0.iter().find(|[key, _]| is_named(key)).map(|[_, value]| value)
        }
        _ => None,
    }
}
