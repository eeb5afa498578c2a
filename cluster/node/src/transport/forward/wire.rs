//! Converts forwarded requests and their outcomes between the node's types and the wire types.

use bytes::Bytes;
use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_wire::peer::messages::{
    BackupPart, Forward, ForwardOutcome, ForwardedCommand, NotLeader, Watch,
};
use evenkeel_wire::reply::Reply;
use prost::Message as _;

use crate::command::codec::decode_command;
use crate::command::transaction::Transaction;
use crate::command::{OwnedInvocation, Statement};
use crate::context::PLACEMENT_GROUP;
use crate::encoding::entry::RequestId;
use crate::encoding::reply;
use crate::task::eviction::EvictionRequest;
use crate::task::range::RangeTask;
use crate::task::step::Step;
use crate::task::{Request, Task, Unserved};
use crate::transport::forward::ForwardResult;

/// As `Forward::range_of`, marks a `RangeTask`. No shard has this group number.
const IN_RANGE: [u32; 1] = [0];
/// Likewise, marks a `Step`.
const STEP: [u32; 2] = [0, 1];
/// Likewise, precedes `Request::quiet_ms`.
const QUIET: [u32; 2] = [0, 2];
/// Likewise, marks `Request::is_batch`.
const BATCH: [u32; 2] = [0, 3];
/// Likewise, marks `Request::is_run`.
const RUN: [u32; 2] = [0, 4];
/// Likewise, marks an `EvictionRequest`.
const EVICT: [u32; 2] = [0, 5];

/// A message for a node, and not for one of its groups. It travels as a command for the placement
/// group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NodeMessage<'a> {
    /// Asks for the wall clock.
    ClockProbe,
    /// Reports alternating names and values, and has no reply.
    Settings(&'a [Bytes]),
}

impl NodeMessage<'_> {
    pub(crate) fn encode(&self, id: u64, map_epoch: u64) -> Forward {
        let arguments = match self {
            NodeMessage::ClockProbe => vec!["TIME".into()],
            NodeMessage::Settings(pairs) => [&["SETTINGS".into()], *pairs].concat(),
        };
        let commands = vec![ForwardedCommand { arguments }];
        Forward { id, map_epoch, shard: PLACEMENT_GROUP, commands, ..Forward::default() }
    }

    /// Returns `None` for a request.
    pub(crate) fn decode(forward: &Forward) -> Option<NodeMessage<'_>> {
        let command = forward.commands.first().filter(|_| forward.shard == PLACEMENT_GROUP)?;
        match &command.arguments[..] {
            [name] if name == "TIME" => Some(NodeMessage::ClockProbe),
            [name, pairs @ ..] if name == "SETTINGS" => Some(NodeMessage::Settings(pairs)),
            _ => None,
        }
    }
}

pub(super) fn from_outcome(outcome: ForwardOutcome) -> ForwardResult {
    match outcome {
        ForwardOutcome::Reply(bytes) => ForwardResult::Reply(reply::decode(&bytes)),
        ForwardOutcome::NotLeader(NotLeader { leader }) => {
            ForwardResult::Unserved(Unserved::NotLeader(leader.map(ReplicaId)))
        }
        ForwardOutcome::StaleEpoch(_) | ForwardOutcome::Busy(_) => {
            ForwardResult::Unserved(Unserved::Busy)
        }
        ForwardOutcome::UnknownSession(_) => ForwardResult::Unserved(Unserved::NoSession),
        ForwardOutcome::Failed(text) => ForwardResult::Reply(Reply::error(text)),
    }
}

