//! The definitions and timing of the fault scripts. `environment::scripts` runs them.

use crate::reports::coverage::Kind;

/// A scripted sequence of faults. "The leader" is the first shard's leader; `step` and `lasts` are
/// the script's two durations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultScript {
    /// The leader can reach only one follower, which is restarted every `step` and must still
    /// honour the lease that it granted.
    LeaseTrap,
    /// Each successive leader is isolated for `step`.
    LeaderChurn,
    /// The leader receives nothing; the blocked messages arrive late.
    DeafLeader,
    /// The leader loses power every `step`.
    PowerStorm,
    /// Half of the followers answer the leader's heartbeats for `step`, with a delay of `lasts`.
    /// All other traffic between the leader and the followers is lost. A lease must count from the
    /// time the heartbeat was sent.
    LateAnswers,
    /// The leader can reach only one follower for `step`. That follower then restarts and receives
    /// nothing from the leader, and the other nodes request its vote while the leader's lease is
    /// still valid.
    Grace,
    /// The leader has received nothing for `step` when it is shut down gracefully, so it does not
    /// learn that it has a successor.
    DeafHandOver,
    /// One follower's acks are delayed by `lasts`. Meanwhile the leader loses its quorum and
    /// regains it through a slow follower.
    StaleAck,
    /// One node is partitioned for `step`, then the leader is killed and the up-to-date node cannot
    /// get a quorum. Finally the lagging node rejoins and may become a candidate.
    LaggingFollower,
    /// One node is partitioned for `step`. As soon as it has installed the snapshot that it then
    /// needs, it loses power and all unflushed data.
    SnapshotCut,
    /// The shard's voters change repeatedly, sometimes removing the leader. During each change, the
    /// leader and the new voter are partitioned from the others for `lasts`.
    VotersOnTheMove,
    /// A learner with a slow disk catches up for `step`. It and the leader are then partitioned for
    /// `lasts` from the other voters, which form a quorum and elect a leader.
    LearnerTrap,
    /// The leader is isolated and keeps appending entries. As soon as a second leader has committed
    /// its first entries, it is isolated for `lasts`, and the third node learns the entries of
    /// both.
    Ghosts,
    /// A voter is partitioned for `step` while another voter is replaced. It first learns of the
    /// change from the snapshot that brings it up to date.
    AbsentVoter,
    /// The leader is isolated for `step` with writes that depend on each other. A second leader
    /// commits other entries in place of the first few and is isolated for `lasts`. The rest of the
    /// first leader's chain then reappears.
    GhostChain,
    /// The leader loses power and with it entries that it had sent to only one follower, whose disk
    /// is hung. It is re-elected through the other follower, and then the hung disk completes its
    /// writes. `step` is the time spent writing, `lasts` the time that the disk hangs.
    OldAck,
    /// A voter is partitioned for `lasts` and removed. It is not told of its removal, even
    /// afterwards.
    MissedRemoval,
    /// For `lasts`, the leader's messages are repeatedly blocked for `step`, so that more than one
    /// log segment of entries is accepted but not known to be committed.
    Backlog,
    /// The leader cannot read its own values and fetches them from the followers. Each follower in
    /// turn has a full disk for `lasts` and lags, with a pause of `step` in between.
    StaleWitness,
    /// The leader is isolated. After a second leader has committed writes for `step`, a backup is
    /// requested from the first.
    StaleBackup,
    /// A node that has just started is isolated for `lasts`. Its clients are disconnected while it
    /// is trying to open its sessions.
    LonelyStart,
    /// One node is partitioned for `step`. It takes a checkpoint while it receives the snapshot
    /// that it then needs, loses power right after installing it, and is then made the leader.
    SplitSnapshot,
}

impl FaultScript {
    /// The scripts that the swarm runs on three nodes.
    pub const ALL: &[FaultScript] = &[
        FaultScript::LeaseTrap,
        FaultScript::LeaderChurn,
        FaultScript::DeafLeader,
        FaultScript::PowerStorm,
        FaultScript::LateAnswers,
        FaultScript::Grace,
        FaultScript::DeafHandOver,
        FaultScript::StaleAck,
        FaultScript::LaggingFollower,
        FaultScript::SnapshotCut,
        FaultScript::Ghosts,
    ];

    /// The scripts that run only in their own scenarios.
    pub(crate) const STANDALONE: &[FaultScript] = &[
        FaultScript::GhostChain,
        FaultScript::OldAck,
        FaultScript::MissedRemoval,
        FaultScript::Backlog,
        FaultScript::StaleWitness,
        FaultScript::StaleBackup,
        FaultScript::LonelyStart,
        FaultScript::SplitSnapshot,
    ];

