//! The data commands `get`, `set`, `del`, `ttl` and `scan`. Keys and values are binary-safe.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Read};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;

use evenkeel_node::api::{Mode, slots};
use evenkeel_runtime::block_on;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::LARGE_STRING_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use crate::arguments::{
    DelArguments, GetArguments, KeyspaceTarget, ScanArguments, SetArguments, TtlArguments,
};
use crate::cluster::keyspace_shards;
use crate::cluster::members::{Node, list_nodes};
use crate::connection::Connection;
use crate::connection::replies::{Info, field, string};
use crate::failure::{Exit, Failure};
use crate::keyspace::Keyspace;
use crate::listing;
use crate::output::write_out;

/// `COUNT` argument of each `SCAN` call.
const SCAN_COUNT: &[u8] = b"1000";
/// Number of keys requested per `KEYRANGE` call.
const RANGE_COUNT: u64 = 1000;

pub(crate) fn get(arguments: &GetArguments) -> Result<(), Failure> {
    let key = arguments.key.as_bytes();
    let explain = |failure: Failure| match failure.kind {
        Some(ErrorKind::WrongType) => {
            failure.hint("Read a collection or a stream with a Redis client or in the web console.")
        }
        _ => failure,
    };
    match call_once(&arguments.destination, &[b"GET", key]).map_err(explain)? {
        Reply::Bulk(value) => {
            write_out(&value)?;
            // Add a newline only on a terminal, so that piped output is exactly the value.
            if std::io::stdout().is_terminal() { write_out(b"\n") } else { Ok(()) }
        }
        Reply::Null => Err(missing(key)),
        reply => Err(unexpected(&reply)),
    }
}

pub(crate) fn set(arguments: &SetArguments) -> Result<(), Failure> {
    let value = match &arguments.value {
        Some(value) => value.as_bytes(),
        None => &read_value(std::io::stdin().lock())?,
    };
    let key = arguments.key.as_bytes();
    let mut command: Vec<&[u8]> = vec![b"SET", key, value];
    let seconds = arguments.ttl.map(|seconds| seconds.to_string());
    if let Some(seconds) = &seconds {
        command.extend([b"EX", seconds.as_bytes()]);
    }
    if arguments.if_absent {
        command.push(b"NX");
    }
    match call_once(&arguments.destination, &command)? {
        Reply::Null => {
            let message = format!("the key `{}` already exists", key.escape_ascii());
            Err(Failure::new(Exit::Failed, message))
        }
        _ => Ok(()),
    }
}

/// Reads a value from `input`. Stops just past the size limit, since the input may be unbounded.
fn read_value(input: impl Read) -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    input
        .take(LARGE_STRING_SIZE_MAX as u64 + 1)
        .read_to_end(&mut value)
        .map_err(|error| Failure::new(Exit::Internal, "cannot read stdin").because(&error))?;
    if LARGE_STRING_SIZE_MAX < value.len() {
        let message =
            format!("the input exceeds the value size limit of {LARGE_STRING_SIZE_MAX} bytes");
        return Err(Failure::new(Exit::Failed, message).hint("Split it across several keys."));
    }
    Ok(value)
}

pub(crate) fn del(arguments: &DelArguments) -> Result<(), Failure> {
    let count = block_on(delete(arguments))?;
    write_out(format!("{count}\n").as_bytes())?;
    if count == 0 { Err(Failure::new(Exit::Failed, "no such key")) } else { Ok(()) }
}

/// Deletes the keys and returns how many existed.
async fn delete(arguments: &DelArguments) -> Result<i64, Failure> {
    let (mut connection, keyspace) = open(&arguments.destination).await?;
    // In redirect mode, all keys of a command must be in the same hash slot.
    let is_by_slot = 1 < arguments.keys.len() && redirects(&mut connection, &keyspace).await?;
    let mut commands: BTreeMap<u16, Vec<&[u8]>> = BTreeMap::new();
    for key in arguments.keys.iter().map(|key| key.as_bytes()) {
        let slot = if is_by_slot { slots::slot(key) } else { 0 };
        commands.entry(slot).or_insert_with(|| vec![b"DEL"]).push(key);
    }
    let mut count = 0;
    for command in commands.values() {
        count += integer(&connection.call(command).await?)?;
    }
    Ok(count)
}

pub(crate) fn ttl(arguments: &TtlArguments) -> Result<(), Failure> {
    let key = arguments.key.as_bytes();
    match integer(&call_once(&arguments.destination, &[b"TTL", key])?)? {
        -2 => Err(missing(key)),
        -1 => write_out(b"never\n"),
        seconds => write_out(format!("{seconds}\n").as_bytes()),
    }
}

