//! Planted bugs that make the simulated backend behave like an incorrect production backend.

use std::sync::atomic::{AtomicBool, Ordering};

/// A bug that can be planted in the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// `clock`: the monotonic clock stops while the machine is suspended, as `CLOCK_MONOTONIC` does
    /// on Linux.
    SleepNotCounted,
}

impl Bug {
    /// All bugs.
    pub const ALL: &'static [Bug] = &[Bug::SleepNotCounted];

    /// Returns the name used on command lines and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Bug::SleepNotCounted => "sleep-not-counted",
        }
    }
}

static PLANTED: AtomicBool = AtomicBool::new(false);
static REACHED: AtomicBool = AtomicBool::new(false);

/// Plants `bug` for the whole process. `None` removes it.
pub fn plant(bug: Option<Bug>) {
    PLANTED.store(bug == Some(Bug::SleepNotCounted), Ordering::Relaxed);
}

/// Returns true if `bug` is planted.
pub(crate) fn planted(bug: Bug) -> bool {
    let Bug::SleepNotCounted = bug;
    REACHED.store(true, Ordering::Relaxed);
    PLANTED.load(Ordering::Relaxed)
}

/// Returns true if this process has reached a code site of `bug`.
pub fn was_passed(bug: Bug) -> bool {
    let Bug::SleepNotCounted = bug;
    REACHED.load(Ordering::Relaxed)
}
