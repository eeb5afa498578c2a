//! The main loop of an auxiliary client: it pauses, connects if necessary, and executes an
//! operation that it draws or reads from a decision log.
//!
//! **Invariant.** Every drawn operation is added to the decision log before it is executed.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::clients::{Choice, ClientContext, Decision, Session};
use super::operation::{Role, WorkloadOp};
use super::replay;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::commands::Recorder;
use crate::reports::repro::DecisionRecord;
use crate::simulation::{World, world};

/// A client of an auxiliary workload.
pub(crate) trait AuxiliaryClient: 'static {
    const ROLE: Role;
    /// The client's connection state.
    type Session;

    /// Creates the client with this number among those of its role.
    fn new(world: &World, number: usize) -> Self;
    /// Returns the pause before the next operation, in microseconds.
    fn rest_us(&mut self, random: &mut Random) -> u64;
    /// Returns the node to connect to; `None` means any node.
    fn node(&mut self) -> Option<NodeIndex>;
    async fn connect(world: &World, number: usize, node: NodeIndex) -> Option<Self::Session>;
    fn draw(&mut self, world: &World, random: &mut Random) -> WorkloadOp;
    /// Executes an operation of this role and checks the replies. Returns the session unless it has
    /// ended.
    async fn act(
        &mut self,
        world: &World,
        session: Self::Session,
        op: &WorkloadOp,
    ) -> Option<Self::Session>;
    /// Notes the client's statistics when it finishes.
    fn leave(&self, _: &World) {}
}

/// Starts `count` clients, each on its own host.
pub(crate) fn start<C: AuxiliaryClient>(count: usize) {
    for number in 0..count {
        let address = IpAddr::from([10, 1, C::ROLE as u8, number as u8 + 1]);
        simulated::create_node(&format!("{}-{number}", C::ROLE), address, move || run::<C>(number));
    }
}

/// Opens an ordinary session to a node.
pub(crate) async fn connect(world: &World, node: NodeIndex) -> Option<Session> {
    let mut session =
        Session::connect(World::client_address(node), world.plan.knobs.client_timeout).await?;
    session.recorder = Some(Recorder::new(node));
    Some(session)
}

async fn run<C: AuxiliaryClient>(number: usize) {
    let world = &*world();
    let mut client = C::new(world, number);
    match world.script {
        None => run_random(world, &mut client, number).await,
        Some(_) => run_recorded(world, &mut client, number).await,
    }
    client.leave(world);
}

async fn run_random<C: AuxiliaryClient>(world: &World, client: &mut C, number: usize) {
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", C::ROLE));
    let mut node = 0;
    let mut session = None;
    loop {
        let rest = Duration::from_micros(client.rest_us(&mut random).max(1));
        let due_ns = simulated::now_ns() + rest.as_nanos() as u64;
        let decide = |node, op| {
            world.decided(Decision { due_ns, client: number as u32, node, choice: Choice::Do(op) });
        };
        runtime::sleep(rest).await;
        if !world.asks.get() {
            // Records only when the client stopped.
            return decide(node, WorkloadOp::Connect(C::ROLE));
        }
        session = if let Some(open) = session {
            let op = client.draw(world, &mut random);
            decide(node, op.clone());
            client.act(world, open, &op).await
        } else {
            let any = || random.below(world.hosts.len() as u64) as NodeIndex;
            node = client.node().unwrap_or_else(any);
            decide(node, WorkloadOp::Connect(C::ROLE));
            C::connect(world, number, node).await
        };
    }
}

async fn run_recorded<C: AuxiliaryClient>(world: &World, client: &mut C, number: usize) {
    let is_own = |record: &DecisionRecord| {
        (record.role(), record.client as usize) == (Some(C::ROLE), number)
    };
    let connect = async |node| C::connect(world, number, node).await;
    let act = async |session, record: &DecisionRecord| {
        client.act(world, session, record.op.as_ref()?).await
    };
    replay::replay(world, is_own, connect, act).await;
}
