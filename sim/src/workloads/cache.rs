//! Clients of the keyspace `cache`, one for each node, and what they must never be told.
//!
//! **The claim.** A node says of a key what was last acknowledged there, or nothing; through kills, power cuts
//! and bad disks, and never an error. A key whose last write has an unknown end is not asked for any more, so
//! a client knows exactly what it may hear. And of two reads of one connection the later one tells of no older value.

use std::time::Duration;

use evenkeel_engine::flash::Options;
use evenkeel_node::config::CacheDisk;
use evenkeel_runtime::{self as runtime, simulated};
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::Session;
use super::operation::{CacheWish, Deed, Role};
use crate::environment::fault::NodeIndex;
use crate::environment::hosts;
use crate::random::Random;
use crate::simulation::{World, host_name};

/// Memory of the keyspace: some forty values, of the hundreds that there are.
pub(crate) const MEMORY_BYTES: u64 = 64 << 10;
/// Keys that a client asks for at a time.
const KEY_COUNT: usize = 200;
const SEGMENT_SIZE: u64 = 64 << 10;
const SEGMENT_COUNT: u64 = 8;
/// A client waits up to so long between two requests.
const THINK_US: u64 = 2_000;
/// A read that races a write asks for so many keys: most have left memory, and some are on the disk.
const RACED_COUNT: usize = 8;
/// The write is sent up to so much later.
const RACE_US: u64 = 200;

/// For one start of a node.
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
            .then(|| hosts::encryption(world, index).apart("cache")),
        hash_mask: u64::MAX,
    };
    CacheDisk { disk: Box::new(world.disks_in(index).cache_drive.open()), options }
}

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.cache_disk {
        auxiliary::start::<Client>(world.hosts.len());
    }
}

/// What a value says of itself: the number of the key that had it first, and which version of that it is.
type Name = (u64, u64);

/// A key under its number, and the value that it has; `None`: none.
type Known = (u64, Option<Name>);

/// What a client asks for, and what keys have if it is done, by their places.
type Request = (Vec<Vec<u8>>, Vec<(usize, Option<Name>)>);

struct Client {
    node: NodeIndex,
    keys: Vec<Known>,
    /// The last number of a key, and the next version: none is used twice.
    number: u64,
    version: u64,
    /// The place of the key that was asked for last.
    last: usize,
    hits: u64,
}

