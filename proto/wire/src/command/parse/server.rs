//! Parses server and cluster commands such as `COMMAND`, `CONFIG` and `CLUSTER`.

use super::{Args, help, is_keyword};
use crate::command::{
    AclCommand, ClusterCommand, Command, CommandError, CommandQuery, ConfigCommand,
    EvenkeelCommand, LatencyCommand, ListFilter, SlowLogCommand, SnapshotCommand, options,
};
use crate::limits::SLOT_COUNT;
use crate::number::{parse_float, parse_integer};
use crate::table::{Group, Name};

/// Maximum duration of `DEBUG SLEEP`: one hour.
const SLEEP_MS_MAX: f64 = 3_600_000.0;

pub(super) fn parse<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    if args.info.name.ends_with("|help") {
        return Ok(help(args.info));
    }
    Ok(match args.info.id {
        Name::Info => Command::Info { sections: args.list(1) },
        Name::DbSize | Name::FlushDb | Name::FlushAll | Name::MemoryUsage => Command::Data,
        Name::Wait => wait(args)?,
        Name::ObjectHelp => help(args.info),
        Name::Time => Command::Time,
        Name::Role => Command::Role,
        Name::LastSave => Command::LastSave,
        Name::ReadOnly => Command::ReadOnly,
        Name::ReadWrite => Command::ReadWrite,
        Name::Asking => Command::Asking,
        Name::ModuleList => Command::ModuleList,
        Name::DebugSleep => Command::DebugSleep { ms: sleep_ms(args)? },
        Name::ConfigGet => {
            let patterns = args.list(2);
            options::check_pattern_size(patterns.iter().map(|pattern| pattern.len().max(1)).sum())?;
            Command::Config(ConfigCommand::Get { patterns })
        }
        Name::ConfigSet => Command::Config(ConfigCommand::Set { pairs: args.pairs(2)? }),
        Name::ConfigResetStat => Command::Config(ConfigCommand::ResetStat),
        Name::SlowLogGet => Command::SlowLog(SlowLogCommand::Get { count: slowlog_count(args)? }),
        Name::SlowLogLen => Command::SlowLog(SlowLogCommand::Len),
        Name::SlowLogReset => Command::SlowLog(SlowLogCommand::Reset),
        Name::LatencyLatest => Command::Latency(LatencyCommand::Latest),
        Name::LatencyHistory => Command::Latency(LatencyCommand::History { event: args.arg(2)? }),
        Name::LatencyReset => Command::Latency(LatencyCommand::Reset { events: args.list(2) }),
        Name::LatencyHistogram => {
            Command::Latency(LatencyCommand::Histogram { commands: args.list(2) })
        }
        Name::AclWhoAmI => Command::Acl(AclCommand::WhoAmI),
        Name::AclList => Command::Acl(AclCommand::List),
        Name::AclUsers => Command::Acl(AclCommand::Users),
        Name::AclCat if 3 < args.count() => return Err(args.wrong_count()),
        Name::AclCat => Command::Acl(AclCommand::Cat { category: args.list(2).get(0) }),
        Name::EvenkeelShards
        | Name::EvenkeelTransfer
        | Name::EvenkeelMove
        | Name::EvenkeelDrain
        | Name::EvenkeelJoin
        | Name::EvenkeelRemove
        | Name::EvenkeelNodes
        | Name::EvenkeelBalance
        | Name::EvenkeelScrub
        | Name::EvenkeelSnapshot => Command::Evenkeel(evenkeel(args)?),
        _ if args.info.group == Group::Cluster => Command::Cluster(cluster(args)?),
        _ => Command::Command(command(args)?),
    })
}

fn evenkeel<'a>(args: Args<'a>) -> Result<EvenkeelCommand<'a>, CommandError> {
    let shard = || shard(args, 2);
    Ok(match args.info.id {
        Name::EvenkeelTransfer if 4 < args.count() => return Err(args.wrong_count()),
        Name::EvenkeelTransfer => {
            EvenkeelCommand::Transfer { shard: shard()?, node: args.list(3).get(0) }
        }
        Name::EvenkeelMove => EvenkeelCommand::Move { shard: shard()?, voters: args.list(3) },
        Name::EvenkeelDrain => EvenkeelCommand::Drain { node: args.arg(2)? },
        Name::EvenkeelJoin => EvenkeelCommand::Join { node: args.arg(2)? },
        Name::EvenkeelRemove => EvenkeelCommand::Remove { node: args.arg(2)? },
        Name::EvenkeelNodes => EvenkeelCommand::Nodes,
        Name::EvenkeelBalance if args.count() == 2 => {
            EvenkeelCommand::Balance { without: args.list(2) }
        }
        Name::EvenkeelBalance if is_keyword(args.arg(2)?, "without") && 3 < args.count() => {
            EvenkeelCommand::Balance { without: args.list(3) }
        }
        Name::EvenkeelBalance => return Err(CommandError::Syntax),
        Name::EvenkeelScrub if args.count() == 2 => EvenkeelCommand::Scrub { begin: true },
        Name::EvenkeelScrub if args.count() == 3 && is_keyword(args.arg(2)?, "status") => {
            EvenkeelCommand::Scrub { begin: false }
        }
        Name::EvenkeelScrub => return Err(CommandError::Syntax),
        Name::EvenkeelSnapshot => EvenkeelCommand::Snapshot(snapshot(args)?),
        _ => EvenkeelCommand::Shards,
    })
}

