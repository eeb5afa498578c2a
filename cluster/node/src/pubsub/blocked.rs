//! The blocked clients of this node, and their messages to and from the `WaitQueues` of all nodes.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime::memory::scaled;
use evenkeel_wire::peer::pubsub::Frame;
use evenkeel_wire::peer::pubsub::waits::{Event, Query, Status, Wait};
use evenkeel_wire::reply::Reply;
use tokio::sync::Notify;

use super::Broker;
use super::wait_queues::{LengthRead, WaitQueues, first};
use crate::command::BlockingPop;
use crate::context::now;
use crate::diagnostics::counters::count;
use crate::work_memory::NO_MEMORY;

/// Maximum size of the keys that one command and all clients of a node wait for, and what a key takes beyond
/// its bytes.
const COMMAND_SIZE_MAX: usize = 4 * 1024 * 1024;
const TOTAL_SIZE_MAX: usize = 64 * 1024 * 1024;
const KEY_OVERHEAD: usize = 32;

/// A client in a blocking command.
#[derive(Debug, Default)]
pub struct Waiter {
    pub(crate) woken: Notify,
    /// The reply with which the command must end.
    pub(crate) end: RefCell<Option<Reply>>,
    /// The keyspace, and the keys that the command may change. They are set once it has blocked.
    pub(crate) targets: OnceCell<(u8, Vec<Bytes>)>,
    round: Cell<u64>,
    /// From each node that has one of its queues.
    statuses: RefCell<BTreeMap<ReplicaId, Status>>,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Blocked {
    queues: RefCell<WaitQueues>,
    reads_due: Notify,
    waiters: RefCell<BTreeMap<u64, Rc<Waiter>>>,
    /// Those that may be about to pop.
    woken: RefCell<BTreeSet<u64>>,
    arrival_count: Cell<u64>,
    size: Cell<usize>,
}

/// A waiter's place in the queues of its keys, until it is dropped.
pub(crate) struct Place<'a> {
    broker: &'a Broker,
    waiter: &'a Waiter,
    id: u64,
    queries: BTreeMap<ReplicaId, Query>,
    size: usize,
}

impl Waiter {
    /// Ends the command with this reply, unless a pop that has started gets an element.
    pub fn end_with(&self, reply: Reply) {
        self.end.replace(Some(reply));
        self.woken.notify_one();
    }

    /// Combines the statuses of all nodes.
    pub(crate) fn status(&self) -> Status {
        self.statuses.borrow().values().fold(
            Status { is_complete: true, ..Status::default() },
            |all, it| Status {
                is_complete: all.is_complete && it.is_complete,
                granted: first(all.granted, it.granted),
                contended: first(all.contended, it.contended),
                unknown: first(all.unknown, it.unknown),
            },
        )
    }
}

