//! The deterministic executor. It runs the tasks of all nodes on one thread, in an order determined
//! by the seed.
//!
//! The main loop works as follows:
//! 1. Pick a ready task at random and poll it, or drop it if its process is dead.
//! 2. Advance virtual time by 50 to 100 ns and fire the timers that are due.
//! 3. If no task is ready, jump to the next timer.
//!
//! On a node with a slow CPU each poll takes longer, which delays only that node's other tasks.
//!
//! The whole loop runs inside one madsim task. madsim intercepts what dependencies request from the
//! system: randomness, clocks and the seeds of std's hash maps.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::time::TimeHandle;

pub(crate) use self::wake::{TaskId, Wakeup};
use super::streams::{Purpose, WindowedStream};
use super::timers::{Action, Timers};

mod wake;

/// The minimum and maximum virtual time that one poll takes, in nanoseconds.
const POLL_NS: (u64, u64) = (50, 100);
/// The granularity of the system clock that dependencies see, in nanoseconds. It matches a kernel
/// with 250 ticks per second.
const SYSTEM_TICK_NS: u64 = 4_000_000;
/// The table index of the supervisor's main task, which is created first.
const MAIN: usize = 0;

/// Identifies a simulated node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(crate) u64);

impl fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The type-erased future of a task.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()>>>;

thread_local! {
    /// The true time. It is the most frequently read value, and a thread-local takes one
    /// instruction to read.
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
    /// The node whose task is being polled. Thread-local for the same reason.
    static THIS_NODE: Cell<NodeId> = const { Cell::new(NodeId(0)) };
}

/// Returns the true time, in nanoseconds since the start of the run.
#[inline]
pub fn now_ns() -> u64 {
    NOW_NS.get()
}

/// Returns the node whose task is being polled.
#[inline]
pub fn this_node() -> NodeId {
    THIS_NODE.get()
}

/// The tasks and scheduling state of one process run of a node.
pub(crate) struct Process {
    node: NodeId,
    is_dead: Cell<bool>,
    is_paused: Cell<bool>,
    /// Extra virtual time per poll, in nanoseconds. Nonzero on a slow CPU.
    poll_ns: Cell<u64>,
    /// True while the previous poll still occupies the slow CPU.
    is_busy: Cell<bool>,
    /// The number of times that a task had to wait for the CPU.
    delays: Cell<u64>,
    /// The process's tasks in creation order. Some may have finished.
    tasks: RefCell<Vec<TaskId>>,
    /// Tasks that were scheduled while the process was paused or busy.
    waiting: RefCell<Vec<TaskId>>,
}

impl Process {
    pub(crate) fn new(node: NodeId) -> Rc<Process> {
        Rc::new(Process {
            node,
            is_dead: Cell::new(false),
            is_paused: Cell::new(false),
            poll_ns: Cell::new(0),
            is_busy: Cell::new(false),
            delays: Cell::new(0),
            tasks: RefCell::default(),
            waiting: RefCell::default(),
        })
    }

    /// Marks the process as dead and wakes all of its tasks. Each is dropped when it is scheduled.
    pub(crate) fn end(&self) {
        self.is_dead.set(true);
        self.tasks.take().into_iter().for_each(TaskId::wake);
    }

    pub(crate) fn pause(&self) {
        self.is_paused.set(true);
    }

    pub(crate) fn resume(&self) {
        self.is_paused.set(false);
        self.waiting.take().into_iter().for_each(TaskId::enqueue);
    }

    pub(crate) fn slow_down(&self, poll_ns: u64) {
        self.poll_ns.set(poll_ns);
    }

    pub(crate) fn delays(&self) -> u64 {
        self.delays.get()
    }

    /// Frees the CPU after a slow poll.
    fn release_cpu(&self) {
        self.is_busy.set(false);
        if !self.is_paused.get() {
            self.waiting.take().into_iter().for_each(TaskId::enqueue);
        }
    }

    fn register(&self, task: TaskId) {
        let mut tasks = self.tasks.borrow_mut();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task);
    }
}

struct Task {
    /// `None` while the task is being polled and after it has finished.
    work: Option<(Work, Waker)>,
    process: Rc<Process>,
    is_aborted: bool,
}

/// The task scheduler. The module documentation describes its main loop.
pub(crate) struct Executor {
    pub(crate) timers: RefCell<Timers>,
    /// Indexed by `TaskId::index`.
    tasks: RefCell<Vec<Task>>,
    /// Picks the next task and the duration of each poll.
    random: RefCell<WindowedStream>,
    /// The index of the task being polled. Between polls it is `MAIN`.
    current: Cell<usize>,
}

impl Executor {
    pub(crate) fn new(seed: u64) -> Executor {
        let main = Task { work: None, process: Process::new(NodeId(0)), is_aborted: false };
        Executor {
            timers: RefCell::default(),
            tasks: RefCell::new(vec![main]),
            random: RefCell::new(WindowedStream::new(seed, Purpose::Scheduler, 0)),
            current: Cell::new(MAIN),
        }
    }

    /// Returns the process of the task being polled.
    pub(crate) fn current(&self) -> Rc<Process> {
        Rc::clone(&self.tasks.borrow()[self.current.get()].process)
    }

    /// Adds a task to `process`. The task never runs if the process is dead.
    pub(crate) fn spawn(&self, process: Rc<Process>, work: Work) -> TaskId {
        let id = TaskId::new();
        process.register(id);
        let task = Task { work: Some((work, id.waker())), process, is_aborted: false };
        let mut tasks = self.tasks.borrow_mut();
        match tasks.get_mut(id.index()) {
            Some(finished) => *finished = task,
            None => tasks.push(task),
        }
        id
    }

