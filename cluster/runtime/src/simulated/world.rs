//! What one run consists of, kept per host thread because a run never leaves its own.

use std::cell::{RefCell, RefMut};
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;

use super::NodeId;
use super::clocks::Clock;
use super::executor::{Executor, Work, now_ns};
use super::network::Network;
use super::nodes::{Failures, Node};
use super::record::{Brief, Place, Recorder};
use super::streams::{Purpose, Stream};
use super::timers::Timers;

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// Where the supervisor's own connections come from (TEST-NET-1, RFC 5737).
const SUPERVISOR_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

pub(crate) struct World {
    pub(crate) seed: u64,
    /// What every perfect wall clock showed when the run began, in Unix milliseconds.
    pub(crate) wall_base_ms: u64,
    pub(crate) supervisor: NodeId,
    pub(crate) executor: Rc<Executor>,
    /// By their numbers.
    pub(crate) nodes: RefCell<Vec<Rc<Node>>>,
    pub(crate) network: RefCell<Network>,
    pub(crate) recorder: RefCell<Recorder>,
    pub(crate) failures: RefCell<Failures>,
}

impl World {
    /// True time, in nanoseconds since the run began.
    pub(crate) fn now_ns(&self) -> u64 {
        now_ns()
    }

    pub(crate) fn timers(&self) -> RefMut<'_, Timers> {
        self.executor.timers.borrow_mut()
    }

    pub(crate) fn node(&self, id: NodeId) -> Rc<Node> {
        Rc::clone(&self.nodes.borrow()[id.0 as usize])
    }

    pub(crate) fn this_node(&self) -> Rc<Node> {
        self.node(self.executor.this_node())
    }

    pub(crate) fn node_at(&self, address: IpAddr) -> Option<Rc<Node>> {
        self.nodes.borrow().iter().find(|node| node.address.get() == address).cloned()
    }

    pub(crate) fn record(&self, kind: &'static str, node: NodeId, detail: &dyn fmt::Display) {
        let place = Place { at_ns: self.now_ns(), node };
        self.recorder.borrow_mut().add(place, kind, detail);
    }

    pub(crate) fn record_brief(&self, kind: &'static str, node: NodeId, brief: Brief) {
        let place = Place { at_ns: self.now_ns(), node };
        self.recorder.borrow_mut().add_brief(place, kind, brief);
    }
}

/// Makes this thread's world. Called once, from the supervisor.
pub(crate) fn begin(seed: u64, executor: &Rc<Executor>) {
    let supervisor = executor.this_node();
    let world = Rc::new(World {
        seed,
        wall_base_ms: wall_base_ms(seed),
        supervisor,
        executor: Rc::clone(executor),
        nodes: RefCell::default(),
        network: RefCell::new(Network::new(seed)),
        recorder: RefCell::default(),
        failures: RefCell::default(),
    });
    let main = Rc::new(|| -> Work { unreachable!("the world is not started again") });
    let node = Node::new(seed, supervisor, "world", SUPERVISOR_ADDRESS, Clock::default(), main);
    world.nodes.borrow_mut().push(Rc::new(node));
    WORLD.with(|slot| {
        let previous = slot.borrow_mut().replace(world);
        assert!(previous.is_none(), "a thread holds one world: start the next one in a new thread");
    });
}

/// Takes the world away from this thread.
pub(crate) fn end() -> Option<Rc<World>> {
    WORLD.with(|slot| slot.borrow_mut().take())
}

pub(crate) fn world() -> Rc<World> {
    try_world().expect("a simulated world exists: the code runs inside simulated::run")
}

/// A short look at the node whose turn it is.
#[inline]
pub(crate) fn with_this_node<T>(look: impl FnOnce(&Node) -> T) -> T {
    WORLD.with_borrow(|world| {
        let world =
            world.as_ref().expect("a simulated world exists: the code runs inside simulated::run");
        look(&world.nodes.borrow()[world.executor.this_node().0 as usize])
    })
}

/// For destructors, which may run after the world is gone.
pub(crate) fn try_world() -> Option<Rc<World>> {
    WORLD.try_with(|slot| slot.borrow().clone()).ok().flatten()
}

/// Some moment of 2026, so that neither 1970 nor "now" hides a bug.
fn wall_base_ms(seed: u64) -> u64 {
    const YEAR_2026_MS: u64 = 1_767_225_600_000;
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;
    YEAR_2026_MS + Stream::new(seed, Purpose::Clocks, u64::MAX).below(YEAR_MS)
}
