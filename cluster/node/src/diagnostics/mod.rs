//! Status counters, conditions, and the simulator's hooks: observations and buggify points.

pub mod buggify;
pub(crate) mod conditions;
pub(crate) mod counters;
pub(crate) mod latency;
pub mod observe;
pub(crate) mod recent;
pub(crate) mod status;
pub mod tables;
pub(crate) mod thresholds;
