//! Deprecated aliases that keep the names of earlier releases working.

use crate::ascending::Ascending;
use crate::consensus::{Configuration, Recovered};

pub(crate) mod consensus {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `LogIndex`")]
    pub use crate::consensus::LogIndex as Slot;
}

pub(crate) mod plan {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `ShardLeader`")]
    pub type Led = crate::placement::plan::ShardLeader;
}

impl<V> Ascending<V> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `remove_below`")]
    pub fn forget_below(&mut self, key: u64) {
        self.remove_below(key);
    }
}

impl Recovered {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `empty`")]
    pub fn nothing(configuration: Configuration) -> Recovered {
        Recovered::empty(configuration)
    }
}

/// Declares a released module of planted bugs, whose enum is a subset of `PlantedBug`.
#[doc(hidden)]
#[macro_export]
macro_rules! released_bugs {
    ($module:ident::$bug:ident: $($variant:ident),*) => {
        #[doc(hidden)]
        pub mod $module {
            use $crate::planted::PlantedBug;

            enum Position { $($variant),* }

            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            #[non_exhaustive]
            #[repr(u32)]
            pub enum $bug { $($variant = 1 << Position::$variant as u32),* }

            impl $bug {
                pub const ALL: &[($bug, &str)] =
                    &[$(($bug::$variant, PlantedBug::ALL[PlantedBug::$variant as usize].1)),*];

                pub fn is_planted(self) -> bool {
                    self.current().is_planted()
                }

                pub fn was_reached(self) -> bool {
                    self.current().was_reached()
                }

                fn current(self) -> PlantedBug {
                    match self { $($bug::$variant => PlantedBug::$variant),* }
                }
            }

            pub fn plant(bug: Option<$bug>) {
                $bug::ALL.iter().for_each(|(each, _)| each.current().set_planted(bug == Some(*each)));
            }
        }
    };
}

pub(crate) mod raft {
    crate::released_bugs!(bugs::RaftBug: EarlierTermCounted, TwoVotesInATerm, TruncatedSuffixReturns);
}

/// Declares a released enum `Bug`, which is a subset of `PlantedBug` with names that lack the crate.
#[doc(hidden)]
#[macro_export]
macro_rules! released_bug_enum {
    ($(#[$meta:meta])* $($variant:ident $(= $number:literal)?),*) => {
        use $crate::planted::PlantedBug;

        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $(#[$meta])*
        pub enum Bug { $($variant $(= $number)?),* }

        impl Bug {
            pub const ALL: &'static [Bug] = &[$(Bug::$variant),*];

            pub fn name(self) -> &'static str {
                let (_, name) = PlantedBug::ALL[self.current() as usize];
                name.split_once('/').map_or(name, |(_, name)| name)
            }

            fn current(self) -> PlantedBug {
                match self { $(Bug::$variant => PlantedBug::$variant),* }
            }
        }

        pub fn plant(bug: Option<Bug>) {
            Bug::ALL.iter().for_each(|each| each.current().set_planted(bug == Some(*each)));
        }

        pub fn was_passed(bug: Bug) -> bool {
            bug.current().was_reached()
        }
    };
}

#[doc(hidden)]
pub mod bugs {
    crate::released_bug_enum!(
        #[derive(PartialOrd, Ord, Hash)]
        PromiseBeforeFlush,
        AcceptedBeforeFlush,
        ValueFromWrongBallot,
        GhostEntryRevived,
        ChosenHoleFilled,
        BallotReusedAfterRestart,
        CommitWithMinority,
        StaleAcceptedCounted,
        LeaderVoteBeforeFlush,
        ReadBeforeOwnCommit,
        ReadWithoutLease,
        LeaseFromReceipt,
        TransferKeepsLease,
        ReadIndexUsesOldRound,
        VoteDuringLease,
        BootGraceSkipped,
        RejoiningNodeDeposes,
        AcceptLowerBallot,
        CommitBeyondHave,
        RemovedLeaderServesOn,
        AcksFromNonVoters,
        JointQuorumSkipped,
        LearnerCounted,
        OutvotedElected,
        HungLeaderBeatsOn,
        PreVoteDeadlock,
        SnapshotDropsNewer,
        RefusalCounted,
        ChangeBeforeOwnCommit
    );

    impl Bug {
        pub fn shows_in_a_cluster(self) -> bool {
            self.current().shows_in_a_cluster()
        }
    }

    #[cfg(feature = "planted-bugs")]
    pub fn planted(bug: Bug) -> bool {
        bug.current().is_planted()
    }

    #[cfg(not(feature = "planted-bugs"))]
    pub const fn planted(_: Bug) -> bool {
        false
    }
}

#[doc(hidden)]
pub mod primary_replica_bugs {
    crate::released_bug_enum!(
        #[non_exhaustive]
        OldPrimaryAnswers,
        OutOfSyncReplicaPromoted,
        GapUnnoticed,
        HandoverClearsCopy,
        FormerVotersGrantLeases
    );
}
