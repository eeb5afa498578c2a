//! HEADER

pub(crate) use self::entry_locations::{EntryLocations, HELD_COUNT_MAX};
pub(crate) use self::evaluate::Evaluator;
pub(crate) use self::expiry::{Expiry, ExpiryCursor};
pub(crate) use self::fencing::UNKNOWN_LOSS;
pub(crate) use self::fetch::ValueFetcher;
pub(crate) use self::fetch::repair::RepairOutcome;
pub(crate) use self::follower_read::{FollowerReads, ReadIndex};
pub(crate) use self::group::{Group, ProposalResult, ReadOutcome, Recipient};
pub(crate) use self::groups::Groups;
pub(crate) use self::lagging::LaggingFollower;
pub(crate) use self::leader::{Attempt, Known, Leader, to_response};
pub(crate) use self::restore::{RETAINED_BYTES_MAX, build_core};
pub(crate) use self::unapplied::Unapplied;

mod entry_locations;
mod evaluate;
mod expiry;
pub(crate) mod fencing;
mod fetch;
mod follower_read;
mod group;
mod groups;
mod lagging;
mod leader;
mod restore;
mod stall;
mod unapplied;
