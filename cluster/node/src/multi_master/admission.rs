//! Back-pressure: limits the reads and writes that a node coordinates at one time. The others wait
//! here, before their timeouts start, and not in the queues of the replicas.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use tokio::sync::{Semaphore, oneshot};

use super::Result;

/// Maximum total size of the requests in progress, in bytes.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// A request counts as at least this many bytes, which limits their number.
pub(super) const REQUEST_BYTES_MIN: usize = 16 * 1024;
/// Maximum number of requests in progress for one hash slot, which a replica serves one at a time.
const COUNT_PER_SLOT_MAX: usize = 16;
/// Hash slots share this many limits.
const STRIPE_COUNT: usize = 256;

#[derive(evenkeel_derive::Tables)]
pub(super) struct Admission {
    bytes: Semaphore,
    stripes: Vec<Semaphore>,
    /// A request stops counting after this time, so that those which wait for a failed replica do
    /// not block the others.
    counted_for_us: u64,
    deadlines: runtime::Deadlines,
}

impl Admission {
    pub(super) fn new(request_timeout: Duration) -> Rc<Admission> {
        Rc::new(Admission {
            bytes: Semaphore::new(BYTES_MAX),
            stripes: (0..STRIPE_COUNT).map(|_| Semaphore::new(COUNT_PER_SLOT_MAX)).collect(),
            counted_for_us: request_timeout.as_micros() as u64 / 2,
            deadlines: runtime::Deadlines::default(),
        })
    }

    /// Runs a request that transfers about `size` bytes, once the limits allow it.
    pub(super) async fn run<T: 'static>(
        self: Rc<Self>,
        slot: u16,
        size: usize,
        request: impl Future<Output = Result<T>> + 'static,
    ) -> Result<T> {
        let (sender, receiver) = oneshot::channel();
        // In its own task, because a connection stops polling while its client does not read.
        drop(runtime::spawn(async move {
            let permits = (
                self.stripes[usize::from(slot) % STRIPE_COUNT].acquire().await,
                self.bytes.acquire_many(size.clamp(REQUEST_BYTES_MIN, BYTES_MAX) as u32).await,
            );
            if sender.is_closed() {
                return;
            }
            let mut request = pin!(request);
            let until_us = runtime::clock::monotonic_us() + self.counted_for_us;
            let early = self.deadlines.timeout_at(until_us, &mut request).await;
            drop(permits);
            let _gone = sender.send(if let Ok(result) = early { result } else { request.await });
        }));
        receiver.await.unwrap_or_else(|_| Err(ErrorKind::Stopping.error("")))
    }
}
