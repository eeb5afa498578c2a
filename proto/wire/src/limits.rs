//! Limits on the memory that untrusted input can make this crate use.

/// Maximum size of an inline command or of a length line, in bytes. Corresponds to Redis's
/// `PROTO_INLINE_MAX_SIZE`.
pub const INLINE_SIZE_MAX: usize = 64 * 1024;

/// Maximum number of arguments of a command. Redis allows an authenticated client 1,048,576.
pub const ARGUMENT_COUNT_MAX: usize = 1024 * 1024;

/// Maximum size of an argument or of a string in a reply, in bytes.
pub const BULK_SIZE_MAX: usize = 8 * 1024 * 1024;

/// Maximum size of a string that one `SET` writes or one `GET` returns, in bytes. A node moves it in parts. Two such
/// replies stay below the default limit on a client's unread replies.
pub const LARGE_STRING_SIZE_MAX: usize = 120 * 1024 * 1024;

/// Maximum size of a key, in bytes. Keys are limited more tightly than values because they appear
/// in every log entry and stay in memory when their values are on disk.
pub const KEY_SIZE_MAX: usize = 4 * 1024;
/// Maximum size of a `KEYS` or `SCAN` pattern, in bytes.
pub const PATTERN_SIZE_MAX: usize = 1024;

/// Maximum `COUNT` of `KEYRANGE`.
pub const KEY_RANGE_COUNT_MAX: usize = 10_000;

/// Default `COUNT` of `KEYRANGE`.
pub(crate) const KEY_RANGE_COUNT_DEFAULT: usize = 1_000;

/// Maximum size of a whole command, in bytes.
pub const COMMAND_SIZE_MAX: usize = 12 * 1024 * 1024;

/// Number of hash slots. Redis Cluster clients hard-code this value.
pub const SLOT_COUNT: u16 = 16_384;

/// Number of arguments that are stored without a heap allocation.
pub(crate) const ARGUMENT_COUNT_INLINE: usize = 16;

/// Maximum nesting depth of a reply. The reply to `COMMAND` is five levels deep.
pub const REPLY_DEPTH_MAX: usize = 16;

/// Maximum number of values in a reply, counted over all nesting levels.
pub(crate) const REPLY_VALUE_COUNT_MAX: usize = 4 * 1024 * 1024;

/// Maximum size of a peer frame, excluding its header, in bytes.
pub const FRAME_BODY_SIZE_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of bytes by which a forwarded command can exceed its RESP encoding.
const FORWARD_OVERHEAD_MAX: usize = 1024;

const _: () = {
    assert!(KEY_SIZE_MAX <= BULK_SIZE_MAX);
    assert!(BULK_SIZE_MAX <= COMMAND_SIZE_MAX);
    assert!(INLINE_SIZE_MAX <= COMMAND_SIZE_MAX);
    assert!(COMMAND_SIZE_MAX <= u32::MAX as usize, "argument ranges are u32");
    // RESP needs at least six bytes of framing per argument, and protobuf at most five.
    assert!(COMMAND_SIZE_MAX + FORWARD_OVERHEAD_MAX <= FRAME_BODY_SIZE_MAX);
};
