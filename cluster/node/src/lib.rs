//! Does: drives the consensus cores, owns the engine, talks to peers.
//!
//! Start at `node` for the whole, `api` for what the door sees, `requests` and `errand` for the way of a
//! command, `driver` for how effects happen.

mod admission;
mod amnesia;
pub mod api;
mod arrival;
mod backup;
mod birthmarks;
pub mod bugs;
mod cache;
mod checkpoint;
mod chores;
mod clock;
mod codec;
pub mod command;
pub mod config;
mod copies;
mod crowding;
mod cut;
mod driver;
mod endpoint;
mod entry;
mod errand;
pub mod error;
mod evaluate;
mod expiry;
mod flush;
mod forward;
#[cfg(fuzzing)]
pub mod fuzzing;
mod genesis;
mod group;
mod history;
mod inbound;
mod laggard;
mod lead;
mod leftovers;
mod machine;
mod map;
mod membership;
mod mend;
mod metrics;
pub mod node;
pub mod observe;
mod operate;
mod order;
mod origin;
mod outbox;
mod overflow;
mod pace;
mod peers;
mod range;
mod reader;
mod recovery;
mod replica;
mod reply;
mod reply_size;
mod request;
pub mod requests;
mod salvage;
mod scrub;
mod sessions;
mod shelving;
mod sight;
mod snapshot;
mod space;
mod stall;
mod state;
mod status;
mod sweep;
mod unapplied;
mod values;
mod views;
mod waking;
mod warm;
pub mod whims;

// Tests in here and tests out there start nodes in one way.
#[cfg(test)]
extern crate self as evenkeel_node;
#[cfg(test)]
#[path = "../tests/common/mod.rs"]
mod common;
