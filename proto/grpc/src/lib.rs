//! The gRPC interface of Evenkeel.
