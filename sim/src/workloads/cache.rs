//! The workload and checker for the `cache` keyspace, with one client per node.
//!
//! **Invariant.** A read returns the value last acknowledged on that node or a miss, and never an
//! error, even across kills, power losses and disk faults. Of two reads on one connection, the
//! later never returns an older value. A key whose last write has an unknown outcome is no longer
//! used, so the client always knows the allowed replies.

use std::time::Duration;

use evenkeel_engine::flash::Options;
use evenkeel_node::command::scan;
use evenkeel_node::config::CacheDisk;
use evenkeel_runtime::{self as runtime, simulated};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::Session;
use super::operation::{CacheCommand, Role, WorkloadOp};
use crate::environment::fault::NodeIndex;
use crate::environment::hosts;
use crate::random::Random;
use crate::simulation::{World, host_name};

/// Memory budget of the keyspace. It holds about forty of the hundreds of values.
pub(crate) const MEMORY_BYTES: u64 = 64 << 10;
/// Number of keys that a client uses at a time.
const KEY_COUNT: usize = 200;
const SEGMENT_SIZE: u64 = 64 << 10;
const SEGMENT_COUNT: u64 = 8;
/// Maximum pause between two requests.
const THINK_US: u64 = 2_000;
/// Number of keys in a read that races a write. Most of them have been evicted from memory, and
/// some are on disk.
const RACED_COUNT: usize = 8;
/// Maximum delay of the racing write.
const RACE_US: u64 = 200;

/// Opens the cache disk for one start of a node.
pub(crate) fn disk(world: &World, index: NodeIndex) -> CacheDisk {
    let host = &world.hosts[index];
    let options = Options {
        size_max: (SEGMENT_SIZE + (SEGMENT_SIZE >> 4)) * SEGMENT_COUNT,
        segment_size: SEGMENT_SIZE,
        write_rate_max: 0,
        ring: simulated::now_ns(),
        boot: [host.boots.get(); 16],
        encryption: world
            .plan
            .knobs
            .encrypt
            .then(|| hosts::encryption(world, index).for_purpose("cache")),
        hash_mask: u64::MAX,
    };
    CacheDisk { disk: Box::new(world.disks_in(index).cache_drive.open()), options }
}

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.cache_disk {
        auxiliary::start::<Client>(world.hosts.len());
    }
}

/// Identifies a value: the number of the key that it was first written to, and its version.
type ValueId = (u64, u64);

/// A key's number and its current value, if any.
type KeyState = (u64, Option<ValueId>);

/// A command, and the value that each affected key has after it, by key index.
type Request = (Vec<Vec<u8>>, Vec<(usize, Option<ValueId>)>);

struct Client {
    node: NodeIndex,
    keys: Vec<KeyState>,
    /// The last key number and the next version. Neither is reused.
    number: u64,
    version: u64,
    /// The index of the key that was used last.
    last: usize,
    hits: u64,
}

impl AuxiliaryClient for Client {
    const ROLE: Role = Role::CacheClient;
    type Session = Session;

