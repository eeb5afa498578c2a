//! Typed errors of a request, and their form in a reply.
//!
//! An error reply is a detail for people between the fixed prefix and suffix of its [`ErrorKind`].
//! This module is the only place that reads them. Other code decides by [`ErrorKind`] and
//! [`Outcome`], so a detail can be reworded freely.
//!
//! **Invariant.** Prefixes and suffixes are part of the protocol and never change. Nodes of
//! different releases pass error replies to each other.

use alloc::string::String;
use core::fmt;

use crate::reply::Reply;

/// Why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request is invalid: wrong syntax, an unsupported command, or past a limit. This is also
    /// the kind of every error reply that has no other known prefix.
    Rejected,
    /// An admin command is valid, but the cluster's current state does not allow it.
    FailedPrecondition,
    /// An admin command did not finish in time, or only some shards rejected a write.
    Incomplete,
    /// The keys are not all in one hash slot.
    CrossSlot,
    /// `EXEC` was refused because a queued command was invalid.
    TransactionAborted,
    /// Another node leads the shard. The detail is the hash slot and that node's address.
    Moved,
    /// A change of the placement map was made for an older map. The detail is the current epoch.
    StaleEpoch,
    /// No leader answered in time, and the request is in no log.
    NoLeader,
    /// The request may be in a log, and no quorum answered in time.
    Timeout,
    /// The log has no space for the write.
    DiskFull,
    /// A memory budget is exhausted.
    OutOfMemory,
    /// The node is at a limit for requests of this sort.
    Busy,
    /// The node is still starting.
    Loading,
    /// This node cannot serve the request now. Another node may.
    TryAgain,
    /// The backup snapshot that the request names no longer exists.
    SnapshotGone,
    /// The node began to shut down while the request was running.
    Stopping,
    /// The write was applied, and its reply is no longer stored.
    ReplyLost,
    /// The leader served the request, and its reply is too large to pass between nodes.
    ReplyTooLarge,
    /// Another node's reply could not be decoded.
    InvalidPeerReply,
    /// Too few replicas of a multi-master keyspace answered.
    NoReplicas,
    /// The key's value has another type than the command needs.
    WrongType,
    /// The value is corrupt on disk, and there is no other replica.
    ValueLost,
    /// A step of a transaction met another request. Only nodes get this error.
    Conflict,
    /// Keys have left the range that was asked. Only nodes get this error.
    RangeMoved,
}

/// What a failed request did to the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing was changed, and nothing will be. Sending the request again is safe.
    NotApplied,
    /// The request may have taken effect, or may still do so.
    Unknown,
    /// The request took effect. Only its reply is missing.
    Applied,
}

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestError {
    kind: ErrorKind,
    /// The text of the error reply, prefix included.
    text: String,
}

impl ErrorKind {
    /// Every kind but `Rejected`, which is the default, and `Conflict`, which has no detail.
    const DECODABLE: [ErrorKind; 22] = [
        ErrorKind::ValueLost,
        ErrorKind::RangeMoved,
        ErrorKind::WrongType,
        ErrorKind::NoReplicas,
        ErrorKind::TransactionAborted,
        ErrorKind::CrossSlot,
        ErrorKind::Moved,
        ErrorKind::StaleEpoch,
        ErrorKind::NoLeader,
        ErrorKind::Timeout,
        ErrorKind::DiskFull,
        ErrorKind::OutOfMemory,
        ErrorKind::Busy,
        ErrorKind::Loading,
        ErrorKind::TryAgain,
        ErrorKind::SnapshotGone,
        ErrorKind::Stopping,
        ErrorKind::ReplyLost,
        ErrorKind::ReplyTooLarge,
        ErrorKind::InvalidPeerReply,
        ErrorKind::FailedPrecondition,
        ErrorKind::Incomplete,
    ];

