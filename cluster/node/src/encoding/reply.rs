//! Encodes replies as RESP3, for the session table and for forwarded requests.

use bytes::Bytes;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::FRAME_BODY_SIZE_MAX;
use evenkeel_wire::reply::{Limits, Protocol, Reply, write_array_header};

/// Initial buffer capacity. Most replies fit without reallocation.
const INITIAL_CAPACITY: usize = 64;

/// The most common reply to a write.
pub(crate) const OK: &[u8] = b"+OK\r\n";

/// Encodes a reply as RESP3, except for the null array, which keeps its RESP2 form.
pub(crate) fn encode(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    append(reply, &mut bytes);
    bytes
}

/// Like `encode`, without an allocation for `OK`.
pub(crate) fn encode_shared(reply: &Reply) -> Bytes {
    if *reply == Reply::OK { Bytes::from_static(OK) } else { encode(reply).into() }
}

/// Like `encode`, into an existing buffer.
pub(crate) fn append(reply: &Reply, target: &mut Vec<u8>) {
    match reply {
        // RESP3 has a single null, but a RESP2 client needs the distinction.
        Reply::NullArray => target.extend_from_slice(b"*-1\r\n"),
        Reply::Array(items) => {
            write_array_header(items.len(), target);
            items.iter().for_each(|item| append(item, target));
        }
        _ => reply.encode(Protocol::Resp3, target),
    }
}

/// Decodes a reply. Empty input stands for a reply that the session table did not keep.
pub(crate) fn decode(bytes: &[u8]) -> Reply {
    if bytes == OK {
        return Reply::OK;
    } else if bytes.is_empty() {
        return ErrorKind::ReplyLost.reply("");
    } else if let Some(count) = count_of_oks(bytes) {
        return Reply::Array(Vec::from_iter((0..count).map(|_| Reply::OK)));
    }
    // A script can return an error or a status of any size that its own node accepts.
    let limits = Limits { line_size_max: FRAME_BODY_SIZE_MAX, ..Limits::default() };
    match evenkeel_wire::reply::decode(bytes, &limits) {
        Ok(Some((reply, _))) => reply,
        Ok(None) | Err(_) => ErrorKind::InvalidPeerReply.reply("a reply that cannot be decoded"),
    }
}

/// Recognizes the usual reply to a batch, which is a short array of `OK`.
fn count_of_oks(bytes: &[u8]) -> Option<usize> {
    let (count, items) = match bytes {
        [b'*', ones @ b'0'..=b'9', b'\r', b'\n', items @ ..] => (ones - b'0', items),
        [b'*', tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', items @ ..] => {
            (10 * (tens - b'0') + (ones - b'0'), items)
        }
        _ => return None,
    };
    let (oks, []) = items.as_chunks::<5>() else { return None };
    (oks.len() == usize::from(count) && oks.iter().all(|ok| ok == OK)).then_some(oks.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_reply_of_each_kind_can_be_forwarded() {
        let text = "x".repeat(15 * 1024 * 1024);
        for reply in [Reply::bulk(&text), Reply::Simple(text.clone().into()), Reply::Error(text)] {
            assert!(decode(&encode(&reply)) == reply);
        }
    }

    #[test]
    fn an_array_keeps_its_items_whether_or_not_all_are_ok() {
        for count in [0, 1, 9, 10, 99, 100] {
            for last in [None, Some(Reply::Integer(10)), Some(Reply::Simple("NO".into()))] {
                let reply =
                    Reply::Array(std::iter::repeat_n(Reply::OK, count).chain(last).collect());
                assert_eq!(decode(&encode(&reply)), reply);
            }
        }
    }

    /// A RESP2 client must get the null array if its transaction was aborted on another node.
    #[test]
    fn null_array_and_null_stay_distinct() {
        for reply in [Reply::NullArray, Reply::Null, Reply::Array(vec![Reply::NullArray])] {
            assert_eq!(decode(&encode(&reply)), reply);
        }
    }
}
