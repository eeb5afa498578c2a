//! Probes: named points at the rare branches and the critical steps of each protocol. The simulator
//! reports those that no run has reached, and injects faults at the moment when one is reached.
//!
//! Without the feature `planted-bugs`, a probe and its condition are compiled out.

#[cfg(feature = "planted-bugs")]
extern crate std;

macro_rules! probes {
    ($(#[doc = $doc:literal] $variant:ident => $name:literal,)*) => {
        /// A probe.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Probe { $(#[doc = $doc] $variant,)* }

        impl Probe {
            /// All probes.
            pub const ALL: &[Probe] = &[$(Probe::$variant),*];

            /// Returns the name, as `area/event`.
            pub fn name(self) -> &'static str {
                match self { $(Probe::$variant => $name,)* }
            }

            /// Returns a sentence that says when the probe is reached.
            pub fn description(self) -> &'static str {
                match self { $(Probe::$variant => $doc.trim_start(),)* }
            }
        }
    };
}

probes! {
    /// A node connects to a peer through a third node.
    LinkRelayed => "consensus/link-relayed",
    /// A candidate has entries that it does not know to be committed.
    ElectionWithOpenEntries => "consensus/election-with-open-entries",
    /// A replica grants its vote or promise.
    VoteGranted => "consensus/vote-granted",
    /// A replica refuses a second candidate of the same round.
    VoteRefusedInRound => "consensus/vote-refused-in-round",
    /// A pre-vote is refused for the log of the candidate.
    CandidateLacksEntries => "consensus/candidate-lacks-entries",
    /// A new leader has uncommitted entries of an earlier one.
    ElectedWithOpenEntries => "consensus/elected-with-open-entries",
    /// A leader is elected while a change of voters is uncommitted.
    ElectedInVoterChange => "consensus/elected-in-voter-change",
    /// A follower rejects the message of a deposed leader.
    StaleLeaderRejected => "consensus/stale-leader-rejected",
    /// A follower lacks the entry before those that it is sent.
    GapReported => "consensus/gap-reported",
    /// A leader steps down for lack of a quorum.
    QuorumLost => "consensus/quorum-lost",
    /// A leader releases its lease for a transfer.
    TransferBegun => "consensus/transfer-begun",
    /// A leader abandons a transfer.
    TransferTimedOut => "consensus/transfer-timed-out",
    /// A leader proposes a change of voters.
    VoterChangeProposed => "consensus/voter-change-proposed",
    /// A leader has committed its own removal.
    RemovedLeaderStepsDown => "consensus/removed-leader-steps-down",
    /// A leader sends a follower entries that it has read from its log.
    EntriesReadFromDisk => "consensus/entries-read-from-disk",
    /// An entry has no effect, because it was evaluated in an earlier term.
    StaleWriteDropped => "consensus/stale-write-dropped",
    /// A leader finds the saved reply of a repeated write.
    RetryAnsweredFromSession => "consensus/retry-answered-from-session",
    /// Several writes become one request.
    WritesBatched => "consensus/writes-batched",
    /// The writes of such a request run alone after all.
    BatchDeclined => "consensus/batch-declined",
    /// A leader serves a `GET` of another node's slice.
    SlicedReadServed => "consensus/sliced-read-served",
    /// The reads of a slice start again, because one of them was not served.
    SlicedReadsRepeated => "consensus/sliced-reads-repeated",
    /// Pipelined commands that would wait for each other become one transaction.
    RunJoined => "consensus/run-joined",
    /// That transaction fails without an effect, so its commands run alone.
    RunSeparated => "consensus/run-separated",
    /// The log has a second copy of an applied write.
    RetryLoggedTwice => "consensus/retry-logged-twice",

    /// Two promises have different values at one index.
    PromisesDiffer => "paxos/promises-differ",
    /// A follower replaces an uncommitted value.
    ValueReplaced => "paxos/value-replaced",

    /// Of a candidate and a voter, one has the longer log and the other the later term.
    DivergentCandidate => "raft/divergent-candidate",
    /// A follower has an entry of another term before those that it is sent.
    PreviousTermDiffers => "raft/previous-term-differs",
    /// A follower deletes conflicting entries.
    LogTruncated => "raft/log-truncated",
    /// A quorum has an entry that the leader may not commit by counting.
    EarlierTermOnQuorum => "raft/earlier-term-on-quorum",
    /// A voter adopts the commit index of a candidate.
    CommitLearnedFromCandidate => "raft/commit-learned-from-candidate",
    /// A snapshot replaces a log with uncommitted entries.
    SnapshotReplacesLog => "raft/snapshot-replaces-log",

    /// A checkpoint has marked its start in the log.
    CheckpointBegun => "storage/checkpoint-begun",
    /// A checkpoint appends unapplied entries again.
    CheckpointWithOpenEntries => "storage/checkpoint-with-open-entries",
    /// A checkpoint that frees segments is being committed.
    SegmentsFreed => "storage/segments-freed",
    /// A write waits for compaction.
    WriteWaitsForSpace => "storage/write-waits-for-space",
    /// A write is refused for a full disk.
    WriteRefusedWhenFull => "storage/write-refused-when-full",
    /// An entry waits for a key that is on disk.
    ApplyStalled => "storage/apply-stalled",
    /// A read finds a corrupt value.
    DamagedValueRead => "storage/damaged-value-read",
    /// A leader begins to send a snapshot.
    SnapshotBegun => "storage/snapshot-begun",
    /// A snapshot is not known to be installed.
    SnapshotFailed => "storage/snapshot-failed",
    /// A follower has installed a snapshot.
    SnapshotInstalled => "storage/snapshot-installed",
    /// A node begins to discard its replica of a shard.
    ReplicaDiscarded => "storage/replica-discarded",
    /// A restart finds uncommitted entries.
    OpenEntriesRecovered => "storage/open-entries-recovered",

    /// A coordinator has read its keys and has not validated them.
    Evaluated => "transaction/evaluated",
    /// A participant proposes an intent.
    IntentProposed => "transaction/intent-proposed",
    /// A coordinator has open intents and has not decided.
    AllPrepared => "transaction/all-prepared",
    /// The primary shard proposes a commit.
    DecisionProposed => "transaction/decision-proposed",
    /// A coordinator knows the outcome and has not told the participants.
    OutcomeKnown => "transaction/outcome-known",
    /// A participant proposes the end of an intent.
    IntentFinished => "transaction/intent-finished",
    /// A leader adds writes to an intent that does not fit into one entry.
    IntentExtended => "transaction/intent-extended",
    /// A leader applies some writes of such an intent, and keeps its locks.
    IntentContinued => "transaction/intent-continued",
    /// A script gets the reply of a similar call in place of a value that has not been read.
    ReplyPredicted => "transaction/reply-predicted",
    /// A coordinator runs several transactions as one.
    TransactionsBatched => "transaction/batched",
    /// A coordinator does not learn the decision.
    OutcomeUnknown => "transaction/outcome-unknown",
    /// A key has changed between its read and its validation.
    ReadOutdated => "transaction/read-outdated",
    /// The primary shard is asked to commit what it has aborted.
    LateDecisionRefused => "transaction/late-decision-refused",
    /// A request waits for a locked key.
    LockAwaited => "transaction/lock-awaited",
    /// A request has waited so often that new transactions are held back.
    IntentsDrained => "transaction/intents-drained",
    /// A participant asks for the outcome, which is a commit.
    ResolvedAsCommitted => "transaction/resolved-as-committed",
    /// A participant asks for the outcome, and there is no decision.
    ResolvedAsAborted => "transaction/resolved-as-aborted",
    /// A decision cannot be forgotten yet.
    DecisionKept => "transaction/decision-kept",
    /// A new leader has an open intent.
    IntentInherited => "transaction/intent-inherited",
    /// A checkpoint or a snapshot that is read has an open intent.
    IntentRestored => "transaction/intent-restored",

    /// A leader has chosen the next step of a split.
    StepPlanned => "split/step-planned",
    /// A range proposes to stop the writes to some keys.
    KeysFrozen => "split/keys-frozen",
    /// A new range proposes to store the frozen keys.
    KeysIngested => "split/keys-ingested",
    /// A range proposes to delete the keys that have moved.
    KeysReleased => "split/keys-released",
    /// A new range proposes to take writes.
    KeysActivated => "split/keys-activated",
    /// A step of a split arrives late or again.
    StepRepeated => "split/step-repeated",
    /// A request reaches a range that has frozen or released its key.
    KeyHasLeft => "split/key-has-left",
    /// A request reaches a range that cannot serve its key yet.
    KeyIsArriving => "split/key-is-arriving",
    /// A new leader has frozen keys.
    FreezeInherited => "split/freeze-inherited",
    /// The key of a transaction has moved to another range.
    TransactionRedirected => "split/transaction-redirected",

    /// A leader proposes the deletion of keys that a full replica has chosen.
    KeysEvicted => "eviction/keys-evicted",
    /// A follower asks its leader to evict keys.
    FollowerEvicts => "eviction/follower-evicts",
    /// A key that is due for eviction stays, because it was read recently.
    RecentKeySpared => "eviction/recent-key-spared",
    /// A write waits until eviction has made room.
    WriteWaitsForEviction => "eviction/write-waits",
    /// The stores must give up memory, because the rest of the process has more than its reserve.
    PoolLowered => "storage/pool-lowered",
    /// A request is stopped until the pool has made room for it.
    RoomMadeForRequest => "storage/room-made-for-request",
    /// A spilled key is reloaded because it is about to expire.
    ExpiringKeyReloaded => "storage/expiring-key-reloaded",
    /// A write spans several log entries.
    LeadingEntries => "chunks/leading-entries",
    /// A leader deletes the chunks of a removed collection.
    OrphansSwept => "chunks/orphans-swept",
    /// Expired fields of a hash are deleted.
    FieldsPurged => "chunks/fields-purged",
    /// The sweeper deletes unused chunks of a value that still exists.
    GarbageSwept => "chunks/garbage-swept",
    /// The sweeper removes stale members from a sorted set.
    StaleMembersPurged => "chunks/stale-members-purged",
    /// A search used the index of a tree node.
    NodeBisected => "chunks/node-bisected",
    /// A coordinator has copied some chunks that have no root yet.
    ChunksStaged => "chunks/staged",
    /// A write waits for some of its entries before it proposes more.
    LargeWritePaused => "chunks/large-write-paused",
    /// A long request must wait for its turn.
    LongRequestStopped => "chunks/long-request-stopped",
    /// The sweeper finds several owners for one key.
    SeveralOwners => "chunks/several-owners",
    /// A renamed collection keeps its chunks.
    OwnerRenamed => "chunks/owner-renamed",
    /// A command needs a chunk that is not in memory.
    ChunkReadFromDisk => "chunks/chunk-read-from-disk",

    /// A reply waits for the replicas.
    ReplyHeld => "primary-replica/reply-held",
    /// A client gets the lease to fill a key.
    LeaseGranted => "leases/granted",
    /// A fill comes after the end of its lease.
    FillRefused => "leases/fill-refused",
    /// A waiter gets the value of a refused fill.
    FillHandedOver => "leases/fill-handed-over",
    /// A read has seen an uncommitted write.
    ReadAwaitsWrite => "primary-replica/read-awaits-write",
    /// A write was executed, and its client is told that the outcome is unknown.
    HeldReplyFailed => "primary-replica/held-reply-failed",
    /// A primary gets a forwarded request again, or after a later one.
    RequestDuplicated => "primary-replica/request-duplicated",
    /// A primary answers a repeated write from its receipt.
    ReceiptFound => "primary-replica/receipt-found",
    /// A third node passes a request or a batch on.
    RequestRelayed => "primary-replica/request-relayed",
    /// A replica finds a gap in its stream.
    BatchMissed => "primary-replica/batch-missed",
    /// A primary sends its unacknowledged batches again.
    BatchesResent => "primary-replica/batches-resent",
    /// A replica acknowledges under a map that the primary lacks.
    AckFromNewerMap => "primary-replica/ack-from-newer-map",
    /// A primary begins to copy a shard.
    RefillBegun => "primary-replica/refill-begun",
    /// A refill stops in the middle of a shard, until its next step.
    RefillPaused => "primary-replica/refill-paused",
    /// A write changes a chunk table while that is copied to a replica.
    TableChangedDuringCopy => "primary-replica/table-changed-during-copy",
    /// A primary copies a chunk table to a replica that has asked for it.
    TableRepaired => "primary-replica/table-repaired",
    /// A write is sent in several batches.
    WriteSentInParts => "primary-replica/write-sent-in-parts",
    /// A request waits for a lock.
    LockedKeyAwaited => "primary-replica/locked-key-awaited",
    /// A coordinator has evaluated a transaction and has not prepared it.
    KeysLocked => "primary-replica/keys-locked",
    /// A coordinator has prepared all writes.
    KeysMarked => "primary-replica/keys-marked",
    /// A coordinator tells one participant to commit.
    CommitSent => "primary-replica/commit-sent",
    /// A participant stops waiting for the coordinator of a prepared transaction.
    CoordinatorLost => "primary-replica/coordinator-lost",
    /// A new primary recovers an intent, or deletes a marked key.
    MarkedKeyDeleted => "primary-replica/marked-key-deleted",
    /// A coordinator has learned of a commit, and has not told the other shards.
    CommitDecided => "primary-replica/commit-decided",
    /// A primary proposes another in-sync set.
    InSyncSetChanged => "primary-replica/in-sync-set-changed",
    /// A node sends a change of the map to the placement group.
    ProposalSent => "primary-replica/proposal-sent",
    /// A primary pauses its writes for a handover.
    HandoverPlanned => "primary-replica/handover-planned",
    /// A replica becomes the primary with its copy.
    ReplicaPromoted => "primary-replica/replica-promoted",
    /// A failover finds no replica in sync.
    LastCopyLost => "primary-replica/last-copy-lost",
    /// A node is listed as in sync for a shard that it lacks.
    ListedCopyMissing => "primary-replica/listed-copy-missing",
    /// A restarted node's saved copy of a shard counts.
    SavedCopyKept => "primary-replica/saved-copy-kept",
    /// A restarted node discards its saved copy, because the shard has changed without it.
    SavedCopyOutdated => "primary-replica/saved-copy-outdated",

    /// One replica has a write that the others are about to get.
    WriteOnOneReplica => "multi-master/write-on-one-replica",
    /// A read writes its result back.
    ReadRepaired => "multi-master/read-repaired",
    /// A write is repeated on the new replicas of its shard.
    LayoutChangedInWrite => "multi-master/layout-changed-in-write",
    /// A replica is sent a write that it has missed.
    HintSent => "multi-master/hint-sent",
    /// Anti-entropy fetches a key.
    KeyRepaired => "multi-master/key-repaired",
    /// Two replicas have merged their keys, and not yet their floors.
    KeysExchanged => "multi-master/keys-exchanged",
    /// A replica has purged a key, and its peers have not.
    TombstonePurged => "multi-master/tombstone-purged",
    /// The last versions of a lost replica enter the floor.
    ActorRetired => "multi-master/actor-retired",
    /// A replica takes part in the move of a shard.
    MoveFilling => "multi-master/move-filling",
    /// A former replica begins to delete its keys.
    KeysHandedOver => "multi-master/keys-handed-over",

    /// Replicas of a lost member are to be replaced.
    RepairPlanned => "rebalancer/repair-planned",
    /// More shards need a repair than may move.
    RepairsLimited => "rebalancer/repairs-limited",
    /// A shard that should move has too few running replicas.
    ShardUnreadable => "rebalancer/shard-unreadable",
    /// More than a third of the members are down.
    TooManyDown => "rebalancer/too-many-down",
    /// A shard is to move for an even share.
    BalancePlanned => "rebalancer/balance-planned",
    /// The rebalancer is about to commit moves.
    MovesProposed => "rebalancer/moves-proposed",
    /// Leaders or primaries are to move.
    LeadersSpread => "rebalancer/leaders-spread",
    /// A leader or a primary is to move to the home of its keyspace.
    LeaderSentHome => "rebalancer/leader-sent-home",
    /// A copy of a cache is to move there.
    CopySentHome => "rebalancer/copy-sent-home",
    /// A cache with automatic shards is to split.
    SplitPlanned => "rebalancer/split-planned",
    /// The shards of a merge are to get the same replicas or the same primary.
    GatheringPlanned => "resharding/gathering-planned",
    /// A primary proposes to seal its shards.
    SealProposed => "resharding/seal-proposed",
    /// A primary gives up waiting for the other seals.
    SealAbandoned => "resharding/seal-abandoned",
    /// A node's copies get the numbers of another layout.
    CopiesRenumbered => "resharding/copies-renumbered",
    /// A request finds its keys in several shards when it is sent again.
    RequestDivided => "resharding/request-divided",
    /// A member has been impaired for the delay.
    MemberStalled => "rebalancer/member-stalled",
    /// A paused rebalancer has moves to make.
    PausedWithWork => "rebalancer/paused-with-work",

    /// A node reports a changed key to another.
    ChangeSent => "tracking/change-sent",
    /// A node tells its peers to leave out the changes in some hash slots.
    SlotsMadeQuiet => "tracking/slots-made-quiet",
    /// A client reads a tracked key in such a slot.
    QuietSlotOpened => "tracking/quiet-slot-opened",
    /// A node has missed a frame of a running peer.
    FrameMissed => "tracking/frame-missed",
    /// A node empties its clients' caches, because a peer does not answer.
    PeerSilent => "tracking/peer-silent",
    /// A node forgets the subscriptions of a silent peer.
    SubscriptionsExpired => "tracking/subscriptions-expired",
    /// An in-memory keyspace reports an expired or evicted key.
    RemovalReported => "tracking/removal-reported",
}

#[cfg(feature = "planted-bugs")]
std::thread_local! {
    static LISTENER: core::cell::Cell<Option<fn(Probe)>> = const { core::cell::Cell::new(None) };
}

/// Sets the function that learns of each probe which this thread reaches.
#[cfg(feature = "planted-bugs")]
pub fn set_listener(listener: Option<fn(Probe)>) {
    LISTENER.set(listener);
}

#[inline]
fn listener() -> Option<fn(Probe)> {
    #[cfg(feature = "planted-bugs")]
    return LISTENER.get();
    #[cfg(not(feature = "planted-bugs"))]
    None
}

impl Probe {
    /// Returns the probe with this name.
    pub fn named(name: &str) -> Option<Probe> {
        Probe::ALL.iter().copied().find(|probe| probe.name() == name)
    }

    /// Reports that the probe is reached.
    #[inline]
    pub fn reach(self) {
        self.reach_if(|| true);
    }

    /// Like `reach`, under a condition, which must have no side effects.
    #[inline]
    pub fn reach_if(self, condition: impl FnOnce() -> bool) {
        if let Some(listener) = listener()
            && condition()
        {
            listener(self);
        }
    }
}
