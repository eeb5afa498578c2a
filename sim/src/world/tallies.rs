//! Counters that some clients count up, and a reader at each node that asks for each several times in one pipeline.
//!
//! **The claim.** Whatever has to be asked again, and whoever leads: no answer tells of an older state of a counter
//! than one before it.
//!
//! (Of two counters whose shards are led by different nodes it may: both are asked at once.)

use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::company::{self, Companion};
use super::{World, host_name};
use crate::clients::Session;
use crate::deed::{Deed, Role};
use crate::fault::NodeIndex;
use crate::random::Random;
use crate::workload;

/// How the names of all such keys begin.
pub(super) const PREFIX: &str = "tally:";
/// Few: each is asked for more than once in most pipelines.
const COUNT: usize = 3;
/// So many count: when a shard has a leader again, some of them have waited for it as readers have.
const TELLER_COUNT: usize = 6;
/// Each waits up to so long between two requests.
const THINK_US: u64 = 10_000;
/// Reads of one pipeline, at most.
const READ_COUNT_MAX: u64 = 12;

/// What is known of a counter's past, by true time.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// When each try to count it up began.
    tried_ns: Vec<u64>,
    /// Somebody was told by then that it is 1, 2, .. or more.
    told_ns: Vec<u64>,
}

impl Tally {
    /// It cannot have been so much before this: each try counts once at most.
    fn not_before(&self, value: usize) -> u64 {
        value.checked_sub(1).map_or(0, |last| self.tried_ns[last])
    }

    /// From then on it was more than this, if anybody knows.
    fn over_by(&self, value: usize) -> Option<u64> {
        self.told_ns.get(value).copied()
    }

    fn told(&mut self, value: usize, now_ns: u64) {
        self.told_ns.resize(self.told_ns.len().max(value), now_ns);
    }
}

pub(super) fn start_all(world: &World) {
    if !world.plan.knobs.tallies {
        return;
    }
    world.tallies.borrow_mut().resize_with(COUNT, Tally::default);
    company::start::<Teller>(TELLER_COUNT);
    company::start::<Reader>(world.hosts.len());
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
        company::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        Deed::Count { key: random.below(COUNT as u64) as usize }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Count { key } = *deed else { unreachable!("a deed is of its role") };
        let index = key % COUNT;
        world.tallies.borrow_mut()[index].tried_ns.push(simulated::now_ns());
        let replies = session.exchange(&[vec![b"INCR".to_vec(), name(index)]]).await.ok()?;
        // Else another node may lead, or be there.
        let [Reply::Integer(value)] = replies[..] else { return None };
        world.tallies.borrow_mut()[index].told(value as usize, simulated::now_ns());
        Some(session)
    }
}

struct Reader {
    node: NodeIndex,
    /// What it was told last of each was not so before then.
    latest_ns: [u64; COUNT],
    answer_count: usize,
}

impl Companion for Reader {
    const ROLE: Role = Role::TallyReader;
    type Session = Session;

    fn new(_: &World, node: usize) -> Reader {
        Reader { node, latest_ns: [0; COUNT], answer_count: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        company::connect(world, node).await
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
        Deed::ReadTallies { keys, pause_ms: *random.pick(&[0, 1, 3, 40]) }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::ReadTallies { keys, pause_ms } = deed else {
            unreachable!("a deed is of its role")
        };
        let commands: Vec<_> = keys.iter().map(|keys| question(keys)).collect();
        let pause = Duration::from_millis(*pause_ms);
        let replies = session.exchange_slowly(&commands, pause).await.ok()?;
        if let Err(strange) = workload::check_errors(&replies) {
            world.fail("tallies", format!("{}: {strange}", host_name(self.node)), Vec::new());
        }
        for (keys, reply) in keys.iter().zip(replies) {
            let values = if let Reply::Array(values) = reply { values } else { vec![reply] };
            keys.iter().zip(&values).for_each(|(key, value)| self.hear(world, key % COUNT, value));
        }
        Some(session)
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
        let latest_ns = &mut self.latest_ns[index];
        match judge(&world.tallies.borrow()[index], value, *latest_ns) {
            Ok(not_before_ns) => *latest_ns = not_before_ns.max(*latest_ns),
            Err(wrong) => {
                let claim = format!("{PREFIX}{index}, says {}, {wrong}", host_name(self.node));
                world.fail("tallies", claim, Vec::new());
            }
        }
    }
}

fn question(indices: &[usize]) -> Vec<Vec<u8>> {
    let command = if indices.len() == 1 { "GET" } else { "MGET" };
    let names = indices.iter().map(|index| name(index % COUNT));
    std::iter::once(command.as_bytes().to_vec()).chain(names).collect()
}

fn name(index: usize) -> Vec<u8> {
    format!("{PREFIX}{index}").into_bytes()
}

/// Holds an answer against an earlier one, which tells of a state at `latest_ns` or later. Since when this one may be
/// true.
fn judge(tally: &Tally, value: usize, latest_ns: u64) -> Result<u64, String> {
    if tally.tried_ns.len() < value {
        return Err(format!("is {value}, and was counted up {} times", tally.tried_ns.len()));
    }
    match tally.over_by(value).filter(|over_ns| *over_ns < latest_ns) {
        Some(over_ns) => {
            let late = Duration::from_nanos(latest_ns - over_ns);
            Err(format!(
                "is {value}, which was over {late:?} before what an earlier answer tells of"
            ))
        }
        None => Ok(tally.not_before(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: an answer is wrong if, and only if, it was over before what an earlier one tells of. Method: a counter
    /// that is counted up at 10, at 20 without an answer, and at 30, told at 15 and 35.
    #[test]
    fn an_older_state_is_noticed() {
        let mut tally = Tally { tried_ns: vec![10, 20, 30], told_ns: Vec::new() };
        tally.told(1, 15);
        tally.told(3, 35);
        assert_eq!(tally.told_ns, [15, 35, 35]);
        assert_eq!(judge(&tally, 0, 15), Ok(0)); // It was 0 until 15, as far as anybody knows.
        assert!(judge(&tally, 0, 16).is_err());
        assert_eq!(judge(&tally, 1, 35), Ok(10));
        assert!(judge(&tally, 2, 36).is_err());
        assert_eq!(judge(&tally, 3, 1_000), Ok(30));
        assert!(judge(&tally, 4, 0).is_err(), "it was never counted up that often");
    }
}
