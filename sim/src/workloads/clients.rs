//! Impatient clients, and what they enter into the ledger: the same in the simulated world and in the
//! real one.

use std::borrow::Cow;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;

use super::operation::Deed;
use super::requests::{self, KEY_COUNT, Names, Request, Shape, Workload};
use crate::checkers::history::{Ledger, Outcome};
use crate::checkers::model::{Action, Answer, Step};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::Plan;

mod session;

pub use session::Session;

/// An object with so many operations of unknown end is only read from then on, so that the checker
/// can come to a verdict: a test of the checker shows that it does with as many.
const UNSETTLED_COUNT_MAX: u64 = 48;

/// So often a request is sent on before a client thinks that the nodes go in circles.
const MOVED_COUNT_MAX: u32 = 5;

/// The world around a client.
pub trait Surroundings {
    /// What it was made from.
    fn plan(&self) -> &Plan;
    /// Where everything is entered.
    fn ledger(&self) -> &RefCell<Ledger>;
    /// Since it began, in nanoseconds.
    fn now_ns(&self) -> u64;
    /// Where clients reach a node.
    fn client_address(&self, node: NodeIndex) -> SocketAddr;
    /// Whether clients still ask.
    fn asks(&self) -> bool;
    /// Whether they must not write any more.
    fn only_reads(&self) -> bool;
    /// A client knows what to do next.
    fn decided(&self, decision: Decision);
    /// Its first byte is about to leave.
    fn asked(&self, object: usize, steps: &[Step]);
    /// It has ended.
    fn answered(&self, object: usize, outcome: &Outcome);
    /// No server may answer like this.
    fn protest(&self, claim: String);
}

/// What a client does next.
#[derive(Debug, Clone)]
pub struct Decision {
    /// For when it had planned that, as the world counts nanoseconds. It gets to it a little later.
    pub due_ns: u64,
    /// Who it is.
    pub client: u32,
    /// Which node it has to do with.
    pub node: NodeIndex,
    /// See `Choice`.
    pub choice: Choice,
}

/// What it has chosen to do.
#[derive(Debug, Clone)]
pub enum Choice {
    /// To leave the session that it has, and to connect to the node.
    Connect,
    /// To ask this about this object.
    Ask(usize, Request),
    /// It is of the company.
    Do(Deed),
}

/// Lives as a client for as long as the world asks.
pub async fn live(world: &impl Surroundings, number: u32) {
    let plan = world.plan();
    let random = Random::new(plan.seed, &format!("client {number}"));
    let mut client = Client {
        number,
        workload: Workload::new(random.child("requests"), number, plan.knobs.padding),
        random: random.child("habits"),
        session: None,
        node: 0,
        due_ns: 0,
        cold_next: number as usize,
    };
    while world.asks() {
        client.turn(world).await;
        let think_us = client.random.below(plan.think.as_micros() as u64 + 1);
        let think = Duration::from_micros(think_us.max(1));
        client.due_ns = world.now_ns() + think.as_nanos() as u64;
        runtime::sleep(think).await;
    }
    // Nobody asks any more: this only says when it noticed, and left.
    client.decide(world, Choice::Connect);
}

struct Client {
    number: u32,
    workload: Workload,
    random: Random,
    session: Option<Session>,
    /// Where the session leads.
    node: usize,
    /// When its turn was to begin.
    due_ns: u64,
    /// The next object that it fills, if that is one of `Knobs::cold_objects`.
    cold_next: usize,
}

impl Client {
    /// One request, or one try to connect.
    async fn turn(&mut self, world: &impl Surroundings) {
        // Now and then a client wants to see another node.
        if self.random.chance_ppm(20_000) {
            self.session = None;
        }
        if self.session.is_none() {
            let node = self.random.below(world.plan().node_count as u64) as usize;
            return self.turn_to(world, node).await;
        }
        let (object, request) = self.next_request(world);
        let mut outcome = self.ask(world, object, &request).await;
        for _ in 0..MOVED_COUNT_MAX {
            let moved = outcome.as_ref().and_then(|outcome| moved_to(world, outcome));
            let Some(leader) = moved else { break };
            self.turn_to(world, leader).await;
            outcome = self.ask(world, object, &request).await;
        }
        if !stays(world, outcome.as_ref()) {
            self.session = None;
        }
    }

