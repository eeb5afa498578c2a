//! The commands of multi-master keyspaces: `VGET`, `VSET`, `VDEL`, `CONSISTENCY` and
//! `EVENKEEL REPAIR`.

use bytes::Bytes;
use evenkeel_node::api::{Consistency, Execution, RepairReport, VersionedCommand, VersionedExpiry};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{CommandError, Deadline, Expiry, options};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use super::registry::{Row, published};
use super::{CommandContext, Outcome, admin_spec, is, keyspaces};
use crate::security::{Access, Permission, rules};
use crate::service::Service;
use crate::session::Session;

/// The size reserved for the reply to `VGET`, in bytes. Other replicas may have siblings that this
/// node has not seen, so it covers the most that all nodes of a cluster can write to one key.
const SIBLINGS_SIZE_MAX: usize = 1024 * 1024;

/// The commands on the siblings of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Get,
    Set,
    Delete,
}

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let mut delete = published("vdel");
    delete.arity = -3; // For `RESTORE`.
    let summary = "Synchronizes the replicas of a shard of a multi-master keyspace.";
    vec![
        Row::new(
            published("vget"),
            |_, keyspace, words| Kind::Get.access(Permission::Read, keyspace, words),
            |ctx| execute(ctx, Kind::Get),
        )
        .reserving(SIBLINGS_SIZE_MAX),
        Row::new(
            published("vset"),
            |_, keyspace, words| Kind::Set.access(Permission::Write, keyspace, words),
            |ctx| execute(ctx, Kind::Set),
        ),
        Row::new(
            delete,
            |_, keyspace, words| Kind::Delete.access(Permission::Delete, keyspace, words),
            |ctx| execute(ctx, Kind::Delete),
        ),
        Row::new(published("consistency"), rules::any_user, |ctx| {
            or_error(consistency(ctx.session, ctx.arguments))
        }),
        Row::new(admin_spec("evenkeel|repair", 4, summary), rules::keyspace_admin::<S, 2>, repair),
    ]
}

impl Kind {
    fn access<'a>(
        self,
        usual: Permission,
        keyspace: u8,
        arguments: &'a Arguments<'_>,
    ) -> Access<'a> {
        let permission = if self.is_restore(arguments) { Permission::Admin } else { usual };
        Access::Key(permission, keyspace, arguments.get(1).unwrap_or_default())
    }

    /// Returns whether this is a `VSET` or `VDEL` whose last argument is the option `RESTORE`.
    fn is_restore(self, arguments: &Arguments<'_>) -> bool {
        let count = arguments.count();
        matches!((self, count), (Kind::Set, 5 | 7) | (Kind::Delete, 4))
            && is(arguments, count - 1, "restore")
    }
}

fn execute<S: Service>(ctx: &CommandContext<'_, S>, kind: Kind) -> Outcome {
    let Session { keyspace, order, .. } = &*ctx.session;
    let reply_size = if kind == Kind::Get { SIBLINGS_SIZE_MAX } else { 0 };
    or_error(parse(kind, ctx.arguments).map(|command| {
        match ctx.shared.service.execute_versioned(*keyspace, command, order) {
            Execution::Done(reply) => Outcome::Reply(reply),
            Execution::Pending(reply) => Outcome::Pending { reply, reply_size },
        }
    }))
}

fn or_error(result: Result<Outcome, CommandError>) -> Outcome {
    result.unwrap_or_else(|error| Outcome::error(error.to_string()))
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
        (Kind::Get, _) => Err(CommandError::Syntax),
        (Kind::Set, _) => {
            let expiry = expiry(arguments)?;
            Ok(VersionedCommand::Set { key, value: bytes(2), context: bytes(3), expiry })
        }
        (Kind::Delete, 3) => Ok(VersionedCommand::Delete { key, context: bytes(2) }),
        (Kind::Delete, _) => Err(CommandError::ArgumentCount { name: "vdel".into() }),
    }
}

/// Parses the expiry option of `VSET` with the parser of `SET`, so that both have the same limits.
fn expiry(arguments: &Arguments<'_>) -> Result<Option<VersionedExpiry>, CommandError> {
    match arguments.count() {
        ..=4 => return Ok(None),
        6 => (),
        _ => return Err(CommandError::Syntax),
    }
    match options::set(arguments.list(2)).map(|options| options.expiry) {
        Ok(Expiry::At(Deadline::InMs(ms))) => Ok(Some(VersionedExpiry::InMs(ms.unsigned_abs()))),
        Ok(Expiry::At(Deadline::AtMs(ms))) => Ok(Some(VersionedExpiry::AtMs(ms.unsigned_abs()))),
        Ok(_) => Err(CommandError::Syntax),
        Err(CommandError::InvalidExpire { .. }) => {
            Err(CommandError::InvalidExpire { command: "vset" })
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
        _ => return Err(CommandError::ArgumentCount { name: "consistency".into() }),
    };
    Ok(Outcome::Reply(reply))
}

/// `EVENKEEL REPAIR keyspace shard`.
fn repair<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let service = &ctx.shared.service;
    let words = keyspaces::words(ctx.arguments);
    let name = &words[2];
    let shard = &words[3];
    let started = keyspaces::find(&**service, name).and_then(|keyspace| {
        Ok(service.repair_shard(keyspace.number, keyspaces::number("the shard", shard)?))
    });
    match started {
        Ok(repair) => Outcome::pending(async {
            repair.await.map_or_else(Reply::from, |report| repair_reply(&report))
        }),
        Err(problem) => Outcome::Reply(ErrorKind::Rejected.reply(problem)),
    }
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
