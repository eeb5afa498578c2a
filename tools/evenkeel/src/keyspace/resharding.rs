//! Waits until a keyspace has the requested number of shards.

use std::time::Duration;

use evenkeel_runtime::sleep;

use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::listing;
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Gives up if the shards and their nodes stay the same for `timeout_s`.
pub(super) async fn wait(
    connection: &mut Connection,
    name: &str,
    timeout_s: u64,
) -> Result<(), Failure> {
    let mut progress = Progress::new();
    let mut known = Vec::new();
    let mut changed_s = 0.0;

    loop {
        let keyspaces = listing::fetch(connection).await?;
        let keyspace = listing::find(&keyspaces, name)?;
        let Some(target) = keyspace.target_shards else { return Ok(()) };

        let placement = listing::placement(connection, name).await?;
        if placement != known {
            known = placement;
            changed_s = progress.seconds();
        } else if changed_s + (timeout_s as f64) < progress.seconds() {
            let message = format!(
                "`{name}` still has {} shards, and none has moved for {timeout_s} s; the change to \
                 {target} continues when it can",
                keyspace.shards
            );
            return Err(Failure::new(Exit::Unavailable, message).hint(format!(
                "Check `evenkeel status` for a missing node. `--shards {}` ends the change.",
                keyspace.shards
            )));
        }

        progress.at(|_| format!("{} shards, changing to {target}", keyspace.shards));
        sleep(POLL_INTERVAL).await;
    }
}
