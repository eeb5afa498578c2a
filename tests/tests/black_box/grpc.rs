//! The gRPC API, with third-party clients.
