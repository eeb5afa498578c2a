//! The `guarantees` workload: three promises of the manual that need no model and no tolerance, under any fault.
//!
//! **Invariant.** A key that was seen as expired does not return. No value older than one that `WAIT` has confirmed
//! is read. The writes of a connection that closes without their replies take effect in order, and at most once.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::named::{NamedClient, PREFIX};
use super::push_session::{PushSession, number_of};
use crate::environment::hosts::fills_a_disk;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

/// The step of each client.
const ROLES: [&str; 6] = ["expire", "poll", "wait", "wait", "abandon", "abandon"];
/// A primary-replica keyspace with `acks async`.
const ASYNC: u8 = 216;
const TTL: Duration = Duration::from_millis(30);
const POLL_COUNT: u64 = 10;
/// The number of writes in an abandoned pipeline.
const WRITE_COUNT: u64 = 4;

pub(crate) struct Client {
    index: u32,
    /// Each write has the next number.
    last_number: u64,
    /// The last number that `poll` has read or `WAIT` has confirmed.
    known: u64,
    /// `poll` has found the key absent since.
    has_expired: bool,
    /// A write has an unknown outcome, and may take effect at any time. The next one goes to another key.
    generation: u64,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Guarantees;
    const THINK_US: u64 = 60_000;

    fn new(_: &World, index: u32) -> Client {
        Client {
            index,
            last_number: 0,
            known: 0,
            has_expired: false,
            generation: 0,
            checked_count: 0,
        }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (ROLES[self.index as usize], random.below(1 << 20))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        match verb {
            "expire" => self.expire(session).await,
            "poll" => self.poll(world, session, operand).await,
            "wait" => self.wait(world, session, operand).await,
            _ => self.abandon(world, session, operand).await,
        }
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

/// A leader whose log is full cannot record an expiry.
pub(super) fn has_room(world: &World) -> bool {
    !fills_a_disk(world) && world.plan.knobs.log_size_max == 0
}

impl Client {
    async fn expire(&mut self, session: &mut PushSession) -> Option<()> {
        self.last_number += 1;
        let set = format!("SET {PREFIX}expiring {} PX {}", self.last_number, TTL.as_millis());
        session.ask(&set, 1).await?;
        runtime::sleep(TTL).await;
        Some(())
    }

    /// Reads that key alone, in a script, and in a transaction with other shards.
    async fn poll(&mut self, world: &World, session: &mut PushSession, operand: u64) -> Option<()> {
        let get = format!("GET {PREFIX}expiring");
        for turn in 0..POLL_COUNT {
            let reply = match (operand >> (2 * turn)) % 4 {
                0 => session.ask_as("script", &get).await?,
                1 => {
                    session
                        .ask_as(
                            "multi",
                            &format!("GET {PREFIX}other:1\nGET {PREFIX}other:2\n{get}"),
                        )
                        .await?
                }
                _ => session.ask(&get, 1).await?,
            };
            let number = number_of(&reply)?;

            if self.has_expired && number != 0 && number == self.known && has_room(world) {
                Client::fail(
                    world,
                    format!("the key with the value {number} returns after its expiry"),
                );
            }
            self.has_expired = number == 0;
            self.known = if number == 0 { self.known } else { number };
            self.checked_count += 1;
        }
        Some(())
    }

    /// Writes a key, and asks a while later whether a replica has that write.
    async fn wait(&mut self, world: &World, session: &mut PushSession, operand: u64) -> Option<()> {
        if session.keyspace() != ASYNC
            && session.ask(&format!("SELECT {ASYNC}"), 1).await?.is_error()
        {
            let create = format!(
                "CREATE async NUMBER {ASYNC} REPLICATION primary-replica ACKS async SHARDS 4"
            );
            session.ask(&format!("EVENKEEL KEYSPACE {create}"), 1).await;
            return None;
        }

        let key = format!("{PREFIX}confirmed:{}:{}", self.index, self.generation);
        self.last_number += 1;
        if session.ask(&format!("SET {key} {}", self.last_number), 1).await != Some(Reply::OK) {
            (self.generation, self.known) = (self.generation + 1, 0);
            return None;
        }

        // A failover may fall between the two.
        runtime::sleep(Duration::from_millis([0, 0, 5, 300][operand as usize % 4])).await;
        if let Reply::Integer(1..) = session.ask("WAIT 1 50", 1).await? {
            self.known = self.last_number;
        }

        // After a fault, all copies may be lost.
        let number = number_of(&session.ask(&format!("GET {key}"), 1).await?)?;
        if number < self.known && (number != 0 || world.fault_count() == 0) {
            Client::fail(
                world,
                format!("{key} is {number}, although `WAIT` has confirmed {}", self.known),
            );
        }
        self.checked_count += 1;
        Some(())
    }

    /// Appends rising numbers to a key in different forms, and closes the connection before it has all replies.
    async fn abandon(
        &mut self,
        world: &World,
        session: &mut PushSession,
        operand: u64,
    ) -> Option<()> {
        // The writes of an earlier pipeline may take effect at any time, so each has its own key.
        let index = self.index;
        let key_of = |generation: u64| format!("{PREFIX}appended:{index}:{generation}");
        self.generation += 1;
        let key = key_of(self.generation);

        let write = |number: u64| match (operand >> (2 * number)) % 4 {
            0 => format!("APPEND {key} {number}"),
            1 => format!("EVAL \"return redis.call('APPEND', KEYS[1], {number})\" 1 {key}"),
            2 => format!("MULTI\nAPPEND {key} {number}\nPUBLISH {PREFIX}unheard 1\nEXEC"),
            _ => format!("MULTI\nAPPEND {key} {number}\nDEL {PREFIX}other:1 {PREFIX}other:2\nEXEC"),
        };
        let lines = Vec::from_iter((0..WRITE_COUNT).map(write)).join("\n");
        let patience = world.plan.knobs.round_trip().mul_f64((operand >> 8) as f64 / 1024.0);
        let mut writer = PushSession::connect(world, session.node(), &[]).await?;
        writer.with_timeout(patience).ask_each(&lines).await;
        drop(writer);

        for age in [1, 4, 16].into_iter().filter(|age| *age < self.generation) {
            let key = key_of(self.generation - age);
            let Reply::Bulk(numbers) = session.ask(&format!("GET {key}"), 1).await? else {
                continue;
            };
            // Only a fault or a stall can make one of the writes fail.
            let may_skip = !world.plan.faults.is_empty()
                || world.plan.knobs.has_workload(NamedWorkload::Stalls);
            let is_prefix = numbers.iter().copied().eq((b'0'..).take(numbers.len()));
            if !(is_prefix || may_skip && numbers.is_sorted_by(|earlier, later| earlier < later)) {
                Client::fail(
                    world,
                    format!("the writes to {key} took effect as {}", numbers.escape_ascii()),
                );
            }
            self.checked_count += 1;
        }
        Some(())
    }
}
