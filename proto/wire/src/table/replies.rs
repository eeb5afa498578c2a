//! Builds the replies to `COMMAND`, `ACL CAT` and the `HELP` subcommands, in the formats that Redis
//! clients expect.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use super::hints;
use super::permissions::{READ, WRITE};
use super::rows::MULTI_MASTER_COMMANDS;
use super::{
    COMMANDS, FLAG_ADMIN, FLAG_BLOCKING, FLAG_DANGEROUS, FLAG_DENYOOM, FLAG_FAST, FLAG_LOADING,
    FLAG_NO_AUTH, FLAG_NO_MULTI, FLAG_READONLY, FLAG_WRITE, Spec,
};
use crate::arguments::List;
use crate::command::{CommandQuery, ListFilter};
use crate::glob;
use crate::reply::Reply;

/// Maximum number of names in `COMMAND INFO` or `COMMAND DOCS`. A command's description takes about
/// a hundred times as much memory as its name.
const NAME_COUNT_MAX: usize = 1_000;

/// The names of the flags in `COMMAND INFO`.
const FLAG_NAMES: [(u16, &str); 10] = [
    (FLAG_WRITE, "write"),
    (FLAG_READONLY, "readonly"),
    (FLAG_DENYOOM, "denyoom"),
    (FLAG_ADMIN, "admin"),
    (FLAG_LOADING, "loading"),
    (FLAG_LOADING, "stale"),
    (FLAG_FAST, "fast"),
    (FLAG_NO_AUTH, "no_auth"),
    (FLAG_NO_MULTI, "no_multi"),
    (FLAG_BLOCKING, "blocking"),
];

/// The ACL categories of the command table, in the order of `ACL CAT`. Other groups follow.
const CATEGORIES: [&str; 11] = [
    "keyspace",
    "read",
    "write",
    "string",
    "fast",
    "slow",
    "blocking",
    "admin",
    "dangerous",
    "connection",
    "transaction",
];

/// The commands and subcommands that a server lists. The default is the command table.
#[derive(Debug, Clone)]
pub struct Specs(Vec<Spec>);

/// Builds the reply to `COMMAND` or one of its subcommands, for the command table.
pub fn command_reply(query: &CommandQuery<'_>) -> Reply {
    Specs::default().command_reply(query)
}

/// Builds the reply to `ACL CAT`, for the command table.
pub fn categories(category: Option<&[u8]>) -> Reply {
    Specs::default().categories(category)
}

/// Builds the reply to `<command> HELP`, for the command table.
pub fn help(command: &str) -> Reply {
    Specs::default().help(command)
}

impl Default for Specs {
    fn default() -> Specs {
        let commands = COMMANDS.iter().chain(&MULTI_MASTER_COMMANDS);
        let all = commands.flat_map(|info| core::iter::once(info).chain(info.subcommands));
        Specs(all.map(Spec::from).collect())
    }
}

impl Specs {
    /// Adds a command, or replaces the one with its name.
    pub fn insert(&mut self, spec: Spec) {
        match self.0.iter_mut().find(|known| known.name == spec.name) {
            Some(known) => *known = spec,
            None => self.0.push(spec),
        }
    }

