//! A command or a transaction for one shard, and its wire form.

use bytes::Bytes;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::peer::messages::Watch;
use evenkeel_wire::peer::primary_replica::{EncodedWork, QueuedCommand, Request};

use crate::command::Invocation;

/// What a request asks of one shard.
#[derive(Debug, Clone)]
pub(super) enum Work {
    /// A data command, `WATCH`, or `WAIT`, which returns once the shard's writes are committed. A
    /// command over all keys covers this shard only.
    Command(OwnedCommand),
    Transaction {
        commands: Vec<OwnedCommand>,
        watches: Vec<(Bytes, u64)>,
    },
}

impl Work {
    pub(super) fn decode(Request { arguments, commands, watches, .. }: Request) -> Work {
        if !arguments.is_empty() {
            return Work::Command(OwnedCommand { arguments });
        }
        Work::Transaction {
            commands: commands
                .into_iter()
                .map(|it| OwnedCommand { arguments: it.arguments })
                .collect(),
            watches: watches.into_iter().map(|watch| (watch.key, watch.version)).collect(),
        }
    }

    pub(super) fn encode(&self) -> EncodedWork {
        let queued = |owned: &OwnedCommand| QueuedCommand { arguments: owned.arguments.clone() };
        let watch = |(key, version): &(Bytes, u64)| Watch { key: key.clone(), version: *version };
        match self {
            Work::Command(owned) => EncodedWork::of_command(&owned.arguments()),
            Work::Transaction { commands, watches } => EncodedWork::of(Request {
                commands: commands.iter().map(queued).collect(),
                watches: watches.iter().map(watch).collect(),
                ..Request::default()
            }),
        }
    }

    pub(super) fn commands(&self) -> &[OwnedCommand] {
        match self {
            Work::Command(owned) => std::slice::from_ref(owned),
            Work::Transaction { commands, .. } => commands,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        let Work::Command(owned) = self else { return true };
        Invocation::parse(&owned.arguments()).is_ok_and(|command| command.is_write())
    }
}
