//! The state of one simulation run. It is thread-local, because a run stays on one host thread.
//!
//! The state is never freed. Its tasks would be dropped outside any node, where their destructors
//! have no clock or simulation to use. The leak is acceptable because a process runs few seeds.

use std::cell::{Cell, RefCell, RefMut};
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;

use super::NodeId;
use super::clocks::Clock;
use super::dns::Dns;
use super::executor::{Executor, Work, now_ns, this_node};
use super::network::Network;
use super::nodes::{Failures, Node};
use super::record::{CompactDetail, Origin, Recorder};
use super::streams::{Purpose, Stream};
use super::timers::Timers;

thread_local! {
    static WORLD: Cell<Option<&'static World>> = const { Cell::new(None) };
}

/// The source address of the supervisor's connections (TEST-NET-1, RFC 5737).
const SUPERVISOR_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

pub(crate) struct World {
    pub(crate) seed: u64,
    /// The true Unix time at the start of the run, in milliseconds.
    pub(crate) wall_base_ms: u64,
    pub(crate) supervisor: NodeId,
    pub(crate) executor: Executor,
    /// Indexed by node id.
    pub(crate) nodes: RefCell<Vec<&'static Node>>,
    pub(crate) network: RefCell<Network>,
    pub(crate) dns: RefCell<Dns>,
    pub(crate) recorder: RefCell<Recorder>,
    pub(crate) failures: RefCell<Failures>,
}

impl World {
    /// Returns the true time, in nanoseconds since the start of the run.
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
        let origin = Origin { at_ns: self.now_ns(), node };
        self.recorder.borrow_mut().add(origin, kind, detail);
    }

    #[inline]
    pub(crate) fn record_compact(&self, kind: &'static str, node: NodeId, compact: CompactDetail) {
        let origin = Origin { at_ns: self.now_ns(), node };
        self.recorder.borrow_mut().add_compact(origin, kind, compact);
    }
}

/// Creates the simulation state for this thread.
pub(crate) fn begin(seed: u64) -> &'static World {
    let supervisor = this_node();
    let main = Rc::new(|| -> Work { unreachable!("the supervisor is never restarted") });
    let node = Node::new(seed, supervisor, "world", SUPERVISOR_ADDRESS, Clock::default(), main);
    let world = Box::leak(Box::new(World {
        seed,
        wall_base_ms: wall_base_ms(seed),
        supervisor,
        executor: Executor::new(seed),
        nodes: RefCell::new(vec![node]),
        network: RefCell::new(Network::new(seed)),
        dns: RefCell::default(),
        recorder: RefCell::default(),
        failures: RefCell::default(),
    }));
    WORLD.set(Some(world));
    world
}

/// Detaches the simulation state from this thread.
pub(crate) fn end() {
    WORLD.set(None);
}

#[inline]
pub(crate) fn world() -> &'static World {
    try_world().expect("must be called inside simulated::run")
}

/// Returns the simulation state if there is one. For destructors, which may run after the run has
/// ended.
#[inline]
pub(crate) fn try_world() -> Option<&'static World> {
    WORLD.get()
}

/// Returns a random time in 2026, so that no bug is hidden by a clock that starts at 1970 or at the
/// host's time.
fn wall_base_ms(seed: u64) -> u64 {
    const YEAR_2026_MS: u64 = 1_767_225_600_000;
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;
    YEAR_2026_MS + Stream::new(seed, Purpose::Clocks, u64::MAX).below(YEAR_MS)
}