    /// Looks up a name such as `get` or `client|id`, ignoring case.
    pub fn get(&self, name: &[u8]) -> Option<&Spec> {
        self.0.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Builds the reply to `COMMAND` or one of its subcommands.
    pub fn command_reply(&self, query: &CommandQuery<'_>) -> Reply {
        let entry = |it| self.entry(it);
        let documentation = |it| self.documentation(it);
        match query {
            CommandQuery::Info { names } | CommandQuery::Docs { names }
                if NAME_COUNT_MAX < names.count() =>
            {
                Reply::error(format!("ERR at most {NAME_COUNT_MAX} command names are allowed"))
            }
            CommandQuery::All => Reply::Array(self.commands().map(entry).collect()),
            CommandQuery::Count => Reply::Integer(self.commands().count() as i64),
            CommandQuery::Info { names } if names.is_empty() => {
                self.command_reply(&CommandQuery::All)
            }
            CommandQuery::Info { names } => Reply::Array(
                names.iter().map(|name| self.get(name).map_or(Reply::Null, entry)).collect(),
            ),
            CommandQuery::Docs { names } if names.is_empty() => {
                Reply::Map(self.commands().map(documentation).collect())
            }
            CommandQuery::Docs { names } => {
                Reply::Map(names.iter().filter_map(|it| self.get(it)).map(documentation).collect())
            }
            CommandQuery::List { filter } => Reply::Array(self.list(*filter)),
            CommandQuery::GetKeys { command } => self.keys(*command),
        }
    }

    /// Builds the reply to `ACL CAT`.
    pub fn categories(&self, category: Option<&[u8]>) -> Reply {
        let Some(name) = category else {
            let all = self.0.iter().flat_map(categories_of);
            let others: BTreeSet<&str> = all.filter(|it| !CATEGORIES.contains(it)).collect();
            return Reply::Array(CATEGORIES.into_iter().chain(others).map(Reply::text).collect());
        };
        match self.list(Some(ListFilter::Category(name))) {
            names if names.is_empty() => {
                Reply::error(format!("ERR Unknown category '{}'", name.escape_ascii()))
            }
            names => Reply::Array(names),
        }
    }

    /// Builds the reply to `<command> HELP`, which lists the subcommands with their summaries.
    pub fn help(&self, command: &str) -> Reply {
        let subcommands =
            self.get(command.as_bytes()).into_iter().flat_map(|it| self.subcommands(it));
        let title = format!("{} <subcommand> [<argument> ...]:", command.to_ascii_uppercase());
        let lines = subcommands.flat_map(|spec| {
            [spec.name[command.len() + 1..].to_ascii_uppercase(), format!("    {}", spec.summary)]
        });
        let lines = core::iter::once(title).chain(lines);
        Reply::Array(lines.map(|line| Reply::Simple(line.into())).collect())
    }

    fn commands(&self) -> impl Iterator<Item = &Spec> {
        self.0.iter().filter(|spec| spec.parent().is_none())
    }

    /// Only a command without keys has subcommands, and only one level of them is listed.
    fn subcommands(&self, parent: &Spec) -> impl Iterator<Item = &Spec> {
        let may_have_some = parent.keys.first == 0 && parent.arity < 0 && parent.parent().is_none();
        let candidates = if may_have_some { &self.0[..] } else { &[] };
        candidates
            .iter()
            .filter(|it| it.name.starts_with(parent.name) && it.parent() == Some(parent.name))
    }

    /// Builds a `COMMAND INFO` entry in the Redis 7 format: name, arity, flags, first key, last key,
    /// step, categories, tips, key specifications and subcommands.
    fn entry(&self, info: &Spec) -> Reply {
        let flags = FLAG_NAMES.iter().filter(|(flag, _)| info.has(*flag));
        let is_movable = info.has_movable_keys();
        let flags = flags.map(|(_, name)| *name).chain(is_movable.then_some("movablekeys"));
        let flags = hints::adjust(flags, info.name, hints::ADDED_FLAGS, hints::OMITTED_FLAGS);
        let categories = categories_of(info).into_iter();
        Reply::Array(vec![
            Reply::text(info.name),
            Reply::Integer(i64::from(info.arity)),
            Reply::Set(flags.map(Reply::simple).collect()),
            Reply::Integer(i64::from(info.keys.first)),
            Reply::Integer(i64::from(info.keys.last)),
            Reply::Integer(i64::from(info.keys.step)),
            Reply::Set(categories.map(|name| Reply::Simple(format!("@{name}").into())).collect()),
            Reply::Array(hints::words(hints::TIPS, info.name).map(Reply::text).collect()),
            Reply::Array(key_specifications(info)),
            Reply::Array(self.subcommands(info).map(|it| self.entry(it)).collect()),
        ])
    }

    fn documentation(&self, info: &Spec) -> (Reply, Reply) {
        let mut fields = vec![
            (Reply::text("summary"), Reply::text(info.summary)),
            (Reply::text("since"), Reply::text(info.since)),
            (Reply::text("group"), Reply::text(info.group)),
        ];
        let subcommands: Vec<_> = self.subcommands(info).map(|it| self.documentation(it)).collect();
        if !subcommands.is_empty() {
            fields.push((Reply::text("subcommands"), Reply::Map(subcommands)));
        }
        (Reply::text(info.name), Reply::Map(fields))
    }

    fn list(&self, filter: Option<ListFilter<'_>>) -> Vec<Reply> {
        match filter {
            None => self.names_where(&|_| true),
            Some(ListFilter::Module) => vec![],
            Some(ListFilter::Category(name)) => self.names_where(&|info| {
                categories_of(info).iter().any(|it| it.as_bytes().eq_ignore_ascii_case(name))
            }),
            Some(ListFilter::Pattern(pattern)) => {
                let pattern = pattern.to_ascii_lowercase();
                self.names_where(&|info| glob::matches(&pattern, info.name.as_bytes()))
            }
        }
    }

    fn names_where(&self, predicate: &dyn Fn(&Spec) -> bool) -> Vec<Reply> {
        self.0.iter().filter(|info| predicate(info)).map(|info| Reply::text(info.name)).collect()
    }

    fn find(&self, command: List<'_>) -> Option<&Spec> {
        let spec = self.get(command.get(0)?).filter(|spec| spec.parent().is_none())?;
        match (self.subcommands(spec).next(), command.get(1)) {
            (Some(_), Some(name)) => self.get(&[spec.name.as_bytes(), b"|", name].concat()),
            _ => Some(spec),
        }
    }

    fn keys(&self, command: List<'_>) -> Reply {
        let Some(info) = self.find(command) else {
            return Reply::error("ERR Invalid command specified");
        };
        if !info.has_keys() {
            return Reply::error("ERR The command has no key arguments");
        }
        if !info.takes(command.count()) {
            return Reply::error("ERR Invalid number of arguments specified for command");
        }
        Reply::Array(info.keys_of(command).map(Reply::bulk).collect())
    }
}

fn key_specifications(info: &Spec) -> Vec<Reply> {
    let index = |at: i64| search("index", map([("index", Reply::Integer(at))]));
    let keyword = |name, from| {
        search(
            "keyword",
            map([("keyword", Reply::text(name)), ("startfrom", Reply::Integer(from))]),
        )
    };
    let find = |kind, fields: [(&'static str, i64); 3]| {
        search(kind, map(fields.map(|(name, at)| (name, Reply::Integer(at)))))
    };
    let step = i64::from(info.keys.step.max(1));
    let range =
        |last, limit| find("range", [("lastkey", last), ("keystep", step), ("limit", limit)]);
    let is_write =
        info.has(FLAG_WRITE) || info.key_count_index.is_some() && !info.has(FLAG_READONLY);
    let mut first = i64::from(info.keys.first);
    let last = i64::from(info.keys.last);
    let mut searches = Vec::new();
    if 1 < info.permissions.len() && first != last {
        searches.push((index(first), range(0, 0)));
        first += 1;
    }
    // `lastkey` is relative to the first key, unless it is negative.
    let last = if last < 0 { last } else { last - first };
    searches.extend((first != 0).then(|| (index(first), range(last, 0))));
    let counted = || {
        find("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", info.key_count_step.into())])
    };
    searches.extend(info.key_count_index.map(|at| (index(at.into()), counted())));
    let streams = || (keyword("STREAMS", if is_write { 4 } else { 1 }), range(-1, 2));
    searches.extend(info.has_stream_keys.then(streams));
    let unknown = || (search("unknown", map([])), search("unknown", map([])));
    match info.name {
        // The keys of `BY` and `GET`, and that of `STORE`, which only `COMMAND GETKEYS` can find.
        "sort" => searches.extend([unknown(), unknown()]),
        "sort_ro" => searches.push(unknown()),
        // The options of `GEORADIUS` follow its required arguments.
        _ if let Some((option, _)) = info.key_option => {
            let from = i64::from(info.arity.unsigned_abs());
            searches.extend([option, "STOREDIST"].map(|name| (keyword(name, from), range(0, 0))));
        }
        _ => (),
    }
    let listed_flags = hints::words(hints::KEY_FLAGS, info.name).next();
    let rest = info.permissions.last().unwrap_or(if is_write { &WRITE } else { &READ });
    let describe = |(at, (begin, find)): (usize, _)| {
        let flags = match listed_flags.and_then(|all| all.split(',').nth(at)) {
            Some(flags) => flags.split(' ').collect(),
            None => info.permissions.get(at).unwrap_or(rest).flags().to_vec(),
        };
        let flags = Reply::Set(flags.into_iter().map(Reply::simple).collect());
        map([("flags", flags), ("begin_search", begin), ("find_keys", find)])
    };
    searches.into_iter().enumerate().map(describe).collect()
}

