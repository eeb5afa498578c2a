//! The `scripts` workload: scripts move random amounts between the undeclared accounts of a bank, and
//! count their runs in a key of their client.
//!
//! **Invariant.** A bank's total is 0. A script takes effect at most once, and not at all if it was
//! stopped or refused.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::named::{NamedClient, PREFIX};
use super::push_session::PushSession;
use super::requests;
use crate::checkers::history::Outcome;
use crate::random::Random;
use crate::reports::text::describe;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

const BANK_COUNT: usize = 3;

/// The reply has a table's name and order, so that the determinism audit covers them.
const TRANSFER: &str = "local bank, amount, total = ARGV[1], math.random(100), 0 \
    redis.call('decrby', bank .. math.random(4), amount) \
    if ARGV[3] == 'stop' then pcall(string.rep, 'x', 1e9) end \
    redis.call('incrby', bank .. math.random(4), amount) \
    for i = 1, 4 do total = total + (redis.call('get', bank .. i) or 0) end \
    return {total, redis.call('incr', ARGV[2]), cjson.encode({a = amount, b = tostring({})})}";

pub(crate) struct Client {
    index: u32,
    /// For each bank, the latest count, and the number of scripts that may have taken effect.
    counts: [(i64, i64); BANK_COUNT],
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Scripts;
    const THINK_US: u64 = 60_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, counts: Default::default() }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (
            *random.pick(&["declared", "declared", "undeclared", "stop"]),
            random.below(BANK_COUNT as u64),
        )
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, bank): (&str, u64),
    ) -> Option<()> {
        let (latest, possible) = self.counts.get_mut(bank as usize)?;
        let bank = format!("{PREFIX}{{bank{bank}}}");
        let counter = format!("{bank}runs{}", self.index);
        let keys = if verb == "undeclared" { "0".to_owned() } else { format!("1 {counter}") };
        *possible += 1;
        match session.ask(&format!("EVAL \"{TRANSFER}\" {keys} {bank} {counter} {verb}"), 1).await?
        {
            Reply::Error(text) => {
                let kind = ErrorKind::of(&text);
                let is_stopped = verb == "stop" && kind == ErrorKind::FailedPrecondition;
                match requests::failure(&text) {
                    Ok(Outcome::Unknown(_)) => (),
                    Err(claim) if !is_stopped && !kind.is_out_of_capacity() => {
                        Self::fail(world, claim)
                    }
                    _ => *possible -= 1,
                }
                return is_stopped.then_some(());
            }
            Reply::Array(parts)
                if let [Reply::Integer(0), Reply::Integer(count), _] = parts[..]
                    && (*latest + 1..=*possible).contains(&count) =>
            {
                *latest = count;
            }
            other => {
                let expected = format!("the total 0 and {} to {possible} runs", *latest + 1);
                Self::fail(
                    world,
                    format!("a script on {bank} returned {}, not {expected}", describe(&other)),
                );
            }
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.counts.iter().map(|(latest, _)| *latest as u64).sum()
    }
}
