//! Planted bugs in the splitting of key ranges. Like those in `bugs`, they exist only with the feature
//! `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum RangeBug {
    /// A range accepts writes to keys that are being copied, so they are lost.
    FrozenKeyWritten = 1,
    /// A scan skips a range that is being filled, and with it the keys that have moved.
    FillingRangeSkipped = 1 << 1,
}

impl RangeBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(RangeBug, &str)] = &[
        (RangeBug::FrozenKeyWritten, "node/frozen-key-written"),
        (RangeBug::FillingRangeSkipped, "node/filling-range-skipped"),
    ];
}

bug_set!(RangeBug);
