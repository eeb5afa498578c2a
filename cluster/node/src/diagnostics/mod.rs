//! Status counters, conditions, and the simulator's hooks: observations, buggify points and planted bugs.

pub mod buggify;
pub mod bugs;
pub mod collection_bugs;
pub mod command_bugs;
pub(crate) mod conditions;
pub(crate) mod counters;
pub(crate) mod latency;
pub mod membership_bugs;
pub mod multi_master_bugs;
pub mod observe;
pub mod pipeline_bugs;
pub mod pubsub_bugs;
pub mod range_bugs;
pub(crate) mod recent;
pub mod script_bugs;
pub(crate) mod status;
pub mod transaction_bugs;
