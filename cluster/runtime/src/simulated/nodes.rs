//! Simulated nodes: processes that start, pause, fail and are killed, and their hosts. Each is a
//! madsim node, to which this module adds an address, clocks, a CPU and the state of its host.
//!
//! **Invariant.** A killed node has no further effect, even through its destructors. Its tasks are
//! dropped some time *after* the kill, so every resource outside its memory records the incarnation
//! that created it and checks that before acting. An incarnation is one process run of a node.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt;
use std::future::{Future, poll_fn};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use madsim::runtime::Handle;

use super::backend::NodeFuture;
use super::clocks::Clock;
use super::cpu::Cpu;
use super::record::record;
use super::streams::{Purpose, Stream};
use super::world::{World, try_world, world};

/// Identifies a simulated node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(crate) u64);

impl NodeId {
    pub(crate) const SUPERVISOR: NodeId = NodeId(0);
}

impl fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The kill mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kill {
    /// The process dies and the host stays up. Reachable peers get resets, and new connections are
    /// refused.
    Process,
    /// The host loses power. Peers are not notified, and connects hang until it restarts.
    Power,
}

/// A call to `process::fail`. The node is already dead when this record becomes visible.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The node that failed.
    pub node: NodeId,
    /// The incarnation in which it failed.
    pub incarnation: u64,
    /// The true time of the failure, in nanoseconds since the start of the run.
    pub at_ns: u64,
    /// The reason that the node gave.
    pub reason: String,
}

impl Failure {
    /// The error, if the node failed through `process::fail_with`.
    pub fn error(&self) -> Option<Rc<dyn Error>> {
        let failures = world().failures.borrow();
        let found =
            failures.errors.iter().find(|(process, _)| *process == (self.node, self.incarnation));
        found.map(|(_, error)| Rc::clone(error))
    }
}

/// Creates a node at `address` and starts its first process, which runs `main`. The process exits
/// when `main` returns. Each `restart` runs `main` again.
///
/// # Panics
/// If another node has this address.
pub fn create_node<F: Future + 'static>(
    name: &str,
    address: IpAddr,
    main: impl Fn() -> F + Send + Sync + 'static,
) -> NodeId {
    let world = world();
    assert!(world.node_at(address).is_none(), "{address} is another node's address");
    let main = Arc::new(main);
    // madsim calls this with its node table locked, so `main` is not called until the first poll.
    let process = move || {
        let main = Arc::clone(&main);
        async move {
            NodeFuture::new(async move { drop(main().await) }).await;
            record_exit();
        }
    };
    let madsim_id = Handle::current().create_node().name(name).init(process).build().id();
    let id = NodeId(world.nodes.borrow().len() as u64);
    let mut clock = Clock::default();
    clock.restart(world.now_ns());
    let node = Node::new(world.seed, id, madsim_id, name, address, clock);
    world.nodes.borrow_mut().push(node);
    record("create", id, || format!("{name} at {address}"));
    id
}

/// Kills a node's process immediately. The caller is responsible for discarding unflushed disk
/// writes. If the node is already dead, `Kill::Power` still powers off its host and `Kill::Process`
/// has no effect.
pub fn kill(node: NodeId, how: Kill) {
    record("kill", node, || match how {
        Kill::Process => "process",
        Kill::Power => "power",
    });
    end_process(world(), node, how);
}

/// Restarts a dead node, at the same address unless `set_address` has changed it.
///
/// # Panics
/// If the node is running or paused.
pub fn restart(id: NodeId) {
    let world = world();
    let node = world.node(id);
    let state = node.state.get();
    assert!(
        !matches!(state, State::Running | State::Paused),
        "node {id} is still alive: {state:?}"
    );
    if state == State::Exited {
        end_process(world, id, Kill::Process);
    }
    node.clock.borrow_mut().restart(world.now_ns());
    node.terminating.set(false);
    node.state.set(State::Running);
    record("restart", id, || format!("incarnation {}", node.incarnation.get()));
    node.cpu.restart();
    Handle::current().restart(node.madsim_id);
}

/// Pauses a running node. Its tasks stop and no packet reaches it, but its clocks and timers keep
/// running.
pub fn pause(id: NodeId) {
    if replace_state(id, State::Running, State::Paused) {
        record("pause", id, || "");
        Handle::current().pause(world().node(id).madsim_id);
    }
}

/// Like `pause`, but the node's timers stop too, as when a machine is suspended.
pub fn suspend(id: NodeId) {
    if replace_state(id, State::Running, State::Paused) {
        record("suspend", id, || "");
        let world = world();
        let node = world.node(id);
        node.clock.borrow_mut().suspend(world.now_ns());
        Handle::current().pause(node.madsim_id);
    }
}

