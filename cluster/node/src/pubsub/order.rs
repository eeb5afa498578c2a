//! Makes the transactions on a key publish in the order of their commits, each from its client's node.
//!
//! A transaction has a time from `ScriptClock`, which is later than that of all before it on its keys. It asks
//! each node to reply once that has none left that may be earlier.
//!
//! **Invariant.** A transaction has its ticket before it starts, and until its messages have arrived.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::pubsub::{Frame, OrderQuery};
use tokio::sync::oneshot;

use super::{Broker, WAIT_MAX, ping};
use crate::command::Statement;
use crate::context::now;
use crate::diagnostics::observe::digest;
use crate::placement::Route;

/// Further keys of a transaction are not compared.
const KEY_COUNT_MAX: usize = 16_384;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Order(RefCell<State>);

#[derive(Default, evenkeel_derive::Tables)]
struct State {
    tickets: BTreeMap<u64, Entry>,
    ticket_count: u64,
    /// The tickets whose messages are on their way.
    sent: Vec<Sent>,
}

struct Entry {
    /// Its time is 0 until the commit.
    query: OrderQuery,
    /// The nodes whose replies it awaits. The sender is dropped after the last.
    awaited: Option<(Vec<ReplicaId>, oneshot::Sender<()>)>,
    /// The queries that wait for this ticket.
    waiting: Vec<Waiting>,
    is_sent: bool,
}

struct Waiting {
    from: ReplicaId,
    id: u64,
    time_us: u64,
    /// The tickets that may be earlier.
    tickets: Vec<u64>,
}

struct Sent {
    ticket: u64,
    until_us: u64,
    /// The pings that have followed the messages.
    pings: Vec<(ReplicaId, u64)>,
}

/// A transaction that may publish.
pub struct Ticket {
    broker: Rc<Broker>,
    id: u64,
}

impl Broker {
    /// Returns `None` if the order of the replies is that of the commits, or cannot be kept.
    pub fn take_ticket(self: &Rc<Self>, keyspace: u8, statements: &[Statement]) -> Option<Ticket> {
        if statements.is_empty() || !self.placement.route(keyspace).is_some_and(Route::has_leaders)
        {
            return None;
        }
        let mut keys =
            Vec::from_iter(statements.iter().flat_map(Statement::keys).map(|key| digest(0, key)));
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(KEY_COUNT_MAX);
        let state = &mut *self.order.0.borrow_mut();
        state.ticket_count += 1;
        let id = (self.run_id() >> 1) + state.ticket_count;
        let query = OrderQuery { id, keyspace: keyspace.into(), keys, time_us: 0 };
        state
            .tickets
            .insert(id, Entry { query, awaited: None, waiting: Vec::new(), is_sent: false });
        Some(Ticket { broker: Rc::clone(self), id })
    }

    pub(super) fn on_order_query(&self, from: ReplicaId, query: &OrderQuery) {
        let shares_key = |other: &OrderQuery| {
            other.keyspace == query.keyspace
                && (other.keys == query.keys
                    || other.keys.iter().any(|key| query.keys.binary_search(key).is_ok()))
        };
        let state = self.order.0.borrow();
        let tickets =
            state.tickets.iter().filter(|(_, it)| shares_key(&it.query)).map(|it| *it.0).collect();
        drop(state);
        self.resume_query(Waiting { from, id: query.id, time_us: query.time_us, tickets });
    }

    pub(super) fn on_order_reply(&self, from: ReplicaId, id: u64) {
        if let Some(entry) = self.order.0.borrow_mut().tickets.get_mut(&id) {
            entry.stop_awaiting(|node| node == from);
        }
    }

    /// Ends the tickets whose messages have arrived, or are lost.
    pub(super) fn end_sent_tickets(&self) {
        let has_arrived = |&(to, sequence): &(ReplicaId, u64)| {
            self.streams.borrow().get(&to).is_none_or(|it| it.has_received(sequence))
                || !self.reaches(to)
        };
        let is_ended = |it: &mut Sent| it.pings.iter().all(has_arrived) || it.until_us < now().0;
        let ended = Vec::from_iter(self.order.0.borrow_mut().sent.extract_if(.., is_ended));
        ended.iter().for_each(|it| self.end_ticket(it.ticket));
    }

