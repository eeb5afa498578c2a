//! Replays a client's entries of a decision log at their recorded times.
//!
//! **Invariant.** A complete log reproduces the run event by event, which a test verifies. With a
//! partial log, a slow request delays the following ones as for any client, a missing session is
//! opened when needed, and a request that gets no connection within the client timeout is skipped.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use crate::environment::fault::NodeIndex;
use crate::reports::repro::DecisionRecord;
use crate::simulation::World;

/// Pause between two connection attempts.
const PAUSE: Duration = Duration::from_millis(20);
/// How long after the faults a client keeps its connection if the log does not record that it stopped.
const LINGER: Duration = Duration::from_secs(60);

/// Replays the entries selected by `is_own`. `ask` returns the session unless it has ended. Returns
/// only if the log records that the client stopped.
pub(crate) async fn replay<Session>(
    world: &World,
    is_own: impl Fn(&DecisionRecord) -> bool,
    connect: impl AsyncFn(NodeIndex) -> Option<Session>,
    mut ask: impl AsyncFnMut(Session, &DecisionRecord) -> Option<Session>,
) {
    let mut node = 0;
    let mut session = None;
    for record in world.script.iter().flatten().filter(|record| is_own(record)) {
        if record.is_connect() {
            sleep_until(record.at_ns).await;
            if !world.asks.get() {
                return;
            }
        }
        if record.is_connect() || node != record.node || session.is_none() {
            drop(session.take());
            (node, session) = (record.node, connect(record.node).await);
        }
        if record.is_connect() {
            continue;
        }
        let late_ns = record.at_ns + world.plan.knobs.client_timeout.as_nanos() as u64;
        while session.is_none() && simulated::now_ns() <= late_ns {
            runtime::sleep(PAUSE).await;
            session = connect(node).await;
        }
        if let Some(open) = session.take() {
            sleep_until(record.at_ns).await;
            world.command_log.borrow_mut().set_step(Some((record.client, record.at_ns)));
            session = ask(open, &record.with_commands(None)).await;
            world.command_log.borrow_mut().set_step(None);
        }
    }

    // The recorded client was still running when the run failed. Its connection must not count as a leak.
    sleep_until((world.plan.duration + LINGER).as_nanos() as u64).await;
    drop(session);
    std::future::pending::<()>().await;
}

async fn sleep_until(at_ns: u64) {
    let now_ns = simulated::now_ns();
    if now_ns < at_ns {
        simulated::sleep_true(Duration::from_nanos(at_ns - now_ns)).await;
    }
}
