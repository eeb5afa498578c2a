//! Reads running servers with `SCAN` and `DUMP`, which managed services allow, unlike replication.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read};

use bytes::Bytes;
use evenkeel_engine::store::TRANSFER_PREFIX;
use evenkeel_node::command::scan;
use evenkeel_rdb::{Event, Key, Kind, Visitor, read_dump};
use evenkeel_runtime::clock;
use evenkeel_wire::limits::SLOT_COUNT;
use evenkeel_wire::reply::Reply;

use super::link::{Dialer, Link};
use super::url::{Address, Url};
use super::{ImportArguments, Sizes};
use crate::failure::{Exit, Failure};

/// Changes with every write in any database, but not when a key expires.
pub(super) const WRITE_COUNTER: &str = "rdb_changes_since_last_save";
const SCAN_COUNT: &str = "200";
/// Values of about this many bytes are requested together. The source's output buffer counts towards its
/// `maxmemory`, so more could make it evict keys.
const REQUESTED_SIZE_MAX: i64 = 256 * 1024;
/// The size of a value if the source refuses `MEMORY USAGE`.
const ASSUMED_SIZE: i64 = REQUESTED_SIZE_MAX / 4;
/// The source may close a connection that is idle for longer.
const IDLE_US_MAX: u64 = 500_000;

const MODULE_PREFIX: &str = "module:name=";

/// The primary of each range of hash slots.
type Layout = BTreeMap<(i64, i64), Address>;

pub(super) struct Servers {
    pub(super) dialer: Dialer,
    /// The first `INFO` of the server that the URL names.
    pub(super) info: Info,
    /// `None` for a standalone server.
    layout: Option<Layout>,
    /// The nodes of a cluster, with its replicas.
    known: BTreeSet<Address>,
}

/// A connection to one database of a server.
pub(super) struct Database<'a> {
    dialer: &'a Dialer,
    address: &'a Address,
    info: &'a Info,
    number: u64,
    link: Link,
    used_us: u64,
}

/// What was read of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyCopy {
    pub(super) digest: u64,
    /// In seconds, because an old server gives only the remaining time.
    pub(super) expires_at_s: Option<u64>,
}

/// The keys that were read, each with its copy unless it is gone.
pub(super) type Copies = Vec<(Bytes, Option<KeyCopy>)>;

/// Hashes the bytes that are read through it.
struct Hashing<'a>(&'a mut dyn Read, &'a mut DefaultHasher);

/// The fields of `INFO`.
#[derive(Clone)]
pub(super) struct Info(BTreeMap<String, String>);

impl Servers {
    /// Connects to each primary once, so that most problems show before anything is written.
    pub(super) fn discover(
        url: Url,
        arguments: &ImportArguments,
    ) -> Result<(Servers, Sizes), Failure> {
        let dialer = Dialer::new(url, arguments)?;
        let mut known = BTreeSet::new();
        let mut sizes = Sizes::new();
        let layout = read_layout(&dialer, &dialer.url.address, &mut known)?;
        let info = Info::read(&mut dialer.open(&dialer.url.address)?)?;
        let servers = Servers { dialer, info, layout, known };
        for address in servers.primaries() {
            for (database, count) in Info::read(&mut servers.dialer.open(address)?)?.sizes() {
                *sizes.entry(database).or_default() += count;
            }
        }
        Ok((servers, sizes))
    }

    pub(super) fn read(
        &mut self,
        databases: &[u64],
        visitor: &mut impl Visitor,
    ) -> Result<(), Failure> {
        let dialer = &self.dialer;
        for address in self.primaries() {
            let info = &Info::read(&mut dialer.open(address)?)?;
            for &number in databases.iter().filter(|number| info.may_have_keys(**number)) {
                Database::open(dialer, address, info, number)?.read(visitor)?;
            }
        }

        if self.is_cluster() && self.refresh()? {
            return Err(Failure::new(
                Exit::Failed,
                "hash slots of the source moved, so keys may be missing",
            ));
        }
        Ok(())
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.layout.is_some()
    }

    /// Reads the layout of a cluster again, from any of its nodes, and returns whether it has changed.
    pub(super) fn refresh(&mut self) -> Result<bool, Failure> {
        let mut layout = read_layout(&self.dialer, &self.dialer.url.address, &mut self.known);
        for other in &self.known.clone() {
            layout = layout.or_else(|first| {
                read_layout(&self.dialer, other, &mut self.known).map_err(|_| first)
            });
        }
        Ok(std::mem::replace(&mut self.layout, layout?) != self.layout)
    }

    pub(super) fn primaries(&self) -> BTreeSet<&Address> {
        self.layout.as_ref().map_or([&self.dialer.url.address].into(), |it| it.values().collect())
    }
}

impl Info {
    pub(super) fn read(link: &mut Link) -> Result<Info, Failure> {
        Info::ask(link, &[b"INFO"])
    }

