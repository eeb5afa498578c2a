//! Waiting, on the node's own clock.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::simulated::now_ns;
use crate::simulated::timers::Alarm;
use crate::simulated::world::world;

/// No sleep is shorter, in nanoseconds: a loop of empty sleeps must still let time pass.
const SLEEP_NS_MIN: u64 = 1000;

/// No sleep is longer, in nanoseconds: a century, so that deadlines can be added to.
const SLEEP_NS_MAX: u64 = 100 * 365 * 24 * 60 * 60 * 1_000_000_000;

/// Waits at least `duration` on this node's clock, to the microsecond. While its machine is suspended the
/// time stands still, as it does for timers of Linux.
pub fn sleep(duration: Duration) -> impl Future<Output = ()> {
    let wait_ns = duration.as_nanos().clamp(SLEEP_NS_MIN.into(), SLEEP_NS_MAX.into()) as u64;
    Sleep { wait_ns, deadline_ns: None, alarm: Alarm::default() }
}

struct Sleep {
    wait_ns: u64,
    /// As the node counts its time awake; known from the first poll on.
    deadline_ns: Option<u64>,
    alarm: Alarm,
}

impl Future for Sleep {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Sleep>, context: &mut Context<'_>) -> Poll<()> {
        if self.alarm.is_set(context) { Poll::Pending } else { self.look_at_clock(context) }
    }
}

impl Sleep {
    /// One copy for all who sleep: the simulator's time goes into fetching instructions.
    #[inline(never)]
    fn look_at_clock(&mut self, context: &Context<'_>) -> Poll<()> {
        let clock = world().this_node().clock.borrow();
        let awake_ns = clock.awake_ns(now_ns());
        let deadline_ns = *self.deadline_ns.get_or_insert(awake_ns + self.wait_ns);
        if deadline_ns <= awake_ns {
            return Poll::Ready(());
        }
        // The drift may change before then, or the machine be suspended: then it is set again.
        self.alarm.set(clock.true_ns(deadline_ns), context);
        Poll::Pending
    }
}
