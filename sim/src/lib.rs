//! Deterministic simulator for Evenkeel. A seed selects a cluster, its workloads and its disk,
//! network and clock faults; checkers verify the guarantees during and after the run.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`scenarios`] | what to run: plans generated from a seed or read from a scenario file |
//! | [`environment`] | where nodes run: disks, hosts, fault injection, real processes |
//! | [`workloads`] | the clients and the requests they send |
//! | [`checkers`] | the correctness properties |
//! | [`reports`] | failure reports, repro files, timelines, fault coverage |
//! | `simulation` | runs one plan and owns the state that the other modules share |
//!
//! `simulation` and the modules that use its state need `--cfg madsim`. Everything else is plain
//! code that is tested in an ordinary build.
#![cfg_attr(
    not(madsim),
    expect(dead_code, reason = "the simulation is the only user; its own build reports dead code")
)]

pub mod checkers;
pub mod environment;
pub mod random;
pub mod reports;
pub mod scenarios;
#[cfg(madsim)]
pub mod simulation;
pub mod workloads;
