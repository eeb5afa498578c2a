//! The scripts that a world can play: what each is about, and in what times. `world::series` plays them.

use crate::reports::coverage::Kind;

/// Faults in an order. The leader is the first shard's; `step` and `lasts` are the script's times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Series {
    /// The leader is cut off from all but one follower, and that one is restarted every `step`: it
    /// must remember the lease that it granted.
    LeaseTrap,
    /// Whoever leads is cut off for `step`, then the next, and so on.
    LeaderChurn,
    /// The leader hears nothing; what was sent meanwhile arrives late.
    DeafLeader,
    /// The leader loses power every `step`.
    PowerStorm,
    /// Half of the followers answer the leader's heartbeats for `step`, and the answers take `lasts`;
    /// everything else between the leader and the others is lost meanwhile. A lease counts from the
    /// question.
    LateAnswers,
    /// The leader keeps one follower for `step`; then that one restarts, the leader cannot tell it
    /// anything, and the others want its vote while the leader's lease runs on.
    Grace,
    /// The leader has heard nothing for `step` when it is asked to end, and does not learn that it
    /// was followed.
    DeafHandOver,
    /// What one follower vouches for takes `lasts` to arrive; the leader loses its quorum meanwhile,
    /// and wins it back with the help of a slow follower.
    StaleVouch,
    /// One node is away for `step`, then the leader dies, and the node that has everything finds
    /// nobody to elect it; at last the laggard may stand.
    Laggard,
    /// One node is away for `step`; as soon as it has installed the snapshot that it then needs, it
    /// loses power, and everything that was not flushed.
    SnapshotCut,
    /// A shard's voters change, again and again, the leader's own vote among them; meanwhile the
    /// leader and whoever arrives are cut off from the others for `lasts`.
    VotersOnTheMove,
    /// A newcomer whose disk is slow learns for `step`; then it and the leader are alone for `lasts`,
    /// and the others, who are a quorum, elect.
    LearnerTrap,
    /// The leader is alone with what it still writes down; as soon as another one has chosen its first
    /// values, that one is cut off for `lasts`, and the third learns of both.
    Ghosts,
    /// A voter is away for `step` while another one's vote goes to a newcomer; the snapshot that brings
    /// it back is the first that it hears of the change.
    AbsentVoter,
    /// The leader is alone for `step` with writes that build on each other; another one has a few chosen in
    /// the place of the first of them, and is cut off for `lasts`; what comes back is the rest of the chain.
    GhostChain,
    /// The leader loses power, and with it what it had told one follower only, whose disk hangs meanwhile. It
    /// leads again with another one's help, and then that disk reports: `step` is how much was written, `lasts`
    /// how long the disk hangs.
    OldVouch,
    /// A voter is cut off and voted out, and hears nothing of it: not for `lasts`, nor from anybody later.
    MissedRemoval,
    /// For `lasts`, what the leader sends is held up for `step`, again and again, and much is accepted that
    /// nobody knows chosen: more than a segment of its log.
    Backlog,
    /// The leader cannot read what it has, and asks the others for it; each of them in turn has a full disk
    /// for `lasts`, and lags. With a pause of `step`.
    StaleWitness,
    /// The leader is alone, and another one has had writes chosen for `step` when somebody fetches a backup
    /// from the first.
    StaleBackup,
    /// A node that has just started is alone for `lasts`, and its clients are cut off while it asks in vain for
    /// its sessions.
    LonelyStart,
    /// One node is away for `step`. While the snapshot arrives that it then needs a checkpoint is taken, and as
    /// soon as it is installed the node loses power; then it is made the leader.
    SplitSnapshot,
}

impl Series {
    /// All that play with three nodes.
    pub const ALL: &[Series] = &[
        Series::LeaseTrap,
        Series::LeaderChurn,
        Series::DeafLeader,
        Series::PowerStorm,
        Series::LateAnswers,
        Series::Grace,
        Series::DeafHandOver,
        Series::StaleVouch,
        Series::Laggard,
        Series::SnapshotCut,
        Series::Ghosts,
    ];

    /// Those that only whole worlds of their own play: whatever befalls the seeds of the swarm stays what it
    /// was when they were kept.
    pub const APART: &[Series] = &[
        Series::GhostChain,
        Series::OldVouch,
        Series::MissedRemoval,
        Series::Backlog,
        Series::StaleWitness,
        Series::StaleBackup,
        Series::LonelyStart,
        Series::SplitSnapshot,
    ];

