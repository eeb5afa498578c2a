//! Waiting for one of two things, and with others. The same code in both worlds: no tie is broken by chance.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use crate::ground::{clock, sleep};

/// Which of two futures was ready first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Either<A, B> {
    /// The first one; it also wins when both are ready.
    Left(A),
    /// The second one.
    Right(B),
}

/// The time given to `timeout` passed before the future was ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl std::fmt::Display for Elapsed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the time allowed has passed")
    }
}

impl std::error::Error for Elapsed {}

/// Waits until one of two futures is ready and drops the other.
///
/// Biased: `first` is polled first every time, so a `first` that is always ready starves `second`.
/// An unbiased select draws from a generator that no seed reaches.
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

/// Waits until this node's monotonic clock shows the next multiple of `period`, which is a microsecond at least.
///
/// For what is done again and again: tasks whose periods divide each other are woken together, and to be woken is most of
/// what an idle process pays for.
pub fn next_beat(period: Duration) -> impl Future<Output = ()> {
    let period_us = (period.as_micros() as u64).max(1);
    sleep(Duration::from_micros(period_us - clock::monotonic_us() % period_us))
}

/// Waits for `future`, at most `duration` on this node's clock.
///
/// Its time begins when it is first polled.
///
/// # Errors
/// `Elapsed`: the future was dropped where it stood. If it is ready at the deadline, it wins.
pub fn timeout<F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    Timeout { future, sleep: sleep(duration) }
}

pin_project! {
    /// An async function would keep the future twice: as its argument, and as what it waits for.
    struct Timeout<F, S> {
        #[pin]
        future: F,
        #[pin]
        sleep: S,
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
