//! What a request asks of one shard, and its wire form.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::peer::messages::Watch;
use evenkeel_wire::peer::primary_replica::{EncodedWork, QueuedCommand, Request};
use prost::Message as _;

use super::across_shards::{ParticipantStep, ShardStep};
use crate::command::transaction::Transaction;
use crate::command::{OwnedInvocation, Statement};

/// The arguments of `Work::AwaitCommit`.
const WAIT: [&str; 3] = ["WAIT", "0", "0"];

/// The first arguments of `Work::ReadWithAge` and `Work::Step`.
const READ_WITH_AGE: &str = "AGE";
const STEP: &str = "STEP";

/// The first argument of `Work::ShardStep`.
const SHARD_STEP: &str = "SHARDSTEP";
/// The arguments of `Work::Recall`.
const RECALL: [&str; 1] = ["RECALL"];
/// Precedes a write that is sent again, with the id and the epoch of its first attempt.
const REPEAT: &str = "REPEAT";

#[derive(Debug, Clone)]
pub(super) enum Work {
    /// A command over all keys covers this shard only.
    Command(OwnedInvocation),
    Transaction(Transaction),
    /// The reply is an array with the key's token for `WATCH`.
    Watch(Bytes),
    /// The reply is `OK`, once the shard's writes are committed.
    AwaitCommit,
    /// The reply is an error, or an array: the microseconds for which all of the keys have been unchanged,
    /// and the command's reply.
    ReadWithAge(OwnedInvocation),
    /// It covers all shards of its node.
    Step(Rc<ParticipantStep>),
    ShardStep(ShardStep),
    /// Takes the place of a repeated write that no longer fits into one shard. The reply is that of its receipt,
    /// or else `resharded`.
    Recall,
}

impl Work {
    pub(super) fn decode(request: Request) -> Result<Work, RequestError> {
        let Request { mut arguments, commands, watches, .. } = request;
        if arguments.is_empty() {
            let statements = commands.into_iter().map(|queued| queued.arguments);
            return Ok(Work::Transaction(Transaction {
                statements: Statement::decode_all(statements)?,
                watches: watches.into_iter().map(|watch| (watch.key, watch.version)).collect(),
            }));
        } else if arguments == WAIT {
            return Ok(Work::AwaitCommit);
        } else if arguments == RECALL {
            return Ok(Work::Recall);
        } else if arguments[0] == READ_WITH_AGE {
            return Ok(Work::ReadWithAge(OwnedInvocation::parse(arguments.split_off(1))?));
        } else if let [name, step] = &arguments[..]
            && name == STEP
        {
            let step = ParticipantStep::decode(step.clone()).ok().filter(ParticipantStep::is_valid);
            return step.map(|it| Work::Step(it.into())).ok_or_else(invalid_step);
        } else if let [name, step] = &arguments[..]
            && name == SHARD_STEP
        {
            return ShardStep::decode(step.clone())
                .map(Work::ShardStep)
                .map_err(|_| invalid_step());
        }
        Ok(match Statement::decode(arguments)? {
            Statement::Command(command) => Work::Command(command),
            Statement::Token(key) => Work::Watch(key),
            script => Work::Transaction(Transaction::of(vec![script])),
        })
    }

    pub(super) fn encode(&self) -> EncodedWork {
        let single = |arguments: &[Bytes]| EncodedWork::of_list(List::of(arguments));
        let queued = |arguments: Vec<Bytes>| QueuedCommand { arguments };
        let watch = |(key, version): &(Bytes, u64)| Watch { key: key.clone(), version: *version };
        match self {
            Work::Command(command) => single(command.arguments()),
            Work::Transaction(Transaction { statements, watches }) => EncodedWork::of(Request {
                commands: Statement::encode_all(statements).map(queued).collect(),
                watches: watches.iter().map(watch).collect(),
                ..Request::default()
            }),
            Work::Watch(key) => single(&Statement::Token(key.clone()).encode()),
            Work::ReadWithAge(it) => single(&[&[READ_WITH_AGE.into()], it.arguments()].concat()),
            Work::Step(step) => single(&[STEP.into(), step.encode_to_vec().into()]),
            Work::ShardStep(step) => single(&[SHARD_STEP.into(), step.encode_to_vec().into()]),
            Work::AwaitCommit => single(&WAIT.map(Bytes::from)),
            Work::Recall => single(&RECALL.map(Bytes::from)),
        }
    }

    /// Like `encode`, for a write whose attempt with this id and epoch may have been executed.
    pub(super) fn encode_repeat(&self, id: u64, epoch: u64) -> EncodedWork {
        let first = [id, epoch].map(u64::to_le_bytes).concat();
        self.encode().after(List::of(&[REPEAT.into(), first.into()]))
    }

    /// Removes the arguments that `encode_repeat` has added, and returns the id and the epoch.
    #[inline]
    pub(super) fn take_repeat(request: &mut Request) -> Option<(u64, u64)> {
        let [name, first, ..] = &request.arguments[..] else { return None };
        if name != REPEAT {
            return None;
        }
        let (&[id, epoch], []) = first.as_chunks::<8>() else { return None };
        request.arguments.drain(..2);
        Some((u64::from_le_bytes(id), u64::from_le_bytes(epoch)))
    }

    /// Returns the bytes of all arguments.
    pub(super) fn size(&self) -> usize {
        match self {
            Work::Command(command) | Work::ReadWithAge(command) => {
                command.arguments().iter().map(Bytes::len).sum()
            }
            Work::Transaction(it) => Statement::size_of_all(&it.statements),
            Work::Step(step) => step.encoded_len(),
            Work::Watch(_) | Work::AwaitCommit | Work::ShardStep(_) | Work::Recall => 0,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        match self {
            Work::Command(command) => command.borrowed().is_write(),
            Work::Transaction(_) | Work::Step(_) | Work::Recall => true,
            Work::ShardStep(step) => step.is_commit(),
            Work::ReadWithAge(_) | Work::Watch(_) | Work::AwaitCommit => false,
        }
    }

    /// Returns whether it concerns all keys of its shard.
    pub(super) fn covers_shard(&self) -> bool {
        match self {
            Work::Command(command) => command.borrowed().over_all_keys().is_some(),
            Work::Transaction(transaction) => transaction.covers_all_keys(),
            _ => false,
        }
    }

    pub(super) fn is_within(&self, has_key: impl Fn(&[u8]) -> bool) -> bool {
        let mut is_within = true;
        self.for_each_key(|key| is_within &= has_key(key));
        is_within
    }

    pub(super) fn for_each_key(&self, mut visit: impl FnMut(&[u8])) {
        match self {
            Work::Command(it) | Work::ReadWithAge(it) => it.borrowed().keys().for_each(visit),
            Work::Transaction(transaction) => transaction.keys().for_each(visit),
            Work::Watch(key) => visit(key),
            Work::Step(step) => step.keys().iter().for_each(|key| visit(key)),
            Work::AwaitCommit | Work::ShardStep(_) | Work::Recall => (),
        }
    }
}

fn invalid_step() -> RequestError {
    ErrorKind::Rejected.error("an invalid step of a transaction")
}
