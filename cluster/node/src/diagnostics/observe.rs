//! Events and state that a node exposes to the simulator's oracles.
//!
//! Production installs no observer, so an observation costs one thread-local check. The simulator
//! installs one and checks the events of all nodes against each other.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::{Ballot, Configuration, LogIndex, ReplicaId, Role};
use evenkeel_core::placement::catalog::VERSION_SUPPORTED;

/// An event at one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The replica at which the event occurred.
    pub replica: ReplicaId,
    /// The group number: 0 for the placement group, `n + 1` for shard `n`.
    pub shard: u32,
    /// The event.
    pub fact: Fact,
}

/// An event that an oracle can check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact {
    /// The replica's role or known leader changed.
    Role {
        /// The new role.
        role: Role,
        /// The promised ballot at that time.
        ballot: Ballot,
    },
    /// A promise is durable.
    PromiseDurable(Ballot),
    /// An accepted entry is durable.
    AcceptDurable {
        /// The entry's log index.
        slot: LogIndex,
        /// The ballot in which the entry was accepted.
        ballot: Ballot,
        /// A digest of the payload.
        digest: u64,
    },
    /// The replica considers this entry committed.
    Chosen {
        /// The entry's log index.
        slot: LogIndex,
        /// A digest of the payload.
        digest: u64,
    },
    /// The replica has applied all entries up to a log index.
    Applied {
        /// The applied index.
        slot: LogIndex,
        /// A rolling digest of all effects so far. It is equal on replicas with the same applied
        /// index.
        state: u64,
    },
    /// The replica served a read under its lease.
    LeaseServed {
        /// The ballot of the lease.
        ballot: Ballot,
    },
    /// A snapshot replaced the replica's state and is considered durable.
    Installed {
        /// The applied index of the snapshot.
        applied: LogIndex,
        /// The state digest at that index.
        state: u64,
    },
    /// The replica discarded all of its state except its promise.
    DataDiscarded,
    /// The node found corruption in its log and is starting anyway.
    LogDamaged,
    /// The replica that restarts next knows that it may have lost any promise or entry.
    LossUnknown,
    /// A replica that lost data has learned up to which log index it must catch up before it votes.
    LossBounded,
    /// The replica restarted from its on-disk state.
    Restarted {
        /// The recovered applied index.
        applied: LogIndex,
        /// The state digest at that index.
        state: u64,
        /// The recovered promise.
        promised: Ballot,
    },
    /// The accepted but unapplied entries that recovery found: log index, ballot and payload
    /// digest.
    Recovered(Vec<(LogIndex, Ballot, u64)>),
    /// A voter configuration took effect, through an entry or a snapshot.
    Voters {
        /// The log index of the entry or snapshot.
        slot: LogIndex,
        /// The voters.
        voters: Configuration,
    },
    /// The replica acknowledged a part of a snapshot.
    PartTaken {
        /// Whether the part was durable.
        is_durable: bool,
    },
    /// The value that this replica's index points to is corrupt.
    ValueDamaged,
    /// A key was reported as expired by this replica's clock alone, because the log has no space to
    /// record the time.
    ExpiryNotLogged,
    /// The replica has durably recorded this incarnation of another member, and accepts its
    /// messages from now on.
    Met(ReplicaId),
    /// The node fenced this incarnation of another member, because that member's log has shrunk.
    Shunned(ReplicaId),
}

/// The metadata of a key on one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyState {
    /// The log index of the entry that wrote the key.
    pub version: u64,
    /// The expiry in Unix milliseconds, or 0 for none.
    pub expires_at_ms: u64,
    /// The size of the value in bytes.
    pub size: u32,
}

/// The keys that share a hash slot and rank in the index. There is usually one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeysAtRank {
    /// Number of keys, including spilled ones.
    pub count: usize,
    /// The keys that are not spilled.
    pub named: BTreeMap<Bytes, KeyState>,
}

