//! The types that the gateway exchanges with a node: replies, cluster topology, admin commands and
//! their results.

use std::future::Future;
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use evenkeel_wire::reply::Reply;

pub use self::backup::is_initial_shared;
pub use self::items::{ItemCommand, ItemCondition, ItemReply};
pub use self::keyspaces::*;
pub use self::liveness::Liveness;
pub use self::multi_master::{
    Conflicts, Consistency, MultiMasterStatus, RepairReport, VersionedCommand, VersionedExpiry,
};
pub use self::rebalancer::{
    ClientLoad, RebalancerChange, RebalancerState, RebalancerStatus, Rebalancing,
};
pub use self::transactions::TransactionStatus;
pub use crate::diagnostics::conditions::{Condition, ConditionKind, ReportedCondition};
pub use crate::diagnostics::counters::LeaseCounters;
pub use crate::diagnostics::latency::LatencyHistogram;
pub use crate::diagnostics::status::{
    KeySpillStatus, KeyspaceStatus, MemoryUsage, NodeMetrics, NodeStatus, PeerSummary, ScrubStatus,
    SummarySource, WarmStart,
};
pub use crate::request::client_state::ClientState;
pub use crate::request::pipeline::PipelineOrder;
pub use crate::request::slice::Ticket;
pub use evenkeel_core::placement::domains::Colocation;
pub use evenkeel_core::placement::servers;
pub use evenkeel_core::placement::slots;
pub use evenkeel_engine::limits::VALUE_SIZE_MAX;
pub use evenkeel_engine::store::EvictionPolicy;

mod backup;
mod items;
mod keyspaces;
mod liveness;
mod multi_master;
mod rebalancer;
mod transactions;

/// The keyspace of `SELECT 0`: replicated, linearizable and durable.
pub const KEYSPACE_DEFAULT: u8 = 0;

/// The keyspace of `SELECT 1`: local to this node, not replicated and not durable.
pub const KEYSPACE_CACHE: u8 = 1;

/// The names of the built-in keyspaces, indexed by keyspace number.
pub const KEYSPACE_NAMES: [&str; 2] = ["default", "cache"];

/// A future that yields a reply. It borrows nothing. Dropping it discards the reply but does not
/// cancel the request.
pub type PendingReply = Pin<Box<dyn Future<Output = Reply>>>;

/// The state of a request after it was started.
pub enum Execution {
    /// The request has completed.
    Done(Reply),
    /// The request is in flight. Later commands of the same connection may start meanwhile.
    Pending(PendingReply),
}

impl Execution {
    /// Waits for the reply.
    pub async fn reply(self) -> Reply {
        match self {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        }
    }
}

/// Like `Execution`, for a caller that can do without a future for each command.
pub enum Started {
    Done(Reply),
    Pending(PendingReply),
    Sliced(Ticket),
}

impl From<Execution> for Started {
    #[inline]
    fn from(execution: Execution) -> Started {
        match execution {
            Execution::Done(reply) => Started::Done(reply),
            Execution::Pending(reply) => Started::Pending(reply),
        }
    }
}

impl From<Started> for Execution {
    #[inline]
    fn from(started: Started) -> Execution {
        match started {
            Started::Done(reply) => Execution::Done(reply),
            Started::Pending(reply) => Execution::Pending(reply),
            Started::Sliced(ticket) => Execution::Pending(Box::pin(ticket)),
        }
    }
}

/// A prefetch hint for a key that a command is about to access. See `Node::warm`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Hint {
    pub(crate) keyspace: u8,
    pub(crate) hint: evenkeel_engine::store::Hint,
}

/// A key and its version at the time of `WATCH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watched {
    /// The keyspace number.
    pub keyspace: u8,
    /// The key.
    pub key: Bytes,
    /// The key's version. For an absent key, a marker derived from the last deletion in its hash
    /// slot, so that a key that was created and deleted again counts as changed.
    pub version: u64,
}

/// The cluster's members and shards, as known to this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// The placement map's epoch.
    pub epoch: u64,
    /// Changes whenever any other field does, including the leaders. Use it to invalidate cached
    /// replies.
    pub generation: u64,
    /// This node's index in `members`.
    pub me: usize,
    /// The cluster's members, sorted by replica id.
    pub members: Vec<TopologyMember>,
    /// The shards, indexed by shard number.
    pub shards: Vec<TopologyShard>,
    /// Whether clients are redirected to the leaders (`cluster_enabled`).
    pub redirect: bool,
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyMember {
    /// The node name.
    pub name: String,
    /// The node id: 40 hexadecimal digits, as Redis Cluster clients expect.
    pub id: String,
    /// The address for client connections.
    pub client_address: SocketAddr,
    /// The address for peer connections.
    pub peer_address: SocketAddr,
    /// Whether this node has recently received a message from the member. Always true for the node
    /// itself.
    pub connected: bool,
}

/// The hash slots and replicas of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyShard {
    /// The hash slots that the shard owns.
    pub slots: Range<u16>,
    /// The leader's index in `members`, if the leader is known.
    pub leader: Option<usize>,
    /// The voters' indexes in `members`.
    pub voters: Vec<usize>,
}