    /// The kind of an error reply with this text.
    pub fn of(text: &str) -> ErrorKind {
        if text == ErrorKind::Conflict.prefix() {
            return ErrorKind::Conflict;
        }
        let matches =
            |kind: &ErrorKind| text.starts_with(kind.prefix()) && text.ends_with(kind.suffix());
        ErrorKind::DECODABLE.into_iter().find(matches).unwrap_or(ErrorKind::Rejected)
    }

    /// How an error reply of this kind begins.
    pub const fn prefix(self) -> &'static str {
        match self {
            ErrorKind::Rejected | ErrorKind::FailedPrecondition | ErrorKind::Incomplete => "ERR ",
            ErrorKind::CrossSlot => "CROSSSLOT ",
            ErrorKind::TransactionAborted => "EXECABORT ",
            ErrorKind::Moved => "MOVED ",
            ErrorKind::StaleEpoch => "STALE ",
            ErrorKind::NoLeader => "CLUSTERDOWN ",
            ErrorKind::NoReplicas => "NOREPLICAS ",
            ErrorKind::Timeout => "TIMEOUT ",
            ErrorKind::WrongType => "WRONGTYPE ",
            ErrorKind::DiskFull => "DISKFULL ",
            ErrorKind::OutOfMemory => "OOM ",
            ErrorKind::Busy => "BUSY ",
            ErrorKind::Loading => "LOADING ",
            ErrorKind::TryAgain => "TRYAGAIN ",
            ErrorKind::SnapshotGone => "NOSNAPSHOT ",
            ErrorKind::Conflict => "CONFLICT",
            ErrorKind::RangeMoved => "MOVEDON ",
            ErrorKind::ValueLost => "ERR the value is damaged on disk and there is no other copy: ",
            ErrorKind::Stopping => "ERR the node is stopping",
            ErrorKind::ReplyLost => "ERR the request was applied, but its reply is no longer kept",
            ErrorKind::ReplyTooLarge => "ERR the reply is too large to be sent on by another node",
            ErrorKind::InvalidPeerReply => "ERR another node sent ",
        }
    }

    /// How an error reply of this kind ends. It tells apart kinds that have the same prefix.
    pub const fn suffix(self) -> &'static str {
        match self {
            ErrorKind::FailedPrecondition => " (nothing was changed)",
            ErrorKind::Incomplete => " (the outcome is unknown)",
            _ => "",
        }
    }

    /// What a request that failed in this way did to the data.
    pub const fn outcome(self) -> Outcome {
        match self {
            ErrorKind::Rejected
            | ErrorKind::FailedPrecondition
            | ErrorKind::CrossSlot
            | ErrorKind::TransactionAborted
            | ErrorKind::Moved
            | ErrorKind::StaleEpoch
            | ErrorKind::NoLeader
            | ErrorKind::NoReplicas
            | ErrorKind::DiskFull
            | ErrorKind::OutOfMemory
            | ErrorKind::Busy
            | ErrorKind::Loading
            | ErrorKind::TryAgain
            | ErrorKind::WrongType
            | ErrorKind::ValueLost
            | ErrorKind::Conflict
            | ErrorKind::RangeMoved
            | ErrorKind::SnapshotGone => Outcome::NotApplied,
            ErrorKind::Incomplete
            | ErrorKind::Timeout
            | ErrorKind::Stopping
            | ErrorKind::InvalidPeerReply => Outcome::Unknown,
            ErrorKind::ReplyLost | ErrorKind::ReplyTooLarge => Outcome::Applied,
        }
    }

    /// Whether the cause usually passes within seconds. Check [`ErrorKind::outcome`] before sending
    /// a write again.
    pub const fn is_transient(self) -> bool {
        matches!(
            self,
            ErrorKind::NoLeader
                | ErrorKind::NoReplicas
                | ErrorKind::Timeout
                | ErrorKind::Busy
                | ErrorKind::Loading
                | ErrorKind::TryAgain
                | ErrorKind::Stopping
        )
    }

    /// Whether the request was refused for lack of disk space or memory.
    pub const fn is_out_of_capacity(self) -> bool {
        matches!(self, ErrorKind::DiskFull | ErrorKind::OutOfMemory)
    }

    /// An error of this kind. `detail` directly follows the prefix.
    pub fn error(self, detail: impl fmt::Display) -> RequestError {
        RequestError {
            kind: self,
            text: alloc::format!("{}{detail}{}", self.prefix(), self.suffix()),
        }
    }

    /// An error reply of this kind.
    pub fn reply(self, detail: impl fmt::Display) -> Reply {
        self.error(detail).into()
    }
}