    /// Includes the statistics of commands.
    pub(super) fn read_all(link: &mut Link) -> Result<Info, Failure> {
        Info::ask(link, &[b"INFO", b"all"])
    }

    fn ask(link: &mut Link, command: &[&[u8]]) -> Result<Info, Failure> {
        let Reply::Bulk(text) = link.ask(command)? else { return Err(link.unexpected("INFO")) };
        let text = String::from_utf8_lossy(&text);
        // Each module has a line that starts with `module:name=NAME,`.
        let fields = text.lines().filter_map(|line| {
            line.split_once(if line.starts_with(MODULE_PREFIX) { ',' } else { ':' })
        });
        let info = Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
        if info.is_of_evenkeel() && !text.contains("# Keyspace") {
            return Err(Failure::new(Exit::Usage, format!("{} lists no databases", link.name))
                .hint("Its user needs the `monitor` permission."));
        }
        let problem = match info.get("master_link_status") {
            "down" => "a replica without a link to its primary",
            _ if info.0.contains_key("sentinel_masters") => "a Sentinel",
            _ => return Ok(info),
        };
        Err(Failure::new(Exit::Usage, format!("{} is {problem}", link.name))
            .hint("Pass the URL of the primary.")
            .transient())
    }

    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn is_of_evenkeel(&self) -> bool {
        self.get("server_name") == "evenkeel"
    }

    pub(super) fn is_at_least(&self, major_version: u32) -> bool {
        let major = self.get("redis_version").split('.').next().and_then(|it| it.parse().ok());
        Some(major_version) <= major
    }

    /// Before Redis 7, only the remaining time of a key can be read.
    pub(super) fn expiry_command(&self) -> &'static str {
        if self.is_at_least(7) { "PEXPIRETIME" } else { "PTTL" }
    }

    /// A node of Evenkeel also serves keyspaces in which it holds no keys.
    pub(super) fn may_have_keys(&self, database: u64) -> bool {
        database == 0 || self.is_of_evenkeel() || self.sizes().contains_key(&database)
    }

    pub(super) fn modules(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(|name| name.strip_prefix(MODULE_PREFIX))
    }

    /// Returns the commands that have statistics.
    pub(super) fn commands(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(|name| name.strip_prefix("cmdstat_"))
    }

    /// Returns the number of a database's keys that have no TTL.
    pub(super) fn lasting_count(&self, database: u64) -> u64 {
        let fields = self.get(&format!("db{database}")).split(',');
        let number = |name| {
            fields.clone().find_map(|it| it.strip_prefix(name)?.parse().ok()).unwrap_or(0_u64)
        };
        number("keys=").saturating_sub(number("expires="))
    }

    pub(super) fn sizes(&self) -> Sizes {
        Sizes::from_iter(self.0.iter().filter_map(|(name, value)| {
            let count = value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?;
            Some((name.strip_prefix("db")?.parse().ok()?, count))
        }))
    }
}

/// Adds the nodes that the server names to `known`.
fn read_layout(
    dialer: &Dialer,
    address: &Address,
    known: &mut BTreeSet<Address>,
) -> Result<Option<Layout>, Failure> {
    let link = &mut dialer.open(address)?;
    if Info::read(link)?.get("cluster_enabled") != "1" {
        return Ok(None);
    }
    let parse_node = |node: &Reply| {
        let Reply::Array(node) = node else { return None };
        let [host, Reply::Integer(port), ..] = &node[..] else { return None };
        let host = match host {
            Reply::Bulk(host) if !host.is_empty() => String::from_utf8_lossy(host).into_owned(),
            _ => address.0.clone(),
        };
        Some((host, (*port).try_into().ok()?))
    };
    let parse = |range: &Reply| {
        let Reply::Array(range) = range else { return None };
        let [Reply::Integer(first), Reply::Integer(last), nodes @ ..] = &range[..] else {
            return None;
        };
        known.extend(nodes.iter().filter_map(parse_node));
        Some(((*first, *last), parse_node(nodes.first()?)?))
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
        )
        .transient());
    }
    Ok(Some(layout))
}

impl<'a> Database<'a> {
    pub(super) fn open(
        dialer: &'a Dialer,
        address: &'a Address,
        info: &'a Info,
        number: u64,
    ) -> Result<Self, Failure> {
        let mut link = dialer.open(address)?;
        if number != 0 {
            link.ask(&[b"SELECT", number.to_string().as_bytes()])?;
        }
        Ok(Database { dialer, address, info, number, link, used_us: clock::monotonic_us() })
    }

