//! Consensus, membership and shard placement as pure state machines.
//!
//! This crate has no clock, disk, socket or source of randomness. Time and I/O completions are
//! inputs, and all I/O is returned as effects for a driver to execute. A cluster can therefore be
//! replayed from a seed, and a model checker can run the production code.
#![no_std]

extern crate alloc;

pub mod consensus;
pub mod paxos;
pub mod placement;
pub mod primary_replica;
pub mod raft;
pub mod replica;

pub mod ascending;
pub mod planted;
pub mod probes;
pub mod scramble;
