//! The errors of the typed API. `docs/reference/errors.md` lists their form in each protocol.

use evenkeel_wire::error::{ErrorKind, Outcome, RequestError};

const WRONG_TYPE: &str = "the key holds a collection or a stream, and a get reads only \
    strings: use a Redis client, or `GET /v1/keyspaces/{keyspace}/elements/{key}`";

/// The reason why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    /// The request is malformed, or the keyspace does not support it.
    InvalidArgument,
    /// The key, user, role or other object does not exist.
    NotFound,
    KeyspaceNotFound,
    AlreadyExists,
    /// The key does not have the expected version or state.
    ConditionFailed,
    /// The cluster's state does not allow an admin action, or the key has another type.
    FailedPrecondition,
    Unauthenticated,
    PermissionDenied,
    /// The request or its response is past a size limit.
    TooLarge,
    RateLimited,
    /// The disk or a memory budget is full.
    OutOfCapacity,
    /// The request cannot be served now. Sending it again is safe.
    Unavailable,
    /// A write got no answer from the other nodes in time, and may still take effect.
    OutcomeUnknown,
    /// The client's deadline has passed.
    DeadlineExceeded,
    Internal,
}

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: Code,
    /// The cause, for people.
    pub(crate) message: String,
    /// What the request did to the data.
    pub(crate) outcome: Outcome,
}

impl Code {
    /// Returns an error of a request that changed nothing.
    pub(crate) fn error(self, message: impl Into<String>) -> ApiError {
        ApiError { code: self, message: message.into(), outcome: Outcome::NotApplied }
    }

    /// Returns the name that clients see.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Code::InvalidArgument => "invalid_argument",
            Code::NotFound => "not_found",
            Code::KeyspaceNotFound => "keyspace_not_found",
            Code::AlreadyExists => "already_exists",
            Code::ConditionFailed => "condition_failed",
            Code::FailedPrecondition => "failed_precondition",
            Code::Unauthenticated => "unauthenticated",
            Code::PermissionDenied => "permission_denied",
            Code::TooLarge => "too_large",
            Code::RateLimited => "rate_limited",
            Code::OutOfCapacity => "out_of_capacity",
            Code::Unavailable => "unavailable",
            Code::OutcomeUnknown => "outcome_unknown",
            Code::DeadlineExceeded => "deadline_exceeded",
            Code::Internal => "internal",
        }
    }
}

impl ApiError {
    /// Returns the name of the outcome that clients see.
    pub(crate) fn outcome_name(&self) -> &'static str {
        match self.outcome {
            Outcome::NotApplied => "not_applied",
            Outcome::Unknown => "unknown",
            Outcome::Applied => "applied",
        }
    }

    /// Returns the error for a request that was still running at its deadline.
    pub(crate) fn deadline_passed() -> ApiError {
        let error =
            Code::DeadlineExceeded.error("the deadline passed while the request was running");
        ApiError { outcome: Outcome::Unknown, ..error }
    }

    /// Returns the error for a reply of the node that does not have the expected form.
    pub(crate) fn unexpected_reply() -> ApiError {
        let message = "another node sent an unexpected reply: upgrade all nodes to use this API";
        ApiError { outcome: Outcome::Unknown, ..Code::Internal.error(message) }
    }

    /// Returns whether the node refused a command because of the type of its key.
    pub(crate) fn is_wrong_type(&self) -> bool {
        self.code == Code::FailedPrecondition && self.message == WRONG_TYPE
    }

    /// Adapts the error to a request that cannot have changed anything.
    pub(crate) fn for_read(self) -> ApiError {
        let code = if self.code == Code::OutcomeUnknown { Code::Unavailable } else { self.code };
        code.error(self.message)
    }
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> ApiError {
        let kind = error.kind();
        let outcome = error.outcome();
        let code = match kind {
            ErrorKind::Rejected | ErrorKind::CrossSlot | ErrorKind::ValueLost => {
                Code::InvalidArgument
            }
            ErrorKind::FailedPrecondition | ErrorKind::StaleEpoch => Code::FailedPrecondition,
            ErrorKind::WrongType => return Code::FailedPrecondition.error(WRONG_TYPE),
            ErrorKind::SnapshotGone => Code::NotFound,
            _ if kind.is_out_of_capacity() => Code::OutOfCapacity,
            _ if outcome == Outcome::NotApplied => Code::Unavailable,
            _ if outcome == Outcome::Unknown => Code::OutcomeUnknown,
            _ => Code::Internal,
        };
        // The first word is the RESP error code.
        let text = error.to_string();
        let message = text.split_once(' ').map_or(text.as_str(), |(_, rest)| rest).to_owned();
        ApiError { code, message, outcome }
    }
}

/// The result of an operation.
pub(crate) type Result<T> = std::result::Result<T, ApiError>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_can_have_an_unknown_outcome() {
        let timeout = ApiError::from(ErrorKind::Timeout.error("no quorum answered"));
        assert_eq!((timeout.code, timeout.outcome), (Code::OutcomeUnknown, Outcome::Unknown));
        assert_eq!(timeout.for_read(), Code::Unavailable.error("no quorum answered"));
        let no_leader = ApiError::from(ErrorKind::NoLeader.error("no leader answered"));
        assert_eq!(no_leader, Code::Unavailable.error("no leader answered"));
    }
}
