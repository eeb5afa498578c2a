//! The listeners of a gateway, and the protocols that they carry.

/// A listening port for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listener {
    Resp,
    /// Carries REST, gRPC, the metrics and the console.
    Http,
    Thrift,
}

/// The protocol of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrontEnd {
    Resp,
    Rest,
    Grpc,
    Thrift,
}

impl Listener {
    /// Returns the name of the listener's key in the `listen` section of the configuration.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Listener::Resp => "resp",
            Listener::Http => "http",
            Listener::Thrift => "thrift",
        }
    }
}

impl FrontEnd {
    pub(crate) fn name(self) -> &'static str {
        match self {
            FrontEnd::Resp => "resp",
            FrontEnd::Rest => "rest",
            FrontEnd::Grpc => "grpc",
            FrontEnd::Thrift => "thrift",
        }
    }
}
