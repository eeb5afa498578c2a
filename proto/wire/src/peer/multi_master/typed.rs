//! The requests on counters and collections, and batches.

use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message as _;

use super::{Request, Response};

#[derive(Clone, PartialEq, prost::Message)]
pub struct TypedRequest {
    /// It has no operation of its own.
    #[prost(message, required, tag = "1")]
    pub request: Request,
    #[prost(oneof = "TypedOperation", tags = "2, 3, 4")]
    pub operation: Option<TypedOperation>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum TypedOperation {
    /// Return the versions of this key with all elements.
    #[prost(bytes, tag = "2")]
    ReadWhole(Bytes),
    /// Return `Evaluated`.
    #[prost(message, tag = "3")]
    Evaluate(Evaluate),
    /// Serve each request, and return their versions as `Response::sets`. Fail if any of them fails.
    #[prost(message, tag = "4")]
    Batch(Batch),
}

/// Reads or merges of several keys.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    #[prost(message, repeated, tag = "1")]
    pub requests: Vec<Request>,
}

/// Commands on one key, which take effect together.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Evaluate {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The version sets of other replicas, to merge first.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub seen: Vec<Bytes>,
    #[prost(message, repeated, tag = "3")]
    pub commands: Vec<Command>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub arguments: Vec<Bytes>,
}

/// The result of `Evaluate`. It is sent as `Response::versions`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Evaluated {
    /// Nothing was done, because the replica lacks a write of an abridged set in `Evaluate::seen`.
    #[prost(bool, tag = "1")]
    pub is_behind: bool,
    /// In RESP3.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub replies: Vec<Bytes>,
    /// The number of reads that have found the key.
    #[prost(uint32, tag = "3")]
    pub hit_count: u32,
    #[prost(bool, tag = "4")]
    pub is_changed: bool,
    /// The digest of the key afterwards.
    #[prost(fixed64, tag = "5")]
    pub digest: u64,
    /// What the other replicas should merge. It is empty if nothing has changed and nothing was to be merged.
    #[prost(bytes = "bytes", tag = "6")]
    pub versions: Bytes,
    #[prost(bool, tag = "7")]
    pub is_delta: bool,
}

impl Evaluated {
    pub fn into_response(self) -> Response {
        Response { versions: self.encode_to_vec().into(), ..Response::default() }
    }

    pub fn from_response(response: Response) -> Option<Evaluated> {
        Evaluated::decode(response.versions).ok()
    }
}
