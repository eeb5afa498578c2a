//! The error type of the benchmarks.

use std::io;
use std::path::PathBuf;

/// The reason that a benchmark failed.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The arguments are invalid or incompatible.
    #[error("{0}")]
    Usage(String),
    /// A server failed to start, exited or disconnected. Its log file may have details.
    #[error("{what}: {reason}")]
    Server {
        /// The server and the operation that failed.
        what: String,
        /// The underlying error.
        reason: String,
    },
    /// A server sent an invalid reply.
    #[error("protocol error from {server}: {reason}")]
    Protocol {
        /// The server's name or address.
        server: String,
        /// The invalid reply.
        reason: String,
    },
    /// A file cannot be read or written.
    #[error("`{}`: {reason}", .path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        reason: io::Error,
    },
    /// The benchmark ran but a check failed, for example because an acknowledged write was lost.
    #[error("{0}")]
    Broken(String),
}

impl BenchError {
    pub(crate) fn server(what: impl Into<String>, reason: impl ToString) -> BenchError {
        BenchError::Server { what: what.into(), reason: reason.to_string() }
    }

    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> BenchError {
        let path = path.into();
        move |reason| BenchError::File { path, reason }
    }
}
