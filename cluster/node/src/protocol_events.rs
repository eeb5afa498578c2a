//! The steps of the protocols, against which the simulator checks their internal rules. Unlike an
//! `Observation`, an event borrows the node's state.
//!
//! Without the feature `planted-bugs`, no event is ever built.

use std::borrow::Cow;
use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Effect, LogIndex};
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{CatalogCommand, Consistency, KeyspaceId, ShardId};
use evenkeel_core::placement::rebalance::{Observed, Step};
use evenkeel_core::primary_replica::{Process, Round, Serving};
use evenkeel_core::probes::Probe;
use evenkeel_core::replica::Replica;
use evenkeel_engine::batch::Batch;
use evenkeel_engine::version::{Dot, VersionSet, VersionVector};
use evenkeel_wire::peer::pubsub::Change;

use crate::diagnostics::observe::is_ignored;
pub use crate::encoding::bounds::Bounds;
pub use crate::encoding::transaction;

/// An event at the node whose task is running.
pub enum ProtocolEvent<'a> {
    /// A consensus core has finished a step with this effect.
    Effect {
        group: u32,
        core: &'a Replica,
        effect: &'a Effect,
    },
    /// The node appends an entry to its log, in a record with this commit index.
    EntryAppended {
        group: u32,
        index: u64,
        commit: u64,
    },
    Applied(&'a AppliedEntry<'a>),
    /// A copy of a disk has this entry, which its node had applied.
    EntryCopied {
        group: u32,
        index: LogIndex,
        payload: &'a [u8],
    },
    /// A leader reads keys for a transaction, at this applied index.
    KeysRead {
        id: u64,
        keys: &'a [Bytes],
        index: LogIndex,
    },
    /// A coordinator begins a commit that depends on these keys, each given with its group.
    CommitBegun {
        id: u64,
        reads: &'a [(u32, Bytes)],
    },
    /// The primary shard has told a participant that a transaction is aborted.
    AbortLearned {
        group: u32,
        id: u64,
    },
    MapChanged(&'a PlacementMap),
    /// The node proposes other primaries or in-sync sets.
    PrimariesProposed(&'a CatalogCommand),
    /// The node may serve a primary-replica shard now.
    Serving(ShardId, Serving),
    /// A primary, whose map has the second epoch, counts an acknowledgement from a map with the first.
    AckCounted(u64, u64),
    Stream(StreamEvent<'a>),
    /// The node deletes its copy of such a shard, under this map.
    CopyDiscarded(ShardId, &'a PlacementMap),
    /// A primary proposes a successor while prepared transactions have this many keys in the shard.
    SuccessorProposed(ShardId, usize),
    /// The node deletes a key because it does not know the outcome of a transaction.
    KeyInDoubt(&'a [u8]),
    /// For the same reason, a stopping node leaves a key out of its saved copy of a shard.
    KeyNotSaved(ShardId, &'a [u8]),
    /// An event for a key of a multi-master keyspace.
    Versions(KeyspaceId, &'a [u8], VersionEvent<'a>),
    RebalancerPlanned(&'a PlacementMap, &'a Observed, &'a Step),
    /// The rebalancer carries out its last step.
    RebalancerActs(&'a PlacementMap),
    /// Whether the node now has a subscriber to the changes of keys.
    Subscribed(bool),
    /// From now on, the node may miss the changes in these hash slots.
    SlotsUncovered(&'a crate::encoding::slot_set::SlotSet),
    /// The node checks whether its peers still report changes, as it does five times a second.
    ChangesAwaited,
    /// The node tells its clients of changes in the keyspace with this number.
    ChangesDelivered(u8, &'a [Change]),
}

/// An entry that a replica has applied, and the state that it has led to.
pub struct AppliedEntry<'a> {
    pub group: u32,
    pub index: LogIndex,
    pub payload: &'a [u8],
    pub time_ms: u64,
    pub bounds: Option<Bounds>,
    /// A digest of the bounds, intents, decisions and fence.
    pub digest: u64,
    /// False if the state was encoded as for a checkpoint, and came back different.
    pub survives_checkpoint: bool,
    /// The operations, if the entry is a write that took effect. Only then are the next fields set.
    pub batch: Option<&'a Batch<'a>>,
    /// It has removed all keys of the shard.
    pub is_flush: bool,
    /// The session and the sequence number, if the write has them.
    pub request: Option<(u64, u64)>,
    pub record: Option<transaction::Record>,
}

/// A step of a write in a primary-replica shard, from its execution to its reply.
pub enum StreamEvent<'a> {
    /// A primary has added a change to its streams, in this round.
    Changed(Term, Subject<'a>, Round),
    /// A replica applies this round of a primary's stream.
    Applied { primary: Process, replica: Process, round: Round },
    /// A primary has a reply that rests on these subjects. It sends that at once, or once a round is committed.
    Executed { term: Term, subjects: &'a [Subject<'a>], awaits: Option<Round> },
    /// A primary sends the replies that have waited for this round or an earlier one.
    Committed(Term, Round),
}

/// The time in which one process is the primary of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Term {
    pub shard: ShardId,
    pub primary: Process,
    pub epoch: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject<'a> {
    Key(Cow<'a, [u8]>),
    /// The decision or the applied outcome of the transaction with this id.
    Outcome(u64),
}

pub enum VersionEvent<'a> {
    /// The replica has these versions durably.
    Held(&'a VersionSet),
    /// It is about to store a new version.
    Written { dot: Dot, replaced: &'a VersionVector },
    /// It has stored that version, and this was the floor of its shard until then.
    Stored { dot: Dot, floor: &'a VersionVector },
    /// It is about to replace its versions by the result of a merge.
    Merged { old: &'a VersionSet, new: &'a VersionSet },
    /// It is about to drop a key that has no value.
    Purged(&'a VersionSet),
    /// A reply to a client rests on these versions, and the shard has not moved during the request.
    Answered(&'a VersionSet, Consistency, &'a PlacementMap),
}

thread_local! {
    static LISTENER: Cell<Option<fn(&ProtocolEvent<'_>)>> = const { Cell::new(None) };
    static STALLS: Cell<fn(Probe) -> Option<Duration>> = const { Cell::new(|_| None) };
}

/// Sets the function that receives the events of this thread.
pub fn set_listener(listener: Option<fn(&ProtocolEvent<'_>)>) {
    LISTENER.set(listener);
}

/// Sets the function that decides whether, and for how long, a task stalls at a probe.
pub fn set_stalls(decide: fn(Probe) -> Option<Duration>) {
    STALLS.set(decide);
}

/// Reaches a probe between two steps of a protocol, where the simulator may hold up this task alone.
pub(crate) async fn stall_at(probe: Probe) {
    probe.reach();
    #[cfg(feature = "planted-bugs")]
    if let Some(duration) = STALLS.get()(probe) {
        evenkeel_runtime::sleep(duration).await;
    }
}

/// Callers check this first if an event takes work to build.
#[inline]
pub(crate) fn has_listener() -> bool {
    cfg!(feature = "planted-bugs") && LISTENER.get().is_some()
}

impl ProtocolEvent<'_> {
    #[inline]
    pub(crate) fn emit(self) {
        match &self {
            _ if !has_listener() => (),
            ProtocolEvent::Effect { group, .. } if is_ignored(*group) => (),
            ProtocolEvent::Applied(entry) if is_ignored(entry.group) => (),
            _ => LISTENER.get().into_iter().for_each(|listener| listener(&self)),
        }
    }
}
