//! Limits the number of nodes that run at once, so that tests run side by side without timeouts.
//!
//! **Invariant.** A test waits only while it has no reservation, so tests cannot deadlock. It keeps
//! its reservation until its thread ends.

use std::cell::Cell;
use std::io::Write;
use std::sync::{Condvar, Mutex};
use std::time::Instant;

/// Unoptimized nodes that keep one core busy in an average test.
const NODES_PER_CORE: usize = 5;

/// The first waiting test holds this, so that small clusters cannot starve a large one.
static QUEUE: Mutex<()> = Mutex::new(());
static RESERVED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local!(static OWN: Reservation = const { Reservation(Cell::new(0)) });

struct Reservation(Cell<usize>);

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED.lock().unwrap() -= self.0.get();
        RELEASED.notify_all();
    }
}

/// Waits until the calling test may run this many nodes.
pub(crate) fn reserve(nodes: u16) {
    let thread = std::thread::current();
    let start = Instant::now();
    let test = thread.name().expect("only a test's own thread starts nodes");
    let budget = NODES_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
    let own = OWN.with(|own| own.0.get());
    let wanted = usize::from(nodes).clamp(own, budget);
    let _first = (own == 0).then(|| QUEUE.lock().unwrap());
    let is_full = |reserved: &mut usize| own == 0 && budget < *reserved + wanted;
    *RELEASED.wait_while(RESERVED.lock().unwrap(), is_full).unwrap() += wanted - own;
    OWN.with(|own| own.0.set(wanted));
    // CI subtracts this from the test's duration.
    if let Some(path) = std::env::var_os("EVENKEEL_TEST_WAITS") {
        let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
        file.write_all(format!("{test} {}\n", start.elapsed().as_secs_f32()).as_bytes()).unwrap();
    }
}