    fn next_request(&mut self, world: &impl Surroundings) -> (usize, Request) {
        let plan = world.plan();
        let cold_count = plan.knobs.cold_objects.min(plan.objects.len() - 1);
        if self.cold_next < cold_count {
            let object = self.cold_next;
            self.cold_next += plan.client_count;
            return (object, self.workload.fill());
        }
        let object =
            cold_count + self.random.below((plan.objects.len() - cold_count) as u64) as usize;
        let may_write = world.ledger().borrow().unsettled(object) < UNSETTLED_COUNT_MAX;
        let request = if may_write && !world.only_reads() {
            self.workload.request(plan.objects[object])
        } else {
            Request { steps: vec![(0, Action::Get)], shape: Shape::Single }
        };
        (object, request)
    }

    async fn turn_to(&mut self, world: &impl Surroundings, node: NodeIndex) {
        (self.session, self.node) = (None, node);
        self.decide(world, Choice::Connect);
        self.session = connect(world, self.number, node).await;
    }

    fn decide(&self, world: &impl Surroundings, choice: Choice) {
        let Client { due_ns, number: client, node, .. } = *self;
        world.decided(Decision { due_ns, client, node, choice });
    }

    /// `None`: the session is over, or there was none.
    async fn ask(
        &mut self,
        world: &impl Surroundings,
        object: usize,
        request: &Request,
    ) -> Option<Outcome> {
        if self.session.is_some() {
            self.decide(world, Choice::Ask(object, request.clone()));
        }
        ask(world, self.session.as_mut()?, self.number, object, request).await
    }
}

/// Whether a client that was told this asks the same node again; `None`: the session is over.
pub fn stays(world: &impl Surroundings, outcome: Option<&Outcome>) -> bool {
    match outcome {
        None => false,
        Some(Outcome::Answered(_)) => true,
        // Those of a scenario that promises answers look for a node that gives some.
        Some(_) => world.plan().written.is_none(),
    }
}

/// Where a node sends whoever has asked it: it says that this is all that it has done.
pub fn moved_to(world: &impl Surroundings, outcome: &Outcome) -> Option<NodeIndex> {
    let Outcome::Refused(reason) = outcome else { return None };
    let address: SocketAddr = reason.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok()?;
    (0..world.plan().node_count).find(|node| world.client_address(*node) == address)
}

/// Begins a session as this client does.
pub async fn connect(world: &impl Surroundings, client: u32, node: NodeIndex) -> Option<Session> {
    let knobs = &world.plan().knobs;
    let session = Session::connect(world.client_address(node), knobs.client_timeout).await?;
    if knobs.replica_readers <= client as usize {
        return Some(session);
    }
    session.reading_replicas(knobs.replica_staleness).await
}

/// Asks and enters. `None`: the session is over.
pub async fn ask(
    world: &impl Surroundings,
    session: &mut Session,
    client: u32,
    object: usize,
    request: &Request,
) -> Option<Outcome> {
    let mut request = Cow::Borrowed(request);
    if request.shape == Shape::Guarded {
        // On the heap: it is rare, and would make every request as large.
        match Box::pin(look(world, session, client, object, &request)).await? {
            Ok(expected) => guard(request.to_mut(), expected),
            Err(moved) => return Some(moved),
        }
    }
    let count = session.say(|say| names(world).say(object, &request, say));
    exchange(world, session, client, object, &request, count).await
}

fn names(world: &impl Surroundings) -> Names {
    Names { padding: world.plan().knobs.key_padding }
}

fn guard(request: &mut Request, expected: Option<crate::checkers::model::Value>) {
    if let (_, Action::CompareAndSet(seen, _)) = &mut request.steps[0] {
        *seen = expected;
    }
}

/// WATCH and GET: what a guarded request will compare with, or that another node must be asked.
async fn look(
    world: &impl Surroundings,
    session: &mut Session,
    client: u32,
    object: usize,
    request: &Request,
) -> Option<Result<Option<crate::checkers::model::Value>, Outcome>> {
    let get = Request { steps: vec![(request.steps[0].0, Action::Get)], shape: Shape::Single };
    let count = session.say(|say| names(world).say_guard(object, request, say));
    match exchange(world, session, client, object, &get, count).await? {
        Outcome::Answered(answers) => match answers.into_iter().next()? {
            Answer::Holds(value) => Some(Ok(value)),
            _ => None,
        },
        outcome => moved_to(world, &outcome).map(|_| Err(outcome)),
    }
}

