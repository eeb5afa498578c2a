//! The pipeline workload: one client per node pipelines reads and writes of all sizes on its own
//! keys.
//!
//! **Invariant.** Under any faults, the replies equal those of executing the commands sequentially
//! in the order sent. See `checkers::pipeline`.

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::{Session, moved_to};
use super::operation::{Role, WorkloadOp};
use super::requests::{self, Command, Request, Shape};
use crate::checkers::history::Outcome;
use crate::checkers::pipeline::{KeyCommand, PipelinedCommand, Pipeliner, short};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::failure::marked;
use crate::simulation::{World, host_name};

/// The prefix of all keys of this workload.
pub(crate) const PREFIX: &str = "piped:";
/// Maximum pause between two pipelines.
const THINK_US: u64 = 30_000;
/// Bytes that a value may grow by before it is set again.
const SLACK: usize = 16 << 10;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.pipelines {
        auxiliary::start::<Client>(world.hosts.len());
    }
}

struct Client {
    node: NodeIndex,
    pipeliner: Pipeliner,
    /// The target of the last redirect, which the client connects to next.
    moved: Option<NodeIndex>,
    answer_count: usize,
}

impl AuxiliaryClient for Client {
    const ROLE: Role = Role::Pipeliner;
    type Session = Session;

    fn new(world: &World, node: usize) -> Client {
        // A few large values would fill a small log.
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

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        WorkloadOp::Pipe(self.pipeliner.draw(random))
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Pipe(drawn) = op else { unreachable!("the operation matches the role") };
        let outcomes = ask(world, &mut self.pipeliner, &mut session, drawn).await;
        self.answer_count +=
            outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Answered(_))).count();
        self.moved = outcomes.iter().find_map(|outcome| moved_to(world, outcome));
        (!outcomes.is_empty() && self.moved.is_none()).then_some(session)
    }

    fn leave(&self, world: &World) {
        let name = host_name(self.node);
        world.note(&format!("{name} answered {} pipelined commands", self.answer_count));
    }
}

/// Splits the reply to a command that carried `count` commands.
fn unbundled((count, reply): (usize, Reply)) -> Vec<Reply> {
    match reply {
        Reply::Array(replies) if 1 < count => replies,
        reply => vec![reply; count],
    }
}

/// Sends one pipeline and returns each command's outcome. Returns an empty list if the session has
/// ended.
async fn ask(
    world: &World,
    client: &mut Pipeliner,
    session: &mut Session,
    drawn: &[PipelinedCommand],
) -> Vec<Outcome> {
    let key_commands = client.begin(drawn);
    let bundles: Vec<(Command, usize)> = match world.plan.knobs.redirect {
        // In redirect mode, all keys of one command must have the same leader.
        true => key_commands
            .iter()
            .map(|(key, key_command)| (client.command(*key, key_command), 1))
            .collect(),
        false => client.bundle(drawn, &key_commands),
    };
    let (commands, counts): (Vec<Command>, Vec<usize>) = bundles.into_iter().unzip();
    let (outcomes, is_closed) = match session.exchange(&commands).await {
        Ok(replies) => {
            let replies: Vec<Reply> = counts.into_iter().zip(replies).flat_map(unbundled).collect();
            let read = |((_, key_command), reply): (&(usize, KeyCommand), _)| {
                let request =
                    Request { steps: vec![(0, key_command.as_action())], shape: Shape::Single };
                requests::outcome(&request, std::slice::from_ref(reply))
            };
            let outcomes: Result<Vec<Outcome>, String> =
                key_commands.iter().zip(&replies).map(read).collect();
            match outcomes {
                Ok(outcomes) => (outcomes, false),
                Err(unexpected) => {
                    world.fail("protocol", format!("in a pipeline: {unexpected}"), Vec::new());
                    return Vec::new();
                }
            }
        }
        // Any part of the pipeline may have been executed.
        Err(outcome) => (vec![outcome; key_commands.len()], true),
    };
    for (number, ((key, key_command), outcome)) in key_commands.iter().zip(&outcomes).enumerate() {
        if let Err(wrong) = client.check_reply(*key, key_command, outcome) {
            let claim = format!("command {} of a pipeline returned {wrong}", number + 1);
            let lines = describe(&key_commands, &outcomes, number);
            world.fail("pipelines", claim, lines);
        }
    }
    if is_closed { Vec::new() } else { outcomes }
}

/// Formats a pipeline for a failure report. The command at `wrong` is marked, and so is the last
/// write to its key before it.
fn describe(commands: &[(usize, KeyCommand)], outcomes: &[Outcome], wrong: usize) -> Vec<String> {
    let wrong_key = commands[wrong].0;
    let write = commands[..wrong].iter().rposition(|(key, one)| *key == wrong_key && one.writes());
    let line = |(index, ((key, command), outcome)): (usize, (&(usize, KeyCommand), &Outcome))| {
        let line = format!("key {key}  {}  ->  {}", short(command), short(outcome));
        marked(index == wrong || Some(index) == write, &line)
    };
    commands.iter().zip(outcomes).enumerate().map(line).collect()
}
