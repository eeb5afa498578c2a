//! The `eviction` workload: clients write pages and lists to a keyspace with `when_full: evict`, beside `default`,
//! which must lose no key. A page may be gone, but is never stale and never returns, and no write is refused. A page that
//! was just written is there.
//!
//! After healing, one client writes more than any log holds while a node is down. The newest pages and one that it
//! keeps reading must then be there, and most of the oldest must not.

use std::time::Duration;

use evenkeel_runtime::{self as runtime, simulated};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::probe::{self, Probe};
use crate::environment::fault::KillMode;
use crate::environment::hosts::fills_a_disk;
use crate::environment::injector;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

const WORKLOAD: NamedWorkload = NamedWorkload::Eviction;
const KEYSPACE: u8 = 10;
const POLICIES: [&str; 5] = ["lru", "s3-fifo", "fifo", "volatile-lru", "volatile-ttl"];
const PAGE_SIZE: usize = 24_000;
/// A list gets this many elements at a time, which together need several chunks.
const PUSHED_COUNT: usize = 8;
const PUSHES_PER_LIST: u64 = 4;
/// The first pages of each client have no TTL.
const LASTING_COUNT: usize = 2;
/// In this time, the clients write only a small part of what a log holds.
const FRESH_AGE_MAX: Duration = Duration::from_millis(50);

const CHECK_TIME_MAX: Duration = Duration::from_secs(120);
/// The check writes this many pages, of which the first and the last `CHECKED_COUNT` are read.
const FILLED_COUNT: usize = 360;
const CHECKED_COUNT: usize = 10;
const FILL_PAUSE: Duration = Duration::from_millis(10);

pub(crate) struct Client {
    index: u32,
    pages: Vec<Page>,
    push_count: u64,
    padding: String,
    checked_count: u64,
}

#[derive(Default)]
struct Page {
    version: i64,
    /// A read has found it absent since its last write.
    is_gone: bool,
    /// A write to it has an unknown outcome, and may take effect at any time.
    is_unknown: bool,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = WORKLOAD;
    const THINK_US: u64 = 30_000;