/// One entry of the ledger, from before the first byte of the `count` commands that the session has queued to after
/// the last of their replies. `None`: the session is over.
async fn exchange(
    world: &impl Surroundings,
    session: &mut Session,
    client: u32,
    object: usize,
    request: &Request,
    count: usize,
) -> Option<Outcome> {
    let steps = &request.steps;
    world.asked(object, steps);
    // What is watched, or part of a transaction, is what it is now.
    let only_reads = count == 1 && steps.iter().all(|(_, action)| *action == Action::Get);
    let entry = world.ledger().borrow_mut().invoke(world.now_ns(), client, object, steps.clone());
    world.ledger().borrow_mut().follows(entry, session.last.replace(entry));
    if only_reads && !session.staleness.is_zero() {
        world.ledger().borrow_mut().may_be_old(entry, session.staleness);
    }
    let replies = session.hear(count).await;
    let (outcome, is_over) = match replies {
        Ok(replies) => match requests::outcome(request, &replies) {
            Ok(outcome) => (outcome, false),
            Err(strange) => {
                world.protest(format!("client {client}: {strange}"));
                (Outcome::Unknown(strange), true)
            }
        },
        Err(outcome) => (outcome, true),
    };
    world.answered(object, &outcome);
    world.ledger().borrow_mut().end(world.now_ns(), entry, outcome.clone());
    (!is_over).then_some(outcome)
}

/// Ends when every object was read and written and read again through this node.
pub async fn visit(world: &impl Surroundings, node: NodeIndex, number: u32, objects: &[usize]) {
    let random = Random::new(world.plan().seed, &format!("visitor {node}"));
    let mut workload = Workload::new(random, number, 0);
    let mut visitor = Visitor { node, number, reads_replicas: false, at: node, session: None };
    for &object in objects {
        let write = Action::Set(workload.value());
        let reads: Vec<_> = (0..KEY_COUNT).map(|key| (key, Action::Get)).collect();
        for (steps, shape) in [
            (reads.clone(), Shape::GetMany),
            (vec![(1, write)], Shape::Single),
            (reads, Shape::Transaction),
        ] {
            visitor.insist(world, object, &Request { steps, shape }).await;
        }
    }
}

/// Ends when this node has answered for every key of these objects, as a replica where it does not lead.
pub async fn look_at(world: &impl Surroundings, node: NodeIndex, number: u32, objects: &[usize]) {
    let mut visitor = Visitor { node, number, reads_replicas: true, at: node, session: None };
    for (&object, key) in
        objects.iter().flat_map(|object| (0..KEY_COUNT).map(move |key| (object, key)))
    {
        let request = Request { steps: vec![(key, Action::Get)], shape: Shape::Single };
        visitor.insist(world, object, &request).await;
    }
}

/// Somebody who does not go before he is answered.
struct Visitor {
    node: NodeIndex,
    number: u32,
    reads_replicas: bool,
    /// Where the session leads, or the next one.
    at: NodeIndex,
    session: Option<Session>,
}

impl Visitor {
    /// Asks through his node, which may send him on, until there is an answer.
    async fn insist(&mut self, world: &impl Surroundings, object: usize, request: &Request) {
        const PAUSE: Duration = Duration::from_millis(100);
        if self.at != self.node {
            (self.session, self.at) = (None, self.node);
        }
        loop {
            if self.session.is_none() {
                self.session = self.connect(world).await;
            }
            let outcome = match &mut self.session {
                Some(open) => ask(world, open, self.number, object, request).await,
                None => None,
            };
            match &outcome {
                Some(Outcome::Answered(_)) => return,
                Some(refusal) => {
                    if let Some(leader) = moved_to(world, refusal) {
                        (self.session, self.at) = (None, leader);
                        continue;
                    }
                }
                None => (self.session, self.at) = (None, self.node),
            }
            runtime::sleep(PAUSE).await;
        }
    }

    async fn connect(&self, world: &impl Surroundings) -> Option<Session> {
        const PATIENCE: Duration = Duration::from_secs(2);
        let session = Session::connect(world.client_address(self.at), PATIENCE).await?;
        match self.reads_replicas {
            true => session.reading_replicas(Duration::ZERO).await,
            false => Some(session),
        }
    }
}
