//! A load generator and the benchmarks built on it.
//!
//! Servers are measured from outside, over their client protocol, with CPU time read from `/proc`.
//! The load generator has its own clients, so Evenkeel and other systems are measured the same way.
//!
//! **Invariant.** Results come with a baseline: `compare` runs its targets in turn within one run
//! and reports ratios. At a fixed rate, latency is measured from when a request was due and not
//! from when it was sent, which avoids coordinated omission.

use clap::Subcommand;

pub use crate::at_rest::AtRestArguments;
#[cfg(feature = "peers")]
pub use crate::caches::CachesArguments;
pub use crate::compare::CompareArguments;
#[cfg(feature = "peers")]
pub use crate::engines::EnginesArguments;
pub use crate::error::BenchError;
pub use crate::expiry::ExpiryArguments;
pub use crate::failover::FailoverArguments;
pub use crate::hit_ratio::HitRatioArguments;
pub use crate::idle::IdleArguments;
pub use crate::keys::KeysArguments;
pub use crate::leases::LeasesArguments;
pub use crate::load::LoadArguments;
pub use crate::overflow::OverflowArguments;
pub use crate::pauses::PausesArguments;
pub use crate::restart::RestartArguments;
pub use crate::suite::SuiteArguments;
pub use crate::trace::TraceArguments;

mod at_rest;
#[cfg(feature = "peers")]
mod block;
#[cfg(feature = "peers")]
mod caches;
mod clock;
mod compare;
mod console;
mod cpu;
#[cfg(feature = "peers")]
mod engines;
mod error;
mod expiry;
mod failover;
mod grpc;
mod history;
mod hit_ratio;
mod idle;
mod keys;
mod leases;
mod load;
mod overflow;
mod pauses;
mod plot;
mod report;
mod resp;
mod restart;
mod security;
mod suite;
mod talk;
mod target;
mod trace;
mod workload;

/// The suite or a single benchmark.
#[derive(Debug, Subcommand)]
pub enum Benchmark {
    /// Compare Evenkeel with whichever of Valkey, Redis and etcd are installed, in about ten minutes.
    Suite(SuiteArguments),
    /// Compare leases with GET and SET: recomputations, stale values, and the cost of a hit.
    Leases(LeasesArguments),
    /// A single benchmark.
    #[command(flatten)]
    Single(Experiment),
}

impl Benchmark {
    /// Runs the benchmark and prints its results to stdout.
    ///
    /// # Errors
    /// As for [`run`].
    pub fn run(&self) -> Result<(), BenchError> {
        match self {
            Benchmark::Suite(arguments) => suite::run(arguments),
            Benchmark::Leases(arguments) => leases::run(arguments),
            Benchmark::Single(experiment) => run(experiment),
        }
    }
}

/// A benchmark and its command-line arguments.
#[derive(Debug, Subcommand)]
pub enum Experiment {
    /// Generate load against running servers: throughput, or latency at a fixed rate.
    Load(LoadArguments),
    /// Start servers and load them in alternating rounds: throughput, CPU per operation and ratios.
    Compare(CompareArguments),
    /// Repeatedly kill nodes under load: measure downtime and verify every write.
    Failover(FailoverArguments),
    /// Measure how promptly expired keys are removed.
    Expiry(ExpiryArguments),
    /// Replay a cache trace against servers: hit ratio, throughput and latency.
    Trace(TraceArguments),
    /// Replay traces against the in-process store: the hit ratio of each eviction policy, and the
    /// optimum.
    HitRatio(HitRatioArguments),
    /// Measure the CPU cost of compression and encryption, and the space that compression saves.
    AtRest(AtRestArguments),
    /// Measure the cache's disk tier in process: hit ratio and disk read and write counts.
    Overflow(OverflowArguments),
    /// Compare a server that spills keys to disk with one that does not: bytes per key, device
    /// reads and throughput.
    Keys(KeysArguments),
    /// Measure how long a server with many keys takes to serve again after a kill.
    Restart(RestartArguments),
    /// Measure client latency while a server runs a large operation.
    Pauses(PausesArguments),
    /// Measure the CPU usage of idle servers.
    Idle(IdleArguments),
    /// Compare Evenkeel's log and index with other storage engines and the raw device.
    #[cfg(feature = "peers")]
    Engines(EnginesArguments),
    /// Compare Evenkeel's store with other in-memory caches, in process.
    #[cfg(feature = "peers")]
    Caches(CachesArguments),
}

/// Runs a benchmark and prints its results to stdout.
///
/// # Errors
/// Fails if the benchmark cannot run, or if it detects lost or incorrect data.
pub fn run(experiment: &Experiment) -> Result<(), BenchError> {
    match experiment {
        Experiment::Load(arguments) => load::run(arguments),
        Experiment::Compare(arguments) => compare::run(arguments),
        Experiment::Failover(arguments) => failover::run(arguments),
        Experiment::Expiry(arguments) => expiry::run(arguments),
        Experiment::Trace(arguments) => trace::run(arguments),
        Experiment::HitRatio(arguments) => hit_ratio::run(arguments),
        Experiment::AtRest(arguments) => at_rest::run(arguments),
        Experiment::Overflow(arguments) => overflow::run(arguments),
        Experiment::Keys(arguments) => keys::run(arguments),
        Experiment::Restart(arguments) => restart::run(arguments),
        Experiment::Pauses(arguments) => pauses::run(arguments),
        Experiment::Idle(arguments) => idle::run(arguments),
        #[cfg(feature = "peers")]
        Experiment::Engines(arguments) => engines::run(arguments),
        #[cfg(feature = "peers")]
        Experiment::Caches(arguments) => caches::run(arguments),
    }
}
