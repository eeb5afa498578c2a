//! Replies to clients, in RESP2 and RESP3.
//!
//! `Reply` models the RESP3 types. RESP2 has fewer types, so some variants share an encoding:
//!
//! ```text
//! Reply       RESP3                 RESP2
//! Simple      +OK                   +OK
//! Error       -ERR reason           -ERR reason
//! Integer     :1                    :1
//! Bulk        $3 key                $3 key
//! Null        _                     $-1
//! NullArray   _                     *-1
//! Array       *2 a b                *2 a b
//! Map         %1 key value          *2 key value
//! Set         ~1 a                  *1 a
//! Push        >2 a b                *2 a b
//! Double      ,1.5                  $3 1.5
//! Boolean     #t                    :1
//! BigNumber   (123                  $3 123
//! Verbatim    =8 txt:text           $4 text
//! ```

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

mod decode;
mod encode;

pub use decode::{Limits, ReplyError, Scanner, decode};
pub use encode::{
    double_text, write_array_header, write_bulk, write_double, write_error, write_integer,
    write_map_header, write_null, write_push_header, write_simple,
};

/// The protocol version of a connection. `HELLO` changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// RESP2, the initial protocol of every connection.
    #[default]
    Resp2,
    /// RESP3, which adds types such as maps, nulls, doubles and push messages.
    Resp3,
}

/// A RESP value sent to a client.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// A simple string such as `OK`. Line breaks are encoded as spaces.
    Simple(Cow<'static, str>),
    /// An error of the form `CODE text`, without the leading `-`. Line breaks are encoded as
    /// spaces.
    Error(String),
    /// A signed 64-bit integer.
    Integer(i64),
    /// A binary-safe bulk string.
    Bulk(Bytes),
    /// A null bulk string.
    Null,
    /// A null array, such as the reply to an aborted `EXEC`.
    NullArray,
    /// An array.
    Array(Vec<Reply>),
    /// A map, encoded in the given order.
    Map(Vec<(Reply, Reply)>),
    /// An unordered set.
    Set(Vec<Reply>),
    /// An out-of-band push message, which is not the reply to a command.
    Push(Vec<Reply>),
    /// A floating-point number, which may be infinite or NaN.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// An integer of any size, in decimal.
    BigNumber(String),
    /// A verbatim string: human-readable text with a format tag.
    Verbatim {
        /// `txt` or `mkd`.
        format: [u8; 3],
        /// The text.
        text: Bytes,
    },
}

impl Reply {
    /// `+OK`.
    pub const OK: Reply = Reply::Simple(Cow::Borrowed("OK"));

    /// `+QUEUED`, the reply to a command inside `MULTI`.
    pub const QUEUED: Reply = Reply::Simple(Cow::Borrowed("QUEUED"));

    /// Creates a bulk string by copying `bytes`.
    pub fn bulk(bytes: impl AsRef<[u8]>) -> Reply {
        Reply::Bulk(Bytes::copy_from_slice(bytes.as_ref()))
    }

    /// Creates a bulk string from static text without copying.
    pub const fn text(text: &'static str) -> Reply {
        Reply::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// Creates a simple string from static text without copying.
    pub const fn simple(text: &'static str) -> Reply {
        Reply::Simple(Cow::Borrowed(text))
    }

    /// Creates an error. `text` must start with the error code, as in `ERR no such key`.
    pub fn error(text: impl Into<String>) -> Reply {
        Reply::Error(text.into())
    }

    /// Returns true if this is an error reply.
    pub fn is_error(&self) -> bool {
        matches!(self, Reply::Error(_))
    }
}

#[cfg(test)]
mod tests;
