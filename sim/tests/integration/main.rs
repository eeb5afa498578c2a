//! Integration tests that run the simulator binary. The binary is built once with `--cfg madsim`,
//! as `cargo sim` builds it.
#![cfg(not(madsim))]

mod commands;
mod multi_master;
mod primary_replica;
mod reports;
mod seeds;
mod simulator;
mod tools;
mod typed_clients;
