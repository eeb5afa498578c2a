//! The `tracking` workload: two clients change keys in every way and read them back, and four cache what
//! they read until it is invalidated. Half of them use a primary-replica keyspace. See
//! `checkers::client_cache`.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_runtime::simulated::{self, now_ns};
use evenkeel_wire::reply::Reply;

use super::named::keyspaces::{self, CACHE};
use super::named::{self, NamedClient, PREFIX};
use super::push_session::PushSession;
use crate::checkers::client_cache::{ClientCache, Read};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, world};

pub(crate) mod healed;

/// With fewer keys, the next write would soon make up for a lost invalidation.
const KEY_COUNT: u64 = 2 * CHANGES.len() as u64;
const WRITER_COUNT: u32 = 2;
/// See `PushSession::ask_as`.
const FORMS: [&str; 4] = ["plain", "plain", "multi", "script"];
const MODES: [&str; 4] = ["ON", "ON BCAST PREFIX named:", "ON OPTIN", "ON OPTOUT"];

/// The commands that give a key a value, that change it, and that read it. `$k` is the key, `$n` one in
/// its hash slot, `$f` one elsewhere, and `$v` a new value.
const CHANGES: [[&str; 3]; 24] = [
    ["SET $k $v PX 700", "EXISTS $f", "GET $k"],
    ["SET $k $v", "SET $k $v", "GET $k"],
    ["DEL $k", "SET $k $v NX", "EXISTS $k"],
    ["SET $k $v", "DEL $k", "GET $k"],
    ["SET $k $v", "UNLINK $f $k", "MGET $k"],
    ["SET $k $v", "GETDEL $k", "STRLEN $k"],
    ["SET $k $v", "INCR $k", "GET $k"],
    ["SET $k $v", "APPEND $k 1", "GETRANGE $k 0 -1"],
    ["SET $k $v", "SETBIT $k 0 1", "BITCOUNT $k"],
    ["SET $k $v", "PEXPIRE $k 0", "TYPE $k"],
    ["SET $k $v", "GETEX $k PX 300", "GET $k"],
    ["SET $k $v", "MSET $f 0 $k $v", "MGET $k $n"],
    ["SET $k $v", "INCR $f\nINCR $k", "GET $k"],
    ["SET $k $v", "RENAME $k $n", "GET $k"],
    ["SET $n $v", "RENAME $n $k", "GET $k"],
    ["SET $k $v", "RENAME $k $f", "GET $k"],
    ["SET $f $v", "COPY $f $k REPLACE", "GET $k"],
    ["HSET $k a $v", "HINCRBY $k a 1", "HGET $k a"],
    ["HSET $k a $v", "HDEL $k a", "HLEN $k"],
    ["RPUSH $k $v", "BLPOP $k 0.01", "LRANGE $k 0 -1"],
    ["RPUSH $n $v", "LMOVE $n $k LEFT LEFT", "LINDEX $k 0"],
    ["SADD $n $v", "SUNIONSTORE $k $n", "SCARD $k"],
    ["ZADD $k 1 $v", "ZPOPMIN $k", "ZRANGE $k 0 -1"],
    ["XADD $k * a $v", "XTRIM $k MAXLEN 0", "XLEN $k"],
];

#[derive(Default)]
pub(crate) struct Client {
    keyspace: u8,
    /// The options of `CLIENT TRACKING`, or `None` for a writer.
    mode: Option<&'static str>,
    /// The connection that `cache` belongs to.
    opened_ns: u64,
    cache: ClientCache,
    hit_count: u64,
}

/// Starts the clients, and a few that only listen. Those keep their nodes subscribed
/// through any partition, whereas the others leave when a read fails.
pub(crate) fn start_all(simulation: &World) {
    named::start::<Client>(simulation);
    let nodes = 1..simulation.hosts.len();
    for node in nodes.filter(|_| named::is_enabled(simulation, Client::WORKLOAD)).take(4) {
        let address = IpAddr::from([10, 2, 1, node as u8 + 1]);
        simulated::create_node(&format!("listener-{node}"), address, move || listen(node));
    }
}

