//! Integration tests of the engine. They share one binary, so that `model` is compiled and the
//! crate is linked only once.

mod flash;
mod log;
mod memory;
mod model;
mod threads;
