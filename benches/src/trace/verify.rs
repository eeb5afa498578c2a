//! `trace --verify`: replays a trace with versioned values and counts stale reads, optionally while
//! a node is killed.
//!
//! Each key belongs to one connection, which sends one request at a time. The connection therefore
//! knows the last acknowledged write of each of its keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::{TraceArguments, connection_of};
use crate::clock;
use crate::console::say;
use crate::error::BenchError;
use crate::load::Place;
use crate::talk::{Reply, Talk};
use crate::target::{self, Target};

/// Longer than a node's request timeout.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A trace has only reads. To make values stale, one hit in this many overwrites or deletes its key.
const HITS_PER_WRITE: u64 = 4;
/// One of those writes in this many is a deletion.
const WRITES_PER_DELETE: u64 = 8;
/// The failover is complete when this many keys, spread over the hash slots, can be written.
const PROBE_KEY_COUNT: usize = 128;

#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    hits: u64,
    misses: u64,
    stale: u64,
    /// Requests that got an error or no reply.
    failed: u64,
}

/// The writes of one connection, which are numbered from 1.
#[derive(Debug, Default)]
struct Versions {
    last: u64,
    acknowledged: BTreeMap<u64, u64>,
    /// The writes with an unknown outcome, which may take effect at any later time, and their keys.
    unknown: BTreeMap<u64, u64>,
}

impl Versions {
    fn record(&mut self, key: u64, is_acknowledged: bool) {
        match is_acknowledged {
            true => self.acknowledged.insert(key, self.last),
            false => self.unknown.insert(self.last, key),
        };
    }

    /// Returns whether a read of `key` may return `version`.
    fn allows(&self, key: u64, version: u64) -> bool {
        self.acknowledged.get(&key) == Some(&version) || self.unknown.get(&version) == Some(&key)
    }
}

/// A connection that moves to the next server when it fails.
struct Connection<'a> {
    place: &'a Place,
    server: usize,
    talk: Option<Talk>,
}

impl Connection<'_> {
    /// Returns `None` if the request got an error or no reply.
    fn ask(&mut self, arguments: &[&[u8]]) -> Option<Reply> {
        let count = self.place.addresses.len();
        for _ in 0..count {
            if self.talk.is_none() {
                self.talk = open(self.place.addresses[self.server % count], self.place.keyspace);
                self.server += 1;
            }
        }
        let reply = self.talk.as_mut()?.ask(arguments).inspect_err(|_| self.talk = None).ok()?;
        (!matches!(reply, Reply::Refused(_))).then_some(reply)
    }
}

fn open(address: SocketAddr, keyspace: u8) -> Option<Talk> {
    let mut talk = Talk::open(address, TIMEOUT).ok()?;
    let reply = talk.ask(&[b"SELECT", keyspace.to_string().as_bytes()]).ok()?;
    (reply == Reply::Done).then_some(talk)
}

/// Replays the trace and prints the counts. Fails if a read was stale.
pub(super) fn run(
    target: &Target,
    keys: &[u64],
    arguments: &TraceArguments,
) -> Result<(), BenchError> {
    let place = &target.place;
    let connections = usize::from(arguments.pace.connections);
    if arguments.kill && place.processes.len() < 3 {
        return Err(BenchError::Usage("`--kill` needs a target with three nodes".to_owned()));
    }
    let done = &AtomicUsize::new(0);
    let value_size = arguments.value_size;
    let (total, failover) = std::thread::scope(|scope| {
        let spawn = |server| {
            let own =
                keys.iter().copied().filter(move |it| connection_of(*it, connections) == server);
            scope.spawn(move || {
                replay(Connection { place, server, talk: None }, own, value_size, done)
            })
        };
        let threads: Vec<_> = (0..connections).map(spawn).collect();
        while done.load(Ordering::Relaxed) < keys.len() / 2 {
            clock::pause(POLL_INTERVAL);
        }
        let failover = arguments.kill.then(|| kill_and_time_failover(place));
        let mut total = Counts::default();
        for thread in threads {
            let Counts { hits, misses, stale, failed } = thread.join().expect("it does not panic");
            (total.hits, total.misses) = (total.hits + hits, total.misses + misses);
            (total.stale, total.failed) = (total.stale + stale, total.failed + failed);
        }
        (total, failover)
    });
    let name = target.kind.name();
    let Counts { hits, misses, stale, failed } = total;
    say(&format!(
        "{name}: {hits} hits ({:.2} %), {misses} misses, {failed} failed requests, {stale} stale values",
        100.0 * hits as f64 / (hits + misses).max(1) as f64
    ));
    if let Some(failover) = failover.transpose()? {
        say(&format!(
            "{name}: all probe keys were written {} ms after the kill",
            failover.as_millis()
        ));
    }
    match stale {
        0 => Ok(()),
        _ => Err(BenchError::server(name, format!("{stale} reads returned a replaced value"))),
    }
}

fn replay(
    mut connection: Connection<'_>,
    keys: impl Iterator<Item = u64>,
    value_size: usize,
    done: &AtomicUsize,
) -> Counts {
    let mut counts = Counts::default();
    let mut versions = Versions::default();
    for key in keys {
        done.fetch_add(1, Ordering::Relaxed);
        let name = format!("key:{key}");
        let is_delete = match connection.ask(&[b"GET", name.as_bytes()]) {
            Some(Reply::Bulk(value)) => {
                let text = String::from_utf8_lossy(&value);
                let is_allowed = text.trim_end().parse().is_ok_and(|it| versions.allows(key, it));
                (counts.hits, counts.stale) =
                    (counts.hits + 1, counts.stale + u64::from(!is_allowed));
                if !counts.hits.is_multiple_of(HITS_PER_WRITE) {
                    continue;
                }
                counts.hits.is_multiple_of(HITS_PER_WRITE * WRITES_PER_DELETE)
            }
            Some(_) => {
                counts.misses += 1;
                false
            }
            None => {
                counts.failed += 1;
                continue;
            }
        };
        versions.last += 1;
        let mut value = versions.last.to_string().into_bytes();
        value.resize(value_size.max(value.len()), b' ');
        let reply = match is_delete {
            true => connection.ask(&[b"DEL", name.as_bytes()]),
            false => connection.ask(&[b"SET", name.as_bytes(), &value]),
        };
        counts.failed += u64::from(reply.is_none());
        versions.record(key, reply.is_some());
    }
    counts
}

/// Kills the first node, and returns the time until all probe keys have been written.
fn kill_and_time_failover(place: &Place) -> Result<Duration, BenchError> {
    let mut connection = Connection { place, server: 1, talk: None };
    let keys: Vec<String> = (0..PROBE_KEY_COUNT).map(|number| format!("probe:{number}")).collect();
    let pairs = keys.iter().flat_map(|key| [key.as_bytes(), b"1"]);
    let command: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(pairs).collect();
    let start_ns = clock::now_ns();
    target::signal("KILL", place.processes[0]);
    target::wait_until("the cluster accepts writes", || connection.ask(&command).is_some())?;
    Ok(Duration::from_nanos(clock::now_ns() - start_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_acknowledged_version_or_an_unknown_one_is_allowed() {
        let mut versions = Versions::default();
        for (key, is_acknowledged) in [(7, true), (7, false), (7, true), (8, false)] {
            versions.last += 1;
            versions.record(key, is_acknowledged);
        }
        let allowed = [1, 2, 3, 4, 5].map(|version| versions.allows(7, version));
        assert_eq!(allowed, [false, true, true, false, false]);
    }
}
