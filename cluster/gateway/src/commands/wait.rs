//! `WAIT`: blocks until enough replicas have the connection's writes, or until its timeout.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime::{sleep, timeout};
use evenkeel_wire::reply::Reply;

use super::{CommandContext, Outcome};
use crate::service::Service;

/// The pause between two counts doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A longer timeout, of about 50 days, counts as none.
const TIMEOUT_MS_MAX: u64 = 1 << 32;

pub(super) fn execute<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    replica_count: i64,
    timeout_ms: u64,
) -> Outcome {
    if ctx.exec.is_some() {
        return current_count(ctx);
    }

    let service = Rc::clone(&ctx.shared.service);
    let client = Rc::clone(ctx.client);
    let keyspace = ctx.session.keyspace;
    let order = ctx.session.order.clone();
    let wanted = usize::try_from(replica_count).unwrap_or(0);
    let is_cancelled = Rc::new(Cell::new(false));
    ctx.session.cancel_wait = Some(Rc::clone(&is_cancelled));

    Outcome::pending(async move {
        let node = service.node();
        let followers = node.as_ref().and_then(|node| node.follower_counter(keyspace));
        let mut count = 0;
        let mut pause = PAUSE_MIN;

        let wait = async {
            loop {
                let counted = match (&followers, &node) {
                    (Some(count), _) => Some(count()),
                    (None, Some(node)) => node.count_replicas(keyspace, wanted, &order).await,
                    (None, None) => Some(service.replicas_in_sync(keyspace)),
                };
                count = counted.unwrap_or(0);
                if counted.is_none() || wanted <= count {
                    return is_cancelled.set(false);
                } else if is_cancelled.get() || client.close_reason().is_some() {
                    return;
                }
                sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        };

        match timeout_ms {
            1..TIMEOUT_MS_MAX => _ = timeout(Duration::from_millis(timeout_ms), wait).await,
            _ => wait.await,
        }
        Reply::Integer(count as i64)
    })
}

/// Returns the reply inside a transaction, where `WAIT` does not block.
fn current_count<S: Service>(ctx: &CommandContext<'_, S>) -> Outcome {
    Outcome::Reply(Reply::Integer(ctx.shared.service.replicas_in_sync(ctx.session.keyspace) as i64))
}
