//! Clients that pipeline, one for each node: reads and writes of keys that nobody else knows, of all sizes.
//!
//! **The claim.** Whatever the weather does, the answers are those to the commands one after the other, in the order
//! in which they were sent (see `pipeline`).

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::{Session, moved_to};
use super::operation::{Deed, Role};
use super::requests::{self, Command, Request, Shape};
use crate::checkers::history::Outcome;
use crate::checkers::pipeline::{Piped, Pipeliner, Wish, short};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::{World, host_name};

/// How the names of all such keys begin.
pub(crate) const PREFIX: &str = "piped:";
/// A client waits up to so long between two pipelines.
const THINK_US: u64 = 30_000;
/// What a value may grow by before it is set again, in bytes.
const SLACK: usize = 16 << 10;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.pipelines {
        auxiliary::start::<Client>(world.hosts.len());
    }
}

struct Client {
    node: NodeIndex,
    pipeliner: Pipeliner,
    /// Whoever leads elsewhere is asked next.
    moved: Option<NodeIndex>,
    answer_count: usize,
}

impl Companion for Client {
    const ROLE: Role = Role::Pipeliner;
    type Session = Session;

    fn new(world: &World, node: usize) -> Client {
        // A small log is full of a few large values.
        let knobs = &world.plan.knobs;
        let size_max = (knobs.segment_size as usize / 8).min(VALUE_SIZE_MAX - SLACK);
        let pipeliner = Pipeliner::new(format!("{PREFIX}{node}:"), size_max, knobs.rewrites);
        Client { node, pipeliner, moved: None, answer_count: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        self.moved.take().or(Some(self.node))
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        Deed::Pipe(self.pipeliner.draw(random))
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Pipe(piped) = deed else { unreachable!("a deed is of its role") };
        let outcomes = ask(world, &mut self.pipeliner, &mut session, piped).await;
        self.answer_count +=
            outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Answered(_))).count();
        self.moved = outcomes.iter().find_map(|outcome| moved_to(world, outcome));
        (!outcomes.is_empty() && self.moved.is_none()).then_some(session)
    }

    fn leave(&self, world: &World) {
        let name = host_name(self.node);
        world.note(&format!("{name} has answered {} piped commands", self.answer_count));
    }
}

/// What one reply says of so many commands.
fn unbundled((count, reply): (usize, Reply)) -> Vec<Reply> {
    match reply {
        Reply::Array(replies) if 1 < count => replies,
        reply => vec![reply; count],
    }
}

/// One pipeline; what became of each command. Nothing: the session is over, and nobody knows.
async fn ask(
    world: &World,
    client: &mut Pipeliner,
    session: &mut Session,
    piped: &[Piped],
) -> Vec<Outcome> {
    let wishes = client.begin(piped);
    let bundles: Vec<(Command, usize)> = match world.plan.knobs.redirect {
        // There the keys of one command must be led by one node.
        true => wishes.iter().map(|(key, wish)| (client.command(*key, wish), 1)).collect(),
        false => client.bundle(piped, &wishes),
    };
    let (commands, counts): (Vec<Command>, Vec<usize>) = bundles.into_iter().unzip();
    let (outcomes, is_over) = match session.exchange(&commands).await {
        Ok(replies) => {
            let replies: Vec<Reply> = counts.into_iter().zip(replies).flat_map(unbundled).collect();
            let read = |((_, wish), reply): (&(usize, Wish), _)| {
                let request = Request { steps: vec![(0, wish.as_action())], shape: Shape::Single };
                requests::outcome(&request, std::slice::from_ref(reply))
            };
            let outcomes: Result<Vec<Outcome>, String> =
                wishes.iter().zip(&replies).map(read).collect();
            match outcomes {
                Ok(outcomes) => (outcomes, false),
                Err(strange) => {
                    world.fail("protocol", format!("in a pipeline: {strange}"), Vec::new());
                    return Vec::new();
                }
            }
        }
        // Any part of it may have been done.
        Err(outcome) => (vec![outcome; wishes.len()], true),
    };
    for (number, ((key, wish), outcome)) in wishes.iter().zip(&outcomes).enumerate() {
        if let Err(wrong) = client.hear(*key, wish, outcome) {
            let claim = format!("command {} of a pipeline is answered {wrong}", number + 1);
            let line = |((key, wish), outcome): (&(usize, Wish), &Outcome)| {
                format!("key {key}  {}  ->  {}", short(wish), short(outcome))
            };
            let lines = wishes.iter().zip(&outcomes).map(line).collect();
            world.fail("pipelines", claim, lines);
        }
    }
    if is_over { Vec::new() } else { outcomes }
}