/// An admin command. Nodes are identified by name, shards by number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Lists the voters, leader and learner of each shard.
    Shards,
    /// Transfers the leadership of a shard. Completes when the new leader is in place.
    Transfer {
        /// The shard number.
        shard: u16,
        /// The new leader; `None` lets the current leader pick the best voter.
        to: Option<String>,
    },
    /// Sets the voters of a shard. Completes when the new map is committed; the voters then change
    /// one at a time.
    Move {
        /// The shard number.
        shard: u16,
        /// The complete new set of voters.
        voters: Vec<String>,
    },
    /// Moves all replicas and leaderships off a node.
    Drain {
        /// The node name.
        node: String,
    },
    /// Spreads replicas evenly over the nodes. If they are already balanced, spreads leaders.
    Balance {
        /// Nodes to exclude.
        without: Vec<String>,
    },
    /// Adds a pending member. Completes when the new map is committed; the node joins once it is
    /// started.
    Join {
        /// The node name.
        node: String,
    },
    /// Permanently removes a node that has no replicas. Completes when the new map is committed.
    Remove {
        /// The node name.
        node: String,
    },
    /// Lists the members and pending members.
    Nodes,
    /// Reports the scrub progress and results of the node that receives the command.
    Scrub {
        /// Whether to start a pass.
        begin: bool,
    },
    /// Takes a snapshot of a shard, which the client then fetches in parts.
    SnapshotBegin {
        /// The shard number.
        shard: u16,
    },
    /// Fetches one part of a snapshot.
    SnapshotNext {
        /// The token from `SnapshotBegun`.
        token: String,
        /// The part number, starting at 0.
        index: u64,
    },
    /// Releases a snapshot.
    SnapshotEnd {
        /// The token from `SnapshotBegun`.
        token: String,
    },
}

/// The result of an `Operation`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operated {
    /// The command has completed.
    Done,
    /// A change of voters is committed and is being carried out.
    Decided(Decided),
    /// The result of `Operation::Shards`, sorted by shard number.
    Shards(Vec<ShardState>),
    /// The change is in the placement map as of this epoch.
    Epoch(u64),
    /// The result of `Operation::Nodes`, sorted by name.
    Nodes(Vec<NodeState>),
    /// The result of `Operation::Scrub`.
    Scrub(ScrubStatus),
    /// The result of `Operation::SnapshotBegin`.
    Begun(SnapshotBegun),
    /// The result of `Operation::SnapshotNext`, in the format of `evenkeel_wire::backup`. `None`
    /// follows the last part.
    Part(Option<Bytes>),
}

/// A member or pending member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState {
    /// The node name.
    pub name: String,
    /// The replica id and addresses; `None` for a pending member.
    pub place: Option<NodePlace>,
    /// Whether the reporting node has recently received a message from this member.
    pub is_connected: bool,
    /// Number of shards, of all Paxos keyspaces, for which the placement map lists this node as a
    /// voter.
    pub votes: usize,
}

/// A member's replica id and addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodePlace {
    /// The replica id. A node that restarts with an empty data directory gets a new one.
    pub replica: u64,
    /// The address for peer connections.
    pub peer_address: SocketAddr,
    /// The address for client connections.
    pub client_address: SocketAddr,
}

/// A snapshot of a shard that is ready to be fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotBegun {
    /// Identifies the snapshot. Every node of the cluster accepts it.
    pub token: String,
    /// The shard number.
    pub shard: u16,
    /// The log index at which the snapshot was taken.
    pub position: u64,
    /// When the snapshot was taken, in Unix milliseconds. It omits keys that had expired by then.
    pub taken_ms: u64,
    /// The cluster id.
    pub cluster: u64,
    /// The epoch of the placement map.
    pub epoch: u64,
    /// Number of shards in the cluster.
    pub shard_count: u32,
}

/// A committed change of voters.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decided {
    /// The epoch of the first placement map that contains the change.
    pub epoch: u64,
    /// The affected shards, each with its new voters.
    pub shards: Vec<(u16, Vec<String>)>,
    /// Number of replicas that must be created.
    pub votes_moved: usize,
    /// A lower bound on the number of replicas that any plan must create.
    pub lower_bound: usize,
    /// Shards that should change but cannot, because no available node lacks a replica of them.
    pub stuck: Vec<u16>,
}

/// The state of one shard, as reported by its leader.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShardState {
    /// The shard number.
    pub shard: u16,
    /// The leader, if one answered. Otherwise `voters`, `learner` and `lag_max` are empty.
    pub leader: Option<String>,
    /// The voters according to the placement map.
    pub voters_wanted: Vec<String>,
    /// The current voters.
    pub voters: Vec<String>,
    /// The replica that is catching up in order to become a voter.
    pub learner: Option<String>,
    /// Number of entries that the slowest follower lacks.
    pub lag_max: u64,
}

impl ShardState {
    /// Returns whether the shard has a leader and its voters match the placement map.
    pub fn is_settled(&self) -> bool {
        self.leader.is_some() && self.voters == self.voters_wanted
    }
}
