//! The frame that opens a connection through a third node, around a broken link.

use alloc::string::String;

use bytes::BytesMut;

use super::messages::Hello;
use super::{PeerError, encode_body};

pub(super) const KIND: u8 = 36;

/// Takes the place of `Hello` on both connections of a relay. All later bytes are those that `from`
/// would send to `to` on a connection of its own.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Relay {
    /// Identifies the node that has opened this connection: `from`, or the relaying node.
    #[prost(message, required, tag = "1")]
    pub hello: Hello,
    /// The name of the member whose frames follow.
    #[prost(string, tag = "2")]
    pub from: String,
    /// The name of the member that handles them.
    #[prost(string, tag = "3")]
    pub to: String,
}

impl Relay {
    /// Appends the message to `target` as one frame.
    ///
    /// # Errors
    ///
    /// `PeerError::Size` if the message is too large for a frame. Nothing is appended in that case.
    pub fn encode_frame(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        encode_body(KIND, self, target)
    }
}
