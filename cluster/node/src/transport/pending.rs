//! The requests that wait for another node's reply. Each replication mode has one such table, and its
//! own rules for timeouts and retries.

use std::cell::{Cell, RefCell};

use evenkeel_runtime as runtime;
use hashbrown::HashTable;
use tokio::sync::oneshot;

/// Numbers requests, and keeps an `M` for each.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct InFlight<M> {
    last_id: Cell<u64>,
    /// No pending request has a lower id.
    lowest_id: Cell<u64>,
    entries: RefCell<HashTable<Entry<M>>>,
}

struct Entry<M> {
    id: u64,
    request: M,
}

/// Like `InFlight`, with a channel for each request's reply of type `R`.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct PendingRequests<M, R> {
    table: InFlight<(M, oneshot::Sender<R>)>,
}

/// Removes a request when dropped. It would leak if its caller is cancelled and its reply is lost.
pub(crate) struct PendingGuard<'a, M, R> {
    table: &'a PendingRequests<M, R>,
    id: u64,
}

impl<M> InFlight<M> {
    /// The ids of the requests follow `last_id`.
    pub(crate) fn new(last_id: u64) -> InFlight<M> {
        InFlight { last_id: last_id.into(), lowest_id: last_id.into(), entries: RefCell::default() }
    }

    /// Returns the id of the next request, which is higher than all earlier ones.
    #[inline]
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.get() + 1
    }

    /// Returns the request's id.
    #[inline]
    pub(crate) fn insert(&self, request: M) -> u64 {
        let id = self.next_id();
        self.last_id.set(id);
        self.entries.borrow_mut().insert_unique(hash(id), Entry { id, request }, |it| hash(it.id));
        id
    }

    #[inline]
    pub(crate) fn remove(&self, id: u64) -> Option<M> {
        let mut entries = self.entries.borrow_mut();
        Some(entries.find_entry(hash(id), |entry| entry.id == id).ok()?.remove().0.request)
    }

    pub(crate) fn with<T>(&self, id: u64, action: impl FnOnce(&mut M) -> T) -> Option<T> {
        let mut entries = self.entries.borrow_mut();
        entries.find_mut(hash(id), |entry| entry.id == id).map(|entry| action(&mut entry.request))
    }

    /// Removes and returns the other requests with their ids, oldest first, which does not depend on the table's
    /// layout.
    pub(crate) fn remove_unless(&self, is_kept: impl Fn(&mut M) -> bool) -> Vec<(u64, M)> {
        let mut entries = self.entries.borrow_mut();
        let removed = entries.extract_if(|entry| !is_kept(&mut entry.request));
        let mut removed = Vec::from_iter(removed.map(|entry| (entry.id, entry.request)));
        removed.sort_unstable_by_key(|(id, _)| *id);
        removed
    }

    /// Returns the id of the oldest pending request, or else that of the next one.
    pub(crate) fn lowest_id(&self) -> u64 {
        let entries = self.entries.borrow();
        let is_pending = |id: &u64| entries.find(hash(*id), |entry| entry.id == *id).is_some();
        let lowest_id = (self.lowest_id.get()..self.next_id()).find(is_pending);
        self.lowest_id.set(lowest_id.unwrap_or(self.next_id()));
        self.lowest_id.get()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.entries.borrow().len()
    }
}

impl<M, R> Default for PendingRequests<M, R> {
    fn default() -> Self {
        // With a random start, a reply to an earlier process matches no request.
        PendingRequests { table: InFlight::new(runtime::random_u64() >> 1) }
    }
}

impl<M, R> PendingRequests<M, R> {
    /// Returns the request's id and the receiver of its reply. The channel closes if the request is removed without
    /// a reply.
    #[inline]
    pub(crate) fn register(&self, request: M) -> (u64, oneshot::Receiver<R>) {
        let (sender, receiver) = oneshot::channel();
        (self.table.insert((request, sender)), receiver)
    }

    pub(crate) fn guard(&self, id: u64) -> PendingGuard<'_, M, R> {
        PendingGuard { table: self, id }
    }

    /// Delivers a reply, unless its request is gone.
    #[inline]
    pub(crate) fn complete(&self, id: u64, reply: R) {
        if let Some(sender) = self.remove(id) {
            let _cancelled = sender.send(reply);
        }
    }

    #[inline]
    pub(crate) fn remove(&self, id: u64) -> Option<oneshot::Sender<R>> {
        Some(self.table.remove(id)?.1)
    }

    pub(crate) fn with<T>(&self, id: u64, action: impl FnOnce(&mut M) -> T) -> Option<T> {
        self.table.with(id, |(request, _)| action(request))
    }

    /// Removes the other requests without a reply.
    pub(crate) fn retain(&self, is_kept: impl Fn(&mut M) -> bool) {
        self.table.remove_unless(|(request, _)| is_kept(request));
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }
}

impl<M, R> Drop for PendingGuard<'_, M, R> {
    fn drop(&mut self) {
        self.table.remove(self.id);
    }
}

fn hash(id: u64) -> u64 {
    id.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_processes_of_a_node_use_different_request_ids() {
        let [old, new] = [(); 2].map(|()| PendingRequests::<(), ()>::default().register(()).0);
        assert!(1_000_000 < old.abs_diff(new), "{old} and {new}");
    }

    #[test]
    fn only_a_pending_request_gets_its_reply() {
        let table = PendingRequests::default();
        let requests = ["cancelled", "abandoned", "kept"].map(|name| table.register(name));
        drop(table.guard(requests[0].0));
        table.retain(|name| *name != "abandoned");
        requests.iter().zip(0..).for_each(|((id, _), reply)| table.complete(*id, reply));
        assert_eq!(requests.map(|(_, mut it)| it.try_recv().ok()), [None, None, Some(2)]);
        assert_eq!(table.len(), 0);
    }
}
