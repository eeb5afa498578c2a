//! The frame that carries consensus messages together with the terms that Raft needs. It is sent
//! only if a message has terms.

use alloc::vec::Vec;

use bytes::BytesMut;

use super::consensus::ConsensusBatch;
use super::{PeerError, encode_body};

pub(super) const KIND: u8 = 29;

/// Messages of Paxos and Raft groups.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RaftBatch {
    /// The messages.
    #[prost(message, required, tag = "1")]
    pub batch: ConsensusBatch,
    /// The terms of those that have any, in the same order.
    #[prost(message, repeated, tag = "2")]
    pub terms: Vec<Terms>,
}

/// Mirrors `evenkeel_core::raft::Terms`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Terms {
    /// The position of the message in the batch.
    #[prost(uint32, tag = "1")]
    pub message: u32,
    /// The term of the entries in an `Accept`, or of a candidate's last entry.
    #[prost(uint64, tag = "2")]
    pub last: u64,
    /// The term of the entry before those in an `Accept`, or of a candidate's last committed entry.
    #[prost(uint64, tag = "3")]
    pub earlier: u64,
    /// The index of a candidate's last entry.
    #[prost(uint64, optional, tag = "4")]
    pub last_index: Option<u64>,
}

impl RaftBatch {
    /// Appends the batch to `target` as one frame: a plain `ConsensusBatch` if it has no terms.
    ///
    /// # Errors
    ///
    /// `PeerError::Size` if it is too large for a frame. Nothing is appended in that case.
    pub fn encode_frame(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        match self.terms.is_empty() {
            true => encode_body(super::CONSENSUS, &self.batch, target),
            false => encode_body(KIND, self, target),
        }
    }
}
