//! Requests of other nodes, until somebody works on them.
//!
//! A few bytes may ask for megabytes, and what was done is not undone when there is no room for the answer:
//! what `GETDEL` returned is gone. So a request is taken up once its answer has room on the way back. Until then
//! it is held back, and so is what its sender asks for behind it: a shard's log has writes in the order in which
//! they came.
//!
//! **Invariant.** Nothing has been done for a request that is held back: to refuse it does no harm.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{Busy, ForwardOutcome, ForwardReply};

use crate::command::{Request, Task};
use crate::router::forward_server::ForwardServer;
use crate::transport::Promise;

/// A request that was held back for longer is refused: its sender soon takes the answer for lost, and must not
/// do so after the request was carried out.
const HELD_US_MAX: u64 = 400_000;

/// Requests of one peer that are held back, in bytes, unless there is only one.
const HELD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How often their age is looked at while nothing moves.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// An answer has so many bytes beside what was asked for.
const ANSWER_OVERHEAD: usize = 64;

/// What one peer asks for and has to wait for, in the order in which it came.
#[derive(Default)]
pub(crate) struct Queue {
    requests: VecDeque<Held>,
    bytes: usize,
}

struct Held {
    id: u64,
    request: Request,
    since_us: u64,
}

/// What becomes of the first request in a queue.
enum Next {
    TakenUp(Asked),
    Waits,
    /// There is none: the queue is gone.
    None,
}

/// What another node asked this one to lead.
pub(crate) struct Asked {
    pub(crate) id: u64,
    pub(crate) request: Request,
    /// Room for the answer, on the way to who asked.
    pub(crate) promise: Promise,
    /// It had to wait before it was looked up.
    pub(crate) is_late: bool,
}

impl ForwardServer {
    /// Takes a request up as soon as its answer has room.
    pub(crate) fn admit(self: &Rc<Self>, from: ReplicaId, id: u64, request: Request) {
        self.served.set(self.served.get() + 1);
        let is_pressed_by_pins =
            self.held.borrow().contains_key(&from) && keeps_order(&request.task);
        if !is_pressed_by_pins
            && let Some(promise) = self.peers.promise(from, self.answer_size(&request))
        {
            return self.serve_admitted(Asked { id, request, promise, is_late: false });
        }
        let mut held = self.held.borrow_mut();
        let is_first = !held.contains_key(&from);
        let queue = held.entry(from).or_default();
        let bytes = queue.bytes + request.size();
        if HELD_BYTES_MAX < bytes && !is_first {
            return self.turn_away(from, id);
        }
        queue.bytes = bytes;
        let since_us = runtime::clock::monotonic_us();
        queue.requests.push_back(Held { id, request, since_us });
        if is_first {
            drop(runtime::spawn(Rc::clone(self).serve_held(from)));
        }
    }

    /// Takes up what is held back of one peer, as there is room. Ends with the queue.
    async fn serve_held(self: Rc<Self>, from: ReplicaId) {
        loop {
            match self.next_held(from) {
                Next::TakenUp(asked) => self.serve_admitted(asked),
                Next::Waits => {
                    let _room = runtime::timeout(LOOK_INTERVAL, self.peers.room(from)).await;
                }
                Next::None => return,
            }
        }
    }

    fn next_held(&self, from: ReplicaId) -> Next {
        let mut held = self.held.borrow_mut();
        let queue = held.get_mut(&from).expect("it is there as long as its task");
        let oldest_us = queue.requests.front().map_or(0, |first| first.since_us);
        if HELD_US_MAX < runtime::clock::monotonic_us().saturating_sub(oldest_us) {
            // All of them: none may overtake another.
            queue.requests.drain(..).for_each(|held| self.turn_away(from, held.id));
        }
        let Some(Held { id, request, since_us }) = queue.requests.pop_front() else {
            held.remove(&from);
            return Next::None;
        };
        match self.peers.promise(from, self.answer_size(&request)) {
            Some(promise) => {
                queue.bytes -= request.size();
                Next::TakenUp(Asked { id, request, promise, is_late: false })
            }
            None => {
                queue.requests.push_front(Held { id, request, since_us });
                Next::Waits
            }
        }
    }

    /// Has a peer ask again. If that does not arrive, it does so too.
    fn turn_away(&self, from: ReplicaId, id: u64) {
        self.served.set(self.served.get() - 1);
        let outcome = Some(ForwardOutcome::Busy(Busy {}));
        self.peers.send(
            from,
            &Frame::ForwardReply(ForwardReply { id, outcome, ..ForwardReply::default() }),
        );
    }

    fn answer_size(&self, request: &Request) -> usize {
        ANSWER_OVERHEAD
            + match &request.task {
                Task::Command(owned) => self.reply_sizes.reply_size_of(owned),
                Task::Transaction { commands, .. } => {
                    commands.iter().map(|owned| self.reply_sizes.reply_size_of(owned)).sum()
                }
                Task::Range { .. } | Task::BackupNext { .. } | Task::Value { .. } => VALUE_SIZE_MAX,
                Task::Flush { .. }
                | Task::Versions(_)
                | Task::OpenSession { .. }
                | Task::Place(_)
                | Task::Transfer(_)
                | Task::Describe
                | Task::Progress
                | Task::BackupBegin { .. }
                | Task::BackupEnd { .. } => 0,
            }
    }
}

/// Whether a request must not overtake others of its sender.
fn keeps_order(task: &Task) -> bool {
    matches!(
        task,
        Task::Command(_) | Task::Transaction { .. } | Task::Flush { .. } | Task::Range { .. }
    )
}
