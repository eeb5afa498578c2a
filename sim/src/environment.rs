//! The environment that nodes run in: simulated disks and hosts, faults and their injection, the
//! operator, and the harness for real processes.

#[cfg(madsim)]
pub(crate) mod active_faults;
pub mod buggify;
#[cfg(madsim)]
mod chains;
pub mod disk;
pub mod fault;
pub(crate) mod fault_windows;
#[cfg(madsim)]
pub(crate) mod hosts;
#[cfg(madsim)]
pub(crate) mod injector;
#[cfg(madsim)]
mod long_work;
#[cfg(madsim)]
pub(crate) mod lost_flush;
#[cfg(madsim)]
pub(crate) mod machine_faults;
#[cfg(madsim)]
pub(crate) mod operator;
#[cfg(madsim)]
pub(crate) mod planted_bugs;
#[cfg(madsim)]
pub(crate) mod preparation;
#[cfg(madsim)]
pub mod probes;
#[cfg(madsim)]
pub(crate) mod process_memory;
#[cfg(madsim)]
pub(crate) mod readmission;
#[cfg(not(madsim))]
pub mod real;
#[cfg(madsim)]
pub(crate) mod save_file;
#[cfg(madsim)]
pub(crate) mod scripts;
#[cfg(madsim)]
pub(crate) mod servers;
#[cfg(madsim)]
pub(crate) mod stalls;
