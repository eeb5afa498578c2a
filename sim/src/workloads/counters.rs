//! The counter workload: some clients increment counters, and one reader per node reads each of
//! them several times in one pipeline.
//!
//! **Invariant.** No reply shows an older value of a counter than an earlier reply, across retries
//! and leader changes. As many readers as `Knobs::replica_readers` use replica reads.
//!
//! There is no such ordering between two counters with different leaders, because both are read
//! concurrently. Reads and writes of different counters are ordered; see `checkers::connection_order`.

use std::time::Duration;

use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::Session;
use super::operation::{Role, WorkloadOp};
use super::requests;
use crate::checkers::connection_order::Increment;
use crate::checkers::counters::verify;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, host_name};

/// The prefix of all keys of this workload.
pub(crate) const PREFIX: &str = "tally:";
/// Number of counters. It is small, so that most pipelines read each more than once.
const COUNT: usize = 3;
/// Number of writers. With several, some writes wait alongside the reads for a shard's new leader.
const WRITER_COUNT: usize = 6;
/// Number of further writers, which read the other counters before and after each increment.
const READING_WRITER_COUNT: usize = 2;
/// Maximum pause between two requests.
const THINK_US: u64 = 10_000;
/// Maximum number of reads in a pipeline.
const READ_COUNT_MAX: u64 = 12;

/// Number of increments attempted on a counter. Each takes effect at most once.
pub(crate) type AttemptCount = usize;

pub(crate) fn start_all(world: &World) {
    if !world.plan.knobs.tallies {
        return;
    }
    world.increments.borrow_mut().resize(COUNT, 0);
    auxiliary::start::<CounterWriter>(WRITER_COUNT + READING_WRITER_COUNT);
    auxiliary::start::<Reader>(world.hosts.len());
}

struct CounterWriter {
    reads: bool,
}

impl AuxiliaryClient for CounterWriter {
    const ROLE: Role = Role::CounterWriter;
    type Session = Session;

    fn new(_: &World, number: usize) -> CounterWriter {
        CounterWriter { reads: WRITER_COUNT <= number }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        None
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        WorkloadOp::Count { key: random.below(COUNT as u64) as usize }
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Count { key } = *op else { unreachable!("the operation matches the role") };
        let index = key % COUNT;
        world.increments.borrow_mut()[index] += 1;
        let others: Vec<usize> = (0..COUNT).filter(|it| self.reads && *it != index).collect();
        let reads = || others.iter().map(|other| read(&[*other]).0);
        let commands = reads().chain([vec![b"INCR".to_vec(), name(index)]]).chain(reads());
        let replies = session.exchange(&commands.collect::<Vec<_>>()).await.ok()?;
        // After an error, reconnect: another node may be the leader or be reachable.
        let (before, [Reply::Integer(value), after @ ..]) = replies.split_at(others.len()) else {
            return None;
        };
        if self.reads && !world.plan.knobs.has_workload(NamedWorkload::KeyOrder) {
            let [before, after] = [before, after].map(|replies| {
                others
                    .iter()
                    .zip(replies)
                    .filter_map(|(at, it)| Some((*at, value_of(it)?)))
                    .collect()
            });
            let increment = Increment { counter: index, value: *value as usize, before, after };
            if let Err(claim) = world.connection_order.borrow_mut().check(increment) {
                world.fail("tallies", claim, Vec::new());
            }
        }
        Some(session)
    }
}

struct Reader {
    node: NodeIndex,
    /// The last value read of each counter.
    latest: [usize; COUNT],
    answer_count: usize,
}

impl AuxiliaryClient for Reader {
    const ROLE: Role = Role::CounterReader;
    /// The session, and whether it is new.
    type Session = (Session, bool);

