//! The production backend: tokio on a single thread, with the kernel's sockets, clocks and
//! randomness.

pub use self::random::random_u64;
pub use self::task::{Task, block_on, spawn, try_block_on, yield_now};
pub use self::time::sleep;

pub mod clock;
pub mod io_threads;
pub mod net;
#[cfg(not(feature = "tls"))]
mod no_tls;
pub mod process;
mod random;
pub mod siblings;
mod task;
mod time;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub mod watchdog;
