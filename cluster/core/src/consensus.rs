//! The interface between a consensus algorithm and its driver: inputs, effects, messages and the
//! `Consensus` trait. `replica` implements the algorithms, and `raft` has what Raft adds to these types.
//!
//! **Durability invariant.** A message that acknowledges a promise or an entry carries
//! `after: Some(token)` while a write is pending. The driver sends it only after the disk has
//! reported that token as durable, so no acknowledgement can precede its flush.

use alloc::vec::Vec;

use bytes::Bytes;

/// A duration, or a reading of this node's monotonic clock, in microseconds. The clock's origin is
/// arbitrary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Micros(pub u64);

impl Micros {
    /// Adds a duration, saturating on overflow.
    pub fn plus(self, duration: Micros) -> Micros {
        Micros(self.0.saturating_add(duration.0))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is in the future.
    pub fn since(self, earlier: Micros) -> Micros {
        Micros(self.0.saturating_sub(earlier.0))
    }
}

/// The permanent id of a replica. A node that loses its disk rejoins with a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ReplicaId(pub u64);

/// A position in a shard's replication log. The first entry has index 1; 0 means "before the first
/// entry".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogIndex(pub u64);

impl LogIndex {
    /// Returns the following index.
    pub fn next(self) -> LogIndex {
        LogIndex(self.0 + 1)
    }

    /// Returns the preceding index, saturating at 0.
    pub fn previous(self) -> LogIndex {
        LogIndex(self.0.saturating_sub(1))
    }
}

/// A Paxos ballot. Ballots are ordered by round, then by replica id. The default ballot is lower
/// than any ballot in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ballot {
    /// Increases with every election.
    pub round: u64,
    /// The replica that owns the ballot. Only this replica can lead in it.
    pub replica: ReplicaId,
}

/// Identifies a write batch from `Effect::Persist` to `Input::Persisted`. Tokens increase by one
/// per batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Token(pub u64);

/// Identifies a proposal. Assigned by the driver and returned in `Effect::Proposed` or
/// `Effect::Refused`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// Identifies a read. Assigned by the driver and returned in `Effect::ReadReady` or
/// `Effect::ReadRefused`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// The content of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Payload {
    /// Fills a gap in the log, or marks the start of a new leader's ballot.
    Noop,
    /// Application data, opaque to this crate.
    Application(Bytes),
    /// A new set of voters. It takes effect on a replica as soon as it is in that replica's log.
    Configuration(Configuration),
}

/// A set of voters: sorted, without duplicates and never empty.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Configuration {
    /// The voters. A majority of them is a quorum.
    pub voters: Vec<ReplicaId>,
}

impl Configuration {
    /// Sorts and deduplicates `voters`. Panics if `voters` is empty.
    pub fn new(mut voters: Vec<ReplicaId>) -> Configuration {
        voters.sort_unstable();
        voters.dedup();
        assert!(!voters.is_empty(), "a configuration needs at least one voter");
        Configuration { voters }
    }

    /// Returns true if `replica` is a voter.
    pub fn contains(&self, replica: ReplicaId) -> bool {
        self.voters.binary_search(&replica).is_ok()
    }

    /// Returns the number of voters in a quorum.
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

/// An accepted log entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The entry's log index.
    pub slot: LogIndex,
    /// The ballot in which this replica last accepted the entry.
    pub ballot: Ballot,
    /// The entry's content.
    pub payload: Payload,
}

/// The state that a replica must persist in addition to its entries.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct HardState {
    /// The highest ballot promised. The replica rejects all lower ballots.
    pub promised: Ballot,
}

/// Snapshot metadata: the last log index that a snapshot covers, and the configuration at that
/// index.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SnapshotMark {
    /// The log index of the last entry included in the snapshot.
    pub slot: LogIndex,
    /// The voters as of that index.
    pub configuration: Configuration,
}

/// The state that a replica recovers from disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Recovered {
    /// The last hard state written.
    pub hard_state: HardState,
    /// The start of the log. Entries up to this point are applied to the store and are not in
    /// `entries`.
    pub snapshot: SnapshotMark,
    /// Accepted entries after the snapshot, in index order. There may be gaps.
    pub entries: Vec<Entry>,
    /// The commit index. Every entry up to it is in `entries` or in the snapshot.
    pub commit: LogIndex,
}

impl Recovered {
    /// Returns the state of a replica that has run before but has nothing on disk. Such a replica
    /// may have granted a lease before its first write.
    pub fn empty(configuration: Configuration) -> Recovered {
        Recovered {
            hard_state: HardState::default(),
            snapshot: SnapshotMark { slot: LogIndex(0), configuration },
            entries: Vec::new(),
            commit: LogIndex(0),
        }
    }
}

