//! The clients of all nodes that wait for the keys which this node leads. It does no I/O.
//!
//! A *grant* reserves elements for a client, which then pops them like any other write. So a lost or a wrong
//! grant costs time or order, but never an element.
//!
//! **Invariant.** No client gets a grant for a key while an earlier one waits for it without any.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::peer::pubsub::waits::{Event, Query, Status, Wait};

use crate::command::Wanted;

/// A client is forgotten this long after its last query, or after a grant.
const QUERY_LIFETIME_US: u64 = 3_000_000;
const GRANT_LIFETIME_US: u64 = 1_000_000;

/// A node, and its id for the client.
pub(super) type ClientId = (ReplicaId, u64);
/// The keyspace, the key, and what its clients compete for.
pub(crate) type QueueName = (u8, Bytes, Wanted);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct WaitQueues {
    ids: BTreeMap<QueueName, usize>,
    /// By id.
    queues: Vec<Queue>,
    unused_ids: Vec<usize>,
    clients: BTreeMap<ClientId, Client>,
    /// The queues whose keys must be read.
    due: Vec<usize>,
    outbox: Vec<(ReplicaId, Wait)>,
}

#[derive(Default, evenkeel_derive::Tables)]
struct Queue {
    name: Option<QueueName>,
    /// The clients without a grant for this key, by arrival, with their priorities for it.
    waiting: BTreeMap<(i64, ClientId), u32>,
    /// The number of granted elements.
    reserved: u64,
    /// The queries that the next read answers.
    queries: Vec<OpenQuery>,
    is_due: bool,
    is_being_read: bool,
    /// It was used since the last call of `expire`. Most clients block again.
    is_recent: bool,
}

/// A client, its round, and its priority for a key.
type OpenQuery = (ClientId, u64, u32);

struct Client {
    arrival_us: i64,
    until_us: u64,
    count: u64,
    /// The queue of each priority.
    queues: BTreeMap<u32, usize>,
    round: u64,
    kept: Option<u32>,
    unread_count: usize,
    status: Status,
}

/// Asks for the number of elements of a key.
pub(crate) struct LengthRead {
    pub(crate) name: QueueName,
    /// Otherwise it only matters whether there are any.
    pub(crate) needs_count: bool,
    queue: usize,
    /// A grant that ends during the read may or may not have been used before it.
    reserved: u64,
    queries: Vec<OpenQuery>,
}

