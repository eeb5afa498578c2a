//! The runtime abstraction: tasks, timers, network, clocks and randomness.
//!
//! This is the only production crate that knows whether it runs in a simulation. The production
//! backend is tokio on a single thread. With `--cfg madsim`, madsim runs the tasks and keeps the
//! virtual time, and this crate simulates the network and each node's clocks (see `simulated`).
//! Both backends have the same API and semantics.
//!
//! **Invariant.** Apart from disk I/O, all of a node's external input passes through this crate, so
//! a whole cluster can be replayed from one seed.

#[cfg(not(madsim))]
use crate::production as backend;
#[cfg(madsim)]
use crate::simulated::backend;

pub use crate::backend::{Task, clock, net, process, random_u64, sleep, spawn, yield_now};
pub use crate::backend::{io_threads, watchdog};
pub use crate::combinators::{Either, Elapsed, either, next_tick, timeout};
pub use crate::deadlines::Deadlines;
pub use crate::digest::digest;

#[cfg(not(madsim))]
pub use crate::production::block_on;
#[cfg(not(madsim))]
pub use crate::production::{siblings, try_block_on};

/// The idle time after which TCP keepalive probes start on an accepted connection.
pub const KEEPALIVE: std::time::Duration = std::time::Duration::from_secs(60);

/// The name of an I/O thread, without its number.
pub const IO_THREAD_PREFIX: &str = "client-io-";

/// The name of the thread of a server's further member, without its number.
pub const MEMBER_THREAD_PREFIX: &str = "member-";

mod combinators;
mod deadlines;
mod digest;
pub mod memory;
#[cfg(not(madsim))]
mod production;
#[cfg(madsim)]
pub mod simulated;
pub mod tls;
