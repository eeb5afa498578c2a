//! Planted bugs in the order of pipelined commands. Like those in `bugs`, they exist only with the
//! feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum PipelineBug {
    /// Reads and writes of different keys overlap, although the connection's order is configured.
    KeyOrderByDefault = 1,
    /// With the order by key, a read starts before a write to its key is committed.
    ReadOvertakesLoggedWrite = 1 << 1,
}

impl PipelineBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(PipelineBug, &str)] = &[
        (PipelineBug::KeyOrderByDefault, "node/key-order-by-default"),
        (PipelineBug::ReadOvertakesLoggedWrite, "node/read-overtakes-logged-write"),
    ];
}

bug_set!(PipelineBug);
