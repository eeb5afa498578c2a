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
//!
//! **Invariant.** A task is in `READY` once or not at all: its signal says which.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use madsim::time::TimeHandle;

use super::streams::{Moments, Purpose};
use super::timers::{Action, Timers};

/// Time that a turn takes, in nanoseconds: from the first to the second.
const TURN_NS: (u64, u64) = (50, 100);
/// Who asks the system for the time finds a coarse clock, as of a kernel with 250 ticks a second; in nanoseconds.
const SYSTEM_TICK_NS: u64 = 4_000_000;
/// The place of the supervisor's main task, which is not among the others.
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
    /// The places of those that want a turn.
    static READY: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    /// Nothing is asked for more often, so it is kept where that takes one instruction.
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
    /// The same of the node whose turn it is.
    static THIS_NODE: Cell<NodeId> = const { Cell::new(NodeId(0)) };
    /// Of the task that has its turn, or had the last one.
    static THIS_TASK: RefCell<Option<Wakeup>> = const { RefCell::new(None) };
}

/// True time in nanoseconds since the run began.
#[inline]
pub fn now_ns() -> u64 {
    NOW_NS.get()
}

/// A waker that stays on this thread: to keep one takes no atomic instruction, and sockets and timers keep one at
/// nearly every turn.
#[derive(Clone)]
pub(crate) struct Wakeup(Rc<Waker>);

impl Wakeup {
    pub(crate) fn of(context: &Context<'_>) -> Wakeup {
        let own = THIS_TASK.with_borrow(|own| own.clone().filter(|own| own.is_of(context)));
        own.unwrap_or_else(|| Wakeup(Rc::new(context.waker().clone())))
    }

    /// As `Waker::will_wake`.
    pub(crate) fn is_of(&self, context: &Context<'_>) -> bool {
        self.0.will_wake(context.waker())
    }

    pub(crate) fn wake(self) {
        self.0.wake_by_ref();
    }
}

/// Wakes one task. (Only this thread ever does, but a waker may be sent anywhere.)
pub(crate) struct Signal {
    place: usize,
    state: AtomicU8,
    is_aborted: AtomicBool,
}

const ASLEEP: u8 = 0;
const AWAKE: u8 = 1;
const RUNNING: u8 = 2;
/// It was woken while it ran.
const RESTLESS: u8 = 3;
const OVER: u8 = 4;

impl Signal {
    /// Of a task that wants its first turn.
    fn new(place: usize) -> Arc<Signal> {
        let (state, is_aborted) = (AtomicU8::new(AWAKE), AtomicBool::new(false));
        Arc::new(Signal { place, state, is_aborted })
    }

    fn state(&self) -> u8 {
        self.state.load(Ordering::Relaxed)
    }

    fn set(&self, state: u8) {
        self.state.store(state, Ordering::Relaxed);
    }

    /// The task is to be dropped at its next turn.
    pub(crate) fn abort(self: &Arc<Signal>) {
        self.is_aborted.store(true, Ordering::Relaxed);
        self.wake_by_ref();
    }

    /// A turn has ended, and the task has not.
    fn rest(&self) {
        if self.state() == RESTLESS {
            self.set(AWAKE);
            enqueue(self.place);
        } else {
            self.set(ASLEEP);
        }
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Signal>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Signal>) {
        match self.state() {
            ASLEEP => {
                self.set(AWAKE);
                enqueue(self.place);
            }
            RUNNING => self.set(RESTLESS),
            _ => (),
        }
    }
}

fn enqueue(place: usize) {
    // When the thread ends nobody gets a turn any more.
    let _ended = READY.try_with(|ready| ready.borrow_mut().push(place));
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
    tasks: RefCell<Vec<Arc<Signal>>>,
    /// Those that wanted a turn while it was paused or busy.
    waiting: RefCell<Vec<usize>>,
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
        self.tasks.take().iter().for_each(Wake::wake_by_ref);
    }

    pub(crate) fn pause(&self) {
        self.is_paused.set(true);
    }

    pub(crate) fn resume(&self) {
        self.is_paused.set(false);
        self.waiting.take().into_iter().for_each(enqueue);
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
            self.waiting.take().into_iter().for_each(enqueue);
        }
    }

    fn remember(&self, signal: &Arc<Signal>) {
        let mut tasks = self.tasks.borrow_mut();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| task.state() != OVER);
        }
        tasks.push(Arc::clone(signal));
    }
}

struct Task {
    work: Work,
    process: Rc<Process>,
    signal: Arc<Signal>,
    wakeup: Wakeup,
}

#[derive(Default)]
struct Tasks {
    /// By place; nothing where there is none, or where it has its turn.
    all: Vec<Option<Box<Task>>>,
    free: Vec<usize>,
}

/// See the module's text.
pub(crate) struct Executor {
    pub(crate) timers: RefCell<Timers>,
    tasks: RefCell<Tasks>,
    /// Decides whose turn it is, and how long that takes.
    random: RefCell<Moments>,
    /// Whose turn it is.
    current: RefCell<Rc<Process>>,
}

impl Executor {
    pub(crate) fn new(seed: u64) -> Rc<Executor> {
        Rc::new(Executor {
            timers: RefCell::default(),
            tasks: RefCell::new(Tasks { all: vec![None], free: Vec::new() }),
            random: RefCell::new(Moments::new(seed, Purpose::Turns, 0)),
            current: RefCell::new(Process::new(NodeId(0))),
        })
    }

