//! The commands without keys that a script may call. A script need not run on its client's node, so the
//! replies come from what it carries and from what all nodes know.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::Command;
use evenkeel_wire::limits::PATTERN_SIZE_MAX;
use evenkeel_wire::peer::pubsub::{Kind, Publication};
use evenkeel_wire::reply::Reply;

use super::{REDIS_VERSION, Script, rights, time_reply};
use crate::command::publish::check_size;

pub(super) const NOT_ALLOWED: &str = "ERR This command is not allowed from script";

/// The subscribers of the whole cluster.
pub(crate) trait Subscriptions {
    fn count_receivers(&self, publication: &Publication) -> u64;
    fn count_subscribers(&self, kind: Kind, name: &[u8]) -> u64;
    fn names(&self, kind: Kind, pattern: Option<&[u8]>) -> BTreeSet<Bytes>;
}

impl Script {
    pub(super) fn answer(&self, command: &Command<'_>, time_us: impl FnOnce() -> u64) -> Reply {
        match command {
            Command::Ping { message: None } => Reply::simple("PONG"),
            Command::Ping { message: Some(message) } | Command::Echo { message } => {
                Reply::bulk(message)
            }
            Command::Time => time_reply(time_us()),
            Command::Select { index } if Some(*index) == self.database.map(i64::from) => Reply::OK,
            Command::Select { .. } => Reply::error(format!("{NOT_ALLOWED} with another database")),
            Command::Info { sections } => self.info(*sections),
            // No replica has the script's writes yet.
            Command::Wait { .. } => Reply::Integer(0),
            _ => Reply::error(NOT_ALLOWED),
        }
    }

    /// Answers `PUBSUB`, given the words after it. The error is the reason for a denial.
    pub(super) fn pubsub(&self, words: &[Bytes], all: &dyn Subscriptions) -> Result<Reply, String> {
        let check = |name: &Bytes| rights::check("subscribe", &self.rights.channels, name);
        let names = |kind: Kind, pattern: Option<&Bytes>| {
            all.names(kind, pattern.map(|it| &it[..]))
                .into_iter()
                .filter(|name| check(name).is_ok())
        };
        let verb = words.first().map(|verb| verb.to_ascii_lowercase()).unwrap_or_default();
        let kind = if verb.starts_with(b"shard") { Kind::Sharded } else { Kind::Channel };
        Ok(match (&verb[..], words.get(1..).unwrap_or_default()) {
            (b"channels" | b"shardchannels", [pattern])
                if let Err(text) = check_size("pattern", pattern, PATTERN_SIZE_MAX) =>
            {
                Reply::Error(text)
            }
            (b"channels" | b"shardchannels", pattern @ ([] | [_])) => {
                Reply::Array(names(kind, pattern.first()).map(Reply::Bulk).collect())
            }
            (b"numpat", []) => Reply::Integer(names(Kind::Pattern, None).count() as i64),
            (b"numsub" | b"shardnumsub", channels) => {
                channels.iter().try_for_each(check)?;
                let pair = |name: &Bytes| {
                    [
                        Reply::Bulk(name.clone()),
                        Reply::Integer(all.count_subscribers(kind, name) as i64),
                    ]
                };
                Reply::Array(channels.iter().flat_map(pair).collect())
            }
            _ => Reply::error("ERR unknown subcommand or wrong number of arguments for 'pubsub'"),
        })
    }

    fn info(&self, wanted: List<'_>) -> Reply {
        let mode = if self.is_redirected { "cluster" } else { "standalone" };
        let sections = [
            ("Server", format!("redis_version:{REDIS_VERSION}\r\nredis_mode:{mode}")),
            ("Replication", "role:master".to_owned()),
            ("Cluster", format!("cluster_enabled:{}", u8::from(self.is_redirected))),
        ];
        let is_named =
            |name: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let wants_all =
            wanted.count() == 0 || ["all", "default", "everything"].into_iter().any(is_named);
        let chosen = sections.iter().filter(|(name, _)| wants_all || is_named(name));
        Reply::bulk(
            Vec::from_iter(chosen.map(|(name, fields)| format!("# {name}\r\n{fields}\r\n")))
                .join("\r\n"),
        )
    }
}
