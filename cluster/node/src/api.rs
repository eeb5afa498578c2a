//! What the door sees of a node: requests in, replies out, and what there is to tell about the cluster.

use std::future::Future;
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use evenkeel_wire::reply::Reply;

pub use crate::compat::api::*;
pub use crate::diagnostics::status::{KeySpillStatus, KeyspaceStatus, NodeStatus, ScrubStatus};
pub use crate::pipeline::PipelineOrder;
pub use evenkeel_core::placement::slots;

/// The keyspace that `SELECT 0` means: replicated, strong, durable.
pub const KEYSPACE_DEFAULT: u8 = 0;

/// The keyspace that `SELECT 1` means: in this node's memory, not replicated, not durable.
pub const KEYSPACE_CACHE: u8 = 1;

/// The names of the keyspaces, by number.
pub const KEYSPACE_NAMES: [&str; 2] = ["default", "cache"];

/// A reply that is not there yet. It borrows nothing and may be dropped: the request goes on, and only
/// its reply is lost.
pub type PendingReply = Pin<Box<dyn Future<Output = Reply>>>;

/// What became of a request so far.
pub enum Execution {
    /// Answered.
    Done(Reply),
    /// Under way; later commands of the same connection may start meanwhile.
    Pending(PendingReply),
}

/// A key that commands are about to name: see `Node::warm`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Hint {
    pub(crate) keyspace: u8,
    pub(crate) hint: evenkeel_engine::store::Hint,
}

/// A key as `WATCH` saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watched {
    /// The keyspace's number.
    pub keyspace: u8,
    /// The key.
    pub key: Bytes,
    /// Its version then; of an absent key, since when at the earliest.
    pub version: u64,
}

/// Who serves what, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// The placement map's epoch.
    pub epoch: u64,
    /// Grows whenever anything in here changes, leaders included: a key for cached replies.
    pub generation: u64,
    /// This node's place in `members`.
    pub me: usize,
    /// The cluster's members, by name.
    pub members: Vec<TopologyMember>,
    /// The shards, by number.
    pub shards: Vec<TopologyShard>,
    /// Whether clients should follow the leaders themselves (`cluster_enabled`).
    pub redirect: bool,
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyMember {
    /// Its name.
    pub name: String,
    /// Forty hexadecimal digits, as cluster clients expect.
    pub id: String,
    /// Where clients reach it.
    pub client_address: SocketAddr,
    /// Where peers reach it.
    pub peer_address: SocketAddr,
    /// Whether this node has heard from it lately; always true of itself.
    pub connected: bool,
}

/// One shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyShard {
    /// The hash slots it owns.
    pub slots: Range<u16>,
    /// Its leader's place in `members`, if known.
    pub leader: Option<usize>,
    /// Its voters' places in `members`.
    pub voters: Vec<usize>,
}

/// What an operator may ask for. Nodes go by their names, shards by their numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Who votes on each shard, who leads it, and who is on the way.
    Shards,
    /// Another leader for a shard: this node, or the best one. Done when it leads.
    Transfer {
        /// Which shard.
        shard: u16,
        /// Whom; `None` for whoever is best.
        to: Option<String>,
    },
    /// These voters for a shard. Done when it is decided; then they change one by one.
    Move {
        /// Which shard.
        shard: u16,
        /// All of them.
        voters: Vec<String>,
    },
    /// Every vote of a node goes to another one, and so does its leadership.
    Drain {
        /// Which node.
        node: String,
    },
    /// Votes spread evenly; if they are, leaders.
    Balance {
        /// Over all nodes but these.
        without: Vec<String>,
    },
    /// A node of this name may join. Done when that is decided; it joins when it is started.
    Join {
        /// Its name.
        node: String,
    },
    /// A node without votes goes for good. Done when it is decided.
    Remove {
        /// Which node.
        node: String,
    },
    /// Who is in the cluster, and who is expected.
    Nodes,
    /// How far the node that is asked has read its disk, and what it found.
    Scrub {
        /// A pass is to begin.
        begin: bool,
    },
    /// Take a snapshot of a shard, for a client to fetch in parts.
    SnapshotBegin {
        /// Which shard.
        shard: u16,
    },
    /// One part of it.
    SnapshotNext {
        /// From `SnapshotBegun`.
        token: String,
        /// Parts count from 0.
        index: u64,
    },
    /// It is not wanted any more.
    SnapshotEnd {
        /// From `SnapshotBegun`.
        token: String,
    },
}

/// What came of an `Operation`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operated {
    /// It is done.
    Done,
    /// It is decided, and under way.
    Decided(Decided),
    /// The answer to `Operation::Shards`, by number.
    Shards(Vec<ShardState>),
    /// It is decided, by the map of this epoch.
    Epoch(u64),
    /// The answer to `Operation::Nodes`, by name.
    Nodes(Vec<NodeState>),
    /// The answer to `Operation::Scrub`.
    Scrub(ScrubStatus),
    /// The answer to `Operation::SnapshotBegin`.
    Begun(SnapshotBegun),
    /// The answer to `Operation::SnapshotNext`, as `evenkeel_wire::backup` has it; `None`: that was all.
    Part(Option<Bytes>),
}

/// A node of the cluster, or the name of one that is expected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState {
    /// Its name.
    pub name: String,
    /// Who and where it is; `None` while it is expected.
    pub place: Option<NodePlace>,
    /// Whether the node that was asked has heard from it lately.
    pub is_connected: bool,
    /// On how many shards it should vote.
    pub votes: usize,
}

/// Who a node is, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodePlace {
    /// Its identity; another one after it has lost its disk.
    pub replica: u64,
    /// Where its peers reach it.
    pub peer_address: SocketAddr,
    /// Where clients reach it.
    pub client_address: SocketAddr,
}

/// A snapshot of a shard that can be fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotBegun {
    /// Names it, to any node of the cluster.
    pub token: String,
    /// Which shard.
    pub shard: u16,
    /// The slot of the shard's log that it is as of.
    pub position: u64,
    /// What had expired by then is not in it: Unix milliseconds.
    pub taken_ms: u64,
    /// The cluster's number.
    pub cluster: u64,
    /// The epoch of the placement map.
    pub epoch: u64,
    /// How many shards there are.
    pub shard_count: u32,
}

/// A change of voters that was decided.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decided {
    /// The map's epoch from which on it holds.
    pub epoch: u64,
    /// The shards that change, each with its voters to be.
    pub shards: Vec<(u16, Vec<String>)>,
    /// Copies of shards that have to be made.
    pub votes_moved: usize,
    /// Fewer than this cannot be enough.
    pub lower_bound: usize,
    /// Shards that should change and cannot: no node without a vote is there to take one.
    pub stuck: Vec<u16>,
}

/// One shard, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShardState {
    /// Its number.
    pub shard: u16,
    /// Its leader, if one answered. Without one, `voters`, `learner` and `lag_max` are empty.
    pub leader: Option<String>,
    /// Who should vote.
    pub voters_wanted: Vec<String>,
    /// Who votes.
    pub voters: Vec<String>,
    /// Who is about to, and catches up.
    pub learner: Option<String>,
    /// How many slots the one that is furthest behind lacks.
    pub lag_max: u64,
}

impl ShardState {
    /// Whether those vote who should, under a leader.
    pub fn is_settled(&self) -> bool {
        self.leader.is_some() && self.voters == self.voters_wanted
    }
}