    /// The process whose turn it is.
    pub(crate) fn current(&self) -> Rc<Process> {
        Rc::clone(&self.current.borrow())
    }

    /// The node whose turn it is.
    pub(crate) fn this_node(&self) -> NodeId {
        THIS_NODE.get()
    }

    /// Adds a task to a process. If that is dead the task never runs.
    pub(crate) fn spawn(&self, process: &Rc<Process>, work: Work) -> Arc<Signal> {
        let mut tasks = self.tasks.borrow_mut();
        let place = tasks.free.pop().unwrap_or_else(|| {
            tasks.all.push(None);
            tasks.all.len() - 1
        });
        let signal = Signal::new(place);
        process.remember(&signal);
        let (process, wakeup) = (Rc::clone(process), Wakeup(Rc::new(Arc::clone(&signal).into())));
        tasks.all[place] =
            Some(Box::new(Task { work, process, signal: Arc::clone(&signal), wakeup }));
        enqueue(place);
        signal
    }

    /// Ends a process; what waits for it to be resumed is dropped at once.
    pub(crate) fn kill(&self, process: &Process) {
        for place in process.waiting.take() {
            let task = self.tasks.borrow_mut().all[place].take();
            self.bury(*task.expect("whoever waits for a turn is there"));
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
        enqueue(MAIN);
        loop {
            while let Some(place) = self.draw() {
                let took_time = if place == MAIN {
                    if let Some(output) = main.turn() {
                        return output;
                    }
                    true
                } else {
                    self.turn(place)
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

    /// One of those that are ready.
    #[inline]
    fn draw(&self) -> Option<usize> {
        READY.with_borrow_mut(|ready| match ready.len() as u64 {
            0 | 1 => ready.pop(),
            count => {
                let drawn = self.random.borrow_mut().at(now_ns()).below(count);
                Some(ready.swap_remove(drawn as usize))
            }
        })
    }

    /// It is later, and whatever is due by now happens, as the supervisor's doing.
    #[inline]
    fn pass_to(&self, now_ns: u64) {
        NOW_NS.set(now_ns);
        while self.timers.borrow().may_be_due(now_ns) && self.let_happen(now_ns) {}
    }

    /// The next thing that is due; whether there was one.
    #[inline(never)]
    fn let_happen(&self, now_ns: u64) -> bool {
        let due = self.timers.borrow_mut().pop_due(now_ns);
        due.map(Action::happen).is_some()
    }

    /// Whether it took any time.
    fn turn(&self, place: usize) -> bool {
        let task = self.tasks.borrow_mut().all[place].take();
        let task = task.expect("whoever wants a turn is there");
        let process = Rc::clone(&task.process);
        let is_condemned = process.is_dead.get() || task.signal.is_aborted.load(Ordering::Relaxed);
        if (process.is_paused.get() || process.is_busy.get()) && !is_condemned {
            process.delays.set(process.delays.get() + u64::from(process.is_busy.get()));
            process.waiting.borrow_mut().push(place);
            self.tasks.borrow_mut().all[place] = Some(task);
            return false;
        }
        self.occupy(&process);
        THIS_NODE.set(process.node);
        let _here = Here { executor: self, before: self.current.replace(process) };
        let mut task = task; // Dropped before `_here`, should it panic.
        if is_condemned {
            self.bury(*task);
            return true;
        }
        task.signal.set(RUNNING);
        THIS_TASK.set(Some(task.wakeup.clone()));
        match task.work.as_mut().poll(&mut Context::from_waker(&task.wakeup.0)) {
            Poll::Ready(()) => self.bury(*task),
            Poll::Pending => {
                task.signal.rest();
                self.tasks.borrow_mut().all[place] = Some(task);
            }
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

    /// Drops what a task holds, and gives its place to others.
    fn bury(&self, task: Task) {
        let Task { work, signal, .. } = task;
        drop(work);
        signal.set(OVER);
        self.tasks.borrow_mut().free.push(signal.place);
    }
}

/// While it exists, another process has its turn.
struct Here<'a> {
    executor: &'a Executor,
    before: Rc<Process>,
}

impl Drop for Here<'_> {
    fn drop(&mut self) {
        THIS_NODE.set(self.before.node);
        mem::swap(&mut *self.executor.current.borrow_mut(), &mut self.before);
    }
}

/// The supervisor's main task. It may borrow, so it is not kept with the others.
struct Main<F: Future> {
    work: Option<Pin<Box<F>>>,
    signal: Arc<Signal>,
}

impl<F: Future> Main<F> {
    fn new(main: F) -> Main<F> {
        Main { work: Some(Box::pin(main)), signal: Signal::new(MAIN) }
    }

    /// What it has come to, if it has: nobody gets a turn after that.
    fn turn(&mut self) -> Option<F::Output> {
        let mut work = self.work.take().expect("it ends once");
        self.signal.set(RUNNING);
        let waker = Waker::from(Arc::clone(&self.signal));
        match work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => {
                drop(work);
                self.signal.set(OVER);
                Some(output)
            }
            Poll::Pending => {
                self.work = Some(work);
                self.signal.rest();
                None
            }
        }
    }
}

impl<F: Future> Drop for Main<F> {
    /// Another task's panic has ended the run: nothing may happen any more, destructors included.
    fn drop(&mut self) {
        mem::forget(self.work.take());
    }
}
