//! The configuration of a node and its cluster. `Node::start` validates it.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

pub use evenkeel_core::placement::catalog::NodeProfile;
use evenkeel_core::placement::catalog::WhenFull;
use evenkeel_engine::store::{Eviction, EvictionPolicy};
use evenkeel_runtime::net::{TcpListener, TcpStream};

pub use self::endpoint::Endpoint;
pub(crate) use self::endpoint::Lookup;
pub use self::peer_security::{PeerSecurity, PeerTls};

mod endpoint;
mod peer_security;

/// Default number of shards.
pub const SHARD_COUNT_DEFAULT: u32 = 64;

/// An empty file in a data directory that `evenkeel-db` has created. With it, the default is one shard.
pub const ONE_SHARD_FILE: &str = "ONE_SHARD";

/// Maximum number of shards. Each shard owns at least one hash slot.
pub const SHARD_COUNT_MAX: u32 = 4096;

/// Maximum number of nodes in a cluster. Each shard has replicas on up to three of them.
pub const NODE_COUNT_MAX: usize = 128;

/// Default for `NodeConfig::history_max`, which takes 24 MiB.
pub const HISTORY_MAX: usize = 2 << 20;

/// Default for `NodeConfig::retained_max`.
pub const RETAINED_MAX: u64 = 1_024;

/// The startup configuration of one node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// This node's name, which must be in `cluster.members`.
    pub name: String,
    /// The cluster configuration, which is the same on every node.
    pub cluster: ClusterConfig,
    /// The listen address for peer connections.
    pub listen_peer: SocketAddr,
    /// The listen address for client connections. If this node's host name resolves to several
    /// addresses, the node advertises one that matches this one.
    pub listen_client: SocketAddr,
    /// How to handle a key whose shard another node leads.
    pub mode: ClusterMode,
    /// Memory for the `default` keyspace's values and index, in bytes.
    pub default_memory_bytes: u64,
    /// The policy that evicts values of `default` from memory.
    pub default_eviction: Eviction,
    /// Maximum percentage by which TTLs in `default` are shortened.
    pub default_ttl_jitter_percent: u8,
    /// Whether `default` has an ordered index, which `KEYRANGE` needs.
    pub default_ordered: bool,
    /// Memory for the `cache` keyspace, in bytes.
    pub cache_memory_bytes: u64,
    /// The eviction policy of `cache`.
    pub cache_eviction: Eviction,
    /// Maximum percentage by which TTLs in `cache` are shortened.
    pub cache_ttl_jitter_percent: u8,
    /// Whether `cache` has an ordered index.
    pub cache_ordered: bool,
    /// Heartbeat, election and lease timing of the consensus groups.
    pub timing: evenkeel_core::paxos::timing::Timing,
    /// Options of the storage engine.
    pub engine: evenkeel_engine::Options,
    /// The period and target duration of a scrub pass. If zero, passes run only on request.
    pub scrub_interval: Duration,
    /// How long a request may take before the client gets an error with an unknown outcome.
    pub request_timeout: Duration,
    /// Maximum staleness of a replica read. If zero, replica reads are linearizable.
    pub replica_staleness_max: Duration,
    /// Number of entries, over all shards, whose disk locations are cached, at 12 bytes each. A
    /// follower that lacks older entries needs a snapshot.
    pub history_max: usize,
    /// Maximum number of applied entries per shard that stay in memory for slightly lagging
    /// followers.
    pub retained_max: u64,
}

/// The optional parts of a node, for `Node::start_with_options`.
#[derive(Default)]
pub struct StartOptions {
    /// The disk tier of the `cache` keyspace.
    pub cache_disk: Option<CacheDisk>,
    /// TLS and the address filter for connections between nodes.
    pub peer_security: PeerSecurity,
    /// The node's zone, host and weight, which it publishes in the placement map.
    pub profile: NodeProfile,
    /// Peer addresses of any members. With these, an empty node joins their cluster, and never
    /// bootstraps one.
    pub join: Vec<Endpoint>,
    /// The peer addresses of the nodes that are not initial members. With an empty disk, this node
    /// creates a cluster only if they too answer that they have never seen it.
    pub added_nodes: Vec<Endpoint>,
    /// How long the node listens before it creates a cluster. Meanwhile, members that its configuration does not list
    /// can tell it that it belongs to their cluster.
    pub listening_time: Duration,
    /// On a disk without data, the start fails with `EngineError::Empty` instead of bootstrapping.
    pub needs_data: bool,
    /// The node takes no part in rebalancing. Set it on all nodes of a test that places shards itself.
    pub without_rebalancer: bool,
    /// The order that this node keeps between the pipelined reads and writes of a connection.
    pub pipeline_ordering: PipelineOrdering,
    /// The default TTLs of `default` and `cache` in milliseconds, or 0 for none.
    pub default_ttls_ms: [u64; 2],
    /// The memory of all keyspaces together, in bytes. With it, a budget of 0 in `NodeConfig` means none.
    pub memory_pool_bytes: Option<u64>,
    /// With it, the keyspaces get less than `memory_pool_bytes` while the process would exceed its limit.
    pub process_memory: Option<Box<dyn ProcessMemory>>,
    /// Replaces `NodeConfig::cache_eviction`, which cannot name a policy that spares keys.
    pub cache_policy: Option<EvictionPolicy>,
    /// Likewise, replaces `NodeConfig::default_eviction`.
    pub default_policy: Option<EvictionPolicy>,
    /// What `default` does when it is full.
    pub default_when_full: WhenFull,
    /// Without it, the in-memory keyspaces start empty.
    pub warm_restart: Option<WarmRestartOptions>,
    /// The node opens no socket. It does not start if its cluster has other members, or if its log is corrupt.
    pub is_alone: bool,
    /// The configured number of members of this node's server. 0 means 1.
    pub member_count: u8,
    /// Without it, the node reaches the other members of its server as it reaches any peer.
    pub siblings: Option<Siblings>,
}

