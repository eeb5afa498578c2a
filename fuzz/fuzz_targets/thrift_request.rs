//! Fuzzes the framing and the decoder of Thrift requests. They must not panic, and every message
//! must get a well-formed response.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| evenkeel_gateway::fuzzing::read_thrift(bytes));
