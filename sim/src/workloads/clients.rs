//! The main clients, which send requests with timeouts and record them in the history. The same
//! code runs in simulation and against real processes.

use std::borrow::Cow;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;

use super::operation::WorkloadOp;
use super::requests::{self, KEY_COUNT, KeyNames, Request, Shape, Workload};
use crate::checkers::history::{History, Outcome};
use crate::checkers::model::{Action, Answer, Step};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::Plan;

mod session;

pub use session::Session;

/// An object with this many unknown outcomes is only read from then on, so that the checker can
/// finish. A checker test covers this number.
pub(super) const UNKNOWN_COUNT_MAX: u64 = 48;

/// Maximum number of redirects that a client follows for one request.
const MOVED_COUNT_MAX: u32 = 5;

/// The longest pause between two reads of a watcher. It waits this many times as long before it connects again.
const WATCH_PAUSE_MAX: Duration = Duration::from_millis(4);
const RECONNECT_FACTOR: u32 = 15;

/// The interface between a client and the run that it is part of.
pub trait ClientContext {
    /// Returns the plan of the run.
    fn plan(&self) -> &Plan;
    /// Returns the history in which operations are recorded.
    fn ledger(&self) -> &RefCell<History>;
    /// Returns the time since the start of the run, in nanoseconds.
    fn now_ns(&self) -> u64;
    /// Returns the address on which a node accepts clients.
    fn client_address(&self, node: NodeIndex) -> SocketAddr;
    /// Returns true while clients should keep sending requests.
    fn asks(&self) -> bool;
    /// Returns true while clients must not write.
    fn only_reads(&self) -> bool;
    /// Called when a client has decided on its next action.
    fn decided(&self, decision: Decision);
    /// Called just before a request is sent.
    fn asked(&self, object: usize, steps: &[Step]);
    /// Called when a request has ended.
    fn answered(&self, object: usize, outcome: &Outcome);
    /// Reports a reply that no server may send, which fails the run.
    fn protest(&self, claim: String);
}

/// A client's next action.
#[derive(Debug, Clone)]
pub struct Decision {
    /// The time for which the action was scheduled, in nanoseconds since the start of the run. It
    /// is executed slightly later.
    pub due_ns: u64,
    /// The client's number.
    pub client: u32,
    /// The node that the client uses.
    pub node: NodeIndex,
    /// The action.
    pub choice: Choice,
}

/// The kinds of client action.
#[derive(Debug, Clone)]
pub enum Choice {
    /// Close the current session and connect to the node.
    Connect,
    /// Send this request on this object.
    Ask(usize, Request),
    /// Execute an operation of an auxiliary workload.
    Do(WorkloadOp),
}

/// Runs one client until the run stops its clients.
pub async fn run(world: &impl ClientContext, number: u32) {
    let plan = world.plan();
    let mut client = Client::new(plan, number);
    while world.asks() {
        client.step(world).await;
        client.think(world, plan.think).await;
    }
    // This records only when the client stopped.
    client.decide(world, Choice::Connect);
}

/// Reads through one node for the whole run. Other clients wait for their writes during a fault, and so would miss
/// the moments in which a node serves an outdated state.
pub async fn watch(world: &impl ClientContext, number: u32, node: NodeIndex) {
    let mut client = Client::new(world.plan(), number);
    let request = Request { steps: vec![(0, Action::Get)], shape: Shape::Single };
    while world.asks() {
        if client.session.is_none() {
            client.connect_to(world, node).await;
        } else {
            let object = client.random.below(world.plan().objects.len() as u64) as usize;
            if client.ask(world, object, &request).await.is_none() {
                client.session = None;
            }
        }

        let factor = if client.session.is_some() { 1 } else { RECONNECT_FACTOR };
        client.think(world, WATCH_PAUSE_MAX * factor).await;
    }
    client.decide(world, Choice::Connect);
}

struct Client {
    number: u32,
    workload: Workload,
    random: Random,
    session: Option<Session>,
    /// The node that the session is connected to.
    node: usize,
    /// The time for which the current action was scheduled.
    due_ns: u64,
    /// The next object to fill, while it is one of `Knobs::cold_objects`.
    cold_next: usize,
}

impl Client {
    fn new(plan: &Plan, number: u32) -> Client {
        let random = Random::new(plan.seed, &format!("client {number}"));
        Client {
            number,
            workload: Workload::new(random.child("requests"), number, plan.knobs.padding),
            random: random.child("habits"),
            session: None,
            node: 0,
            due_ns: 0,
            cold_next: number as usize,
        }
    }