/// An event that the driver passes to `Consensus::step`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input {
    /// A timer tick. The driver sends one at `Consensus::due_at` and at every
    /// `Timing::next_heartbeat`.
    Tick,
    /// A message from a peer. It may be stale, duplicated or out of order.
    Receive {
        /// The sender.
        from: ReplicaId,
        /// The message.
        message: Message,
    },
    /// Appends these values to the log, in order. Each gets one `Effect::Proposed` or
    /// `Effect::Refused`.
    Propose(Vec<(ProposalId, Bytes)>),
    /// Requests the read index for a linearizable read.
    Read(ReadId),
    /// All writes up to and including this token are durable. Repeating a token signals that the
    /// disk is still making progress on other writes.
    Persisted(Token),
    /// The driver has applied all entries up to this index, so they may be evicted from memory.
    Applied(LogIndex),
    /// A snapshot from the leader is installed and durable.
    SnapshotInstalled(SnapshotMark),
    /// The result of a log fetch: entries that are no longer in memory, read from disk for a
    /// lagging follower.
    LogFetched {
        /// The lagging follower.
        to: ReplicaId,
        /// The index before the first fetched entry.
        after: LogIndex,
        /// The payloads of consecutive committed entries. Never empty.
        payloads: Vec<Payload>,
    },
    /// A snapshot transfer has finished or failed, so another one may be started.
    SnapshotEnded {
        /// The receiver of the snapshot.
        to: ReplicaId,
    },
    /// Entries that a peer needs are corrupt on this leader's disk, and none of the replicas that
    /// were asked has applied them.
    Unreadable,
    /// Makes the replica reject all ballots below this round. Used when its log is corrupt, with a
    /// round higher than any promise that it may have lost. The leader then gets a `Reject` and is
    /// re-elected with a higher ballot.
    Fence(u64),
    /// Changes the voters by adding or removing one. A new voter must catch up first. Until it has,
    /// the change is refused with `Refusal::CatchingUp` and the caller must retry.
    Reconfigure(ProposalId, Configuration),
    /// Transfers leadership to the given voter, or with `None` to the most up-to-date one.
    Transfer(Option<ReplicaId>),
    /// The leader's commit index, which the driver learned from its own request to the leader
    /// (ReadIndex). It lets a follower commit without waiting for the next heartbeat.
    Chosen {
        /// The leader's ballot.
        ballot: Ballot,
        /// The leader's commit index.
        upto: LogIndex,
    },
}

/// An action for the driver to execute. Effects may run in any order or concurrently, except that
/// `Persist` effects must stay in order and `Send` must respect `after`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Appends records to the on-disk log, in order. An entry replaces any older entry with the
    /// same index. The driver reports `Input::Persisted(token)` once this batch and all earlier
    /// ones would survive a power loss.
    Persist {
        /// Identifies this batch.
        token: Token,
        /// If present, must be written before the entries.
        hard_state: Option<HardState>,
        /// Accepted entries, in index order.
        entries: Vec<Entry>,
        /// The current commit index. It is a hint that saves work after a restart.
        commit: LogIndex,
    },
    /// Sends a message to a peer.
    Send {
        /// The receiver.
        to: ReplicaId,
        /// The message.
        message: Message,
        /// If present, the message must not be sent until this token is durable.
        after: Option<Token>,
    },
    /// All entries up to this index are committed and available from `Consensus::entry`. The driver
    /// applies them in order.
    Commit(LogIndex),
    /// The proposal was appended at this index in this ballot. It is not committed yet.
    Proposed(ProposalId, LogIndex, Ballot),
    /// The proposal was not appended to any log and never will be.
    Refused(ProposalId, Refusal),
    /// The read may be served once all entries up to this index are applied. For a lease read, the
    /// driver must check `Consensus::lease_holds` again just before it replies.
    ReadReady(ReadId, LogIndex, ReadBasis),
    /// The read must be retried, possibly on another replica.
    ReadRefused(ReadId, Refusal),
    /// A peer needs entries that are no longer in memory. The driver either reads some of them from
    /// disk and passes them in `Input::LogFetched`, or sends a snapshot and then reports
    /// `Input::SnapshotEnded`.
    CatchUp {
        /// The lagging follower.
        to: ReplicaId,
        /// The first index that it needs.
        first: LogIndex,
    },
    /// The replica's role or its known leader changed.
    Role(Role),
}

/// The mechanism that makes a read linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ReadBasis {
    /// A quorum has promised not to elect another leader before the lease expires.
    Lease,
    /// A quorum confirmed the leader after the read arrived.
    Quorum,
}

/// The reason why a proposal or a read was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// This replica is not the leader.
    NotLeader {
        /// The leader, if known.
        leader: Option<ReplicaId>,
    },
    /// Too many requests are in flight. Retry after a delay.
    Busy,
    /// The configuration change is malformed, does not add or remove exactly one voter, or overlaps
    /// an uncommitted change.
    BadConfiguration,
    /// The new voter is still catching up as a learner. Retry later.
    CatchingUp,
}

