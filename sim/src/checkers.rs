//! Checkers (oracles): the properties that every run must satisfy, and the models and histories
//! they are checked against.

#[cfg(madsim)]
pub(crate) mod audit;
#[cfg(any(madsim, test))]
pub(crate) mod causality;
#[cfg(any(madsim, test))]
pub(crate) mod client_cache;
#[cfg(any(madsim, test))]
pub(crate) mod deliveries;
pub mod flushdb;
#[cfg(madsim)]
pub(crate) mod full_device;
#[cfg(madsim)]
pub(crate) mod gossip;
pub mod history;
pub mod history_text;
pub(crate) mod invariants;
#[cfg(any(madsim, test))]
pub(crate) mod last_writer;
#[cfg(any(madsim, test))]
mod leader_views;
pub mod linearizability;
pub(crate) mod log_reader;
#[cfg(madsim)]
pub(crate) mod memory_pool;
#[cfg(any(madsim, test))]
pub(crate) mod merges;
pub mod model;
#[cfg(madsim)]
pub(crate) mod monitor;
#[cfg(madsim)]
pub(crate) mod nonces;
#[cfg(madsim)]
pub(crate) mod one_failure;
#[cfg(madsim)]
pub(crate) mod replicas;
#[cfg(madsim)]
pub(crate) mod rules;
#[cfg(madsim)]
pub(crate) mod scrub;
#[cfg(any(madsim, test))]
pub(crate) mod serializability;
#[cfg(madsim)]
pub(crate) mod servers;
#[cfg(any(madsim, test))]
pub(crate) mod stale_reads;
pub mod synthetic;
#[cfg(madsim)]
pub(crate) mod topology;
#[cfg(any(madsim, test))]
pub(crate) mod versions;
