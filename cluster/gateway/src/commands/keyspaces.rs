//! `EVENKEEL KEYSPACE`, and `SELECT` by number or name.

use std::rc::Rc;
use std::str::FromStr;

use bytes::Bytes;
use evenkeel_node::api::keyspace_limits::{
    MEMORY_AUTO, RANGE_COUNT_MAX, SHARDS_AUTO, SPLIT_KEY_SIZE_MAX,
};
use evenkeel_node::api::{
    KeyspaceChange, KeyspaceInfo, KeyspaceOptions, KeyspaceShard, Mode, RangeInfo, printable,
};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self, Command, CommandError};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::access::error_text;
use super::registry::{AccessRule, InMulti, Row, Run, published};
use super::{CommandContext, Outcome, admin, admin_spec, connect};
use crate::api::keyspaces::check_budget;
use crate::security::{Access, Denial, Permission, rules};
use crate::service::Service;

const USAGE: &[&str] = &[
    "EVENKEEL KEYSPACE <subcommand> [<arg> ...]. Subcommands are:",
    "LIST",
    "    Lists the keyspaces with their settings.",
    "SHOW <name>",
    "    Returns a keyspace's settings and the nodes of each of its shards.",
    "CREATE <name> REPLICATION paxos|raft|primary-replica|multi-master|local [<option> <value> ...]",
    "    Creates a keyspace.",
    "CREATE-DATABASES <name>",
    "    Creates <name>-1 to <name>-15, the other databases of clients that start in <name>.",
    "ALTER <name> <option> <value> [<option> <value> ...]",
    "    Changes REPLICAS, MEMORY-MAX, EVICTION, DEFAULT-TTL-MS, TTL-JITTER-PERCENT, ACKS, CONSISTENCY,",
    "    WHEN-FULL, LEADERS or SPLIT-SIZE. With RESET yes, default or cache returns to the configuration.",
    "    SHARDS begins to split or merge a primary-replica keyspace. With auto, it splits when needed.",
    "DROP <name>",
    "    Deletes a keyspace with all of its keys.",
    "RANGES <name>",
    "    Lists the ranges of a keyspace with the range partitioner.",
    "SPLIT <name> <key>",
    "    Begins to split the range that has this key.",
    "SHARDS <name>",
    "    Like EVENKEEL SHARDS, for a Paxos or Raft keyspace.",
    "SNAPSHOT <name> <shard>",
    "    Like EVENKEEL SNAPSHOT BEGIN, for a Paxos or Raft keyspace.",
    "SNAPSHOT <name> [<name> ...] ALL",
    "    Takes snapshots of all shards of these keyspaces at one instant.",
    "SCAN <name> <cursor>",
    "    Like SCAN, for the backup of a multi-master keyspace where SCAN is disabled.",
    "RENEW-VERSIONS",
    "    Gives every key a new version and ETag, as a restore does.",
    "The options are NUMBER, REPLICAS, SHARDS, MEMORY-MAX (bytes), EVICTION, DEFAULT-TTL-MS, ACKS,",
    "TTL-JITTER-PERCENT, ORDERED yes|no, WHEN-FULL refuse|evict, CONFLICTS, CONSISTENCY, PARTITIONER,",
    "LEADERS auto|home|spread, SPLIT-SIZE (bytes) and, last, SPLIT-AT <key> [<key> ...].",
];

/// More arguments than any valid command has.
const ARGUMENT_COUNT_MAX: usize = 40;

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let summary = "Lists, creates, alters and drops keyspaces; see EVENKEEL KEYSPACE HELP.";
    let row = |name, access: AccessRule<S>| {
        let run: Run<S> = |ctx| Outcome::or_rejected(subcommand(ctx, &words(ctx.arguments)[2..]));
        Row::new(admin_spec(name, -2, summary), access, run).grouped()
    };
    let its_admin = rules::keyspace_admin::<S, 3>;

    vec![
        Row::new(published("select"), rules::any_user, select)
            .in_multi(InMulti::QueuedIf(is_selected)),
        // This row has its own handler, so that a subcommand without a row cannot run unchecked.
        Row::new(admin_spec("evenkeel|keyspace", -2, summary), rules::any_user, |ctx| {
            Outcome::or_rejected(subcommand(ctx, &[]))
        })
        .grouped(),
        row("evenkeel|keyspace|alter", its_admin),
        row("evenkeel|keyspace|create", rules::admin),
        row("evenkeel|keyspace|create-databases", rules::admin),
        row("evenkeel|keyspace|drop", its_admin),
        row("evenkeel|keyspace|help", rules::any_user),
        // It filters its reply.
        row("evenkeel|keyspace|list", rules::any_user),
        // The start of a range is part of a key.
        row("evenkeel|keyspace|ranges", its_admin),
        row("evenkeel|keyspace|renew-versions", rules::admin),
        row("evenkeel|keyspace|scan", rules::admin),
        row("evenkeel|keyspace|shards", rules::monitor),
        row("evenkeel|keyspace|show", |service, _, arguments| {
            let number = rules::named_keyspace(service, arguments.get(3));
            number.map_or(Access::Cluster(Permission::Monitor), Access::Visible)
        }),
        row("evenkeel|keyspace|snapshot", rules::admin),
        row("evenkeel|keyspace|split", its_admin),
    ]
}

