//! Planted bugs in pub/sub and client tracking. Like those in `bugs`, they exist only with the
//! feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum PubSubBug {
    /// A frame that the network has duplicated is handled twice.
    DuplicateDelivered = 1,
    /// A lost frame invalidates nothing.
    GapKeepsCaches = 1 << 1,
    /// A member that does not answer invalidates nothing.
    SilenceKeepsCaches = 1 << 2,
}

impl PubSubBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(PubSubBug, &str)] = &[
        (PubSubBug::DuplicateDelivered, "node/duplicate-delivered"),
        (PubSubBug::GapKeepsCaches, "node/gap-keeps-caches"),
        (PubSubBug::SilenceKeepsCaches, "node/silence-keeps-caches"),
    ];
}

bug_set!(PubSubBug);