/// The memory usage of a keyspace, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Memory {
    /// Usage according to the keyspace's own accounting.
    pub used: u64,
    /// The budget. `u64::MAX` if `default` holds only keys in memory, because keys may exceed the
    /// budget.
    pub max: u64,
    /// Memory allocated for items, whether accounted for or not.
    pub allocated: u64,
}

/// The length and limit of a bounded queue.
#[derive(Debug, Clone, Copy)]
pub struct Queue {
    /// What is counted, worded to follow a number in a report.
    pub what: &'static str,
    /// The current length.
    pub length: u64,
    /// The limit.
    pub max: u64,
}

/// Receives observations.
pub(crate) type Observer = Box<dyn FnMut(Observation)>;

thread_local! {
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

/// Installs the observer of this thread; `None` removes it.
pub fn set_observer(observer: Option<Observer>) {
    OBSERVER.with(|cell| *cell.borrow_mut() = observer);
}

/// Returns whether an observer is installed, so that callers can skip computing digests.
pub(crate) fn observed() -> bool {
    OBSERVER.with(|cell| cell.borrow().is_some())
}

/// Reports an event to the observer, if one is installed.
pub(crate) fn observe(replica: ReplicaId, shard: u32, fact: impl FnOnce() -> Fact) {
    OBSERVER.with(|cell| {
        if let Some(observer) = cell.borrow_mut().as_mut()
            && !is_ignored(shard)
        {
            observer(Observation { replica, shard, fact: fact() });
        }
    });
}

thread_local! {
    static IGNORED: RefCell<std::collections::BTreeSet<u32>> = RefCell::default();
    static IS_DEFAULT_ON_RAFT: Cell<bool> = const { Cell::new(false) };
    static INITIAL_VERSION: Cell<u32> = const { Cell::new(VERSION_SUPPORTED) };
    static IS_SHARED_SPREAD: Cell<bool> = const { Cell::new(false) };
}

/// Makes this thread's nodes bootstrap at an older cluster version, as an earlier release would have.
/// Has no effect without the feature `planted-bugs`.
pub fn set_initial_version(version: u32) {
    INITIAL_VERSION.set(version);
}

pub(crate) fn initial_version() -> u32 {
    if cfg!(feature = "planted-bugs") { INITIAL_VERSION.get() } else { VERSION_SUPPORTED }
}

/// Makes this thread's nodes bootstrap `shared` with many shards, as it is after a split or an upgrade.
/// Has no effect without the feature `planted-bugs`.
pub fn set_shared_spread(is_on: bool) {
    IS_SHARED_SPREAD.set(is_on);
}

pub(crate) fn is_shared_spread() -> bool {
    cfg!(feature = "planted-bugs") && IS_SHARED_SPREAD.get()
}

/// Makes this thread's nodes run the shards of `default` on Raft, so that every scenario can test it.
/// Has no effect without the feature `planted-bugs`.
pub fn set_default_on_raft(is_on: bool) {
    IS_DEFAULT_ON_RAFT.set(is_on);
}

pub(crate) fn is_default_on_raft() -> bool {
    cfg!(feature = "planted-bugs") && IS_DEFAULT_ON_RAFT.get()
}

/// Stops reporting the events of a private group. Every node has its own with that number, so the
/// invariants of consensus do not hold among them.
pub(crate) fn ignore_group(number: u32) {
    if observed() {
        IGNORED.with_borrow_mut(|groups| groups.insert(number));
    }
}

pub(crate) fn is_ignored(number: u32) -> bool {
    IGNORED.with_borrow(|groups| groups.contains(&number))
}

/// Mixes `bytes` into the 64-bit digest `state`. The digest is not cryptographic. It must never
/// change, because stored hashes and sets are ordered by it.
pub(crate) fn digest(state: u64, bytes: &[u8]) -> u64 {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |state: u64, word: u64| {
        let mixed = (state ^ word).wrapping_mul(MULTIPLIER);
        mixed ^ (mixed >> 29)
    };
    let (words, rest) = bytes.as_chunks::<8>();
    let state = words.iter().fold(state, |state, word| mix(state, u64::from_le_bytes(*word)));
    let last = rest.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte));
    mix(mix(state, last), bytes.len() as u64)
}