    fn new(_: &World, node: usize) -> Reader {
        Reader { node, latest: [0; COUNT], answer_count: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Self::Session> {
        let (session, knobs) = (auxiliary::connect(world, node).await?, &world.plan.knobs);
        match node < knobs.replica_readers {
            true => Some((session.reading_replicas(knobs.replica_staleness).await?, true)),
            false => Some((session, true)),
        }
    }

    fn draw(&mut self, world: &World, random: &mut Random) -> WorkloadOp {
        let count = random.between(2, READ_COUNT_MAX);
        // Some commands read all counters at once, whichever nodes lead them.
        let read = |_| match random.below(4) {
            0 if !world.plan.knobs.redirect => (0..COUNT).collect(),
            _ => vec![random.below(COUNT as u64) as usize],
        };
        let keys = (0..count).map(read).collect();
        // With a pause, a command can be sent while an earlier one is still waiting.
        let pause_ms = *random.pick(&[0, 1, 3, 40]);
        match random.below(4) {
            0 => WorkloadOp::TransactTally { key: random.below(COUNT as u64) as usize },
            _ => WorkloadOp::ReadTallies { keys, pause_ms },
        }
    }

    async fn act(
        &mut self,
        world: &World,
        (mut session, is_new): Self::Session,
        op: &WorkloadOp,
    ) -> Option<Self::Session> {
        let knobs = &world.plan.knobs;
        if is_new && self.node < knobs.replica_readers && !knobs.replica_staleness.is_zero() {
            // A new stale-read session may return older values than the previous one.
            self.latest = [0; COUNT];
        }
        let (queries, pause_ms) = match op {
            WorkloadOp::ReadTallies { keys, pause_ms } => {
                (keys.iter().map(|keys| read(keys)).collect(), *pause_ms)
            }
            WorkloadOp::TransactTally { key } => (transactions(*key), 0),
            _ => unreachable!("the operation matches the role"),
        };
        let (commands, keys): (Vec<_>, Vec<_>) = queries.into_iter().unzip();
        let replies =
            session.exchange_slowly(&commands, Duration::from_millis(pause_ms)).await.ok()?;
        if let Err(unexpected) = requests::check_errors(&replies) {
            world.fail("tallies", format!("{}: {unexpected}", host_name(self.node)), Vec::new());
        }
        for (keys, reply) in keys.iter().zip(replies) {
            let values = if let Reply::Array(values) = reply { values } else { vec![reply] };
            keys.iter()
                .zip(&values)
                .for_each(|(key, value)| self.check_reply(world, key % COUNT, value));
        }
        Some((session, false))
    }

    fn leave(&self, world: &World) {
        let name = host_name(self.node);
        world.note(&format!("{name} answered {} counter reads", self.answer_count));
    }
}

impl Reader {
    fn check_reply(&mut self, world: &World, index: usize, reply: &Reply) {
        let Some(value) = value_of(reply) else { return };
        self.answer_count += 1;
        let latest = std::mem::replace(&mut self.latest[index], value);
        if let Err(wrong) = verify(world.increments.borrow()[index], value, latest) {
            let claim = format!("{PREFIX}{index}, read from {}, {wrong}", host_name(self.node));
            world.fail("tallies", claim, Vec::new());
        }
    }
}

fn value_of(reply: &Reply) -> Option<usize> {
    match reply {
        Reply::Null => Some(0),
        Reply::Bulk(text) => Some(String::from_utf8_lossy(text).parse().unwrap_or(usize::MAX)),
        _ => None,
    }
}

/// A command, and the counters whose values begin its reply.
type Query = (Vec<Vec<u8>>, Vec<usize>);

fn read(indices: &[usize]) -> Query {
    let command = if indices.len() == 1 { "GET" } else { "MGET" };
    let names = indices.iter().map(|index| name(index % COUNT));
    (std::iter::once(command.as_bytes().to_vec()).chain(names).collect(), indices.to_vec())
}

fn transactions(index: usize) -> Vec<Query> {
    let name = format!("{PREFIX}{}", index % COUNT);
    let script =
        format!("MULTI, GET {name}, SET {PREFIX}{{{name}}} read, EXEC, MULTI, GET {name}, EXEC");
    let query = |line: &str| {
        let words = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        (words, if line == "EXEC" { vec![index] } else { Vec::new() })
    };
    script.split(", ").map(query).collect()
}

fn name(index: usize) -> Vec<u8> {
    format!("{PREFIX}{index}").into_bytes()
}
