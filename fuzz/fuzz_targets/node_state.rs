//! Fuzzes the decoders of a node's persisted node and group state, which another release may have
//! written. They must not panic, and decoded state must round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| evenkeel_node::fuzzing::read_all(bytes));
