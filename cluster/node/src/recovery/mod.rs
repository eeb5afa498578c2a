//! HEADER

pub(crate) use self::lazy_load::{Loader, PendingShards};
pub(crate) use self::log_repair::LogRepair;
pub(crate) use self::replay::{RecoveredGroup, Recovery};
pub(crate) use self::restore::restore_groups;

mod lazy_load;
pub(crate) mod log_repair;
mod replay;
mod restore;
