//! Counters that some clients count up, and a reader at each node that asks for each several times in one pipeline.
//!
//! **The claim.** Whatever has to be asked again, and whoever leads: no answer tells of an older state of a counter
//! than one before it. Where clients read from replicas, as many of these readers do.
//!
//! (Of two counters whose shards are led by different nodes it may: both are asked at once.)

use std::time::Duration;

use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::Session;
use super::operation::{Deed, Role};
use super::requests;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::{World, host_name};

/// How the names of all such keys begin.
pub(crate) const PREFIX: &str = "tally:";
/// Few: each is asked for more than once in most pipelines.
const COUNT: usize = 3;
/// So many count: when a shard has a leader again, some of them have waited for it as readers have.
const TELLER_COUNT: usize = 6;
/// Each waits up to so long between two requests.
const THINK_US: u64 = 10_000;
/// Reads of one pipeline, at most.
const READ_COUNT_MAX: u64 = 12;

/// How often somebody has begun to count a counter up: each try counts once at most.
pub(crate) type Tally = usize;

pub(crate) fn start_all(world: &World) {
    if !world.plan.knobs.tallies {
        return;
    }
    world.tallies.borrow_mut().resize(COUNT, 0);
    auxiliary::start::<Teller>(TELLER_COUNT);
    auxiliary::start::<Reader>(world.hosts.len());
}

struct Teller;

impl Companion for Teller {
    const ROLE: Role = Role::Teller;
    type Session = Session;

    fn new(_: &World, _: usize) -> Teller {
        Teller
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

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        Deed::Count { key: random.below(COUNT as u64) as usize }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Count { key } = *deed else { unreachable!("a deed is of its role") };
        let index = key % COUNT;
        world.tallies.borrow_mut()[index] += 1;
        let replies = session.exchange(&[vec![b"INCR".to_vec(), name(index)]]).await.ok()?;
        // Else another node may lead, or be there.
        matches!(replies[..], [Reply::Integer(_)]).then_some(session)
    }
}

struct Reader {
    node: NodeIndex,
    /// What it was told last of each.
    latest: [usize; COUNT],
    answer_count: usize,
}

impl Companion for Reader {
    const ROLE: Role = Role::TallyReader;
    /// And whether it is new.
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

    fn draw(&mut self, world: &World, random: &mut Random) -> Deed {
        let count = random.between(2, READ_COUNT_MAX);
        // Some ask for all at once, whoever leads each.
        let read = |_| match random.below(4) {
            0 if !world.plan.knobs.redirect => (0..COUNT).collect(),
            _ => vec![random.below(COUNT as u64) as usize],
        };
        let keys = (0..count).map(read).collect();
        // Whoever takes his time may still wait for an answer when he asks again.
        let pause_ms = *random.pick(&[0, 1, 3, 40]);
        match random.below(4) {
            0 => Deed::TransactTally { key: random.below(COUNT as u64) as usize },
            _ => Deed::ReadTallies { keys, pause_ms },
        }
    }

    async fn act(
        &mut self,
        world: &World,
        (mut session, is_new): Self::Session,
        deed: &Deed,
    ) -> Option<Self::Session> {
        let knobs = &world.plan.knobs;
        if is_new && self.node < knobs.replica_readers && !knobs.replica_staleness.is_zero() {
            self.latest = [0; COUNT]; // It may be told of what is older than the last one was.
        }
        let (questions, pause_ms) = match deed {
            Deed::ReadTallies { keys, pause_ms } => {
                (keys.iter().map(|keys| read(keys)).collect(), *pause_ms)
            }
            Deed::TransactTally { key } => (transactions(*key), 0),
            _ => unreachable!("a deed is of its role"),
        };
        let (commands, keys): (Vec<_>, Vec<_>) = questions.into_iter().unzip();
        let replies =
            session.exchange_slowly(&commands, Duration::from_millis(pause_ms)).await.ok()?;
        if let Err(strange) = requests::check_errors(&replies) {
            world.fail("tallies", format!("{}: {strange}", host_name(self.node)), Vec::new());
        }
        for (keys, reply) in keys.iter().zip(replies) {
            let values = if let Reply::Array(values) = reply { values } else { vec![reply] };
            keys.iter().zip(&values).for_each(|(key, value)| self.hear(world, key % COUNT, value));
        }
        Some((session, false))
    }

    fn leave(&self, world: &World) {
        let name = host_name(self.node);
        world.note(&format!("{name} has answered {} reads of tallies", self.answer_count));
    }
}

impl Reader {
    fn hear(&mut self, world: &World, index: usize, reply: &Reply) {
        let value = match reply {
            Reply::Null => 0,
            Reply::Bulk(text) => String::from_utf8_lossy(text).parse().unwrap_or(usize::MAX),
            _ => return,
        };
        self.answer_count += 1;
        let latest = std::mem::replace(&mut self.latest[index], value);
        if let Err(wrong) = judge(world.tallies.borrow()[index], value, latest) {
            let claim = format!("{PREFIX}{index}, says {}, {wrong}", host_name(self.node));
            world.fail("tallies", claim, Vec::new());
        }
    }
}

/// A command, and the counters that its reply begins with.
type Question = (Vec<Vec<u8>>, Vec<usize>);

fn read(indices: &[usize]) -> Question {
    let command = if indices.len() == 1 { "GET" } else { "MGET" };
    let names = indices.iter().map(|index| name(index % COUNT));
    (std::iter::once(command.as_bytes().to_vec()).chain(names).collect(), indices.to_vec())
}

fn transactions(index: usize) -> Vec<Question> {
    let name = format!("{PREFIX}{}", index % COUNT);
    let script =
        format!("MULTI, GET {name}, SET {PREFIX}{{{name}}} read, EXEC, MULTI, GET {name}, EXEC");
    let question = |line: &str| {
        let words = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        (words, if line == "EXEC" { vec![index] } else { Vec::new() })
    };
    script.split(", ").map(question).collect()
}

fn name(index: usize) -> Vec<u8> {
    format!("{PREFIX}{index}").into_bytes()
}

/// Holds an answer against the one before it, and against how often it was tried to count.
fn judge(tally: Tally, value: usize, latest: usize) -> Result<(), String> {
    match value {
        _ if tally < value => Err(format!("is {value}, and was counted up {tally} times")),
        _ if value < latest => Err(format!("is {value}, and an earlier answer said {latest}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_step_back_is_noticed_and_so_is_one_too_many() {
        let is_right = |value| judge(3, value, 2).is_ok();
        assert_eq!([1, 2, 3, 4].map(is_right), [false, true, true, false]);
    }
}
