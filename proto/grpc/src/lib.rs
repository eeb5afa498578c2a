//! The gRPC interface of Evenkeel: the code generated from the `.proto` files, and a client channel
//! that works with the runtime in production and in the simulator.
//!
//! ```no_run
//! use evenkeel_grpc::Channel;
//! use evenkeel_grpc::v1::{GetRequest, kv_client::KvClient};
//!
//! # async fn example(stream: evenkeel_runtime::net::TcpStream) -> Result<(), Box<dyn std::error::Error>> {
//! let mut client = KvClient::new(Channel::handshake(stream, "localhost:8001").await?);
//! let response = client.get(GetRequest { key: "greeting".into(), ..Default::default() }).await?;
//! assert_eq!(response.into_inner().item, None);
//! # Ok(())
//! # }
//! ```

use bytes::Bytes;
use prost::{DecodeError, Message};

pub use self::channel::Channel;

mod channel;

/// The package `evenkeel.v1`.
#[allow(unused_qualifications, clippy::too_many_lines, reason = "generated code")]
#[allow(clippy::allow_attributes_without_reason, reason = "generated code")]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/evenkeel.v1.rs"));
}

/// The `.proto` files as an encoded `FileDescriptorSet`, with their comments.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The trailer that names the cause of an error.
pub const CODE_TRAILER: &str = "evenkeel-code";

/// The trailer that says whether a failed write took effect: `not_applied`, `unknown` or `applied`.
pub const OUTCOME_TRAILER: &str = "evenkeel-outcome";

/// A `BatchRequest` whose operations are skipped. A `Vec<()>` takes no memory.
#[derive(Message)]
struct BatchOutline {
    #[prost(message, repeated, tag = "2")]
    operations: Vec<()>,
}

impl v1::BatchRequest {
    /// Counts the operations of an encoded request without allocating. An operation can take two
    /// bytes on the wire and over a hundred in memory, so a server counts before it decodes.
    pub fn count_operations(encoded: Bytes) -> Result<usize, DecodeError> {
        Ok(BatchOutline::decode(encoded)?.operations.len())
    }
}

/// Like `BatchOutline`, for a `TxnRequest`.
#[derive(Message)]
struct TxnOutline {
    #[prost(message, repeated, tag = "2")]
    operations: Vec<()>,
    #[prost(message, repeated, tag = "3")]
    checks: Vec<()>,
}

impl v1::TxnRequest {
    /// Like `BatchRequest::count_operations`. The checks count too.
    pub fn count_operations(encoded: Bytes) -> Result<usize, DecodeError> {
        TxnOutline::decode(encoded).map(|it| it.operations.len() + it.checks.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operations_of_an_encoded_batch_are_counted() {
        let get = v1::GetRequest { key: "key".into(), ..Default::default() };
        let get = v1::Operation { request: Some(v1::operation::Request::Get(get)) };
        let operations = vec![get.clone(), v1::Operation::default(), get];
        let batch = v1::BatchRequest { keyspace: "name".into(), operations, consistency: 1 };
        assert_eq!(v1::BatchRequest::count_operations(batch.encode_to_vec().into()), Ok(3));
        assert!(v1::BatchRequest::count_operations(Bytes::from_static(b"\x12\x05")).is_err());
    }
}
