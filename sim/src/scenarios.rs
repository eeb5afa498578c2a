//! What a run consists of: the plan, generated from a seed or read from a scenario file, and the
//! filters that narrow it.

pub mod file;
pub mod filter;
pub mod plan;
