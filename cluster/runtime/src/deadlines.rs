//! Timeouts for many concurrent requests. Almost none of them expires, so the cost that matters is
//! that of setting and cancelling a timer. Requests with nearly the same deadline share one.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::backend::{Task, clock, sleep, spawn};
use crate::combinators::{Elapsed, Timeout};

/// Deadlines are rounded up to a multiple of this many microseconds.
const RESOLUTION_US: u64 = 8_192;

/// A set of shared timers.
#[derive(Default)]
pub struct Deadlines {
    /// Each timer, and the task that fires it.
    timers: RefCell<Vec<(Rc<Timer>, Task<()>)>>,
}

#[derive(Default)]
struct Timer {
    due_us: u64,
    has_fired: Cell<bool>,
    wakers: RefCell<Vec<Option<Waker>>>,
}

/// Waits for a deadline. It joins a timer when it is first polled.
struct Wait<'a> {
    deadlines: &'a Deadlines,
    due_us: u64,
    /// The timer, and the position of the waker in it.
    joined: Option<(Rc<Timer>, usize)>,
}

impl Deadlines {
    /// Like `timeout`, until a time on the monotonic clock. It may expire up to 9 ms late.
    pub fn timeout_at<F: Future>(
        &self,
        deadline_us: u64,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        let due_us = deadline_us.checked_next_multiple_of(RESOLUTION_US).unwrap_or(deadline_us);
        Timeout { future, sleep: Wait { deadlines: self, due_us, joined: None } }
    }

    fn timer(&self, due_us: u64) -> Rc<Timer> {
        let mut timers = self.timers.borrow_mut();
        if let Some((timer, _)) = timers.iter().rfind(|(timer, _)| timer.due_us == due_us) {
            return Rc::clone(timer);
        }
        let unused = timers.extract_if(.., |(timer, _)| Rc::strong_count(timer) == 1);
        unused.for_each(|(_, task)| task.abort());
        let timer = Rc::new(Timer { due_us, ..Timer::default() });
        let weak = Rc::downgrade(&timer);
        let task = spawn(async move {
            sleep(Duration::from_micros(due_us.saturating_sub(clock::monotonic_us()))).await;
            if let Some(timer) = weak.upgrade() {
                timer.has_fired.set(true);
                timer.wakers.borrow_mut().iter_mut().filter_map(Option::take).for_each(Waker::wake);
            }
        });
        timers.push((Rc::clone(&timer), task));
        timer
    }
}

impl Future for Wait<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Wait { deadlines, due_us, joined } = self.get_mut();
        let (timer, position) = joined.get_or_insert_with(|| {
            let timer = deadlines.timer(*due_us);
            let position = timer.wakers.borrow().len();
            timer.wakers.borrow_mut().push(None);
            (timer, position)
        });
        if timer.has_fired.get() {
            return Poll::Ready(());
        }
        match &mut timer.wakers.borrow_mut()[*position] {
            Some(waker) => waker.clone_from(context.waker()),
            empty => *empty = Some(context.waker().clone()),
        }
        Poll::Pending
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if let Some((timer, position)) = &self.joined {
            timer.wakers.borrow_mut()[*position] = None;
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::{block_on, yield_now};

    #[test]
    fn waiters_share_a_timer_that_is_never_early_and_unused_timers_are_removed() {
        block_on(async {
            let deadlines = Rc::new(Deadlines::default());
            let deadline_us = clock::monotonic_us() + 20_000;
            let waiters = [(); 3].map(|()| {
                let deadlines = Rc::clone(&deadlines);
                spawn(async move {
                    deadlines.timeout_at(deadline_us, std::future::pending::<()>()).await
                })
            });
            for hours in 1..100 {
                assert_eq!(deadlines.timeout_at(hours * 3_600_000_000, yield_now()).await, Ok(()));
                assert!(deadlines.timers.borrow().len() <= 2);
            }
            for waiter in waiters {
                assert_eq!(waiter.await, Some(Err(Elapsed)));
                assert!(deadline_us <= clock::monotonic_us());
            }
        });
    }
}
