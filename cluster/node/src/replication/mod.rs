//! Runs this node's replicas of the consensus groups and serves requests from them.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `groups` | drives the consensus cores: persists, sends, and applies committed entries |
//! | `group` | the state of one replica, extended by `stall`, `fencing` and `incoming_copy` |
//! | `keyspaces` | opens and closes the groups of the Paxos keyspaces in the catalog |
//! | `leader` | serves reads and proposes writes on the leader |
//! | `proposals` | the leader's unapplied entries and their recipients |
//! | `isolation`, `locks` | make requests wait for transactions across shards |
//! | `evaluate` | turns a request into a reply, writes and conditions |
//! | `follower_read` | serves reads on followers (ReadIndex and bounded staleness) |
//! | `expiry` | deletes expired keys through the replication log |
//! | `sweeper` | deletes the chunks that no root refers to |
//! | `fetch` | reads values from the log and repairs corrupt ones from other replicas |
//! | `unapplied`, `entry_locations` | map log indexes to locations in the log |
//! | `lagging` | passes a lagging follower's requests to its catch-up task |
//! | `restore` | builds a consensus core with this node's memory limits |
//!
//! A parameter called `number` is a group number. See `context::shards`.

pub(crate) use self::entry_locations::{EntryLocations, RETAINED_LOCATIONS_MAX};
pub(crate) use self::evaluate::Evaluator;
pub(crate) use self::expiry::{Expiry, ExpiryCursor};
pub(crate) use self::fencing::UNKNOWN_LOSS;
pub(crate) use self::fetch::ValueFetcher;
pub(crate) use self::fetch::repair::RepairOutcome;
pub(crate) use self::follower_read::{FollowerReads, ReadIndex};
pub(crate) use self::group::{Group, ReadOutcome};
pub(crate) use self::groups::Groups;
pub(crate) use self::incoming_copy::CompleteCopy;
pub(crate) use self::isolation::lock_timeout;
pub(crate) use self::keyspaces::PaxosKeyspaces;
pub(crate) use self::lagging::LaggingFollower;
pub(crate) use self::leader::{Attempt, AttemptState, Leader, to_response};
pub(crate) use self::proposals::{ProposalResult, Recipient};
pub(crate) use self::restore::{RETAINED_BYTES_MAX, build_core};
pub(crate) use self::sweeper::Sweeper;
pub(crate) use self::unapplied::Unapplied;

mod entry_locations;
mod evaluate;
mod expiry;
pub(crate) mod fencing;
mod fetch;
mod follower_read;
mod group;
mod groups;
mod incoming_copy;
mod isolation;
mod keyspaces;
mod lagging;
mod leader;
mod locks;
mod proposals;
mod restore;
mod staging;
mod stall;
mod sweeper;
mod unapplied;
