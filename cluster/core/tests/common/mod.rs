//! Test support shared by the `core` and `planted` test binaries.

pub(crate) mod harness;
pub(crate) mod simulation;
