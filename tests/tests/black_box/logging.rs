//! The log sinks.
