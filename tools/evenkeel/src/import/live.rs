//! Reads running servers with `SCAN` and `DUMP`, which managed services allow, unlike replication.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_node::command::scan;
use evenkeel_rdb::{Key, Visitor, read_dump};
use evenkeel_runtime::clock;
use evenkeel_wire::limits::SLOT_COUNT;
use evenkeel_wire::reply::Reply;

use super::link::{Dialer, Link};
use super::url::{Address, Url};
use super::{ImportArguments, Sizes};
use crate::failure::{Exit, Failure};

/// The source holds the values of this many keys in its output buffer.
const SCAN_COUNT: &str = "200";

/// The primary of each range of hash slots.
type Layout = BTreeMap<(i64, i64), Address>;

pub(super) struct Servers {
    dialer: Dialer,
    /// `None` for a standalone server.
    layout: Option<Layout>,
}

/// The fields of `INFO`.
struct Info(BTreeMap<String, String>);

impl Servers {
    /// Connects to each primary once, so that most problems show before anything is written.
    pub(super) fn discover(
        url: Url,
        arguments: &ImportArguments,
    ) -> Result<(Servers, Sizes), Failure> {
        let dialer = Dialer::new(url, arguments)?;
        let (servers, mut sizes) =
            (Servers { layout: read_layout(&dialer)?, dialer }, Sizes::new());
        for address in servers.primaries() {
            for (database, count) in Info::read(&mut servers.dialer.open(address)?)?.sizes() {
                *sizes.entry(database).or_default() += count;
            }
        }
        Ok((servers, sizes))
    }

    pub(super) fn read(
        &self,
        databases: &[u64],
        visitor: &mut impl Visitor,
    ) -> Result<(), Failure> {
        for address in self.primaries() {
            let link = &mut self.dialer.open(address)?;
            let info = Info::read(link)?;
            let major =
                info.get("redis_version").split('.').next().and_then(|it| it.parse::<u32>().ok());
            for &database in
                databases.iter().filter(|it| **it == 0 || info.sizes().contains_key(it))
            {
                if database != 0 {
                    link.ask(&[b"SELECT", database.to_string().as_bytes()])?;
                }
                read_database(link, database, Some(7) <= major, visitor)?;
            }
        }
        if self.layout.is_some() && self.layout != read_layout(&self.dialer)? {
            return Err(Failure::new(
                Exit::Failed,
                "hash slots of the source moved, so keys may be missing",
            ));
        }
        Ok(())
    }

    fn primaries(&self) -> BTreeSet<&Address> {
        self.layout.as_ref().map_or([&self.dialer.url.address].into(), |it| it.values().collect())
    }
}

impl Info {
    fn read(link: &mut Link) -> Result<Info, Failure> {
        let Reply::Bulk(text) = link.ask(&[b"INFO"])? else { return Err(link.unexpected("INFO")) };
        let text = String::from_utf8_lossy(&text);
        let fields = text.lines().filter_map(|it| it.split_once(':'));
        let info = Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
        let problem = match info.get("master_link_status") {
            "down" => "a replica without a link to its primary",
            _ if info.0.contains_key("sentinel_masters") => "a Sentinel",
            _ => return Ok(info),
        };
        Err(Failure::new(Exit::Usage, format!("{} is {problem}", link.name))
            .hint("Pass the URL of the primary."))
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn sizes(&self) -> Sizes {
        Sizes::from_iter(self.0.iter().filter_map(|(name, value)| {
            let count = value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?;
            Some((name.strip_prefix("db")?.parse().ok()?, count))
        }))
    }
}

fn read_layout(dialer: &Dialer) -> Result<Option<Layout>, Failure> {
    let link = &mut dialer.open(&dialer.url.address)?;
    if Info::read(link)?.get("cluster_enabled") != "1" {
        return Ok(None);
    }
    let parse = |range: &Reply| {
        let Reply::Array(range) = range else { return None };
        let [Reply::Integer(first), Reply::Integer(last), Reply::Array(primary), ..] = &range[..]
        else {
            return None;
        };
        let [host, Reply::Integer(port), ..] = &primary[..] else { return None };
        let host = match host {
            Reply::Bulk(host) if !host.is_empty() => String::from_utf8_lossy(host).into_owned(),
            _ => dialer.url.address.0.clone(),
        };
        Some(((*first, *last), (host, (*port).try_into().ok()?)))
    };
    let Reply::Array(ranges) = link.ask(&[b"CLUSTER", b"SLOTS"])? else {
        return Err(link.unexpected("CLUSTER SLOTS"));
    };
    let layout = Layout::from_iter(ranges.iter().filter_map(parse));
    let next = layout
        .keys()
        .fold(0, |next, (first, last)| if next == *first { last.saturating_add(1) } else { next });
    if next != i64::from(SLOT_COUNT) {
        return Err(Failure::new(
            Exit::Failed,
            format!("{} knows no primary for hash slot {next}", link.name),
        ));
    }
    Ok(Some(layout))
}

/// Before Redis 7, only the remaining time of a key can be read.
fn read_database(
    link: &mut Link,
    database: u64,
    has_expiry_times: bool,
    visitor: &mut impl Visitor,
) -> Result<(), Failure> {
    let (mut cursor, expiry_command) = (0, if has_expiry_times { "PEXPIRETIME" } else { "PTTL" });
    loop {
        let page =
            link.ask(&[b"SCAN", cursor.to_string().as_bytes(), b"COUNT", SCAN_COUNT.as_bytes()])?;
        let (next, keys) = scan::parts(page).ok_or_else(|| link.unexpected("SCAN"))?;
        let keys: Vec<Bytes> = keys
            .into_iter()
            .filter_map(|it| if let Reply::Bulk(key) = it { Some(key) } else { None })
            .collect();
        link.send(
            keys.iter().flat_map(|key| [expiry_command, "DUMP"].map(|name| [name.as_bytes(), key])),
        )?;
        let start_ms = if has_expiry_times { 0 } else { clock::wall_ms() };
        for key in keys {
            let expires_at_ms = match link.receive()? {
                Reply::Integer(-1) => None,
                // A key that is gone counts as expired.
                Reply::Integer(ms) => Some(u64::try_from(ms).map_or(0, |ms| start_ms + ms)),
                Reply::Error(text) => return Err(link.refusal(&text)),
                _ => return Err(link.unexpected(expiry_command)),
            };
            let key = Key::new(database, key.into(), expires_at_ms);
            match link.receive_bulk(|payload| read_dump(payload, key, visitor))? {
                None | Some(Reply::Null) => (),
                Some(Reply::Error(text)) => return Err(link.refusal(&text)),
                Some(_) => return Err(link.unexpected("DUMP")),
            }
        }
        cursor = next;
        if cursor == 0 {
            return Ok(());
        }
    }
}
