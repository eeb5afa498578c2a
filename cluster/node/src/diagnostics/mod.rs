//! HEADER

pub mod buggify;
pub mod bugs;
pub(crate) mod counters;
pub mod observe;
