//! Converts errors to gRPC statuses with the trailers `evenkeel-code` and `evenkeel-outcome`.

use evenkeel_grpc::v1::OperationError;
use evenkeel_grpc::{CODE_TRAILER, OUTCOME_TRAILER};
use http::HeaderMap;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::api::{ApiError, Code};
use crate::security::audit::quote;

/// Maximum size of an error message, in bytes. Clients refuse trailers of more than 8 KiB, and
/// percent-encoding can triple the size.
const MESSAGE_SIZE_MAX: usize = 2_000;

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Status {
        with_code(code_of(error.code), &error)
    }
}

impl From<ApiError> for OperationError {
    fn from(error: ApiError) -> OperationError {
        OperationError {
            status: code_of(error.code).into(),
            code: error.code.name().to_owned(),
            outcome: error.outcome_name().to_owned(),
            message: error.message,
        }
    }
}

/// Returns the status of an error, with the given status code.
pub(super) fn with_code(code: tonic::Code, error: &ApiError) -> Status {
    let message = &error.message[..error.message.floor_char_boundary(MESSAGE_SIZE_MAX)];
    let mut status = Status::new(code, message);
    let trailers = status.metadata_mut();
    trailers.insert(CODE_TRAILER, MetadataValue::from_static(error.code.name()));
    trailers.insert(OUTCOME_TRAILER, MetadataValue::from_static(error.outcome_name()));
    status
}

pub(super) fn unknown_method(path: &str) -> Status {
    let message = format!("there is no method `{}`", quote(path.as_bytes()));
    with_code(tonic::Code::Unimplemented, &Code::NotFound.error(message))
}

/// If tonic has answered a request without calling a method, returns the status to send instead.
/// tonic reports a malformed message as INTERNAL, which would leave the outcome open.
pub(super) fn of_undecoded_request(response: &HeaderMap, path: &str) -> Option<Status> {
    if response.contains_key(CODE_TRAILER) {
        return None;
    }
    let status = Status::from_header_map(response)?;
    Some(match status.code() {
        tonic::Code::Ok => return None,
        tonic::Code::Unimplemented if response.contains_key("grpc-accept-encoding") => {
            let error = Code::InvalidArgument.error("compression is not supported: turn it off");
            let mut status = with_code(tonic::Code::Unimplemented, &error);
            let identity = MetadataValue::from_static("identity");
            status.metadata_mut().insert("grpc-accept-encoding", identity);
            status
        }
        tonic::Code::Unimplemented => unknown_method(path),
        _ => Code::InvalidArgument.error(status.message()).into(),
    })
}

fn code_of(code: Code) -> tonic::Code {
    match code {
        Code::InvalidArgument | Code::TooLarge => tonic::Code::InvalidArgument,
        Code::NotFound | Code::KeyspaceNotFound => tonic::Code::NotFound,
        Code::AlreadyExists => tonic::Code::AlreadyExists,
        Code::ConditionFailed => tonic::Code::Aborted,
        Code::FailedPrecondition => tonic::Code::FailedPrecondition,
        Code::Unauthenticated => tonic::Code::Unauthenticated,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::RateLimited | Code::OutOfCapacity => tonic::Code::ResourceExhausted,
        Code::Unavailable => tonic::Code::Unavailable,
        // Not UNAVAILABLE, which clients and proxies retry.
        Code::OutcomeUnknown => tonic::Code::Unknown,
        Code::DeadlineExceeded => tonic::Code::DeadlineExceeded,
        Code::Internal => tonic::Code::Internal,
    }
}