/// How a node works with the other members in its process.
pub struct Siblings {
    /// Has their connections to this node. These need no TLS and pass the firewall.
    pub listener: TcpListener,
    pub connect: SiblingConnector,
    /// The node polls it once it has loaded its keys, and answers no peer until it completes. Otherwise it could take
    /// over the cache shards of a sibling that is still loading them.
    pub all_loaded: Pin<Box<dyn Future<Output = ()>>>,
}

/// Connects to a sibling. Returns `None` if the name is that of another server. An empty name stands for any node at
/// the address.
pub type SiblingConnector = Rc<dyn Fn(&str, Option<SocketAddr>) -> Option<io::Result<TcpStream>>>;

/// What the stores of a node have and need, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct PoolUsage {
    pub stored_bytes: u64,
    /// The part of that which they can give up.
    pub evictable_bytes: u64,
    /// What large work is waiting for, or has reserved.
    pub claimed_bytes: u64,
}

/// A node's part of a pool that it shares with its siblings.
#[derive(Debug, Clone, Copy)]
pub struct PoolShare {
    /// The most that its stores may have now.
    pub allowed_bytes: u64,
    /// The sum over all members.
    pub total: PoolUsage,
}

/// The memory of the process in which a node runs.
pub trait ProcessMemory {
    /// Returns the most bytes that the process should have. It is below the real limit by what can arrive between
    /// two measurements.
    fn target_bytes(&self) -> u64;

    /// Returns the size up to which large work may grow the process. Between the target and this, it need not wait
    /// for eviction.
    fn ceiling_bytes(&self) -> u64 {
        self.target_bytes()
    }

    /// Returns the bytes that the kernel charges to the process and cannot reclaim. A simulated process derives them
    /// from `stored_bytes`, which the node's stores have.
    fn charged_bytes(&self, stored_bytes: u64) -> u64;

    /// Returns the allocator's unused memory to the kernel.
    fn release_unused(&self);

    /// Tells the process by how much it is below its target.
    fn adapt_to(&self, spare_bytes: u64) {
        let _unused = spare_bytes;
    }

    /// Tells the siblings what this node uses of their pool of `pool_bytes`, in a process of `charged_bytes`. Returns
    /// `None` if the node has none.
    fn share(&self, usage: PoolUsage, pool_bytes: u64, charged_bytes: u64) -> Option<PoolShare> {
        let _unused = (usage, pool_bytes, charged_bytes);
        None
    }
}

/// How a node keeps its in-memory keyspaces through a planned restart.
pub struct WarmRestartOptions {
    pub file: Box<dyn SaveFile>,
    /// If false, the node saves and loads only `cache`, and that only if it has a disk tier.
    pub is_enabled: bool,
    /// Saving ends this long after the shutdown has begun.
    pub shutdown_timeout: Duration,
}

/// The place of a node's save file. Calls may block, because the node serves no request meanwhile.
pub trait SaveFile {
    /// Returns the file's content and its `Stamp::file_id`, or `None` if there is no file.
    fn open(&self) -> io::Result<Option<(Box<dyn Read>, u64)>>;

    /// Creates an empty file, and returns it with its `Stamp::file_id`. `flush` makes it durable.
    fn create(&self) -> io::Result<(Box<dyn Write>, u64)>;

    /// Removes the file, if there is one.
    fn remove(&self) -> io::Result<()>;
}

/// Which pipelined reads and writes of a connection wait for each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PipelineOrdering {
    /// A read waits for all earlier writes, and a write for all earlier reads.
    #[default]
    Connection,
    /// Only commands on the same key wait for each other.
    Key,
}

/// The disk tier of the `cache` keyspace.
pub struct CacheDisk {
    /// The tier's disk, which has its own directory.
    pub disk: Box<dyn evenkeel_engine::disk::Disk>,
    /// The tier's size and rate limits, identity and encryption.
    pub options: evenkeel_engine::flash::Options,
}

/// The static configuration of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// The cluster id. Peers with a different id are rejected.
    pub id: u64,
    /// The configured members.
    pub members: Vec<Member>,
    /// Number of shards. It cannot change after bootstrap.
    pub shard_count: u32,
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node name.
    pub name: String,
    /// The address for peer connections.
    pub peer: Endpoint,
    /// The address for client connections.
    pub client: Endpoint,
}

/// How a node handles a key whose shard another node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterMode {
    /// Forward the request to the leader, so that a standalone client works with any node.
    Proxy,
    /// Reply with `MOVED`, which a cluster client follows.
    Redirect,
}

impl ClusterConfig {
    /// Returns the member with this name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }
}
