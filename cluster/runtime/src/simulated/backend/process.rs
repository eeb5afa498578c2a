//! Termination of a simulated process, on request or after a fatal error such as a disk failure.

use std::error::Error;
use std::future::{pending, poll_fn};
use std::rc::Rc;

use crate::simulated::nodes::{self, ProcessFailed};
use crate::simulated::world::world;

/// Kills this node immediately because its state can no longer be trusted. The supervisor finds the
/// reason in `simulated::failures` and decides when to restart it.
pub async fn fail(reason: &str) -> ! {
    nodes::fail(reason);
    pending().await
}

/// Like `fail`, for synchronous code. It unwinds the current task, and the unwinding stops there.
pub fn fail_now(reason: String) -> ! {
    nodes::fail(&reason);
    std::panic::resume_unwind(Box::new(ProcessFailed))
}

/// Like `fail_now`. The supervisor gets the error from `Failure::error`.
pub fn fail_with(error: impl Error + 'static) -> ! {
    let reason = error.to_string();
    nodes::set_fatal_error(Rc::new(error));
    fail_now(reason)
}

/// The same as `fail_with`. The supervisor is not told that a restart cannot help.
pub fn give_up_with(error: impl Error + 'static) -> ! {
    fail_with(error)
}

/// Waits until the supervisor calls `simulated::terminate` for this node.
pub async fn terminated() {
    poll_fn(|context| world().this_node().poll_terminated(context.waker())).await;
}

/// Has no effect, because a simulated failure ends only its own node.
pub fn contain_failures(_handler: impl FnOnce(&str) + 'static) {}
