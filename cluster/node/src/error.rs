//! Errors that prevent a node from starting.

use evenkeel_engine::EngineError;

/// A startup error. Each variant calls for a different action by the operator. The disk is
/// unchanged unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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

    /// The storage engine failed to open. If its data is corrupt and the cluster has other
    /// replicas, empty the data directory and restart. The node then joins as a new incarnation and
    /// copies the data from its peers.
    #[error("the data directory cannot be opened")]
    Engine(#[from] EngineError),

    /// The bootstrap record is corrupt, so the node cannot start even with `serve_with_holes`. If
    /// no other copy exists, keep the data directory: it still contains the values.
    #[error(
        "the record of the cluster's identity is corrupt, so the node cannot start even with \
         `serve_with_holes`: restore the data directory from a copy, or replace the node"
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
