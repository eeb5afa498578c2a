//! The limits on the size of a string, a reply and a write.

use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_engine::batch::OPERATION_COUNT_MAX;
use evenkeel_engine::limits::{KEY_SIZE_MAX, RECORD_PAYLOAD_SIZE_MAX};
use evenkeel_engine::store;
use evenkeel_wire::limits::{self, ARGUMENT_COUNT_MAX, FRAME_BODY_SIZE_MAX};
use evenkeel_wire::reply::Reply;

use crate::encoding::refusal::Limit;

/// Maximum size of a string that a request writes whole, in bytes.
pub const STRING_SIZE_MAX: usize = 8 * 1024 * 1024;

/// Maximum size of a string that is written in parts, in bytes. As in Redis, it has 2³² bits.
pub(crate) const SPARSE_SIZE_MAX: usize = 512 * 1024 * 1024;

/// Maximum size in bytes of a reply, or of one shard's part of a reply.
pub const REPLY_SIZE_MAX: usize = 15 * 1024 * 1024;

/// Maximum RESP overhead in bytes of one value in a reply: the type byte, the length and two line
/// endings.
pub(crate) const VALUE_FRAMING_SIZE: usize = 16;

const _: () = {
    assert!(limits::KEY_SIZE_MAX <= KEY_SIZE_MAX, "the engine accepts every parsed key");
    assert!(ARGUMENT_COUNT_MAX <= OPERATION_COUNT_MAX, "one command fits in a batch");
    assert!(STRING_SIZE_MAX < REPLY_SIZE_MAX, "the largest value fits in a reply");
    assert!(SLOT_COUNT == store::SLOT_COUNT, "the engine has a table for each hash slot");
    assert!(SLOT_COUNT == limits::SLOT_COUNT, "every parsed hash slot exists");
    assert!(REPLY_SIZE_MAX < FRAME_BODY_SIZE_MAX, "a forwarded reply fits in a peer frame");
};

/// Returns the approximate encoded size in bytes of one value in a reply.
pub(crate) fn value_size(value: &Reply) -> usize {
    VALUE_FRAMING_SIZE
        + match value {
            Reply::Bulk(value) | Reply::Verbatim { text: value, .. } => value.len(),
            Reply::Simple(text) => text.len(),
            Reply::Error(text) | Reply::BigNumber(text) => text.len(),
            Reply::Array(items) | Reply::Set(items) => items.iter().map(value_size).sum(),
            Reply::Map(pairs) => pairs.iter().map(|it| value_size(&it.0) + value_size(&it.1)).sum(),
            _ => 0,
        }
}

/// Returns the error for a reply that would exceed `REPLY_SIZE_MAX`.
pub(crate) fn reply_too_large() -> Reply {
    Reply::error(reply_too_large_text())
}

pub(crate) fn reply_too_large_text() -> String {
    format!("ERR the reply would be more than {REPLY_SIZE_MAX} bytes: ask for fewer keys at once")
}

pub(crate) fn write_too_large(size: usize) -> Reply {
    Limit::EntrySize.reply(format_args!(
        "{size} bytes or more to one shard, but the limit is {RECORD_PAYLOAD_SIZE_MAX}"
    ))
}
