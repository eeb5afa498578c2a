//! The `queues` workload: jobs of any size pass through lists, a sorted set and a stream, with
//! blocking pops. Other lists and strings are replaced as a whole, by writes that span several
//! log entries.
//!
//! **Invariant.** Each job is delivered once (see `checkers::deliveries`), and none to a client that has
//! left. A replaced list is never partial. No chunks of a deleted collection outlast the faults.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::named::{NamedClient, PREFIX};
use super::push_session::PushSession;
use super::requests;
use crate::checkers::history::Outcome;
use crate::environment::operator;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::{SERVE_TIMEOUT, is_done_within};
use crate::simulation::{World, world};

mod large_string;
mod sorted_set;
mod stream;
pub(crate) mod waiters;

const PRODUCER_VERBS: &str = "push push push push push push schedule schedule append text rank rank replace change audit audit";
const CONSUMER_VERBS: &str = "pop pop pop pop pop pop take take take move move move audit leave deliver deliver claim inspect";
const JOB_SIZES: [usize; 5] = [20, 300, 1_100, 2_500, 1_500];
/// The number of elements of a list that is replaced.
const LIST_LEN: usize = 24;

pub(crate) struct Client {
    index: u32,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Queues;
    const THINK_US: u64 = 100_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::from_iter((self.index == 0).then(|| "READONLY".to_owned()))
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        let verbs = if self.index < 2 { PRODUCER_VERBS } else { CONSUMER_VERBS };
        (*random.pick(&Vec::from_iter(verbs.split(' '))), random.below(1_000))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        let [first, second, scheduled] = queues();
        let lists = ["{list}a", "{list}b", "other"].map(|name| format!("{PREFIX}{name}"));
        let [list, other] =
            [operand, operand + 1 + operand / 3 % 2].map(|it| &lists[it as usize % 3]);
        match verb {
            "push" => push(world, session, &format!("RPUSH {first}")).await?,
            "schedule" => push(world, session, &format!("ZADD {scheduled} {operand}")).await?,
            "pop" => pop(world, session, &format!("BLPOP {second} {first} 0.2")).await?,
            "take" => pop(world, session, &format!("BZPOPMIN {scheduled} 0.1")).await?,
            "append" => stream::append(world, session).await?,
            "deliver" | "claim" => {
                stream::work(world, session, self.index, verb == "claim").await?
            }
            "text" => large_string::act(world, session, operand).await?,
            "rank" => sorted_set::act(world, session, operand).await?,
            "inspect" => stream::inspect(world, session).await?,
            "move" => {
                drop(ask(world, session, &format!("BLMOVE {first} {second} LEFT RIGHT 0.1")).await?)
            }
            "leave" if operand < 200 => {
                leave(world, session, operand as usize % world.hosts.len()).await?
            }
            "replace" => {
                let half =
                    format!(" {operand:0>size$}", size = if operand < 200 { 3_000 } else { 200 })
                        .repeat(LIST_LEN / 2);
                ask(
                    world,
                    session,
                    &format!("MULTI\nDEL {list}\nRPUSH {list}{half}\nLPUSH {list}{half}\nEXEC"),
                )
                .await?;
            }
            "change" => {
                let changes = [
                    format!("RENAME {list} {other}"),
                    format!("COPY {list} {other} REPLACE"),
                    format!("PEXPIRE {list} 200"),
                    format!("RPOPLPUSH {list} {list}"),
                ];
                session.ask(&changes[operand as usize / 6 % 4], 1).await?;
            }
            _ => {
                let numbers =
                    numbers_in(&ask(world, session, &format!("LRANGE {list} 0 -1")).await??);
                if numbers.first().is_some_and(|first| numbers != [*first; LIST_LEN]) {
                    Client::fail(world, format!("{list} is partial: {numbers:?}"));
                }
            }
        }
        self.checked_count += 1;
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

async fn push(world: &World, session: &mut PushSession, command: &str) -> Option<()> {
    let job = world.deliveries.borrow_mut().begin_push();
    let size = JOB_SIZES[job as usize % JOB_SIZES.len()];
    let reply = ask(world, session, &format!("{command} {job:0>size$}")).await?;
    world.deliveries.borrow_mut().end_push(job, reply.is_some());
    Some(())
}

async fn pop(world: &World, session: &mut PushSession, command: &str) -> Option<()> {
    world.deliveries.borrow_mut().begin_pop();
    let job = ask(world, session, command).await?.and_then(|reply| numbers_in(&reply).pop());
    let result = world.deliveries.borrow_mut().end_pop(job);
    result.map_err(|claim| Client::fail(world, claim)).ok()
}

/// Blocks on a new key and disconnects. What is pushed once the node has seen that must stay.
async fn leave(world: &World, session: &mut PushSession, node: usize) -> Option<()> {
    let key = format!("{PREFIX}left{}", simulated::now_ns());
    let last_reply = PushSession::connect(world, node, &[])
        .await?
        .send_and_close(&format!("BLPOP {key} 0"))
        .await;
    if last_reply == Some(Reply::Null) || world.plan.faults.is_empty() {
        ask(world, session, &format!("RPUSH {key} 1")).await??;
        runtime::sleep(Duration::from_millis(100)).await;
        if ask(world, session, &format!("DEL {key}")).await?? != Reply::Integer(1) {
            Client::fail(world, format!("a client popped from {key} after it had left"));
        }
    }
    Some(())
}

/// Returns `None` if the outcome is unknown, and `Some(None)` if the command was refused.
async fn ask(world: &World, session: &mut PushSession, lines: &str) -> Option<Option<Reply>> {
    let text = match session.ask(lines, lines.lines().count()).await? {
        Reply::Error(text) if text.starts_with("NOGROUP") => return Some(None),
        Reply::Error(text) => text,
        reply => return Some(Some(reply)),
    };
    match (requests::failure(&text), ErrorKind::of(&text)) {
        (Ok(Outcome::Refused(_)), _) | (_, ErrorKind::OutOfMemory) => return Some(None),
        // A long reply is sure to be kept for a retry only if it hands out elements.
        (_, ErrorKind::ReplyLost)
            if !["POP", "MOVE", "XREADGROUP", "CLAIM"].iter().any(|it| lines.contains(it)) => {}
        (Err(_), _) | (_, ErrorKind::ReplyLost) => {
            Client::fail(world, format!("`{lines:.60}` returned `{text}`"))
        }
        (Ok(_), _) => (),
    }
    None
}

/// Checks the jobs that remain in the healed cluster, and that its sweepers finish.
pub(crate) async fn check(world: &Rc<World>) {
    let reader = (!world.deliveries.borrow().is_empty()).then(|| {
        let number = operator::next_number(world);
        simulated::create_node(
            &format!("reader-{number}"),
            operator::address(number),
            check_remaining,
        )
    });
    let has_orphans = || {
        world
            .hosts
            .iter()
            .filter_map(|it| it.node.borrow().upgrade())
            .any(|it| it.has_chunks_to_sweep())
    };
    let is_busy = || reader.is_some_and(simulated::is_running) || has_orphans();
    let finishing = async {
        while is_busy() {
            simulated::sleep_true(Duration::from_millis(50)).await;
        }
    };
    if is_busy() && !is_done_within(SERVE_TIMEOUT, finishing).await {
        let what = if has_orphans() {
            "the chunks of a deleted collection remain"
        } else {
            "the queues are unreadable"
        };
        Client::fail(world, format!("{what} after {SERVE_TIMEOUT:?}"));
    }
}

async fn check_remaining() {
    let world = &*world();
    let [first, second, scheduled] = queues();
    let lines = format!(
        "MULTI\nLRANGE {first} 0 -1\nLRANGE {second} 0 -1\nZRANGE {scheduled} 0 -1\nXRANGE {} - +\nEXEC",
        stream::key()
    );
    for node in (0..world.hosts.len()).cycle() {
        let before = world.deliveries.borrow().clone();
        if let Some(mut session) = PushSession::connect(world, node, &[]).await
            && let Some(Some(reply)) =
                ask(world, session.with_timeout(SERVE_TIMEOUT / 4), &lines).await
        {
            let result = world.deliveries.borrow().check(&before, &numbers_in(&reply));
            return result.unwrap_or_else(|claim| Client::fail(world, claim));
        }
        runtime::sleep(Duration::from_millis(100)).await;
    }
}

fn queues() -> [String; 3] {
    ["first", "second", "scheduled"].map(|name| format!("{PREFIX}queue:{name}"))
}

fn numbers_in(reply: &Reply) -> Vec<u64> {
    match reply {
        Reply::Array(items) => items.iter().flat_map(numbers_in).collect(),
        Reply::Map(streams) => streams.iter().flat_map(|(_, it)| numbers_in(it)).collect(),
        Reply::Bulk(text) => {
            Vec::from_iter(str::from_utf8(text).ok().and_then(|it| it.parse().ok()))
        }
        _ => Vec::new(),
    }
}
