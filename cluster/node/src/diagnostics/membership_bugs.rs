//! Planted bugs in the rebalancer and in gossip. Like those in `bugs`, they exist only with the
//! feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum MembershipBug {
    /// A drain is not recorded, so the rebalancer fills the node again.
    DrainForgotten = 1,
    /// The delay does not begin anew when a member goes down, so a brief outage counts as a loss.
    DelayNotRestarted = 1 << 1,
    /// A member that was declared dead keeps its identity, so it stays dead.
    GenerationNotRenewed = 1 << 2,
    /// A member is declared dead without asking the others to probe it.
    DeadAfterDirectProbe = 1 << 3,
}

impl MembershipBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(MembershipBug, &str)] = &[
        (MembershipBug::DrainForgotten, "node/drain-forgotten"),
        (MembershipBug::DelayNotRestarted, "node/delay-not-restarted"),
        (MembershipBug::GenerationNotRenewed, "node/generation-not-renewed"),
        (MembershipBug::DeadAfterDirectProbe, "node/dead-after-direct-probe"),
    ];
}

bug_set!(MembershipBug);