impl WaitQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub(super) fn has_due_reads(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn take_messages(&mut self) -> Vec<(ReplicaId, Wait)> {
        std::mem::take(&mut self.outbox)
    }

    pub(super) fn query(&mut self, id: ClientId, round: u64, query: &Query, now_us: u64) {
        let Some(wanted) = Wanted::decode(query) else { return };
        let mut client =
            self.clients.remove(&id).unwrap_or_else(|| self.add(id, (query, &wanted), now_us));
        if client.status.granted != query.kept {
            self.end_grant(id, &mut client);
        }
        (client.round, client.kept, client.until_us) =
            (round, query.kept, now_us + QUERY_LIFETIME_US);
        (client.status, client.unread_count) =
            (Status { granted: client.status.granted, ..Status::default() }, 0);
        for (&priority, &queue) in client.queues.range(..query.kept.unwrap_or(u32::MAX)) {
            if wanted != Wanted::Entry {
                client.unread_count += 1;
                self.queues[queue].queries.push((id, round, priority));
                self.mark_due(queue);
            }
        }
        self.outbox.extend((client.unread_count == 0).then(|| client.report(id)));
        self.clients.insert(id, client);
    }

    pub(super) fn leave(&mut self, id: ClientId) {
        let Some(mut client) = self.clients.remove(&id) else { return };
        self.end_grant(id, &mut client);
        for queue in client.queues.into_values() {
            self.queues[queue].waiting.remove(&(client.arrival_us, id));
        }
    }

    /// Handles a write that may have given a key elements.
    pub(super) fn on_write(&mut self, keyspace: u8, key: &[u8]) {
        let from_key = self.ids.range((keyspace, Bytes::copy_from_slice(key), Wanted::Entry)..);
        let of_key = from_key.take_while(|(name, _)| name.0 == keyspace && name.1 == key);
        for (competes, queue) in
            Vec::from_iter(of_key.map(|(name, queue)| (name.2 != Wanted::Entry, *queue)))
        {
            let Queue { waiting, reserved, is_due, .. } = &self.queues[queue];
            let Some((&(_, (node, id)), _)) = waiting.first_key_value() else { continue };
            if competes && *reserved == 0 && !is_due {
                self.outbox.push((node, Wait { id, round: 0, event: Some(Event::Written(())) }));
            }
            self.mark_due(queue);
        }
    }

    /// Forgets the clients that have gone silent, and the queues that are no longer used.
    pub(super) fn expire(&mut self, now_us: u64, is_up: impl Fn(ReplicaId) -> bool) {
        let ended = self.clients.iter().filter(|(id, it)| it.until_us < now_us || !is_up(id.0));
        Vec::from_iter(ended.map(|(id, _)| *id)).into_iter().for_each(|id| self.leave(id));
        self.ids.retain(|_, id| {
            let it = &mut self.queues[*id];
            let is_used = std::mem::take(&mut it.is_recent)
                || !it.waiting.is_empty()
                || it.reserved != 0
                || it.is_due
                || it.is_being_read;
            if !is_used {
                *it = Queue::default();
                self.unused_ids.push(*id);
            }
            is_used
        });
        if self.ids.is_empty() {
            (self.queues, self.unused_ids) = Default::default();
        }
    }

    /// Each must be passed to `finish_read`.
    pub(super) fn take_reads(&mut self) -> Vec<LengthRead> {
        let reads = self.due.drain(..).filter_map(|queue| {
            let it = &mut self.queues[queue];
            (it.is_due, it.is_being_read) =
                (false, !it.waiting.is_empty() || !it.queries.is_empty());
            let name = it.name.clone().filter(|_| it.is_being_read)?;
            let needs_count = 1 < it.waiting.len() || it.reserved != 0;
            let queries = std::mem::take(&mut it.queries);
            Some(LengthRead { name, needs_count, queue, reserved: it.reserved, queries })
        });
        reads.collect()
    }

    /// `len` is `None` if the key has another type or could not be read.
    pub(super) fn finish_read(&mut self, read: LengthRead, len: Option<u64>, now_us: u64) {
        let queue = &mut self.queues[read.queue];
        queue.is_being_read = false;
        self.due.extend(queue.is_due.then_some(read.queue));
        let mut changed =
            self.grant(read.queue, len.unwrap_or(0).saturating_sub(read.reserved), now_us);
        for (id, round, priority) in read.queries {
            let Some(client) =
                self.clients.get_mut(&id).filter(|it| it.round == round && it.unread_count != 0)
            else {
                continue;
            };
            match len {
                Some(0) => (),
                Some(_) => client.status.contended = first(client.status.contended, Some(priority)),
                None => client.status.unknown = first(client.status.unknown, Some(priority)),
            }
            client.unread_count -= 1;
            changed.extend((client.unread_count == 0).then_some((client.arrival_us, id)));
        }
        self.outbox.extend(changed.into_iter().map(|(_, id)| self.clients[&id].report(id)));
    }

    /// Returns the clients that get some of `free` elements.
    fn grant(&mut self, queue: usize, mut free: u64, now_us: u64) -> BTreeSet<(i64, ClientId)> {
        let mut chosen = BTreeSet::new();
        for (position, priority) in &self.queues[queue].waiting {
            if free == 0 {
                break;
            }
            let Client { status, kept, unread_count, count, .. } = &self.clients[&position.1];
            // A client that has its answer may be popping.
            if first(status.granted, *kept).is_none_or(|it| *priority < it && *unread_count != 0) {
                free = free.saturating_sub(*count);
                chosen.insert(*position);
            }
        }
        for position @ &(_, id) in &chosen {
            let mut client = self.clients.remove(&id).expect("a queue has only known clients");
            self.end_grant(id, &mut client);
            (client.status.granted, client.until_us) =
                (self.queues[queue].waiting.remove(position), now_us + GRANT_LIFETIME_US);
            self.queues[queue].reserved += client.count;
            self.clients.insert(id, client);
        }
        chosen
    }

    fn end_grant(&mut self, id: ClientId, client: &mut Client) {
        let Some(priority) = client.status.granted.take() else { return };
        let queue = &mut self.queues[client.queues[&priority]];
        queue.reserved -= client.count;
        queue.waiting.insert((client.arrival_us, id), priority);
        if 1 < queue.waiting.len() && !matches!(queue.name, Some((.., Wanted::Entry))) {
            self.mark_due(client.queues[&priority]);
        }
    }

    fn add(&mut self, id: ClientId, (query, wanted): (&Query, &Wanted), now_us: u64) -> Client {
        let arrival_us = match PlantedBug::WaitersServedByNode.is_planted() {
            true => 0,
            false => now_us.wrapping_sub(query.waited_us) as i64,
        };
        let mut queues = BTreeMap::new();
        for (key, &priority) in query.keys.iter().zip(&query.priorities) {
            let number = self.queue_for((query.keyspace as u8, key.clone(), wanted.clone()));
            let queue = &mut self.queues[number];
            queue.is_recent = true;
            // A command may name a key twice.
            if !queues.contains_key(&priority)
                && *queue.waiting.entry((arrival_us, id)).or_insert(priority) == priority
            {
                queues.insert(priority, number);
            }
        }
        let count = query.count.max(1).into();
        let status = Status::default();
        Client {
            arrival_us,
            until_us: 0,
            count,
            queues,
            round: 0,
            kept: None,
            unread_count: 0,
            status,
        }
    }

    fn queue_for(&mut self, mut name: QueueName) -> usize {
        if let Some(id) = self.ids.get(&name) {
            return *id;
        }
        let id = self.unused_ids.pop().unwrap_or(self.queues.len());
        self.queues.resize_with(self.queues.len().max(id + 1), Queue::default);
        name.1 = Bytes::copy_from_slice(&name.1); // The copy does not keep a frame in memory.
        self.queues[id].name = Some(name.clone());
        self.ids.insert(name, id);
        id
    }

    fn mark_due(&mut self, id: usize) {
        let queue = &mut self.queues[id];
        if !std::mem::replace(&mut queue.is_due, true) && !queue.is_being_read {
            self.due.push(id);
        }
    }
}

impl Client {
    fn report(&self, (node, id): ClientId) -> (ReplicaId, Wait) {
        let status = Status { is_complete: self.unread_count == 0, ..self.status };
        (node, Wait { id, round: self.round, event: Some(Event::Status(status)) })
    }
}

/// Returns the higher of two priorities.
pub(super) fn first(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}
