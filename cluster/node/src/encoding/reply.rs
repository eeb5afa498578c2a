//! Replies in bytes, for the log's sessions and for other nodes: RESP3, as a client would get them.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::{Limits, Protocol, Reply};

/// Most replies have no more bytes: they need not grow there in steps.
const SIZE_USUAL: usize = 64;

/// RESP3, but for what would lose its kind.
pub(crate) fn encode(reply: &Reply) -> Vec<u8> {
    if *reply == Reply::NullArray {
        return b"*-1\r\n".to_vec(); // RESP3 has one null for all, and a client may speak RESP2.
    }
    let mut bytes = Vec::with_capacity(SIZE_USUAL);
    reply.encode(Protocol::Resp3, &mut bytes);
    bytes
}

/// The reply in `bytes`; an empty one stands for a reply that was too large to be kept.
pub(crate) fn decode(bytes: &[u8]) -> Reply {
    if bytes.is_empty() {
        return ErrorKind::ReplyLost.reply("");
    }
    match evenkeel_wire::reply::decode(bytes, &Limits::default()) {
        Ok(Some((reply, _))) => reply,
        Ok(None) | Err(_) => ErrorKind::InvalidPeerReply.reply("a reply that cannot be read"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a transaction that was called off on another node is told so, whatever the client speaks.
    #[test]
    fn no_array_is_another_thing_than_nothing() {
        for reply in [Reply::NullArray, Reply::Null] {
            assert_eq!(decode(&encode(&reply)), reply);
        }
    }
}
