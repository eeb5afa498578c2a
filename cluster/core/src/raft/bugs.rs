//! Planted bugs in Raft. They exist only with the feature `planted-bugs`, and the simulator must find
//! each of them.

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum RaftBug {
    /// An entry of an earlier term is committed by counting its replicas.
    EarlierTermCounted = 1,
    /// A replica votes for a second candidate in one term.
    TwoVotesInATerm = 1 << 1,
    /// Recovery ignores a truncation, so the deleted entries return.
    TruncatedSuffixReturns = 1 << 2,
}

impl RaftBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(RaftBug, &str)] = &[
        (RaftBug::EarlierTermCounted, "core/earlier-term-counted"),
        (RaftBug::TwoVotesInATerm, "core/two-votes-in-a-term"),
        (RaftBug::TruncatedSuffixReturns, "node/truncated-suffix-returns"),
    ];
}

crate::bug_set!(RaftBug);
