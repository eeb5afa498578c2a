//! The options that all client commands share, and the listeners of `up`.
