//! The clients of this node that wait for the elements of keys, in the order of their arrival.
//!
//! Of the clients that compete for a key, only the first is told to try it. When that one leaves, the next is.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};

use bytes::Bytes;
use evenkeel_wire::peer::pubsub::{Frame, Kind, Publication};
use evenkeel_wire::reply::Reply;
use tokio::sync::Notify;

use super::Broker;
use crate::command::Wanted;

/// A client in a blocking command.
#[derive(Debug, Default)]
pub struct Waiter {
    pub(crate) woken: Notify,
    /// The reply with which the command must end.
    pub(crate) end: RefCell<Option<Reply>>,
    /// The keyspace, and the keys that the command may change.
    pub(crate) targets: OnceCell<(u8, Vec<Bytes>)>,
    /// It was told to try its keys, and has not finished that.
    pub(crate) is_trying: Cell<bool>,
}

/// The waiters of one key, by what they want and then by arrival.
type Queue = BTreeMap<(Wanted, u64), Rc<Waiter>>;

#[derive(Default)]
pub(super) struct Queues {
    by_name: RefCell<BTreeMap<Vec<u8>, Queue>>,
    arrival_count: Cell<u64>,
    /// Includes each waiter that `is_trying`.
    trying: RefCell<Vec<Weak<Waiter>>>,
    /// The subscriptions that have no queue. They last until the next ping, because most clients block again.
    unused: RefCell<BTreeSet<Vec<u8>>>,
}

/// A waiter's place in the queues of its keys, until it is dropped.
pub(crate) struct Place<'a> {
    broker: &'a Broker,
    names: BTreeSet<Vec<u8>>,
    position: (Wanted, u64),
}

impl Waiter {
    /// Ends the command with this reply, unless a pop that has started gets an element.
    pub fn end_with(&self, reply: Reply) {
        self.end.replace(Some(reply));
        self.woken.notify_one();
    }
}

impl Broker {
    /// Fails with the text of the error reply if the node has too many subscriptions.
    pub(crate) fn enqueue(
        &self,
        waiter: &Rc<Waiter>,
        keyspace: u8,
        keys: &[Bytes],
        wanted: &Wanted,
    ) -> Result<Place<'_>, String> {
        let (names, mut queues) = (
            BTreeSet::from_iter(keys.iter().map(|key| name_of(keyspace, key))),
            self.blocked.by_name.borrow_mut(),
        );
        let new = Vec::from_iter(
            names
                .iter()
                .map(Vec::as_slice)
                .filter(|it| self.table.borrow().count(Kind::Elements, it) == 0),
        );
        self.subscribe(Kind::Elements, &new)?;
        self.has_blocked_clients.set(true);
        self.blocked.arrival_count.update(|it| it + 1);
        let position = (wanted.clone(), self.blocked.arrival_count.get());
        for name in &names {
            self.blocked.unused.borrow_mut().remove(name);
            queues.entry(name.clone()).or_default().insert(position.clone(), Rc::clone(waiter));
        }
        Ok(Place { broker: self, names, position })
    }

    pub(super) fn end_unused_subscriptions(&self) {
        let unused = self.blocked.unused.take();
        self.unsubscribe(Kind::Elements, &Vec::from_iter(unused.iter().map(Vec::as_slice)));
    }

    /// Tells the nodes that wait for a key that it may have elements.
    pub(super) fn announce_elements(&self, keyspace: u8, key: &[u8]) {
        let (name, mut frame) = (name_of(keyspace, key), Frame::default());
        for (to, stream) in &mut *self.streams.borrow_mut() {
            if stream.table().count(Kind::Elements, &name) != 0 {
                frame.publication = Some(Publication::new(Kind::Elements, &name, &[]));
                self.send(*to, stream, &mut frame);
            }
        }
        self.wake_first_waiters(&name);
    }

    pub(super) fn wake_first_waiters(&self, name: &[u8]) {
        let queues = self.blocked.by_name.borrow();
        let Some(queue) = queues.get(name) else { return };
        let firsts = std::iter::successors(queue.first_key_value(), |((wanted, arrival), _)| {
            queue
                .range(
                    (
                        wanted.clone(),
                        if *wanted == Wanted::Entry { arrival + 1 } else { u64::MAX },
                    )..,
                )
                .next()
        });
        firsts.for_each(|(_, waiter)| self.wake(waiter));
    }

    /// Returns whether a blocked client of this node may be about to change a key.
    pub fn is_being_popped(&self, keyspace: u8, key: &[u8]) -> bool {
        let changes_key = |it: &Waiter| {
            it.targets.get().is_some_and(|(number, keys)| {
                *number == keyspace && keys.iter().any(|it| it == key)
            })
        };
        self.blocked
            .trying
            .borrow()
            .iter()
            .filter_map(Weak::upgrade)
            .any(|it| it.is_trying.get() && changes_key(&it))
    }

    fn wake(&self, waiter: &Rc<Waiter>) {
        if waiter.targets.get().is_some_and(|(_, keys)| !keys.is_empty()) {
            let mut trying = self.blocked.trying.borrow_mut();
            trying.retain(|it| it.upgrade().is_some_and(|it| it.is_trying.get()));
            trying.extend((!waiter.is_trying.replace(true)).then(|| Rc::downgrade(waiter)));
        }
        waiter.woken.notify_one();
    }
}

impl Place<'_> {
    pub(crate) fn is_first(&self, keyspace: u8, key: &[u8]) -> bool {
        self.broker
            .blocked
            .by_name
            .borrow()
            .get(&name_of(keyspace, key))
            .is_some_and(|queue| self.leads(queue))
    }

    fn leads(&self, queue: &Queue) -> bool {
        queue.range((self.position.0.clone(), 0)..self.position.clone()).next().is_none()
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut queues = self.broker.blocked.by_name.borrow_mut();
        for name in &self.names {
            let queue = queues.get_mut(name).expect("a queue lasts while it has a waiter");
            queue.remove(&self.position);
            if queue.is_empty() {
                queues.remove(name);
            } else if let Some((_, next)) = queue
                .range(&self.position..)
                .next()
                .filter(|((wanted, _), _)| *wanted != Wanted::Entry && self.leads(queue))
            {
                self.broker.wake(next);
            }
        }

        self.broker
            .blocked
            .unused
            .borrow_mut()
            .extend(self.names.iter().filter(|it| !queues.contains_key(*it)).cloned());
    }
}

fn name_of(keyspace: u8, key: &[u8]) -> Vec<u8> {
    [&[keyspace], key].concat()
}
