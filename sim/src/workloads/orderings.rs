//! The `orderings` workload: four races between a write and a read of several keys, which random commands
//! meet only rarely.
//!
//! **Invariant.** No read returns a state older than one that its connection has seen. A blocked client pops
//! from the first of its keys that has an element. A field that was seen as expired does not return.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::guarantees::has_room;
use super::named::keyspaces::{CACHE, select};
use super::named::{NamedClient, PREFIX};
use super::push_session::{PushSession, number_of};
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

/// The step of each client.
const ROLES: [&str; 11] =
    ["raise", "raise", "unite", "unite", "insert", "list", "list", "push", "pop", "renew", "poll"];
/// The number of pairs of reads in a pipeline.
const PAIR_COUNT: usize = 4;
const POLL_COUNT: usize = 8;
const FIELD_TTL: Duration = Duration::from_millis(40);

pub(crate) struct Client {
    role: &'static str,
    /// Makes the names of rows and the pushed elements unique.
    step_count: u64,
    checked_count: u64,
    /// The last value that `poll` has read, and whether the field has been absent since.
    polled: (Option<u64>, bool),
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Orderings;
    const THINK_US: u64 = 10_000;

    fn new(_: &World, index: u32) -> Client {
        Client {
            role: ROLES[index as usize],
            step_count: 0,
            checked_count: 0,
            polled: (None, false),
        }
    }

    /// Only on such a connection do reads across shards overlap with others.
    fn greeting(&self) -> Vec<String> {
        Vec::from_iter((self.role == "unite").then(|| "CLIENT UNORDERED ON".to_owned()))
    }

    fn draw(&self, world: &World, random: &mut Random) -> (&'static str, u64) {
        (self.role, random.below(2 * world.plan.knobs.round_trip().as_micros() as u64))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, pause_us): (&str, u64),
    ) -> Option<()> {
        self.step_count += 1;
        match verb {
            "raise" => session.ask(&format!("ZINCRBY {PREFIX}score 1 m"), 1).await.map(drop),
            "unite" => self.unite(world, session).await,
            "insert" => self.insert(world, session).await,
            "list" => self.list(world, session).await,
            "push" => self.push(session, pause_us).await,
            "renew" => self.renew(session, pause_us).await,
            "poll" => self.poll(world, session).await,
            _ => self.pop(world, session).await,
        }
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Client {
    /// Reads a rising score alone and across shards, in turns.
    async fn unite(&mut self, world: &World, session: &mut PushSession) -> Option<()> {
        let alone = format!("ZSCORE {PREFIX}score m");
        let across = format!("ZUNION 3 {PREFIX}score {PREFIX}none:1 {PREFIX}none:2 WITHSCORES");
        let lines = vec![format!("{alone}\n{across}"); PAIR_COUNT];
        let replies = session.ask_each(&lines.join("\n")).await?;

        let scores = Vec::from_iter(replies.iter().filter_map(score_in));
        if !scores.is_sorted() {
            Client::fail(world, format!("one pipeline reads a rising score as {scores:?}"));
        }
        self.checked_count += scores.len() as u64;
        Some(())
    }

    /// Adds a row and stores its number, in one transaction.
    async fn insert(&self, world: &World, session: &mut PushSession) -> Option<()> {
        select(world, session, CACHE).await?;
        let number = self.step_count;
        // The shard with the largest write commits first.
        let writes = format!("SET {PREFIX}newest {number:0>100}\nSET {PREFIX}row:{number}:value 1");
        session.ask_as("multi", &writes).await.map(drop)
    }

    async fn list(&mut self, world: &World, session: &mut PushSession) -> Option<()> {
        select(world, session, CACHE).await?;
        let newest = session.ask(&format!("GET {PREFIX}newest"), 1).await?;
        let number = number_of(&newest).filter(|number| *number != 0)?;
        let listed =
            session.ask(&format!("SCAN 0 MATCH {PREFIX}row:{number}:* COUNT 100000"), 1).await?;

        // After a fault, a cache may have lost the row.
        let nothing = Reply::Array(vec![Reply::bulk("0"), Reply::Array(Vec::new())]);
        if listed == nothing && world.fault_count() == 0 {
            Client::fail(world, format!("`SCAN` misses row {number}, whose transaction was seen"));
        }
        self.checked_count += 1;
        Some(())
    }

    /// Pushes to the second list, and copies it to the first unless it has been popped by then.
    async fn push(&self, session: &mut PushSession, pause_us: u64) -> Option<()> {
        let number = self.step_count;
        session.ask(&format!("RPUSH {PREFIX}{{jobs}}:second {number}"), 1).await?;
        runtime::sleep(Duration::from_micros(pause_us)).await;
        let copy = format!("COPY {PREFIX}{{jobs}}:second {PREFIX}{{jobs}}:first");
        session.ask(&copy, 1).await?;

        // The other client is blocked again after this time.
        runtime::sleep(Duration::from_millis(100)).await;
        Some(())
    }

    /// Removes the TTL of a field just before it ends, in a transaction across shards.
    async fn renew(&self, session: &mut PushSession, pause_us: u64) -> Option<()> {
        let number = self.step_count;
        let ttl_ms = FIELD_TTL.as_millis();
        session.ask(&format!("HSETEX {PREFIX}fields PX {ttl_ms} FIELDS 1 f {number}"), 1).await?;
        runtime::sleep(FIELD_TTL.saturating_sub(Duration::from_micros(4 * pause_us))).await;

        let renewal = format!("HPERSIST {PREFIX}fields FIELDS 1 f");
        let writes = format!("{renewal}\nSET {PREFIX}renewed:1 1\nSET {PREFIX}renewed:2 1");
        session.ask_as("multi", &writes).await?;
        runtime::sleep(FIELD_TTL / 4).await;
        Some(())
    }

    /// Reads that field for a few round trips.
    async fn poll(&mut self, world: &World, session: &mut PushSession) -> Option<()> {
        for _ in 0..POLL_COUNT {
            let reply = session.ask(&format!("HGET {PREFIX}fields f"), 1).await?;
            if reply == Reply::Null {
                self.polled.1 = true;
                continue;
            }

            let number = number_of(&reply)?;
            if self.polled == (Some(number), true) && has_room(world) {
                Client::fail(
                    world,
                    format!("the field with the value {number} returns after its expiry"),
                );
            }
            self.polled = (Some(number), false);
            self.checked_count += 1;
        }
        Some(())
    }

    async fn pop(&mut self, world: &World, session: &mut PushSession) -> Option<()> {
        let first = format!("{PREFIX}{{jobs}}:first");
        let second = format!("{PREFIX}{{jobs}}:second");
        let reply = session.ask(&format!("BLPOP {first} {second} 0.3"), 1).await?;
        let Reply::Array(popped) = reply else { return Some(()) };
        if popped.first() != Some(&Reply::Bulk(second.into())) {
            return Some(());
        }

        // The first list can have this element only from a copy before the pop. After a fault, it may have
        // been granted to a former connection.
        let number = number_of(popped.last()?)?;
        let position = session.ask(&format!("LPOS {first} {number}"), 1).await?;
        if matches!(position, Reply::Integer(_)) && world.fault_count() == 0 {
            Client::fail(world, format!("`BLPOP` passes over {first}, which has element {number}"));
        }
        self.checked_count += 1;
        Some(())
    }
}

/// Returns the score in a reply to `ZSCORE`, or the last one in a reply to `ZUNION`.
fn score_in(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Array(elements) => score_in(elements.last()?),
        Reply::Double(score) => Some(*score as u64),
        _ => None,
    }
}