pub(super) fn encode_request(id: u64, request: &Request, map_epoch: u64) -> Forward {
    let request_id = request.request_id.unwrap_or_default();
    let mut forward = Forward {
        id,
        map_epoch,
        shard: request.group,
        session: request_id.session,
        sequence: request_id.sequence,
        acknowledged_below: request_id.acknowledged_below,
        ..Forward::default()
    };

    let to_wire =
        |command: &OwnedInvocation| ForwardedCommand { arguments: command.arguments().to_vec() };

    match &request.task {
        Task::Command(command) => {
            forward.commands = vec![to_wire(command)];
            if request.quiet_ms != 0 {
                forward.range_of = [&QUIET[..], &[request.quiet_ms]].concat();
            }
        }
        Task::Step(step) => {
            forward.commands.push(of_message(step));
            forward.range_of = STEP.into();
        }
        Task::Evict(eviction) => {
            forward.commands.push(of_message(eviction));
            forward.range_of = EVICT.into();
        }
        Task::Transaction(Transaction { statements, watches }) => {
            forward.transaction = true;
            forward.range_of.extend(BATCH.iter().filter(|_| request.is_batch));
            forward.range_of.extend(RUN.iter().filter(|_| request.is_run));
            forward.commands = Statement::encode_all(statements)
                .map(|arguments| ForwardedCommand { arguments })
                .collect();
            let watch =
                |(key, version): &(Bytes, u64)| Watch { key: key.clone(), version: *version };
            forward.watches = watches.iter().map(watch).collect();
        }
        Task::FlushDb { upto, from } => {
            (forward.flush_upto, forward.flush_from) = (Some(upto.0), Some(*from));
            forward
                .commands
                .push(ForwardedCommand { arguments: vec![Bytes::from_static(b"FLUSHDB")] });
        }
        Task::Range { command, groups } => {
            forward.commands.push(to_wire(command));
            forward.range_of.clone_from(groups);
        }
        Task::InRange(task) => {
            forward.commands.push(ForwardedCommand { arguments: task.encode() });
            forward.range_of = IN_RANGE.into();
        }
        Task::Versions(keys) => forward.versions_of.clone_from(keys),
        Task::OpenSession { nonce } => forward.open_session = Some(*nonce),
        Task::ChangePlacement(command) => forward.placement = Some(command.clone()),
        Task::Transfer(to) => forward.transfer = Some(to.map_or(0, |to| to.0)),
        Task::Describe => forward.describe = true,
        Task::ReadIndex => forward.progress = true,
        Task::BackupBegin { id } => forward.backup_begin = Some(*id),
        Task::BackupNext { id, index } => {
            forward.backup_next = Some(BackupPart { id: *id, index: *index });
        }
        Task::BackupEnd { id } => forward.backup_end = Some(*id),
        Task::Value { key, version } => {
            forward.value_of = Some(Watch { key: key.clone(), version: *version });
        }
    }

    forward
}

fn of_message(message: &impl prost::Message) -> ForwardedCommand {
    ForwardedCommand { arguments: vec![message.encode_to_vec().into()] }
}

/// Returns `None` for a kind of request that this release does not know.
pub(crate) fn decode_request(forward: Forward) -> Option<Request> {
    let request_id = (forward.session != 0).then_some(RequestId {
        session: forward.session,
        sequence: forward.sequence,
        acknowledged_below: forward.acknowledged_below,
    });

    let mut commands = forward.commands.into_iter().map(|command| command.arguments);
    let quiet_ms =
        forward.range_of.strip_prefix(&QUIET).and_then(<[u32]>::first).map_or(0, |it| *it);
    let is_batch = forward.range_of == BATCH;
    let is_run = forward.range_of == RUN;

    let task = if let Some(nonce) = forward.open_session {
        Task::OpenSession { nonce }
    } else if let Some(command) = forward.placement {
        Task::ChangePlacement(command)
    } else if let Some(to) = forward.transfer {
        Task::Transfer(Some(ReplicaId(to)).filter(|to| *to != ReplicaId(0)))
    } else if forward.describe {
        Task::Describe
    } else if forward.progress {
        Task::ReadIndex
    } else if let Some(id) = forward.backup_begin {
        Task::BackupBegin { id }
    } else if let Some(BackupPart { id, index }) = forward.backup_next {
        Task::BackupNext { id, index }
    } else if let Some(id) = forward.backup_end {
        Task::BackupEnd { id }
    } else if let Some(Watch { key, version }) = forward.value_of {
        Task::Value { key, version }
    } else if let Some(upto) = forward.flush_upto {
        Task::FlushDb { upto: LogIndex(upto), from: forward.flush_from? }
    } else if !forward.versions_of.is_empty() {
        Task::Versions(forward.versions_of)
    } else if forward.transaction {
        let watches = forward.watches.into_iter().map(|watch| (watch.key, watch.version));
        let statements = Statement::decode_all(commands).ok()?;
        Task::Transaction(Transaction { statements, watches: watches.collect() })
    } else if forward.range_of == IN_RANGE {
        RangeTask::decode(&commands.next()?)?.into()
    } else if forward.range_of == STEP {
        Task::Step(Box::new(Step::decode(commands.next()?.first()?.clone()).ok()?))
    } else if forward.range_of == EVICT {
        Task::Evict(Box::new(EvictionRequest::decode(commands.next()?.first()?.clone()).ok()?))
    } else if commands.len() == 1 && !forward.range_of.is_empty() && quiet_ms == 0 {
        Task::Range { command: decode_command(commands.next()?).ok()?, groups: forward.range_of }
    } else if commands.len() == 1 {
        Task::Command(decode_command(commands.next()?).ok()?)
    } else {
        return None;
    };

    Some(Request {
        request_id,
        is_retry: forward.is_retry,
        quiet_ms,
        is_batch,
        is_run,
        ..Request::new(forward.shard, task)
    })
}
