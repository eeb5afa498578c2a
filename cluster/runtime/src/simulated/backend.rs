//! The simulated backend as a node sees it. It has the same API as `production`.

pub use self::random::random_u64;
pub(crate) use self::task::NodeFuture;
pub use self::task::{Task, spawn, yield_now};
pub use self::time::sleep;

pub mod clock;
pub mod io_threads;
pub mod net;
pub mod process;
mod random;
mod task;
mod time;
pub mod watchdog;
