//! HEADER

pub mod buggify;
pub mod bugs;
pub(crate) mod counters;
pub mod observe;

pub(crate) mod status;