    async fn think(&mut self, world: &impl ClientContext, time_max: Duration) {
        let think_us = self.random.below(time_max.as_micros() as u64 + 1);
        let think = Duration::from_micros(think_us.max(1));
        self.due_ns = world.now_ns() + think.as_nanos() as u64;
        runtime::sleep(think).await;
    }

    /// Sends one request or makes one connection attempt.
    async fn step(&mut self, world: &impl ClientContext) {
        // Occasionally switch to another node.
        if self.random.chance_ppm(20_000) {
            self.session = None;
        }
        if self.session.is_none() {
            let node = self.random.below(world.plan().node_count as u64) as usize;
            return self.connect_to(world, node).await;
        }
        let (object, request) = self.next_request(world);
        let mut outcome = self.ask(world, object, &request).await;
        for _ in 0..MOVED_COUNT_MAX {
            let moved = outcome.as_ref().and_then(|outcome| moved_to(world, outcome));
            let Some(leader) = moved else { break };
            self.connect_to(world, leader).await;
            outcome = self.ask(world, object, &request).await;
        }
        if !keeps_session(world, outcome.as_ref()) {
            self.session = None;
        }
    }

    fn next_request(&mut self, world: &impl ClientContext) -> (usize, Request) {
        let plan = world.plan();
        let cold_count = plan.knobs.cold_objects.min(plan.objects.len() - 1);
        if self.cold_next < cold_count {
            let object = self.cold_next;
            self.cold_next += plan.client_count;
            return (object, self.workload.fill());
        }
        let object =
            cold_count + self.random.below((plan.objects.len() - cold_count) as u64) as usize;
        let may_write = world.ledger().borrow().unknown_count(object) < UNKNOWN_COUNT_MAX;
        let request = if may_write && !world.only_reads() {
            self.workload.request(plan.objects[object])
        } else {
            Request { steps: vec![(0, Action::Get)], shape: Shape::Single }
        };
        (object, request)
    }

    async fn connect_to(&mut self, world: &impl ClientContext, node: NodeIndex) {
        (self.session, self.node) = (None, node);
        self.decide(world, Choice::Connect);
        self.session = connect(world, self.number, node).await;
    }

    fn decide(&self, world: &impl ClientContext, choice: Choice) {
        let Client { due_ns, number: client, node, .. } = *self;
        world.decided(Decision { due_ns, client, node, choice });
    }

    /// Returns `None` if there is no session or it has ended.
    async fn ask(
        &mut self,
        world: &impl ClientContext,
        object: usize,
        request: &Request,
    ) -> Option<Outcome> {
        if self.session.is_some() {
            self.decide(world, Choice::Ask(object, request.clone()));
        }
        ask(world, self.session.as_mut()?, self.number, object, request).await
    }
}

/// Returns true if a client stays on the same node after this outcome. `None` means that the
/// session has ended.
pub(crate) fn keeps_session(world: &impl ClientContext, outcome: Option<&Outcome>) -> bool {
    match outcome {
        None => false,
        Some(Outcome::Answered(_)) => true,
        // In scenario files, which may limit the time without replies, try another node.
        Some(_) => world.plan().written.is_none(),
    }
}

/// Returns the target of a `MOVED` reply. Such a reply means that the request had no effect.
pub fn moved_to(world: &impl ClientContext, outcome: &Outcome) -> Option<NodeIndex> {
    let Outcome::Refused(reason) = outcome else { return None };
    let address = evenkeel_client::cluster::moved_to(reason)?;
    (0..world.plan().node_count).find(|node| world.client_address(*node) == address)
}

/// Opens a session with this client's settings.
pub async fn connect(world: &impl ClientContext, client: u32, node: NodeIndex) -> Option<Session> {
    let knobs = &world.plan().knobs;
    let session = Session::connect(world.client_address(node), knobs.client_timeout).await?;
    if knobs.replica_readers <= client as usize {
        return Some(session);
    }
    session.reading_replicas(knobs.replica_staleness).await
}

/// Sends a request and records it in the history. Returns `None` if the session has ended.
pub async fn ask(
    world: &impl ClientContext,
    session: &mut Session,
    client: u32,
    object: usize,
    request: &Request,
) -> Option<Outcome> {
    let mut request = Cow::Borrowed(request);
    if request.shape == Shape::Guarded {
        // Boxed because it is rare and would otherwise enlarge the future of every request.
        match Box::pin(watch_and_get(world, session, client, object, &request)).await? {
            Ok(expected) => guard(request.to_mut(), expected),
            Err(moved) => return Some(moved),
        }
    }
    let count = session.queue(|sink| names(world).encode(object, &request, sink));
    exchange(world, session, client, object, &request, count).await
}

fn names(world: &impl ClientContext) -> KeyNames {
    KeyNames { padding: world.plan().knobs.key_padding }
}

