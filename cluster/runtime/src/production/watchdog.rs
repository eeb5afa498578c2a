//! A second thread that acts while the node's own thread is computing.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use super::clock::monotonic_us;

/// Calls `check` on another thread, again after each pause that it returns. It gets the monotonic
/// time, and a function that tells whether the calling thread is computing rather than blocked.
///
/// # Errors
/// The thread cannot be started, or `/proc` is not mounted.
#[expect(clippy::disallowed_methods, reason = "the thread runs no tasks")]
pub fn spawn(
    mut check: impl FnMut(u64, &dyn Fn() -> bool) -> Option<Duration> + Send + 'static,
) -> io::Result<()> {
    let stat = File::open("/proc/thread-self/stat")?;
    let run = move || {
        while let Some(pause) = check(monotonic_us(), &|| is_runnable(&stat)) {
            std::thread::sleep(pause);
        }
    };
    std::thread::Builder::new().name("watchdog".to_owned()).spawn(run).map(drop)
}

/// The state follows the thread's name, which is in parentheses.
fn is_runnable(stat: &File) -> bool {
    let mut line = [0; 64];
    stat.read_at(&mut line, 0).is_ok()
        && line.rsplit(|byte| *byte == b')').next().is_some_and(|rest| rest.starts_with(b" R"))
}