    /// Connects again if the source has closed an idle connection. A cursor is valid only in one process.
    pub(super) fn link(&mut self) -> Result<&mut Link, Failure> {
        if IDLE_US_MAX < clock::monotonic_us() - self.used_us
            && let Err(failure) = self.link.ask(&[b"PING"])
        {
            *self = Database::open(self.dialer, self.address, self.info, self.number)?;
            if Info::read(&mut self.link)?.get("run_id") != self.info.get("run_id") {
                return Err(failure);
            }
        }
        self.used_us = clock::monotonic_us();
        Ok(&mut self.link)
    }

    pub(super) fn read(&mut self, visitor: &mut impl Visitor) -> Result<(), Failure> {
        let mut cursor = 0;
        loop {
            let link = self.link()?;
            let page = link.ask(&[
                b"SCAN",
                cursor.to_string().as_bytes(),
                b"COUNT",
                SCAN_COUNT.as_bytes(),
            ])?;
            let (next, keys) = scan::parts(page).ok_or_else(|| link.unexpected("SCAN"))?;
            let keys: Vec<Bytes> = keys
                .into_iter()
                .filter_map(|it| if let Reply::Bulk(key) = it { Some(key) } else { None })
                .collect();
            self.read_sized(&keys, |_, _| true, visitor)?;
            cursor = next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Removes the keys that do not exist.
    pub(super) fn retain_existing(&mut self, keys: &mut BTreeSet<Bytes>) -> Result<(), Failure> {
        let link = self.link()?;
        link.send(keys.iter().map(|key| [&b"EXISTS"[..], key]))?;
        for key in keys.clone() {
            if link.receive()? != Reply::Integer(1) {
                keys.remove(&key);
            }
        }
        Ok(())
    }

    /// Reads those of the keys that `is_wanted` accepts, given their size in bytes.
    pub(super) fn read_sized(
        &mut self,
        keys: &[Bytes],
        mut is_wanted: impl FnMut(&Bytes, i64) -> bool,
        visitor: &mut impl Visitor,
    ) -> Result<Copies, Failure> {
        let link = self.link()?;
        link.send(keys.iter().map(|key| [&b"MEMORY"[..], b"USAGE", key]))?;
        let sizes: Vec<Reply> = keys.iter().map(|_| link.receive()).collect::<Result<_, _>>()?;
        let mut requested = Vec::new();
        let mut total = 0;
        let mut copies = Vec::new();
        for (key, size) in keys.iter().zip(sizes) {
            let size = match size {
                Reply::Integer(size) => size,
                Reply::Null => 0,
                _ => ASSUMED_SIZE,
            };
            if !key.starts_with(TRANSFER_PREFIX) && is_wanted(key, size) {
                requested.push(key.clone());
                total += size.clamp(0, REQUESTED_SIZE_MAX);
            }
            if REQUESTED_SIZE_MAX <= total {
                copies.extend(self.read_keys(&std::mem::take(&mut requested), visitor)?);
                total = 0;
            }
        }
        copies.extend(self.read_keys(&requested, visitor)?);
        Ok(copies)
    }

    /// A key that is gone counts as expired.
    fn read_keys(&mut self, keys: &[Bytes], visitor: &mut impl Visitor) -> Result<Copies, Failure> {
        let expiry_command = self.info.expiry_command();
        let database = self.number;
        let link = self.link()?;
        let start_ms = if expiry_command == "PTTL" { clock::wall_ms() } else { 0 };
        link.send(
            keys.iter().flat_map(|key| [expiry_command, "DUMP"].map(|name| [name.as_bytes(), key])),
        )?;
        let mut copies = Vec::with_capacity(keys.len());
        for name in keys {
            let expires_at_ms = match link.receive()? {
                Reply::Integer(-1) => None,
                Reply::Integer(ms) => Some(u64::try_from(ms).map_or(0, |ms| start_ms + ms)),
                Reply::Error(text) => return Err(link.refusal(&text)),
                _ => return Err(link.unexpected(expiry_command)),
            };
            let key = |expires_at_ms| Key::new(database, name.to_vec(), expires_at_ms);
            let mut hasher = DefaultHasher::new();
            let read = |payload: &mut dyn Read| {
                read_dump(Hashing(payload, &mut hasher), key(expires_at_ms), visitor)
            };
            let copy = match link.receive_bulk(read)? {
                None => Some(KeyCopy {
                    digest: hasher.finish(),
                    expires_at_s: expires_at_ms.map(|ms| ms / 1000),
                }),
                Some(Reply::Null) => {
                    let _ = [Event::Begin(key(Some(0)), Kind::String), Event::End]
                        .map(|it| visitor.visit(it));
                    None
                }
                Some(Reply::Error(text)) => return Err(link.refusal(&text)),
                Some(_) => return Err(link.unexpected("DUMP")),
            };
            copies.push((name.clone(), copy));
        }
        Ok(copies)
    }
}

impl Read for Hashing<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.0.read(buffer)?;
        self.1.write(&buffer[..size]);
        Ok(size)
    }
}
