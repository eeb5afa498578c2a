//! The REST API, with third-party clients.
