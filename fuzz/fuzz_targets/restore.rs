//! Fuzzes `RESTORE` with payloads whose checksum is valid, and the commands that read the result.
#![no_main]

use crc::{CRC_64_REDIS, Crc};
use libfuzzer_sys::fuzz_target;

static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

fuzz_target!(|bytes: &[u8]| {
    evenkeel_node::fuzzing::restore(&[bytes, &CRC.checksum(bytes).to_le_bytes()].concat());
});