fn guard(request: &mut Request, expected: Option<crate::checkers::model::Value>) {
    if let (_, Action::CompareAndSet(seen, _)) = &mut request.steps[0] {
        *seen = expected;
    }
}

/// Sends WATCH and GET. Returns the value that a guarded request will compare with, or the
/// redirect.
async fn watch_and_get(
    world: &impl ClientContext,
    session: &mut Session,
    client: u32,
    object: usize,
    request: &Request,
) -> Option<Result<Option<crate::checkers::model::Value>, Outcome>> {
    let get = Request { steps: vec![(request.steps[0].0, Action::Get)], shape: Shape::Single };
    let count = session.queue(|sink| names(world).encode_guard(object, request, sink));
    match exchange(world, session, client, object, &get, count).await? {
        Outcome::Answered(answers) => match answers.into_iter().next()? {
            Answer::Holds(value) => Some(Ok(value)),
            _ => None,
        },
        outcome => moved_to(world, &outcome).map(|_| Err(outcome)),
    }
}

/// Sends the `count` queued commands and records them as one history entry, from before the first
/// byte to after the last reply. Returns `None` if the session has ended.
async fn exchange(
    world: &impl ClientContext,
    session: &mut Session,
    client: u32,
    object: usize,
    request: &Request,
    count: usize,
) -> Option<Outcome> {
    let steps = &request.steps;
    world.asked(object, steps);
    // Reads with WATCH or in a transaction are never stale.
    let only_reads = count == 1 && steps.iter().all(|(_, action)| *action == Action::Get);
    let entry = world.ledger().borrow_mut().invoke(world.now_ns(), client, object, steps.clone());
    world.ledger().borrow_mut().follows(entry, session.last.replace(entry));
    if only_reads && !session.staleness.is_zero() {
        world.ledger().borrow_mut().allow_stale(entry, session.staleness);
    }
    let replies = session.read_replies(count).await;
    let (outcome, is_closed) = match replies {
        Ok(replies) => match requests::outcome(request, &replies) {
            Ok(outcome) => (outcome, false),
            Err(unexpected) => {
                world.protest(format!("client {client}: {unexpected}"));
                (Outcome::Unknown(unexpected), true)
            }
        },
        Err(outcome) => (outcome, true),
    };
    world.answered(object, &outcome);
    world.ledger().borrow_mut().end(world.now_ns(), entry, outcome.clone());
    (!is_closed).then_some(outcome)
}

/// Reads, writes and rereads every object through this node, retrying until each request succeeds.
pub async fn probe(world: &impl ClientContext, node: NodeIndex, number: u32, objects: &[usize]) {
    let random = Random::new(world.plan().seed, &format!("visitor {node}"));
    let mut workload = Workload::new(random, number, 0);
    let mut probe_client =
        ProbeClient { node, number, reads_replicas: false, at: node, session: None };
    for &object in objects {
        let write = Action::Set(workload.value());
        let reads: Vec<_> = (0..KEY_COUNT).map(|key| (key, Action::Get)).collect();
        for (steps, shape) in [
            (reads.clone(), Shape::GetMany),
            (vec![(1, write)], Shape::Single),
            (reads, Shape::Transaction),
        ] {
            probe_client.retry_until_done(world, object, &Request { steps, shape }).await;
        }
    }
}

/// Reads every key of these objects from this node, as a replica read where it is not the leader.
pub(crate) async fn read_all_keys(
    world: &impl ClientContext,
    node: NodeIndex,
    number: u32,
    objects: &[usize],
) {
    let mut probe_client =
        ProbeClient { node, number, reads_replicas: true, at: node, session: None };
    for (&object, key) in
        objects.iter().flat_map(|object| (0..KEY_COUNT).map(move |key| (object, key)))
    {
        let request = Request { steps: vec![(key, Action::Get)], shape: Shape::Single };
        probe_client.retry_until_done(world, object, &request).await;
    }
}

/// A client that retries each request until it is answered.
struct ProbeClient {
    node: NodeIndex,
    number: u32,
    reads_replicas: bool,
    /// The node of the current or next session.
    at: NodeIndex,
    session: Option<Session>,
}

impl ProbeClient {
    /// Sends a request through the client's node, following redirects, until it is answered.
    async fn retry_until_done(
        &mut self,
        world: &impl ClientContext,
        object: usize,
        request: &Request,
    ) {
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

    async fn connect(&self, world: &impl ClientContext) -> Option<Session> {
        const TIMEOUT: Duration = Duration::from_secs(2);
        let session = Session::connect(world.client_address(self.at), TIMEOUT).await?;
        match self.reads_replicas {
            true => session.reading_replicas(Duration::ZERO).await,
            false => Some(session),
        }
    }
}
