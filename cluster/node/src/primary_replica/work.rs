//! What a request asks of one shard, and its wire form.

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::error::RequestError;
use evenkeel_wire::peer::messages::Watch;
use evenkeel_wire::peer::primary_replica::{EncodedWork, QueuedCommand, Request};

use crate::command::transaction::Transaction;
use crate::command::{OwnedInvocation, Statement};

/// The arguments of `Work::AwaitCommit`.
const WAIT: [&str; 3] = ["WAIT", "0", "0"];

#[derive(Debug, Clone)]
pub(super) enum Work {
    /// A command over all keys covers this shard only.
    Command(OwnedInvocation),
    Transaction(Transaction),
    /// The reply is an array with the key's token for `WATCH`.
    Watch(Bytes),
    /// The reply is `OK`, once the shard's writes are committed.
    AwaitCommit,
}

impl Work {
    pub(super) fn decode(request: Request) -> Result<Work, RequestError> {
        let Request { arguments, commands, watches, .. } = request;
        if arguments.is_empty() {
            let statements = commands.into_iter().map(|queued| queued.arguments);
            return Ok(Work::Transaction(Transaction {
                statements: Statement::decode_all(statements)?,
                watches: watches.into_iter().map(|watch| (watch.key, watch.version)).collect(),
            }));
        } else if arguments == WAIT {
            return Ok(Work::AwaitCommit);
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
            Work::AwaitCommit => single(&WAIT.map(Bytes::from)),
        }
    }

    /// Returns the bytes of all arguments.
    pub(super) fn size(&self) -> usize {
        match self {
            Work::Command(command) => command.arguments().iter().map(Bytes::len).sum(),
            Work::Transaction(it) => Statement::size_of_all(&it.statements, true),
            Work::Watch(_) | Work::AwaitCommit => 0,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        match self {
            Work::Command(command) => command.borrowed().is_write(),
            Work::Transaction(_) => true,
            Work::Watch(_) | Work::AwaitCommit => false,
        }
    }

    pub(super) fn is_within(&self, has_key: impl Fn(&[u8]) -> bool) -> bool {
        match self {
            Work::Command(command) => command.borrowed().keys().all(has_key),
            Work::Transaction(transaction) => transaction.keys().all(has_key),
            Work::Watch(key) => has_key(key),
            Work::AwaitCommit => true,
        }
    }
}
