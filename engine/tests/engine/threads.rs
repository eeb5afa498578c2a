//! Checks the queues that the engine's threads share. `loom` runs each test for every interleaving,
//! and a lost wake-up shows as a deadlock.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::future::poll_fn;

use loom::future::block_on;
use loom::sync::{self, Arc, Condvar, Mutex};
use loom::thread::{self, JoinHandle};

use self::mailbox::{Inbox, Outbox};

#[path = "../../src/disk/mailbox.rs"]
mod mailbox;

/// A model of an eventfd.
#[derive(Default)]
struct EventFd {
    is_set: Mutex<bool>,
    condvar: Condvar,
}

impl EventFd {
    fn notify(&self) {
        *self.is_set.lock().unwrap() = true;
        self.condvar.notify_one();
    }

    fn wait(&self) {
        let mut is_set = self.is_set.lock().unwrap();
        while !std::mem::take(&mut *is_set) {
            is_set = self.condvar.wait(is_set).unwrap();
        }
    }
}

/// Waits for `count` completions.
fn collect(outbox: &Outbox<u8>, count: usize) -> Vec<u8> {
    let mut taken = Vec::new();
    while taken.len() < count {
        block_on(poll_fn(|context| outbox.poll(context, &mut taken)));
    }
    taken
}

/// With two producer threads, as in the pool, each completion arrives once and wakes the consumer.
#[test]
#[ignore = "ci"]
fn no_completion_wake_up_is_lost() {
    loom::model(|| {
        let outbox = Arc::new(Outbox::new());
        let threads = [1, 2].map(|number| {
            let outbox = Arc::clone(&outbox);
            thread::spawn(move || outbox.push(number))
        });
        let mut taken = collect(&outbox, 2);
        taken.sort_unstable();
        assert_eq!(taken, [1, 2]);
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    });
}

/// The state that a disk shares with its reactor thread.
struct Ring {
    inbox: Inbox<u8>,
    outbox: Outbox<u8>,
    event: EventFd,
}

impl Ring {
    /// Starts a reactor thread that takes, completes and sleeps like the real one, until `count`
    /// requests are done or the inbox is closed.
    fn start(mut count: usize) -> (Arc<Ring>, JoinHandle<()>) {
        let inbox = Inbox::new();
        let outbox = Outbox::new();
        let event = EventFd::default();
        let ring = Arc::new(Ring { inbox, outbox, event });
        let shared = Arc::clone(&ring);
        let reactor = thread::spawn(move || {
            loop {
                let (requests, is_closed) = shared.inbox.take();
                count -= requests.len();
                shared.outbox.extend(requests);
                if is_closed || count == 0 {
                    return;
                }
                shared.event.wait();
            }
        });
        (ring, reactor)
    }
}

/// Both requests complete in order, although only some pushes notify the reactor and nothing
/// follows them.
#[test]
#[ignore = "ci"]
fn no_request_wake_up_is_lost() {
    loom::model(|| {
        let (ring, reactor) = Ring::start(2);
        [1, 2].into_iter().for_each(|number| ring.inbox.push(number, || ring.event.notify()));
        assert_eq!(collect(&ring.outbox, 2), [1, 2]);
        reactor.join().unwrap();
    });
}

/// A request pushed just before the inbox is closed still completes, and the reactor then exits.
#[test]
fn the_last_request_completes_before_shutdown() {
    loom::model(|| {
        let (ring, reactor) = Ring::start(usize::MAX);
        ring.inbox.push(1, || ring.event.notify());
        ring.inbox.close(|| ring.event.notify());
        reactor.join().unwrap();
        assert_eq!(collect(&ring.outbox, 1), [1]);
    });
}
