//! The `cached-collections` workload: each client changes, copies and renames two sorted sets with chunk
//! tables, in a primary-replica keyspace that evicts them or in one that has space.
//!
//! **Invariant.** A set is absent, or has exactly the members that its only writer expects.

use std::collections::BTreeMap;

use evenkeel_wire::reply::Reply;

use super::named::keyspaces::{self, AMPLE, CROWDED};
use super::named::{NamedClient, PREFIX};
use super::push_session::{PushSession, number_of};
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

const MEMBER_COUNT: u64 = 48;
/// A long common prefix makes long separators, and so a deep tree.
const MEMBER_SIZE: usize = 200;
const VERBS: [&str; 12] = [
    "add", "add", "add", "add", "fill", "trim", "rename", "copy", "expire", "read", "read", "read",
];

/// The score of each member.
type Set = BTreeMap<u64, u64>;

pub(crate) struct Client {
    index: u32,
    /// A write with an unknown outcome may still arrive, so the keys are replaced after one more read.
    generation: u64,
    /// The two sets, and then what such a write may have made of them.
    states: Vec<[Set; 2]>,
    read_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::CachedCollections;
    const THINK_US: u64 = 60_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, generation: 0, states: vec![Default::default()], read_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (*random.pick(&VERBS), random.below(1_000_000))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, self.keyspace()).await?;
        let at = operand as usize % 2;
        if self.states.len() != 1 {
            self.read(world, session, 0).await?;
            self.read(world, session, 1).await?;
            let delete = format!("DEL {} {}", self.key(0), self.key(1));
            (self.generation, self.states) = (self.generation + 1, vec![Default::default()]);
            return session.ask(&delete, 1).await.map(drop);
        } else if verb == "read" {
            return self.read(world, session, at).await;
        }
        let [mut kept, mut evicted] = [0, 0].map(|first| self.states[first].clone());
        evicted[at].clear();
        let [lines, _] =
            [&mut kept, &mut evicted].map(|sets| self.change(sets, verb, at, operand / 2));
        self.states.extend([evicted, kept]);
        let lines = format!("MULTI\nEXISTS {}\n{lines}\nEXEC", self.key(at));
        let Reply::Array(replies) = session.ask(&lines, lines.lines().count()).await? else {
            return None;
        };
        if let Some(error) = replies.iter().find(|reply| reply.is_error()) {
            self.fail_key(world, at, &format!("answers `{verb}` with {error:?}"));
        }
        self.states =
            vec![self.states.swap_remove(1 + usize::from(replies[0] != Reply::Integer(0)))];
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.read_count
    }
}

impl Client {
    /// Changes the expected sets, and returns the commands that do the same.
    fn change(&self, sets: &mut [Set; 2], verb: &str, at: usize, score: u64) -> String {
        let (key, other) = (self.key(at), self.key(at ^ 1));
        let step = if verb == "fill" || self.states[0][at].is_empty() { 1 } else { MEMBER_COUNT };
        let mut lines = format!("ZADD {key}");
        for member in (score % step..MEMBER_COUNT).step_by(step as usize) {
            sets[at].insert(member, score);
            lines += &format!(" {score} {member:0>MEMBER_SIZE$}");
        }
        match verb {
            "trim" => {
                sets[at].retain(|_, own| score < *own);
                format!("{lines}\nZREMRANGEBYSCORE {key} 0 {score}")
            }
            "rename" => {
                sets[at ^ 1] = std::mem::take(&mut sets[at]);
                format!("{lines}\nRENAME {key} {other}")
            }
            "copy" => {
                sets[at ^ 1] = sets[at].clone();
                format!("{lines}\nCOPY {key} {other} REPLACE")
            }
            "expire" if self.keyspace() == CROWDED => {
                format!("{lines}\nPEXPIRE {key} {}", 50 + score % 2000)
            }
            _ => lines,
        }
    }

    async fn read(&mut self, world: &World, session: &mut PushSession, at: usize) -> Option<()> {
        let key = self.key(at);
        let lines = format!("MULTI\nZRANGE {key} 0 -1 WITHSCORES\nZSCAN {key} 1 COUNT 999\nEXEC");
        let Reply::Array(replies) = session.ask(&lines, 4).await? else { return None };
        for (cursor_count, reply) in replies.iter().enumerate() {
            let numbers = numbers_in(reply);
            let pairs = numbers.get(cursor_count..).unwrap_or_default().as_chunks().0;
            let set = Set::from_iter(pairs.iter().map(|[member, score]| (*member, *score)));
            if reply.is_error() {
                self.fail_key(world, at, &format!("is read as {reply:?}"));
            } else if !set.is_empty() && self.states.iter().all(|sets| sets[at] != set) {
                self.fail_key(
                    world,
                    at,
                    &format!("has {set:?} instead of {:?}", self.states[0][at]),
                );
            }
            self.read_count += u64::from(!set.is_empty());
        }
        Some(())
    }

    fn keyspace(&self) -> u8 {
        if self.index < 2 { AMPLE } else { CROWDED }
    }

    fn key(&self, at: usize) -> String {
        format!("{PREFIX}{{sets{}}}{}:{at}", self.index, self.generation)
    }

    fn fail_key(&self, world: &World, at: usize, claim: &str) {
        let key = self.key(at);
        let subject = (self.keyspace(), Some(key.as_bytes()));
        world.fail_keyspace(Self::WORKLOAD.oracle(), format!("{key} {claim}"), subject, Vec::new());
    }
}

fn numbers_in(reply: &Reply) -> Vec<u64> {
    match reply {
        Reply::Array(parts) => parts.iter().flat_map(numbers_in).collect(),
        Reply::Double(score) => vec![*score as u64],
        other => number_of(other).into_iter().collect(),
    }
}
