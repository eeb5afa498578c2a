//! The requests that wait for another node's reply. Each replication mode has one such table, and its
//! own rules for timeouts and retries.

use std::cell::{Cell, RefCell};

use evenkeel_runtime as runtime;
use hashbrown::HashTable;
use tokio::sync::oneshot;

/// Matches replies of type `R` to requests, which the owner describes by an `M`.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct PendingRequests<M, R> {
    /// Starts at a random number, so that a reply to an earlier process matches no request.
    last_id: Cell<u64>,
    /// No pending request has a lower id.
    lowest_id: Cell<u64>,
    entries: RefCell<HashTable<Entry<M, R>>>,
}

struct Entry<M, R> {
    id: u64,
    request: M,
    sender: oneshot::Sender<R>,
}

/// Removes a request when dropped. It would leak if its caller is cancelled and its reply is lost.
pub(crate) struct PendingGuard<'a, M, R> {
    table: &'a PendingRequests<M, R>,
    id: u64,
}

impl<M, R> Default for PendingRequests<M, R> {
    fn default() -> Self {
        let last_id = Cell::new(runtime::random_u64() >> 1);
        PendingRequests { lowest_id: last_id.clone(), last_id, entries: RefCell::default() }
    }
}

impl<M, R> PendingRequests<M, R> {
    /// Returns the request's id, which is higher than all earlier ones, and the receiver of its reply.
    /// The channel closes if the request is removed without a reply.
    #[inline]
    pub(crate) fn register(&self, request: M) -> (u64, oneshot::Receiver<R>) {
        self.last_id.update(|id| id + 1);
        let (id, (sender, receiver)) = (self.last_id.get(), oneshot::channel());
        let entry = Entry { id, request, sender };
        self.entries.borrow_mut().insert_unique(hash(id), entry, |entry| hash(entry.id));
        (id, receiver)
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
        let mut entries = self.entries.borrow_mut();
        Some(entries.find_entry(hash(id), |entry| entry.id == id).ok()?.remove().0.sender)
    }

    pub(crate) fn with<T>(&self, id: u64, action: impl FnOnce(&mut M) -> T) -> Option<T> {
        let mut entries = self.entries.borrow_mut();
        entries.find_mut(hash(id), |entry| entry.id == id).map(|entry| action(&mut entry.request))
    }

    /// Removes the other requests without a reply.
    pub(crate) fn retain(&self, is_kept: impl Fn(&mut M) -> bool) {
        self.complete_unless(is_kept, |_, _| None);
    }

    /// Removes the other requests, oldest first, which does not depend on the table's layout. Each gets the
    /// reply for its id, if there is one.
    pub(crate) fn complete_unless(
        &self,
        is_kept: impl Fn(&mut M) -> bool,
        reply_for: impl Fn(u64, &M) -> Option<R>,
    ) {
        let mut removed: Vec<Entry<M, R>> =
            self.entries.borrow_mut().extract_if(|entry| !is_kept(&mut entry.request)).collect();
        removed.sort_unstable_by_key(|entry| entry.id);
        for Entry { id, request, sender } in removed {
            if let Some(reply) = reply_for(id, &request) {
                let _cancelled = sender.send(reply);
            }
        }
    }

    /// Returns the id of the oldest pending request, or else that of the next one.
    pub(crate) fn lowest_id(&self) -> u64 {
        let (entries, next_id) = (self.entries.borrow(), self.last_id.get() + 1);
        let is_pending = |id: &u64| entries.find(hash(*id), |entry| entry.id == *id).is_some();
        self.lowest_id.set((self.lowest_id.get()..next_id).find(is_pending).unwrap_or(next_id));
        self.lowest_id.get()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.borrow().len()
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
