//! A full replica's request to the leader of a shard. See `eviction`.

use bytes::Bytes;

/// The leader deletes those victims that are unchanged and not in use. The reply is a log index, at which those
/// deletions are applied.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct EvictionRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) victims: Vec<Victim>,
    /// Keys that were read recently are deleted too.
    #[prost(bool, tag = "2")]
    pub(crate) takes_recent: bool,
    /// Writes outrun eviction on the replica, so the leader delays puts.
    #[prost(bool, tag = "3")]
    pub(crate) pauses_puts: bool,
    /// The replica is out of space, and cannot follow until its average shard has at most this many bytes.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) shard_bytes_max: Option<u64>,
    /// The mean time since the victims were written, in milliseconds.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) age_ms: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Victim {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
}
