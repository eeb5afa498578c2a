//! Test support shared by the `core` and `planted` test binaries.

pub(crate) mod harness;
pub(crate) mod simulation;
pub(crate) mod stored;