    fn new(_: &World, node: usize) -> Client {
        let keys = (1..).take(KEY_COUNT).map(|name| (name, None)).collect();
        Client { node, keys, number: KEY_COUNT as u64, version: 1, last: 0, hits: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        let address = World::client_address(node);
        let mut session = auxiliary::connect(world, node).await?;
        let replies = session.exchange(&[words(&["SELECT", "1"])]).await;
        // Another node may have taken over the address meanwhile.
        (replies.is_ok() && World::client_address(node) == address).then_some(session)
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        let draw = random.below(200);
        // Otherwise reuse the last key, because the cache keeps only values that are read again.
        if draw < 120 {
            self.last = random.below(KEY_COUNT as u64) as usize;
        }
        let cache_command = match draw {
            0 => CacheCommand::Flush,
            1..10 => CacheCommand::Delete,
            10..14 => CacheCommand::Rename,
            14..60 => {
                // Some writes exceed the memory budget.
                let count = if draw < 18 { 2 + random.below(60) } else { 1 };
                let version = self.version;
                self.version += count;
                CacheCommand::Set { count: count as usize, version }
            }
            190.. => {
                self.version += 1;
                CacheCommand::Race { version: self.version - 1, wait_us: random.below(RACE_US) }
            }
            _ => CacheCommand::Get,
        };
        WorkloadOp::Cache { key: self.last, wish: cache_command }
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Cache { key, wish: cache_command } = *op else {
            unreachable!("the operation matches the role")
        };
        let index = key % KEY_COUNT;
        if let CacheCommand::Race { wait_us, .. } = cache_command {
            let other = Client::connect(world, 0, self.node).await?;
            return self.race(world, (session, other), (index, cache_command), wait_us).await;
        }
        if cache_command == CacheCommand::Flush && index % 2 == 1 {
            return self.purge(world, session).await;
        }
        let (command, changes) = self.request(cache_command, index);
        let reply =
            session.exchange(&[command]).await.ok().and_then(|replies| replies.into_iter().next());
        match &reply {
            // The key was evicted, so nothing was renamed.
            Some(Reply::Error(text)) if text == "ERR no such key" => (),
            Some(Reply::Error(text)) => {
                self.fail(world, &format!("replied with an error: {text}"));
            }
            Some(reply) => {
                changes.into_iter().for_each(|(index, value)| self.keys[index].1 = value);
                if let Reply::Bulk(bytes) = reply {
                    self.verify(world, self.keys[index].1, bytes);
                }
            }
            None => changes.into_iter().for_each(|(index, _)| self.replace_key(index)),
        }
        reply.and(Some(session))
    }

    fn leave(&self, world: &World) {
        let node = world.hosts[self.node].node.borrow().upgrade();
        let status = node.and_then(|node| node.status().cache_disk);
        let (disk_hits, keys) = status.map_or((0, 0), |disk| (disk.hits, disk.keys_at_start));
        world.note(&format!(
            "the cache of {} had {} hits; its last process run found {keys} keys on disk and had \
             {disk_hits} disk hits",
            host_name(self.node),
            self.hits
        ));
    }
}

fn words(words: &[&str]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

impl Client {
    async fn race(
        &mut self,
        world: &World,
        (mut session, mut other): (Session, Session),
        (index, cache_command): (usize, CacheCommand),
        wait_us: u64,
    ) -> Option<Session> {
        let (set, changes) = self.request(cache_command, index);
        let old = self.keys[index].1;
        let new = changes[0].1;
        let writing = runtime::spawn(async move {
            runtime::sleep(Duration::from_micros(wait_us)).await;
            other.exchange(&[set]).await.is_ok_and(|replies| replies == [Reply::OK])
        });
        let keys =
            (index..).take(RACED_COUNT).map(|index| self.key(index % KEY_COUNT).into_bytes());
        let many = words(&["MGET"]).into_iter().chain(keys).collect();
        let replies = session.exchange(&[many, words(&["GET", &self.key(index)])]).await;
        let is_new = |reply: &Reply| new.is_some_and(|new| *reply == Reply::bulk(self.value(new)));
        if let Ok([Reply::Array(many), second]) = replies.as_deref() {
            let first = &many[0];
            let are_new = [is_new(&many[0]), is_new(second)];
            if are_new == [true, false] && *second != Reply::Null {
                self.fail(world, "returned a value and then an older one on the same connection");
            }
            for (reply, is_new) in [first, second].into_iter().zip(are_new) {
                if let Reply::Bulk(bytes) = reply {
                    self.verify(world, if is_new { new } else { old }, bytes);
                }
            }
        }
        match writing.await {
            Some(true) => self.keys[index].1 = new,
            Some(false) | None => self.replace_key(index),
        }
        replies.ok().map(|_| session)
    }

    /// Deletes all keys as frameworks do, with `SCAN` and `DEL`. If it is cut short, any value may stay.
    async fn purge(&mut self, world: &World, mut session: Session) -> Option<Session> {
        let mut cursor = 0;
        loop {
            let scan = words(&["SCAN", &cursor.to_string(), "MATCH", "cached:*", "COUNT", "60"]);
            let Some(reply) = session.exchange(&[scan]).await.ok().and_then(|mut it| it.pop())
            else {
                return self.abandon_keys();
            };
            if reply.error_kind() == Some(ErrorKind::TryAgain) {
                return Some(session); // The disk tier is still loading.
            }
            let Some((next, keys)) = scan::parts(reply.clone()) else {
                self.fail(world, &format!("replied to SCAN with {reply:?}"));
                return None;
            };
            let delete = |key: Reply| match key {
                Reply::Bulk(key) => Some(vec![b"DEL".to_vec(), key.to_vec()]),
                _ => None,
            };
            let deletes = Vec::from_iter(keys.into_iter().filter_map(delete));
            if !deletes.is_empty() && session.exchange(&deletes).await.is_err() {
                return self.abandon_keys();
            }
            cursor = next;
            if cursor == 0 {
                self.keys.iter_mut().for_each(|(_, value)| *value = None);
                return Some(session);
            }
        }
    }

    /// A delete with an unknown outcome may still take effect, after the next write of its key.
    fn abandon_keys(&mut self) -> Option<Session> {
        (0..KEY_COUNT).for_each(|index| self.replace_key(index));
        None
    }

    fn key(&self, index: usize) -> String {
        format!("cached:{}", self.keys[index].0)
    }

    fn replace_key(&mut self, index: usize) {
        self.number += 1;
        self.keys[index] = (self.number, None);
    }

    /// Builds a value that identifies its node, key and version. Some values are much larger than
    /// others.
    fn value(&self, (number, version): ValueId) -> String {
        let size = if version.is_multiple_of(16) { 9_000 } else { 300 + version as usize % 1_500 };
        format!("{}:{number}:{version}:{}", self.node, ".".repeat(size))
    }

    fn request(&self, cache_command: CacheCommand, index: usize) -> Request {
        let key = |index: usize| self.key(index);
        match cache_command {
            CacheCommand::Flush => {
                (words(&["FLUSHDB"]), (0..KEY_COUNT).map(|index| (index, None)).collect())
            }
            CacheCommand::Delete => (words(&["DEL", &key(index)]), vec![(index, None)]),
            CacheCommand::Rename => {
                let to = (index + 1) % KEY_COUNT;
                let changes = vec![(to, self.keys[index].1), (index, None)];
                (words(&["RENAME", &key(index), &key(to)]), changes)
            }
            CacheCommand::Set { count, version } => {
                let mut command = words(&["MSET"]);
                let mut changes = Vec::new();
                for (index, version) in (index..KEY_COUNT).take(count).zip(version..) {
                    let name = (self.keys[index].0, version);
                    command.extend(words(&[&key(index), &self.value(name)]));
                    changes.push((index, Some(name)));
                }
                if changes.len() == 1 {
                    command[0] = b"SET".to_vec();
                }
                (command, changes)
            }
            CacheCommand::Race { version, .. } => {
                self.request(CacheCommand::Set { count: 1, version }, index)
            }
            CacheCommand::Get => (words(&["GET", &key(index)]), Vec::new()),
        }
    }

    fn verify(&mut self, world: &World, last: Option<ValueId>, found: &[u8]) {
        self.hits += 1;
        let last = last.map(|name| self.value(name));
        if last.as_ref().is_none_or(|last| last.as_bytes() != found) {
            let text =
                |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(24)]).into_owned();
            let last = last.map_or("nothing".to_owned(), |last| text(last.as_bytes()));
            self.fail(
                world,
                &format!("returned `{}`, but the last acknowledged value is {last}", text(found)),
            );
        }
    }

    fn fail(&self, world: &World, what: &str) {
        let claim = format!("the cache of {} {what}", host_name(self.node));
        world.fail("cache", claim, Vec::new());
    }
}