    fn new(world: &World, index: u32) -> Client {
        let padding = padding(world);
        Client { index, pages: Vec::new(), push_count: 0, padding, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        let verbs = ["add", "add", "add", "add", "rewrite", "read", "read", "push", "list"];
        // Half of the steps go to the oldest pages that may still exist, which eviction is about to take.
        let oldest = self.pages.iter().skip(LASTING_COUNT).rposition(|page| page.is_gone);
        let live_count = self.pages.len() - oldest.map_or(0, |gone| gone + LASTING_COUNT);
        let age = match random.coin() {
            true => (live_count as u64).saturating_sub(2 + random.below(8)),
            false => random.below(64),
        };
        (*random.pick(&verbs), age)
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, age): (&str, u64),
    ) -> Option<()> {
        if session.keyspace() != KEYSPACE
            && session.ask(&format!("SELECT {KEYSPACE}"), 1).await?.is_error()
        {
            session.ask(&create(world), 1).await;
            return None;
        }
        let count = self.pages.len();
        let older = count.checked_sub(1 + age as usize).or(count.checked_sub(1).map(|_| 0));
        match (verb, older) {
            ("push", _) => self.push(world, session).await,
            ("list", _) => self.read_list(world, session, age).await,
            ("read", Some(number)) => self.read(world, session, number).await,
            ("rewrite", Some(number)) => self.write(world, session, number).await,
            _ => {
                self.pages.push(Page::default());
                self.write(world, session, count).await
            }
        }
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Client {
    async fn write(
        &mut self,
        world: &World,
        session: &mut PushSession,
        number: usize,
    ) -> Option<()> {
        let key = self.key("page", number as u64);
        let page = &mut self.pages[number];
        let was_unknown = std::mem::replace(&mut page.is_unknown, true);
        let version = page.version + 1;
        let ttl = if number < LASTING_COUNT { "" } else { " EX 3600" };
        let sent_ns = simulated::now_ns();
        let reply = session.ask(&format!("SET {key} {version}:{}{ttl}", self.padding), 1).await?;
        check_accepted(world, &key, reply)?;
        *page = Page { version, is_gone: false, is_unknown: was_unknown };

        // `TTL` does not count as a use of the key.
        let is_gone = session.ask(&format!("TTL {key}"), 1).await? == Reply::Integer(-2);
        let age = Duration::from_nanos(simulated::now_ns() - sent_ns);
        if is_gone && age < FRESH_AGE_MAX {
            fail(world, &key, format!("was evicted within {age:?} of its write"));
        }
        Some(())
    }

    async fn read(
        &mut self,
        world: &World,
        session: &mut PushSession,
        number: usize,
    ) -> Option<()> {
        let key = self.key("page", number as u64);
        let page = &mut self.pages[number];
        let version = match session.ask(&format!("GET {key}"), 1).await?.into_result().ok()? {
            _ if page.is_unknown => return Some(()),
            Reply::Bulk(value) => value.split(|byte| *byte == b':').next().and_then(parse_integer),
            _ => None,
        };
        self.checked_count += 1;
        let is_spared = number < LASTING_COUNT && policy(world).starts_with("volatile-");
        match version {
            None if is_spared => fail(world, &key, "has no TTL, and was evicted".to_owned()),
            None => page.is_gone = true,
            Some(_) if page.is_gone => {
                fail(world, &key, "has returned after its eviction".to_owned())
            }
            Some(version) if version != page.version => {
                fail(world, &key, format!("has version {version} instead of {}", page.version));
            }
            Some(_) => (),
        }
        Some(())
    }

    async fn push(&mut self, world: &World, session: &mut PushSession) -> Option<()> {
        let key = self.key("list", self.push_count / PUSHES_PER_LIST);
        self.push_count += 1;
        let elements = self.padding.as_bytes().chunks(PAGE_SIZE / PUSHED_COUNT);
        let elements = Vec::from_iter(elements.map(String::from_utf8_lossy)).join(" ");
        let lines = format!("RPUSH {key} {elements}\nEXPIRE {key} 3600");
        check_accepted(world, &key, session.ask_as("multi", &lines).await?)
    }

    async fn read_list(
        &mut self,
        world: &World,
        session: &mut PushSession,
        age: u64,
    ) -> Option<()> {
        let key = self.key("list", self.push_count.saturating_sub(age) / PUSHES_PER_LIST);
        let Reply::Array(elements) = session.ask(&format!("LRANGE {key} 0 -1"), 1).await? else {
            return None;
        };
        self.checked_count += 1;
        let whole = Reply::bulk(&self.padding[..PAGE_SIZE / PUSHED_COUNT]);
        if !elements.chunks(PUSHED_COUNT).all(|push| push.len() == PUSHED_COUNT && push[0] == whole)
        {
            fail(world, &key, format!("has {} elements, so a part was evicted", elements.len()));
        }
        Some(())
    }

    fn key(&self, kind: &str, number: u64) -> String {
        format!("{PREFIX}{kind}:{}:{number}", self.index)
    }
}

/// Runs the check after healing. It leaves a node down.
pub(crate) async fn check(simulation: &World) {
    if !simulation.plan.knobs.has_workload(WORKLOAD) {
        return;
    }
    let fail =
        |claim| world().fail_keyspace(WORKLOAD.oracle(), claim, (KEYSPACE, None), Vec::new());
    let work = move || async move { fill(&world()).await.map_err(fail).is_ok() };
    if !probe::run_within(simulation, CHECK_TIME_MAX, work).await {
        fail(format!("{FILLED_COUNT} pages are not written within {CHECK_TIME_MAX:?}"));
    }
}

async fn fill(world: &World) -> Result<(), String> {
    // A retry is rejected if an earlier attempt has created the keyspace.
    Probe::new(world, 0).ask_unless(&create(world), |kind| kind == ErrorKind::Rejected).await;
    let mut probe = Probe::new(world, KEYSPACE);
    let padding = padding(world);
    let mut ask = async |command: String| {
        let reply = probe.ask_unless(&command, ErrorKind::is_out_of_capacity);
        match runtime::timeout(SERVE_TIMEOUT, reply).await {
            Ok(Reply::Error(text)) => Err(format!("`{command:.20}` is refused: {text}")),
            Ok(reply) => Ok(reply),
            Err(_) => {
                Err(format!("`{command:.20}` fails for {SERVE_TIMEOUT:?}: {}", probe.last_error))
            }
        }
    };
    // By then, the logs have the order of these writes again.
    let read_number = FILLED_COUNT / 2;
    for number in 0..FILLED_COUNT {
        if number == FILLED_COUNT / 4 && 2 < world.hosts.len() {
            let other = (world.plan.victim + 1) % world.hosts.len();
            injector::kill(world, other, KillMode::Process, CHECK_TIME_MAX);
        }
        ask(format!("SET filled:{number} {padding} EX 3600")).await?;
        if read_number <= number && number.is_multiple_of(4) {
            ask(format!("STRLEN filled:{read_number}")).await?;
        }
        runtime::sleep(FILL_PAUSE).await;
    }
    let is_read_key_spared = !["fifo", "volatile-ttl"].contains(&policy(world));
    let kept = (FILLED_COUNT - CHECKED_COUNT..FILLED_COUNT)
        .chain(is_read_key_spared.then_some(read_number));
    for number in kept {
        if ask(format!("EXISTS filled:{number}")).await? != Reply::Integer(1) {
            return Err(format!("page {number} of {FILLED_COUNT} was evicted"));
        }
    }
    // Compaction makes a page new again if it copies it just before its eviction.
    let oldest = Vec::from_iter((0..CHECKED_COUNT).map(|number| format!("filled:{number}")));
    if let Reply::Integer(count) = ask(format!("EXISTS {}", oldest.join(" "))).await?
        && CHECKED_COUNT < 2 * count as usize
    {
        return Err(format!("{count} of the {CHECKED_COUNT} oldest pages are still there"));
    }
    Ok(())
}

fn create(world: &World) -> String {
    let mut random = Random::new(world.plan.seed, "evicting keyspace");
    let mode = if world.plan.knobs.has_workload(NamedWorkload::Raft) { "raft" } else { "paxos" };
    let layout = random.pick(&["SHARDS 1", "SHARDS 1", "SHARDS 3", "SHARDS 8"]);
    let budget = random.pick(&[64 << 10, 1 << 20]);
    format!(
        "EVENKEEL KEYSPACE CREATE pages NUMBER {KEYSPACE} REPLICATION {mode} REPLICAS {} {layout} \
         MEMORY-MAX {budget} WHEN-FULL evict EVICTION {}",
        world.plan.server_count().min(5),
        policy(world)
    )
}

fn policy(world: &World) -> &'static str {
    POLICIES[Random::new(world.plan.seed, "evicting policy").below(POLICIES.len() as u64) as usize]
}

/// Returns a text that does not compress.
fn padding(world: &World) -> String {
    let mut random = Random::new(world.plan.seed, "page");
    (0..PAGE_SIZE).map(|_| char::from(b'a' + random.below(26) as u8)).collect()
}

/// Returns `None` for an error. Lack of room is a violation, unless a fault has taken the disk's space.
fn check_accepted(world: &World, key: &str, reply: Reply) -> Option<()> {
    if reply.error_kind().is_some_and(ErrorKind::is_out_of_capacity) && !fills_a_disk(world) {
        fail(world, key, format!("is refused: {reply:?}"));
    }
    reply.into_result().ok().map(drop)
}

fn fail(world: &World, key: &str, claim: String) {
    let subject = (KEYSPACE, Some(key.as_bytes()));
    world.fail_keyspace(WORKLOAD.oracle(), format!("{key} {claim}"), subject, Vec::new());
}
