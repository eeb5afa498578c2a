//! The commands of multi-master keyspaces: `VGET`, `VSET`, `VDEL`, `CONSISTENCY` and
//! `EVENKEEL REPAIR`. The command parser does not know them, so they are read from the raw
//! arguments.

use bytes::Bytes;
use evenkeel_node::api::{Consistency, Execution, RepairReport, VersionedCommand, VersionedExpiry};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self, Command, CommandError, Deadline, Expiry};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use super::transaction::NOT_ALLOWED_IN_MULTI;
use super::{CommandContext, Outcome, keyspaces};
use crate::service::Service;
use crate::session::Session;

/// The size reserved for the reply to `VGET`, in bytes. Other replicas may have siblings that this
/// node has not seen, so it covers the most that all nodes of a cluster can write to one key.
const SIBLINGS_SIZE_MAX: usize = 1024 * 1024;

/// The commands of this module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Get,
    Set,
    Delete,
    Consistency,
    Repair,
}

impl Kind {
    /// All kinds, in the order of their discriminants.
    pub(crate) const ALL: [Kind; 5] =
        [Kind::Get, Kind::Set, Kind::Delete, Kind::Consistency, Kind::Repair];

    /// Recognizes a command by its name.
    pub(crate) fn of(arguments: &Arguments<'_>) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| {
            kind.name().split('|').enumerate().all(|(index, word)| is(arguments, index, word))
        })
    }

    /// Returns the name in `INFO commandstats` and in errors.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Get => "vget",
            Kind::Set => "vset",
            Kind::Delete => "vdel",
            Kind::Consistency => "consistency",
            Kind::Repair => "evenkeel|repair",
        }
    }

    /// Returns the bytes that count against the pipeline limits until the reply is ready.
    pub(crate) fn reply_size(self) -> usize {
        if self == Kind::Get { SIBLINGS_SIZE_MAX } else { 0 }
    }

    /// Returns whether this is a `VSET` or `VDEL` whose last argument is the option `RESTORE`.
    pub(crate) fn is_restore(self, arguments: &Arguments<'_>) -> bool {
        let count = arguments.count();
        matches!((self, count), (Kind::Set, 5 | 7) | (Kind::Delete, 4))
            && is(arguments, count - 1, "restore")
    }

    fn wrong_count(self) -> CommandError {
        CommandError::ArgumentCount { name: self.name().to_owned() }
    }
}

/// Executes the command if it is one of this module's, and otherwise returns `None`.
pub(super) fn execute<S: Service>(ctx: &mut CommandContext<'_, S>) -> Option<Outcome> {
    let kind = Kind::of(ctx.arguments)?;
    if ctx.session.transaction.is_some() {
        return Some(Outcome::error(NOT_ALLOWED_IN_MULTI));
    }
    let result = match kind {
        Kind::Consistency => consistency(ctx.session, ctx.arguments),
        Kind::Repair => repair(ctx),
        Kind::Get | Kind::Set | Kind::Delete => parse(kind, ctx.arguments).map(|command| {
            let Session { keyspace, order, .. } = &*ctx.session;
            match ctx.shared.service.execute_versioned(*keyspace, command, order) {
                Execution::Done(reply) => Outcome::Reply(reply),
                Execution::Pending(reply) => {
                    Outcome::Pending { reply, reply_size: kind.reply_size() }
                }
            }
        }),
    };
    Some(result.unwrap_or_else(|error| Outcome::error(error.to_string())))
}

/// Parses `VGET`, `VSET` or `VDEL`.
fn parse(kind: Kind, arguments: &Arguments<'_>) -> Result<VersionedCommand, CommandError> {
    if kind.is_restore(arguments) {
        let words: Vec<&[u8]> = arguments.iter().take(arguments.count() - 1).collect();
        return Ok(VersionedCommand::Restore(Box::new(parse(
            kind,
            &Arguments::from_slices(&words),
        )?)));
    }
    let bytes = |index| Bytes::copy_from_slice(arguments.get(index).unwrap_or_default());
    let size = arguments.get(1).map_or(0, <[u8]>::len);
    if KEY_SIZE_MAX < size {
        return Err(CommandError::KeySize { size });
    }
    let key = bytes(1);
    match (kind, arguments.count()) {
        (Kind::Get, 2) => Ok(VersionedCommand::Get { key, details: false }),
        (Kind::Get, 3) if is(arguments, 2, "details") => {
            Ok(VersionedCommand::Get { key, details: true })
        }
        (Kind::Get, 3..) => Err(CommandError::Syntax),
        (Kind::Set, 4..) => {
            let expiry = expiry(arguments)?;
            Ok(VersionedCommand::Set { key, value: bytes(2), context: bytes(3), expiry })
        }
        (Kind::Delete, 3) => Ok(VersionedCommand::Delete { key, context: bytes(2) }),
        _ => Err(kind.wrong_count()),
    }
}

