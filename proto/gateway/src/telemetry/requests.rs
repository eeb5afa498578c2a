//! Counts and times requests by protocol, class and keyspace.

use crate::api::Code;
use crate::protocol::FrontEnd;

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Read,
    Write,
    Scan,
    /// Reads the state of the cluster.
    Monitor,
    /// Changes the cluster.
    Admin,
}

/// A completed request of the typed API.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestRecord {
    pub(crate) front_end: FrontEnd,
    pub(crate) class: Class,
    pub(crate) keyspace: Option<u8>,
    pub(crate) duration_us: u64,
    pub(crate) error: Option<Code>,
}

/// The request metrics of a gateway.
#[derive(Debug, Default)]
pub(crate) struct RequestMetrics {}

impl RequestMetrics {
    pub(crate) fn record(&self, _request: &RequestRecord) {}
}