/// Returns whether `SELECT` names the connection's keyspace. Some clients repeat it after a script.
fn is_selected<S: Service>(ctx: &CommandContext<'_, S>) -> bool {
    let name = ctx.arguments.get(1);
    let keyspace = ctx.session.keyspace;
    ctx.session.missing_keyspace().is_none()
        && match name.and_then(parse_integer) {
            None => {
                name.and_then(|it| ctx.shared.service.keyspace_number(str::from_utf8(it).ok()?))
                    == Some(keyspace)
            }
            number => number == ctx.shared.database_number(ctx.client, keyspace).map(i64::from),
        }
}

fn select<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    if ctx.exec.is_some() {
        return Reply::OK.into(); // See `is_selected`.
    }
    let error = match command::parse(ctx.arguments) {
        Ok(Command::Select { index }) => return connect::select(ctx, index),
        other => other.err().unwrap_or(CommandError::NotInteger),
    };
    // Text that cannot be a name keeps the error that Redis gives.
    let name = words(ctx.arguments).pop().filter(|it| evenkeel_node::api::check_name(it).is_ok());
    let Some(name) = name else { return Outcome::error(error.to_string()) };
    match ctx.shared.service.keyspace_number(&name) {
        Some(number) => {
            if let Err(refusal) = ctx.shared.check_shared_keyspace(ctx.client, &name) {
                return Outcome::error(refusal);
            }
            ctx.session.select(number, name);
            Outcome::Reply(Reply::OK)
        }
        None => Outcome::error(format!("{error}, and {}", unknown_name(&name))),
    }
}

fn subcommand<S: Service>(
    ctx: &CommandContext<'_, S>,
    words: &[String],
) -> Result<Outcome, String> {
    let service = &ctx.shared.service;
    let security = &ctx.shared.security;
    let verb = words.first().map(|word| word.to_ascii_uppercase()).unwrap_or_default();

    Ok(match (verb.as_str(), words.get(1..).unwrap_or_default()) {
        ("HELP", []) => {
            Outcome::Reply(Reply::Array(USAGE.iter().copied().map(Reply::simple).collect()))
        }
        ("LIST", []) => {
            let mut all = service.keyspaces();
            let login = ctx.client.identity.login();
            all.retain(|it| {
                security.allows(&**service, login.as_deref(), Access::Visible(it.number))
            });
            Outcome::Reply(Reply::Array(
                all.iter().map(|it| Reply::Map(fields(it, None))).collect(),
            ))
        }
        ("SHOW", [name]) => Outcome::Reply(show(&find(&**service, name)?)),
        ("CREATE", [name, rest @ ..]) => {
            let (mode, options) = options(rest, ctx.arguments)?;
            let mode = mode.ok_or(
                "REPLICATION is required: paxos, raft, primary-replica, multi-master or local",
            )?;
            change(service, KeyspaceChange::Create { name: name.clone(), mode, options })
        }
        ("CREATE-DATABASES", [name]) => create_databases(service, name)?,
        ("ALTER", [name, rest @ ..]) if !rest.is_empty() => alter(ctx, name, rest)?,
        ("DROP", [name]) => change(service, KeyspaceChange::Drop { name: name.clone() }),
        ("RENEW-VERSIONS", []) => change(service, KeyspaceChange::RenewVersions),
        ("SCAN", [name, cursor]) => scan(service, name, cursor)?,
        ("SPLIT", [name, _]) => {
            let key = split_keys(ctx.arguments, 4).remove(0);
            change(service, KeyspaceChange::Split { name: name.clone(), key })
        }
        ("RANGES", [name]) => {
            let node = service.node().ok_or("this server has no ranges")?;
            let ranges = node.keyspace_ranges(find(&**service, name)?.number);
            Outcome::pending(async { ranges.await.map_or_else(Reply::from, ranges_reply) })
        }
        ("SHARDS", [name]) => {
            let states = service.keyspace_shard_states(find(&**service, name)?.number);
            Outcome::pending(async {
                states.await.map_or_else(Reply::from, |it| admin::shards_reply(&it))
            })
        }
        ("SNAPSHOT", [names @ .., all]) if !names.is_empty() && all.eq_ignore_ascii_case("ALL") => {
            snapshot_all(service, names)?
        }
        ("SNAPSHOT", [name, shard]) => {
            let begun =
                service.begin_backup(find(&**service, name)?.number, number("the shard", shard)?);
            Outcome::pending(async {
                begun.await.map_or_else(Reply::from, |it| admin::snapshot_begin_reply(&it))
            })
        }
        _ => {
            return Err(
                "unknown subcommand or wrong number of arguments: try EVENKEEL KEYSPACE HELP"
                    .to_owned(),
            );
        }
    })
}

