//! Future combinators shared by the production and simulated backends. They never break a tie at
//! random.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use crate::backend::{clock, sleep};

/// The output of whichever of two futures was ready first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Either<A, B> {
    /// The first future's output. It wins if both are ready.
    Left(A),
    /// The second future's output.
    Right(B),
}

/// The error returned when a `timeout` expires before its future is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl std::fmt::Display for Elapsed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("timed out")
    }
}

impl std::error::Error for Elapsed {}

/// Waits until one of two futures is ready and drops the other.
///
/// The choice is biased: `first` is always polled first, so it starves `second` if it is always
/// ready. An unbiased select would use a random generator that the simulator's seed does not
/// control.
pub async fn either<A: Future, B: Future>(first: A, second: B) -> Either<A::Output, B::Output> {
    let mut first = pin!(first);
    let mut second = pin!(second);
    poll_fn(|context| {
        if let Poll::Ready(output) = first.as_mut().poll(context) {
            return Poll::Ready(Either::Left(output));
        }
        second.as_mut().poll(context).map(Either::Right)
    })
    .await
}

/// Waits until this node's monotonic clock reaches the next multiple of `period` (at least one
/// microsecond).
///
/// Use it for periodic tasks. Tasks whose periods divide each other then wake together, and
/// wake-ups are the main cost of an idle process.
pub fn next_tick(period: Duration) -> impl Future<Output = ()> {
    let period_us = (period.as_micros() as u64).max(1);
    sleep(Duration::from_micros(period_us - clock::monotonic_us() % period_us))
}

/// Waits for `future` for at most `duration` on this node's clock, counted from the first poll.
///
/// # Errors
/// `Elapsed` if the time runs out, in which case the future is dropped. A future that is ready at
/// the deadline still succeeds.
pub fn timeout<F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    Timeout { future, sleep: sleep(duration) }
}

pin_project! {
    /// Implemented by hand because an async function would store the future twice: as its argument
    /// and as the awaited value.
    pub(crate) struct Timeout<F, S> {
        #[pin]
        pub(crate) future: F,
        #[pin]
        pub(crate) sleep: S,
    }
}

impl<F: Future, S: Future<Output = ()>> Future for Timeout<F, S> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(Ok(output));
        }
        this.sleep.poll(context).map(|()| Err(Elapsed))
    }
}