pub(crate) fn scan(arguments: &ScanArguments) -> Result<(), Failure> {
    block_on(scan_all(arguments))
}

async fn scan_all(arguments: &ScanArguments) -> Result<(), Failure> {
    let (mut connection, keyspace) = open(&arguments.destination).await?;
    let mut remaining = arguments.limit.unwrap_or(u64::MAX);
    if let Some(range) = range(arguments) {
        return scan_range(&mut connection, range, arguments, remaining).await;
    }
    if !redirects(&mut connection, &keyspace).await? {
        return scan_node(&mut connection, arguments, &mut remaining).await;
    }
    // In redirect mode a node silently skips the shards that it does not currently lead, so check
    // that no leader changes during the scan.
    let before = leaders(&mut connection, &keyspace).await?;
    for &leader in before.changes.keys() {
        let mut connection = connection.open_other(leader).await?;
        connection.select(keyspace.number).await?;
        scan_node(&mut connection, arguments, &mut remaining).await?;
    }
    if remaining != 0 && leaders(&mut connection, &keyspace).await? != before {
        let message = "shard leaders changed during the scan, so keys may be missing";
        return Err(Failure::new(Exit::Unavailable, message).hint("Scan again."));
    }
    Ok(())
}

/// Returns whether a node serves only those shards of the keyspace that it leads.
async fn redirects(connection: &mut Connection, keyspace: &Keyspace) -> Result<bool, Failure> {
    if keyspace.is(Mode::Local) || keyspace.is(Mode::MultiMaster) {
        return Ok(false);
    }
    // Unlike `INFO`, this needs no permission.
    let reply = connection.call(&[b"HELLO", b"2"]).await?;
    field(&reply, "mode").map(|mode| string(mode) == "cluster").ok_or_else(|| unexpected(&reply))
}

/// The current shard leaders. Two values differ if any leadership changed between them, even
/// briefly.
#[derive(PartialEq, Eq)]
struct Leaders {
    by_shard: Vec<SocketAddr>,
    /// Number of times each leader has gained or lost the leadership of a shard, or in a
    /// primary-replica keyspace the epoch of its placement map.
    changes: BTreeMap<SocketAddr, u64>,
}

async fn leaders(connection: &mut Connection, keyspace: &Keyspace) -> Result<Leaders, Failure> {
    let nodes = list_nodes(connection).await?;
    let leader = |(shard, leader): (usize, Option<String>)| {
        let node = nodes.iter().find(|node| Some(&node.name) == leader.as_ref());
        node.and_then(Node::address).ok_or_else(|| {
            Failure::new(Exit::Unavailable, format!("shard {shard} has no leader"))
                .hint("Run `evenkeel status` to see which nodes are down.")
        })
    };
    let (names, counter): (Vec<_>, _) = if keyspace.uses_consensus() {
        let shards = keyspace_shards(connection, keyspace).await?;
        (shards.into_iter().map(|shard| shard.leader).collect(), "leader_changes")
    } else {
        let shards = listing::placement(connection, &keyspace.name).await?;
        (shards.into_iter().map(|shard| shard.leader).collect(), "map_epoch")
    };
    let by_shard = names.into_iter().enumerate().map(leader);
    let by_shard: Vec<SocketAddr> = by_shard.collect::<Result<_, _>>()?;
    let mut changes = BTreeMap::new();
    for &address in BTreeSet::from_iter(&by_shard) {
        let mut leader = connection.open_other(address).await?;
        let info = Info::of(leader.call(&[b"INFO", b"evenkeel"]).await?)?;
        changes.insert(address, info.number(counter));
    }
    Ok(Leaders { by_shard, changes })
}

/// Scans one node and prints at most `remaining` keys.
async fn scan_node(
    connection: &mut Connection,
    arguments: &ScanArguments,
    remaining: &mut u64,
) -> Result<(), Failure> {
    let mut cursor = b"0".to_vec();
    loop {
        let mut command: Vec<&[u8]> = vec![b"SCAN", &cursor, b"COUNT", SCAN_COUNT];
        if let Some(pattern) = &arguments.pattern {
            command.extend([b"MATCH", pattern.as_bytes()]);
        }
        let (next, mut keys) = page(connection.call(&command).await?)?;
        keys.truncate(usize::try_from(*remaining).unwrap_or(usize::MAX));
        *remaining -= keys.len() as u64;
        write_keys(&keys, arguments)?;
        if next == b"0" || *remaining == 0 {
            return Ok(());
        }
        cursor = next;
    }
}

