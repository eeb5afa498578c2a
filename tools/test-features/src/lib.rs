//! Enables the features that any test build needs of the shared dependencies.
//!
//! Every crate has this one as a dev-dependency. So `cargo test --package NAME` selects the same
//! features as `cargo test`, and compiles nothing a second time. The tests build the simulator together
//! with this crate for the same reason.
