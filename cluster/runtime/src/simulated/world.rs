//! The state of one simulation run. It is thread-local, because a run stays on one host thread.
//!
//! The state is never freed, and neither are the tasks that are pending when the run ends. They
//! would be dropped outside any node, where their destructors have no clock or simulation to use.
//! The leak is acceptable because campaigns and the shrinker start a process for each run.

use std::cell::{Cell, RefCell, RefMut};
use std::fmt;
use std::net::IpAddr;

use madsim::time::TimeHandle;

use super::NodeId;
use super::clocks::Clock;
use super::dns::Dns;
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
    /// Set when the supervisor has returned. madsim still polls or drops the tasks that are ready,
    /// but none of their code may run any more.
    pub(crate) has_ended: Cell<bool>,
    time: TimeHandle,
    timers: RefCell<Timers>,
    /// Indexed by node id, and sorted by madsim's node id.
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
        self.time.elapsed().as_nanos() as u64
    }

    #[inline]
    pub(crate) fn timers(&self) -> RefMut<'_, Timers> {
        self.timers.borrow_mut()
    }

    #[inline]
    pub(crate) fn node(&self, id: NodeId) -> &'static Node {
        self.nodes.borrow()[id.0 as usize]
    }

    #[inline]
    pub(crate) fn this_node(&self) -> &'static Node {
        let nodes = self.nodes.borrow();
        let madsim_id = madsim::plugin::node();
        let index = nodes.binary_search_by_key(&madsim_id, |node| node.madsim_id);
        nodes[index.expect("every madsim node comes from simulated::create_node")]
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

/// Creates the simulation state for this thread. Must be called by the supervisor's task.
pub(crate) fn begin(seed: u64) {
    let supervisor = NodeId::SUPERVISOR;
    let madsim_id = madsim::plugin::node();
    let clock = Clock::default();
    let node = Node::new(seed, supervisor, madsim_id, "world", SUPERVISOR_ADDRESS, clock);
    let time = TimeHandle::current();
    let world = Box::leak(Box::new(World {
        seed,
        wall_base_ms: wall_base_ms(seed),
        supervisor,
        has_ended: Cell::new(false),
        timers: RefCell::new(Timers::new(time.clone())),
        time,
        nodes: RefCell::new(vec![node]),
        network: RefCell::new(Network::new(seed)),
        dns: RefCell::default(),
        recorder: RefCell::default(),
        failures: RefCell::default(),
    }));
    WORLD.set(Some(world));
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
