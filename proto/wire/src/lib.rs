//! Codecs for RESP, peer frames and backup files, and the `Command` and `Reply` types.
//!
//! This crate performs no I/O and reads no clock. Whatever the input, it never allocates more than
//! the limits passed by the caller, or the constants in `limits`, allow.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod arguments;
pub mod backup;
pub mod command;
pub mod error;
pub mod glob;
pub mod limits;
pub mod number;
pub mod peer;
pub mod reply;
pub mod resp;
pub mod table;
