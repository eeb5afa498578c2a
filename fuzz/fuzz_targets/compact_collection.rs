//! Fuzzes the commands that read and change a collection in the compact encoding.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| evenkeel_node::fuzzing::compact_collection(bytes));
