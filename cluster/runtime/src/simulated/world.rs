//! What one run consists of, kept per host thread because a run never leaves its own.
//!
//! It is never freed: its tasks would be dropped outside of any node, where their destructors find neither clock nor
//! world. A process runs few seeds.

use std::cell::{Cell, RefCell, RefMut};
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;

use super::NodeId;
use super::clocks::Clock;
use super::executor::{Executor, Work, now_ns, this_node};
use super::names::Names;
use super::network::Network;
use super::nodes::{Failures, Node};
use super::record::{Brief, Place, Recorder};
use super::streams::{Purpose, Stream};
use super::timers::Timers;

thread_local! {
    static WORLD: Cell<Option<&'static World>> = const { Cell::new(None) };
}

/// Where the supervisor's own connections come from (TEST-NET-1, RFC 5737).
const SUPERVISOR_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

pub(crate) struct World {
    pub(crate) seed: u64,
    /// What every perfect wall clock showed when the run began, in Unix milliseconds.
    pub(crate) wall_base_ms: u64,
    pub(crate) supervisor: NodeId,
    pub(crate) executor: Executor,
    /// By their numbers.
    pub(crate) nodes: RefCell<Vec<&'static Node>>,
    pub(crate) network: RefCell<Network>,
    pub(crate) names: RefCell<Names>,
    pub(crate) recorder: RefCell<Recorder>,
    pub(crate) failures: RefCell<Failures>,
}

impl World {
    /// True time, in nanoseconds since the run began.
    #[inline]
    pub(crate) fn now_ns(&self) -> u64 {
        now_ns()
    }

    #[inline]
    pub(crate) fn timers(&self) -> RefMut<'_, Timers> {
        self.executor.timers.borrow_mut()
    }

    #[inline]
    pub(crate) fn node(&self, id: NodeId) -> &'static Node {
        self.nodes.borrow()[id.0 as usize]
    }

    #[inline]
    pub(crate) fn this_node(&self) -> &'static Node {
        self.node(this_node())
    }

    pub(crate) fn node_at(&self, address: IpAddr) -> Option<&'static Node> {
        self.nodes.borrow().iter().find(|node| node.address.get() == address).copied()
    }

    pub(crate) fn record(&self, kind: &'static str, node: NodeId, detail: &dyn fmt::Display) {
        let place = Place { at_ns: self.now_ns(), node };
        self.recorder.borrow_mut().add(place, kind, detail);
    }

    #[inline]
    pub(crate) fn record_brief(&self, kind: &'static str, node: NodeId, brief: Brief) {
        let place = Place { at_ns: self.now_ns(), node };
        self.recorder.borrow_mut().add_brief(place, kind, brief);
    }
}

/// Makes this thread's world.
pub(crate) fn begin(seed: u64) -> &'static World {
    let supervisor = this_node();
    let main = Rc::new(|| -> Work { unreachable!("the world is not started again") });
    let node = Node::new(seed, supervisor, "world", SUPERVISOR_ADDRESS, Clock::default(), main);
    let world = Box::leak(Box::new(World {
        seed,
        wall_base_ms: wall_base_ms(seed),
        supervisor,
        executor: Executor::new(seed),
        nodes: RefCell::new(vec![node]),
        network: RefCell::new(Network::new(seed)),
        names: RefCell::default(),
        recorder: RefCell::default(),
        failures: RefCell::default(),
    }));
    WORLD.set(Some(world));
    world
}

/// Takes the world away from this thread.
pub(crate) fn end() {
    WORLD.set(None);
}

#[inline]
pub(crate) fn world() -> &'static World {
    try_world().expect("a simulated world exists: the code runs inside simulated::run")
}

/// For destructors, which may run after the world is gone.
#[inline]
pub(crate) fn try_world() -> Option<&'static World> {
    WORLD.get()
}

/// Some moment of 2026, so that neither 1970 nor "now" hides a bug.
fn wall_base_ms(seed: u64) -> u64 {
    const YEAR_2026_MS: u64 = 1_767_225_600_000;
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;
    YEAR_2026_MS + Stream::new(seed, Purpose::Clocks, u64::MAX).below(YEAR_MS)
}