fn snapshot<'a>(args: Args<'a>) -> Result<SnapshotCommand<'a>, CommandError> {
    let action = args.arg(2)?;
    match args.count() {
        4 if is_keyword(action, "begin") => Ok(SnapshotCommand::Begin { shard: shard(args, 3)? }),
        4 if is_keyword(action, "end") => Ok(SnapshotCommand::End { token: args.arg(3)? }),
        5 if is_keyword(action, "next") => {
            let index = u64::try_from(args.integer(4)?).map_err(|_| PART_ERROR)?;
            Ok(SnapshotCommand::Next { token: args.arg(3)?, index })
        }
        _ => Err(CommandError::Syntax),
    }
}

const PART_ERROR: CommandError =
    CommandError::Other("ERR snapshot part index must not be negative");

fn shard(args: Args<'_>, at: usize) -> Result<u16, CommandError> {
    let number = args.integer(at).ok().and_then(|number| u16::try_from(number).ok());
    number.ok_or(CommandError::Other("ERR invalid shard number: see EVENKEEL SHARDS"))
}

fn cluster<'a>(args: Args<'a>) -> Result<ClusterCommand<'a>, CommandError> {
    Ok(match args.info.id {
        Name::ClusterInfo => ClusterCommand::Info,
        Name::ClusterNodes => ClusterCommand::Nodes,
        Name::ClusterSlots => ClusterCommand::Slots,
        Name::ClusterShards => ClusterCommand::Shards,
        Name::ClusterMyId => ClusterCommand::MyId,
        Name::ClusterMyShardId => ClusterCommand::MyShardId,
        Name::ClusterKeySlot => ClusterCommand::KeySlot { key: args.arg(2)? },
        Name::ClusterCountKeysInSlot => {
            ClusterCommand::CountKeysInSlot { slot: slot(args, "ERR Invalid slot")? }
        }
        Name::ClusterGetKeysInSlot => {
            let error = "ERR Invalid slot or number of keys";
            let slot = slot(args, error)?;
            let count = u64::try_from(args.integer(3)?).map_err(|_| CommandError::Other(error))?;
            ClusterCommand::GetKeysInSlot { slot, count }
        }
        Name::ClusterReplicas | Name::ClusterSlaves => {
            ClusterCommand::Replicas { node: args.arg(2)? }
        }
        Name::ClusterLinks => ClusterCommand::Links,
        // `CLUSTER` without a subcommand.
        _ => return Err(args.wrong_count()),
    })
}

fn command<'a>(args: Args<'a>) -> Result<CommandQuery<'a>, CommandError> {
    Ok(match args.info.id {
        Name::Command => CommandQuery::All,
        Name::CommandCount => CommandQuery::Count,
        Name::CommandInfo => CommandQuery::Info { names: args.list(2) },
        Name::CommandDocs => CommandQuery::Docs { names: args.list(2) },
        Name::CommandGetKeys => CommandQuery::GetKeys { command: args.list(2) },
        Name::CommandList => CommandQuery::List { filter: list_filter(args)? },
        // Another container command without its required subcommand.
        _ => return Err(args.wrong_count()),
    })
}

fn list_filter<'a>(args: Args<'a>) -> Result<Option<ListFilter<'a>>, CommandError> {
    if args.count() == 2 {
        return Ok(None);
    }
    if args.count() != 5 || !is_keyword(args.arg(2)?, "filterby") {
        return Err(CommandError::Syntax);
    }
    match (args.arg(3)?, args.arg(4)?) {
        (by, _) if is_keyword(by, "module") => Ok(Some(ListFilter::Module)),
        (by, category) if is_keyword(by, "aclcat") => Ok(Some(ListFilter::Category(category))),
        (by, pattern) if is_keyword(by, "pattern") => {
            Ok(Some(ListFilter::Pattern(options::pattern(pattern)?)))
        }
        _ => Err(CommandError::Syntax),
    }
}

fn sleep_ms(args: Args<'_>) -> Result<u64, CommandError> {
    let seconds = parse_float(args.arg(2)?).ok_or(CommandError::NotFloat)?;
    let ms = seconds * 1000.0;
    if !(0.0..=SLEEP_MS_MAX).contains(&ms) {
        return Err(CommandError::Other("ERR sleep duration must be between 0 and 3600 seconds"));
    }
    Ok(ms as u64)
}

fn slowlog_count(args: Args<'_>) -> Result<i64, CommandError> {
    match (args.count(), args.list(2).get(0)) {
        (2, _) => Ok(10),
        (3, Some(arg)) => parse_integer(arg)
            .ok_or(CommandError::NotInteger)
            .and_then(|count| if count < -1 { Err(SLOWLOG_COUNT_ERROR) } else { Ok(count) }),
        _ => Err(args.wrong_count()),
    }
}

const SLOWLOG_COUNT_ERROR: CommandError =
    CommandError::Other("ERR count should be greater than or equal to -1");

fn slot(args: Args<'_>, error: &'static str) -> Result<u16, CommandError> {
    let slot = u16::try_from(args.integer(2)?).ok().filter(|&slot| slot < SLOT_COUNT);
    slot.ok_or(CommandError::Other(error))
}

fn wait<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    let replica_count = args.integer(1)?;
    let timeout = parse_integer(args.arg(2)?)
        .ok_or(CommandError::Other("ERR timeout is not an integer or out of range"))?;
    let timeout_ms =
        u64::try_from(timeout).map_err(|_| CommandError::Other("ERR timeout is negative"))?;
    Ok(Command::Wait { replica_count, timeout_ms })
}
