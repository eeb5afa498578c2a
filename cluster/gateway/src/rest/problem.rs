//! Errors as `application/problem+json` (RFC 9457).

use axum::response::{IntoResponse, Response};
use http::header::{
    CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use utoipa::ToSchema;

use super::json::{Sibling, json_response};
use crate::api::{ApiError, Code};

/// The media type of a problem.
pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// The reason why a request failed.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Problem {
    /// The reason phrase of the HTTP status.
    title: &'static str,
    /// The HTTP status.
    status: u16,
    /// The cause, for people. Programs should use `code`.
    detail: String,
    /// The kind of error, such as `not_found`, `condition_failed` or `unavailable`.
    code: &'static str,
    /// What the request did to the data: `not_applied`, `unknown` or `applied`.
    outcome: &'static str,
    /// The causal context of a key that is absent from a multi-master keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) context: Option<String>,
    /// The concurrent versions of that key, latest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) siblings: Option<Vec<Sibling>>,
}

impl Problem {
    /// Describes an error under another status than the one of its code.
    pub(super) fn with_status(error: &ApiError, status: StatusCode) -> Problem {
        Problem {
            title: status.canonical_reason().unwrap_or_default(),
            status: status.as_u16(),
            detail: error.message.clone(),
            code: error.code.name(),
            outcome: error.outcome_name(),
            context: None,
            siblings: None,
        }
    }
}

impl From<&ApiError> for Problem {
    fn from(error: &ApiError) -> Problem {
        let status = match error.code {
            Code::InvalidArgument => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound | Code::KeyspaceNotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::ConditionFailed => StatusCode::PRECONDITION_FAILED,
            Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Code::RateLimited => StatusCode::TOO_MANY_REQUESTS,
            Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::OutcomeUnknown | Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Code::OutOfCapacity => StatusCode::INSUFFICIENT_STORAGE,
        };
        Problem::with_status(error, status)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).expect("the number comes from a status");
        let mut response = json_response(&self);
        *response.status_mut() = status;
        let mut set = |name, value| {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        };
        set(CONTENT_TYPE, MEDIA_TYPE);
        set(CACHE_CONTROL, "no-store");
        set(X_CONTENT_TYPE_OPTIONS, "nosniff");
        match status {
            StatusCode::UNAUTHORIZED => set(WWW_AUTHENTICATE, "Bearer realm=\"evenkeel\""),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                set(RETRY_AFTER, "1")
            }
            _ => (),
        }
        response
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        Problem::from(&self).into_response()
    }
}
