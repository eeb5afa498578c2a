//! Errors that prevent a node from starting, or end it.

use evenkeel_engine::EngineError;

/// A startup error. Each variant calls for a different action by the operator. The disk is
/// unchanged unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The configuration is invalid.
    #[error("invalid configuration: {problem}")]
    Config {
        /// A description of the problem.
        problem: String,
    },

    /// The peer address is in use or does not belong to this machine.
    #[error("cannot listen for peers on {address}: is another node running there?")]
    Listen {
        /// The configured address.
        address: std::net::SocketAddr,
        /// The error from the operating system.
        source: std::io::Error,
    },

    /// The data directory belongs to another node or cluster. Check `node.dir`.
    #[error("the data directory belongs to {found}, but this node is {wanted}")]
    Identity {
        /// The owner of the directory.
        found: String,
        /// The configured node.
        wanted: String,
    },

    /// The log contains a record that this release cannot read. A newer release may have written
    /// it.
    #[error(
        "the log contains a record that this release cannot read, at byte {offset} of segment \
         {segment}"
    )]
    Foreign {
        /// The number of the segment that contains the record.
        segment: u32,
        /// The record's byte offset in the segment.
        offset: u32,
    },

    /// The storage engine failed to open. If its data is corrupt and the other nodes serve all
    /// shards, restart with an empty data directory. The node then joins as a new incarnation and
    /// copies the data from its peers. Otherwise keep the directory and export it.
    #[error("the data directory cannot be opened")]
    Engine(#[from] EngineError),

    /// The bootstrap record is corrupt, so the node cannot start even with `serve_with_holes`. If
    /// no other copy exists, keep the data directory: it still contains the values.
    #[error(
        "the record of the cluster's identity is corrupt, so the node cannot start even with \
         `storage.serve_with_holes`. Keep the data directory. If the other nodes serve all shards, \
         replace this node. Otherwise write its keys into a backup with `evenkeel export` and \
         restore that into a new cluster"
    )]
    MapLost,

    /// The disk tier of `cache` can be neither used nor invalidated. Remove its directory, which
    /// holds only cached data. The log's files in the parent directory have the same names and must
    /// stay.
    #[error(
        "the keyspace `cache` cannot use its disk tier: remove only the subdirectory `cache` of \
         the data directory"
    )]
    CacheDisk(#[source] EngineError),
}

/// The reason why a running node ends its process.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    /// A record that the node must write was refused, so its promises can no longer be kept.
    #[error("cannot append to the log: {0}")]
    Append(EngineError),

    /// A write or a flush failed.
    #[error("the disk failed: {0}")]
    Disk(EngineError),

    /// Keys that are not in memory cannot be read back. The next start repairs the shard.
    #[error(
        "the disk failed: {count} spilled keys of shard {shard} cannot be read from their records \
         or from the index pages"
    )]
    UnreadableKeys {
        /// The shard.
        shard: u32,
        /// The number of keys.
        count: usize,
    },

    /// Index pages that were intact at startup cannot be read again.
    #[error("the disk failed: the index of shard {shard} cannot be read")]
    UnreadableIndex {
        /// The shard.
        shard: u32,
    },

    /// The placement group committed a change that this release cannot apply. Continuing would leave
    /// this node with a different map than its peers.
    #[error("the placement map has a change that this release does not support: upgrade this node")]
    UnsupportedMapCommand,

    /// This node has created a cluster of its own, although it is a member of another with the same id.
    #[error(
        "`{member}` has `{name}` as a member of another cluster with this `cluster.id`, so one of the \
         two was created again on an empty data directory. To rejoin `{member}`, keep this node's \
         data directory under another name and start it again; `evenkeel export` reads the keys that \
         only that directory has. To keep this cluster instead, stop the members of the other"
    )]
    SecondCluster {
        /// The node's name.
        name: String,
        /// The member of the other cluster that has dialled it.
        member: String,
    },

    /// The placement map no longer has this node. A restart does not help.
    #[error(
        "node `{name}` was removed from the cluster (placement map of epoch {epoch}); to rejoin, \
         keep its data directory under another name and run `evenkeel cluster join {name}`"
    )]
    Removed {
        /// The node's name.
        name: String,
        /// The epoch of the map.
        epoch: u64,
    },
}