/// The current role of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Follows a leader or waits for one.
    Follower {
        /// The leader, if known.
        leader: Option<ReplicaId>,
    },
    /// Is collecting promises.
    Candidate,
    /// Leads the shard. It serves reads once an entry of its own ballot is committed.
    Leader,
}

/// A summary of a replica's state for operators, metrics and test oracles.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Status {
    /// The current role.
    pub role: Role,
    /// The highest ballot promised.
    pub promised: Ballot,
    /// The commit index.
    pub commit: LogIndex,
    /// The highest accepted index.
    pub last: LogIndex,
    /// The first index still in memory.
    pub first: LogIndex,
    /// The latest configuration in the log, committed or not.
    pub configuration: Configuration,
    /// On a leader, the highest index that each replica has durably acknowledged.
    pub progress: Vec<(ReplicaId, LogIndex)>,
    /// On a leader, the learner, if any. It receives all entries but does not vote.
    pub learner: Option<ReplicaId>,
}

/// A message between the replicas of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Message {
    /// Pre-vote request: asks whether the receiver would promise `ballot`. It does not change the
    /// receiver's promise.
    PrePrepare {
        /// The ballot that the sender would use.
        ballot: Ballot,
        /// The sender's highest accepted index.
        last: LogIndex,
        /// The sender's commit index.
        commit: LogIndex,
        /// True if the leader asked the sender to take over, in which case that leader's lease does
        /// not block the vote.
        transfer: bool,
    },
    /// The reply to `PrePrepare`.
    PrePromise {
        /// The ballot from the request.
        ballot: Ballot,
        /// True if the responder would promise the ballot.
        granted: bool,
        /// The responder's promised ballot, which a refused sender must exceed.
        promised: Ballot,
    },
    /// Phase 1a: requests a promise.
    Prepare {
        /// The candidate's ballot.
        ballot: Ballot,
        /// The first index for which the receiver must report accepted entries.
        from: LogIndex,
        /// As in `PrePrepare`.
        transfer: bool,
    },
    /// Phase 1b: a promise. Sent only after the promise and the reported entries are durable.
    Promise {
        /// The ballot promised.
        ballot: Ballot,
        /// All entries that the sender has accepted, starting at `Prepare::from`.
        accepted: Vec<Entry>,
        /// The sender's commit index.
        commit: LogIndex,
    },
    /// Rejects a request because the sender has promised a conflicting ballot.
    Reject {
        /// The sender's promised ballot.
        promised: Ballot,
    },
    /// Phase 2a, pipelined: the values for the indexes that directly follow `after`.
    Accept {
        /// The leader's ballot.
        ballot: Ballot,
        /// The index before the first payload.
        after: LogIndex,
        /// The payloads of consecutive entries.
        payloads: Vec<Payload>,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// Phase 2b: a durable ack. Every entry up to `upto` is on the sender's disk, and either was
    /// accepted in this ballot or is committed.
    Accepted {
        /// The ballot being acknowledged.
        ballot: Ballot,
        /// The highest acknowledged index.
        upto: LogIndex,
    },
    /// Asks the leader to resend from the index after `have`, because an `Accept` would have left a
    /// gap in the sender's log.
    Gap {
        /// The leader's ballot.
        ballot: Ballot,
        /// The match index: the sender's log is known to equal the leader's up to here.
        have: LogIndex,
    },
    /// Asserts leadership and requests a lease.
    Heartbeat {
        /// The leader's ballot.
        ballot: Ballot,
        /// The leader's commit index.
        commit: LogIndex,
        /// The heartbeat round. It increases with every round and is echoed in the reply.
        round: u64,
    },
    /// The reply to `Heartbeat`. The sender promises not to elect another leader for the lease
    /// duration.
    HeartbeatOk {
        /// The leader's ballot.
        ballot: Ballot,
        /// The round from the heartbeat.
        round: u64,
        /// The match index: the sender's log is known to equal the leader's up to here.
        have: LogIndex,
    },
    /// Tells the receiver to start an election now. The leader has released its lease.
    TakeOver {
        /// The old leader's ballot.
        ballot: Ballot,
    },
}

/// One replica of a shard. Implementations should be `Clone`, `Eq` and `Hash` so that a model
/// checker can run them.
pub trait Consensus {
    /// Processes one input and appends the resulting effects to `effects`.
    fn step(&mut self, now: Micros, input: Input, effects: &mut Vec<Effect>);

    /// Returns the accepted entry at `index`, if it is still in memory.
    fn entry(&self, index: LogIndex) -> Option<&Entry>;

    /// Returns true if this replica may serve a lease read at `now`.
    fn lease_holds(&self, now: Micros) -> bool;

    /// Returns the earliest time at which `Input::Tick` has an effect. Another input may make this
    /// time earlier, but never earlier than `Timing::next_heartbeat`.
    fn due_at(&self) -> Micros;

    /// Returns a summary of the replica's state.
    fn status(&self) -> Status;
}