fn create_databases<S: Service>(service: &Rc<S>, name: &str) -> Result<Outcome, String> {
    let node = service.node().ok_or("this server has no databases")?;
    let first = find(&**service, name)?;
    Ok(Outcome::pending(async move {
        node.create_databases(&first).await.map_or_else(Reply::from, |()| Reply::OK)
    }))
}

fn snapshot_all<S: Service>(service: &Rc<S>, names: &[String]) -> Result<Outcome, String> {
    let node = service.node().ok_or("this server has no transactions across shards")?;
    let numbers = names.iter().map(|name| find(&**service, name).map(|it| it.number));
    let begun = node.begin_keyspace_backup(numbers.collect::<Result<_, _>>()?);
    let list = |all: Vec<_>| Reply::Array(all.iter().map(admin::snapshot_begin_reply).collect());
    Ok(Outcome::pending(async move { begun.await.map_or_else(Reply::from, list) }))
}

fn alter<S: Service>(
    ctx: &CommandContext<'_, S>,
    name: &str,
    rest: &[String],
) -> Result<Outcome, String> {
    let service = &ctx.shared.service;
    let login = ctx.client.identity.login();
    let (mode, options) = options(rest, ctx.arguments)?;
    if mode.is_some() && mode != Some(find(&**service, name)?.mode) {
        return Err("the replication mode of a keyspace cannot be changed".to_owned());
    }
    Ok(match check_budget(ctx.shared, login.as_deref(), name, &options) {
        Ok(()) => change(service, KeyspaceChange::Alter { name: name.to_owned(), options }),
        Err(reason) => Outcome::error(error_text(&Denial::Forbidden(reason))),
    })
}

fn scan<S: Service>(service: &Rc<S>, name: &str, cursor: &str) -> Result<Outcome, String> {
    let keyspace = find(&**service, name)?;
    let node = service.node().filter(|_| keyspace.mode == Mode::MultiMaster);
    let node = node.ok_or("the keyspace is not multi-master: use EVENKEEL KEYSPACE SNAPSHOT")?;
    let page = crate::api::backup::scan_page(&node, keyspace.number, number("the cursor", cursor)?);
    Ok(Outcome::pending(page.reply()))
}

fn change<S: Service>(service: &Rc<S>, change: KeyspaceChange) -> Outcome {
    let changed = service.change_keyspace(change);
    Outcome::pending(async { changed.await.map_or_else(Reply::from, |()| Reply::OK) })
}

/// Returns the arguments as text that is safe to quote in an error. No valid argument is changed.
pub(super) fn words(arguments: &Arguments<'_>) -> Vec<String> {
    let word = |bytes: &[u8]| printable(&String::from_utf8_lossy(&bytes[..bytes.len().min(256)]));
    arguments.list(0).iter().take(ARGUMENT_COUNT_MAX).map(word).collect()
}

