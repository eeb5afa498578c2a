//! Timers that follow the node's own clock.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::simulated::now_ns;
use crate::simulated::timers::Alarm;
use crate::simulated::world::world;

/// The shortest sleep, in nanoseconds. It ensures that a loop of zero-length sleeps advances time.
const SLEEP_NS_MIN: u64 = 1000;

/// The longest sleep, in nanoseconds: a century, so that deadlines do not overflow.
const SLEEP_NS_MAX: u64 = 100 * 365 * 24 * 60 * 60 * 1_000_000_000;

/// Waits for at least `duration` on this node's clock, with microsecond precision. As with Linux
/// timers, time during which the machine is suspended does not count.
pub fn sleep(duration: Duration) -> impl Future<Output = ()> {
    let wait_ns = duration.as_nanos().clamp(SLEEP_NS_MIN.into(), SLEEP_NS_MAX.into()) as u64;
    Sleep { wait_ns, deadline_ns: None, alarm: Alarm::default() }
}

struct Sleep {
    wait_ns: u64,
    /// The deadline in terms of `Clock::awake_ns`. Set on the first poll.
    deadline_ns: Option<u64>,
    alarm: Alarm,
}

impl Future for Sleep {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Sleep>, context: &mut Context<'_>) -> Poll<()> {
        if self.alarm.is_set(context) { Poll::Pending } else { self.check_deadline(context) }
    }
}

impl Sleep {
    /// Not inlined, because the simulator's speed is limited by instruction fetches.
    #[inline(never)]
    fn check_deadline(&mut self, context: &Context<'_>) -> Poll<()> {
        let clock = world().this_node().clock.borrow();
        let awake_ns = clock.awake_ns(now_ns());
        let deadline_ns = *self.deadline_ns.get_or_insert(awake_ns + self.wait_ns);
        if deadline_ns <= awake_ns {
            return Poll::Ready(());
        }
        // If the drift changes or the machine is suspended before then, the next poll sets the
        // alarm again.
        self.alarm.set(clock.true_ns(deadline_ns), context);
        Poll::Pending
    }
}