fn search(kind: &'static str, specification: Reply) -> Reply {
    map([("type", Reply::text(kind)), ("spec", specification)])
}

fn map<const N: usize>(fields: [(&'static str, Reply); N]) -> Reply {
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into())
}

/// Returns a command's ACL categories, derived from its group and its own flags. A container
/// command does not inherit the flags of its subcommands.
fn categories_of(info: &Spec) -> Vec<&'static str> {
    let group = match info.group {
        "generic" => Some("keyspace"),
        "sorted-set" => Some("sortedset"),
        "transactions" => Some("transaction"),
        "server" | "cluster" => None,
        group => Some(group),
    };
    let flags = [
        (FLAG_READONLY, "read"),
        (FLAG_WRITE, "write"),
        (FLAG_FAST, "fast"),
        (FLAG_BLOCKING, "blocking"),
        (FLAG_ADMIN, "admin"),
        (FLAG_DANGEROUS, "dangerous"),
    ];
    let flags = flags.into_iter().filter(|(flag, _)| info.has(*flag)).map(|(_, name)| name);
    let slow = if info.has(FLAG_FAST) { None } else { Some("slow") };
    let derived = group.into_iter().chain(flags).chain(slow);
    hints::adjust(derived, info.name, hints::ADDED_CATEGORIES, hints::OMITTED_CATEGORIES).collect()
}

/// Truncates client input to `size_max` bytes and replaces control characters, for use in an error
/// message.
pub(crate) fn printable(bytes: &[u8], size_max: usize) -> String {
    let prefix = &bytes[..bytes.len().min(size_max)];
    String::from_utf8_lossy(prefix).replace(|letter: char| letter.is_control(), " ").to_string()
}