/// Copies the arguments from `first` on, only as far as the node needs to tell that they exceed a limit.
fn split_keys(arguments: &Arguments<'_>, first: usize) -> Vec<Bytes> {
    let copy = |key: &[u8]| Bytes::copy_from_slice(&key[..key.len().min(SPLIT_KEY_SIZE_MAX + 1)]);
    arguments.list(first).iter().take(RANGE_COUNT_MAX).map(copy).collect()
}

/// `words` are the arguments after the keyspace's name.
fn options(
    words: &[String],
    arguments: &Arguments<'_>,
) -> Result<(Option<Mode>, KeyspaceOptions), String> {
    let mut mode = None;
    let mut options = KeyspaceOptions::default();
    for (position, pair) in (4..).step_by(2).zip(words.chunks(2)) {
        let [option, value] = pair else { return Err(format!("`{}` needs a value", pair[0])) };
        let option = option.to_ascii_uppercase();
        let is_repeated = match option.as_str() {
            "REPLICATION" => mode.replace(choice(value)?).is_some(),
            "NUMBER" => options.number.replace(number("NUMBER (2 to 255)", value)?).is_some(),
            "REPLICAS" => options.replicas.replace(number(&option, value)?).is_some(),
            "SHARDS" if value.eq_ignore_ascii_case("auto") => {
                options.shards.replace(SHARDS_AUTO).is_some()
            }
            "SHARDS" => options.shards.replace(number(&option, value)?).is_some(),
            "MEMORY-MAX" if value.eq_ignore_ascii_case("auto") => {
                options.memory_bytes_max.replace(MEMORY_AUTO).is_some()
            }
            "MEMORY-MAX" => {
                options.memory_bytes_max.replace(size("MEMORY-MAX (bytes)", value)?).is_some()
            }
            "EVICTION" => options.eviction.replace(value.to_ascii_lowercase()).is_some(),
            "DEFAULT-TTL-MS" => options.default_ttl_ms.replace(size(&option, value)?).is_some(),
            "TTL-JITTER-PERCENT" => {
                options.ttl_jitter_percent.replace(number(&option, value)?).is_some()
            }
            "ORDERED" => options.is_ordered.replace(yes_or_no(&option, value)?).is_some(),
            "RESET" => std::mem::replace(&mut options.resets, yes_or_no(&option, value)?),
            "WHEN-FULL" => options.when_full.replace(choice(value)?).is_some(),
            "LEADERS" => options.leaders.replace(choice(value)?).is_some(),
            "ACKS" => options.acks.replace(choice(value)?).is_some(),
            "CONFLICTS" => options.conflicts.replace(choice(value)?).is_some(),
            "CONSISTENCY" => options.consistency.replace(choice(value)?).is_some(),
            "PARTITIONER" => options.partitioner.replace(choice(value)?).is_some(),
            "SPLIT-SIZE" => {
                options.split_size.replace(size("SPLIT-SIZE (bytes)", value)?).is_some()
            }
            "SPLIT-AT" => {
                options.split_at = split_keys(arguments, position + 1);
                break;
            }
            _ => return Err(format!("unknown option `{option}`: try EVENKEEL KEYSPACE HELP")),
        };
        if is_repeated {
            return Err(format!("{option} is given twice"));
        }
    }
    Ok((mode, options))
}

/// Parses the name of a mode or of another setting with a fixed set of values.
fn choice<T: FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

fn yes_or_no(what: &str, text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" | "1" => Ok(true),
        "no" | "false" | "0" => Ok(false),
        _ => Err(format!("{what}: `{text}` is neither yes nor no")),
    }
}

pub(super) fn number<T: FromStr>(what: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{what}: `{text}` is not an integer or is out of range"))
}

/// Parses a number that a RESP integer can hold.
fn size(what: &str, text: &str) -> Result<u64, String> {
    number::<i64>(what, text)?.try_into().map_err(|_| format!("{what} must not be negative"))
}

/// Finds a keyspace by its name or its number.
pub(super) fn find<S: Service>(service: &S, name: &str) -> Result<KeyspaceInfo, String> {
    let is_meant = |it: &KeyspaceInfo| it.name == name || name.parse() == Ok(it.number);
    service.keyspaces().into_iter().find(is_meant).ok_or_else(|| unknown_name(name))
}

fn unknown_name(name: &str) -> String {
    format!(
        "there is no keyspace `{name}`: see `evenkeel keyspace list` and `evenkeel keyspace create`"
    )
}