/// Resumes a paused or suspended node.
pub fn resume(id: NodeId) {
    if replace_state(id, State::Paused, State::Running) {
        record("resume", id, || "");
        let world = world();
        let node = world.node(id);
        node.clock.borrow_mut().wake(world.now_ns());
        Handle::current().resume(node.madsim_id);
    }
}

/// Simulates a slow CPU: each poll of one of the node's tasks takes `poll_time`, during which its
/// other tasks wait. The setting persists across restarts. Zero restores normal speed.
pub fn slow_down(id: NodeId, poll_time: Duration) {
    record("turn", id, || format!("{poll_time:?}"));
    world().node(id).cpu.slow_down(poll_time.as_nanos() as u64);
}

/// Returns how often a task of the current incarnation had to wait for the slow CPU.
pub fn delays(id: NodeId) -> u64 {
    world().node(id).cpu.delays()
}

/// Asks a node to shut down, like SIGTERM. `process::terminated` becomes ready on that node.
pub fn terminate(id: NodeId) {
    record("terminate", id, || "");
    let node = world().node(id);
    node.terminating.set(true);
    node.terminate_wakers.take().into_iter().for_each(Waker::wake);
}

/// Changes the address of a dead node for its next incarnation. The old address stops responding,
/// and packets on the old connections are lost.
///
/// # Panics
/// If the node is alive, or another node has this address.
pub fn set_address(id: NodeId, address: IpAddr) {
    let world = world();
    assert!(!is_running(id), "node {id} must be stopped before its address changes");
    assert!(world.node_at(address).is_none(), "{address} is another node's address");
    record("address", id, || address);
    world.node(id).address.set(address);
    world.network.borrow_mut().invalidate_address(id);
}

/// Returns all failures reported through `process::fail`, oldest first.
pub fn failures() -> Vec<Failure> {
    world().failures.borrow().all.clone()
}

/// Waits for the next failure that this function has not returned yet.
pub async fn next_failure() -> Failure {
    poll_fn(|context| {
        let world = world();
        let mut failures = world.failures.borrow_mut();
        if let Some(failure) = failures.unseen.pop_front() {
            return Poll::Ready(failure);
        }
        failures.wakers.push(context.waker().clone());
        Poll::Pending
    })
    .await
}

/// Returns the node's incarnation, starting at 1. It increases at the moment of each kill, which
/// distinguishes the resources of a dead process from those of its successor.
pub fn incarnation(node: NodeId) -> u64 {
    world().node(node).incarnation.get()
}

/// Returns true if the node's process exists, even if it is paused.
pub fn is_running(node: NodeId) -> bool {
    matches!(world().node(node).state.get(), State::Running | State::Paused)
}

/// Returns the name that the node was created with.
pub fn name(node: NodeId) -> String {
    world().node(node).name.clone()
}

/// Returns the id and name of every node, in id order.
pub(crate) fn names() -> Vec<(String, String)> {
    let world = world();
    let nodes = world.nodes.borrow();
    nodes.iter().map(|node| (node.id.to_string(), node.name.clone())).collect()
}

/// Returns the node whose task is being polled.
pub fn this_node() -> NodeId {
    try_world().map_or(NodeId::SUPERVISOR, |world| world.this_node().id)
}

/// Returns the supervisor's node id. The supervisor has the address 192.0.2.1 and perfect clocks,
/// and cannot be killed.
pub fn supervisor() -> NodeId {
    world().supervisor
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Paused,
    /// `main` returned.
    Exited,
    /// The process is dead, but the host responds.
    Killed,
    /// The host does not respond.
    PoweredOff,
}

/// The simulator's state for one node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) madsim_id: madsim::task::NodeId,
    pub(crate) name: String,
    pub(crate) address: Cell<IpAddr>,
    pub(crate) incarnation: Cell<u64>,
    pub(crate) clock: RefCell<Clock>,
    pub(crate) cpu: Cpu,
    /// The number of tasks for each address of a source file's name.
    pub(crate) task_counts: RefCell<Vec<(&'static str, usize)>>,
    pub(crate) watchdog: RefCell<Option<super::backend::watchdog::Check>>,
    /// The number of reads of the monotonic clock, over all incarnations. `wall_reads` counts those
    /// of the wall clock.
    pub(crate) clock_reads: Cell<u64>,
    pub(crate) wall_reads: Cell<u64>,
    pub(crate) random: RefCell<Stream>,
    seed: u64,
    state: Cell<State>,
    /// The node is paused, but its kernel is not.
    is_computing: Cell<bool>,
    terminating: Cell<bool>,
    terminate_wakers: RefCell<Vec<Waker>>,
}

impl Node {
    /// Lets packets reach a paused node. Returns false if it is not paused.
    pub(crate) fn compute(&self) -> bool {
        self.is_computing.set(true);
        self.state.get() == State::Paused
    }

