//! `WAIT`: blocks until enough replicas have the connection's writes, or until its timeout.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::{Mode, PipelineOrder};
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
    let (service, client) = (Rc::clone(&ctx.shared.service), Rc::clone(ctx.client));
    let (keyspace, order) = (ctx.session.keyspace, ctx.session.order.clone());
    let wanted = usize::try_from(replica_count).unwrap_or(0);
    let is_cancelled = Rc::new(Cell::new(false));
    ctx.session.cancel_wait = Some(Rc::clone(&is_cancelled));
    Outcome::pending(async move {
        let (mut count, mut pause) = (0, PAUSE_MIN);
        let wait = async {
            loop {
                let counted = count_replicas(&service, keyspace, wanted, &order).await;
                count = counted.unwrap_or(0);
                let is_closing = is_cancelled.get() || client.close_reason().is_some();
                if counted.is_none() || wanted <= count || is_closing {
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
pub(super) fn current_count<S: Service>(ctx: &CommandContext<'_, S>) -> Outcome {
    Outcome::Reply(Reply::Integer(ctx.shared.service.replicas_in_sync(ctx.session.keyspace) as i64))
}

/// Returns `None` if no replica will ever be counted.
async fn count_replicas<S: Service>(
    service: &Rc<S>,
    keyspace: u8,
    wanted: usize,
    order: &PipelineOrder,
) -> Option<usize> {
    match service.node().filter(|node| node.keyspace_mode(keyspace) != Some(Mode::Paxos)) {
        Some(node) => node.count_replicas(keyspace, wanted, order).await,
        None => Some(service.replicas_in_sync(keyspace)),
    }
}