    /// Marks the task to be dropped when it is next scheduled.
    pub(crate) fn abort(&self, id: TaskId) {
        if !id.is_finished() {
            self.tasks.borrow_mut()[id.index()].is_aborted = true;
            id.wake();
        }
    }

    /// Kills a process. Tasks that were waiting for it to resume are dropped immediately.
    pub(crate) fn kill(&self, process: &Process) {
        for id in process.waiting.take() {
            let work = self.tasks.borrow_mut()[id.index()].work.take();
            drop(work.expect("a waiting task has its future"));
            id.end();
        }
        process.end();
    }

    /// Runs `main` as the supervisor, along with all tasks that it starts, until `main` completes.
    ///
    /// # Panics
    /// If a task panics, or on deadlock: no task is ready and no timer is pending.
    pub(crate) fn run<F: Future>(&self, main: F) -> F::Output {
        let clock = TimeHandle::current();
        let mut system_clock_ns = clock.elapsed().as_nanos() as u64;
        let mut main = Main::new(main);
        loop {
            let choose = |count| self.random.borrow_mut().at(now_ns()).below(count);
            while let Some(id) = wake::pick_ready(choose) {
                let took_time = if id.index() == MAIN {
                    if let Some(output) = main.poll_task() {
                        return output;
                    }
                    true
                } else {
                    self.poll_task(id)
                };
                if took_time {
                    let (min_ns, max_ns) = POLL_NS;
                    let now_ns = now_ns();
                    let took_ns = self.random.borrow_mut().at(now_ns).between(min_ns, max_ns);
                    self.advance_to(now_ns + took_ns);
                }
            }
            let next_ns = self.timers.borrow_mut().next_ns();
            self.advance_to(next_ns.expect("deadlock: no task is ready and no timer is pending"));
            if system_clock_ns + SYSTEM_TICK_NS <= now_ns() {
                clock.advance(Duration::from_nanos(now_ns() - system_clock_ns));
                system_clock_ns = now_ns();
            }
        }
    }

    /// Sets the time to `now_ns` and fires all due timers in the supervisor's context.
    #[inline]
    fn advance_to(&self, now_ns: u64) {
        NOW_NS.set(now_ns);
        while let Some(action) = self.pop_due(now_ns) {
            action.fire();
        }
    }

    #[inline]
    fn pop_due(&self, now_ns: u64) -> Option<Action> {
        self.timers.borrow_mut().pop_due(now_ns)
    }

    /// Polls or drops a task. Returns false if the task had to wait because its process is paused
    /// or busy.
    fn poll_task(&self, id: TaskId) -> bool {
        let mut tasks = self.tasks.borrow_mut();
        let Task { work, process, is_aborted } = &mut tasks[id.index()];
        let must_drop = process.is_dead.get() || *is_aborted;
        if (process.is_paused.get() || process.is_busy.get()) && !must_drop {
            process.delays.set(process.delays.get() + u64::from(process.is_busy.get()));
            process.waiting.borrow_mut().push(id);
            return false;
        }
        self.occupy_cpu(process);
        let _guard = CurrentTaskGuard::enter(self, id, process.node);
        // Declared after `_guard`, so it is dropped first if the poll panics.
        let (mut work, waker) = work.take().expect("a ready task has its future");
        drop(tasks);
        id.begin_poll(&waker);
        if must_drop || work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            drop(work);
            id.end();
        } else {
            id.end_poll();
            self.tasks.borrow_mut()[id.index()].work = Some((work, waker));
        }
        true
    }

    /// On a slow CPU, blocks the process's other tasks for the duration of this poll.
    fn occupy_cpu(&self, process: &Rc<Process>) {
        if process.poll_ns.get() != 0 {
            process.is_busy.set(true);
            let end_ns = now_ns() + process.poll_ns.get();
            let process = Rc::clone(process);
            self.timers
                .borrow_mut()
                .add(end_ns, Action::Run(Box::new(move || process.release_cpu())));
        }
    }
}

/// Sets the current task and node, and resets them to the supervisor when dropped.
struct CurrentTaskGuard<'a>(&'a Executor);

impl CurrentTaskGuard<'_> {
    fn enter(executor: &Executor, task: TaskId, node: NodeId) -> CurrentTaskGuard<'_> {
        THIS_NODE.set(node);
        executor.current.set(task.index());
        CurrentTaskGuard(executor)
    }
}

impl Drop for CurrentTaskGuard<'_> {
    fn drop(&mut self) {
        THIS_NODE.set(NodeId(0));
        self.0.current.set(MAIN);
    }
}

/// The supervisor's main task. It is stored apart from the other tasks because it may borrow.
struct Main<F: Future> {
    work: Option<Pin<Box<F>>>,
    id: TaskId,
    waker: Waker,
}

impl<F: Future> Main<F> {
    fn new(main: F) -> Main<F> {
        let id = TaskId::new();
        assert_eq!(id.index(), MAIN, "each simulation needs its own thread");
        Main { work: Some(Box::pin(main)), id, waker: id.waker() }
    }

    /// Polls the main task and returns its output if it has completed, which ends the run.
    fn poll_task(&mut self) -> Option<F::Output> {
        let mut work = self.work.take().expect("the main task was polled after completion");
        self.id.begin_poll(&self.waker);
        let Poll::Ready(output) = work.as_mut().poll(&mut Context::from_waker(&self.waker)) else {
            self.work = Some(work);
            self.id.end_poll();
            return None;
        };
        Some(output)
    }
}

impl<F: Future> Drop for Main<F> {
    /// Leaks the future. If another task's panic ended the run, no more code may run, including
    /// destructors.
    fn drop(&mut self) {
        mem::forget(self.work.take());
    }
}
