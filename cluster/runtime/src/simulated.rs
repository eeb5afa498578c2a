//! The simulated backend, and the API through which the simulator controls nodes and injects
//! faults.
//!
//! madsim schedules the tasks, kills, pauses and restarts the nodes, and keeps the virtual time.
//!
//! Each run has its own host thread (see `run`). Its first task is the *supervisor*, which drives
//! the simulation and creates nodes with `create_node`. *True time* is the virtual time since the
//! start of the run, in nanoseconds (`now_ns`). Only the supervisor uses it; nodes read their own
//! clocks.
//!
//! ```text
//! clocks    per-node clocks: offset, drift, jumps, freezes
//! cpu       slow CPUs
//! dns       name resolution and its faults
//! network   links, partitions, resets, duplicates
//! nodes     create, kill, restart, pause, fail
//! record    the event hash and the most recent events
//! streams   independent random streams derived from the seed
//! timers    true time and the queue of future actions
//! ```
//!
//! **Invariant.** A run is a function of its seed. Every choice is drawn from a seeded stream,
//! every iterated collection is ordered, and nothing depends on the host.

pub use self::nodes::{
    Failure, Kill, NodeId, create_node, delays, failures, incarnation, is_running, kill, name,
    next_failure, pause, restart, resume, set_address, slow_down, supervisor, suspend, task_counts,
    terminate, this_node,
};
pub use self::run::{Run, run, run_keeping, seed};
pub use self::timers::{now_ns, schedule, sleep_true};

pub(crate) mod backend;
pub mod bugs;
pub mod clocks;
mod cpu;
pub mod dns;
pub mod network;
mod nodes;
pub mod record;
mod run;
pub mod streams;
mod timers;
mod world;
