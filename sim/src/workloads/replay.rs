//! Doing what a decision log says, when it says so.
//!
//! **Invariant.** A whole log makes the run again, event by event: a test shows it. Of one with gaps, what comes
//! before delays what comes after, as it does for any client, a session that is missing is made in time, and what
//! cannot be asked within the client's patience is not asked.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use crate::environment::fault::NodeIndex;
use crate::reports::repro::Asked;
use crate::simulation::World;

/// Between two tries to connect.
const PAUSE: Duration = Duration::from_millis(20);

/// Goes through somebody's entries; `ask` gives the session back unless it is over. Ends if they say that he left.
pub(crate) async fn recite<Session>(
    world: &World,
    is_own: impl Fn(&Asked) -> bool,
    connect: impl AsyncFn(NodeIndex) -> Option<Session>,
    mut ask: impl AsyncFnMut(Session, &Asked) -> Option<Session>,
) {
    let (mut node, mut session) = (0, None);
    for asked in world.script.iter().flatten().filter(|asked| is_own(asked)) {
        if asked.is_turn() {
            sleep_until(asked.at_ns).await;
            if !world.asks.get() {
                return;
            }
        }
        if asked.is_turn() || node != asked.node || session.is_none() {
            drop(session.take());
            (node, session) = (asked.node, connect(asked.node).await);
        }
        if asked.is_turn() {
            continue;
        }
        let late_ns = asked.at_ns + world.plan.knobs.client_timeout.as_nanos() as u64;
        while session.is_none() && simulated::now_ns() <= late_ns {
            runtime::sleep(PAUSE).await;
            session = connect(node).await;
        }
        if let Some(open) = session.take() {
            sleep_until(asked.at_ns).await;
            session = ask(open, asked).await;
        }
    }
    // Whoever wrote the log did not leave before the world broke.
    std::future::pending::<()>().await;
}

async fn sleep_until(at_ns: u64) {
    let now_ns = simulated::now_ns();
    if now_ns < at_ns {
        simulated::sleep_true(Duration::from_nanos(at_ns - now_ns)).await;
    }
}