/// Returns the requested range as `KEYRANGE` bounds, or `None` for an unordered scan of all keys.
fn range(arguments: &ScanArguments) -> Option<(Vec<u8>, Vec<u8>)> {
    let ScanArguments { from, to, prefix, reverse, .. } = arguments;
    if from.is_none() && to.is_none() && prefix.is_none() && !reverse {
        return None;
    }
    let exclusive = |key: &[u8]| [b"(", key].concat();
    let min = from.as_ref().or(prefix.as_ref());
    let min = min.map_or(b"-".to_vec(), |key| [b"[", key.as_bytes()].concat());
    let max = match (to, prefix) {
        (Some(to), _) => exclusive(to.as_bytes()),
        // The upper bound of a prefix: increment its last byte that is below 0xff.
        (None, Some(prefix)) => match prefix.as_bytes().iter().rposition(|byte| *byte != u8::MAX) {
            Some(last) => {
                let mut next = prefix.as_bytes()[..=last].to_vec();
                next[last] += 1;
                exclusive(&next)
            }
            None => b"+".to_vec(),
        },
        (None, None) => b"+".to_vec(),
    };
    Some((min, max))
}

/// Prints at most `remaining` keys of a range in order. Any node can serve the whole range.
async fn scan_range(
    connection: &mut Connection,
    (mut min, mut max): (Vec<u8>, Vec<u8>),
    arguments: &ScanArguments,
    mut remaining: u64,
) -> Result<(), Failure> {
    while 0 < remaining {
        let count = remaining.min(RANGE_COUNT).to_string();
        let mut command: Vec<&[u8]> = vec![b"KEYRANGE", &min, &max, b"COUNT", count.as_bytes()];
        command.extend(arguments.reverse.then_some(&b"REV"[..]));
        let keys = keys(&connection.call(&command).await?)?;
        let Some(last) = keys.last() else { break };
        write_keys(&keys, arguments)?;
        remaining -= keys.len() as u64;
        let next = [b"(", &last[..]].concat();
        *(if arguments.reverse { &mut max } else { &mut min }) = next;
    }
    Ok(())
}

fn write_keys(keys: &[Vec<u8>], arguments: &ScanArguments) -> Result<(), Failure> {
    let end: &[u8] = if arguments.zero_terminated { b"\0" } else { b"\n" };
    let lines: Vec<&[u8]> = keys.iter().flat_map(|key| [&key[..], end]).collect();
    write_out(&lines.concat())
}

/// Parses a `SCAN` reply into the next cursor and the keys.
fn page(reply: Reply) -> Result<(Vec<u8>, Vec<Vec<u8>>), Failure> {
    let Reply::Array(parts) = &reply else { return Err(unexpected(&reply)) };
    let [Reply::Bulk(cursor), listed] = parts.as_slice() else {
        return Err(unexpected(&reply));
    };
    Ok((cursor.to_vec(), keys(listed)?))
}

fn keys(reply: &Reply) -> Result<Vec<Vec<u8>>, Failure> {
    let Reply::Array(keys) = reply else { return Err(unexpected(reply)) };
    let key = |key: &Reply| match key {
        Reply::Bulk(key) => Ok(key.to_vec()),
        other => Err(unexpected(other)),
    };
    keys.iter().map(key).collect()
}

fn call_once(destination: &KeyspaceTarget, command: &[&[u8]]) -> Result<Reply, Failure> {
    let KeyspaceTarget { target, keyspace } = destination;
    block_on(async {
        let mut connection = match keyspace {
            Some(_) => open(destination).await?.0,
            None => target.client.connect(target.timeout()).await?,
        };
        connection.call(command).await
    })
}

/// Connects to the node and selects the keyspace.
async fn open(destination: &KeyspaceTarget) -> Result<(Connection, Keyspace), Failure> {
    let KeyspaceTarget { target, keyspace } = destination;
    let mut connection = target.client.connect(target.timeout()).await?;
    let Some(keyspace) = keyspace else {
        let initial = listing::initial(&mut connection).await?;
        return Ok((connection, initial));
    };

    let keyspace = listing::resolve(&mut connection, keyspace).await?;
    connection.select(keyspace.number).await?;
    // `listen.redis` has other numbers, and does not list the other keyspaces. A firewall
    // may refuse a name.
    if keyspace.id.is_none() {
        connection.try_select(&keyspace.name).await?;
    }
    Ok((connection, keyspace))
}

fn integer(reply: &Reply) -> Result<i64, Failure> {
    match reply {
        Reply::Integer(number) => Ok(*number),
        other => Err(unexpected(other)),
    }
}

fn missing(key: &[u8]) -> Failure {
    Failure::new(Exit::Failed, format!("no such key: `{}`", key.escape_ascii()))
}

fn unexpected(reply: &Reply) -> Failure {
    Failure::new(Exit::Failed, format!("unexpected reply from the node: {reply:?}"))
        .hint("Check that the server is a compatible Evenkeel release.")
}
