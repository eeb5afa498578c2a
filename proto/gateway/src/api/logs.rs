//! The recent events and the log level.
