//! Planted bugs of this crate, the node and the gateway: deliberate mistakes at the places where such
//! mistakes would be made. `sim/planted-bugs.txt` says how the simulator finds each.
//!
//! Without the feature `planted-bugs`, no bug is ever active and the faulty branches are compiled out.

use core::sync::atomic::{AtomicBool, Ordering};

macro_rules! planted_bugs {
    ($($(#[$doc:meta])* $variant:ident => $name:literal,)*) => {
        /// A planted bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum PlantedBug { $($(#[$doc])* $variant,)* }

        impl PlantedBug {
            /// All bugs, with their names on the command line.
            pub const ALL: &[(PlantedBug, &str)] = &[$((PlantedBug::$variant, $name)),*];
        }
    };
}

planted_bugs! {
    // Multi-Paxos, and what Raft shares with it
    /// A promise is sent before it is durable.
    PromiseBeforeFlush => "core/promise-before-flush",
    /// An entry is acknowledged before it is durable.
    AcceptedBeforeFlush => "core/accepted-before-flush",
    /// The candidate takes the last responder's value instead of the value with the
    /// highest ballot.
    ValueFromWrongBallot => "core/value-from-wrong-ballot",
    /// A new leader keeps recovered values in its log under their old ballots.
    GhostEntryRevived => "core/ghost-entry-revived",
    /// A committed entry that a responder can no longer report is replaced by a
    /// no-op.
    ChosenHoleFilled => "core/chosen-hole-filled",
    /// A restarted replica forgets the promise that it made to its own ballot.
    BallotReusedAfterRestart => "core/ballot-reused-after-restart",
    /// A quorum is one voter short of a majority.
    CommitWithMinority => "core/commit-with-minority",
    /// An acknowledgement for an older ballot is counted in the current one.
    StaleAcceptedCounted => "core/stale-accepted-counted",
    /// The leader counts itself towards a quorum before its own flush.
    LeaderVoteBeforeFlush => "core/leader-vote-before-flush",
    /// A new leader serves reads before an entry of its own ballot is committed.
    ReadBeforeOwnCommit => "core/read-before-own-commit",
    /// The leader serves reads locally without a valid lease.
    ReadWithoutLease => "core/read-without-lease",
    /// The lease starts when the reply is received, and ignores clock drift.
    LeaseFromReceipt => "core/lease-from-receipt",
    /// The leader keeps its lease during a leadership transfer.
    TransferKeepsLease => "core/transfer-keeps-lease",
    /// A read is confirmed by a heartbeat round that was answered before the read
    /// arrived.
    ReadIndexUsesOldRound => "core/read-index-uses-old-round",
    /// A follower promises another ballot during a lease that it granted.
    VoteDuringLease => "core/vote-during-lease",
    /// A restarted replica votes immediately, although it may have granted a lease.
    BootGraceSkipped => "core/boot-grace-skipped",
    /// Pre-vote is skipped, so a partitioned replica keeps raising its ballot.
    RejoiningNodeDeposes => "core/rejoining-node-deposes",
    /// A ballot lower than the promised one is accepted.
    AcceptLowerBallot => "core/accept-lower-ballot",
    /// A follower adopts the leader's commit index for entries that may differ from
    /// the leader's.
    CommitBeyondHave => "core/commit-beyond-have",
    /// The leader keeps serving after its own removal is committed.
    RemovedLeaderServesOn => "core/removed-leader-serves-on",
    /// Acknowledgements from non-voters count towards a quorum.
    AcksFromNonVoters => "core/acks-from-non-voters",
    /// An uncommitted configuration change needs no quorum of the old voters.
    JointQuorumSkipped => "core/joint-quorum-skipped",
    /// A learner's heartbeat replies are counted as those of the voters.
    LearnerCounted => "core/learner-counted",
    /// A voter without a leader makes a promise to a candidate that missed its own
    /// removal.
    OutvotedElected => "core/outvoted-elected",
    /// A leader with a hung disk keeps sending heartbeats.
    HungLeaderBeatsOn => "core/hung-leader-beats-on",
    /// A replica that lacks entries is never granted a pre-vote, even if no other
    /// replica can reach a quorum.
    PreVoteDeadlock => "core/pre-vote-deadlock",
    /// Installing a snapshot also drops the entries after it.
    SnapshotDropsNewer => "core/snapshot-drops-newer",
    /// A `Reject` is counted as a promise.
    RefusalCounted => "core/refusal-counted",
    /// The leader changes the configuration before an entry of its own ballot is
    /// committed.
    ChangeBeforeOwnCommit => "core/change-before-own-commit",

    // Primary-replica
    /// A primary serves without a lease, so it answers after another node has taken over.
    OldPrimaryAnswers => "core/old-primary-answers",
    /// A replica that is not in sync keeps its data when it becomes the primary.
    OutOfSyncReplicaPromoted => "core/out-of-sync-replica-promoted",
    /// A replica applies and acknowledges a batch although an earlier one is missing.
    GapUnnoticed => "core/gap-unnoticed",
    /// A primary that has handed over a shard deletes its keys, but stays in the in-sync set.
    HandoverClearsCopy => "core/handover-clears-copy",
    /// After a change of voters, a majority of the previous ones still suffices for a lease.
    FormerVotersGrantLeases => "core/former-voters-grant-leases",

    // The node. Each description starts with the module that contains the bug.
    /// `replication`: a write is acknowledged to a peer before it is flushed.
    AckBeforeFlush => "node/vouch-before-flush",
    /// `state_machine`: a retried write is applied again.
    RepeatedWriteApplied => "node/repeated-write-applied",
    /// `state_machine`: a write takes effect although its conditions fail.
    ConditionsIgnored => "node/conditions-ignored",
    /// `state_machine`: the session table is omitted from snapshots and recovery.
    SessionsLeftOut => "node/sessions-left-out",
    /// `replication`: the reply to a no-op write does not wait for the uncommitted writes that it
    /// read.
    SpeculativeReply => "node/speculative-reply",
    /// `replication`: any replica answers reads as if it were the leader.
    ReadAnywhere => "node/read-anywhere",
    /// `replication`: a leader answers reads without checking its lease.
    LeaseNotChecked => "node/lease-not-checked",
    /// `router`: a write with an unknown outcome is reported as not applied.
    TimeoutReportedAsFailure => "node/timeout-reported-as-failure",
    /// `router`: a write is retried with a new sequence number.
    RepeatedUnderNewNumber => "node/repeated-under-new-number",
    /// `cluster`: a node that lost its disk reuses its old replica id.
    OldIdentityReused => "node/old-identity-reused",
    /// `snapshot`: a snapshot counts as installed before it is durable.
    SnapshotBeforeFlush => "node/snapshot-before-flush",
    /// `snapshot`: keys that are not in the snapshot survive its installation.
    SnapshotKeepsOldKeys => "node/snapshot-keeps-old-keys",
    /// `replication`: a write is answered when it is proposed, before it is committed.
    ReplyBeforeCommit => "node/reply-before-commit",
    /// `snapshot`: a replica keeps its old voter configuration after installing a snapshot.
    SnapshotWithoutVoters => "node/snapshot-without-voters",
    /// `snapshot`: a snapshot is installed although a checkpoint was taken after its first items
    /// arrived, so replay will miss those items.
    SnapshotAcrossCheckpoint => "node/snapshot-across-checkpoint",
    /// `maintenance`: a checkpoint frees segments that gained live data while it was being taken.
    VictimNotRechecked => "node/victim-not-asked-again",
    /// `maintenance`: a checkpoint omits small changes made after a group's pages were written.
    SmallChangesLeftOut => "node/small-changes-left-out",
    /// `state_machine`: a write is applied although it was evaluated in an earlier leader's term.
    StaleTermWriteApplied => "node/ghost-chain-applied",
    /// `router`: if a client disconnects while its node opens a session, the session stays half
    /// open forever.
    SessionLeftHalfOpen => "node/opening-left-open",
    /// `router`: the write of a disconnected client stays in flight forever, so cached replies are
    /// never released.
    AbandonedWriteStaysInFlight => "node/gone-client-awaited",
    /// `state_machine`: a snapshot view does not save a key's old state before the key changes.
    SnapshotViewNotPreserved => "node/cut-moves-on",
    /// `snapshot`: a backup snapshot does not pin the segments that it refers to.
    BackupNotPinned => "node/backup-not-pinned",
    /// `snapshot`: a leader takes a backup snapshot without confirming its leadership.
    BackupUnconfirmed => "node/backup-unconfirmed",
    /// `snapshot`: the backup snapshot of a disconnected client is never released.
    BackupHeldForEver => "node/backup-held-for-ever",
    /// `cluster`: a node that was removed from the cluster keeps running.
    RemovedNodeKeepsRunning => "node/removed-lives-on",
    /// `replication`: a replica answers a repair request with its own value, regardless of the
    /// version.
    AnotherVersionGiven => "node/another-version-given",
    /// `replication`: a value fetched from another replica is used once but not written back.
    RepairNotPersisted => "node/mend-not-kept",
    /// `recovery`: entries that were applied before a restart pin their segments until the process
    /// exits.
    AppliedHoldsSegments => "node/applied-holds-segments",
    /// `storage`: no space is reserved for the unapplied entries that a checkpoint appends again.
    UnappliedNotReserved => "node/unapplied-not-reserved",
    /// `replication`: a replica answers reads without a ReadIndex request.
    ReadIndexSkipped => "node/replica-asks-nobody",
    /// `replication`: a replica answers a read before it has applied up to the read index.
    ReplicaReadsEarly => "node/replica-reads-early",
    /// `replication`: a replica that was up to date once is never considered stale.
    ReplicaNeverStale => "node/replica-never-stale",
    /// `replication`: a replica answers reads while a snapshot is replacing its keys.
    ReplicaHalfInstalled => "node/replica-half-installed",
    /// `replication`: a replica read returns older state than a leader has already returned to the
    /// client.
    ReplicaReadRegresses => "node/replica-unsays",
    /// `transport`: a forwarded request whose reply is lost waits forever.
    LostAnswerAwaited => "node/lost-answer-awaited",
    /// `state_machine`: after a clock was ahead, a group's time stops until the wall clocks catch
    /// up.
    TimeStandsStill => "node/time-stands-still",
    /// `cluster`: a node keeps the data of shards that have moved away.
    MovedShardKept => "node/moved-shard-kept",
    /// `replication`: a key is reported as expired by the leader's clock alone, which the next
    /// leader may not share.
    UnloggedExpiryServed => "node/end-not-kept",
    /// `replication`: a leader answers a range request for all requested shards, including those it
    /// does not lead.
    RangeSkipsAShard => "node/range-skips-a-shard",
    /// `snapshot`: a chunk is acknowledged before it is durable, regardless of the disk's backlog.
    SnapshotOutrunsDisk => "node/snapshot-outruns-disk",
    /// `server`: a node opens the data directory of another node.
    ForeignDirectoryOpened => "node/strangers-folder-opened",
    /// `pipeline`: a write starts before an earlier write of its connection to the same hash slot
    /// has a log index.
    WriteOvertakes => "node/write-overtakes",
    /// `transport`: the first reply to a write that was sent twice is final, although the retry may
    /// still take effect.
    FirstAnswerCounts => "node/first-answer-counts",
    /// `pipeline`: the later of two pipelined reads may return older state.
    PipelinedReadRegresses => "node/read-unsays-read",
    /// `replication`: a new leader evaluates writes before it has applied the entries of earlier
    /// leaders.
    EvaluatedTooEarly => "node/evaluated-too-early",
    /// `replication`: a write that may have to be retried lets later writes of its connection
    /// proceed.
    SpeculativeWriteTreatedAsFinal => "node/unsure-place-counts",
    /// `replication`: a leader does not advance its clock to the time in an entry that it proposed
    /// without a client request.
    OwnEntryTimeIgnored => "node/own-time-unheard",
    /// `replication`: entries written during a snapshot transfer may be dropped before the follower
    /// requests them.
    LogNotPinnedDuringSnapshot => "node/state-is-never-enough",
    /// `router`: an expired key is served until it is removed.
    ExpiredKeyServed => "node/expired-key-served",
    /// `state_machine`: a key that was written after `FLUSHDB` began survives with its earlier
    /// contents.
    RewrittenKeySpared => "node/rewritten-key-spared",
    /// `state_machine`: a scan that has returned part of a hash slot continues with the next slot.
    RestOfSlotSkipped => "node/rest-of-slot-skipped",
    /// `snapshot`: the final record of a snapshot is appended late, after items of the next
    /// snapshot.
    InboundSnapshotsInterleave => "node/arrivals-interleave",
    /// `cache`: a read is answered before an earlier read of its connection that waits for the disk
    /// tier.
    CachedReadOvertakes => "node/cached-read-overtakes",
    /// `snapshot`: a leader sends no snapshot to a follower that needs entries which the log no
    /// longer has.
    SnapshotNeverSent => "node/state-never-sent",
    /// `placement`: any placement map from a peer is adopted, even an older one.
    OldMapAdopted => "node/old-map-adopted",
    /// `replication`: a lease is extended when the wall clock is set back.
    LeaseByWallClock => "node/lease-by-wall-clock",
    /// `router`: a read whose reply is late is treated as if it had started when the reply arrived.
    LateReplyTreatedAsFresh => "node/late-taken-for-new",
    /// `router`: a replica's reply is treated as current, although a leader has returned newer
    /// state to the client meanwhile.
    ReplicaReplyTreatedAsFresh => "node/caught-up-taken-for-new",
    /// `replication`: a no-op write is answered immediately, although an earlier write of its
    /// connection is only proposed.
    NoOpOvertakes => "node/no-op-overtakes",
    /// `transport`: the first DNS result is used until the process exits.
    NameResolvedOnce => "node/name-resolved-once",
    /// `replication`: a replica with a corrupt log reports its remaining entries to a candidate as
    /// if they were complete.
    DamagedEntryNacked => "node/damaged-entry-nacked",
    /// `replication`: a replica with a corrupt log follows any leader, regardless of promises that
    /// it may have lost.
    LostPromiseBroken => "node/lost-promise-broken",
    /// `recovery`: a replica treats the log before a corrupt range as complete, and may become
    /// leader.
    LeaderDespiteCorruption => "node/leader-despite-holes",
    /// `replication`: applied entries stay in memory without limit for a follower that may lack
    /// them.
    TailKeptForEver => "node/tail-kept-for-ever",
    /// `state_machine`: a spilled key is treated as absent.
    SpilledKeyTreatedAsAbsent => "node/shelved-taken-for-absent",
    /// `state_machine`: a scan skips buckets that have spilled keys.
    SpilledKeysNotScanned => "node/shelved-not-scanned",
    /// `replication`: a leader serves lease reads while committed entries wait for spilled keys.
    StalledLeaseServed => "node/stalled-lease-served",
    /// `replication`: a confirmed read does not wait for committed entries to be applied.
    StalledReadAnswered => "node/stalled-read-answered",
    /// `storage`: a write is rejected as soon as compaction falls behind.
    FreeSpaceNotAwaited => "node/room-not-awaited",
    /// `storage`: the space that a compaction cycle uses for copies is unavailable to clients until
    /// the cycle ends.
    CompactionStarvesPuts => "node/moves-crowd-out-puts",
    /// `maintenance`: a compaction cycle counts as useless if it frees less than a segment or only
    /// pinned segments.
    CompactionGainUndercounted => "node/gains-unseen",

    // Raft
    /// A replica does not adopt the term of a snapshot.
    SnapshotTermIgnored => "core/snapshot-term-ignored",
    /// An entry of an earlier term is committed by counting its replicas.
    EarlierTermCounted => "core/earlier-term-counted",
    /// A replica votes for a second candidate in one term.
    TwoVotesInATerm => "core/two-votes-in-a-term",
    /// Recovery ignores a truncation, so the deleted entries return.
    TruncatedSuffixReturns => "node/truncated-suffix-returns",

    // Commands
    /// `command`: `SET` ignores the option `KEEPTTL`.
    KeepTtlIgnored => "command/keepttl-ignored",
    /// `command`: `RENAME` and `COPY` do not give the target the source's expiry time.
    RenameDropsTtl => "command/rename-drops-ttl",
    /// `command`: `MGET` across shards returns the values grouped by shard.
    MgetInShardOrder => "command/mget-in-shard-order",
    /// `state_machine`: a watched key that is absent again counts as unchanged.
    WatchMissesDeletedKey => "command/watch-misses-deleted-key",
    /// The gateway: keys stay watched after `DISCARD`.
    DiscardKeepsWatches => "command/discard-keeps-watches",

    // Collections
    /// A retried pop of a large element does not get its reply.
    LongPopNotSaved => "node/long-pop-not-saved",
    /// The sweeper takes a chunk for garbage that was written after the marking.
    NewChunkCollected => "node/new-chunk-collected",
    /// A copy in steps is committed without checking that the sweeper has left it alone.
    SweptCopyCommitted => "node/swept-copy-committed",
    /// `ZSCAN` returns members that have left only the tree by score.
    StaleMemberScanned => "node/stale-member-scanned",
    /// A compact collection loses its first element when it becomes a tree.
    ExpansionLosesElement => "node/expansion-loses-element",
    /// The index of a tree node keeps its ranks when items are added or removed before them.
    IndexKeepsRanks => "node/index-keeps-ranks",
    /// A replica ignores the changes to a chunk table while that is copied to it.
    CopyMissesChanges => "node/copy-misses-changes",
    /// A replica stores a root although it lacks some or all of its chunks.
    RootWithoutTable => "node/root-without-table",
    /// A write in parts is committed once its first part is acknowledged.
    PartCommitsWrite => "node/part-commits-write",
    /// A primary keeps the old values of a prepared transaction whose coordinator has failed.
    DoubtfulKeysKept => "node/doubtful-keys-kept",
    /// A promoted replica keeps the old values of a prepared transaction.
    MarkedKeysKept => "node/marked-keys-kept",
    /// A replica keeps no decisions, so it reports a committed transaction as aborted after its promotion.
    DecisionNotReplicated => "node/decision-not-replicated",
    /// A shard that has reported a transaction as aborted still commits it.
    CommitAfterAbort => "node/commit-after-abort",
    /// A handover does not wait for prepared transactions.
    PreparedShardHandedOver => "node/prepared-shard-handed-over",
    /// A stopping primary copies a shard to a node that may not know of the stop.
    UnawareSubstituteRefilled => "core/unaware-substitute-refilled",
    /// The number of shards changes as soon as one primary has sealed its shards.
    FirstSealReshards => "core/first-seal-reshards",

    /// The new shards of a cache get none of the receipts.
    ReceiptsNotResharded => "node/receipts-not-resharded",
    /// Blocked clients are served in the order of their nodes, not of their arrival.
    WaitersServedByNode => "node/waiters-served-by-node",
    /// A transaction publishes without waiting for the earlier ones of other nodes.
    MessagesNotOrdered => "node/messages-not-ordered",
    /// A subscriber stays connected after a lost message.
    LossKeepsSubscribers => "node/loss-keeps-subscribers",
    /// The writes of a declined batch run in reverse order.
    DeclinedBatchReordered => "node/declined-batch-reordered",
    /// After the refusal of a sliced read, the later ones keep their replies.
    LaterSlicedReadKept => "node/later-sliced-read-kept",
    /// A forwarded command of a slice frees its hash slot before it is repeated.
    RepeatFreesSlot => "node/repeat-frees-slot",
    /// A retried batch is declined without a log entry, so its first copy can still be applied.
    RetriedBatchDeclined => "node/retried-batch-declined",
    /// A pipelined command joins a run although another command has come between.
    RunOvertakes => "node/run-overtakes",
    /// The commands of a run are repeated after an unknown outcome.
    RunRepeated => "node/run-repeated",
    /// After a disconnect, a pipeline goes on behind a write that has timed out or was dropped.
    UnknownWriteOvertaken => "node/unknown-write-overtaken",
    /// A write whose keyspace is dropped is refused, although an earlier attempt may have taken effect.
    DropHidesDoubt => "node/drop-hides-doubt",
    /// A primary answers a read at once, although it shows a write that a replica lacks.
    ReadNotHeld => "node/read-not-held",
    /// Nothing looks for spilled keys that have expired.
    ExpirySweepOff => "node/expiry-sweep-off",
    /// An export leaves out the entries that its log does not show to be committed.
    ExportStopsAtCommit => "node/export-stops-at-commit",
    /// `HGETALL` and `HSCAN` return an expired field until it is purged.
    ExpiredFieldListed => "node/expired-field-listed",
    /// A transaction across shards commits although a field that it has read has expired since.
    FieldExpiryNotValidated => "node/field-expiry-not-validated",
    /// A transaction across shards waits for younger ones however old it is.
    OldTransactionWaits => "node/old-transaction-waits",
    /// A write that changes nothing, such as `DEL` of an absent key, does not end the key's lease.
    NoOpKeepsLease => "node/no-op-keeps-lease",
    /// A node that gets a shard back accepts the fills for its earlier leases.
    LeaseOutlivesPrimary => "node/lease-outlives-primary",
    /// A waiter gets the value of a refused fill whose lease was granted before it arrived.
    EarlyFillHandedOver => "node/early-fill-handed-over",
    /// An intent is removed once the writes of its first entry are applied.
    IntentFinishedEarly => "node/intent-finished-early",
    /// After long work, a node blames its peers for the silence.
    OwnLongWorkNotExcused => "node/own-long-work-not-excused",
    /// Of several owners of a key, the sweeper keeps the first, and not the one that the root names.
    SweeperKeepsFirstOwner => "node/sweeper-keeps-first-owner",
    /// A blocked client pops although its disconnect was seen.
    DisconnectedClientPops => "node/disconnected-client-pops",
    /// The id of a new entry of a stream ignores the last one.
    StreamIdFromClock => "node/stream-id-from-clock",

    // Live copies
    /// A key that is deleted after it was sent stays in the copy.
    LiveCopyMissesDeletes => "node/live-copy-misses-deletes",
    /// A replica follows its leader before a checkpoint has recorded its copy.
    LiveCopyBeforeCheckpoint => "node/live-copy-before-checkpoint",

    // Sentinel
    /// The master keeps its offer when another node asks for a failover.
    FailoverIgnored => "node/failover-ignored",

    // Scripts
    /// A script that was stopped keeps its writes.
    StoppedScriptWrites => "node/stopped-script-writes",
    /// A script is not evaluated again after it has read a value that is on disk.
    ColdValueTreatedAsAbsent => "node/cold-value-treated-as-absent",

    // Transactions across shards
    /// An intent does not lock the keys that its transaction has only read.
    ReadKeyNotLocked => "node/read-key-not-locked",
    /// A read does not wait for a prepared transaction.
    LockedKeyRead => "node/locked-key-read",
    /// A shard prepares although a key has changed since it was read.
    PrepareNotValidated => "node/prepare-not-validated",
    /// The primary shard commits a transaction that it has declared aborted.
    AbortedTransactionCommits => "node/aborted-transaction-commits",
    /// The primary shard forgets a decision while another shard still has the intent.
    DecisionForgottenEarly => "node/decision-forgotten-early",
    /// The parts of an `MGET` ignore recent writes.
    ScatteredReadNotIsolated => "node/scattered-read-not-isolated",
    /// The pipelined commands of a connection are ordered only within each hash slot.
    ShardsOvertakeEachOther => "node/shards-overtake-each-other",
    /// Writes go on while `KEYS` or `DBSIZE` visits the shards.
    ListingNotPaused => "node/listing-not-paused",
    /// `FLUSHDB` empties one shard after the other.
    FlushShardByShard => "node/flush-shard-by-shard",
    /// The snapshots of a backup are opened one after the other, while writes go on.
    SnapshotsOpenedInTurn => "node/snapshots-opened-in-turn",
    /// The snapshots of a keyspace are opened while transactions commit.
    BackupIgnoresTransactions => "node/backup-ignores-transactions",

    // Pipelines
    /// Reads and writes of different keys overlap, although the connection's order is configured.
    KeyOrderByDefault => "node/key-order-by-default",
    /// With the order by key, a read starts before a write to its key is committed.
    ReadOvertakesLoggedWrite => "node/read-overtakes-logged-write",

    // Eviction
    /// A `volatile-*` policy also evicts keys without a TTL.
    SparedKeyEvicted => "node/spared-key-evicted",
    /// Eviction from a full disk also takes the keys of keyspaces that refuse writes.
    RefusingKeyspaceEvicted => "node/refusing-keyspace-evicted",
    /// A full replica asks for eviction only in the shards that it leads.
    FullFollowerSilent => "node/full-follower-silent",
    /// A node whose device is full has the others evict until it has room, however little that is.
    FullDeviceEmptiesCache => "node/full-device-empties-cache",

    // Pub/sub and client tracking
    /// An in-memory keyspace does not report the keys that expire or are evicted.
    RemovalNotReported => "node/removal-not-reported",
    /// A frame that the network has duplicated is handled twice.
    DuplicateDelivered => "node/duplicate-delivered",
    /// A lost frame invalidates nothing.
    GapKeepsCaches => "node/gap-keeps-caches",
    /// A member that does not answer invalidates nothing.
    SilenceKeepsCaches => "node/silence-keeps-caches",

    // The Redis port
    /// The gateway: a script is stored without a condition, so it can replace another one.
    ScriptBucketOverwritten => "node/script-bucket-overwritten",
    /// The gateway: a node fetches a script that was stored before `SCRIPT FLUSH`.
    FlushedScriptFetched => "node/flushed-script-fetched",

    // Key ranges
    /// A range accepts writes to keys that are being copied, so they are lost.
    FrozenKeyWritten => "node/frozen-key-written",
    /// A scan skips a range that is being filled, and with it the keys that have moved.
    FillingRangeSkipped => "node/filling-range-skipped",

    // Membership
    /// A drain is not recorded, so the rebalancer fills the node again.
    DrainForgotten => "node/drain-forgotten",
    /// The delay does not begin anew when a member goes down, so a brief outage counts as a loss.
    DelayNotRestarted => "node/delay-not-restarted",
    /// The home of a keyspace follows the requests of the last seconds alone.
    HomeFollowsEachBurst => "core/home-follows-each-burst",
    /// A member that was declared dead keeps its identity, so it stays dead.
    GenerationNotRenewed => "node/generation-not-renewed",
    /// A member is declared dead without asking the others to probe it.
    DeadAfterDirectProbe => "node/dead-after-direct-probe",

    // Primary-replica keyspaces
    /// A primary executes a forwarded request again if the network duplicates it.
    ForwardedRequestRepeated => "node/forwarded-request-repeated",
    /// A primary removes a replica that only it suspects.
    HealthyReplicaRemoved => "core/healthy-replica-removed",
    /// A new primary gives up a replica of the handover before their broken link is relayed.
    RelayNotAwaited => "core/relay-not-awaited",
    /// A replica discards its copy if the map names its node's earlier process as the successor.
    EarlierProcessSucceeds => "core/earlier-process-succeeds",
    /// A replica keeps no receipts, so it executes a repeated write again after its promotion.
    ReceiptNotReplicated => "node/receipt-not-replicated",
    /// A node lets the primaries drop the receipt of a write that it is still repeating.
    DoubtReportedAsSettled => "node/doubt-reported-as-settled",
    /// A replica applies a delayed entry from an earlier term of its present primary.
    LateBatchApplied => "node/late-batch-applied",
    /// A primary that has restarted with its saved copy starts empty.
    SavedCopyIgnored => "core/saved-copy-ignored",
    /// The save file stays after a start, and a later start uses it again.
    SaveFileReused => "node/save-file-reused",
    /// Restored keys of a local keyspace are served before the node knows of a `FLUSHALL` that it has missed.
    MissedFlushIgnored => "node/missed-flush-ignored",
    /// The disk tier serves its keys before the node knows whether it has missed a `FLUSHALL`.
    DiskTierMissesFlush => "node/disk-tier-misses-flush",
    /// `SCAN`, `KEYS` and `DBSIZE` see only the keys of `cache` that are in memory.
    DiskTierNotListed => "node/disk-tier-not-listed",

    // Multi-master keyspaces
    /// A write has no effect if a version with a later timestamp exists.
    AheadClockWins => "node/ahead-clock-wins",
    /// A tombstone is dropped before the other replicas have it.
    TombstonePurgedEarly => "node/tombstone-purged-early",
    /// The memory pool keeps its size, whatever the process has.
    ProcessMemoryIgnored => "node/process-memory-ignored",
    /// A stopping replica shares its floor after it has given up a write that may yet be stored.
    AbandonedWriteInFloor => "node/abandoned-write-in-floor",
    /// The counter of a shard's versions starts again after a restart.
    DotReused => "node/dot-reused",
    /// A replica that gets a hint counts as having acknowledged the write.
    HintCountsTowardQuorum => "node/hint-counts-toward-quorum",
    /// A quorum read answers before a quorum has its result.
    NoWriteBack => "node/no-write-back",
    /// An increment of a field or a score assigns its result, so concurrent increments are lost.
    IncrementAssigns => "node/increment-assigns",
    /// Adding a member that exists writes nothing, so a concurrent remove undoes it.
    RepeatedAddIgnored => "node/repeated-add-ignored",
    /// A replica merges a delta although it has missed an earlier one.
    DeltaAfterGap => "node/delta-after-gap",
    /// A delete forgets which increments it has seen, so they return with a concurrent one.
    ResetPurgedEarly => "node/reset-purged-early",
    /// A write to an expired key removes its content, although another replica has extended the TTL.
    WriteRemovesExpired => "node/write-removes-expired",
    /// A tombstone that is only on disk is never purged.
    UnlistedNeverPurged => "node/unlisted-never-purged",
    /// Anti-entropy skips some hash slots.
    MerkleLeafMissed => "node/merkle-leaf-missed",
    /// During a move only the new replicas count, and the move ends without copying.
    NewLayoutOnly => "node/new-layout-only",
    /// A change of the TTL writes the value again, as a new version.
    RenewalRewritesValue => "node/renewal-rewrites-value",
    /// A tombstone needs as much free space as a new value.
    TombstoneRefusedWhenFull => "node/tombstone-refused-when-full",
    /// An expired key is purged although another replica may have renewed it.
    RenewedKeyPurged => "node/renewed-key-purged",
    /// The floor never covers the last writes of a lost replica.
    LostActorNotRetired => "node/lost-actor-not-retired",
    /// The oldest of the concurrent versions wins.
    OldestSiblingWins => "node/oldest-sibling-wins",
    /// `FLUSHDB`, `DBSIZE` and `KEYS` in a transaction see only the applied keys.
    FlushMissesUnapplied => "node/flush-misses-unapplied",
    /// A primary sends the writes of a transaction without its flush.
    FlushNotReplicated => "node/flush-not-replicated",
    /// `DUMP` joins the pages of a value that has changed between them.
    DumpMixesVersions => "node/dump-mixes-versions",
    /// A `GET` returns pages of different values.
    GetMixesVersions => "node/get-mixes-versions",
    /// The keys of an in-memory keyspace expire by this node's wall clock, even if that is wrong.
    CacheTrustsOwnClock => "node/cache-trusts-own-clock",
    /// No third node relays a broken link.
    BrokenLinkNotRelayed => "node/broken-link-not-relayed",
    /// A delayed `Hello` is reported as a rollback of its sender's log.
    DelayedHelloIsRollback => "node/delayed-hello-is-rollback",
    /// A forwarded request with a large reply waits for all others of its sender, and later ones wait for it.
    LargeReplyWaitsForAll => "node/large-reply-waits-for-all",
    /// A node without a replica of a shard waits two reply timeouts for a leader that has failed.
    SilentLeaderAwaited => "node/silent-leader-awaited",
    /// A session keeps the long reply to a write only if that is a pop.
    LongReplyNotSaved => "node/long-reply-not-saved",
    /// A coordinator's batch does not tell the pipelines of its members when it has read.
    BatchedReadUnordered => "node/batched-read-unordered",
    /// A read over all keys of a primary-replica keyspace does not wait for prepared transactions.
    ListingPassesPrepared => "node/listing-passes-prepared",
    /// A blocked client pops only from the key of its grant.
    EarlierKeyPassedOver => "node/earlier-key-passed-over",
    /// Two members of one server may have replicas of the same shard.
    SiblingsHoldOneShard => "core/siblings-hold-one-shard",
    /// The read of a tracked key leaves its hash slot quiet.
    QuietSlotNotOpened => "node/quiet-slot-not-opened",
    /// A subscriber of keyspace notifications stays connected when some may have been lost.
    LostEventsKeepSubscribers => "node/lost-events-keep-subscribers",
}

static PLANTED: [AtomicBool; PlantedBug::ALL.len()] = [const { AtomicBool::new(false) }; _];
static REACHED: [AtomicBool; PlantedBug::ALL.len()] = [const { AtomicBool::new(false) }; _];

impl PlantedBug {
    /// Returns whether this bug is active.
    #[inline]
    pub fn is_planted(self) -> bool {
        if !cfg!(feature = "planted-bugs") {
            return false;
        }
        REACHED[self as usize].store(true, Ordering::Relaxed);
        PLANTED[self as usize].load(Ordering::Relaxed)
    }

    /// Returns whether the clients of a whole cluster can observe this bug.
    ///
    /// They cannot observe `OutvotedElected`, because a node learns of its removal from the placement map before
    /// it can campaign. This crate does not rely on that, and its own tests detect the bug.
    /// `ChangeBeforeOwnCommit` is harmful only together with `JointQuorumSkipped`.
    pub fn shows_in_a_cluster(self) -> bool {
        !matches!(self, PlantedBug::OutvotedElected | PlantedBug::ChangeBeforeOwnCommit)
    }

    /// Activates or deactivates this bug for the whole process.
    pub fn set_planted(self, is_planted: bool) {
        PLANTED[self as usize].store(is_planted, Ordering::Relaxed);
    }

    /// Returns whether this process has reached the bug's site.
    pub fn was_reached(self) -> bool {
        REACHED[self as usize].load(Ordering::Relaxed)
    }
}