async fn listen(node: NodeIndex) {
    let world = &*world();
    let mut session = None::<PushSession>;
    while world.asks.get() {
        session = match session {
            Some(mut open) => open.ask("PING", 1).await.map(|_| open),
            None => PushSession::connect(world, node, &["CLIENT TRACKING ON".to_owned()]).await,
        };
        simulated::sleep_true(Duration::from_millis(200)).await;
    }
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Tracking;
    const THINK_US: u64 = 80_000;

    fn new(world: &World, index: u32) -> Client {
        let turn = (world.plan.seed / 2 + u64::from(index / WRITER_COUNT)) as usize;
        let mode = (WRITER_COUNT <= index).then_some(MODES[turn % MODES.len()]);
        let keyspace = if index.is_multiple_of(2) { keyspaces::durable(world) } else { CACHE };
        Client { keyspace, mode, ..Client::default() }
    }

    fn greeting(&self) -> Vec<String> {
        self.mode
            .iter()
            .flat_map(|it| ["READONLY".to_owned(), format!("CLIENT TRACKING {it}")])
            .collect()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        let verbs: &[_] = if self.mode.is_some() { &["read"] } else { &["set", "change"] };
        (*random.pick(verbs), random.below(KEY_COUNT * FORMS.len() as u64))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, self.keyspace).await?;
        let key = operand % KEY_COUNT;
        let form = FORMS[(operand / KEY_COUNT) as usize % FORMS.len()];
        if self.mode.is_none() {
            session.ask_as(form, &self.command(key, usize::from(verb == "change"))).await?;
            let read = self.read(session, key, "plain").await?;
            world.tracked_values.borrow_mut().add(self.name(key), read);
            return Some(());
        } else if std::mem::replace(&mut self.opened_ns, session.opened_ns) != session.opened_ns {
            self.cache = ClientCache::default();
        }
        self.get(session, key, form).await?;
        let result = self.cache.check(&world.tracked_values.borrow(), now_ns());
        result.map_err(|claim| Self::fail(world, claim)).ok()
    }

    fn checked_count(&self) -> u64 {
        self.hit_count
    }
}

impl Client {
    /// Reads a key unless it is cached. Either way, applies the invalidations that have arrived.
    async fn get(&mut self, session: &mut PushSession, key: u64, form: &str) -> Option<()> {
        if self.cache.entries.contains_key(&self.name(key)) {
            self.hit_count += 1;
            return self.poll(session).await;
        }
        let read = self.read(session, key, form).await?;
        self.invalidate(session);
        self.cache.entries.insert(self.name(key), read);
        Some(())
    }

    async fn poll(&mut self, session: &mut PushSession) -> Option<()> {
        session.ask("PING", 1).await.map(|_| self.invalidate(session))
    }

    fn invalidate(&mut self, session: &mut PushSession) {
        for push in session.pushes.drain(..) {
            let Some(Reply::Array(keys)) = push.last() else {
                self.cache.entries.clear();
                continue;
            };
            for key in keys {
                let Reply::Bulk(key) = key else { continue };
                self.cache.entries.remove(&*String::from_utf8_lossy(key));
            }
        }
    }

    async fn read(&self, session: &mut PushSession, key: u64, form: &str) -> Option<Read> {
        if self.mode == Some("ON OPTIN") {
            session.ask("CLIENT CACHING YES", 1).await?;
        }
        let sent_ns = now_ns();
        let value = session.ask_as(form, &self.command(key, 2)).await?.into_result().ok()?;
        Some(Read { value, sent_ns, answered_ns: now_ns() })
    }

    fn command(&self, key: u64, column: usize) -> String {
        let name = self.name(key);
        let template = CHANGES[key as usize % CHANGES.len()][column];
        let parts = [
            ("$n", format!("{name}near")),
            ("$f", format!("{PREFIX}a{key}far")),
            ("$v", (now_ns() / 1_000).to_string()),
            ("$k", name),
        ];
        parts.iter().fold(template.to_owned(), |text, (mark, part)| text.replace(mark, part))
    }

    /// An invalidation names no keyspace, so the key does.
    fn name(&self, key: u64) -> String {
        format!("{PREFIX}tracked{}:{{{key}}}", self.keyspace)
    }
}
