//! The life of a companion: it rests, connects if it has to, and does what it draws or what a script says.
//!
//! **Invariant.** All that it draws goes into the decision log before it is done.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::clients::{Choice, Decision, Session, Surroundings};
use super::operation::{Deed, Role};
use super::replay;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::Asked;
use crate::simulation::{World, world};

/// One of those who live in a world beside its clients.
pub(crate) trait Companion: 'static {
    const ROLE: Role;
    /// What it has of a node while it is connected.
    type Session;

    /// The one of this number among those of its role.
    fn new(world: &World, number: usize) -> Self;
    /// How long it waits before its next turn, in microseconds.
    fn rest_us(&mut self, random: &mut Random) -> u64;
    /// Whom it turns to; `None`: anybody.
    fn node(&mut self) -> Option<NodeIndex>;
    async fn connect(world: &World, number: usize, node: NodeIndex) -> Option<Self::Session>;
    fn draw(&mut self, world: &World, random: &mut Random) -> Deed;
    /// Does a deed of its role, and judges the answers. Gives the session back unless it is over.
    async fn act(
        &mut self,
        world: &World,
        session: Self::Session,
        deed: &Deed,
    ) -> Option<Self::Session>;
    /// Tells the story what it has seen.
    fn leave(&self, _: &World) {}
}

/// Makes so many, each on a host of its own.
pub(crate) fn start<C: Companion>(count: usize) {
    for number in 0..count {
        let address = IpAddr::from([10, 1, C::ROLE as u8, number as u8 + 1]);
        simulated::create_node(&format!("{}-{number}", C::ROLE), address, move || {
            live::<C>(number)
        });
    }
}

/// A session as most have it.
pub(crate) async fn connect(world: &World, node: NodeIndex) -> Option<Session> {
    Session::connect(World::client_address(node), world.plan.knobs.client_timeout).await
}

async fn live<C: Companion>(number: usize) {
    let world = &*world();
    let mut companion = C::new(world, number);
    match world.script {
        None => improvise(world, &mut companion, number).await,
        Some(_) => recite(world, &mut companion, number).await,
    }
    companion.leave(world);
}

async fn improvise<C: Companion>(world: &World, companion: &mut C, number: usize) {
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", C::ROLE));
    let (mut node, mut session) = (0, None);
    loop {
        let rest = Duration::from_micros(companion.rest_us(&mut random).max(1));
        let due_ns = simulated::now_ns() + rest.as_nanos() as u64;
        let decide = |node, deed| {
            world.decided(Decision {
                due_ns,
                client: number as u32,
                node,
                choice: Choice::Do(deed),
            });
        };
        runtime::sleep(rest).await;
        if !world.asks.get() {
            return decide(node, Deed::Connect(C::ROLE)); // This only says when it noticed, and left.
        }
        session = if let Some(open) = session {
            let deed = companion.draw(world, &mut random);
            decide(node, deed.clone());
            companion.act(world, open, &deed).await
        } else {
            let any = || random.below(world.hosts.len() as u64) as NodeIndex;
            node = companion.node().unwrap_or_else(any);
            decide(node, Deed::Connect(C::ROLE));
            C::connect(world, number, node).await
        };
    }
}

async fn recite<C: Companion>(world: &World, companion: &mut C, number: usize) {
    let is_own = |asked: &Asked| (asked.role(), asked.client as usize) == (Some(C::ROLE), number);
    let connect = async |node| C::connect(world, number, node).await;
    let act =
        async |session, asked: &Asked| companion.act(world, session, asked.deed.as_ref()?).await;
    replay::recite(world, is_own, connect, act).await;
}
