//! Waiting, on the node's own clock.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use crate::simulated::now_ns;
use crate::simulated::timers::Alarm;
use crate::simulated::world::with_this_node;

/// No sleep is shorter, in nanoseconds: a loop of empty sleeps must still let time pass.
const SLEEP_NS_MIN: u64 = 1000;

/// No sleep is longer, in nanoseconds: a century, so that deadlines can be added to.
const SLEEP_NS_MAX: u64 = 100 * 365 * 24 * 60 * 60 * 1_000_000_000;

/// Waits at least `duration` on this node's clock, to the microsecond. While its machine is suspended the
/// time stands still, as it does for timers of Linux.
pub fn sleep(duration: Duration) -> impl Future<Output = ()> {
    let wait_ns = duration.as_nanos().clamp(SLEEP_NS_MIN.into(), SLEEP_NS_MAX.into()) as u64;
    let (mut deadline_ns, mut alarm) = (None, Alarm::default());
    poll_fn(move |context| {
        if alarm.is_set(context) {
            return Poll::Pending;
        }
        with_this_node(|node| {
            let clock = node.clock.borrow();
            let awake_ns = clock.awake_ns(now_ns());
            let deadline_ns = *deadline_ns.get_or_insert(awake_ns + wait_ns);
            if deadline_ns <= awake_ns {
                return Poll::Ready(());
            }
            // The drift may change before then, or the machine be suspended: then it is set again.
            alarm.set(clock.true_ns(deadline_ns), context);
            Poll::Pending
        })
    })
}
