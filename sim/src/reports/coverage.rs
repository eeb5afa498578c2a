//! Fault coverage: which kinds of fault a run injected, and which of them took effect.
//!
//! **Invariant.** A kind counts as activated only if it changed something that the system under
//! test could observe, such as delaying a write, returning wrong bytes or killing a running
//! process. Injections are counted separately.

use std::collections::BTreeMap;
use std::fmt;

#[cfg(test)]
mod tests;

/// Defines each kind with its variant, its display name and its activation condition.
macro_rules! kinds {
    ($($variant:ident $name:literal $activated:literal)*) => {
        /// A kind of fault.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $(#[doc = $activated] $variant,)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$variant,)*];

            /// Returns the display name.
            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$variant => $name,)*
                }
            }

            /// Returns the condition under which this kind counts as activated.
            pub fn activated(self) -> &'static str {
                match self {
                    $(Kind::$variant => $activated,)*
                }
            }
        }
    };
}

kinds! {
    // Processes.
    Kill "kill" "a running process was killed"
    KillLeader "kill-leader" "a running leader was killed"
    KillAll "kill-all" "two or more running nodes lost power at once"
    CrashInRecovery "crash-in-recovery" "a node lost power during recovery"
    Pause "pause" "a running process was paused"
    PauseLeader "pause-leader" "a running leader was paused"
    Terminate "terminate" "a running process received SIGTERM"
    TerminateLeader "terminate-leader" "a running leader received SIGTERM"
    Wipe "wipe" "a non-empty disk was wiped"
    // Machines.
    NewAddress "new-address" "the other nodes' placement maps got a node's new address"
    NewAddresses "new-addresses" "all placement maps got every node's new address"
    SwapDisks "swap-disks" "a node refused another node's disk"
    SlowProcessor "slow-processor" "a task had to wait for another task's poll to end"
    Suspend "suspend" "a running machine was suspended"
    SuspendLeader "suspend-leader" "a running leader's machine was suspended"
    // Effects of a power loss.
    PowerLoseAll "power-lose-all" "an unflushed write was lost"
    PowerKeepAll "power-keep-all" "an unflushed write survived"
    PowerPrefix "power-prefix" "a prefix of a write survived"
    PowerShuffled "power-shuffled" "some sectors of a write survived, or a write but not an earlier one"
    // Networks.
    Partition "partition" "traffic between the two sides was blocked"
    Outbound "outbound" "traffic from the node was blocked"
    Inbound "inbound" "traffic to the node was blocked"
    Bridge "bridge" "traffic that bypasses the bridge node was blocked"
    Ring "ring" "traffic between non-neighbours was blocked"
    Pair "pair" "traffic between the two nodes was blocked"
    Swizzle "swizzle" "traffic was blocked while nodes were isolated one by one"
    IsolateLeader "isolate-leader" "traffic between the leader and its peers was blocked"
    SlowLink "slow-link" "data was sent over the slow link"
    Latency "latency" "data was sent while latency was raised"
    Tail "tail" "a write had a latency spike"
    Loss "loss" "a packet was lost and retransmitted"
    Duplicate "duplicate" "a frame was sent twice"
    Corrupt "corrupt" "a frame was sent with a bit flipped"
    ResetOnWrite "reset-on-write" "a write reset its connection"
    Reset "reset" "connections between two nodes were reset"
    Fragment "fragment" "a write arrived in fragments"
    ShortRead "short-read" "a read returned fewer bytes than were available"
    ShortWrite "short-write" "a write was accepted only in part"
    Bandwidth "bandwidth" "a write was queued by the bandwidth limit"
    HalfOpen "half-open" "a peer died without closing its connection"
    ConnectHangs "connect-hangs" "a connection attempt got no response"
    NamesStale "names-stale" "a DNS query returned an outdated address"
    NamesUnknown "names-unknown" "a DNS query for a node returned NXDOMAIN"
    NamesSilent "names-silent" "a DNS query got no response"
    // Clocks.
    ClockOffset "clock-offset" "a wall clock with an initial offset was read"
    ClockForward "clock-forward" "a wall clock was read after it had jumped ahead"
    ClockBack "clock-back" "a wall clock was read after it had jumped back"
    ClockFast "clock-fast" "a monotonic clock that runs fast was read"
    ClockSlow "clock-slow" "a monotonic clock that runs slow was read"
    ClockFreeze "clock-freeze" "a stopped wall clock was read"
    // Disks.
    DiskSlow "disk-slow" "an operation completed on the slow disk"
    DiskStall "disk-stall" "an operation was delayed"
    DiskHung "disk-hung" "an operation was submitted to a hung disk"
    DiskFull "disk-full" "creating an area failed for lack of space"
    ReadError "read-error" "a read failed"
    WriteError "write-error" "a write failed"
    FlushError "flush-error" "a flush failed"
    ReadFlip "read-flip" "a read returned a flipped bit although the stored data is intact"
    ReadMisdirected "read-misdirected" "a read returned another block"
    ReadStale "read-stale" "a read returned its block as it was before the last write"
    RotFlip "rot-flip" "a block with a flipped bit was read"
    RotZero "rot-zero" "a block with a zeroed sector was read"
    WriteMisdirected "write-misdirected" "a block overwritten by a misdirected write was read"
    WriteLost "write-lost" "a block that had lost a completed write was read"
    LostFlush "lost-flush" "a power loss dropped data that a flush had acknowledged"
    LogRepair "log-repair" "a node started on a corrupt log, to repair it from its peers"
    // Admin commands.
    TransferLeader "transfer-leader" "the command succeeded"
    MoveVoters "move-voters" "the command succeeded"
    Drain "drain" "the command succeeded"
    Readmit "readmit" "a removed node was added again"
    CutClients "cut-clients" "a client connection was closed"
    Backup "backup" "a snapshot of every shard was fetched"
    Scrub "scrub" "a scrub pass repaired something"
    // Scripts.
    LeaseTrap "lease-trap" "the follower that grants the lease was restarted"
    LeaderChurn "leader-churn" "two or more successive leaders were isolated"
    DeafLeader "deaf-leader" "traffic to the leader was blocked"
    PowerStorm "power-storm" "the node lost power twice or more"
    LateAnswers "late-answers" "traffic between the leader and its followers was blocked"
    Grace "grace" "the followers that granted the lease were restarted"
    DeafHandOver "deaf-hand-over" "a leader that received no messages got SIGTERM"
    StaleAck "stale-ack" "the other followers were restarted while acks were in flight"
    LaggingFollower "lagging-follower" "the leader was killed while a follower lagged"
    SnapshotCut "snapshot-cut" "a node lost power right after it had installed a snapshot"
    VotersOnTheMove "move-shard" "traffic was blocked during a membership change"
    LearnerTrap "learner-trap" "traffic was blocked while a learner was being added"
    Ghosts "ghosts" "a second leader was elected and isolated"
    AbsentVoter "absent-voter" "the partitioned voter installed a snapshot"
}

/// The counts for one kind of fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// How often it was injected.
    pub reached: u64,
    /// How often it took effect.
    pub activated: u64,
}

/// The fault coverage of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    counts: BTreeMap<Kind, Count>,
}

impl Coverage {
    /// Records an injection.
    pub fn reach(&mut self, kind: Kind) {
        self.counts.entry(kind).or_default().reached += 1;
    }

    /// Records that a fault took effect `effects` times.
    pub(crate) fn activate(&mut self, kind: Kind, effects: u64) {
        self.counts.entry(kind).or_default().activated += effects;
    }

    /// Returns the counts for one kind.
    pub fn count(&self, kind: Kind) -> Count {
        self.counts.get(&kind).copied().unwrap_or_default()
    }
}

/// Formats `kill=3/2 ..`: the injections and effects of every kind that has either. `cargo sim`
/// sums these lines over its runs.
impl fmt::Display for Coverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("coverage:")?;
        self.counts.iter().try_for_each(|(kind, count)| {
            write!(formatter, " {}={}/{}", kind.name(), count.reached, count.activated)
        })
    }
}
