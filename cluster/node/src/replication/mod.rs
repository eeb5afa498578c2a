//! HEADER

pub(crate) use self::entry_locations::{HELD_COUNT_MAX, History};
pub(crate) use self::evaluate::Evaluator;
pub(crate) use self::expiry::{Expiry, Walk};
pub(crate) use self::fencing::UNKNOWN;
pub(crate) use self::fetch::ValueFetcher;
pub(crate) use self::fetch::repair::Mend;
pub(crate) use self::follower_read::{FollowerReads, Told};
pub(crate) use self::group::{Asker, Fate, Group, ReadOutcome};
pub(crate) use self::groups::Groups;
pub(crate) use self::lagging::Laggard;
pub(crate) use self::leader::{Attempt, Known, Leader, verdict};
pub(crate) use self::restore::{RETAINED_BYTES_MAX, core_of};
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
