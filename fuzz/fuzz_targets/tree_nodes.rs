//! Fuzzes the commands that search and change the nodes of a collection's trees, and their indexes.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| evenkeel_node::fuzzing::tree_nodes(bytes));
