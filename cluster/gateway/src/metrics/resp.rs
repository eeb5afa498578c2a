//! Gives RESP commands and errors the classes and the codes that the other protocols have.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::table::{FLAG_ADMIN, FLAG_READONLY, FLAG_WRITE, Spec};

use super::requests::Class;
use crate::error::{ApiError, Code};

/// Returns the class of a command or subcommand, such as `get` or `client|kill`.
pub(crate) fn class_of(spec: &Spec) -> Class {
    match spec.name {
        "scan" | "keys" | "keyrange" => Class::Scan,
        "watch" => Class::Read,
        "exec" | "eval" | "evalsha" => Class::Write,
        "evenkeel" | "client|kill" | "slowlog|reset" | "config|set" | "config|resetstat" => {
            Class::Admin
        }
        "client|list" => Class::Monitor,
        "asking" | "readonly" | "readwrite" | "unknown" => Class::Other,
        _ if spec.has(FLAG_WRITE) => Class::Write,
        _ if spec.has(FLAG_READONLY) => Class::Read,
        name if spec.has(FLAG_ADMIN) && name.starts_with("evenkeel|") => Class::Admin,
        _ if matches!(spec.group, "server" | "cluster") => Class::Monitor,
        _ => Class::Other,
    }
}

/// Returns the code under which an error reply counts, or `None` for a redirection.
pub(crate) fn code_of(class: Class, text: &str) -> Option<Code> {
    Some(match text.split(' ').next().unwrap_or_default() {
        "MOVED" => return None,
        "NOAUTH" | "WRONGPASS" => Code::Unauthenticated,
        "NOPERM" => Code::PermissionDenied,
        "RATELIMIT" => Code::RateLimited,
        "EXECABORT" => Code::InvalidArgument,
        "NOREPLICAS" => Code::Unavailable,
        _ => match ApiError::from(ErrorKind::of(text).error("")).code {
            Code::OutcomeUnknown if !matches!(class, Class::Write | Class::Admin) => {
                Code::Unavailable
            }
            code => code,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_code_of_the_typed_api() {
        let timeout = ErrorKind::Timeout.error("no quorum answered").to_string();
        assert_eq!(code_of(Class::Write, &timeout), Some(Code::OutcomeUnknown));
        assert_eq!(code_of(Class::Read, &timeout), Some(Code::Unavailable));
        assert_eq!(code_of(Class::Write, "OOM no memory"), Some(Code::OutOfCapacity));
        assert_eq!(code_of(Class::Read, "ERR syntax error"), Some(Code::InvalidArgument));
        assert_eq!(code_of(Class::Read, "MOVED 1 127.0.0.1:7002"), None);
    }
}