    /// A query or its reply may have been lost.
    pub(super) fn repeat_order_queries(&self) {
        for entry in self
            .order
            .0
            .borrow_mut()
            .tickets
            .values_mut()
            .filter(|it| it.awaited.is_some() && !it.is_sent)
        {
            let mut frame = Frame { order_query: Some(entry.query.clone()), ..Frame::default() };
            entry.stop_awaiting(|node| {
                !(self.context.is_self(node)
                    || self.reaches(node) && self.send_to(node, &mut frame))
            });
        }
        self.end_sent_tickets();
    }

    fn end_ticket(&self, id: u64) {
        let entry = self.order.0.borrow_mut().tickets.remove(&id);
        entry.into_iter().flat_map(|it| it.waiting).for_each(|it| self.resume_query(it));
    }

    fn update_ticket<T>(&self, id: u64, change: impl FnOnce(&mut Entry) -> T) -> T {
        let mut state = self.order.0.borrow_mut();
        let entry = state.tickets.get_mut(&id).expect("a ticket outlasts its transaction");
        let result = change(entry);
        let waiting = std::mem::take(&mut entry.waiting);
        drop(state);
        waiting.into_iter().for_each(|it| self.resume_query(it));
        result
    }

    /// Replies, or attaches the query to the next ticket that may be earlier.
    fn resume_query(&self, mut query: Waiting) {
        // This node's own messages take the same streams, so they need not have arrived.
        let is_own = self.context.is_self(query.from);
        while let Some(id) = query.tickets.last() {
            match self.order.0.borrow_mut().tickets.get_mut(id) {
                Some(it) if it.query.time_us < query.time_us && !(is_own && it.is_sent) => {
                    return it.waiting.push(query);
                }
                _ => query.tickets.pop(),
            };
        }
        if is_own {
            return self.on_order_reply(query.from, query.id);
        }
        let mut frame = Frame { order_reply: Some(query.id), ..Frame::default() };
        self.send_to(query.from, &mut frame);
    }
}

impl Entry {
    fn stop_awaiting(&mut self, mut is_done: impl FnMut(ReplicaId) -> bool) {
        self.awaited.take_if(|(nodes, _)| {
            nodes.retain(|node| !is_done(*node));
            nodes.is_empty()
        });
    }
}

impl Ticket {
    /// Waits until a transaction that was committed with this time may publish.
    pub async fn wait_for_turn(&self, time_us: u64) {
        let broker = &self.broker;
        let (sender, replies) = oneshot::channel();
        let mut frame = Frame::default();
        let is_asked = |node: &ReplicaId| {
            broker.reaches(*node) && !PlantedBug::MessagesNotOrdered.is_planted()
        };
        let me = broker.context.replica();
        let peers = Vec::from_iter(broker.streams.borrow().keys().copied().filter(is_asked));
        let query = broker.update_ticket(self.id, |entry| {
            (entry.query.time_us, entry.awaited) =
                (time_us.max(1), Some(([&peers[..], &[me]].concat(), sender)));
            entry.query.clone()
        });
        broker.on_order_query(me, frame.order_query.insert(query));
        for to in peers.into_iter().filter(|to| !broker.send_to(*to, &mut frame)) {
            broker.on_order_reply(to, self.id);
        }
        let _elapsed = runtime::timeout(self.wait_max(), replies).await;
    }

    /// An earlier transaction may need a retry to learn of its commit.
    fn wait_max(&self) -> Duration {
        self.broker.context.config().request_timeout
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let broker = &self.broker;
        let mut pings = Vec::new();
        if broker.order.0.borrow().tickets[&self.id].query.time_us != 0 {
            for (to, stream) in
                broker.streams.borrow_mut().iter_mut().filter(|it| it.1.has_messages_in_flight())
            {
                let mut frame = ping();
                pings.extend(broker.send(*to, stream, &mut frame).then_some((*to, frame.sequence)));
            }
        }
        if pings.is_empty() {
            return broker.end_ticket(self.id);
        }
        let until_us = now().0 + WAIT_MAX.as_micros() as u64;
        broker.order.0.borrow_mut().sent.push(Sent { ticket: self.id, until_us, pings });
        broker.update_ticket(self.id, |entry| entry.is_sent = true);
    }
}