    pub(crate) fn new(
        seed: u64,
        id: NodeId,
        madsim_id: madsim::task::NodeId,
        name: &str,
        address: IpAddr,
        clock: Clock,
    ) -> &'static Node {
        Box::leak(Box::new(Node {
            id,
            madsim_id,
            name: name.to_owned(),
            address: Cell::new(address),
            incarnation: Cell::new(1),
            clock: RefCell::new(clock),
            cpu: Cpu::default(),
            task_counts: RefCell::default(),
            watchdog: RefCell::default(),
            is_computing: Cell::new(false),
            clock_reads: Cell::new(0),
            wall_reads: Cell::new(0),
            random: RefCell::new(random_stream(seed, id, 1)),
            seed,
            state: Cell::new(State::Running),
            terminating: Cell::new(false),
            terminate_wakers: RefCell::default(),
        }))
    }

    /// Returns true if the host responds to packets, even if only with a reset.
    pub(crate) fn host_responds(&self) -> bool {
        match self.state.get() {
            State::Paused => self.is_computing.get(),
            state => state != State::PoweredOff,
        }
    }

    pub(crate) fn poll_terminated(&self, waker: &Waker) -> Poll<()> {
        if self.terminating.get() {
            return Poll::Ready(());
        }
        self.terminate_wakers.borrow_mut().push(waker.clone());
        Poll::Pending
    }
}

/// Returns the number of a node's tasks by the source file that spawned them. A pending timer is a task
/// that sleeps.
pub fn task_counts(node: NodeId) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for (file, count) in world().node(node).task_counts.borrow().iter() {
        *counts.entry(*file).or_default() += count;
    }
    counts
}

#[derive(Default)]
pub(crate) struct Failures {
    all: Vec<Failure>,
    unseen: VecDeque<Failure>,
    wakers: Vec<Waker>,
    /// The errors passed to `process::fail_with`, by node and incarnation.
    errors: Vec<((NodeId, u64), Rc<dyn Error>)>,
}

/// Stores the error with which the current process is about to fail.
pub(crate) fn set_fatal_error(error: Rc<dyn Error>) {
    let node = world().this_node();
    world().failures.borrow_mut().errors.push(((node.id, node.incarnation.get()), error));
}

/// The panic payload that `process::fail_now` unwinds with.
pub(crate) struct ProcessFailed;

/// Kills the current node and reports `reason` to the supervisor.
pub(crate) fn fail(reason: &str) {
    let world = world();
    let node = world.this_node();
    assert_ne!(node.id, world.supervisor, "the supervisor failed: {reason}");
    record("fail", node.id, || reason.to_owned());
    let failure = Failure {
        node: node.id,
        incarnation: node.incarnation.get(),
        at_ns: world.now_ns(),
        reason: reason.to_owned(),
    };
    end_process(world, node.id, Kill::Process);
    let mut failures = world.failures.borrow_mut();
    failures.all.push(failure.clone());
    failures.unseen.push_back(failure);
    failures.wakers.drain(..).for_each(Waker::wake);
}

/// Records that the current node's `main` has returned. madsim drops its other tasks next, which
/// closes their sockets normally.
fn record_exit() {
    let node = world().this_node();
    record("exit", node.id, || "");
    node.state.set(State::Exited);
}

/// Kills a process. Its sockets must be marked dead before its tasks are dropped, so that their
/// destructors have no effect.
fn end_process(world: &World, id: NodeId, how: Kill) {
    assert_ne!(id, world.supervisor, "the supervisor cannot be killed");
    let node = world.node(id);
    let was_dead = matches!(node.state.get(), State::Killed | State::PoweredOff);
    if how == Kill::Power {
        node.state.set(State::PoweredOff);
    } else if !was_dead {
        node.state.set(State::Killed);
    }
    world.network.borrow_mut().node_died(world, node, how);
    if was_dead {
        return;
    }
    let incarnation = node.incarnation.get() + 1;
    node.incarnation.set(incarnation);
    *node.random.borrow_mut() = random_stream(node.seed, node.id, incarnation);
    node.terminate_wakers.borrow_mut().clear();
    let madsim = Handle::current();
    // madsim would drop the tasks of a paused node at once, in the caller's context and with its
    // node table locked. After `resume` it drops them in their own context, like all others.
    madsim.resume(node.madsim_id);
    madsim.kill(node.madsim_id);
}

fn replace_state(id: NodeId, from: State, to: State) -> bool {
    let node = world().node(id);
    let matches_from = node.state.get() == from;
    if matches_from {
        node.state.set(to);
        node.is_computing.set(false);
    }
    matches_from
}

fn random_stream(seed: u64, node: NodeId, incarnation: u64) -> Stream {
    Stream::new(seed, Purpose::Node, node.0 << 32 | incarnation)
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "node {} exited with a fatal error: {}", self.node, self.reason)
    }
}