/// Parses the expiry option of `VSET` with the parser of `SET`, so that both have the same limits.
fn expiry(arguments: &Arguments<'_>) -> Result<Option<VersionedExpiry>, CommandError> {
    let set: [&[u8]; 5] = match (arguments.get(4), arguments.get(5), arguments.get(6)) {
        (None, ..) => return Ok(None),
        (Some(option), Some(time), None) => [b"SET", b"", b"", option, time],
        _ => return Err(CommandError::Syntax),
    };
    match command::parse(&Arguments::from_slices(&set)) {
        Ok(Command::Set { options, .. }) => match options.expiry {
            Expiry::At(Deadline::InMs(ms)) => Ok(Some(VersionedExpiry::InMs(ms.unsigned_abs()))),
            Expiry::At(Deadline::AtMs(ms)) => Ok(Some(VersionedExpiry::AtMs(ms.unsigned_abs()))),
            Expiry::Clear | Expiry::Keep => Err(CommandError::Syntax),
        },
        Ok(_) => Err(CommandError::Syntax),
        Err(CommandError::InvalidExpire { .. }) => {
            Err(CommandError::InvalidExpire { command: Kind::Set.name() })
        }
        Err(error) => Err(error),
    }
}

/// `CONSISTENCY [one|quorum|all|default]`.
fn consistency(session: &Session, arguments: &Arguments<'_>) -> Result<Outcome, CommandError> {
    const DEFAULT: &str = "default";
    const LEVELS: [Consistency; 3] = [Consistency::One, Consistency::Quorum, Consistency::All];
    let reply = match arguments.count() {
        1 => Reply::bulk(session.order.consistency().map_or(DEFAULT, |level| level.name())),
        2 => {
            let level = LEVELS.into_iter().find(|level| is(arguments, 1, level.name()));
            if level.is_none() && !is(arguments, 1, DEFAULT) {
                return Err(CommandError::Other(
                    "ERR the consistency level must be one, quorum, all or default",
                ));
            }
            session.order.set_consistency(level);
            Reply::OK
        }
        _ => return Err(Kind::Consistency.wrong_count()),
    };
    Ok(Outcome::Reply(reply))
}

/// `EVENKEEL REPAIR keyspace shard`.
fn repair<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Outcome, CommandError> {
    let service = &ctx.shared.service;
    let [_, _, name, shard] = &keyspaces::words(ctx.arguments)[..] else {
        return Err(Kind::Repair.wrong_count());
    };
    let started = keyspaces::find(&**service, name).and_then(|keyspace| {
        Ok(service.repair_shard(keyspace.number, keyspaces::number("the shard", shard)?))
    });
    Ok(match started {
        Ok(repair) => Outcome::pending(async {
            repair.await.map_or_else(Reply::from, |report| repair_reply(&report))
        }),
        Err(problem) => Outcome::Reply(ErrorKind::Rejected.reply(problem)),
    })
}

fn repair_reply(report: &RepairReport) -> Reply {
    let fields = [
        ("keys_sent", report.keys_sent),
        ("keys_received", report.keys_received),
        ("bytes", report.bytes),
    ];
    let row = |(name, count): (&'static str, u64)| {
        (Reply::text(name), Reply::Integer(count.try_into().unwrap_or(i64::MAX)))
    };
    Reply::Map(fields.map(row).into())
}

pub(super) fn is(arguments: &Arguments<'_>, index: usize, word: &str) -> bool {
    arguments.get(index).is_some_and(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
}
