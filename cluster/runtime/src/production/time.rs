//! Timers.

use std::time::Duration;

/// Waits for at least `duration`, not counting time during which the machine is suspended. tokio's
/// timers have a granularity of one millisecond.
pub async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}