    /// The scripts that need a non-voting node, and so a cluster of four or five.
    pub(crate) const MEMBERSHIP_CHANGES: &[FaultScript] =
        &[FaultScript::VotersOnTheMove, FaultScript::LearnerTrap, FaultScript::AbsentVoter];

    /// Returns the coverage kind of this script.
    pub fn kind(self) -> Kind {
        match self {
            FaultScript::LeaseTrap => Kind::LeaseTrap,
            FaultScript::LeaderChurn => Kind::LeaderChurn,
            FaultScript::DeafLeader => Kind::DeafLeader,
            FaultScript::PowerStorm => Kind::PowerStorm,
            FaultScript::LateAnswers => Kind::LateAnswers,
            FaultScript::Grace => Kind::Grace,
            FaultScript::DeafHandOver => Kind::DeafHandOver,
            FaultScript::StaleAck | FaultScript::OldAck => Kind::StaleAck,
            FaultScript::LaggingFollower => Kind::LaggingFollower,
            FaultScript::SnapshotCut | FaultScript::SplitSnapshot => Kind::SnapshotCut,
            FaultScript::VotersOnTheMove | FaultScript::MissedRemoval => Kind::VotersOnTheMove,
            FaultScript::LearnerTrap => Kind::LearnerTrap,
            FaultScript::Ghosts | FaultScript::GhostChain => Kind::Ghosts,
            FaultScript::Backlog | FaultScript::StaleBackup => Kind::IsolateLeader,
            FaultScript::LonelyStart => Kind::Partition,
            FaultScript::StaleWitness => Kind::ReadFlip,
            FaultScript::AbsentVoter => Kind::AbsentVoter,
        }
    }

    /// Returns the script's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            FaultScript::LeaseTrap => "lease-trap",
            FaultScript::LeaderChurn => "leader-churn",
            FaultScript::DeafLeader => "deaf-leader",
            FaultScript::PowerStorm => "power-storm",
            FaultScript::LateAnswers => "late-answers",
            FaultScript::Grace => "grace",
            FaultScript::DeafHandOver => "deaf-hand-over",
            FaultScript::StaleAck => "stale-ack",
            FaultScript::LaggingFollower => "lagging-follower",
            FaultScript::SnapshotCut => "snapshot-cut",
            FaultScript::VotersOnTheMove => "move-shard",
            FaultScript::LearnerTrap => "learner-trap",
            FaultScript::Ghosts => "ghosts",
            FaultScript::AbsentVoter => "absent-voter",
            FaultScript::GhostChain => "ghost-chain",
            FaultScript::OldAck => "old-ack",
            FaultScript::MissedRemoval => "missed-removal",
            FaultScript::Backlog => "backlog",
            FaultScript::StaleWitness => "stale-witness",
            FaultScript::StaleBackup => "stale-backup",
            FaultScript::LonelyStart => "lonely-start",
            FaultScript::SplitSnapshot => "split-snapshot",
        }
    }

    /// Returns the minimum and maximum of `step` and of `lasts`, in quarters of a heartbeat
    /// interval.
    pub(crate) fn timing_ranges(self) -> [(u64, u64); 2] {
        match self {
            FaultScript::LeaseTrap => [(1, 24), (40, 160)],
            FaultScript::LeaderChurn => [(12, 80), (80, 400)],
            FaultScript::DeafLeader => [(1, 2), (8, 60)],
            FaultScript::PowerStorm => [(1, 60), (80, 300)],
            FaultScript::LateAnswers => [(4, 8), (24, 38)],
            FaultScript::Grace => [(44, 80), (12, 40)],
            FaultScript::DeafHandOver => [(1, 8), (12, 40)],
            FaultScript::StaleAck => [(8, 16), (88, 112)],
            FaultScript::LaggingFollower => [(60, 200), (160, 320)],
            FaultScript::SnapshotCut => [(80, 200), (40, 120)],
            FaultScript::VotersOnTheMove => [(2, 40), (8, 60)],
            FaultScript::LearnerTrap => [(12, 40), (40, 80)],
            FaultScript::Ghosts => [(1, 16), (60, 120)],
            FaultScript::AbsentVoter => [(100, 240), (40, 120)],
            FaultScript::GhostChain => [(4, 12), (60, 120)],
            FaultScript::OldAck => [(2, 8), (64, 96)],
            // Long enough to last until the cluster is healed.
            FaultScript::MissedRemoval => [(1, 4), (1_400, 1_400)],
            FaultScript::Backlog => [(5, 7), (60, 120)],
            FaultScript::StaleWitness => [(4, 20), (60, 120)],
            FaultScript::StaleBackup => [(1, 2), (60, 100)],
            FaultScript::LonelyStart => [(1, 2), (56, 64)],
            FaultScript::SplitSnapshot => [(80, 200), (40, 120)],
        }
    }
}
