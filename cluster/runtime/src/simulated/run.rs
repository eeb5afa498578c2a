//! Runs one simulation from a seed.

use std::collections::BTreeMap;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use madsim::Config;
use madsim::runtime::Runtime;

use super::record::{self, Event, EventHash};
use super::world::{self, world};
use super::{nodes, timers};

/// The result of a run.
#[derive(Debug)]
pub struct Run<T> {
    /// The supervisor's return value, or the payload of the panic that ended the run. The panic can
    /// come from the supervisor, a node or a deadlock.
    pub outcome: thread::Result<T>,
    /// The hash of all events. It is the same for every run of the same seed.
    pub hash: EventHash,
    /// The number of events of each kind.
    pub counts: BTreeMap<&'static str, u64>,
    /// The most recent events, oldest first.
    pub recent: Vec<Event>,
    /// The id of each node as it appears in events, and its name.
    pub names: Vec<(String, String)>,
}

/// Returns the seed of the current run, from which callers can derive their own streams.
pub fn seed() -> u64 {
    world().seed
}

/// Runs `main` as the supervisor of a new simulation and waits for it. The run gets a new host
/// thread, because std seeds its hash maps once per thread.
pub fn run<F, M>(seed: u64, main: M) -> Run<F::Output>
where
    M: FnOnce() -> F + Send + 'static,
    F: Future,
    F::Output: Send + 'static,
{
    run_keeping(seed, record::EVENT_COUNT_MIN, main)
}

/// Like `run`, but keeps the last `event_count` events. This affects only memory use.
pub fn run_keeping<F, M>(seed: u64, event_count: usize, main: M) -> Run<F::Output>
where
    M: FnOnce() -> F + Send + 'static,
    F: Future,
    F::Output: Send + 'static,
{
    let simulation = move || {
        let runtime = Runtime::with_seed_and_config(seed, Config::default());
        let supervisor = async {
            world::begin(seed);
            record::set_capacity(event_count);
            madsim::task::spawn_local(timers::drive());
            // Boxed, because madsim would copy a large future on the stack several times.
            let output = Box::pin(main()).await;
            world().has_ended.set(true);
            output
        };
        let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(supervisor)));
        let run = Run {
            outcome,
            hash: record::hash(),
            counts: record::counts(),
            recent: record::recent(),
            names: nodes::names(),
        };
        world::end();
        run
    };
    match thread::Builder::new().name(format!("seed {seed}")).spawn(simulation) {
        Ok(handle) => handle.join().unwrap_or_else(|payload| std::panic::resume_unwind(payload)),
        Err(error) => panic!("failed to spawn a thread for seed {seed}: {error}"),
    }
}
