//! What it costs: a load generator, and the experiments that are made with it.
//!
//! A server is seen here as its clients see it: from outside, over its protocol, with its processes'
//! CPU time read from `/proc`. No code of ours runs on both sides, so nothing is measured twice and a
//! peer is measured by the same hand as we are.
//!
//! **Invariant.** A figure is never given alone: `compare` runs its targets in turn, in one run, and
//! gives ratios; a latency at a fixed rate is counted from when the request was due, not from when the
//! server let it be sent.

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
pub use crate::load::LoadArguments;
pub use crate::overflow::OverflowArguments;
pub use crate::pauses::PausesArguments;
pub use crate::restart::RestartArguments;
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
#[cfg(feature = "etcd")]
mod etcd;
mod expiry;
mod failover;
mod hit_ratio;
mod idle;
mod keys;
mod ledger;
mod load;
mod overflow;
mod pauses;
mod picture;
mod report;
mod resp;
mod restart;
mod talk;
mod target;
mod trace;
mod workload;

/// An experiment, with all that it needs to know. `clap` reads it from a command line.
#[derive(Debug, Subcommand)]
pub enum Experiment {
    /// Load servers that already run: throughput, or latency at a fixed rate.
    Load(LoadArguments),
    /// Start servers and load them in turn, A B A B …: rates, CPU per operation, and their ratios.
    Compare(CompareArguments),
    /// Kill nodes under load, again and again: time without service, and a ledger of every write.
    Failover(FailoverArguments),
    /// Let keys expire beside others that do not yet: how late their memory is given back.
    Expiry(ExpiryArguments),
    /// Replay a cache trace: hit ratio, rate, latency.
    Trace(TraceArguments),
    /// Replay traces against the store itself: the hit ratio of every eviction policy, and the optimum.
    HitRatio(HitRatioArguments),
    /// What compression and encryption cost the engine, and what compression saves.
    AtRest(AtRestArguments),
    /// A cache larger than its memory, without a server: hits, reads and writes of its disk, in counts.
    Overflow(OverflowArguments),
    /// More keys than memory has names for, beside the same where it has: bytes a key, device reads, rates.
    Keys(KeysArguments),
    /// Kill servers that have many keys, and start them again: how long until they answer.
    Restart(RestartArguments),
    /// Ask a server all the time while it has something large to do: the longest wait.
    Pauses(PausesArguments),
    /// Leave servers alone: how much of a processor each of their processes takes.
    Idle(IdleArguments),
    /// Our log and index beside other engines, and beside the bare device.
    #[cfg(feature = "peers")]
    Engines(EnginesArguments),
    /// Our store beside other caches in memory, all in this process.
    #[cfg(feature = "peers")]
    Caches(CachesArguments),
}

/// Makes an experiment; its figures go to the standard output.
///
/// # Errors
/// What kept it from being made, or, for `failover`, what it found.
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
