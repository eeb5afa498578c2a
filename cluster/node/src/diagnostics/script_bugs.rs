//! Planted bugs in the evaluation of scripts. Like those in `bugs`, they exist only with the
//! feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum ScriptBug {
    /// A script that was stopped keeps its writes.
    StoppedScriptWrites = 1,
    /// A script is not evaluated again after it has read a value that is on disk.
    ColdValueTreatedAsAbsent = 1 << 1,
}

impl ScriptBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(ScriptBug, &str)] = &[
        (ScriptBug::StoppedScriptWrites, "node/stopped-script-writes"),
        (ScriptBug::ColdValueTreatedAsAbsent, "node/cold-value-treated-as-absent"),
    ];
}

bug_set!(ScriptBug);