impl RequestError {
    /// Decodes the text of an error reply.
    pub fn decode(text: impl Into<String>) -> RequestError {
        let text = text.into();
        RequestError { kind: ErrorKind::of(&text), text }
    }

    /// Why the request failed.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// What the request did to the data.
    pub fn outcome(&self) -> Outcome {
        self.kind.outcome()
    }

    /// The text between prefix and suffix, or all of it if the error code has no kind of its own.
    pub fn detail(&self) -> &str {
        let rest = self.text.strip_prefix(self.kind.prefix());
        rest.and_then(|rest| rest.strip_suffix(self.kind.suffix())).unwrap_or(&self.text)
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl core::error::Error for RequestError {}

impl From<RequestError> for Reply {
    fn from(error: RequestError) -> Reply {
        Reply::Error(error.text)
    }
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> String {
        error.text
    }
}

impl Reply {
    /// The kind of error, if this is an error reply.
    pub fn error_kind(&self) -> Option<ErrorKind> {
        match self {
            Reply::Error(text) => Some(ErrorKind::of(text)),
            _ => None,
        }
    }

    /// Separates an error reply from all others.
    ///
    /// # Errors
    /// The decoded error, if this is an error reply.
    pub fn into_result(self) -> Result<Reply, RequestError> {
        match self {
            Reply::Error(text) => Err(RequestError::decode(text)),
            reply => Ok(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn kind_and_detail_survive_a_reply() {
        for kind in ErrorKind::DECODABLE.into_iter().chain([ErrorKind::Rejected]) {
            let decoded = kind.reply("some detail").into_result().unwrap_err();
            assert_eq!((decoded.kind(), decoded.detail()), (kind, "some detail"));
        }
    }

    /// The texts are those of release 0.1.0, which a node may receive during an upgrade.
    #[test]
    fn released_errors_have_the_right_outcome() {
        let cases = [
            ("ERR syntax error", Outcome::NotApplied),
            ("EXECABORT Transaction discarded because of previous errors.", Outcome::NotApplied),
            ("CLUSTERDOWN no leader answered in time; nothing was changed", Outcome::NotApplied),
            ("TIMEOUT no quorum answered in time; the outcome is unknown", Outcome::Unknown),
            ("ERR the node is stopping", Outcome::Unknown),
            ("ERR another node sent a reply that cannot be read", Outcome::Unknown),
            ("ERR the request was applied, but its reply is no longer kept", Outcome::Applied),
            ("ERR the reply is too large to be sent on by another node: ask", Outcome::Applied),
        ];
        for (text, outcome) in cases {
            let error = RequestError::decode(text);
            assert_eq!((error.outcome(), error.to_string().as_str()), (outcome, text));
        }
    }

    /// Error texts quote keys and arguments, which a client chooses.
    #[test]
    fn a_code_inside_the_detail_is_not_a_prefix() {
        assert_eq!(ErrorKind::of("ERR unknown command 'TIMEOUT '"), ErrorKind::Rejected);
        assert_eq!(ErrorKind::of("CONFLICT from a script"), ErrorKind::Rejected);
        assert_eq!(ErrorKind::of("TIMEOUTS are fine"), ErrorKind::Rejected);
    }
}