impl Companion for Client {
    const ROLE: Role = Role::Cacher;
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
        // Meanwhile another node may have got the address.
        (replies.is_ok() && World::client_address(node) == address).then_some(session)
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        let draw = random.below(200);
        // Else what was just written is read: only such values are worth keeping.
        if draw < 120 {
            self.last = random.below(KEY_COUNT as u64) as usize;
        }
        let wish = match draw {
            0 => CacheWish::Flush,
            1..10 => CacheWish::Delete,
            10..14 => CacheWish::Rename,
            14..60 => {
                // Some write more than memory has room for.
                let count = if draw < 18 { 2 + random.below(60) } else { 1 };
                let version = self.version;
                self.version += count;
                CacheWish::Set { count: count as usize, version }
            }
            190.. => {
                self.version += 1;
                CacheWish::Race { version: self.version - 1, wait_us: random.below(RACE_US) }
            }
            _ => CacheWish::Get,
        };
        Deed::Cache { key: self.last, wish }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Cache { key, wish } = *deed else { unreachable!("a deed is of its role") };
        let index = key % KEY_COUNT;
        if let CacheWish::Race { wait_us, .. } = wish {
            let other = Client::connect(world, 0, self.node).await?;
            return self.race(world, (session, other), (index, wish), wait_us).await;
        }
        let (command, changes) = self.request(wish, index);
        let reply =
            session.exchange(&[command]).await.ok().and_then(|replies| replies.into_iter().next());
        match &reply {
            // The cache has lost it: nothing was renamed.
            Some(Reply::Error(text)) if text == "ERR no such key" => (),
            Some(Reply::Error(text)) => {
                self.protest(world, &format!("answers with an error: {text}"));
            }
            Some(reply) => {
                changes.into_iter().for_each(|(index, value)| self.keys[index].1 = value);
                if let Reply::Bulk(bytes) = reply {
                    self.judge(world, self.keys[index].1, bytes);
                }
            }
            None => changes.into_iter().for_each(|(index, _)| self.renew(index)),
        }
        reply.and(Some(session))
    }

    fn leave(&self, world: &World) {
        let node = world.hosts[self.node].node.borrow().upgrade();
        let status = node.and_then(|node| node.status().cache_disk);
        let (disk_hits, keys) = status.map_or((0, 0), |disk| (disk.hits, disk.keys_at_start));
        world.note(&format!(
            "the cache of {} had {} values; in its last life {keys} were on disk, and {disk_hits} came from there",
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
        (index, wish): (usize, CacheWish),
        wait_us: u64,
    ) -> Option<Session> {
        let (set, changes) = self.request(wish, index);
        let (old, new) = (self.keys[index].1, changes[0].1);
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
            let (first, are_new) = (&many[0], [is_new(&many[0]), is_new(second)]);
            if are_new == [true, false] && *second != Reply::Null {
                self.protest(world, "tells a connection of a value, and then of the one before");
            }
            for (reply, is_new) in [first, second].into_iter().zip(are_new) {
                if let Reply::Bulk(bytes) = reply {
                    self.judge(world, if is_new { new } else { old }, bytes);
                }
            }
        }
        match writing.await {
            Some(true) => self.keys[index].1 = new,
            Some(false) | None => self.renew(index),
        }
        replies.ok().map(|_| session)
    }

    fn key(&self, index: usize) -> String {
        format!("cached:{}", self.keys[index].0)
    }

    fn renew(&mut self, index: usize) {
        self.number += 1;
        self.keys[index] = (self.number, None);
    }

    /// Says whose it is; some are much larger than others.
    fn value(&self, (number, version): Name) -> String {
        let size = if version.is_multiple_of(16) { 9_000 } else { 300 + version as usize % 1_500 };
        format!("{}:{number}:{version}:{}", self.node, ".".repeat(size))
    }

    fn request(&self, wish: CacheWish, index: usize) -> Request {
        let key = |index: usize| self.key(index);
        match wish {
            CacheWish::Flush => {
                (words(&["FLUSHDB"]), (0..KEY_COUNT).map(|index| (index, None)).collect())
            }
            CacheWish::Delete => (words(&["DEL", &key(index)]), vec![(index, None)]),
            CacheWish::Rename => {
                let to = (index + 1) % KEY_COUNT;
                let changes = vec![(to, self.keys[index].1), (index, None)];
                (words(&["RENAME", &key(index), &key(to)]), changes)
            }
            CacheWish::Set { count, version } => {
                let (mut command, mut changes) = (words(&["MSET"]), Vec::new());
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
            CacheWish::Race { version, .. } => {
                self.request(CacheWish::Set { count: 1, version }, index)
            }
            CacheWish::Get => (words(&["GET", &key(index)]), Vec::new()),
        }
    }

    fn judge(&mut self, world: &World, last: Option<Name>, found: &[u8]) {
        self.hits += 1;
        let last = last.map(|name| self.value(name));
        if last.as_ref().is_none_or(|last| last.as_bytes() != found) {
            let text =
                |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(24)]).into_owned();
            let last = last.map_or("nothing".to_owned(), |last| text(last.as_bytes()));
            self.protest(world, &format!("has `{}` where {last} is the last word", text(found)));
        }
    }

    fn protest(&self, world: &World, what: &str) {
        let claim = format!("the cache of {} {what}", host_name(self.node));
        world.fail("cache", claim, Vec::new());
    }
}
