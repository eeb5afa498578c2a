//! Workloads: the main clients, whose history is checked for linearizability, and the auxiliary
//! workloads, each of which has its own keys and its own checker.

#[cfg(madsim)]
pub(crate) mod auxiliary;
#[cfg(madsim)]
pub(crate) mod backup;
#[cfg(madsim)]
pub(crate) mod bank;
#[cfg(madsim)]
pub(crate) mod bursts;
#[cfg(madsim)]
pub(crate) mod cache;
#[cfg(madsim)]
pub(crate) mod client_hosts;
pub mod clients;
#[cfg(madsim)]
pub(crate) mod commands;
#[cfg(madsim)]
pub(crate) mod flushdb;
#[cfg(madsim)]
pub(crate) mod guarantees;
#[cfg(madsim)]
pub(crate) mod keyspaces;
#[cfg(madsim)]
pub(crate) mod leases;
#[cfg(madsim)]
pub(crate) mod named;
#[cfg(madsim)]
pub(crate) mod notifications;
pub mod operation;
#[cfg(madsim)]
pub(crate) mod orderings;
#[cfg(madsim)]
pub(crate) mod pubsub;
#[cfg(madsim)]
pub(crate) mod push_session;
#[cfg(madsim)]
pub(crate) mod queues;
#[cfg(madsim)]
pub(crate) mod redis_port;
#[cfg(madsim)]
pub(crate) mod replay;
pub mod requests;
#[cfg(madsim)]
pub(crate) mod sentinel;
#[cfg(madsim)]
pub(crate) mod swaps;
#[cfg(any(madsim, test))]
pub(crate) mod tables;
#[cfg(madsim)]
pub(crate) mod tracking;
#[cfg(madsim)]
pub(crate) mod typed;
