//! Who runs next, and when: the tasks of all nodes on one thread, in an order that the seed decides.
//!
//! ```text
//! wake ─▶ ready ─drawn at random─▶ a turn: polled, or dropped if its process is dead ─▶ 50 to 100 ns pass
//! time has passed ─▶ the timers that are due happen, between two turns
//! nothing is ready ─▶ time jumps to the next timer
//! ```
//!
//! On a slow processor a turn takes longer: the node's next one has to wait, all others go on.
//!
//! One task of madsim's runs all of this. madsim stays around it for what dependencies ask of the system:
//! randomness, clocks, the seeds of std's hash maps.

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
use super::streams::{Moments, Purpose};
use super::timers::{Action, Timers};

mod wake;

/// Time that a turn takes, in nanoseconds: from the first to the second.
const TURN_NS: (u64, u64) = (50, 100);
/// Who asks the system for the time finds a coarse clock, as of a kernel with 250 ticks a second; in nanoseconds.
const SYSTEM_TICK_NS: u64 = 4_000_000;
/// The place of the supervisor's main task, which is the first there is.
const MAIN: usize = 0;

/// Names a simulated node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(crate) u64);

impl fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// What a task does, whatever it gives back.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()>>>;

thread_local! {
    /// Nothing is asked for more often, so it is kept where that takes one instruction.
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
    /// The same of the node whose turn it is.
    static THIS_NODE: Cell<NodeId> = const { Cell::new(NodeId(0)) };
}

/// True time in nanoseconds since the run began.
#[inline]
pub fn now_ns() -> u64 {
    NOW_NS.get()
}

/// The node whose turn it is.
#[inline]
pub fn this_node() -> NodeId {
    THIS_NODE.get()
}

/// One life of a node, as far as its tasks go.
pub(crate) struct Process {
    node: NodeId,
    is_dead: Cell<bool>,
    is_paused: Cell<bool>,
    /// What each turn takes beside the usual, in nanoseconds.
    turn_ns: Cell<u64>,
    /// The last turn is still taking time.
    is_busy: Cell<bool>,
    /// How often a task had to wait for that.
    delays: Cell<u64>,
    /// In the order in which they were made; some may be over.
    tasks: RefCell<Vec<TaskId>>,
    /// Those that wanted a turn while it was paused or busy.
    waiting: RefCell<Vec<TaskId>>,
}

impl Process {
    pub(crate) fn new(node: NodeId) -> Rc<Process> {
        Rc::new(Process {
            node,
            is_dead: Cell::new(false),
            is_paused: Cell::new(false),
            turn_ns: Cell::new(0),
            is_busy: Cell::new(false),
            delays: Cell::new(0),
            tasks: RefCell::default(),
            waiting: RefCell::default(),
        })
    }

    /// All its tasks are dropped, each at a turn of its own.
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

    pub(crate) fn slow_down(&self, turn_ns: u64) {
        self.turn_ns.set(turn_ns);
    }

    pub(crate) fn delays(&self) -> u64 {
        self.delays.get()
    }

    /// A turn that took its time is over.
    fn end_turn(&self) {
        self.is_busy.set(false);
        if !self.is_paused.get() {
            self.waiting.take().into_iter().for_each(TaskId::enqueue);
        }
    }

    fn remember(&self, task: TaskId) {
        let mut tasks = self.tasks.borrow_mut();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_over());
        }
        tasks.push(task);
    }
}

struct Task {
    /// Not while it has its turn, nor when it is over.
    work: Option<(Work, Waker)>,
    process: Rc<Process>,
    is_aborted: bool,
}

/// See the module's text.
pub(crate) struct Executor {
    pub(crate) timers: RefCell<Timers>,
    /// By place.
    tasks: RefCell<Vec<Task>>,
    /// Decides whose turn it is, and how long that takes.
    random: RefCell<Moments>,
    /// The place of the task whose turn it is; between two turns it is the supervisor's.
    current: Cell<usize>,
}

impl Executor {
    pub(crate) fn new(seed: u64) -> Executor {
        let main = Task { work: None, process: Process::new(NodeId(0)), is_aborted: false };
        Executor {
            timers: RefCell::default(),
            tasks: RefCell::new(vec![main]),
            random: RefCell::new(Moments::new(seed, Purpose::Turns, 0)),
            current: Cell::new(MAIN),
        }
    }

    /// The process whose turn it is.
    pub(crate) fn current(&self) -> Rc<Process> {
        Rc::clone(&self.tasks.borrow()[self.current.get()].process)
    }

    /// Adds a task to a process. If that is dead the task never runs.
    pub(crate) fn spawn(&self, process: Rc<Process>, work: Work) -> TaskId {
        let id = TaskId::new();
        process.remember(id);
        let task = Task { work: Some((work, id.waker())), process, is_aborted: false };
        let mut tasks = self.tasks.borrow_mut();
        match tasks.get_mut(id.place()) {
            Some(over) => *over = task,
            None => tasks.push(task),
        }
        id
    }

    /// The task is to be dropped at its next turn.
    pub(crate) fn abort(&self, id: TaskId) {
        if !id.is_over() {
            self.tasks.borrow_mut()[id.place()].is_aborted = true;
            id.wake();
        }
    }