impl Broker {
    /// `nodes` have the queues of the keys. Fails with the text of the error reply past a limit.
    pub(crate) fn enqueue<'a>(
        &'a self,
        waiter: &'a Rc<Waiter>,
        (keyspace, pop): (u8, &BlockingPop),
        nodes: &[ReplicaId],
    ) -> Result<Place<'a>, String> {
        let size = pop.keys.iter().map(|key| KEY_OVERHEAD + key.len()).sum();
        let total_max = scaled(TOTAL_SIZE_MAX);
        if COMMAND_SIZE_MAX < size || total_max < self.blocked.size.get() + size {
            return Err(format!(
                "ERR a client can wait for {COMMAND_SIZE_MAX} bytes of keys, and those of a node for {total_max}"
            ));
        } else if self.context.work_memory().must_stop(self.blocked.size.get()) {
            return Err(NO_MEMORY.to_owned());
        }
        let mut queries = BTreeMap::new();
        for ((priority, key), node) in (0..).zip(&pop.keys).zip(nodes) {
            let query: &mut Query = queries.entry(*node).or_insert_with(|| pop.query(keyspace));
            query.keys.push(key.clone());
            query.priorities.push(priority);
        }
        count(&self.blocked.arrival_count);
        let id = (self.run_id() >> 1) + self.blocked.arrival_count.get();
        self.blocked.size.update(|it| it + size);
        self.blocked.waiters.borrow_mut().insert(id, Rc::clone(waiter));
        waiter.statuses.take();
        Ok(Place { broker: self, waiter, id, queries, size })
    }

    /// Returns whether a blocked client of this node may be about to change a key.
    pub fn is_being_popped(&self, keyspace: u8, key: &[u8]) -> bool {
        let woken = self.blocked.woken.borrow();
        let waiters = self.blocked.waiters.borrow();
        let mut targets = woken.iter().filter_map(|id| waiters[id].targets.get());
        targets.any(|(number, keys)| *number == keyspace && keys.iter().any(|it| it == key))
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.blocked.waiters.borrow().is_empty()
    }

    /// Makes this node's clients query again, in the order of their arrival.
    pub(crate) fn wake_waiters(&self) {
        self.blocked.waiters.borrow().values().for_each(|it| it.woken.notify_one());
    }

    pub(crate) async fn wait_for_length_reads(&self) {
        self.blocked.reads_due.notified().await;
    }

    /// Ends that wait, for a shutdown.
    pub(crate) fn end_length_reads(&self) {
        self.blocked.reads_due.notify_one();
    }

    pub(crate) fn take_length_reads(&self) -> Vec<LengthRead> {
        self.blocked.queues.borrow_mut().take_reads()
    }

    pub(crate) fn finish_length_reads(
        &self,
        results: impl IntoIterator<Item = (LengthRead, Option<u64>)>,
    ) {
        let now_us = now().0;
        self.change_queues(|queues| {
            results.into_iter().for_each(|(read, len)| queues.finish_read(read, len, now_us))
        });
    }

    pub(super) fn has_queued_clients(&self) -> bool {
        !self.blocked.queues.borrow().is_empty()
    }

    pub(super) fn expire_waiters(&self) {
        self.change_queues(|it| it.expire(now().0, |node| self.reaches(node)));
    }

    /// Handles a write on this node that may have given a key elements.
    pub(super) fn announce_elements(&self, keyspace: u8, key: &[u8]) {
        self.change_queues(|it| it.on_write(keyspace, key));
    }

    pub(super) fn on_wait(&self, from: ReplicaId, &Wait { id, round, ref event }: &Wait) {
        let status = match event {
            Some(Event::Query(query)) => {
                self.has_blocked_clients.set(true);
                return self.change_queues(|it| it.query((from, id), round, query, now().0));
            }
            Some(Event::Leave(())) => return self.change_queues(|it| it.leave((from, id))),
            Some(Event::Status(status)) => Some(*status),
            Some(Event::Written(())) | None => None,
        };
        let waiters = self.blocked.waiters.borrow();
        let Some(waiter) =
            waiters.get(&id).filter(|it| status.is_none() || it.round.get() == round)
        else {
            return;
        };
        waiter.statuses.borrow_mut().extend(status.map(|it| (from, it)));
        if status.is_none_or(|it| it.granted.is_some())
            && waiter.targets.get().is_some_and(|(_, keys)| !keys.is_empty())
        {
            self.blocked.woken.borrow_mut().insert(id);
        }
        waiter.woken.notify_one();
    }

    fn change_queues(&self, change: impl FnOnce(&mut WaitQueues)) {
        let mut queues = self.blocked.queues.borrow_mut();
        change(&mut queues);
        if queues.has_due_reads() {
            self.blocked.reads_due.notify_one();
        }
        queues.take_messages().into_iter().for_each(|(to, wait)| self.send_wait(to, wait));
    }

    fn send_wait(&self, to: ReplicaId, wait: Wait) {
        if self.context.is_self(to) {
            return self.on_wait(to, &wait);
        }
        let mut frame = Frame { wait: Some(wait), ..Frame::default() };
        self.send_to(to, &mut frame);
    }
}

impl Place<'_> {
    /// Starts a round; see `Query`.
    pub(crate) fn query(&self, kept: Option<u32>, waited_us: u64) {
        count(&self.waiter.round);
        for (node, query) in &self.queries {
            let granted = self
                .waiter
                .statuses
                .borrow()
                .get(node)
                .and_then(|it| it.granted)
                .filter(|it| Some(*it) == kept);
            let is_complete = kept.is_some_and(|it| it <= query.priorities[0]);
            self.waiter
                .statuses
                .borrow_mut()
                .insert(*node, Status { is_complete, granted, ..Status::default() });
            self.send(*node, Event::Query(Query { kept, waited_us, ..query.clone() }));
        }
    }

    /// Records that the client has nothing to pop.
    pub(crate) fn set_idle(&self) {
        self.broker.blocked.woken.borrow_mut().remove(&self.id);
    }

    fn send(&self, to: ReplicaId, event: Event) {
        self.broker.send_wait(
            to,
            Wait { id: self.id, round: self.waiter.round.get(), event: Some(event) },
        );
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.set_idle();
        self.broker.blocked.waiters.borrow_mut().remove(&self.id);
        self.broker.blocked.size.update(|it| it - self.size);
        self.queries.keys().for_each(|node| self.send(*node, Event::Leave(())));
    }
}
