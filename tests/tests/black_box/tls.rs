//! TLS for clients and between nodes.