    /// Ends a process; what waits for it to be resumed is dropped at once.
    pub(crate) fn kill(&self, process: &Process) {
        for id in process.waiting.take() {
            let work = self.tasks.borrow_mut()[id.place()].work.take();
            drop(work.expect("whoever waits for a turn is there"));
            id.end();
        }
        process.end();
    }

    /// Runs `main` as the supervisor, and everything that it starts, until `main` has ended and nobody
    /// else wants a turn at that moment.
    ///
    /// # Panics
    /// With whoever panics, and when everybody waits for ever.
    pub(crate) fn run<F: Future>(&self, main: F) -> F::Output {
        let clock = TimeHandle::current();
        let mut told_ns = clock.elapsed().as_nanos() as u64;
        let mut main = Main::new(main);
        loop {
            let choose = |count| self.random.borrow_mut().at(now_ns()).below(count);
            while let Some(id) = wake::draw(choose) {
                let took_time = if id.place() == MAIN {
                    if let Some(output) = main.turn() {
                        return output;
                    }
                    true
                } else {
                    self.turn(id)
                };
                if took_time {
                    let (least, most) = TURN_NS;
                    let now_ns = now_ns();
                    let took_ns = self.random.borrow_mut().at(now_ns).between(least, most);
                    self.pass_to(now_ns + took_ns);
                }
            }
            let next_ns = self.timers.borrow_mut().next_ns();
            self.pass_to(next_ns.expect("everybody waits for ever"));
            if told_ns + SYSTEM_TICK_NS <= now_ns() {
                clock.advance(Duration::from_nanos(now_ns() - told_ns));
                told_ns = now_ns();
            }
        }
    }

    /// It is later, and whatever is due by now happens, as the supervisor's doing.
    #[inline]
    fn pass_to(&self, now_ns: u64) {
        NOW_NS.set(now_ns);
        while let Some(action) = self.pop_due(now_ns) {
            action.happen();
        }
    }

    #[inline]
    fn pop_due(&self, now_ns: u64) -> Option<Action> {
        self.timers.borrow_mut().pop_due(now_ns)
    }

    /// Whether it took any time.
    fn turn(&self, id: TaskId) -> bool {
        let mut tasks = self.tasks.borrow_mut();
        let Task { work, process, is_aborted } = &mut tasks[id.place()];
        let is_condemned = process.is_dead.get() || *is_aborted;
        if (process.is_paused.get() || process.is_busy.get()) && !is_condemned {
            process.delays.set(process.delays.get() + u64::from(process.is_busy.get()));
            process.waiting.borrow_mut().push(id);
            return false;
        }
        self.occupy(process);
        let _here = Here::enter(self, id, process.node);
        // Dropped before `_here`, should it panic.
        let (mut work, waker) = work.take().expect("whoever wants a turn is there");
        drop(tasks);
        id.run(&waker);
        if is_condemned || work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            drop(work);
            id.end();
        } else {
            id.rest();
            self.tasks.borrow_mut()[id.place()].work = Some((work, waker));
        }
        true
    }

    /// Until this turn is over on a slow processor, nobody else of its process gets one.
    fn occupy(&self, process: &Rc<Process>) {
        if process.turn_ns.get() != 0 {
            process.is_busy.set(true);
            let end_ns = now_ns() + process.turn_ns.get();
            let process = Rc::clone(process);
            self.timers.borrow_mut().add(end_ns, Action::Run(Box::new(move || process.end_turn())));
        }
    }
}

/// While it exists, it is not the supervisor's main task that has its turn.
struct Here<'a>(&'a Executor);

impl Here<'_> {
    fn enter(executor: &Executor, task: TaskId, node: NodeId) -> Here<'_> {
        THIS_NODE.set(node);
        executor.current.set(task.place());
        Here(executor)
    }
}

impl Drop for Here<'_> {
    fn drop(&mut self) {
        THIS_NODE.set(NodeId(0));
        self.0.current.set(MAIN);
    }
}

/// The supervisor's main task. It may borrow, so it is not kept with the others.
struct Main<F: Future> {
    work: Option<Pin<Box<F>>>,
    id: TaskId,
    waker: Waker,
}

impl<F: Future> Main<F> {
    fn new(main: F) -> Main<F> {
        let id = TaskId::new();
        assert_eq!(
            id.place(),
            MAIN,
            "a thread holds one world: start the next one in a new thread"
        );
        Main { work: Some(Box::pin(main)), id, waker: id.waker() }
    }

    /// What it has come to, if it has: nobody gets a turn after that.
    fn turn(&mut self) -> Option<F::Output> {
        let mut work = self.work.take().expect("it ends once");
        self.id.run(&self.waker);
        let Poll::Ready(output) = work.as_mut().poll(&mut Context::from_waker(&self.waker)) else {
            self.work = Some(work);
            self.id.rest();
            return None;
        };
        Some(output)
    }
}

impl<F: Future> Drop for Main<F> {
    /// Another task's panic has ended the run: nothing may happen any more, destructors included.
    fn drop(&mut self) {
        mem::forget(self.work.take());
    }
}