/// New fields come last, because a RESP2 client may read them by position.
fn fields(keyspace: &KeyspaceInfo, placement: Option<Reply>) -> Vec<(Reply, Reply)> {
    let number = |number: u64| Reply::Integer(number.try_into().unwrap_or(i64::MAX));
    let with_leader = keyspace.shards.iter().filter(|shard| shard.leader.is_some()).count();

    let fields = [
        ("number", number(keyspace.number.into())),
        ("name", Reply::bulk(&keyspace.name)),
        ("id", keyspace.id.map_or(Reply::Null, |id| number(id.into()))),
        ("built_in", number(keyspace.id.is_none().into())),
        ("replication", Reply::bulk(keyspace.mode.name())),
        ("replicas", number(keyspace.replicas.into())),
        ("shards", number(keyspace.shards.len() as u64)),
        ("shards_with_leader", number(with_leader as u64)),
        ("memory_max", number(keyspace.status.bytes_max)),
        ("eviction", Reply::bulk(keyspace.status.eviction)),
        ("default_ttl_ms", number(keyspace.default_ttl_ms)),
        ("acks", keyspace.acks.map_or(Reply::Null, |acks| Reply::bulk(acks.name()))),
        ("conflicts", keyspace.conflicts.map_or(Reply::Null, |it| Reply::bulk(it.name()))),
        ("consistency", keyspace.consistency.map_or(Reply::Null, |it| Reply::bulk(it.name()))),
        ("keys_here", number(keyspace.status.keys)),
        ("memory_used_here", number(keyspace.status.bytes_used)),
    ];

    let altered = keyspace
        .altered
        .options()
        .into_iter()
        .flat_map(|(name, value)| [Reply::bulk(name), Reply::bulk(value)]);
    let partitioner = keyspace.partitioner.map_or(Reply::Null, |it| Reply::bulk(it.name()));

    let fields = fields.into_iter().chain(placement.map(|it| ("placement", it)));
    fields
        .chain([
            ("partitioner", partitioner),
            ("split_size", keyspace.split_size.map_or(Reply::Null, number)),
            ("ttl_jitter_percent", number(keyspace.ttl_jitter_percent.into())),
            ("ordered", number(keyspace.is_ordered.into())),
            ("altered", Reply::Array(altered.collect())),
            ("memory_auto", number((!keyspace.has_budget).into())),
            ("memory_pool_here", keyspace.pool_bytes.map_or(Reply::Null, number)),
            ("when_full", keyspace.when_full.map_or(Reply::Null, |it| Reply::bulk(it.name()))),
            ("leaders", keyspace.leaders.map_or(Reply::Null, |it| Reply::bulk(it.name()))),
            (
                "target_shards",
                keyspace.shard_count_target.map_or(Reply::Null, |count| number(count.into())),
            ),
            ("shards_auto", number(keyspace.has_auto_shards.into())),
            (
                "shards_explanation",
                keyspace.shards_explanation.as_ref().map_or(Reply::Null, Reply::bulk),
            ),
        ])
        .map(|(name, value)| (Reply::text(name), value))
        .collect()
}

fn show(keyspace: &KeyspaceInfo) -> Reply {
    let shard = |shard: &KeyspaceShard| {
        Reply::Map(vec![
            (Reply::text("leader"), shard.leader.as_ref().map_or(Reply::Null, Reply::bulk)),
            (Reply::text("replicas"), admin::bulk_array(&shard.replicas)),
            (Reply::text("in_sync"), admin::bulk_array(&shard.in_sync)),
        ])
    };
    Reply::Map(fields(keyspace, Some(Reply::Array(keyspace.shards.iter().map(shard).collect()))))
}

fn ranges_reply(ranges: Vec<RangeInfo>) -> Reply {
    let number = |number: Option<u64>| number.map_or(Reply::Null, |it| Reply::Integer(it as i64));
    let fields = |range: RangeInfo| {
        Reply::Map(vec![
            (Reply::text("shard"), Reply::Integer(range.shard.into())),
            (Reply::text("start"), Reply::Bulk(range.start)),
            (Reply::text("filling"), Reply::Integer(range.is_filling.into())),
            (Reply::text("keys"), number(range.keys)),
            (Reply::text("bytes"), number(range.bytes)),
        ])
    };
    Reply::Array(ranges.into_iter().map(fields).collect())
}
