//! The output of a run: failure report, repro file and its minimization, timeline page and fault
//! coverage.

#[cfg(madsim)]
pub(crate) mod commands;
pub mod coverage;
#[cfg(any(madsim, test))]
pub(crate) mod events;
pub mod failure;
#[cfg(madsim)]
pub(crate) mod fault_effects;
#[cfg(madsim)]
pub(crate) mod keyspace;
pub mod minimize;
pub mod repro;
#[cfg(any(madsim, test))]
pub(crate) mod text;
#[cfg(madsim)]
pub mod timeline;
