//! Integration tests of the consensus core. They share one binary to keep the build fast.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

#[path = "../common/mod.rs"]
mod common;
mod data_driven;
mod invalid_messages;
mod model_check;
mod primary_replica;
mod random_simulation;
