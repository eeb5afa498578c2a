//! What a node tells its peers about its clients' requests.

use alloc::string::String;
use alloc::vec::Vec;

/// A command for the clients of `MONITOR`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MonitoredCommand {
    /// When it began, in Unix microseconds.
    #[prost(uint64, tag = "1")]
    pub time_us: u64,
    /// The keyspace's number.
    #[prost(uint32, tag = "2")]
    pub keyspace: u32,
    /// The client's address.
    #[prost(string, tag = "3")]
    pub client: String,
    /// The quoted arguments, in printable ASCII.
    #[prost(string, tag = "4")]
    pub words: String,
}

/// Asks for the keys that the receiver's clients use most.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct HotKeyQuery {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The number of the only keyspace of interest.
    #[prost(uint32, optional, tag = "2")]
    pub keyspace: Option<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct HotKeyReply {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<HotKey>,
}

/// A key with the estimated numbers of its recent uses.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HotKey {
    /// The keyspace's id times 256, plus its number. A built-in keyspace has the id 0.
    #[prost(uint32, tag = "1")]
    pub keyspace: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub reads: u64,
    #[prost(uint64, tag = "4")]
    pub writes: u64,
}