    /// Those that need a node without a vote: worlds of four and five.
    pub const OF_VOTERS: &[Series] =
        &[Series::VotersOnTheMove, Series::LearnerTrap, Series::AbsentVoter];

    /// As it is counted.
    pub fn kind(self) -> Kind {
        match self {
            Series::LeaseTrap => Kind::LeaseTrap,
            Series::LeaderChurn => Kind::LeaderChurn,
            Series::DeafLeader => Kind::DeafLeader,
            Series::PowerStorm => Kind::PowerStorm,
            Series::LateAnswers => Kind::LateAnswers,
            Series::Grace => Kind::Grace,
            Series::DeafHandOver => Kind::DeafHandOver,
            Series::StaleVouch | Series::OldVouch => Kind::StaleVouch,
            Series::Laggard => Kind::Laggard,
            Series::SnapshotCut | Series::SplitSnapshot => Kind::SnapshotCut,
            Series::VotersOnTheMove | Series::MissedRemoval => Kind::VotersOnTheMove,
            Series::LearnerTrap => Kind::LearnerTrap,
            Series::Ghosts | Series::GhostChain => Kind::Ghosts,
            Series::Backlog | Series::StaleBackup => Kind::IsolateLeader,
            Series::LonelyStart => Kind::Partition,
            Series::StaleWitness => Kind::ReadFlip,
            Series::AbsentVoter => Kind::AbsentVoter,
        }
    }

    /// As people type it.
    pub fn name(self) -> &'static str {
        match self {
            Series::LeaseTrap => "lease-trap",
            Series::LeaderChurn => "leader-churn",
            Series::DeafLeader => "deaf-leader",
            Series::PowerStorm => "power-storm",
            Series::LateAnswers => "late-answers",
            Series::Grace => "grace",
            Series::DeafHandOver => "deaf-hand-over",
            Series::StaleVouch => "stale-vouch",
            Series::Laggard => "laggard",
            Series::SnapshotCut => "snapshot-cut",
            Series::VotersOnTheMove => "move-shard",
            Series::LearnerTrap => "learner-trap",
            Series::Ghosts => "ghosts",
            Series::AbsentVoter => "absent-voter",
            Series::GhostChain => "ghost-chain",
            Series::OldVouch => "old-vouch",
            Series::MissedRemoval => "missed-removal",
            Series::Backlog => "backlog",
            Series::StaleWitness => "stale-witness",
            Series::StaleBackup => "stale-backup",
            Series::LonelyStart => "lonely-start",
            Series::SplitSnapshot => "split-snapshot",
        }
    }

    /// `step` and `lasts`, each at least and at most, in quarters of a heartbeat.
    pub fn beats(self) -> [(u64, u64); 2] {
        match self {
            Series::LeaseTrap => [(1, 24), (40, 160)],
            Series::LeaderChurn => [(12, 80), (80, 400)],
            Series::DeafLeader => [(1, 2), (8, 60)],
            Series::PowerStorm => [(1, 60), (80, 300)],
            Series::LateAnswers => [(4, 8), (24, 38)],
            Series::Grace => [(44, 80), (12, 40)],
            Series::DeafHandOver => [(1, 8), (12, 40)],
            Series::StaleVouch => [(8, 16), (88, 112)],
            Series::Laggard => [(60, 200), (160, 320)],
            Series::SnapshotCut => [(80, 200), (40, 120)],
            Series::VotersOnTheMove => [(2, 40), (8, 60)],
            Series::LearnerTrap => [(12, 40), (40, 80)],
            Series::Ghosts => [(1, 16), (60, 120)],
            Series::AbsentVoter => [(100, 240), (40, 120)],
            Series::GhostChain => [(4, 12), (60, 120)],
            Series::OldVouch => [(2, 8), (64, 96)],
            // Until the weather is over.
            Series::MissedRemoval => [(1, 4), (1_400, 1_400)],
            Series::Backlog => [(5, 7), (60, 120)],
            Series::StaleWitness => [(4, 20), (60, 120)],
            Series::StaleBackup => [(1, 2), (60, 100)],
            Series::LonelyStart => [(1, 2), (56, 64)],
            Series::SplitSnapshot => [(80, 200), (40, 120)],
        }
    }
}
