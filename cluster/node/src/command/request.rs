//! One request for one group, wherever its leader may be.

use bytes::Bytes;
use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::command::is_write;
use crate::encoding::entry::RequestId;

/// What a client hears of a value that nobody has.
pub(crate) const GONE: &str = "ERR the value is damaged on disk and there is no other copy: `evenkeel scrub` \
    says how many, the node's log where; write the key again, or delete it";

/// What a group's leader is asked to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) group: u32,
    pub(crate) task: Task,
    /// Numbers a write, so that it can be repeated without harm. Reads have none.
    pub(crate) stamp: Option<RequestId>,
    /// Somebody may have this write already. So its answer must be in the log, even if nothing is written: else the
    /// other copy finds other keys there, and does what its client was told had not been done.
    pub(crate) is_copy: bool,
    /// An earlier write of its connection and slot has a place in this node's log, and may yet lose it. So its answer
    /// must have one too: else that one might be evaluated again, and tell of what is newer.
    pub(crate) is_behind: bool,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Task {
    /// One command; the reply is its reply.
    Command(OwnedCommand),
    /// All of them or none; the reply is an array, or the null array if a watched key has changed.
    Transaction { commands: Vec<OwnedCommand>, watches: Vec<(Bytes, u64)> },
    /// Delete keys, first those that were written up to this slot, then all from this cursor on; see `flush`. The reply is
    /// an array: how many, and the next cursor unless it is done. Without a cursor only the former, and how many.
    Flush { upto: LogIndex, from: Option<u64> },
    /// A `KEYRANGE`, in as many of these groups as the leader of the request's leads; see `range`.
    Range { command: OwnedCommand, groups: Vec<u32> },
    /// The versions of these keys; the reply is an array of integers.
    Versions(Vec<Bytes>),
    /// Open a session; the reply is its id.
    OpenSession { nonce: u64 },
    /// Decide a change of the placement map; the reply is the map's new epoch. Group 0 only.
    Place(Bytes),
    /// Hand leadership over, to this replica or to the best one; the reply is `OK` at once.
    Transfer(Option<ReplicaId>),
    /// Who votes and how far everybody is; see `operate::Described`.
    Describe,
    /// How far a replica must be that answers reads itself; see `replica::ReadIndex`.
    Progress,
    /// Take a snapshot under this number; the reply is an array: who holds it, its slot, its time.
    BackupBegin { id: u64 },
    /// For its holder, whoever leads: a part of it; the reply is the part, or null behind the last.
    BackupNext { id: u64, index: u64 },
    /// For its holder: give it up; the reply is `OK`.
    BackupEnd { id: u64 },
    /// For any replica that has the key under this version: its value; the reply is null if it is damaged.
    Value { key: Bytes, version: u64 },
}

/// Why a request was not answered here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unserved {
    /// Another replica leads, as far as is known.
    Leader(Option<ReplicaId>),
    /// Whoever led may have put it into a log before it lost its office, or has not said.
    Unsure,
    /// Too much is in flight.
    Busy,
    /// The value's bytes are damaged on this node, and not every other replica has answered.
    Damaged,
    /// They are, and there is no other replica.
    Gone,
    /// The session is not known here: the write was not applied now; before, unknown.
    NoSession,
}

impl Request {
    /// What it holds, in bytes, about.
    pub(crate) fn size(&self) -> usize {
        let size = |arguments: &[Bytes]| arguments.iter().map(Bytes::len).sum::<usize>();
        match &self.task {
            Task::Command(owned) => size(&owned.arguments),
            Task::Transaction { commands, .. } => {
                commands.iter().map(|owned| size(&owned.arguments)).sum()
            }
            _ => 0,
        }
    }
}

impl Request {
    /// Without a number.
    pub(crate) fn new(group: u32, task: Task) -> Request {
        Request { group, task, stamp: None, is_copy: false, is_behind: false }
    }
}

impl Task {
    /// Whether only the group's leader can do it.
    pub(crate) fn needs_leader(&self) -> bool {
        match self {
            Task::Command(_)
            | Task::Transaction { .. }
            | Task::Flush { .. }
            | Task::Range { .. }
            | Task::Versions(_)
            | Task::OpenSession { .. }
            | Task::Place(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::Progress
            | Task::BackupBegin { .. } => true,
            Task::BackupNext { .. } | Task::BackupEnd { .. } | Task::Value { .. } => false,
        }
    }
}

impl Request {
    pub(crate) fn needs_session(&self) -> bool {
        match &self.task {
            Task::Command(owned) => {
                let arguments = owned.arguments();
                evenkeel_wire::command::parse(&arguments).is_ok_and(|command| is_write(&command))
            }
            Task::Transaction { .. } | Task::Flush { .. } => true,
            Task::Range { .. }
            | Task::Versions(_)
            | Task::OpenSession { .. }
            | Task::Place(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::Progress
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => false,
        }
    }
}

/// Whether a reply says that a write was refused for want of room.
pub(crate) fn is_refusal(reply: &Reply) -> bool {
    reply.error_kind().is_some_and(ErrorKind::is_out_of_capacity)
}
