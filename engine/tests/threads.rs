//! What the engine's threads share, in every order in which they can take turns: `loom` runs each test once for each.
//! A wake-up that is lost shows as a deadlock.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on may stop")]

use std::future::poll_fn;

use loom::future::block_on;
use loom::sync::{self, Arc, Condvar, Mutex};
use loom::thread::{self, JoinHandle};

use self::mailbox::{Inbox, Outbox};

#[path = "../src/disk/mailbox.rs"]
mod mailbox;

/// As an eventfd.
#[derive(Default)]
struct Bell {
    has_rung: Mutex<bool>,
    rings: Condvar,
}

impl Bell {
    fn ring(&self) {
        *self.has_rung.lock().unwrap() = true;
        self.rings.notify_one();
    }

    fn wait(&self) {
        let mut has_rung = self.has_rung.lock().unwrap();
        while !std::mem::take(&mut *has_rung) {
            has_rung = self.rings.wait(has_rung).unwrap();
        }
    }
}

/// Until so many have come.
fn collect(outbox: &Outbox<u8>, count: usize) -> Vec<u8> {
    let mut taken = Vec::new();
    while taken.len() < count {
        block_on(poll_fn(|context| outbox.poll(context, &mut taken)));
    }
    taken
}

/// Goal: each completion arrives once, and wakes who waits. Method: two threads, as the pool has them.
#[test]
fn no_completion_is_slept_through() {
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

/// What a disk and the thread of its ring share.
struct Ring {
    inbox: Inbox<u8>,
    outbox: Outbox<u8>,
    bell: Bell,
}

impl Ring {
    /// With a thread that takes, completes and sleeps, as the real one does, until so many are done or no more come.
    fn start(mut count: usize) -> (Arc<Ring>, JoinHandle<()>) {
        let (inbox, outbox, bell) = (Inbox::new(), Outbox::new(), Bell::default());
        let ring = Arc::new(Ring { inbox, outbox, bell });
        let shared = Arc::clone(&ring);
        let reactor = thread::spawn(move || {
            loop {
                let (requests, is_closed) = shared.inbox.take();
                count -= requests.len();
                shared.outbox.extend(requests);
                if is_closed || count == 0 {
                    return;
                }
                shared.bell.wait();
            }
        });
        (ring, reactor)
    }
}

/// Goal: each request is carried out, in order, though the bell rings only for some. Method: two, and nothing after them.
#[test]
fn no_request_is_slept_through() {
    loom::model(|| {
        let (ring, reactor) = Ring::start(2);
        [1, 2].into_iter().for_each(|number| ring.inbox.push(number, || ring.bell.ring()));
        assert_eq!(collect(&ring.outbox, 2), [1, 2]);
        reactor.join().unwrap();
    });
}

/// Goal: a disk that is dropped ends, and not before what it was given. Method: a request right before the end.
#[test]
fn the_last_request_is_carried_out() {
    loom::model(|| {
        let (ring, reactor) = Ring::start(usize::MAX);
        ring.inbox.push(1, || ring.bell.ring());
        ring.inbox.close(|| ring.bell.ring());
        reactor.join().unwrap();
        assert_eq!(collect(&ring.outbox, 1), [1]);
    });
}
